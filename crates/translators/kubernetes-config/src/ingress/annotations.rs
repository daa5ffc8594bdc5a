//! Sorts the annotations of an Ingress into translated ones, harmless ones and possible guards.

use std::borrow::Cow;
use std::collections::BTreeMap;

use evenkeel_config::IngressAnnotations;
use evenkeel_import::Snippet;
use evenkeel_translation::syntax::boolean;

use super::default_annotations::ALLOW_LISTS;
use super::values::{NGINX_PREFIX, bytes, is_ignored, is_usable, seconds, split_list};
use super::{default_annotations, snippets};
use crate::objects::Object;
use crate::output::Output;
use crate::pools::ANNOTATION_PREFIX;
use crate::spec::ingress::Ingress;

const TRANSLATED: &str = "affinity allowlist-source-range app-root auth-method auth-realm auth-response-headers auth-secret \
    auth-secret-type auth-signin auth-signin-redirect-param auth-snippet auth-tls-error-page auth-tls-match-cn \
    auth-tls-pass-certificate-to-upstream auth-tls-secret auth-tls-verify-client auth-type \
    auth-url backend-protocol canary canary-by-cookie canary-by-header canary-by-header-pattern \
    canary-by-header-value canary-weight canary-weight-total configuration-snippet cors-allow-credentials \
    cors-allow-headers cors-allow-methods cors-allow-origin cors-expose-headers cors-max-age denylist-source-range \
    disable-proxy-intercept-errors enable-cors force-ssl-redirect from-to-www-redirect limit-burst-multiplier limit-rpm limit-rps load-balance permanent-redirect \
    permanent-redirect-code proxy-body-size proxy-buffer-size proxy-connect-timeout proxy-read-timeout \
    proxy-redirect-from proxy-redirect-to \
    proxy-send-timeout rewrite-target satisfy server-alias server-snippet session-cookie-domain session-cookie-expires \
    session-cookie-max-age session-cookie-name session-cookie-path session-cookie-samesite ssl-passthrough \
    ssl-redirect temporal-redirect temporal-redirect-code upstream-hash-by upstream-vhost use-regex \
    whitelist-source-range x-forwarded-prefix";

/// Values that ask for what happens anyway.
const DEFAULTS: &[(&str, &str)] = &[
    ("affinity-canary-behavior", "sticky"),
    ("affinity-mode", "balanced"),
    ("affinity-mode", "persistent"),
    ("auth-secret-type", "auth-file"),
    ("enable-global-auth", "false"),
    ("enable-modsecurity", "false"),
    ("load-balance", "round_robin"),
    ("preserve-trailing-slash", "true"),
    ("proxy-buffering", "off"),
    ("proxy-http-version", "1.1"),
    // It maps only the internal name of nginx's upstream, which pods do not see.
    ("proxy-redirect-from", "default"),
    ("proxy-redirect-from", "off"),
    ("proxy-redirect-to", "off"),
    ("proxy-request-buffering", "off"),
    ("proxy-ssl-verify", "off"),
    ("satisfy", "all"),
    ("service-upstream", "false"),
    ("session-cookie-change-on-failure", "true"),
    ("ssl-passthrough", "false"),
];

/// Names that only size the buffers of nginx, or that ingress-nginx does not read either.
const WITHOUT_EFFECT: &str = "add-base-url client-body-buffer-size client-max-body-size enable-websocket enable-websockets \
    grpc-backend proxy-buffers-number proxy-busy-buffers-size proxy-max-temp-file-size secure-backends session-cookie-hash \
    listen-ports listen-ports-ssl use-forwarded-headers websocket-services";
/// The response heads that pools accept by default.
const DEFAULT_HEAD_BYTES: i64 = 32 << 10;

/// The beginnings of names that are known to restrict no access. Any other name may, even if it is
/// misspelt.
const HARMLESS: &str = "affinity app-root auth-always-set-cookie auth-cache- auth-keepalive client-body-buffer-size \
    connection-proxy-header cors- custom-headers custom-http-errors default-backend enable-access-log enable-cors \
    enable-opentelemetry enable-opentracing enable-rewrite-log from-to-www-redirect hsts \
    http2-push-preload limit- load-balance mirror- opentelemetry- opentracing- preserve-trailing-slash proxy-body-size \
    proxy-buffer proxy-busy- proxy-connect-timeout proxy-cookie- proxy-http-version proxy-max-temp- proxy-next-upstream \
    proxy-read-timeout proxy-redirect- proxy-request-buffering proxy-send-timeout relative-redirects rewrite-target satisfy \
    server-alias service-upstream session-cookie- ssl-ciphers ssl-prefer- ssl-redirect upstream-hash-by upstream-vhost \
    use-port-in-redirects use-regex websocket-services x-forwarded-prefix";

/// Parts of the prefixes of other controllers, and of the names of their access rules.
const OTHER_CONTROLLERS: &str = "ingress nginx haproxy konghq";
const OTHER_GUARDS: &str = "allow-list allowlist auth blacklist cidrs deny jwt middlewares plugins snippet source-range whitelist";

/// Names whose misspellings are recognized even in the prefix, or if they look harmless. A canary
/// that is not recognized would lack the guards of its main Ingress.
const GUARDS: &str = "allowlist-source-range auth-response-headers auth-secret auth-snippet auth-tls-secret auth-type auth-url canary \
    configuration-snippet denylist-source-range enable-modsecurity force-ssl-redirect limit-burst-multiplier limit-rpm limit-rps \
    server-snippet ssl-passthrough whitelist-source-range";
/// The guards that cover all Ingresses of a host.
const HOST_GUARDS: &str = "auth-tls-match-cn auth-tls-secret server-snippet";
const REGEX_SWITCHES: &str = "rewrite-target use-regex";
const REGEX_OPERATORS: [char; 9] = ['(', '[', '{', '|', '*', '+', '?', '$', '\\'];
const MAX_TYPOS: usize = 2;
const MAX_TIMEOUT_SECONDS: u64 = 24 * 60 * 60;

/// An Ingress with its translated annotations.
pub(super) struct Annotations<'o> {
    pub(super) ingress: &'o Object<Ingress>,
    /// Whether the defaults of ingress-nginx apply.
    pub(super) is_nginx: bool,
    pub(super) untranslated_guard: Option<String>,
    /// The same for the other Ingresses of its hosts.
    pub(super) untranslated_host_guard: Option<String>,
    pub(super) location_snippet: Option<Snippet>,
    pub(super) server_snippet: Option<Snippet>,
    /// Whether a `use-regex` or `rewrite-target` is misspelt, invalid or not translated.
    pub(super) may_mean_regex: bool,
    /// Whether its allow list is one of the default annotations.
    pub(super) has_default_allow_list: bool,
    /// The firewall that takes the place of ModSecurity, if the Ingress enables that.
    pub(super) firewall: Option<&'o str>,
    values: BTreeMap<&'o str, &'o str>,
}

impl<'o> Annotations<'o> {
    pub(super) fn read(
        ingress: &'o Object<Ingress>,
        settings: &'o evenkeel_config::Ingress,
        output: &mut Output<'_>,
    ) -> Self {
        let is_nginx = settings.annotations == IngressAnnotations::Nginx;
        let mut read = Self {
            ingress,
            is_nginx,
            untranslated_guard: None,
            untranslated_host_guard: None,
            location_snippet: None,
            server_snippet: None,
            may_mean_regex: false,
            has_default_allow_list: false,
            firewall: None,
            values: BTreeMap::new(),
        };

        let defaults = default_annotations::of(ingress, settings);
        read.has_default_allow_list = defaults.iter().any(|(name, _)| ALLOW_LISTS.contains(name));

        let own = ingress.annotations.iter().filter_map(|(key, value)| {
            let name = key.strip_prefix(NGINX_PREFIX).unwrap_or_default();
            let is_absent = is_ignored(key, &settings.ignored_annotations)
                || default_annotations::overrides(&defaults, name);
            (!is_absent).then(|| (Cow::from(key), name, value.as_str()))
        });
        let inherited = defaults
            .iter()
            .map(|&(name, value)| (format!("{NGINX_PREFIX}{name}").into(), name, value));

        for (key, name, value) in own.chain(inherited) {
            let (key, value) = (&*key, value.trim());
            if is_implied(name, value, ingress, settings) || is_default(name, value) {
                continue;
            }

            let is_unneeded = if is_nginx {
                is_repeated(key, ingress)
            } else {
                name == "auth-tls-verify-client" && value.eq_ignore_ascii_case("off")
            };
            if is_unneeded {
                continue;
            }

            if is_nginx && read.read_firewall(name, value, settings) {
                continue;
            }

            if name == "auth-tls-verify-depth" {
                let effect = "any chain that ends at auth-tls-secret is accepted";
                read.report(output, format!("{key} is not translated: {effect}"));
                continue;
            }

            let is_translated = is_nginx && TRANSLATED.split(' ').any(|known| known == name);
            if is_translated && !is_usable(name, value) {
                read.report(
                    output,
                    format!("{key}: {value:?} is not supported, so its default applies"),
                );
                continue;
            }
            if is_translated && is_valid(name, value) && read.read_snippet(name, value, output) {
                // Charts render unset values as empty text. An empty guard must still reject requests.
                if !value.is_empty() || name.starts_with("auth-") || name.ends_with("-range") {
                    read.values.insert(name, value);
                } else if resembles(key, REGEX_SWITCHES) {
                    let mut paths = ingress.spec.rules.iter().flat_map(|rule| &rule.http.paths);
                    read.may_mean_regex |= paths.any(|one| one.path.contains(REGEX_OPERATORS));
                }
                continue;
            }

            let may_mean_regex = resembles(key, REGEX_SWITCHES) && boolean(value) != Some(false);
            read.may_mean_regex |= may_mean_regex;

            let is_guard = if is_translated { !may_mean_regex } else { may_be_guard(key) };
            if is_guard && resembles(key, HOST_GUARDS) {
                read.untranslated_host_guard = Some(key.to_owned());
            }
            if is_guard && read.untranslated_guard.is_none() {
                read.untranslated_guard = Some(key.to_owned());
            } else if is_guard || may_mean_regex || is_for_controller(key) {
                read.report(output, format!("{key} is not translated"));
            }
        }
        read
    }

    /// Returns `true` if the operator's firewall stands in for this annotation.
    fn read_firewall(
        &mut self,
        name: &str,
        value: &str,
        settings: &'o evenkeel_config::Ingress,
    ) -> bool {
        let is_switch = matches!(name, "enable-modsecurity" | "enable-owasp-core-rules");
        if !is_switch || boolean(value) != Some(true) {
            return false;
        }

        self.firewall = settings.firewall.as_deref();
        self.firewall.is_some()
    }

    /// Returns `false` if it is a snippet that cannot be translated.
    fn read_snippet(&mut self, name: &str, text: &str, output: &mut Output<'_>) -> bool {
        if !name.ends_with("-snippet") {
            return true;
        }
        let snippet = match snippets::read(name, text, self.ingress) {
            Ok(snippet) => snippet,
            Err(error) => {
                self.report(output, error.to_string());
                return false;
            }
        };

        for note in &snippet.notes {
            self.report(output, note.clone());
        }
        match name {
            "configuration-snippet" => self.location_snippet = Some(snippet),
            "server-snippet" => self.server_snippet = Some(snippet),
            _ => {}
        }
        true
    }

    /// Reports a difference with which the Ingress is still served.
    pub(super) fn report(&self, output: &mut Output<'_>, message: String) {
        output.notice(&self.ingress.id, "AnnotationIgnored", message);
    }

    pub(super) fn has_any(&self, names: &str) -> bool {
        names.split(' ').any(|name| self.values.contains_key(name))
    }

    pub(super) fn get(&self, name: &str) -> Option<&'o str> {
        self.values.get(name).copied()
    }

    pub(super) fn is_true(&self, name: &str) -> bool {
        self.get(name).and_then(boolean) == Some(true)
    }

    pub(super) fn is_false(&self, name: &str) -> bool {
        self.get(name).and_then(boolean) == Some(false)
    }

    pub(super) fn number(&self, name: &str) -> Option<u32> {
        self.get(name)?.parse().ok()
    }

    /// As a duration of ours.
    pub(super) fn timeout(&self, name: &str) -> Option<String> {
        Some(format!("{}s", seconds(self.get(name)?)?.min(MAX_TIMEOUT_SECONDS)))
    }

    /// A list with commas.
    pub(super) fn list(&self, name: &str) -> Option<Vec<&'o str>> {
        self.get(name).map(split_list)
    }
}

/// Whether the rest of the Ingress makes an annotation unnecessary.
fn is_implied(
    name: &str,
    value: &str,
    ingress: &Object<Ingress>,
    settings: &evenkeel_config::Ingress,
) -> bool {
    match name {
        // With TLS, the cookie is always secure.
        "session-cookie-secure" => !ingress.spec.tls.is_empty() && boolean(value) == Some(true),
        // Without any service, the Ingress relies on a global one that was not taken over.
        "enable-global-auth" => {
            ingress.annotations.contains_key(&format!("{NGINX_PREFIX}auth-url"))
                || settings.default_annotations.iter().any(|(name, _)| name == "auth-url")
        }
        _ => false,
    }
}

/// Charts often repeat an annotation with the prefix of other controllers.
fn is_repeated(key: &str, ingress: &Object<Ingress>) -> bool {
    key.starts_with("ingress.kubernetes.io/")
        && ingress.annotations.get(&format!("nginx.{key}")) == ingress.annotations.get(key)
}

fn is_default(name: &str, value: &str) -> bool {
    value.is_empty() && name.ends_with("snippet")
        || WITHOUT_EFFECT.split(' ').any(|known| known == name)
        || name == "proxy-buffer-size"
            && bytes(value).is_some_and(|size| size <= DEFAULT_HEAD_BYTES)
        // It does not read this name of another controller, but a guard in it may be meant.
        || name == "server-snippets" && snippets::restricts_nothing(value)
        || DEFAULTS.iter().any(|(key, default)| *key == name && default.eq_ignore_ascii_case(value))
}

/// Checks the values that would admit more requests if they were taken as unset.
fn is_valid(name: &str, value: &str) -> bool {
    match name {
        _ if value.is_empty() => true,
        "auth-method" => value.eq_ignore_ascii_case("GET"),
        "auth-secret-type" => value == "auth-map",
        "canary" | "force-ssl-redirect" | "ssl-passthrough" | "use-regex" => {
            boolean(value).is_some()
        }
        "limit-burst-multiplier" | "limit-rpm" | "limit-rps" => value.parse::<u32>().is_ok(),
        _ => true,
    }
}

fn is_for_controller(key: &str) -> bool {
    let (prefix, _) = key.split_once('/').unwrap_or_default();
    OTHER_CONTROLLERS.split(' ').any(|part| prefix.contains(part))
}

/// For an annotation that is not translated.
fn may_be_guard(key: &str) -> bool {
    if let Some(name) = key.strip_prefix(NGINX_PREFIX) {
        let is_misspelt = !GUARDS.split(' ').any(|known| known == name) && resembles(key, GUARDS);
        return is_misspelt || !HARMLESS.split(' ').any(|start| name.starts_with(start));
    }

    let name = key.split_once('/').unwrap_or_default().1.to_ascii_lowercase();
    key.starts_with(ANNOTATION_PREFIX)
        || resembles(key, GUARDS)
        || is_for_controller(key) && OTHER_GUARDS.split(' ').any(|part| name.contains(part))
}

/// Whether a key is one of these annotations of ingress-nginx, apart from a few typing errors or a
/// missing prefix.
fn resembles(key: &str, names: &str) -> bool {
    let key = key.to_ascii_lowercase();
    // This spares most other keys the slow comparison.
    let has_similar_prefix = ["nginx", "ingress"].iter().any(|part| key.contains(part));

    names.split(' ').any(|name| {
        let has_similar_length = key.len().abs_diff(NGINX_PREFIX.len() + name.len()) <= MAX_TYPOS;
        let distance = || strsim::osa_distance(&key, &format!("{NGINX_PREFIX}{name}"));
        // A single word such as `canary` may be anyone's note.
        key == name && name.contains('-')
            || has_similar_prefix && has_similar_length && distance() <= MAX_TYPOS
    })
}
