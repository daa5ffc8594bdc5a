//! `headers` as a policy.

use evenkeel_http_filters::Template;

use crate::model::description::{Comparison, Effective, HeaderUse, Policy, Role, Secret};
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

    fn secret<'p>(&self, policies: &'p Policies) -> Option<Secret<'p>> {
        policies.secret_headers().next().map(|_| Secret::HeaderValues(policies))
    }
}

impl Policies {
    /// The headers of requests and responses whose values come from files or variables.
    pub fn secret_headers(&self) -> impl Iterator<Item = &(Box<str>, Template)> {
        let by_status = self.response.by_status.iter().map(|entry| &entry.rules);
        let rules = [&self.request, &self.response].into_iter().chain(by_status);

        let values = rules.flat_map(|rules| rules.set.iter().chain(&rules.add));
        values.filter(|(_, value)| value.source().is_some())
    }
}
