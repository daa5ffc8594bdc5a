//! Finds the guards in the `ConfigMap` of ingress-nginx, which cover all its Ingresses.

use serde_json::Value as Json;

/// Distributions give the object different names and labels, so these keys identify it.
const GUARDS: [&str; 12] = [
    "allowlist-source-range",
    "block-cidrs",
    "block-referers",
    "block-user-agents",
    "denylist-source-range",
    "enable-modsecurity",
    "force-ssl-redirect",
    "global-auth-url",
    "http-snippet",
    "location-snippet",
    "server-snippet",
    "whitelist-source-range",
];

/// One message for each guard that is set.
pub(crate) fn lost_guards(config_map: &Json) -> Vec<String> {
    let metadata = &config_map["metadata"];
    let namespace = metadata["namespace"].as_str().unwrap_or("default");
    let name = metadata["name"].as_str().unwrap_or_default();

    let is_set = |key: &&str| match &config_map["data"][*key] {
        Json::Null | Json::Bool(false) => false,
        Json::String(value) => !matches!(value.trim(), "" | "false"),
        _ => true,
    };
    let message = |key: &str| {
        format!(
            "ConfigMap {namespace}/{name}: {key} may restrict access and does not apply; move it to the Ingresses"
        )
    };
    GUARDS.into_iter().filter(is_set).map(message).collect()
}
