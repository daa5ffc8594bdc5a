//! The snapshot that the proxies read: built whole, swapped in atomically, never changed.

use std::collections::HashMap;
use std::sync::atomic::{
    AtomicBool, AtomicU8, AtomicU32, AtomicU64,
    Ordering::{Acquire, Relaxed, Release},
};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use crossbeam_utils::CachePadded;
use evenkeel_config::contribution::Rejection;
use evenkeel_config::{Config, ExpiryWarning, Percentage};
use evenkeel_route::RouteTable;
use evenkeel_telemetry::access_log::DropCounter;
use evenkeel_types::{IdMap, ListenerName, PoolName, TargetId, WorkerId};
use parking_lot::Mutex;

use crate::access::jwt::KeySet;
use crate::access::login::LoginState;
use crate::certificates::{CertificateStore, ListenerCertificates};
use crate::counters::ListenerCounters;
use crate::orders::GeneratedSecret;
use crate::pools::affinity_table::AffinityTables;
use crate::pools::deployed::{DeployedPools, carry_over, substitute};
use crate::pools::pool::Pool;
use crate::pools::target::TargetStatus;
use crate::select::dns_selection::DnsPools;
use crate::snapshot::client_counts::ClientCounts;
use crate::snapshot::listener_queue::ListenerQueue;
use crate::snapshot::route_filters::{ExportedRateLimit, RouteFilters};
use crate::snapshot::route_plan::{RouteAction, RoutePlan};
use crate::stats::route_stats::RouteStats;

/// Everything that a proxy needs to know, at one moment.
#[derive(Debug)]
pub struct Snapshot {
    /// Increases with each swap.
    pub generation: u64,
    /// The configuration behind it, runtime changes, deployments and contributions included.
    pub config: Arc<Config>,
    /// The same without the last two: what is printed, edited and kept as a revision.
    pub base: Arc<Config>,
    /// The targets that deployments have put in place of those in `base`.
    pub deployed: Arc<DeployedPools>,
    /// The contributed objects that are rejected.
    pub rejected: Arc<[Rejection]>,
    /// What signs the affinity cookies and passes that have no secret of their own.
    pub secret: GeneratedSecret,
    /// All listeners.
    pub listeners: HashMap<ListenerName, Arc<ListenerView>>,
    /// All pools.
    pub pools: HashMap<PoolName, Arc<Pool>>,
    /// Pools that are no longer configured, while their targets have work in flight.
    pub removed_pools: HashMap<PoolName, Arc<Pool>>,
    /// The keys for tokens, in the order of the configuration.
    pub key_sets: Vec<Arc<KeySet>>,
    /// The bandwidth limits.
    pub bandwidth: crate::access::bandwidth::BandwidthLimits,
    /// The login providers, in the order of the configuration.
    pub logins: Vec<Arc<LoginState>>,
    /// The certificates of listeners.
    pub certificates: CertificateStore,
    /// The targets that are neither draining nor disabled, and whether each has `max_connections`. It
    /// is built on first use.
    pub(crate) in_service: OnceLock<IdMap<TargetId, bool>>,
    /// Both are built on first use, so that periodic tasks need not visit thousands of pools.
    pub(crate) with_affinity_table: OnceLock<Vec<Arc<Pool>>>,
    pub(crate) with_discovery: OnceLock<Vec<Arc<Pool>>>,
}

impl Snapshot {
    /// The pools that have [`Pool::clients`].
    pub fn pools_with_affinity_table(&self) -> &[Arc<Pool>] {
        self.with_affinity_table.get_or_init(|| self.pools_where(|pool| pool.clients.is_some()))
    }

    /// The pools that discover their targets.
    pub fn pools_with_discovery(&self) -> &[Arc<Pool>] {
        self.with_discovery.get_or_init(|| self.pools_where(|pool| pool.config.discover.is_some()))
    }

    fn pools_where(&self, is_wanted: fn(&Pool) -> bool) -> Vec<Arc<Pool>> {
        self.pools.values().filter(|pool| is_wanted(pool)).cloned().collect()
    }

    /// See [`Worker::may_keep_idle`](crate::Worker::may_keep_idle).
    pub(crate) fn may_keep_idle(&self, target: TargetId, is_counted: bool) -> bool {
        use TargetStatus::{Disabled, Draining, Leaving};

        let in_service = self.in_service.get_or_init(|| {
            let all = self.pools.values().flat_map(|pool| &pool.targets);
            let used = all.filter(|one| !matches!(one.status(), Disabled | Draining | Leaving));
            used.map(|one| (one.id, one.max_connections.is_some())).collect()
        });
        in_service.get(&target).is_some_and(|is_limited| is_counted || !is_limited)
    }

    /// The configuration that a new one is compared with and replaces: [`Snapshot::base`], with the
    /// content of the certificate files in use, which the new one keeps for files that are broken.
    pub fn running_config(&self) -> Arc<Config> {
        Arc::new(self.certificates.with_files(&self.base))
    }

    /// A base configuration with the deployed targets that it would keep.
    pub fn with_deployed(&self, base: &Config) -> Config {
        let mut config = base.clone();
        substitute(&carry_over(&self.deployed, base).pools, &mut config);
        config
    }

    /// All pools, including the removed ones that still have work.
    pub fn listed_pools(&self) -> impl Iterator<Item = &Arc<Pool>> {
        self.pools.values().chain(self.removed_pools.values())
    }

    /// One of [`Snapshot::listed_pools`].
    pub fn listed_pool(&self, name: &str) -> Option<&Arc<Pool>> {
        self.pools.get(name).or_else(|| self.removed_pools.get(name))
    }

    /// The rejected objects of one source.
    pub fn rejections_of(&self, source: &str) -> Vec<Rejection> {
        self.rejected.iter().filter(|one| *one.origin.source == *source).cloned().collect()
    }

    /// All certificates in use that expire soon. `now` is in seconds since 1970.
    pub fn expiries(&self, now: i64) -> Vec<ExpiryWarning> {
        evenkeel_config::expiries(self.certificates.entries(), &self.config, now)
    }

    /// The state before the first snapshot.
    pub(crate) fn empty(config: Arc<Config>, secret: GeneratedSecret) -> Self {
        Self {
            generation: 0,
            base: Arc::clone(&config),
            deployed: Arc::default(),
            rejected: Arc::default(),
            config,
            listeners: HashMap::new(),
            pools: HashMap::new(),
            removed_pools: HashMap::new(),
            key_sets: Vec::new(),
            bandwidth: crate::access::bandwidth::BandwidthLimits::default(),
            logins: Vec::new(),
            secret,
            certificates: CertificateStore::default(),
            in_service: OnceLock::new(),
            with_affinity_table: OnceLock::new(),
            with_discovery: OnceLock::new(),
        }
    }

    fn wake_waiters(&self) {
        for pool in self.pools.values() {
            pool.live.published(pool.version);
            for target in pool.closes_on_down.then_some(&pool.targets).into_iter().flatten() {
                target.live.down_signal.publish(target.times_down);
            }
        }
    }
}

/// A listener with compiled routes and resolved pools.
#[derive(Debug)]
pub struct ListenerView {
    /// The checked configuration.
    pub config: Arc<evenkeel_config::Listener>,
    /// The HTTP settings, directly accessible. Defaults, never used, if this is no HTTP listener.
    pub http: Arc<evenkeel_config::HttpService>,
    /// Marks forwarded requests, so that the listener recognises one that loops back: `_ek` and a
    /// number specific to this process and listener.
    pub mark: String,
    /// Counters that outlive the snapshot.
    pub live: Arc<ListenerLive>,
    /// What its TLS handshakes use.
    pub certificates: Option<Arc<ListenerCertificates>>,
    /// Finds the route of a request.
    pub table: Arc<RouteTable>,
    /// What the guards of the routes protect at each destination.
    pub guards: Arc<evenkeel_config::GuardTable>,
    /// The routes that others hand requests over to.
    pub next_routes: Arc<evenkeel_config::NextRoutes>,
    /// The guards that a request must not avoid through a wildcard pool.
    pub endpoint_guards: Option<Arc<evenkeel_config::EndpointGuards>>,
    /// The headers that only guards may set.
    pub identity_headers: Arc<evenkeel_config::IdentityHeaders>,
    /// Further such headers, of other listeners and pools with the same targets.
    pub foreign_identities: super::foreign_identities::ForeignIdentities,
    /// See [`evenkeel_config::Listener::routes_by_forwarded_scheme`].
    pub routes_by_forwarded_scheme: bool,
    /// All listeners that have a login, maybe including this one.
    pub login_listeners: Arc<[super::login_listeners::LoginListener]>,
    /// The routes that change the handshakes for their hosts.
    pub handshakes: Arc<super::handshakes::HandshakeRoutes>,
    /// The pools behind the names of a DNS listener.
    pub zones: Option<DnsPools>,
    /// Its own bandwidth limit.
    pub bandwidth: Option<crate::access::bandwidth::TransferLimits>,
    /// Counts the offences of each client for `ban`.
    pub offences: Option<crate::access::limits::RateLimiter>,
    /// It has a `ban` or custom filters, which need the end of each request. One test covers both.
    pub has_end_hooks: bool,
    /// How many of the traces that begin here are reported; `None`: requests are not traced.
    pub tracing: Option<Percentage>,
    /// In the order of the configuration.
    pub routes: Vec<RoutePlan>,
    /// For requests that match no route.
    pub default: Option<RoutePlan>,
    /// The listener's own filters, which routes without policies share.
    pub filters: Option<Arc<RouteFilters>>,
    /// The listener's response filters for requests that get neither a route nor the default.
    pub unrouted: Option<Arc<RouteFilters>>,
    /// What is counted per route; `None` unless this is an HTTP listener with routes.
    pub stats: Option<Arc<RouteStats>>,
    /// The tokens that the whole listener requires.
    pub tokens: Option<Arc<crate::access::jwt::TokenVerifier>>,
    /// Those of each tenant, in the order of the configuration.
    pub tenants: Arc<[Arc<crate::access::jwt::TokenVerifier>]>,
}

impl ListenerView {
    /// A request together with the route that it has taken, to check what it is finally served with.
    pub fn routed<'r, R>(
        &'r self,
        request: &'r R,
        taken: &'r evenkeel_config::Route,
    ) -> evenkeel_config::RoutedRequest<'r, R> {
        let routes = self.config.route_set();
        evenkeel_config::RoutedRequest {
            routes,
            table: &self.table,
            guards: &self.guards,
            request,
            taken,
        }
    }

    /// How the handshake for a server name differs, with the index of the route that says so.
    pub fn handshake(&self, server_name: &str) -> Option<(usize, &evenkeel_config::Handshake)> {
        let index = self.handshakes.find(server_name)?;
        Some((index, &self.config.routes().get(index)?.policies.handshake.as_ref()?.handshake))
    }

    /// The listener's own pool.
    pub fn default_pool(&self) -> Option<&Arc<Pool>> {
        match &self.default.as_ref()?.action {
            RouteAction::Pool(pool) => Some(pool),
            _ => None,
        }
    }

    /// How many clients were forgotten by rate limits, with what they had used, because there were
    /// too many at once.
    pub fn forgotten_clients(&self) -> u64 {
        let limits = self.rate_limits().filter(|(_, limit)| limit.is_configured);
        limits.map(|(_, limit)| limit.limiter.forgotten()).sum()
    }

    /// Whether it has more routes than can have stats of their own.
    pub fn has_uncounted_routes(&self) -> bool {
        self.stats.as_ref().is_some_and(|stats| stats.is_truncated)
    }

    /// The rate limits of all filters, each with the label of its route; the listener's own have an
    /// empty label.
    pub(crate) fn rate_limits(&self) -> impl Iterator<Item = (&str, &ExportedRateLimit)> {
        self.labelled_filters().flat_map(|(label, filters)| {
            filters.exports.rate_limits.iter().map(move |limit| (label, limit))
        })
    }

    /// Each filter chain once, with such a label.
    pub(crate) fn labelled_filters(&self) -> impl Iterator<Item = (&str, &Arc<RouteFilters>)> {
        let routes = self.config.routes().iter().zip(&self.routes);
        let of_routes = routes.filter_map(|(route, plan)| {
            let filters = plan.filters.as_ref()?;
            let is_shared = self.filters.as_ref().is_some_and(|own| Arc::ptr_eq(own, filters));
            (!is_shared).then_some((&*route.label, filters))
        });
        self.filters.iter().map(|filters| ("", filters)).chain(of_routes)
    }
}

/// What a listener keeps from snapshot to snapshot.
#[derive(Debug)]
pub struct ListenerLive {
    open: CachePadded<AtomicU32>,
    /// How many of those are in the old processes of upgrades.
    elsewhere: AtomicU32,
    pub(crate) queue: ListenerQueue,
    client_counts: OnceLock<Box<ClientCounts>>,
    worker_counters: Box<[CachePadded<ListenerCounters>]>,
    log_dropped: AtomicU64,
    flow_affinity: OnceLock<AffinityTables>,
    /// How many tunnels it has as an agent.
    pub uplinks: AtomicU32,
    /// This is the old process of an upgrade, and it lacks the listener's current routes.
    pub is_outdated: AtomicBool,
    /// What earlier processes have counted.
    pub(crate) inherited: OnceLock<Box<ListenerCounters>>,
}

/// How many addresses a listener remembers for flows by address, and for how long: as many as a
/// pool does by default.
const FLOW_AFFINITY_CAPACITY: u32 = 100_000;
const FLOW_AFFINITY_TTL: Duration = Duration::from_secs(3600);

impl ListenerLive {
    pub(crate) fn new(workers: usize) -> Self {
        Self {
            open: CachePadded::default(),
            elsewhere: AtomicU32::new(0),
            queue: ListenerQueue::default(),
            client_counts: OnceLock::new(),
            worker_counters: (0..workers).map(|_| CachePadded::default()).collect(),
            log_dropped: AtomicU64::new(0),
            flow_affinity: OnceLock::new(),
            uplinks: AtomicU32::new(0),
            is_outdated: AtomicBool::new(false),
            inherited: OnceLock::new(),
        }
    }

    /// Where the flows of each client's address go (UDP, `flow = "client-address"`). Shared by all
    /// workers, as each of them gets some of an address's ports. With `[sync]`, also where each
    /// single flow goes. `seed` must not be known to clients.
    pub fn flow_affinity(&self, seed: impl FnOnce() -> u64) -> &AffinityTables {
        self.flow_affinity
            .get_or_init(|| AffinityTables::new(FLOW_AFFINITY_CAPACITY, FLOW_AFFINITY_TTL, seed()))
    }

    /// How many addresses [`ListenerLive::flow_affinity`] has forgotten for lack of room.
    pub fn forgotten_addresses(&self) -> u64 {
        self.flow_affinity.get().map_or(0, AffinityTables::evictions)
    }

    /// The counters that this worker writes.
    #[inline]
    pub fn counters(&self, worker: WorkerId) -> &ListenerCounters {
        &self.worker_counters[usize::from(worker.0)]
    }

    /// The counters of every worker and of earlier processes, to be summed.
    pub fn worker_counters(&self) -> impl Iterator<Item = &ListenerCounters> {
        self.worker_counters
            .iter()
            .map(|counters| &**counters)
            .chain(self.inherited.get().map(Box::as_ref))
    }

    /// How many workers count.
    pub fn workers(&self) -> usize {
        self.worker_counters.len()
    }

    /// Takes one of `max` permits, to be released with [`ListenerLive::release`]. `false` if none
    /// is free.
    pub fn try_acquire(&self, max: u32) -> bool {
        if self.open.fetch_add(1, Relaxed) < max {
            return true;
        }
        self.release();
        false
    }

    /// Like [`ListenerLive::try_acquire`], for a connection that can wait for other processes.
    pub(crate) fn try_acquire_queued(&self, max: u32) -> bool {
        self.queue.shared.take(&self.open, max)
    }

    pub(crate) fn client_counts(&self) -> &ClientCounts {
        self.client_counts.get_or_init(Box::default)
    }

    /// Releases a permit.
    pub fn release(&self) {
        self.open.fetch_sub(1, Relaxed);
    }

    /// Replaces a number of flows in the kernel, which count as open connections, by a newer one.
    pub fn recount(&self, before: u32, now: u32) {
        self.open.fetch_add(now.wrapping_sub(before), Relaxed);
    }

    pub(crate) fn open_here(&self) -> u32 {
        self.open().saturating_sub(self.elsewhere.load(Relaxed))
    }

    pub(crate) fn set_elsewhere(&self, count: u32) {
        self.recount(self.elsewhere.swap(count, Relaxed), count);
    }

    /// Connections open now.
    pub fn open(&self) -> u32 {
        self.open.load(Relaxed)
    }

    /// Access log lines that were dropped because the writer lagged or failed.
    pub fn log_dropped(&self) -> u64 {
        self.log_dropped.load(Relaxed)
    }
}

impl DropCounter for ListenerLive {
    fn drop_log_lines(&self, lines: u64) {
        self.log_dropped.fetch_add(lines, Relaxed);
    }
}

/// Holds the current snapshot; the only thing that the control plane and the workers share.
#[derive(Debug)]
pub struct SnapshotHolder {
    current: ArcSwap<Snapshot>,
    flags: CachePadded<HotFlags>,
    /// Large listeners of earlier snapshots that workers may still use.
    retired: Mutex<Vec<Arc<ListenerView>>>,
}

/// Freeing a listener with this many routes takes longer than a worker's turn, so the control plane keeps
/// the last reference.
const MIN_RETIRED_ROUTES: usize = 100;

/// What every request reads. It is rarely written, so each worker's CPU keeps a copy of the cache
/// line.
#[derive(Debug, Default)]
struct HotFlags {
    generation: AtomicU64,
    memory_percent: AtomicU8,
}

impl SnapshotHolder {
    pub(crate) fn new(first: Arc<Snapshot>) -> Self {
        first.wake_waiters();
        let flags =
            HotFlags { generation: AtomicU64::new(first.generation), ..HotFlags::default() };
        Self {
            current: ArcSwap::new(first),
            flags: CachePadded::new(flags),
            retired: Mutex::default(),
        }
    }

    pub(crate) fn swap(&self, next: Arc<Snapshot>) {
        let generation = next.generation;
        let published = Arc::clone(&next);
        let before = self.current.swap(next);
        self.flags.generation.store(generation, Release);
        // After the swap: those notified look the pool up, and must find the new one.
        published.wake_waiters();

        self.free_retired();
        let mut retired = self.retired.lock();
        for (name, view) in &before.listeners {
            let is_current =
                published.listeners.get(name).is_some_and(|new| Arc::ptr_eq(new, view));
            if !is_current && view.routes.len() >= MIN_RETIRED_ROUTES {
                retired.push(Arc::clone(view));
            }
        }
    }

    /// Frees the large listeners that no worker uses any more. Returns whether others are left.
    pub fn free_retired(&self) -> bool {
        let mut retired = self.retired.lock();
        retired.retain(|view| Arc::strong_count(view) > 1);
        !retired.is_empty()
    }

    /// The newest generation. A worker keeps its cached state until this number changes; reading it
    /// is one load of a cache line that is rarely written.
    #[inline]
    pub fn generation(&self) -> u64 {
        self.flags.generation.load(Acquire)
    }

    /// Memory in use, in percent of what this process may use; 0 if there is no limit.
    #[inline]
    pub fn memory_percent(&self) -> u8 {
        self.flags.memory_percent.load(Relaxed)
    }

    /// Sets the share of memory in use.
    pub fn set_memory_percent(&self, percent: u8) {
        // Write only a new value: every worker reads this cache line.
        if self.memory_percent() != percent {
            self.flags.memory_percent.store(percent, Relaxed);
        }
    }

    /// The current snapshot.
    pub fn load(&self) -> Arc<Snapshot> {
        self.current.load_full()
    }

    /// The current snapshot for a moment, without a change of its shared reference count.
    pub(crate) fn peek(&self) -> arc_swap::Guard<Arc<Snapshot>> {
        self.current.load()
    }
}
