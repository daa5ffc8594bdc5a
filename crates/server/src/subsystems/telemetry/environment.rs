//! OpenTelemetry's environment variables. Where data is sent, and with which credentials, is only
//! taken from the configuration.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_config::percent_decoded;
use evenkeel_telemetry::otlp::Resource;

/// The default of the key `service`.
const DEFAULT_SERVICE: &str = "evenkeel";
/// The specification's default.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_TIMEOUT: Duration = Duration::from_secs(3600);

/// Describes this process. `service` is the configured name.
pub(super) fn resource(service: &str, instance: &str) -> Resource {
    let version = env!("CARGO_PKG_VERSION");
    let host = evenkeel_net::host_name().unwrap_or_default();
    let own = [
        ("host.name", host.as_str()),
        ("telemetry.sdk.language", "rust"),
        ("telemetry.sdk.name", "evenkeel"),
        ("telemetry.sdk.version", version),
    ];
    let mut all = BTreeMap::from(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let listed = variable("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
    let pairs = listed.split(',').filter_map(|pair| pair.split_once('='));
    all.extend(
        pairs.map(|(name, value)| (percent_decoded(name.trim()), percent_decoded(value.trim()))),
    );
    let named = variable("OTEL_SERVICE_NAME").or(all.remove("service.name"));
    Resource {
        service: named.filter(|_| service == DEFAULT_SERVICE).unwrap_or_else(|| service.to_owned()),
        instance: all.remove("service.instance.id").unwrap_or_else(|| instance.to_owned()),
        version: all.remove("service.version").unwrap_or_else(|| version.to_owned()),
        attributes: all.into_iter().collect(),
    }
}

/// How long one attempt to export `traces` or `metrics` may take.
pub(super) fn timeout(signal: &str) -> Duration {
    let own = format!("OTEL_EXPORTER_OTLP_{}_TIMEOUT", signal.to_ascii_uppercase());
    let names = [own.as_str(), "OTEL_EXPORTER_OTLP_TIMEOUT"];
    match names.into_iter().find_map(|name| variable(name)?.parse().ok()) {
        None => DEFAULT_TIMEOUT,
        Some(0) => MAX_TIMEOUT,
        Some(milliseconds) => Duration::from_millis(milliseconds).min(MAX_TIMEOUT),
    }
}

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
