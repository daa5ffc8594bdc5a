//! DNS providers. The mock of each one updates Knot, against which Pebble validates.

mod acme_sh;
mod faults;
pub(crate) mod mock;
mod split_dns;

use std::fs;

use evenkeel_testkit::Evenkeel;
use serde_json::json;

use self::mock::{FOREIGN, Mock, TOKEN, assert_no_secret};
use super::{USUAL, World, txt_records, with_pebble};
use crate::acme::helpers::{certificates, visit, wait_state};
use crate::support::{launch, run_in, start};

const WITH_ZONES: [&str; 4] = ["cloudflare", "desec", "digitalocean", "porkbun"];
const WILDCARD: &str = "*.example.com";

impl World {
    /// Orders these names with dns-01 only.
    fn with_provider(&self, mock: &Mock, names: &[&str]) -> String {
        let keys = format!("challenges = 'dns-01'\n{}", mock.keys(&self.dir));

        // No request reaches the target, but a pool without any would be logged as a problem.
        self.site(&format!("{names:?}"), &keys).target("127.0.0.1:1").to_string()
    }

    fn check_live(&self, config: &str) -> (bool, String) {
        self.dir.write("check.toml", config);
        let admin = self.dir.expand("unix:{dir}/none.sock");
        run_in(self.dir.path(), &["check", "--live", "check.toml", "--api", &admin])
    }

    fn noted_records(&self) -> usize {
        fs::read_dir(self.dir.path().join("certificates/.txt-records")).unwrap().count()
    }
}

fn fault_of(proxy: &Evenkeel, name: &str) -> String {
    wait_state(proxy, name, "missing").fault.unwrap()
}

/// A domain and its wildcard have the same record. The zones are beyond the first page
/// (acmesh-official/acme.sh#1203), and so is our record (cert-manager/cert-manager#9099).
fn assert_issues_and_keeps_other_records(provider: &'static str) {
    with_pebble(&USUAL, |world| {
        let mock = Mock::start(provider);
        let record = |number| json!({ "name": FOREIGN.0, "value": format!("other-{number}") });
        mock.control("seed", &json!({ "records": Vec::from_iter((0..230).map(record)) }));
        let before = mock.records();

        let names = ["example.com", WILDCARD, "*.alias.example.com"];
        let proxy = start(world.with_provider(&mock, &names));
        world.assert_served(&proxy, &names);

        assert_eq!(mock.records(), before);
        assert_eq!(txt_records(FOREIGN.0), "\"foreign\"\n");
        assert_eq!((txt_records("delegated.example.com").as_str(), world.noted_records()), ("", 0));
        assert!(!proxy.stderr().contains("warn"), "{}", proxy.stderr());
    });
}

#[test]
#[ignore = "needs dig"]
fn cloudflare() {
    assert_issues_and_keeps_other_records("cloudflare");
}

#[test]
#[ignore = "needs dig"]
fn desec() {
    assert_issues_and_keeps_other_records("desec");
}

#[test]
#[ignore = "needs dig"]
fn digitalocean() {
    assert_issues_and_keeps_other_records("digitalocean");
}

#[test]
#[ignore = "needs dig"]
fn porkbun() {
    assert_issues_and_keeps_other_records("porkbun");
}

#[test]
#[ignore = "needs dig"]
fn httpreq() {
    assert_issues_and_keeps_other_records("httpreq");
}

/// caddy-dns/duckdns#7, go-acme/lego#600
#[test]
#[ignore = "needs dig"]
fn duckdns_gives_its_one_value_to_one_order_at_a_time_and_keeps_the_address() {
    with_pebble(&USUAL, |world| {
        let mock = Mock::start("duckdns");
        let names = ["home.duckdns.org", "*.home.duckdns.org", "*.a.home.duckdns.org"];
        let proxy = start(world.with_provider(&mock, &names));
        world.assert_served(&proxy, &names);

        assert_eq!((mock.records().len(), mock.requests().len()), (0, 6));
        assert_eq!(mock.state()["address"], "192.0.2.7");
    });
}

#[test]
#[ignore = "needs dig"]
fn the_longest_zone_gets_the_record() {
    with_pebble(&USUAL, |world| {
        for provider in ["cloudflare", "desec", "digitalocean"] {
            let mock = Mock::start(provider);
            mock.control(
                "seed",
                &json!({ "zones": ["a.example.com", "_acme-challenge.b.example.com"] }),
            );

            let names = ["*.x.a.example.com", "*.b.example.com", "*.c.example.com"];
            let (is_ok, printed) = world.check_live(&world.with_provider(&mock, &names));
            assert!(is_ok, "{printed}");
            for zone in ["a.example.com", "_acme-challenge.b.example.com", "example.com"] {
                assert!(
                    printed.contains(&format!(" in {zone} was added and removed")),
                    "{printed}"
                );
            }
            assert_eq!(mock.records().len(), 1);
        }
    });
}

/// go-acme/lego#831
#[test]
#[ignore = "needs dig"]
fn cloudflare_shows_an_international_zone_in_unicode() {
    const ZONE: &str = "xn--bcher-kva.example.com";

    with_pebble(&USUAL, |world| {
        let mock = Mock::start("cloudflare");
        mock.control("seed", &json!({ "zones": [ZONE] }));

        let (is_ok, printed) =
            world.check_live(&world.with_provider(&mock, &[&format!("*.{ZONE}")]));
        assert!(is_ok && printed.contains(&format!(" in {ZONE} was added")), "{printed}");
    });
}

/// acmesh-official/acme.sh#2398
#[test]
#[ignore = "needs dig"]
fn check_says_what_the_credentials_lack_and_orders_nothing() {
    const READ: &str = "read-token-2d41";
    const BLIND: &str = "blind-token-90aa";
    const WRONG: &str = "cfut_a-token-that-is-longer-than-forty-characters";

    with_pebble(&USUAL, |world| {
        for (provider, cases) in [
            (
                "cloudflare",
                &[(WRONG, "Global API Key"), (READ, "DNS / Edit"), (BLIND, "Zone / Read")][..],
            ),
            ("desec", &[(WRONG, "not its id"), (READ, "perm_write"), (BLIND, "in this account")]),
            (
                "digitalocean",
                &[(WRONG, "expired"), (READ, "domain:create"), (BLIND, "domain:read")],
            ),
            ("porkbun", &[(WRONG, "pk1_"), (READ, "restrictions"), (BLIND, "API Access")]),
            ("duckdns", &[(WRONG, "the account that has this domain")]),
            ("httpreq", &[]),
        ] {
            let mock = Mock::start(provider);
            let config = world.with_provider(&mock, &[mock.wildcard()]);
            let before = mock.records();

            let (is_ok, printed) = world.check_live(&config);
            assert!(is_ok && printed.contains("was added and removed"), "{printed}");

            for (token, advice) in cases {
                world.dir.write("token", token);
                let (is_ok, printed) = world.check_live(&config);
                assert!(
                    !is_ok && printed.contains(advice) && !printed.contains(token),
                    "{printed}"
                );
            }
            if provider == "httpreq" {
                world.dir.write("secret", WRONG);
                assert!(world.check_live(&config).1.contains("check `user` and `secret`"));
            }
            assert_eq!(mock.records(), before);
        }

        for provider in WITH_ZONES {
            let mock = Mock::start(provider);
            let config = world.with_provider(&mock, &["*.other.com"]);
            assert!(world.check_live(&config).1.contains("no zone that contains"), "{provider}");
        }
        assert!(!world.dir.path().join("certificates").exists());
    });
}

#[test]
#[ignore = "needs dig"]
fn a_corrected_token_takes_effect_with_a_reload_and_is_never_shown() {
    with_pebble(&USUAL, |world| {
        let mock = Mock::start("duckdns");
        let config = world.with_provider(&mock, &[mock.wildcard()]);
        world.dir.write("token", &format!("{TOKEN}/&?"));
        let proxy = launch(format!("log.level = 'debug'\n{config}")).start();
        assert!(fault_of(&proxy, mock.wildcard()).contains("DuckDNS rejects the credentials"));
        assert_eq!((mock.requests().len(), world.noted_records()), (1, 0));

        world.dir.write("token", TOKEN);
        let plan = proxy.reload(format!("log.level = 'debug'\n{config}"));
        assert_eq!(plan.changes, ["issuer.pebble: its secret or authorities changed"]);
        world.assert_served(&proxy, &[mock.wildcard()]);

        assert_no_secret(&format!("{:?}", proxy.admin.events()));
        assert_no_secret(&proxy.admin.config());
        assert_no_secret(&proxy.stderr());
    });
}

#[test]
#[ignore = "needs dig"]
fn twenty_sites_share_one_certificate() {
    with_pebble(&USUAL, |world| {
        let mock = Mock::start("cloudflare");
        let hosts: Vec<_> = (0..20).map(|number| format!("s{number}.example.com")).collect();
        let site = |host: &String| format!("[site.'{host}']\nrespond.status = 200\n");
        let keys = format!("wildcards = '{WILDCARD}'\n{}", mock.keys(&world.dir));
        let config = world.site("[]", &keys).append(hosts.iter().map(site).collect::<String>());

        // Not even while the wildcard fails.
        world.dir.write("token", "wrong");
        let proxy = start(&config);
        fault_of(&proxy, WILDCARD);
        world.dir.write("token", TOKEN);
        proxy.reload(&config);

        wait_state(&proxy, WILDCARD, "valid");
        let first = visit(&proxy, &world.client, &hosts[0]).unwrap();
        for host in &hosts {
            assert_eq!(visit(&proxy, &world.client, host).unwrap(), first);
        }

        let issued =
            proxy.admin.metric("evenkeel_certificate_orders_total", &["result=\"issued\""]);
        assert_eq!(issued, 1.0);
        let all = certificates(&proxy);
        assert!(all.iter().all(|one| one.fault.is_none()), "{all:#?}");
    });
}
