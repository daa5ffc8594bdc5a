//! What is wrong with a value, before its position is known.

use std::fmt;

use crate::values::unsafe_chars::{escape_unsafe_chars, find_unsafe_char};

/// Rejects characters that make logs and terminals show a different text. `what` names the value in
/// the message.
pub(crate) fn reject_unsafe_chars(
    what: impl std::fmt::Display,
    text: &str,
) -> Result<(), ValueError> {
    let Some(character) = find_unsafe_char(text) else { return Ok(()) };
    let advice = format!("remove \"{character}\": logs and terminals would show a different text");
    Err(ValueError::new(format!("{what} has a hidden character: \"{text}\""), advice))
}

/// What is wrong, and what to write instead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValueError {
    /// What is wrong.
    pub message: String,
    /// How to fix it.
    pub advice: Option<String>,
    /// The value contains a secret, so its line must not be shown.
    pub is_secret: bool,
}

impl fmt::Display for ValueError {
    /// One line: what is wrong, and what to do.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&escape_unsafe_chars(&self.message))?;
        self.advice.as_ref().map_or(Ok(()), |advice| write!(f, "; {}", escape_unsafe_chars(advice)))
    }
}

impl std::error::Error for ValueError {}

/// For callers that only show the error.
impl From<ValueError> for String {
    fn from(error: ValueError) -> Self {
        error.to_string()
    }
}

impl ValueError {
    /// An error with advice.
    pub fn new(message: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { advice: Some(advice.into()), ..Self::without_advice(message) }
    }

    /// An error without advice.
    pub fn without_advice(message: impl Into<String>) -> Self {
        Self { message: message.into(), advice: None, is_secret: false }
    }

    /// Marks it as one about a secret, whose line is not shown.
    pub fn secret(self) -> Self {
        Self { is_secret: true, ..self }
    }
}
