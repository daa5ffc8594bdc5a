//! Evenkeel's own agent: an ordinary instance whose clients arrive through another one.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use evenkeel_admin_api::{Duty, EditTarget, TargetState};
use evenkeel_balance::Algorithm;
use evenkeel_testkit::{
    Client, Config, Evenkeel, HangPoint, Link, LinkPlan, Origin, ScriptedServer, WAIT_TIMEOUT,
    reserve_port, signal, wait_until,
};

use crate::agents::helpers::{
    EndpointClient, agent, agent_count, balancer, listener, port, start_agent, under_load,
};
use crate::support::{binary, start};

#[test]
fn requests_reach_a_server_behind_an_agent() {
    let server = Origin::start("a");
    let balancer = start(balancer());
    let _agent = start_agent(&balancer, "http", "app:shop", server.addr());
    let mut shopper = EndpointClient::new(&balancer);
    for size in [0, 1, 20_000, 3_000_000] {
        let body: Vec<u8> = (0..size).map(|byte: u32| byte as u8).collect();
        assert_eq!(shopper.request("POST", "/", &body).0, 200);
        assert_eq!(server.journal().last().unwrap().body_bytes, u64::from(size));
    }
    let request = server.journal().last().unwrap();
    assert_eq!(
        request.header("x-forwarded-for"),
        Some("127.0.0.1"),
        "the client, not the balancer"
    );
}

#[test]
fn idempotent_requests_reuse_streams_with_a_short_idle_timeout() {
    let server = Origin::start("a");
    let balancer = start(balancer());
    let agent = start_agent(&balancer, "http", "app:shop", server.addr());
    let target = || balancer.admin.targets("app:shop").remove(0);
    wait_until("a stream to serve several requests", WAIT_TIMEOUT, || {
        let mut shopper = EndpointClient::new(&balancer);
        (0..10).for_each(|_| assert_eq!(shopper.request("GET", "/", b"").0, 200));
        target().reused > 0
    });
    let mut shopper = EndpointClient::new(&balancer);
    let before = target().connects;
    for _ in 0..10 {
        assert_eq!(shopper.request("POST", "/", b"x").0, 200);
    }
    assert_eq!(target().connects, before + 10, "a POST must not meet the agent's close");
    assert_eq!(shopper.request("GET", "/", b"").0, 200);
    wait_until("all streams to be closed", WAIT_TIMEOUT, || agent.admin.connections().is_empty());
}

#[test]
fn connection_auth_pins_the_connection_through_an_agent() {
    let server = Origin::start("a");
    let balancer = start(balancer());
    let _agent = start_agent(&balancer, "http", "app:shop", server.addr());
    let send = |client: &mut Client, field: &str| {
        client.send(format!("GET / HTTP/1.1\r\nhost: shop.test\r\n{field}\r\n"));
        assert_eq!(client.response("GET").status, 200);
        server.journal().last().unwrap().connection
    };
    let mut first = Client::connect(balancer.web());
    let mut second = Client::connect(balancer.web());
    let bound = send(&mut first, "authorization: NTLM TlRMTVNTUAAB\r\n");
    for _ in 0..3 {
        assert_ne!(send(&mut second, ""), bound, "answered as somebody else");
        assert_eq!(send(&mut first, ""), bound, "the first client has to say who it is again");
    }
}

#[test]
fn connections_reach_a_server_behind_an_agent() {
    let server = Origin::start("a");
    let balancer = start(Config::tcp().pool("discover = { agents = 'shop' }").append(listener("")));
    let _agent = start_agent(&balancer, "tcp", "app", server.addr());
    for _ in 0..3 {
        assert_eq!(Client::connect(balancer.web()).get("/").status, 200);
    }
}

#[test]
fn an_agent_whose_server_is_down_loses_no_post_and_is_ejected() {
    let server = Origin::start("a");
    let closed = reserve_port();
    let balancer = start(balancer());
    let _agents = [server.to_string(), closed.to_string()]
        .map(|behind| start_agent(&balancer, "http", "app:shop", behind));
    wait_until("it to be ejected", 3 * WAIT_TIMEOUT, || {
        assert_eq!(EndpointClient::new(&balancer).request("POST", "/", &[b'x'; 3000]).0, 200);
        has_ejected_one(&balancer, "app:shop")
    });
}

#[test]
fn an_agent_whose_server_is_down_loses_no_post_over_http2_and_is_ejected() {
    let server = Origin::start("a");
    let closed = reserve_port();
    let balancer = start(balancer().pool("protocol = 'http2'"));
    let _agents = [server.to_string(), closed.to_string()]
        .map(|behind| start_http2_agent(&balancer, &behind));
    wait_until("it to be ejected", 3 * WAIT_TIMEOUT, || {
        assert_eq!(EndpointClient::new(&balancer).request("POST", "/", &[b'x'; 3000]).0, 200);
        has_ejected_one(&balancer, "app:shop")
    });
}

#[test]
fn sequential_requests_share_one_http2_connection_to_an_agent() {
    let server = Origin::start("a");
    let balancer = start(balancer().workers(1).pool("protocol = 'http2'"));
    let _agent = start_http2_agent(&balancer, &server.to_string());
    let mut shopper = EndpointClient::new(&balancer);
    // More than there may be connections to one target.
    for _ in 0..70 {
        assert_eq!(shopper.request("GET", "/", b"").0, 200);
    }
    assert!(balancer.admin.targets("app:shop")[0].connects < 10);
}

/// Like [`start_agent`], for a pool that speaks HTTP/2.
fn start_http2_agent(balancer: &Evenkeel, server: &str) -> Evenkeel {
    let before = agent_count(balancer, "app:shop");
    let agent =
        start(agent(port(balancer), "http", server).replace("agent =", "http.h2c = true\nagent ="));
    wait_until("the agent is a target", WAIT_TIMEOUT, || {
        agent_count(balancer, "app:shop") > before
    });
    agent
}

#[test]
fn an_agent_whose_server_is_down_loses_no_connection_and_is_ejected() {
    let server = Origin::start("a");
    let closed = reserve_port();
    let balancer = start(Config::tcp().pool("discover = { agents = 'shop' }").append(listener("")));
    let _agents = [server.to_string(), closed.to_string()]
        .map(|behind| start_agent(&balancer, "tcp", "app", behind));
    wait_until("it to be ejected", 3 * WAIT_TIMEOUT, || {
        for size in [0, 10, 700_000] {
            assert_eq!(
                EndpointClient::new(&balancer).request("POST", "/", &vec![b'x'; size]).0,
                200
            );
        }
        has_ejected_one(&balancer, "app")
    });
}

#[test]
fn server_behind_an_agent_cannot_trigger_a_post_retry() {
    let server = Origin::start("a");
    let balancer = start(balancer());
    let _agents = [(); 2].map(|()| start_agent(&balancer, "http", "app:shop", &server));
    server.set(|b| {
        b.status = 503;
        b.headers = vec![("x-evenkeel-unsent".to_owned(), "connect-refused".to_owned())];
    });
    assert_eq!(EndpointClient::new(&balancer).request("POST", "/", b"x").0, 503);
    server.wait_requests(1);
    assert_eq!(server.journal().entries().len(), 1);
}

fn has_ejected_one(balancer: &Evenkeel, pool: &str) -> bool {
    let targets = balancer.admin.targets(pool);
    targets.iter().any(|target| target.state == TargetState::Ejected && target.connect_errors > 0)
}

#[test]
fn an_agent_that_stops_loses_no_request() {
    let server = Origin::start("a");
    let balancer = start(balancer());
    let mut agent = start_agent(&balancer, "http", "app:shop", server.addr());
    let request = under_load(&balancer, || {
        for _ in 0..3 {
            let next = start_agent(&balancer, "http", "app:shop", server.addr());
            let before = std::mem::replace(&mut agent, next);
            before.signal(signal::SIGTERM);
            assert!(before.wait_exit(WAIT_TIMEOUT).success());
            server.wait_requests(server.journal().len() + 10);
        }
    });
    assert!(request > 20, "{request}");
}

#[test]
fn agents_reconnect_to_a_replaced_balancer() {
    let server = Origin::start("a");
    let first = start(balancer());
    let at = first.listener_addr("agents");
    let _agent = start_agent(&first, "http", "app:shop", server.addr());
    drop(first);
    let second = start(balancer().append("").to_string().replacen(
        "bind = '127.0.0.1:0'\nprotocol = 'tunnel'",
        &format!("bind = '{at}'\nprotocol = 'tunnel'"),
        1,
    ));
    wait_until("the agent is back", WAIT_TIMEOUT, || agent_count(&second, "app:shop") == 1);
    assert_eq!(EndpointClient::new(&second).request("GET", "/", b"").0, 200);
}

#[test]
fn a_reload_adds_and_removes_agents() {
    let server = Origin::start("a");
    let balancer = start(balancer());
    let config = agent(port(&balancer), "http", server.addr());
    let agent = start(&config);
    wait_until("the agent is a target", WAIT_TIMEOUT, || agent_count(&balancer, "app:shop") == 1);
    agent.write_config(config.replace("connect =", "endpoint = 'blog', connect ="));
    agent.admin.reload();
    wait_until("it serves the other endpoint", WAIT_TIMEOUT, || {
        agent_count(&balancer, "app:blog") == 1
    });
    wait_until("it serves that one alone", WAIT_TIMEOUT, || {
        agent_count(&balancer, "app:shop") == 0
    });
}

#[test]
fn route_selects_an_endpoint_and_agents_share_it_by_weight() {
    let config = balancer()
        .workers(1)
        .pool("algorithm = 'round-robin'")
        .route("path = '/cart'", "pool = 'app'\nendpoint = 'shop'");
    let servers = ["a", "b"].map(Origin::start);
    let balancer = start(config);
    let _agents = [(&servers[0], 1), (&servers[1], 3)].map(|(server, weight)| {
        start(
            agent(port(&balancer), "http", server)
                .replace("connect =", &format!("weight = {weight}, connect =")),
        )
    });
    let mut client = Client::connect(balancer.web());
    wait_until("both to be proved", WAIT_TIMEOUT, || {
        Client::connect(balancer.web()).get("/cart").status == 200
            && balancer
                .admin
                .targets("app:shop")
                .iter()
                .filter(|one| one.state == TargetState::Up)
                .count()
                == 2
    });
    assert_eq!((0..40).filter(|_| client.get("/cart").origin() == "b").count(), 30);
    assert_eq!(client.get("/").status_and_reason(), (502, "no-target"));
}

#[test]
fn every_algorithm_reaches_each_agent_and_avoids_a_drained_one() {
    let config = |algorithm: &str| {
        Config::http()
            .pool(format!("discover.agents = 'shop'\nalgorithm = '{algorithm}'"))
            .append(listener(""))
    };
    let servers = ["a", "b"].map(Origin::start);
    let balancer = start(config("first"));
    let _agents = servers.each_ref().map(|server| start_agent(&balancer, "http", "app", server));
    let targets = balancer.admin.targets("app");
    let set = |at: usize, admin_state| {
        let edit = EditTarget { state: Some(admin_state), ..EditTarget::default() };
        balancer.admin.edit_target("app", &targets[at].address, &edit);
    };
    for algorithm in Algorithm::ALL.iter().map(|one| one.as_str()) {
        balancer.reload(config(algorithm));
        assert_eq!(balancer.admin.pool("app").algorithm, algorithm);
        let mut origins = [0, 1].map(|at| {
            set(at, Duty::Draining);
            let response = Client::connect(balancer.web()).get("/");
            set(at, Duty::Enabled);
            response.origin().to_owned()
        });
        origins.sort();
        assert_eq!(origins, ["a", "b"], "{algorithm}");
    }
}

#[test]
fn target_set_changes_the_weight_of_an_agent() {
    let servers = ["a", "b"].map(Origin::start);
    let balancer = start(balancer());
    let _first = start_agent(&balancer, "http", "app:shop", &servers[0]);
    let address = balancer.admin.targets("app:shop").remove(0).address;
    let _second = start_agent(&balancer, "http", "app:shop", &servers[1]);
    let set = |options: &[&str]| {
        let mut command = Command::new(binary());
        command.args(["target", "set", "app:shop", address.as_str()]).args(options);
        command.env("EVENKEEL_ADMIN", balancer.admin.addr().to_string()).output().unwrap()
    };
    assert!(!set(&["--weight", "9", "--save"]).status.success());
    assert!(balancer.admin.targets("app:shop").iter().all(|target| target.weight == 1));
    let output = set(&["--weight", "0"]);
    assert!(output.status.success(), "{output:?}");
    for _ in 0..4 {
        assert_eq!(EndpointClient::new(&balancer).request("GET", "/", b"").0, 200);
    }
    assert_eq!(servers[0].journal().len(), 0);
}

#[test]
fn cookies_limits_and_the_algorithm_of_a_pool_apply_to_agents() {
    let config = balancer().workers(1).pool(
        "algorithm = 'least-connections'\naffinity = { by = 'cookie' }\nlimits = { connections = 2, pending = 0 }",
    );
    let servers = ["a", "b"].map(Origin::start);
    let balancer = start(config);
    let _agents =
        servers.each_ref().map(|server| start_agent(&balancer, "http", "app:shop", server));
    let send = |cookie: &str| {
        let mut client = Client::connect(balancer.web());
        client.send(format!("GET / HTTP/1.1\r\nhost: shop\r\ncookie: {cookie}\r\n\r\n"));
        client
    };
    servers.iter().for_each(|server| server.set(|b| b.hang = Some(HangPoint::Respond)));
    let held = [1, 2].map(|count| {
        let client = send("none=yet");
        let arrived = || servers.iter().map(|server| server.journal().len()).sum::<usize>();
        wait_until("it to arrive", WAIT_TIMEOUT, || arrived() == count);
        client
    });
    assert_eq!(send("none=yet").response("GET").status_and_reason(), (503, "queue-full"));
    servers.iter().for_each(|server| server.set(|b| b.hang = None));
    let responses = held.map(|mut client| client.response("GET"));
    assert_ne!(
        responses[0].origin(),
        responses[1].origin(),
        "the second one goes to the idle agent"
    );
    for first in &responses {
        let cookie = first.header("set-cookie").unwrap().split(';').next().unwrap();
        for _ in 0..4 {
            assert_eq!(send(cookie).response("GET").origin(), first.origin());
        }
    }
}

#[test]
fn an_agent_withdraws_while_its_server_is_down() {
    let at = reserve_port();
    let balancer = start(balancer());
    let probed = agent(port(&balancer), "tcp", &at)
        + "health = { check = 'tcp', interval = '1s', timeout = '1s', fall = 2 }";
    let agent = start(probed);
    let has = |tunnels: u32| agent.admin.listener("shop").agent.unwrap().tunnels == tunnels;
    assert!(agent.wait_stderr("no target is up; the agent withdraws", WAIT_TIMEOUT).is_some());
    for _ in 0..2 {
        wait_until("it to be away", WAIT_TIMEOUT, || {
            has(0) && agent_count(&balancer, "app:shop") == 0
        });
        let _server = ScriptedServer::echo_on(&at.addr().into(), "a");
        wait_until("it to be back", WAIT_TIMEOUT, || {
            has(2) && agent_count(&balancer, "app:shop") == 1
        });
    }
}

#[test]
fn server_behind_an_agent_receives_the_client_address() {
    let server = ScriptedServer::echo("a");
    let balancer = start(
        Config::tcp()
            .pool("discover.agents = 'shop'\nsend_proxy_protocol = 'v2'")
            .append(listener("")),
    );
    let _agent = start_agent(&balancer, "tcp", "app", &server);
    let mut client = TcpStream::connect(balancer.web()).unwrap();
    let mut echoed = [0; 28];
    client
        .set_read_timeout(Some(WAIT_TIMEOUT))
        .and_then(|()| client.read_exact(&mut echoed))
        .unwrap();
    assert_eq!(echoed[26..], client.local_addr().unwrap().port().to_be_bytes());
}

#[test]
fn slow_agent_delays_only_its_own_clients() {
    let server = Origin::start("a");
    let balancer = start(balancer());
    let _sound = start_agent(&balancer, "http", "app:shop", &server);
    let way = Link::start(balancer.listener_addr("agents"), LinkPlan::default());
    let slow =
        start(agent(way.addr().port(), "http", &server).replace("listener.shop", "listener.slow"));
    wait_until("the slow agent", WAIT_TIMEOUT, || agent_count(&balancer, "app:slow") == 1);
    let memory = balancer.memory_bytes();
    let mut upload = TcpStream::connect(balancer.web()).unwrap();
    upload.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
    upload.write_all(b"PUT / HTTP/1.1\r\nHost: slow\r\nContent-Length: 100000000\r\n\r\n").unwrap();
    // A line this slow answers no ping, so a request that began later would be a connect timeout.
    wait_until("the upload to begin", WAIT_TIMEOUT, || slow.admin.targets("app")[0].in_flight == 1);
    way.set(|plan| plan.down.bandwidth = Some(1));
    under_load(&balancer, || {
        assert_eq!(
            upload.write_all(&vec![0; 100_000_000]).unwrap_err().kind(),
            ErrorKind::WouldBlock
        );
    });
    assert!(balancer.peak_memory_bytes() < memory + (20 << 20));
}

#[test]
fn request_queued_at_an_agent_is_cancelled_when_the_client_disconnects() {
    let server = Origin::start("a");
    let balancer = start(balancer());
    let limits = "limits = { connections = 1, pending = 2, queue_timeout = '1m' }\n";
    let narrow = start(agent(port(&balancer), "http", server.addr()) + limits);
    wait_until("the agent is a target", WAIT_TIMEOUT, || agent_count(&balancer, "app:shop") == 1);
    let post = |path: &str| {
        let mut client = Client::connect(balancer.web());
        client.send(format!("POST {path} HTTP/1.1\r\nhost: shop\r\ncontent-length: 1\r\n\r\nx"));
        client
    };
    server.set(|b| b.hang = Some(HangPoint::Respond));
    let mut first = post("/first");
    server.wait_requests(1);
    let ghost = post("/ghost");
    wait_until("it to wait", WAIT_TIMEOUT, || narrow.admin.pool("app").waiting == 1);
    ghost.reset();
    wait_until("it to leave the queue", WAIT_TIMEOUT, || narrow.admin.pool("app").waiting == 0);
    server.set(|b| b.hang = None);
    assert_eq!((first.response("POST").status, post("/last").response("POST").status), (200, 200));
    let paths: Vec<String> =
        server.journal().entries().into_iter().map(|entry| entry.path).collect();
    assert_eq!(paths, ["/first", "/last"]);
}
