//! Translates the labels of a service into the keys of a pool.

use std::time::Duration;

use super::known_keys::flag;
use super::middlewares::Effects;
use super::objects::Keys;
use super::options::Options;

const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_COOKIE_AGE: Duration = Duration::from_hours(365 * 24);

pub(super) fn translate(keys: &Keys<'_>, effects: &mut Effects) {
    let options = Options::below(keys, "loadbalancer");
    for (key, value) in &options.0 {
        match (key.as_str(), *value) {
            ("server.scheme", "https") => effects.set("tls", true),
            ("server.scheme", "h2c") => effects.set("protocol", "http2"),
            ("strategy", "p2c") => effects.set("algorithm", "p2c"),
            ("server.scheme" | "server.port", _) | ("strategy", "wrr") => {}
            ("passhostheader", _) if options.flag(key) => {}
            _ if key.starts_with("sticky") || key.starts_with("healthcheck.") => {}
            _ => effects.differs(&format!("`loadbalancer.{key}` has no effect")),
        }
    }

    if is_sticky(keys) {
        affinity(&Options::below(&options.0, "sticky.cookie"), effects);
    }
    let health = Options::below(&options.0, "healthcheck");
    if !health.0.is_empty() {
        health_check(&health, effects);
    }
}

pub(super) fn is_sticky(keys: &Keys<'_>) -> bool {
    let is_off = |key| keys.get(key).is_some_and(|value| flag(value) == Some(false));
    let cookie = "loadbalancer.sticky.cookie";
    keys.keys().any(|key| key.starts_with(cookie))
        && !is_off(cookie)
        && !is_off("loadbalancer.sticky")
}

fn affinity(cookie: &Options<'_>, effects: &mut Effects) {
    effects.set("affinity.by", "cookie");
    effects.differs("the sticky cookie has Evenkeel's value and flags");

    for (key, value) in &cookie.0 {
        match (key.as_str(), &*value.to_ascii_lowercase()) {
            ("name", _) => effects.set("affinity.cookie", *value),
            ("domain", domain) => effects.set("affinity.domain", domain.trim_start_matches('.')),
            ("path", path) if path.starts_with('/') => effects.set("affinity.path", *value),
            ("maxage", _) if let Some(seconds) = cookie.positive(key) => {
                effects.set("affinity.max_age", Duration::from_secs(seconds).min(MAX_COOKIE_AGE));
            }
            ("samesite", mode @ ("lax" | "strict" | "none")) => {
                effects.set("affinity.same_site", mode);
            }
            _ => {}
        }
    }
}

fn health_check(options: &Options<'_>, effects: &mut Effects) {
    let interval = options.duration("interval").unwrap_or(DEFAULT_INTERVAL);
    let down_interval = options.duration("unhealthyinterval").unwrap_or(interval);
    let timeout = options.duration("timeout").unwrap_or(DEFAULT_TIMEOUT);
    effects.set("health.interval", interval);
    effects.set("health.down_interval", down_interval);
    effects.set("health.timeout", timeout.min(interval));
    if timeout > interval {
        effects.differs("a probe times out after its interval");
    }

    // In Traefik, each probe decides.
    effects.set("health.rise", 1);
    effects.set("health.fall", 1);
    if let Some(port) = options.positive("port") {
        effects.set("health.port", port);
    }
    if let Some(scheme) = options.text("scheme")
        && (scheme == "https") != effects.pool_keys.contains_key("tls")
    {
        effects.set("health.tls", scheme == "https");
    }

    if options.text("mode") == Some("grpc") {
        return effects.set("health.check", "grpc");
    }
    effects.set("health.check", "http");
    if options.text("followredirects").and_then(flag) != Some(false) {
        effects.differs("probes do not follow redirects");
    }

    for (key, value) in &options.0 {
        match key.as_str() {
            "path" => effects.set("health.path", format!("/{}", value.trim_start_matches('/'))),
            "method" => effects.set("health.method", *value),
            "hostname" => effects.set("health.host", *value),
            "status" if *value != "0" => effects.set("health.expect.status", *value),
            // Go ignores this header.
            "headers.host" => {}
            _ if key.starts_with("headers.") => effects.set(&format!("health.{key}"), *value),
            _ => {}
        }
    }
}
