//! The only writer of routing state.
//!
//! Everything that changes a target's status (a configuration, a contribution, an operator, a
//! probe, a lease's outcome, a resolved name) enters here, passes through the
//! [store](crate::store), and results in one new snapshot and one event per change. Only the
//! control plane calls it; the proxies never wait for its lock.
//!
//! This file applies configurations and publishes snapshots. Each other kind of change has a module.

pub(crate) mod agents;
pub(crate) mod credentials;
pub(crate) mod deployments;
pub(crate) mod discovery;
pub(crate) mod health;
pub(crate) mod orders;
pub(crate) mod sleep;
pub(crate) mod sources;
pub(crate) mod targets;

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use evenkeel_bans::{Bans, Clock};
use evenkeel_cache::{Purge, ResponseCache};
use evenkeel_config::{Change, Config, ServiceError, ServicePort};
use evenkeel_telemetry::SpanQueue;
use evenkeel_telemetry::otlp::MetricHistory;
use evenkeel_tls::TokenKey;
use evenkeel_types::{PoolName, Reason, TargetId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc, watch};

use crate::access::renewals::SessionRenewals;
use crate::access::sharing::Sharing;
use crate::certificates::automatic::AutomaticCertificates;
use crate::clock::{unix_time, uptime};
use crate::cluster::nodes::ClusterState;
use crate::cluster::session_sharing::SessionSharing;
use crate::cluster::tunnels::TunnelRegistry;
use crate::cluster::vrrp::VirtualRouters;
use crate::command_queue::CommandQueue;
use crate::connections::Connections;
use crate::events::{EventKind, Events};
use crate::flight_recorder::FlightRecorder;
use crate::notifications::Notifications;
use crate::outcome_log::OutcomeLog;
use crate::pools::affinity_cookies::random_key;
use crate::pools::content_version::is_replaced;
use crate::pools::deployed::DeployedPools;
use crate::pools::pool::TargetReport;
use crate::snapshot::route_filters::FilterCompiler;
use crate::snapshot::view::{Snapshot, SnapshotHolder};
use crate::stats::process_stats::ProcessStats;
use crate::stats::reached_limits::ReachedLimits;
use crate::stats::script_stats::ScriptStats;
use crate::store::{
    ChangeOrigin, Command, CommandEffects, MemberStates, PreparedConfig, RegistryError,
    RoutingState,
};
use crate::tail::RequestTail;

/// Capacity of the channel for reports from the proxies. If it is full, later failures report the
/// same again.
const MAX_PENDING_REPORTS: usize = 1024;

/// The targets of Kubernetes Services, or why each has none.
pub type ServiceTargets = HashMap<ServicePort, Result<Vec<evenkeel_config::Target>, ServiceError>>;

/// The only writer of routing state.
#[derive(Debug)]
pub struct Registry {
    published: Arc<SnapshotHolder>,
    events: Arc<Events>,
    connections: Arc<Connections>,
    routers: VirtualRouters,
    spans: Arc<SpanQueue>,
    metric_history: parking_lot::Mutex<MetricHistory>,
    recorder: Arc<FlightRecorder>,
    outcomes: Arc<OutcomeLog>,
    tail: Arc<RequestTail>,
    automatic_certificates: Arc<AutomaticCertificates>,
    bans: Arc<Bans>,
    script_stats: Arc<ScriptStats>,
    notifications: Notifications,
    sessions: Arc<SessionSharing>,
    cache: Arc<ResponseCache>,
    purges: Arc<CommandQueue<Purge, usize>>,
    renewals: Arc<SessionRenewals>,
    lookups: CommandQueue<Arc<str>, ()>,
    sharing: Arc<Sharing>,
    limits: Arc<ReachedLimits>,
    changes: watch::Sender<u64>,
    signals: Mutex<Option<mpsc::Receiver<TargetReport>>>,
    nodes: ClusterState,
    tunnels: TunnelRegistry,
    deferred: Notify,
    store: Mutex<RoutingState>,
    changing: tokio::sync::Mutex<()>,
    /// The sources whose first contribution readiness waits for.
    awaited_sources: Mutex<Vec<String>>,
    service_targets: watch::Sender<Option<ServiceTargets>>,
    own_key: TokenKey,
    /// It is locked before `store`.
    order_times: Mutex<orders::OrderTimes>,
    node_phases: sleep::NodePhases,
    process_stats: ProcessStats,
}

impl Registry {
    /// A registry for `workers` workers, with this configuration applied. Its routes have no
    /// filters, so it must not serve HTTP; see [`Registry::with_filters`].
    pub fn new(workers: usize, config: Config, seed: u64) -> Self {
        Self::with_filters(workers, config, seed, None, |_| None)
    }

    /// A registry whose routes get their filters from `compile`. With the [`Registry::own_key`] of
    /// an earlier registry, the cookies of that one stay valid.
    pub fn with_filters(
        workers: usize,
        config: Config,
        seed: u64,
        key: Option<TokenKey>,
        compile: FilterCompiler,
    ) -> Self {
        let own_key = key.unwrap_or_else(random_key);
        let cache = Arc::new(ResponseCache::new(config.cache.memory, RandomState::new()));
        let (signals, received) = mpsc::channel(MAX_PENDING_REPORTS);
        let store =
            RoutingState::new(workers, config, seed, signals, own_key.clone(), compile, uptime());
        let published = Arc::new(SnapshotHolder::new(Arc::clone(store.last())));
        Self {
            outcomes: Arc::new(OutcomeLog::new(workers, Arc::clone(&published))),
            published,
            events: Arc::new(Events::new()),
            connections: Arc::new(Connections::new(workers)),
            routers: VirtualRouters::default(),
            spans: Arc::new(SpanQueue::new()),
            metric_history: parking_lot::Mutex::default(),
            recorder: Arc::new(FlightRecorder::new()),
            tail: Arc::default(),
            automatic_certificates: Arc::default(),
            bans: Arc::new(Bans::new(RandomState::new().hash_one(()), Clock { uptime, unix_time })),
            script_stats: Arc::default(),
            notifications: Notifications::default(),
            sessions: Arc::default(),
            cache,
            purges: Arc::default(),
            renewals: Arc::default(),
            lookups: CommandQueue::default(),
            sharing: Arc::new(Sharing::new(workers)),
            limits: Arc::default(),
            changes: watch::channel(0).0,
            signals: Mutex::new(Some(received)),
            nodes: ClusterState::default(),
            tunnels: TunnelRegistry::new(workers),
            deferred: Notify::new(),
            store: Mutex::new(store),
            changing: tokio::sync::Mutex::default(),
            awaited_sources: Mutex::default(),
            service_targets: watch::Sender::new(None),
            own_key,
            order_times: Mutex::default(),
            node_phases: Mutex::default(),
            process_stats: ProcessStats::default(),
        }
    }

    /// A random key that an upgrade keeps. It is the first [`Snapshot::secret`].
    pub fn own_key(&self) -> &TokenKey {
        &self.own_key
    }

    /// The stored responses.
    pub fn cache(&self) -> &Arc<ResponseCache> {
        &self.cache
    }

    /// The sessions of logins that have refresh tokens.
    pub fn renewals(&self) -> &Arc<SessionRenewals> {
        &self.renewals
    }

    /// The purges that clients request. The reply is how many responses this node has removed.
    pub fn purges(&self) -> &Arc<CommandQueue<Purge, usize>> {
        &self.purges
    }

    /// The counters of scripts.
    pub fn script_stats(&self) -> &Arc<ScriptStats> {
        &self.script_stats
    }

    /// Whether other processes serve the same sessions.
    pub fn sessions(&self) -> &Arc<SessionSharing> {
        &self.sessions
    }

    /// Whether this process has just started, and may still get issued sessions from its peers.
    pub fn awaits_sessions(&self) -> bool {
        if !self.sessions().awaits_tables() {
            return false;
        }

        let snapshot = self.snapshot();
        let mut affinities = snapshot.config.pools.iter().filter_map(|pool| pool.affinity.as_ref());
        affinities.any(evenkeel_config::Affinity::learns)
    }

    /// The state of notifications.
    pub fn notifications(&self) -> &Notifications {
        &self.notifications
    }

    /// Who is banned.
    pub fn bans(&self) -> &Arc<Bans> {
        &self.bans
    }

    /// What shared rate limits have admitted.
    pub fn sharing(&self) -> &Arc<Sharing> {
        &self.sharing
    }

    /// The limits that have recently made the balancer drop or ignore something.
    pub fn limits(&self) -> &Arc<ReachedLimits> {
        &self.limits
    }

    /// Stats about stalled workers and affinity table sync.
    pub fn process_stats(&self) -> &ProcessStats {
        &self.process_stats
    }

    /// The snapshot holder that the proxies read.
    pub fn published(&self) -> &Arc<SnapshotHolder> {
        &self.published
    }

    /// The current snapshot.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.published.load()
    }

    /// The stream of events.
    pub fn events(&self) -> &Arc<Events> {
        &self.events
    }

    /// The nodes of the cluster.
    pub fn nodes(&self) -> &ClusterState {
        &self.nodes
    }

    /// The connections of agents, and to other nodes.
    pub fn tunnels(&self) -> &TunnelRegistry {
        &self.tunnels
    }

    /// The open client connections.
    pub fn connections(&self) -> &Arc<Connections> {
        &self.connections
    }

    /// Blocks other configuration changes until the guard is dropped. Take it before reading the
    /// configuration in order to apply a new one, and before changing a part of it; otherwise one
    /// change could undo another.
    pub async fn lock_changes(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.changing.lock().await
    }

    /// The virtual routers.
    pub fn routers(&self) -> &VirtualRouters {
        &self.routers
    }

    /// What has been exported by OTLP. Workers never take this lock.
    pub fn metric_history(&self) -> parking_lot::MutexGuard<'_, MetricHistory> {
        self.metric_history.lock()
    }

    /// The spans of traced requests.
    pub fn spans(&self) -> &Arc<SpanQueue> {
        &self.spans
    }

    /// The certificates that are obtained from CAs.
    pub fn automatic_certificates(&self) -> &Arc<AutomaticCertificates> {
        &self.automatic_certificates
    }

    /// The watchers of requests.
    pub fn tail(&self) -> &Arc<RequestTail> {
        &self.tail
    }

    /// What clients have got in the last minutes.
    pub fn outcomes(&self) -> &Arc<OutcomeLog> {
        &self.outcomes
    }

    /// The flight recorder.
    pub fn recorder(&self) -> &Arc<FlightRecorder> {
        &self.recorder
    }

    /// Receives the number of each new generation.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Applies a whole configuration in one swap, and returns what changed. Targets that stay keep
    /// their counters, health states and admin states.
    pub fn apply(&self, config: impl Into<PreparedConfig>) -> Vec<Change> {
        self.apply_and_report(config.into(), Command::Apply)
    }

    /// Like [`Registry::apply`] for an earlier configuration, which gets its deployed targets back.
    pub fn roll_back(&self, config: impl Into<PreparedConfig>) -> Vec<Change> {
        self.apply_and_report(config.into(), Command::RollBack)
    }

    /// Like [`Registry::apply`], with these deployments in place of the present ones.
    pub fn apply_deployed(
        &self,
        config: impl Into<PreparedConfig>,
        pools: DeployedPools,
    ) -> Vec<Change> {
        self.apply_and_report(config.into(), |config| Command::SetDeployed {
            config: Some(config),
            pools,
        })
    }

    /// It follows the swap, so that no old target can respond for the new content version.
    fn update_cache(&self, before: &Snapshot, after: &Snapshot) {
        if Arc::ptr_eq(&before.config, &after.config) {
            return;
        }

        self.cache.set_limit(after.config.cache.memory);
        for (name, old) in &before.pools {
            match after.pools.get(name) {
                Some(pool) if is_replaced(&old.config, &pool.config) => {
                    self.cache.retire_pool(name.as_str(), || pool.live.content_version.advance());
                }
                Some(_) => {}
                None => {
                    self.cache.retire_pool(name.as_str(), || old.live.content_version.advance());
                }
            }
        }
    }

    fn apply_and_report(
        &self,
        prepared: PreparedConfig,
        command: impl FnOnce(Arc<Config>) -> Command<'static>,
    ) -> Vec<Change> {
        self.lock().prepared = prepared.work;
        let command = command(prepared.config);

        // Only commands about a single target can fail.
        let effects = self.change(command, ChangeOrigin::Operator).unwrap_or_default();
        let lines = effects.changes.iter().map(ToString::to_string).collect();
        self.events.emit(EventKind::Config { lines, applied: true }, Reason::Finished);
        self.outcomes.note_reload(&effects.changes);
        effects.changes
    }

    /// Records that a configuration was rejected.
    pub fn report_rejected(&self, lines: Vec<String>, reason: Reason) {
        self.events.emit(EventKind::Config { lines, applied: false }, reason);
    }

    /// Makes this target the primary that its pool uses, for as long as it is available.
    pub(crate) fn select_primary(&self, pool: &str, target: TargetId) {
        let _ = self.change(Command::SelectPrimary { pool, target }, ChangeOrigin::Operator);
    }

    /// Continues the states that members had in an earlier process.
    pub(crate) fn resume_members(&self, pools: &MemberStates) {
        let _ = self.change(Command::ResumeMembers(pools), ChangeOrigin::Operator);
    }

    /// Reads what snapshots do not show.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&RoutingState) -> T) -> T {
        read(&self.lock())
    }

    /// Lets requests for these endpoints wait for agents, and publishes all pending changes.
    pub fn expect_agents(&self, endpoints: &[PoolName]) {
        let _ = self.change(Command::ExpectAgents(endpoints), ChangeOrigin::Operator);
    }

    /// Advances time: ends ejections and publishes deferred changes. Returns the latest time for
    /// the next call; [`Registry::deferred`] may signal that it is needed earlier.
    pub fn poll(&self) -> Option<Duration> {
        self.change(Command::Tick, ChangeOrigin::Observer).unwrap_or_default().due
    }

    /// Publishes all pending changes now.
    pub fn flush(&self) {
        let _ = self.change(Command::Tick, ChangeOrigin::Operator);
    }

    /// Waits until a change has been made that a later [`Registry::poll`] must publish.
    pub async fn deferred(&self) {
        self.deferred.notified().await;
    }

    /// The only way in: one change at a time, published and reported in order.
    pub(crate) fn change(
        &self,
        command: Command<'_>,
        origin: ChangeOrigin,
    ) -> Result<CommandEffects, RegistryError> {
        let mut store = self.lock();
        let begun = Instant::now();
        let mut effects = store.handle(command, origin, uptime())?;
        if let Some(snapshot) = effects.snapshot.take() {
            let generation = snapshot.generation;
            let before = self.published.load();
            self.published.swap(Arc::clone(&snapshot));
            self.update_cache(&before, &snapshot);
            self.changes.send_replace(generation);
            for (kind, reason) in effects.events.drain(..) {
                self.events.emit(kind, reason);
            }
            if origin == ChangeOrigin::Observer && store.is_large() {
                store.record_publish_time(begun.elapsed(), uptime());
            }
        }
        if effects.deferred {
            self.deferred.notify_one();
        }
        Ok(effects)
    }

    fn awaited_sources(&self) -> MutexGuard<'_, Vec<String>> {
        self.awaited_sources.lock()
    }

    fn lock(&self) -> MutexGuard<'_, RoutingState> {
        // A panic cannot leave the routing state half-changed, and continuing is better than losing
        // the control plane.
        self.store.lock()
    }

    /// Pretends that publishing took this long.
    #[cfg(test)]
    pub(crate) fn spend(&self, time: Duration) {
        self.lock().record_publish_time(time, uptime());
    }
}
