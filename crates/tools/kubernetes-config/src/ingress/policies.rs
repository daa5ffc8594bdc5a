//! Translates the annotations for limits, timeouts, CORS, redirects and pools.

use evenkeel_config::contribution::{ContributedPool, ContributedRoute, escape_template};

use super::annotations::{Annotations, split_list};
use crate::endpoints::Backend;
use crate::pools::with_cookie_secret;

const DAY_SECONDS: u32 = 24 * 60 * 60;

// The defaults of ingress-nginx.
const BURST_MULTIPLIER: u32 = 5;
const COOKIE_NAME: &str = "INGRESSCOOKIE";
const CORS_MAX_AGE: u32 = 20 * DAY_SECONDS;
const CORS_METHODS: &str = "GET,PUT,POST,DELETE,PATCH,OPTIONS";
const CORS_HEADERS: &str = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";

pub(super) fn route(
    annotations: &Annotations<'_>,
    mut route: ContributedRoute,
) -> ContributedRoute {
    if let Some(size) = annotations.get("proxy-body-size") {
        route = match bytes(size) {
            Some(0) => route,
            Some(bytes) => route.set("max_body_bytes", bytes),
            None => {
                route.invalid("proxy-body-size", &format!("{size:?} is not a size such as \"8m\""))
            }
        };
    }
    for (name, key) in [
        ("proxy-read-timeout", "timeouts.response"),
        ("proxy-read-timeout", "timeouts.stream_idle"),
        ("proxy-send-timeout", "timeouts.send"),
    ] {
        if let Some(timeout) = seconds(annotations, name) {
            route = route.set(key, timeout);
        }
    }
    match annotations.get("upstream-vhost") {
        None | Some("$host" | "$http_host") => {}
        Some(host) if host.contains('$') => {
            route = route.invalid("upstream-vhost", "it has a variable that is not translated");
        }
        Some(host) => route = route.set("rewrite.host", escape_template(host)),
    }
    if let Some(prefix) = annotations.get("x-forwarded-prefix") {
        route = if prefix.contains('$') {
            route.invalid("x-forwarded-prefix", "it has a variable that is not translated")
        } else {
            route.set_request_header("x-forwarded-prefix", prefix)
        };
    }
    let limit = |name, unit| Some((annotations.number(name).filter(|rate| *rate > 0)?, unit));
    if let Some((rate, unit)) = limit("limit-rps", "s").or(limit("limit-rpm", "m")) {
        let multiplier = annotations.number("limit-burst-multiplier").unwrap_or(BURST_MULTIPLIER);
        let burst = rate.saturating_mul(multiplier).saturating_add(1).min(1_000_000);
        route =
            route.set("rate_limit.rate", format!("{rate}/{unit}")).set("rate_limit.burst", burst);
    }
    if protocol(annotations).is_none() {
        route = route.invalid("backend-protocol", "only HTTP, HTTPS, GRPC and GRPCS are supported");
    }
    if annotations.is_true("enable-cors") { cors(annotations, route) } else { route }
}

fn cors(annotations: &Annotations<'_>, mut route: ContributedRoute) -> ContributedRoute {
    let max_age =
        annotations.number("cors-max-age").unwrap_or(CORS_MAX_AGE).clamp(1, 30 * DAY_SECONDS);
    route = route.set("cors.max_age", format!("{max_age}s"));
    for (name, default, key) in [
        ("cors-allow-origin", "*", "cors.origins"),
        ("cors-allow-methods", CORS_METHODS, "cors.methods"),
        ("cors-allow-headers", CORS_HEADERS, "cors.headers"),
        ("cors-expose-headers", "*", "cors.expose"),
    ] {
        let list = split_list(annotations.get(name).unwrap_or(default));
        if list.is_empty() || list.contains(&"*") {
            continue;
        }
        route = route.set(key, list);
        // Browsers send no credentials to an origin of `*`.
        if key == "cors.origins" {
            route = route.set("cors.credentials", !annotations.is_false("cors-allow-credentials"));
        }
    }
    route
}

/// The status, and the template of the location if it can be translated.
pub(super) fn redirect(annotations: &Annotations<'_>) -> Option<(u16, Option<String>)> {
    [("temporal-redirect", 302), ("permanent-redirect", 301)].into_iter().find_map(
        |(name, default)| {
            let status =
                annotations.get(&format!("{name}-code")).and_then(|code| code.parse().ok());
            Some((
                status.unwrap_or(default),
                super::auth::location(annotations.get(name).filter(|to| !to.is_empty())?),
            ))
        },
    )
}

pub(super) fn changes_pool(annotations: &Annotations<'_>) -> bool {
    ["backend-protocol", "affinity", "proxy-connect-timeout"]
        .iter()
        .any(|name| annotations.get(name).is_some())
}

pub(super) fn pool(
    annotations: &Annotations<'_>,
    backend: Backend<'_>,
    mut pool: ContributedPool,
) -> ContributedPool {
    let (is_http2, has_tls) = protocol(annotations).unwrap_or_default();
    if is_http2 {
        pool = pool.set("protocol", "http2");
    }
    if has_tls {
        // As in ingress-nginx. Certificates do not name the addresses of pods.
        pool = pool.set("tls.verify", false);
    }
    if let Some(timeout) = seconds(annotations, "proxy-connect-timeout") {
        pool = pool.set("connect_timeout", timeout);
    }
    if annotations.get("affinity") != Some("cookie") {
        return pool;
    }
    pool = with_cookie_secret(pool.set("affinity.by", "cookie"), backend);
    pool =
        pool.set("affinity.cookie", annotations.get("session-cookie-name").unwrap_or(COOKIE_NAME));
    if let Some(domain) = annotations.get("session-cookie-domain") {
        pool = pool.set("affinity.domain", domain.trim_start_matches('.'));
    }
    if let Some(same_site) = annotations.get("session-cookie-samesite") {
        pool = pool.set("affinity.same_site", same_site.to_ascii_lowercase());
    }
    match annotations
        .number("session-cookie-max-age")
        .or(annotations.number("session-cookie-expires"))
    {
        Some(age) => pool.set("affinity.ttl", format!("{}s", age.clamp(1, 30 * DAY_SECONDS))),
        None => pool,
    }
}

/// Whether it is HTTP/2, and whether it has TLS.
fn protocol(annotations: &Annotations<'_>) -> Option<(bool, bool)> {
    match annotations.get("backend-protocol").unwrap_or("HTTP").to_ascii_uppercase().as_str() {
        "HTTP" | "AUTO_HTTP" => Some((false, false)),
        "HTTPS" => Some((false, true)),
        "GRPC" => Some((true, false)),
        "GRPCS" => Some((true, true)),
        _ => None,
    }
}

fn seconds(annotations: &Annotations<'_>, name: &str) -> Option<String> {
    let seconds: u32 = annotations.get(name)?.trim_end_matches('s').parse().ok()?;
    (seconds > 0).then(|| format!("{}s", seconds.min(DAY_SECONDS)))
}

fn bytes(size: &str) -> Option<i64> {
    let size = size.to_ascii_lowercase();
    let units = [("k", 10), ("m", 20), ("g", 30), ("", 0)];
    let (number, shift) =
        units.into_iter().find_map(|(unit, shift)| Some((size.strip_suffix(unit)?, shift)))?;
    number.parse::<u32>().ok().map(|number| i64::from(number) << shift)
}
