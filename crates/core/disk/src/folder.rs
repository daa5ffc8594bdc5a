//! Opens files below a folder, and nowhere else. Everything here blocks.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path};

use evenkeel_net::{allow_descriptor, files};
use rustix::fs::{Dir, FileType, Mode, OFlags, open, openat, readlinkat};
use rustix::io::Errno;

/// Without `NONBLOCK`, opening a named pipe would wait for a writer.
pub(crate) const READ: OFlags =
    OFlags::RDONLY.union(OFlags::CLOEXEC).union(OFlags::NONBLOCK).union(OFlags::NOCTTY);
const SEARCH: OFlags = files::SEARCH_ONLY.union(OFlags::CLOEXEC).union(OFlags::DIRECTORY);
/// The kernel gives up on a link with `..` if anything is renamed meanwhile.
const MAX_OPEN_ATTEMPTS: usize = 8;
/// How many symbolic links a path may lead through, as on Linux.
const MAX_LINKS: usize = 40;

/// An open folder.
#[derive(Debug)]
pub struct Folder(OwnedFd);

impl Folder {
    /// Opens a folder, following any symbolic links in `path`.
    ///
    /// # Errors
    /// Like [`Folder::open_beneath`].
    pub fn open(path: &Path) -> io::Result<Self> {
        open(path, SEARCH, Mode::empty()).map(Self).map_err(classify)
    }

    /// Opens a relative path for reading. Symbolic links must be relative and stay in the folder.
    ///
    /// # Errors
    /// [`NotFound`](io::ErrorKind::NotFound) for any path that leads to nothing in the folder, and
    /// [`OutOfMemory`](io::ErrorKind::OutOfMemory) also for a lack of descriptors.
    pub fn open_beneath(&self, path: &Path) -> io::Result<File> {
        let mut attempts = (0..MAX_OPEN_ATTEMPTS).map(|_| files::open_beneath(&self.0, path, READ));
        let file = match attempts.find(|result| !matches!(result, Err(Errno::AGAIN))) {
            // Another system, Linux before 5.6, or a container that filters the call.
            Some(Err(Errno::NOSYS | Errno::PERM)) => self.open_name_by_name(path),
            result => result.unwrap_or(Err(Errno::AGAIN)),
        };
        let file = file.map_err(classify)?;
        allow_descriptor(&file).map_err(|_| classify(Errno::MFILE))?;
        Ok(file.into())
    }

    /// The kernel follows no link and never sees `..`, so a concurrent rename cannot lead outside.
    fn open_name_by_name(&self, path: &Path) -> Result<OwnedFd, Errno> {
        if path.as_os_str().is_empty() {
            return Err(Errno::NOENT);
        }
        let mut folders = Vec::new();
        let mut links = 0;
        let mut rest = path.to_owned();
        loop {
            let mut names = rest.components();
            let first = names.next();
            let mut after = names.as_path().to_owned();
            let parent = folders.last().unwrap_or(&self.0);
            match first {
                // The path ends with a folder.
                None => return openat(parent, ".", READ, Mode::empty()),
                Some(Component::CurDir) => {}
                Some(Component::ParentDir) => drop(folders.pop().ok_or(Errno::XDEV)?),
                Some(Component::RootDir | Component::Prefix(_)) => return Err(Errno::XDEV),
                Some(Component::Normal(name)) => {
                    let is_last = names.next().is_none();
                    let flags = if is_last { READ } else { SEARCH };
                    match openat(parent, name, flags | OFlags::NOFOLLOW, Mode::empty()) {
                        Ok(file) if is_last => return Ok(file),
                        Ok(folder) => folders.push(folder),
                        // Systems differ in the error for a link.
                        Err(error) => {
                            let link = readlinkat(parent, name, Vec::new()).map_err(|_| error)?;
                            links += 1;
                            if links > MAX_LINKS {
                                return Err(Errno::LOOP);
                            }
                            after = Path::new(OsStr::from_bytes(link.as_bytes())).join(after);
                        }
                    }
                }
            }
            rest = after;
        }
    }
}

/// A name in a folder, which may be `.` or `..`.
#[derive(Debug)]
pub struct FolderEntry {
    /// In the bytes of the file system.
    pub name: Box<[u8]>,
    /// It is known to be a pipe, a socket or a device. Opening those can have side effects.
    pub is_special: bool,
}

/// The entries of a folder from [`Folder::open_beneath`], in no particular order.
///
/// # Errors
/// Like [`Folder::open_beneath`].
pub fn read_folder(folder: File) -> io::Result<impl Iterator<Item = io::Result<FolderEntry>>> {
    let entries = Dir::new(folder).map_err(classify)?;

    Ok(entries.map(|entry| {
        let entry = entry.map_err(classify)?;
        let is_special = !matches!(
            entry.file_type(),
            FileType::RegularFile | FileType::Directory | FileType::Symlink | FileType::Unknown
        );
        Ok(FolderEntry { name: entry.file_name().to_bytes().into(), is_special })
    }))
}

/// Whether [`Folder::open_beneath`] has failed because a link is absolute or leaves the folder.
pub fn leaves_folder(error: &io::Error) -> bool {
    error.get_ref().and_then(|cause| cause.downcast_ref()) == Some(&Errno::XDEV)
}

fn classify(error: Errno) -> io::Error {
    match error {
        Errno::NOTDIR
        | Errno::LOOP
        | Errno::MLINK
        | Errno::NAMETOOLONG
        | Errno::NXIO
        | Errno::ILSEQ => io::ErrorKind::NotFound.into(),
        Errno::XDEV => io::Error::new(io::ErrorKind::NotFound, error),
        Errno::MFILE | Errno::NFILE => io::ErrorKind::OutOfMemory.into(),
        error => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_openat2_only_links_that_stay_in_the_folder_are_followed() {
        let outer = std::env::temp_dir().join(format!("evenkeel-folder-{}", std::process::id()));
        let root = outer.join("root");
        std::fs::create_dir_all(root.join("a/b")).unwrap();
        std::fs::write(root.join("a/file"), "inside").unwrap();
        std::fs::write(outer.join("secret"), "outside").unwrap();
        for (link, to) in [
            ("deep", Path::new("./a/b/")),
            ("a/b/up", Path::new("../file")),
            ("chain", Path::new("deep/up")),
            ("a/top", Path::new("..")),
            ("out", Path::new("../secret")),
            ("back", Path::new("../root/a/file")),
            ("absolute", &root.join("a/file")),
            ("loop", Path::new("loop")),
            ("dangling", Path::new("nothing")),
        ] {
            std::os::unix::fs::symlink(to, root.join(link)).unwrap();
        }
        let folder = Folder::open(&root).unwrap();
        let open = |path| folder.open_name_by_name(Path::new(path)).map(File::from);
        for path in ["a/file", "deep/up", "chain", "a/top/a/file", "deep/../file"] {
            assert_eq!(io::read_to_string(open(path).unwrap()).unwrap(), "inside", "{path}");
        }
        for path in ["deep", "a/top"] {
            assert!(open(path).unwrap().metadata().unwrap().is_dir(), "{path}");
        }
        let through_links = ["out", "back", "absolute", "loop", "dangling", "a/top/../secret"];
        for path in through_links.into_iter().chain(["../secret", "/etc", "a/file/x", ""]) {
            assert_eq!(classify(open(path).unwrap_err()).kind(), io::ErrorKind::NotFound, "{path}");
        }
        std::fs::remove_dir_all(outer).unwrap();
    }
}
