//! Reads the entries of a folder that could be served. This blocks, and runs on a disk thread.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::SystemTime;

use evenkeel_disk::{FolderEntry, read_folder};
use evenkeel_route::is_served_name;

use super::root::Root;

/// Bounds the time on the disk thread, so entries that are not shown count too.
const MAX_ENTRIES: usize = 5_000;
/// For all names together. Escaped for its link and its text, a name may grow eightfold.
const MAX_NAME_BYTES: usize = 256 << 10;

/// The content of a folder, before guards are applied.
#[derive(Debug)]
pub(crate) struct Listing {
    /// Folders first, then by name.
    pub(super) entries: Vec<Entry>,
    pub(super) is_complete: bool,
    pub(super) is_root: bool,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) name: Box<[u8]>,
    /// `None` for a folder.
    pub(super) length: Option<u64>,
    pub(super) modified: SystemTime,
}

impl Listing {
    /// `folder` was opened as `path` in `root`.
    pub(super) fn read(root: &Root<'_>, path: &Path, folder: File) -> io::Result<Self> {
        let mut entries = Vec::new();
        let mut is_complete = true;
        let mut name_bytes = 0;

        for (count, entry) in read_folder(folder)?.enumerate() {
            let FolderEntry { name, is_special } = entry?;
            name_bytes += name.len();
            if count >= MAX_ENTRIES || name_bytes > MAX_NAME_BYTES {
                is_complete = false;
                break;
            }

            if !is_special && is_served_name(&name) {
                entries.extend(Entry::read(root, path, name)?);
            }
        }

        entries
            .sort_by_cached_key(|entry| (entry.length.is_some(), entry.name.to_ascii_lowercase()));
        Ok(Self { entries, is_complete, is_root: path.as_os_str().is_empty() })
    }
}

impl Entry {
    /// Opens it as a request would, so that the same rules for links and secrets apply.
    fn read(root: &Root<'_>, folder: &Path, name: Box<[u8]>) -> io::Result<Option<Self>> {
        let path = folder.join(OsStr::from_bytes(&name));
        let metadata = match root.open(&path, |found| found.is_file() || found.is_dir()) {
            Ok((_, metadata)) => metadata,
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) =>
            {
                return Ok(None);
            }
            Err(error) => return Err(error),
        };

        let length = metadata.is_file().then_some(metadata.len());
        Ok(Some(Self { name, length, modified: metadata.modified()? }))
    }
}
