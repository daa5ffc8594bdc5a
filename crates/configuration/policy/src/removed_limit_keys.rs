//! Hints at a rate limit by a header that a script removes. Only the client's own value counts then.

use std::collections::HashSet;
use std::sync::Arc;

use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::read::ReadContext;

use crate::identity_headers::HeaderPatterns;
use crate::policies::guard::tables::jwt::Jwt;
use crate::policies::limit::tables::client_key::ClientKey;
use crate::routes::Route;

/// `positions` has one entry per route. Each script and header gets one hint.
pub(crate) fn hint(
    cx: &ReadContext<'_>,
    routes: &[Arc<Route>],
    positions: &[Position],
    jwt: Option<&Arc<Jwt>>,
) {
    let mut hinted = HashSet::new();

    for (route, position) in routes.iter().zip(positions) {
        for script in &route.policies.scripts {
            for name in unverified_keys(route, jwt) {
                if script.code.program.seems_to_remove(name) && hinted.insert((&script.name, name))
                {
                    let message = format!(
                        "a client can avoid the rate limit by varying `{name}`, because the script {:?} removes that header",
                        script.name.as_str()
                    );
                    cx.hint(position, message, "add a limit by address to the site or the listener, unless the script rejects unknown values");
                }
            }
        }
    }
}

/// The headers that the route's limits count by, and that no guard sets. None if a limit by address
/// applies too.
fn unverified_keys<'r>(route: &'r Route, jwt: Option<&Arc<Jwt>>) -> Vec<&'r str> {
    let identity: HeaderPatterns = route.policies.effective(jwt).identity_headers().collect();
    let of_site = route.site.iter().flat_map(|site| &site.rate_limit);

    let mut names = Vec::new();
    for limit in of_site.chain(&route.policies.access_control.rate_limit) {
        match &limit.key {
            ClientKey::Address => return Vec::new(),
            ClientKey::Header(name) if !identity.has(name) => names.push(&**name),
            _ => {}
        }
    }
    names
}
