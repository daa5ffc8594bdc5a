//! Three nodes are added to three. With `EVENKEEL_CLUSTER_AGENTS=3000`, that is done with so many
//! agents and the default policy.

use std::fs::File;
use std::time::Instant;

use evenkeel_admin_api::{Node, NodeState};
use evenkeel_testkit::{
    ChildProcess, Evenkeel, ReservedPort, command, need, reserve_port, wait_until,
};

use super::helpers::{
    LONG_TIMEOUT, TestCluster, agents, is_full_size, nodes, wait_agents, wait_reason, wait_state,
};
use super::traffic::{crowd_without_loss, without_loss};
use crate::support::{need_linux, start};
use crate::udp::helpers::EchoServer;

const FAST_POLICY: &str = "rebalance = { min_tunnels = 0, warm_up = '0s', shed_rate = '5%' }";

/// Acts on the first step by which a node's share shrinks.
const SENSITIVE_POLICY: &str =
    "rebalance = { min_tunnels = 0, warm_up = '0s', start = '4%', stop = '1%' }";

const UDP_CONFIG: &str = "[pool.flows]\ndiscover.agents = 'flows'\n[listener.flows]\nbind = '127.0.0.1:0'\nprotocol = 'udp'\npool = 'flows'";

/// Serialises these scenarios. Nodes measure their CPU wait time, and correctly report overload if
/// several scenarios share a small machine. The lock is on a file, because `.ci/cpu-times` runs each
/// test in a process of its own.
fn exclusive_lock() -> File {
    let file = File::open(std::env::current_exe().unwrap()).unwrap();
    file.lock().unwrap();
    file
}

/// The number of tunnels in a scenario, and its policy, which is `small` except at full size.
fn size(small: &'static str) -> (usize, &'static str) {
    std::env::var("EVENKEEL_CLUSTER_AGENTS")
        .map_or((90, small), |count| (count.parse().unwrap(), "rebalance.warm_up = '0s'"))
}

/// One process with `count` agents for UDP.
fn udp_agents(
    connect: &ReservedPort,
    server: &EchoServer,
    count: usize,
    connections: usize,
) -> Evenkeel {
    let agent = |number| {
        format!(
            "[listener.flows{number}]\nprotocol = 'udp'\npool = 'app'\n\
             agent = {{ connect = 'http://{connect}', endpoint = 'flows', connections = {connections} }}\n"
        )
    };
    start(format!(
        "workers.count = 1\npool.app.targets = ['{server}']\n{}",
        String::from_iter((0..count).map(agent))
    ))
}

/// The condition of the last of the new nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LastNodeState {
    Healthy,
    WithoutListener,
    /// Nothing listens at the address that it advertises to agents.
    Unreachable,
}

/// Adds three nodes to three, with `connections` tunnels per agent. The last node gets none unless
/// it is healthy.
fn scale_out(connections: usize, last: LastNodeState) {
    let _alone = exclusive_lock();
    let is_sound = last == LastNodeState::Healthy;
    let dead = reserve_port();
    let (count, policy) = size(FAST_POLICY);
    let site = TestCluster::new();
    let echo = EchoServer::start("flows");
    let policy = &format!("{policy}\n{UDP_CONFIG}");
    let old =
        [0, 1, 2].map(|number| site.node(number, &format!("rebalance = false\n{UDP_CONFIG}")));
    // Of the agents of a node, two fifths each are for HTTP and TCP, and one is for UDP.
    let fifth = count / connections / 15;
    let _agents = [0, 1, 2].map(|number| &site.tunnels[number]).map(|at| {
        (site.agents(at, 2 * fifth, connections), udp_agents(at, &echo, fifth, connections))
    });
    let are_settled = || agents(&old[0]).iter().all(|agent| agent.nodes.len() == connections);
    for node in &old {
        wait_until("all agents", LONG_TIMEOUT, || {
            node.admin.status().targets_total == count / connections && are_settled()
        });
    }
    let moved = |node: &Evenkeel| node.admin.metric("evenkeel_moves_total", &["end=\"moved\""]);
    // A second tunnel leaves the node of the first one in any case.
    let for_redundancy = (count - count / connections) as f64;
    let mut new = Vec::new();
    crowd_without_loss(&site, &old.each_ref(), || {
        let config = match last {
            LastNodeState::Healthy => site.config(5, policy),
            LastNodeState::WithoutListener => site.ingress_config(5, policy),
            LastNodeState::Unreachable => {
                site.config(5, &format!("advertise_agents = '{dead}'\n{policy}"))
            }
        };
        new.extend([site.node(3, policy), site.node(4, policy), site.launch(config).start()]);
        for (number, node) in old.iter().enumerate() {
            node.reload(site.config(number, policy));
        }
        let begun = Instant::now();
        let takers = if is_sound { 6 } else { 5 };
        if last == LastNodeState::Unreachable {
            let problems = || old[0].admin.read::<Vec<Node>>("/api/v1/nodes?status=problem");
            wait_until("it to be a problem", 2 * LONG_TIMEOUT, || {
                problems().iter().any(|node| node.name == "n5" && node.state == NodeState::Failing)
            });
        }
        let mean = (count / takers) as u32;
        let even =
            || nodes(&old[0]).iter().filter(|node| node.tunnels.abs_diff(mean) <= mean / 5).count();
        wait_until("all to be within 20 %", 2 * LONG_TIMEOUT, || even() == takers);
        println!("{count} tunnels were spread after {:?}", begun.elapsed());
        assert!(!is_full_size() || begun.elapsed().as_secs() < 110);
        wait_until("the moves to end", LONG_TIMEOUT, are_settled);
    });
    assert!(old.iter().chain(&new).map(moved).sum::<f64>() - for_redundancy <= count as f64 * 0.6);
    assert_eq!(nodes(&old[0])[5].tunnels > 0, is_sound);
}

#[test]
#[ignore = "takes long"]
fn new_nodes_get_their_share_and_nothing_is_lost() {
    scale_out(1, LastNodeState::Healthy);
}

#[test]
#[ignore = "takes long"]
fn new_nodes_get_their_share_of_agents_with_two_tunnels() {
    scale_out(2, LastNodeState::Healthy);
}

#[test]
#[ignore = "takes long"]
fn a_new_node_without_its_listener_gets_nothing() {
    scale_out(1, LastNodeState::WithoutListener);
}

#[test]
#[ignore = "takes long"]
fn new_node_that_agents_cannot_reach_gets_nothing_and_is_flagged() {
    scale_out(1, LastNodeState::Unreachable);
}

#[test]
fn node_short_of_a_resource_is_overloaded_and_gets_no_share() {
    let site = TestCluster::new();
    let first = site.node(0, "");
    let second = site
        .launch(site.config(1, &format!("bandwidth = 1\n{FAST_POLICY}")).replace("'100%'", "'10%'"))
        .start();
    let _busy = site.agents(&site.tunnels[1], 1, 1);
    wait_agents(&second, 2, &["n1"]);
    let mut more = None;
    without_loss(&site, &[&second], || {
        wait_state(&first, "n1", NodeState::Overloaded);
        wait_reason(&first, "n1", Some("network-short"));
        more = Some((site.agents(&site.tunnels[0], 8, 1), site.node(2, FAST_POLICY)));
        first.reload(site.config(0, FAST_POLICY));
        wait_until("the other one to get its share", LONG_TIMEOUT, || {
            nodes(&first).get(2).is_some_and(|node| node.tunnels >= 5)
        });
        assert!(nodes(&first)[1].tunnels <= 2);
        if is_full_size() {
            wait_until("its share to shrink", LONG_TIMEOUT, || {
                nodes(&first)[1].headroom_percent < 90
            });
        }
    });
}

/// Makes the workers of a node share one CPU with a busy process that has a higher priority, until
/// that is dropped.
fn starve(node: &Evenkeel) -> ChildProcess {
    let script = r"cpu=$(taskset -pc $$ | grep -o '[0-9]*$')
        for worker in $(grep -l ^worker- /proc/$0/task/*/comm | cut -d/ -f5); do taskset -pc $cpu $worker; renice $1 $worker; done
        exec taskset -c $cpu sh -c 'while :; do :; done'";
    let mut shell = command("sh");
    // With 14, at full size, streams have waited for up to 38 s, which is too close to the 40 s for
    // which agents keep them.
    shell.args(["-c", script, &node.pid().to_string(), if is_full_size() { "10" } else { "14" }]);
    ChildProcess::spawn(shell).unwrap()
}

/// When a node has first given a tunnel away, as a text that sorts by time.
fn first_move(node: &Evenkeel) -> Option<String> {
    node.admin.events().into_iter().find(|event| event.reason == "moved").map(|event| event.time)
}

#[test]
#[ignore = "takes long"]
fn cpu_starved_node_is_overloaded_and_sheds_tunnels_first() {
    need_linux!("scheduler statistics");
    need!("taskset");
    let _alone = exclusive_lock();
    let (count, policy) = size(SENSITIVE_POLICY);
    let site = TestCluster::new();
    let echo = EchoServer::start("flows");
    let fifth = count / 15;
    let off = &format!("rebalance = false\n{UDP_CONFIG}");
    let on = &format!("{policy}\n{UDP_CONFIG}");
    let [first, second] = [0, 1].map(|number| site.node(number, off));
    let watchful = |policy: &str| {
        site.config(2, policy).replace("'100%'", "'50%'").replace("count = 2", "count = 1")
    };
    let starved = site.launch(watchful(off)).start();
    let _agents = [0, 1, 2]
        .map(|number| &site.tunnels[number])
        .map(|at| (site.agents(at, 2 * fifth, 1), udp_agents(at, &echo, fifth, 1)));
    // Once all nodes know that the loads are equal, only the CPU shortage can cause a move.
    for node in [&first, &second, &starved] {
        wait_until("all agents", LONG_TIMEOUT, || {
            node.admin.status().targets_total == 15 * fifth
                && nodes(node).iter().map(|node| node.tunnels as usize).eq([5 * fifth; 3])
        });
    }
    first.reload(site.config(0, on));
    second.reload(site.config(1, on));
    starved.reload(watchful(on));
    let mut new = Vec::new();
    without_loss(&site, &[&starved, &starved, &starved], || {
        let _burner = starve(&starved);
        wait_state(&first, "n2", NodeState::Overloaded);
        wait_reason(&first, "n2", Some("cpu-short"));
        wait_until("it to give a tunnel away", 3 * LONG_TIMEOUT, || first_move(&starved).is_some());
        let relieved = first_move(&starved).unwrap();
        for other in [&first, &second].into_iter().filter_map(first_move) {
            assert!(relieved <= other, "it was relieved at {relieved}, another one at {other}");
        }
        if is_full_size() {
            crowd_without_loss(&site, &[&first, &second], || {
                new.extend((3..6).map(|number| site.node(number, on)));
                wait_until("it to have far fewer than any other", 3 * LONG_TIMEOUT, || {
                    let all = nodes(&first);
                    all.iter().filter(|node| 3 * node.tunnels > 4 * all[2].tunnels).count() == 5
                });
            });
            println!(
                "{:?}",
                nodes(&first)
                    .iter()
                    .map(|node| (node.tunnels, node.cpu_percent))
                    .collect::<Vec<_>>()
            );
        }
    });
}
