//! Sorts the annotations of an Ingress into translated ones, harmless ones and possible guards.

use std::collections::BTreeMap;

use crate::objects::Object;
use crate::output::Output;
use crate::pools::ANNOTATION_PREFIX;
use crate::spec::ingress::Ingress;

const NGINX_PREFIX: &str = "nginx.ingress.kubernetes.io/";

const TRANSLATED: &str = "affinity allowlist-source-range app-root auth-realm auth-response-headers auth-secret \
    auth-signin auth-type auth-url backend-protocol canary canary-by-cookie canary-by-header canary-by-header-pattern \
    canary-by-header-value canary-weight canary-weight-total cors-allow-credentials cors-allow-headers cors-allow-methods \
    cors-allow-origin cors-expose-headers cors-max-age denylist-source-range enable-cors force-ssl-redirect \
    limit-burst-multiplier limit-rpm limit-rps permanent-redirect permanent-redirect-code proxy-body-size \
    proxy-connect-timeout proxy-read-timeout proxy-send-timeout rewrite-target session-cookie-domain session-cookie-expires \
    session-cookie-max-age session-cookie-name session-cookie-samesite ssl-redirect temporal-redirect temporal-redirect-code \
    upstream-vhost use-regex whitelist-source-range x-forwarded-prefix";

/// Values that mean the same as no annotation.
const DEFAULTS: [(&str, &str); 6] = [
    ("auth-method", "GET"),
    ("auth-secret-type", "auth-file"),
    ("auth-tls-verify-client", "off"),
    ("enable-modsecurity", "false"),
    ("proxy-ssl-verify", "off"),
    ("ssl-passthrough", "false"),
];

/// The beginnings of names that are known to restrict no access. Any other name may, even if it is
/// misspelt.
const HARMLESS: &str = "affinity app-root auth-always-set-cookie auth-cache- auth-keepalive client-body-buffer-size \
    connection-proxy-header cors- custom-headers custom-http-errors default-backend enable-access-log enable-cors \
    enable-global-auth enable-opentelemetry enable-opentracing enable-rewrite-log from-to-www-redirect hsts \
    http2-push-preload limit- load-balance mirror- opentelemetry- opentracing- preserve-trailing-slash proxy-body-size \
    proxy-buffer proxy-busy- proxy-connect-timeout proxy-cookie- proxy-http-version proxy-max-temp- proxy-next-upstream \
    proxy-read-timeout proxy-redirect- proxy-request-buffering proxy-send-timeout relative-redirects rewrite-target satisfy \
    server-alias service-upstream session-cookie- ssl-ciphers ssl-prefer- ssl-redirect upstream-hash-by upstream-vhost \
    use-port-in-redirects use-regex websocket-services x-forwarded-prefix";

/// Parts of the prefixes of other controllers, and of the names of their access rules.
const OTHER_CONTROLLERS: &str = "ingress nginx haproxy konghq";
const OTHER_GUARDS: &str = "allow-list allowlist auth blacklist cidrs deny jwt middlewares plugins snippet source-range whitelist";

/// An Ingress with its translated annotations.
pub(super) struct Annotations<'o> {
    pub(super) ingress: &'o Object<Ingress>,
    /// Whether the defaults of ingress-nginx apply.
    pub(super) is_nginx: bool,
    pub(super) untranslated_guard: Option<&'o str>,
    values: BTreeMap<&'o str, &'o str>,
}

impl<'o> Annotations<'o> {
    pub(super) fn read(
        ingress: &'o Object<Ingress>,
        is_nginx: bool,
        output: &mut Output<'_>,
    ) -> Self {
        let mut read =
            Self { ingress, is_nginx, untranslated_guard: None, values: BTreeMap::new() };
        for (key, value) in &ingress.annotations {
            let value = value.trim();
            let may_be_guard = match key.strip_prefix(NGINX_PREFIX) {
                Some(name)
                    if value.is_empty() && name.ends_with("snippet")
                        || DEFAULTS.iter().any(|(key, default)| {
                            *key == name && default.eq_ignore_ascii_case(value)
                        }) =>
                {
                    continue;
                }
                Some(name) if is_nginx && TRANSLATED.split(' ').any(|known| known == name) => {
                    // Charts render unset values as empty text. An empty `auth-secret` must still
                    // reject requests.
                    if !value.is_empty() || name.starts_with("auth-") {
                        read.values.insert(name, value);
                    }
                    continue;
                }
                Some(name) => !HARMLESS.split(' ').any(|start| name.starts_with(start)),
                None if key.starts_with(ANNOTATION_PREFIX) => true,
                None => {
                    let (prefix, name) = key.split_once('/').unwrap_or_default();
                    if !OTHER_CONTROLLERS.split(' ').any(|part| prefix.contains(part)) {
                        continue;
                    }
                    OTHER_GUARDS.split(' ').any(|part| name.contains(part))
                }
            };
            if may_be_guard {
                read.untranslated_guard.get_or_insert(key);
            }
            if read.untranslated_guard != Some(key) {
                output.notice(&ingress.id, "AnnotationIgnored", format!("{key} is not translated"));
            }
        }
        read
    }

    pub(super) fn get(&self, name: &str) -> Option<&'o str> {
        self.values.get(name).copied()
    }

    pub(super) fn is_true(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value == "1" || value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn is_false(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value == "0" || value.eq_ignore_ascii_case("false"))
    }

    pub(super) fn number(&self, name: &str) -> Option<u32> {
        self.get(name)?.parse().ok()
    }

    /// A list with commas.
    pub(super) fn list(&self, name: &str) -> Option<Vec<&'o str>> {
        self.get(name).map(split_list)
    }
}

pub(super) fn split_list(text: &str) -> Vec<&str> {
    text.split(',').map(str::trim).filter(|entry| !entry.is_empty()).collect()
}
