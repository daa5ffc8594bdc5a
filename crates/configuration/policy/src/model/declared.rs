//! What the policies of a route declare, taken together. Other crates ask here, and list no policies.

use std::sync::Arc;

use evenkeel_types::PoolName;

use super::description::{
    Authentication, Combination, Comparison, Effective, HeaderUse, Policy, Role, Secret,
};
use super::list::{POLICIES, policy_of, policy_roles};
use crate::{Jwt, Policies};

/// The keys of all guards that a file can have.
pub fn guard_keys() -> Vec<&'static str> {
    policy_roles()
        .into_iter()
        .filter(|(_, role)| *role == Role::Guard)
        .map(|(key, _)| key)
        .collect()
}

/// How the policy with this key tells clients apart, if it does.
pub fn authentication_of(key: &str) -> Option<Authentication> {
    policy_of(key)?.authentication()
}

/// How two values of this key are combined.
pub fn combination_of(key: &str) -> Combination {
    policy_of(key).map_or(Combination::Equal, Policy::combination)
}

impl Policies {
    /// These policies, completed with those of the listener.
    #[must_use]
    pub fn within(&self, listener: &Self) -> Self {
        let mut all = self.clone();
        for entry in POLICIES.iter().filter(|entry| entry.policy.is_inherited_from_listener()) {
            entry.policy.inherit(&mut all, listener);
        }
        all
    }

    /// These policies on a listener that requires these tokens.
    pub fn effective<'p>(&'p self, listener_jwt: Option<&'p Arc<Jwt>>) -> Effective<'p> {
        Effective { policies: self, listener_jwt }
    }

    /// The pools that get the client's request besides that of the action.
    pub(crate) fn further_pools(&self) -> impl Iterator<Item = &PoolName> {
        POLICIES.iter().flat_map(|entry| entry.policy.pools(self))
    }

    /// The pools that their guards ask.
    pub fn guard_pools(&self) -> impl Iterator<Item = &PoolName> {
        let services = &self.subrequests;
        let auth = services.forward_auth.iter().map(|auth| &auth.pool);
        let external = services.external.iter().map(|filter| &filter.pool);
        auth.chain(external).chain(services.firewall.iter().map(|one| &one.service.pool))
    }

    /// Whether a script or a filter among them could reject a request.
    pub fn may_reject_by_code(&self) -> bool {
        let comparison = Comparison {
            taken: &Self::default(),
            other: self,
            listener_jwt: None,
            listener_body_bytes: None,
        };
        self.effective(None).has_custom_guard() && comparison.lacks_guard_against(None)
    }

    /// What they have read from files and variables.
    pub fn secrets(&self) -> impl Iterator<Item = Secret<'_>> {
        POLICIES.iter().filter_map(|entry| entry.policy.secret(self))
    }
}

impl<'p> Effective<'p> {
    /// The ways in which its guards tell clients apart.
    pub fn authentications(self) -> impl Iterator<Item = Authentication> {
        self.active().filter_map(Policy::authentication)
    }

    /// Whether it may reject a request, or keeps its response private.
    pub(crate) fn restricts_access(self) -> bool {
        self.active().any(|policy| matches!(policy.role(), Role::Guard | Role::Privacy))
    }

    /// Whether a guard verifies credentials or asks a service, so that a client could guess them.
    pub fn checks_credentials(self) -> bool {
        self.authentications().any(|kind| kind != Authentication::Custom)
    }

    /// Whether a script, a filter or a service may set any header.
    pub fn has_custom_guard(self) -> bool {
        self.authentications().any(|kind| kind == Authentication::Custom)
    }

    /// Whether a request may have to wait before its verified headers are certain.
    pub fn delays_verification(self) -> bool {
        self.active().any(|policy| policy.delays_verification(self.policies))
    }

    /// The headers that its policies read or set.
    pub fn headers(self) -> impl Iterator<Item = HeaderUse<'p>> {
        POLICIES.iter().flat_map(move |entry| entry.policy.headers(self))
    }

    /// The headers that its guards verify themselves.
    pub fn verified_headers(self) -> impl Iterator<Item = &'p str> {
        self.headers().filter_map(|used| match used {
            HeaderUse::Verifies(name) => Some(name),
            _ => None,
        })
    }

    /// The names and prefixes of the headers that its guards take from a service.
    pub fn copied_headers(self) -> impl Iterator<Item = &'p str> {
        self.headers().filter_map(|used| match used {
            HeaderUse::Copies(name) => Some(name),
            _ => None,
        })
    }

    /// Whether a guard reads the client's own value of this header, even if it then replaces it.
    pub fn is_credential(self, name: &str) -> bool {
        matches!(name, "authorization" | "cookie")
            || self.headers().any(|used| used == HeaderUse::Reads(name))
    }

    /// The headers in which its guards tell targets who the client is.
    pub fn identity_headers(self) -> impl Iterator<Item = &'p str> {
        self.headers().filter_map(move |used| match used {
            HeaderUse::Verifies(name) | HeaderUse::Copies(name) if !self.is_credential(name) => {
                Some(name)
            }
            _ => None,
        })
    }

    fn active(self) -> impl Iterator<Item = &'static dyn Policy> {
        POLICIES
            .iter()
            .map(|entry| entry.policy)
            .filter(move |policy| policy.handles_requests(self))
    }
}
