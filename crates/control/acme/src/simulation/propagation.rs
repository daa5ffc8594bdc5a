//! Name servers that get a record late, and CAs that cache one.

use super::world::{DNS, issuer, names, pass, simulate};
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
