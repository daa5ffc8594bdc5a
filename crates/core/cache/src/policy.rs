//! Whether a response may be stored (RFC 9111 §3), and for how long it may be used (§4.2).

use std::time::{Duration, Instant, SystemTime};

use evenkeel_config::{CacheOverride, Caching};
use evenkeel_http1::Head;

use crate::directives::{Directives, parse_seconds};
use crate::fields::{has_validator, list_items};
use crate::status::CacheDetail;

const DEFAULT_TTL_STATUSES: [u16; 8] = [200, 203, 204, 300, 301, 308, 404, 410];

/// The signs in a request that its response may be meant for one user, unless they are overridden.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Privacy {
    /// It is authenticated, by the target or by the proxy.
    pub has_credentials: bool,
    /// It has a cookie that may be that of a session.
    pub has_cookie: bool,
    /// It has `Cache-Control: no-store`.
    pub forbids_storing: bool,
}

/// When a response has arrived.
#[derive(Debug, Clone, Copy)]
pub struct Receipt {
    /// The monotonic time.
    pub at: Instant,
    /// The wall clock, for a response whose `Date` is invalid.
    pub date: SystemTime,
    /// How long it took since its request.
    pub delay: Duration,
}

/// For how long a response may be used.
#[derive(Debug, Clone, Copy)]
pub struct Freshness {
    received: Instant,
    initial_age: Duration,
    lifetime: Duration,
    /// For both, `None` leaves it to the route.
    stale_while_revalidate: Option<Duration>,
    stale_if_error: Option<Duration>,
}

impl Freshness {
    /// Decides about a response. `status` is that of the complete response, if `head` describes a part.
    ///
    /// # Errors
    /// Why it must not be stored.
    pub fn of(
        status: u16,
        head: &Head,
        privacy: Privacy,
        config: &Caching,
        receipt: Receipt,
    ) -> Result<Self, CacheDetail> {
        let is_heeded = !config.overrides(CacheOverride::CacheControl);
        let directives =
            if is_heeded { Directives::of(head, receipt.date) } else { Directives::default() };
        check_shareable(status, head, &directives, privacy, config)?;

        let mut freshness = Self {
            stale_while_revalidate: directives.stale_while_revalidate,
            stale_if_error: directives.stale_if_error,
            ..Self::expired(receipt.at)
        };
        if is_heeded && let Some(lifetime) = stated_lifetime(head, &directives, receipt.date) {
            freshness.lifetime = lifetime;
            freshness.initial_age = initial_age(head, receipt.delay).unwrap_or(lifetime);
        } else {
            freshness.lifetime = configured_lifetime(status, privacy, config)?;
        }

        freshness.limit_stale_use(&directives);
        if freshness.lifetime.is_zero() {
            // Applications mark personal pages like this too, and their validators may ignore the user.
            if privacy.has_cookie && !directives.public {
                return Err(CacheDetail::Cookie);
            }
            // `public, max-age=0` is the default of several frameworks, whoever asks.
            if privacy.has_credentials {
                return Err(CacheDetail::Credentials);
            }

            let has_stale_use = freshness.may_serve_while_revalidating(receipt.at, config)
                || freshness.may_serve_on_error(receipt.at, config);
            if !has_stale_use && !has_validator(head) {
                return Err(CacheDetail::NoCache);
            }
        }
        Ok(freshness)
    }

    /// For a response that only the client that has asked for it may get.
    pub fn expired(received: Instant) -> Self {
        Self {
            received,
            initial_age: Duration::ZERO,
            lifetime: Duration::ZERO,
            stale_while_revalidate: Some(Duration::ZERO),
            stale_if_error: Some(Duration::ZERO),
        }
    }

    /// The same, except that the response must be validated before any use.
    #[must_use]
    pub fn needing_validation(self) -> Self {
        Self {
            initial_age: self.initial_age.max(self.lifetime),
            lifetime: self.lifetime,
            ..Self::expired(self.received)
        }
    }

    /// Its age, its lifetime and both extensions in milliseconds, with `u64::MAX` for none.
    pub(crate) fn to_millis(self, now: Instant) -> [u64; 4] {
        let age = Some(self.age(now));
        [age, Some(self.lifetime), self.stale_while_revalidate, self.stale_if_error]
            .map(|time| time.map_or(u64::MAX, |time| time.as_nanos().div_ceil(1_000_000) as u64))
    }

    /// Continues what [`Freshness::to_millis`] has returned some time ago.
    pub(crate) fn from_millis(millis: [u64; 4], elapsed: Duration, now: Instant) -> Self {
        let [age, lifetime, stale_while_revalidate, stale_if_error] =
            millis.map(|millis| (millis != u64::MAX).then(|| Duration::from_millis(millis)));
        Self {
            received: now,
            initial_age: age.unwrap_or_default().saturating_add(elapsed),
            lifetime: lifetime.unwrap_or_default(),
            stale_while_revalidate,
            stale_if_error,
        }
    }

    /// When the response has arrived.
    pub(crate) fn received(&self) -> Instant {
        self.received
    }

    /// The value of `Age`.
    pub fn age(&self, now: Instant) -> Duration {
        self.initial_age + now.saturating_duration_since(self.received)
    }

    /// Its whole lifetime. If that is zero, each use needs a validation.
    pub fn lifetime(&self) -> Duration {
        self.lifetime
    }

    /// Whether it needs no validation.
    pub fn is_fresh(&self, now: Instant) -> bool {
        self.age(now) < self.lifetime
    }

    /// Whether `stale-while-revalidate` still applies.
    pub fn may_serve_while_revalidating(&self, now: Instant, config: &Caching) -> bool {
        self.is_within(now, self.stale_while_revalidate.or(config.stale_while_revalidate))
    }

    /// Whether `stale-if-error` still applies.
    pub fn may_serve_on_error(&self, now: Instant, config: &Caching) -> bool {
        self.is_within(now, self.stale_if_error.or(config.stale_if_error))
    }

    fn is_within(&self, now: Instant, extension: Option<Duration>) -> bool {
        self.age(now) < self.lifetime + extension.unwrap_or_default()
    }

    /// §4.2.4. `s-maxage` forbids stale responses too, but frameworks combine it with `stale-*`, which
    /// then states what they mean.
    fn limit_stale_use(&mut self, directives: &Directives) {
        let is_forbidden =
            directives.no_cache || directives.must_revalidate || directives.proxy_revalidate;
        let needs_own_directive = directives.s_maxage.is_some() || self.lifetime.is_zero();

        for extension in [&mut self.stale_while_revalidate, &mut self.stale_if_error] {
            if is_forbidden || (needs_own_directive && extension.is_none()) {
                *extension = Some(Duration::ZERO);
            }
        }
    }
}

impl Privacy {
    /// Whether a request may get this response, which may have been stored for one without a cookie.
    pub fn may_get(self, head: &Head) -> bool {
        let is_asset = || has_type(head, &SHARED_TYPES) || has_type(head, &MEDIA_TYPES);
        !self.has_cookie || is_asset() || varies_by_cookie(head) || {
            let directives = Directives::of(head, SystemTime::UNIX_EPOCH);
            directives.public || directives.s_maxage.is_some()
        }
    }
}

fn varies_by_cookie(head: &Head) -> bool {
    list_items(head, "vary").any(|name| name.eq_ignore_ascii_case(b"cookie"))
}

/// With `max-age` alone, applications often mean the browser of one user. But browsers also send
/// cookies for these parts of a page, which all users share.
const SHARED_TYPES: [&str; 9] = [
    "text/css",
    "text/javascript",
    "application/javascript",
    "application/x-javascript",
    "application/wasm",
    "font/",
    "application/font-",
    "application/x-font-",
    "application/vnd.ms-fontobject",
];
/// These may be a user's uploads, so they are shared only if a request without a cookie has got them.
const MEDIA_TYPES: [&str; 3] = ["image/", "video/", "audio/"];

fn has_type(head: &Head, prefixes: &[&str]) -> bool {
    let media_type = head.get("content-type").unwrap_or_default();
    prefixes.iter().any(|prefix| {
        media_type
            .get(..prefix.len())
            .is_some_and(|own| own.eq_ignore_ascii_case(prefix.as_bytes()))
    })
}

/// Whether `stale-if-error` applies to this status (RFC 5861 §4).
pub fn is_server_failure(status: u16) -> bool {
    matches!(status, 500 | 502..=504)
}

fn check_shareable(
    status: u16,
    head: &Head,
    directives: &Directives,
    privacy: Privacy,
    config: &Caching,
) -> Result<(), CacheDetail> {
    // These depend on parts of the request that are not in the key, or on who has sent it.
    let is_about_request = matches!(status, ..200 | 206 | 304 | 401 | 407 | 408 | 411..=413 | 416 | 417 | 421..=431 | 511);
    let is_understood = matches!(status, 200..=205 | 300..=303 | 307 | 308 | 400..=415 | 500..=505);
    // §3.5 also accepts `must-revalidate`, by which applications mean the opposite.
    let allows_credentials = directives.public || directives.s_maxage.is_some();

    Err(if directives.no_store || privacy.forbids_storing {
        CacheDetail::NoStore
    } else if directives.private {
        CacheDetail::Private
    } else if head.get("set-cookie").is_some() && !config.overrides(CacheOverride::SetCookie) {
        CacheDetail::SetCookie
    } else if privacy.has_credentials && !allows_credentials {
        CacheDetail::Credentials
    } else if is_about_request || (directives.must_understand && !is_understood) {
        CacheDetail::Status
    } else if list_items(head, "vary").any(|name| name == b"*") {
        CacheDetail::Vary
    } else if privacy.has_cookie
        && !allows_credentials
        && !has_type(head, &SHARED_TYPES)
        && !varies_by_cookie(head)
    {
        CacheDetail::Cookie
    } else {
        return Ok(());
    })
}

fn stated_lifetime(head: &Head, directives: &Directives, now: SystemTime) -> Option<Duration> {
    if directives.no_cache {
        return Some(Duration::ZERO);
    }
    if let Some(lifetime) = directives.s_maxage.or(directives.max_age) {
        return Some(lifetime);
    }

    if directives.is_targeted {
        return None;
    }

    let Some(expires) = head.get("expires") else {
        // It has no defined meaning in a response, but `ttl` should not override the evident one.
        let has_pragma =
            list_items(head, "pragma").any(|item| item.eq_ignore_ascii_case(b"no-cache"));
        return has_pragma.then_some(Duration::ZERO);
    };

    // Both dates are from the target's clock. An invalid `Expires` lies in the past (§5.3).
    let parse = |text| httpdate::parse_http_date(str::from_utf8(text).ok()?).ok();
    let date = head.get("date").and_then(parse).unwrap_or(now);
    Some(parse(expires).and_then(|at| at.duration_since(date).ok()).unwrap_or_default())
}

fn configured_lifetime(
    status: u16,
    privacy: Privacy,
    config: &Caching,
) -> Result<Duration, CacheDetail> {
    let ttl = config.ttl.ok_or(CacheDetail::NoLifetime)?;
    let statuses = match &config.ttl_statuses[..] {
        [] => &DEFAULT_TTL_STATUSES,
        own => own,
    };

    if !statuses.contains(&status) {
        Err(CacheDetail::Status)
    } else if privacy.has_cookie {
        Err(CacheDetail::Cookie)
    } else {
        Ok(ttl)
    }
}

/// §4.2.3, without `Date`, so that the target's clock does not matter. `None`: `Age` is invalid.
fn initial_age(head: &Head, delay: Duration) -> Option<Duration> {
    let mut values = head.get_all("age");
    match (values.next(), values.next()) {
        // The target has just made it, however long that took.
        (None, _) => Some(Duration::ZERO),
        (Some(age), None) => Some(parse_seconds(age)? + delay),
        _ => None,
    }
}
