//! F34: a panic in our code costs one request, and nothing else.

use evenkeel_testkit::{
    Client, Config, Load, LoadPlan, Origin, WAIT_TIMEOUT, WebSocket, reconcile, wait_until,
};

use crate::support::{launch, start};

const PANIC: &str = "GET / HTTP/1.1\r\nhost: a\r\nx-evenkeel-failpoint: panic\r\n\r\n";

#[test]
fn f34_panic_fails_only_one_request() {
    const PANICS: usize = 100;
    let a = Origin::start("a");
    let b = Origin::start("b");
    let proxy =
        launch(Config::http().target(&a).target(&b)).env("EVENKEEL_FAILPOINTS", "1").start();
    let web = proxy.web();
    let mut neighbour = Client::idle(web);
    // This limits the whole life of the connection.
    let mut socket = WebSocket::connect(web, "/", 60 * WAIT_TIMEOUT).unwrap();
    let methods = vec!["GET", "POST"];
    let load = Load::start(
        web,
        LoadPlan { connections: 4, rate: 500, methods, body_bytes: 99, ..LoadPlan::default() },
    );
    load.wait_responses(100);
    for n in 1..=PANICS {
        // Half of them panic on a connection that has served a request before.
        let mut client = if n % 2 == 0 { Client::idle(web) } else { Client::connect(web) };
        client.send(PANIC);
        let response = client.response("GET");
        assert_eq!(response.status_and_reason(), (500, "internal"), "{response:?}");
        assert!(response.closes(), "{response:?}");
        client.assert_closed_cleanly();
    }
    load.wait_responses(100);
    assert!(neighbour.get("/").status == 200, "a neighbour was cut");
    socket.send("still there?").unwrap();
    assert_eq!(socket.receive().unwrap(), "still there?");
    let client = load.stop();
    assert_eq!(client.connections(), 4);
    reconcile(&client, &[a.journal(), b.journal()]).assert_all_succeeded("F34");
    assert_eq!(proxy.admin.metric("evenkeel_panics_total", &[r#"listener="web""#]), PANICS as f64);
    wait_until("every one to be counted", WAIT_TIMEOUT, || {
        proxy.admin.requests_ended("internal") == PANICS as u64
    });
    assert_eq!(proxy.admin.status().panics, PANICS as u64);
    // Nothing is kept for connections that are gone, including those of the load as soon as their
    // end has been noticed.
    wait_until("the end of all others", WAIT_TIMEOUT, || proxy.admin.status().connections == 2);
    wait_until("the WebSocket alone to be in flight", WAIT_TIMEOUT, || {
        proxy.admin.metric("evenkeel_target_in_flight", &[]) == 1.0
    });
    assert!(proxy.exited().is_none());
}

#[test]
fn failpoint_header_is_ignored_unless_enabled() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let mut client = Client::connect(proxy.web());
    client.send(PANIC);
    assert_eq!(client.response("GET").status, 200);
    assert_eq!(proxy.admin.metric("evenkeel_panics_total", &[]), 0.0);
}
