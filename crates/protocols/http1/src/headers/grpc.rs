//! The header fields of gRPC: content type, timeout and status.
//!
//! Sources: "gRPC over HTTP2" and "HTTP to gRPC Status Code Mapping" of the gRPC project.

use std::time::Duration;

use evenkeel_types::Reason;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::Head;
use crate::head_writer::push_digits;

/// The header field with a call's timeout.
pub const GRPC_TIMEOUT: &str = "grpc-timeout";
/// The field with a call's status: in the trailers, or in the head if the response has no body.
pub const GRPC_STATUS: &str = "grpc-status";

macro_rules! statuses {
    ($($status:ident $name:literal;)+) => {
        /// The status of a gRPC call.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u8)]
        #[expect(missing_docs, reason = "the names are gRPC's, and all there is to say")]
        pub enum GrpcStatus { $($status,)+ }

        impl GrpcStatus {
            /// All statuses; the index of each is its number.
            pub const ALL: &'static [Self] = &[$(Self::$status,)+];

            /// The name, as in gRPC's documentation.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$status => $name,)+ }
            }
        }
    };
}

statuses! {
    Ok "OK";
    Cancelled "CANCELLED";
    Unknown "UNKNOWN";
    InvalidArgument "INVALID_ARGUMENT";
    DeadlineExceeded "DEADLINE_EXCEEDED";
    NotFound "NOT_FOUND";
    AlreadyExists "ALREADY_EXISTS";
    PermissionDenied "PERMISSION_DENIED";
    ResourceExhausted "RESOURCE_EXHAUSTED";
    FailedPrecondition "FAILED_PRECONDITION";
    Aborted "ABORTED";
    OutOfRange "OUT_OF_RANGE";
    Unimplemented "UNIMPLEMENTED";
    Internal "INTERNAL";
    Unavailable "UNAVAILABLE";
    DataLoss "DATA_LOSS";
    Unauthenticated "UNAUTHENTICATED";
}

impl GrpcStatus {
    /// The gRPC status for a response that has only an HTTP status.
    pub const fn of_http(status: u16) -> Self {
        match status {
            400 => Self::Internal,
            401 => Self::Unauthenticated,
            403 => Self::PermissionDenied,
            404 => Self::Unimplemented,
            429 | 502..=504 => Self::Unavailable,
            _ => Self::Unknown,
        }
    }

    /// The status of a call that is rejected for this reason.
    pub fn of_reason(reason: Reason) -> Self {
        let listed = reason.grpc_code().and_then(|code| Self::ALL.get(usize::from(code)));
        listed.copied().unwrap_or(Self::of_http(reason.status()))
    }

    /// Parses a value of `grpc-status`. Invalid ones are [`Unknown`](Self::Unknown), as clients
    /// treat them.
    pub fn from_bytes(value: &[u8]) -> Self {
        let number = std::str::from_utf8(value).ok().and_then(|text| text.parse::<usize>().ok());
        number.and_then(|number| Self::ALL.get(number).copied()).unwrap_or(Self::Unknown)
    }
}

/// Whether this `Content-Type` is that of gRPC, or of gRPC-Web.
pub fn is_grpc(content_type: &[u8]) -> bool {
    const PREFIX: &[u8] = b"application/grpc";
    content_type.get(..PREFIX.len()).is_some_and(|prefix| prefix.eq_ignore_ascii_case(PREFIX))
        && !content_type.get(PREFIX.len()).is_some_and(u8::is_ascii_alphanumeric)
}

/// Parses a value of [`GRPC_TIMEOUT`]: up to 8 digits and a unit. `None`: it is malformed.
pub fn read_grpc_timeout(value: &[u8]) -> Option<Duration> {
    let (unit, digits) = value.split_last()?;
    if digits.is_empty() || digits.len() > MAX_DIGITS || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let count = digits.iter().fold(0, |count: u64, digit| count * 10 + u64::from(digit - b'0'));
    Some(match unit {
        b'H' => Duration::from_secs(count * 3600),
        b'M' => Duration::from_secs(count * 60),
        b'S' => Duration::from_secs(count),
        b'm' => Duration::from_millis(count),
        b'u' => Duration::from_micros(count),
        b'n' => Duration::from_nanos(count),
        _ => return None,
    })
}

const MAX_DIGITS: usize = 8;

/// Appends a value for [`GRPC_TIMEOUT`], in the smallest unit for which 8 digits are enough.
pub fn write_grpc_timeout(out: &mut Vec<u8>, left: Duration) {
    let units = [(left.as_micros(), b'u'), (left.as_millis(), b'm'), (left.as_secs().into(), b'S')];
    let max = 10_u128.pow(MAX_DIGITS as u32) - 1;
    // The largest value is more than three years.
    let (count, unit) = units.into_iter().find(|(count, _)| *count <= max).unwrap_or((max, b'S'));
    push_digits::<10>(out, count as u64);
    out.push(unit);
}

/// Adds `grpc-status` and `grpc-message`, percent-encoded as gRPC requires.
pub fn add_grpc_status(head: &mut Head, status: GrpcStatus, message: &str) {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
    head.add_number(GRPC_STATUS, status as u64);
    head.add_unchecked("grpc-message", |out| {
        out.extend(utf8_percent_encode(message, ESCAPED).flat_map(str::bytes));
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_grpc_by_content_type() {
        for (content_type, expected) in [
            ("application/grpc", true),
            ("application/grpc+proto", true),
            ("Application/gRPC; charset=utf-8", true),
            ("application/grpc-web-text", true),
            ("application/grpcfoo", false),
            ("application/grp", false),
            ("application/json", false),
            ("", false),
        ] {
            assert_eq!(is_grpc(content_type.as_bytes()), expected, "{content_type}");
        }
    }

    #[test]
    fn parses_timeouts_strictly() {
        for (value, expected) in [
            ("1H", Some(Duration::from_secs(3600))),
            ("2M", Some(Duration::from_secs(120))),
            ("99999999S", Some(Duration::from_secs(99_999_999))),
            ("99999999H", Some(Duration::from_secs(99_999_999 * 3600))),
            ("100m", Some(Duration::from_millis(100))),
            ("5u", Some(Duration::from_micros(5))),
            ("7n", Some(Duration::from_nanos(7))),
            // Some clients send this when their deadline has already passed.
            ("0n", Some(Duration::ZERO)),
            ("100000000S", None),
            ("5", None),
            ("S", None),
            ("", None),
            ("5s", None),
            ("-5S", None),
            ("+5S", None),
            ("5 S", None),
            ("1.5S", None),
            ("5SS", None),
        ] {
            assert_eq!(read_grpc_timeout(value.as_bytes()), expected, "{value:?}");
        }
    }

    #[test]
    fn writes_timeouts_within_eight_digits() {
        for (time, expected) in [
            (Duration::from_micros(1), "1u"),
            (Duration::from_millis(4_999), "4999000u"),
            (Duration::from_micros(99_999_999), "99999999u"),
            (Duration::from_secs(100), "100000m"),
            (Duration::from_secs(100_000), "100000S"),
            (Duration::MAX, "99999999S"),
        ] {
            let mut out = Vec::new();
            write_grpc_timeout(&mut out, time);
            assert_eq!(String::from_utf8(out).unwrap(), expected);
        }
    }

    #[test]
    fn statuses_are_indexed_by_their_code() {
        for (number, status) in GrpcStatus::ALL.iter().copied().enumerate() {
            assert_eq!(
                (status as usize, GrpcStatus::from_bytes(number.to_string().as_bytes())),
                (number, status)
            );
        }
        for odd in ["17", "-1", "", "x", "99999999999999999999999"] {
            assert_eq!(GrpcStatus::from_bytes(odd.as_bytes()), GrpcStatus::Unknown, "{odd}");
        }
    }

    #[test]
    fn http_status_mapping_follows_the_grpc_spec() {
        use GrpcStatus::{
            Internal, PermissionDenied, Unauthenticated, Unavailable, Unimplemented, Unknown,
        };
        for (http, expected) in [
            (400, Internal),
            (401, Unauthenticated),
            (403, PermissionDenied),
            (404, Unimplemented),
            (413, Unknown),
            (429, Unavailable),
            (500, Unknown),
            (502, Unavailable),
            (503, Unavailable),
            (504, Unavailable),
        ] {
            assert_eq!(GrpcStatus::of_http(http), expected, "{http}");
        }
    }

    #[test]
    fn messages_are_percent_encoded() {
        let mut out = Head::default();
        add_grpc_status(&mut out, GrpcStatus::Unavailable, "50 % – no\n");
        let expected = "grpc-status: 14\r\ngrpc-message: 50 %25 %E2%80%93 no%0A\r\n";
        assert_eq!(out.field_text(), expected.as_bytes());
    }
}
