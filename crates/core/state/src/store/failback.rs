//! `health.close_on_failback`: ends the work of backups when a preferred target returns.

use std::sync::Arc;

use evenkeel_types::Reason;

use super::PoolState;
use crate::pools::target::{Target, TargetStatus};

impl PoolState {
    /// Marks the backups among the targets of the next snapshot. Only a return closes anything, so
    /// a backup keeps the work that it gets while the others are full.
    pub(super) fn fail_back(&mut self, targets: &mut [Arc<Target>]) {
        let serving = targets.iter().filter(|target| {
            target.status() == TargetStatus::Available
                && !target.emergency
                && !target.is_held_back
                && !target.is_staged()
        });
        let best = serving.map(|target| target.priority).min();
        let before = std::mem::replace(&mut self.serving_priority, best);
        let is_on = self.config.health.as_ref().is_some_and(|health| health.close_on_failback);
        let Some(best) = best.filter(|_| is_on) else { return };
        let targets = targets.iter_mut().filter_map(Arc::get_mut);
        for backup in targets.filter(|target| target.emergency || target.priority > best) {
            backup.ends_affinity = true;
            if before.is_none_or(|before| best < before) {
                backup.live.down_signal.count(Reason::Failback);
                backup.times_down = backup.live.down_signal.counted();
            }
        }
    }
}
