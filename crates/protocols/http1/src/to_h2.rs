//! Parses response heads that we wrote ourselves, to send them in HTTP/2.
//!
//! Their content was validated by [`parse_response`](crate::parse_response) when it came from a
//! target. So this only splits lines, in a fifth of the time.

use std::ops::Range;

use crate::char_class::{first_colon, first_control, trim};
use crate::{Framing, Method};

/// A response head that we wrote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrittenHead {
    /// The status code.
    pub status: u16,
    /// Where the body ends.
    pub framing: Framing,
    /// Its length in bytes, with the blank line.
    pub len: usize,
}

/// Where a header is in the text of its head.
#[derive(Debug, Clone)]
pub struct WrittenField {
    name: Range<usize>,
    value: Range<usize>,
}

impl WrittenField {
    /// Its name and value. `text` is what [`parse_written_head`] was given.
    #[inline]
    pub fn of<'t>(&self, text: &'t [u8]) -> (&'t [u8], &'t [u8]) {
        (&text[self.name.clone()], trim(&text[self.value.clone()]))
    }
}

/// Reads the head at the start of `text`, which was written by this crate's functions for an
/// HTTP/1.1 client that sent this method. Replaces `fields` with the headers that HTTP/2 also has.
///
/// `None` if there is no such head.
pub fn parse_written_head(
    text: &[u8],
    request_method: Method,
    fields: &mut Vec<WrittenField>,
) -> Option<WrittenHead> {
    fields.clear();
    let digits = text.strip_prefix(b"HTTP/1.1 ")?.first_chunk::<3>()?;
    let status =
        digits.iter().fold(0, |number, digit| number * 10 + u16::from(digit.wrapping_sub(b'0')));
    let mut declared = Framing::UntilClose;
    let mut at = first_control(text, 0) + 2;
    while !text.get(at..)?.starts_with(b"\r\n") {
        let colon = at + first_colon(&text[at..])?;
        let value = colon + 2..first_control(text, colon);
        let name = &text[at..colon];
        let bytes = text.get(value.clone())?;
        let field = WrittenField { name: at..colon, value };
        at = field.value.end + 2;
        // Most names differ from these already in their length.
        let is = |special: &str| name.eq_ignore_ascii_case(special.as_bytes());
        if is("connection")
            || is("upgrade")
            || is("keep-alive")
            || is("proxy-connection")
            || is("te")
        {
            // Hop-by-hop headers.
            continue;
        }
        if is("transfer-encoding") {
            declared = Framing::Chunked;
            continue;
        }
        if is("content-length") {
            declared = Framing::Length(std::str::from_utf8(bytes).ok()?.parse().ok()?);
        }
        fields.push(field);
    }
    let has_body = request_method != Method::Head && !matches!(status, 100..=199 | 204 | 304);
    Some(WrittenHead {
        status,
        framing: if has_body { declared } else { Framing::None },
        len: at + 2,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        FieldKind, FieldKinds, Head, HeadLimits, HeaderScratch, ParseProgress, ParseStatus,
        RequestInfo, ResponseHead, parse_response,
    };
    use evenkeel_test_support::samples::VALID_RESPONSES;

    fn parsed<T>(
        text: &[u8],
        method: Method,
        then: impl FnOnce(&ResponseHead<'_>) -> T,
    ) -> Option<T> {
        let limits = HeadLimits { head_bytes: 1 << 20, headers: 100, target_bytes: 0 };
        let request_method = RequestInfo { method, upgrade: true };
        let mut scratch = HeaderScratch::new();
        match parse_response(text, &limits, request_method, &mut ParseProgress::new(), &mut scratch)
        {
            Ok(ParseStatus::Complete(head)) => Some(then(&head)),
            _ => None,
        }
    }

    #[test]
    fn agrees_with_the_strict_parser() {
        let mut count = 0;
        for (what, sample, ..) in VALID_RESPONSES {
            for method in [Method::Get, Method::Head] {
                let text = parsed(sample, method, |head| {
                    let mut text = Head::default();
                    text.start_response(head.status, head.reason);
                    text.add_received(&head.fields, FieldKinds::NONE);
                    if head.framing == Framing::Chunked {
                        text.add("transfer-encoding", "chunked");
                    }
                    if let Some(protocol) = head.upgrade {
                        text.add("connection", b"upgrade");
                        text.add("upgrade", protocol);
                    } else {
                        text.add("connection", b"close");
                    }
                    [text.as_bytes(), b"HTTP/1.1 body: x\r\n\r\n"].concat()
                });
                let Some(text) = text else { continue };
                let strict = parsed(&text, method, |head| {
                    let fields =
                        head.fields.iter().filter(|f| !f.hop && f.kind != FieldKind::Upgrade);
                    let fields: Vec<_> =
                        fields.map(|f| (f.name.to_vec(), f.value.to_vec())).collect();
                    (
                        WrittenHead {
                            status: head.status,
                            framing: head.framing,
                            len: head.head_len,
                        },
                        fields,
                    )
                });
                let mut fields = Vec::new();
                let head = parse_written_head(&text, method, &mut fields);
                let fields = fields.iter().map(|field| field.of(&text));
                let fields: Vec<_> =
                    fields.map(|(name, value)| (name.to_vec(), value.to_vec())).collect();
                assert_eq!(
                    head.map(|head| (head, fields)),
                    strict,
                    "{what}: {}",
                    text.escape_ascii()
                );
                count += 1;
            }
        }
        assert!(count > 20, "only {count} were compared");
    }

    #[test]
    fn rejects_heads_that_we_did_not_write() {
        for text in [
            &b""[..],
            b"HTTP/1.1 2",
            b"HTTP/1.0 200 OK\r\n\r\n",
            b"HTTP/1.1 200 OK\r\n",
            b"HTTP/1.1 200 OK\r\na",
            b"HTTP/1.1 200 OK\r\na:",
            b"HTTP/1.1 200 OK\r\na: b",
            b"HTTP/1.1 200 OK\r\na: b\r\n",
            b"HTTP/1.1 200 OK\r\ncontent-length: x\r\n\r\n",
        ] {
            assert_eq!(
                parse_written_head(text, Method::Get, &mut Vec::new()),
                None,
                "{}",
                text.escape_ascii()
            );
        }
    }
}
