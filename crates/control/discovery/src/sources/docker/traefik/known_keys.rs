//! The keys that Traefik 3 reads from labels, in lower case, and their values. With any other, it
//! drops the whole container.

/// Traefik reserves the higher priorities for itself.
const MAX_PRIORITY: i64 = i64::MAX - 1_000;

const MIDDLEWARES: &str = "addprefix basicauth buffering chain circuitbreaker compress contenttype \
    digestauth encodedcharacters errors forwardauth grpcweb headers inflightreq ipallowlist \
    ipwhitelist passtlsclientcert plugin ratelimit redirectregex redirectscheme replacepath \
    replacepathregex retry stripprefix stripprefixregex";

pub(super) fn of_router(key: &str, value: &str) -> bool {
    match key.split('.').collect::<Vec<_>>()[..] {
        ["rule" | "service" | "middlewares"]
        | ["tls", "options" | "certresolver"]
        | ["observability", "traceverbosity"] => true,
        ["entrypoints"] => value
            .split(',')
            .all(|name| name.trim().chars().all(|c| c.is_alphanumeric() || "-_.".contains(c))),
        ["rulesyntax"] => matches!(value, "v2" | "v3" | "default"),
        ["priority"] => integer(value).is_some_and(|priority| priority <= MAX_PRIORITY),
        ["tls"] | ["observability", "accesslogs" | "metrics" | "tracing"] => flag(value).is_some(),
        ["tls", list, "main" | "sans"] => list.starts_with("domains[") && list.ends_with(']'),
        _ => false,
    }
}

pub(super) fn of_service(key: &str, value: &str) -> bool {
    let Some(key) = key.strip_prefix("loadbalancer.") else { return key == "middlewares" };
    match key.split('.').collect::<Vec<_>>()[..] {
        ["server", "port" | "url"]
        | ["serverstransport"]
        | ["sticky", "cookie", "name" | "samesite" | "path" | "domain"]
        | ["healthcheck", "scheme" | "mode" | "path" | "method" | "hostname"]
        | ["healthcheck", "headers", _] => true,
        ["server", "scheme"] => matches!(value, "" | "http" | "https" | "h2c"),
        // A server with the weight 0 gets no requests.
        ["server", "weight"] => integer(value).is_some_and(|weight| weight > 0),
        ["strategy"] => matches!(value, "wrr" | "p2c" | "hrw" | "leasttime"),
        ["passhostheader" | "sticky"]
        | ["server", "preservepath"]
        | ["sticky", "cookie"]
        | ["sticky", "cookie", "secure" | "httponly"]
        | ["healthcheck", "followredirects"] => flag(value).is_some(),
        ["sticky", "cookie", "maxage"]
        | ["healthcheck", "status" | "port"]
        | ["passivehealthcheck", "maxfailedattempts"] => integer(value).is_some(),
        ["healthcheck", "interval" | "unhealthyinterval" | "timeout"]
        | ["passivehealthcheck", "failurewindow"]
        | ["responseforwarding", "flushinterval"] => is_duration(value),
        _ => false,
    }
}

/// Checks only the type of the middleware.
pub(super) fn of_middleware(key: &str) -> bool {
    MIDDLEWARES.split(' ').any(|kind| key.split('.').next() == Some(kind))
}

/// Like Go's `strconv.ParseBool`.
pub(super) fn flag(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// Only plain decimal numbers: Traefik reads `010` as octal.
pub(super) fn integer(text: &str) -> Option<i64> {
    text.parse().ok().filter(|number: &i64| number.to_string() == text)
}

/// A number of seconds, or a Go duration such as `1m30s`.
fn is_duration(text: &str) -> bool {
    let text = text.strip_prefix('-').unwrap_or(text);
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let is_unit = |unit| matches!(unit, "" | "ns" | "us" | "µs" | "ms" | "s" | "m" | "h");
    text.starts_with(is_numeric) && text.split(is_numeric).all(is_unit)
}
