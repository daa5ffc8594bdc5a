//! Chooses the traffic that a trial is compared with.

use std::time::Duration;

use evenkeel_outcomes::Period;

/// The baseline is the traffic of this time before the change.
pub(crate) const BASELINE_TIME: Duration = Duration::from_secs(60);
/// The history merges old seconds, so a withdrawn change shows in it for longer than the baseline.
pub(crate) const WITHDRAWAL_MEMORY: Duration = Duration::from_secs(90);
/// At one request per second, a shorter baseline may have none.
const MIN_BASELINE_TIME: Duration = Duration::from_secs(10);

/// How long a node that has served for `age` must still measure before a trial of this length.
pub(crate) fn measuring_time(age: Duration, trial: Duration) -> Duration {
    trial.min(MIN_BASELINE_TIME).saturating_sub(age)
}

/// The traffic before and after a withdrawn change, whose own errors must not become the standard.
pub(crate) fn around_withdrawal(before: &Period, mut after: Period) -> Period {
    if after.length < BASELINE_TIME {
        after.length += before.length;
        for (scope, outcomes) in &before.scopes {
            after.add(scope, outcomes);
        }
    }
    after
}
