//! F16, F17, F18: all servers down, all probes wrong, and a flapping server.

use std::io::Read;
use std::net::TcpStream;
use std::time::Instant;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    AuditRules, Client, Config, Load, LoadPlan, Origin, RequestOutcome, WAIT_TIMEOUT, audit_with,
    reconcile, wait_until,
};

use crate::stalls::retry_if_stalled;
use crate::support::start;
use crate::targets::helpers::{assert_rejected, get, ms, target_events, wait_probes, wait_state};

/// Probes at `/healthz`, with these additional keys.
fn probed(keys: &str) -> Config {
    Config::http().pool(format!("health = {{ check = 'http', path = '/healthz', {keys} }}"))
}

#[test]
fn f16_requests_are_rejected_at_once_when_all_servers_are_down() {
    let mut a = Origin::start("a");
    let mut b = Origin::start("b");
    // With this timeout, a request that did wait would never get its response in time.
    let limits = "limits = { pending = 5, queue_timeout = '1h' }";
    // Probes come only at the start and when their settings change, so that they cannot notice too
    // early.
    let [config, probing_anew] = ["1h", "59m"].map(|interval| {
        probed(&format!("interval = '{interval}', timeout = '1m', fall = 1"))
            .pool(limits)
            .targets([&a, &b])
    });
    let proxy = start(config);
    wait_state(&proxy, &a, TargetState::Up);
    wait_state(&proxy, &b, TargetState::Up);
    let web = proxy.web();
    assert_eq!(get(web).status, 200);
    a.kill();
    b.kill();
    // Before the probes notice, and after.
    assert_rejected(&get(web), 503, "connect-refused");
    proxy.reload(probing_anew);
    wait_state(&proxy, &a, TargetState::Down);
    wait_state(&proxy, &b, TargetState::Down);
    assert_rejected(&get(web), 503, "no-target");
    let methods = vec!["GET", "POST"];
    let plan = LoadPlan { connections: 16, methods, requests: Some(2000), ..LoadPlan::default() };
    let load = Load::start(web, plan);
    while load.responses() + load.failed() < 1500 {
        assert_eq!(proxy.admin.pool("app").waiting, 0, "nobody waits for what is not there");
    }
    let client = load.finish();
    let result =
        audit_with(AuditRules { healthy_server: false }, &client, &[a.journal(), b.journal()]);
    println!("F16, all down: {result}");
    assert!(result.violations.is_empty(), "{:?}", result.violations.first());
    assert_eq!(
        client.count(|o| matches!(o, RequestOutcome::Responded { status: 503, .. })),
        2000,
        "{result}"
    );
}

/// Until then every client is rejected, so the normal probe interval would be too long.
#[test]
fn f16_the_first_server_that_is_back_is_found_long_before_its_probe_is_due() {
    let mut a = Origin::start("a");
    let mut b = Origin::start("b");
    a.stop();
    b.stop();
    let proxy = start(probed("interval = '1h', fall = 1, rise = 2").target(&a).target(&b));
    for origin in [&a, &b] {
        wait_state(&proxy, origin, TargetState::Down);
    }
    assert_rejected(&get(proxy.web()), 503, "no-target");
    let back = Instant::now();
    b.restart();
    wait_until("an answer", WAIT_TIMEOUT, || get(proxy.web()).status == 200);
    println!("F16: recovered {:?} after the first server was back", back.elapsed());
}

#[test]
fn f16_without_probes_the_first_server_back_serves_at_once() {
    let mut a = Origin::start("a");
    let mut b = Origin::start("b");
    let proxy = start(Config::http().target(&a).target(&b));
    let mut client = Client::connect(proxy.web());
    assert_eq!(client.get("/").status, 200);
    a.kill();
    b.kill();
    for _ in 0..50 {
        assert_rejected(&client.get("/"), 503, "connect-refused");
    }
    b.restart();
    // Even if this target was ejected in the meantime: since none is left, all are tried.
    let response = client.get("/");
    assert_eq!((response.status, response.origin()), (200, "b"), "{response:?}");
}

#[test]
fn outage_of_the_last_target_is_reported_when_it_begins_and_ends() {
    let mut a = Origin::start("a");
    let proxy = start(Config::http().pool("passive = { window = '1s' }").target(&a));
    assert_eq!(get(proxy.web()).status, 200);
    a.kill();
    for _ in 0..5 {
        assert_rejected(&get(proxy.web()), 503, "connect-refused");
    }
    let failing = wait_state(&proxy, &a, TargetState::Failing);
    assert_eq!((failing.reason.as_deref(), failing.retries), (Some("connect-refused"), 0));
    let labels = ["pool=\"app\"", &format!("target=\"{a}\"")];
    assert_eq!(proxy.admin.metric("evenkeel_target_up", &labels), 0.0);
    assert_eq!(proxy.admin.pool("app").available, 0);
    let line = proxy
        .wait_stderr("up → failing (connect-refused)", WAIT_TIMEOUT)
        .expect("a line in the log");
    assert!(line.contains("it is still used, because no other target is left"), "{line}");
    a.restart();
    assert_eq!(get(proxy.web()).status, 200, "it is in use all the time");
    wait_state(&proxy, &a, TargetState::Up);
    proxy.wait_stderr("failing → up (recovered)", WAIT_TIMEOUT).expect("a line in the log");
    assert_eq!(target_events(&proxy, &a).len(), 2, "one for the beginning, and one for the end");
}

/// An operator who disables ejection still needs to know that no client is served.
#[test]
fn outage_is_reported_even_with_ejection_disabled() {
    for (passive, why) in [
        ("passive = false", "because the pool has `passive = false`"),
        ("passive = { connect_errors = 0 }", "because `passive.connect_errors` is 0"),
    ] {
        let mut a = Origin::start("a");
        let b = Origin::start("b");
        let proxy = start(Config::http().pool(passive).target(&a).target(&b));
        a.kill();
        for _ in 0..20 {
            assert_eq!(get(proxy.web()).status, 200);
        }
        let failing = wait_state(&proxy, &a, TargetState::Failing);
        assert_eq!(failing.reason.as_deref(), Some("connect-refused"), "{passive}");
        let line = proxy
            .wait_stderr("failing (connect-refused)", WAIT_TIMEOUT)
            .expect("a line in the log");
        assert!(line.contains(why), "{passive}: {line}");
        a.restart();
        wait_until("it to be used all the time", WAIT_TIMEOUT, || {
            get(proxy.web());
            !a.journal().is_empty()
        });
    }
}

#[test]
fn never_reached_tcp_target_is_reported_as_failing() {
    let mut a = Origin::start("a");
    a.stop();
    let proxy = start(Config::tcp().target(&a));
    for _ in 0..5 {
        // Until it is reset; that may happen at once.
        if let Ok(mut client) = TcpStream::connect(proxy.web()) {
            let _ = client.read(&mut [0]);
        }
    }
    let failing = wait_state(&proxy, &a, TargetState::Failing);
    assert_eq!(failing.reason.as_deref(), Some("connect-refused"));
}

#[test]
fn f17_when_all_probes_fail_and_servers_work_fail_open_serves() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let config = probed("interval = '1s', timeout = '1s', fall = 1").pool("fail_open = true");
    let proxy = start(config.target(&a).target(&b));
    let plan = LoadPlan {
        connections: 6,
        rate: 400,
        methods: vec!["GET", "POST"],
        body_bytes: 50,
        ..LoadPlan::default()
    };
    let load = Load::start(proxy.web(), plan);
    load.wait_responses(200);
    for origin in [&a, &b] {
        origin.set(|o| o.health = 500);
    }
    for origin in [&a, &b] {
        let down = wait_state(&proxy, origin, TargetState::Down);
        assert_eq!(down.reason.as_deref(), Some("probe-status"));
    }
    assert_eq!(proxy.admin.pool("app").available, 0);
    let before = [a.journal().len(), b.journal().len()];
    load.wait_responses(400);
    assert!(
        a.journal().len() > before[0] + 100 && b.journal().len() > before[1] + 100,
        "both serve"
    );
    // A target that is up again is preferred to those that are down.
    b.set(|o| o.health = 200);
    wait_state(&proxy, &b, TargetState::Up);
    let client = load.stop();
    reconcile(&client, &[a.journal(), b.journal()]).assert_all_succeeded("F17");
    let before = a.journal().len();
    for _ in 0..10 {
        assert_eq!(get(proxy.web()).origin(), "b");
    }
    assert_eq!(a.journal().len(), before);
}

#[test]
fn f17_without_fail_open_a_pool_whose_probes_fail_rejects_requests() {
    let a = Origin::start("a");
    a.set(|o| o.health = 500);
    let proxy = start(probed("interval = '1s', timeout = '1s', fall = 1").target(&a));
    wait_state(&proxy, &a, TargetState::Down);
    assert_rejected(&get(proxy.web()), 503, "no-target");
    assert!(a.journal().is_empty());
}

/// Five probes fail and five succeed, each half a second: without damping these are two events per
/// second.
#[test]
fn f18_flapping_at_one_hertz_is_damped() {
    retry_if_stalled(ms(100), || {
        let origins = ["a", "b", "c"].map(Origin::start);
        let a = &origins[0];
        let config = probed("interval = '100ms', timeout = '100ms', rise = 2, fall = 4");
        let proxy = start(config.targets(&origins));
        for origin in &origins {
            let is_up = || {
                target_events(&proxy, origin)
                    .pop()
                    .is_some_and(|event| event.to == Some(TargetState::Up))
            };
            wait_until("the first verdict", WAIT_TIMEOUT, is_up);
        }
        let before = target_events(&proxy, a).len();
        let changes = || target_events(&proxy, a).split_off(before);
        let load = Load::start(
            proxy.web(),
            LoadPlan { connections: 4, pause: ms(20), ..LoadPlan::default() },
        );
        a.queue_probe_statuses(&[[500_u16; 5], [200; 5]].concat().repeat(100));
        // The third and the fourth fall each double `rise`, to more than five. Late responses only
        // delay that.
        let has_flapped = (0..20).any(|_| {
            wait_probes(a, 10);
            changes().len() >= 7
        });
        assert!(has_flapped, "it did not flap: {:?}", changes());
        wait_probes(a, 20);
        let changes = changes();
        assert_eq!(changes.len(), 7, "it does not come to rest: {changes:?}");
        reconcile(&load.stop(), &origins.each_ref().map(Origin::journal))
            .assert_all_succeeded("F18");
    });
}
