//! The fields that affect how a message is handled: collected while the lines are parsed, evaluated
//! when all are there.

use evenkeel_types::Reason;

use crate::char_class::{TOKEN, all_in, is_token, trim};
use crate::fields::{FieldKind, FieldKinds, FieldSpan, MAX_CONNECTION_OPTIONS};
use crate::message::{Framing, Version};

/// A summary of the header fields that affect how the message is handled.
#[derive(Debug, Default)]
pub(crate) struct FieldSummary<'b> {
    present: FieldKinds,
    repeated: FieldKinds,
    pub(crate) host: &'b [u8],
    length: &'b [u8],
    length_index: usize,
    host_index: usize,
    coding: &'b [u8],
    upgrade: &'b [u8],
    /// `Connection` lists `close`.
    pub(crate) close: bool,
    /// `Connection` lists `keep-alive`.
    pub(crate) keep_alive: bool,
    /// `Connection` lists `upgrade`.
    pub(crate) upgrade_listed: bool,
    nominations: usize,
}

impl<'b> FieldSummary<'b> {
    /// Records the field at `index`.
    #[inline]
    pub(crate) fn record(&mut self, window: &'b [u8], entry: &FieldSpan, index: usize) {
        if entry.kind == FieldKind::Other {
            return;
        }
        if self.present.has(entry.kind) {
            self.repeated = self.repeated.with(entry.kind);
        }
        self.present = self.present.with(entry.kind);
        let value = entry.value(window);
        match entry.kind {
            FieldKind::Host => (self.host, self.host_index) = (value, index),
            FieldKind::Connection => self.connection(value),
            FieldKind::ContentLength => (self.length, self.length_index) = (value, index),
            FieldKind::TransferEncoding => self.coding = value,
            FieldKind::Upgrade => self.upgrade = value,
            _ => {}
        }
    }

    pub(crate) fn kinds(&self) -> FieldKinds {
        self.present
    }

    pub(crate) fn has(&self, kind: FieldKind) -> bool {
        self.present.has(kind)
    }

    pub(crate) fn has_twice(&self, kind: FieldKind) -> bool {
        self.repeated.has(kind)
    }

    /// Where the body ends according to the fields (RFC 9112 §6.3); `None` if they do not say.
    pub(crate) fn framing(&self, version: Version) -> Result<Option<Framing>, Reason> {
        let length = self.has(FieldKind::ContentLength);
        let coding = self.has(FieldKind::TransferEncoding);
        match (length, coding) {
            (false, false) => Ok(None),
            (true, true) => Err(Reason::ConflictingFraming),
            (true, false) => {
                let length = if self.has_twice(FieldKind::ContentLength) {
                    None
                } else {
                    read_length(self.length)
                };
                length.map(|n| Some(Framing::Length(n))).ok_or(Reason::BadContentLength)
            }
            (false, true) => {
                let is_plain =
                    version == Version::Http11 && !self.has_twice(FieldKind::TransferEncoding);
                let is_chunked = is_plain && self.coding.eq_ignore_ascii_case(b"chunked");
                if is_chunked {
                    Ok(Some(Framing::Chunked))
                } else {
                    Err(Reason::BadTransferEncoding)
                }
            }
        }
    }

    /// The reason for rejecting `Transfer-Encoding`. An unknown coding is not the sender's error if
    /// the message would still have a clear end (RFC 9112 §6.1). Several lines count as one list
    /// (RFC 9110 §5.3).
    #[cold]
    pub(crate) fn transfer_encoding_error(window: &[u8], entries: &[FieldSpan]) -> Reason {
        let is_chunked = |coding: &&[u8]| coding.eq_ignore_ascii_case(b"chunked");
        let mut codings = elements(window, entries, FieldKind::TransferEncoding).peekable();
        let are_tokens = codings.clone().all(|coding| all_in(coding, TOKEN));
        let once = codings.clone().filter(is_chunked).count() == 1;
        let others = codings.peek().is_some_and(|first| !is_chunked(first));
        let ends_with_chunked = codings.last().is_some_and(|last| is_chunked(&last));
        if are_tokens && once && others && ends_with_chunked {
            Reason::UnsupportedCoding
        } else {
            Reason::BadTransferEncoding
        }
    }

    /// The protocols in `Upgrade`, if `Connection` lists it (RFC 9110 §7.8) and a proxy may forward
    /// it.
    ///
    /// `h2c`, `HTTP/…` and `TLS/…` change how *this* connection is framed: a proxy that forwarded
    /// them would not see the requests that follow. Since a server may ignore any `Upgrade`, we
    /// ignore these, and malformed or repeated ones.
    pub(crate) fn upgrade(&self) -> Option<&'b [u8]> {
        let is_offered = self.upgrade_listed && !self.has_twice(FieldKind::Upgrade);
        let are_others = || tokens(self.upgrade).all(is_other_protocol);
        (is_offered && tokens(self.upgrade).next().is_some() && are_others())
            .then_some(self.upgrade)
    }

    /// Marks the fields that `Connection` lists (RFC 9110 §7.6.1). This works only for fields
    /// without a meaning to proxies: otherwise a client could remove `Host`, or what an earlier
    /// proxy added (CVE-2024-45410).
    ///
    /// # Errors
    /// [`Reason::BadHeaderValue`] if it lists more than [`MAX_CONNECTION_OPTIONS`].
    #[inline]
    pub(crate) fn mark_nominated(
        &self,
        window: &[u8],
        entries: &mut [FieldSpan],
    ) -> Result<(), Reason> {
        if self.nominations == 0 { Ok(()) } else { self.mark_each(window, entries) }
    }

    /// Removes leading zeros from `Content-Length`, so that every recipient reads the number that
    /// we read.
    #[inline]
    pub(crate) fn normalize_length(&self, entries: &mut [FieldSpan]) {
        if let [b'0', _, ..] = self.length
            && let Some(entry) = entries.get_mut(self.length_index)
        {
            let zeros =
                self.length.iter().take_while(|&&b| b == b'0').count().min(self.length.len() - 1);
            entry.value_at += zeros as u32;
        }
    }

    /// Removes the colon from a `Host` that has no port after it (RFC 3986 §3.2.3).
    #[inline]
    pub(crate) fn normalize_host(&self, entries: &mut [FieldSpan]) {
        if let [.., b':'] = self.host
            && let Some(entry) = entries.get_mut(self.host_index)
        {
            entry.value_end -= 1;
        }
    }

    fn connection(&mut self, value: &[u8]) {
        // Browsers and most servers send exactly this, and one comparison is cheaper than a list.
        if value == b"keep-alive" {
            self.keep_alive = true;
            return;
        }

        for option in tokens(value) {
            match parse_option(option) {
                Some(ConnectionOption::Close) => self.close = true,
                Some(ConnectionOption::KeepAlive) => self.keep_alive = true,
                Some(ConnectionOption::Upgrade) => self.upgrade_listed = true,
                None => self.nominations += 1,
            }
        }
    }

    #[cold]
    fn mark_each(&self, window: &[u8], entries: &mut [FieldSpan]) -> Result<(), Reason> {
        if self.nominations > MAX_CONNECTION_OPTIONS {
            return Err(Reason::BadHeaderValue);
        }
        for index in 0..entries.len() {
            let entry = entries[index];
            if entry.kind != FieldKind::Connection {
                continue;
            }
            for option in
                tokens(entry.value(window)).filter(|option| parse_option(option).is_none())
            {
                for other in entries.iter_mut().filter(|other| other.kind == FieldKind::Other) {
                    other.hop |= other.name(window).eq_ignore_ascii_case(option);
                }
            }
        }
        Ok(())
    }
}

enum ConnectionOption {
    Close,
    KeepAlive,
    Upgrade,
}

#[inline]
fn parse_option(option: &[u8]) -> Option<ConnectionOption> {
    match option.len() {
        5 if option.eq_ignore_ascii_case(b"close") => Some(ConnectionOption::Close),
        10 if option.eq_ignore_ascii_case(b"keep-alive") => Some(ConnectionOption::KeepAlive),
        7 if option.eq_ignore_ascii_case(b"upgrade") => Some(ConnectionOption::Upgrade),
        _ => None,
    }
}

fn is_other_protocol(protocol: &[u8]) -> bool {
    let (name, version) = match protocol.iter().position(|&b| b == b'/') {
        Some(slash) => (&protocol[..slash], &protocol[slash + 1..]),
        None => (protocol, &b"-"[..]),
    };
    let reframes =
        || [&b"h2c"[..], b"h2", b"http", b"tls"].iter().any(|own| name.eq_ignore_ascii_case(own));
    is_token(name) && is_token(version) && !reframes()
}

/// The elements of a list that may be spread over several fields of the same kind, in order.
pub(crate) fn elements<'b>(
    window: &'b [u8],
    entries: &[FieldSpan],
    kind: FieldKind,
) -> impl Iterator<Item = &'b [u8]> + Clone {
    entries
        .iter()
        .filter(move |entry| entry.kind == kind)
        .flat_map(|entry| tokens(entry.value(window)))
}

/// The elements of a list (RFC 9110 §5.6.1), without empty ones.
pub(crate) fn tokens(list: &[u8]) -> impl Iterator<Item = &[u8]> + Clone {
    list.split(|&b| b == b',').map(trim).filter(|element| !element.is_empty())
}

/// Parses a content length: only digits (RFC 9110 §8.6), at most 19, at most 2^63 - 1. Signs, lists
/// and white space are rejected.
fn read_length(text: &[u8]) -> Option<u64> {
    if text.is_empty() || text.len() > 19 || !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let number = text.iter().fold(0_u64, |number, &b| number * 10 + u64::from(b - b'0'));
    (number <= i64::MAX as u64).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_at_their_edges() {
        for (text, expected) in [
            ("0", Some(0)),
            ("1", Some(1)),
            ("00", Some(0)),
            ("0012", Some(12)),
            ("2147483648", Some(1 << 31)),
            ("4294967296", Some(1 << 32)),
            ("4611686018427387904", Some(1 << 62)),
            ("9223372036854775807", Some(i64::MAX as u64)),
            ("9223372036854775808", None),
            ("9999999999999999999", None),
            ("18446744073709551616", None),
            ("00000000000000000001", None),
            ("", None),
            ("+1", None),
            ("-1", None),
            ("1,1", None),
            ("1 1", None),
            ("0x10", None),
            ("1.0", None),
            ("1e3", None),
            ("\u{661}", None),
        ] {
            assert_eq!(read_length(text.as_bytes()), expected, "{text:?}");
        }
    }
}
