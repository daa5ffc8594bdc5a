//! Messages between two processes, on a stream socket, since macOS has no `SOCK_SEQPACKET`.
//!
//! A frame is a version byte, a 32-bit length and the message. Descriptors come with its first byte.

use std::io::{self, IoSlice, IoSliceMut, Read};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::sync::{Mutex, PoisonError};

use rustix::io::{FdFlags, fcntl_setfd, retry_on_intr};
use rustix::net::{RecvAncillaryBuffer, RecvFlags, SendAncillaryBuffer, recvmsg, send, sendmsg};
use socket2::{Domain, SockRef, Socket, Type};

use crate::sys::option::NO_SIGNAL;

const FRAME_VERSION: u8 = 1;
/// As much as on Linux. BSD has 8 KiB by default, which is less than one message.
const BUFFER_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub(crate) struct Channel {
    pub(crate) socket: OwnedFd,
    /// A frame may take several calls, which must not interleave with those of another thread.
    sending: Mutex<()>,
    receiving: Mutex<()>,
}

pub(crate) fn pair() -> io::Result<(OwnedFd, OwnedFd)> {
    let (first, second) = Socket::pair(Domain::UNIX, Type::STREAM, None)?;
    for socket in [&first, &second] {
        socket.set_send_buffer_size(BUFFER_BYTES)?;
        socket.set_recv_buffer_size(BUFFER_BYTES)?;
    }
    Ok((first.into(), second.into()))
}

pub(crate) fn close_on_exec(received: &OwnedFd) -> io::Result<()> {
    Ok(fcntl_setfd(received, FdFlags::CLOEXEC)?)
}

impl Channel {
    pub(crate) fn new(socket: OwnedFd) -> Self {
        Self { socket, sending: Mutex::new(()), receiving: Mutex::new(()) }
    }

    pub(crate) fn send(
        &self,
        message: &[u8],
        control: &mut SendAncillaryBuffer<'_, '_, '_>,
    ) -> io::Result<()> {
        let len = u32::try_from(message.len()).map_err(io::Error::other)?;
        let frame = [&[FRAME_VERSION][..], &len.to_be_bytes(), message].concat();
        let _alone = self.sending.lock().unwrap_or_else(PoisonError::into_inner);
        let mut sent =
            retry_on_intr(|| sendmsg(&self.socket, &[IoSlice::new(&frame)], control, NO_SIGNAL))?;
        while sent < frame.len() {
            sent += retry_on_intr(|| send(&self.socket, &frame[sent..], NO_SIGNAL))
                .inspect_err(|_| self.abandon())?;
        }
        Ok(())
    }

    pub(crate) fn receive(
        &self,
        space: &mut [u8],
        control: &mut RecvAncillaryBuffer<'_>,
    ) -> io::Result<usize> {
        let _alone = self.receiving.lock().unwrap_or_else(PoisonError::into_inner);
        let mut version = [0];
        let first = &mut [IoSliceMut::new(&mut version)];
        if retry_on_intr(|| recvmsg(&self.socket, first, control, RecvFlags::empty()))?.bytes == 0 {
            return Ok(0);
        }
        self.read_frame(version[0], space).inspect_err(|_| self.abandon())
    }

    fn read_frame(&self, version: u8, space: &mut [u8]) -> io::Result<usize> {
        if version != FRAME_VERSION {
            return Err(io::Error::other("the other process is an incompatible build"));
        }
        let socket = SockRef::from(&self.socket);
        let mut reader: &Socket = &socket;
        let mut len = [0; 4];
        reader.read_exact(&mut len)?;
        let len = u32::from_be_bytes(len) as usize;
        reader.read_exact(space.get_mut(..len).ok_or(io::ErrorKind::InvalidData)?)?;
        Ok(len)
    }

    /// After an incomplete frame, the start of the next one is unknown.
    fn abandon(&self) {
        let _ = SockRef::from(&self.socket).shutdown(Shutdown::Both);
    }
}
