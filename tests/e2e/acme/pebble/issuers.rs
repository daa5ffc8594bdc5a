//! A second issuer, a closed account, and an outbound proxy.

use std::net::SocketAddr;

use evenkeel_testkit::{ExternalProcess, ReadyCheck, command, need};

use super::{DIRECTORY, Options, USUAL, with_pebble};
use crate::acme::helpers::wait_state;
use crate::support::{launch, start};

/// Deactivates the stored account (RFC 8555 §7.3.6).
const DEACTIVATE: &str = r"
const [file, directory] = process.argv.slice(1), account = require(file);
const encode = value => Buffer.from(JSON.stringify(value)).toString('base64url');
const key = { key: Buffer.from(account.key, 'base64'), format: 'der', type: 'pkcs8', dsaEncoding: 'ieee-p1363' };
(async () => {
  let response = await fetch((await (await fetch(directory)).json()).newNonce);
  // Pebble rejects some nonces on purpose.
  for (let left = 10; left > 0; left--) {
    const nonce = response.headers.get('replay-nonce');
    const header = encode({ alg: 'ES256', kid: account.url, url: account.url, nonce });
    const payload = encode({ status: 'deactivated' });
    const signature = require('crypto').sign('sha256', Buffer.from(header + '.' + payload), key);
    const body = JSON.stringify({ protected: header, payload, signature: signature.toString('base64url') });
    response = await fetch(account.url, { method: 'POST', headers: { 'content-type': 'application/jose+json' }, body });
    if (response.ok) process.exit(0);
  }
  throw await response.text();
})()";

#[test]
#[ignore = "needs dig"]
fn a_second_issuer_with_dns_is_tried_when_the_ca_cannot_connect() {
    with_pebble(&USUAL, |world| {
        let second = format!(
            "[issuer.second]\ndirectory = '{DIRECTORY}'\naccept_terms = true\nca = '{{dir}}/ca.pem'\n\
             dns = {{ propagation_delay = '0', update = '127.0.0.1:53', key_name = 'acme', secret.file = '{{dir}}/key' }}"
        );
        let proxy = start(world.site("'example.com'", &second).bind(["127.0.0.1:8443"]));
        world.assert_served(&proxy, &["example.com"]);
    });
}

#[test]
#[ignore = "needs dig"]
fn new_eab_replaces_a_closed_account() {
    need!("node");
    with_pebble(&Options { requires_eab: true, ..USUAL }, |world| {
        let eab = |id: &str| format!("eab = {{ id = '{id}', secret.file = '{{dir}}/key' }}");
        let proxy = start(world.site("'example.com'", &eab("k1")));
        world.assert_served(&proxy, &["example.com"]);

        let account = world.dir.expand("{dir}/certificates/127.0.0.1-14000-dir/_account.json");
        let mut node = command("node");
        node.env("NODE_EXTRA_CA_CERTS", world.dir.path().join("ca.pem"));
        let output = node.args(["-e", DEACTIVATE, &account, DIRECTORY]).output().unwrap();
        assert!(output.status.success(), "{output:?}");

        proxy.reload(world.site("'www.example.com'", &eab("k1")));
        let fault = wait_state(&proxy, "www.example.com", "missing").fault.unwrap();
        assert!(fault.contains("deactivated"), "{fault}");

        proxy.reload(world.site("'www.example.com'", &eab("k2")));
        world.assert_served(&proxy, &["www.example.com"]);
    });
}

#[test]
#[ignore = "needs dig"]
fn https_proxy_and_no_proxy_are_followed() {
    need!("tinyproxy");
    with_pebble(&USUAL, |world| {
        let settings = "Listen 127.0.0.1\nPort 3128\nTimeout 600\nBasicAuth anna secret\n";
        let mut tinyproxy = command("tinyproxy");
        tinyproxy.args(["-d", "-c"]).arg(world.dir.write("tinyproxy.conf", settings));
        let address: SocketAddr = "127.0.0.1:3128".parse().unwrap();
        let _tinyproxy = ExternalProcess::spawn(tinyproxy, &ReadyCheck::Accepts(address.into()));

        let start = |name: &str, password: &str, exceptions: &str| {
            launch(world.site(&format!("'{name}'"), ""))
                .env("https_proxy", "")
                .env("no_proxy", "")
                .env("HTTPS_PROXY", &format!("http://anna:{password}@{address}"))
                .env("NO_PROXY", exceptions)
                .start()
        };

        let name = "a.apps.example.com";
        let fault = wait_state(&start(name, "hunter2", ""), name, "missing").fault.unwrap();
        assert!(
            fault.contains("the proxy responded with status 40") && !fault.contains("hunter2"),
            "{fault}"
        );

        world.assert_served(&start("example.com", "secret", ""), &["example.com"]);
        world.assert_served(
            &start("www.example.com", "hunter2", "127.0.0.0/8"),
            &["www.example.com"],
        );
    });
}
