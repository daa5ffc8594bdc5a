//! What a newcomer types.

use std::process::{Command, Stdio};

use evenkeel_testkit::{Client, Running, wait_until};

use super::kit::{LONG, Site, assert_told, tell, wait_agents};
use crate::support::{BIN, start};

fn spawn(line: &str) -> Running {
    let mut command = Command::new(BIN);
    command.args(line.split(' ')).stdin(Stdio::null()).env_remove("EVENKEEL_ADMIN_TOKEN");
    Running::spawn(command).unwrap()
}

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
    assert_eq!((rows("status agents --node n1").len(), rows("status agents --node n0").len()), (2, 0));
    wait_until("a link", LONG, || rows("status links").iter().any(|row| row.starts_with("n1 ")));
    assert_told(&first, "status agents --node n9", 2, "there is no node n9");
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
}
