//! The file that lets deployed targets survive a restart. Its functions block.
//!
//! ```json
//! {"version": 1, "pools": {"app":
//!   {"identity": "1f 2e", "configured": {"targets": []}, "deployed": {"targets": []}}}}
//! ```

use std::path::{Path, PathBuf};
use std::{fs, io};

use evenkeel_config::{Target, targets_of_json, targets_to_json};
use evenkeel_disk::{FileAccess, write_state};
use evenkeel_state::{DeployedPools, DeployedTargets, PoolIdentity};
use evenkeel_telemetry::humanize::cause;
use evenkeel_types::decode_text;
use serde_json::{Map, Value, json};

const VERSION: u64 = 1;

/// Why the stored deployments cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The file exists, but cannot be used.
    #[error(
        "cannot read the deployed targets in {}: {}; remove the file to use the configured targets",
        .0.display(), cause(.1)
    )]
    Read(PathBuf, #[source] io::Error),
    /// The file cannot be replaced.
    #[error(
        "cannot store the deployed targets in {}: {}; set `state_dir` to a writable folder",
        .0.display(), cause(.1)
    )]
    Write(PathBuf, #[source] io::Error),
}

pub(crate) fn read(path: &Path) -> Result<DeployedPools, StorageError> {
    // This includes a default folder that is closed to this user, who cannot have written there.
    if !path.is_file() {
        return Ok(DeployedPools::new());
    }

    let parsed = fs::read(path).and_then(|bytes| parse(&bytes));
    parsed.map_err(|error| StorageError::Read(path.to_owned(), error))
}

pub(crate) fn write(path: &Path, pools: &DeployedPools) -> Result<(), StorageError> {
    write_state(path, &print(pools), FileAccess::Umask)
        .map_err(|error| StorageError::Write(path.to_owned(), error))
}

/// The entry of one pool.
pub fn deployed_to_json(pool: &DeployedTargets) -> Value {
    // The printed list is always JSON.
    let list = |targets: &[Target]| {
        serde_json::from_str::<Value>(&targets_to_json(targets, &[])).unwrap_or_default()
    };
    json!({
        "identity": pool.identity.to_string(),
        "configured": list(&pool.configured),
        "deployed": list(&pool.targets),
    })
}

/// Reads what [`deployed_to_json`] has written.
///
/// # Errors
/// If it is anything else.
pub fn deployed_of_json(entry: &Value) -> io::Result<DeployedTargets> {
    let identity = entry["identity"].as_str().and_then(PoolIdentity::parse);
    Ok(DeployedTargets {
        identity: identity.ok_or_else(|| io::Error::other("a pool has no valid `identity`"))?,
        configured: parse_targets(&entry["configured"])?,
        targets: parse_targets(&entry["deployed"])?,
    })
}

fn print(pools: &DeployedPools) -> String {
    let entries = pools.iter().map(|(name, pool)| (name.to_string(), deployed_to_json(pool)));
    format!("{:#}\n", json!({ "version": VERSION, "pools": Map::from_iter(entries) }))
}

fn parse(bytes: &[u8]) -> io::Result<DeployedPools> {
    let file: Value = serde_json::from_str(&decode_text(bytes).map_err(io::Error::other)?)?;
    let version = &file["version"];
    if *version != VERSION {
        return Err(io::Error::other(format!("its version is {version}, not {VERSION}")));
    }

    let entries = file["pools"].as_object().ok_or_else(|| io::Error::other("it has no `pools`"))?;

    let mut pools = DeployedPools::new();
    for (name, entry) in entries {
        pools.insert(name.parse().map_err(io::Error::other)?, deployed_of_json(entry)?);
    }
    Ok(pools)
}

fn parse_targets(list: &Value) -> io::Result<Vec<Target>> {
    // Discovery sources may write an empty list as null.
    if !list["targets"].is_array() {
        return Err(io::Error::other("a list of targets is missing"));
    }
    targets_of_json(list.to_string().as_bytes()).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &str = r#"{"version": 1, "pools": {"a.example": {"configured": {"targets": []},
        "identity": "1f 2e 3d",
        "deployed": {"targets": [{"address": "unix:/a", "weight": 2, "priority": 1, "max_connections": 7}]}}}}"#;

    #[test]
    fn version_1_is_read_whole_and_nothing_else_is() {
        let pools = parse(format!("\u{feff}{VERSION_1}").as_bytes()).unwrap();
        let target = &pools["a.example"].targets[0];
        assert_eq!(
            (target.weight.as_u16(), target.priority, target.max_connections),
            (2, 1, Some(7))
        );
        assert_eq!(parse(print(&pools).as_bytes()).unwrap(), pools);

        for (from, to) in [
            (": 1,", ": 2,"),
            ("pools", "x"),
            ("3d", "x"),
            ("deployed", "x"),
            ("unix:/a", ""),
            ("}}}}", ""),
        ] {
            parse(VERSION_1.replacen(from, to, 1).as_bytes()).expect_err(from);
        }
    }
}
