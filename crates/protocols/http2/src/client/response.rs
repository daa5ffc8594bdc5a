//! Which responses are well-formed (RFC 9113 §8.1 to §8.3).
//!
//! Each error is a phrase for the operator. Whitespace around a value is tolerated, since servers
//! send it and the recipient can trim it.

use evenkeel_types::scan::has_control;

use crate::hpack::FieldIter;
use crate::message::{is_lower_case_token, parse_decimal};

/// What the method of a request means for its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    Head,
    Connect,
    Other,
}

impl RequestKind {
    pub(super) fn of(method: &str) -> Self {
        match method {
            "HEAD" => Self::Head,
            "CONNECT" => Self::Connect,
            _ => Self::Other,
        }
    }
}

/// The head of a well-formed response.
pub(super) struct ResponseHead<'f> {
    pub(super) status: u16,
    pub(super) fields: FieldIter<'f>,
    /// The length that the body must have.
    pub(super) length: Option<u64>,
}

impl<'f> ResponseHead<'f> {
    pub(super) fn of(mut fields: FieldIter<'f>, kind: RequestKind) -> Result<Self, &'static str> {
        let status = match fields.next() {
            Some((b":status", digits @ [b'1'..=b'9', _, _])) => parse_decimal(digits),
            Some((b":status", _)) => None,
            _ => return Err("the response does not begin with `:status`"),
        };
        // HTTP/2 has no 101 (§8.6).
        let status = status.filter(|status| *status != 101).ok_or("`:status` is invalid")? as u16;
        let mut length = None;
        for (name, value) in fields.clone() {
            check_field(name, value)?;
            if name == b"content-length" {
                let this =
                    parse_decimal(value.trim_ascii()).ok_or("`content-length` is invalid")?;
                if length.replace(this).is_some_and(|other| other != this) {
                    return Err("`content-length` has two values");
                }
            }
        }
        let has_content = match kind {
            RequestKind::Head => false,
            RequestKind::Connect => status >= 300,
            RequestKind::Other => !matches!(status, 204 | 304),
        };
        Ok(Self { status, fields, length: length.filter(|_| has_content) })
    }
}

/// Checks a regular field of a head or of trailers.
pub(super) fn check_field(name: &[u8], value: &[u8]) -> Result<(), &'static str> {
    if !is_lower_case_token(name) {
        return Err(match name {
            [b':', ..] => "a pseudo-header field is unknown, repeated or misplaced",
            _ if name.iter().any(u8::is_ascii_uppercase) => {
                "a field name has upper-case letters, which HTTP/2 forbids"
            }
            _ => "a field name is invalid",
        });
    }
    if has_control(value) {
        return Err("a field value has a control character");
    }
    if !is_end_to_end(name, value) {
        return Err("a field is connection-specific, which HTTP/2 forbids");
    }
    Ok(())
}

/// Whether HTTP/2 allows this field (RFC 9113 §8.2.2). Some servers close the whole connection for
/// one that it does not.
pub(super) fn is_end_to_end(name: &[u8], value: &[u8]) -> bool {
    let is = |special: &str| name.eq_ignore_ascii_case(special.as_bytes());
    if is("te") {
        return value == b"trailers";
    }
    // Most names differ from these already in their length.
    !(is("connection")
        || is("keep-alive")
        || is("proxy-connection")
        || is("transfer-encoding")
        || is("upgrade"))
}
