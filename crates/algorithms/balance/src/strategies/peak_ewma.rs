//! Two random choices, compared by expected waiting time.

use std::cmp::Ordering;

use crate::candidate::TargetIndex;
use crate::history::{ResponseHistory, millis};
use crate::load::Load;
use crate::member::{Member, Selector};
use crate::pick_context::{Loads, PickContext};
use crate::strategies::p2c::better_of_two;
use crate::strategies::random::AliasTable;
use crate::subset::Subset;

/// A target that fails most requests is tried again after this time.
const RETRY_INTERVAL_MS: u32 = 1_000;

pub(crate) struct PeakEwma {
    alias_table: AliasTable,
}

impl PeakEwma {
    pub(crate) fn new(members: Vec<Member>) -> Self {
        Self { alias_table: AliasTable::new(members) }
    }
}

impl Selector for PeakEwma {
    fn choose<L: Loads>(&self, loads: &L, ticket: PickContext) -> Option<TargetIndex> {
        let order = |first: &Member, second: &Member| {
            ExpectedWait::of(first, loads).compare(ExpectedWait::of(second, loads))
        };
        // A paused target keeps its good estimate until it responds again, and so does one that fails.
        let now = loads.history_time();
        let is_avoided = |history: &ResponseHistory| {
            history.is_stalled(now)
                || history.is_failing() && history.age_ms(millis(now)) < RETRY_INTERVAL_MS
        };
        let includes = |slot| !loads.history(slot).is_some_and(is_avoided);
        better_of_two(&self.alias_table, &Subset { loads, includes }, ticket, order)
            .or_else(|| better_of_two(&self.alias_table, loads, ticket, order))
    }
}

/// Response time × (in flight + 1) / weight.
#[derive(Debug, Clone, Copy)]
struct ExpectedWait {
    load: Load,
    latency_us: u32,
}

impl ExpectedWait {
    fn of<L: Loads>(member: &Member, loads: &L) -> Self {
        Self { load: Load::of(member, loads), latency_us: loads.latency_us(member.slot) }
    }

    fn compare(self, other: Self) -> Ordering {
        let mine = self.latency_against(other);
        let theirs = other.latency_against(self);
        self.load
            .compare_scaled(mine, other.load, theirs)
            .then_with(|| self.load.compare(other.load))
    }

    /// An idle target with unknown latency is preferred, so that its latency gets measured. Until
    /// its first responses arrive, it is assumed to be as fast as the other candidate. Otherwise a
    /// new target would attract hundreds of requests before the first response shows how slow it
    /// is.
    fn latency_against(self, other: Self) -> u32 {
        match self.latency_us {
            0 if self.load.is_idle() => 0,
            0 => other.latency_us.max(1),
            known => known,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{FakeLoads, members, shares, ticket};

    fn picks(latency_us: [u32; 2], in_flight: [u32; 2], weights: [u16; 2]) -> Vec<u64> {
        let mut fake_loads = FakeLoads::idle(2);
        fake_loads.latency_us = latency_us.to_vec();
        fake_loads.in_flight = in_flight.to_vec();
        let order = PeakEwma::new(members(&weights));
        shares(2, 1000, |n| order.choose(&fake_loads, ticket(n)))
    }

    #[test]
    fn latency_times_load_decides() {
        assert_eq!(picks([100, 300], [0, 0], [1, 1]), [1000, 0]);
        assert_eq!(picks([100, 300], [3, 0], [1, 1]), [0, 1000]);
        assert_eq!(picks([100, 300], [3, 0], [2, 1]), [1000, 0]);
        assert_eq!(picks([u32::MAX, u32::MAX - 1], [u32::MAX, u32::MAX], [1000, 1000]), [0, 1000]);
    }

    #[test]
    fn unknown_targets_are_tried_one_request_at_a_time() {
        assert_eq!(picks([0, 1], [0, 0], [1, 1000]), [1000, 0], "idle and unknown wins");
        assert_eq!(picks([0, 1], [1, 0], [1, 1]), [0, 1000], "then load decides");
        assert_eq!(picks([0, 9000], [1, 2], [1, 1]), [1000, 0]);
        assert_eq!(picks([0, 0], [2, 1], [1, 1]), [0, 1000], "two unknown ones compare by load");
        assert_eq!(picks([0, 0], [5, 0], [1000, 1]), [0, 1000], "an untried one comes first");
        assert_eq!(picks([0, 0], [0, 0], [2, 1]), [1000, 0]);
    }
}
