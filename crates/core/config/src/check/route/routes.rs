//! `[[listener.NAME.route]]`.

use std::collections::HashMap;
use std::sync::Arc;

use evenkeel_http1::is_token;
use evenkeel_route::{PathPattern, RouteConditions, ValueMatcher};
use evenkeel_types::RegexError;

use crate::check::networks::networks;
use crate::check::pool::pool_references::PoolReference;
use crate::check::pool::pool_tls::alpn_name;
use crate::check::route::action;
use crate::check::route::labels::{self, RouteNames};
use crate::check::route::policies;
use crate::check::route::shadowing;
use crate::checked::{Jwt, Protocol, Route};
use crate::diagnostics::problem::{PendingDiagnostic, Position};
use crate::keys::{self, Key, LISTENER, Map, ROUTE, WHEN};
use crate::read::Reader;
use crate::values::unsafe_chars::find_unsafe_char;

type RouteReader<'a> = Reader<'a, keys::Route>;
type WhenReader<'a> = Reader<'a, keys::When>;

/// Reads a listener's routes. `jwt` is the listener's JWT configuration.
pub(crate) fn read(
    listener: &Reader<'_, keys::Listener>,
    uses: &mut Vec<PoolReference>,
    protocol: Protocol,
    jwt: Option<&Arc<Jwt>>,
) -> Vec<Arc<Route>> {
    let mut earlier = EarlierRoutes::default();
    let mut routes = Vec::new();
    let mut positions = Vec::new();
    for reader in listener.tables(LISTENER.route) {
        if let Some(route) = read_route(&reader, &mut earlier, uses, protocol, jwt) {
            routes.push(Arc::new(route));
            positions.push(reader.key_position(ROUTE.when));
        }
    }
    shadowing::hint(listener.cx, &routes, &positions);
    routes
}

/// The names and conditions that a listener's routes have used so far.
#[derive(Default)]
pub(crate) struct EarlierRoutes {
    names: RouteNames,
    conditions: HashMap<String, Position>,
}

/// Reads one route, of a file or of a contribution.
pub(crate) fn read_route(
    reader: &RouteReader<'_>,
    earlier: &mut EarlierRoutes,
    uses: &mut Vec<PoolReference>,
    protocol: Protocol,
    jwt: Option<&Arc<Jwt>>,
) -> Option<Route> {
    let problems = reader.cx.count();
    let name = earlier.names.read(reader);
    let conditions = reader.table_or_defaults(ROUTE.when);
    if protocol == Protocol::Tcp {
        reject_http_only(reader, &conditions);
    } else if conditions.has(WHEN.alpn) {
        let advice =
            "use the condition `path` instead; HTTP routes do not depend on the HTTP version";
        conditions.conflict(WHEN.alpn, "`alpn` is only for protocol = \"tcp\"", advice);
    }
    let when = when(&conditions);
    // With the same conditions, the same route always wins, so the other is never reached.
    let is_sure = reader.cx.count() == problems;
    if is_sure
        && let Some(other) = earlier.conditions.insert(format!("{when:?}"), reader.position.clone())
    {
        let message = "this route is never reached: another one has the same conditions";
        let advice = "remove it, or give it another condition";
        reader.cx.add(
            PendingDiagnostic::new(&reader.position, message)
                .with_advice(advice)
                .with_related(&other),
        );
    }
    let when = RouteConditions { order: reader.maybe(ROUTE.order), ..when };
    let regex = when.path.as_ref().and_then(PathPattern::regex);
    let policies = policies::read(reader, regex, uses, jwt);
    let action = action::read(reader, regex, uses)?;
    let label = labels::label(name.as_ref(), &when);
    Some(Route { name, label, when, action, policies, origin: None })
}

/// Rejects conditions and actions that exist only for HTTP requests, not for connections.
fn reject_http_only(reader: &RouteReader<'_>, when: &WhenReader<'_>) {
    let conditions = [
        WHEN.path.untyped(),
        WHEN.method.untyped(),
        WHEN.header.untyped(),
        WHEN.query.untyped(),
        WHEN.cookie.untyped(),
    ];
    for key in conditions.into_iter().filter(|key| when.has(*key)) {
        let message = format!("`{}` is only for protocol = \"http\"", key.name());
        when.conflict(
            key,
            message,
            "a TCP listener only has the conditions `host` and `alpn` (of TLS clients) and `from`",
        );
    }
    let access_keys = [
        ROUTE.allow.untyped(),
        ROUTE.deny.untyped(),
        ROUTE.rate_limit.untyped(),
        ROUTE.max_requests.untyped(),
        ROUTE.max_body_bytes.untyped(),
        ROUTE.basic_auth.untyped(),
        ROUTE.forward_auth.untyped(),
        ROUTE.jwt.untyped(),
    ];
    for key in access_keys.into_iter().filter(|key| reader.has(*key)) {
        let message = format!("`{}` is only for protocol = \"http\"", key.name());
        reader.conflict(
            key,
            message,
            "on a TCP listener, set `allow`, `deny` and `max_connections` on the listener; they apply to all its routes",
        );
    }
    let actions = [
        ROUTE.respond.untyped(),
        ROUTE.redirect.untyped(),
        ROUTE.split.untyped(),
        ROUTE.rewrite.untyped(),
        ROUTE.headers.untyped(),
        ROUTE.cors.untyped(),
        ROUTE.security_headers.untyped(),
        ROUTE.external.untyped(),
        ROUTE.filters.untyped(),
        ROUTE.mirror.untyped(),
        ROUTE.timeouts.untyped(),
        ROUTE.compress.untyped(),
    ];
    for key in actions.into_iter().filter(|key| reader.has(*key)) {
        let message = format!("`{}` is only for protocol = \"http\"", key.name());
        reader.conflict(key, message, "in a TCP listener, a route has only `when` and `pool`");
    }
}

fn when(reader: &WhenReader<'_>) -> RouteConditions {
    RouteConditions {
        host: reader.parse(WHEN.host),
        path: reader.parse(WHEN.path),
        methods: methods(reader),
        headers: pairs(reader, WHEN.header, field_name, is_field_value),
        query: pairs(
            reader,
            WHEN.query,
            |name| (!name.is_empty()).then(|| name.to_owned()),
            |_| true,
        ),
        cookies: pairs(
            reader,
            WHEN.cookie,
            |name| (!name.is_empty()).then(|| name.to_owned()),
            is_field_value,
        ),
        order: None,
        from: networks(reader, WHEN.from)
            .iter()
            .map(|net| (net.addr(), net.prefix_len()))
            .collect(),
        alpn: reader.entries(WHEN.alpn).iter().filter_map(alpn_name).collect(),
    }
}

fn methods(reader: &WhenReader<'_>) -> Vec<String> {
    let mut methods: Vec<String> = Vec::new();
    for item in reader.entries(WHEN.method) {
        let Some(text) = item.text() else { continue };
        if text.len() > 32 || !is_token(text.as_bytes()) {
            let advice = "write one such as \"GET\" or \"POST\"";
            item.problem(format!("{text:?} is not a method"), Some(advice.into()));
        } else if text.bytes().any(|b| b.is_ascii_lowercase()) {
            let advice =
                format!("methods are case-sensitive: write {:?}", text.to_ascii_uppercase());
            item.problem(format!("{text:?} is not a standard method"), Some(advice));
        } else if !methods.iter().any(|known| known == text) {
            methods.push(text.to_owned());
        }
    }
    methods
}

/// The pairs of a map. `name_of` normalises a name for comparison, or rejects it.
fn pairs(
    reader: &WhenReader<'_>,
    key: Key<keys::When, Map>,
    name_of: fn(&str) -> Option<String>,
    is_value: fn(&str) -> bool,
) -> Vec<(String, ValueMatcher)> {
    let kind = key.name();
    reader.texts(key, |name, item, value| {
        let Some(name) = name_of(name) else {
            item.problem(format!("{name:?} cannot be the name of a {kind}"), None);
            return None;
        };
        if value.len() > MAX_VALUE_BYTES || !is_value(value) {
            let advice = format!(
                "a value can have at most {MAX_VALUE_BYTES} bytes; a header value must not have \
                 control characters or surrounding spaces"
            );
            item.problem(format!("a {kind} cannot have this value"), Some(advice));
            return None;
        }
        let wanted =
            value.parse().map_err(|error: RegexError| item.problem(error.to_string(), None));
        Some((name, wanted.ok()?))
    })
}

/// A longer value would be compared with every request, and match none.
const MAX_VALUE_BYTES: usize = 4_096;

/// Names of headers are compared in lower case.
fn field_name(name: &str) -> Option<String> {
    is_token(name.as_bytes()).then(|| name.to_ascii_lowercase())
}

fn is_field_value(value: &str) -> bool {
    value.trim() == value && find_unsafe_char(value).is_none()
}
