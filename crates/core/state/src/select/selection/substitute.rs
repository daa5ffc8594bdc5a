//! Sends a request to another target if its own has a long [`Streak`](evenkeel_health::Streak) of failures
//! for such requests.
//!
//! The subrequest of a guard stays, since a backup may be a maintenance page, whose 200 would admit the client.

use evenkeel_balance::TargetIndex;
use evenkeel_config::PassiveHealth;

use super::{MAX_ATTEMPTS, Selection, SelectionContext, TriedTargets, release_permit};
use crate::pools::hashes::hash_client;
use crate::pools::pool::Pool;

/// The later tiers have targets that are known to fail, and the emergency target, whose maintenance page
/// would confirm requests that nobody has carried out.
const LAST_WORKING_TIER: usize = 1;

impl Pool {
    /// The settings of a pool that avoids failing targets.
    pub(crate) fn avoidance(&self) -> Option<&PassiveHealth> {
        self.config.passive.as_ref().filter(|passive| passive.avoid_failing)
    }

    /// The selection that replaces `own`, whose target has a long streak. It holds its permit instead.
    #[cold]
    #[inline(never)]
    pub(super) fn substitute(
        &self,
        own: Selection,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> Option<Selection> {
        let passive = self.avoidance()?;
        let request = context.page?;
        // Without affinity, only a connection that is authenticated at its target binds a request.
        let is_pinned = context.bound_target.is_some() && self.config.affinity.is_none();
        if request.is_subrequest || is_pinned || !self.may_avoid(own) {
            return None;
        }

        let page = request.page;
        let client = context.client.ip().map(hash_client);

        let streak_at = |slot: TargetIndex| {
            self.target_slots[slot.0 as usize].live.record.streak_for(client, page)
        };
        let streak = streak_at(own.slot)?;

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
