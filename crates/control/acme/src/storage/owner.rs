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
/// What the state folder holds, sorted.
const STATE_FOLDERS: [&str; 2] = ["certificates", "deployments"];

/// Makes `user` the owner of a storage folder and its content, and lets it reach the folder.
///
/// # Errors
/// If an entry cannot be opened or changed.
pub fn transfer_storage(storage: &Path, user: u32) -> Result<(), StorageError> {
    transfer(&CWD, storage, user, DEPTH).map_err(StorageError::at(storage))?;

    // Missing parents were created with the storage's mode. One with other content stays as it is.
    for path in storage.ancestors().skip(1) {
        let Ok(parent) = open(&CWD, path) else { break };
        if !allow_search(&parent, user).map_err(StorageError::at(path))? {
            break;
        }
    }
    Ok(())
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

/// Returns whether the folder holds nothing but our state.
fn allow_search(folder: &File, user: u32) -> io::Result<bool> {
    let mut names = Vec::new();
    for entry in Dir::read_from(folder)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| name != "." && name != "..");
    names.sort();

    let has_only_state = names.len() == 1 || names == STATE_FOLDERS;
    let metadata = folder.metadata()?;
    if has_only_state && metadata.uid() != user && metadata.mode() & 0o777 == 0o700 {
        fchmod(folder, Mode::from_raw_mode(0o711))?;
    }
    Ok(has_only_state)
}

fn open(parent: &dyn AsFd, name: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(openat(parent, name, flags, Mode::empty())?.into())
}
