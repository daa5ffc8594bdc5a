//! Tells the connections of a target what probes have found out about it.

use evenkeel_health::{HealthState, Outcome, Transition};
use evenkeel_types::{Reason, TargetId};

use super::PoolState;

impl PoolState {
    /// Ends the work of a target that has lost its role, or that is down in a pool with `close_on_down`.
    /// The relays of any other target that is down check whether its machine is still there.
    pub(super) fn signal_connections(&self, transition: &Transition<TargetId>) {
        let Some(live) = self.lives.get(&transition.key) else { return };
        let HealthState::Down { reason } = transition.to else {
            live.down_signal.cancel_deferred();
            return live.probe_signal.set_down(false);
        };
        live.probe_signal.set_down(true);

        let was_down = matches!(transition.from, HealthState::Down { .. });
        if reason == Reason::ProbeWrongRole {
            live.down_signal.count(Reason::TargetDown);
        } else if !was_down
            && self.config.health.as_ref().is_some_and(|health| health.close_on_down)
        {
            live.down_signal.count_down();
        }
    }

    /// Closes what `close_on_down` has spared on a full target, once that target fails for another cause.
    /// Returns true if anything is closed.
    pub(super) fn close_deferred(&self, probed: TargetId, outcome: Outcome) -> bool {
        let signal = self.lives.get(&probed).map(|live| &live.down_signal);
        matches!(outcome, Outcome::ProbeFailed(_))
            && signal.is_some_and(|signal| !signal.is_full() && signal.count_deferred())
    }
}
