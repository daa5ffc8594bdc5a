//! Reads the routes of a listener.

use std::cell::LazyCell;
use std::sync::Arc;

use evenkeel_route::PathPattern;
use evenkeel_types::{PoolName, Regex};

use crate::Role;
use crate::action;
use crate::action::Action;
use crate::conditions::WHEN;
use crate::conditions::{self, WhenReader};
use crate::duplicates::{RouteNames, UsedConditions};
use crate::final_request::{hints, table};
use crate::guards::has_role;
use crate::identity_headers::IdentityHeaders;
use crate::next_routes;
use crate::path_bypass::RouteSet;
use crate::policies::action::tables::php::Php;
use crate::policies::guard::tables::jwt::Jwt;
use crate::policies::guard::tables::jwt::hint_at_audience;
use crate::policies::limit::tables::client_key::ClientKey;
use crate::removed_limit_keys::{self, ListenerRules};
use crate::route_keys::{Policies, ROUTE, RouteKeys};
use crate::routes::Route;
use crate::shadowing;
use crate::site_members::{self, Inheritance, Sites};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;
use evenkeel_schema::read::{TableCache, TableKey};

type RouteReader<'a> = Reader<'a, RouteKeys>;

/// What the routes of a listener match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    /// HTTP requests.
    Requests,
    /// TCP connections.
    Connections,
}

/// Reads a listener's routes. `jwt` is the listener's JWT configuration.
pub fn read(
    readers: &[RouteReader<'_>],
    traffic: Traffic,
    jwt: Option<&Arc<Jwt>>,
) -> Vec<Arc<Route>> {
    read_with_rules(readers, traffic, ListenerRules { jwt, ..ListenerRules::default() })
}

/// Like [`read`], for a listener that may have scripts and a rate limit.
pub fn read_with_rules(
    readers: &[RouteReader<'_>],
    traffic: Traffic,
    listener: ListenerRules<'_>,
) -> Vec<Arc<Route>> {
    let jwt = listener.jwt;
    let mut earlier = EarlierRoutes::default();
    let mut routes = Vec::new();
    let mut positions = Vec::new();
    let mut handing_over = Vec::new();
    for reader in readers {
        if let Some(route) = reuse_or_read(reader, &mut earlier, traffic, jwt) {
            earlier.sites.add(&route);
            if !route.policies.next_route.is_empty() {
                handing_over.push((routes.len(), reader.key_position(ROUTE.next_route)));
            }
            routes.push(route);
            positions.push(reader.key_position(ROUTE.when));
        }
    }
    if let Some(first) = readers.first() {
        site_members::check_outside_routes(first.cx, &mut routes, &positions);
        // If a route is missing because it is invalid, its name is no second problem.
        if routes.len() == readers.len() {
            next_routes::check(first.cx, &routes, &handing_over);
            next_routes::hint_at_unused(first.cx, &routes, &positions);
            next_routes::hint_at_lost_keys(first.cx, &routes, &positions);
        }
        table::mark_sites(&mut routes);
        crate::htaccess::exempt(first.cx, &mut routes);
        hints::hint(first.cx, &routes, &positions, jwt);
        let set = RouteSet {
            routes: &routes,
            pool: listener.pool,
            jwt,
            max_body_bytes: None,
            policies: None,
        };
        shadowing::hint(first.cx, set, &positions);
        crate::htaccess::hint(first.cx, &routes, &positions);
        removed_limit_keys::hint(first.cx, &routes, &positions, listener);
        hint_at_identity_conditions(first.cx, &routes, &positions, jwt);
        for (route, position) in routes.iter().zip(&positions) {
            if let Some(tokens) = route.policies.access_control.tokens(jwt) {
                hint_at_audience(first.cx, position, tokens, route.when.host.is_some());
            }
        }
    }
    routes
}

fn hint_at_identity_conditions(
    cx: &ReadContext<'_>,
    routes: &[Arc<Route>],
    positions: &[Position],
    jwt: Option<&Arc<Jwt>>,
) {
    let identity = LazyCell::new(|| IdentityHeaders::new(routes, jwt, None).all);

    for (route, position) in routes.iter().zip(positions) {
        if let Some((name, _)) = route.when.headers.iter().find(|(name, _)| identity.has(name)) {
            cx.hint(
                position,
                format!("this route never matches: {name:?} is set by a guard, after routing"),
                "to restrict a route to some users, use `jwt.require`",
            );
        }
    }
}

/// The names and conditions that a listener's routes have used so far.
#[derive(Default)]
pub struct EarlierRoutes<'a> {
    names: RouteNames,
    sites: Sites<'a>,
    conditions: UsedConditions,
}

/// Takes a route from the previous load if its table is unchanged, and otherwise reads it.
fn reuse_or_read<'a>(
    reader: &RouteReader<'a>,
    earlier: &mut EarlierRoutes<'a>,
    traffic: Traffic,
    jwt: Option<&Arc<Jwt>>,
) -> Option<Arc<Route>> {
    // A route builds on the `jwt` of its listener, whose keys may be in a file that has changed.
    if jwt.is_some() {
        return read_route(reader, earlier, traffic, jwt, None).map(Arc::new);
    }

    let table = reader.table?;
    let cache = reader.cx.shared::<TableCache<Route>>();
    let key = match traffic {
        Traffic::Requests => TableKey::new("http", table),
        Traffic::Connections => TableKey::new("tcp", table),
    };

    if let Some(route) = cache.get(&key)
        && earlier.sites.has_same_main_route(&route)
    {
        check_reused(&route, reader, earlier);
        cache.insert(key, &route);
        return Some(route);
    }

    // The reference in `pool` is the one use of the context that `check_reused` repeats.
    let expected_uses = reader.cx.uses() + usize::from(reader.has(ROUTE.pool));
    let problems = reader.cx.count();
    let route = Arc::new(read_route(reader, earlier, traffic, jwt, None)?);

    if reader.cx.uses() == expected_uses && reader.cx.count() == problems {
        cache.insert(key, &route);
    }
    Some(route)
}

/// Repeats those steps of [`read_route`] that involve other routes and pools.
fn check_reused<'a>(route: &Route, reader: &RouteReader<'a>, earlier: &mut EarlierRoutes<'a>) {
    let problems = reader.cx.count();
    let name = earlier.names.read(reader);

    if route.is_site() {
        earlier.sites.role(reader, name.as_ref());
    }
    if reader.cx.count() == problems {
        earlier.conditions.add(&route.when, reader);
    }

    // Reading the key records that the pool must exist.
    reader.get(ROUTE.pool);
}

/// Reads one route, of a file or of a contribution. With an `action`, its keys need none.
pub fn read_route<'a>(
    reader: &RouteReader<'a>,
    earlier: &mut EarlierRoutes<'a>,
    traffic: Traffic,
    jwt: Option<&Arc<Jwt>>,
    action: Option<Action>,
) -> Option<Route> {
    let problems = reader.cx.count();
    let name = earlier.names.read(reader);
    let table = reader.table_or_defaults(ROUTE.when);
    if traffic == Traffic::Connections {
        reject_http_only(reader, &table);
    } else if table.has(WHEN.alpn) {
        let advice =
            "use the condition `path` instead; HTTP routes do not depend on the HTTP version";
        table.conflict(WHEN.alpn, "`alpn` is only for protocol = \"tcp\"", advice);
    }

    let role = earlier.sites.role(reader, name.as_ref())?;
    let site = role.inheritance();
    let mut when = conditions::read(&table);
    if let Some(site) = site {
        site.override_site(&mut when, reader, jwt.is_some());
        site.restrict(&mut when, reader);
    }

    // Conditions with a problem are incomplete, and may only look like those of another route.
    let is_complete = reader.cx.count() == problems;
    when.order = reader.get(ROUTE.order);
    when.rank = reader.get(ROUTE.rank);
    if is_complete {
        earlier.conditions.add(&when, reader);
    }
    // In a file, they have been replaced by their keys.
    if reader.has(ROUTE.snippets) {
        let message = "only a configuration file can use `snippets`";
        reader.conflict(ROUTE.snippets, message, "write the keys themselves");
    }
    let regex = when.path.as_ref().and_then(PathPattern::regex);
    let inherited_jwt = site.and_then(Inheritance::jwt).or(jwt);
    let merged = site.and_then(|site| site.merged(reader));
    let policies = read_policies(merged.as_ref().unwrap_or(reader), regex, inherited_jwt);
    let action = match site {
        Some(site) if !site.has_action => site.main.action.clone(),
        _ if let Some(pool) = policies.php.as_ref().and_then(Php::pool) => php_action(reader, pool),
        _ => action.or_else(|| read_action(reader, regex))?,
    };

    if let Some(files) = &policies.files {
        if !action.serves_path() {
            let message = "`files` cannot be combined with `respond` or `redirect`";
            reader.conflict(ROUTE.files, message, "keep one of them");
        } else if action != Action::Files
            && files.fallback.is_some()
            && (policies.php.is_none() || policies.front_script().is_some())
        {
            let message = "both `files.fallback` and a pool are to respond if a file is missing";
            reader.conflict(
                ROUTE.files,
                message,
                "give the pool a route of its own, such as /api/**; with `php`, set fastcgi.script = \"none\"",
            );
        }
    }
    if traffic == Traffic::Requests && reader.has(ROUTE.subset) && action.pools().next().is_none() {
        let advice = "add `pool` or `split`, or remove it";
        reader.conflict(ROUTE.subset, "`subset` has no effect without a pool", advice);
    }
    let label = conditions::label(name.as_ref(), &when);
    let issuer = reader.get(ROUTE.issuer);
    let route = Route { name, label, when, action, policies, issuer, origin: None, site: None };
    let route = role.apply(route, reader);
    if route.policies.php.is_some() && reader.has(ROUTE.php) && reader.cx.count() == problems {
        check_php(&route, reader);
    }
    hint_at_rewritten_path(&route, reader);
    hint_at_late_limit_key(&route, reader, jwt);
    Some(route)
}

/// Most routes of a large file only select a pool, and need none of the readers of policies.
fn read_policies(
    reader: &RouteReader<'_>,
    regex: Option<&Regex>,
    jwt: Option<&Arc<Jwt>>,
) -> Policies {
    const PLAIN_KEYS: [&str; 4] =
        [ROUTE.name.name(), ROUTE.site.name(), ROUTE.when.name(), ROUTE.pool.name()];

    let mut keys = reader.table.iter().flat_map(|table| table.members());
    if keys.all(|key| PLAIN_KEYS.contains(&key.name.as_str())) {
        return Policies::default();
    }

    Policies::read(reader, regex, jwt).unwrap_or_default()
}

/// In Envoy, a script runs before the path is rewritten, so its rules are for the client's paths.
fn hint_at_rewritten_path(route: &Route, reader: &RouteReader<'_>) {
    let policies = &route.policies;
    if reader.has(ROUTE.rewrite)
        && !policies.rewrite.keeps_path()
        && let Some(script) = policies.scripts.iter().find(|it| it.code.program.mentions(":path"))
    {
        reader.cx.hint(
            &reader.key_position(ROUTE.rewrite),
            format!("the script {:?} sees the path after this `rewrite`", script.name.as_str()),
            "make sure that the script expects the rewritten path, or let the script rewrite the \
             path",
        );
    }
}

/// If only a script names the user, the address is all that can limit guesses before authentication.
fn hint_at_late_limit_key(route: &Route, reader: &RouteReader<'_>, jwt: Option<&Arc<Jwt>>) {
    let Some(limit) = &route.policies.access_control.rate_limit else { return };
    let ClientKey::Header(name) = &limit.key else { return };
    let effective = route.policies.effective(jwt);

    if (reader.has(ROUTE.rate_limit) || reader.has(ROUTE.scripts))
        && effective.checks_credentials()
        && !effective.is_credential(name)
        && !effective.identity_headers().any(|verified| verified == &**name)
        && route.policies.scripts.iter().any(|script| script.code.program.mentions(name))
    {
        reader.cx.hint(
            &reader.key_position(ROUTE.rate_limit),
            format!("if only a script sets {name:?}, failed logins limit all users at the same address"),
            "let `rate_limit.key` name a cookie, or a header that the guard sets, such as one in `forward_auth.copy_headers`",
        );
    }
}

fn php_action(reader: &RouteReader<'_>, pool: PoolName) -> Action {
    let others = [
        ROUTE.pool.untyped(),
        ROUTE.endpoint.untyped(),
        ROUTE.split.untyped(),
        ROUTE.respond.untyped(),
        ROUTE.redirect.untyped(),
    ];
    if let Some(other) = others.into_iter().find(|key| reader.has(*key)) {
        let message = format!("a route can only have one action, not php and {}", other.name());
        reader.conflict(
            other,
            message,
            "keep only one of the two keys, or write php = true beside a pool",
        );
    }
    Action::Pool(pool)
}

fn check_php(route: &Route, reader: &RouteReader<'_>) {
    if route.policies.files.is_none() {
        let advice =
            "add it; if the files are only at the target, use `pool` and `fastcgi.script` instead";
        reader.conflict(ROUTE.php, "`php` needs `files.root`, to know which scripts exist", advice);
    } else if let Some((files, script)) =
        route.policies.files.as_ref().zip(route.policies.front_script())
        && route.policies.fastcgi.as_ref().is_some_and(|own| own.script.is_some())
        && !files.runs(script.trim_start_matches('/'))
    {
        let message = format!("`files.scripts` does not let the `fastcgi.script` {script} run");
        reader.conflict(ROUTE.php, message, "add it there");
    } else if route.action.pools().next().is_none() {
        reader.conflict(
            ROUTE.php,
            "no pool runs these scripts",
            "write the address of php-fpm instead of true",
        );
    }
}

/// Rejects conditions and actions that exist only for HTTP requests, not for connections.
fn reject_http_only(reader: &RouteReader<'_>, when: &WhenReader<'_>) {
    let conditions = [
        WHEN.path.untyped(),
        WHEN.method.untyped(),
        WHEN.header.untyped(),
        WHEN.query.untyped(),
        WHEN.query_string.untyped(),
        WHEN.cookie.untyped(),
        WHEN.handed_over.untyped(),
    ];
    for key in conditions.into_iter().filter(|key| when.has(*key)) {
        let message = format!("`{}` is only for protocol = \"http\"", key.name());
        when.conflict(
            key,
            message,
            "a TCP listener only has the conditions `host` and `alpn` (of TLS clients) and `from`",
        );
    }
    let of_tcp = [
        ROUTE.name.name(),
        ROUTE.when.name(),
        ROUTE.order.name(),
        ROUTE.rank.name(),
        ROUTE.pool.name(),
        ROUTE.endpoint.name(),
        ROUTE.split_by.name(),
    ];
    let keys = RouteKeys::SECTION.keys.iter().map(|key| Key::<RouteKeys, ()>::new(key));
    for key in keys.filter(|key| reader.has(*key) && !of_tcp.contains(&key.name())) {
        let advice = if [Role::Guard, Role::Limit]
            .into_iter()
            .any(|role| has_role(key.name(), role))
        {
            "on a TCP listener, set `allow`, `deny` and `max_connections` on the listener; they apply to all its routes"
        } else {
            "in a TCP listener, a route has only `when` and `pool`"
        };
        reader.conflict(key, format!("`{}` is only for protocol = \"http\"", key.name()), advice);
    }
}

/// Reads a route's action. `regex` is the route's path regex, if any.
fn read_action(reader: &RouteReader<'_>, regex: Option<&Regex>) -> Option<Action> {
    let actions = [
        ROUTE.pool.untyped(),
        ROUTE.split.untyped(),
        ROUTE.respond.untyped(),
        ROUTE.redirect.untyped(),
    ];
    let written: Vec<_> = actions.into_iter().filter(|key| reader.has(*key)).collect();
    if let [_, .., last] = written[..] {
        let names: Vec<_> = written.iter().map(|key| key.name()).collect();
        let message = format!("a route can only have one action, not {}", names.join(" and "));
        reader.conflict(last, message, "keep one of them");
        return None;
    }
    if reader.has(ROUTE.split_by) && !reader.has(ROUTE.split) {
        let advice = "add `split`, or remove it";
        reader.conflict(ROUTE.split_by, "`split_by` has no effect without `split`", advice);
    }
    if let Some(endpoint) = reader.item(ROUTE.endpoint) {
        if !reader.has(ROUTE.pool) {
            let advice =
                "add a `pool` that has discover = { agents = \"*\" }, whose settings apply";
            reader.conflict(ROUTE.endpoint, "`endpoint` needs `pool`", advice);
        }
        let name = |text: &str| {
            PoolName::endpoint(text).map_err(|error| ValueError::without_advice(error.to_string()))
        };
        let (pool, endpoint) = reader.get(ROUTE.pool).zip(endpoint.read(name))?;
        return Some(Action::Endpoint { pool, endpoint });
    }
    if reader.has(ROUTE.pool) {
        return reader.get(ROUTE.pool).map(Action::Pool);
    }
    if reader.has(ROUTE.split) {
        return split(reader);
    }
    if reader.has(ROUTE.respond) {
        return action::respond(&reader.table(ROUTE.respond)?);
    }
    if reader.has(ROUTE.redirect) {
        return action::redirect(&reader.table(ROUTE.redirect)?, regex);
    }
    if reader.has(ROUTE.files) {
        return Some(Action::Files);
    }
    let advice = "add one of `pool`, `split`, `files`, `respond` or `redirect`";
    reader.cx.problem(&reader.position, "this route has no action", Some(advice.into()));
    None
}

fn split(reader: &RouteReader<'_>) -> Option<Action> {
    let mut shares = Vec::new();
    let problems = reader.cx.count();
    for (name, item) in reader.map(ROUTE.split) {
        reader.cx.refer_to_pool(name, &item.position);
        let share = item.number().and_then(|share| u32::try_from(share).ok());
        shares.extend(PoolName::new(name).ok().zip(share));
    }
    if reader.cx.count() == problems && shares.iter().all(|(_, share)| *share == 0) {
        let advice = "write the pools with their shares: { api = 95, canary = 5 }";
        reader.conflict(ROUTE.split, "no pool of this `split` has a share", advice);
        return None;
    }
    let by = reader.parse(ROUTE.split_by);
    if matches!(by, Some(ClientKey::Claim(_))) {
        let advice = "write \"client-ip\", \"header:NAME\" or \"cookie:NAME\"";
        reader.conflict(
            ROUTE.split_by,
            "`split_by` cannot use a claim: requests are split before their tokens are verified",
            advice,
        );
    }
    Some(Action::Split { shares, by })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_without_keys_has_the_default_policies() {
        let read = with_defaults(|reader| Policies::read(reader, None, None));

        assert_eq!(read, Policies::default());
    }
}
