//! `subset`: only the targets with certain labels get the route's requests.

use crate::model::description::{Comparison, Policy, Role};
use crate::route_keys::Policies;

/// A subset narrows the site's own action.
pub(crate) struct SubsetPolicy;

impl Policy for SubsetPolicy {
    fn role(&self) -> Role {
        Role::Action
    }

    fn is_set(&self, policies: &Policies) -> bool {
        !policies.subset.is_empty()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        taken.subset != other.subset
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.subset.clone_from(&site.subset);
    }
}
