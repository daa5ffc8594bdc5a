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
            Self::Framing => {
                "it is a hop-by-hop or framing header, which the proxy sets itself: remove the rule"
            }
            Self::Host => "write rewrite = { host = \"…\" } instead",
            Self::Forwarded => "it is used to detect request loops: remove the rule",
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
