//! Keeps a rollback through a restart, for as long as the file has the configuration that was withdrawn.
//! A reload that awaits confirmation is stored in the same way. These functions block.
//!
//! ```json
//! {"version": 1, "withdrawn": {"text": "…", "scripts": {}}, "restored": {"text": "…", "scripts": {}}}
//! ```

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use evenkeel_config::{Change, Config, Hints, diff, effective_config};
use evenkeel_disk::{FileAccess, write_state};
use evenkeel_net::process::own_user;
use serde::{Deserialize, Serialize};

use super::loader::{LoadError, load_revision, read_regular};
use super::revisions::{Revision, ScriptFiles};
use crate::process::privileges;
use crate::process::state_dir::instance_path;

const EXTENSION: &str = "rollback";
const VERSION: u64 = 1;
/// Room for two of the largest configurations, with their scripts.
const MAX_BYTES: usize = 256 << 20;

/// Why a stored rollback cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("its version is {0}, not {VERSION}")]
    Version(u64),
    /// Another user could make this process read and serve any file.
    #[error("it belongs to another user")]
    Owner,
    #[error("it needs a capability that [privileges] has dropped")]
    Capability,
    #[error(transparent)]
    Load(#[from] LoadError),
}

#[derive(Serialize, Deserialize)]
struct Json {
    version: u64,
    withdrawn: JsonRevision,
    restored: JsonRevision,
}

#[derive(Deserialize)]
struct JsonVersion {
    version: u64,
}

#[derive(Serialize, Deserialize)]
struct JsonRevision {
    text: String,
    scripts: ScriptFiles,
}

/// Where the rollback of the configuration in `file` is stored.
pub(crate) fn location(config: &Config, file: &Path) -> Option<PathBuf> {
    Some(instance_path(config, Some(file), true)?.with_extension(EXTENSION))
}

/// Stores that a start with `withdrawn` must use `restored` instead.
pub(crate) fn write(path: &Path, withdrawn: &Config, restored: &Config) -> io::Result<()> {
    let json = Json { version: VERSION, withdrawn: withdrawn.into(), restored: restored.into() };
    write_state(path, &serde_json::to_string_pretty(&json)?, FileAccess::Owner)
}

pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// The configuration that the rollback at `path` puts in place of `loaded`. A rollback that no longer
/// applies is removed, since the same text may later be written to `file` on purpose.
pub(crate) fn restore(
    path: &Path,
    loaded: &Arc<Config>,
    file: &Path,
) -> Result<Option<Config>, RestoreError> {
    if path.metadata()?.uid() != own_user() {
        return Err(RestoreError::Owner);
    }

    let [withdrawn, restored] = parse(&read_regular(path, MAX_BYTES).map_err(io::Error::other)?)?;
    let Some((config, _)) = replacement([&withdrawn, &restored], loaded, file)? else {
        remove(path)?;
        return Ok(None);
    };

    let kept = privileges::needed(loaded);
    if privileges::are_dropped()
        && privileges::needed(&config).iter().any(|one| !kept.contains(one))
    {
        return Err(RestoreError::Capability);
    }
    Ok(Some(config))
}

/// Returns `restored` if `loaded` is still the configuration that was withdrawn. Keys that need a
/// restart take no part in a rollback, so they keep the values of `loaded`.
pub(crate) fn replacement(
    [withdrawn, restored]: [&Revision; 2],
    loaded: &Arc<Config>,
    file: &Path,
) -> Result<Option<(Config, Hints)>, LoadError> {
    let is_loaded = |config: &Config| diff(config, loaded).iter().all(Change::needs_restart);
    if !load_revision(withdrawn, file, loaded).is_ok_and(|(config, _)| is_loaded(&config)) {
        return Ok(None);
    }

    let (restored, hints) = load_revision(restored, file, loaded)?;
    if is_loaded(&restored) {
        return Ok(None);
    }
    Ok(Some((effective_config(loaded, &restored), hints)))
}

fn parse(text: &str) -> Result<[Revision; 2], RestoreError> {
    let JsonVersion { version } = serde_json::from_str(text)?;
    if version != VERSION {
        return Err(RestoreError::Version(version));
    }

    let Json { withdrawn, restored, .. } = serde_json::from_str(text)?;
    Ok([withdrawn.into(), restored.into()])
}

impl From<&Config> for JsonRevision {
    fn from(config: &Config) -> Self {
        let Revision { text, scripts, .. } = Revision::of(config);
        Self { text: text.to_toml(), scripts }
    }
}

impl From<JsonRevision> for Revision {
    fn from(JsonRevision { text, scripts }: JsonRevision) -> Self {
        Self { text: text.as_str().into(), scripts, until: SystemTime::now(), changes: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &str = r#"{"version": 1,
        "withdrawn": {"text": "watch = true\n", "scripts": {}},
        "restored": {"text": "watch = false\n", "scripts": {"a.lua": "return"}}}"#;

    #[test]
    fn version_1_is_read_whole_and_no_other_is() {
        let [withdrawn, restored] = parse(VERSION_1).unwrap();
        assert_eq!(withdrawn.text.to_toml(), "watch = true\n");
        assert_eq!(restored.text.to_toml(), "watch = false\n");
        assert_eq!(restored.scripts["a.lua"], "return");

        assert!(matches!(parse(r#"{"version": 2}"#), Err(RestoreError::Version(2))));
    }
}
