//! A byte stream inside an upgraded connection, such as a WebSocket.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::io::{self, ErrorKind, IoSlice, Read as _};
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use evenkeel_net::{Buffer, Stream, VirtualStream};
use evenkeel_types::Reason;

use crate::framing::Framing;

/// The stream of payload bytes that `transport` carries in this framing. `received` holds the bytes
/// that followed the handshake.
pub fn upgraded_stream(transport: Stream, framing: Framing, received: Buffer) -> Stream {
    let state = RefCell::new(FramingState {
        framing,
        received,
        payload: VecDeque::new(),
        outgoing: Vec::new(),
        has_ended: false,
        has_sent_half_close: false,
        broken: None,
    });
    Stream::from_virtual(Box::new(UpgradedStream { transport: Rc::new(transport), state }))
}

struct UpgradedStream {
    transport: Rc<Stream>,
    state: RefCell<FramingState>,
}

struct FramingState {
    framing: Framing,
    received: Buffer,
    /// Holds the payload of at most one read.
    payload: VecDeque<u8>,
    /// Holds the frames of at most one write.
    outgoing: Vec<u8>,
    /// The connection has ended, or the peer has closed the WebSocket.
    has_ended: bool,
    has_sent_half_close: bool,
    broken: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

impl FramingState {
    /// Reads once, and decodes what has arrived.
    fn poll_receive(&mut self, cx: &mut Context<'_>, transport: &Stream) -> Poll<io::Result<()>> {
        let Self { framing, received, payload, outgoing, has_ended, .. } = self;
        *has_ended = received.is_empty() && ready!(transport.poll_read(cx, received))? == 0;
        let is_finished = framing.is_peer_finished();
        let decoded = framing.decode(received.filled_mut(), |piece| {
            if !is_finished {
                payload.extend(piece);
            }
            Ok(())
        });
        received.consume(usize::MAX);
        if outgoing.is_empty() {
            // Send a pong, if one is queued. If that fails, the next write reports it.
            framing.encode(outgoing, |_| {});
            let _ = transport.poll_send(cx, outgoing);
        }
        match decoded {
            Ok(()) => {}
            Err(Reason::ClientClosed) => *has_ended = true,
            Err(_) => return Poll::Ready(Err(ErrorKind::ConnectionAborted.into())),
        }
        Poll::Ready(Ok(()))
    }
}

impl VirtualStream for UpgradedStream {
    fn poll_read(&self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        let state = &mut *self.state.borrow_mut();
        while state.payload.is_empty() && !state.framing.is_peer_finished() {
            match (state.has_ended, state.framing.has_half_close()) {
                // A proxy in between turns a reset into a clean close, but the data is incomplete.
                (true, true) => return Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
                (true, false) => break,
                (false, _) => {}
            }
            // An idle connection holds no memory.
            state.payload = VecDeque::new();
            ready!(state.poll_receive(cx, &self.transport))?;
        }
        Poll::Ready(state.payload.read(space))
    }

    fn poll_write(&self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let FramingState { framing, outgoing, .. } = &mut *self.state.borrow_mut();
        ready!(self.transport.poll_send(cx, outgoing))?;
        framing
            .encode(outgoing, |out| slices.iter().for_each(|slice| out.extend_from_slice(slice)));
        Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
    }

    fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outgoing = &mut self.state.borrow_mut().outgoing;
        self.transport.poll_send(cx, outgoing).map_ok(|()| *outgoing = Vec::new())
    }

    /// Half-closes with a message if the peer understands that, or else the underlying connection.
    fn poll_finish(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let FramingState { framing, outgoing, has_sent_half_close, .. } =
            &mut *self.state.borrow_mut();
        if !framing.has_half_close() {
            return self.transport.poll_finish(cx);
        }
        if !std::mem::replace(has_sent_half_close, true) {
            framing.encode_half_close(outgoing);
        }
        self.transport.poll_send(cx, outgoing)
    }

    fn poll_broken(&self, cx: &mut Context<'_>) -> Poll<()> {
        let state = &mut *self.state.borrow_mut();
        // A peer that has half-closed with a message keeps the connection until it has ours.
        while state.framing.is_peer_finished() && !state.has_sent_half_close {
            if state.has_ended || ready!(state.poll_receive(cx, &self.transport)).is_err() {
                return Poll::Ready(());
            }
        }
        let broken = &mut state.broken;
        let transport = Rc::clone(&self.transport);
        ready!(
            broken
                .get_or_insert_with(|| Box::pin(async move { transport.broken().await }))
                .as_mut()
                .poll(cx)
        );
        *broken = None;
        Poll::Ready(())
    }

    fn is_stale(&self) -> bool {
        true
    }

    fn reset_on_drop(&self, resets: bool) {
        self.transport.reset_on_drop(resets);
    }

    fn delivered(&self) -> Option<u64> {
        None
    }

    fn local_addr(&self) -> Option<SocketAddr> {
        self.transport.local_addr()
    }
}

impl fmt::Debug for UpgradedStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("UpgradedStream").field(&self.transport).finish()
    }
}
