//! Hints at a rate limit by a header that a script removes. Its requests then count by address too.

use std::collections::HashSet;
use std::sync::Arc;

use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::read::ReadContext;
use evenkeel_types::PoolName;

use crate::identity_headers::HeaderPatterns;
use crate::policies::guard::tables::jwt::Jwt;
use crate::policies::guard::tables::script::Script;
use crate::policies::limit::tables::client_key::ClientKey;
use crate::policies::limit::tables::rate_limit::RateLimit;
use crate::route_keys::Policies;
use crate::routes::Route;

/// What a listener applies to the requests of all its routes.
#[derive(Debug, Clone, Copy, Default)]
pub struct ListenerRules<'l> {
    /// Where requests without a route go.
    pub pool: Option<&'l PoolName>,
    /// The tokens that the listener requires.
    pub jwt: Option<&'l Arc<Jwt>>,
    /// The limit that all requests of the listener count towards.
    pub rate_limit: Option<&'l RateLimit>,
    /// The scripts that see every request of the listener.
    pub scripts: &'l [Arc<Script>],
}

/// For the listener's own scripts and limit.
pub fn hint_at_listener(cx: &ReadContext<'_>, position: &Position, listener: ListenerRules<'_>) {
    for name in unverified_keys(None, listener) {
        for script in listener.scripts.iter().filter(|it| it.code.program.seems_to_remove(name)) {
            add_hint(cx, position, script, name);
        }
    }
}

/// `positions` has one entry per route. Each script and header gets one hint.
pub(crate) fn hint(
    cx: &ReadContext<'_>,
    routes: &[Arc<Route>],
    positions: &[Position],
    listener: ListenerRules<'_>,
) {
    // `hint_at_listener` has these.
    let mut hinted = HashSet::new();
    for name in unverified_keys(None, listener) {
        hinted.extend(listener.scripts.iter().map(|script| (&script.name, name)));
    }

    for (route, position) in routes.iter().zip(positions) {
        for script in listener.scripts.iter().chain(&route.policies.scripts) {
            for name in unverified_keys(Some(route), listener) {
                if script.code.program.seems_to_remove(name) && hinted.insert((&script.name, name))
                {
                    add_hint(cx, position, script, name);
                }
            }
        }
    }
}

fn add_hint(cx: &ReadContext<'_>, position: &Position, script: &Script, header: &str) {
    let message = format!(
        "the rate limit by `{header}` also counts by address, because the script {:?} removes that header",
        script.name.as_str()
    );
    let advice = "if many clients share an address, let the script set a header of its own, and count by that";
    cx.hint(position, message, advice);
}

/// The headers that the limits count by, and that no guard sets. None if a limit by address applies too.
fn unverified_keys<'r>(route: Option<&'r Route>, listener: ListenerRules<'r>) -> Vec<&'r str> {
    let no_policies = Policies::default();
    let policies = route.map_or(&no_policies, |route| &route.policies);
    let identity: HeaderPatterns = policies.effective(listener.jwt).identity_headers().collect();

    let of_site = route.and_then(|route| route.site.as_ref()?.rate_limit.as_ref());
    let of_route = route.and_then(|route| route.policies.access_control.rate_limit.as_ref());
    let limits = [
        listener.rate_limit.map(|limit| &limit.key),
        of_site.map(|limit| &limit.key),
        of_route.map(|limit| &limit.key),
    ];

    let mut names = Vec::new();
    for key in limits.into_iter().flatten() {
        match key {
            ClientKey::Address => return Vec::new(),
            ClientKey::Header(name) if !identity.has(name) => names.push(&**name),
            _ => {}
        }
    }
    names
}
