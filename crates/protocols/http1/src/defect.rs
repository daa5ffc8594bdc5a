//! Explains to an operator why a target's response was rejected.
//!
//! The explanations are fixed texts. They never quote the response, which may hold another client's
//! data.

use evenkeel_types::Reason;

use crate::{
    HeadLimits, HeaderScratch, ParseProgress, RepairOutcome, RequestInfo, parse_response,
    repair_response_head,
};

/// What is wrong with a target's response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResponseDefect {
    /// It is a TLS record.
    Tls,
    /// It is an HTTP/2 frame.
    Http2,
    /// It is in some other protocol.
    NotHttp,
    /// The target closed a new connection without sending a byte.
    Silent,
    /// As `Silent`, after a TLS handshake.
    SilentAfterTls,
    /// The status line is malformed.
    StatusLine,
    /// A `101` that the request did not offer.
    UnrequestedUpgrade,
    /// An interim response declares a body.
    InterimBody,
    /// There are too many interim responses.
    InterimFlood,
    /// The WebSocket handshake is wrong.
    WebSocket,
    /// A chunk is malformed, and `lenient` is off.
    StrictChunk,
    /// An HTTP/2 response is malformed.
    Http2Message,
    /// It is no FastCGI response, or its CGI head is unusable.
    FastCgi,
    /// It has the error for which a request is rejected with this reason.
    Syntax(Reason),
}

/// How a pool's responses are parsed.
#[derive(Debug, Clone, Copy)]
pub struct HeadRules {
    /// The size limits.
    pub limits: HeadLimits,
    /// The request that is responded to.
    pub request: RequestInfo,
    /// See [`repair_response_head`].
    pub lenient: bool,
}

impl ResponseDefect {
    /// The protocol that these bytes are in, if no HTTP/1 response begins like them.
    pub fn of_protocol(bytes: &[u8]) -> Option<Self> {
        match bytes {
            // An alert or a handshake record (RFC 8446 §5.1).
            [0x15 | 0x16, 3, ..] => Some(Self::Tls),
            // SETTINGS or GOAWAY (RFC 9113 §4.1).
            [0, _, _, 4 | 7, ..] => Some(Self::Http2),
            _ if bytes.iter().zip(b"HTTP/").all(|(a, b)| a.eq_ignore_ascii_case(b)) => None,
            _ => Some(Self::NotHttp),
        }
    }

    /// Why the head at the start of `bytes` was rejected; `None` if nothing is wrong with it so far.
    pub fn of_head(bytes: &[u8], rules: HeadRules) -> Option<Self> {
        if let Some(protocol) = Self::of_protocol(bytes) {
            return Some(protocol);
        }
        let HeadRules { limits, request, lenient } = rules;
        let mut scratch = HeaderScratch::new();
        let reason =
            parse_response(bytes, &limits, request, &mut ParseProgress::new(), &mut scratch)
                .err()?;
        let is_repairable = |lenient| {
            repair_response_head(bytes, reason, lenient, limits.head_bytes)
                != RepairOutcome::Unrepairable
        };
        Some(match reason {
            // These alone would have been repaired.
            Reason::SpaceBeforeColon | Reason::BadContentLength
                if !lenient && !is_repairable(false) && is_repairable(true) =>
            {
                Self::Syntax(Reason::BareLineFeed)
            }
            Reason::BadResponse | Reason::BadRequestLine => match bytes.get(..12) {
                Some([b'H', b'T', b'T', b'P', b'/', b'1', b'.', _, b' ', b'1', b'0', b'1']) => {
                    Self::UnrequestedUpgrade
                }
                Some([b'H', b'T', b'T', b'P', b'/', b'1', b'.', _, b' ', b'1', _, _]) => {
                    Self::InterimBody
                }
                _ => Self::StatusLine,
            },
            reason => Self::Syntax(reason),
        })
    }

    /// The defect of a body that its decoder has rejected for this reason.
    pub fn of_body(reason: Reason, lenient: bool) -> Self {
        if reason == Reason::BadChunk && !lenient {
            Self::StrictChunk
        } else {
            Self::Syntax(reason)
        }
    }

    /// What is wrong with the target, and which key of its pool may help.
    pub fn advice(self) -> &'static str {
        match self {
            Self::Tls => "it uses TLS; set `tls = true` for the pool",
            Self::Http2 => "it uses HTTP/2; set `protocol = \"http2\"` for the pool",
            Self::NotHttp => {
                "its response does not begin with `HTTP/`; check its port, or use a listener with \
                 `protocol = \"tcp\"` for other protocols"
            }
            Self::Silent => {
                "it closed a new connection without a response; if it expects TLS, set \
                 `tls = true` for the pool, if it expects HTTP/2, `protocol = \"http2\"`, and if \
                 it is php-fpm, `protocol = \"fastcgi\"`, or use the route's `php`"
            }
            Self::SilentAfterTls => {
                "it closed a new connection without a response; if it expects HTTP/2, set \
                 `protocol = \"http2\"` for the pool"
            }
            Self::StatusLine => "its status line is not like `HTTP/1.1 200 OK`",
            Self::UnrequestedUpgrade => {
                "it responded with 101, but the request or the response has no valid Upgrade"
            }
            Self::InterimBody => "an interim (1xx) response declares a body",
            Self::InterimFlood => "it sent too many interim (1xx) responses",
            Self::WebSocket => {
                "it did not complete the WebSocket handshake with 101 and the right \
                 Sec-WebSocket-Accept"
            }
            Self::StrictChunk => {
                "its response has a malformed chunk; `lenient = true` for the pool accepts padded \
                 chunk sizes and bare line feeds"
            }
            Self::FastCgi => {
                "it does not speak FastCGI, or the script's head is missing, exceeds `max_head_bytes` or has an invalid Status"
            }
            Self::Http2Message => {
                "its HTTP/2 response is malformed, for example by a field name in upper case, a \
                 Connection field or a wrong Content-Length"
            }
            Self::Syntax(reason) => syntax_advice(reason),
        }
    }
}

fn syntax_advice(reason: Reason) -> &'static str {
    match reason {
        Reason::BareLineFeed => {
            "its response has bare line feeds (LF without CR); set `lenient = true` for the pool"
        }
        Reason::FoldedHeader => {
            "its response continues a field on a second line; set `lenient = true` for the pool"
        }
        Reason::BareCarriageReturn => "its response has a CR without LF",
        Reason::SpaceBeforeColon | Reason::BadHeaderName => {
            "its response has a line without a colon, or a field name with an invalid character"
        }
        Reason::BadHeaderValue => "its response has a field with an invalid value",
        Reason::ConflictingFraming => "its response has both Content-Length and Transfer-Encoding",
        Reason::BadContentLength => {
            "its response has a Content-Length that is not a number, or several different ones"
        }
        Reason::BadTransferEncoding | Reason::UnsupportedCoding => {
            "its response has a Transfer-Encoding other than a single `chunked` in HTTP/1.1"
        }
        Reason::BadChunk => "its response has a malformed chunk",
        Reason::BadTrailer => "its response has a malformed or forbidden trailer field",
        Reason::HeadTooLarge => {
            "its response has a head or trailers that are too large; raise `max_head_bytes` for \
             the pool"
        }
        Reason::TooManyHeaders => {
            "its response has too many fields; raise `max_headers` for the pool"
        }
        _ => "its response is not valid HTTP",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Method;

    fn advice(bytes: &[u8]) -> Option<&'static str> {
        let rules = HeadRules {
            limits: HeadLimits { head_bytes: 100, headers: 3, target_bytes: 0 },
            request: RequestInfo { method: Method::Get, upgrade: false },
            lenient: false,
        };
        ResponseDefect::of_head(bytes, rules).map(ResponseDefect::advice)
    }

    #[test]
    fn each_rejected_head_is_explained() {
        let large = format!("HTTP/1.1 200 OK\r\na: {}\r\n\r\n", "b".repeat(100));
        for (bytes, expected) in [
            (&b"\x15\x03\x03\x00\x02\x02\x32"[..], "`tls = true`"),
            (b"\x00\x00\x12\x04\x00\x00\x00\x00\x00", "`protocol = \"http2\"`"),
            (b"\x00\x00\x08\x07\x00\x00\x00\x00\x00", "`protocol = \"http2\"`"),
            (b"SSH-2.0-OpenSSH_9.9\n", "does not begin with"),
            (b"-ERR", "does not begin with"),
            (b"HTTP/2 200\r\n\r\n", "status line"),
            (b"HTTP/1.1 OK\r\n\r\n", "status line"),
            (b"HTTP/1.1 200 OK\n\n", "bare line feeds"),
            (b"HTTP/1.1 200 OK\r\na: b\n\n", "bare line feeds"),
            (b"HTTP/1.1 200 OK\r\na : b\r\nc: d\n\n", "bare line feeds"),
            (b"HTTP/1.1 200 OK\r\na: b\r\n c\r\n\r\n", "second line; set `lenient = true`"),
            (b"HTTP/1.1 200 OK\r\na b\r\n\r\n", "without a colon"),
            (b"HTTP/1.1 200 OK\r\na: \x01\r\n\r\n", "invalid value"),
            (b"HTTP/1.1 200 OK\r\ncontent-length:x\r\n\r\n", "not a number"),
            (b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\ntransfer-encoding: chunked\r\n\r\n", "both"),
            (b"HTTP/1.1 200 OK\r\ntransfer-encoding: gzip\r\n\r\n", "single `chunked`"),
            (b"HTTP/1.1 101 Go\r\nupgrade: x\r\n\r\n", "responded with 101"),
            (b"HTTP/1.1 103 Hints\r\ncontent-length: 1\r\n\r\n", "declares a body"),
            (b"HTTP/1.1 200 OK\r\na: 1\r\nb: 1\r\nc: 1\r\nd: 1\r\n\r\n", "`max_headers`"),
            (large.as_bytes(), "`max_head_bytes`"),
        ] {
            let found = advice(bytes).unwrap_or_default();
            assert!(found.contains(expected), "{}: {found}", bytes.escape_ascii());
        }
    }

    #[test]
    fn a_valid_beginning_has_no_defect() {
        for bytes in [&b""[..], b"HT", b"HTTP/1.1 200 OK\r\na:", b"HTTP/1.1 200 OK\r\n\r\n"] {
            assert_eq!(advice(bytes), None);
        }
    }

    #[test]
    fn lenient_is_not_advised_if_it_is_set() {
        let advice = |lenient| ResponseDefect::of_body(Reason::BadChunk, lenient).advice();
        assert_eq!([false, true].map(|set| advice(set).contains("lenient")), [true, false]);
    }
}
