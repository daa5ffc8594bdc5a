//! Judges a pool of a TCP listener that has no probes by the connections of its clients. No I/O.
//!
//! The pool is lost once none of its targets can be reached. A refused connection does not count,
//! since it shows that the server is stopped for all machines. A backup has no clients, so it
//! forgets the loss after the active machine has done better for a while.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_state::{Target, TargetStatus};
use evenkeel_types::Reason;

use crate::election::Rank;

/// One lost connection may be chance.
const MIN_FAILURES: u64 = 2;
/// By this time, the active machine's clients would have shown a fault that all machines have.
const FORGET_DELAY: Duration = Duration::from_secs(30);

/// What the latest connections to the targets of a pool show.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClientSample {
    /// The sum of the targets' consecutive failures.
    failures: u64,
    are_all_unreachable: bool,
    is_any_reachable: bool,
}

impl ClientSample {
    pub(super) fn of(targets: &[Arc<Target>]) -> Self {
        let streaks = targets.iter().map(|target| u64::from(target.live.failures_in_a_row()));
        let is_reachable = |target: &Arc<Target>| reach(target) == Some(true);
        let is_unreachable = |target: &Arc<Target>| reach(target) == Some(false);

        Self {
            failures: streaks.sum(),
            are_all_unreachable: targets.iter().all(is_unreachable),
            is_any_reachable: targets.iter().any(is_reachable),
        }
    }
}

/// The judgement of one pool.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ClientHistory {
    state: PoolState,
    failures: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum PoolState {
    #[default]
    Reachable,
    Lost {
        /// Since when the active machine has served more.
        outranked_since: Option<Duration>,
    },
    /// The loss is forgotten, but no connection has succeeded since.
    Unproven,
}

impl ClientHistory {
    pub(super) fn is_lost(self) -> bool {
        matches!(self.state, PoolState::Lost { .. })
    }

    pub(super) fn is_unproven(self) -> bool {
        self.state == PoolState::Unproven
    }

    pub(super) fn handle_sample(&mut self, sample: ClientSample, rank: Rank, now: Duration) {
        let has_new_failures = sample.failures > self.failures && sample.failures >= MIN_FAILURES;
        self.failures = sample.failures;

        if sample.is_any_reachable {
            self.state = PoolState::Reachable;
        } else if sample.are_all_unreachable && has_new_failures {
            self.state = PoolState::Lost { outranked_since: None };
        }

        let PoolState::Lost { outranked_since } = &mut self.state else { return };
        if rank != Rank::Outranked {
            *outranked_since = None;
        } else if now >= *outranked_since.get_or_insert(now) + FORGET_DELAY {
            self.state = PoolState::Unproven;
        }
    }
}

/// Whether the latest connection has reached the target's machine; `None` if there was none.
fn reach(target: &Target) -> Option<bool> {
    let has_failed = target.live.failures_in_a_row() > 0;
    match target.status() {
        TargetStatus::Unresolved => return Some(false),
        TargetStatus::Unknown if !has_failed => return None,
        TargetStatus::Available | TargetStatus::Failing(_) if !has_failed => return Some(true),
        _ => {}
    }

    let is_unreachable = matches!(
        target.live.last_failure()?,
        Reason::ConnectTimeout | Reason::Unreachable | Reason::ConnectForbidden
    );
    Some(!is_unreachable)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn failed(failures: u64) -> ClientSample {
        ClientSample { failures, are_all_unreachable: true, is_any_reachable: false }
    }

    fn lost() -> ClientHistory {
        let mut history = ClientHistory::default();
        history.handle_sample(failed(1), Rank::Neutral, Duration::ZERO);
        assert!(!history.is_lost());

        history.handle_sample(failed(2), Rank::Neutral, Duration::ZERO);
        assert!(history.is_lost());
        history
    }

    #[test]
    fn a_loss_that_all_machines_share_lasts_until_a_connection_succeeds() {
        let mut history = lost();
        let idle = ClientSample { are_all_unreachable: false, ..failed(0) };
        history.handle_sample(idle, Rank::Neutral, SECOND * 3600);
        assert!(history.is_lost());

        let served = ClientSample { is_any_reachable: true, ..idle };
        history.handle_sample(served, Rank::Neutral, SECOND * 3601);
        assert!(!history.is_lost() && !history.is_unproven());
    }

    #[test]
    fn a_backup_forgets_a_loss_that_the_active_machine_does_not_have() {
        let mut history = lost();
        for second in 0..30 {
            history.handle_sample(failed(2), Rank::Outranked, SECOND * second);
            assert!(history.is_lost());
        }

        history.handle_sample(failed(2), Rank::Outranked, SECOND * 30);
        history.handle_sample(failed(2), Rank::Neutral, SECOND * 31);
        assert!(history.is_unproven());

        history.handle_sample(failed(3), Rank::Neutral, SECOND * 32);
        assert!(history.is_lost());
    }
}
