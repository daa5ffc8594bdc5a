//! Quotes text for the commands and scripts that we print.

/// The text as one word for a POSIX shell, in quotes if it needs them.
pub fn shell_word(text: &str) -> String {
    // Quoting can only fail for a NUL, and only if that is not allowed.
    shlex::Quoter::new().allow_nul(true).quote(text).unwrap_or_default().into_owned()
}
