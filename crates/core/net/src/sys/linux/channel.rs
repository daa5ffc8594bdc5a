//! Messages between two processes, on a `SOCK_SEQPACKET` socket.

use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::io::retry_on_intr;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvFlags, SendAncillaryBuffer, SendFlags, SocketFlags,
    SocketType, recvmsg, sendmsg, socketpair,
};

/// One end, which threads may share.
#[derive(Debug)]
pub(crate) struct Channel {
    pub(crate) socket: OwnedFd,
}

/// Two connected sockets for [`Channel::new`].
pub(crate) fn pair() -> io::Result<(OwnedFd, OwnedFd)> {
    Ok(socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?)
}

/// Keeps a received descriptor from child processes. `MSG_CMSG_CLOEXEC` has already done that.
pub(crate) fn close_on_exec(_: &OwnedFd) -> io::Result<()> {
    Ok(())
}

impl Channel {
    pub(crate) fn new(socket: OwnedFd) -> Self {
        Self { socket }
    }

    pub(crate) fn send(
        &self,
        message: &[u8],
        _sockets: &[BorrowedFd<'_>],
        control: &mut SendAncillaryBuffer<'_, '_, '_>,
    ) -> io::Result<()> {
        retry_on_intr(|| {
            sendmsg(&self.socket, &[IoSlice::new(message)], control, SendFlags::NOSIGNAL)
        })?;
        Ok(())
    }

    /// Returns the length of the next message; 0 if the other end is closed.
    pub(crate) fn receive(
        &self,
        space: &mut [u8],
        control: &mut RecvAncillaryBuffer<'_>,
    ) -> io::Result<usize> {
        let space = &mut [IoSliceMut::new(space)];
        Ok(retry_on_intr(|| recvmsg(&self.socket, space, control, RecvFlags::CMSG_CLOEXEC))?.bytes)
    }
}
