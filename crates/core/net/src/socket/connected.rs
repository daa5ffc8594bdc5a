//! A connected socket, TCP or unix.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags, Shutdown, sockopt};
use tokio::io::unix::{AsyncFd, AsyncFdReadyGuard};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};

use crate::budget;
use crate::buffer::io_buffer::Buffer;
use crate::liveness::Probing;
use crate::sys::{self, NO_SIGNAL, pipe::Pipe};
use crate::tcp_stats::TcpStats;

/// A connected socket. It makes system calls directly, not through the C library, whose wrappers
/// are thread cancellation points, which we never need.
#[derive(Debug)]
pub struct Socket {
    fd: AsyncFd<OwnedFd>,
    resets: Cell<bool>,
    last_write: Cell<LastWrite>,
    /// Leading bytes, received and sent, that the stream's counters exclude: PROXY headers.
    uncounted: (Cell<u16>, Cell<u16>),
    write_mode: Cell<WriteMode>,
    /// The quiet time before a keep-alive probe; 0 while the system's default applies.
    probe_after_s: Cell<u8>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
enum LastWrite {
    #[default]
    Incomplete,
    /// The kernel probably has room for a small write.
    Complete,
    /// The write may have consumed the error by which the kernel reports a reset, which it does only
    /// once.
    Failed,
}

/// How writes become packets.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
enum WriteMode {
    #[default]
    Plain,
    /// See [`Socket::limit_unsent`].
    Separate,
    /// See [`Socket::announce_more`].
    BeforeMore,
    /// See [`Socket::announce_end`].
    BeforeEnd,
    /// See [`Socket::announce_drop`].
    BeforeDrop,
}

/// How much the kernel may append to an unsent segment without checking `TCP_NOTSENT_LOWAT`.
const MAX_SEGMENT_BYTES: usize = 64 * 1024;

/// Up to this size, a write that follows a complete one is tried without a look at the readiness.
const MAX_EAGER_WRITE_BYTES: usize = 4096;

const READ_WRITE: Interest = Interest::READABLE.add(Interest::WRITABLE);

impl Socket {
    /// A non-blocking socket that is connected, or about to be.
    pub(crate) fn new(socket: OwnedFd) -> io::Result<Self> {
        let (resets, last_write, uncounted, write_mode, probe_after_s) = Default::default();
        let fd = sys::register_fd(socket, READ_WRITE)?;
        Ok(Self { fd, resets, last_write, uncounted, write_mode, probe_after_s })
    }

    /// Moves a socket of another worker to the runtime of this thread.
    pub(crate) fn register_here(&mut self) -> io::Result<()> {
        self.fd = sys::register_fd(self.share()?, READ_WRITE)?;
        Ok(())
    }

    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }

    /// A second descriptor, for another process.
    pub(crate) fn share(&self) -> io::Result<OwnedFd> {
        self.fd.get_ref().try_clone()
    }

    /// Whether its state is complete without this process's memory. It is not after a failed
    /// write, which may have consumed the report of a reset.
    pub(crate) fn is_movable(&self) -> bool {
        self.last_write.get() != LastWrite::Failed
    }

    /// How many received bytes no stream has counted.
    pub(crate) fn skipped(&self) -> &Cell<u16> {
        &self.uncounted.0
    }

    /// Reads at most `most` bytes into the buffer, which takes memory only if something has
    /// arrived.
    #[inline]
    pub(crate) fn poll_read(
        &self,
        cx: &mut Context<'_>,
        buffer: &mut Buffer,
        max: usize,
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut readiness = ready!(self.fd.poll_read_ready(cx))?;
            if let Some(read) = buffer.fill(max, |space| receive(&mut readiness, space)) {
                return Poll::Ready(read);
            }
        }
    }

    /// Writes from the slices, in order, and returns how many bytes were taken.
    #[inline]
    pub(crate) fn poll_write(
        &self,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let flags = match self.write_mode.get() {
            WriteMode::Plain => NO_SIGNAL,
            WriteMode::Separate => NO_SIGNAL | SendFlags::EOR,
            WriteMode::BeforeMore => {
                self.write_mode.set(WriteMode::Plain);
                NO_SIGNAL | sys::socket::BEFORE_END
            }
            WriteMode::BeforeEnd | WriteMode::BeforeDrop => NO_SIGNAL | sys::socket::BEFORE_END,
        };

        if self.last_write.get() == LastWrite::Complete
            && let [one] = bytes
            && one.len() <= MAX_EAGER_WRITE_BYTES
        {
            match rustix::net::send(&self.fd, one, flags) {
                Err(Errno::AGAIN | Errno::INTR) => self.last_write.set(LastWrite::Incomplete),
                sent => return Poll::Ready(self.record_write(sent.map_err(Into::into), one.len())),
            }
        }
        loop {
            let mut readiness = ready!(self.fd.poll_write_ready(cx))?;
            // Usually there is one slice, and `send` costs the kernel a little less than `sendmsg`.
            let (wanted, sent) = match bytes {
                [one] => (one.len(), rustix::net::send(readiness.get_inner(), one, flags)),
                _ => {
                    let mut nothing = SendAncillaryBuffer::default();
                    let wanted = bytes.iter().map(|slice| slice.len()).sum();
                    let socket = readiness.get_inner();
                    (wanted, rustix::net::sendmsg(socket, bytes, &mut nothing, flags))
                }
            };
            if matches!(sent, Ok(sent) if 0 < sent && sent < wanted) {
                // A partial write means that the kernel's buffer is full.
                readiness.clear_ready();
            }
            if let Some(sent) = finish_io(&mut readiness, sent) {
                return Poll::Ready(self.record_write(sent, wanted));
            }
        }
    }

    #[inline]
    fn record_write(&self, sent: io::Result<usize>, wanted: usize) -> io::Result<usize> {
        self.last_write.set(match sent {
            Ok(sent) if sent == wanted => LastWrite::Complete,
            Ok(_) => LastWrite::Incomplete,
            Err(_) => LastWrite::Failed,
        });
        sent
    }

    /// Says that more bytes follow the next write at once, so that they can share its packet.
    pub fn announce_more(&self) {
        if self.write_mode.get() == WriteMode::Plain {
            self.write_mode.set(WriteMode::BeforeMore);
        }
    }

    /// Says that a close or half-close follows the remaining writes at once, so that it can share their last
    /// packet.
    pub fn announce_end(&self) {
        self.write_mode.set(WriteMode::BeforeEnd);
    }

    /// Like [`Socket::announce_end`], for a socket that may be dropped before its input has ended.
    pub fn announce_drop(&self) {
        self.write_mode.set(WriteMode::BeforeDrop);
    }

    /// Whether the reactor has seen the end of the stream, and no error. Makes no system call.
    pub(crate) fn is_known_ended(&self, cx: &mut Context<'_>) -> bool {
        let is_closed = matches!(self.fd.poll_read_ready(cx), Poll::Ready(Ok(own)) if own.ready().is_read_closed());
        is_closed && self.fd.try_io(Interest::ERROR, |_| Ok(())).is_err()
    }

    /// Half-closes: ends our direction, and leaves the other open.
    pub(crate) fn finish(&self) -> io::Result<()> {
        match rustix::net::shutdown(&self.fd, Shutdown::Write) {
            // Already closed on both sides.
            Err(Errno::NOTCONN) | Ok(()) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits until the connection breaks, by a reset or a network failure. A close does not count.
    pub(crate) async fn broken(&self) {
        // Waiting fails only if the runtime ends, and the connection with it.
        let _ = self.fd.ready(Interest::ERROR).await;
    }

    /// Whether the other side has closed completely, and not only its direction. Over TCP these
    /// look the same until we write; a unix socket knows.
    pub(crate) fn has_hung_up(&self) -> bool {
        sys::has_hung_up(self.fd.as_fd())
    }

    /// Waits until the connection is established, or has failed.
    pub(crate) async fn connected(self) -> io::Result<Self> {
        // A failure is reported as a close.
        if self.fd.writable().await?.ready().is_write_closed() {
            sockopt::socket_error(&self.fd)??;
        }
        Ok(self)
    }

    /// See [`Stream::is_stale`](crate::Stream::is_stale).
    pub(crate) fn is_stale(&self, force_check: bool) -> bool {
        // A peek does not change the readiness, but a read that would block clears it, for the next
        // time.
        let peeked = self.fd.try_io(Interest::READABLE, |socket| peek(socket.as_fd()));
        let polled_state = match peeked {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock && force_check => {
                peek(self.fd.get_ref().as_fd())
            }
            other => other,
        };
        !matches!(polled_state, Err(e) if e.kind() == io::ErrorKind::WouldBlock)
    }

    /// Whether dropping a TCP socket resets the connection (RST) instead of closing it.
    #[inline]
    pub(crate) fn reset_on_drop(&self, resets: bool) {
        self.resets.set(resets);
    }

    /// See [`Stream::quick_ack`](crate::Stream::quick_ack).
    pub(crate) fn quick_ack(&self) {
        sys::socket::quick_ack(self.fd.as_fd());
    }

    /// Our address, for TCP.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        rustix::net::getsockname(&self.fd).ok()?.try_into().ok()
    }

    /// The peer's address, for TCP.
    pub fn peer_addr(&self) -> Option<SocketAddr> {
        rustix::net::getpeername(&self.fd).ok()??.try_into().ok()
    }

    /// How many of our bytes the peer's kernel has acknowledged, if known (TCP).
    pub(crate) fn bytes_acked(&self) -> Option<u64> {
        let acked = sys::socket::tcp_bytes_acked(self.fd.get_ref().as_fd()).ok()?;
        Some(acked.saturating_sub(self.uncounted.1.get().into()))
    }

    /// What the kernel knows about the connection, if it tells (TCP). Makes a system call.
    pub fn tcp_stats(&self) -> Option<TcpStats> {
        sys::socket::tcp_stats(self.fd.as_fd()).ok()
    }

    /// Sets how often a quiet connection is probed (TCP). Only a change makes system calls.
    pub fn set_probing(&self, probing: Probing) {
        let (idle, interval) = probing.times();
        let seconds = idle.as_secs() as u8;
        if self.probe_after_s.replace(seconds) == seconds {
            return;
        }

        // A unix socket has no probes, and needs none.
        let _ = sockopt::set_tcp_keepcnt(&self.fd, probing.max_probes())
            .and_then(|()| sockopt::set_tcp_keepintvl(&self.fd, interval))
            .and_then(|()| sockopt::set_tcp_keepidle(&self.fd, idle));

        // Without this limit, a vanished client is only noticed later.
        if let Some(pause) = probing.max_retransmission_pause() {
            let _ = sys::socket::limit_retransmission_pause(self.fd.as_fd(), pause);
        }
    }

    /// Whether [`Socket::set_probing`] has been called.
    pub fn is_probed(&self) -> bool {
        self.probe_after_s.get() != 0
    }

    /// Lets the kernel accept writes only while it has fewer unsent bytes than this (TCP). For a
    /// small limit, each write ends its segment (`MSG_EOR`), or the limit would have no effect.
    pub fn limit_unsent(&self, bytes: usize) {
        let limit = u32::try_from(bytes).unwrap_or(u32::MAX);
        let is_set = sys::socket::limit_unsent(self.fd.as_fd(), limit);
        let separates = is_set && bytes < MAX_SEGMENT_BYTES;
        self.write_mode.set(if separates { WriteMode::Separate } else { WriteMode::Plain });
    }

    /// Limits how many bytes the peer may have in flight (TCP, on Linux); `None` lifts the limit.
    pub fn limit_receive_window(&self, bytes: Option<u32>) {
        /// The largest window of TCP (RFC 7323 §2.3).
        const MAX_WINDOW: u32 = 1 << 30;
        // Without the limit, the peer's congestion control still applies.
        let _ = sys::socket::limit_receive_window(self.fd.as_fd(), bytes.unwrap_or(MAX_WINDOW));
    }

    /// Whether the kernel is known to have bytes that it has not sent yet (TCP).
    pub fn has_unsent(&self) -> bool {
        sys::socket::tcp_unsent_bytes(self.fd.get_ref().as_fd()).is_ok_and(|bytes| bytes > 0)
    }

    /// Written bytes that are known not to have arrived, on systems that do not count those that have.
    pub(crate) fn queued_bytes(&self) -> u32 {
        sys::socket::tcp_queued_bytes(self.fd.as_fd())
    }

    /// Whether a reset would discard written bytes that can still be delivered.
    pub(crate) fn is_sending(&self) -> bool {
        sys::socket::is_sending(self.fd.as_fd()) && !self.has_hung_up()
    }

    /// Sends the first bytes of a new connection. The kernel has room for them, and no stream
    /// counts them.
    pub(crate) fn send_prefix(&self, bytes: &[u8]) -> io::Result<()> {
        let sent = rustix::net::send(&self.fd, bytes, NO_SIGNAL)?;
        self.uncounted.1.set(u16::try_from(sent).unwrap_or(u16::MAX));
        if sent == bytes.len() { Ok(()) } else { Err(io::ErrorKind::WriteZero.into()) }
    }

    /// Waits until more than `known` bytes have arrived, and copies all that have into the empty
    /// buffer, without consuming them. `false`: no more will come.
    pub(crate) async fn peek_beyond(
        &self,
        already_peeked: usize,
        buffer: &mut Buffer,
    ) -> io::Result<bool> {
        loop {
            let mut readiness = self.fd.readable().await?;
            // Check this first: if EOF was signalled before the peek, nothing can arrive after it.
            let is_read_closed = readiness.ready().is_read_closed();
            let (_, available) =
                rustix::net::recv(&self.fd, buffer.space(), RecvFlags::PEEK | RecvFlags::DONTWAIT)
                    .or_else(|error| if error == Errno::AGAIN { Ok((0, 0)) } else { Err(error) })?;
            if available > already_peeked {
                buffer.advance(available);
                return Ok(true);
            }
            buffer.release_if_empty();
            if is_read_closed {
                return Ok(false);
            }
            readiness.clear_ready();
        }
    }

    /// Consumes this many bytes, which have arrived. No stream counts them.
    pub(crate) fn skip(&self, len: usize, buffer: &mut Buffer) -> io::Result<()> {
        let space = buffer.space();
        let max = len.min(space.len());
        let (_, taken) = rustix::net::recv(&self.fd, &mut space[..max], RecvFlags::DONTWAIT)?;
        buffer.release_if_empty();
        self.uncounted.0.set(u16::try_from(taken).unwrap_or(u16::MAX));
        if taken == len { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    /// Whether an EOF after `received` bytes is really a reset, whose error a failed write has
    /// consumed.
    pub(crate) fn is_truncated(&self, received: u64) -> bool {
        self.last_write.get() == LastWrite::Failed
            && sys::socket::was_reset(self.fd.as_fd(), received + u64::from(self.uncounted.0.get()))
    }

    /// Splices into a pipe: waits until the socket is readable, then moves up to `len` bytes.
    pub(crate) fn poll_splice_in(
        &self,
        cx: &mut Context<'_>,
        pipe: &Pipe,
        len: usize,
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut readiness = ready!(self.fd.poll_read_ready(cx))?;
            let moved = pipe.fill_from(readiness.get_inner().as_fd(), len);
            if let Some(moved) = finish_io(&mut readiness, moved) {
                return Poll::Ready(moved);
            }
        }
    }

    /// Ready when the socket is writable, or has failed.
    pub fn poll_has_room(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.fd.poll_write_ready(cx).map(drop)
    }

    /// Waits until the socket is writable, then sends as much of a file's range as it takes.
    pub fn poll_send_file(
        &self,
        cx: &mut Context<'_>,
        file: &std::fs::File,
        range: std::ops::Range<u64>,
    ) -> Poll<io::Result<usize>> {
        let wanted = (range.end - range.start).min(budget::TURN_BYTES as u64) as usize;
        loop {
            let mut readiness = ready!(self.fd.poll_write_ready(cx))?;
            let sent = sys::files::send(self.fd.as_fd(), file, range.start, wanted);
            if let Some(sent) = finish_io(&mut readiness, sent) {
                return Poll::Ready(self.record_write(sent, wanted));
            }
        }
    }

    /// Splices out of a pipe: waits until the socket is writable, then moves up to `len` bytes.
    pub(crate) fn poll_splice_out(
        &self,
        cx: &mut Context<'_>,
        pipe: &Pipe,
        len: usize,
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut readiness = ready!(self.fd.poll_write_ready(cx))?;
            let moved = pipe.drain_into(readiness.get_inner().as_fd(), len);
            if let Some(moved) = finish_io(&mut readiness, moved) {
                return Poll::Ready(self.record_write(moved, len));
            }
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if self.resets.get() {
            // If this fails, the connection is closed normally.
            let _ = sockopt::set_socket_linger(&self.fd, Some(Duration::ZERO));
        } else if self.write_mode.get() == WriteMode::BeforeDrop {
            // With unread input, a close alone would discard the bytes that were held back.
            let _ = self.finish();
        }
    }
}

// For code without a worker's buffers, such as probes.
impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        space: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let mut readiness = ready!(self.fd.poll_read_ready(cx))?;
            if let Some(read) = receive(&mut readiness, space.initialize_unfilled()) {
                space.advance(read?);
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Socket::poll_write(self.get_mut(), cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The kernel already has everything that was written.
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.finish())
    }
}

/// Reads from a socket reported as readable; `None` if there was nothing after all.
#[inline]
fn receive(
    readiness: &mut AsyncFdReadyGuard<'_, OwnedFd>,
    space: &mut [u8],
) -> Option<io::Result<usize>> {
    let read = rustix::net::recv(readiness.get_inner(), &mut *space, RecvFlags::empty())
        .map(|(read, _)| read);
    // A short read has emptied the socket, so skip the next read, which would only return EAGAIN.
    // An end of stream (0 bytes) does not clear the readiness: it can be read again.
    if matches!(read, Ok(read) if 0 < read && read < space.len()) {
        readiness.clear_ready();
    }
    finish_io(readiness, read)
}

/// The result of a read or write; `None` if the socket was not ready after all, or the call was
/// interrupted.
#[inline]
fn finish_io(
    readiness: &mut AsyncFdReadyGuard<'_, OwnedFd>,
    moved: Result<usize, Errno>,
) -> Option<io::Result<usize>> {
    match moved {
        Err(Errno::AGAIN) => {
            readiness.clear_ready();
            None
        }
        Err(Errno::INTR) => None,
        moved => Some(moved.map_err(io::Error::from)),
    }
}

fn peek(socket: BorrowedFd<'_>) -> io::Result<usize> {
    let mut byte = [0u8; 1];
    Ok(rustix::net::recv(socket, &mut byte, RecvFlags::PEEK | RecvFlags::DONTWAIT)?.0)
}

#[cfg(all(test, not(portable)))]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn bytes_that_wait_for_the_fin_arrive_despite_unread_input() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, _) = listener.accept().unwrap();
        client.write_all(b"\r\n").unwrap();
        accepted.peek(&mut [0]).unwrap();
        accepted.set_nonblocking(true).unwrap();

        crate::rt::run_worker(async {
            let socket = Socket::new(accepted.into()).unwrap();
            socket.announce_drop();
            let bytes = [io::IoSlice::new(b"last")];
            std::future::poll_fn(|cx| socket.poll_write(cx, &bytes)).await.unwrap();
        })
        .unwrap();

        let mut received = [0; 4];
        client.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"last");
    }
}
