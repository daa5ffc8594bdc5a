//! The cookies of a login: the session, a random value that ties an attempt to its browser, the hint
//! for the logout, and the proof that a user has logged in with this browser before.

use std::time::Duration;

use evenkeel_http1::{Head, remove_cookies};
use evenkeel_state::LoginListener;

use crate::filters::RequestContext;
use crate::filters::access::host_routes::reachable;

/// By whether the browser uses TLS. With `__Host-`, no other host can set or replace the cookie.
const PREFIXES: [&str; 2] = ["evenkeel-login-", "__Host-evenkeel-login-"];
/// The same for a cookie with a path, which `__Host-` does not allow.
const PATH_PREFIXES: [&str; 2] = [PREFIXES[0], "__Secure-evenkeel-login-"];
const ALL_PREFIXES: [&str; 3] = [PREFIXES[0], PREFIXES[1], PATH_PREFIXES[1]];

/// Removes the cookies of logins, with which a target could pose as the user. Where this port has no login
/// for the host, those with other names than ours belong to another balancer behind this one, so they stay.
#[inline(never)]
pub(crate) fn hide_login_cookies(head: &mut Head, ctx: &RequestContext<'_>) {
    if !has_login_cookie(head) {
        return;
    }

    if host_has_login(ctx) {
        remove_cookies(head, is_of_login, &mut ctx.parse_ctx.buffers.byte_vec());
    } else if other_port_has_login(ctx) {
        let is_own = |name: &[u8]| {
            let mut logins =
                ctx.parse_ctx.view.login_listeners.iter().flat_map(LoginListener::logins);
            is_of_login(name) && logins.any(|login| has_login_name(name, login))
        };
        remove_cookies(head, is_own, &mut ctx.parse_ctx.buffers.byte_vec());
    }
}

fn has_login_cookie(head: &Head) -> bool {
    let mut pairs = head.get_all("cookie").flat_map(|value| value.split(|byte| *byte == b';'));
    pairs.any(|pair| is_of_login(pair.trim_ascii()))
}

fn is_of_login(cookie_name: &[u8]) -> bool {
    ALL_PREFIXES.iter().any(|own| cookie_name.starts_with(own.as_bytes()))
}

/// See [`CookieNames::new`].
fn has_login_name(cookie_name: &[u8], login: &str) -> bool {
    cookie_name.strip_suffix(login.as_bytes()).is_some_and(|rest| rest.ends_with(b"-"))
}

fn host_has_login(ctx: &RequestContext<'_>) -> bool {
    let view = ctx.parse_ctx.view;
    let matched = ctx.route_match.route(view);
    let logins = &view.identity_headers.login_routes;

    matched.is_some_and(|route| route.policies.access_control.login.is_some())
        || reachable(view, logins, ctx.request.host_name(), matched).next().is_some()
}

/// A listener that is itself the target of the request needs its cookies.
fn other_port_has_login(ctx: &RequestContext<'_>) -> bool {
    let view = ctx.parse_ctx.view;
    let pool = ctx.route_match.pool(view, ctx.pool_index);
    let targets = || pool.iter().flat_map(|pool| &pool.targets);

    let mut has_login = false;
    for other in view.login_listeners.iter().filter(|other| other.config.name != view.config.name) {
        if other.has_login_for(ctx.request.host_name()) {
            if targets().any(|target| other.is_at(&target.address)) {
                return false;
            }
            has_login = true;
        }
    }
    has_login
}

#[derive(Debug, Clone)]
pub(super) struct CookieNames {
    session: [String; 2],
    browser: [String; 2],
    logout: [String; 2],
    known: [String; 2],
}

impl CookieNames {
    pub(super) fn new(login: &str) -> Self {
        let named = |kind: &str| PREFIXES.map(|prefix| format!("{prefix}{kind}-{login}"));
        let with_path = |kind: &str| PATH_PREFIXES.map(|prefix| format!("{prefix}{kind}-{login}"));
        Self {
            session: named("session"),
            browser: named("browser"),
            logout: with_path("logout"),
            known: with_path("known"),
        }
    }

    pub(super) fn session(&self, is_secure: bool) -> &str {
        &self.session[usize::from(is_secure)]
    }

    pub(super) fn logout(&self, is_secure: bool) -> &str {
        &self.logout[usize::from(is_secure)]
    }

    pub(super) fn known(&self, is_secure: bool) -> &str {
        &self.known[usize::from(is_secure)]
    }

    pub(super) fn browser(&self, is_secure: bool) -> &str {
        &self.browser[usize::from(is_secure)]
    }
}

/// The value of `Set-Cookie`. With `SameSite=Strict`, a browser would send no cookie when it comes
/// from the provider.
pub(super) fn set_cookie(name: &str, value: &str, path: &str, lifetime: Duration) -> String {
    let secure = if name.starts_with("__") { "; Secure" } else { "" };
    format!(
        "{name}={value}; Path={path}; Max-Age={}; HttpOnly; SameSite=Lax{secure}",
        lifetime.as_secs()
    )
}
