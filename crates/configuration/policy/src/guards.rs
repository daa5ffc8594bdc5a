//! The protection that a request loses if another route takes it.

use crate::model::description::{Comparison, Role};
use crate::model::list::{POLICIES, policy_of};
use crate::route_keys::ROUTE;
use crate::{Action, JwtRule, Policies, Route};

impl Route {
    /// The keys that protect a request that matches this route, but not if it reaches a target
    /// through `taken`.
    pub fn guards_skipped_by(&self, taken: &Self) -> Vec<&'static str> {
        if !taken.action.serves_path() {
            return Vec::new();
        }

        let mut missing = self.guards_missing_in(&taken.policies);
        // A site's guards are merged into its routes, so they may differ there and still apply.
        if let Some(member) = &taken.site
            && self.is_site()
            && self.name.as_ref() == Some(&member.name)
        {
            missing.retain(|key| member.skipped.iter().any(|guard| guard.as_str() == *key));
        }
        missing
    }

    /// The keys with which it rejects requests, including those that it inherits.
    pub fn guard_keys(&self) -> Vec<&'static str> {
        let mut keys = self.guards_missing_in(&Policies::default());
        keys.retain(|key| *key == ROUTE.respond.name() || has_role(key, Role::Guard));
        keys
    }

    /// Whether the listener's `jwt` applies to it unchanged.
    pub fn inherits_jwt(&self) -> bool {
        self.policies.access_control.jwt == JwtRule::Inherited
    }

    /// Whether the cache of `next` could share a response that this route guards or keeps private.
    pub fn is_more_private_than(&self, next: &Self) -> bool {
        let missing = self.guards_missing_in(&next.policies);
        missing.iter().any(|key| !has_role(key, Role::Limit))
    }

    /// Whether it rejects or limits requests, or keeps their responses private.
    pub fn is_protected(&self) -> bool {
        self.action.rejects_all()
            || POLICIES.iter().any(|entry| {
                let protects =
                    matches!(entry.policy.role(), Role::Guard | Role::Limit | Role::Privacy);
                protects && entry.policy.is_set(&self.policies)
            })
    }

    fn guards_missing_in(&self, taken: &Policies) -> Vec<&'static str> {
        let comparison = Comparison {
            taken,
            other: &self.policies,
            listener_jwt: None,
            listener_body_bytes: None,
        };
        let mut missing = Vec::new();
        if self.action.rejects_all() {
            missing.push(ROUTE.respond.name());
        }

        for entry in POLICIES.iter().filter(|entry| entry.policy.is_set(&self.policies)) {
            let is_missing = match entry.policy.role() {
                Role::Guard | Role::Privacy => entry.policy.is_weaker(comparison),
                // Any limit stands in for another of its kind.
                Role::Limit => !entry.policy.is_set(taken),
                Role::Action | Role::Edit => false,
            };
            if is_missing {
                missing.push(entry.key.name);
            }
        }
        missing
    }
}

impl Action {
    /// Whether it responds to every request with an error.
    pub fn rejects_all(&self) -> bool {
        matches!(self, Self::Respond { status: 400.., .. } | Self::Reject(_))
    }
}

/// Whether a key from [`Route::guards_skipped_by`] is that of a policy with this role.
pub fn has_role(key: &str, role: Role) -> bool {
    policy_of(key).is_some_and(|policy| policy.role() == role)
}
