//! `internal`: only `X-Accel-Redirect` leads to the route.

use crate::model::description::{Comparison, Policy, Role};
use crate::route_keys::Policies;

/// All routes of an internal site are internal.
pub(crate) struct Internal;

impl Policy for Internal {
    fn role(&self) -> Role {
        Role::Guard
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.internal
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        other.internal && !taken.internal
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.internal |= site.internal;
    }
}
