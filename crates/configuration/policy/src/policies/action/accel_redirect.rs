//! `accel_redirect`: a target's `X-Accel-Redirect` is followed.

use crate::model::description::{Comparison, Policy, Role};
use crate::route_keys::Policies;

/// It trusts the targets of the site's own action.
pub(crate) struct AccelRedirect;

impl Policy for AccelRedirect {
    fn role(&self) -> Role {
        Role::Action
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.accel_redirect == Some(true)
    }

    fn is_weaker(&self, _: Comparison<'_>) -> bool {
        // The same target decides on the request with and without it.
        false
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.accel_redirect = site.accel_redirect;
    }
}
