//! One connection. Its task calls `begin_turn`, handles events, uses streams, and calls `end_turn`.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::future::poll_fn;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use evenkeel_types::Reason;
use quinn_proto::crypto::rustls::HandshakeData;
use quinn_proto::{
    Connection, ConnectionError, ConnectionEvent, ConnectionHandle, Dir, Endpoint, EndpointEvent,
    Event, ReadError, StreamEvent, StreamId, Transmit, VarInt, WriteError,
};
use rustls::pki_types::CertificateDer;

use super::credit::{self, ReceiveWindow};
use super::settings::StreamWindow;
use super::unacked::UnackedBytes;
use crate::budget::{self, Work};
use crate::datagram::{self, Batch, DatagramListener};
use crate::rt::{self, Deadline};
use crate::{NegotiatedTls, sys};

/// How many datagrams one system call sends; together they must stay below 64 KiB.
const MAX_SEGMENTS: usize = if sys::udp::SENT_SEGMENT.is_some() { 40 } else { 1 };
/// The error code if a connection is dropped while it is open: `H3_INTERNAL_ERROR`.
const ABORT_CODE: u32 = 0x102;

/// What an endpoint shares with its connections.
pub(super) struct EndpointState {
    pub(super) socket: DatagramListener,
    pub(super) endpoint: RefCell<Endpoint>,
    pub(super) connections: RefCell<HashMap<ConnectionHandle, Rc<ConnectionState>>>,
    pub(super) handshakes: Cell<u32>,
    /// Woken when the last connection ends.
    pub(super) waker: RefCell<Option<Waker>>,
    packets: RefCell<Vec<u8>>,
    batch: RefCell<Option<Batch>>,
}

pub(super) struct ConnectionState {
    quic: RefCell<Connection>,
    waker: RefCell<Option<Waker>>,
}

impl EndpointState {
    pub(super) fn new(socket: DatagramListener, endpoint: RefCell<Endpoint>) -> Self {
        let (connections, handshakes, waker, packets, batch) = Default::default();
        Self { socket, endpoint, connections, handshakes, waker, packets, batch }
    }

    pub(super) fn deliver(&self, handle: ConnectionHandle, event: ConnectionEvent) {
        if let Some(connection) = self.connections.borrow().get(&handle) {
            connection.quic.borrow_mut().handle_event(event);
            connection.waker.borrow().iter().for_each(Waker::wake_by_ref);
        }
    }

    /// A datagram that cannot be sent counts as lost, and QUIC repeats its content.
    pub(super) fn send(&self, transmit: &Transmit, bytes: &[u8]) {
        let mut batch = self.batch.borrow_mut();
        let batch = batch.get_or_insert_default();
        let from = transmit.src_ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        batch.put(0, transmit.destination, from, &bytes[..transmit.size]);
        batch.set_segment_size(
            0,
            transmit.segment_size.filter(|size| *size < transmit.size).unwrap_or(0) as u16,
        );
        self.socket.send(
            batch,
            &[datagram::Transmit { slot: 0, to: transmit.destination, from }],
            |_, _| {},
        );
    }
}

/// What has happened on a connection. New streams are not announced; [accept](QuicConnection::accept)
/// them in every turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuicEvent {
    /// The stream with this ID can be read, or the client has stopped it.
    Stream(u64),
    /// Flow control no longer blocks the stream with this ID.
    Writable(u64),
    /// The connection is over.
    Closed(Reason),
}

/// How the client has ended its side of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamEnd {
    /// After all data.
    Finished,
    /// With `RESET_STREAM`.
    Reset,
}

/// A client's connection. Dropping it closes it at once.
pub struct QuicConnection {
    endpoint: Rc<EndpointState>,
    state: Rc<ConnectionState>,
    /// `None` once the endpoint may use it for another connection.
    handle: Cell<Option<ConnectionHandle>>,
    timer: RefCell<Deadline>,
    is_handshaking: Cell<bool>,
    client: SocketAddr,
    receive_window: ReceiveWindow,
    stream_window: StreamWindow,
}

impl std::fmt::Debug for QuicConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "QuicConnection({})", self.client)
    }
}

fn stream_id(id: u64) -> StreamId {
    VarInt::from_u64(id).unwrap_or(VarInt::MAX).into()
}

fn number(id: StreamId) -> u64 {
    VarInt::from(id).into_inner()
}

impl QuicConnection {
    pub(super) fn new(
        endpoint: &Rc<EndpointState>,
        handle: ConnectionHandle,
        quic: Connection,
        stream_window: StreamWindow,
    ) -> Self {
        let client = quic.remote_address();
        let state =
            Rc::new(ConnectionState { quic: RefCell::new(quic), waker: RefCell::default() });
        endpoint.connections.borrow_mut().insert(handle, Rc::clone(&state));
        endpoint.handshakes.set(endpoint.handshakes.get() + 1);
        let timer = RefCell::new(Deadline::after(Duration::from_secs(1)));
        Self {
            endpoint: Rc::clone(endpoint),
            state,
            handle: Cell::new(Some(handle)),
            timer,
            is_handshaking: Cell::new(true),
            client,
            receive_window: ReceiveWindow::new(),
            stream_window,
        }
    }

    /// What the client may send on one stream before it is read.
    pub fn stream_window(&self) -> StreamWindow {
        self.stream_window
    }

    /// The address of its handshake. A later one is reported before it is validated, so rules must
    /// not use that.
    pub fn client(&self) -> SocketAddr {
        self.client
    }

    /// The address that the client has connected to.
    pub fn local_addr(&self) -> SocketAddr {
        let bound = self.endpoint.socket.local_addr();
        SocketAddr::new(self.state.quic.borrow().local_ip().unwrap_or(bound.ip()), bound.port())
    }

    /// Completes the handshake, which proves the client's address. There is no timeout. The library
    /// does not tell the cipher suite, or whether a session was resumed.
    ///
    /// # Errors
    /// Why it has failed.
    pub async fn handshake(&self) -> Result<NegotiatedTls, Reason> {
        poll_fn(|cx| {
            self.begin_turn(cx);
            let event =
                std::iter::from_fn(|| self.state.quic.borrow_mut().poll()).find_map(|event| {
                    match event {
                        Event::Connected => Some(Ok(())),
                        Event::ConnectionLost { reason } => Some(Err(reason_of(&reason))),
                        _ => None,
                    }
                });
            // After a success, the first response can share a datagram with the acknowledgement.
            if event != Some(Ok(())) {
                self.end_turn(cx);
            }
            event.map_or(Poll::Pending, Poll::Ready)
        })
        .await?;
        self.end_handshake();
        let quic = self.state.quic.borrow();
        let session = quic.crypto_session();
        let data = session
            .handshake_data()
            .and_then(|data| data.downcast::<HandshakeData>().ok())
            .ok_or(Reason::TlsFailed)?;
        let chain = session
            .peer_identity()
            .and_then(|chain| chain.downcast::<Vec<CertificateDer<'static>>>().ok());
        Ok(NegotiatedTls {
            version: "1.3",
            cipher: 0,
            server_name: data.server_name.map(|name| name.to_ascii_lowercase()),
            protocol: data.protocol.and_then(|name| String::from_utf8(name).ok()),
            is_resumed: false,
            certificate: chain.and_then(|chain| Some(chain.first()?.to_vec())),
        })
    }

    fn end_handshake(&self) {
        if self.is_handshaking.replace(false) {
            self.endpoint.handshakes.set(self.endpoint.handshakes.get() - 1);
        }
    }

    /// Handles expired timers.
    pub fn begin_turn(&self, cx: &Context<'_>) {
        rt::store_waker(&mut self.state.waker.borrow_mut(), cx);
        let mut quic = self.state.quic.borrow_mut();
        let now = Instant::now();
        if quic.poll_timeout().is_some_and(|due| due <= now) {
            quic.handle_timeout(now);
        }
    }

    /// Sends what is due, and has the task woken when there is more to do.
    pub fn end_turn(&self, cx: &mut Context<'_>) {
        let is_done = self.transmit();
        let mut timer = self.timer.borrow_mut();
        let due = self.state.quic.borrow_mut().poll_timeout();
        let is_due = due.is_some_and(|due| {
            timer.set_from(due.into(), Duration::ZERO);
            timer.poll_expired(cx).is_ready()
        });
        if is_due || !is_done {
            rt::wake_next_turn(cx.waker());
        }
    }

    /// Returns whether nothing is left to send.
    fn transmit(&self) -> bool {
        let mut quic = self.state.quic.borrow_mut();
        while let Some((handle, event)) = self.handle.get().zip(quic.poll_endpoint_events()) {
            if event.is_drained() {
                self.release();
            } else if let Some(response) =
                self.endpoint.endpoint.borrow_mut().handle_event(handle, event)
            {
                quic.handle_event(response);
            }
        }

        credit::grant_streams(&mut quic);
        self.receive_window.grant(&mut quic);

        let mut packets = self.endpoint.packets.borrow_mut();
        let now = Instant::now();
        loop {
            packets.clear();
            let Some(transmit) = quic.poll_transmit(now, MAX_SEGMENTS, &mut packets) else {
                return true;
            };
            self.endpoint.send(&transmit, &packets);

            budget::spend(Work::Encryption(transmit.size));
            budget::spend(Work::Io(transmit.size));
            if budget::is_used_up() {
                return false;
            }
        }
    }

    /// Makes the endpoint forget it.
    fn release(&self) {
        let Some(handle) = self.handle.take() else { return };
        self.endpoint.endpoint.borrow_mut().handle_event(handle, EndpointEvent::drained());
        let mut connections = self.endpoint.connections.borrow_mut();
        connections.remove(&handle);
        if connections.is_empty() {
            self.endpoint.waker.borrow().iter().for_each(Waker::wake_by_ref);
        }
    }

    /// The next event.
    pub fn next_event(&self) -> Option<QuicEvent> {
        let mut quic = self.state.quic.borrow_mut();
        loop {
            return Some(match quic.poll()? {
                Event::ConnectionLost { reason } => QuicEvent::Closed(reason_of(&reason)),
                Event::Stream(StreamEvent::Readable { id }) => QuicEvent::Stream(number(id)),
                Event::Stream(StreamEvent::Writable { id }) => QuicEvent::Writable(number(id)),
                Event::Stream(StreamEvent::Stopped { id, error_code }) => {
                    // Otherwise everything that was written would still be sent (RFC 9000 §3.5).
                    let _ = quic.send_stream(id).reset(error_code);
                    QuicEvent::Stream(number(id))
                }
                _ => continue,
            });
        }
    }

    /// The ID of the next stream that the client has opened, unidirectional ones first.
    pub fn accept(&self) -> Option<u64> {
        let mut quic = self.state.quic.borrow_mut();
        [Dir::Uni, Dir::Bi]
            .into_iter()
            .find_map(|direction| quic.streams().accept(direction))
            .map(number)
    }

    /// Opens a unidirectional stream that is sent before all others, if the client allows one.
    pub fn open_control_stream(&self) -> Option<u64> {
        let mut quic = self.state.quic.borrow_mut();
        let id = quic.streams().open(Dir::Uni)?;
        let _ = quic.send_stream(id).set_priority(1);
        Some(number(id))
    }

    /// Moves received data to `space`. Returns how much, and whether the stream has ended after it.
    /// An end is only reported once; later calls report a reset.
    pub fn read(&self, id: u64, space: &mut [u8]) -> (usize, Option<StreamEnd>) {
        let mut quic = self.state.quic.borrow_mut();
        let mut stream = quic.recv_stream(stream_id(id));
        let Ok(mut chunks) = stream.read(true) else { return (0, Some(StreamEnd::Reset)) };
        let (mut filled, mut end) = (0, None);
        while filled < space.len() && end.is_none() {
            match chunks.next(space.len() - filled) {
                Ok(Some(chunk)) => {
                    space[filled..][..chunk.bytes.len()].copy_from_slice(&chunk.bytes);
                    filled += chunk.bytes.len();
                }
                Ok(None) => end = Some(StreamEnd::Finished),
                Err(ReadError::Reset(_)) => end = Some(StreamEnd::Reset),
                Err(ReadError::Blocked) => break,
            }
        }
        // Every turn ends with sending, so new credit needs no wake-up.
        let _ = chunks.finalize();

        self.receive_window.record_read(filled);
        if end == Some(StreamEnd::Reset) {
            self.receive_window.record_dropped();
        }
        (filled, end)
    }

    /// Returns how much flow control has allowed; `None` if the client has stopped the stream.
    pub fn write(&self, id: u64, data: &[u8]) -> Option<usize> {
        match self.state.quic.borrow_mut().send_stream(stream_id(id)).write(data) {
            Ok(written) => Some(written),
            Err(WriteError::Blocked) => Some(0),
            Err(WriteError::Stopped(_) | WriteError::ClosedStream) => None,
        }
    }

    /// Like [`Self::write`], but adds `data` to `unacked` until it is acknowledged. Returns the rest
    /// that flow control has not allowed.
    pub fn write_counted(&self, id: u64, data: Vec<u8>, unacked: &UnackedBytes) -> Option<Vec<u8>> {
        let mut chunks = [unacked.count(data)];

        match self.state.quic.borrow_mut().send_stream(stream_id(id)).write_chunks(&mut chunks) {
            // The rest is copied, so that it does not count while the client leaves its stream unread.
            Ok(_) | Err(WriteError::Blocked) => Some(chunks[0].to_vec()),
            Err(WriteError::Stopped(_) | WriteError::ClosedStream) => None,
        }
    }

    /// Streams with a higher priority are sent first; the default is 0. If the stream has unsent
    /// data, the change applies after its next packet.
    pub fn set_priority(&self, id: u64, priority: i32) {
        let _ = self.state.quic.borrow_mut().send_stream(stream_id(id)).set_priority(priority);
    }

    /// Keeps up to this much data until it is acknowledged.
    pub fn set_send_window(&self, bytes: u32) {
        self.state.quic.borrow_mut().set_send_window(bytes.into());
    }

    /// How many bytes may be in flight.
    pub fn congestion_window(&self) -> usize {
        let window = self.state.quic.borrow().congestion_state().window();
        usize::try_from(window).unwrap_or(usize::MAX)
    }

    /// Whether the client wants no more data on this stream.
    pub fn is_stopped(&self, id: u64) -> bool {
        let mut quic = self.state.quic.borrow_mut();
        quic.is_closed() || !matches!(quic.send_stream(stream_id(id)).stopped(), Ok(None))
    }

    /// Ends our side of a stream after its data. Returns `false` if it needs a reset instead.
    pub fn finish(&self, id: u64) -> bool {
        self.state.quic.borrow_mut().send_stream(stream_id(id)).finish().is_ok()
    }

    /// Abandons our side of a stream.
    pub fn reset(&self, id: u64, code: u32) {
        let _ = self.state.quic.borrow_mut().send_stream(stream_id(id)).reset(code.into());
    }

    /// Drops what the client has sent on a stream, and tells it to send no more.
    pub fn stop(&self, id: u64, code: u32) {
        let _ = self.state.quic.borrow_mut().recv_stream(stream_id(id)).stop(code.into());
        self.receive_window.record_dropped();
    }

    /// The number of streams that are open, or whose data is not yet acknowledged.
    pub fn sending_streams(&self) -> usize {
        self.state.quic.borrow_mut().streams().send_streams()
    }

    /// Lets the client send this much on all streams together.
    pub fn set_receive_window(&self, bytes: u32) {
        self.receive_window.resize(&mut self.state.quic.borrow_mut(), bytes);
    }

    /// How many bytes have been read from all streams.
    pub fn bytes_read(&self) -> u64 {
        self.receive_window.bytes_read()
    }

    /// Keeps both sides from regarding the connection as idle.
    pub fn ping(&self) {
        self.state.quic.borrow_mut().ping();
    }

    /// The estimated round-trip time.
    pub fn rtt(&self) -> Duration {
        self.state.quic.borrow().rtt()
    }

    /// The round-trip time without queues.
    pub fn min_rtt(&self) -> Duration {
        self.state.quic.borrow().stats().path.min_rtt
    }

    /// The bytes of all datagrams that were received and sent.
    pub fn traffic(&self) -> (u64, u64) {
        let stats = self.state.quic.borrow().stats();
        (stats.udp_rx.bytes, stats.udp_tx.bytes)
    }

    /// Closes it with an application's error code, unless it is closed already.
    pub fn close(&self, code: u32) {
        self.state.quic.borrow_mut().close(Instant::now(), code.into(), bytes::Bytes::new());
    }

    /// After a close, repeats it for three round trips, in case it was lost (RFC 9000 §10.2).
    pub async fn linger(&self) {
        poll_fn(|cx| {
            self.begin_turn(cx);
            self.end_turn(cx);
            if self.handle.get().is_none() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl Drop for QuicConnection {
    fn drop(&mut self) {
        if self.handle.get().is_some() && !std::thread::panicking() {
            self.close(ABORT_CODE);
            self.transmit();
        }
        self.end_handshake();
        self.release();
    }
}

pub(super) fn reason_of(error: &ConnectionError) -> Reason {
    /// Codes from here on are TLS alerts (RFC 9001 §4.8).
    const ALERTS: u64 = 0x100;
    const CERTIFICATE_REQUIRED: u64 = 116;
    let is_about_certificate = |alert: u64| matches!(alert, 42..=46 | 48);
    match error {
        ConnectionError::ApplicationClosed(_) => Reason::Finished,
        ConnectionError::ConnectionClosed(close) => {
            match u64::from(close.error_code).checked_sub(ALERTS) {
                Some(alert) if is_about_certificate(alert) => Reason::CertificateRejected,
                Some(_) => Reason::TlsFailed,
                None => Reason::ClientClosed,
            }
        }
        ConnectionError::TransportError(error) => match u64::from(error.code).checked_sub(ALERTS) {
            Some(CERTIFICATE_REQUIRED) => Reason::ClientCertificateMissing,
            Some(alert) if is_about_certificate(alert) => Reason::ClientCertificateRefused,
            Some(_) => Reason::TlsFailed,
            None => Reason::BadFrame,
        },
        ConnectionError::TimedOut => Reason::IdleTimeout,
        ConnectionError::Reset => Reason::ClientReset,
        ConnectionError::VersionMismatch => Reason::TlsFailed,
        ConnectionError::LocallyClosed | ConnectionError::CidsExhausted => Reason::Internal,
    }
}
