//! A trial needs evidence from each site that the change touches.

use std::fmt::Display;
use std::net::{TcpListener, UdpSocket};
use std::time::Duration;

use evenkeel_testkit::{HangPoint, reserve_port};

use super::*;

fn site(host: &str, target: &Origin) -> String {
    format!("[site.'{host}']\nlistener = 'web'\ntargets = ['{target}']\n")
}

fn load_at(address: std::net::SocketAddr, host: &str, rate: u32) -> Load {
    let plan = LoadPlan { connections: 4, rate, host: host.to_owned(), ..LoadPlan::default() };
    let load = Load::start(address, plan);
    load.wait_responses(20);
    load
}

#[track_caller]
fn assert_withdrawn(node: &Node, config: &str, expected: &str) {
    let result = node.apply(config, &["--trial", "3s"]);
    assert_eq!(result.code, Some(1), "{result:?}");

    let error = result.stderr;
    assert!(error.contains("withdrawn: on n0") && error.contains(expected), "{error}");
    assert_eq!(node.fleet().status.revision, 1);
}

#[test]
#[ignore = "needs etcd"]
fn a_site_whose_server_never_responds_is_withdrawn_beside_a_busy_one() {
    need!("etcd");
    let (etcd, [good, silent]) = (Etcd::start(), ["good", "silent"].map(Origin::start));
    let config = |target| site("busy.test", &good) + &site("shop.test", target);
    let [node] = start_fleet(&etcd, &config(&good));
    let _loads = [load_at(node.web(), "busy.test", 100), load_at(node.web(), "shop.test", 20)];

    silent.set(|origin| origin.hang = Some(HangPoint::Respond));
    assert_withdrawn(&node, &config(&silent), "shop.test: ");
    silent.close_connections();
}

#[test]
#[ignore = "needs etcd"]
fn a_mistyped_host_is_withdrawn_each_time_at_five_requests_per_second() {
    need!("etcd");
    let (etcd, origin) = (Etcd::start(), Origin::start("a"));
    let [node] = start_fleet(&etcd, &site("shop.test", &origin));
    let _load = load_at(node.web(), "shop.test", 5);

    for _ in 0..3 {
        assert_withdrawn(&node, &site("shpo.test", &origin), "got a 4xx response");
    }
}

#[test]
#[ignore = "needs etcd"]
fn a_change_that_locks_out_new_connections_is_withdrawn() {
    need!("etcd");
    let (etcd, origin) = (Etcd::start(), Origin::start("a"));
    let (port, other) = (reserve_port(), reserve_port());
    let config = |port| {
        format!(
            "pool.app.targets = ['{origin}']\n[listener.db]\nbind = '{port}'\nprotocol = 'tcp'\npool = 'app'\n"
        )
    };
    let [node] = start_fleet(&etcd, &config(&port));

    let plan = LoadPlan {
        connections: 2,
        rate: 20,
        requests_per_connection: Some(1),
        ..LoadPlan::default()
    };
    let load = Load::start(port.addr(), plan);
    load.wait_responses(60);

    assert_withdrawn(&node, &(config(&port) + "allow = ['192.0.2.0/24']"), "db: ");
    assert_withdrawn(&node, &config(&other), "closes their address");
}

#[test]
#[ignore = "needs etcd"]
fn a_change_that_passes_names_the_sites_that_stayed_unchecked() {
    need!("etcd");
    let (etcd, [a, b]) = (Etcd::start(), ["a", "b"].map(Origin::start));
    let config = |to| site("busy.test", to) + &site("idle.test", to) + &site("same.test", &a);
    let [node] = start_fleet(&etcd, &config(&a));
    let _load = load_at(node.web(), "busy.test", 100);

    let printed = node.apply(&config(&b), &["--trial", "3s"]).expect_success();
    assert!(printed.contains("requests succeeded and 0 failed"), "{printed}");
    assert!(printed.contains("too little evidence: idle.test (listener web)\n"), "{printed}");
}

#[test]
#[ignore = "needs etcd"]
fn a_wrong_health_path_is_withdrawn_before_its_probes_are_due() {
    need!("etcd");
    let (etcd, origin) = (Etcd::start(), Origin::start("a"));
    origin.set(|origin| origin.health = 404);
    let config = |path| {
        shared(&[&origin])
            + &format!("[pool.app.health]\ncheck = 'http'\npath = '{path}'\ninterval = '10s'\n")
    };
    let [node] = start_fleet(&etcd, &config("/"));
    let load = load_on(&node);

    assert_withdrawn(&node, &config("/healthz"), "404");
    node.apply(&config("/other"), &["--trial", "3s"]).expect_success();
    assert_eq!(failures(&load.stop()), 0);
}

#[test]
#[ignore = "needs etcd"]
fn a_site_with_traffic_can_be_removed() {
    need!("etcd");
    let (etcd, origin) = (Etcd::start(), Origin::start("a"));
    let kept = site("shop.test", &origin);
    let [node] = start_fleet(&etcd, &(site("blog.test", &origin) + &kept));
    let _loads = [load_at(node.web(), "shop.test", 100), load_at(node.web(), "blog.test", 10)];

    node.apply(&kept, &["--trial", "3s"]).expect_success();
}

#[test]
#[ignore = "needs etcd"]
fn a_redirect_loop_is_withdrawn() {
    need!("etcd");
    let (etcd, [good, looping]) = (Etcd::start(), ["good", "looping"].map(Origin::start));
    looping.set(|origin| origin.status = 302);
    looping.set(|origin| origin.headers = vec![("location".into(), "/".into())]);
    let [node] = start_fleet(&etcd, &site("shop.test", &good));
    let _load = load_at(node.web(), "shop.test", 20);

    assert_withdrawn(&node, &site("shop.test", &looping), "were redirected in a loop");
}

fn relay(protocol: &str, bind: impl Display, target: impl Display) -> String {
    let listener = format!("[listener.db]\nbind = '{bind}'\nprotocol = '{protocol}'\npool = 'app'");
    format!("pool.app.targets = ['{target}']\n{listener}\n")
}

#[test]
#[ignore = "needs etcd"]
fn a_tcp_server_that_is_silent_is_withdrawn() {
    need!("etcd");
    let (etcd, origin, port) = (Etcd::start(), Origin::start("a"), reserve_port());
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let [node] = start_fleet(&etcd, &relay("tcp", &port, &origin));

    let requests_per_connection = Some(1);
    let plan =
        LoadPlan { connections: 8, rate: 20, requests_per_connection, ..LoadPlan::default() };
    let load = Load::start(port.addr(), plan);
    load.wait_responses(40);

    assert_withdrawn(&node, &relay("tcp", &port, silent.local_addr().unwrap()), "got no reply");
    drop(silent);
}

#[test]
#[ignore = "needs etcd"]
fn a_udp_server_that_is_silent_is_withdrawn() {
    need!("etcd");
    let (etcd, port) = (Etcd::start(), reserve_port());
    let socket = || UdpSocket::bind("127.0.0.1:0").unwrap();
    let (echo, silent) = (socket(), socket());
    let config = |server: &UdpSocket| relay("udp", &port, server.local_addr().unwrap());
    let [node] = start_fleet(&etcd, &config(&echo));

    echo.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
    let exchange = || {
        let client = socket();
        client.send_to(b"ping", port.addr()).unwrap();
        while let Ok((_, from)) = echo.recv_from(&mut [0; 4]) {
            echo.send_to(b"pong", from).unwrap();
        }
    };
    (0..40).for_each(|_| exchange());

    std::thread::scope(|scope| {
        let trial = scope.spawn(|| assert_withdrawn(&node, &config(&silent), "got no reply"));
        while !trial.is_finished() {
            exchange();
        }
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_closed_port_is_withdrawn_although_all_connections_last() {
    need!("etcd");
    let (etcd, origin) = (Etcd::start(), Origin::start("a"));
    let (port, closed) = (reserve_port(), reserve_port());
    let [node] = start_fleet(&etcd, &relay("tcp", &port, &origin));
    let _load = load_at(port.addr(), "db.test", 20);

    assert_withdrawn(&node, &relay("tcp", &port, &closed), "tcp check");
}
