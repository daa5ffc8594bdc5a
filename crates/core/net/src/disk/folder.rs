//! Opens files below a folder, and nowhere else. Everything here blocks.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Component, Path};

use rustix::fs::{Mode, OFlags, open, openat};
use rustix::io::Errno;

use crate::fd_reserve;
use crate::sys::files;

/// Without `NONBLOCK`, opening a named pipe would wait for a writer.
const READ: OFlags =
    OFlags::RDONLY.union(OFlags::CLOEXEC).union(OFlags::NONBLOCK).union(OFlags::NOCTTY);
const SEARCH: OFlags = files::SEARCH_ONLY.union(OFlags::CLOEXEC).union(OFlags::DIRECTORY);
/// The kernel gives up on a link with `..` if anything is renamed meanwhile.
const MAX_OPEN_ATTEMPTS: usize = 8;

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
            Some(Err(Errno::NOSYS | Errno::PERM)) => self.open_without_links(path),
            result => result.unwrap_or(Err(Errno::AGAIN)),
        };
        let file = file.map_err(classify)?;
        fd_reserve::allow(&file).map_err(|_| classify(Errno::MFILE))?;
        Ok(file.into())
    }

    fn open_without_links(&self, path: &Path) -> Result<OwnedFd, Errno> {
        let mut opened = None;
        let mut names = path.components().peekable();
        while let Some(name) = names.next() {
            let Component::Normal(name) = name else { return Err(Errno::XDEV) };
            let flags = if names.peek().is_some() { SEARCH } else { READ };
            let parent = opened.as_ref().unwrap_or(&self.0);
            opened = Some(openat(parent, name, flags | OFlags::NOFOLLOW, Mode::empty())?);
        }
        opened.ok_or(Errno::NOENT)
    }
}

fn classify(error: Errno) -> io::Error {
    match error {
        Errno::NOTDIR
        | Errno::XDEV
        | Errno::LOOP
        | Errno::MLINK
        | Errno::NAMETOOLONG
        | Errno::NXIO
        | Errno::ILSEQ => io::ErrorKind::NotFound.into(),
        Errno::MFILE | Errno::NFILE => io::ErrorKind::OutOfMemory.into(),
        error => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_openat2_no_link_or_parent_is_followed() {
        let folder = Folder::open(Path::new("/proc/self")).unwrap();
        assert!(folder.open_without_links(Path::new("net/dev")).is_ok());
        for path in
            ["exe", "cwd/Cargo.toml", "../version", "/proc/version", "net/../../version", ""]
        {
            let error = folder.open_without_links(Path::new(path)).unwrap_err();
            assert_eq!(classify(error).kind(), io::ErrorKind::NotFound, "{path}");
        }
    }
}
