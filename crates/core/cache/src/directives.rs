//! Parses `Cache-Control` (RFC 9111 §5.2, RFC 5861), and the fields that replace it for a cache in front
//! of the application: `CDN-Cache-Control` (RFC 9213), `Surrogate-Control` and `X-Accel-Expires`.

use std::time::{Duration, SystemTime};

use evenkeel_http1::Head;

/// What larger numbers stand for (§1.2.2).
const MAX_SECONDS: u64 = 1 << 31;

/// The directives of a response. `private` and `no-cache` count for all of it even if they name fields.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Directives {
    pub(crate) no_store: bool,
    pub(crate) no_cache: bool,
    pub(crate) private: bool,
    pub(crate) public: bool,
    pub(crate) must_revalidate: bool,
    pub(crate) proxy_revalidate: bool,
    pub(crate) must_understand: bool,
    pub(crate) max_age: Option<Duration>,
    pub(crate) s_maxage: Option<Duration>,
    pub(crate) stale_while_revalidate: Option<Duration>,
    pub(crate) stale_if_error: Option<Duration>,
    /// They are from a field for this cache, so `Expires` and `Pragma` are meant for browsers.
    pub(crate) is_targeted: bool,
}

impl Directives {
    pub(crate) fn of(head: &Head, now: SystemTime) -> Self {
        let list = |name| head.get_all(name).flat_map(split);
        let general = Self::of_list(list("cache-control")).unwrap_or_default();

        let cdn = Self::of_list(list("cdn-cache-control"));
        let replaces_all = cdn.is_some();
        let targeted = cdn
            .or_else(|| Self::of_list(head.get_all("surrogate-control").flat_map(split_surrogate)))
            .or_else(|| head.get("x-accel-expires").map(|value| Self::of_accel(value, now)));
        let Some(targeted) = targeted else { return general };

        // Products disagree on whether the last two fields override a prohibition, so it stays.
        let merged = Self {
            no_store: general.no_store || targeted.no_store,
            private: general.private || targeted.private,
            public: general.public || targeted.public,
            is_targeted: true,
            ..targeted
        };

        if !targeted.no_cache && targeted.max_age.or(targeted.s_maxage).is_none() {
            // Otherwise `ttl` would apply to a page that its application limits.
            Self {
                no_cache: general.no_cache,
                must_revalidate: general.must_revalidate || targeted.must_revalidate,
                proxy_revalidate: general.proxy_revalidate || targeted.proxy_revalidate,
                max_age: general.max_age,
                s_maxage: general.s_maxage,
                is_targeted: false,
                ..merged
            }
        } else if replaces_all {
            Self { is_targeted: true, ..targeted }
        } else {
            merged
        }
    }

    /// Seconds, or `@` and a Unix time. Zero, `off` and anything invalid forbid storing.
    fn of_accel(value: &[u8], now: SystemTime) -> Self {
        let lifetime = match value.strip_prefix(b"@") {
            Some(time) => parse_seconds(time)
                .and_then(|time| (SystemTime::UNIX_EPOCH + time).duration_since(now).ok()),
            None => parse_seconds(value),
        };

        let max_age = lifetime.filter(|lifetime| !lifetime.is_zero());
        Self { max_age, no_store: max_age.is_none(), ..Self::default() }
    }

    /// `None` if the list has no directive that we know.
    fn of_list<'l>(list: impl Iterator<Item = (&'l [u8], &'l [u8])>) -> Option<Self> {
        let mut all = Self::default();
        for (name, value) in list.filter(|(name, _)| !name.is_empty()) {
            let is = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
            all.no_store |= is("no-store");
            all.no_cache |= is("no-cache");
            all.private |= is("private");
            all.public |= is("public");
            all.must_revalidate |= is("must-revalidate");
            all.proxy_revalidate |= is("proxy-revalidate");
            all.must_understand |= is("must-understand");

            for (known, time) in [
                ("max-age", &mut all.max_age),
                ("s-maxage", &mut all.s_maxage),
                ("stale-while-revalidate", &mut all.stale_while_revalidate),
                ("stale-if-error", &mut all.stale_if_error),
            ] {
                // An invalid time is none at all, and of several the shortest counts (§4.2.1).
                if is(known) {
                    let own = parse_seconds(value).unwrap_or_default();
                    *time = Some(time.map_or(own, |earlier| earlier.min(own)));
                }
            }
        }
        (all != Self::default()).then_some(all)
    }
}

/// Whether a value of `Cache-Control` has `no-store`.
pub fn forbids_storing(value: &[u8]) -> bool {
    split(value).any(|(name, _)| name.eq_ignore_ascii_case(b"no-store"))
}

pub(crate) fn parse_seconds(digits: &[u8]) -> Option<Duration> {
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }

    let append = |sum: u64, digit: &u8| (sum * 10 + u64::from(digit - b'0')).min(MAX_SECONDS);
    Some(Duration::from_secs(digits.iter().fold(0, append)))
}

/// Like [`split`], for `Surrogate-Control`. There `max-age=60+600` adds a time for which a stale response
/// may be used, and `max-age=60;edge` is meant for another cache, since we announce no name.
fn split_surrogate(list: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    list.split(|byte| *byte == b',').flat_map(|item| {
        let is_for_other = item.contains(&b';');
        split(item).filter_map(move |(name, value)| {
            if !name.eq_ignore_ascii_case(b"max-age") {
                return Some((name, value));
            }
            let lifetime = value.split(|byte| *byte == b'+').next()?;
            (!is_for_other).then_some((name, lifetime))
        })
    })
}

/// Names and unquoted values. People also write `private; max-age=60`, which must stay private.
fn split(list: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let items = list.split(move |byte| {
        is_quoted ^= *byte == b'"' && !is_escaped;
        is_escaped = is_quoted && *byte == b'\\' && !is_escaped;
        !is_quoted && matches!(byte, b',' | b';' | b' ' | b'\t')
    });

    items.map(|item| {
        let mut parts = item.splitn(2, |byte| *byte == b'=');
        let name = parts.next().unwrap_or_default();
        let ([b'"', value @ .., b'"'] | value) = parts.next().unwrap_or_default();
        (name, value)
    })
}
