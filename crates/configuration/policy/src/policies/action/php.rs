//! `php` as a policy.

use crate::model::description::{Comparison, Policy, Role};
use crate::route_keys::Policies;
use evenkeel_schema::tree;

/// It is part of the action.
pub(crate) struct PhpPolicy;

impl Policy for PhpPolicy {
    fn role(&self) -> Role {
        Role::Action
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.php.is_some()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        self.is_set(taken) != self.is_set(other)
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.php.clone_from(&site.php);
    }

    fn reads_path(&self, policies: &Policies) -> bool {
        self.is_set(policies)
    }

    /// Another route might send the source of the scripts.
    fn fails_closed(&self, _: &tree::Data) -> bool {
        true
    }
}
