//! What a route's responses tell the shared caches in front of the balancer.

use std::sync::Arc;

use crate::{Authentication, Effective, Jwt, Policies, Route, TokenLocation};

const CACHE_CONTROL: &str = "cache-control";

impl Effective<'_> {
    /// Whether it admits clients by something other than `Authorization`, which is the only
    /// credential that a cache knows (RFC 9111 §3.5).
    pub fn hides_credentials_from_caches(self) -> bool {
        let guards = &self.policies.access_control;
        let has_own_token_field = guards.tokens(self.listener_jwt).is_some_and(|jwt| {
            !jwt.is_optional
                && matches!(jwt.from, TokenLocation::Cookie(_) | TokenLocation::NamedHeader(_))
        });

        guards.login.is_some()
            || has_own_token_field
            || self.authentications().any(|kind| kind == Authentication::Service)
    }
}

impl Policies {
    /// The fixed values that its rules give the `Cache-Control` of responses, for any status.
    pub fn cache_control_values(&self) -> impl Iterator<Item = &str> {
        let by_status = self.response.by_status.iter().map(|entry| &entry.rules);

        std::iter::once(&self.response)
            .chain(by_status)
            .flat_map(|rules| rules.set.iter().chain(&rules.add))
            .filter(|(name, value)| &**name == CACHE_CONTROL && value.is_fixed())
            .map(|(_, value)| value.as_str())
    }
}

impl Route {
    /// Whether a header rule lets a shared cache give its guarded responses to anyone, without saying
    /// that they are public. `listener` and `jwt` are the policies and the tokens of its listener.
    pub fn leaves_sharing_open(&self, listener: &Policies, jwt: Option<&Arc<Jwt>>) -> bool {
        let has_rule = self
            .policies
            .cache_control_values()
            .chain(listener.cache_control_values())
            .next()
            .is_some();

        has_rule
            && self.policies.effective(jwt).hides_credentials_from_caches()
            && self
                .policies
                .within(listener)
                .cache_control_values()
                .any(|value| !decides_sharing(value))
    }
}

fn decides_sharing(value: &str) -> bool {
    let value = value.to_ascii_lowercase();
    let is_always_validated = value.contains("max-age=0") && !value.contains("stale-");

    is_always_validated
        || ["private", "public", "s-maxage", "no-store", "no-cache"]
            .iter()
            .any(|directive| value.contains(directive))
}
