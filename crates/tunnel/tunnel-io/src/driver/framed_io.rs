//! Buffered I/O on the connection below a tunnel.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use evenkeel_mux::{Mux, SharedPayloads};
use evenkeel_net::budget;
use evenkeel_net::{Buffer, BufferPool, Pooled, Socket, Stream};
use evenkeel_types::Reason;
use evenkeel_types::line::BurstSize;

use crate::framing::Framing;

/// How much to hand to the kernel at once if all of it must be copied first.
const MAX_COPIED_BYTES: usize = 64 * 1024;
/// Enough for the largest write in large frames. The rest takes another write.
const MAX_WRITE_SLICES: usize = 32;
/// The output capacity that a tunnel without streams keeps.
const IDLE_CAPACITY_BYTES: usize = 1024;

pub(super) struct FramedIo<'c> {
    connection: &'c Stream,
    framing: Framing,
    incoming: Buffer,
    frames: Pooled<Vec<u8>>,
    payloads: SharedPayloads,
    /// Bytes sent, counting frames and payloads together.
    sent: usize,
    burst: BurstSize,
    /// The limit on unsent bytes that the socket and the multiplexer are set up for.
    unsent_limit: usize,
}

impl<'c> FramedIo<'c> {
    /// `incoming`: what the peer has already sent.
    pub(super) fn new(
        connection: &'c Stream,
        framing: Framing,
        incoming: Buffer,
        buffers: &BufferPool,
    ) -> Self {
        Self {
            connection,
            framing,
            incoming,
            frames: buffers.byte_vec(),
            payloads: SharedPayloads::default(),
            sent: 0,
            burst: BurstSize::default(),
            unsent_limit: 0,
        }
    }

    /// Passes the next bytes to `source`.
    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        mut source: impl FnMut(&[u8]) -> Result<(), Reason>,
    ) -> Poll<Result<(), Reason>> {
        let check_read = |read: io::Result<usize>| match read {
            Ok(0) => Err(Reason::ClientClosed),
            Ok(_) => Ok(()),
            Err(_) => Err(Reason::ClientReset),
        };
        if self.incoming.is_empty() {
            if self.framing.is_none() {
                let mut fed = Ok(());
                check_read(ready!(self.connection.poll_read_with(
                    cx,
                    &mut self.incoming,
                    |bytes| fed = source(bytes)
                )))?;
                return Poll::Ready(fed);
            }
            check_read(ready!(self.connection.poll_read(cx, &mut self.incoming)))?;
        }
        let fed = self.framing.decode(self.incoming.filled_mut(), source);
        self.incoming.consume(usize::MAX);
        Poll::Ready(fed)
    }

    /// Sends all that `mux` has to send. Ready with whether there was anything. `now` is on the
    /// clock of `mux`.
    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        mux: &RefCell<Mux>,
        now: Duration,
    ) -> Poll<Result<bool, Reason>> {
        let socket = self.connection.transport_socket();
        self.burst.poll(now, || socket.is_some_and(Socket::has_unsent));
        if self.unsent_limit != self.burst.unsent_limit() {
            self.unsent_limit = self.burst.unsent_limit();
            mux.borrow_mut().set_quantum(self.burst.quantum());
            if let Some(socket) = socket {
                socket.limit_unsent(self.unsent_limit);
            }
        }
        mux.borrow_mut().set_time(now);
        let before = self.connection.mark();
        let polled = self.poll_bursts(cx, mux);
        self.burst.handle_write(self.connection.mark() - before, polled.is_pending(), now);
        polled
    }

    /// Whether the last write left the connection full.
    pub(super) fn is_blocked(&self) -> bool {
        self.burst.is_blocked()
    }

    fn poll_bursts(
        &mut self,
        cx: &mut Context<'_>,
        mux: &RefCell<Mux>,
    ) -> Poll<Result<bool, Reason>> {
        let mut has_written = false;
        loop {
            if self.is_sent() {
                // Flush first, or bursts would queue up in the TLS session.
                ready!(self.connection.poll_flush(cx)).map_err(|_| Reason::ClientReset)?;
                if has_written && budget::is_used_up() {
                    return Poll::Ready(Ok(true));
                }
                self.refill(&mut mux.borrow_mut());
            }
            if self.is_sent() {
                return Poll::Ready(Ok(has_written));
            }
            let mut slices = [IoSlice::new(&[]); MAX_WRITE_SLICES];
            let mut count = 0;
            for (slice, bytes) in
                slices.iter_mut().zip(self.payloads.slices(&self.frames, self.sent))
            {
                *slice = IoSlice::new(bytes);
                count += 1;
            }
            let written = ready!(self.connection.poll_write(cx, &slices[..count]));
            self.sent += written.map_err(|_| Reason::ClientReset)?;
            has_written = true;
        }
    }

    /// Whether the connection has taken all that it was offered.
    fn is_sent(&self) -> bool {
        self.sent == self.frames.len() + self.payloads.bytes()
    }

    /// Frees memory. Otherwise each of thousands of idle tunnels would keep its peak capacity after
    /// a large transfer.
    pub(super) fn shrink(&mut self) {
        if self.frames.is_empty() {
            self.frames.shrink_to(IDLE_CAPACITY_BYTES);
            self.payloads = SharedPayloads::default();
        }
    }

    fn refill(&mut self, mux: &mut Mux) {
        self.frames.clear();
        self.sent = 0;
        let max = self.burst.bytes();
        if !self.framing.is_none() {
            // A WebSocket may have to mask all of it.
            self.framing.encode(&mut self.frames, |out| {
                if mux.has_output() {
                    mux.flush(out, max.min(MAX_COPIED_BYTES));
                }
            });
        } else if mux.has_output() || self.payloads.bytes() > 0 {
            mux.flush_vectored(&mut self.frames, &mut self.payloads, max);
        }
    }
}
