//! The command line for agents and clusters, as a new user runs it.

use std::io::{Read, Write};
use std::net::TcpStream;

use evenkeel_admin_api::{NodeState, TargetState};
use evenkeel_testkit::{Client, signal, wait_until};

use super::helpers::{
    LONG_TIMEOUT, TestCluster, agents, assert_cli_output, nodes, run_cli, wait_agents, wait_reason,
    wait_state,
};
use crate::agents::helpers::spawn;
use crate::process::cli::demo::PORTS;
use crate::support::{launch, start};

#[test]
fn one_line_agent_is_listed_by_every_node() {
    let site = TestCluster::new();
    let [first, _second] = site.nodes();
    let lines = [
        format!("http shop {}", site.shop).replace("127.0.0.1:", ""),
        format!("tcp echo {}", site.shop),
    ];
    let started =
        lines.map(|line| spawn(&format!("agent {line} --connect http://{}", site.tunnels[1])));
    wait_agents(&first, 2, &["n1"]);
    let opened = format!("opened a tunnel to node n1 of http://{}", site.tunnels[1]);
    for agent in &started {
        assert!(agent.wait_stderr(&opened, LONG_TIMEOUT).is_some(), "{}", agent.stderr());
    }
    for listener in ["web", "raw"] {
        assert_eq!(Client::connect(first.listener_addr(listener)).get("/").status, 200);
    }
    let rows = |line| {
        run_cli(&first, line)
            .1
            .lines()
            .skip(1)
            .map(|row| row.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect::<Vec<_>>()
    };
    assert_cli_output(&first, "status nodes", 0, "VERSION");
    assert_eq!(rows("status endpoints"), ["echo 1 0 n1", "shop 1 0 n1"]);
    assert_eq!(rows("status endpoints --node n1"), ["echo 1 1 n1", "shop 1 1 n1"]);
    wait_until("a link", LONG_TIMEOUT, || {
        rows("status links").iter().any(|row| row.starts_with("n1 "))
    });
    let measured = || nodes(&first).into_iter().map(|node| node.round_trip_us.is_some());
    wait_until("its round trip", LONG_TIMEOUT, || measured().eq([false, true]));
    assert_cli_output(&first, "status agents --node n9", 1, "there is no node \"n9\"");
    assert_cli_output(&first, "agent http shop 3000 --connect lb:8001", 2, "is not a URL");
}

#[test]
fn agent_with_a_config_file_serves_two_endpoints_and_lists_their_tunnels() {
    let site = TestCluster::new();
    let [first, _second] = site.nodes();
    let file = site.agents_config(&site.tunnels[1], 1, 2);
    let agent = launch(file)
        .args(&["agent", "run", "-c", "{dir}/evenkeel.toml"])
        .timeout(LONG_TIMEOUT)
        .start();
    wait_agents(&first, 2, &["n1"]);

    let response = Client::connect(first.web()).with_timeout(LONG_TIMEOUT).get("/");
    assert_eq!((response.status, response.origin()), (200, "shop"));
    let mut raw = TcpStream::connect(first.listener_addr("raw")).unwrap();
    let mut echoed = [0; 9];
    raw.set_read_timeout(Some(LONG_TIMEOUT)).unwrap();
    raw.write_all(b"ping").unwrap();
    raw.read_exact(&mut echoed).unwrap();
    assert_eq!(&echoed, b"echo\nping");

    let connect = format!("http://{}", site.tunnels[1]);
    for (listener, endpoint) in [("shop0", "shop"), ("echo0", "echo")] {
        let uplinks = || agent.admin.listener(listener).agent.unwrap();
        wait_until("both tunnels", LONG_TIMEOUT, || uplinks().tunnels == 2);
        let shown = uplinks();
        assert_eq!(
            (shown.connect.as_str(), shown.endpoint.as_str(), shown.wanted),
            (connect.as_str(), endpoint, 2)
        );
        let line = format!("{listener}: agent for {endpoint} at {connect}, 2 of 2 tunnels");
        assert_cli_output(&agent, "status", 0, &line);
    }
    // The dashboard is a script that renders the API data checked above.
    let page = agent.admin.request("GET", "/", "");
    assert_eq!((page.status, page.header("content-type")), (200, Some("text/html; charset=utf-8")));
    assert!(page.text().contains("src=\"dashboard.js\""), "{}", page.text());
    assert_eq!(agent.admin.request("GET", "/dashboard.js", "").status, 200);
}

#[test]
fn agent_table_lists_all_agents_with_details_for_local_ones() {
    let site = TestCluster::new();
    let [first, second] = site.nodes();
    let _agents = site.agents(&site.tunnels[1], 1, 1);
    wait_agents(&first, 2, &["n1"]);
    wait_until("both tunnels", LONG_TIMEOUT, || {
        agents(&second).iter().map(|agent| agent.tunnels).eq([1, 1])
    });
    let rows = |line: &str| {
        let (code, table) = run_cli(&first, line);
        assert_eq!(code, 0, "{table}");
        let mut rows: Vec<_> =
            table.lines().map(|row| row.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(rows.remove(0), "AGENT ENDPOINT DRAINED NODES HERE STREAMS AGE FROM NAME TOKEN");
        assert_eq!(rows.len(), 2, "{table}");
        rows
    };
    let far = rows("status agents");
    let near = rows("status agents --node n1");
    let known = agents(&second);
    for endpoint in ["echo", "shop"] {
        let agent = known.iter().find(|agent| agent.endpoint == endpoint).unwrap();
        assert!(far.contains(&format!("{} {endpoint} no n1 0 0 - - box -", agent.id)), "{far:?}");
        // The age is between these, and depends on the machine.
        let before = format!("{} {endpoint} no n1 1 0 ", agent.id);
        let after = format!(" {} box -", agent.client.as_ref().unwrap());
        let age = near.iter().find_map(|row| row.strip_prefix(&before)?.strip_suffix(&after));
        assert!(age.is_some_and(|age| age.starts_with(|c: char| c.is_ascii_digit())), "{near:?}");
    }
}

#[test]
fn a_process_with_many_agents_logs_only_its_first_tunnels() {
    let site = TestCluster::new();
    let node = site.node(0, "");
    let crowd = site.agents(&site.tunnels[0], 15, 1);
    wait_agents(&node, 30, &["n0"]);
    assert!(
        crowd.wait_stderr("more tunnels were opened", LONG_TIMEOUT).is_some(),
        "{}",
        crowd.stderr()
    );
    // All its lines are there once it has ended.
    crowd.signal(signal::SIGTERM);
    assert!(crowd.wait_exit(LONG_TIMEOUT).success(), "{}", crowd.stderr());
    let output = crowd.stderr();
    let counts = ["opened a tunnel to node n0", "more tunnels were opened"]
        .map(|text| output.matches(text).count());
    assert_eq!(counts, [20, 1], "{output}");
}

#[test]
fn an_agent_logs_the_death_of_its_node_but_neither_a_move_nor_its_own_stop() {
    let site = TestCluster::new();
    let [first, second, third] = site.nodes();
    let agent = site.agents(&site.tunnels[1], 1, 1);
    wait_agents(&first, 2, &["n1"]);
    assert_cli_output(&second, "node drain --wait", 0, "it has no agents");
    wait_agents(&first, 2, &["n2"]);
    third.signal(signal::SIGKILL);
    let lost = format!("lost a tunnel to node n2 of http://{}: the ", site.tunnels[1]);
    wait_until("both losses", LONG_TIMEOUT, || agent.stderr().matches(&lost).count() == 2);
    assert_cli_output(&second, "node enable", 0, "");
    wait_agents(&first, 2, &["n1"]);
    agent.signal(signal::SIGTERM);
    assert!(agent.wait_exit(LONG_TIMEOUT).success(), "{}", agent.stderr());
    assert_eq!(agent.stderr().matches("lost a tunnel").count(), 2, "{}", agent.stderr());
}

#[test]
fn drain_with_wait_reports_that_no_other_node_accepts_agents() {
    let site = TestCluster::new();
    // The first one takes no agents.
    let [first, second] = site.nodes();
    let _agents = site.agents(&site.tunnels[1], 1, 1);
    wait_agents(&first, 2, &["n1"]);
    let drain = spawn(&format!("node drain --wait --api {}", second.admin.addr()));
    assert!(
        drain.wait_stderr("no other node accepts agents", LONG_TIMEOUT).is_some(),
        "{}",
        drain.stderr()
    );
    let _third = site.node(2, "");
    assert!(drain.wait_exit(LONG_TIMEOUT).success(), "{}", drain.stderr());
}

#[test]
fn cluster_commands_fail_on_a_standalone_process() {
    let alone = start(crate::agents::helpers::balancer());
    for line in ["status nodes --status problem", "node drain", "agent move 1"] {
        assert_cli_output(&alone, line, 1, "not a node of a cluster");
    }
}

#[test]
fn the_demo_moves_agents_and_no_request_fails() {
    let _alone = PORTS.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let demo = spawn("demo cluster");
    let line = demo
        .wait_stdout("moved from", LONG_TIMEOUT)
        .unwrap_or_else(|| panic!("{}{}", demo.stdout(), demo.stderr()));
    assert!(line.contains(" requests, 0 failed") && !line.starts_with('0'), "{line}");
    assert!(
        ["agent red-", "agent green-", "agent blue-"].iter().any(|name| line.contains(name)),
        "{line}"
    );
    let output = demo.stdout();
    for hint in ["node3 is process", "status nodes", "--watch", "kill -9", "add a node"] {
        assert!(output.contains(hint), "{hint}: {output}");
    }

    let line = demo.wait_stdout("open download", LONG_TIMEOUT).unwrap_or_default();
    assert!(line.contains(" requests, 0 failed"), "{}", demo.stdout());
}

#[test]
fn one_node_controls_the_others_but_cannot_read_their_configuration() {
    let site = TestCluster::new();
    let [first, second, third] = site.nodes();
    let _agents = site.agents(&site.tunnels[1], 1, 1);
    let all = [&first, &second, &third];
    all.iter().for_each(|node| wait_agents(node, 2, &["n1"]));
    let id = agents(&first).remove(1).id;
    let draining = || all.map(|node| node.admin.targets("app")[0].state == TargetState::Draining);
    assert_cli_output(&first, "status --node n2", 0, &site.tunnels[2].to_string());
    assert_cli_output(
        &first,
        &format!("agent drain {id}"),
        0,
        "draining; nodes that start later will not know",
    );
    assert_cli_output(&first, &format!("agent move {id} --node n1"), 0, "moved to n2");
    assert_eq!(draining(), [true; 3]);
    let shown = || agents(&first).iter().map(|agent| agent.drained).collect::<Vec<_>>();
    wait_agents(&first, 1, &["n2"]);
    assert_eq!(shown(), [false, true]);
    assert_cli_output(&first, "status agents", 0, &format!("{id}  shop      yes"));
    assert_cli_output(&third, &format!("agent enable {id}"), 0, "enabled");
    assert_eq!(draining(), [false; 3]);
    assert_eq!(shown(), [false, false]);
    assert_cli_output(&first, "agent drain 1", 1, "no pool has the agent");
    assert_cli_output(&first, "node drain --node n2 --wait", 0, "it has no agents");
    wait_state(&first, "n2", NodeState::Draining);
    wait_reason(&first, "n2", Some("node-drained"));

    for line in [
        "GET /api/v1/config",
        "POST /api/v1/reload",
        "GET /api/v1/listeners/web/routes",
        "DELETE /api/v1/connections",
    ] {
        let (method, path) = line.split_once(' ').unwrap();
        assert_eq!(
            first
                .admin
                .request_with(method, path, &[("Evenkeel-Node", "n1")], b"")
                .status_and_reason(),
            (403, "forbidden"),
            "{line}"
        );
    }
    wait_agents(&first, 2, &["n1"]);
    third.signal(signal::SIGKILL);
    wait_state(&first, "n2", NodeState::Unreachable);
    assert_cli_output(&first, "status --node n2", 1, "does not respond");
    assert_cli_output(&first, &format!("agent enable {id}"), 1, "not at n2");
    assert_cli_output(&first, "node enable --node n2", 1, "does not respond");
    for (what, end) in [
        ("drain-agent", format!(": {id} at n0: done")),
        ("enable-agent", format!(": {id} at n2: node-unreachable")),
        ("enable-node", ": n2: node-unreachable".to_owned()),
    ] {
        wait_until(&end, LONG_TIMEOUT, || {
            first.stderr().lines().any(|line| line.contains(what) && line.contains(&end))
        });
    }
}
