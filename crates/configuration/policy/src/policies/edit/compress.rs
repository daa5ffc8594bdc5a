//! `compress` as a policy.

use crate::model::description::{Comparison, Policy, Role};
use crate::route_keys::Policies;

/// The `compress` of a site replaces that of its listener.
pub(crate) struct CompressPolicy;

impl Policy for CompressPolicy {
    fn role(&self) -> Role {
        Role::Edit
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.compress.on().is_some()
    }

    fn is_weaker(&self, _: Comparison<'_>) -> bool {
        // Clients get the same content with and without it.
        false
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.compress = route.compress.or(&site.compress).clone();
    }

    fn is_inherited_from_listener(&self) -> bool {
        true
    }
}
