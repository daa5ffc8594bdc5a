//! `errors` as a policy.

use crate::model::description::{Comparison, Policy, Role};
use crate::route_keys::Policies;

/// Its `pages` are inherited one by one.
pub(crate) struct ErrorsPolicy;

impl Policy for ErrorsPolicy {
    fn role(&self) -> Role {
        Role::Edit
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.errors.on().is_some()
    }

    fn is_weaker(&self, _: Comparison<'_>) -> bool {
        // It changes only the body of an error.
        false
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.errors = route.errors.or(&site.errors).clone();
    }
}
