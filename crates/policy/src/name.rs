//! Names of header fields.

use std::fmt;

/// Why a header field cannot be changed by a rule. The message says what to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldNameError {
    /// It is not a token.
    Invalid,
    /// It says where a message ends, or concerns one connection.
    Framing,
    /// `host`, which has a key of its own.
    Host,
    /// `forwarded`, by which loops are detected.
    Forwarded,
}

impl fmt::Display for FieldNameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Invalid => "a header name has only letters, digits and hyphens",
            Self::Framing => "it is specific to each connection, and always correct: remove the rule",
            Self::Host => "write rewrite = { host = \"…\" } instead",
            Self::Forwarded => "requests that loop back are recognised by it: remove the rule",
        })
    }
}

impl std::error::Error for FieldNameError {}

/// The name of a field in lower case.
///
/// # Errors
/// If it is not a token (RFC 9110 §5.6.2).
pub fn field_name(name: &str) -> Result<Box<str>, FieldNameError> {
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    let is_valid = !name.is_empty() && name.bytes().all(is_token);
    is_valid.then(|| name.to_ascii_lowercase().into()).ok_or(FieldNameError::Invalid)
}

/// Whether a target may take one header for the other: many programs read `_` as `-`.
pub fn is_read_as(name: &[u8], header: &str) -> bool {
    let read = |byte: &u8| if *byte == b'_' { b'-' } else { byte.to_ascii_lowercase() };
    name.len() == header.len() && name.iter().map(read).eq(header.as_bytes().iter().map(read))
}
