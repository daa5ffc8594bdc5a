//! What the cache has done with a request, and why.

use std::io::Write as _;

/// Where a response came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheResult {
    /// A stored response was still fresh, and was sent.
    Hit,
    /// An expired response was sent.
    Stale,
    /// It got the response that another request has fetched.
    Collapsed,
    /// The target has confirmed the stored response.
    Revalidated,
    /// It was forwarded.
    Miss,
    /// It was forwarded without a lookup.
    Bypass,
}

impl CacheResult {
    /// All results, in the order of their numbers.
    pub const ALL: [Self; 6] =
        [Self::Hit, Self::Stale, Self::Collapsed, Self::Revalidated, Self::Miss, Self::Bypass];

    /// Its name in logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Hit => "hit",
            Self::Stale => "stale",
            Self::Collapsed => "collapsed",
            Self::Revalidated => "revalidated",
            Self::Miss => "miss",
            Self::Bypass => "bypass",
        }
    }
}

/// Why a response was not stored, or an expired one was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheDetail {
    /// The method is neither `GET` nor `HEAD`.
    Method,
    /// The request has a body.
    RequestBody,
    /// The request switches protocols.
    Upgrade,
    /// The request has a condition that only the target can evaluate.
    Precondition,
    /// The request has one of `session_cookies`.
    SessionCookie,
    /// The request has a parameter of `bypass_query`.
    Query,
    /// The target may take the path for that of a route that caches less.
    Path,
    /// The connection is draining, perhaps in an old process, which gets no purges.
    Draining,
    /// The pool is in maintenance.
    Maintenance,
    /// The request is authenticated, and the response is not marked as public.
    Credentials,
    /// The request has a cookie, and the response has no lifetime of its own.
    Cookie,
    /// The request or the response has `no-store`.
    NoStore,
    /// The response has `private`.
    Private,
    /// The response sets a cookie.
    SetCookie,
    /// The response states no lifetime, and the route has no `ttl`.
    NoLifetime,
    /// The response expires at once, and has no validator.
    NoCache,
    /// Responses with this status are not stored.
    Status,
    /// The response has `Vary: *`.
    Vary,
    /// The response lacks some or all of the body, which is fetched separately.
    Partial,
    /// The response is an event stream, or announces trailers.
    Stream,
    /// Only the close of its connection ends the body, so a truncated one looks complete.
    NoLength,
    /// The response has `X-Accel-Redirect`.
    AccelRedirect,
    /// The body exceeds the limit.
    TooLarge,
    /// Bodies that are being received or sent occupy the free memory.
    Memory,
    /// The body needs the disk, which accepts nothing now.
    Disk,
    /// The target is the emergency target, no longer listed, or not of the version that the client is bound to.
    TemporaryTarget,
    /// A purge came during the fetch.
    Purged,
    /// A new response is being fetched.
    Revalidating,
    /// The fetch has failed.
    TargetFailed,
}

impl CacheDetail {
    /// Its name in logs and in `Cache-Status`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Method => "method",
            Self::RequestBody => "request-body",
            Self::Upgrade => "upgrade",
            Self::Precondition => "precondition",
            Self::SessionCookie => "session-cookie",
            Self::Query => "query",
            Self::Path => "path",
            Self::Draining => "draining",
            Self::Maintenance => "maintenance",
            Self::Credentials => "credentials",
            Self::Cookie => "cookie",
            Self::NoStore => "no-store",
            Self::Private => "private",
            Self::SetCookie => "set-cookie",
            Self::NoLifetime => "no-lifetime",
            Self::NoCache => "no-cache",
            Self::Status => "status",
            Self::Vary => "vary",
            Self::Partial => "partial",
            Self::Stream => "stream",
            Self::NoLength => "no-length",
            Self::AccelRedirect => "accel-redirect",
            Self::TooLarge => "too-large",
            Self::Memory => "memory",
            Self::Disk => "disk",
            Self::TemporaryTarget => "temporary-target",
            Self::Purged => "purged",
            Self::Revalidating => "revalidating",
            Self::TargetFailed => "target-failed",
        }
    }
}

/// The content of `Cache-Status` (RFC 9211).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CacheStatus {
    /// Where the response came from.
    pub result: CacheResult,
    /// Why it was not stored, or is stale.
    pub detail: Option<CacheDetail>,
    /// What the lookup has found instead of a fresh response.
    pub forwarded: &'static str,
    /// The seconds that are left of its lifetime.
    pub ttl: Option<i64>,
}

impl CacheStatus {
    /// A status without a lifetime.
    pub fn new(result: CacheResult, detail: Option<CacheDetail>) -> Self {
        let forwarded = match (result, detail) {
            (_, Some(CacheDetail::Method)) => "method",
            (CacheResult::Bypass, _) => "bypass",
            _ => "miss",
        };
        Self { result, detail, forwarded, ttl: None }
    }

    /// Appends the value of the field.
    pub fn write(&self, out: &mut Vec<u8>) {
        if self.result == CacheResult::Hit || self.detail == Some(CacheDetail::Revalidating) {
            out.extend_from_slice(b"evenkeel; hit");
        } else {
            out.extend_from_slice(b"evenkeel; fwd=");
            out.extend_from_slice(self.forwarded.as_bytes());
        }

        out.extend_from_slice(match (self.result, self.detail) {
            (CacheResult::Collapsed, _) => b"; collapsed",
            (CacheResult::Revalidated, _) => b"; fwd-status=304",
            (CacheResult::Miss, None) => b"; stored",
            _ => b"",
        });

        if let Some(ttl) = self.ttl {
            // Writing to memory does not fail.
            let _ = write!(out, "; ttl={ttl}");
        }
        if let Some(detail) = self.detail {
            out.extend_from_slice(b"; detail=");
            out.extend_from_slice(detail.as_str().as_bytes());
        }
    }
}
