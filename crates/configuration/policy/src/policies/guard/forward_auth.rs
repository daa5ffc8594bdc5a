//! `forward_auth` as a policy.

use crate::model::description::{
    Authentication, Comparison, Effective, HeaderUse, Policy, Role, fill,
};
use crate::policies::guard::tables::subrequests::{FORWARD_AUTH, ForwardAuth};
use crate::route_keys::Policies;
use evenkeel_schema::tree;

/// A route of a site can change only the keys that do not affect the decision.
pub(crate) struct ForwardAuthPolicy;

impl Policy for ForwardAuthPolicy {
    fn role(&self) -> Role {
        Role::Guard
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.subrequests.forward_auth.is_some()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        let Some(wanted) = &other.subrequests.forward_auth else { return false };
        let Some(own) = &taken.subrequests.forward_auth else { return true };

        let ForwardAuth { timeout, login_from_service, .. } = *wanted;
        own != wanted
            && ForwardAuth {
                timeout,
                login: wanted.login.clone(),
                login_from_service,
                ..own.clone()
            } != *wanted
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        fill(&mut route.subrequests.forward_auth, site.subrequests.forward_auth.as_ref());
    }

    fn replacing_key(
        &self,
        own_key: &'static str,
        route: &tree::Table,
        comparison: Comparison<'_>,
    ) -> Option<&'static str> {
        let own = route.get(own_key)?.data.as_table()?;
        let is_another =
            self.is_set(comparison.other) && own.contains_key(FORWARD_AUTH.pool.name());
        (is_another || self.is_weaker(comparison)).then_some(own_key)
    }

    fn remover(&self) -> Option<fn(&mut Policies)> {
        Some(|site| site.subrequests.forward_auth = None)
    }

    fn reads_path(&self, policies: &Policies) -> bool {
        self.is_set(policies)
    }

    fn authentication(&self) -> Option<Authentication> {
        Some(Authentication::Service)
    }

    fn headers<'p>(&self, route: Effective<'p>) -> Vec<HeaderUse<'p>> {
        let Some(auth) = &route.policies.subrequests.forward_auth else { return Vec::new() };

        let read = auth.credentials.iter().map(|name| HeaderUse::Reads(name));
        read.chain(auth.target_headers().map(HeaderUse::Copies)).collect()
    }
}
