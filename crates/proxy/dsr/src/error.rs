//! Errors and log messages of direct server return.

use std::fmt;

/// Why packets cannot be forwarded. Displayed as one line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct DsrError {
    /// What is wrong.
    pub what: String,
    /// The remedy, for a root shell; empty if there is no single one.
    pub commands: Vec<String>,
}

impl DsrError {
    pub(crate) fn new(what: impl Into<String>) -> Self {
        Self { what: what.into(), commands: Vec::new() }
    }

    /// With the innermost cause, which is the kernel's.
    pub(crate) fn with_cause(what: &str, error: &dyn std::error::Error) -> Self {
        if let Some(source) = error.source() {
            return Self::with_cause(what, source);
        }
        let cause = error.to_string().to_lowercase();
        Self::new(format!("{what}: {}", cause.split(" (os error").next().unwrap_or_default()))
    }
}

impl From<aya::maps::MapError> for DsrError {
    fn from(error: aya::maps::MapError) -> Self {
        Self::with_cause("cannot access a BPF map", &error)
    }
}

impl fmt::Display for DsrError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "direct server return: {}", self.what)?;
        if self.commands.is_empty() {
            Ok(())
        } else {
            write!(f, "; run `{}`", self.commands.join(" && "))
        }
    }
}
