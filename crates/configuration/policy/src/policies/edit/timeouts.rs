//! `timeouts` as a policy.

use crate::model::description::{Comparison, Policy, Role};
use crate::route_keys::Policies;

/// Each timeout that a route does not set is the site's.
pub(crate) struct TimeoutsPolicy;

impl Policy for TimeoutsPolicy {
    fn role(&self) -> Role {
        Role::Edit
    }

    fn is_set(&self, policies: &Policies) -> bool {
        !policies.timeouts.is_empty()
    }

    fn is_weaker(&self, _: Comparison<'_>) -> bool {
        // Targets get the same request with and without them.
        false
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.timeouts = route.timeouts.within(&site.timeouts);
    }

    fn merges_written_tables(&self) -> bool {
        false
    }
}
