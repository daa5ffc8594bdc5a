//! The records of the last minutes. A scope without traffic has no entry, and costs nothing.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::period::{Period, Scope};
use crate::record::Outcomes;

/// How long a record is kept.
pub const HISTORY_SECONDS: u64 = 300;
/// For this long, each second has a slot of its own.
const DETAILED_SECONDS: u64 = 20;
/// Older slots are merged into slots of this length.
const MERGED_SECONDS: u64 = 20;
/// The most scopes with records of their own. One with constant traffic takes about 12 KiB.
const MAX_SCOPES: usize = 4096;

/// The records of all scopes. Time is counted in whole seconds from any origin.
#[derive(Debug, Default)]
pub struct History {
    scopes: BTreeMap<Scope, Vec<Slot>>,
}

/// The requests of one scope that ended in some seconds.
#[derive(Debug, Clone)]
pub struct Slot {
    /// The first second with a request.
    pub first: u64,
    /// The last second with a request.
    pub last: u64,
    /// What the requests got.
    pub outcomes: Outcomes,
}

impl History {
    /// The record to which the requests of this second are added. If there are too many scopes, a
    /// new one shares the record of its listener.
    pub fn record_mut(&mut self, mut scope: Scope, second: u64) -> &mut Outcomes {
        if self.is_full() && !self.scopes.contains_key(&scope) {
            scope = Scope { site: scope.site.unrouted(), route: None, pool: None };
        }

        let slots = self.scopes.entry(scope).or_default();
        if slots.last().is_none_or(|slot| slot.last < second) {
            slots.push(Slot { first: second, last: second, outcomes: Outcomes::default() });
        }

        let newest = slots.len() - 1;
        &mut slots[newest].outcomes
    }

    /// Returns true if further scopes get no records of their own.
    pub fn is_full(&self) -> bool {
        self.scopes.len() >= MAX_SCOPES
    }

    /// Merges and forgets old slots.
    pub fn expire(&mut self, now: u64) {
        self.scopes.retain(|_, slots| {
            slots.retain(|slot| slot.last + HISTORY_SECONDS > now);
            slots.dedup_by(|later, earlier| earlier.merge_if_old(later, now));
            !slots.is_empty()
        });
    }

    /// Forgets the scopes that do not exist any more, once their last request is 20 seconds old.
    pub fn forget_removed(&mut self, now: u64, exists: &dyn Fn(&Scope) -> bool) {
        self.scopes.retain(|scope, slots| {
            slots.last().is_some_and(|slot| slot.last + DETAILED_SECONDS > now) || exists(scope)
        });
    }

    /// Each scope with its slots, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (&Scope, &[Slot])> {
        self.scopes.iter().map(|(scope, slots)| (scope, slots.as_slice()))
    }

    /// The slots that end in these seconds. The period begins with its first request.
    pub fn period(&self, seconds: Range<u64>) -> Period {
        let mut period = Period::default();
        let mut first = seconds.end;

        for (scope, slots) in self.iter() {
            let within = slots.iter().filter(|slot| seconds.contains(&slot.last));
            let Some(oldest) = within.clone().next() else { continue };

            first = first.min(oldest.first);
            period.scopes.insert(scope.clone(), within.map(|slot| &slot.outcomes).sum());
        }

        period.length = Duration::from_secs(seconds.end - first);
        period
    }
}

impl Slot {
    /// Adds a `later` slot if both belong to the same merged slot. Returns whether they do.
    fn merge_if_old(&mut self, later: &Self, now: u64) -> bool {
        let is_old = later.last + DETAILED_SECONDS < now;
        if !is_old || later.last / MERGED_SECONDS != self.first / MERGED_SECONDS {
            return false;
        }

        self.outcomes.add(&later.outcomes);
        self.last = later.last;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::Outcome;
    use crate::period::tests::scope;

    #[test]
    fn the_history_is_bounded_and_forgets_idle_scopes() {
        let mut history = History::default();
        for now in 0..1_000 {
            history.record_mut(scope("shop"), now).record(Outcome::of_status(200), 0, 2);
            history.expire(now);
            assert!(history.iter().all(|(_, slots)| slots.len() <= 36));
        }

        let period = history.period(0..1_000);
        assert_eq!(period.length.as_secs(), HISTORY_SECONDS);
        assert_eq!(period.scopes[&scope("shop")].requests(), 2 * HISTORY_SECONDS);

        history.expire(1_000 + HISTORY_SECONDS);
        assert_eq!(history.iter().count(), 0);
    }

    #[test]
    fn a_removed_scope_is_forgotten_early() {
        let mut history = History::default();
        for name in ["kept", "removed"] {
            history.record_mut(scope(name), 0).record(Outcome::of_status(200), 0, 1);
        }

        for (now, expected) in [(1, 2), (DETAILED_SECONDS, 1)] {
            history.forget_removed(now, &|known| *known == scope("kept"));
            assert_eq!(history.iter().count(), expected);
        }
    }

    #[test]
    fn requests_of_too_many_scopes_count_for_their_listener() {
        let mut history = History::default();
        for number in 0..MAX_SCOPES + 7 {
            history.record_mut(scope(&number.to_string()), 0).record(Outcome::of_status(502), 0, 1);
        }

        assert_eq!(history.period(0..1).scopes[&scope("")].requests(), 7);
    }
}
