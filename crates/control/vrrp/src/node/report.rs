//! Collects what a node knows about its own fitness, for its group and for the status.

use tracing::info;

use super::RouterNode;
use crate::election::Availability;
use crate::fitness;
use crate::group::Report;
use crate::group::membership::Membership;
use crate::score::Tally;

impl RouterNode {
    pub(super) fn report(&self) -> Report {
        let snapshot = self.registry.snapshot();
        let reachability = self.reachability.borrow();

        let mut tally = Tally {
            pools: fitness::served_pools(&self.router, &snapshot, &reachability.pools),
            serves_nothing: fitness::unfit_reason(&self.registry).is_some(),
            ..Tally::default()
        };
        if !self.router.check.is_empty() {
            tally.checks.count(self.check_error.borrow().is_none());
        }

        let group = &self.router.group;
        let routers = snapshot.config.routers.iter();
        Report {
            tally,
            preemption: reachability.preemption,
            availability: self.availability(),
            group_size: routers.filter(|other| group.is_some() && other.group == *group).count(),
            drains: !self.router.drain_timeout.is_zero(),
        }
    }

    /// Tells the group how much this router can serve, and shows a fault in the status.
    pub(super) fn send_report(&self, membership: &Membership) {
        let unfit_reason = self.unfit_reason();
        self.live.update(|status| status.error.clone_from(&unfit_reason));

        let before = membership.election().priority();
        let report = self.report();
        membership.modify(|group, now| group.handle_report(&self.name, report, now));

        // The loss of some pools of `"*"` is no fault of this machine, so only the log names it.
        let priority = membership.election().priority();
        let reachability = self.reachability.borrow();
        if priority < before
            && unfit_reason.is_none()
            && let Some((pool, _)) = reachability.pools.iter().find(|(_, is_reached)| !**is_reached)
        {
            info!("vrrp {}: priority {priority}, since pool {pool} cannot be reached", self.name);
        }
    }

    /// Why this machine should not have the addresses.
    pub(super) fn unfit_reason(&self) -> Option<String> {
        if *self.is_deaf.borrow() {
            return Some(format!("it receives nothing on {}", self.router.interface));
        }

        fitness::unfit_reason(&self.registry)
            .or_else(|| self.check_error.borrow().clone())
            .or_else(|| fitness::pool_shortage(&self.router, &self.registry.snapshot()))
            .or_else(|| self.reachability.borrow().error.clone())
    }

    fn availability(&self) -> Availability {
        if self.router.check_required && self.check_error.borrow().is_some() {
            Availability::OutOfService
        } else if *self.is_deaf.borrow() {
            Availability::Deaf
        } else {
            Availability::Available
        }
    }
}
