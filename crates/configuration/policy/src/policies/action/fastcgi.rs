//! `fastcgi` as a policy.

use crate::model::description::{Comparison, Policy, Role};
use crate::route_keys::Policies;
use evenkeel_schema::tree;

/// Its `params` are inherited one by one.
pub(crate) struct FastCgiPolicy;

impl Policy for FastCgiPolicy {
    fn role(&self) -> Role {
        Role::Action
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.fastcgi.is_some()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        taken.fastcgi != other.fastcgi
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.fastcgi.clone_from(&site.fastcgi);
    }

    /// Another route might send the source of the scripts.
    fn fails_closed(&self, _: &tree::Data) -> bool {
        true
    }
}
