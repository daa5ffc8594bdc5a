//! One worker's socket: passes datagrams to their connections, and yields new clients.
//!
//! ```text
//! datagram ──its ID names another worker──▶ that worker's queue
//!    ├──a known connection──▶ its state, and its task is woken
//!    └──a first packet──▶ `QuicIncoming` ──▶ accept, retry or refuse
//! ```
//!
//! A first packet may have a forged address, so the caller decides on it before a handshake costs
//! memory or a signature.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::ops::Range;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;
use std::{fmt, io};

use evenkeel_types::Reason;
use quinn_proto::{DatagramEvent, Endpoint, EndpointConfig, Incoming, Transmit};

use super::connection::{EndpointState, QuicConnection, reason_of};
use super::settings::{QuicSettings, ServerConfigs, StreamWindow};
use super::sockets::QuicShare;
use super::steering::{IdGenerator, Steering};
use crate::budget::{self, Work};
use crate::datagram::{BATCH_SLOTS, Batch, DatagramListener, RecvMeta};
use crate::{rt, sys};

/// Its connections only make progress while it is [polled](Self::poll_incoming).
pub struct QuicEndpoint {
    state: Rc<EndpointState>,
    share: QuicShare,
    steering: Steering,
    configs: Option<ServerConfigs>,
    received: Option<Batch>,
    /// The slots of `received` that wait for the next turn.
    unhandled: Range<usize>,
    incoming: VecDeque<Incoming>,
    /// For packets that belong to no connection.
    response: Vec<u8>,
}

impl fmt::Debug for QuicEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QuicEndpoint").field("share", &self.share).finish_non_exhaustive()
    }
}

/// A client's first packet, which must be passed to `accept`, `retry` or `refuse`.
#[derive(Debug)]
pub struct QuicIncoming(Incoming);

impl QuicIncoming {
    /// Its source address, which may be forged.
    pub fn address(&self) -> SocketAddr {
        self.0.remote_address()
    }

    /// Whether the client has responded to a Retry, which proves its address.
    pub fn is_validated(&self) -> bool {
        self.0.remote_address_validated()
    }
}

impl QuicEndpoint {
    /// Serves the share's socket in the bank that it has [claimed](QuicShare::try_claim). Clients are
    /// ignored until it is [configured](Self::configure).
    pub fn open(share: QuicShare) -> io::Result<Self> {
        crate::random_bytes::<1>().ok_or(io::ErrorKind::Unsupported)?;
        let steering = share.group.claim()?.ok_or(io::ErrorKind::AddrInUse)?;
        let index = steering.bank.start + share.worker;
        let socket = share.group.socket(index)?;

        // A probe that the kernel fragments would always succeed (RFC 9000 §14).
        let may_probe_mtu =
            sys::udp::forbid_fragments(socket.as_fd(), socket.local_addr()?.is_ipv6()).is_ok();

        let mut config = EndpointConfig::default();
        let own = steering.clone();
        config
            .cid_generator(move || Box::new(IdGenerator { steering: own.clone(), socket: index }));
        // The drafts of QUIC are obsolete.
        config.supported_versions(vec![1]);

        let endpoint = RefCell::new(Endpoint::new(Arc::new(config), None, may_probe_mtu, None));
        let state = Rc::new(EndpointState::new(DatagramListener::serve(socket)?, endpoint));
        Ok(Self {
            state,
            share,
            steering,
            configs: None,
            received: None,
            unhandled: 0..0,
            incoming: VecDeque::new(),
            response: Vec::new(),
        })
    }

    /// Applies to the clients that are accepted from now on.
    pub fn configure(&mut self, settings: QuicSettings<'_>) {
        self.configs = settings.build(self.configs.as_ref());

        let config = self.configs.as_ref().map(|configs| configs.with(StreamWindow::Small));
        self.state.endpoint.borrow_mut().set_server_config(config);
    }

    /// The number of its connections whose handshake is not complete.
    pub fn handshakes(&self) -> u32 {
        self.state.handshakes.get()
    }

    /// Ready while it has no connection.
    pub fn poll_unused(&self, cx: &Context<'_>) -> Poll<()> {
        rt::store_waker(&mut self.state.waker.borrow_mut(), cx);
        if self.state.connections.borrow().is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Handles the datagrams that have arrived, and returns the next new client.
    pub fn poll_incoming(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<QuicIncoming>> {
        let now = Instant::now();
        while let Poll::Ready(Some((meta, datagram))) = self.share.misdirected.poll_recv(cx) {
            self.handle(now, meta, &datagram);
            spend_on_receiving(datagram.len());

            // The other half is for the socket.
            if budget::is_half_used() {
                cx.waker().wake_by_ref();
                break;
            }
        }

        let mut batch = self.received.take().unwrap_or_default();
        let received = self.receive(cx, &mut batch, now);
        self.received = Some(batch);
        received?;
        self.incoming
            .pop_front()
            .map_or(Poll::Pending, |incoming| Poll::Ready(Ok(QuicIncoming(incoming))))
    }

    fn receive(&mut self, cx: &mut Context<'_>, batch: &mut Batch, now: Instant) -> io::Result<()> {
        loop {
            if self.unhandled.is_empty() {
                let Poll::Ready(count) = self.state.socket.poll_receive(cx, batch)? else {
                    return Ok(());
                };
                self.unhandled = 0..count;
            }

            // With GRO, a batch has up to 4 MiB, which takes many turns to decrypt.
            while let Some(slot) = self.unhandled.next() {
                self.dispatch_slot(now, batch.meta(slot), batch.bytes(slot));
                if budget::poll_proceed(cx).is_pending() {
                    return Ok(());
                }
            }

            // More may be waiting, but connections get their turn first.
            if self.unhandled.end == BATCH_SLOTS {
                rt::wake_next_turn(cx.waker());
                return Ok(());
            }
        }
    }

    /// With GRO, one slot holds several datagrams of the same length.
    fn dispatch_slot(&mut self, now: Instant, meta: RecvMeta, bytes: &[u8]) {
        if meta.is_broadcast {
            return;
        }

        let length = if meta.segment == 0 { meta.len.max(1) } else { meta.segment.into() };
        for datagram in bytes.chunks(length) {
            self.dispatch(now, meta, datagram);
        }
        spend_on_receiving(bytes.len());
    }

    /// GRO delivers several datagrams to the socket of the first, whatever their connection IDs.
    fn dispatch(&mut self, now: Instant, meta: RecvMeta, datagram: &[u8]) {
        let Some(socket) = self.steering.socket_for(datagram) else { return };
        // A socket outside our bank belongs to the other process of an upgrade.
        let Some(worker) = socket.checked_sub(self.steering.bank.start) else { return };

        if worker == self.share.worker {
            self.handle(now, meta, datagram);
        } else if let Some(queue) = self.share.group.queues.get(worker as usize) {
            // If the queue is full, the datagram counts as lost.
            let _ = queue.try_send((meta, datagram.into()));
        }
    }

    fn handle(&mut self, now: Instant, meta: RecvMeta, datagram: &[u8]) {
        let local = Some(meta.to).filter(|ip| !ip.is_unspecified());
        self.response.clear();
        let event = self.state.endpoint.borrow_mut().handle(
            now,
            meta.from,
            local,
            None,
            datagram.into(),
            &mut self.response,
        );

        match event {
            Some(DatagramEvent::ConnectionEvent(handle, event)) => {
                self.state.deliver(handle, event);
            }
            Some(DatagramEvent::NewConnection(incoming)) => self.incoming.push_back(incoming),
            Some(DatagramEvent::Response(transmit)) => self.respond(&transmit),
            None => {}
        }
    }

    /// Begins the handshake, with the small window.
    ///
    /// # Errors
    /// Why the client's first packet is not acceptable.
    pub fn accept(&mut self, incoming: QuicIncoming) -> Result<QuicConnection, Reason> {
        self.accept_with(incoming, StreamWindow::Small)
    }

    /// Begins the handshake, with this window.
    ///
    /// # Errors
    /// Why the client's first packet is not acceptable.
    pub fn accept_with(
        &mut self,
        incoming: QuicIncoming,
        window: StreamWindow,
    ) -> Result<QuicConnection, Reason> {
        self.response.clear();
        let accepted = self.state.endpoint.borrow_mut().accept(
            incoming.0,
            Instant::now(),
            &mut self.response,
            self.configs.as_ref().map(|configs| configs.with(window)),
        );
        match accepted {
            Ok((handle, quic)) => Ok(QuicConnection::new(&self.state, handle, quic, window)),
            Err(error) => {
                error.response.iter().for_each(|transmit| self.respond(transmit));
                Err(reason_of(&error.cause))
            }
        }
    }

    /// Makes the client prove its address, without keeping any state.
    pub fn retry(&mut self, incoming: QuicIncoming) {
        self.response.clear();
        let result = self.state.endpoint.borrow_mut().retry(incoming.0, &mut self.response);
        match result {
            Ok(transmit) => self.respond(&transmit),
            Err(error) => self.refuse(QuicIncoming(error.into_incoming())),
        }
    }

    /// Responds with `CONNECTION_REFUSED`, after which browsers use TCP.
    pub fn refuse(&mut self, incoming: QuicIncoming) {
        self.response.clear();
        let transmit = self.state.endpoint.borrow_mut().refuse(incoming.0, &mut self.response);
        self.respond(&transmit);
    }

    fn respond(&self, transmit: &Transmit) {
        self.state.send(transmit, &self.response);
    }
}

impl Drop for QuicEndpoint {
    fn drop(&mut self) {
        while let Some(incoming) = self.incoming.pop_front() {
            self.refuse(QuicIncoming(incoming));
        }
    }
}

/// Packets are decrypted in the endpoint's task, not in the task of their connection.
fn spend_on_receiving(bytes: usize) {
    budget::spend(Work::Io(bytes));
    budget::spend(Work::Encryption(bytes));
}
