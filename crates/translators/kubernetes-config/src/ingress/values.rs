//! Reads the values of annotations, as leniently as ingress-nginx does.

use evenkeel_translation::syntax::{boolean, split_size};
use ipnet::IpNet;

use super::variables::hash_inputs;

pub(super) const NGINX_PREFIX: &str = "nginx.ingress.kubernetes.io/";

/// Leaves room for the number that tells two cookies apart.
const MAX_COOKIE_NAME_BYTES: usize = 58;
const MAX_SIZE_BYTES: u64 = 1 << 52;

/// Whether a value can be used. Otherwise the default applies, so this is not for guards.
pub(super) fn is_usable(name: &str, value: &str) -> bool {
    let is_one_of = |words: &str| words.split(' ').any(|word| word.eq_ignore_ascii_case(value));
    match name {
        _ if value.is_empty() => true,
        "affinity" => value == "cookie",
        "app-root" => value.starts_with('/'),
        "auth-realm" => {
            value.len() <= 128 && !value.contains(|c: char| c.is_control() || "\"\\".contains(c))
        }
        "canary-weight"
        | "canary-weight-total"
        | "cors-max-age"
        | "session-cookie-expires"
        | "session-cookie-max-age" => value.parse::<u32>().is_ok(),
        "cors-allow-credentials"
        | "disable-proxy-intercept-errors"
        | "enable-cors"
        | "from-to-www-redirect"
        | "ssl-redirect" => boolean(value).is_some(),
        "cors-allow-headers" | "cors-allow-methods" | "cors-expose-headers" => {
            split_list(value).iter().all(|entry| is_made_of(entry, "-_*"))
        }
        "permanent-redirect-code" | "temporal-redirect-code" => is_one_of("301 302 303 307 308"),
        "proxy-connect-timeout" | "proxy-read-timeout" | "proxy-send-timeout" => {
            seconds(value).is_some()
        }
        "auth-tls-error-page" => value.starts_with("http") && is_made_of(value, "-._~:/?&=%#"),
        "load-balance" => value == "ewma",
        "proxy-buffer-size" => bytes(value).is_some(),
        "satisfy" => value == "any",
        "upstream-hash-by" => hash_inputs(value).is_some(),
        "session-cookie-domain" => is_made_of(value, "-."),
        "session-cookie-name" => value.len() <= MAX_COOKIE_NAME_BYTES && is_made_of(value, "-._~"),
        "session-cookie-path" => value.starts_with('/') && is_made_of(value, "-._~/%"),
        "session-cookie-samesite" => is_one_of("lax none strict"),
        _ => true,
    }
}

/// Whether `ignored_annotations` lists a key.
pub(super) fn is_ignored(key: &str, ignored: &[String]) -> bool {
    ignored.iter().any(|entry| {
        let name = if entry.contains('/') { Some(key) } else { key.strip_prefix(NGINX_PREFIX) };
        name.is_some_and(|name| {
            entry.strip_suffix('*').map_or(name == entry, |start| name.starts_with(start))
        })
    })
}

/// Whether it has only ASCII letters, digits and these other characters.
pub(super) fn is_made_of(text: &str, others: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

pub(super) fn split_list(text: &str) -> Vec<&str> {
    text.split(',').map(str::trim).filter(|entry| !entry.is_empty()).collect()
}

pub(super) fn seconds(value: &str) -> Option<u64> {
    value.trim_end_matches('s').parse().ok().filter(|seconds| *seconds > 0)
}

pub(super) fn bytes(size: &str) -> Option<i64> {
    let (number, unit) = split_size(size);
    let bytes = number.parse::<u64>().ok()?.saturating_mul(unit);
    bytes.min(MAX_SIZE_BYTES).try_into().ok()
}

/// Clears the host bits of a range. Any other text is left for the balancer to check.
pub(super) fn network(text: &str) -> String {
    text.parse::<IpNet>().map_or_else(|_| text.to_owned(), |range| range.trunc().to_string())
}
