//! Messages between two processes, on a stream socket, since macOS has no `SOCK_SEQPACKET`.
//!
//! A frame is a version byte, a 32-bit length and the message. Descriptors come with its first byte.
//!
//! The garbage collector of macOS (`unp_gc`) shuts down a socket that only a message refers to. So
//! the sender keeps copies until they have arrived. It learns that from a receipt: the write end of
//! a pipe, which comes with the second byte, and which the receiver closes.

use std::io::{self, IoSlice, IoSliceMut, PipeReader, PipeWriter, Read};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::cmsg_space;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{FdFlags, fcntl_setfd, retry_on_intr};
use rustix::net::{
    RecvAncillaryBuffer, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, recvmsg, send,
    sendmsg,
};
use socket2::{Domain, SockRef, Socket, Type};

use crate::sys::option::NO_SIGNAL;

const FRAME_VERSION: u8 = 1;
/// As much as on Linux. BSD has 8 KiB by default, which is less than one message.
const BUFFER_BYTES: usize = 256 << 10;
/// How many messages may await their receipt before the sender waits.
const MAX_IN_FLIGHT: usize = 256;
/// An upgrade fails if the new process reads nothing for this long.
const RECEIPT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Channel {
    pub(crate) socket: OwnedFd,
    /// A frame may take several calls, which must not interleave with those of another thread.
    sending: Mutex<Receipts>,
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
        Self { socket, sending: Mutex::default(), receiving: Mutex::new(()) }
    }

    pub(crate) fn send(
        &self,
        message: &[u8],
        sockets: &[BorrowedFd<'_>],
        control: &mut SendAncillaryBuffer<'_, '_, '_>,
    ) -> io::Result<()> {
        let len = u32::try_from(message.len()).map_err(io::Error::other)?;
        let frame = [&[FRAME_VERSION][..], &len.to_be_bytes(), message].concat();
        let mut receipts = self.sending.lock();

        // Without spare descriptors, the sockets still have a good chance to arrive.
        let receipt = if sockets.is_empty() { None } else { receipts.keep(sockets).ok() };

        let (first, rest) = frame.split_at(1);
        retry_on_intr(|| sendmsg(&self.socket, &[IoSlice::new(first)], control, NO_SIGNAL))?;
        self.send_rest(rest, receipt.as_ref().map(AsFd::as_fd).as_slice())
            .inspect_err(|_| self.abandon())
    }

    fn send_rest(&self, rest: &[u8], receipt: &[BorrowedFd<'_>]) -> io::Result<()> {
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !receipt.is_empty() {
            control.push(SendAncillaryMessage::ScmRights(receipt));
        }

        let mut sent = retry_on_intr(|| {
            sendmsg(&self.socket, &[IoSlice::new(rest)], &mut control, NO_SIGNAL)
        })?;
        while sent < rest.len() {
            sent += retry_on_intr(|| send(&self.socket, &rest[sent..], NO_SIGNAL))?;
        }
        Ok(())
    }

    pub(crate) fn receive(
        &self,
        space: &mut [u8],
        control: &mut RecvAncillaryBuffer<'_>,
    ) -> io::Result<usize> {
        let _alone = self.receiving.lock();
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

        // Dropping this buffer closes the receipt.
        let mut receipt = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
        let mut receipt = RecvAncillaryBuffer::new(&mut receipt);
        let start = retry_on_intr(|| {
            recvmsg(
                &self.socket,
                &mut [IoSliceMut::new(&mut len)],
                &mut receipt,
                RecvFlags::empty(),
            )
        })?;
        reader.read_exact(&mut len[start.bytes..])?;

        let len = u32::from_be_bytes(len) as usize;
        reader.read_exact(space.get_mut(..len).ok_or(io::ErrorKind::InvalidData)?)?;
        Ok(len)
    }

    /// After an incomplete frame, the start of the next one is unknown.
    fn abandon(&self) {
        let _ = SockRef::from(&self.socket).shutdown(Shutdown::Both);
    }
}

/// The queue of a thread that waits for receipts. It starts with the first socket.
#[derive(Debug, Default)]
struct Receipts(Option<SyncSender<InFlight>>);

struct InFlight {
    _sockets: Vec<OwnedFd>,
    receipt: PipeReader,
    deadline: Instant,
}

impl Receipts {
    /// Keeps the sockets open until every copy of the returned receipt is closed.
    fn keep(&mut self, sockets: &[BorrowedFd<'_>]) -> io::Result<PipeWriter> {
        let queue = match &mut self.0 {
            Some(queue) => queue,
            none => {
                let (queue, waiting) = sync_channel(MAX_IN_FLIGHT);
                let thread = std::thread::Builder::new().name("receipts".into());
                thread.spawn(move || waiting.into_iter().for_each(InFlight::wait))?;
                none.insert(queue)
            }
        };

        let copies =
            sockets.iter().map(BorrowedFd::try_clone_to_owned).collect::<Result<_, _>>()?;
        let (receipt, writer) = io::pipe()?;
        let deadline = Instant::now() + RECEIPT_TIMEOUT;
        queue.send(InFlight { _sockets: copies, receipt, deadline }).map_err(io::Error::other)?;
        Ok(writer)
    }
}

impl InFlight {
    fn wait(self) {
        let left = Timespec::try_from(self.deadline.saturating_duration_since(Instant::now()))
            .unwrap_or_default();
        let _ =
            retry_on_intr(|| poll(&mut [PollFd::new(&self.receipt, PollFlags::IN)], Some(&left)));
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn the_sender_keeps_a_socket_until_its_message_is_received() {
        let (ours, theirs) = pair().unwrap();
        close_on_exec(&theirs).unwrap();
        let [ours, theirs] = [ours, theirs].map(Channel::new);

        // The message does not refer to the socket, so only the sender's copy keeps it open.
        let (socket, mut peer) = UnixStream::pair().unwrap();
        ours.send(b"idle", &[socket.as_fd()], &mut SendAncillaryBuffer::default()).unwrap();
        drop(socket);
        peer.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
        assert_eq!(peer.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);

        peer.set_read_timeout(Some(RECEIPT_TIMEOUT / 2)).unwrap();
        let mut message = [0; 4];
        theirs.receive(&mut message, &mut RecvAncillaryBuffer::default()).unwrap();
        assert_eq!(&message, b"idle");
        assert_eq!(peer.read(&mut [0]).unwrap(), 0);
    }
}
