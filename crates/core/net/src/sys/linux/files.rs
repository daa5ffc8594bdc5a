//! `openat2(2)`, `RWF_NOWAIT` and `sendfile(2)`. Callers have a fallback for each.

use std::fs::File;
use std::io::IoSliceMut;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{Mode, OFlags, ResolveFlags, openat2, sendfile};
use rustix::io::{ReadWriteFlags, Result, preadv2};

/// The access mode for a folder in which names are only looked up.
pub const SEARCH_ONLY: OFlags = OFlags::PATH;

/// Opens a path that, with its symbolic links, stays in the folder.
pub fn open_beneath(folder: &OwnedFd, path: &Path, flags: OFlags) -> Result<OwnedFd> {
    openat2(folder, path, flags, Mode::empty(), ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS)
}

/// Reads from the page cache, and fails with `EAGAIN` instead of waiting for the disk.
pub fn read_cached(file: &File, space: &mut [u8], offset: u64) -> Result<usize> {
    preadv2(file, &mut [IoSliceMut::new(space)], offset, ReadWriteFlags::NOWAIT)
}

/// Sends up to `len` bytes of a file without copying them.
pub fn send(to: BorrowedFd<'_>, file: &File, mut offset: u64, len: usize) -> Result<usize> {
    sendfile(to, file, Some(&mut offset), len)
}
