//! Replaces files atomically, even in a folder in which others may write.

use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

/// How [`replace_file`] writes.
#[derive(Debug, Clone, Default)]
pub struct ReplaceOptions {
    /// Who may read and write the new file.
    pub access: FileAccess,
    /// The file has no use after a power failure, so nothing waits for the disk.
    pub is_transient: bool,
    /// The caller keeps other writers away. The temporary file then has a fixed name, so that the
    /// next write removes one that a crash has left.
    pub is_only_writer: bool,
}

/// The permissions of a new file.
#[derive(Debug, Clone, Default)]
pub enum FileAccess {
    /// What the umask allows.
    #[default]
    Umask,
    /// Mode 0600, from its creation on.
    Owner,
    /// The mode and, on Linux, the ACL of this file, whatever the umask.
    PermissionsOf(PathBuf),
    /// The same, with its owner and group. The write fails with `PermissionDenied` if this process
    /// cannot give a file to that owner.
    Like(PathBuf),
}

/// Replaces a file by renaming, so that readers see either the old text or the new one, never a
/// part. A symbolic link is replaced, not followed. This blocks until the file and its name are on the
/// disk.
///
/// # Errors
/// If no file can be written in its folder, or put in its place.
pub fn replace_file(path: &Path, text: &str, options: &ReplaceOptions) -> io::Result<()> {
    replace_bytes(path, text.as_bytes(), options)
}

/// Like [`replace_file`] for a file of the state folder. It creates the folders that are missing.
///
/// # Errors
/// If that folder or the file cannot be written.
pub fn write_state(path: &Path, text: &str, access: FileAccess) -> io::Result<()> {
    path.parent().map_or(Ok(()), create_folder)?;
    replace_file(path, text, &ReplaceOptions { access, ..ReplaceOptions::default() })
}

/// Gives a file of the user a new text, and keeps its owner, group, mode, ACL and hard links.
/// The file is replaced atomically where that is possible. If this process may write only the
/// folder, the new file belongs to the process, and has the permissions of the old one.
///
/// # Errors
/// If the file can neither be replaced nor written.
pub fn rewrite_file(path: &Path, text: &str) -> io::Result<()> {
    let replace =
        |access| replace_file(path, text, &ReplaceOptions { access, ..ReplaceOptions::default() });

    if path.metadata()?.nlink() == 1 {
        // A service may write its file but not the folder, and a mount cannot be replaced.
        let replaced = replace(FileAccess::Like(path.to_owned()));
        if !replaced.as_ref().is_err_and(is_protected) {
            return replaced;
        }
    }

    match overwrite_file(path, text.as_bytes()) {
        Err(error) if is_protected(&error) => replace(FileAccess::PermissionsOf(path.to_owned())),
        written => written,
    }
}

/// Whether a write has failed because this process may not make it.
pub fn is_protected(error: &io::Error) -> bool {
    use io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem, ResourceBusy};
    matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem | ResourceBusy)
}

/// Creates a folder with its parents, and waits until their names are on the disk.
fn create_folder(folder: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = folder.ancestors().take_while(|one| !one.exists()).collect();
    fs::create_dir_all(folder)?;
    missing.into_iter().try_for_each(sync_name)
}

/// A name is a change to its folder.
fn sync_name(path: &Path) -> io::Result<()> {
    match File::open(path.with_file_name(".")) {
        // A process may write in a folder that it cannot read.
        Err(error) if is_protected(&error) => Ok(()),
        folder => folder?.sync_all(),
    }
}

fn replace_bytes(path: &Path, content: &[u8], options: &ReplaceOptions) -> io::Result<()> {
    let temporary = if options.is_only_writer {
        path.with_added_extension("new")
    } else {
        path.with_extension(format!("{}.new", std::process::id()))
    };

    // Left over if a process was killed here. Never write into it, whatever it is.
    let _ = fs::remove_file(&temporary);

    let replaced =
        write_new(&temporary, path, content, options).and_then(|()| fs::rename(&temporary, path));
    if let Err(error) = replaced {
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }

    if options.is_transient { Ok(()) } else { sync_name(path) }
}

/// Writes into a file that cannot be replaced. Unlike [`replace_file`], this is not atomic.
///
/// # Errors
/// If it cannot be written. The old content is then restored, if possible.
fn overwrite_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let old = fs::read(path)?;
    let file = File::options().write(true).open(path)?;

    // Truncating comes last, so that a full disk still has room for the old content.
    let write = |content: &[u8]| {
        file.write_all_at(content, 0)?;
        file.set_len(content.len() as u64)?;
        file.sync_all()
    };
    write(content).inspect_err(|_| drop(write(&old)))
}

/// Writes the file that will be renamed to `path`.
fn write_new(
    temporary: &Path,
    path: &Path,
    content: &[u8],
    options: &ReplaceOptions,
) -> io::Result<()> {
    let mode = match options.access {
        FileAccess::Umask => 0o666,
        FileAccess::Owner | FileAccess::PermissionsOf(_) | FileAccess::Like(_) => 0o600,
    };
    let mut file = File::options().write(true).create_new(true).mode(mode).open(temporary)?;

    if let FileAccess::Like(model) = &options.access {
        copy_owner(&model.metadata()?, &file)?;
    }
    if let FileAccess::Like(model) | FileAccess::PermissionsOf(model) = &options.access {
        cfg_select! {
            target_os = "linux" => { crate::acl::copy_acl(model, &file, model == path)?; }
            _ => { let _ = path; }
        }
        file.set_permissions(model.metadata()?.permissions())?;
    }

    file.write_all(content)?;
    if !options.is_transient {
        file.sync_all()?;
    }
    Ok(())
}

fn copy_owner(model: &Metadata, file: &File) -> io::Result<()> {
    let own = file.metadata()?;
    if (own.uid(), own.gid()) == (model.uid(), model.gid()) {
        return Ok(());
    }

    // A filter of system calls may kill an unprivileged service that calls `chown`.
    if own.uid() != 0 {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    fchown(file, Some(model.uid()), Some(model.gid()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_file_gets_its_mode_and_no_temporary_file_stays() {
        let folder = std::env::temp_dir().join(format!("evenkeel-replace-{}", std::process::id()));
        let path = folder.join("a.json");
        fs::create_dir_all(folder.join("taken")).unwrap();
        fs::write(folder.join("a.json.new"), "left by a crash").unwrap();

        let model = folder.join("taken/model");
        File::create(&model).unwrap().set_permissions(fs::Permissions::from_mode(0o664)).unwrap();

        let shared = FileAccess::PermissionsOf(model);
        for (access, mode) in [(shared, 0o664), (FileAccess::Owner, 0o600)] {
            let options = ReplaceOptions { access, is_transient: false, is_only_writer: true };
            replace_file(&path, &mode.to_string(), &options).unwrap();

            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, mode);
            assert_eq!(fs::read_to_string(&path).unwrap(), mode.to_string());
        }
        replace_file(&folder.join("taken"), "", &ReplaceOptions::default()).unwrap_err();

        assert_eq!(fs::read_dir(&folder).unwrap().count(), 2);
        fs::remove_dir_all(folder).unwrap();
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_rewritten_file_keeps_its_acl_and_gets_none_from_its_folder() {
        use rustix::fs::{XattrFlags, getxattr, setxattr};

        const NAME: &str = "system.posix_acl_access";
        // The version, then `user::rw-`, `user:0:rw-`, `group::---`, `mask::rw-` and `other::---`.
        let words: [u32; 11] = [2, 0x6_0001, !0, 0x6_0002, 0, 0x4, !0, 0x6_0010, !0, 0x20, !0];
        let acl = words.map(u32::to_le_bytes).concat();
        let acl_of = |path: &Path| {
            let mut value = [0_u8; 44];
            getxattr(path, NAME, &mut value).ok().map(|_| value.to_vec())
        };

        let folder = std::env::temp_dir().join(format!("evenkeel-acl-{}", std::process::id()));
        let [shared, plain] = ["shared", "plain"].map(|name| folder.join(name));
        fs::create_dir_all(&folder).unwrap();
        fs::write(&shared, "old").unwrap();
        fs::write(&plain, "old").unwrap();

        // Not every file system has ACLs.
        if setxattr(&shared, NAME, &acl, XattrFlags::empty()).is_ok() {
            rewrite_file(&shared, "new").unwrap();
            setxattr(&folder, "system.posix_acl_default", &acl, XattrFlags::empty()).unwrap();
            rewrite_file(&plain, "new").unwrap();
            assert_eq!([acl_of(&shared), acl_of(&plain)], [Some(acl), None]);
        }
        fs::remove_dir_all(folder).unwrap();
    }
}
