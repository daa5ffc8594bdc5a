//! `firewall` as a policy.

use crate::model::description::{Comparison, Policy, Role, fill};
use crate::policies::guard::tables::firewall::{LargeBodies, RouteFirewall};
use crate::route_keys::Policies;

/// A firewall that only observes rejects nothing, so no request has to be kept from avoiding it.
pub(crate) struct FirewallPolicy;

impl Policy for FirewallPolicy {
    fn role(&self) -> Role {
        Role::Guard
    }

    fn is_set(&self, policies: &Policies) -> bool {
        enforced(policies).is_some()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        let Some(wanted) = enforced(other) else { return false };
        let Some(own) = enforced(taken) else { return true };

        own.service.name != wanted.service.name
            || (own.large_bodies == LargeBodies::Head && wanted.large_bodies == LargeBodies::Reject)
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        fill(&mut route.subrequests.firewall, site.subrequests.firewall.as_ref());
    }

    fn remover(&self) -> Option<fn(&mut Policies)> {
        Some(|site| site.subrequests.firewall = None)
    }
}

fn enforced(policies: &Policies) -> Option<&RouteFirewall> {
    policies.subrequests.firewall.as_ref().filter(|firewall| firewall.is_enforced())
}
