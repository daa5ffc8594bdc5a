//! `rate_limit` as a policy.

use crate::model::description::{Combination, Comparison, Policy, Role, fill, lacks};
use crate::policies::limit::tables::rate_limit::RATE_LIMIT;
use crate::route_keys::Policies;
use evenkeel_schema::tree;

/// A route's own limit applies in addition to that of its site.
pub(crate) struct RateLimitPolicy;

impl Policy for RateLimitPolicy {
    fn role(&self) -> Role {
        Role::Limit
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.access_control.rate_limit.is_some()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        lacks(taken.access_control.rate_limit.as_ref(), other.access_control.rate_limit.as_ref())
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        fill(&mut route.access_control.rate_limit, site.access_control.rate_limit.as_ref());
    }

    /// Another rate makes another limit, which the site's `burst` or `key` could make useless.
    fn inherits_key(&self, _: &str, own: &tree::Table) -> bool {
        !own.contains_key(RATE_LIMIT.rate.name())
    }

    fn remover(&self) -> Option<fn(&mut Policies)> {
        Some(|site| site.access_control.rate_limit = None)
    }

    fn combination(&self) -> Combination {
        Combination::LowerRate
    }
}
