//! Real challenges: Pebble validates them on ports 80 and 443 of a network namespace, where Knot
//! serves `example.com`.

mod certbot;
mod commands;
mod issuers;
pub(crate) mod providers;

use std::collections::HashSet;
use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use evenkeel_testkit::{
    Config, ExternalProcess, Netns, Origin, ReadyCheck, TempDir, TestCa, TlsClient, command, need,
    skip,
};
use serde_json::json;

use super::helpers::{ORDER_TIMEOUT, site, visit, visit_at, wait_state};
use crate::support::{launch, run_in, start};

mod sites;

pub(crate) const DIRECTORY: &str = "https://127.0.0.1:14000/dir";
const KEY: &str = "c2VjcmV0LXNlY3JldC1zZWNyZXQtc2VjcmV0LXNlY3JldC0x";
const ZONE: &str = "$ORIGIN example.com.
@ 1 SOA ns hostmaster 1 1 1 100 1
@ 1 NS ns
ns 1 A 127.0.0.1
@ 1 A 127.0.0.1
www 1 A 127.0.0.1
fleet 1 A 10.93.0.100
elsewhere 1 A 192.0.2.1
*.apps 1 CNAME www
_acme-challenge.alias 1 CNAME delegated
_acme-challenge 1 TXT foreign
";
const DUCKDNS_ZONE: &str = "$ORIGIN duckdns.org.
@ 1 SOA ns.example.com. hostmaster 1 1 1 100 1
@ 1 NS ns.example.com.
";
const KNOT: &str = "server:
  listen: [127.0.0.1@53, 0.0.0.0@5353]
  rundir: {dir}
  background-workers: 1
database:
  storage: {dir}
log:
  - target: stderr
    any: info
key:
  - id: acme
    algorithm: hmac-sha256
    secret: KEY
acl:
  - id: update
    key: acme
    action: update
zone:
  - domain: example.com
    file: {dir}/zone
    acl: update
  - domain: duckdns.org
    file: {dir}/duckdns-zone
    acl: update
";

pub(crate) struct Options {
    lifetime_s: u64,
    name_server: &'static str,
    requires_eab: bool,
}

pub(crate) const USUAL: Options =
    Options { lifetime_s: 86_400, name_server: "127.0.0.1:53", requires_eab: false };

pub(crate) struct World {
    pub(crate) dir: TempDir,
    /// Trusts Pebble's certificates.
    pub(crate) client: TlsClient,
}

impl World {
    /// A site on port 443, with these further keys of its issuer.
    fn site(&self, names: &str, issuer: &str) -> Config {
        let issuer = format!(
            "[issuer.pebble]\ndirectory = '{DIRECTORY}'\naccept_terms = true\nca = '{{dir}}/ca.pem'\n{issuer}"
        );
        site(&self.dir, &format!("names = {names}"))
            .bind(["127.0.0.1:443"])
            .top_level("resolver.nameservers = '127.0.0.1:53'")
            .append(self.dir.expand(&issuer))
    }

    fn assert_served(&self, proxy: &evenkeel_testkit::Evenkeel, names: &[&str]) {
        for name in names {
            wait_state(proxy, name, "valid");
            visit(proxy, &self.client, &name.replace('*', "any")).unwrap();
        }
    }
}

/// Runs a test inside a namespace, which its processes inherit.
pub(crate) fn with_pebble(options: &Options, test: impl FnOnce(&World) + Send) {
    need!("pebble", "knotd", "curl", "dig", "nsupdate");
    let Ok(netns) = Netns::new() else { skip!("no network namespace can be created") };
    netns.enter(|| {
        let dir = TempDir::new();
        let authority = TestCa::new("Pebble's server");
        // The second address is for nodes in neighbouring namespaces.
        authority.issue(&["127.0.0.1", "10.93.0.1"]).write_separately(dir.path(), "server");
        let trusted = dir.write("ca.pem", &authority.pem());
        dir.write("zone", ZONE);
        dir.write("duckdns-zone", DUCKDNS_ZONE);
        dir.write("key", KEY);
        let mut knot = command("knotd");
        knot.arg("-c").arg(dir.write("knot.conf", &KNOT.replace("KEY", KEY)));
        let _knot = ExternalProcess::spawn(knot, &ReadyCheck::Prints("[example.com.] loaded, serial".into()));
        let config = json!({ "pebble": {
            "listenAddress": "0.0.0.0:14000", "managementListenAddress": "127.0.0.1:15000",
            "certificate": "{dir}/server.pem", "privateKey": "{dir}/server.key",
            "httpPort": 80, "tlsPort": 443, "certificateValidityPeriod": options.lifetime_s,
            "externalAccountBindingRequired": options.requires_eab, "externalAccountMACKeys": { "k1": KEY, "k2": KEY },
        }});
        let mut pebble = command("pebble");
        pebble.args(["-strict", "-dnsserver", options.name_server, "-config"]).arg(dir.write("pebble.json", &config.to_string()));
        pebble.env_clear().env("PEBBLE_VA_NOSLEEP", "1");
        let address: SocketAddr = "127.0.0.1:14000".parse().unwrap();
        let _pebble = ExternalProcess::spawn(pebble, &ReadyCheck::Accepts(address.into()));
        let mut curl = command("curl");
        curl.env_clear().args(["-s", "--retry", "5", "--retry-connrefused", "https://127.0.0.1:15000/roots/0", "--cacert"]).arg(trusted);
        let root = String::from_utf8(curl.output().unwrap().stdout).unwrap();
        dir.write("root.pem", &root);
        let client = TlsClient::trusting_pem(&root);
        test(&World { dir, client });
    });
}

fn txt_records(name: &str) -> String {
    String::from_utf8(
        command("dig").args(["@127.0.0.1", "+short", "TXT", name]).output().unwrap().stdout,
    )
    .unwrap()
}

#[test]
#[ignore = "needs dig"]
fn one_line_gets_certificates_for_a_name_and_an_address() {
    with_pebble(&USUAL, |world| {
        let origin = Origin::start("app");
        let line = format!(
            "http :443 {origin} --tls auto:example.com,127.0.0.1 --accept-terms --acme-directory {DIRECTORY} --admin unix:{{dir}}/admin.sock"
        );
        let proxy = launch("")
            .args(&line.split(' ').collect::<Vec<_>>())
            .env("SSL_CERT_FILE", &world.dir.expand("{dir}/ca.pem"))
            .env("XDG_STATE_HOME", &world.dir.expand("{dir}"))
            .start();
        for name in ["example.com", "127.0.0.1"] {
            wait_state(&proxy, name, "valid");
            visit_at("127.0.0.1:443".parse().unwrap(), &world.client, name).unwrap();
        }
        // As behind a NAT, where the certified address is not the local one.
        visit_at("127.0.0.2:443".parse().unwrap(), &world.client, "127.0.0.1").unwrap();
        assert!(
            world
                .dir
                .path()
                .join("evenkeel/certificates/127.0.0.1-14000-dir/example.com.json")
                .exists()
        );
    });
}

#[test]
#[ignore = "needs dig"]
fn http_01_is_the_fallback_and_comes_before_redirects_and_guards() {
    with_pebble(&Options { requires_eab: true, ..USUAL }, |world| {
        let plain = "[listener.plain]\nbind = ':80'\nprotocol = 'http'\njwt.secret.file = '{dir}/key'\n\
                     rate_limit.rate = '1/d'\nroute = [{ redirect.to = 'https://{host}{path}' }]";
        let config = |eab| {
            world
                .site("['example.com', '127.0.0.1']", eab)
                .bind(["127.0.0.1:8443"])
                .append(world.dir.expand(plain))
        };
        let proxy = start(config(""));
        assert!(
            wait_state(&proxy, "example.com", "missing")
                .fault
                .unwrap()
                .contains("the CA requires `eab`")
        );
        proxy.reload(config("eab = { id = 'k1', secret.file = '{dir}/key' }"));
        world.assert_served(&proxy, &["example.com", "127.0.0.1"]);
    });
}

#[test]
#[ignore = "needs dig"]
fn tls_alpn_01_needs_no_client_certificate_and_admits_nobody() {
    with_pebble(&USUAL, |world| {
        let clients = TestCa::new("Clients");
        let keys = format!(
            "tls.client_ca = {:?}\ntls.reject_unknown_names = true\ntls.timeout",
            world.dir.write("clients.pem", &clients.pem())
        );
        let proxy =
            start(world.site("'example.com'", "").to_string().replace("tls.timeout", &keys));
        wait_state(&proxy, "example.com", "valid");
        visit(
            &proxy,
            &world.client.clone().with_certificate(&clients.issue(&["anna"])),
            "example.com",
        )
        .unwrap();
        visit(&proxy, &world.client.clone().with_alpn("acme-tls/1"), "example.com").unwrap_err();
    });
}

#[test]
#[ignore = "needs dig"]
fn tls_alpn_01_passes_the_address_rules_of_a_listener() {
    with_pebble(&USUAL, |world| {
        let config = world.site("'example.com'", "challenges = 'tls-alpn-01'");
        let proxy = start(config.listener("allow = ['192.0.2.0/24']"));
        wait_state(&proxy, "example.com", "valid");
        visit(&proxy, &world.client, "example.com").unwrap_err();
    });
}

#[test]
#[ignore = "needs dig"]
fn dns_01_by_rfc_2136_follows_aliases_and_keeps_foreign_records() {
    with_pebble(&USUAL, |world| {
        let names = ["example.com", "*.example.com", "*.alias.example.com", "*.apps.example.com"];
        let config = |key: &str| {
            let dns = format!(
                "dns = {{ propagation_delay = '0', update = 'ns.example.com:53', key_name = '{key}', secret.file = '{{dir}}/key' }}"
            );
            world.site(&format!("{names:?}"), &format!("challenges = 'dns-01'\n{dns}"))
        };
        let proxy = start(config("wrong"));
        let fault = wait_state(&proxy, "*.apps.example.com", "missing").fault.unwrap();
        assert!(fault.contains("check the TSIG key"), "{fault}");
        proxy.reload(config("acme"));
        world.assert_served(&proxy, &names);
        assert_eq!(txt_records("_acme-challenge.example.com"), "\"foreign\"\n");
        assert_eq!(txt_records("delegated.example.com"), "");
    });
}

/// caddyserver/certmagic#219
#[test]
#[ignore = "needs dig"]
fn dns_01_by_command_survives_a_blocked_propagation_check() {
    with_pebble(&USUAL, |world| {
        let hook = format!(
            "echo \"$1 $2\" >> {{dir}}/calls\n[ $1 = present ] && verb=add || verb=delete\n\
             printf 'server 127.0.0.1\\nupdate %s %s 1 TXT \"%s\"\\nsend\\n' $verb $2 $3 | nsupdate -y hmac-sha256:acme:{KEY}"
        );
        world.dir.write("hook", &hook);
        let config = world.site(
            "'*.example.com'",
            "dns = { propagation_delay = '0', command = ['sh', '{dir}/hook'], propagation_timeout = '1s' }",
        );
        let proxy = start(config.to_string().replace("127.0.0.1:53", "127.0.0.1:54"));
        world.assert_served(&proxy, &["*.example.com"]);
        proxy.wait_stderr("asking the CA anyway", ORDER_TIMEOUT).unwrap();
        let calls = fs::read_to_string(world.dir.path().join("calls")).unwrap();
        assert_eq!(
            calls,
            "present _acme-challenge.example.com.\ncleanup _acme-challenge.example.com.\n"
        );
    });
}

#[test]
#[ignore = "needs dig"]
fn dns_01_by_our_own_listener() {
    with_pebble(&Options { name_server: "127.0.0.2:53", ..USUAL }, |world| {
        let listener = "[listener.ns]\nbind = '127.0.0.2:53'\nprotocol = 'dns'\n\
                        dns = { zones = '_acme-challenge.example.com', nameservers = 'lb.example.com', names = {} }";
        let proxy = start(world.site("'*.example.com'", "dns.listener = 'ns'").append(listener));
        world.assert_served(&proxy, &["*.example.com"]);
    });
}

#[test]
#[ignore = "needs dig"]
fn certificates_of_two_minutes_are_renewed_under_load_without_a_failed_handshake() {
    with_pebble(&Options { lifetime_s: 120, ..USUAL }, |world| {
        let proxy = start(world.site("'example.com'", ""));
        wait_state(&proxy, "example.com", "valid");
        let address = proxy.web();
        let begun = Instant::now();
        std::thread::scope(|threads| {
            for _ in 0..4 {
                threads.spawn(|| {
                    let mut seen = HashSet::new();
                    while seen.len() < 3 {
                        seen.insert(visit_at(address, &world.client, "example.com").unwrap());
                        std::thread::sleep(Duration::from_millis(80));
                    }
                });
            }
        });
        assert!(begun.elapsed() > Duration::from_secs(100), "renewed too early");
    });
}

#[test]
#[ignore = "needs dig"]
fn doctor_says_why_a_challenge_cannot_reach_us() {
    with_pebble(&USUAL, |world| {
        let usual = || world.site("'example.com'", "");
        let doctor = |config: &str| {
            world.dir.write("evenkeel.toml", config);
            run_in(world.dir.path(), &["doctor"])
        };
        assert_eq!(
            doctor(&usual().to_string()),
            (true, "# evenkeel.toml: ok, nothing is missing\n".to_owned())
        );
        for (config, finding) in [
            (world.site("'typo.example.com'", "").to_string(), "add an A or AAAA record"),
            (
                world.site("'elsewhere.example.com'", "").to_string(),
                "192.0.2.1, which is not an address of this machine",
            ),
            (usual().bind([":8443"]).to_string(), "no TLS listener is on port 443 of 127.0.0.1"),
            (
                usual().to_string().replace("tls.timeout", "allow = '10.0.0.0/8'\ntls.timeout"),
                "`allow` of listener web rejects the CA",
            ),
            (usual().to_string().replace("14000/dir", "14000/typo"), "is not an ACME directory"),
            (
                usual().to_string().replace(":14000", ":14001"),
                "issuer pebble: the CA at 127.0.0.1:14001",
            ),
        ] {
            let (is_ok, printed) = doctor(&config);
            assert!(!is_ok && printed.contains(finding), "{printed}");
        }
        let unreachable = usual().bind(["127.0.0.1:8443"]);
        wait_state(&start(&unreachable), "example.com", "missing");
        let (_, printed) = doctor(&unreachable.to_string());
        assert!(printed.contains("the last attempt failed: tls-alpn-01: the CA"), "{printed}");
    });
}

#[test]
#[ignore = "needs dig"]
fn a_node_answers_the_challenges_of_its_peer() {
    with_pebble(&USUAL, |world| {
        let names: Vec<_> = (0..16).map(|number| format!("n{number}.apps.example.com")).collect();
        let ports = [(); 2].map(|()| evenkeel_testkit::reserve_port());
        // They share a folder, too, as they might over NFS. The CA reaches only the first.
        let nodes = [(0, "127.0.0.1:443"), (1, "127.0.0.2:443")].map(|(own, address)| {
            let config = world.site(&format!("{names:?}"), &super::nodes::sync_table(&ports, own));
            launch(config.bind([address])).env("SECRET", &"secret".repeat(8)).start()
        });
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        nodes.iter().for_each(|node| world.assert_served(node, &names));
        let orders = |result: &str| {
            nodes.each_ref().map(|node| {
                node.admin
                    .metric("evenkeel_certificate_orders_total", &[&format!("result=\"{result}\"")])
            })
        };
        let [first, second] = orders("issued");
        assert!(
            first + second == 16.0 && second > 0.0 && orders("failed") == [0.0; 2],
            "{first} and {second}"
        );
    });
}
