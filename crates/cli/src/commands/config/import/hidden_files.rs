//! Searches a served folder for files that Evenkeel hides because a name begins with a dot.

use std::io;
use std::path::Path;

use super::links::MAX_ENTRIES;

/// Their sorted paths in the root. Follows no links, and skips the folders that cannot be read.
pub(super) fn list(root: &Path, is_skipped: fn(&str) -> bool) -> io::Result<Vec<String>> {
    let mut folders = vec![root.to_owned()];
    let mut files = Vec::new();
    let mut count = 0;

    while let Some(folder) = folders.pop() {
        let Ok(entries) = folder.read_dir() else { continue };
        for entry in entries {
            count += 1;
            if count > MAX_ENTRIES {
                return Err(io::Error::other("it has too many files to search"));
            }

            let entry = entry?;
            if is_skipped(&entry.file_name().to_string_lossy()) {
                continue;
            }

            let path = entry.path();
            if entry.file_type()?.is_dir() {
                folders.push(path);
            } else if let Ok(inner) = path.strip_prefix(root)
                && inner
                    .iter()
                    .any(|name| name.as_encoded_bytes().starts_with(b".") && name != ".well-known")
            {
                files.push(format!("/{}", inner.display()));
            }
        }
    }

    files.sort_unstable();
    Ok(files)
}
