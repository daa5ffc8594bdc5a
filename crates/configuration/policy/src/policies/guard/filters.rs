//! `filters`: those of an application that embeds the library. Any of them may be a guard.

use crate::model::description::{Authentication, Comparison, Policy, Role};
use crate::route_keys::Policies;

/// The site's filters run first, and then the route's.
pub(crate) struct Filters;

impl Policy for Filters {
    fn role(&self) -> Role {
        Role::Guard
    }

    fn is_set(&self, policies: &Policies) -> bool {
        !policies.filters.is_empty()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        other.filters.iter().any(|filter| !taken.filters.contains(filter))
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.filters = [&site.filters[..], &route.filters].concat();
    }

    fn remover(&self) -> Option<fn(&mut Policies)> {
        Some(|site| site.filters.clear())
    }

    fn reads_path(&self, policies: &Policies) -> bool {
        self.is_set(policies)
    }

    fn authentication(&self) -> Option<Authentication> {
        Some(Authentication::Custom)
    }

    fn is_inherited_from_listener(&self) -> bool {
        true
    }
}
