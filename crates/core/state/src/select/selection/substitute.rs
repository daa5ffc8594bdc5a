//! Sends a request to another target if its own has a long [`Streak`](evenkeel_health::Streak) of failures
//! for such requests.

use evenkeel_balance::{TargetIndex, hash_ip};

use super::{
    MAX_ATTEMPTS, Selection, SelectionCause, SelectionContext, TriedTargets, release_permit,
};
use crate::pools::hashes::{hash_bound_client, hash_client};
use crate::pools::pool::Pool;
use crate::pools::target::TargetStatus;

/// The tier of the emergency target. The later ones have only targets that are known to fail.
const LAST_WORKING_TIER: usize = 2;

impl Pool {
    /// The selection that replaces `own`, whose target has a long streak. It holds its permit instead.
    #[cold]
    pub(super) fn substitute(
        &self,
        own: Selection,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> Option<Selection> {
        let passive = self.config.passive.as_ref()?;
        let page = context.page?.page;
        let session = context.affinity_addr.filter(|_| self.config.affinity.is_some());
        let address = session.or(context.client.ip());
        let client = address.map(|address| match context.bound_target {
            Some(target) => hash_bound_client(address, target),
            None => hash_client(address),
        });

        let streak_at = |slot: TargetIndex| {
            self.target_slots[slot.0 as usize].live.record.streak_for(client, page)
        };
        let streak = streak_at(own.slot).filter(|_| self.may_avoid(own))?;

        // A client with affinity gets the same substitute each time.
        let key = address.filter(|_| self.config.affinity.is_some());
        let context = &SelectionContext { random: key.map_or(context.random, hash_ip), ..*context };

        let mut failing = *tried;
        let mut slot = own.slot;
        while streak_at(slot).is_some() {
            if failing.len() == MAX_ATTEMPTS {
                return None;
            }
            failing.add(slot);
            slot = self.by_algorithm::<false>(context, &failing).ok()?;
        }

        let tier = self.targets[slot.0 as usize].tier(self.fail_open)?;
        if tier > LAST_WORKING_TIER
            || streak.take_test(passive.max_eject_for, context.now)
            || !self.try_reserve::<true>(slot)
        {
            return None;
        }

        let avoided = &self.target_slots[own.slot.0 as usize];
        if avoided.is_limited() {
            release_permit(&avoided.live.limited);
        }
        Some(Selection { slot, returning: None, avoided: Some(own.slot), ..own })
    }

    /// A canary and a trial exist to be judged by their requests, and a connection that was authenticated
    /// as a whole works only at its own target.
    fn may_avoid(&self, own: Selection) -> bool {
        let index = own.slot.0 as usize;
        let is_pinned = own.by == SelectionCause::Binding && self.config.affinity.is_none();

        !self.targets[index].is_staged()
            && !self.target_slots[index].is_trial()
            && !is_pinned
            && self.is_within_written_limit(index)
    }

    /// A written `max_ejected_percent` also counts the avoided targets, in the order of the pool.
    fn is_within_written_limit(&self, index: usize) -> bool {
        let Some(passive) = self.config.passive.as_ref().filter(|own| own.has_written_limit) else {
            return true;
        };

        let others = self.targets.iter().enumerate().filter(|(other, target)| {
            matches!(target.status(), TargetStatus::Ejected(_))
                || (*other < index && target.live.record.has_long_streak())
        });
        others.count()
            < evenkeel_health::max_ejected(self.targets.len(), passive.max_ejected_percent)
    }
}
