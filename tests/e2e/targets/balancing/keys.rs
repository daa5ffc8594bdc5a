//! Limits, ports and reports of servers. Each test adds its key to a running balancer.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    Client, Config, Evenkeel, NewProcess, Origin, ScriptedServer, WAIT_TIMEOUT, get, reserve_port,
    wait_until,
};

use crate::process::helpers::run_cli_on;
use crate::support::start;

/// Probes that follow each other quickly, and survive any stall of the machine.
const PROBES: &str = "health.check = 'http'\nhealth.path = '/healthz'\nhealth.interval = '20ms'\nhealth.timeout = '30s'";

fn with(config: Config, key: &str, value: impl std::fmt::Display) -> Config {
    match key.split_once(".NAME.").unwrap() {
        ("pool", key) => config.pool(format!("{key} = {value}")),
        (_, key) => config.listener(format!("{key} = {value}")),
    }
}

fn upgrade(proxy: &Evenkeel) -> NewProcess {
    let before = proxy.admin.status().pid;
    run_cli_on(proxy, &["upgrade"]).expect_success();
    NewProcess::wait(&proxy.admin, before)
}

/// How many of 100 requests the origin `a` serves.
fn share_of_a(proxy: &Evenkeel) -> usize {
    let mut client = Client::connect(proxy.web());
    (0..100).filter(|_| client.get("/").origin() == "a").count()
}

fn wait_state(proxy: &Evenkeel, origin: &Origin, state: &TargetState) {
    wait_until("the state", WAIT_TIMEOUT, || proxy.admin.target("app", origin).state == *state);
}

#[test]
fn clients_wait_in_order_at_the_limit_of_a_listener() {
    let origin = Origin::start("a");
    let config = |max: u32| {
        Config::http()
            .workers(16)
            .target(&origin)
            .listener(format!("max_connections = {max}\nbacklog = 8"))
    };
    let proxy = start(config(1));
    let reload = |max, time| proxy.reload(with(config(max), "listener.NAME.queue_timeout", time));
    let assert_rejected = || {
        assert_eq!(
            Client::connect(proxy.web()).get("/").status_and_reason(),
            (503, "listener-full")
        );
    };
    let mut served = Client::idle(proxy.web());

    reload(1, "'50ms'");
    assert_rejected();

    reload(1, "'60s'");
    let mut waiting = Vec::new();
    for accepted in 3..=10 {
        let mut client = Client::connect(proxy.web());
        client.send(get("/"));
        wait_until("the connection", WAIT_TIMEOUT, || {
            proxy.admin.listener("web").accepted == accepted
        });
        waiting.push(client);
    }
    assert_rejected();

    assert!(proxy.wait_stderr("wait at a listener's max_connections", WAIT_TIMEOUT).is_some());

    for (mut next, requests) in waiting.drain(..4).zip(1..) {
        assert_eq!(origin.journal().len(), requests);
        drop(served);
        assert_eq!(next.response("GET").status, 200);
        served = next;
    }

    reload(5, "'60s'");
    for client in &mut waiting {
        assert_eq!(client.response("GET").status, 200);
    }
}

#[test]
fn one_client_cannot_take_all_connections() {
    let origin = Origin::start("a");
    let config = || Config::http().workers(4).target(&origin);
    let proxy = start(config());
    let limited = || with(config(), "listener.NAME.max_connections_per_client", 2);
    proxy.reload(limited());

    let held = [(); 2].map(|()| Client::idle(proxy.web()));
    proxy.reload(limited().listener("max_connections = 9"));
    assert_eq!(
        Client::connect(proxy.web()).get("/").status_and_reason(),
        (429, "too-many-connections")
    );
    assert_eq!(Client::connect_from([127, 0, 0, 2].into(), proxy.web()).get("/").status, 200);

    proxy.reload(limited().listener("max_connections = 2\nqueue_timeout = '60s'"));
    assert_eq!(Client::connect(proxy.web()).get("/").status, 429);

    drop(held);
    wait_until("room", WAIT_TIMEOUT, || Client::connect(proxy.web()).get("/").status == 200);
}

#[test]
fn a_busy_connection_to_a_target_is_replaced_at_its_maximum_age() {
    for protocol in ["http1", "http2"] {
        let origin = Origin::start("a");
        let inner = start(Config::http().target(&origin).listener("http.h2c = true"));
        let config = || {
            Config::http().workers(1).target(inner.web()).pool(format!("protocol = '{protocol}'"))
        };
        let proxy = start(config());
        assert_eq!(share_of_a(&proxy), 100);
        assert_eq!(inner.admin.listener("web").accepted, 1);

        proxy.reload(with(config(), "pool.NAME.max_connection_age", "'50ms'"));
        wait_until("new connections", WAIT_TIMEOUT, || {
            assert_eq!(share_of_a(&proxy), 100);
            inner.admin.listener("web").accepted >= 4
        });
        wait_until("the old ones to close", WAIT_TIMEOUT, || inner.admin.connections().len() <= 1);
    }
}

#[test]
fn each_port_of_a_range_leads_to_the_same_port_of_a_target() {
    // The kernel does not assign these ports, and other runs of this test have other addresses.
    let [.., high, low] = std::process::id().to_be_bytes();
    let at = |host, port| SocketAddr::from((Ipv4Addr::new(127, high, low, host), port));
    let _origins =
        [20_000, 20_099].map(|port| Origin::start_on(&port.to_string(), at(202, port), 16));
    let config =
        || Config::tcp().bind([format!("{}-20099", at(201, 20_000))]).target(at(202, 20_000));
    let served_by = |port| Client::connect(at(201, port)).get("/").origin().to_owned();
    let proxy = start(config());
    assert_eq!(served_by(20_099), "20000");

    let sticky = config().target_with(at(203, 20_000), "priority = 1").pool("affinity = true");
    proxy.reload(with(sticky, "pool.NAME.keep_port", true));
    let _new = upgrade(&proxy);
    assert_eq!([20_000, 20_099].map(served_by), ["20000", "20099"]);
    assert!(proxy.admin.config().contains(":20000-20099"));
    assert!(run_cli_on(&proxy, &["status", "listeners"]).expect_success().contains(":20000 … "));

    for port in 20_001..20_006 {
        assert_eq!(crate::tcp::helpers::connect_and_read_to_end(at(201, port)).0, b"");
    }
    assert_eq!(proxy.admin.targets("app")[0].failures_in_a_row, 0);
    assert_eq!(proxy.admin.targets("app")[1].requests, 0);
}

#[test]
fn a_specific_address_takes_its_clients_from_a_wildcard() {
    let [a, b] = ["a", "b"].map(Origin::start);
    let reserved = reserve_port();
    let port = reserved.addr().port();
    let wildcard = || Config::http().bind([format!(":{port}")]).target(&a);
    let both = || {
        wildcard()
            .add_pool("b", [&b], "")
            .append(format!("[listener.own]\nbind = '{reserved}'\nprotocol = 'http'\npool = 'b'"))
    };
    let served = || {
        [1, 2].map(|host| {
            Client::connect(SocketAddr::from(([127, 0, 0, host], port)))
                .get("/")
                .origin()
                .to_owned()
        })
    };

    let proxy = start(both());
    assert_eq!(served(), ["b", "a"]);
    let explained =
        run_cli_on(&proxy, &["explain", "--live", &format!("http://{reserved}/")]).expect_success();
    assert!(explained.contains(&b.to_string()), "{explained}");

    proxy.reload(wildcard());
    assert_eq!(served(), ["a", "a"]);
    proxy.reload(both());
    let _new = upgrade(&proxy);
    assert_eq!(served(), ["b", "a"]);
}

#[test]
fn a_loading_server_is_ejected_after_few_requests() {
    for (configured, max_failures) in [(None, 5), (Some(2), 2)] {
        let origins = ["a", "b"].map(Origin::start);
        origins[0].set(|it| it.status = 503);
        let config =
            || Config::http().workers(1).targets(&origins).pool("algorithm = 'round-robin'");
        let proxy = start(config());
        if let Some(count) = configured {
            proxy.reload(with(config(), "pool.NAME.passive.consecutive_5xx", count));
        }

        let mut client = Client::connect(proxy.web());
        assert_eq!(
            (0..2 * max_failures).filter(|_| client.get("/").status == 503).count(),
            max_failures
        );
        wait_state(&proxy, &origins[0], &TargetState::Ejected);
        assert_eq!(share_of_a(&proxy), 0);
    }
}

#[test]
fn a_probe_may_take_longer_than_its_interval() {
    let slow = ScriptedServer::start(|connection| {
        let mut reader = connection.into_reader();
        let _ = reader.head();
        std::thread::sleep(Duration::from_millis(100));
        let _ = reader.stream().write_all(b"HTTP/1.1 204 OK\r\n\r\n");
    });
    let proxy = start(Config::http().target(&slow).pool(PROBES));

    wait_until("five probes", WAIT_TIMEOUT, || slow.accepted() >= 5);
    assert_eq!(Client::connect(proxy.web()).get("/").status, 204);
}

#[test]
fn a_server_drains_itself_with_the_status_of_its_health_page() {
    let origins = ["a", "b"].map(Origin::start);
    let config = |targets: &[Origin]| {
        Config::http().targets(targets).pool(PROBES).pool("affinity.by = 'cookie'")
    };
    let proxy = start(config(&origins[..1]));
    let first = Client::connect(proxy.web()).get("/");
    let cookie = first.header("set-cookie").unwrap().split(';').next().unwrap();
    proxy.reload(with(config(&origins), "pool.NAME.health.drain_status", 404));

    origins[0].set(|it| it.health = 500);
    wait_state(&proxy, &origins[0], &TargetState::Down);
    origins[0].set(|it| it.health = 404);
    wait_state(&proxy, &origins[0], &TargetState::Draining);
    assert_eq!(share_of_a(&proxy), 0);
    assert!(proxy.admin.target("app", &origins[0]).fault.unwrap().contains("drain_status"));
    let mut bound = Client::connect(proxy.web());
    bound.send(format!("GET / HTTP/1.1\r\nhost: a\r\ncookie: {cookie}\r\n\r\n"));
    assert_eq!(bound.response("GET").origin(), "a");

    let new = Origin::start("new");
    new.set(|it| it.health = 404);
    let failure = run_cli_on(&proxy, &["deploy", "app", &new.to_string(), "--timeout", "2s"]);
    assert!(failure.code == Some(1) && failure.stderr.contains("drain_status"), "{failure:?}");

    origins[0].reset_behaviour();
    wait_until("new clients", WAIT_TIMEOUT, || share_of_a(&proxy) > 0);
}

#[test]
fn a_server_reports_its_weight_and_state_to_the_agent_check() {
    // Only the address of `a` has an agent.
    let a = Origin::start("a");
    let b = Origin::start_on("b", ([127, 0, 0, 2], 0).into(), 128);
    let line = Arc::new(Mutex::new("25%\n"));
    let shared = Arc::clone(&line);
    let port = reserve_port();
    let _agent = ScriptedServer::start_on(&port.addr().into(), move |mut connection| {
        let mut request = [0; 3];
        if connection.stream.read_exact(&mut request).is_ok() && request == *b"app" {
            let _ = connection.stream.write_all(shared.lock().unwrap().as_bytes());
        }
    });
    let report = |text| *line.lock().unwrap() = text;

    let config = || Config::http().targets([&a, &b]).pool(PROBES).pool("algorithm = 'round-robin'");
    let proxy = start(config());
    let wait_share =
        |share: usize| wait_until("the share", WAIT_TIMEOUT, || share_of_a(&proxy) == share);
    let with_port = with(config(), "pool.NAME.health.agent_check.port", port.addr().port());
    proxy.reload(with(with_port, "pool.NAME.health.agent_check.send", "'app'"));
    wait_share(20);
    assert!(proxy.wait_stderr("the agent check gets no valid response", WAIT_TIMEOUT).is_some());

    report("down\r\n");
    wait_state(&proxy, &a, &TargetState::Down);
    assert_eq!(share_of_a(&proxy), 0);
    report("up 300%");
    wait_share(75);

    report("drain\n");
    wait_state(&proxy, &a, &TargetState::Draining);
    report("");
    let _new = upgrade(&proxy);
    assert_eq!(share_of_a(&proxy), 0);
    let shown = run_cli_on(&proxy, &["status", "targets"]).expect_success();
    assert!(shown.contains("its agent check reports \"drain 300%\""), "{shown}");

    proxy.reload(config());
    wait_share(50);
}

/// The agent sends `line` after `delay`, and leaves its connection open.
fn assert_agent_drains(line: &'static str, delay: std::time::Duration) {
    let origin = Origin::start("a");
    let port = reserve_port();
    let _agent = ScriptedServer::start_on(&port.addr().into(), move |mut connection| {
        std::thread::sleep(delay);
        let _ = connection.stream.write_all(line.as_bytes());
        let _ = connection.stream.read_exact(&mut [0]);
    });

    let health = format!("health = {{ check = 'tcp', agent_check.port = {} }}", port.addr().port());
    let proxy = start(Config::http().target(&origin).pool(&health));
    wait_state(&proxy, &origin, &TargetState::Draining);
}

#[test]
fn the_line_of_an_agent_check_may_end_in_a_carriage_return() {
    assert_agent_drains("drain\r", std::time::Duration::ZERO);
}

#[test]
fn an_agent_check_may_take_longer_than_its_probe() {
    assert_agent_drains("drain\n", std::time::Duration::from_millis(1100));
}
