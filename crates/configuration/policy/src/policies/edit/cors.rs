//! `cors` as a policy.

use crate::model::description::{Comparison, Policy, Role};
use crate::policies::edit::tables::cors::CORS;
use crate::route_keys::Policies;
use evenkeel_schema::tree;

/// The `cors` of a site replaces that of its listener.
pub(crate) struct CorsPolicy;

impl Policy for CorsPolicy {
    fn role(&self) -> Role {
        Role::Edit
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.cors.on().is_some()
    }

    fn is_weaker(&self, _: Comparison<'_>) -> bool {
        // Browsers enforce it, and it rejects no request.
        false
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.cors = route.cors.or(&site.cors).clone();
    }

    /// The site trusts only its own origins with credentials.
    fn inherits_key(&self, key: &str, own: &tree::Table) -> bool {
        key != CORS.credentials.name() || !own.contains_key(CORS.origins.name())
    }

    fn is_inherited_from_listener(&self) -> bool {
        true
    }
}
