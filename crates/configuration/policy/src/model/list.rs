//! Every key of a route with its policy, and the questions that are asked of all of them.

use std::net::IpAddr;

use super::description::{Comparison, Policy, Role};
use crate::policies::{action, edit, guard, limit, privacy};
use crate::route_keys::{Policies, ROUTE, RouteKeys};
use evenkeel_schema::definition::{KeyDefinition, Table as _};
use evenkeel_schema::tree::Data;

/// A key of a route, and its rules.
#[derive(Clone, Copy)]
pub struct Entry {
    pub(crate) key: &'static KeyDefinition,
    pub(crate) policy: &'static dyn Policy,
}

/// In the order in which messages name them.
#[deny(unused_variables)]
pub(crate) static POLICIES: &[Entry] = &{
    // This pattern has no `..`, so that a new key does not compile until it has a policy.
    let RouteKeys {
        // These say which requests a route gets, and where they go.
        name: _,
        site: _,
        skip_guards: _,
        snippets: _,
        when: _,
        order: _,
        rank: _,
        pool: _,
        endpoint: _,
        split: _,
        split_by: _,
        respond: _,
        redirect: _,
        // This is about handshakes, which come before routing.
        issuer: _,

        allow,
        deny,
        basic_auth,
        jwt,
        login,
        forward_auth,
        firewall,
        external,
        scripts,
        filters,
        internal,
        maintenance,
        rate_limit,
        max_requests,
        max_body_bytes,
        bandwidth,
        ban_on,
        challenge,
        cache,
        subset,
        php,
        files,
        fastcgi,
        accel_redirect,
        next_route,
        rewrite,
        rewrite_response,
        serve_guarded,
        mirror,
        headers,
        cors,
        security_headers,
        compress,
        errors,
        buffer,
        timeouts,
    } = ROUTE;

    [
        Entry { key: allow.definition, policy: &guard::addresses::Allow },
        Entry { key: deny.definition, policy: &guard::addresses::Deny },
        Entry { key: basic_auth.definition, policy: &guard::basic_auth::BasicAuthPolicy },
        Entry { key: jwt.definition, policy: &guard::jwt::JwtPolicy },
        Entry { key: login.definition, policy: &guard::login::LoginPolicy },
        Entry { key: forward_auth.definition, policy: &guard::forward_auth::ForwardAuthPolicy },
        Entry { key: firewall.definition, policy: &guard::firewall::FirewallPolicy },
        Entry { key: external.definition, policy: &guard::external::ExternalPolicy },
        Entry { key: scripts.definition, policy: &guard::scripts::Scripts },
        Entry { key: filters.definition, policy: &guard::filters::Filters },
        Entry { key: internal.definition, policy: &guard::internal::Internal },
        Entry { key: maintenance.definition, policy: &guard::maintenance::Maintenance },
        Entry { key: &guard::handshake::KEY, policy: &guard::handshake::HandshakePolicy },
        Entry { key: rate_limit.definition, policy: &limit::rate_limit::RateLimitPolicy },
        Entry { key: max_requests.definition, policy: &limit::max_requests::MaxRequests },
        Entry { key: max_body_bytes.definition, policy: &limit::max_body_bytes::MaxBodyBytes },
        Entry { key: bandwidth.definition, policy: &limit::bandwidth::BandwidthPolicy },
        Entry { key: ban_on.definition, policy: &limit::ban_on::BanOn },
        Entry { key: challenge.definition, policy: &limit::challenge::ChallengePolicy },
        Entry { key: cache.definition, policy: &privacy::cache::CachePolicy },
        Entry { key: subset.definition, policy: &action::subset::SubsetPolicy },
        Entry { key: php.definition, policy: &action::php::PhpPolicy },
        Entry { key: files.definition, policy: &action::files::FilesPolicy },
        Entry { key: fastcgi.definition, policy: &action::fastcgi::FastCgiPolicy },
        Entry { key: accel_redirect.definition, policy: &action::accel_redirect::AccelRedirect },
        Entry { key: next_route.definition, policy: &action::next_route::NextRoutePolicy },
        Entry { key: rewrite.definition, policy: &action::rewrite::RewritePolicy },
        Entry {
            key: rewrite_response.definition,
            policy: &action::rewrite_response::ResponseRewritePolicy,
        },
        Entry { key: serve_guarded.definition, policy: &action::serve_guarded::ServeGuarded },
        Entry { key: mirror.definition, policy: &action::mirror::MirrorPolicy },
        Entry { key: headers.definition, policy: &edit::headers::HeadersPolicy },
        Entry { key: cors.definition, policy: &edit::cors::CorsPolicy },
        Entry {
            key: security_headers.definition,
            policy: &edit::security_headers::SecurityHeaders,
        },
        Entry { key: compress.definition, policy: &edit::compress::CompressPolicy },
        Entry { key: errors.definition, policy: &edit::errors::ErrorsPolicy },
        Entry { key: buffer.definition, policy: &edit::buffer::BufferPolicy },
        Entry { key: timeouts.definition, policy: &edit::timeouts::TimeoutsPolicy },
    ]
};

/// The key and the role of each policy that a route can have in a file.
pub fn policy_roles() -> Vec<(&'static str, Role)> {
    let written = POLICIES.iter().filter(|entry| RouteKeys::SECTION.key(entry.key.name).is_some());
    written.map(|entry| (entry.key.name, entry.policy.role())).collect()
}

pub(crate) fn policy_of(key: &str) -> Option<&'static dyn Policy> {
    POLICIES.iter().find(|entry| entry.key.name == key).map(|entry| entry.policy)
}

/// Whether an invalid route with this key must reject its requests, so that no other route serves them
/// without its protection. An unknown key may be a misspelt guard.
pub fn fails_closed(key: &str, value: &Data) -> bool {
    match policy_of(key) {
        Some(policy) => policy.fails_closed(value),
        None if key == ROUTE.respond.name() => !responds_with_success(value),
        // A site or a snippet may have guards.
        None if [ROUTE.site.name(), ROUTE.skip_guards.name(), ROUTE.snippets.name()]
            .contains(&key) =>
        {
            true
        }
        None => RouteKeys::SECTION.key(key).is_none(),
    }
}

impl Comparison<'_> {
    /// Whether `taken` is weaker than `other` in a policy with this role.
    pub(crate) fn is_weaker_in(self, role: Role) -> bool {
        POLICIES.iter().any(|entry| entry.policy.role() == role && entry.policy.is_weaker(self))
    }

    /// Whether `taken` lacks a guard of `other` that could reject a request of this client.
    pub(crate) fn lacks_guard_against(self, client: Option<IpAddr>) -> bool {
        POLICIES.iter().map(|entry| entry.policy).any(|policy| {
            policy.role() == Role::Guard
                && policy.is_weaker(self)
                && policy.may_reject(self, client)
        })
    }
}

impl Policies {
    /// Whether one of them decides by the path of a request, or builds on it.
    pub(crate) fn reads_path(&self) -> bool {
        POLICIES.iter().any(|entry| entry.policy.reads_path(self))
    }
}

fn responds_with_success(respond: &Data) -> bool {
    let status = respond.as_table().and_then(|table| table.get("status"));
    status.is_some_and(|status| matches!(status.data, Data::Integer(..400)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::route_keys::SiteGuard;

    #[test]
    fn skip_guards_takes_the_policies_that_can_be_removed() {
        let removable = POLICIES.iter().filter(|entry| entry.policy.remover().is_some());
        let keys: Vec<_> = removable.map(|entry| entry.key.name).collect();
        assert_eq!(keys, SiteGuard::ALL.map(SiteGuard::as_str));
    }
}
