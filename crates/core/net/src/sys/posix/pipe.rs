//! POSIX has no `splice`. No pipe can be created, so relays copy through their buffers.

use std::io;
use std::os::fd::BorrowedFd;

#[derive(Debug)]
pub(crate) enum Pipe {}

impl Pipe {
    pub(crate) fn new() -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn fill_from(&self, _: BorrowedFd<'_>, _len: usize) -> rustix::io::Result<usize> {
        match *self {}
    }

    pub(crate) fn read(&self, _space: &mut [u8]) -> rustix::io::Result<usize> {
        match *self {}
    }

    pub(crate) fn drain_into(&self, _: BorrowedFd<'_>, _len: usize) -> rustix::io::Result<usize> {
        match *self {}
    }
}
