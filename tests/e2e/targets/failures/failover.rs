//! A target dies and returns under load: no request fails, and the target is used again.

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    Client, Config, Load, LoadPlan, Origin, WAIT_TIMEOUT, reconcile, wait_until,
};

use crate::stalls::retry_if_stalled;
use crate::support::start;
use crate::targets::helpers::{ms, target_events, wait_state};

/// Waits until the origin has received this many more requests.
fn wait_used(origin: &Origin, more: usize) {
    let before = origin.journal().len();
    wait_until("the target to be used again", WAIT_TIMEOUT, || {
        origin.journal().len() >= before + more
    });
}

#[test]
fn a_target_that_dies_and_returns_is_found_by_its_probes() {
    retry_if_stalled(ms(100), || {
        let mut a = Origin::start("a");
        let b = Origin::start("b");
        let c = Origin::start("c");
        let proxy = start(
            Config::http()
                .targets([&a, &b, &c])
                .pool("passive = false")
                .pool("health = { check = 'tcp', interval = '100ms', timeout = '100ms' }"),
        );
        let load = Load::start(
            proxy.web(),
            LoadPlan { connections: 8, rate: 1000, ..LoadPlan::default() },
        );
        load.wait_responses(300);
        for _ in 0..2 {
            a.kill();
            let down = wait_state(&proxy, &a, TargetState::Down);
            assert_eq!(down.reason.as_deref(), Some("probe-refused"));
            load.wait_responses(200);
            a.restart();
            wait_state(&proxy, &a, TargetState::Up);
            wait_used(&a, 50);
        }
        let result = reconcile(&load.stop(), &[a.journal(), b.journal(), c.journal()]);
        result.assert_all_succeeded("failover, probes");
    });
}

#[test]
fn a_target_that_dies_and_returns_is_tried_again_after_its_ejection() {
    let mut a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(
        Config::http()
            .target(&a)
            .target(&b)
            .pool("passive = { connect_errors = 3, eject_for = '400ms', max_eject_for = '1s' }"),
    );
    // The reason is that of the last failure. One client has at most one request reset by the kill, so
    // the third failure is a refused connection.
    let load = Load::start(proxy.web(), LoadPlan { connections: 1, ..LoadPlan::default() });
    load.wait_responses(300);
    for _ in 0..2 {
        a.kill();
        let ejected = wait_state(&proxy, &a, TargetState::Ejected);
        assert_eq!(ejected.reason.as_deref(), Some("connect-errors"));
        a.restart();
        wait_used(&a, 50);
    }
    reconcile(&load.stop(), &[a.journal(), b.journal()]).assert_all_succeeded("failover, passive");
    let reasons: Vec<String> =
        target_events(&proxy, &a).into_iter().map(|event| event.reason).collect();
    assert_eq!(&reasons[..2], ["connect-errors", "ejection-over"], "{reasons:?}");
}

/// The client connects once, and never notices that its first target was dead.
#[test]
fn tcp_client_never_sees_a_failed_attempt() {
    let mut a = Origin::start("a");
    let mut b = Origin::start("b");
    let c = Origin::start("c");
    let proxy = start(Config::tcp().targets([&a, &b, &c]).pool("passive = false"));
    a.stop();
    b.stop();
    let trials = 60;
    for trial in 0..trials {
        let mut client = Client::connect(proxy.web());
        client.send_request("GET", &format!("t{trial}"), b"");
        let response = client.response("GET");
        assert_eq!((response.status, response.origin()), (200, "c"), "{trial}: {response:?}");
    }
    println!("failover, TCP: N={trials} lost=0");
}

#[test]
fn a_reload_to_a_new_host_name_loses_no_request() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(Config::http().target(&a));
    let load = Load::start(proxy.web(), LoadPlan { connections: 8, ..LoadPlan::default() });
    load.wait_responses(100);

    proxy.reload(Config::http().target(b.to_string().replace("127.0.0.1", "localhost")));
    wait_used(&b, 50);
    reconcile(&load.stop(), &[a.journal(), b.journal()]).assert_all_succeeded("reload to a name");
}
