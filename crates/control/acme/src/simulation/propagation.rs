//! Name servers that get a record late, and CAs that cache one.

use super::world::{DNS, ON_DEMAND, issuer, names, pass, simulate};
use crate::schedule::{HOUR, MINUTE};

const WILDCARD: &str = "*.shops.example";

#[test]
fn the_wait_for_a_late_name_server_grows_with_each_failure() {
    for (lag, key, failures) in [
        (5, "", 0),
        (45, "", 1),
        (9 * MINUTE, "", 3),
        (20 * MINUTE, "dns.propagation_delay = '20m'", 0),
    ] {
        simulate(0, async |world| {
            world.internet().anycast_lag = lag;
            world.issuers = issuer("ca", "", &format!("{DNS}\n{key}"));
            world.add_node(&names(&[WILDCARD])).await;

            pass(HOUR).await;
            assert_eq!(
                world.orders(),
                [vec!["invalid"; failures], vec!["valid"]].concat(),
                "{lag}"
            );
        });
    }
}

#[test]
fn a_name_and_its_wildcard_do_not_meet_in_the_cache_of_the_ca() {
    for seed in 0..4 {
        simulate(seed, async |world| {
            world.internet().cache_time = MINUTE;
            world.issuers = issuer("ca", "", &format!("{DNS}\nchallenges = 'dns-01'"));
            for _ in 0..=seed % 2 {
                world.add_node(&names(&["shops.example", WILDCARD])).await;
            }

            pass(3 * MINUTE).await;
            assert_eq!(world.orders(), ["valid"; 2], "seed {seed}");
        });
    }
}

#[test]
fn the_first_handshakes_on_demand_succeed_even_if_they_share_a_record() {
    simulate(0, async |world| {
        world.issuers = issuer("ca", "", &format!("{DNS}\nchallenges = 'dns-01'"));
        world.add_node(ON_DEMAND).await;

        assert!(world.handshake(0, "a.shops.example").await);
        assert!(world.handshake(0, "b.shops.example").await);
    });
}

#[test]
fn a_name_on_demand_gets_its_certificate_despite_a_late_name_server() {
    for (key, expected) in [
        ("", &["invalid", "valid"][..]),
        ("dns.on_demand_delay = '15s'", &["valid"]),
        ("dns.propagation_delay = '20s'", &["valid"]),
    ] {
        simulate(0, async |world| {
            world.internet().anycast_lag = 10;
            world.issuers = issuer("ca", "", &format!("{DNS}\nchallenges = 'dns-01'\n{key}"));
            world.add_node(ON_DEMAND).await;

            world.handshake(0, "a.shops.example").await;
            pass(10 * MINUTE).await;
            assert_eq!(world.orders(), expected, "{key}");
        });
    }
}
