//! Retries: what is retried, how often, and at what cost.

use std::time::Instant;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    AfterScript, AuditRules, Behaviour, Client, Config, Evenkeel, HangPoint, Load, LoadPlan,
    Origin, RequestOutcome, ResponseStyle, Truncation, WAIT_TIMEOUT, assert_timed_out, audit_with,
    hash, reconcile, reserve_port, wait_until,
};

use crate::support::start;
use crate::targets::helpers::{assert_rejected, get, ms, wait_peers_closed};

/// Retries after a 503, within this budget.
fn on_503(budget_percent: u32) -> Config {
    let retry = format!(
        "on = ['connect', 'stale', '503'], budget_percent = {budget_percent}, backoff = '0'"
    );
    Config::http().pool(format!("retry = {{ {retry} }}"))
}

#[test]
fn configured_status_is_retried_for_idempotent_requests_only() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    a.set(|o| o.status = 503);
    let proxy = start(on_503(100).pool("passive = false").target(&a).target(&b));
    let mut client = Client::connect(proxy.web());
    for turn in 0..40 {
        for method in ["GET", "PUT", "DELETE", "OPTIONS"] {
            client.send_request(method, &format!("{method}-{turn}"), b"");
            let response = client.response("GET");
            assert_eq!(
                (response.status, response.origin()),
                (200, "b"),
                "{method} {turn}: {response:?}"
            );
        }
    }
    let posts = Load::run(
        proxy.web(),
        LoadPlan {
            methods: vec!["POST"],
            body_bytes: 10,
            requests: Some(40),
            ..LoadPlan::default()
        },
    );
    let result = reconcile(&posts, &[a.journal(), b.journal()]);
    result.assert_none_lost("retry, POST");
    assert_eq!((result.responses_2xx, result.responses_other), (20, 20), "{result}");
    let of_a = |o: &RequestOutcome| matches!(o, RequestOutcome::Responded { status: 503, origin: Some(name), .. } if name == "a");
    assert_eq!(posts.count(of_a), 20, "the server's own answer is passed on");
}

/// If all servers fail, the client gets the response of one of them.
#[test]
fn status_that_cannot_be_retried_is_forwarded() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    for origin in [&a, &b] {
        origin.set(|o| o.status = 503);
    }
    for budget in [0, 100] {
        let proxy = start(on_503(budget).pool("passive = false").target(&a).target(&b));
        for _ in 0..20 {
            let response = get(proxy.web());
            assert_eq!(response.status_and_reason(), (503, "-"), "budget {budget}: {response:?}");
            assert!(matches!(response.origin(), "a" | "b"), "budget {budget}: {response:?}");
        }
    }
}

/// A response that was replaced by a retry still counts as a response: as a server error, not as a
/// connect error.
#[test]
fn discarded_response_is_counted_by_its_status() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    a.set(|o| o.status = 503);
    let proxy = start(on_503(100).pool("passive.min_requests = 30").target(&a).target(&b));
    let mut client = Client::connect(proxy.web());
    for _ in 0..10 {
        assert_eq!(client.get("/").origin(), "b");
    }
    let seen = proxy.admin.target("app", &a);
    assert_eq!(
        (seen.answers.server_error, seen.failures, seen.connect_errors),
        (seen.requests, 0, 0),
        "{seen:?}"
    );
    while proxy.admin.target("app", &a).state != TargetState::Ejected {
        assert_eq!(client.get("/").origin(), "b");
    }
    assert_eq!(proxy.admin.target("app", &a).reason.as_deref(), Some("error-share"));
}

#[test]
fn unusually_slow_request_is_hedged() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let pool =
        Config::http().target(&a).target(&b).pool("algorithm = 'first'").pool("passive = false");
    let proxy = start(pool.pool("retry.hedge = true"));
    let load = Load::start(proxy.web(), LoadPlan::default());
    let after = || proxy.admin.metric("evenkeel_pool_hedge_after_seconds", &["pool=\"app\""]);
    wait_until("the usual time to be known", WAIT_TIMEOUT, || after() > 0.0);
    load.stop();
    a.set(|o| o.hang = Some(HangPoint::Respond));
    assert_eq!(get(proxy.web()).origin(), "b");
    assert!(proxy.admin.metric("evenkeel_pool_hedges_total", &["pool=\"app\""]) >= 1.0);
}

/// If every server fails, compares the requests that reach them with those that the clients sent.
fn amplification(name: &str, config: Config, spoil: impl Fn(&Origin)) {
    let origins = ["a", "b", "c", "d"].map(Origin::start);
    let proxy = start(config.pool("passive = false").targets(&origins));
    let plan = LoadPlan { connections: 8, requests: Some(3000), ..LoadPlan::default() };
    origins.iter().for_each(spoil);
    let began = Instant::now();
    let client = Load::run(proxy.web(), plan);
    let seconds = began.elapsed().as_secs() as usize + 1;
    let journals = origins.each_ref().map(Origin::journal);
    let reached: usize = journals.iter().map(|journal| journal.len()).sum();
    println!("{name}: N={} requests, {reached} at the servers, {seconds} s", client.records.len());
    // Three retries per second are always allowed, so that failover works in a quiet pool, too.
    assert!(reached <= 3000 * 12 / 10 + 3 * (seconds + 1), "{reached} requests for 3000");
    assert!(reached > 3300, "the budget was never used: {reached}");
    let result = audit_with(AuditRules { healthy_server: false }, &client, &journals);
    assert!(result.violations.is_empty(), "{result}: {:?}", result.violations.first());
}

#[test]
#[ignore = "takes long"]
fn retries_for_failures_add_a_fifth_at_most() {
    let cut =
        |origin: &Origin| origin.set(|o| o.cut = Some(Truncation { after_bytes: 0, reset: false }));
    amplification("retry budget, failures", Config::http(), cut);
}

#[test]
fn retries_for_statuses_add_a_fifth_at_most() {
    amplification("retry budget, 503", on_503(20), |origin| origin.set(|o| o.status = 503));
}

/// Sends at least `requests` to `first`, all of which fail. `last` must make at most 1.2 times as
/// many attempts; returns how many.
///
/// The three retries that each second allows in any case are an advance, which its first 15
/// requests pay back. If the load happens to end before that, it continues a little. No larger
/// budget would pass that way.
fn assert_a_fifth_more(name: &str, first: &Evenkeel, last: &Evenkeel, requests: u64) -> u64 {
    let mut sent = 0;
    let mut attempts = 0;
    for more in [requests].into_iter().chain([50; 20]) {
        Load::run(
            first.web(),
            LoadPlan { connections: 32, requests: Some(more), ..LoadPlan::default() },
        );
        sent += more;
        attempts = last.admin.targets("app").iter().map(|target| target.requests).sum::<u64>();
        if attempts * 10 <= sent * 12 {
            break;
        }
    }
    println!("{name}: N={sent} requests, {attempts} tries");
    assert!(attempts * 10 <= sent * 12, "{name}: {attempts} tries for {sent} requests");
    assert!(attempts * 10 > sent * 11, "{name}: the budget was hardly used: {attempts} for {sent}");
    attempts
}

/// As after `SIGSTOP`, while the kernel still takes connections.
#[test]
fn f19_servers_that_have_stopped_get_a_fifth_more_at_most() {
    let origins = ["a", "b", "c"].map(Origin::start);
    for origin in &origins {
        origin.set(|o| o.hang = Some(HangPoint::Read));
    }
    let config = Config::http().targets(&origins).pool("passive = false\nconnect_timeout = '1h'");
    let config = config.pool("retry.on = 'timeout'");
    let proxy = start(config.listener("timeouts.response = '50ms'"));
    assert_a_fifth_more("F19", &proxy, &proxy, 200);
}

/// Two balancers in a row, both of which retry: only the one next to the servers does.
#[test]
#[ignore = "takes long"]
fn f20_retries_of_chained_balancers_do_not_multiply() {
    let overloads: [fn(&mut Behaviour); 3] = [
        |o| o.status = 503,
        |o| o.response_style = ResponseStyle::Script(b"HTTP/1.1 2".to_vec(), AfterScript::Close),
        |o| o.delay_head = ms(300),
    ];
    for (case, overload) in overloads.into_iter().enumerate() {
        let origins = ["a", "b", "c", "d"].map(Origin::start);
        let retry = "retry = { on = ['connect', 'stale', 'failure', 'timeout', '502', '503', '504'], backoff = '0' }";
        let eager = || Config::http().pool("passive = false").pool(retry);
        let two_listeners =
            eager().bind(["127.0.0.1:0", "127.0.0.2:0"]).listener("timeouts.response = '50ms'");
        let inner = start(two_listeners.targets(&origins));
        let outer = start(eager().targets(inner.listener_addrs("web")));
        origins.iter().for_each(|origin| origin.set(overload));
        let attempts =
            assert_a_fifth_more(&format!("two in a row, case {case}"), &outer, &inner, 1000);
        let reached: u64 = origins.iter().map(|origin| origin.journal().len() as u64).sum();
        assert!(reached <= attempts, "case {case}: {attempts}, {reached}");
    }
}

#[test]
fn attempts_bound_the_number_of_dials() {
    let dead: Vec<_> = (0..5).map(|_| reserve_port()).collect();
    for attempts in 0..4 {
        let config = Config::http().targets(&dead).pool("passive = false");
        let proxy = start(config.pool(format!("retry.attempts = {attempts}")));
        let rounds = 5;
        for _ in 0..rounds {
            assert_rejected(&get(proxy.web()), 503, "connect-refused");
        }
        let errors: u64 =
            dead.iter().map(|port| proxy.admin.target("app", port).connect_errors).sum();
        assert_eq!(errors, rounds * (attempts + 1), "attempts = {attempts}");
    }
}

#[test]
fn failed_dial_is_not_retried_unless_connect_is_a_retry_condition() {
    let dead = reserve_port();
    let a = Origin::start("a");
    let proxy = start(
        Config::http()
            .workers(1)
            .target(&dead)
            .target(&a)
            .pool("passive = false")
            .pool("retry.on = ['stale']"),
    );
    let rejected =
        (0..10).filter(|_| get(proxy.web()).status_and_reason().1 == "connect-refused").count();
    assert_eq!(rejected, 5);
}

#[test]
fn failure_is_retried_for_idempotent_requests_only() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(
        Config::http()
            .workers(1)
            .target(&a)
            .target(&b)
            .pool("algorithm = 'first'")
            .pool("passive = false"),
    );
    let mut client = Client::connect(proxy.web());
    for (turn, reset) in [(0, false), (1, true)] {
        a.set(|o| o.cut = Some(Truncation { after_bytes: 0, reset }));
        client.send_request("GET", &format!("get-{turn}"), b"");
        assert_eq!(client.response("GET").origin(), "b");
        let id = format!("post-{turn}");
        client.send_request("POST", &id, b"x");
        let response = client.response("GET");
        assert_eq!((response.status, response.origin()), (502, "-"), "{response:?}");
        assert_eq!(
            (a.journal().entries_with_id(&id).len(), b.journal().entries_with_id(&id).len()),
            (1, 0)
        );
        client = Client::connect(proxy.web());
    }
}

/// A request is never retried once its response has begun.
#[test]
fn truncated_response_is_not_retried() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(
        Config::http()
            .workers(1)
            .target(&a)
            .target(&b)
            .pool("algorithm = 'first'")
            .pool("passive = false"),
    );
    a.set(|o| o.cut = Some(Truncation { after_bytes: 150, reset: false }));
    let plan = LoadPlan { requests: Some(20), response_bytes: 5000, ..LoadPlan::default() };
    let client = Load::run(proxy.web(), plan);
    let result = reconcile(&client, &[a.journal(), b.journal()]);
    assert_eq!(result.truncated_by_origin, 20, "{result}");
    assert!(b.journal().is_empty());
}

/// If the kept connection is closed when the request arrives, even a POST is sent again, with its
/// body.
#[test]
fn a_body_of_up_to_16_kib_survives_a_stale_connection() {
    let a = Origin::start("a");
    let proxy = start(Config::http().workers(1).target(&a).pool("passive = false"));
    let mut client = Client::connect(proxy.web());
    let sizes = [0, 1, 1000, 8 * 1024, 15 * 1024, 16 * 1024];
    for (turn, bytes) in sizes.into_iter().cycle().take(60).enumerate() {
        assert_eq!(client.get("/").status, 200);
        if turn % 2 == 0 {
            a.reset_connections();
        } else {
            a.close_connections();
        }
        wait_peers_closed(&a);
        let id = format!("post-{turn}");
        let body = vec![b'b'; bytes];
        client.send_request(["POST", "PUT"][turn / 6 % 2], &id, &body);
        let response = client.response("GET");
        assert_eq!(
            (response.status, response.origin()),
            (200, "a"),
            "{turn}, {bytes} bytes: {response:?}"
        );
        let entries = a.journal().entries_with_id(&id);
        assert_eq!(entries.len(), 1, "{turn}: executed {} times", entries.len());
        assert_eq!((entries[0].body_bytes, entries[0].body_hash), (bytes as u64, hash(&body)));
    }
    println!("stale connections with bodies: N=60 lost=0 duplicated=0");
}

/// The body arrives in pieces, of which the first target has read all when it breaks down.
#[test]
fn a_body_in_pieces_is_sent_again_whole() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(
        Config::http()
            .workers(1)
            .target(&a)
            .target(&b)
            .pool("algorithm = 'first'")
            .pool("passive = false"),
    );
    a.set(|o| o.cut = Some(Truncation { after_bytes: 0, reset: false }));
    let mut client = Client::connect(proxy.web());
    for (bytes, expected) in [(12_000, (200, "b")), (20_000, (502, "-"))] {
        let dialled = a.journal().connections();
        let body = vec![b'b'; bytes];
        client.send(format!("PUT /{bytes} HTTP/1.1\r\nhost: a\r\ncontent-length: {bytes}\r\n\r\n"));
        wait_until("the head to arrive", WAIT_TIMEOUT, || a.journal().connections() > dialled);
        client.send(&body);
        let response = client.response("PUT");
        assert_eq!((response.status, response.origin()), expected, "{response:?}");
        let journal = b.journal().entries();
        let of_b: Vec<_> =
            journal.iter().filter(|entry| entry.path == format!("/{bytes}")).collect();
        assert_eq!(of_b.len(), usize::from(expected.0 == 200));
        assert!(of_b.iter().all(|entry| entry.body_hash == hash(&body)));
        client = Client::connect(proxy.web());
    }
}

/// A request that timed out may still be running: only what may be repeated is retried.
#[test]
fn response_timeout_is_retried_for_idempotent_requests_only() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(
        Config::http()
            .workers(1)
            .target(&a)
            .target(&b)
            .pool("algorithm = 'first'")
            .pool("passive = false")
            .pool("retry.on = 'timeout'")
            // Longer than a busy machine stalls, since `b` must respond within it.
            .listener("timeouts.response = '3s'"),
    );
    a.set(|o| o.hang = Some(HangPoint::Respond));
    let sent_at = Instant::now();
    assert_eq!(get(proxy.web()).origin(), "b");
    assert_timed_out(sent_at, ms(3000));
    let latency = proxy.admin.target("app", &b).latency;
    // Three seconds of the whole were spent on `a`; a little less by a coarse clock.
    let rest = sent_at.elapsed().saturating_sub(ms(2900));
    assert!(
        latency.count == 1 && u128::from(latency.mean_us) < rest.as_micros(),
        "the time lost on another is not its own: {latency:?}"
    );
    let mut client = Client::connect(proxy.web());
    client.send_request("POST", "late", b"x");
    assert_rejected(&client.response("GET"), 504, "request-timeout");
    assert!(b.journal().entries_with_id("late").is_empty());
}

#[test]
fn a_retry_that_the_budget_refuses_is_logged_and_counted() {
    let origins = ["a", "b"].map(Origin::start);
    origins.iter().for_each(|origin| origin.set(|origin| origin.status = 503));
    let proxy = start(on_503(1).targets(&origins).access_log());
    evenkeel_testkit::wait_until(
        "a refused retry in the log",
        evenkeel_testkit::WAIT_TIMEOUT,
        || {
            assert_eq!(evenkeel_testkit::Client::connect(proxy.web()).get("/").status, 503);
            proxy
                .access_log()
                .iter()
                .any(|line| line["detail"].to_string().contains("retry budget"))
        },
    );
    assert!(proxy.admin.metric("evenkeel_target_retry_budget_exceeded_total", &[]) >= 1.0);
}
