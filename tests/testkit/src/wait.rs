//! Time in tests: waiting for what must happen, without assumptions about a machine's speed.

use std::thread;
use std::time::{Duration, Instant};

/// The timeout for anything that must happen; only failing tests take this long. It is no longer
/// than a listener's shortest default timeout (10 s for a head), so that such a timeout cannot be
/// mistaken for the behaviour under test.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a busy machine may delay a thread that has something to do.
const MAX_SCHEDULING_DELAY: Duration = Duration::from_secs(5);
/// How far a coarse clock may be ahead.
const CLOCK_TICK: Duration = Duration::from_millis(5);

/// Waits until the condition holds; panics with `what` after `timeout`. For states without an event
/// to wait for.
#[track_caller]
pub fn wait_until(what: &str, timeout: Duration, condition: impl Fn() -> bool) {
    poll(what, timeout, &condition);
}

#[track_caller]
fn poll(what: &str, timeout: Duration, condition: &dyn Fn() -> bool) {
    let begun = Instant::now();
    while !condition() {
        let waited = begun.elapsed();
        assert!(waited < timeout, "waited {timeout:?} in vain for {what}");
        thread::sleep(poll_interval(waited));
    }
}

/// Most conditions ask the process under test, which costs milliseconds of CPU time. A long wait
/// therefore polls less often.
fn poll_interval(waited: Duration) -> Duration {
    let shortest = waited.clamp(Duration::from_millis(1), Duration::from_millis(8));
    (waited / 10).clamp(shortest, Duration::from_millis(100))
}

/// Panics unless what began at `begun` was just ended by a configured timeout: no sooner, and later
/// only by the time that a busy machine needs to notice. `begun` must be before the timeout
/// started.
#[track_caller]
pub fn assert_timed_out(begun: Instant, timeout: Duration) {
    let took = begun.elapsed();
    assert!(took + CLOCK_TICK >= timeout, "ended after {took:?}, before {timeout:?} were over");
    assert!(
        took < timeout + MAX_SCHEDULING_DELAY,
        "ended after {took:?}, long after {timeout:?} were over"
    );
}

/// How long something takes on an otherwise idle machine: the first quartile of the measured times.
/// A built-in pause shows in every one of them, but one caused by a busy machine does not.
pub fn first_quartile(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times.get(times.len() / 4).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_wait_polls_less_often() {
        let intervals = [0, 4, 50, 500, 60_000].map(Duration::from_millis).map(poll_interval);
        assert_eq!(intervals, [1, 4, 8, 50, 100].map(Duration::from_millis));
    }

    #[test]
    fn first_quartile_ignores_outliers_but_shows_constant_delays() {
        let ms = Duration::from_millis;
        assert_eq!(first_quartile(vec![ms(900), ms(1), ms(2), ms(700)]), ms(2));
        assert_eq!(first_quartile(vec![ms(41), ms(40), ms(300), ms(40)]), ms(40));
        assert_eq!(first_quartile(Vec::new()), Duration::ZERO);
    }

    #[test]
    fn assert_timed_out_rejects_early_and_late_timeouts() {
        let now = Instant::now();
        let ago = |seconds| now.checked_sub(Duration::from_secs(seconds)).unwrap();
        assert_timed_out(ago(2), Duration::from_secs(2));
        let panics = |begun: Instant, timeout| {
            std::panic::catch_unwind(|| assert_timed_out(begun, Duration::from_secs(timeout)))
                .is_err()
        };
        assert!(panics(ago(1), 2) && panics(ago(9), 2));
    }
}
