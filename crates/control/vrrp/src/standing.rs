//! How each tracked pool fares on one machine, and when a difference between two machines counts.
//! No I/O; `now` is the time since an arbitrary start.
//!
//! A difference counts once one machine has lost the pool, and the other has reached it without a
//! failure, for the pool's delay. If the pool has come back from a failure on either machine within
//! ten minutes, that takes ten delays, unless the second machine has reached it for all ten minutes.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_types::PoolName;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// How long a recovery suggests that a pool flaps.
const FLAP_MEMORY: Duration = Duration::from_secs(600);
/// Probes that fail at random practically never disagree for this many delays.
const DELAYS_AFTER_FLAP: u32 = 10;

/// The records of all pools that a machine tracks.
pub(crate) type PoolRecords = BTreeMap<PoolId, PoolRecord>;

/// A pool's name as machines exchange it: its XXH3 hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PoolId(pub(crate) u64);

impl PoolId {
    pub(crate) fn of(name: &PoolName) -> Self {
        Self(xxh3_64_with_seed(name.as_str().as_bytes(), 0))
    }

    /// Stands for having `min_available_percent` of the pool's targets.
    pub(crate) fn of_share(name: &PoolName) -> Self {
        Self(xxh3_64_with_seed(name.as_str().as_bytes(), 1))
    }
}

/// What the latest probes or tests of a pool show. The numbers are part of the wire format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum PoolState {
    /// The machine does not track the pool.
    Untracked = 0,
    #[default]
    Untested = 1,
    Reached = 2,
    /// The pool is between `Reached` and `Lost`, in either direction.
    Failing = 3,
    Lost = 4,
}

impl PoolState {
    pub(crate) const ALL: [Self; 5] =
        [Self::Untracked, Self::Untested, Self::Reached, Self::Failing, Self::Lost];

    pub(crate) fn is_failure(self) -> bool {
        matches!(self, Self::Failing | Self::Lost)
    }
}

/// How a pool fares on one machine at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Standing {
    pub(crate) state: PoolState,
    /// For how long the pool has had this state.
    pub(crate) age: Duration,
    /// The pool has come back from a failure within [`FLAP_MEMORY`].
    pub(crate) has_flapped: bool,
}

impl Standing {
    pub(crate) const UNTRACKED: Self =
        Self { state: PoolState::Untracked, age: Duration::ZERO, has_flapped: false };

    /// Whether this is a loss that a move to the machine with the standing `other` would mend.
    /// `min_delays` is the least number of delays for which the difference must have lasted.
    pub(crate) fn is_mended_by(self, other: Self, delay: Duration, min_delays: u32) -> bool {
        if self.state != PoolState::Lost || other.state != PoolState::Reached {
            return false;
        }

        let may_be_shared = (self.has_flapped || other.has_flapped) && other.age < FLAP_MEMORY;
        let delays = if may_be_shared { DELAYS_AFTER_FLAP } else { min_delays };
        self.age.min(other.age) >= delay * delays
    }
}

/// The recent past of one pool on this machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PoolRecord {
    /// The time within which all machines notice a change of the pool.
    pub(crate) delay: Duration,
    state: PoolState,
    since: Duration,
    recovered_at: Option<Duration>,
}

impl PoolRecord {
    pub(crate) fn state(&self) -> PoolState {
        self.state
    }

    pub(crate) fn observe(&mut self, state: PoolState, now: Duration) {
        if state == self.state {
            return;
        }

        if self.state.is_failure() && state != PoolState::Lost {
            self.recovered_at = Some(now);
        }
        self.state = state;
        self.since = now;
    }

    pub(crate) fn standing(&self, now: Duration) -> Standing {
        Standing {
            state: self.state,
            age: now.saturating_sub(self.since),
            has_flapped: self.recovered_at.is_some_and(|at| now < at + FLAP_MEMORY),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::PoolState::*;
    use super::*;

    /// The second in which the difference first counts, given the changes of each machine.
    fn counts_at(loser: &[(u64, PoolState)], other: &[(u64, PoolState)]) -> Option<u64> {
        let mut records = [PoolRecord::default(); 2];
        (0..2000).find(|second| {
            let now = Duration::from_secs(*second);
            for (record, changes) in records.iter_mut().zip([loser, other]) {
                for (_, state) in changes.iter().filter(|(at, _)| at == second) {
                    record.observe(*state, now);
                }
            }
            let [loser, other] = records.map(|record| record.standing(now));
            loser.is_mended_by(other, Duration::from_secs(3), 1)
        })
    }

    #[test]
    fn a_first_loss_counts_after_one_delay() {
        let loss = [(0, Reached), (96, Failing), (100, Lost)];
        assert_eq!(counts_at(&loss, &[(0, Reached)]), Some(103));
        assert_eq!(counts_at(&loss, &[(500, Reached)]), Some(503));
    }

    #[test]
    fn a_pool_that_the_other_machine_does_not_reach_never_counts() {
        for state in [Untracked, Untested, Failing, Lost] {
            assert_eq!(counts_at(&[(0, Lost)], &[(0, state)]), None, "{state:?}");
        }
    }

    #[test]
    fn a_loss_after_a_recovery_on_either_machine_counts_after_ten_delays() {
        let recovery = [(0, Reached), (10, Failing), (12, Reached)];
        let second_loss = [(0, Lost), (12, Reached), (100, Lost)];
        assert_eq!(counts_at(&[(0, Reached), (100, Lost)], &recovery), Some(130));
        assert_eq!(counts_at(&second_loss, &[(50, Reached)]), Some(130));
        assert_eq!(counts_at(&[(0, Reached), (700, Lost)], &recovery), Some(703));
    }

    #[test]
    fn a_pool_that_flaps_beside_a_steady_machine_counts_after_one_delay() {
        let flaps = [(0, Reached), (700, Lost), (702, Reached), (710, Lost)];
        assert_eq!(counts_at(&flaps, &[(0, Reached)]), Some(713));
    }
}
