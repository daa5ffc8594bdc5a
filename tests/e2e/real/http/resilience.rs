//! What HTTP/2 clients see of targets that fail, come back, are full or drain. `tests/e2e/targets`
//! has the same for HTTP/1.1.

use std::thread;

use evenkeel_admin_api::{Duty, EditTarget, TargetState};
use evenkeel_testkit::{
    Config, Evenkeel, HangPoint, Origin, Truncation, WAIT_TIMEOUT, hash, need, wait_until,
};

use crate::real::http::filters::{CurlResponse, HTTP2, curl_with, start_with_h2c};

fn get(proxy: &Evenkeel) -> CurlResponse {
    curl_with(HTTP2, proxy, "/", &[])
}

/// How many of these requests this origin serves.
fn share(proxy: &Evenkeel, origin: &Origin, requests: usize, args: &[&str]) -> usize {
    (0..requests)
        .filter(|_| curl_with(HTTP2, proxy, "/", args).header("x-origin") == Some(origin.name()))
        .count()
}

fn set_admin_state(proxy: &Evenkeel, origin: &Origin, admin_state: Duty) {
    proxy.admin.edit_target(
        "app",
        origin,
        &EditTarget { state: Some(admin_state), ..EditTarget::default() },
    );
}

#[test]
#[ignore = "needs curl"]
fn upload_is_retried_unless_it_exceeds_the_replay_buffer() {
    need!("curl");
    let [a, b] = ["a", "b"].map(Origin::start);
    let pool =
        "algorithm = 'first'\npassive = false\nretry = { on = ['503'], body_bytes = '64KiB' }";
    let proxy = start_with_h2c(Config::http().targets([&a, &b]).pool(pool));
    a.set(|origin| origin.status = 503);
    let put = |body: &str| curl_with(HTTP2, &proxy, "/", &["-X", "PUT", "-d", body]).status;
    let kept = "0123456789".repeat(6_000);
    assert_eq!((put(&kept), put(&"0123456789".repeat(7_000))), (200, 503));
    let repeated: Vec<_> = b.journal().take().iter().map(|seen| seen.body_hash).collect();
    assert_eq!(repeated, [hash(kept.as_bytes())]);
}

#[test]
#[ignore = "needs curl"]
fn server_errors_eject_a_target() {
    need!("curl");
    let [a, b] = ["a", "b"].map(Origin::start);
    let proxy = start_with_h2c(
        Config::http().targets([&a, &b]).pool("passive = { min_requests = 2, eject_for = '5m' }"),
    );
    a.set(|origin| origin.status = 500);
    wait_until("the ejection", 3 * WAIT_TIMEOUT, || {
        get(&proxy);
        proxy.admin.target("app", &a).state == TargetState::Ejected
    });
    assert_eq!(share(&proxy, &b, 6, &[]), 6);
}

#[test]
#[ignore = "needs curl"]
fn a_target_that_comes_back_gets_a_tenth_of_its_share() {
    need!("curl");
    let [a, b] = ["a", "b"].map(Origin::start);
    let proxy =
        start_with_h2c(Config::http().workers(1).targets([&a, &b]).pool("slow_start = '1h'"));
    set_admin_state(&proxy, &b, Duty::Disabled);
    set_admin_state(&proxy, &b, Duty::Enabled);
    assert_eq!(share(&proxy, &b, 22, &[]), 2);
}

#[test]
#[ignore = "needs curl"]
fn a_half_open_breaker_admits_only_its_trial_and_closes_after_it() {
    need!("curl");
    let a = Origin::start("a");
    let breaker = "breaker = { failures_in_a_row = 1, open_for = '50ms', trials = 1 }";
    let proxy = start_with_h2c(Config::http().target(&a).pool("passive = false").pool(breaker));
    let wait_state = |state| {
        wait_until("the breaker", 3 * WAIT_TIMEOUT, || {
            proxy.admin.target("app", &a).state == state
        });
    };
    a.once(|origin| origin.cut = Some(Truncation { after_bytes: 0, reset: false }));
    assert_eq!(curl_with(HTTP2, &proxy, "/", &["-X", "POST"]).status, 502);
    wait_state(TargetState::HalfOpen);
    a.set(|origin| origin.hang = Some(HangPoint::Respond));
    thread::scope(|scope| {
        let trial = scope.spawn(|| get(&proxy).status);
        a.wait_requests(2);
        assert_eq!(get(&proxy).header("x-evenkeel-reason"), Some("breaker-open"));
        a.reset_behaviour();
        assert_eq!(trial.join().unwrap(), 200);
    });
    wait_state(TargetState::Up);
    assert_eq!(share(&proxy, &a, 3, &[]), 3);
}

#[test]
#[ignore = "needs curl"]
fn requests_beyond_the_adaptive_limit_wait() {
    need!("curl");
    let a = Origin::start("a");
    let proxy = start_with_h2c(
        Config::http().target(&a).pool("limits = { adaptive = true, queue_timeout = '30s' }"),
    );
    a.set(|origin| origin.hang = Some(HangPoint::Respond));
    thread::scope(|scope| {
        let clients = [(); 22].map(|()| scope.spawn(|| get(&proxy).status));
        wait_until("the first limit, 20, to be reached", 2 * WAIT_TIMEOUT, || {
            (a.journal().len(), proxy.admin.pool("app").waiting) == (20, 2)
        });
        a.reset_behaviour();
        assert_eq!(clients.map(|client| client.join().unwrap()), [200; 22]);
    });
}

#[test]
#[ignore = "needs curl"]
fn a_draining_target_keeps_its_clients_until_it_is_disabled() {
    need!("curl");
    let [a, b] = ["a", "b"].map(Origin::start);
    for by in ["cookie", "header:x-tenant"] {
        let pool = format!("affinity.by = '{by}'");
        let proxy = start_with_h2c(Config::http().targets([&a, &b]).pool(pool));
        let first = curl_with(HTTP2, &proxy, "/", &["-H", "x-tenant: tea"]);
        let cookie = first.header("set-cookie").unwrap_or("a=b").split(';').next().unwrap();
        let known = ["-H", "x-tenant: tea", "-b", cookie];
        let (home, other) = if first.header("x-origin") == Some("a") { (&a, &b) } else { (&b, &a) };
        set_admin_state(&proxy, home, Duty::Draining);
        assert_eq!(share(&proxy, home, 3, &known), 3, "{by}");
        assert_eq!(share(&proxy, other, 2, &["-H", "x-tenant: new"]), 2, "{by}");
        set_admin_state(&proxy, home, Duty::Disabled);
        assert_eq!(share(&proxy, other, 2, &known), 2, "{by}");
    }
}

#[test]
#[ignore = "needs curl"]
fn a_server_that_is_far_slower_than_the_others_is_ejected() {
    need!("curl");
    let origins = ["a", "b", "c"].map(Origin::start);
    let passive =
        "passive = { slow_factor = 3, min_requests = 3, window = '1m', eject_for = '1m' }";
    let proxy = start_with_h2c(Config::http().targets(&origins).pool(passive));
    // The others take their time, too: beside a millisecond, any stall of the machine would make an
    // outlier.
    for (origin, ms) in origins.iter().zip([250, 2_500, 250]) {
        origin.set(|behaviour| behaviour.delay_head = std::time::Duration::from_millis(ms));
    }
    wait_until("the ejection", 6 * WAIT_TIMEOUT, || {
        assert_eq!(get(&proxy).status, 200);
        proxy.admin.target("app", &origins[1]).state == TargetState::Ejected
    });
    assert_eq!(share(&proxy, &origins[1], 4, &[]), 0);
}
