//! The number by which a key names its route.
//!
//! The responses on a disk are found by it, so it must never change. It is SipHash-1-3, with a key of
//! zeros, of these bytes:
//!
//! ```text
//! LISTENER ff [ROUTE ff] SETTINGS ff DISK
//! ```
//!
//! `DISK` is the byte 1 or 0. `SETTINGS` is a text of this form, in which an absent value is `None`:
//!
//! ```text
//! (Some(90.5s), [200, 404], [NamePattern("sid")], [NamePattern("x-a")], [Cookie], ["x-b"], Some("/index.php"))
//! ```
//!
//! Its parts are `ttl`, `ttl_statuses`, `session_cookies`, `ignore_headers`, `store_despite`, the removed
//! request headers and the front script. A further setting may add to it only if that is not at its default.

use std::time::Duration;

use evenkeel_config::{CacheOverride, Caching, NamePattern};
use siphasher::sip::SipHasher13;

const END_OF_TEXT: u8 = 0xff;

/// A route, and the settings by which it stores responses. A reload that changes any of these makes its
/// responses unreachable.
#[derive(Debug, Clone, Copy)]
pub struct RouteKey<'r> {
    /// The name of its listener.
    pub listener: &'r str,
    /// Its label; `None` for a listener without routes.
    pub route: Option<&'r str>,
    /// Its `cache`.
    pub config: &'r Caching,
    /// Its `headers.request.remove`.
    pub removed_headers: &'r [Box<str>],
    /// The script that gets its requests for which there is no file.
    pub front_script: Option<&'r str>,
}

impl RouteKey<'_> {
    /// A number that is the same in every process and every release.
    pub fn hash(&self) -> u64 {
        let settings = self.settings();

        let mut bytes = Vec::new();
        for text in [self.listener].into_iter().chain(self.route).chain([&*settings]) {
            bytes.extend_from_slice(text.as_bytes());
            bytes.push(END_OF_TEXT);
        }
        bytes.push(self.config.disk.into());

        SipHasher13::new_with_keys(0, 0).hash(&bytes)
    }

    fn settings(&self) -> String {
        let config = self.config;
        let parts = [
            optional(config.ttl.map(duration)),
            list(config.ttl_statuses.iter().map(u16::to_string)),
            list(config.session_cookies.iter().map(pattern)),
            list(config.ignore_headers.iter().map(pattern)),
            list(config.store_despite.iter().map(|rule| override_name(*rule).to_owned())),
            list(self.removed_headers.iter().map(|name| quoted(name))),
            optional(self.front_script.map(quoted)),
        ];
        format!("({})", parts.join(", "))
    }
}

fn optional(value: Option<String>) -> String {
    value.map_or_else(|| "None".to_owned(), |value| format!("Some({value})"))
}

fn list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(", "))
}

fn pattern(pattern: &NamePattern) -> String {
    format!("NamePattern({})", quoted(&pattern.to_string()))
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

fn override_name(rule: CacheOverride) -> &'static str {
    match rule {
        CacheOverride::Credentials => "Credentials",
        CacheOverride::Cookie => "Cookie",
        CacheOverride::SetCookie => "SetCookie",
        CacheOverride::CacheControl => "CacheControl",
    }
}

/// A decimal number of the largest unit that the duration reaches, up to seconds.
fn duration(time: Duration) -> String {
    let nanos = time.as_nanos();
    let units = [("s", 9), ("ms", 6), ("µs", 3)];
    let reached = units.into_iter().find(|(_, digits)| nanos >= 10_u128.pow(*digits));
    let (unit, digits) = reached.unwrap_or(("ns", 0));

    let scale = 10_u128.pow(digits);
    let number = format!("{}.{:02$}", nanos / scale, nanos % scale, digits as usize);
    format!("{}{unit}", number.trim_end_matches('0').trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Release 0.8.0 has stored its responses under these numbers.
    #[test]
    fn the_number_of_a_route_never_changes() {
        let plain = Caching { disk: true, ..Caching::default() };
        let key = RouteKey {
            listener: "web",
            route: None,
            config: &plain,
            removed_headers: &[],
            front_script: None,
        };
        assert_eq!(key.hash(), 0xff6b_db0e_2b31_1b68);

        for (millis, expected) in [
            (0, 0x8a0d_d17d_8353_dbbd),
            (250, 0x2682_a037_647b_162f),
            (90_500, 0xcbea_bd49_88ee_3f9e),
            (3_600_000, 0x3188_3996_f3df_6535),
        ] {
            let config = Caching {
                ttl: Some(Duration::from_millis(millis)),
                ttl_statuses: vec![200, 404],
                session_cookies: ["sid", r#"a"\'*"#].map(|name| name.parse().unwrap()).into(),
                ignore_headers: vec!["x-a".parse().unwrap()],
                store_despite: vec![
                    CacheOverride::Credentials,
                    CacheOverride::Cookie,
                    CacheOverride::SetCookie,
                    CacheOverride::CacheControl,
                ],
                ..plain.clone()
            };
            let key = RouteKey {
                route: Some("host=a.test path=/v1/**"),
                config: &config,
                removed_headers: &["x-b".into(), "x-c-*".into()],
                front_script: Some("/café/index.php"),
                ..key
            };
            assert_eq!(key.hash(), expected, "{millis}");
        }
    }
}
