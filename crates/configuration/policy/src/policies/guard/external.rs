//! `external` as a policy.

use crate::model::description::{
    Authentication, Comparison, Effective, HeaderUse, Policy, Role, fill,
};
use crate::policies::guard::tables::on_error::OnFilterError;
use crate::policies::guard::tables::subrequests::{EXTERNAL, ExternalFilter};
use crate::route_keys::Policies;
use evenkeel_schema::tree;

/// A route of a site can change only its timeout.
pub(crate) struct ExternalPolicy;

impl Policy for ExternalPolicy {
    fn role(&self) -> Role {
        Role::Guard
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.subrequests.external.is_some()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        let Some(wanted) = &other.subrequests.external else { return false };
        let Some(own) = &taken.subrequests.external else { return true };

        // With `on_error = "pass"`, a shorter timeout lets requests pass unchecked.
        let is_shorter = own.timeout < wanted.timeout && own.on_error == OnFilterError::Pass;
        is_shorter
            || (own != wanted
                && ExternalFilter { timeout: wanted.timeout, ..own.clone() } != *wanted)
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        fill(&mut route.subrequests.external, site.subrequests.external.as_ref());
    }

    fn replacing_key(
        &self,
        own_key: &'static str,
        route: &tree::Table,
        comparison: Comparison<'_>,
    ) -> Option<&'static str> {
        let own = route.get(own_key)?.data.as_table()?;
        let is_another = self.is_set(comparison.other) && own.contains_key(EXTERNAL.pool.name());
        (is_another || self.is_weaker(comparison)).then_some(own_key)
    }

    fn remover(&self) -> Option<fn(&mut Policies)> {
        Some(|site| site.subrequests.external = None)
    }

    fn reads_path(&self, policies: &Policies) -> bool {
        self.is_set(policies)
    }

    fn authentication(&self) -> Option<Authentication> {
        Some(Authentication::Custom)
    }

    fn headers<'p>(&self, route: Effective<'p>) -> Vec<HeaderUse<'p>> {
        let names = route.policies.subrequests.external.iter().flat_map(|own| &own.credentials);
        names.map(|name| HeaderUse::Reads(name)).collect()
    }
}
