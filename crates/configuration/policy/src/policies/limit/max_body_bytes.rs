//! `max_body_bytes`: the largest request body.

use crate::model::description::{Combination, Comparison, Policy, Role, fill};
use crate::route_keys::Policies;

/// A route's own limit replaces that of its site, for example to allow uploads.
pub(crate) struct MaxBodyBytes;

impl Policy for MaxBodyBytes {
    fn role(&self) -> Role {
        Role::Limit
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.access_control.max_body_bytes.is_some()
    }

    fn is_weaker(
        &self,
        Comparison { taken, other, listener_body_bytes, .. }: Comparison<'_>,
    ) -> bool {
        let Some(limit) = other.access_control.max_body_bytes else { return false };
        taken.access_control.max_body_bytes.or(listener_body_bytes).is_none_or(|own| own > limit)
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        fill(&mut route.access_control.max_body_bytes, site.access_control.max_body_bytes.as_ref());
    }

    fn combination(&self) -> Combination {
        Combination::Smaller
    }
}
