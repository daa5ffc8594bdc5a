//! Sends a request to another target if its own has a long [`Streak`](evenkeel_health::Streak) of failures
//! for such requests.
//!
//! The subrequest of a guard stays, since a backup may be a maintenance page, whose 200 would admit the client.

use evenkeel_balance::TargetIndex;

use super::{MAX_ATTEMPTS, Selection, SelectionContext, TriedTargets, release_permit};
use crate::pools::hashes::hash_client;
use crate::pools::pool::Pool;

/// The later tiers have targets that are known to fail, and the emergency target, whose maintenance page
/// would confirm requests that nobody has carried out.
const LAST_WORKING_TIER: usize = 1;

impl Pool {
    /// Completes the selection of a target that has a long streak, in a pool without affinity.
    #[cold]
    #[inline(never)]
    pub(super) fn own_or_substitute(
        &self,
        own: Selection,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> Selection {
        self.substitute(own, context, tried).unwrap_or(own)
    }

    /// The selection that replaces `own`. It holds its permit instead.
    fn substitute(
        &self,
        own: Selection,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> Option<Selection> {
        let passive = self.config.passive.as_ref().filter(|own| own.avoid_failing)?;
        let request = context.page?;
        if request.is_subrequest || context.bound_target.is_some() {
            return None;
        }

        let page = request.page;
        let client = context.client.ip().map(hash_client);

        let streak_at = |slot: TargetIndex| {
            self.target_slots[slot.0 as usize].live.record.streak_for(client, page)
        };
        let streak = streak_at(own.slot).filter(|_| self.may_avoid(own))?;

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
            || streak.take_test(page, passive.max_eject_for, context.now)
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

    /// A canary and a trial exist to be judged by their requests.
    fn may_avoid(&self, own: Selection) -> bool {
        let index = own.slot.0 as usize;

        !self.targets[index].is_staged() && !self.target_slots[index].is_trial()
    }
}
