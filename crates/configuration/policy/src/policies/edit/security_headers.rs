//! `security_headers`: headers with which browsers protect their users.

use crate::model::description::{Combination, Comparison, Policy, Role, fill};
use crate::route_keys::Policies;

/// The route's value replaces the site's.
pub(crate) struct SecurityHeaders;

impl Policy for SecurityHeaders {
    fn role(&self) -> Role {
        Role::Edit
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.security_headers == Some(true)
    }

    fn is_weaker(&self, _: Comparison<'_>) -> bool {
        // Browsers enforce it, and it rejects no request.
        false
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        fill(&mut route.security_headers, site.security_headers.as_ref());
    }

    fn is_inherited_from_listener(&self) -> bool {
        true
    }

    fn combination(&self) -> Combination {
        Combination::Either
    }
}
