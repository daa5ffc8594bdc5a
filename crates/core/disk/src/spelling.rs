//! Detects a path that opens a file only because the file system ignores case or Unicode
//! normalisation. Guards compare URLs exactly, so `/PRIVATE/a` must not open `private/a`.
//!
//! That is the default on macOS, and reaches Linux through SMB, FAT and Docker Desktop's mounts. So
//! the file system is asked, with one look-up of the path in the opposite case. Only if that
//! succeeds are the folders read.

use std::ffi::OsStr;
use std::io;
use std::path::Path;

/// Whether each name in `path`, which exists in `root`, is written as its folder lists it. This blocks.
///
/// # Errors
/// If a folder must be read, and cannot be.
pub fn is_spelled_exactly(root: &Path, path: &Path) -> io::Result<bool> {
    // APFS ignores normalisation even where it respects case.
    let may_be_normalised = cfg!(target_os = "macos") && !path.as_os_str().is_ascii();
    if !may_be_normalised && !exists_in_other_case(root, path) {
        return Ok(true);
    }

    for step in path.ancestors() {
        if let (Some(folder), Some(name)) = (step.parent(), step.file_name())
            && !is_listed(&root.join(folder), name)?
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Tries the last name that has a case, since such a file system may be mounted below the root.
fn exists_in_other_case(root: &Path, path: &Path) -> bool {
    let other = |step: &Path| Some(step.with_file_name(other_case(step.file_name()?.to_str()?)?));
    path.ancestors().find_map(other).is_some_and(|other| root.join(other).exists())
}

fn other_case(name: &str) -> Option<String> {
    // File systems agree only about ASCII.
    let changes =
        [str::to_ascii_uppercase, str::to_ascii_lowercase, str::to_lowercase, str::to_uppercase];
    changes.iter().map(|change| change(name)).find(|other| other != name)
}

fn is_listed(folder: &Path, name: &OsStr) -> io::Result<bool> {
    for entry in folder.read_dir()? {
        if entry?.file_name() == name {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_is_listed_only_in_another_case_is_rejected() {
        let root = std::env::temp_dir().join(format!("evenkeel-case-{}", std::process::id()));
        std::fs::create_dir_all(root.join("private")).unwrap();
        for name in ["private/a.txt", "private/1", "private/k", "private/é"] {
            std::fs::write(root.join(name), "").unwrap();
        }
        let is_exact = |path: &str| is_spelled_exactly(&root, path.as_ref()).unwrap();

        for path in ["", "private/", "private/a.txt", "private/1", "private/é"] {
            assert!(is_exact(path), "{path}");
        }
        // The Kelvin sign folds to `k`.
        for path in ["PRIVATE/", "private/A.TXT", "private/É", "private/\u{212a}"] {
            assert!(!is_exact(path), "{path}");
        }
        std::fs::remove_dir_all(root).unwrap();
    }
}
