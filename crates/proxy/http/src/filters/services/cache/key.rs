//! What tells the stored responses for one URL apart, besides their `Vary`.
//!
//! A target can name the client's fields in `Vary`, but does not know which ones the proxy has derived,
//! or by which route it was reached. So all of that is always part of the key.
//!
//! The disk finds its responses by the SHA-256 of the context, so these bytes must stay as they are.
//! Numbers have their lowest byte first, and each text follows its length, which has 32 bits.
//!
//! | Part of the context | Bytes |
//! |---|---|
//! | The route | The 64 bits of its [`RouteKey`](evenkeel_cache::RouteKey) |
//! | The pool's name with its subset, the request target, and the CGI parameters | One text each |
//! | Each field in the key, in the order of the request | Its name in lower case, `:`, and its value as a text |
//! | Each pair of `Forwarded` that names no node | `forwarded:`, the number of its element in 32 bits, and a text |
//! | TLS, credentials, and a cookie beside a `ttl` or a page for anonymous clients | One byte each, 1 or 0 |

use std::sync::Arc;

use evenkeel_cache::{DiskKey, Privacy, RequestKey};
use evenkeel_config::{CacheOverride, Caching, HeaderPatterns, is_credential_name};
use evenkeel_http1::{FieldName, Head};
use evenkeel_net::{BufferPool, Pooled};
use evenkeel_state::{AffinityCookies, Pool};

use crate::filters::{CacheRequest, CgiRequest};

/// These differ for nearly every request. A target whose response depends on them must say so.
const NEVER_IN_KEY: [&str; 5] =
    ["x-forwarded-for", "forwarded", "x-request-id", "traceparent", "tracestate"];
/// The beginnings of the fields that only we and trusted proxies add.
const ALWAYS_IN_KEY: [&str; 3] = ["x-forwarded-", "client-cert", "ssl-client-"];

/// Whether each byte can occur in the name of a node (RFC 7239 §6).
const NODE_BYTES: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0_u8;
    while byte.is_ascii() {
        table[byte as usize] =
            byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b':' | b'[' | b']' | b'_' | b'-');
        byte += 1;
    }
    table
};

/// The cache settings of a route, and what its other policies mean for them.
#[derive(Debug)]
pub(crate) struct CachePolicy {
    pub(crate) config: Arc<Caching>,
    /// Identifies the route, and the settings by which a response was stored, across reloads.
    pub(crate) route_hash: u64,
    /// The hosts that the route names exactly. They serve the same pages.
    pub(crate) hosts: Box<[Box<str>]>,
    /// The fields that its rules and guards add.
    pub(crate) derived: HeaderPatterns,
    pub(crate) identity: Arc<HeaderPatterns>,
    pub(crate) ignored: HeaderPatterns,
    /// It authenticates clients, or has a filter that may do so.
    pub(crate) authenticates: bool,
    /// It has filters whose edits are not known in advance.
    pub(crate) has_custom_filters: bool,
    /// One of them is a script that sees requests.
    pub(crate) has_guard_script: bool,
}

/// A request that has passed all filters.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyInput<'r> {
    pub(crate) request: &'r CacheRequest,
    pub(crate) head: &'r Head,
    pub(crate) cgi: Option<&'r CgiRequest>,
    pub(crate) pool: &'r Pool,
    /// The client is bound to a canary of the pool.
    pub(crate) is_canary: bool,
    pub(crate) is_secure: bool,
}

/// The URL of a request, followed by its context.
#[derive(Debug)]
pub(crate) struct CacheKey {
    bytes: Pooled<Vec<u8>>,
    url_length: usize,
    /// The content version of the pool, with which the context begins.
    pub(crate) version: u64,
    pub(crate) privacy: Privacy,
}

impl CacheKey {
    pub(crate) fn new(policy: &CachePolicy, input: KeyInput<'_>, buffers: &BufferPool) -> Self {
        let KeyInput { request, head, cgi, pool, is_canary, is_secure } = input;
        let version =
            if is_canary { &pool.live.canary_version } else { &pool.live.content_version };
        let mut key = Self {
            bytes: buffers.byte_vec(),
            url_length: request.url.len(),
            version: version.get(),
            privacy: request.privacy,
        };
        key.bytes.extend_from_slice(&request.url);

        key.bytes.extend_from_slice(&key.version.to_le_bytes());
        key.bytes.extend_from_slice(&policy.route_hash.to_le_bytes());
        key.push(pool.cache_name().as_bytes());
        key.push(head.target().as_bytes());
        for part in cgi.into_iter().flat_map(CgiRequest::parts) {
            key.push(part);
        }

        for (name, value) in head.iter() {
            key.privacy.has_credentials |= is_credential(name);
            // An affinity cookie names a target, and so cannot identify a user.
            key.privacy.has_cookie |= name.is("cookie")
                && !AffinityCookies::are_all_cookies(pool.cookies.as_deref(), value);

            if policy.is_in_key(name, || request.is_edited(name, value)) {
                key.bytes.extend(name.as_bytes().iter().map(u8::to_ascii_lowercase));
                key.bytes.push(b':');
                key.push(value);
            } else if name.is("forwarded") && !policy.ignored.matches(name) {
                key.push_forwarded(value);
            }
        }

        // Users who may have a session must not get the page for anonymous ones either.
        let config = &policy.config;
        let privacy = &mut key.privacy;
        privacy.has_credentials &= !config.overrides(CacheOverride::Credentials);
        privacy.has_cookie &=
            !config.overrides(CacheOverride::Cookie) && config.session_cookies.is_empty();
        let flags =
            [is_secure, privacy.has_credentials, privacy.has_cookie && config.ttl.is_some()];
        key.bytes.extend(flags.map(u8::from));
        key
    }

    /// Moves the key away from that of requests without a cookie.
    pub(crate) fn separate_by_cookie(&mut self) {
        if let Some(flag) = self.bytes.last_mut() {
            *flag = 1;
        }
    }

    pub(crate) fn with<'k>(&'k self, head: &'k Head) -> RequestKey<'k> {
        let (url, context) = self.bytes.split_at(self.url_length);
        RequestKey { url, context, head }
    }

    /// The content version counts only within one process, so on the disk the journal takes its place.
    pub(crate) fn for_disk(&self) -> DiskKey {
        let (url, context) = self.bytes.split_at(self.url_length);
        DiskKey::new(url, &context[size_of_val(&self.version)..])
    }

    /// `Forwarded` (RFC 7239) names the client and the proxies, which differ for nearly every request.
    /// All else in it, such as `host` and `proto`, may change the response.
    fn push_forwarded(&mut self, value: &[u8]) {
        // Targets read the first element, the last one or that of a trusted proxy, so its place counts too.
        for (place, element) in value.split(|byte| *byte == b',').enumerate() {
            let pairs = element.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
            for pair in pairs.filter(|pair| !names_node(pair)) {
                self.bytes.extend_from_slice(b"forwarded:");
                self.bytes.extend_from_slice(&(place as u32).to_le_bytes());
                self.push(pair);
            }
        }
    }

    /// With their lengths, no two lists of parts give the same bytes.
    fn push(&mut self, part: &[u8]) {
        self.bytes.extend_from_slice(&(part.len() as u32).to_le_bytes());
        self.bytes.extend_from_slice(part);
    }
}

impl CachePolicy {
    /// Whether each value of this field has its own stored response.
    pub(crate) fn is_in_key(&self, name: FieldName<'_>, is_edited: impl FnOnce() -> bool) -> bool {
        if name.is("host") {
            return true;
        }

        let is_derived = ALWAYS_IN_KEY.iter().any(|prefix| name.begins_with(prefix))
            || self.derived.matches(name)
            || self.identity.matches(name)
            || is_edited();
        is_derived
            && !NEVER_IN_KEY.iter().any(|never| name.is(never))
            && !self.ignored.matches(name)
    }
}

/// Returns true for a pair of `Forwarded` that only names a client or a proxy, as `for=192.0.2.1` does.
fn names_node(pair: &[u8]) -> bool {
    let ([b'f' | b'F', b'o' | b'O', b'r' | b'R', b'=', node @ ..]
    | [b'b' | b'B', b'y' | b'Y', b'=', node @ ..]) = pair
    else {
        return false;
    };

    // Within quotes, a separator is part of the value, and with an open quote, so is the next pair.
    let ([b'"', node @ .., b'"'] | node) = node;
    node.iter().all(|byte| NODE_BYTES[usize::from(*byte)])
}

/// Most cookies identify no user, so they have a rule of their own.
pub(crate) fn is_credential(name: FieldName<'_>) -> bool {
    !name.is("cookie") && is_credential_name(name.as_bytes())
}
