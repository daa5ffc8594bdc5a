//! Ejection: failures in real traffic exclude a target for a while.

use std::time::{Duration, Instant, UNIX_EPOCH};

use evenkeel_admin_api::{Event, TargetState};
use evenkeel_testkit::{
    Config, Evenkeel, Load, LoadPlan, Origin, WAIT_TIMEOUT, reconcile, wait_until,
};

use crate::support::start;
use crate::targets::helpers::{get, ms, target_events, wait_state};

fn load(proxy: &Evenkeel) -> Load {
    let plan = LoadPlan { connections: 4, pause: ms(2), ..LoadPlan::default() };
    let load = Load::start(proxy.web(), plan);
    load.wait_responses(50);
    load
}

fn ejected(proxy: &Evenkeel) -> usize {
    proxy.admin.targets("app").iter().filter(|target| target.state == TargetState::Ejected).count()
}

#[test]
fn ejections_for_connect_errors_grow_up_to_their_cap() {
    let mut a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(
        Config::http()
            .target(&a)
            .target(&b)
            .pool("passive = { connect_errors = 2, eject_for = '500ms', max_eject_for = '2s' }"),
    );
    let load = load(&proxy);
    let mut not_before = UNIX_EPOCH.elapsed().unwrap().as_millis() as u64 % DAY_MS;
    a.stop();
    wait_until("four ejections", 3 * WAIT_TIMEOUT, || target_events(&proxy, &a).len() >= 8);
    reconcile(&load.stop(), &[a.journal(), b.journal()])
        .assert_all_succeeded("ejection, connect errors");
    let events = target_events(&proxy, &a);
    let between = |from: u64, to: u64| (to + DAY_MS - from) % DAY_MS;
    let mut lasted = Vec::new();
    for (pair, expected) in events[..8].chunks(2).zip([500, 1000, 2000, 2000]) {
        assert_eq!(
            [&*pair[0].reason, &*pair[1].reason],
            ["connect-errors", "ejection-over"],
            "{pair:?}"
        );
        assert_eq!([pair[0].to, pair[1].to], [Some(TargetState::Ejected), Some(TargetState::Up)]);
        // An event has the time at which it was published, which is late on a busy machine. But no
        // ejection begins before the end of the previous one was published.
        let began = time_of(&pair[0]);
        let ended = time_of(&pair[1]);
        let at_most = between(not_before, ended);
        assert!(at_most >= expected * 9 / 10, "at most {at_most} ms instead of {expected}");
        lasted.push(between(began, ended));
        not_before = ended;
    }
    println!("ejections lasted {lasted:?} ms");
    // A wrong first length shows in the second one, too; a late event does not.
    assert!(lasted[0] < 1000 || lasted[1] < 2000, "they begin too long: {lasted:?}");
    assert!(lasted[3] < 4000, "they grow beyond the cap: {lasted:?}");
}

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// When an event happened, in milliseconds of its day; a test spans at most one midnight.
fn time_of(event: &Event) -> u64 {
    let (_, time) = event.time.split_once('T').unwrap();
    let mut parts =
        time.trim_end_matches('Z').split([':', '.']).map(|part| part.parse::<u64>().unwrap());
    let mut part = || parts.next().unwrap();
    ((part() * 60 + part()) * 60 + part()) * 1000 + part()
}

#[test]
fn a_share_of_server_errors_ejects() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    // The ejection is longer than a busy machine stalls, since it must last while the test looks at
    // it.
    let passive = "http_5xx_percent = 50, min_requests = 20, window = '2s', eject_for = '4s'";
    let proxy =
        start(Config::http().target(&a).target(&b).pool(format!("passive = {{ {passive} }}")));
    let load = load(&proxy);
    a.set(|o| o.status = 500);
    let seen = wait_state(&proxy, &a, TargetState::Ejected);
    assert_eq!(seen.reason.as_deref(), Some("error-share"));
    let before = a.journal().len();
    load.wait_responses(30);
    assert!(
        a.journal().len() <= before + 4,
        "an ejected target gets nothing but what was under way"
    );
    a.reset_behaviour();
    wait_state(&proxy, &a, TargetState::Up);
    let before = a.journal().len();
    wait_until("it to be used again", WAIT_TIMEOUT, || a.journal().len() > before + 10);
    reconcile(&load.stop(), &[a.journal(), b.journal()]).assert_none_lost("ejection, 5xx");
    let reasons: Vec<_> = target_events(&proxy, &a).into_iter().map(|event| event.reason).collect();
    assert_eq!(reasons, ["error-share", "ejection-over"]);
}

#[test]
fn a_server_that_is_far_slower_than_the_others_is_ejected() {
    let origins = ["a", "b", "c"].map(Origin::start);
    let passive = "slow_factor = 3, min_requests = 5, window = '1m', eject_for = '1m'";
    let proxy = start(Config::http().targets(&origins).pool(format!("passive = {{ {passive} }}")));
    // The others take their time, too: beside a millisecond, any stall of the machine would make an
    // outlier.
    for (origin, delay) in origins.iter().zip([70, 700, 70]) {
        origin.set(|o| o.delay_head = ms(delay));
    }
    let load = load(&proxy);
    let seen = wait_state(&proxy, &origins[1], TargetState::Ejected);
    assert_eq!(seen.reason.as_deref(), Some("slow-answers"));
    reconcile(&load.stop(), &origins.each_ref().map(Origin::journal))
        .assert_all_succeeded("ejection, slow");
}

#[test]
fn few_errors_and_few_requests_do_not_eject() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(
        Config::http()
            .target(&a)
            .target(&b)
            .pool("passive = { http_5xx_percent = 50, min_requests = 40, window = '5s' }"),
    );
    // With 19 errors in 19 requests there are too few requests to evaluate; with 19 in 69, too few
    // errors.
    a.set(|o| o.status = 500);
    (0..38).for_each(|_| drop(get(proxy.web())));
    settle();
    a.reset_behaviour();
    (0..100).for_each(|_| drop(get(proxy.web())));
    settle();
    assert_eq!(proxy.admin.target("app", &a).answers.server_error, 19);
    assert_eq!(target_events(&proxy, &a).len(), 0);
}

/// The counters are read four times per second; that nothing follows shows only after waiting.
fn settle() {
    std::thread::sleep(Duration::from_millis(600));
}

#[test]
fn the_permitted_share_applies_only_while_no_target_works() {
    let good = Origin::start("good");
    let bad = ["b1", "b2", "b3"].map(Origin::start);
    bad.iter().for_each(|origin| origin.set(|o| o.status = 500));
    let proxy = start(
        Config::http()
            .target(&good)
            .targets(&bad)
            .pool("passive = { min_requests = 10, max_ejected_percent = 50 }"),
    );
    let load = load(&proxy);
    wait_until("three to be ejected", WAIT_TIMEOUT, || ejected(&proxy) == 3);
    assert_eq!(proxy.admin.target("app", &good).state, TargetState::Up);

    good.set(|o| o.status = 500);
    wait_until("one to return", WAIT_TIMEOUT, || ejected(&proxy) == 2);
    let began = Instant::now();
    while began.elapsed() < ms(800) {
        assert_eq!(ejected(&proxy), 2, "half of four");
    }
    drop(load);
}

#[test]
fn last_target_is_never_ejected() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    a.set(|o| o.status = 500);
    b.set(|o| o.status = 500);
    let proxy = start(
        Config::http()
            .target(&a)
            .target(&b)
            .pool("passive = { min_requests = 10, max_ejected_percent = 100 }"),
    );
    let load = load(&proxy);
    wait_until("one to be ejected", WAIT_TIMEOUT, || ejected(&proxy) == 1);
    let began = Instant::now();
    while began.elapsed() < ms(800) {
        assert_eq!(ejected(&proxy), 1, "one has to serve");
    }
    let client = load.stop();
    reconcile(&client, &[a.journal(), b.journal()]); // Every response came from an origin.
    assert_eq!(client.responses_from("a") + client.responses_from("b"), client.records.len());
}
