//! Checks that no third user can make a path lead to another file, before root acts on that file.

use std::ffi::OsString;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::file_watcher::watched_paths;

const WRITE_FOR_GROUP: u32 = 0o020;
const WRITE_FOR_OTHERS: u32 = 0o002;
const STICKY: u32 = 0o1000;

/// A folder on the way to `path`, also through links, in which others than root and `owner` can
/// replace the next entry.
pub(crate) fn unsafe_folder(path: &Path, owner: u32) -> io::Result<Option<PathBuf>> {
    let is_trusted = |metadata: &Metadata| [0, owner].contains(&metadata.uid());

    for (folder, entries) in watched_paths([path]) {
        let metadata = folder.symlink_metadata()?;
        if !metadata.is_dir() {
            continue;
        }

        let of_group = if metadata.gid() == 0 { 0 } else { WRITE_FOR_GROUP };
        let is_shared = metadata.mode() & (of_group | WRITE_FOR_OTHERS) != 0;
        // In a sticky folder such as /tmp, only an entry's owner can replace it.
        let is_own =
            |name: &OsString| folder.join(name).symlink_metadata().is_ok_and(|it| is_trusted(&it));
        let is_protected =
            metadata.mode() & STICKY != 0 && !entries.all && entries.names.iter().all(is_own);

        if !is_trusted(&metadata) || is_shared && !is_protected {
            return Ok(Some(folder));
        }
    }
    Ok(None)
}
