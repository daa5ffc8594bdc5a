//! Requests wait while a container is replaced.

use std::thread::{JoinHandle, spawn};

use evenkeel_testkit::{
    Config, Evenkeel, IssuedCert, Origin, ReservedPort, TlsTerminator, WAIT_TIMEOUT, reserve_port,
    wait_until,
};
use serde_json::json;

use super::labels::{SHOP, config, labelled, outcome};
use super::{Daemon, Engine, container, wait_addresses, with};
use crate::support::start;

/// Sends a request, and returns once it is held.
fn held_request(proxy: &Evenkeel, pool: &str) -> JoinHandle<String> {
    let web = proxy.web();
    let request = spawn(move || outcome(web, "shop.test/"));
    wait_until("a held request", WAIT_TIMEOUT, || proxy.admin.pool(pool).waiting == 1);
    request
}

#[test]
fn a_recreated_container_keeps_its_route_and_gets_the_held_request() {
    let [old, new] = ["web", "new"].map(Origin::start);
    let daemon = Daemon::start(Engine::Docker, &[labelled(&old, &[SHOP])]);
    let proxy = start(config(&daemon, ""));
    wait_addresses(&proxy, "docker-shop", &[&old.to_string()]);

    daemon.change(&[], "container die");
    wait_addresses(&proxy, "docker-shop", &[]);
    let request = held_request(&proxy, "docker-shop");

    let changed = labelled(&new, &[SHOP, "evenkeel.pool.algorithm=random"]);
    daemon.change(&[with(&changed, "/Names", json!(["/web"]))], "container start");
    assert_eq!(request.join().unwrap(), "new");
}

#[test]
fn requests_wait_for_containers_that_do_not_listen() {
    for replicas in [1, 5] {
        let ports: Vec<_> = (0..replicas).map(|_| reserve_port()).collect();
        let addresses = ports.iter().map(ReservedPort::addr);
        let closed: Vec<_> =
            addresses.map(|at| container(&format!("c{}", at.port()), &at.to_string())).collect();
        let daemon = Daemon::start(Engine::Docker, &closed);
        let proxy = daemon.start_proxy(Config::http());
        wait_until("the targets", WAIT_TIMEOUT, || proxy.admin.targets("app").len() == replicas);
        let request = held_request(&proxy, "app");

        let new = Origin::start("new");
        daemon.change(&[container("new", &new.to_string())], "container start");
        assert_eq!(request.join().unwrap(), "new");
    }
}

#[test]
fn a_held_request_never_reaches_another_container_whose_route_has_the_same_name() {
    let [web, other] = ["web", "other"].map(Origin::start);
    let daemon = Daemon::start(Engine::Docker, &[labelled(&web, &[SHOP])]);
    let proxy = start(config(&daemon, ""));
    wait_addresses(&proxy, "docker-shop", &[&web.to_string()]);

    daemon.change(&[], "container die");
    wait_addresses(&proxy, "docker-shop", &[]);
    let request = held_request(&proxy, "docker-shop");

    let unrelated = labelled(&other, &["evenkeel.route.shop.when.host=other.test"]);
    daemon.change(&[unrelated], "container start");
    assert_eq!(request.join().unwrap(), "no-target");
}

#[test]
fn a_running_container_takes_the_host_of_a_stopped_one() {
    let [web, new] = ["web", "with-other-labels"].map(Origin::start);
    let daemon = Daemon::start(Engine::Docker, &[labelled(&web, &[SHOP])]);
    let proxy = start(config(&daemon, ""));
    wait_addresses(&proxy, "docker-shop", &[&web.to_string()]);

    daemon.change(&[labelled(&new, &[SHOP, "evenkeel.pool.algorithm=random"])], "container die");
    wait_addresses(&proxy, "docker-shop", &[&new.to_string()]);
    assert_eq!(outcome(proxy.web(), "shop.test/"), new.name());
}

#[test]
fn a_request_does_not_wait_for_a_container_with_an_untrusted_certificate() {
    let origin = Origin::start("web");
    let tls = TlsTerminator::start(origin.addr().clone(), &IssuedCert::self_signed(&["web.test"]));
    let daemon = Daemon::start(Engine::Docker, &[container("web", &tls.addr().to_string())]);
    let proxy = daemon.start_proxy(Config::http().pool("tls = true\nlimits.queue_timeout = '1h'"));
    wait_addresses(&proxy, "app", &[&tls.addr().to_string()]);

    assert_eq!(outcome(proxy.web(), "shop.test/"), "tls-verify-failed");
}
