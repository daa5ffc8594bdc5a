//! One test for each transition in the diagram, then properties over random histories.

use proptest::prelude::*;

use super::*;
use crate::policy::tests::{BREAKER, PASSIVE};
use crate::policy::{PassivePolicy, ProbePolicy};

const PROBE: ProbePolicy = ProbePolicy { rise: 2, fall: 3 };
const BOTH: HealthPolicy =
    HealthPolicy { probe: Some(PROBE), passive: Some(PASSIVE), breaker: None };
const REFUSED: Outcome = Outcome::ProbeFailed(Reason::ProbeRefused);
const DOWN: HealthState = HealthState::Down { reason: Reason::ProbeRefused };
const HALF_FAIL: Outcome = Outcome::Responses { requests: 20, failures_5xx: 10 };

impl<K: Copy + Ord> PoolHealth<K> {
    /// How many ejections are remembered, including the current one; 0 for an unknown target.
    fn ejections(&self, key: K) -> u32 {
        self.targets.get(&key).map_or(0, |target| target.repetitions())
    }
}

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn ejected(reason: Reason, until: u64) -> HealthState {
    HealthState::Ejected { reason, until: at(until) }
}

#[test]
fn few_consecutive_errors_eject_only_while_another_target_succeeds() {
    let passive = Some(PassivePolicy { consecutive_5xx: 3, ..PASSIVE });
    for (own, other, is_ejected) in [
        ([1, 1, 1, 1], [0, 0, 0, 0], true),
        ([1, 1, 0, 1], [0, 0, 0, 0], false),
        ([0, 1, 1, 1], [0, 1, 1, 1], false),
    ] {
        let mut health = pool(HealthPolicy { passive, ..BOTH }, 2);
        for step in 0..4 {
            let now = at(20 * step as u64);
            health.handle(0, Outcome::Responses { requests: 1, failures_5xx: own[step] }, now);
            health.handle(0, Outcome::AtFault, now);
            health.handle(1, Outcome::Responses { requests: 1, failures_5xx: other[step] }, now);
        }
        assert_eq!(health.state(0) == Some(ejected(Reason::ErrorShare, 70)), is_ejected);
        assert_eq!(health.available(), 2 - usize::from(is_ejected), "{own:?}");
    }
}

#[test]
fn penalties_continue_on_another_timeline() {
    let with_breaker = HealthPolicy { breaker: Some(BREAKER), ..BOTH };
    let penalty =
        |left| Penalty { reason: Some(Reason::ErrorShare), remaining: at(left), repetitions: 3 };
    let none = Penalty::default();
    let reason = Reason::ErrorShare;
    for (policy, penalties, state) in [
        (BOTH, [penalty(7), none], ejected(reason, 107)),
        (with_breaker, [none, penalty(7)], HealthState::Open { reason, until: at(107) }),
        (with_breaker, [none, penalty(0)], HealthState::HalfOpen { reason }),
    ] {
        let mut health = pool(policy, 4);
        assert_eq!(health.resume(0, penalties, at(100)).map(|change| change.to), Some(state));
        assert_eq!(health.penalties(0, at(100)), penalties);
        assert_eq!(health.available(), 3);
    }
    let mut without = pool(HealthPolicy { passive: None, ..BOTH }, 4);
    assert_eq!(without.resume(0, [penalty(7); 2], at(100)), None);
}

/// A pool with targets 0 to `targets` - 1, all up at time 0.
fn pool(policy: HealthPolicy, targets: u32) -> PoolHealth<u32> {
    let mut health = PoolHealth::new(policy);
    for key in 0..targets {
        health.insert(key, at(0));
        health.handle(key, Outcome::ProbeOk, at(0));
    }
    health
}

fn step(key: u32, from: HealthState, to: HealthState, reason: Reason) -> Transition<u32> {
    Transition { key, from, to, reason }
}

/// The target should be ejected, but the pool cannot do without it.
fn marked_failing(key: u32, reason: Reason) -> Option<Transition<u32>> {
    Some(step(key, HealthState::Up, HealthState::Failing { reason }, reason))
}

fn take_down(health: &mut PoolHealth<u32>, key: u32, now: u64) -> Option<Transition<u32>> {
    (0..3).filter_map(|_| health.handle(key, REFUSED, at(now))).last()
}

#[test]
fn unknown_goes_up_after_one_success() {
    let mut health = PoolHealth::new(BOTH);
    health.insert(7, at(0));
    assert_eq!(health.state(7), Some(HealthState::Unknown));
    let up = step(7, HealthState::Unknown, HealthState::Up, Reason::ProbeSucceeded);
    assert_eq!(health.handle(7, Outcome::ProbeOk, at(1)), Some(up));
    assert_eq!(health.handle(7, Outcome::ProbeOk, at(2)), None);
}

#[test]
fn unknown_goes_down_by_one_failure_and_up_by_fall_and_both_rise_again() {
    let mut health = pool(BOTH, 1);
    health.insert(1, at(0));
    for (key, was, before) in [(0, HealthState::Up, 2), (1, HealthState::Unknown, 0)] {
        for _ in 0..before {
            assert_eq!(health.handle(key, REFUSED, at(1)), None);
        }
        assert_eq!(
            health.handle(key, REFUSED, at(3)),
            Some(step(key, was, DOWN, Reason::ProbeRefused))
        );
        assert_eq!(health.handle(key, Outcome::ProbeOk, at(4)), None);
        let up = step(key, DOWN, HealthState::Up, Reason::ProbeSucceeded);
        assert_eq!(health.handle(key, Outcome::ProbeOk, at(5)), Some(up));
    }
}

#[test]
fn a_pool_without_probes_is_up_and_ignores_late_results() {
    let mut health = PoolHealth::new(HealthPolicy::default());
    health.insert(0, at(0));
    assert_eq!(health.state(0), Some(HealthState::Up));
    assert_eq!(take_down(&mut health, 0, 1), None);
    assert_eq!(health.handle(0, Outcome::ConnectErrors(99), at(1)), None);
    assert_eq!(health.handle(0, HALF_FAIL, at(1)), None);
    assert_eq!(health.next_deadline(), None);
}

#[test]
fn connect_errors_eject_until_timeout() {
    let mut health = pool(BOTH, 2);
    assert_eq!(health.handle(0, Outcome::ConnectErrors(2), at(1)), None);
    let out = ejected(Reason::ConnectErrors, 31);
    let gone = step(0, HealthState::Up, out, Reason::ConnectErrors);
    assert_eq!(health.handle(0, Outcome::ConnectErrors(3), at(1)), Some(gone));
    assert_eq!((health.available(), health.ejections(0)), (1, 1));
    assert_eq!(health.next_deadline(), Some(at(31)));
    assert_eq!(health.poll(Duration::from_millis(30_999)), []);
    assert_eq!(health.poll(at(31)), [step(0, out, HealthState::Up, Reason::EjectionOver)]);
    assert_eq!(health.next_deadline(), Some(at(331)), "then one repetition is forgotten");
    assert_eq!(health.poll(at(331)), []);
    assert_eq!((health.next_deadline(), health.ejections(0)), (None, 0));
}

#[test]
fn a_share_of_errors_ejects_and_probes_do_not_end_it() {
    let mut health = pool(BOTH, 2);
    let out = ejected(Reason::ErrorShare, 31);
    assert_eq!(
        health.handle(0, HALF_FAIL, at(1)),
        Some(step(0, HealthState::Up, out, Reason::ErrorShare))
    );
    for t in 2..30 {
        assert_eq!(health.handle(0, Outcome::ProbeOk, at(t)), None);
    }
    assert_eq!(health.poll(at(31)), [step(0, out, HealthState::Up, Reason::EjectionOver)]);
}

#[test]
fn probes_end_an_ejection_for_connect_errors() {
    let mut health = pool(BOTH, 2);
    health.handle(0, Outcome::ConnectErrors(3), at(1));
    assert_eq!(health.handle(0, Outcome::ProbeOk, at(2)), None);
    let back = step(0, ejected(Reason::ConnectErrors, 31), HealthState::Up, Reason::ProbeSucceeded);
    assert_eq!(health.handle(0, Outcome::ProbeOk, at(3)), Some(back));
    assert_eq!(health.handle(0, Outcome::ConnectErrors(4), at(4)), None, "the streak is paid for");
    assert_eq!(health.next_deadline(), Some(at(303)), "calm counts from the early end");
}

#[test]
fn an_unknown_target_can_be_ejected_and_comes_back_unknown() {
    let mut health = PoolHealth::new(BOTH);
    (0..2).for_each(|key| health.insert(key, at(0)));
    let out = ejected(Reason::ConnectErrors, 30);
    let gone = step(0, HealthState::Unknown, out, Reason::ConnectErrors);
    assert_eq!(health.handle(0, Outcome::ConnectErrors(3), at(0)), Some(gone));
    assert_eq!(health.poll(at(30)), [step(0, out, HealthState::Unknown, Reason::EjectionOver)]);
}

#[test]
fn down_hides_an_ejection() {
    let mut health = pool(BOTH, 3);
    health.handle(0, HALF_FAIL, at(0));
    let out = ejected(Reason::ErrorShare, 30);
    assert_eq!(take_down(&mut health, 0, 1), Some(step(0, out, DOWN, Reason::ProbeRefused)));
    health.handle(0, Outcome::ProbeOk, at(2));
    let shows = step(0, DOWN, out, Reason::ProbeSucceeded);
    assert_eq!(health.handle(0, Outcome::ProbeOk, at(3)), Some(shows));
    take_down(&mut health, 0, 4);
    assert_eq!(health.poll(at(30)), [], "the ejection ends unseen");
    assert_eq!(health.state(0), Some(DOWN));
    health.handle(0, Outcome::ProbeOk, at(31));
    let up = step(0, DOWN, HealthState::Up, Reason::ProbeSucceeded);
    assert_eq!(health.handle(0, Outcome::ProbeOk, at(32)), Some(up));
}

#[test]
fn the_last_target_is_kept_but_counts_as_failing_until_it_has_worked_for_a_window() {
    let mut health = pool(BOTH, 1);
    let failing = HealthState::Failing { reason: Reason::ConnectErrors };
    assert_eq!(health.handle(0, Outcome::ConnectErrors(2), at(1)), None);
    let begun = step(0, HealthState::Up, failing, Reason::ConnectErrors);
    assert_eq!(health.handle(0, Outcome::ConnectErrors(3), at(1)), Some(begun));
    assert_eq!(health.available(), 1, "it stays in use");
    // One success followed by more failures causes no transition.
    assert_eq!(health.handle(0, Outcome::ConnectErrors(0), at(2)), None);
    assert_eq!(health.handle(0, Outcome::ConnectErrors(3), at(5)), None);
    assert_eq!(health.handle(0, Outcome::ConnectErrors(0), at(14)), None);
    let over = step(0, failing, HealthState::Up, Reason::Recovered);
    assert_eq!(health.handle(0, Outcome::ConnectErrors(0), at(15)), Some(over));
}

#[test]
fn a_failing_target_is_ejected_once_another_one_is_back() {
    let mut health = pool(BOTH, 2);
    take_down(&mut health, 1, 1);
    health.handle(0, Outcome::ConnectErrors(3), at(2));
    let failing = HealthState::Failing { reason: Reason::ConnectErrors };
    assert_eq!(health.state(0), Some(failing));
    health.handle(1, Outcome::ProbeOk, at(3));
    health.handle(1, Outcome::ProbeOk, at(3));
    let gone = step(0, failing, ejected(Reason::ConnectErrors, 34), Reason::ConnectErrors);
    assert_eq!(health.handle(0, Outcome::ConnectErrors(4), at(4)), Some(gone));
}

#[test]
fn a_target_that_is_down_is_not_ejected_and_rises_with_a_clean_record() {
    let mut health = pool(BOTH, 3);
    take_down(&mut health, 0, 1);
    assert_eq!(health.handle(0, HALF_FAIL, at(2)), None);
    assert_eq!(health.handle(0, Outcome::ConnectErrors(50), at(2)), None);
    health.handle(0, Outcome::ProbeOk, at(3));
    health.handle(0, Outcome::ProbeOk, at(3));
    assert_eq!(health.handle(0, Outcome::Responses { requests: 1, failures_5xx: 1 }, at(3)), None);
    assert_eq!(health.state(0), Some(HealthState::Up));
}

#[test]
fn overdue_ejection_ends_before_outcome_is_evaluated() {
    let mut health = pool(BOTH, 2);
    health.handle(0, HALF_FAIL, at(0));
    let again = step(
        0,
        ejected(Reason::ErrorShare, 30),
        ejected(Reason::ErrorShare, 91),
        Reason::ErrorShare,
    );
    assert_eq!(health.handle(0, HALF_FAIL, at(31)), Some(again));
    assert_eq!(health.poll(at(90)), []);
    assert_eq!(health.poll(at(91)).len(), 1);
}

#[test]
fn the_last_available_target_is_never_ejected() {
    let all = HealthPolicy {
        passive: Some(PassivePolicy { max_ejected_percent: 100, ..PASSIVE }),
        ..BOTH
    };
    let mut health = pool(all, 3);
    assert!(health.handle(0, HALF_FAIL, at(0)).is_some());
    assert!(health.handle(1, HALF_FAIL, at(0)).is_some());
    assert_eq!(health.handle(2, HALF_FAIL, at(0)), marked_failing(2, Reason::ErrorShare));
    let mut alone = pool(all, 1);
    assert_eq!(
        alone.handle(0, Outcome::ConnectErrors(1000), at(0)),
        marked_failing(0, Reason::ConnectErrors)
    );
    let mut others_down = pool(all, 3);
    take_down(&mut others_down, 1, 0);
    take_down(&mut others_down, 2, 0);
    assert_eq!(others_down.handle(0, HALF_FAIL, at(0)), marked_failing(0, Reason::ErrorShare));
}

#[test]
fn the_ejected_share_is_bounded_only_while_no_target_works() {
    let mut health = pool(HealthPolicy { probe: None, ..BOTH }, 5);
    (0..4).for_each(|key| assert!(health.handle(key, HALF_FAIL, at(0)).is_some()));
    assert_eq!((health.available(), health.next_deadline()), (1, Some(at(30))));

    assert_eq!(health.handle(4, HALF_FAIL, at(1)), marked_failing(4, Reason::ErrorShare));
    assert_eq!(health.next_deadline(), Some(at(1)));
    let returned: Vec<_> = health.poll(at(1)).into_iter().map(|change| change.to).collect();
    assert_eq!(returned, [HealthState::Failing { reason: Reason::ErrorShare }; 2]);
    assert_eq!(health.handle(0, HALF_FAIL, at(2)), None);

    health.poll(at(30));
    let gone = health.handle(4, HALF_FAIL, at(30)).unwrap();
    assert_eq!(gone.to, ejected(Reason::ErrorShare, 60), "others may work again");
}

#[test]
fn hidden_ejection_counts_towards_the_limit() {
    let mut health = pool(BOTH, 4);
    health.handle(0, HALF_FAIL, at(0));
    health.handle(1, HALF_FAIL, at(0));
    take_down(&mut health, 0, 0);
    health.handle(3, Outcome::Responses { requests: 1, failures_5xx: 1 }, at(0));
    assert_eq!(health.handle(2, HALF_FAIL, at(0)), marked_failing(2, Reason::ErrorShare));
}

#[test]
fn ejected_targets_return_when_the_rest_go_down() {
    let mut health = pool(BOTH, 4);
    health.handle(0, HALF_FAIL, at(0));
    health.handle(1, HALF_FAIL, at(0));
    take_down(&mut health, 2, 1);
    assert_eq!(health.next_deadline(), Some(at(30)));
    take_down(&mut health, 3, 2);
    assert_eq!(health.next_deadline(), Some(at(2)));
    let out = ejected(Reason::ErrorShare, 30);
    let back = |key| step(key, out, HealthState::Up, Reason::NoTarget);
    assert_eq!(health.poll(at(2)), [back(0), back(1)]);
    assert_eq!(health.available(), 2);
}

#[test]
fn ejected_targets_return_when_the_rest_are_removed() {
    let mut health = pool(BOTH, 2);
    health.handle(0, HALF_FAIL, at(0));
    assert!(health.remove(1) && !health.remove(1));
    assert_eq!(health.next_deadline(), Some(at(0)));
    assert_eq!(health.poll(at(1)).len(), 1);
    assert_eq!(health.state(0), Some(HealthState::Up));
}

#[test]
fn a_removed_target_leaves_nothing_behind() {
    let mut health = pool(BOTH, 2);
    health.handle(0, HALF_FAIL, at(0));
    health.remove(0);
    assert_eq!((health.state(0), health.ejections(0), health.next_deadline()), (None, 0, None));
    assert_eq!(health.handle(0, Outcome::ProbeOk, at(1)), None);
    health.insert(0, at(2));
    assert_eq!(health.state(0), Some(HealthState::Unknown));
    assert_eq!(health.len(), 2);
}

#[test]
fn reinserting_keeps_state() {
    let mut health = pool(BOTH, 1);
    health.insert(0, at(5));
    assert_eq!((health.state(0), health.len()), (Some(HealthState::Up), 1));
}

#[test]
fn breaker_opens_for_the_last_target_then_half_opens_and_closes() {
    let breaking = HealthPolicy { breaker: Some(BREAKER), ..BOTH };
    let mut health = pool(breaking, 1);
    let reason = Reason::ErrorShare;
    let open = HealthState::Open { reason, until: at(11) };
    let tried = HealthState::HalfOpen { reason };
    assert_eq!(health.handle(0, HALF_FAIL, at(1)), Some(step(0, HealthState::Up, open, reason)));
    assert_eq!((health.available(), health.next_deadline()), (0, Some(at(11))));
    assert_eq!(health.poll(at(11)), [step(0, open, tried, Reason::Trial)]);
    let trial = |succeeded| Outcome::Trial { succeeded };
    let mut last = None;
    for _ in 0..3 {
        assert_eq!(last, None);
        last = health.handle(0, trial(false), at(12));
    }
    let again = HealthState::Open { reason, until: at(32) };
    assert_eq!(last, Some(step(0, tried, again, Reason::TrialsFailed)));
    health.poll(at(32));
    let last = (0..3).filter_map(|_| health.handle(0, trial(true), at(33))).last();
    assert_eq!(last, Some(step(0, tried, HealthState::Up, Reason::TrialsServed)));
    assert_eq!(health.handle(0, trial(false), at(33)), None, "a late one decides nothing");
}

#[test]
fn a_target_that_is_far_slower_than_the_others_is_ejected() {
    let policy =
        HealthPolicy { passive: Some(PassivePolicy { slow_factor: 3, ..PASSIVE }), ..BOTH };
    for (slow_ms, is_ejected) in [(29, false), (31, true)] {
        let mut health = pool(policy, 4);
        let mut last = None;
        for key in 0..4 {
            let total_us = 10_000 * if key == 3 { slow_ms } else { 10 };
            last = health.handle(
                key,
                Outcome::Latencies { responses: 10, slow: 0, total_us },
                at(u64::from(key)),
            );
        }
        let out = ejected(Reason::SlowAnswers, 33);
        assert_eq!(
            last,
            is_ejected.then(|| step(3, HealthState::Up, out, Reason::SlowAnswers)),
            "{slow_ms} ms"
        );
    }
}

#[test]
fn breaker_is_hidden_by_down_state_and_dropped_with_its_policy() {
    let breaking = HealthPolicy { breaker: Some(BREAKER), ..BOTH };
    let mut health = pool(breaking, 2);
    health.handle(0, Outcome::Latencies { responses: 20, slow: 20, total_us: 0 }, at(1));
    let open = HealthState::Open { reason: Reason::SlowAnswers, until: at(11) };
    assert_eq!(health.state(0), Some(open));
    assert_eq!(take_down(&mut health, 0, 2), Some(step(0, open, DOWN, Reason::ProbeRefused)));
    assert_eq!(health.poll(at(11)), [], "nobody sees that it is half-open");
    health.handle(0, Outcome::ProbeOk, at(12));
    let tried = HealthState::HalfOpen { reason: Reason::SlowAnswers };
    assert_eq!(
        health.handle(0, Outcome::ProbeOk, at(12)),
        Some(step(0, DOWN, tried, Reason::ProbeSucceeded))
    );
    assert_eq!(
        health.set_policy(BOTH, at(13)),
        [step(0, tried, HealthState::Up, Reason::PolicyChanged)]
    );
}

#[test]
fn new_policy_keeps_probe_states_and_ejections() {
    let mut health = pool(BOTH, 4);
    take_down(&mut health, 0, 0);
    health.handle(1, HALF_FAIL, at(0));
    let other = HealthPolicy {
        probe: Some(ProbePolicy { rise: 1, fall: 1 }),
        passive: Some(PassivePolicy { window: at(3), eject_for: at(1), ..PASSIVE }),
        breaker: None,
    };
    assert_eq!(health.set_policy(other, at(1)), []);
    assert_eq!(health.state(0), Some(DOWN));
    assert_eq!(health.state(1), Some(ejected(Reason::ErrorShare, 30)));
    assert!(health.handle(0, Outcome::ProbeOk, at(2)).is_some(), "the new rise holds");
    assert!(health.handle(2, REFUSED, at(2)).is_some(), "the new fall holds");
    assert_eq!(health.poll(at(30)).len(), 1);
}

#[test]
fn a_window_of_another_length_starts_empty() {
    let mut health = pool(BOTH, 2);
    health.handle(0, Outcome::Responses { requests: 9, failures_5xx: 9 }, at(0));
    health.set_policy(BOTH, at(0));
    let wider = HealthPolicy { passive: Some(PassivePolicy { window: at(20), ..PASSIVE }), ..BOTH };
    health.set_policy(wider, at(0));
    assert_eq!(health.handle(0, Outcome::Responses { requests: 1, failures_5xx: 1 }, at(0)), None);
}

#[test]
fn state_of_disabled_checks_is_dropped() {
    let mut health = pool(BOTH, 4);
    take_down(&mut health, 0, 0);
    health.handle(1, HALF_FAIL, at(0));
    let probes_only = HealthPolicy { passive: None, ..BOTH };
    let out = ejected(Reason::ErrorShare, 30);
    let freed = step(1, out, HealthState::Up, Reason::PolicyChanged);
    assert_eq!(health.set_policy(probes_only, at(1)), [freed]);
    assert_eq!((health.next_deadline(), health.ejections(1)), (None, 0));
    let freed = step(0, DOWN, HealthState::Up, Reason::PolicyChanged);
    assert_eq!(health.set_policy(HealthPolicy::default(), at(2)), [freed]);
    let transitions = health.set_policy(BOTH, at(3));
    assert_eq!(transitions.len(), 4);
    assert!(
        transitions
            .iter()
            .all(|t| t.to == HealthState::Unknown && t.reason == Reason::PolicyChanged)
    );
}

#[test]
fn new_policy_first_ends_expired_ejections() {
    let mut health = pool(BOTH, 2);
    health.handle(0, HALF_FAIL, at(0));
    let over = step(0, ejected(Reason::ErrorShare, 30), HealthState::Up, Reason::EjectionOver);
    assert_eq!(health.set_policy(BOTH, at(40)), [over]);
}

#[test]
fn time_going_backwards_is_clamped() {
    let mut health = pool(BOTH, 2);
    health.poll(at(100));
    health.handle(0, HALF_FAIL, at(1));
    assert_eq!(health.state(0), Some(ejected(Reason::ErrorShare, 130)));
}

#[test]
fn max_time_does_not_overflow() {
    let mut health = pool(BOTH, 2);
    health.handle(0, HALF_FAIL, Duration::MAX);
    assert_eq!(health.next_deadline(), Some(Duration::MAX));
    assert_eq!(health.poll(Duration::MAX).len(), 1);
    assert_eq!(health.next_deadline(), None);
}

#[derive(Debug, Clone)]
enum Action {
    Insert(u32),
    Remove(u32),
    Handle(u32, Outcome),
    Poll,
    PollAtDeadline,
    SetPolicy(HealthPolicy),
}

fn policies() -> impl Strategy<Value = HealthPolicy> {
    let probe =
        prop::option::of((0u16..4, 0u16..4).prop_map(|(rise, fall)| ProbePolicy { rise, fall }));
    let seconds = |range: std::ops::Range<u64>| range.prop_map(Duration::from_secs);
    let passive =
        (0u16..5, 0u8..=101, 0u32..20, seconds(0..20), seconds(0..40), seconds(0..200), 0u8..=101);
    let passive = passive.prop_map(
        |(connect_errors, percent, min_requests, window, eject_for, max, share)| {
            PassivePolicy {
                connect_errors,
                // Half of them.
                ejects_for_errors: min_requests % 2 == 0,
                http_5xx_percent: percent,
                consecutive_5xx: 0,
                slow_factor: 0,
                min_requests,
                window,
                eject_for,
                max_eject_for: max,
                max_ejected_percent: share,
            }
        },
    );
    (probe, prop::option::weighted(0.9, passive)).prop_map(|(probe, passive)| HealthPolicy {
        probe,
        passive,
        breaker: None,
    })
}

fn actions() -> impl Strategy<Value = Action> {
    let key = 0u32..7;
    let outcome = prop_oneof![
        3 => Just(Outcome::ProbeOk),
        3 => Just(Outcome::ProbeFailed(Reason::ProbeTimeout)),
        3 => (0u32..9).prop_map(Outcome::ConnectErrors),
        3 => (0u64..40, 0u64..40).prop_map(|(requests, failures_5xx)| Outcome::Responses { requests, failures_5xx }),
        1 => any::<(u32, u64, u64)>().prop_map(|(streak, requests, failures_5xx)| match streak % 2 {
            0 => Outcome::ConnectErrors(streak),
            _ => Outcome::Responses { requests, failures_5xx },
        }),
    ];
    prop_oneof![
        3 => key.clone().prop_map(Action::Insert),
        1 => key.clone().prop_map(Action::Remove),
        20 => (key, outcome).prop_map(|(key, outcome)| Action::Handle(key, outcome)),
        2 => Just(Action::Poll),
        3 => Just(Action::PollAtDeadline),
        1 => policies().prop_map(Action::SetPolicy),
    ]
}

/// Checks the incrementally updated counts and deadlines against a full recount.
fn check_counts(health: &PoolHealth<u32>) {
    let mut count = PoolCounts::default();
    let mut deadlines = BTreeSet::new();
    for (&key, target) in &health.targets {
        count.add(target, &health.policy);
        deadlines.extend(target.deadline(&health.policy).map(|at| (at, key)));
    }
    assert_eq!(count, health.count);
    assert_eq!(deadlines, health.deadlines);
}

fn check_step(
    before: &PoolHealth<u32>,
    health: &PoolHealth<u32>,
    transitions: &[Transition<u32>],
    now: Duration,
) {
    for transition in transitions {
        assert_ne!(transition.from, transition.to);
        assert_eq!(before.state(transition.key), Some(transition.from));
        assert_eq!(health.state(transition.key), Some(transition.to));
        let HealthState::Ejected { until, .. } = transition.to else { continue };
        if transition.from.is_available() {
            let passive = health.policy.passive.unwrap();
            assert!(until >= now && until <= now + passive.max_eject_for);
            assert!(
                health.count.working > 0
                    || health.count.ejected <= passive.max_ejected(health.len()),
                "the share is capped while no target works"
            );
            assert!(health.available() >= 1, "the last one stays");
        }
    }
    let reported: BTreeSet<u32> = transitions.iter().map(|t| t.key).collect();
    assert_eq!(reported.len(), transitions.len(), "one transition for each target");
    for (key, state) in health.states().filter(|(key, _)| !reported.contains(key)) {
        assert!(before.state(key).is_none_or(|old| old == state), "{key} changed silently");
    }
}

/// Polls at each deadline until there are none. Every poll must change something.
fn poll_until_idle(health: &mut PoolHealth<u32>) {
    let mut last = None;
    for _ in 0..10_000 {
        let Some(deadline) = health.next_deadline() else { return };
        let now = deadline.max(health.latest);
        let before = health.clone();
        let transitions = health.poll(now);
        check_step(&before, health, &transitions, now);
        let forgot = health.targets.keys().any(|&k| health.ejections(k) < before.ejections(k));
        assert!(
            !transitions.is_empty() || forgot || before.count != health.count,
            "no progress at {now:?}"
        );
        assert!(last <= health.next_deadline() || health.next_deadline().is_none());
        last = health.next_deadline();
    }
    panic!("deadlines never end");
}

proptest! {
    #[test]
    fn every_history_keeps_the_invariants(
        policy in policies(),
        history in prop::collection::vec((actions(), 0u64..4_000), 1..150),
    ) {
        let mut health = PoolHealth::new(policy);
        let mut now = Duration::ZERO;
        for (act, pause_ms) in history {
            now += Duration::from_millis(pause_ms);
            let before = health.clone();
            let transitions = match act {
                Action::Insert(key) => { health.insert(key, now); vec![] }
                Action::Remove(key) => { health.remove(key); vec![] }
                Action::Handle(key, outcome) => health.handle(key, outcome, now).into_iter().collect(),
                Action::Poll => health.poll(now),
                Action::PollAtDeadline => {
                    now = now.max(health.next_deadline().unwrap_or(now));
                    health.poll(now)
                }
                Action::SetPolicy(policy) => health.set_policy(policy, now),
            };
            check_counts(&health);
            check_step(&before, &health, &transitions, now);
            let mut polled = health.clone();
            polled.poll(now);
            let stands = polled.states().any(|(_, state)| !matches!(state, HealthState::Down { .. }));
            prop_assert!(!stands || polled.available() > 0, "ejections emptied the pool");
        }
        poll_until_idle(&mut health);
        prop_assert_eq!(health.count.ejected, 0);
        prop_assert!(health.targets.keys().all(|&key| health.ejections(key) == 0));
    }

    #[test]
    fn repeated_ejections_never_get_shorter(policy in policies(), rounds in 1usize..12) {
        let Some(passive) = policy.passive else { return Ok(()) };
        let passive =
            PassivePolicy { connect_errors: 1, ejects_for_errors: true, max_ejected_percent: 100, ..passive };
        let mut health = pool(HealthPolicy { passive: Some(passive), ..HealthPolicy::default() }, 2);
        let mut now = Duration::ZERO;
        let mut last = Duration::ZERO;
        for _ in 0..rounds {
            health.handle(0, Outcome::ConnectErrors(1), now);
            let Some(HealthState::Ejected { until, .. }) = health.state(0) else { panic!("not ejected") };
            // An ejection of length zero is forgotten at once, so there is nothing to double.
            prop_assert!(until - now >= last.min(passive.max_eject_for));
            prop_assert!(until - now == passive.max_eject_for || until - now >= last * 2);
            last = until - now;
            now = until;
            health.poll(now);
        }
    }
}
