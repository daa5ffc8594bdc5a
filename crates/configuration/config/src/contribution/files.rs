//! What a contributed object may refer to: its own files in memory, and nothing of the machine.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use evenkeel_types::decode_text;

use crate::Extensions;
use evenkeel_schema::limits::MAX_AUTHORITIES_BYTES;
use evenkeel_schema::source::{Files, Source};

pub(super) const NO_FILES: &str = "a contributed object cannot refer to files";

/// Reads the certificates of the authorities that the system trusts, as PEM.
pub(super) type ReadAuthorities = fn() -> Result<String, String>;

/// The contents that stand for files in one object's keys, by name.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct MemoryFiles(pub(super) BTreeMap<String, Arc<[u8]>>);

impl fmt::Debug for MemoryFiles {
    /// Leaves out the contents, which may be keys or password hashes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

/// Gives access to extensions, the authorities that the system trusts, and an object's own files.
#[derive(Clone, Copy)]
pub(super) struct RestrictedSource<'e> {
    pub(super) extensions: &'e Extensions,
    pub(super) authorities: Option<ReadAuthorities>,
    pub(super) files: Option<&'e MemoryFiles>,
}

impl Source for RestrictedSource<'_> {
    fn include(&self, _pattern: &str) -> Result<Files<'_>, String> {
        Err(NO_FILES.into())
    }

    fn env(&self, _name: &str) -> Option<String> {
        None
    }

    fn has_environment(&self) -> bool {
        false
    }

    fn secret_file(&self, path: &str) -> Result<String, String> {
        let content = self.key_file(path)?;
        decode_text(&content).map(Into::into).map_err(|error| error.to_string())
    }

    fn key_file(&self, path: &str) -> Result<Vec<u8>, String> {
        let content = self.files.and_then(|files| files.0.get(path)).ok_or(NO_FILES)?;
        if content.len() > MAX_AUTHORITIES_BYTES {
            return Err(format!("it is larger than {} KiB", MAX_AUTHORITIES_BYTES >> 10));
        }
        Ok(content.to_vec())
    }

    fn certificate_file(&self, path: &str) -> Result<Option<Vec<u8>>, String> {
        // Readers also look for files that may be beside the named one, such as an OCSP response.
        let is_absent = self.files.is_some_and(|files| !files.0.contains_key(path));
        if is_absent { Ok(None) } else { self.key_file(path).map(Some) }
    }

    fn authorities(&self, path: Option<&str>) -> Result<String, String> {
        match path {
            Some(path) => self.secret_file(path),
            None => self.authorities.ok_or(NO_FILES)?(),
        }
    }

    fn extensions(&self) -> Option<&Extensions> {
        Some(self.extensions)
    }
}
