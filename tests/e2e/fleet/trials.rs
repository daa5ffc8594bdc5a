//! A trial needs evidence from each site that the change touches.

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
