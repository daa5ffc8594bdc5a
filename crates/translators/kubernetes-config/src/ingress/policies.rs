//! Translates the annotations for limits, timeouts, CORS and redirects.

use evenkeel_config::contribution::ContributedRoute;
use evenkeel_config::key;

use super::annotations::Annotations;
use super::pools::protocol;
use super::proxy_redirect;
use super::snippets::Blocks;
use super::values::{bytes, is_made_of, split_list};
use super::variables::template;
use crate::output::Output;

const DAY_SECONDS: u32 = 24 * 60 * 60;
const MAX_RATE: u32 = 1_000_000;

// The defaults of ingress-nginx.
const BURST_MULTIPLIER: u32 = 5;
const MAX_BODY_BYTES: u32 = 1 << 20;
const CORS_MAX_AGE: u32 = 20 * DAY_SECONDS;
const CORS_METHODS: &str = "GET,PUT,POST,DELETE,PATCH,OPTIONS";
const CORS_HEADERS: &str = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";

pub(super) fn route(
    annotations: &Annotations<'_>,
    blocks: Blocks<'_>,
    mut route: ContributedRoute,
    output: &mut Output<'_>,
) -> ContributedRoute {
    if let Some(name) = annotations.firewall {
        route = route.set(key!("firewall.name"), name);
    }

    if let Some(size) = blocks.max_body_size(annotations.get("proxy-body-size")) {
        route = match bytes(size) {
            Some(0) => route,
            Some(bytes) => route.set(key!("max_body_bytes"), bytes),
            None => {
                let message = format!(
                    "proxy-body-size: {size:?} is not a size such as \"8m\", so the limit is 1 MiB"
                );
                annotations.report(output, message);
                route.set(key!("max_body_bytes"), MAX_BODY_BYTES)
            }
        };
    }
    for (name, key) in [
        ("proxy-read-timeout", key!("timeouts.response")),
        ("proxy-read-timeout", key!("timeouts.stream_idle")),
        ("proxy-send-timeout", key!("timeouts.send")),
    ] {
        if let Some(timeout) = annotations.timeout(name) {
            route = route.set(key, timeout);
        }
    }
    for (name, key) in [
        ("upstream-vhost", key!("rewrite.host")),
        ("x-forwarded-prefix", key!("headers.request.set.x-forwarded-prefix")),
    ] {
        let Some(text) =
            annotations.get(name).filter(|text| !["$host", "$http_host"].contains(text))
        else {
            continue;
        };
        route = match template(text, annotations.ingress) {
            Some(value) => route.set(key, value),
            None => route.invalid(name, "it has a variable that is not translated"),
        };
    }
    route = rate_limit(annotations, route, output);
    if annotations.is_true("disable-proxy-intercept-errors") {
        route = route.set(key!("errors.replace"), false);
    }
    route = proxy_redirect::route(annotations, route, output);
    if protocol(annotations, false).is_none() {
        route = route.invalid(
            "backend-protocol",
            "only HTTP, HTTPS, AUTO_HTTP, GRPC and GRPCS are supported",
        );
    }
    if annotations.is_true("enable-cors") { cors(annotations, route, output) } else { route }
}

/// A route has one limit. Of two, the one that allows fewer requests in a minute applies.
fn rate_limit(
    annotations: &Annotations<'_>,
    route: ContributedRoute,
    output: &mut Output<'_>,
) -> ContributedRoute {
    let [per_second, per_minute] =
        ["limit-rps", "limit-rpm"].map(|name| annotations.number(name).unwrap_or(0).min(MAX_RATE));
    let (rate, unit) = match (per_second, per_minute) {
        (0, 0) => return route,
        (0, _) => (per_minute, "m"),
        (_, 1..) if per_minute < 60 * per_second => (per_minute, "m"),
        _ => (per_second, "s"),
    };
    if per_second > 0 && per_minute > 0 {
        let message =
            format!("limit-rps and limit-rpm: only the lower rate applies, which is {rate}/{unit}");
        annotations.report(output, message);
    }

    let multiplier = annotations.number("limit-burst-multiplier").unwrap_or(BURST_MULTIPLIER);
    let burst = rate.saturating_mul(multiplier).saturating_add(1).min(MAX_RATE);
    route
        .set(key!("rate_limit.rate"), format!("{rate}/{unit}"))
        .set(key!("rate_limit.burst"), burst)
}

fn cors(
    annotations: &Annotations<'_>,
    mut route: ContributedRoute,
    output: &mut Output<'_>,
) -> ContributedRoute {
    let written = split_list(annotations.get("cors-allow-origin").unwrap_or("*"));
    if !written.contains(&"*") {
        let (origins, invalid): (Vec<_>, _) = written.into_iter().partition(|text| is_origin(text));
        for text in invalid {
            annotations.report(output, format!("cors-allow-origin: {text:?} is not an origin"));
        }
        if origins.is_empty() {
            return route;
        }

        route = route.set(key!("cors.origins"), origins);
        // Browsers send no credentials to an origin of `*`.
        route =
            route.set(key!("cors.credentials"), !annotations.is_false("cors-allow-credentials"));
    }

    let max_age =
        annotations.number("cors-max-age").unwrap_or(CORS_MAX_AGE).clamp(1, 30 * DAY_SECONDS);
    route = route.set(key!("cors.max_age"), format!("{max_age}s"));
    for (name, default, key) in [
        ("cors-allow-methods", CORS_METHODS, key!("cors.methods")),
        ("cors-allow-headers", CORS_HEADERS, key!("cors.headers")),
        ("cors-expose-headers", "*", key!("cors.expose")),
    ] {
        let mut text = annotations.get(name).unwrap_or(default).to_owned();
        if key == key!("cors.methods") {
            text.make_ascii_uppercase();
        }

        let list = split_list(&text);
        if !list.is_empty() && !list.contains(&"*") {
            route = route.set(key, list);
        }
    }
    route
}

fn is_origin(text: &str) -> bool {
    let (_, host) = text.split_once("://").unwrap_or_default();
    !host.is_empty() && is_made_of(host.trim_start_matches("*."), "-.:[]")
}

/// The status, and the template of the location if it can be translated.
pub(super) fn redirect(annotations: &Annotations<'_>) -> Option<(u16, Option<String>)> {
    [("temporal-redirect", 302), ("permanent-redirect", 301)].into_iter().find_map(
        |(name, default)| {
            let status =
                annotations.get(&format!("{name}-code")).and_then(|code| code.parse().ok());
            Some((
                status.unwrap_or(default),
                template(annotations.get(name).filter(|to| !to.is_empty())?, annotations.ingress),
            ))
        },
    )
}
