//! `ban_on`: the statuses of targets that count as offences.

use crate::model::description::{Comparison, Policy, Role};
use crate::route_keys::Policies;

/// The statuses of a route count in addition to those of its site.
pub(crate) struct BanOn;

impl Policy for BanOn {
    fn role(&self) -> Role {
        Role::Limit
    }

    fn is_set(&self, policies: &Policies) -> bool {
        !policies.ban_on.is_empty()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        other.ban_on.iter().any(|status| !taken.ban_on.contains(status))
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.ban_on.retain(|status| !site.ban_on.contains(status));
        route.ban_on.extend(&site.ban_on);
    }
}
