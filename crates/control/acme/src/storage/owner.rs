//! Gives the storage to the user that the process is about to become.
//!
//! This runs as root, in folders that the user may already control. So it works on open
//! descriptors, follows no symbolic link, and skips files that have a second hard link.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, fchmod, fstat, openat, statat};

use super::files::StorageError;

/// The folders of CAs, and their files.
const DEPTH: u32 = 2;
/// The folders in the state folder.
const STATE_FOLDERS: [&str; 3] = ["certificates", "deployments", "history"];
/// The last copies of lists and discovered targets have one of these in their file names.
const COPY_MARKS: [&str; 3] = [".hosts.", ".list.", ".targets."];

/// Makes `user` the owner of all that is stored in the state folder, and lets it reach the folder. With
/// `includes_root`, the user also gets the folder itself, unless that has other content.
///
/// # Errors
/// If an entry cannot be opened or changed.
pub fn transfer_state(root: &Path, user: u32, includes_root: bool) -> Result<(), StorageError> {
    for folder in STATE_FOLDERS.map(|name| root.join(name)).iter().filter(|one| one.exists()) {
        transfer(&CWD, folder, user, DEPTH).map_err(StorageError::at(folder))?;
    }

    // Missing parents were created with the storage's mode. One with other content stays as it is.
    for path in root.ancestors() {
        let Ok(folder) = open(&CWD, path) else { break };
        let names = names_in(&folder).map_err(StorageError::at(path))?;
        let has_only_state =
            if path == root { names.iter().all(|name| is_state(name)) } else { names.len() == 1 };
        if !has_only_state {
            break;
        }

        let changed = if path == root && includes_root {
            transfer(&CWD, root, user, 1)
        } else {
            allow_search(&folder, user)
        };
        changed.map_err(StorageError::at(path))?;
    }
    Ok(())
}

fn is_state(name: &str) -> bool {
    STATE_FOLDERS.contains(&name) || COPY_MARKS.iter().any(|mark| name.contains(mark))
}

fn transfer(parent: &dyn AsFd, name: &Path, user: u32, depth: u32) -> io::Result<()> {
    let examine = || statat(parent, name, AtFlags::SYMLINK_NOFOLLOW);
    let found = examine()?;
    let is_folder = match FileType::from_raw_mode(found.st_mode) {
        FileType::Directory if depth > 0 => true,
        FileType::RegularFile if found.st_uid != user => false,
        _ => return Ok(()),
    };

    // The entry may have been replaced since it was examined.
    let file = open(parent, name)?;
    let opened = fstat(&file)?;
    let named = examine()?;
    let is_same = (opened.st_dev, opened.st_ino) == (named.st_dev, named.st_ino);
    if !is_same || !is_folder && named.st_nlink != 1 {
        return Ok(());
    }

    if is_folder {
        for entry in Dir::read_from(&file)? {
            let entry = entry?;
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if name != "." && name != ".." {
                transfer(&file, Path::new(name), user, depth - 1)?;
            }
        }
    }
    if opened.st_uid == user { Ok(()) } else { fchown(&file, Some(user), None) }
}

fn names_in(folder: &File) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(folder)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| name != "." && name != "..");
    Ok(names)
}

fn allow_search(folder: &File, user: u32) -> io::Result<()> {
    let metadata = folder.metadata()?;
    if metadata.uid() != user && metadata.mode() & 0o777 == 0o700 {
        fchmod(folder, Mode::from_raw_mode(0o711))?;
    }
    Ok(())
}

fn open(parent: &dyn AsFd, name: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(openat(parent, name, flags, Mode::empty())?.into())
}
