//! Searches a served folder for symbolic links that Evenkeel would not follow.

use std::io;
use std::path::{Path, PathBuf};

pub(super) const MAX_ENTRIES: usize = 1_000_000;

/// Skips hidden names, broken links and the folders that cannot be read.
pub(super) fn first_out_of(root: &Path) -> io::Result<Option<PathBuf>> {
    let Ok(root) = root.canonicalize() else { return Ok(None) };
    let mut folders = vec![root.clone()];
    let mut count = 0;

    while let Some(folder) = folders.pop() {
        let Ok(entries) = folder.read_dir() else { continue };
        for entry in entries {
            count += 1;
            if count > MAX_ENTRIES {
                return Err(io::Error::other("it has too many files to search"));
            }

            let entry = entry?;
            let name = entry.file_name();
            if name.as_encoded_bytes().starts_with(b".") && name != ".well-known" {
                continue;
            }

            let path = entry.path();
            let kind = entry.file_type()?;
            if kind.is_dir() {
                folders.push(path);
            } else if kind.is_symlink()
                && let Ok(destination) = path.canonicalize()
                && (!destination.starts_with(&root) || path.read_link()?.is_absolute())
            {
                return Ok(Some(path));
            }
        }
    }
    Ok(None)
}
