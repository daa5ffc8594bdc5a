//! Agents are probed and limited like any other target.

use evenkeel_admin_api::TargetState::{Down, Unknown, Up};
use evenkeel_testkit::{Client, Config, HangPoint, Origin, WAIT_TIMEOUT, get, signal, wait_until};

use crate::agents::helpers::{
    EndpointClient, HEALTH_CHECK, agent, balancer, listener, port, start_agent, wait_target,
};
use crate::agents::rejections::handshake_request;
use crate::support::start;

#[test]
fn agent_that_fails_probes_gets_no_requests_until_it_recovers() {
    let healthy = Origin::start("a");
    let unhealthy = Origin::start("b");
    let balancer = start(balancer().pool(HEALTH_CHECK));
    unhealthy.set(|b| b.health = 500);
    let _agents =
        [&healthy, &unhealthy].map(|server| start(agent(port(&balancer), "http", server)));
    wait_until("both to be probed", 3 * WAIT_TIMEOUT, || {
        healthy.journal().health_checks() > 0 && unhealthy.journal().health_checks() > 0
    });
    wait_target(&balancer, "app:shop", Up);
    let down = wait_target(&balancer, "app:shop", Down);
    assert_eq!(down.reason.as_deref(), Some("probe-status"));
    assert_eq!((down.requests, down.connects, down.in_flight), (0, 0, 0), "probes are no traffic");
    let mut shopper = EndpointClient::new(&balancer);
    for _ in 0..10 {
        assert_eq!(shopper.request("GET", "/", b"").0, 200);
    }
    assert!(unhealthy.journal().is_empty());
    unhealthy.set(|b| b.health = 200);
    wait_until("it to get requests", 3 * WAIT_TIMEOUT, || {
        assert_eq!(EndpointClient::new(&balancer).request("GET", "/", b"").0, 200);
        !unhealthy.journal().is_empty()
    });
}

#[test]
fn requests_wait_for_the_first_probe_of_a_new_agent() {
    let lines = "health = { check = 'http', path = '/healthz', interval = '1m', timeout = '1m' }\n\
                 limits.queue_timeout = '1m'";
    for (health, status) in [(500, 502), (200, 200)] {
        let server = Origin::start("a");
        let balancer = start(balancer().pool(lines));
        server.set(|b| (b.health, b.hang) = (health, Some(HangPoint::Read)));
        let _agent = start(agent(port(&balancer), "http", &server));
        wait_target(&balancer, "app:shop", Unknown);
        let mut client = Client::connect(balancer.web());
        client.send("GET / HTTP/1.1\r\nHost: shop.example.com\r\n\r\n");
        wait_until("the request to wait", WAIT_TIMEOUT, || {
            balancer.admin.pool("app:shop").waiting == 1
        });
        server.set(|b| b.hang = None);
        assert_eq!(client.response("GET").status, status);
        assert_eq!(server.journal().is_empty(), status == 502);
    }
}

#[test]
fn tcp_check_tracks_the_port_behind_an_agent() {
    let lines = "discover.agents = 'shop'\nhealth = { check = 'tcp', interval = '2s', timeout = '2s', rise = 1 }";
    let mut server = Origin::start("a");
    let balancer = start(Config::tcp().pool(lines).append(listener("")));
    server.stop();
    let _agent = start(agent(port(&balancer), "tcp", &server));
    let down = wait_target(&balancer, "app", Down);
    assert_eq!((down.reason.as_deref(), down.connect_errors), (Some("probe-refused"), 0));
    server.restart();
    wait_target(&balancer, "app", Up);
    assert_eq!(Client::connect(balancer.web()).get("/").status, 200);
}

#[test]
fn tcp_check_marks_a_frozen_agent_down() {
    let lines = "health = { check = 'tcp', interval = '2s', timeout = '2s', rise = 1, fall = 1 }";
    let server = Origin::start("a");
    let balancer = start(balancer().workers(2).pool(lines));
    let frozen = start(agent(port(&balancer), "tcp", &server));
    wait_target(&balancer, "app:shop", Up);
    frozen.signal(signal::SIGSTOP);
    assert_eq!(wait_target(&balancer, "app:shop", Down).reason.as_deref(), Some("probe-timeout"));
    frozen.signal(signal::SIGCONT);
    wait_target(&balancer, "app:shop", Up);
}

#[test]
fn probes_do_not_take_an_agent_down_because_its_tunnel_is_full() {
    let config = || Config::tcp().pool("discover.agents = 'shop'").append(listener(""));
    let clock = Origin::start("a");
    let balancer = start(config());
    let mut busy = Client::connect(balancer.listener_addr("agents"));
    busy.send(
        handshake_request("/piko/v1/upstream/shop", "evenkeel-streams: 256\r\n")
            .replace("websocket", "evenkeel-tunnel/1"),
    );
    assert_eq!(busy.response("GET").status, 101);
    wait_target(&balancer, "app", Unknown);
    // It sends pongs, but acknowledges no stream.
    std::thread::spawn(move || {
        while busy.send([0, 2, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0]) {
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    });
    let _clients: Vec<_> = (0..256).map(|_| Client::connect(balancer.web())).collect();
    wait_until("the tunnel to be full", 3 * WAIT_TIMEOUT, || {
        balancer.admin.pool("app").in_flight == 256
    });
    let health = "health = { check = 'http', path = '/healthz', interval = '200ms', timeout = '200ms', fall = 1 }";
    balancer.reload(config().target(&clock).pool(health));
    wait_until("several rounds of probes", 3 * WAIT_TIMEOUT, || {
        clock.journal().health_checks() >= 5
    });
    let mut downs = balancer.admin.events().into_iter().filter(|event| event.to == Some(Down));
    assert!(!downs.any(|event| event.target.is_some_and(|target| target.starts_with("agent:"))));
}

#[test]
fn limits_and_least_connections_apply_to_agents() {
    let lines = "discover.agents = 'shop'\nalgorithm = 'least-connections'\n\
                 limits = { connections = 4, pending = 1, queue_timeout = '1m' }";
    let balancer = start(Config::http().workers(1).pool(lines).append(listener("")));
    let quick = Origin::start("a");
    let slow = Origin::start("b");
    let _agents = [&quick, &slow].map(|server| {
        server.set(|b| b.hang = Some(HangPoint::Respond));
        start_agent(&balancer, "http", "app", server)
    });
    let mut clients = [(); 5].map(|()| Client::connect(balancer.web()));
    for (before, client) in clients.iter_mut().enumerate() {
        client.send(get("/"));
        wait_until("the request to arrive or to wait", WAIT_TIMEOUT, || {
            let waiting = balancer.admin.pool("app").waiting;
            if before < 4 {
                quick.journal().len() + slow.journal().len() > before
            } else {
                waiting == 1
            }
        });
    }
    assert_eq!((quick.journal().len(), slow.journal().len()), (2, 2));
    assert_eq!(Client::connect(balancer.web()).get("/").status_and_reason(), (503, "queue-full"));
    quick.set(|b| b.hang = None);
    assert_eq!(clients[4].response("GET").status, 200);
    for _ in 0..4 {
        wait_until("only the slow one to be busy", WAIT_TIMEOUT, || {
            balancer.admin.pool("app").in_flight == 2
        });
        assert_eq!(Client::connect(balancer.web()).get("/").status, 200);
    }
    assert_eq!(slow.journal().len(), 2);
}
