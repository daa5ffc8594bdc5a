//! `kubernetes.ingress.default_annotations`, which replace the settings in the ConfigMap of
//! ingress-nginx.

use evenkeel_translation::syntax::boolean;

use super::values::{NGINX_PREFIX, is_ignored};
use crate::objects::Object;
use crate::spec::ingress::Ingress;

/// Names for the same setting.
pub(super) const ALLOW_LISTS: [&str; 2] = ["allowlist-source-range", "whitelist-source-range"];
/// These belong to `auth-url`, and an Ingress has either all defaults for them or none.
const GLOBAL_AUTH: [&str; 6] = [
    "auth-method",
    "auth-response-headers",
    "auth-signin",
    "auth-signin-redirect-param",
    "auth-snippet",
    "auth-url",
];
/// The defaults for an Ingress, by their names without the prefix.
pub(super) fn of<'o>(
    ingress: &Object<Ingress>,
    settings: &'o evenkeel_config::Ingress,
) -> Vec<(&'o str, &'o str)> {
    let own = |name: &str| {
        let key = format!("{NGINX_PREFIX}{name}");
        ingress.annotations.get(&key).filter(|_| !is_ignored(&key, &settings.ignored_annotations))
    };
    let is_replaced = |name: &str| {
        if ALLOW_LISTS.contains(&name) {
            return ALLOW_LISTS.into_iter().any(|name| own(name).is_some());
        }
        if GLOBAL_AUTH.contains(&name) {
            let opts_out =
                own("enable-global-auth").and_then(|value| boolean(value.trim())) == Some(false);
            return opts_out || own("auth-url").is_some();
        }
        // Charts render unset values as empty text.
        own(name).is_some_and(|value| !value.trim().is_empty() || name.ends_with("-range"))
    };

    let all =
        settings.default_annotations.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    all.filter(|(name, _)| !is_replaced(name)).collect()
}

/// Whether this annotation of an Ingress has no effect, because the default `auth-url` applies. Its
/// own `auth-response-headers` could otherwise let clients send those of the default.
pub(super) fn overrides(defaults: &[(&str, &str)], name: &str) -> bool {
    GLOBAL_AUTH.contains(&name) && defaults.iter().any(|(default, _)| *default == "auth-url")
}
