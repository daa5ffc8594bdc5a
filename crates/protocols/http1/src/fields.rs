//! Header fields: what each name means to a proxy, and which ones must not be forwarded.

use std::fmt;
use std::ops::BitOr;

use evenkeel_types::Reason;
use evenkeel_types::scan::{end_of_letters, eq_ignore_case};

use crate::char_class::{TOKEN, all_in, first_colon};

/// The maximum number of fields in a head, regardless of
/// [`HeadLimits::headers`](crate::HeadLimits::headers).
pub const MAX_HEADERS: usize = 256;

/// The maximum number of names that `Connection` may list in one head, besides `close`,
/// `keep-alive` and `upgrade`. Legitimate clients list one or two. Every name is compared with
/// every field, so an attacker could make us do a lot of work.
pub const MAX_CONNECTION_OPTIONS: usize = 32;

/// What a field name means to a proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum FieldKind {
    /// Nothing special: forwarded unless listed in `Connection`.
    Other,
    /// `Host`
    Host,
    /// `Connection` (hop)
    Connection,
    /// `Content-Length`
    ContentLength,
    /// `Transfer-Encoding` (hop)
    TransferEncoding,
    /// `Expect`
    Expect,
    /// `Upgrade` (hop)
    Upgrade,
    /// `Keep-Alive` (hop)
    KeepAlive,
    /// `TE` (hop)
    Te,
    /// `Trailer`; not a hop field, because trailers are forwarded with the body.
    Trailer,
    /// `Proxy-Connection` (hop)
    ProxyConnection,
    /// `Proxy-Authenticate` (hop)
    ProxyAuthenticate,
    /// `Proxy-Authorization` (hop)
    ProxyAuthorization,
    /// `Proxy` (treated as hop: CGI turns it into `HTTP_PROXY`, the "httpoxy" flaw)
    Proxy,
    /// `X-Forwarded-For`
    XForwardedFor,
    /// `X-Forwarded-Proto`
    XForwardedProto,
    /// `X-Forwarded-Host`
    XForwardedHost,
    /// Any other `X-Forwarded-…`
    XForwardedOther,
    /// `X-Real-IP`
    XRealIp,
    /// `Forwarded` (RFC 7239)
    Forwarded,
    /// `X-Forwarded-Client-Cert`, `Client-Cert` and `Client-Cert-Chain` (RFC 9440): the client's
    /// identity by its certificate
    ClientCert,
    /// `Date`
    Date,
    /// `Server`
    Server,
    /// `Accept`
    Accept,
    /// `Cookie`
    Cookie,
    /// `Authorization`
    Authorization,
    /// `Max-Forwards`, which has a meaning only for `OPTIONS` (hop: each proxy writes its own)
    MaxForwards,
    /// `traceparent` and `tracestate`
    Trace,
    /// A field that is meant for every recipient, and so cannot be listed in `Connection`:
    /// `Content-…`, `Set-Cookie`, `Cache-Control`, `Origin`, `Range`, `RedirectLocation`,
    /// `WWW-Authenticate`.
    EndToEnd,
    /// A special name with other punctuation in place of its hyphens (`X_Forwarded_For`), which
    /// CGI-like origins cannot distinguish from the real one, or a variable that says where the
    /// path begins (hop: dropped).
    Alias,
}

/// A set of [`FieldKind`]s.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FieldKinds(u32);

/// One field line.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Field<'b> {
    /// The name as written; a token.
    pub name: &'b [u8],
    /// The value without surrounding white space; it has no control characters except HTAB.
    pub value: &'b [u8],
    /// What the name means to a proxy.
    pub kind: FieldKind,
    /// The field is hop-by-hop and must not be forwarded.
    pub hop: bool,
}

impl FieldKind {
    /// The kind of the field with this name, which must be a token.
    pub fn of(name: &str) -> Self {
        classify(name.as_bytes())
    }

    /// Whether a proxy drops or rewrites such a field by itself. Certificates do not count.
    pub fn is_per_hop(self) -> bool {
        let kinds = HOP_BY_HOP | FieldKinds::FORWARDED.with(Self::Host).with(Self::Trace);
        kinds.has(self) && self != Self::ClientCert
    }
}

impl FieldKinds {
    /// The empty set.
    pub const NONE: Self = Self(0);
    /// Fields that a forwarding proxy adds: `X-Forwarded-…`, `X-Real-IP`, `Forwarded`, and those
    /// with the client's identity.
    pub const FORWARDED: Self = Self::NONE
        .with(FieldKind::XForwardedFor)
        .with(FieldKind::XForwardedProto)
        .with(FieldKind::XForwardedHost)
        .with(FieldKind::XForwardedOther)
        .with(FieldKind::XRealIp)
        .with(FieldKind::Forwarded)
        .with(FieldKind::ClientCert);

    /// This set and `kind`.
    #[must_use]
    pub const fn with(self, kind: FieldKind) -> Self {
        Self(self.0 | 1 << kind as u8)
    }

    /// Whether `kind` is in the set.
    pub const fn has(self, kind: FieldKind) -> bool {
        self.0 & (1 << kind as u8) != 0
    }
}

impl BitOr for FieldKinds {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The position of a field in the head. 32 bits are enough because a head is smaller than 4 GiB.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FieldSpan {
    pub(crate) name_at: u32,
    pub(crate) name_end: u32,
    pub(crate) value_at: u32,
    pub(crate) value_end: u32,
    /// After the line's CRLF.
    pub(crate) line_end: u32,
    pub(crate) kind: FieldKind,
    pub(crate) hop: bool,
}

/// Reusable memory for the fields of one head at a time; keep one per worker. Only `new` allocates.
#[derive(Debug)]
pub struct HeaderScratch {
    pub(crate) entries: Vec<FieldSpan>,
}

/// The fields of a head, in the order received.
#[derive(Clone, Copy)]
pub struct Fields<'b> {
    pub(crate) buf: &'b [u8],
    pub(crate) entries: &'b [FieldSpan],
}

impl<'b> Fields<'b> {
    /// How many there are.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// All fields, including those that must not be forwarded.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Field<'b>> + use<'b> {
        let buf = self.buf;
        self.entries.iter().map(move |entry| Field {
            name: entry.name(buf),
            value: entry.value(buf),
            kind: entry.kind,
            hop: entry.hop,
        })
    }

    /// The same fields without the `unwanted` ones.
    pub fn without(
        &self,
        scratch: &'b mut HeaderScratch,
        unwanted: impl Fn(Field<'_>) -> bool,
    ) -> Self {
        let kept = self.entries.iter().zip(self.iter()).filter(|(_, field)| !unwanted(*field));
        scratch.entries.clear();
        scratch.entries.extend(kept.map(|(entry, _)| *entry));
        Self { buf: self.buf, entries: &scratch.entries }
    }

    /// The values of all fields of `kind`, in order.
    pub fn values(&self, kind: FieldKind) -> impl DoubleEndedIterator<Item = &'b [u8]> + use<'b> {
        let buf = self.buf;
        self.entries
            .iter()
            .filter(move |entry| entry.kind == kind)
            .map(move |entry| entry.value(buf))
    }

    /// The value of the first field of `kind`.
    #[inline]
    pub fn get(&self, kind: FieldKind) -> Option<&'b [u8]> {
        self.values(kind).next()
    }

    /// The value of the first field named `name`, ignoring case, whether or not it may be
    /// forwarded.
    pub fn find(&self, name: &str) -> Option<&'b [u8]> {
        self.find_all(name).next()
    }

    /// The values of all fields named `name`, ignoring case, in order.
    pub fn find_all<'n>(&self, name: &'n str) -> impl Iterator<Item = &'b [u8]> + use<'b, 'n> {
        let buf = self.buf;
        let named = move |entry: &&FieldSpan| {
            entry.name_end.wrapping_sub(entry.name_at) as usize == name.len()
                && eq_ignore_case(entry.name(buf), name.as_bytes())
        };
        self.entries.iter().filter(named).map(move |entry| entry.value(buf))
    }
}

impl fmt::Debug for Fields<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl fmt::Debug for Field<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dropped = if self.hop { " (hop)" } else { "" };
        write!(
            f,
            "{}: {} [{:?}{dropped}]",
            self.name.escape_ascii(),
            self.value.escape_ascii(),
            self.kind
        )
    }
}

impl HeaderScratch {
    /// Allocates memory for [`MAX_HEADERS`] fields (6 KiB).
    pub fn new() -> Self {
        Self { entries: Vec::with_capacity(MAX_HEADERS) }
    }
}

impl Default for HeaderScratch {
    fn default() -> Self {
        Self::new()
    }
}

impl FieldSpan {
    #[inline]
    pub(crate) fn name<'b>(&self, buf: &'b [u8]) -> &'b [u8] {
        &buf[self.name_at as usize..self.name_end as usize]
    }

    #[inline]
    pub(crate) fn value<'b>(&self, buf: &'b [u8]) -> &'b [u8] {
        &buf[self.value_at as usize..self.value_end as usize]
    }
}

/// Parses the field line `window[at..cr]`, which has no control character except HTAB.
// Inlined like its caller, because measurements showed a benefit.
#[inline(always)]
pub(crate) fn read_line(window: &[u8], at: usize, cr: usize) -> Result<FieldSpan, Reason> {
    let line = &window[at..cr];
    let colon = match end_of_letters(window, at).wrapping_sub(at) {
        length @ 1.. if line.get(length) == Some(&b':') => length,
        _ => name_length(line)?,
    };
    let name = &line[..colon];
    let mut start = colon + 1;
    let mut end = line.len();
    start += usize::from(line.get(start) == Some(&b' '));
    if let [b' ' | b'\t', ..] | [.., b' ' | b'\t'] = &line[start..] {
        (start, end) = trimmed(line, start, end);
    }
    let kind = classify(name);
    Ok(FieldSpan {
        name_at: at as u32,
        name_end: (at + colon) as u32,
        value_at: (at + start) as u32,
        value_end: (at + end) as u32,
        line_end: (cr + 2) as u32,
        kind,
        hop: HOP_BY_HOP.has(kind),
    })
}

/// Validates a name with other characters than letters and hyphens.
#[cold]
fn name_length(line: &[u8]) -> Result<usize, Reason> {
    first_colon(line)
        .filter(|&colon| crate::is_token(&line[..colon]))
        .ok_or_else(|| diagnose_line(line))
}

/// Finds out what is wrong with a field line, or with its part up to the first bad byte.
#[cold]
pub(crate) fn diagnose_line(line: &[u8]) -> Reason {
    let name = match first_colon(line) {
        _ if matches!(line.first(), Some(b' ' | b'\t')) => return Reason::FoldedHeader,
        Some(colon) => &line[..colon],
        None => return Reason::BadHeaderName,
    };
    match name.last() {
        Some(b' ' | b'\t') => Reason::SpaceBeforeColon,
        Some(_) if all_in(name, TOKEN) => Reason::BadHeaderValue,
        _ => Reason::BadHeaderName,
    }
}

#[cold]
fn trimmed(line: &[u8], mut start: usize, mut end: usize) -> (usize, usize) {
    let blank = |index: usize| matches!(line.get(index), Some(b' ' | b'\t'));
    while start < end && blank(start) {
        start += 1;
    }
    while start < end && blank(end - 1) {
        end -= 1;
    }
    (start, end)
}

pub(crate) const HOP_BY_HOP: FieldKinds = FieldKinds::NONE
    .with(FieldKind::Connection)
    .with(FieldKind::TransferEncoding)
    .with(FieldKind::Upgrade)
    .with(FieldKind::KeepAlive)
    .with(FieldKind::Te)
    .with(FieldKind::ProxyConnection)
    .with(FieldKind::ProxyAuthenticate)
    .with(FieldKind::ProxyAuthorization)
    .with(FieldKind::Proxy)
    .with(FieldKind::MaxForwards)
    .with(FieldKind::Alias);

/// Classifies a name. It takes one comparison if the length and first letter match a special name,
/// and none for most others.
#[inline]
pub(crate) fn classify(name: &[u8]) -> FieldKind {
    use FieldKind as K;
    let first = name.first().map_or(0, |b| b | 0x20);
    let (special, kind): (&[u8], K) = match (name.len(), first) {
        (2, b't') => (b"te", K::Te),
        (4, b'h') => (b"host", K::Host),
        (4, b'd') => (b"date", K::Date),
        (5, b'p') => (b"proxy", K::Proxy),
        (5, b'r') => (b"range", K::EndToEnd),
        (6, b'a') => (b"accept", K::Accept),
        (6, b'c') => (b"cookie", K::Cookie),
        (6, b'e') => (b"expect", K::Expect),
        (6, b'o') => (b"origin", K::EndToEnd),
        (6, b's') => (b"server", K::Server),
        (7, b't') => (b"trailer", K::Trailer),
        (7, b'u') => (b"upgrade", K::Upgrade),
        (8, b'l') => (b"location", K::EndToEnd),
        (9, b'f') => (b"forwarded", K::Forwarded),
        (9, b'x') => (b"x-real-ip", K::XRealIp),
        (10, b'c') => (b"connection", K::Connection),
        (10, b'k') => (b"keep-alive", K::KeepAlive),
        (10, b's') => (b"set-cookie", K::EndToEnd),
        (10, b't') => (b"tracestate", K::Trace),
        (11, b't') => (b"traceparent", K::Trace),
        (12, b'm') => (b"max-forwards", K::MaxForwards),
        (11, b'c') => (b"client-cert", K::ClientCert),
        (13, b'a') => (b"authorization", K::Authorization),
        (13, b'c') => (b"cache-control", K::EndToEnd),
        (14, b'c') => (b"content-length", K::ContentLength),
        (15, b'x') => (b"x-forwarded-for", K::XForwardedFor),
        (16, b'p') => (b"proxy-connection", K::ProxyConnection),
        (16, b'w') => (b"www-authenticate", K::EndToEnd),
        (16, b'x') => (b"x-forwarded-host", K::XForwardedHost),
        (17, b't') => (b"transfer-encoding", K::TransferEncoding),
        (17, b'c') => (b"client-cert-chain", K::ClientCert),
        (17, b'x') => (b"x-forwarded-proto", K::XForwardedProto),
        (18, b'p') => (b"proxy-authenticate", K::ProxyAuthenticate),
        (19, b'p') => (b"proxy-authorization", K::ProxyAuthorization),
        (23, b'x') => (b"x-forwarded-client-cert", K::ClientCert),
        // gunicorn takes these variables from a proxy on loopback, and strips the first from the path.
        (11, b's') if name.eq_ignore_ascii_case(b"script_name") => return K::Alias,
        (9, b'p') if name.eq_ignore_ascii_case(b"path_info") => return K::Alias,
        (9.., b'c' | b'x') => return classify_family(name),
        _ => return K::Other,
    };
    if eq_ignore_case_fast(name, special) { kind } else { classify_near(name, special, kind) }
}

/// Whether a token is `special` in any case, a word at a time. Both have the same length, at most
/// 24 bytes; `special` consists of small letters and hyphens.
#[inline(always)]
fn eq_ignore_case_fast(token: &[u8], special: &[u8]) -> bool {
    let long = |at: usize| {
        let word =
            |text: &[u8]| text[at..].first_chunk().map_or(0, |word| u64::from_ne_bytes(*word));
        word(token) | 0x2020_2020_2020_2020 == word(special)
    };
    let short = |at: usize| {
        let word =
            |text: &[u8]| text[at..].first_chunk().map_or(0, |word| u32::from_ne_bytes(*word));
        word(token) | 0x2020_2020 == word(special)
    };
    match token.len() {
        length @ 8.. => long(0) && long(length - 8) && (length <= 16 || long(8)),
        length @ 4.. => short(0) && short(length - 4),
        _ => token.eq_ignore_ascii_case(special),
    }
}

/// Classifies a name that has the length and first letter of `special`.
#[cold]
fn classify_near(name: &[u8], special: &[u8], kind: FieldKind) -> FieldKind {
    if kind != FieldKind::EndToEnd && is_alias(name, special) {
        return FieldKind::Alias;
    }
    classify_family(name)
}

#[cold]
fn classify_family(name: &[u8]) -> FieldKind {
    const FORWARDED: &[u8] = b"x-forwarded-";
    const CONTENT: &[u8] = b"content-";
    if let Some(prefix) = name.get(..FORWARDED.len()) {
        if eq_ignore_case_fast(prefix, FORWARDED) {
            // `X-Forwarded-For` was classified before, but `X-Forwarded_For` was not.
            let underscored = !name.iter().all(|&b| b.is_ascii_alphanumeric() || b == b'-');
            return if underscored { FieldKind::Alias } else { FieldKind::XForwardedOther };
        }
        if is_alias(prefix, FORWARDED) {
            return FieldKind::Alias;
        }
    }
    match name.get(..CONTENT.len()) {
        Some(prefix) if eq_ignore_case_fast(prefix, CONTENT) => FieldKind::EndToEnd,
        _ => FieldKind::Other,
    }
}

/// Whether an origin that turns names into variables (CGI, WSGI, PHP) may take `name` for
/// `special`: it has the same letters, with any punctuation in place of the hyphens.
fn is_alias(name: &[u8], special: &[u8]) -> bool {
    name.len() == special.len()
        && name.iter().zip(special).all(|(n, s)| match s {
            b'-' => !n.is_ascii_alphanumeric(),
            _ => n.eq_ignore_ascii_case(s),
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn word_comparison_detects_any_differing_byte() {
        let longest = b"x-forwarded-client-certs";
        for special in (1..=longest.len()).map(|length| &longest[..length]) {
            for at in 0..special.len() {
                for byte in (0..=u8::MAX).filter(|byte| all_in(&[*byte], TOKEN)) {
                    let mut name = special.to_vec();
                    name[at] = byte;
                    assert_eq!(
                        eq_ignore_case_fast(&name, special),
                        name.eq_ignore_ascii_case(special),
                        "{}",
                        name.escape_ascii()
                    );
                }
            }
        }
    }
}
