//! The file from which a node starts while its store cannot be reached. Its functions block.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use evenkeel_disk::{FileAccess, write_state};
use evenkeel_telemetry::humanize::cause;
use evenkeel_types::decode_text;
use serde::{Deserialize, Serialize};

use crate::document::{Document, decode, encode};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LocalCopy {
    pub(crate) document: Document,
    /// The last valid configuration, if the node has rejected that of the document.
    pub(crate) valid_config: Option<String>,
    pub(crate) withdrawn: Option<Withdrawn>,
    /// Where the other nodes accept the peer channel.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) peers: BTreeSet<SocketAddr>,
}

/// The content of a URL that has failed its trial. It is not tried again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Withdrawn {
    pub(crate) id: String,
    pub(crate) why: String,
}

/// Why the copy of the shared configuration cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The file exists, but cannot be used.
    #[error("cannot read the copy of the shared configuration in {}: {}", .0.display(), cause(.1))]
    Read(PathBuf, #[source] io::Error),
    /// The file cannot be replaced.
    #[error(
        "cannot store the shared configuration in {}: {}; set `state_dir` to a writable folder, so that this node can start without its store",
        .0.display(), cause(.1)
    )]
    Write(PathBuf, #[source] io::Error),
}

/// The last valid shared configuration in a node's copy; `None` if there is no such file.
///
/// # Errors
/// If the file cannot be used.
pub fn stored_config(path: &Path) -> Result<Option<String>, CopyError> {
    Ok(read(path)?.map(|copy| copy.valid_config.unwrap_or(copy.document.config)))
}

pub(crate) fn read(path: &Path) -> Result<Option<LocalCopy>, CopyError> {
    if !path.is_file() {
        return Ok(None);
    }

    let parsed = fs::read(path).and_then(|bytes| {
        let text = decode_text(&bytes).map_err(io::Error::other)?;
        decode(text.as_bytes()).map_err(io::Error::other)
    });
    parsed.map(Some).map_err(|error| CopyError::Read(path.to_owned(), error))
}

pub(crate) fn write(path: &Path, copy: &LocalCopy) -> Result<(), CopyError> {
    // A configuration may have password hashes.
    write_state(path, &String::from_utf8_lossy(&encode(copy)), FileAccess::Owner)
        .map_err(|error| CopyError::Write(path.to_owned(), error))
}
