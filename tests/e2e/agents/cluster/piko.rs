//! Piko agents in a cluster. They cannot migrate, only be made to reconnect.

use std::time::Duration;

use evenkeel_testkit::{Client, Config, need, wait_until};

use super::helpers::{LONG_TIMEOUT, TestCluster, agents, assert_cli_output, nodes, wait_agents};
use crate::agents::helpers::{EndpointClient, under_load};
use crate::agents::piko::spawn_piko;
use crate::stalls::retry_if_stalled;
use crate::support::start;

#[test]
#[ignore = "needs python3"]
fn piko_agents_are_reached_through_other_nodes_and_disconnected_by_a_drain() {
    need!("python3");
    let site = TestCluster::new();
    let [first, second, _third] = site.nodes();
    let agent = spawn_piko(site.tunnels[1].addr().port(), "one");
    wait_agents(&first, 1, &["n1"]);
    let mut shopper = EndpointClient::new(&first);
    assert_eq!(shopper.request("POST", "/x", &[b'a'; 700]), (200, b"one POST /x 700\n".to_vec()));
    assert_eq!(shopper.request("GET", "/?size=2000000", b"").1.len(), 2_000_000);
    second.admin.change("POST", "/api/v1/node/drain", "");
    wait_until("it to be sent away", LONG_TIMEOUT, || agent.stdout().contains("told to go away"));
}

#[test]
#[ignore = "needs python3"]
fn requests_are_held_while_the_only_piko_agent_moves() {
    need!("python3");
    // The other nodes have half a second to learn that the agent leaves.
    retry_if_stalled(Duration::from_millis(500), move_the_only_piko_agent);
}

fn move_the_only_piko_agent() {
    let site = TestCluster::new();
    let [first, second, _third] = site.nodes();
    let front =
        start(Config::tcp().workers(1).pool("algorithm = 'round-robin'").target(&site.tunnels[1]));
    let agent = spawn_piko(front.web().port(), "one");
    let moves = |code, printed| {
        wait_agents(&second, 1, &["n1"]);
        assert_cli_output(&second, &format!("agent move {}", agents(&second)[0].id), code, printed);
    };
    wait_agents(&first, 1, &["n1"]);
    under_load(&first, || {
        let mut endless = Client::connect(second.web());
        endless.send("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nx");
        wait_until("its stream", LONG_TIMEOUT, || second.admin.targets("app")[0].in_flight == 1);
        moves(1, "its streams are still open");
        endless.send("x");
        assert_eq!(endless.response("PUT").status, 200);

        moves(1, "that requires a balancer in front");
        front.admin.add_target("app", &site.tunnels[2]);
        moves(0, "moved to n2");
    });
    assert!(agent.exited().is_none(), "{}", agent.stdout());
}

#[test]
#[ignore = "needs python3"]
fn piko_agents_are_rebalanced_behind_a_shared_address() {
    need!("python3");
    let site = TestCluster::new();
    let policy = "rebalance = { min_tunnels = 0, warm_up = '0s' }";
    let first = site.node(0, policy);
    let front =
        start(Config::tcp().workers(1).pool("algorithm = 'round-robin'").target(&site.tunnels[0]));
    let _agents = [(); 6].map(|()| spawn_piko(front.web().port(), "one"));
    let mut second = None;
    front.admin.add_target("app", &site.tunnels[1]);
    under_load(&first, || {
        second = Some(site.node(1, policy));
        wait_until("its share", LONG_TIMEOUT, || {
            nodes(&first).get(1).is_some_and(|node| node.tunnels >= 2)
        });
    });
}
