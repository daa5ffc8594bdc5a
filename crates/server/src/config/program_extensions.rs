//! The extensions that are compiled into this program.
//!
//! They belong to the process, like its environment: each command that reads a configuration must
//! know them, however it comes to read one.

use std::sync::OnceLock;

use evenkeel_config::Extensions;

static EXTENSIONS: OnceLock<Extensions> = OnceLock::new();

/// The process already has its extensions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("evenkeel::main can be called only once in a process")]
pub struct ExtensionsAlreadySet;

/// Lets every configuration that this process loads use `extensions`, unless it is loaded with
/// others.
///
/// # Errors
/// On the second call, which changes nothing.
pub fn set_program_extensions(extensions: Extensions) -> Result<(), ExtensionsAlreadySet> {
    EXTENSIONS.set(extensions).map_err(|_| ExtensionsAlreadySet)
}

pub(super) fn program_extensions() -> Extensions {
    EXTENSIONS.get().cloned().unwrap_or_default()
}
