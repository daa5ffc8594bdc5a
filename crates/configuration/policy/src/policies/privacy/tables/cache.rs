//! `cache`: which responses of a route are stored, and for how long.

use std::time::Duration;

use ipnet::IpNet;

use crate::policies::inheritance::setting_section;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::networks::NETWORK;

const MAX_LIFETIME: Duration = seconds(365 * 24 * 3600);
const NAME: ValueKind = ValueKind::CustomSyntax { what: "a name, which may end with `*`" };
const STATUS: ValueKind = ValueKind::Count { min: 200, max: 599 };

section! {
    /// Stores the responses of targets in memory, as far as their `Cache-Control` allows. Enabled by this
    /// table or by `cache = true`. It is off by default because clients may get outdated pages. See
    /// [Caching](../guides/cache.md).
    CACHE: CacheKeys = "listener.NAME.route.cache", alone ttl;
    pub struct Caching: Default;

    /// The lifetime of responses that state none. Without this key, they are not stored.
    pub ttl: Option<Duration> = lifetime(MAX_LIFETIME);
    /// The statuses that `ttl` applies to, instead of 200, 203, 204, 300, 301, 308, 404 and 410.
    pub ttl_statuses: Vec<u16> = list(&STATUS, MAX_ENTRIES);
    /// For how long an expired response is sent at once while a new one is fetched, unless the response
    /// says otherwise.
    pub stale_while_revalidate: Option<Duration> = lifetime(MAX_LIFETIME);
    /// For how long an expired response is sent if the targets fail or respond with 500, 502, 503 or 504,
    /// unless the response says otherwise.
    pub stale_if_error: Option<Duration> = lifetime(MAX_LIFETIME);
    /// Requests with one of these cookies bypass the cache, and requests with other cookies count as anonymous.
    pub session_cookies: Vec<NamePattern> = one_or_list(&NAME, MAX_ENTRIES);
    /// Requests with one of these query parameters bypass the cache; `*` stands for any query.
    pub bypass_query: Vec<NamePattern> = one_or_list(&NAME, MAX_ENTRIES);
    /// Query parameters that are removed from `GET` and `HEAD` requests, such as `utm_*`.
    pub ignore_query: Vec<NamePattern> = one_or_list(&NAME, MAX_ENTRIES);
    /// Request headers that the proxy adds, but that responses do not depend on, such as `x-real-ip`. For
    /// all others, each value has its own stored response.
    pub ignore_headers: Vec<NamePattern> = one_or_list(&NAME, MAX_ENTRIES);
    /// Shares responses between users in spite of these. `credentials` and `cookie`: those of the request.
    /// `set-cookie`: the response is stored without it. `cache-control`: also `Expires`, so that only `ttl`
    /// counts.
    pub store_despite: Vec<CacheOverride> = one_or_list(&ValueKind::Keyword { words: keywords::<CacheOverride>, later: &[] }, MAX_ENTRIES);
    /// Also stores the responses in the folder of `[cache.disk]`, where they survive restarts and may be
    /// of any size.
    /// Why this default: Responses that are written to a disk outlast the process.
    pub disk: bool = flag(false);
    /// The largest body to store in memory. An eighth of `cache.memory` is the limit in any case.
    /// Why this default: It covers pages, scripts and images, and one download does not displace them.
    pub max_bytes: u64 = size(1, MAX_BODY_BYTES).or(8 << 20);
    /// How long a request waits for the response head that another one has asked for, before it is
    /// forwarded itself.
    /// Why this default: It is that of nginx's `proxy_cache_lock_timeout`.
    pub wait: Duration = wait(seconds(5));
    /// The networks whose clients may remove responses with the method `PURGE`. Other clients get 403 for
    /// that method. Without this key, it is forwarded like any other.
    pub purge_from: Vec<IpNet> = one_or_list(&NETWORK, MAX_ENTRIES);
}

setting_section!(Caching);

keyword_enum! {
    /// A sign that a response may be meant for one user.
    pub enum CacheOverride {
        /// The request is authenticated.
        Credentials = "credentials",
        /// The request has a cookie.
        Cookie = "cookie",
        /// The response sets a cookie.
        SetCookie = "set-cookie",
        /// The response limits its own reuse.
        CacheControl = "cache-control",
    }
}

impl Caching {
    /// Whether `store_despite` lists this.
    pub fn overrides(&self, rule: CacheOverride) -> bool {
        self.store_despite.contains(&rule)
    }
}

/// The name of a cookie, a header or a query parameter, or its beginning followed by `*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamePattern(Box<str>);

/// The text is not a valid [`NamePattern`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NamePatternError;

impl std::fmt::Display for NamePatternError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("this is not a name: write one without a value, and `*` only at its end")
    }
}

impl std::error::Error for NamePatternError {}

impl NamePattern {
    /// Whether it stands for this name.
    pub fn matches(&self, name: &[u8]) -> bool {
        match self.0.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix.as_bytes()),
            None => name == self.0.as_bytes(),
        }
    }
}

impl std::str::FromStr for NamePattern {
    type Err = NamePatternError;

    fn from_str(text: &str) -> Result<Self, NamePatternError> {
        let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"*=&;,|^?".contains(&byte);
        let name = text.strip_suffix('*').unwrap_or(text);
        if text.is_empty() || !name.bytes().all(is_allowed) {
            return Err(NamePatternError);
        }
        Ok(Self(text.into()))
    }
}

impl std::fmt::Display for NamePattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

text_value!(NamePattern);
