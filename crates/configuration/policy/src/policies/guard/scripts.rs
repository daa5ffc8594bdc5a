//! `scripts` as a policy. Any script may be a guard, also one that only removes secrets from
//! responses.

use std::net::IpAddr;

use crate::model::description::{Authentication, Comparison, Effective, Policy, Role, Secret};
use crate::policies::guard::tables::script::{Script, joined};
use crate::route_keys::Policies;

/// The site's scripts run first, and then the route's.
pub(crate) struct Scripts;

impl Policy for Scripts {
    fn role(&self) -> Role {
        Role::Guard
    }

    fn is_set(&self, policies: &Policies) -> bool {
        !policies.scripts.is_empty()
    }

    fn is_weaker(&self, comparison: Comparison<'_>) -> bool {
        missing(comparison).next().is_some()
    }

    fn may_reject(&self, comparison: Comparison<'_>, _: Option<IpAddr>) -> bool {
        missing(comparison).any(|script| script.code.may_reject)
    }

    fn admits_more(&self, comparison: Comparison<'_>) -> bool {
        self.may_reject(comparison, None)
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.scripts = joined(&site.scripts, &route.scripts);
    }

    fn remover(&self) -> Option<fn(&mut Policies)> {
        Some(|site| site.scripts.clear())
    }

    fn reads_path(&self, policies: &Policies) -> bool {
        self.is_set(policies)
    }

    fn authentication(&self) -> Option<Authentication> {
        Some(Authentication::Custom)
    }

    fn handles_requests(&self, route: Effective<'_>) -> bool {
        route.policies.scripts.iter().any(|script| script.code.handles_requests)
    }

    fn secret<'p>(&self, policies: &'p Policies) -> Option<Secret<'p>> {
        self.is_set(policies).then_some(Secret::Scripts(&policies.scripts))
    }

    fn is_inherited_from_listener(&self) -> bool {
        true
    }
}

/// The scripts of `other` that `taken` does not run.
fn missing(Comparison { taken, other, .. }: Comparison<'_>) -> impl Iterator<Item = &Script> {
    let wanted = other.scripts.iter().map(AsRef::as_ref);
    wanted.filter(|script: &&Script| taken.scripts.iter().all(|own| own.name != script.name))
}
