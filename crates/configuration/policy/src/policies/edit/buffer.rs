//! `buffer` as a policy.

use crate::model::description::{Comparison, Policy, Role};
use crate::route_keys::Policies;

/// It is inherited even by a route with targets of its own.
pub(crate) struct BufferPolicy;

impl Policy for BufferPolicy {
    fn role(&self) -> Role {
        Role::Edit
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.buffer.on().is_some()
    }

    fn is_weaker(&self, _: Comparison<'_>) -> bool {
        // Targets get the same request with and without it.
        false
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.buffer = route.buffer.or(&site.buffer).clone();
    }
}
