//! Planned migration of agents between nodes, which clients must not notice.

use std::cell::RefCell;
use std::io::Read;
use std::net::TcpStream;

use evenkeel_admin_api::{Moved, NodeState};
use evenkeel_testkit::{
    Client, Config, Evenkeel, Link, LinkPlan, NewProcess, TempDir, TestCa, signal, wait_until,
};

use super::helpers::{
    LONG_TIMEOUT, TestCluster, agents, assert_cli_output, begin_move, resumed, run_cli,
    wait_agents, wait_healthy, wait_state,
};
use super::traffic::without_loss;
use crate::agents::helpers::spawn;
use crate::agents::udp_tunnels;
use crate::support::{launch, start};
use crate::udp::helpers::{EchoServer, UdpClient};

#[test]
#[ignore = "takes long"]
fn move_and_drain_preserve_open_streams() {
    let site = TestCluster::new();
    let [first, second, third] = site.nodes();
    let _agents = site.agents(&site.tunnels[1], 1, 1);
    let all = [&first, &second, &third];
    all.iter().for_each(|node| wait_agents(node, 2, &["n1"]));
    let [echo, shop] = [0, 1].map(|at| agents(&first).remove(at).id);
    assert_cli_output(
        &first,
        &format!("agent move {shop}"),
        1,
        "is not connected to this node; run this on n1",
    );
    without_loss(&site, &all, || {
        let moved = second.admin.change("POST", &format!("/api/v1/agents/{echo}/move"), "");
        let moved: Moved = serde_json::from_slice(&moved.body).unwrap();
        assert_eq!((moved.node.as_str(), moved.switched), ("n2", 3));
        assert_cli_output(&second, &format!("agent move {shop} --to n2"), 0, "moved to n2");
        wait_agents(&first, 2, &["n2"]);

        assert_cli_output(&third, "node drain --wait", 0, "it has no agents");
        wait_agents(&first, 2, &["n1"]);
        third.admin.wait_event("a move", |event| {
            event.reason == "moved"
                && event.lines[0].contains("because this node is draining; streams: ")
        });
    });
    let metrics: [(&Evenkeel, &str, &[&str]); 4] = [
        (&first, "evenkeel_agents", &["endpoint=\"shop\""]),
        (&second, "evenkeel_tunnel_bytes_total", &[]),
        (&second, "evenkeel_moves_total", &["end=\"moved\""]),
        (&third, "evenkeel_grants_total", &["answer=\"granted\""]),
    ];
    for (node, name, labels) in metrics {
        wait_until(name, LONG_TIMEOUT, || node.admin.metric(name, labels) > 0.0);
    }
    assert_eq!(third.admin.request("GET", "/ready", "").status, 503);
    assert_cli_output(
        &second,
        &format!("agent move {shop} --to n2"),
        1,
        "does not accept the agent",
    );
    assert_cli_output(&third, "node enable", 0, "accepts agents again");
    wait_state(&first, "n2", NodeState::Active);
}

#[test]
fn metrics_show_stream_paths_gaps_and_replay_buffers() {
    let site = TestCluster::new();
    let [first, second, _third] = site.nodes();
    let agent = site.agents(&site.tunnels[1], 1, 1);
    [&first, &second].iter().for_each(|node| wait_agents(node, 2, &["n1"]));
    let streams = |node: &Evenkeel, way: &str| {
        node.admin.metric("evenkeel_tunnel_streams", &[&format!("way=\"{way}\"")])
    };
    // The kernel chooses the worker of a client.
    let clients = RefCell::new(Vec::new());
    wait_until("clients on both workers", LONG_TIMEOUT, || {
        let mut clients = clients.borrow_mut();
        if clients.len() < 40 {
            clients.push(Client::connect(second.listener_addr("raw")));
        }
        let [near, far] = ["near", "far"].map(|way| streams(&second, way));
        near > 0.0 && far > 0.0
    });
    drop(clients);
    let client = Client::connect(first.listener_addr("raw"));
    wait_until("a stream in a link", LONG_TIMEOUT, || streams(&first, "link") > 0.0);
    assert_eq!(streams(&first, "near") + streams(&first, "far"), 0.0);

    let echo = agents(&first).remove(0).id;
    assert_cli_output(&second, &format!("agent move {echo} --to n2"), 0, "moved to n2");
    let gaps = || first.admin.metric("evenkeel_resume_gap_seconds_bucket", &["le=\"+Inf\""]);
    wait_until("its gap to be counted", LONG_TIMEOUT, || gaps() >= 1.0);

    let kept = || first.admin.metric("evenkeel_replay_bytes", &[]);
    agent.signal(signal::SIGSTOP);
    // The signal takes a moment, in which bytes may still be acknowledged.
    let client = RefCell::new(client);
    wait_until("bytes to be kept", LONG_TIMEOUT, || {
        client.borrow_mut().send("hello") && kept() > 0.0
    });
    agent.signal(signal::SIGKILL);
    wait_until("them to be given up", LONG_TIMEOUT, || kept() == 0.0);
}

#[test]
fn an_agent_with_tls_and_a_token_is_moved_with_its_open_streams() {
    let site = TestCluster::new();
    let files = TempDir::new();
    let authority = TestCa::new("ours");
    let own = files.path().join("own.pem");
    let ca = files.write("ca.pem", &authority.pem());
    // Not for the address that the landing node advertises: agents expect the name that they were
    // given.
    authority.issue(&["localhost"]).write(&own);
    let token = "what-agents-have-to-show";
    let guarded = format!("tunnel.token.env = 'TOKEN'\ntls = {{ certificates = {own:?} }}\n");
    let [first] = site.nodes();
    let [second, third] = [1, 2]
        .map(|number| site.launch(site.config(number, "") + &guarded).env("TOKEN", token).start());
    [&first, &second, &third].iter().for_each(|node| wait_healthy(node, 3));
    let config = site
        .agents_config(format!("localhost:{}", site.tunnels[1].addr().port()), 1, 1)
        .replace("connect = 'http", &format!("token.env = 'TOKEN', ca = {ca:?}, connect = 'https"));
    let _agents = launch(config).env("TOKEN", token).start();
    wait_agents(&first, 2, &["n1"]);
    without_loss(&site, &[&first], || {
        for agent in agents(&first) {
            assert_cli_output(
                &second,
                &format!("agent move {} --to n2", agent.id),
                0,
                "moved to n2",
            );
        }
        wait_agents(&first, 2, &["n2"]);
        wait_until("the WebSocket and the TCP stream to go on", LONG_TIMEOUT, || {
            resumed(&first) >= 2.0
        });
    });
}

#[test]
fn open_streams_survive_an_agent_reload_and_a_node_stop() {
    let site = TestCluster::new();
    let [first, second, _third] = site.nodes();
    let config = site.agents_config(&site.tunnels[1], 1, 1);
    let agent = start(&config);
    wait_agents(&first, 2, &["n1"]);
    without_loss(&site, &[&first], || {
        agent.write_config(config.replace("connect =", "weight = 2, connect ="));
        agent.admin.reload();
        wait_until("the old tunnels to end", LONG_TIMEOUT, || {
            resumed(&first) >= 2.0 && agent.admin.metric("evenkeel_agent_tunnels", &[]) < 3.0
        });
        second.signal(signal::SIGTERM);
        assert!(second.wait_exit(LONG_TIMEOUT).success(), "{}", second.stderr());
        wait_agents(&first, 2, &["n2"]);
    });
}

#[test]
fn stopping_node_logs_the_outcome_for_each_agent_and_its_streams() {
    let site = TestCluster::new();
    let [first, second, _third] = site.nodes();
    let _agents = site.agents(&site.tunnels[1], 1, 1);
    wait_agents(&first, 2, &["n1"]);
    let [echo, shop] = [0, 1].map(|at| agents(&first).remove(at).id);
    let mut open = TcpStream::connect(first.listener_addr("raw")).unwrap();
    open.set_read_timeout(Some(LONG_TIMEOUT)).unwrap();
    open.read_exact(&mut [0; 5]).unwrap();

    second.signal(signal::SIGTERM);
    assert!(second.wait_exit(LONG_TIMEOUT).success(), "{}", second.stderr());
    for (agent, switched) in [(echo, 1), (shop, 0)] {
        let printed = format!(
            "node n1: agent {agent} was disconnected because this node is stopping; streams: "
        );
        let line = second
            .wait_stderr(&printed, LONG_TIMEOUT)
            .unwrap_or_else(|| panic!("{}", second.stderr()));
        assert!(line.contains(&format!(" finished, {switched} switched")), "{line}");
    }
}

#[test]
fn destination_failure_at_any_point_loses_nothing() {
    let site = TestCluster::new();
    let [first, second] = site.nodes();
    let way = Link::start(site.tunnels[2].addr(), LinkPlan::default());
    let third = site.node(2, &format!("advertise_agents = '{way}'"));
    let _agents = site.agents(&site.tunnels[1], 1, 1);
    wait_healthy(&second, 3);
    wait_agents(&first, 2, &["n1"]);
    let path = format!("/api/v1/agents/{}/move?to=n2", agents(&first)[1].id);
    without_loss(&site, &[&first], || {
        // During the handshake response, and during the check that follows.
        for (bytes, reason) in [(20, "landing-unreachable"), (136, "landing-unhealthy")] {
            way.set(|plan| plan.down.cut_after_bytes = Some(bytes));
            let rejected = second.admin.request("POST", &path, "");
            assert!(
                rejected.status == 409 && rejected.text().contains(reason),
                "{}",
                rejected.text()
            );
            wait_agents(&first, 2, &["n1"]);
        }
        // When the agent has just landed.
        way.set(|plan| plan.down.cut_after_bytes = None);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                run_cli(&second, &format!("agent move {} --to n2", agents(&first)[1].id))
            });
            wait_until("it to land", LONG_TIMEOUT, || {
                agents(&second)[1].nodes.contains(&"n2".to_owned())
            });
            third.signal(signal::SIGKILL);
        });
        wait_agents(&first, 2, &["n1"]);
    });
}

#[test]
fn agent_that_loses_its_tunnel_does_not_wait_for_a_hanging_destination() {
    let site = TestCluster::new();
    let [first, second] = site.nodes();
    let [home, way] =
        [1, 2].map(|number| Link::start(site.tunnels[number].addr(), LinkPlan::default()));
    let _third = site.node(2, &format!("advertise_agents = '{way}'"));
    wait_healthy(&second, 3);
    let _agents = site.agents(&home, 1, 1);
    wait_agents(&first, 2, &["n1"]);
    way.set(|plan| plan.down.stall_after_bytes = Some(0));
    without_loss(&site, &[&first], || {
        let _moving = begin_move(&second, &agents(&first)[1].id, "n2");
        wait_until("the agent to dial", LONG_TIMEOUT, || way.accepted() > 0);
        home.cut(true);
        wait_until("its streams to go on", LONG_TIMEOUT, || resumed(&first) >= 2.0);
    });
    // After the landing node's time, it would have looked for that node behind its own address.
    assert!(!second.admin.listener("agents").connections_ended.contains_key("misdirected"));
}

#[test]
fn agents_find_their_destination_node_behind_a_shared_address() {
    let site = TestCluster::new();
    let [first, _second] = [0, 1]
        .map(|number| site.node(number, &format!("advertise_agents = '{}'", site.tunnels[5])));
    let front = start(Config::tcp().workers(1).target(&site.tunnels[0]));
    let _agents = site.agents(front.web(), 1, 1);
    wait_healthy(&first, 2);
    wait_agents(&first, 2, &["n0"]);
    front.admin.add_target("app", &site.tunnels[1]);
    assert_cli_output(&first, &format!("agent move {}", agents(&first)[0].id), 0, "moved to n1");
}

#[test]
#[ignore = "takes long"]
fn a_rolling_restart_loses_nothing() {
    let site = TestCluster::new();
    let [first, second, third] = site.nodes();
    let _agents = site.agents(&site.tunnels[1], 1, 1);
    wait_agents(&first, 2, &["n1"]);
    let mut restarted = Vec::new();
    without_loss(&site, &[&first], || {
        for (number, node, other) in [(1, &second, "n2"), (2, &third, "n1")] {
            node.signal(signal::SIGTERM);
            assert!(node.wait_exit(LONG_TIMEOUT).success(), "{}", node.stderr());
            wait_agents(&first, 2, &[other]);
            restarted.push(site.node(number, ""));
        }
    });
    // The only seed knows no other node, and has to wait until they connect.
    restarted.iter().for_each(|node| wait_agents(node, 2, &["n1"]));
    without_loss(&site, &[&restarted[1]], || {
        first.signal(signal::SIGTERM);
        assert!(first.wait_exit(LONG_TIMEOUT).success(), "{}", first.stderr());
        let seed = site.launch(site.ingress_config(0, &site.join())).start();
        assert!(!agents(&seed).is_empty(), "it was ready before it knew the agents");
        assert_eq!(Client::connect(seed.web()).with_timeout(LONG_TIMEOUT).get("/").status, 200);
    });
}

#[test]
fn an_upgrade_of_the_only_node_with_agents_loses_nothing() {
    let site = TestCluster::new();
    let [first, second] = site.nodes();
    let _agents = site.agents(&site.tunnels[1], 1, 1);
    wait_agents(&first, 2, &["n1"]);
    let mut new_process = None;
    without_loss(&site, &[&first], || {
        second.signal(signal::SIGUSR2);
        new_process = Some(NewProcess::wait(&second.admin, second.pid()));
        assert!(second.wait_exit(LONG_TIMEOUT).success(), "{}", second.stderr());
        wait_state(&first, "n1", NodeState::Active);
    });
}

#[test]
fn stopping_an_agent_loses_no_relayed_request() {
    let site = TestCluster::new();
    let [first, _second] = site.nodes();
    let [leaving, _staying] = [(); 2].map(|()| site.agents(&site.tunnels[1], 1, 2));
    wait_agents(&first, 4, &["n1"]);
    crate::agents::helpers::under_load(&first, || {
        leaving.signal(signal::SIGTERM);
        assert!(leaving.wait_exit(LONG_TIMEOUT).success(), "{}", leaving.stderr());
        wait_agents(&first, 2, &["n1"]);
    });
}

#[test]
fn udp_flow_keeps_its_port_and_loses_nothing_in_a_move() {
    let site = TestCluster::new();
    let server = EchoServer::start("a");
    let udp = "[listener.udp]\nbind = '127.0.0.1:0'\nprotocol = 'udp'\npool = 'app'";
    let [first, second, _third] = [(0, udp), (1, ""), (2, "")]
        .map(|(number, more)| site.launch(site.config(number, "") + more).start());
    let agent = start(
        crate::agents::helpers::agent(site.tunnels[1].addr().port(), "udp", &server)
            .replace("connect =", "connections = 1, connect ="),
    );
    wait_healthy(&second, 3);
    wait_agents(&first, 1, &["n1"]);
    let client = UdpClient::new(first.listener_addr("udp"));
    let echoes = |number: u32| {
        assert_eq!(udp_tunnels::round_trip(&client, &number.to_be_bytes()), number.to_be_bytes());
    };
    echoes(0);
    let moving = spawn(&format!(
        "agent move {} --to n2 --api {}",
        agents(&first)[0].id,
        second.admin.addr()
    ));
    (2..).take_while(|_| moving.exited().is_none()).chain([1]).for_each(echoes);
    assert!(moving.wait_stdout("1 switched", LONG_TIMEOUT).is_some(), "{}", moving.stderr());
    assert_eq!(agent.admin.listener("shop").accepted, 1);
}
