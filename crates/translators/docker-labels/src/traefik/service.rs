//! Translates the labels of a service into the keys of a pool.

use std::time::Duration;

use evenkeel_config::Docker;
use evenkeel_config::key;

use super::known_keys::flag;
use super::middlewares::Effects;
use super::objects::Keys;
use super::options::Options;
use crate::definition::FILE_PROVIDER;

const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_COOKIE_AGE: Duration = Duration::from_hours(365 * 24);

/// `is_container` tells whether the target is a container, which is reached by its IP address.
pub(super) fn translate(
    keys: &Keys<'_>,
    is_container: bool,
    docker: &Docker,
    effects: &mut Effects,
) {
    let options = Options::below(keys, "loadbalancer");
    let transport =
        options.text("serverstransport").unwrap_or("default").trim_end_matches("@internal");
    // In Traefik's files, the name of a transport needs no provider.
    let skips_verification = docker.traefik_skip_verify.iter().any(|name| {
        name == transport || !is_container && name.strip_suffix(FILE_PROVIDER) == Some(transport)
    });

    for (key, value) in &options.0 {
        match (key.as_str(), *value) {
            ("server.scheme", "https") if skips_verification => {
                effects.set(key!("tls.verify"), false);
            }
            ("server.scheme", "https") if !is_container => effects.set(key!("tls"), true),
            ("server.scheme", "https") => {
                effects.set(key!("tls"), true);
                effects.needs_decision(
                    "its certificate must be valid for its address; for a self-signed one, add its \
                     `serversTransport`, or \"default\", to `docker.traefik_skip_verify`",
                );
            }
            ("serverstransport", _) if skips_verification => {}
            ("server.scheme", "h2c") => effects.set(key!("protocol"), "http2"),
            ("strategy", "p2c") => effects.set(key!("algorithm"), "p2c"),
            ("server.scheme" | "server.port", _) | ("strategy", "wrr") => {}
            ("passhostheader", _) if options.flag(key) => {}
            _ if key.starts_with("sticky") || key.starts_with("healthcheck.") => {}
            ("passhostheader" | "serverstransport" | "server.weight" | "strategy", _) => {
                effects.needs_decision(&format!("`loadbalancer.{key}` has no effect"));
            }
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
    effects.set(key!("affinity.by"), "cookie");
    effects.differs("the sticky cookie has Evenkeel's value and flags");

    for (key, value) in &cookie.0 {
        match (key.as_str(), &*value.to_ascii_lowercase()) {
            ("name", _) => effects.set(key!("affinity.cookie"), *value),
            ("domain", domain) => {
                effects.set(key!("affinity.domain"), domain.trim_start_matches('.'));
            }
            ("path", path) if path.starts_with('/') => effects.set(key!("affinity.path"), *value),
            ("maxage", _) if let Some(seconds) = cookie.positive(key) => {
                effects.set(
                    key!("affinity.max_age"),
                    Duration::from_secs(seconds).min(MAX_COOKIE_AGE),
                );
            }
            ("samesite", mode @ ("lax" | "strict" | "none")) => {
                effects.set(key!("affinity.same_site"), mode);
            }
            _ => {}
        }
    }
}

fn health_check(options: &Options<'_>, effects: &mut Effects) {
    let interval = options.duration("interval").unwrap_or(DEFAULT_INTERVAL);
    let down_interval = options.duration("unhealthyinterval").unwrap_or(interval);
    let timeout = options.duration("timeout").unwrap_or(DEFAULT_TIMEOUT);
    effects.set(key!("health.interval"), interval);
    effects.set(key!("health.down_interval"), down_interval);
    effects.set(key!("health.timeout"), timeout);

    // In Traefik, each probe decides.
    effects.set(key!("health.rise"), 1);
    effects.set(key!("health.fall"), 1);
    if let Some(port) = options.positive("port") {
        effects.set(key!("health.port"), port);
    }
    if let Some(scheme) = options.text("scheme")
        && (scheme == "https") != effects.pool_keys.keys().any(|key| key.starts_with("tls"))
    {
        effects.set(key!("health.tls"), scheme == "https");
    }

    if options.text("mode") == Some("grpc") {
        return effects.set(key!("health.check"), "grpc");
    }
    effects.set(key!("health.check"), "http");
    if options.text("followredirects").and_then(flag) != Some(false) {
        effects.differs("probes do not follow redirects");
    }

    for (key, value) in &options.0 {
        match key.as_str() {
            "path" => {
                effects.set(key!("health.path"), format!("/{}", value.trim_start_matches('/')));
            }
            "method" => effects.set(key!("health.method"), *value),
            "hostname" => effects.set(key!("health.host"), *value),
            "status" if *value != "0" => effects.set(key!("health.expect.status"), *value),
            // Go ignores this header.
            "headers.host" => {}
            _ if let Some(name) = key.strip_prefix("headers.") => {
                effects.set(&format!("{}.{name}", key!("health.headers")), *value);
            }
            _ => {}
        }
    }
}
