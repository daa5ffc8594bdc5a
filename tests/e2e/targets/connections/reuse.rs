//! Connections to targets are kept, shared between clients, and closed in time.

use std::time::Instant;

use evenkeel_testkit::{
    Client, Config, HangPoint, Load, LoadPlan, Origin, WAIT_TIMEOUT, reconcile, wait_until,
};

use crate::support::start;
use crate::targets::helpers::{get, ms, send_pending_gets};

#[test]
fn requests_share_kept_connections() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(Config::http().target(&a).target(&b));
    // A client that opens a connection for every request does not make us do the same.
    for keep_alive in [true, false] {
        let plan =
            LoadPlan { connections: 4, requests: Some(1000), keep_alive, ..LoadPlan::default() };
        [&a, &b].iter().for_each(|origin| drop(origin.journal().take()));
        let client = Load::run(proxy.web(), plan);
        reconcile(&client, &[a.journal(), b.journal()]).assert_all_succeeded("kept connections");
    }
    for origin in [&a, &b] {
        let label = format!("target=\"{origin}\"");
        let of = |name: &str| proxy.admin.metric(name, &["pool=\"app\"", &label]);
        let requests = of("evenkeel_target_requests_total");
        let connects = of("evenkeel_target_connects_total");
        let reused = of("evenkeel_target_reused_total");
        println!("{label}: {requests} requests, {connects} connections, {reused} over kept ones");
        assert_eq!(requests, 1000.0);
        assert_eq!(connects + reused, requests);
        assert!(connects <= 8.0, "at most one per client and worker: {connects}");
        assert_eq!(origin.journal().connections() as f64, connects);
    }
}

/// Requests on a single client connection are balanced one by one.
#[test]
fn origins_alternate_on_one_client_connection() {
    let origins = ["a", "b", "c"].map(Origin::start);
    let proxy = start(Config::http().targets(&origins));
    let mut client = Client::connect(proxy.web());
    let responses: Vec<String> = (0..12).map(|_| client.get("/").origin().to_owned()).collect();
    for (n, name) in responses.iter().enumerate() {
        assert_eq!(*name, responses[n % 3], "{responses:?}");
    }
    assert_ne!(responses[0], responses[1]);
    assert_ne!(responses[1], responses[2]);
    for origin in &origins {
        assert_eq!(origin.journal().connections(), 1, "each is dialled once");
    }
}

#[test]
fn no_more_than_max_idle_are_kept() {
    for max_idle in [0, 3] {
        let a = Origin::start("a");
        let proxy =
            start(Config::http().workers(1).target(&a).pool(format!("max_idle = {max_idle}")));
        a.set(|o| o.hang = Some(HangPoint::Respond));
        let clients = send_pending_gets(proxy.web(), 12);
        a.wait_requests(12);
        assert_eq!(a.open_connections(), 12);
        a.set(|o| o.hang = None);
        for mut client in clients {
            assert_eq!(client.response("GET").status, 200);
        }
        wait_until("the surplus to be closed", WAIT_TIMEOUT, || a.open_connections() <= max_idle);
        assert_eq!(a.open_connections(), max_idle);
        (0..6).for_each(|_| drop(get(proxy.web())));
        let expected = if max_idle == 0 { 12 + 6 } else { 12 };
        assert_eq!(a.journal().connections(), expected, "max_idle = {max_idle}");
    }
}

#[test]
fn an_idle_connection_is_closed_in_time() {
    let a = Origin::start("a");
    let proxy = start(Config::http().workers(1).target(&a).pool("keep_alive_timeout = '300ms'"));
    let mut client = Client::connect(proxy.web());
    // On a busy machine the timeout may pass between two requests; then they are repeated.
    let shared = (0..10).find_map(|_| {
        assert_eq!(client.get("/").status, 200);
        let dialled = a.journal().connections();
        assert_eq!(client.get("/").status, 200);
        let last_request_at = Instant::now();
        assert_eq!(client.get("/").status, 200);
        (a.journal().connections() == dialled).then_some((dialled, last_request_at))
    });
    let (dialled, last_request_at) = shared.expect("three requests over one connection");
    // The default would be thirty seconds.
    wait_until("it to be closed", WAIT_TIMEOUT, || a.open_connections() == 0);
    assert!(
        last_request_at.elapsed() > ms(250),
        "closed too early, after {:?}",
        last_request_at.elapsed()
    );
    assert_eq!(client.get("/").status, 200, "the client's connection is another matter");
    assert_eq!(a.journal().connections(), dialled + 1);
}

#[test]
fn a_connection_that_the_server_closes_is_not_used_again() {
    for announce in [true, false] {
        let a = Origin::start("a");
        a.set(|o| {
            o.requests_per_connection = Some(4);
            o.announce_close = announce;
        });
        let proxy = start(Config::http().workers(1).target(&a).pool("passive = false"));
        let methods = vec!["GET", "POST"];
        let plan = LoadPlan { requests: Some(400), methods, body_bytes: 40, ..LoadPlan::default() };
        let client = Load::run(proxy.web(), plan);
        let result = reconcile(&client, &[a.journal()]);
        result.assert_none_lost("connections of four requests");
        if announce {
            assert_eq!(result.responses_2xx, 400, "an announced close surprises nobody: {result}");
            // The first connection is closed early if the first POST finds it too new to be trusted.
            assert!((100..=101).contains(&a.journal().connections()));
            assert_eq!(proxy.admin.target("app", &a).failures, 0);
        }
        assert_eq!(client.connections(), 1, "the client's connection is kept");
    }
}
