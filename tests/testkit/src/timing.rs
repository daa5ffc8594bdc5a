//! Retries tests that a stalled machine has invalidated. Some steps must succeed under a short
//! timeout, such as sending the first byte of a head that is then left incomplete. If the machine
//! stalls there, the proxy correctly times out, and the test has shown nothing.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::{Duration, Instant};

/// A bug in the proxy can make a step late, too, so the last failure always counts.
const MAX_RETRIES: usize = 3;

thread_local! {
    static WAS_LATE: Cell<bool> = const { Cell::new(false) };
}

/// Runs a scenario. If it fails and one of its steps in a [`TimedStep`] was late by the test's own
/// clock, it is run again, three times at most. Only steps on the calling thread are tracked.
pub fn retry_if_late(scenario: impl Fn()) {
    crate::admit_test();
    for _ in 0..MAX_RETRIES {
        WAS_LATE.set(false);
        match catch_unwind(AssertUnwindSafe(&scenario)) {
            Ok(()) => return,
            Err(_) if WAS_LATE.get() => println!("the test itself was late, and begins again"),
            Err(failure) => resume_unwind(failure),
        }
    }
    scenario();
}

/// Runs a step that must beat this timeout. The step is late after half of it, since a timeout may
/// span two steps.
pub fn before<T>(timeout: Duration, step: impl FnOnce() -> T) -> T {
    let _hurry = TimedStep::within(timeout / 2);
    step()
}

/// A guard that marks a step as late unless it is dropped in time, whether the step succeeded or
/// panicked.
#[derive(Debug)]
#[must_use = "the step ends when this is dropped"]
pub struct TimedStep(Instant);

impl TimedStep {
    /// Begins a step that has this much time.
    pub fn within(time: Duration) -> Self {
        Self(Instant::now() + time)
    }
}

impl Drop for TimedStep {
    fn drop(&mut self) {
        if Instant::now() >= self.0 {
            WAS_LATE.set(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_late_scenarios_are_retried_up_to_the_limit() {
        for (timeout, expected) in
            [(Duration::from_secs(3_600), 1), (Duration::ZERO, MAX_RETRIES + 1)]
        {
            let runs = Cell::new(0);
            let scenario =
                || before(timeout, || assert_eq!(runs.replace(runs.get() + 1), usize::MAX));
            assert!(catch_unwind(AssertUnwindSafe(|| retry_if_late(scenario))).is_err());
            assert_eq!(runs.get(), expected);
        }
    }
}
