//! Applies the state of an application to its pools.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{Config, Pool};
use evenkeel_types::{PoolName, Reason, TargetAddr, TargetId};

use super::{PoolState, RoutingState};
use crate::pools::sleep::{SleepPhase, SleepState};
use crate::pools::target::{TargetOrigin, TargetStatus};

/// Gives a pool the `sleep` of another one that has all of its targets, since that stops its servers
/// too, and only a pool with `sleep` wakes them.
pub(super) fn share_sleep(config: &mut Config) {
    let is_in_file = |pool: &Pool| pool.origin.is_none() && pool.discover.is_none();
    let sleeping = config.pools.iter().filter(|pool| pool.sleep.is_some() && is_in_file(pool));
    let sleeping: Vec<_> = sleeping.cloned().collect();
    if sleeping.is_empty() {
        return;
    }

    for pool in &mut config.pools {
        if pool.sleep.is_some() || pool.targets.is_empty() || !is_in_file(pool) {
            continue;
        }
        let has_all = |other: &&Arc<Pool>| {
            let has = |address: &TargetAddr| {
                other.targets.iter().any(|target| target.address == *address)
            };
            pool.targets.iter().map(|target| &target.address).all(has)
        };
        if let Some(owner) = sleeping.iter().find(has_all) {
            Arc::make_mut(pool).sleep.clone_from(&owner.sleep);
        }
    }
}

impl RoutingState {
    pub(super) fn set_sleep(&mut self, pools: &[PoolName], sleep: &SleepState, now: Duration) {
        for name in pools {
            let Some(state) = self.pools.get_mut(name) else { continue };
            if state.sleep.as_ref().is_none_or(|old| old == sleep) {
                continue;
            }

            let was_asleep = state.is_asleep();
            state.sleep = Some(sleep.clone());
            if state.is_asleep() && !was_asleep {
                state.forget_health(now);
            } else if was_asleep && !state.is_asleep() {
                // Its other ports and replicas may open a little later than the one that was tested.
                state.handle_target_change(now);
            }
            state.built = None;
            self.is_changed = true;
        }
    }
}

impl PoolState {
    pub(super) fn is_asleep(&self) -> bool {
        self.sleep.as_ref().is_some_and(|sleep| sleep.phase.is_stopped())
    }

    /// The emergency target and those of a deployment do not belong to the application.
    pub(super) fn sleep_status(&self, listing: Option<TargetOrigin>) -> Option<TargetStatus> {
        if !self.is_asleep() || listing? == TargetOrigin::Staged {
            return None;
        }

        let has_failed = self.sleep.as_ref()?.phase == SleepPhase::Failed;
        Some(if has_failed {
            TargetStatus::Down(Reason::StartFailed)
        } else {
            TargetStatus::Asleep
        })
    }

    pub(super) fn is_staged(&self, id: TargetId) -> bool {
        let mut staged = self.discovered.staged.iter();
        staged.any(|target| self.members.get(&target.address).is_some_and(|member| member.id == id))
    }

    /// What was known about the old process says nothing about the next one.
    fn forget_health(&mut self, now: Duration) {
        self.transitions.clear();
        for member in self.members.values_mut() {
            self.health.remove(member.id);
            self.health.insert(member.id, now);
            member.joined = true;

            member.live.reset_failures();
            member.live.set_error(None);
            member.live.set_failed_probe(false);
            member.live.probe_signal.set_down(false);
        }
    }
}
