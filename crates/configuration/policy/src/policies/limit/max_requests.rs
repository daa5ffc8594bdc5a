//! `max_requests`: how many requests a route handles at once.

use crate::model::description::{Combination, Comparison, Policy, Role, fill, lacks};
use crate::route_keys::Policies;

/// A route's own limit applies in addition to that of its site.
pub(crate) struct MaxRequests;

impl Policy for MaxRequests {
    fn role(&self) -> Role {
        Role::Limit
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.access_control.max_requests.is_some()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        lacks(
            taken.access_control.max_requests.as_ref(),
            other.access_control.max_requests.as_ref(),
        )
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        fill(&mut route.access_control.max_requests, site.access_control.max_requests.as_ref());
    }

    fn remover(&self) -> Option<fn(&mut Policies)> {
        Some(|site| site.access_control.max_requests = None)
    }

    fn combination(&self) -> Combination {
        Combination::Smaller
    }
}
