//! Gives the storage to the user that the process is about to become.
//!
//! This runs as root, in folders that the user may already control. So it works on open
//! descriptors, follows no symbolic link, and skips files that have a second hard link.

use std::ffi::{OsStr, OsString};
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
/// The folders of the cache, with room to spare.
const MAX_DEPTH: u32 = 8;
const ROOT: u32 = 0;
const CERTIFICATES: &str = "certificates";

/// The folders that a state folder may hold.
pub const STATE_FOLDERS: [&str; 3] = [CERTIFICATES, "deployments", "history"];
/// The endings of the files beside them: lists of addresses, and discovered targets.
const STATE_FILES: [&str; 2] = [".list.txt", ".targets.json"];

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

/// Makes `user` the owner of our folders and files in a state folder. `further_folders` are those in
/// it that the configuration names. The state folder itself follows if it holds nothing else.
/// What another account owns stays as it is, since only its name says that it is ours.
///
/// # Errors
/// If an entry cannot be opened or changed.
pub fn transfer_state(
    state_dir: &Path,
    further_folders: &[&OsStr],
    user: u32,
) -> Result<(), StorageError> {
    let transfer_all = || {
        // The configured folder itself may be a link, as with systemd's `DynamicUser=`.
        let unlinked = open(&CWD, state_dir);
        let is_link = unlinked.is_err();
        let folder = unlinked.or_else(|_| open(&CWD, &state_dir.canonicalize()?))?;
        let mut has_only_state = true;

        for name in entry_names(&folder)? {
            let owner = statat(&folder, &name, AtFlags::SYMLINK_NOFOLLOW)?.st_uid;
            let is_ours = is_state(&name) || further_folders.contains(&&*name);

            // The operator may keep other certificates there. Ours are transferred when they are needed.
            let may_take = [ROOT, user].contains(&owner) && name != CERTIFICATES;

            if is_ours && is_unused(&folder, &name) {
                transfer(&folder, Path::new(&name), user, DEPTH)?;
            } else if !is_ours || !may_take {
                has_only_state &= is_ours && owner == user;
            } else if is_state(&name) {
                transfer(&folder, Path::new(&name), user, DEPTH)?;
            } else if owner == ROOT {
                // A cache is too large to visit at each start. Its folder changes its owner last.
                transfer(&folder, Path::new(&name), user, MAX_DEPTH)?;
            }
        }

        let metadata = folder.metadata()?;
        let is_shared = metadata.mode() & 0o002 != 0 || metadata.uid() != ROOT;
        if has_only_state && !is_shared && !is_link {
            fchown(&folder, Some(user), None)?;
        }
        Ok(())
    };
    transfer_all().map_err(StorageError::at(state_dir))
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
        for name in entry_names(&file)? {
            transfer(&file, Path::new(&name), user, depth - 1)?;
        }
    }
    if opened.st_uid == user { Ok(()) } else { fchown(&file, Some(user), None) }
}

/// Returns whether the folder holds nothing but our state.
fn allow_search(folder: &File, user: u32) -> io::Result<bool> {
    let names = entry_names(folder)?;
    let has_only_state = names.len() == 1 || names.iter().all(|name| is_state(name));

    let metadata = folder.metadata()?;
    if has_only_state && metadata.uid() != user && metadata.mode() & 0o777 == 0o700 {
        fchmod(folder, Mode::from_raw_mode(0o711))?;
    }
    Ok(has_only_state)
}

/// Whether it is an empty, private folder, as an earlier start may have created it for another user.
fn is_unused(parent: &File, name: &OsStr) -> bool {
    open(parent, Path::new(name)).is_ok_and(|folder| {
        let is_private =
            folder.metadata().is_ok_and(|about| about.is_dir() && about.mode() & 0o777 == 0o700);
        is_private && entry_names(&folder).is_ok_and(|names| names.is_empty())
    })
}

fn is_state(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    STATE_FOLDERS.contains(&&*name) || STATE_FILES.iter().any(|ending| name.ends_with(ending))
}

fn entry_names(folder: &File) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(folder)? {
        names.push(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned());
    }
    names.retain(|name| name != "." && name != "..");
    Ok(names)
}

fn open(parent: &dyn AsFd, name: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(openat(parent, name, flags, Mode::empty())?.into())
}
