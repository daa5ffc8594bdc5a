//! Connections and requests that outlive their tunnel.

use std::io::Read;
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_testkit::{
    Client, Config, Evenkeel, Link, LinkPlan, Netns, Origin, TempDir, WAIT_TIMEOUT, need,
    reserve_port, signal, skip, wait_until,
};

use super::helpers::{LONG_TIMEOUT, TestCluster, wait_agents};
use super::network_loss::drop_port;
use super::partitions::{heal, prepare_firewall};
use crate::agents::helpers::{agent, agent_count, listener, start_agent};
use crate::support::start;

/// Makes the line hold back all data, or pass it on again.
fn set_dark(line: &Link, is_dark: bool) {
    line.set(|plan| {
        plan.up.stall_after_bytes = is_dark.then_some(0);
        plan.down.stall_after_bytes = is_dark.then_some(0);
    });
}

/// A TCP connection and an upgraded one, through an agent behind `line`.
struct OpenConnections {
    tcp: Client,
    upgraded: Client,
    agent: Evenkeel,
    line: Link,
    _balancer: Evenkeel,
    origin: Origin,
}

impl OpenConnections {
    fn start(keys: &str) -> Self {
        let origin = Origin::start("a");
        let config = Config::http().workers(2).pool("discover.agents = 'shop'");
        let balancer = start(config.add_listener("raw", "tcp", "app", "").append(listener(keys)));
        let line = Link::start(balancer.listener_addr("agents"), LinkPlan::default());
        let agent = start(agent(line.addr().port(), "tcp", &origin));
        wait_until("the agent", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);

        let mut tcp = Client::connect(balancer.listener_addr("raw")).with_timeout(LONG_TIMEOUT);
        assert_eq!(tcp.get("/").status, 200);

        // The first request leaves an idle plain stream, which the upgrade must not use.
        let mut upgraded = Client::connect(balancer.web()).with_timeout(LONG_TIMEOUT);
        assert_eq!(upgraded.get("/").status, 200);
        upgraded.send("GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n");
        assert_eq!(upgraded.response("GET").status, 101);
        Self { tcp, upgraded, agent, line, _balancer: balancer, origin }
    }

    /// Another process with the same configuration as the first agent.
    fn start_second_agent(&self) -> Evenkeel {
        start(agent(self.line.addr().port(), "tcp", &self.origin))
    }

    /// Sends on both connections, and expects the responses after `meanwhile`.
    fn exchange(&mut self, id: &str, meanwhile: impl FnOnce()) {
        assert!(self.tcp.send_request("POST", id, &[7; 30_000]));
        assert!(self.upgraded.send(id));
        meanwhile();

        assert_eq!(self.tcp.response("POST").status, 200);
        assert_eq!(self.origin.journal().entries_with_id(id).len(), 1);
        let mut echo = vec![0; id.len()];
        self.upgraded.reader().stream().read_exact(&mut echo).unwrap();
        assert_eq!(echo, id.as_bytes());
    }
}

#[test]
fn connections_survive_the_reset_of_their_tunnel_but_not_the_end_of_their_agent() {
    let mut open = OpenConnections::start("");
    for id in ["first", "second"] {
        open.line.cut(true);
        open.exchange(id, || {});
    }

    open.agent.signal(signal::SIGKILL);
    open.tcp.assert_closed();
    open.upgraded.assert_closed();
}

#[test]
fn connections_end_with_their_tunnel_if_resuming_is_off() {
    let mut open = OpenConnections::start("tunnel.resume = false");
    open.line.cut(true);
    open.tcp.assert_closed();
    open.upgraded.assert_closed();
}

#[test]
#[ignore = "takes long"]
fn connections_survive_a_minute_without_a_line() {
    need!("nft");
    let Ok(netns) = Netns::new() else { skip!("network namespaces need root") };
    netns.enter(|| {
        prepare_firewall();
        let mut open = OpenConnections::start("");
        drop_port(open.line.addr().port());
        open.exchange("during", || {
            thread::sleep(Duration::from_secs(60));
            heal();
        });
        open.exchange("after", || {});
    });
}

#[test]
fn requests_wait_for_a_known_agent_after_a_restart() {
    let dir = TempDir::new();
    let tunnels = reserve_port();
    let config = Config::http()
        .top_level(dir.expand("state_dir = '{dir}'"))
        .pool("discover.agents = 'shop'")
        .append(listener("").replace("127.0.0.1:0", &tunnels.to_string()));
    let origin = Origin::start("a");
    let first = start(&config);
    let agent = start(agent(tunnels.addr().port(), "http", &origin));
    wait_until("the file", WAIT_TIMEOUT, || {
        dir.path().join("deployments/pools.endpoints").exists()
    });

    agent.signal(signal::SIGSTOP);
    drop(first);
    let second = start(&config);
    let mut client = Client::connect(second.web());
    assert!(client.send_request("POST", "1", b""));
    client.assert_silent(Duration::from_millis(200));

    agent.signal(signal::SIGCONT);
    assert_eq!(client.response("POST").status, 200);
}

#[test]
fn without_resumption_a_get_is_repeated_at_its_only_agent_and_a_post_is_not() {
    let origin = Origin::start("a");
    let config = Config::http().workers(2).pool("discover.agents = 'shop'");
    let balancer = start(config.append(listener("tunnel.resume_requests = false")));
    let line = Link::start(balancer.listener_addr("agents"), LinkPlan::default());
    let config = agent(line.addr().port(), "tcp", &origin);
    let _agent = start(config.replace("agent = {", "agent = { connections = 1,"));
    wait_until("the agent", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);

    origin.set(|behaviour| behaviour.delay_head = Duration::from_secs(3600));
    let requests = [("GET", "1"), ("GET", "2"), ("GET", "3"), ("GET", "4"), ("POST", "5")];
    let mut clients = requests.map(|(method, id)| {
        let mut client = Client::connect(balancer.web());
        assert!(client.send_request(method, id, b""));
        client
    });
    wait_until("the requests", WAIT_TIMEOUT, || origin.journal().len() == requests.len());
    origin.set(|behaviour| behaviour.delay_head = Duration::ZERO);

    line.cut(true);
    for (client, (method, id)) in clients.iter_mut().zip(requests) {
        let status = client.response(method).status;
        let expected = if method == "GET" { (200, 2) } else { (502, 1) };
        assert_eq!((status, origin.journal().entries_with_id(id).len()), expected, "{method} {id}");
    }
}

#[test]
#[ignore = "takes long"]
fn connections_and_requests_of_every_node_wait_through_an_outage() {
    let site = TestCluster::new();
    let nodes: [Evenkeel; 2] = site.nodes();
    let line = Link::start(site.tunnels[1].addr(), LinkPlan::default());
    let agents = site.agents(&line, 1, 1);
    nodes.iter().for_each(|node| wait_agents(node, 2, &["n1"]));

    let mut upgraded = nodes.each_ref().map(|node| {
        let mut client = Client::connect(node.web()).with_timeout(LONG_TIMEOUT);
        client.send("GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n");
        assert_eq!(client.response("GET").status, 101);
        client
    });
    site.shop.set(|behaviour| behaviour.delay_head = Duration::from_secs(5));
    let mut waiting = Client::connect(nodes[0].web()).with_timeout(LONG_TIMEOUT);
    assert!(waiting.send_request("POST", "waiting", b""));
    wait_until("the request", WAIT_TIMEOUT, || {
        !site.shop.journal().entries_with_id("waiting").is_empty()
    });

    // A paused agent cannot go to a node's own address instead.
    agents.signal(signal::SIGSTOP);
    set_dark(&line, true);
    thread::sleep(Duration::from_secs(20));
    set_dark(&line, false);
    agents.signal(signal::SIGCONT);

    assert_eq!(waiting.response("POST").status, 200);
    assert_eq!(site.shop.journal().entries_with_id("waiting").len(), 1);
    for client in &mut upgraded {
        assert!(client.send("x"));
        client.reader().stream().read_exact(&mut [0]).unwrap();
    }
}

#[test]
#[cfg(target_os = "linux")]
fn connections_end_when_a_successor_of_their_silent_agent_connects() {
    let mut open = OpenConnections::start("");
    set_dark(&open.line, true);
    // The balancer must notice the silence before the reset.
    thread::sleep(Duration::from_secs(8));
    open.agent.signal(signal::SIGKILL);
    open.line.cut(true);
    set_dark(&open.line, false);

    let _successor = open.start_second_agent();
    let begun = Instant::now();
    open.tcp.assert_closed();
    open.upgraded.assert_closed();
    assert!(begun.elapsed() < Duration::from_secs(45), "{:?}", begun.elapsed());
}

#[test]
#[ignore = "takes long"]
fn connections_wait_for_their_silent_agent_although_a_replica_connects() {
    let mut open = OpenConnections::start("");
    open.agent.signal(signal::SIGSTOP);
    let _replica = open.start_second_agent();
    thread::sleep(Duration::from_secs(30));

    open.agent.signal(signal::SIGCONT);
    open.exchange("after", || {});
}

#[test]
fn a_response_continues_in_another_tunnel() {
    let origin = Origin::start("a");
    let config = Config::http().workers(2).pool("discover.agents = 'shop'");
    let balancer = start(config.append(listener("")));
    let line = Link::start(balancer.listener_addr("agents"), LinkPlan::default());
    let _agent = start(agent(line.addr().port(), "tcp", &origin));
    wait_until("the agent", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);

    origin.set(|behaviour| behaviour.delay_body = Duration::from_secs(2));
    for method in ["GET", "POST"] {
        let mut client = Client::connect(balancer.web());
        assert!(client.send_request(method, method, b""));
        wait_until("the head", WAIT_TIMEOUT, || client.is_readable());

        line.cut(true);
        assert_eq!(client.response(method).status, 200);
        assert_eq!(origin.journal().entries_with_id(method).len(), 1);
    }
}

#[test]
#[ignore = "takes long"]
fn a_request_without_a_response_leaves_a_silent_agent_for_another_one() {
    let [hanging, working] = ["a", "b"].map(Origin::start);
    hanging.set(|behaviour| behaviour.delay_head = Duration::from_secs(3600));
    let balancer = start(Config::http().pool("discover.agents = 'shop'").append(listener("")));
    let silent = start_agent(&balancer, "tcp", "app", &hanging);
    let mut client = Client::connect(balancer.web()).with_timeout(LONG_TIMEOUT);
    assert!(client.send_request("GET", "1", b""));
    wait_until("the request", WAIT_TIMEOUT, || hanging.journal().len() == 1);

    silent.signal(signal::SIGSTOP);
    let _other = start_agent(&balancer, "tcp", "app", &working);
    assert_eq!(client.response("GET").status, 200);
    assert_eq!(working.journal().entries_with_id("1").len(), 1);
}
