//! F04: a server that hangs, for instance after SIGSTOP.

use std::time::Duration;

use evenkeel_api::TargetState;
use evenkeel_testkit::{Config, Evenkeel, Hang, Load, LoadPlan, Origin, PATIENCE, judge, wait_until};

use crate::kit::{ms, wait_state};
use crate::support::start;

/// Long enough for the healthy servers on a busy machine, and shorter than the two probes that find a hang.
const RESPONSE_TIMEOUT: Duration = ms(800);
/// The default of `passive.connect_errors`.
const EJECTS: usize = 3;

fn start_impatient(origins: &[&Origin]) -> Evenkeel {
    let config = Config::http()
        .targets(origins)
        .pool(
            "health = { check = 'http', path = '/healthz', interval = '500ms', timeout = '500ms', fall = 2 }",
        )
        .pool("passive = { eject_for = '1500ms', max_eject_for = '1500ms' }")
        .listener(format!("timeouts.response = '{}ms'", RESPONSE_TIMEOUT.as_millis()));
    start(config)
}

fn load(proxy: &Evenkeel, methods: Vec<&'static str>) -> Load {
    let plan = LoadPlan { connections: 8, methods, body_bytes: 300, pause: ms(5), ..LoadPlan::default() };
    let load = Load::start(proxy.web(), plan);
    load.wait_answers(400);
    load
}

#[test]
fn f04_a_hanging_server_is_marked_down_and_nothing_is_lost() {
    let (a, b, c) = (Origin::start("a"), Origin::start("b"), Origin::start("c"));
    let proxy = start_impatient(&[&a, &b, &c]);
    let load = load(&proxy, vec!["GET", "POST"]);
    a.set(|o| o.hang = Some(Hang::Read));
    let down = wait_state(&proxy, &a, TargetState::Down);
    assert_eq!(down.reason.as_deref(), Some("probe-timeout"));
    load.wait_answers(300);
    a.set(|o| o.hang = None);
    wait_state(&proxy, &a, TargetState::Up);
    let before = a.journal().len();
    wait_until("the server to be used again", PATIENCE, || a.journal().len() > before + 20);
    let verdict = judge(&load.stop(), &[a.journal(), b.journal(), c.journal()]);
    verdict.assert_none_lost("F04");
    // Each connection meets the hanging server once; those whose failures eject it may meet it again before
    // that takes effect.
    assert!(verdict.reported_5xx <= 8 + EJECTS, "more POSTs than that were given up: {verdict}");
    // These requests waited for the response timeout; with a longer wait than the load's own timeout they
    // would be lost.
    let slowest = verdict.latency(100.0);
    assert!(slowest >= RESPONSE_TIMEOUT, "the slowest answer took {slowest:?}");
}

#[test]
fn f04_a_server_that_reads_and_never_answers_is_ejected_and_nothing_is_lost() {
    let (a, b, c) = (Origin::start("a"), Origin::start("b"), Origin::start("c"));
    let proxy = start_impatient(&[&a, &b, &c]);
    let load = load(&proxy, vec!["GET"]);
    // Its probes still succeed.
    a.set(|o| o.hang = Some(Hang::Answer));
    let ejected = wait_state(&proxy, &a, TargetState::Ejected);
    assert_eq!(ejected.reason.as_deref(), Some("broken-answers"));
    load.wait_answers(200);
    a.set(|o| o.hang = None);
    let verdict = judge(&load.stop(), &[a.journal(), b.journal(), c.journal()]);
    verdict.assert_all_answered("F04, answers hang");
}
