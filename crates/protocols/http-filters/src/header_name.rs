//! Names of header fields.

/// Why a header field cannot be changed by a rule. The message says what to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FieldNameError {
    /// It is not a token.
    #[error("a header name has only letters, digits and hyphens")]
    Invalid,
    /// It says where a message ends, or concerns one connection.
    #[error("it is a hop-by-hop or framing header, which the proxy sets itself: remove the rule")]
    Framing,
    /// `host`, which has a key of its own.
    #[error("write rewrite = {{ host = \"…\" }} instead")]
    Host,
    /// `forwarded`, by which loops are detected.
    #[error("it is used to detect request loops: remove the rule")]
    Forwarded,
}

/// The name of a field in lower case.
///
/// # Errors
/// If it is not a token (RFC 9110 §5.6.2).
pub fn field_name(name: &str) -> Result<Box<str>, FieldNameError> {
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    let is_valid = !name.is_empty() && name.bytes().all(is_token);
    is_valid.then(|| name.to_ascii_lowercase().into()).ok_or(FieldNameError::Invalid)
}
