//! `maintenance`: the route rejects all its requests.

use crate::model::description::{Combination, Comparison, Policy, Role};
use crate::route_keys::Policies;

/// As a guard, it also keeps a rewrite or another spelling of the path from reaching the route's content.
pub(crate) struct Maintenance;

impl Policy for Maintenance {
    fn role(&self) -> Role {
        Role::Guard
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.maintenance
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        other.maintenance && !taken.maintenance
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.maintenance |= site.maintenance;
    }

    fn combination(&self) -> Combination {
        Combination::Either
    }
}
