//! `evenkeel certificate renew`, `revoke` and `export`.

use std::fs;
use std::os::unix::fs::MetadataExt;

use evenkeel_testkit::{Evenkeel, command, need};
use serde_json::{Value, json};

use super::{USUAL, World, with_pebble};
use crate::acme::helpers::{visit, wait_renewed};
use crate::support::{run_in, start};

const HOST: &str = "example.com";
const DNS: &str = "dns = { propagation_delay = '0', update = '127.0.0.1:53', key_name = 'acme', secret.file = '{dir}/key' }";

fn run(proxy: &Evenkeel, line: &str) -> Result<String, String> {
    let line = format!("certificate {line} --api unix:{}/admin.sock", proxy.dir().display());
    let (is_ok, printed) = run_in(proxy.dir(), &Vec::from_iter(line.split(' ')));
    if is_ok { Ok(printed) } else { Err(printed) }
}

fn openssl(proxy: &Evenkeel, line: &str) -> Vec<u8> {
    let output =
        command("openssl").args(line.split(' ')).current_dir(proxy.dir()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

/// Pebble's status and revocation reason for a certificate.
fn status_at_ca(world: &World, proxy: &Evenkeel, der: &[u8]) -> Value {
    fs::write(proxy.dir().join("seen.der"), der).unwrap();
    let line =
        String::from_utf8(openssl(proxy, "x509 -inform der -in seen.der -noout -serial")).unwrap();
    let serial = line.trim().trim_start_matches("serial=");

    let mut curl = command("curl");
    curl.env_clear().arg("--cacert").arg(world.dir.path().join("ca.pem"));
    curl.arg(format!("https://127.0.0.1:15000/cert-status-by-serial/{serial}"));
    let status: Value = serde_json::from_slice(&curl.output().unwrap().stdout).unwrap();
    json!([status["Status"], status["Reason"]])
}

#[test]
#[ignore = "needs dig"]
fn renew_and_revoke_return_once_a_new_certificate_is_served() {
    need!("openssl");
    with_pebble(&USUAL, |world| {
        let proxy = start(world.site("'example.com'", ""));
        for (line, expected) in [
            ("renew Example.com", json!(["Valid", null])),
            ("revoke example.com", json!(["Revoked", null])),
            ("revoke example.com --reason superseded", json!(["Revoked", 4])),
            ("revoke example.com --reason key-compromise", json!(["Revoked", 1])),
        ] {
            let old = visit(&proxy, &world.client, HOST).unwrap();
            assert!(run(&proxy, line).unwrap().contains("has a new certificate"));

            assert_ne!(visit(&proxy, &world.client, HOST).unwrap(), old, "{line}");
            assert_eq!(status_at_ca(world, &proxy, &old), expected, "{line}");
        }
    });
}

#[test]
#[ignore = "needs dig"]
fn a_failed_replacement_is_reported_and_continues_after_a_restart() {
    with_pebble(&USUAL, |world| {
        let proxy = start(world.site("'example.com'", ""));
        let old = visit(&proxy, &world.client, HOST).unwrap();
        drop(proxy);

        // The new account does not own the certificate, and can order none.
        fs::remove_file(world.dir.expand("{dir}/certificates/127.0.0.1-14000-dir/_account.json"))
            .unwrap();
        let failing = world.site("'example.com'", "profile = 'unknown'");
        let proxy = start(&failing);
        for (line, expected) in [
            ("renew example.com", "the next attempt is in"),
            ("revoke example.com", "is revoked\n"),
        ] {
            let printed = run(&proxy, line).unwrap_err();
            assert!(printed.contains(expected) && printed.contains("has no profile"), "{printed}");
        }
        drop(proxy);

        let proxy = start(&failing);
        assert_eq!(visit(&proxy, &world.client, HOST).unwrap(), old);
        assert!(run(&proxy, "export example.com").unwrap_err().contains("no valid"));

        proxy.reload(world.site("'example.com'", ""));
        wait_renewed(&proxy, &world.client, HOST, &old);
    });
}

#[test]
#[ignore = "needs dig"]
fn export_writes_what_clients_get_and_follows_a_renewal() {
    need!("openssl");
    with_pebble(&USUAL, |world| {
        let proxy = start(world.site("'*.example.com'", DNS));
        world.assert_served(&proxy, &["*.example.com"]);
        let export =
            || run(&proxy, "export mail.example.com --cert mail.crt --key mail.key").unwrap();
        let read = |file: &str| fs::read_to_string(proxy.dir().join(file)).unwrap();

        export();
        assert_eq!(export(), "mail.key is up to date\nmail.crt is up to date\n");
        run(&proxy, "renew *.example.com").unwrap();
        assert_eq!(export(), "mail.key was written\nmail.crt was written\n");

        let served = visit(&proxy, &world.client, "mail.example.com").unwrap();
        assert_eq!(openssl(&proxy, "x509 -in mail.crt -outform der"), served);
        assert_eq!(
            openssl(&proxy, "x509 -in mail.crt -noout -pubkey"),
            openssl(&proxy, "pkey -in mail.key -pubout")
        );
        assert_eq!(read("mail.crt").matches("-----BEGIN ").count(), 2);

        run(&proxy, "export *.example.com --cert both.pem").unwrap();
        assert_eq!(read("both.pem"), read("mail.key") + &read("mail.crt"));
        assert_eq!(read("both.pem"), run(&proxy, "export mail.example.com").unwrap());
        for file in ["mail.key", "both.pem"] {
            assert_eq!(proxy.dir().join(file).metadata().unwrap().mode() & 0o777, 0o600);
        }

        for (line, expected) in [
            ("revoke mail.example.com", "it uses that of *.example.com"),
            ("export example.com", "has no automatic certificate"),
            ("export ../_account", "is not a host"),
            ("export mail.example.com --cert .", "is not a regular file"),
        ] {
            let printed = run(&proxy, line).unwrap_err();
            assert!(printed.contains(expected), "{printed}");
        }
    });
}
