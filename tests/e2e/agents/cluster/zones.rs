//! Tunnels stay in their zone.

use evenkeel_testkit::wait_until;

use super::helpers::{LONG_TIMEOUT, TestCluster, nodes, wait_healthy};

#[test]
fn each_zone_is_balanced_by_itself_unless_a_key_says_otherwise() {
    let site = TestCluster::new();
    let keys = ["eu", "eu", "us"].map(|zone| format!("zone = '{zone}'\nrebalance.warm_up = '0s'"));
    let all = [0, 1, 2].map(|number| site.node(number, &keys[number]));
    all.iter().for_each(|node| wait_healthy(node, 3));

    let _agents = site.agents(&site.tunnels[0], 3, 1);
    wait_until("an even zone", LONG_TIMEOUT, || {
        let loads = nodes(&all[0]).into_iter().map(|node| (node.tunnels, node.share));
        loads.eq([(3, Some(3)), (3, Some(3)), (0, Some(0))])
    });

    for (number, node) in all.iter().enumerate() {
        node.reload(
            site.config(number, &format!("{}\nrebalance.across_zones = true", keys[number])),
        );
    }
    wait_until("a tunnel in the other zone", LONG_TIMEOUT, || nodes(&all[0])[2].tunnels > 0);
}
