//! What a newcomer types.

use evenkeel_api::{NodeState, TargetState};
use evenkeel_testkit::{Client, wait_until};

use super::kit::{LONG, Site, agents, assert_told, tell, wait_agents, wait_state};
use crate::kit::spawn;
use crate::support::start;

#[test]
fn an_agent_takes_one_line_and_is_shown_by_every_node() {
    let site = Site::new();
    let [first, _second] = site.nodes();
    let lines =
        [format!("http shop {}", site.shop).replace("127.0.0.1:", ""), format!("tcp echo {}", site.shop)];
    let _agents = lines.map(|line| spawn(&format!("agent {line} --connect http://{}", site.tunnels[1])));
    wait_agents(&first, 2, &["n1"]);
    for listener in ["web", "raw"] {
        assert_eq!(Client::connect(first.listener_addr(listener)).get("/").status, 200);
    }
    let rows = |line| {
        tell(&first, line)
            .1
            .lines()
            .skip(1)
            .map(|row| row.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect::<Vec<_>>()
    };
    assert_eq!(rows("status endpoints"), ["echo 1 0 n1", "shop 1 0 n1"]);
    assert_eq!(rows("status endpoints --node n1"), ["echo 1 1 n1", "shop 1 1 n1"]);
    wait_until("a link", LONG, || rows("status links").iter().any(|row| row.starts_with("n1 ")));
    assert_told(&first, "status agents --node n9", 1, "there is no node \"n9\"");
    assert_told(&first, "agent http shop 3000 --connect lb:8001", 2, "is not a URL");
}

#[test]
fn a_process_without_a_cluster_says_so() {
    let alone = start(crate::kit::balancer());
    for line in ["status nodes --status problem", "node drain", "agent move 1"] {
        assert_told(&alone, line, 1, "not a node of a cluster");
    }
}

#[test]
fn the_demo_moves_agents_and_no_request_fails() {
    let demo = spawn("demo cluster");
    let line =
        demo.wait_stdout("moved from", LONG).unwrap_or_else(|| panic!("{}{}", demo.stdout(), demo.stderr()));
    assert!(line.contains(" requests, 0 failed") && !line.starts_with('0'), "{line}");
    let said = demo.stdout();
    for hint in ["node3 is process", "status nodes", "--watch", "kill -9", "add a node"] {
        assert!(said.contains(hint), "{hint}: {said}");
    }
}

#[test]
fn one_node_steers_all_but_cannot_read_their_configuration() {
    let site = Site::new();
    let [first, second, third] = site.nodes();
    let _agents = site.agents(&site.tunnels[1], 1, 1);
    let all = [&first, &second, &third];
    all.iter().for_each(|node| wait_agents(node, 2, &["n1"]));
    let id = agents(&first).remove(1).id;
    let draining = || all.map(|node| node.admin.targets("app")[0].state == TargetState::Draining);
    assert_told(&first, "status --node n2", 0, &site.tunnels[2].to_string());
    assert_told(&first, &format!("agent drain {id}"), 0, "draining");
    assert_told(&first, &format!("agent move {id} --node n1"), 0, "moved to n2");
    assert_eq!(draining(), [true; 3]);
    assert_told(&third, &format!("agent enable {id}"), 0, "enabled");
    assert_eq!(draining(), [false; 3]);
    assert_told(&first, "agent drain 1", 1, "no pool has the agent");
    assert_told(&first, "node drain --node n2 --wait", 0, "it has no agents");
    wait_state(&first, "n2", NodeState::Draining);

    for line in [
        "GET /api/v1/config",
        "POST /api/v1/reload",
        "GET /api/v1/listeners/web/routes",
        "DELETE /api/v1/connections",
    ] {
        let (method, path) = line.split_once(' ').unwrap();
        assert_eq!(
            first.admin.ask_with(method, path, &[("Evenkeel-Node", "n1")], b"").verdict(),
            (403, "forbidden"),
            "{line}"
        );
    }
    drop(third);
    assert_told(&first, "status --node n2", 1, "does not answer");
}
