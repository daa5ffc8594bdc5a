//! An agent gets only what it can serve, and its servers learn who their clients are.

use std::fmt::Display;
use std::io::Read;

use evenkeel_testkit::{
    Client, Config, Evenkeel, Origin, ScriptedServer, WAIT_TIMEOUT, reserve_port, wait_until,
};

use crate::agents::helpers::{AgentProgram, agent, agent_count, listener, port};
use crate::agents::udp_tunnels::assert_echoes_every_size;
use crate::support::start;
use crate::udp::helpers::{EchoServer, UdpClient};

/// An agent of the endpoint `shop` that routes each of these hosts to its server.
fn machine(balancer: &Evenkeel, services: &[(&str, &dyn Display)]) -> Evenkeel {
    let mut config = format!(
        "[workers]\ncount = 1\n[listener.shop]\nprotocol = 'http'\nagent.connect = 'http://127.0.0.1:{}'\n",
        port(balancer)
    );
    for (name, server) in services {
        config += &format!(
            "[[listener.shop.route]]\nwhen.host = '{name}.test'\npool = '{name}'\n[pool.{name}]\ntargets = ['{server}']\n"
        );
    }
    let before = agent_count(balancer, "app");
    let agent = start(config);
    wait_until("the agent", WAIT_TIMEOUT, || agent_count(balancer, "app") > before);
    agent
}

fn post(balancer: &Evenkeel, host: &str, length: usize) -> u16 {
    let mut client = Client::connect(balancer.web());
    let head = format!("POST / HTTP/1.1\r\nhost: {host}\r\ncontent-length: {length}\r\n\r\n");
    client.send_in_background(vec![head.into_bytes(), vec![b'x'; length]]);
    client.response("POST").status
}

fn http_balancer() -> Evenkeel {
    let pool = "discover.agents = 'shop'\nalgorithm = 'round-robin'";
    start(Config::http().workers(2).pool(pool).append(listener("")))
}

#[test]
fn one_endpoint_and_one_pool_serve_tcp_and_udp() {
    for program in AgentProgram::ALL {
        let origin = Origin::start("a");
        let server = EchoServer::start("b");
        let config = Config::tcp().pool("discover.agents = 'voice'\nalgorithm = 'round-robin'");
        let balancer = start(config.add_listener("media", "udp", "app", "").append(listener("")));
        let line = format!("tcp voice {origin} udp voice {server} --connect {}", port(&balancer));
        let _agent = program.spawn(&line);
        wait_until("both services", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 2);

        for _ in 0..4 {
            assert_eq!(Client::connect(balancer.web()).get("/").status, 200, "{program:?}");
        }
        for _ in 0..4 {
            assert_eq!(UdpClient::new(balancer.listener_addr("media")).server_name(), "b");
        }
        assert_echoes_every_size(balancer.listener_addr("media"));
    }
}

#[test]
fn a_request_reaches_the_machine_that_has_its_host() {
    let balancer = http_balancer();
    let names = ["wiki", "photos", "notes", "music"];
    let origins = names.map(Origin::start);
    let _machines: Vec<_> = names
        .iter()
        .zip(&origins)
        .map(|(name, origin)| machine(&balancer, &[(name, origin)]))
        .collect();

    // The first request for a host is the one that may try every agent.
    for (name, origin) in names.iter().zip(&origins) {
        for length in [3_000_000, 0, 0, 0, 10] {
            assert_eq!(post(&balancer, &format!("{name}.test"), length), 200, "{name}, {length}");
        }
        assert_eq!(origin.journal().len(), 5, "{name}");
    }
    assert_eq!(post(&balancer, "other.test", 0), 404);
    assert_eq!(agent_count(&balancer, "app"), 4);
}

#[test]
fn a_broken_service_does_not_count_against_its_agent() {
    let balancer = http_balancer();
    let [wiki, failing, photos] = ["wiki", "failing", "photos"].map(Origin::start);
    failing.set(|behaviour| behaviour.status = 500);
    let closed = reserve_port();
    let _first = machine(&balancer, &[("wiki", &wiki), ("closed", &closed), ("failing", &failing)]);
    let _second = machine(&balancer, &[("photos", &photos)]);

    for _ in 0..20 {
        assert!(post(&balancer, "closed.test", 0) >= 502);
        assert!(post(&balancer, "failing.test", 0) >= 500);
    }
    assert_eq!(post(&balancer, "wiki.test", 0), 200);
    assert_eq!(agent_count(&balancer, "app"), 2);
    assert!(balancer.admin.requests_ended("connect-refused") > 0);
}

#[test]
fn an_agent_reads_the_proxy_header_and_can_still_reject_the_client() {
    for (version, resumes) in [("v1", true), ("v2", true), ("v2", false)] {
        let pool = format!(
            "discover.agents = 'shop'\nalgorithm = 'round-robin'\nsend_proxy_protocol = '{version}'"
        );
        let balancer = start(
            Config::tcp().pool(&pool).append(listener(&format!("tunnel.resume = {resumes}"))),
        );
        let server = ScriptedServer::echo("a");
        let closed = reserve_port();
        let [_broken, working] = [closed.to_string(), server.to_string()].map(|server| {
            let config = agent(port(&balancer), "tcp", server);
            start(config.replace("pool = 'app'", "pool = 'app'\nproxy_protocol = 'require'"))
        });
        wait_until("the agents", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 2);

        for _ in 0..2 {
            let mut client = Client::connect_from("127.0.0.9".parse().unwrap(), balancer.web());
            assert!(client.send("hello"));
            let mut reply = [0; 7];
            client.reader().stream().read_exact(&mut reply).unwrap();
            assert_eq!(&reply, b"a\nhello", "{version}");
            let connections = working.admin.connections();
            assert!(connections.iter().any(|one| one.client.starts_with("127.0.0.9:")));
        }
    }
}
