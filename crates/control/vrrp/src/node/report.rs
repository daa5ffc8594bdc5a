//! Collects what a node knows about its own fitness, for its group and for the status.

use std::sync::Arc;

use super::RouterNode;
use crate::election::Availability;
use crate::fitness;
use crate::group::membership::Membership;
use crate::group::{Group, Report};
use crate::hooks::Claim;
use crate::reception::Admission;
use crate::score::Tally;
use crate::standing::PoolId;

impl RouterNode {
    pub(super) fn report(&self) -> Report {
        let snapshot = self.registry.snapshot();
        let reachability = self.reachability.borrow();
        let admission = self.reception.borrow().admission;

        let mut tally = Tally {
            pools: fitness::served_pools(&self.router, &snapshot, &reachability.pools),
            serves_nothing: fitness::unfit_reason(&self.registry).is_some()
                || admission == Admission::Drops,
            ..Tally::default()
        };
        if !self.router.check.is_empty() {
            tally.checks.count(self.check_error.borrow().is_none());
        }
        if fitness::missing_certificate(&snapshot).is_some() || self.claim.borrow().is_fault() {
            tally.checks.count(false);
        }

        let group = &self.router.group;
        let routers = snapshot.config.routers.iter();
        Report {
            tally,
            pools: Arc::clone(&reachability.records),
            is_testing: reachability.is_testing,
            delay: reachability.delay,
            may_drop_clients: admission != Admission::Admits
                || *self.claim.borrow() != Claim::Works,
            availability: self.availability(),
            group_size: routers.filter(|other| group.is_some() && other.group == *group).count(),
            drains: !self.router.drain_timeout.is_zero(),
        }
    }

    /// Tells the group how much this router can serve, and shows a fault in the status.
    pub(super) fn send_report(&self, membership: &Membership) {
        self.live.update(|status| status.error = self.unfit_reason());

        let report = self.report();
        membership.modify(|group, now| group.handle_report(&self.name, report, now));
    }

    /// Names the pool for which this machine has handed the addresses over, if it has lost one.
    pub(super) fn handover_reason(&self, membership: &Membership) -> Option<String> {
        let successor = membership.read(Group::successor)?;
        let snapshot = self.registry.snapshot();

        let pool = snapshot.pools.keys().find(|name| PoolId::of(name) == successor.pool)?;
        Some(format!("it has lost pool {pool}, which {} reaches", successor.address))
    }

    /// Why this machine should not have the addresses.
    pub(super) fn unfit_reason(&self) -> Option<String> {
        let reception = *self.reception.borrow();
        if reception.is_deaf {
            return Some(format!("it receives nothing on {}", self.router.interface));
        }
        if reception.admission == Admission::Drops {
            return Some("its firewall drops the clients of the addresses".to_owned());
        }

        fitness::unfit_reason(&self.registry)
            .or_else(|| self.check_error.borrow().clone())
            .or_else(|| self.claim.borrow().error().map(str::to_owned))
            .or_else(|| fitness::missing_certificate(&self.registry.snapshot()))
            .or_else(|| fitness::pool_shortage(&self.router, &self.registry.snapshot()))
            .or_else(|| self.reachability.borrow().error.clone())
    }

    fn availability(&self) -> Availability {
        if self.router.check_required && self.check_error.borrow().is_some() {
            Availability::OutOfService
        } else if self.reception.borrow().is_deaf {
            Availability::Deaf
        } else {
            Availability::Available
        }
    }
}
