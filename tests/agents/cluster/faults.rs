//! Nodes, agents and the network between them fail.

use evenkeel_api::NodeState;
use evenkeel_testkit::{Cause, Client, Evenkeel, Link, LinkPlan, signal, wait_until};

use super::kit::{LONG, Site, nodes, wait_agents, wait_healthy, wait_state};
use super::traffic::without_loss;

fn resumed(node: &Evenkeel) -> f64 {
    node.admin.metric("evenkeel_resumes_total", &["end=\"resumed\""])
}

/// Waits until the agents of one process have one tunnel each to `n1` and `n2`, and no more.
fn wait_spread(asked: &Evenkeel) {
    wait_agents(asked, 2, &["n1", "n2"]);
    wait_until("the moves to end", LONG, || nodes(asked).iter().map(|node| node.tunnels).eq([0, 2, 2]));
}

#[test]
fn a_killed_relay_loses_nothing_even_if_it_was_the_only_node_of_an_agent() {
    let site = Site::new();
    let [first, second, _third] = site.nodes();
    let _agents = site.agents(&site.tunnels[1], 1, 1);
    wait_agents(&first, 2, &["n1"]);
    without_loss(&site, &[&first], || {
        second.signal(signal::SIGKILL);
        wait_agents(&first, 2, &["n2"]);
    });
    assert!(resumed(&first) >= 2.0);
}

#[test]
fn a_relay_that_is_stopped_and_wakes_up_loses_and_doubles_nothing() {
    let site = Site::new();
    let [first, second, third] = site.nodes();
    let _agents = site.agents(&site.tunnels[1], 1, 2);
    wait_spread(&first);
    without_loss(&site, &[&first], || {
        let links = || first.admin.read::<Vec<evenkeel_api::Link>>("/api/v1/links");
        let streams = |name: &str| {
            links().iter().filter(|link| link.node == name).map(|link| link.streams).sum::<u32>()
        };
        wait_until("the streams to be counted", LONG, || streams("n1") + streams("n2") >= 2);
        let (name, relay) = if streams("n1") > streams("n2") { ("n1", &second) } else { ("n2", &third) };
        let before = resumed(&first);
        relay.signal(signal::SIGSTOP);
        wait_state(&first, name, NodeState::Unreachable);
        wait_until("streams to go elsewhere", LONG, || resumed(&first) > before);
        relay.signal(signal::SIGCONT);
        wait_healthy(&first, 3);
    });
}

#[test]
fn f52_tunnels_that_are_cut_again_and_again_lose_nothing() {
    let site = Site::new();
    let [first, second] = site.nodes();
    let way = Link::start(site.tunnels[1].addr(), LinkPlan::default());
    let _agents = site.agents(&way, 1, 2);
    [&first, &second].iter().for_each(|node| wait_agents(node, 2, &["n1"]));
    without_loss(&site, &[&first, &second], || {
        for resets in [true, false, true] {
            let before = site.shop.journal().len();
            way.cut(resets);
            wait_until("requests to go on", LONG, || site.shop.journal().len() > before + 40);
        }
    });
    assert!(resumed(&first) >= 2.0 && resumed(&second) >= 2.0);
}

#[test]
fn f52_the_streams_of_a_killed_agent_are_reset_and_its_siblings_serve_on() {
    let site = Site::new();
    let [first, _second] = site.nodes();
    let doomed = site.agents(&site.tunnels[1], 1, 1);
    wait_agents(&first, 2, &["n1"]);
    let mut client = Client::connect(first.listener_addr("raw")).patient_for(LONG);
    wait_until("the greeting", LONG, || client.stirs());
    let _sibling = site.agents(&site.tunnels[1], 1, 1);
    wait_agents(&first, 4, &["n1"]);
    doomed.signal(signal::SIGKILL);
    for _ in 0..4 {
        assert_eq!(Client::connect(first.web()).patient_for(LONG).get("/").status, 200);
    }
    assert_eq!(client.rest().1, Cause::Reset);
    assert!(first.admin.metric("evenkeel_resumes_total", &["end=\"tunnel-lost\""]) >= 1.0);
}
