//! `headers` as a policy.

use crate::model::description::{Comparison, Effective, HeaderUse, Policy, Role};
use crate::route_keys::Policies;

/// The route's rules follow those of its site.
pub(crate) struct HeadersPolicy;

impl Policy for HeadersPolicy {
    fn role(&self) -> Role {
        Role::Edit
    }

    fn is_set(&self, policies: &Policies) -> bool {
        !policies.request.is_empty() || !policies.response.is_empty()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        // A rule for requests may overwrite a header that the target trusts.
        !other.request.is_empty() && other.request != taken.request
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.request = route.request.within(&site.request);
        route.response = route.response.within(&site.response);
    }

    fn merges_written_tables(&self) -> bool {
        false
    }

    fn headers<'p>(&self, route: Effective<'p>) -> Vec<HeaderUse<'p>> {
        route.policies.request.set.iter().map(|(name, _)| HeaderUse::Sets(name)).collect()
    }

    fn is_inherited_from_listener(&self) -> bool {
        true
    }
}
