//! How much a machine can serve of what it tracks, as a number that fits into a priority. No I/O.
//!
//! Each counted pool counts once, and `check` counts as much as all pools together. In a group, a
//! router that can take part counts more than all of these. A machine with a full score advertises its
//! configured priority, and any other advertises its score plus one.

use evenkeel_config::VirtualRouter;

const MAX_SCORE: u32 = VirtualRouter::MAX_REDUCED_PRIORITY as u32;
/// Leaves the other half to `check`.
const MAX_POOL_SCORE: u32 = MAX_SCORE / 2;

/// How many of some things work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Share {
    working: u32,
    total: u32,
}

impl Share {
    /// Counts one more thing.
    pub(crate) fn count(&mut self, works: bool) {
        self.working += u32::from(works);
        self.total += 1;
    }

    /// Counts all things as one, which works if any of them does.
    pub(crate) fn as_whole(self) -> Self {
        Self { working: self.working.min(1), total: self.total.min(1) }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.working += other.working;
        self.total += other.total;
    }

    /// Reduces the total to at most `max`. The first losses still count one by one, and only the
    /// loss of everything gives 0.
    fn scaled(self, max: u32) -> Self {
        if self.total <= max {
            return self;
        }

        let exact_losses = max * 3 / 5;
        let lost = self.total - self.working;
        let working = if lost <= exact_losses {
            max - lost
        } else {
            (self.working * (max - exact_losses - 1)).div_ceil(self.total - exact_losses - 1)
        };
        Self { working, total: max }
    }
}

/// What works on a machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) pools: Share,
    pub(crate) checks: Share,
    /// The routers of a group, and how many of them can receive.
    pub(crate) routers: Share,
    /// A worker is stalled, or the configuration is missing.
    pub(crate) serves_nothing: bool,
}

impl Tally {
    pub(crate) fn add(&mut self, other: Self) {
        self.pools.add(other.pools);
        self.checks.add(other.checks);
        self.routers.add(other.routers);
        self.serves_nothing |= other.serves_nothing;
    }

    /// The tally of the faults that affect the whole machine.
    pub(crate) fn of_machine(self) -> Self {
        Self { pools: self.pools.as_whole(), ..self }
    }

    pub(crate) fn score(self) -> Score {
        let pools = self.pools.scaled(MAX_POOL_SCORE);
        let check_weight = pools.total.max(1);
        let mut sum = Share {
            working: pools.working + self.checks.working * check_weight,
            total: pools.total + self.checks.total * check_weight,
        };
        if sum.total == 0 {
            sum.count(true);
        }

        // The first router is needed to take part at all.
        let router_weight = sum.total + 1;
        sum.working += self.routers.working.saturating_sub(1) * router_weight;
        sum.total += self.routers.total.saturating_sub(1) * router_weight;

        let sum = sum.scaled(MAX_SCORE);
        let value = if self.serves_nothing { 0 } else { sum.working };
        Score { value: value as u8, full: sum.total as u8 }
    }
}

/// How much a machine can serve. Machines that track the same things have the same `full`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Score {
    pub(crate) value: u8,
    /// From 1 to [`VirtualRouter::MAX_REDUCED_PRIORITY`].
    pub(crate) full: u8,
}

impl Score {
    pub(crate) fn is_full(self) -> bool {
        self.value == self.full
    }

    /// What the score lacks.
    pub(crate) fn faults(self) -> u8 {
        self.full - self.value
    }

    /// The priority to advertise. A fault always lowers it, except from 1.
    pub(crate) fn priority(self, configured: u8) -> u8 {
        if self.is_full() { configured } else { (self.value + 1).min(configured - 1).max(1) }
    }

    /// Whether another machine's priority shows a fault. With configured priorities in the range of
    /// the scores, only 1 does.
    pub(crate) fn shows_fault(self, theirs: u8, configured: u8) -> bool {
        let is_unambiguous = configured > VirtualRouter::MAX_REDUCED_PRIORITY;
        theirs <= if is_unambiguous { self.full } else { 1 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn priority(working: u32, total: u32, check: Option<bool>) -> u8 {
        let mut tally = Tally { pools: Share { working, total }, ..Tally::default() };
        if let Some(passes) = check {
            tally.checks.count(passes);
        }
        tally.score().priority(100)
    }

    #[test]
    fn a_single_fault_of_a_single_thing_gives_priority_1() {
        assert_eq!(priority(0, 0, None), 100);
        assert_eq!(priority(0, 1, None), 1);
        assert_eq!(priority(0, 0, Some(false)), 1);
        assert_eq!(Tally { serves_nothing: true, ..Tally::default() }.score().priority(100), 1);
    }

    /// Machines compare these numbers, so a pair of two releases fails over only if both use the same.
    #[test]
    fn the_priorities_of_named_pools_are_those_of_release_0_9() {
        assert_eq!([1, 3].map(|working| priority(working, 4, None)), [2, 4]);
        assert_eq!([true, false].map(|passes| priority(2, 3, Some(passes))), [6, 3]);
    }

    #[test]
    fn a_check_counts_as_much_as_all_pools() {
        assert_eq!(priority(3, 3, Some(false)), priority(0, 3, Some(true)));
        assert!(priority(3, 3, Some(false)) < priority(1, 3, Some(true)));
    }

    #[test]
    fn no_loss_raises_the_priority_and_each_of_the_first_twelve_lowers_it() {
        for check in [None, Some(true), Some(false)] {
            for total in 1..300 {
                for working in 0..total {
                    let less = priority(working, total, check);
                    let more = priority(working + 1, total, check);
                    let must_differ = total <= 20 || total - working <= 12 || working == 0;

                    assert!(less <= VirtualRouter::MAX_REDUCED_PRIORITY);
                    assert!(less < more || less == more && !must_differ, "{working} of {total}");
                }
            }
        }
    }
}
