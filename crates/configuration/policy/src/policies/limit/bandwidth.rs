//! `bandwidth` as a policy.

use crate::model::description::{Comparison, Policy, Role, fill, lacks};
use crate::route_keys::Policies;
use evenkeel_schema::tree::Data;

/// A route's own limit applies in addition to that of its site.
pub(crate) struct BandwidthPolicy;

impl Policy for BandwidthPolicy {
    fn role(&self) -> Role {
        Role::Limit
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.bandwidth.is_some()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        lacks(taken.bandwidth.as_ref(), other.bandwidth.as_ref())
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        fill(&mut route.bandwidth, site.bandwidth.as_ref());
    }

    /// A limit on speed keeps nobody out.
    fn fails_closed(&self, _: &Data) -> bool {
        false
    }
}
