//! The HTTP proxy's interface to a worker.

use std::cell::{Cell, LazyCell};
use std::future::Future;
use std::rc::{Rc, Weak};

use evenkeel_net::quic::{QuicConnection, StreamWindow};
use evenkeel_net::{
    Buffer, BufferPool, Dial, DrainSignal, ResumedRelay, Stream, rt, take_wanted_descriptor,
};
use evenkeel_state::{AdmittedConnection, ClientInfo};
use evenkeel_types::Reason;

use crate::downstream::connection::{self, Connection};
use crate::downstream::h3::connection::H3Connection;
use crate::downstream::plain_http;
use crate::downstream::request_slot::{ClientConnection, SlotPool, new_pool};
use crate::downstream::task::ConnectionTask;
use crate::tunnel_acceptor::TunnelAcceptor;
use crate::upgraded_relay;
use crate::worker_context::{FIRST_CHECK_DELAY, WorkerContext};

/// The HTTP proxy of one worker.
#[derive(Debug)]
pub struct HttpProxy {
    shared: Rc<WorkerContext>,
    slots: SlotPool,
}

impl HttpProxy {
    /// A proxy that connects to targets with `dial`.
    pub fn new(buffers: BufferPool, dial: impl Dial + 'static) -> Self {
        let shared = WorkerContext::new(buffers, Rc::new(dial));
        Self {
            shared: Rc::new_cyclic(|this| WorkerContext { this: this.clone(), ..shared }),
            slots: new_pool(),
        }
    }

    /// Sets the receiver of connections that ask for a tunnel. Only the first call has an effect.
    pub fn set_tunnel_acceptor(&self, acceptor: Weak<dyn TunnelAcceptor>) {
        self.shared.tunnel_acceptor.get_or_init(|| acceptor);
    }

    /// Serves one client from its first request to its last.
    pub fn serve(
        &self,
        admitted: AdmittedConnection,
        client: Stream,
        drain: DrainSignal,
    ) -> impl Future<Output = ()> + use<> {
        let connection = Connection::new(Rc::clone(&self.shared), admitted, client, drain);
        ConnectionTask::of(ClientConnection { connection, slots: self.slots.clone() })
    }

    /// The window for the streams of the next HTTP/3 client.
    pub fn http3_stream_window(&self) -> StreamWindow {
        self.shared.window_budget.http3_stream_window()
    }

    /// Serves a client over HTTP/3, until it closes or one of the drains ends it.
    pub fn serve_http3(
        &self,
        admitted: AdmittedConnection,
        client: QuicConnection,
        drains: [DrainSignal; 2],
    ) -> impl Future<Output = ()> + use<> {
        H3Connection::new(
            Rc::clone(&self.shared),
            self.slots.clone(),
            admitted,
            client,
            drains,
            ConnectionTask::of_stream,
        )
        .serve()
    }

    /// Serves an idle connection that was inherited from the old process.
    pub fn resume(
        &self,
        admitted: AdmittedConnection,
        client: Stream,
        drain: DrainSignal,
    ) -> impl Future<Output = ()> + use<> {
        let connection =
            Connection::new(Rc::clone(&self.shared), admitted, client, drain).resumed();
        ConnectionTask::of(ClientConnection { connection, slots: self.slots.clone() })
    }

    /// Continues a connection that has switched protocols in the old process of an upgrade.
    pub fn resume_relay(
        &self,
        admitted: AdmittedConnection,
        resumed: ResumedRelay,
        drain: DrainSignal,
    ) -> impl Future<Output = ()> + use<> {
        upgraded_relay::resume(Rc::clone(&self.shared), admitted, resumed, drain)
    }

    /// Waits until no client, of any worker, reads a body that this worker fetches for the cache.
    pub async fn cache_fetches_unread(&self) {
        self.shared.cache_fetches.unread().await;
    }

    /// Sends every WebSocket a close frame, and waits until they have ended, which takes at most
    /// [`Relay::CLOSE_TIMEOUT`](evenkeel_net::Relay::CLOSE_TIMEOUT).
    pub async fn close_websockets(&self) {
        upgraded_relay::close_websockets(&self.shared).await;
    }

    /// Sends an error response to a client that was not admitted.
    pub fn reject(
        &self,
        client_info: ClientInfo,
        client: Stream,
        reason: Reason,
    ) -> impl Future<Output = ()> + use<> {
        connection::reject(Rc::clone(&self.shared), client_info, client, reason)
    }

    /// Like [`Self::reject`] for a denied address, but a request for a pending challenge gets its response.
    pub fn serve_only_challenge(
        &self,
        client_info: ClientInfo,
        client: Stream,
    ) -> impl Future<Output = ()> + use<> {
        plain_http::serve_only_challenge(Rc::clone(&self.shared), client_info, client)
    }

    /// Responds to a client that has begun with plain HTTP on a port for TLS. `received` are its first
    /// bytes. Returns the reason for the end of the connection.
    pub fn redirect_to_tls(
        &self,
        client_info: ClientInfo,
        client: Stream,
        received: Buffer,
    ) -> impl Future<Output = Reason> + use<> {
        plain_http::redirect_to_tls(Rc::clone(&self.shared), client_info, client, received)
    }

    /// Closes the idle connections that have expired, that their target has closed, or that
    /// `may_keep` rejects (see [`Worker::may_keep_idle`](evenkeel_state::Worker::may_keep_idle)), and
    /// frees memory that has not been needed lately; called a few times a second.
    pub fn tick(&self, may_keep: &dyn Fn(evenkeel_types::TargetId, bool) -> bool) {
        let now = rt::Instant::now();
        self.shared.next_check.set(now + FIRST_CHECK_DELAY);
        self.shared.idle.reap(now, may_keep);
        self.shared.per_client.reap(now, may_keep);
        self.shared.h2_pool.tick(now, may_keep);
        self.shared.reachability.tick(now);
        self.shared.deadlines.tick();
        self.shared.outputs.tick();
        self.shared.state.tick();
        self.slots.tick();
    }

    /// Closes the idle connections beyond `max_idle`, and one for each request that lacks a descriptor.
    pub fn release_descriptors(&self, max_idle: u64) {
        let now = rt::Instant::now();
        let seen = Cell::new(0);
        let is_within_share = || seen.replace(seen.get() + 1) < max_idle;

        let may_keep = |_, _| is_within_share() && !take_wanted_descriptor();
        self.shared.per_client.reap(now, &may_keep);
        self.shared.idle.reap(now, &may_keep);

        // The HTTP/2 pool also asks about busy targets, so giving up only one might free nothing.
        let is_wanted = LazyCell::new(take_wanted_descriptor);
        self.shared.h2_pool.tick(now, &|_, _| is_within_share() && !*is_wanted);
    }

    /// Frees all unused memory.
    pub fn release(&self) {
        self.shared.deadlines.clear();
        self.shared.outputs.clear();
        self.shared.state.release();
        self.slots.clear();
    }
}
