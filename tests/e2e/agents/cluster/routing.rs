//! Every node serves every endpoint.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{Client, Evenkeel, WebSocket, need, signal, wait_until};

use super::helpers::{LONG_TIMEOUT, TestCluster, agents, wait_agents, wait_healthy};
use crate::agents::client_tokens::{bearer, get};
use crate::agents::helpers::{EndpointClient, HEALTH_CHECK, spawn, wait_target};
use crate::agents::tokens::SECRET;

#[test]
fn large_transfers_are_relayed_and_a_stalled_client_blocks_no_other() {
    let site = TestCluster::new();
    let [first, _second] = site.nodes();
    let _agents = site.agents(&site.tunnels[1], 1, 1);
    wait_agents(&first, 2, &["n1"]);
    let sent: Vec<u8> = (0..8_000_000).map(|at| (at % 251) as u8).collect();
    let stream = TcpStream::connect(first.listener_addr("raw")).unwrap();
    let mut read = Vec::new();
    stream.set_read_timeout(Some(LONG_TIMEOUT)).unwrap();
    stream.set_write_timeout(Some(LONG_TIMEOUT)).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            (&stream).write_all(&sent).and_then(|()| stream.shutdown(Shutdown::Write)).unwrap();
        });
        for size in [0, 1, 3_000_000] {
            assert_eq!(EndpointClient::new(&first).request("POST", "/", &sent[..size]).0, 200);
            assert_eq!(site.shop.journal().last().unwrap().body_bytes, size as u64);
        }
        (&stream).read_to_end(&mut read).unwrap();
    });
    assert!(read[5..] == sent);
    assert_eq!(site.shop.journal().last().unwrap().header("x-forwarded-for"), Some("127.0.0.1"));
    wait_until("nothing to be left", LONG_TIMEOUT, || {
        first.admin.metric("evenkeel_tunnel_streams", &["way=\"link\""]) == 0.0
            && site.echo.open() == 0
    });
}

#[test]
#[ignore = "needs python3"]
fn a_clients_token_limits_the_endpoints_at_other_nodes() {
    need!("python3");
    let site = TestCluster::new();
    let config = site
        .ingress_config(0, "")
        .replace("agents = 'shop'", "agents = '*'")
        .replace("[listener.web]\n", "[listener.web]\njwt.secret.env = 'JWT'\n");
    let first = site.launch(config).env("JWT", SECRET).start();
    let _second = site.node(1, "");
    let _agents = site.agents(&site.tunnels[1], 1, 1);
    let status = |token: &str| {
        get(&first, "/", &format!("host: shop.example.com\r\nauthorization: {token}")).status
    };
    let shop = bearer(&["shop"]);
    wait_until("the agent to be reached", LONG_TIMEOUT, || status(&shop) == 200);
    assert_eq!(status(&bearer(&["blog"])), 401);
}

#[test]
fn an_endpoint_with_a_name_of_128_characters_is_reached_through_another_node() {
    let site = TestCluster::new();
    let name = "e".repeat(128);
    let renamed = |config: String| config.replace("'shop'", &format!("'{name}'"));
    let first = site.launch(renamed(site.ingress_config(0, ""))).start();
    let _second = site.launch(renamed(site.config(1, ""))).start();
    let _agent =
        spawn(&format!("agent http {name} {} --connect http://{}", site.shop, site.tunnels[1]));
    wait_agents(&first, 1, &["n1"]);
    assert_eq!(EndpointClient::new(&first).request("GET", "/", b"").0, 200);
}

#[test]
fn remote_agent_is_probed_and_stays_up_while_it_moves() {
    let site = TestCluster::new();
    let config = site
        .ingress_config(0, "")
        .replace("[pool.app]\n", &format!("[pool.app]\n{HEALTH_CHECK}\n"));
    let first = site.launch(config).start();
    let second = site.node(1, "");
    let _third = site.node(2, "");
    wait_healthy(&second, 3);
    site.shop.set(|b| b.health = 500);
    let _agents = site.agents(&site.tunnels[1], 1, 1);
    wait_agents(&first, 2, &["n1"]);
    wait_target(&first, "app", TargetState::Down);
    assert_eq!(EndpointClient::new(&first).request("GET", "/", b"").0, 503);
    assert!(site.shop.journal().is_empty());
    site.shop.set(|b| b.health = 200);
    wait_target(&first, "app", TargetState::Up);
    second.signal(signal::SIGTERM);
    assert!(second.wait_exit(LONG_TIMEOUT).success(), "{}", second.stderr());
    wait_agents(&first, 2, &["n2"]);
    let before = site.shop.journal().health_checks();
    wait_until("a probe by the new way", LONG_TIMEOUT, || {
        site.shop.journal().health_checks() > before
    });
    assert_eq!(EndpointClient::new(&first).request("GET", "/", b"").0, 200);
    let falls =
        first.admin.events().into_iter().filter(|event| event.to == Some(TargetState::Down));
    assert_eq!(falls.count(), 1);
}

#[test]
fn local_agents_are_preferred_until_they_are_busy() {
    let site = TestCluster::new();
    let all = [(0, "a"), (1, "a"), (2, "b")]
        .map(|(number, zone)| site.node(number, &format!("zone = '{zone}'")));
    let processes = [0, 1, 2].map(|number| site.agents(&site.tunnels[number], 1, 1));
    let priorities = |node: &Evenkeel| {
        let targets = node.admin.targets("app");
        let of =
            |id: &str| Some(targets.iter().find(|target| target.address.ends_with(id))?.priority);
        let mut found: Vec<_> = agents(node)
            .into_iter()
            .filter_map(|agent| Some((agent.nodes, of(&agent.id)?)))
            .collect();
        found.sort();
        found.into_iter().map(|(_, priority)| priority).collect::<Vec<_>>()
    };
    wait_until("node, zone, and the rest", LONG_TIMEOUT, || priorities(&all[0]) == [0, 1, 2]);
    let _busy: Vec<_> =
        (0..9).map(|_| WebSocket::connect(all[0].web(), "/ws", LONG_TIMEOUT).unwrap()).collect();
    wait_until("requests to spill", LONG_TIMEOUT, || priorities(&all[0]) == [0, 0, 0]);
    wait_until("the farthest agent to get one", LONG_TIMEOUT, || {
        assert_eq!(Client::connect(all[0].web()).get("/").status, 200);
        processes[2].admin.metric("evenkeel_listener_requests_total", &[]) > 0.0
    });
    all[2].reload(site.config(2, "prefer_near = false"));
    wait_until("all to be equal", LONG_TIMEOUT, || priorities(&all[2]) == [0, 0, 0]);
}
