//! Moves bytes between sockets with `splice(2)`.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::pipe::{PipeFlags, SpliceFlags};

use crate::fd_reserve;

/// A pipe for `splice`; both ends are non-blocking.
#[derive(Debug)]
pub(crate) struct Pipe {
    read: OwnedFd,
    write: OwnedFd,
}

/// The requested pipe capacity; a larger pipe needs fewer calls per byte. With the usual limits, an
/// unprivileged process gets 64 such pipes (pipe(7), `pipe-user-pages-soft`); further ones have the
/// default 64 KiB.
const PIPE_BYTES: usize = 1 << 20;

impl Pipe {
    pub(crate) fn new() -> io::Result<Self> {
        let (read, write) = rustix::pipe::pipe_with(PipeFlags::NONBLOCK | PipeFlags::CLOEXEC)?;
        fd_reserve::allow(&write)?;
        let _ = rustix::pipe::fcntl_setpipe_size(&write, PIPE_BYTES);
        Ok(Self { read, write })
    }

    /// Moves up to `len` bytes from a socket into the pipe, without copying them through user
    /// space.
    pub(crate) fn fill_from(
        &self,
        socket: BorrowedFd<'_>,
        len: usize,
    ) -> rustix::io::Result<usize> {
        rustix::pipe::splice(socket, None, &self.write, None, len, SPLICE_FLAGS)
    }

    /// Copies bytes out of the pipe.
    pub(crate) fn read(&self, space: &mut [u8]) -> rustix::io::Result<usize> {
        rustix::io::read(&self.read, space)
    }

    /// Distinguishes it from other open pipes.
    #[cfg(test)]
    pub(crate) fn id(&self) -> std::os::fd::RawFd {
        std::os::fd::AsRawFd::as_raw_fd(&self.read)
    }

    /// Moves up to `len` bytes from the pipe into a socket.
    pub(crate) fn drain_into(
        &self,
        socket: BorrowedFd<'_>,
        len: usize,
    ) -> rustix::io::Result<usize> {
        rustix::pipe::splice(&self.read, None, socket, None, len, SPLICE_FLAGS)
    }
}

const SPLICE_FLAGS: SpliceFlags = SpliceFlags::MOVE.union(SpliceFlags::NONBLOCK);

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;

    #[test]
    fn splice_moves_bytes_through_a_pipe() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (server, _) = listener.accept().unwrap();
        client.write_all(b"hello").unwrap();
        let pipe = Pipe::new().unwrap();
        server.peek(&mut [0; 1]).unwrap();
        assert_eq!(pipe.fill_from(server.as_fd(), 100).unwrap(), 5);
        assert_eq!(pipe.drain_into(server.as_fd(), 5).unwrap(), 5);
        let mut back = [0; 5];
        client.read_exact(&mut back).unwrap();
        assert_eq!(&back, b"hello");
    }
}
