//! How a change of guards admits clients that were rejected before.

use std::fmt;

use super::description::{Authentication, Comparison, Effective, Policy, Role};
use super::list::POLICIES;
use crate::{JwtRule, Policies};

/// A change of the guard with this key that may admit more clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GuardChange {
    /// The guard no longer applies.
    Removed(&'static str),
    /// The guard has another value, which is not known to be at least as strict.
    Changed(&'static str),
    /// The guard is a new alternative to the credentials that were required.
    Alternative(&'static str),
}

impl fmt::Display for GuardChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Removed(key) => write!(f, "`{key}` no longer applies"),
            Self::Changed(key) => write!(f, "`{key}` changes"),
            Self::Alternative(key) => write!(f, "`{key}` is accepted too"),
        }
    }
}

impl Effective<'_> {
    /// Whether any guard may reject a request.
    pub fn has_guard(self) -> bool {
        !self.wider_access(Policies::default().effective(None)).is_empty()
    }

    /// How `new` may admit clients that these policies reject.
    pub fn wider_access(self, new: Effective<'_>) -> Vec<GuardChange> {
        let old = self.with_listener_tokens();
        let new = new.with_listener_tokens();
        let comparison =
            Comparison { taken: &new, other: &old, listener_jwt: None, listener_body_bytes: None };

        // A client needs to pass only one of the guards that verify credentials.
        let verifying = || POLICIES.iter().filter(|entry| verifies_credentials(entry.policy));
        let keeps_one =
            verifying().any(|entry| entry.policy.is_set(&old) && entry.policy.is_set(&new));
        let added = verifying().filter(|entry| !entry.policy.is_set(&old));
        let mut changes: Vec<_> = added
            .filter(|entry| keeps_one && entry.policy.is_set(&new))
            .map(|entry| GuardChange::Alternative(entry.key.name))
            .collect();
        let has_alternative = !changes.is_empty();

        for entry in POLICIES.iter().filter(|entry| entry.policy.role() == Role::Guard) {
            let policy = entry.policy;
            if !policy.is_set(&old) {
                continue;
            }

            let is_kept = policy.is_set(&new);
            if verifies_credentials(policy) {
                if !is_kept && !keeps_one {
                    changes.push(GuardChange::Removed(entry.key.name));
                } else if is_kept && !has_alternative && policy.admits_more(comparison) {
                    changes.push(GuardChange::Changed(entry.key.name));
                }
            } else if policy.admits_more(comparison) {
                let change = if is_kept { GuardChange::Changed } else { GuardChange::Removed };
                changes.push(change(entry.key.name));
            }
        }
        changes
    }

    /// The policies with the listener's `jwt` as their own, since a reload may change that too.
    fn with_listener_tokens(self) -> Policies {
        let mut policies = self.policies.clone();
        if let Some(jwt) = self.policies.access_control.tokens(self.listener_jwt) {
            policies.access_control.jwt = JwtRule::requiring(jwt);
        }
        policies
    }
}

fn verifies_credentials(policy: &dyn Policy) -> bool {
    policy.authentication() == Some(Authentication::Credentials)
}
