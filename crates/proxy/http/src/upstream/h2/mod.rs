//! A worker's HTTP/2 connections to targets.
//!
//! A request gets a [`stream`] of the fullest [`connection`] that has room. Another connection is
//! opened before all are full. The dial runs in its own task, so that other requests get the
//! connection even if the client that triggered it disconnects.

mod backlog;
mod connection;
mod liveness;
mod needs;
mod recv;
mod request_head;
mod stream;
mod transport;
mod window;

use std::cell::RefCell;
use std::collections::HashMap;
use std::fmt;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use evenkeel_net::rt::{self, Instant};
use evenkeel_net::{BufferPool, Dial, DialError, Stream, dial_with_tls};
use evenkeel_state::{
    AdmittedConnection, ConnectionId, ConnectionState, ErrorDetail, Lease, ServerName, Target,
};
use evenkeel_tls::TlsConnector;
use evenkeel_types::{Destination, IdMap, Reason, TargetId, WorkerId};

use self::connection::{
    H2Connection, H2ConnectionOptions, H2TargetState, H2WorkerState, LARGE_WINDOW, SMALL_WINDOW,
};
pub(crate) use self::needs::StreamNeeds;
pub(crate) use self::stream::H2Stream;
use crate::upstream::connection::is_probed;
use crate::upstream::server_names::MAX_SERVER_NAMES;
use crate::window_budget::WindowBudget;

/// The maximum number of connections per target and worker. Thousands of requests can wait for a
/// target, as with HTTP/1.
const MAX_CONNECTIONS: usize = 64;
/// This many connections per target get large windows. Further ones get small windows, to limit
/// what many slow clients can make us buffer.
const MAX_LARGE_WINDOW_CONNECTIONS: usize = 4;
/// Once the target has closed this many connections before any request, it counts as unreachable
/// for a moment.
const MAX_CLOSED_UNUSED: usize = 8;
/// How often to dial again if a target closes a new connection at once.
const MAX_REDIALS: usize = 3;
/// Another connection is opened when the free streams fall below a connection's limit divided by
/// this.
const SPARE_STREAMS_DIVISOR: u32 = 4;

/// All HTTP/2 upstream connections of a worker.
pub(crate) struct H2Pool {
    dial: Rc<dyn Dial>,
    common: Rc<H2WorkerState>,
    /// For ordinary heads, and for large ones.
    by_target: [RefCell<IdMap<TargetId, Rc<TargetConnections>>>; 2],
    /// The connections that request another name than their target's own, or identify a client.
    by_name: RefCell<HashMap<NameKey, Rc<TargetConnections>>>,
}

#[derive(PartialEq, Eq, Hash)]
struct NameKey {
    target: TargetId,
    name: Option<ServerName>,
    /// The id of the only client connection that they serve.
    client: Option<ConnectionId>,
    has_large_head: bool,
}

impl NameKey {
    fn of(lease: &Lease, has_large_head: bool) -> Option<Self> {
        let name = Some(Arc::clone(lease.server_name()?));
        Some(Self { name, client: None, target: lease.id(), has_large_head })
    }
}

/// What a request gets from the pool.
#[derive(Debug)]
pub(crate) enum H2Grant {
    /// A stream, and whether its connection has served an earlier request.
    Stream(H2Stream, bool),
    /// The target prefers HTTP/1: the new connection on which it has chosen that, or `None` if the
    /// caller has to connect.
    Http1(Option<Stream>),
}

/// The connections to one target.
#[derive(Default)]
struct TargetConnections {
    /// Including retired ones that still have requests in flight.
    connections: RefCell<Vec<Rc<H2Connection>>>,
    /// The dial in progress; there is one at a time.
    dialling: RefCell<Option<Rc<DialOutcome>>>,
    common: Rc<H2TargetState>,
    /// The connection on which the target has chosen HTTP/1, for the next request.
    http1: RefCell<Option<Stream>>,
    client: RefCell<Option<IdentifiedClient>>,
}

/// The client that connections identify to their target. They close when it is gone.
struct IdentifiedClient {
    /// Replaces the target's destination.
    destination: Destination,
    connection: Weak<ConnectionState>,
}

/// Why a dial has failed, if it has.
#[derive(Default)]
struct DialOutcome(RefCell<Option<DialError>>);

impl H2Pool {
    /// `dial` connects to targets.
    pub(crate) fn new(
        dial: Rc<dyn Dial>,
        buffers: BufferPool,
        window_budget: WindowBudget,
    ) -> Self {
        let common = H2WorkerState { buffers, window_budget, fields: RefCell::default() };
        Self {
            dial,
            common: Rc::new(common),
            by_target: Default::default(),
            by_name: RefCell::default(),
        }
    }

    /// What a request can get without waiting. With `check_socket`, an idle connection is checked
    /// with a system call.
    pub(crate) fn try_get(
        &self,
        lease: &Lease,
        check_socket: bool,
        needs: StreamNeeds,
    ) -> Option<H2Grant> {
        let by_target = self.by_target[usize::from(needs.has_large_head)].borrow();
        let by_name = self.by_name.borrow();
        let connections = match NameKey::of(lease, needs.has_large_head) {
            Some(key) => by_name.get(&key)?,
            None => by_target.get(&lease.id())?,
        };
        if connections.common.prefers_http1(lease) {
            return Some(H2Grant::Http1(None));
        }
        connections.stream(self, lease, check_socket, needs)
    }

    /// Waits for a stream after [`Self::try_get`] had none, on a new connection if necessary.
    ///
    /// # Errors
    /// The target could not be reached, or has no room.
    pub(crate) async fn wait(
        &self,
        lease: &Lease,
        check_socket: bool,
        needs: StreamNeeds,
    ) -> Result<H2Grant, Reason> {
        let by_target = &self.by_target[usize::from(needs.has_large_head)];
        let connections = match NameKey::of(lease, needs.has_large_head) {
            Some(key) => self.of_name(key),
            None => Rc::clone(by_target.borrow_mut().entry(lease.id()).or_default()),
        };
        connections.wait(self, lease, check_socket, needs).await
    }

    /// Like [`Self::wait`], on connections that serve only this client connection.
    ///
    /// # Errors
    /// The target could not be reached, or has no room.
    pub(crate) async fn wait_for_client(
        &self,
        lease: &Lease,
        client: &AdmittedConnection,
        to: &Destination,
        check_socket: bool,
        needs: StreamNeeds,
    ) -> Result<H2Grant, Reason> {
        let connections = self.of_name(NameKey {
            target: lease.id(),
            name: lease.server_name().cloned(),
            client: Some(client.live.id()),
            has_large_head: false,
        });
        let connection = Arc::downgrade(&client.live.state());
        connections.client.replace(Some(IdentifiedClient { destination: to.clone(), connection }));
        connections.wait(self, lease, check_socket, needs).await
    }

    /// The connections for a name. Clients choose names, so at the limit an idle one is dropped.
    fn of_name(&self, key: NameKey) -> Rc<TargetConnections> {
        let mut by_name = self.by_name.borrow_mut();
        let is_idle = |all: &Rc<TargetConnections>| {
            Rc::strong_count(all) == 1
                && all.connections.borrow().iter().all(|one| one.streams() == 0)
        };
        if by_name.len() >= MAX_SERVER_NAMES
            && !by_name.contains_key(&key)
            && let Some((_, idle)) = by_name.extract_if(|_, all| is_idle(all)).next()
        {
            idle.connections.borrow().iter().for_each(|connection| connection.retire());
        }
        Rc::clone(by_name.entry(key).or_default())
    }

    /// Forgets that this target prefers HTTP/1, because it no longer accepts it.
    pub(crate) fn forget_http1_preference(&self, lease: &Lease) {
        if lease.server_name().is_some() {
            let by_name = self.by_name.borrow();
            let keys = [false, true].into_iter().filter_map(|large| NameKey::of(lease, large));
            for connections in keys.filter_map(|key| by_name.get(&key)) {
                connections.common.http1_until.set(None);
            }
            return;
        }
        for by_target in &self.by_target {
            by_target.borrow_mut().remove(&lease.id());
        }
    }

    /// Closes dead connections, those that have been idle for too long, and the idle ones of targets
    /// that are not in service. Called a few times a second.
    pub(crate) fn tick(&self, now: Instant, may_keep: super::idle_pool::MayKeep<'_>) {
        let keeps = |target: TargetId, connections: &Rc<TargetConnections>| {
            // Otherwise a request is waiting for one of them.
            let is_unused = Rc::strong_count(connections) == 1;
            // A limit counts the streams of HTTP/2, not its connections.
            if is_unused && !may_keep(target, true) {
                connections.retire_idle();
            }
            connections.tick(now) || !is_unused
        };

        self.by_name.borrow_mut().retain(|key, connections| keeps(key.target, connections));
        for by_target in &self.by_target {
            by_target.borrow_mut().retain(|target, connections| keeps(*target, connections));
        }
    }
}

/// Whether HTTP/2 was negotiated by ALPN.
fn speaks_http2(stream: &Stream) -> bool {
    stream.negotiated_tls().is_some_and(|agreed| agreed.protocol.as_deref() == Some("h2"))
}

impl TargetConnections {
    /// A stream of an open connection, if one has room.
    fn stream(
        self: &Rc<Self>,
        all: &H2Pool,
        lease: &Lease,
        check_socket: bool,
        needs: StreamNeeds,
    ) -> Option<H2Grant> {
        let (connection, room) = self.fullest(lease, check_socket, needs)?;
        if room < connection.max_streams() / SPARE_STREAMS_DIVISOR {
            self.dial(all, lease);
        }
        let is_new = connection.is_new();
        if is_new {
            connection.is_probed.set(is_probed(lease));
        }

        let stream = H2Stream::new(connection, lease.pool().config.keep_alive_timeout, needs);
        lease.counters().reused.add(u64::from(!is_new));
        Some(H2Grant::Stream(stream, !is_new))
    }

    /// The fullest connection that has room, and the number of free streams on all connections.
    /// A congested one is used only if no other may be opened.
    fn fullest(
        &self,
        lease: &Lease,
        check_socket: bool,
        needs: StreamNeeds,
    ) -> Option<(Rc<H2Connection>, u32)> {
        let connections = self.connections.borrow();
        let mut room = 0;
        let mut congested: Option<&Rc<H2Connection>> = None;
        let mut best: Option<&Rc<H2Connection>> = None;
        for connection in
            connections.iter().filter(|connection| connection.can_serve(lease, check_socket))
        {
            let free = connection.free_streams();
            if free > 0 && connection.is_congested_for(needs) {
                if congested.is_none_or(|other| connection.window_shares() <= other.window_shares())
                {
                    congested = Some(connection);
                }
                continue;
            }
            room += free;
            if free > 0 && best.is_none_or(|best| best.streams() < connection.streams()) {
                best = Some(connection);
            }
        }
        let best = best.or_else(|| congested.filter(|_| self.is_at_limit()))?;
        Some((Rc::clone(best), room))
    }

    fn is_at_limit(&self) -> bool {
        self.connections.borrow().iter().filter(|connection| connection.is_open()).count()
            >= MAX_CONNECTIONS
    }

    /// Waits for a stream: for the end of a dial, or for another request to end.
    async fn wait(
        self: &Rc<Self>,
        all: &H2Pool,
        lease: &Lease,
        check_socket: bool,
        needs: StreamNeeds,
    ) -> Result<H2Grant, Reason> {
        let begun = Instant::now();
        loop {
            // First the drivers process what has arrived, such as a GOAWAY.
            rt::yield_now().await;
            let changed = self.common.changed.notified();
            if let Some(stream) = self.stream(all, lease, check_socket, needs) {
                return Ok(stream);
            }
            if self.common.prefers_http1(lease) {
                return Ok(H2Grant::Http1(self.http1.take()));
            }
            if self.closed_unused() >= MAX_CLOSED_UNUSED {
                return Err(Reason::ConnectFailed);
            }
            let Some(dialled) = self.dial(all, lease) else {
                let left = lease.pool().config.limits.queue_timeout.saturating_sub(begun.elapsed());
                rt::timeout(left, changed).await.ok_or(Reason::QueueTimeout)?;
                continue;
            };
            changed.await;
            if let Some(error) = &*dialled.0.borrow() {
                let reason = error.reason;
                let detail = error.target_detail(lease.destination());
                lease.set_protocol_error(detail.map(|what| ErrorDetail { reason, what }));
                return Err(reason);
            }
        }
    }

    /// How many connections the target has recently closed before any request.
    fn closed_unused(&self) -> usize {
        self.connections
            .borrow()
            .iter()
            .filter(|connection| connection.is_new() && !connection.is_open())
            .count()
    }

    /// Starts to open another connection, unless there are enough or one is being opened. Returns
    /// the dial in progress.
    fn dial(self: &Rc<Self>, all: &H2Pool, lease: &Lease) -> Option<Rc<DialOutcome>> {
        let mut dialling = self.dialling.borrow_mut();
        if dialling.is_none() && !self.is_at_limit() {
            let dial = DialTask {
                into: Rc::clone(self),
                dial: Rc::clone(&all.dial),
                common: Rc::clone(&all.common),
                target: Arc::clone(lease.target()),
                tls: lease.tls_connector(),
                worker: lease.worker(),
                keep_alive: lease.pool().config.keep_alive_timeout,
                may_be_http1: lease.pool().config.protocol.allows_http1(),
                dialled: Rc::clone(dialling.insert(Rc::default())),
            };
            drop(rt::spawn_local(dial.run()));
        }
        dialling.clone()
    }

    fn retire_idle(&self) {
        let connections = self.connections.borrow();
        connections.iter().filter(|one| one.streams() == 0).for_each(|one| one.retire());
        self.http1.take();
    }

    /// Closes idle and dead connections. Returns whether any state is left.
    fn tick(&self, now: Instant) -> bool {
        if self.common.http1_until.get().is_some_and(|(until, _)| now >= until) {
            self.common.http1_until.set(None);
        }
        let mut connections = self.connections.borrow_mut();
        let is_client_gone = self
            .client
            .borrow()
            .as_ref()
            .is_some_and(|client| client.connection.strong_count() == 0);
        connections.retain(|connection| {
            if is_client_gone {
                connection.retire();
            }
            connection.tick(now);
            connection.is_open() || connection.streams() > 0
        });
        !connections.is_empty() || (self.common.http1_until.get().is_some() && !is_client_gone)
    }
}

/// Opens a connection.
struct DialTask {
    into: Rc<TargetConnections>,
    dial: Rc<dyn Dial>,
    common: Rc<H2WorkerState>,
    target: Arc<Target>,
    tls: Option<Arc<TlsConnector>>,
    worker: WorkerId,
    keep_alive: Duration,
    /// The target may choose HTTP/1.
    may_be_http1: bool,
    dialled: Rc<DialOutcome>,
}

impl DialTask {
    async fn run(self) {
        let reached = rt::timeout(self.target.destination.timeout(), self.connect()).await;
        let cell = self.target.live.counters(self.worker);
        match reached.unwrap_or_else(|| Err(settings_timeout_error())) {
            Ok(()) => cell.connects.add(1),
            Err(error) => {
                cell.connect_errors.add(1);
                *self.dialled.0.borrow_mut() = Some(error);
            }
        }
    }

    /// A server that reloads may still accept a connection, and close it at once. The next one is
    /// served.
    async fn connect(&self) -> Result<(), DialError> {
        for _ in 0..MAX_REDIALS {
            match self.connect_once().await {
                Err(error) if error.reason == Reason::ConnectFailed => {}
                reached => return reached,
            }
        }
        self.connect_once().await
    }

    async fn connect_once(&self) -> Result<(), DialError> {
        let common = &self.common;
        let target = &*self.target;
        let for_client =
            self.into.client.borrow().as_ref().map(|client| client.destination.clone());
        let to = for_client.as_ref().unwrap_or(&target.destination);
        let stream = dial_with_tls(&*self.dial, to, self.tls.as_deref(), &common.buffers).await?;
        if self.may_be_http1 && !speaks_http2(&stream) {
            self.into.common.use_http1(target.destination.settings_hash());
            *self.into.http1.borrow_mut() = Some(stream);
            return Ok(());
        }
        let has_large_window = self.into.connections.borrow().len() < MAX_LARGE_WINDOW_CONNECTIONS;
        let window = if has_large_window { LARGE_WINDOW } else { SMALL_WINDOW };
        let keep_alive = self.keep_alive;
        let may_be_http1 = self.may_be_http1;
        let options = H2ConnectionOptions { window, keep_alive, may_be_http1 };
        let (connection, driver) =
            H2Connection::open(common, stream, target, options, &self.into.common).await?;
        self.into.connections.borrow_mut().push(connection);
        driver.start();
        Ok(())
    }
}

impl Drop for DialTask {
    fn drop(&mut self) {
        *self.into.dialling.borrow_mut() = None;
        self.into.common.changed.notify_waiters();
    }
}

fn settings_timeout_error() -> DialError {
    let what =
        "it accepted the connection, but did not start HTTP/2 in time, or allows no requests";
    DialError {
        reason: Reason::ConnectTimeout,
        source: Some(io::Error::new(ErrorKind::TimedOut, what)),
    }
}

impl fmt::Debug for H2Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "H2Pool({} targets)", self.by_target[0].borrow().len())
    }
}
