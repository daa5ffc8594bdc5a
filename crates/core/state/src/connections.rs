//! The open client connections, and the fetches that run without a client, so that an operator can list and close them.
//!
//! One lock per worker, taken when a connection opens and closes, not per request.

mod flows;
pub(crate) mod proxy_header;
mod streams;
mod virtual_addresses;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use crossbeam_utils::CachePadded;
use crossbeam_utils::atomic::AtomicCell;
use evenkeel_types::{ClientAddr, HandoverRecord, IdMap, ListenerName, TargetId, WorkerId};
use parking_lot::Mutex;

use crate::connections::proxy_header::ProxyHeaderInfo;
use crate::counters::{ByteMeter, Counter};

pub use flows::{FlowCommand, FlowReport, FlowRequest, FlowTables, ReplaceableFlow};
pub use streams::StreamList;

/// Identifies a client connection: worker, then a count. Never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ConnectionId {
    worker: u16,
    count: u64,
}

impl fmt::Display for ConnectionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.worker, self.count)
    }
}

impl FromStr for ConnectionId {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (worker, count) = text.split_once('-').ok_or(())?;
        Ok(Self { worker: worker.parse().map_err(drop)?, count: count.parse().map_err(drop)? })
    }
}

/// The state of a connection that its task keeps up to date.
pub struct ConnectionState {
    /// The parts of its ID, stored separately to avoid padding.
    worker: u16,
    count: u64,
    /// The client's address.
    pub client: ClientAddr,
    /// The information from the PROXY header, if there was one.
    pub proxy_header_info: Option<Arc<ProxyHeaderInfo>>,
    /// The listener that accepted it.
    pub listener: ListenerName,
    /// When it was accepted, in nanoseconds after [`Connections::begun`]. Negative if an earlier
    /// process accepted it.
    since_ns: i64,
    /// Requests read (HTTP). Only the connection's worker writes it.
    pub requests: Counter,
    /// Bytes from and to the client. Only the connection's worker writes it.
    pub(crate) meter: ByteMeter,
    /// The target that serves it, or served it last; see [`IDLE`].
    target: AtomicU32,
    /// See [`IS_CLOSED`] and the following constants.
    flags: AtomicU8,
    /// Set if this is no connection of a client, but a fetch that runs without one.
    fetch: Option<FetchKind>,
    /// Boxed again, since only a single word can be swapped without a lock.
    close: AtomicCell<Option<Box<CloseFn>>>,
}

/// What a request to a target is for, if no client's connection stands for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchKind {
    /// Its response goes into the cache.
    Cache,
    /// It is the copy of a request.
    Mirror,
    /// It is the second attempt of a request whose first one is still in progress.
    Hedge,
}

impl FetchKind {
    /// Its name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cache => "cache",
            Self::Mirror => "mirror",
            Self::Hedge => "hedge",
        }
    }
}

/// Ends a connection from any thread.
struct CloseFn(Box<dyn FnOnce() + Send>);

// Every idle connection has one. With its reference counts that is 128 bytes; the allocator's next
// larger size is 160.
const _: () = assert!(size_of::<ConnectionState>() <= 112);

impl fmt::Debug for ConnectionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionState")
            .field("id", &self.id())
            .field("client", &self.client)
            .finish()
    }
}

impl ConnectionState {
    /// Its identity.
    pub fn id(&self) -> ConnectionId {
        ConnectionId { worker: self.worker, count: self.count }
    }

    /// Sets the target that serves it now; `None` between requests.
    #[inline]
    pub fn set_target(&self, target: Option<TargetId>) {
        // Only the connection's own task writes here.
        let next = target.map_or_else(|| self.target.load(Relaxed) | IDLE, |id| id.0);
        self.target.store(next, Relaxed);
    }

    /// The target that serves it now.
    pub fn busy_target(&self) -> Option<TargetId> {
        let target = self.target.load(Relaxed);
        (target != 0 && target & (IDLE | CLAIMED) == 0).then_some(TargetId(target))
    }

    /// The request goes on, but no longer needs its target, so closing by target must not end it.
    #[inline]
    pub fn release_target(&self) {
        self.target.store(RELEASED, Relaxed);
    }

    /// Forgets the target of the last request, because another request begins.
    #[inline]
    pub fn forget_last_target(&self) {
        if self.target.load(Relaxed) & IDLE != 0 {
            self.target.store(0, Relaxed);
        }
    }

    /// Sets how another thread can end the connection. The last call counts: after a TLS handshake,
    /// another task takes over.
    pub fn on_close(&self, close: impl FnOnce() + Send + 'static) {
        drop(self.close.swap(Some(Box::new(CloseFn(Box::new(close))))));
        if self.has(IS_CLOSED) {
            self.end_task();
        }
    }

    /// Whether it has reached `max_age`, less up to a tenth. Connections that were opened together
    /// must not all be opened again at the same moment.
    pub(crate) fn is_older_than(&self, max_age: Duration, all: &Connections) -> bool {
        let thousandths =
            evenkeel_types::SplitMix64::new(self.since_ns.cast_unsigned()).below(100) as u32;
        self.since(all.begun).elapsed() >= max_age - max_age / 1_000 * thousandths
    }

    /// Whether it was made to a virtual address that is leaving this machine.
    #[inline]
    pub(crate) fn is_leaving(&self) -> bool {
        self.has(IS_LEAVING)
    }

    #[inline]
    fn has(&self, flag: u8) -> bool {
        self.flags.load(Relaxed) & flag != 0
    }

    fn since(&self, begun: Instant) -> Instant {
        let offset = Duration::from_nanos(self.since_ns.unsigned_abs());
        if self.since_ns < 0 { begun.checked_sub(offset).unwrap_or(begun) } else { begun + offset }
    }

    fn end_task(&self) {
        if let Some(close) = self.close.take() {
            close.0();
        }
    }
}

/// How many IDs are left to the old process of an upgrade, which accepts clients until the new one
/// does.
const UPGRADE_ID_GAP: u64 = 1_000_000;

/// Another thread has closed the connection, possibly before its task has registered a callback.
/// Swapping `close` orders the accesses.
const IS_CLOSED: u8 = 1;
/// The connection was made to a virtual address, and is listed with it.
const IS_VIRTUAL: u8 = 2;
/// That address is leaving this machine.
const IS_LEAVING: u8 = 4;

/// Flag: the target no longer serves the connection. Target ids never get this large.
const IDLE: u32 = 1 << 31;
/// Flag: the [`StreamList`] has recorded which stream the target serves.
const CLAIMED: u32 = 1 << 30;
/// In place of a target: a request has released its target. No target has the id 0.
const RELEASED: u32 = CLAIMED;

/// A connection as the status view shows it.
#[derive(Debug, Clone)]
pub struct ConnectionView {
    /// Its identity.
    pub id: ConnectionId,
    /// The client's address.
    pub client: ClientAddr,
    /// The listener that accepted it.
    pub listener: ListenerName,
    /// When it was accepted.
    pub since: Instant,
    /// Requests read.
    pub requests: u64,
    /// Bytes from the client.
    pub bytes_in: u64,
    /// Bytes to the client.
    pub bytes_out: u64,
    /// The target that serves it now.
    pub target: Option<TargetId>,
    /// The target that serves it now, or did last.
    pub last_target: Option<TargetId>,
    /// Set if it is a fetch that runs without its client.
    pub fetch: Option<FetchKind>,
}

type ConnectionTable = Mutex<IdMap<u64, Arc<ConnectionState>>>;
type StreamTable = Mutex<IdMap<u64, Vec<streams::StreamEntry>>>;

/// All connections, by worker.
#[derive(Debug)]
pub struct Connections {
    workers: Box<[CachePadded<ConnectionTable>]>,
    streams: Box<[CachePadded<StreamTable>]>,
    by_address: Box<[CachePadded<Mutex<virtual_addresses::AddressTable>>]>,
    count: AtomicU64,
    /// How many entries are fetches.
    fetches: AtomicUsize,
    begun: Instant,
    /// The flows of datagrams, which the other methods do not know.
    pub flows: FlowTables,
}

impl Connections {
    pub(crate) fn new(workers: usize) -> Self {
        Self {
            workers: (0..workers).map(|_| CachePadded::default()).collect(),
            streams: (0..workers).map(|_| CachePadded::default()).collect(),
            by_address: (0..workers).map(|_| CachePadded::default()).collect(),
            count: AtomicU64::new(0),
            fetches: AtomicUsize::new(0),
            begun: Instant::now(),
            flows: FlowTables::default(),
        }
    }

    /// Registers a connection until the returned guard is dropped.
    pub fn register(
        self: &Arc<Self>,
        worker: WorkerId,
        client: ClientAddr,
        proxy_header_info: Option<Arc<ProxyHeaderInfo>>,
        listener: &ListenerName,
    ) -> ConnectionGuard {
        let count = self.count.fetch_add(1, Relaxed) + 1;
        self.insert(self.new_state(worker, count, client, proxy_header_info, listener))
    }

    /// Registers a fetch that this connection has caused, until the returned guard is dropped.
    pub(crate) fn register_fetch(
        self: &Arc<Self>,
        cause: &ConnectionState,
        kind: FetchKind,
    ) -> ConnectionGuard {
        let count = self.count.fetch_add(1, Relaxed) + 1;
        let state =
            self.new_state(WorkerId(cause.worker), count, cause.client, None, &cause.listener);
        state.requests.add(1);

        self.fetches.fetch_add(1, Relaxed);
        self.insert(ConnectionState { fetch: Some(kind), ..state })
    }

    /// Registers a connection that the old process of an upgrade has described with
    /// [`ConnectionGuard::describe`]. It keeps its ID, age and counts.
    pub(crate) fn resume(
        self: &Arc<Self>,
        worker: WorkerId,
        proxy_header_info: Option<Arc<ProxyHeaderInfo>>,
        listener: &ListenerName,
        record: &HandoverRecord,
    ) -> Option<ConnectionGuard> {
        let table = &self.workers[usize::from(worker.0)];
        let count = (record.get::<ConnectionId>("id").map(|id| id.count))
            .filter(|count| *count <= self.issued() && !lock(table).contains_key(count))
            .unwrap_or_else(|| self.count.fetch_add(1, Relaxed) + 1);
        let mut state =
            self.new_state(worker, count, record.get("client")?, proxy_header_info, listener);
        state.since_ns -= record.duration("age_us").unwrap_or_default().as_nanos() as i64;
        let count = |name| record.get(name).unwrap_or(0);
        state.requests.add(count("requests"));
        state.meter = ByteMeter::starting_at(count("client.received"), count("client.sent"));
        Some(self.insert(state))
    }

    /// The count in the newest ID.
    pub(crate) fn issued(&self) -> u64 {
        self.count.load(Relaxed)
    }

    /// Continues the IDs of the old process of an upgrade, which has issued this many.
    pub(crate) fn continue_after(&self, issued: u64) {
        self.count.fetch_max(issued.saturating_add(UPGRADE_ID_GAP), Relaxed);
    }

    #[inline]
    fn new_state(
        &self,
        worker: WorkerId,
        count: u64,
        client: ClientAddr,
        proxy_header_info: Option<Arc<ProxyHeaderInfo>>,
        listener: &ListenerName,
    ) -> ConnectionState {
        ConnectionState {
            worker: worker.0,
            count,
            client,
            proxy_header_info,
            listener: listener.clone(),
            since_ns: self.begun.elapsed().as_nanos() as i64,
            requests: Counter::default(),
            meter: ByteMeter::default(),
            target: AtomicU32::new(0),
            flags: AtomicU8::new(0),
            fetch: None,
            close: AtomicCell::new(None),
        }
    }

    #[inline]
    fn insert(self: &Arc<Self>, state: ConnectionState) -> ConnectionGuard {
        let state = Arc::new(state);
        lock(&self.workers[usize::from(state.worker)]).insert(state.count, Arc::clone(&state));
        ConnectionGuard { all: Some(Arc::clone(self)), state }
    }

    /// Every open connection and fetch, oldest first within each worker.
    pub fn list(&self) -> Vec<ConnectionView> {
        let mut list = Vec::new();
        for table in &self.workers {
            list.extend(lock(table).values().map(|state| view(state, self.begun)));
        }
        list.sort_by_key(|view| view.id);
        list
    }

    pub(crate) fn of_worker(&self, worker: WorkerId) -> Vec<Arc<ConnectionState>> {
        lock(&self.workers[usize::from(worker.0)]).values().cloned().collect()
    }

    /// Closes one; `false` if it is not (or no longer) open.
    pub fn close(&self, id: ConnectionId) -> bool {
        let Some(table) = self.workers.get(usize::from(id.worker)) else { return false };
        let Some(state) = lock(table).get(&id.count).cloned() else { return false };
        state.flags.fetch_or(IS_CLOSED, Relaxed);
        state.end_task();
        true
    }

    /// How many connections of clients are open.
    pub fn len(&self) -> usize {
        let entries: usize = self.workers.iter().map(|table| lock(table).len()).sum();
        entries.saturating_sub(self.fetches.load(Relaxed))
    }

    /// Whether none is open.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A connection's entry in the list, removed on drop.
#[derive(Debug)]
pub struct ConnectionGuard {
    /// The list to remove it from; `None` for a copy that belongs to one request.
    all: Option<Arc<Connections>>,
    state: Arc<ConnectionState>,
}

impl ConnectionGuard {
    /// The same entry, for one of the requests on this connection. Dropping it does not remove the
    /// entry.
    pub(crate) fn share(&self) -> Self {
        Self { all: None, state: Arc::clone(&self.state) }
    }

    /// Records the entry, for [`Connections::resume`].
    pub(crate) fn describe(&self, record: &mut HandoverRecord) {
        record.set("id", self.id());
        record.set("client", self.client);
        record.set("listener", &self.listener);
        record.set("requests", self.requests.read());
        if let Some(all) = &self.all {
            record.set_duration("age_us", self.since(all.begun).elapsed());
        }
    }

    /// The shared state, for keeping independently of the guard.
    pub fn state(&self) -> Arc<ConnectionState> {
        Arc::clone(&self.state)
    }
}

impl std::ops::Deref for ConnectionGuard {
    type Target = ConnectionState;
    fn deref(&self) -> &ConnectionState {
        &self.state
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let Some(all) = &self.all else { return };
        let id = self.state.id();
        lock(&all.workers[usize::from(id.worker)]).remove(&id.count);
        if self.state.has(IS_VIRTUAL) {
            lock(&all.by_address[usize::from(id.worker)]).remove(id.count);
        }
        if self.state.fetch.is_some() {
            all.fetches.fetch_sub(1, Relaxed);
        }
    }
}

fn view(state: &ConnectionState, begun: Instant) -> ConnectionView {
    let target = state.target.load(Relaxed);
    let last_target = Some(TargetId(target & !(IDLE | CLAIMED))).filter(|id| id.0 != 0);
    ConnectionView {
        id: state.id(),
        client: state.client,
        listener: state.listener.clone(),
        since: state.since(begun),
        requests: state.requests.read(),
        bytes_in: state.meter.received(),
        bytes_out: state.meter.sent(),
        target: last_target.filter(|_| target & IDLE == 0),
        last_target,
        fetch: state.fetch,
    }
}

fn lock<T>(table: &Mutex<T>) -> parking_lot::MutexGuard<'_, T> {
    table.lock()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_listed_until_its_guard_drops_and_can_be_closed() {
        let all = Arc::new(Connections::new(2));
        let name = ListenerName::new("web").unwrap();
        let guard = all.register(WorkerId(1), ClientAddr::Unix, None, &name);
        let (close, closed) = std::sync::mpsc::sync_channel(16);
        for task in ["handshake", "serving"] {
            let close = close.clone();
            guard.on_close(move || close.send(task).unwrap());
        }
        let id = all.list()[0].id;
        assert_eq!(id.to_string().parse(), Ok(id));
        assert!(all.close(id));
        assert_eq!(closed.try_iter().collect::<Vec<_>>(), ["serving"]);
        drop(guard);
        assert!(!all.close(id));
        assert_eq!(all.len(), 0);
    }

    #[test]
    fn a_connection_that_is_closed_before_its_task_has_begun_ends() {
        let all = Arc::new(Connections::new(1));
        let guard =
            all.register(WorkerId(0), ClientAddr::Unix, None, &ListenerName::new("web").unwrap());
        assert!(all.close(guard.id()));
        let (close, closed) = std::sync::mpsc::sync_channel(16);
        guard.on_close(move || close.send(()).unwrap());
        assert!(closed.try_recv().is_ok());
    }
}
