//! Network partitions: a firewall silently drops packets between some processes. Each process runs
//! with its own group id, which the rules match.

use std::time::Duration;

use evenkeel_admin_api::NodeState;
use evenkeel_testkit::{Client, Evenkeel, Netns, ReservedPort, command, need, skip, wait_until};

use super::helpers::{
    LONG_TIMEOUT, TestCluster, hold_fault, nodes, resumed, wait_healthy, wait_spread, wait_state,
};
use super::traffic::without_loss;

/// The group of node 0; the agents have that of root.
pub(super) const FIRST_GROUP: usize = 1000;

pub(super) fn nft(rules: &str) {
    assert!(command("nft").arg(rules).status().unwrap().success(), "{rules}");
}

pub(super) fn prepare_firewall() {
    nft("table ip cuts { chain out { type filter hook output priority 0; }; \
         chain in { type filter hook input priority 0; meta mark 1 drop; }; }");
}

/// Packets are dropped on their way in, so that the sender gets no error.
pub(super) fn cut(group: usize, to: &ReservedPort) {
    nft(&format!(
        "add rule ip cuts out meta skgid {group} tcp dport {} meta mark set 1",
        to.addr().port()
    ));
}

pub(super) fn heal() {
    nft("flush chain ip cuts out");
}

/// Runs clients through node 0 to agents at nodes 1 and 2. The closure is given the number of the
/// relaying node, and cuts it off.
fn run_scenario(scenario: impl FnOnce(&TestCluster, &[Evenkeel; 3], usize) + Send) {
    need!("nft");
    need!("setpriv");
    let Ok(netns) = Netns::new() else { skip!("network namespaces need root") };
    netns.enter(|| {
        prepare_firewall();
        let site = TestCluster::new();
        let all = [0, 1, 2].map(|number| {
            let config =
                if number == 0 { site.ingress_config(0, "") } else { site.config(number, "") };
            site.launch(config)
                .wrap(&["setpriv", "--keep-groups", &format!("--regid={}", FIRST_GROUP + number)])
                .start()
        });
        all.iter().for_each(|node| wait_healthy(node, 3));
        let _agents = site.agents(&site.tunnels[1], 1, 2);
        wait_spread(&all[0]);
        without_loss(&site, &[&all[0]], || {
            scenario(&site, &all, super::helpers::busiest_relay(&all[0]));
        });
    });
}

/// Cuts for 5 seconds, and then until streams have taken another path.
fn cut_briefly_then_until_rerouted(ingress: &Evenkeel, cut: impl Fn()) {
    cut();
    std::thread::sleep(Duration::from_secs(5));
    heal();
    assert_eq!(Client::connect(ingress.web()).with_timeout(LONG_TIMEOUT).get("/").status, 200);
    cut();
    wait_until("streams to go elsewhere", LONG_TIMEOUT, || resumed(ingress) > 0.0);
    hold_fault(60);
    heal();
}

#[test]
fn f51_one_way_link_partition_loses_nothing() {
    run_scenario(|site, all, relay| {
        cut_briefly_then_until_rerouted(&all[0], || cut(FIRST_GROUP, &site.cluster[relay]));
    });
}

#[test]
fn f51_two_way_link_partition_loses_nothing() {
    run_scenario(|site, all, relay| {
        cut_briefly_then_until_rerouted(&all[0], || {
            cut(FIRST_GROUP, &site.cluster[relay]);
            cut(FIRST_GROUP + relay, &site.cluster[0]);
        });
    });
}

#[test]
fn f52_silently_cut_tunnels_lose_nothing() {
    run_scenario(|site, all, relay| {
        cut_briefly_then_until_rerouted(&all[0], || cut(0, &site.tunnels[relay]));
    });
}

#[test]
fn f51_both_sides_of_a_partition_keep_serving_and_rejoin() {
    run_scenario(|site, all, alone| {
        for other in [0, 3 - alone] {
            cut(FIRST_GROUP + other, &site.cluster[alone]);
            cut(FIRST_GROUP + alone, &site.cluster[other]);
        }
        wait_state(&all[0], &format!("n{alone}"), NodeState::Unreachable);
        wait_healthy(&all[alone], 1);
        hold_fault(90);
        assert_eq!(Client::connect(all[alone].web()).get("/").status, 200);
        heal();
        for node in all {
            wait_healthy(node, 3);
            assert_eq!(nodes(node).len(), 3);
        }
    });
}
