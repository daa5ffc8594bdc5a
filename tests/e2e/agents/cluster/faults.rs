//! Nodes, agents and the network between them fail.

use std::time::{Duration, Instant};

use evenkeel_admin_api::NodeState;
use evenkeel_testkit::{Client, Link, LinkPlan, ReadErrorKind, signal, wait_until};

use super::helpers::{
    LONG_TIMEOUT, TestCluster, hold_fault, is_full_size, nodes, resumed, wait_agents, wait_healthy,
    wait_reason, wait_spread, wait_state,
};
use super::traffic::without_loss;

#[test]
fn killed_relay_loses_nothing_even_as_an_agents_only_node() {
    let site = TestCluster::new();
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
fn paused_and_resumed_relay_loses_and_duplicates_nothing() {
    let site = TestCluster::new();
    let [first, second, third] = site.nodes();
    let _agents = site.agents(&site.tunnels[1], 1, 2);
    wait_spread(&first);
    without_loss(&site, &[&first], || {
        let (name, relay) =
            [("n1", &second), ("n2", &third)][super::helpers::busiest_relay(&first) - 1];
        let before = resumed(&first);
        relay.signal(signal::SIGSTOP);
        wait_state(&first, name, NodeState::Unreachable);
        wait_reason(&first, name, Some("node-silent"));
        wait_until("streams to go elsewhere", LONG_TIMEOUT, || resumed(&first) > before);
        hold_fault(70);
        relay.signal(signal::SIGCONT);
        wait_healthy(&first, 3);
    });
}

#[test]
fn paused_ingress_loses_nothing_while_agents_retain_its_streams() {
    // After its pause, the node needs several rounds of gossip to find the agents again.
    let mut site = TestCluster::new();
    site.queue_timeout = "1h";
    let [first, second, _third] = site.nodes();
    let _agents = site.agents(&site.tunnels[1], 1, 1);
    [&first, &second].iter().for_each(|node| wait_agents(node, 2, &["n1"]));
    without_loss(&site, &[&second], || {
        second.signal(signal::SIGSTOP);
        // The agents have closed the tunnels that carried the streams.
        wait_agents(&first, 2, &["n2"]);
        second.signal(signal::SIGCONT);
        wait_agents(&second, 2, &["n2"]);
    });
    assert!(resumed(&second) >= 2.0);
    if is_full_size() {
        wait_until("the old stream to end", LONG_TIMEOUT, || site.echo.open() == 0);
        let mut client = Client::connect(second.listener_addr("raw")).with_timeout(LONG_TIMEOUT);
        wait_until("the greeting", LONG_TIMEOUT, || client.is_readable() && site.echo.open() == 1);
        second.signal(signal::SIGSTOP);
        let stopped = Instant::now();
        wait_until("the agent to give the stream up", LONG_TIMEOUT, || site.echo.open() == 0);
        assert!(stopped.elapsed() >= Duration::from_secs(40), "after {:?}", stopped.elapsed());
        second.signal(signal::SIGCONT);
        assert_eq!(client.read_to_end().1, ReadErrorKind::Reset);
        wait_until("the reason", LONG_TIMEOUT, || {
            second.admin.metric("evenkeel_connections_ended_total", &["reason=\"target-reset\""])
                >= 1.0
        });
    }
}

#[test]
fn f52_repeatedly_cut_tunnels_lose_nothing() {
    let site = TestCluster::new();
    let [first, second] = site.nodes();
    let way = Link::start(site.tunnels[1].addr(), LinkPlan::default());
    let _agents = site.agents(&way, 1, 2);
    [&first, &second].iter().for_each(|node| wait_agents(node, 2, &["n1"]));
    without_loss(&site, &[&first, &second], || {
        for resets in [true, false, true] {
            let before = site.shop.journal().len();
            way.cut(resets);
            wait_until("requests to go on", LONG_TIMEOUT, || {
                site.shop.journal().len() > before + 40
            });
        }
    });
    assert!(resumed(&first) >= 2.0 && resumed(&second) >= 2.0);
}

#[test]
fn f52_streams_of_a_killed_agent_are_reset_and_other_agents_keep_serving() {
    let site = TestCluster::new();
    let [first, _second] = site.nodes();
    let doomed = site.agents(&site.tunnels[1], 1, 1);
    wait_agents(&first, 2, &["n1"]);
    let mut client = Client::connect(first.listener_addr("raw")).with_timeout(LONG_TIMEOUT);
    wait_until("the greeting", LONG_TIMEOUT, || client.is_readable());
    let _sibling = site.agents(&site.tunnels[1], 1, 1);
    wait_agents(&first, 4, &["n1"]);
    doomed.signal(signal::SIGKILL);
    for _ in 0..4 {
        assert_eq!(Client::connect(first.web()).with_timeout(LONG_TIMEOUT).get("/").status, 200);
    }
    assert_eq!(client.read_to_end().1, ReadErrorKind::Reset);
    assert!(first.admin.metric("evenkeel_resumes_total", &["end=\"tunnel-lost\""]) >= 1.0);
}

#[test]
fn paused_agent_fails_over_to_another_and_returns() {
    let site = TestCluster::new();
    let [first, _second] = site.nodes();
    let [stopped, _sibling] = [(); 2].map(|()| site.agents(&site.tunnels[1], 1, 1));
    wait_agents(&first, 4, &["n1"]);
    stopped.signal(signal::SIGSTOP);
    let mut client = Client::connect(first.web()).with_timeout(LONG_TIMEOUT);
    (0..10).for_each(|_| assert_eq!(client.get("/").status, 200));
    wait_agents(&first, 2, &["n1"]);
    without_loss(&site, &[&first], || {
        hold_fault(70);
        stopped.signal(signal::SIGCONT);
        wait_agents(&first, 4, &["n1"]);
    });
}

#[test]
fn killed_ingress_is_detected_at_once_and_affects_only_its_own_clients() {
    let site = TestCluster::new();
    let [first, second, third] = site.nodes();
    let _agents = site.agents(&site.tunnels[1], 1, 1);
    [&first, &third].iter().for_each(|node| wait_agents(node, 2, &["n1"]));
    let mut own = Client::connect(third.listener_addr("raw"));
    wait_until("the greeting", LONG_TIMEOUT, || own.is_readable());
    without_loss(&site, &[&first], || {
        third.signal(signal::SIGKILL);
        let killed = Instant::now();
        [&first, &second].iter().for_each(|node| wait_state(node, "n2", NodeState::Unreachable));
        let seen = killed.elapsed();
        assert!(matches!(own.read_to_end().1, ReadErrorKind::Closed | ReadErrorKind::Reset));
        if is_full_size() {
            let is_gone = || [&first, &second].iter().all(|node| nodes(node).len() == 2);
            wait_until("it to be forgotten", LONG_TIMEOUT, is_gone);
            println!("unreachable after {seen:?}, gone after {:?}", killed.elapsed());
            assert!(
                seen <= Duration::from_millis(500) && killed.elapsed().as_secs().abs_diff(60) <= 3
            );
            // Until gossip has dropped it, too.
            for _ in 0..70 {
                hold_fault(1);
                assert!(is_gone());
            }
            assert_eq!(site.echo.open(), 1, "the agent has given up the stream of the dead node");
        }
    });
}

#[test]
fn f52_mass_reconnect_of_agents_loses_nothing() {
    let site = TestCluster::new();
    let count = if is_full_size() { 1000 } else { 60 };
    let first = site.launch(site.ingress_config(0, "")).start();
    let [second, _third] = [1, 2].map(|number| site.node(number, "rebalance = false"));
    wait_healthy(&second, 3);
    let _agents = site.agents(&site.tunnels[1], count / 2, 1);
    wait_agents(&first, count, &["n1"]);
    without_loss(&site, &[&first], || {
        second.signal(signal::SIGKILL);
        let killed = Instant::now();
        wait_agents(&first, count, &["n2"]);
        println!("{count} agents were back after {:?}", killed.elapsed());
    });
}

#[test]
fn a_dead_node_is_a_problem_until_it_returns() {
    let site = TestCluster::new();
    let [first, second] = site.nodes();
    let dead = || {
        let problems = first.admin.status().problems.into_iter();
        problems.filter(|one| one.kind == "node-down").filter_map(|one| one.subject).collect()
    };
    let wait_dead = |expected: &[&str]| {
        wait_until("the list of dead nodes", LONG_TIMEOUT, || {
            let names: Vec<String> = dead();
            names == expected
        });
    };
    wait_dead(&[]);
    second.signal(signal::SIGKILL);
    second.wait_exit(LONG_TIMEOUT);
    wait_dead(&["n1"]);
    assert_eq!(first.admin.metric("evenkeel_problems", &[r#"kind="node-down""#]), 1.0);
    let _again = site.node(1, "");
    wait_dead(&[]);
}
