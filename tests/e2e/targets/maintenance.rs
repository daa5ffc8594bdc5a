//! `evenkeel maintenance` and `evenkeel pool drain`.

use std::net::UdpSocket;
use std::thread;

use evenkeel_admin_api::{Duty, TargetState};
use evenkeel_testkit::{
    Client, Config, Evenkeel, HangPoint, NewProcess, Origin, ScriptedServer, TempDir, WAIT_TIMEOUT,
    wait_until,
};

use crate::process::helpers::run_cli_on;
use crate::support::start;
use crate::targets::helpers::{
    assert_rejected, get, send_pending_gets, set_admin_state, wait_probes,
};

#[track_caller]
fn run(proxy: &Evenkeel, line: &str) -> String {
    run_cli_on(proxy, &line.split(' ').collect::<Vec<_>>()).expect_success()
}

fn hanging_request(proxy: &Evenkeel, origin: &Origin) -> Client {
    origin.set(|o| o.hang = Some(HangPoint::Respond));
    let client = send_pending_gets(proxy.web(), 1).remove(0);
    wait_until("the request", WAIT_TIMEOUT, || proxy.admin.pool("app").in_flight == 1);
    client
}

#[test]
fn maintenance_rejects_new_requests_and_finishes_running_ones() {
    let dir = TempDir::new();
    let [a, spare] = ["a", "spare"].map(Origin::start);
    let page = format!("errors.pages.maintenance = {:?}", dir.write("page", "Back soon"));
    let config = Config::http().target(&a).listener(page).pool("affinity.by = 'client-ip'");
    let proxy = start(config.pool(format!("emergency = '{spare}'")));
    let mut running = hanging_request(&proxy, &a);
    assert_eq!(run(&proxy, "maintenance on app"), "pool app is in maintenance\n");
    a.set(|o| o.hang = None);
    assert_eq!(running.response("GET").status, 200);
    assert_rejected(&running.get("/"), 503, "maintenance");
    let post = |field: &str| {
        let mut client = Client::connect(proxy.web());
        client.send(format!("POST / HTTP/1.1\r\nhost: a\r\n{field}\r\n\r\n"));
        client.response("POST")
    };
    assert_eq!(post("accept: text/html").text(), "Back soon");
    assert!(post("accept: application/json").text().contains("\"maintenance\""));
    assert_eq!(post("content-type: application/grpc-web").header("grpc-status"), Some("14"));
    for line in ["status", "status pools"] {
        assert!(run(&proxy, line).contains("app is in maintenance"), "{line}");
    }
    run(&proxy, "maintenance off app");
    assert_eq!(get(proxy.web()).origin(), "a");
}

#[test]
fn states_of_pool_and_targets_survive_reloads_and_upgrades_separately() {
    let [a, b, c] = ["a", "b", "c"].map(Origin::start);
    let proxy = start(Config::http().targets([&a, &b]));
    set_admin_state(&proxy, &a, Duty::Disabled);
    set_admin_state(&proxy, &b, Duty::Draining);
    run(&proxy, "maintenance on app");
    run(&proxy, "pool drain app --wait");
    proxy.reload(Config::http().targets([&a, &b, &c]));
    assert_rejected(&get(proxy.web()), 503, "maintenance");
    run(&proxy, "upgrade");
    let _new = NewProcess::wait(&proxy.admin, proxy.pid());
    assert_rejected(&get(proxy.web()), 503, "maintenance");
    assert_eq!(run(&proxy, "maintenance off app"), "pool app is draining\n");
    assert_rejected(&get(proxy.web()), 503, "no-target");
    run(&proxy, "pool enable app");
    assert_eq!(get(proxy.web()).origin(), "c");
    let states = [&a, &b].map(|origin| proxy.admin.target("app", origin).state);
    assert_eq!(states, [TargetState::Disabled, TargetState::Draining]);
}

#[test]
fn a_target_discovered_during_maintenance_is_probed_but_not_used() {
    let dir = TempDir::new();
    let [a, b] = ["a", "b"].map(Origin::start);
    let path = dir.write("targets.toml", &format!("targets = ['{a}']"));
    let config =
        Config::http().pool(format!("discover = {{ file = {path:?}, interval = '20ms' }}"));
    let proxy =
        start(config.pool(
            "health = { check = 'http', path = '/healthz', interval = '1s', timeout = '1s' }",
        ));
    run(&proxy, "maintenance on app");
    dir.write("targets.toml", &format!("targets = ['{a}', '{b}']"));
    wait_probes(&b, 1);
    assert_rejected(&get(proxy.web()), 503, "maintenance");
    assert_eq!(proxy.admin.target("app", &b).reason.as_deref(), Some("maintenance"));
}

#[test]
fn tcp_connections_stay_until_a_drain_closes_them() {
    let server = ScriptedServer::echo("a");
    let proxy = start(Config::tcp().target(&server));
    let mut open = Client::connect(proxy.web());
    assert_eq!(open.reader().bytes(2).unwrap(), b"a\n");
    run(&proxy, "maintenance on app");
    let _rejected = std::net::TcpStream::connect(proxy.web());
    wait_until("a rejection", WAIT_TIMEOUT, || proxy.admin.connections_ended("maintenance") == 1);
    let late = run_cli_on(&proxy, &["pool", "drain", "app", "--wait", "--timeout", "10ms"]);
    assert!(late.code == Some(1) && late.stderr.contains("still has 1 in flight"), "{late:?}");
    open.send("on");
    assert_eq!(open.reader().bytes(2).unwrap(), b"on");
    let closed = run(&proxy, "pool drain app --wait --timeout 10ms --then close");
    assert!(closed.contains("closed 1 connection in app"), "{closed}");
}

#[test]
fn no_udp_flow_begins_during_maintenance() {
    let [server, client] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    let proxy = start(Config::udp().target(server.local_addr().unwrap()));
    run(&proxy, "maintenance on app");
    client.send_to(b"x", proxy.web()).unwrap();
    wait_until("a rejection", WAIT_TIMEOUT, || proxy.admin.requests_ended("maintenance") > 0);
    assert_eq!(proxy.admin.pool("app").in_flight, 0);
}

#[test]
fn a_drain_waits_for_running_requests_while_a_split_uses_the_other_pool() {
    let [a, b] = ["a", "b"].map(Origin::start);
    let config =
        Config::http().target(&a).route("path = '/split'", "split = { app = 99, other = 1 }");
    let proxy = start(config.append(format!("[pool.other]\ntargets = ['{b}']")));
    let mut running = hanging_request(&proxy, &a);
    thread::scope(|scope| {
        let drain = scope.spawn(|| run(&proxy, "pool drain app --wait"));
        wait_until("the drain", WAIT_TIMEOUT, || proxy.admin.pool("app").draining);
        assert_eq!(Client::connect(proxy.web()).get("/split").origin(), "b");
        assert!(!drain.is_finished());
        a.set(|o| o.hang = None);
        assert_eq!(running.response("GET").status, 200);
        assert!(drain.join().unwrap().ends_with("drained pool app\n"));
    });
}

#[test]
fn bad_changes_of_a_pool_are_rejected() {
    let proxy = start(Config::http());
    for body in ["{}", r#"{"maintenance":null}"#, r#"{"maintenance":true,"save":true}"#] {
        assert_eq!(proxy.admin.request("PATCH", "/api/v1/pools/app", body).status, 400, "{body}");
    }
    assert!(run_cli_on(&proxy, &["maintenance", "on", "ap"]).expect_failure(1).contains("no pool"));
    assert!(!proxy.admin.pool("app").maintenance);
}
