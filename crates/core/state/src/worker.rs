//! What one data worker holds: its identity, its view of the current snapshot, and its random
//! numbers.

pub(crate) mod outcomes;
mod rule_changes;
mod sampler;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use evenkeel_auth::challenge::PassKey;
use evenkeel_bans::{Bans, Offender};
use evenkeel_cache::{Purge, ResponseCache};
use evenkeel_config::{AccessList, Config, Country, Protocol};
use evenkeel_rate_limit::RateLimitKey;
use evenkeel_types::{
    ClientAddr, IdMap, ListenerName, PoolName, Reason, SplitMix64, Subset, TargetId, WorkerId,
};

use self::outcomes::OutcomeRecorder;
use self::rule_changes::RuleChanges;
use crate::access::jwt::{TokenVerifier, VerifiedToken, WorkerTokenCache};
use crate::access::limits::RateLimiter;
use crate::access::renewals::SessionRenewals;
use crate::access::sharing::Sharing;
use crate::certificates::automatic::AutomaticCertificates;
use crate::clock::{uptime, uptime_at};
use crate::cluster::session_sharing::SessionSharing;
use crate::command_queue::CommandQueue;
use crate::connections::Connections;
use crate::counters::ListenerCounters;
use crate::flight_recorder::FlightRecorder;
use crate::pools::pool::Pool;
use crate::registry::Registry;
use crate::select::selection::SelectionContext;
use crate::snapshot::view::{ListenerView, SnapshotHolder};
use crate::stats::reached_limits::{Limit, ReachedLimits};
use crate::stats::script_stats::ScriptStats;
use crate::tail::RequestTail;
use evenkeel_telemetry::SpanBatch;
use evenkeel_telemetry::access_log::LogBatch;
use evenkeel_telemetry::history::HistoryBatch;

/// Counts as one shared reference per worker, so that connections clone it without an atomic.
#[derive(Debug)]
struct LocalListener {
    listener: Arc<ListenerView>,
    worker: WorkerId,
}

/// A listener as it was, for holders that never check whether it has changed.
#[derive(Debug)]
pub(crate) struct ListenerRef(Rc<LocalListener>);

impl ListenerRef {
    /// This worker's counters for it.
    pub(crate) fn counters(&self) -> &ListenerCounters {
        self.0.listener.live.counters(self.0.worker)
    }
}

/// From this share of the available memory on, new work is rejected with `overloaded`. Otherwise
/// the kernel would kill the process, and with it every connection.
pub const MEMORY_FULL_PERCENT: u8 = 90;
/// From this share on, workers keep no spare buffers.
const MEMORY_SCARCE_PERCENT: u8 = 75;

/// A listener as of some generation. Connections hold it without touching a shared reference count.
#[derive(Debug, Clone)]
pub struct CachedView {
    generation: u64,
    superseded: bool,
    listener: Rc<LocalListener>,
}

impl CachedView {
    /// Whether its listener is gone or now speaks another protocol.
    pub fn is_superseded(&self) -> bool {
        self.superseded
    }

    pub(crate) fn hold(&self) -> ListenerRef {
        ListenerRef(Rc::clone(&self.listener))
    }
}

impl std::ops::Deref for CachedView {
    type Target = ListenerView;
    fn deref(&self) -> &ListenerView {
        &self.listener.listener
    }
}

/// One data worker's share of the state. Never leaves its thread.
#[derive(Debug)]
pub struct Worker {
    /// Its identity.
    pub id: WorkerId,
    /// The open connections of all workers.
    pub connections: Arc<Connections>,
    /// This worker's access log lines.
    pub log: LogBatch,
    /// This worker's spans of traced requests.
    pub spans: SpanBatch,
    /// This worker's requests for the history.
    pub history: HistoryBatch,
    /// The flight recorder of all workers.
    pub recorder: Arc<FlightRecorder>,
    /// What the clients of this worker get.
    pub outcomes: OutcomeRecorder,
    /// The watchers of requests.
    pub tail: Arc<RequestTail>,
    /// The certificates that are obtained from CAs, and their challenges.
    pub automatic_certificates: Arc<AutomaticCertificates>,
    /// Who is banned.
    pub bans: Arc<Bans>,
    /// The counters of scripts.
    pub script_stats: Arc<ScriptStats>,
    /// See [`Registry::sessions`].
    pub sessions: Arc<SessionSharing>,
    /// The stored responses.
    pub cache: Arc<ResponseCache>,
    /// See [`Registry::renewals`].
    pub renewals: Arc<SessionRenewals>,
    /// See [`Registry::purges`].
    pub purges: Arc<CommandQueue<Purge, usize>>,
    sharing: Arc<Sharing>,
    limits: Arc<ReachedLimits>,
    /// The limits that it has reached since the last [`Worker::tick`].
    reached_limits: RefCell<Vec<Limit>>,
    published: Arc<SnapshotHolder>,
    random: RefCell<SplitMix64>,
    generation: Cell<u64>,
    /// The generation of the last [`Worker::tick`].
    swept: Cell<u64>,
    rule_changes: RuleChanges,
    listeners: RefCell<HashMap<ListenerName, Rc<LocalListener>>>,
    token_cache: RefCell<WorkerTokenCache>,
    /// The result of [`Worker::pass_key`], with the generation that it is for.
    pass_key: RefCell<Option<(u64, Rc<PassKey>)>>,
    /// By [`Pool::number`].
    pools: RefCell<IdMap<u32, PoolRef>>,
}

/// A pool as one worker holds it: one shared reference per worker, which requests and connections
/// then clone without an atomic, and keep for as long as they like.
#[derive(Debug, Clone)]
pub struct PoolRef(Rc<LocalPool>);

#[derive(Debug)]
struct LocalPool(Arc<Pool>);

impl From<Arc<Pool>> for PoolRef {
    fn from(pool: Arc<Pool>) -> Self {
        Self(Rc::new(LocalPool(pool)))
    }
}

impl PoolRef {
    /// The reference that all workers share.
    pub fn shared(&self) -> &Arc<Pool> {
        &self.0.0
    }
}

impl std::ops::Deref for PoolRef {
    type Target = Pool;
    #[inline]
    fn deref(&self) -> &Pool {
        &self.0.0
    }
}

impl Worker {
    /// A worker that reads what this registry publishes.
    pub fn new(id: WorkerId, registry: &Registry, seed: u64, log: LogBatch) -> Self {
        Self {
            id,
            connections: Arc::clone(registry.connections()),
            log,
            spans: SpanBatch::new(Arc::clone(registry.spans())),
            history: HistoryBatch::new(Arc::clone(registry.tail().history())),
            recorder: Arc::clone(registry.recorder()),
            outcomes: OutcomeRecorder::new(id, Arc::clone(registry.outcomes())),
            tail: Arc::clone(registry.tail()),
            automatic_certificates: Arc::clone(registry.automatic_certificates()),
            bans: Arc::clone(registry.bans()),
            script_stats: Arc::clone(registry.script_stats()),
            sessions: Arc::clone(registry.sessions()),
            cache: Arc::clone(registry.cache()),
            renewals: Arc::clone(registry.renewals()),
            purges: Arc::clone(registry.purges()),
            sharing: Arc::clone(registry.sharing()),
            limits: Arc::clone(registry.limits()),
            reached_limits: RefCell::default(),
            published: Arc::clone(registry.published()),
            random: RefCell::new(SplitMix64::new(seed ^ (u64::from(id.0) << 48))),
            generation: Cell::new(0),
            swept: Cell::new(0),
            rule_changes: RuleChanges::default(),
            listeners: RefCell::default(),
            token_cache: RefCell::default(),
            pass_key: RefCell::default(),
            pools: RefCell::default(),
        }
    }

    /// The key for challenges and logins without a secret of their own.
    pub fn pass_key(&self) -> Rc<PassKey> {
        let generation = self.published.generation();
        if let Some((derived_at, key)) = &*self.pass_key.borrow()
            && *derived_at == generation
        {
            return Rc::clone(key);
        }

        let snapshot = self.published.load();
        let secret = snapshot.config.shared_key().unwrap_or(&snapshot.secret.key);
        let key = Rc::new(PassKey::new(secret.reveal().as_bytes()));

        self.pass_key.replace(Some((generation, Rc::clone(&key))));
        key
    }

    /// Like [`RateLimiter::take`]; for a shared limit, the other nodes learn of the request.
    ///
    /// # Errors
    /// The time until the next request is allowed.
    #[inline]
    pub fn take_from(
        &self,
        limiter: &RateLimiter,
        client: RateLimitKey,
        now: Duration,
    ) -> Result<(), Duration> {
        limiter.take(client, now)?;
        if limiter.is_shared() {
            self.sharing.record(self.id, limiter.number(), client);
        }
        Ok(())
    }

    /// Counts the end of a request or a connection towards the listener's `ban`. `forwarded` is
    /// the client that a trusted proxy reports.
    #[inline]
    pub fn count_offence(
        &self,
        view: &ListenerView,
        reason: Reason,
        peer: ClientAddr,
        forwarded: Option<ClientAddr>,
    ) {
        if view.offences.is_some() && reason != Reason::Finished {
            let own = || {
                peer.ip().filter(|ip| !view.http.settings.trust_forwarded.trusts_peer(Some(*ip)))
            };
            self.check_offence(view, reason, forwarded.map_or_else(own, ClientAddr::ip));
        }
    }

    #[inline(never)]
    fn check_offence(&self, view: &ListenerView, reason: Reason, client: Option<IpAddr>) {
        let listener = &view.config;
        let (Some(rule), Some(offences), Some(client)) = (&listener.ban, &view.offences, client)
        else {
            return;
        };
        let client = client.to_canonical();
        let is_offence = reason == Reason::TargetRejected || rule.on.contains(&reason);
        if !is_offence || listener.is_exempt_from_bans(client) {
            return;
        }
        let (key, now) = (offences.keys().of_address(client), uptime());
        if self.take_from(offences, key, now).is_err() || offences.left(key, now).is_err() {
            self.bans.report(Offender {
                listener: listener.name.clone(),
                rule: Arc::clone(rule),
                client,
                reason,
            });
        }
    }

    /// The country of an address, if `[geo]` knows it.
    pub fn country(&self, ip: Option<IpAddr>) -> Option<Country> {
        self.published.load().base.geo.as_ref()?.country(ip?).ok()?
    }

    /// The autonomous system of an address, if `[geo]` knows it.
    pub fn asn(&self, ip: Option<IpAddr>) -> Option<u32> {
        self.published.load().base.geo.as_ref()?.asn(ip?).ok()?
    }

    /// Verifies a client's token, unless this worker knows it from an earlier request.
    ///
    /// # Errors
    /// Like [`Verifier::verify`](evenkeel_auth::jwt::Verifier::verify), and `KeysMissing` if there
    /// are no keys yet.
    pub fn verify(&self, tokens: &TokenVerifier, token: &str) -> Result<Rc<VerifiedToken>, Reason> {
        tokens.verify(&mut self.token_cache.borrow_mut(), token)
    }

    /// This worker's own reference to a pool.
    #[inline]
    pub fn hold(&self, pool: &Arc<Pool>) -> PoolRef {
        if let Some(held) = self.pools.borrow().get(&pool.number)
            && Arc::ptr_eq(&held.0.0, pool)
        {
            return held.clone();
        }
        self.hold_anew(pool)
    }

    #[cold]
    fn hold_anew(&self, pool: &Arc<Pool>) -> PoolRef {
        let held = PoolRef::from(Arc::clone(pool));
        self.pools.borrow_mut().insert(pool.number, held.clone());
        held
    }

    /// The listener's current view, or its last one if it was removed; `None` if there never was
    /// such a listener.
    pub fn view(&self, name: &ListenerName) -> Option<CachedView> {
        let newest = self.published.generation();
        if self.generation.get() != newest {
            let snapshot = self.published.load();
            let views = snapshot.listeners.iter().map(|(name, view)| {
                (
                    name.clone(),
                    Rc::new(LocalListener { listener: Arc::clone(view), worker: self.id }),
                )
            });
            // A removed listener stays until its last client on this worker has been admitted; see
            // `forget`.
            self.listeners.borrow_mut().extend(views);
            self.generation.set(snapshot.generation);
        }
        let listener = self.listeners.borrow().get(name).cloned()?;
        Some(CachedView { generation: self.generation.get(), superseded: false, listener })
    }

    /// The configuration in force.
    pub fn config(&self) -> Arc<Config> {
        Arc::clone(&self.published.load().config)
    }

    /// The result of `local_addr`, if it is a virtual address. Without VRRP, nothing is called.
    pub(crate) fn virtual_address(
        &self,
        local_addr: &dyn Fn() -> Option<SocketAddr>,
    ) -> Option<IpAddr> {
        let snapshot = self.published.peek();
        let routers = &snapshot.config.routers;
        if routers.is_empty() {
            return None;
        }

        let ip = local_addr()?.ip().to_canonical();
        routers.iter().any(|router| router.has_address(ip)).then_some(ip)
    }

    /// The number of the newest snapshot.
    #[inline]
    pub fn generation(&self) -> u64 {
        self.published.generation()
    }

    /// The current version of a pool; `None` if it was removed.
    pub fn pool(&self, name: &PoolName) -> Option<PoolRef> {
        self.published.load().pools.get(name).map(|pool| self.hold(pool))
    }

    /// The current version of a pool or of a subset; `None` if the pool was removed.
    pub fn current(&self, pool: &Pool) -> Option<PoolRef> {
        match pool.subset() {
            Some(subset) => self.subset(pool.name(), subset),
            None => self.pool(pool.name()),
        }
    }

    /// Like [`Worker::pool`], with only the targets of `subset`.
    pub fn subset(&self, name: &PoolName, subset: &Subset) -> Option<PoolRef> {
        let snapshot = self.published.load();
        let whole = snapshot.pools.get(name)?;

        if let Some(held) = self.pools.borrow().get(&whole.subset_number(subset))
            && held.is_subset_of(whole, subset)
        {
            return Some(held.clone());
        }
        Some(self.hold(&whole.narrowed_to(subset)))
    }

    /// Like [`Worker::pool`], but also finds a removed pool that still has work.
    pub(crate) fn listed_pool(&self, name: &str) -> Option<PoolRef> {
        self.published.load().listed_pool(name).map(|pool| self.hold(pool))
    }

    /// Notes that a limit has made it leave something out. It is reported at the next tick.
    #[cold]
    pub fn report_limit(&self, limit: Limit) {
        let mut reached = self.reached_limits.borrow_mut();
        if !reached.contains(&limit) {
            reached.push(limit);
        }
    }

    /// Whether an idle connection may stay: its target still exists, is neither draining nor
    /// disabled, and has not got a limit since. `is_counted` says whether it counts towards that.
    pub fn may_keep_idle(&self, target: TargetId, is_counted: bool) -> bool {
        self.published.load().may_keep_idle(target, is_counted)
    }

    /// Releases what belongs to older snapshots and is no longer used; called now and then.
    pub fn tick(&self) {
        for limit in self.reached_limits.borrow_mut().drain(..) {
            self.limits.report(limit, "");
        }

        let snapshot = self.published.load();
        if self.rule_changes.handle_tick(&snapshot.config, uptime()) {
            self.close_denied(&snapshot.config);
        }
        if self.swept.replace(snapshot.generation) == snapshot.generation {
            return;
        }
        let is_current = |held: &PoolRef| {
            snapshot.pools.get(held.name()).is_some_and(|pool| Arc::ptr_eq(pool, &held.0.0))
        };
        self.pools.borrow_mut().retain(|_, held| is_current(held));
    }

    /// Waits until the rules of access may have changed.
    pub async fn rules_changed(&self) {
        self.rule_changes.wait().await;
    }

    /// A number that grows whenever the rules of access may have changed.
    #[inline]
    pub fn rules_version(&self) -> u64 {
        self.rule_changes.count.get()
    }

    /// Closes the TCP connections whose listener no longer admits their clients.
    fn close_denied(&self, config: &Config) {
        let restricted: HashMap<&ListenerName, &AccessList> = (config.listeners.iter())
            .filter(|listener| listener.protocol() == Protocol::Tcp && !listener.access.is_empty())
            .map(|listener| (&listener.name, &listener.access))
            .collect();
        if restricted.is_empty() {
            return;
        }

        for connection in self.connections.of_worker(self.id) {
            if let Some(access) = restricted.get(&connection.listener)
                && access.surely_rejects(connection.client.ip())
            {
                self.connections.close(connection.id());
            }
        }
    }

    /// Drops a removed listener, once its sockets on this worker are closed.
    pub fn forget(&self, name: &ListenerName) {
        if !self.published.load().listeners.contains_key(name) {
            self.listeners.borrow_mut().remove(name);
        }
    }

    /// Updates an outdated view. If the listener was removed or changed its protocol, its
    /// connections keep the last one. Returns whether it may have changed.
    #[inline]
    pub fn refresh(&self, view: &mut CachedView) -> bool {
        let is_outdated = view.generation != self.published.generation();
        if is_outdated {
            let name = view.config.name.clone();
            match self.view(&name) {
                Some(newer) if newer.config.protocol() == view.config.protocol() => *view = newer,
                _ => (view.generation, view.superseded) = (self.generation.get(), true),
            }
        }
        is_outdated
    }

    /// Whether memory is nearly exhausted, so that new work must be rejected.
    #[inline]
    pub fn is_short_of_memory(&self) -> bool {
        self.published.memory_percent() >= MEMORY_FULL_PERCENT
    }

    /// Whether memory is scarce, so that spare buffers should be released.
    pub fn is_memory_scarce(&self) -> bool {
        self.published.memory_percent() >= MEMORY_SCARCE_PERCENT
    }

    /// Random bits, not for cryptography.
    pub fn random(&self) -> u64 {
        self.random.borrow_mut().next_u64()
    }

    /// A selection context for this client, with fresh random bits.
    #[inline]
    pub fn selection_context(&self, client: ClientAddr, now: Instant) -> SelectionContext {
        let random = self.random.borrow_mut().next_u64();
        SelectionContext {
            worker: self.id,
            client,
            random,
            now: uptime_at(now),
            bound_target: None,
            is_upgrade: false,
            page: None,
            affinity_addr: client.ip(),
        }
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_config::{EmptySource, load};

    use super::*;

    #[test]
    fn a_worker_keeps_no_entry_for_a_removed_pool() {
        let config = |pool: &str| {
            let listener = "[listener.web]\nbind = '127.0.0.1:0'\nprotocol = 'tcp'";
            let text =
                format!("{listener}\npool = '{pool}'\n[pool.{pool}]\ntargets = ['unix:/{pool}']");
            load(&text, "test", &EmptySource).unwrap()
        };
        let registry = Registry::new(1, config("a"), 1);
        let worker = Worker::new(WorkerId(0), &registry, 7, LogBatch::new(None));

        for pool in ["b", "c", "d"] {
            registry.apply(config(pool));
            worker.pool(&PoolName::new(pool).unwrap()).unwrap();
            worker.tick();
        }
        assert_eq!(worker.pools.borrow().len(), 1);
    }
}
