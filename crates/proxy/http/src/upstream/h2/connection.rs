//! An HTTP/2 connection to a target, which carries many requests at once.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use evenkeel_http2::{ClientSettings, ErrorCode, FieldList};
use evenkeel_net::rt::{self, Instant};
use evenkeel_net::{BufferPool, DialError, Probing, Stream};
use evenkeel_state::{Lease, Target};
use evenkeel_types::line::MIN_DISTANT_ROUND_TRIP;
use evenkeel_types::{Reason, TargetAddr};

use super::liveness::{Liveness, LivenessAction, ResetBudget};
use super::needs::StreamNeeds;
use super::transport::H2Transport;
use super::window::ResponseWindow;
use crate::window_budget::WindowBudget;

/// The initial flow-control windows of one response. A slow client fills only its own.
pub(super) const LARGE_WINDOW: u32 = 256 * 1024;
pub(super) const SMALL_WINDOW: u32 = 64 * 1024;
/// More than any pool allows. The pool's own limit is checked where all responses are parsed.
const MAX_HEADER_LIST_BYTES: u32 = 4 << 20;
/// How long to remember that a target prefers HTTP/1. Meanwhile, requests need not wait for each
/// other's connection attempts.
const HTTP1_PREFERENCE_TTL: Duration = Duration::from_secs(600);
/// How long the last frames of a connection may wait for the target to read them.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The type of the frame with which a server must begin (RFC 9113 §3.4).
const SETTINGS_FRAME: u8 = 4;

/// State that all HTTP/2 upstream connections of a worker share.
pub(super) struct H2WorkerState {
    pub(super) buffers: BufferPool,
    pub(super) window_budget: WindowBudget,
    /// Scratch memory for the fields of one head at a time.
    pub(super) fields: RefCell<FieldList>,
}

/// State that all connections to one target share.
#[derive(Debug, Default)]
pub(super) struct H2TargetState {
    /// Notified when there is room for a request, and when a dial has ended.
    pub(super) changed: rt::Notify,
    /// Set while the target prefers HTTP/1: the expiry time, and the destination settings under
    /// which it chose HTTP/1.
    pub(super) http1_until: Cell<Option<(Instant, u64)>>,
}

impl H2TargetState {
    /// Uses HTTP/1 for this target until the preference expires.
    pub(super) fn use_http1(&self, terms: u64) {
        self.http1_until.set(Some((Instant::now() + HTTP1_PREFERENCE_TTL, terms)));
    }

    /// The preference only counts under the settings that allowed it, since a reload may have
    /// required HTTP/2.
    pub(super) fn prefers_http1(&self, lease: &Lease) -> bool {
        self.http1_until
            .get()
            .is_some_and(|(_, terms)| terms == lease.destination().settings_hash())
    }
}

/// An HTTP/2 connection to a target.
pub(super) struct H2Connection {
    pub(super) common: Rc<H2WorkerState>,
    pub(super) transport: H2Transport,
    pub(super) scheme: &'static str,
    /// See [`Destination::settings_hash`](evenkeel_types::Destination::settings_hash).
    terms: u64,
    /// The address of a target that is configured by name, as the name may have another address
    /// later.
    peer: Option<SocketAddr>,
    opened_at: Instant,
    /// Set if the target is distant.
    round_trip: Option<Duration>,
    /// It gets keep-alive probes while it is idle.
    pub(super) is_probed: Cell<bool>,
    /// It takes no more requests.
    is_retired: Cell<bool>,
    /// Requests in flight.
    streams: Cell<u32>,
    /// The sum of their [shares](StreamNeeds::share).
    window_shares: Cell<u64>,
    /// All requests so far.
    served: Cell<u64>,
    /// It is closed after being idle for this long.
    keep_alive: Cell<Duration>,
    activity: RefCell<Activity>,
    target_state: Rc<H2TargetState>,
    /// The pool allows HTTP/1, too.
    may_be_http1: bool,
}

/// When the connection was last active, as of the last [`H2Connection::tick`].
#[derive(Debug)]
struct Activity {
    served: u64,
    used_at: Instant,
    liveness: Liveness,
    resets: ResetBudget,
}

/// The options of a connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct H2ConnectionOptions {
    /// The flow-control window of each response.
    pub(super) window: u32,
    /// It is closed after being idle for this long.
    pub(super) keep_alive: Duration,
    /// The pool allows HTTP/1, too.
    pub(super) may_be_http1: bool,
}

impl H2Connection {
    /// Starts HTTP/2 on a new connection to this target. Returns once the target's settings have
    /// arrived, so that its limits are known, and once they allow a request: until then, more
    /// connections would not help.
    ///
    /// # Errors
    /// The target does not speak HTTP/2.
    pub(super) async fn open(
        common: &Rc<H2WorkerState>,
        stream: Stream,
        target: &Target,
        terms: H2ConnectionOptions,
        target_state: &Rc<H2TargetState>,
    ) -> Result<(Rc<Self>, H2Driver), DialError> {
        let by_name = matches!(target.address, TargetAddr::Name { .. });
        let peer = by_name.then(|| stream.peer_addr()).flatten();
        let settings =
            ClientSettings { stream_window: terms.window, head_bytes: MAX_HEADER_LIST_BYTES };
        let transport = H2Transport::new(stream, settings, common.buffers.buffer());
        let begun = Instant::now();
        let has_settings = poll_fn(|cx| {
            let is_over = transport.poll_turn(cx, &mut common.fields.borrow_mut()).is_ready();
            let is_other = transport.first_frame_type().is_some_and(|kind| kind != SETTINGS_FRAME);
            let codec = transport.codec();
            match () {
                // It may already have sent a GOAWAY, too.
                () if is_over || is_other || codec.is_closing() => Poll::Ready(false),
                () if codec.max_streams() > 0 => Poll::Ready(true),
                () => Poll::Pending,
            }
        });
        if !has_settings.await {
            return Err(handshake_error(&transport));
        }
        let now = Instant::now();
        // A stream in a tunnel has no socket, but its settings have taken a round trip.
        let round_trip = match transport.stream.transport_socket() {
            Some(socket) => socket.tcp_stats().and_then(|stats| stats.min_round_trip),
            None => Some(now - begun),
        };
        let activity = Activity {
            served: 0,
            used_at: now,
            liveness: Liveness::new(now),
            resets: ResetBudget::new(now),
        };
        let connection = Rc::new(Self {
            common: Rc::clone(common),
            transport,
            scheme: if target.peer.is_some() { "https" } else { "http" },
            terms: target.destination.settings_hash(),
            peer,
            opened_at: now,
            round_trip: round_trip.filter(|time| *time >= MIN_DISTANT_ROUND_TRIP),
            is_probed: Cell::new(false),
            is_retired: Cell::new(false),
            streams: Cell::new(0),
            window_shares: Cell::new(0),
            served: Cell::new(0),
            keep_alive: Cell::new(terms.keep_alive),
            activity: RefCell::new(activity),
            target_state: Rc::clone(target_state),
            may_be_http1: terms.may_be_http1,
        });
        let driver = H2Driver(Rc::clone(&connection));
        Ok((connection, driver))
    }

    /// The underlying transport.
    pub(super) fn stream(&self) -> &Stream {
        &self.transport.stream
    }

    /// A client has taken `read` bytes of a response. Returns by how much its window grows.
    #[inline]
    pub(super) fn grow_window(&self, window: &mut ResponseWindow, size: u32, read: usize) -> u32 {
        let Some(round_trip) = self.round_trip else { return 0 };

        window.handle_read(read as u32, round_trip, self.opened_at.elapsed());
        window.grow(size, &self.common.window_budget)
    }

    /// Requests in flight.
    pub(super) fn streams(&self) -> u32 {
        self.streams.get()
    }

    /// How much of the target's window the requests in flight can hold.
    pub(super) fn window_shares(&self) -> u64 {
        self.window_shares.get()
    }

    /// Whether such a request should rather use another connection.
    pub(super) fn is_congested_for(&self, needs: StreamNeeds) -> bool {
        let windows = self.transport.codec().send_windows();
        self.transport.is_congested() || !needs.fits(windows, self.window_shares())
    }

    /// Whether it has not carried any request yet.
    pub(super) fn is_new(&self) -> bool {
        self.served.get() == 0
    }

    /// Whether it still takes requests.
    pub(super) fn is_open(&self) -> bool {
        !self.is_retired.get()
    }

    /// How many requests it takes at once.
    pub(super) fn max_streams(&self) -> u32 {
        if self.is_open() { self.transport.codec().max_streams() } else { 0 }
    }

    /// How many more requests it takes now.
    pub(super) fn free_streams(&self) -> u32 {
        self.max_streams().saturating_sub(self.streams.get())
    }

    /// Whether the connection can carry a request for this lease. With `check_socket`, an idle
    /// connection is checked with a system call, not only by the runtime's readiness.
    pub(super) fn can_serve(&self, lease: &Lease, check_socket: bool) -> bool {
        let destination = lease.destination();
        let has_same_address = self.peer.is_none_or(|peer| destination.addresses().contains(&peer));
        let max_age = lease.pool().config.max_connection_age;
        let is_too_old =
            max_age.is_some_and(|max| !self.is_new() && self.opened_at.elapsed() >= max);
        // Retire a connection that allows no streams: it would count towards the limit, and we
        // would not notice if it allowed streams again.
        if !has_same_address
            || is_too_old
            || self.terms != destination.settings_hash()
            || self.is_spent()
            || self.max_streams() == 0
        {
            self.retire();
            return false;
        }
        // Only the driver may read from a busy connection.
        self.streams.get() > 0 || self.is_new() || !self.stream().is_readable(check_socket)
    }

    /// Whether the target has sent a GOAWAY, or might take more cancellations for an attack.
    fn is_spent(&self) -> bool {
        let codec = self.transport.codec();
        codec.is_closing() || self.activity.borrow().resets.is_spent(codec.resets_sent())
    }

    /// Stops using it for new requests. It is closed after the last one in flight.
    pub(super) fn retire(&self) {
        if !self.is_retired.replace(true) {
            self.transport.wake_driver();
        }
    }

    /// The target insists on HTTP/1 (`HTTP_1_1_REQUIRED`). Returns whether its pool allows that.
    pub(super) fn use_http1(&self) -> bool {
        if self.may_be_http1 {
            self.target_state.use_http1(self.terms);
            self.retire();
        }
        self.may_be_http1
    }

    /// Counts a request that begins.
    pub(super) fn begin(&self, keep_alive: Duration, window_share: u32) {
        self.window_shares.update(|shares| shares + u64::from(window_share));
        self.streams.set(self.streams.get() + 1);
        self.served.set(self.served.get() + 1);
        self.keep_alive.set(keep_alive);
    }

    /// Counts a request that has ended.
    pub(super) fn end(&self, window_share: u32) {
        self.window_shares.update(|shares| shares - u64::from(window_share));
        self.streams.set(self.streams.get() - 1);
        self.target_state.changed.notify_one();
        if self.is_finished() {
            self.transport.wake_driver();
        }
    }

    /// Whether it has no request, and will get none.
    fn is_finished(&self) -> bool {
        self.streams.get() == 0 && (!self.is_open() || self.transport.codec().is_closing())
    }

    /// Retires the connection if it has been idle for too long, or may not make progress.
    /// Called a few times a second.
    pub(super) fn tick(&self, now: Instant) {
        let activity = &mut *self.activity.borrow_mut();
        let served = self.served.get();
        if self.streams.get() > 0 || served != activity.served {
            (activity.served, activity.used_at) = (served, now);
        }
        if now - activity.used_at >= self.keep_alive.get() {
            self.retire();
        }
        if self.is_probed.get()
            && self.streams.get() == 0
            && let Some(socket) = self.stream().transport_socket()
        {
            socket.set_probing(Probing::Regular);
        }

        let received = self.stream().received();
        let action = self.transport.update(|state| {
            state.refresh_backlog();
            let codec = &mut state.codec;
            activity.resets.poll(now, codec.resets_sent());
            let is_busy = codec.has_open_streams();
            let action = activity.liveness.poll(now, received, is_busy, codec.ping_state());
            if action == LivenessAction::Ping {
                codec.ping();
            }
            action
        });
        // After a stall of this worker, the acknowledgement may be waiting in the socket.
        if action == LivenessAction::Retire && self.is_open() && !self.stream().is_readable(true) {
            self.retire();
        }
    }

    /// Ready when the connection has ended, or is no longer needed.
    fn poll_drive(&self, cx: &mut Context<'_>) -> Poll<()> {
        let polled = self.transport.poll_turn(cx, &mut self.common.fields.borrow_mut());
        if self.is_finished() { Poll::Ready(()) } else { polled }
    }
}

impl fmt::Debug for H2Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "H2Connection({:?}, {} streams)", self.stream(), self.streams.get())
    }
}

/// The task that drives a connection's codec until the connection ends.
pub(super) struct H2Driver(Rc<H2Connection>);

impl H2Driver {
    /// Starts the task.
    pub(super) fn start(self) {
        drop(rt::spawn_local(self.run()));
    }

    async fn run(self) {
        let connection = Rc::clone(&self.0);
        poll_fn(|cx| connection.poll_drive(cx)).await;
        let transport = &connection.transport;
        transport.update(|state| state.codec.close(Some(ErrorCode::None)));
        drop(self);
        let closing = async {
            poll_fn(|cx| transport.poll_send(cx)).await?;
            poll_fn(|cx| transport.stream.poll_finish(cx)).await
        };
        let _ = rt::timeout(CLOSE_TIMEOUT, closing).await;
    }
}

impl Drop for H2Driver {
    fn drop(&mut self) {
        self.0.transport.abort();
        self.0.retire();
        self.0.target_state.changed.notify_waiters();
    }
}

/// Describes why the HTTP/2 handshake failed.
fn handshake_error(transport: &H2Transport) -> DialError {
    const CLOSED: &str = "it closed the connection at the start of HTTP/2";
    if transport.stream.is_rejected() {
        // An agent could not reach its server.
        return Reason::ConnectRefused.into();
    }
    let (reason, what) = match (transport.stream.tls_error(), transport.first_frame_type()) {
        (Some(error), _) => (Reason::TlsBroken, error),
        (None, Some(SETTINGS_FRAME)) => (Reason::ConnectFailed, CLOSED.to_owned()),
        (None, None) => (Reason::ProtocolMismatch, CLOSED.to_owned()),
        // As in "HTTP/1.1 400 Bad Request".
        (None, Some(b'P')) => {
            let what = "it uses HTTP/1, but the pool has `protocol = \"http2\"`";
            (Reason::ProtocolMismatch, what.to_owned())
        }
        (None, Some(_)) => (Reason::ProtocolMismatch, "it does not support HTTP/2".to_owned()),
    };
    DialError { reason, source: Some(io::Error::new(ErrorKind::InvalidData, what)) }
}
