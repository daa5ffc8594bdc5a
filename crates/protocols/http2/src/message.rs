//! Which requests are well-formed (RFC 9113 §8.1.1 to §8.3, §8.5; RFC 8441 §4).
//!
//! A malformed request resets its stream. The caller decides what the parts of a well-formed one
//! mean, and whether they are acceptable.

use evenkeel_types::scan::{has_control, is_token_byte};

use crate::hpack::FieldIter;
use crate::priority::Priority;

/// The head of a well-formed request.
#[derive(Debug, Clone)]
pub struct Request<'f> {
    /// `:method`
    pub method: &'f [u8],
    /// `:scheme`; `None` for a plain `CONNECT`.
    pub scheme: Option<&'f [u8]>,
    /// `:authority`
    pub authority: Option<&'f [u8]>,
    /// `:path`; `None` for a plain `CONNECT`.
    pub path: Option<&'f [u8]>,
    /// `:protocol`, of an extended `CONNECT`.
    pub protocol: Option<&'f [u8]>,
    /// All other fields. Names have no capitals, and values neither NUL nor line ends.
    pub fields: FieldIter<'f>,
    /// From the `priority` fields.
    pub priority: Priority,
    /// The `content-length`.
    pub length: Option<u64>,
}

impl<'f> Request<'f> {
    /// `None` if it is malformed. `extended_connect`: whether extended `CONNECT` was
    /// offered.
    pub fn of(mut fields: FieldIter<'f>, extended_connect: bool) -> Option<Self> {
        let [mut method, mut scheme, mut authority, mut path, mut protocol] = [None; 5];
        while let Some(([b':', name @ ..], value)) = fields.clone().next() {
            let slot = match name {
                b"method" => &mut method,
                b"scheme" => &mut scheme,
                b"authority" => &mut authority,
                b"path" => &mut path,
                b"protocol" if extended_connect => &mut protocol,
                _ => return None,
            };
            if slot.replace(value).is_some() || !is_valid_value(value) {
                return None;
            }
            fields.next();
        }
        let method = method?;
        let is_complete = match (method == b"CONNECT", protocol) {
            (true, None) => scheme.is_none() && path.is_none() && authority.is_some(),
            (false, Some(_)) => false,
            _ => scheme.is_some() && path.is_some_and(|path| !path.is_empty()),
        };
        let mut length = None;
        let mut priority = None;
        for (name, value) in fields.clone() {
            if !is_valid_field(name, value) {
                return None;
            }
            if name == b"content-length" {
                let this = parse_decimal(value)?;
                if length.replace(this).is_some_and(|other| other != this) {
                    return None;
                }
            } else if name == b"priority" {
                priority = Some(priority.unwrap_or(Priority::DEFAULT).merge(value));
            }
        }

        let priority = priority.unwrap_or(Priority::UNSIGNALLED);
        is_complete.then_some(Self {
            method,
            scheme,
            authority,
            path,
            protocol,
            fields,
            priority,
            length,
        })
    }
}

/// Whether this regular field is valid in a head or in trailers.
pub fn is_valid_field(name: &[u8], value: &[u8]) -> bool {
    let is_allowed = match name {
        b"" | b"connection" | b"keep-alive" | b"proxy-connection" | b"transfer-encoding"
        | b"upgrade" => false,
        b"te" => value == b"trailers",
        _ => is_lower_case_token(name) || name.iter().copied().all(is_name_byte),
    };
    is_allowed && is_valid_value(value)
}

/// Whether a name is a token (RFC 9110 §5.6.2) without capitals, as nearly all are.
#[inline]
pub(crate) fn is_lower_case_token(name: &[u8]) -> bool {
    static IS_ALLOWED: [bool; 256] = {
        let mut table = [false; 256];
        let mut byte = 0_u8;
        while byte.is_ascii() {
            table[byte as usize] = is_token_byte(byte) && !byte.is_ascii_uppercase();
            byte += 1;
        }
        table
    };

    // There is no early exit, since errors are rare.
    name.iter().fold(!name.is_empty(), |so_far, byte| so_far & IS_ALLOWED[usize::from(*byte)])
}

/// HTTP/2 allows more in a name than a token does (RFC 9113 §8.2.1).
fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_graphic() && !byte.is_ascii_uppercase() && byte != b':'
}

/// Only three of the control characters are invalid, but the test for all of them is faster.
fn is_valid_value(value: &[u8]) -> bool {
    !has_control(value) || !value.iter().any(|byte| matches!(byte, 0 | b'\r' | b'\n'))
}

pub(crate) fn parse_decimal(text: &[u8]) -> Option<u64> {
    let add = |number: u64, byte: &u8| {
        number.checked_mul(10)?.checked_add(char::from(*byte).to_digit(10)?.into())
    };
    text.iter().try_fold(0, add).filter(|_| !text.is_empty())
}
