//! A client's connection with its codec, shared by the connection's task and its requests.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::VecDeque;
use std::io::{self, IoSlice, Read};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use evenkeel_http2::{Codec, ErrorCode, OUTPUT_CAPACITY, Settings, StreamHandle};
use evenkeel_net::Stream;

use crate::h2_log::H2Log;
use crate::worker_context::WorkerContext;

/// What all requests of a connection share.
#[derive(Debug)]
pub(super) struct H2Transport {
    pub(super) shared: Rc<WorkerContext>,
    pub(super) stream: Stream,
    pub(super) log: H2Log,
    codec: RefCell<Codec>,
    /// Indexed by handle; grows when a request has a body.
    recv_buffers: RefCell<Vec<RecvBuffer>>,
    /// Some of what was written may still be buffered on our side.
    is_unflushed: Cell<bool>,
}

/// What has arrived of a request's body, and has not been read.
#[derive(Debug, Default)]
pub(super) struct RecvBuffer {
    pub(super) bytes: VecDeque<u8>,
    /// As HTTP/1 header lines.
    pub(super) trailers: Vec<u8>,
}

impl RecvBuffer {
    /// Takes no more memory than the stream's window, which is a power of two, however small the
    /// pieces are.
    pub(super) fn add(&mut self, piece: &[u8]) {
        let needed = self.bytes.len() + piece.len();
        self.bytes.reserve_exact(needed.next_power_of_two() - self.bytes.len());
        self.bytes.extend(piece);
    }

    /// Moves bytes to `space`, and returns how many. The buffer shrinks as it empties, since the
    /// client gets the credit back and can use it on other streams.
    pub(super) fn read(&mut self, space: &mut [u8]) -> usize {
        let read = self.bytes.read(space).unwrap_or(0);
        if self.bytes.len() <= self.bytes.capacity() / 4 {
            self.bytes.shrink_to(2 * self.bytes.len());
        }
        read
    }
}

impl H2Transport {
    pub(super) fn new(shared: Rc<WorkerContext>, stream: Stream, settings: Settings) -> Self {
        let codec = RefCell::new(Codec::new(settings));
        Self {
            shared,
            stream,
            log: H2Log::new("client"),
            codec,
            recv_buffers: RefCell::default(),
            is_unflushed: Cell::new(false),
        }
    }

    pub(super) fn codec(&self) -> RefMut<'_, Codec> {
        self.codec.borrow_mut()
    }

    pub(super) fn recv_buffer(&self, handle: StreamHandle) -> RefMut<'_, RecvBuffer> {
        RefMut::map(self.recv_buffers.borrow_mut(), |all| {
            all.resize_with(all.len().max(handle.index() + 1), RecvBuffer::default);
            &mut all[handle.index()]
        })
    }

    /// Whether a request has unread trailers. Unlike `recv_buffer`, it never allocates.
    pub(super) fn has_trailers(&self, handle: StreamHandle) -> bool {
        self.recv_buffers.borrow().get(handle.index()).is_some_and(|it| !it.trailers.is_empty())
    }

    /// Ends a request, and drops what is left of its body. If the response is incomplete, the
    /// stream is reset with this code.
    pub(super) fn release(&self, handle: StreamHandle, code: ErrorCode) {
        self.codec().release(handle, code);
        if let Some(recv_buffer) = self.recv_buffers.borrow_mut().get_mut(handle.index()) {
            *recv_buffer = RecvBuffer::default();
        }
    }

    /// Sends the codec's output. Many responses share one system call and one TLS record.
    pub(super) fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut codec = self.codec();
        while !codec.output().is_empty() {
            self.log.sending(&self.stream, codec.output());
            match ready!(self.stream.poll_write(cx, &[IoSlice::new(codec.output())]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => {
                    codec.sent(written);
                    self.log.sent(written);
                }
            }
            self.is_unflushed.set(true);
        }
        if self.is_unflushed.get() {
            ready!(self.stream.poll_flush(cx))?;
            self.is_unflushed.set(false);
        }
        Poll::Ready(Ok(()))
    }

    /// Gives the codec a pooled output buffer. Usually all connections of a worker use the same
    /// buffer in turn.
    pub(super) fn attach_output_buffer(&self) {
        if let Some(memory) = self.codec().output_buffer() {
            *memory =
                self.shared.outputs.take().unwrap_or_else(|| Vec::with_capacity(OUTPUT_CAPACITY));
        }
    }

    /// Returns the output buffer to the pool, unless it still holds data for a slow client.
    pub(super) fn detach_output_buffer(&self) {
        if let Some(memory) = self.codec().output_buffer() {
            self.shared.outputs.put(std::mem::take(memory));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn body_buffer_shrinks_as_it_is_read() {
        let mut recv_buffer = RecvBuffer::default();
        (0..64).for_each(|_| recv_buffer.add(&[0; 16_384]));
        assert_eq!(recv_buffer.bytes.capacity(), 1 << 20);
        while recv_buffer.read(&mut [0; 30_000]) > 0 {
            assert!(recv_buffer.bytes.capacity() <= 4 * recv_buffer.bytes.len());
        }
    }
}
