//! `mirror` as a policy.

use evenkeel_types::PoolName;

use crate::model::description::{Comparison, Policy, Role, fill};
use crate::policies::guard::tables::subrequests::Mirror;
use crate::route_keys::Policies;

/// It copies the requests of the site's own action.
pub(crate) struct MirrorPolicy;

impl Policy for MirrorPolicy {
    fn role(&self) -> Role {
        Role::Action
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.subrequests.mirror.is_some()
    }

    fn is_weaker(&self, _: Comparison<'_>) -> bool {
        // Clients get the same response without it.
        false
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        fill(&mut route.subrequests.mirror, site.subrequests.mirror.as_ref());
    }

    fn pools<'p>(&self, policies: &'p Policies) -> Vec<&'p PoolName> {
        policies.subrequests.mirror.iter().flat_map(Mirror::pools).collect()
    }
}
