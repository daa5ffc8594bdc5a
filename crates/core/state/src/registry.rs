//! The only writer of routing state.
//!
//! Everything that changes a target's status (a configuration, a contribution, an operator, a
//! probe, a lease's outcome, a resolved name) enters here, passes through the
//! [store](crate::store), and results in one new snapshot and one event per change. Only the
//! control plane calls it; the proxies never wait for its lock.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use evenkeel_auth::jwt::VerifyingKeys;
use evenkeel_bans::{Bans, Clock};
use evenkeel_cache::ResponseCache;
use evenkeel_config::contribution::{Contribution, Contributions, Rejection};
use evenkeel_config::edit::TargetEdit;
use evenkeel_config::{Change, Config, ExpiryWarning, ServicePort};
use evenkeel_health::Outcome;
use evenkeel_tls::TokenKey;
use evenkeel_types::{AgentId, PoolName, Reason, TargetAddr, TargetId};
use tokio::sync::{Notify, mpsc, watch};

use crate::access::jwt::KeySet;
use crate::access::sharing::Sharing;
use crate::certificates::CertificateRenewal;
use crate::certificates::automatic::AutomaticCertificates;
use crate::clock::{unix_time, uptime};
use crate::cluster::nodes::ClusterState;
use crate::cluster::tunnels::TunnelRegistry;
use crate::cluster::vrrp::VirtualRouters;
use crate::connections::Connections;
use crate::events::{EventKind, Events};
use crate::flight_recorder::FlightRecorder;
use crate::pools::affinity_cookies::random_key;
use crate::pools::content_version::is_replaced;
use crate::pools::deployed::{DeployedPools, DeployedTargets};
use crate::pools::pool::{Observation, PoolEdit, TargetReport};
use crate::pools::target::StaleAddresses;
use crate::snapshot::route_filters::FilterCompiler;
use crate::snapshot::view::{Snapshot, SnapshotHolder};
use crate::stats::process_stats::ProcessStats;
use crate::status::error_detail::ErrorDetail;
use crate::store::{
    ChangeOrigin, Command, CommandEffects, MemberStates, RegistryError, RoutingState, error_event,
};
use crate::tail::RequestTail;
use evenkeel_telemetry::SpanQueue;
use evenkeel_telemetry::otlp::MetricHistory;

/// Capacity of the channel for reports from the proxies. If it is full, later failures report the
/// same again.
const MAX_PENDING_REPORTS: usize = 1024;

/// The targets of Kubernetes Services, or why each has none.
pub type ServiceTargets = HashMap<ServicePort, Result<Vec<evenkeel_config::Target>, String>>;

/// The only writer of routing state.
#[derive(Debug)]
pub struct Registry {
    published: Arc<SnapshotHolder>,
    events: Arc<Events>,
    connections: Arc<Connections>,
    routers: VirtualRouters,
    spans: Arc<SpanQueue>,
    metric_history: std::sync::Mutex<MetricHistory>,
    recorder: Arc<FlightRecorder>,
    tail: Arc<RequestTail>,
    automatic_certificates: Arc<AutomaticCertificates>,
    bans: Arc<Bans>,
    cache: Arc<ResponseCache>,
    sharing: Arc<Sharing>,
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
        Self {
            published: Arc::new(SnapshotHolder::new(Arc::clone(store.last()))),
            events: Arc::new(Events::new()),
            connections: Arc::new(Connections::new(workers)),
            routers: VirtualRouters::default(),
            spans: Arc::new(SpanQueue::new()),
            metric_history: std::sync::Mutex::default(),
            recorder: Arc::new(FlightRecorder::new()),
            tail: Arc::default(),
            automatic_certificates: Arc::default(),
            bans: Arc::new(Bans::new(RandomState::new().hash_one(()), Clock { uptime, unix_time })),
            cache,
            sharing: Arc::new(Sharing::new(workers)),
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
            process_stats: ProcessStats::default(),
        }
    }

    /// What cookies are signed with if no secret is configured.
    pub fn own_key(&self) -> &TokenKey {
        &self.own_key
    }

    /// The stored responses.
    pub fn cache(&self) -> &Arc<ResponseCache> {
        &self.cache
    }

    /// Who is banned.
    pub fn bans(&self) -> &Arc<Bans> {
        &self.bans
    }

    /// What shared rate limits have admitted.
    pub fn sharing(&self) -> &Arc<Sharing> {
        &self.sharing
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
    pub fn metric_history(&self) -> std::sync::MutexGuard<'_, MetricHistory> {
        self.metric_history.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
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

    /// The flight recorder.
    pub fn recorder(&self) -> &Arc<FlightRecorder> {
        &self.recorder
    }

    /// Receives the number of each new generation.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// The proxies' reports. Can be taken once, by the task that passes them to
    /// [`Registry::handle_report`].
    pub fn take_reports(&self) -> Option<mpsc::Receiver<TargetReport>> {
        self.signals.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Applies a whole configuration in one swap, and returns what changed. Targets that stay keep
    /// their counters, health states and admin states.
    pub fn apply(&self, config: Config) -> Vec<Change> {
        self.apply_and_report(Command::Apply(Arc::new(config)))
    }

    /// Like [`Registry::apply`] for an earlier configuration, which gets its deployed targets back.
    pub fn roll_back(&self, config: Config) -> Vec<Change> {
        self.apply_and_report(Command::RollBack(Arc::new(config)))
    }

    /// It follows the swap, so that no old target can respond for the new content version.
    fn update_cache(&self, before: &Snapshot, after: &Snapshot) {
        if Arc::ptr_eq(&before.config, &after.config) {
            return;
        }

        self.cache.set_limit(after.config.cache.memory);
        for (name, pool) in &after.pools {
            if before.pools.get(name).is_some_and(|old| is_replaced(&old.config, &pool.config)) {
                pool.live.content_version.advance();
            }
        }
    }

    fn apply_and_report(&self, command: Command<'_>) -> Vec<Change> {
        // Only commands about a single target can fail.
        let effects = self.change(command, ChangeOrigin::Operator).unwrap_or_default();
        let lines = effects.changes.iter().map(ToString::to_string).collect();
        self.events.emit(EventKind::Config { lines, applied: true }, Reason::Finished);
        effects.changes
    }

    /// Sets what keeps and checks contributions, before the first one, and the sources that
    /// readiness waits for.
    pub fn accept_contributions(&self, sources: Contributions, awaited: Vec<String>) {
        self.lock().accept_contributions(sources);
        *self.awaited_sources() = awaited;
    }

    /// Replaces the objects of a source in one swap or, with `None`, removes the source. Returns
    /// its rejected objects.
    pub fn contribute(&self, source: &str, objects: Option<Contribution>) -> Vec<Rejection> {
        // Only commands about a single target can fail.
        let _ = self.change(Command::Contribute { source, objects }, ChangeOrigin::Operator);
        self.awaited_sources().retain(|awaited| awaited != source);
        self.snapshot().rejections_of(source)
    }

    /// Passes the endpoints of Services from the Kubernetes client to the pools that discover them.
    /// It holds `None` in a process without that client.
    pub fn service_targets(&self) -> &watch::Sender<Option<ServiceTargets>> {
        &self.service_targets
    }

    /// Whether readiness still waits for this source.
    pub fn awaits(&self, source: &str) -> bool {
        self.awaited_sources().iter().any(|awaited| awaited == source)
    }

    /// Makes readiness wait for the next contribution of this source.
    pub fn await_source(&self, source: &str) {
        self.awaited_sources().push(source.to_owned());
    }

    /// A source that readiness still waits for.
    pub fn awaited_source(&self) -> Option<String> {
        self.awaited_sources().first().cloned()
    }

    /// Records that a configuration was rejected.
    pub fn report_rejected(&self, lines: Vec<String>, reason: Reason) {
        self.events.emit(EventKind::Config { lines, applied: false }, reason);
    }

    /// Applies certificate files that were read again.
    pub fn renew(&self, renewed: &[CertificateRenewal]) {
        // Only commands about a single target can fail.
        let _ = self.change(Command::Renew(renewed), ChangeOrigin::Operator);
    }

    /// Emits an event for a certificate that expires soon or has expired.
    pub fn report_expiry(&self, expiry: ExpiryWarning) {
        let kind = EventKind::Certificate { file: expiry.file, error: Some(expiry.what) };
        self.events.emit(kind, Reason::CertificateExpires);
    }

    /// Adds a target to a pool.
    pub fn add_target(
        &self,
        pool: &str,
        target: evenkeel_config::Target,
    ) -> Result<(), RegistryError> {
        self.change(Command::Add { pool, target }, ChangeOrigin::Operator).map(drop)
    }

    /// Removes a target. Leases that are held continue; no new ones begin.
    pub fn remove_target(&self, pool: &str, address: &TargetAddr) -> Result<(), RegistryError> {
        self.change(Command::Remove { pool, address }, ChangeOrigin::Operator).map(drop)
    }

    /// Changes a target's weight, priority, limit or admin state.
    pub fn edit_target(
        &self,
        pool: &str,
        address: &TargetAddr,
        edit: TargetEdit,
    ) -> Result<(), RegistryError> {
        self.change(Command::Edit { pool, address, edit }, ChangeOrigin::Operator).map(drop)
    }

    /// Sets the new targets of a pool's deployment, which get `canary_percent` of its new clients.
    /// Those that were staged before are removed once they have drained.
    pub fn stage(&self, pool: &str, targets: Vec<evenkeel_config::Target>, canary_percent: u8) {
        let _ =
            self.change(Command::Stage { pool, targets, canary_percent }, ChangeOrigin::Operator);
    }

    /// Replaces the targets of a pool in one swap. The old ones are removed once they have drained.
    pub fn switch(&self, pool: &PoolName, deployed: DeployedTargets) {
        let _ = self.change(Command::Switch { pool, deployed }, ChangeOrigin::Operator);

        // A new version may run at the addresses of the old one.
        if let Some(pool) = self.snapshot().pools.get(pool) {
            pool.live.content_version.advance();
        }
    }

    /// Continues the deployments of an earlier process, for the pools that they still apply to.
    pub fn resume_deployments(&self, pools: DeployedPools) {
        if !pools.is_empty() {
            let _ = self.change(Command::ResumeDeployments(pools), ChangeOrigin::Operator);
        }
    }

    /// Changes the admin state of a pool. Leases that are held continue.
    pub fn edit_pool(&self, pool: &str, edit: PoolEdit) -> Result<(), RegistryError> {
        self.change(Command::EditPool { pool, edit }, ChangeOrigin::Operator).map(drop)
    }

    /// Completes the drain of a target or, without one, of a pool: until it is enabled, clients with
    /// affinity go elsewhere too.
    pub fn end_affinity(
        &self,
        pool: &str,
        address: Option<&TargetAddr>,
    ) -> Result<(), RegistryError> {
        self.change(Command::EndAffinity { pool, address }, ChangeOrigin::Operator).map(drop)
    }

    /// Sets the targets that a pool's discovery source lists, in addition to the configured ones.
    /// Those that it no longer lists are removed once they have drained.
    pub fn discovered(&self, pool: &str, targets: Vec<evenkeel_config::Target>) {
        let _ = self.change(Command::Discovered { pool, targets }, ChangeOrigin::Observer);
    }

    /// Sets the agents of some endpoints. Those that they no longer have get nothing new.
    pub fn registered(&self, endpoints: Vec<(PoolName, Vec<evenkeel_config::Target>)>) {
        let _ = self.change(Command::Registered(endpoints), ChangeOrigin::Operator);
    }

    /// Ends the ejection of agents that did not respond, and have opened a new tunnel since.
    pub fn readmit_agents(&self, has_new_tunnel: impl Fn(AgentId) -> bool) {
        for pool in self.snapshot().pools.values() {
            let returned = pool.targets.iter().filter(|target| {
                matches!(target.address, TargetAddr::Agent(agent)
                    if target.live.failures_in_a_row() > 0
                        && target.live.last_failure() == Some(Reason::ConnectTimeout)
                        && has_new_tunnel(agent))
            });
            let outcomes: Vec<_> =
                returned.map(|target| (target.id, Outcome::Reconnected)).collect();
            if !outcomes.is_empty() {
                self.handle(pool.name().as_str(), &outcomes);
            }
        }
    }

    /// Sets how many tenths of their weights count for agents that are reached through a node with
    /// little headroom. For all others, the whole weight counts.
    pub fn set_headroom(&self, tenths: HashMap<AgentId, u8>) {
        let _ = self.change(Command::Headroom(tenths), ChangeOrigin::Observer);
    }

    /// Records that a pool's discovery result was applied, or why not. Each change of status is
    /// reported once.
    pub fn record_discovery(&self, pool: &str, error: Option<ErrorDetail>) {
        let snapshot = self.snapshot();
        let Some(pool) = snapshot.pools.get(pool) else { return };
        let (reason, what) = match &error {
            Some(error) => (error.reason, Some(error.what.clone())),
            None => (Reason::DiscoveryRecovered, None),
        };
        if pool.live.discovery.record(error) {
            self.events
                .emit(EventKind::Discovery { pool: pool.name().clone(), error: what }, reason);
        }
    }

    /// Applies the keys that were read from a set's source, or records why they cannot be read.
    /// Each change of status is reported once. Returns whether the keys are new.
    pub fn record_keys(&self, set: &KeySet, read: Result<VerifyingKeys, String>) -> bool {
        let Some(source) = set.source.location.watched_name() else { return false };
        let was_known = set.is_known();
        let (error, is_new) = match read {
            Ok(keys) => (None, set.put(Arc::new(keys))),
            Err(what) => (Some(ErrorDetail { reason: Reason::KeysFailed, what }), false),
        };
        let what = error.as_ref().map(|error| error.what.clone());
        if set.live.record(error) || is_new && was_known {
            let reason = if what.is_some() { Reason::KeysFailed } else { Reason::KeysRenewed };
            self.events.emit(EventKind::Keys { source: source.to_owned(), error: what }, reason);
        }
        is_new
    }

    /// Reports the keys that were left out of a set that has just been applied.
    pub fn report_skipped_keys(&self, set: &KeySet, skipped: String) {
        let source = set.source.location.watched_name().unwrap_or_default().to_owned();
        self.events.emit(EventKind::Keys { source, error: Some(skipped) }, Reason::KeysSkipped);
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
    pub(crate) fn expect_agents(&self, endpoints: &[PoolName]) {
        let _ = self.change(Command::ExpectAgents(endpoints), ChangeOrigin::Operator);
    }

    /// Handles a report from a proxy.
    pub fn handle_report(&self, signal: &TargetReport) {
        match signal.observation {
            Observation::Outcome(outcome) => {
                self.handle(signal.pool.as_str(), &[(signal.target, outcome)]);
            }
            Observation::FirstSuccess => {
                let _ = self.change(
                    Command::MarkProven { pool: signal.pool.as_str() },
                    ChangeOrigin::Observer,
                );
            }
            Observation::ErrorChanged => self.emit_error(signal, None),
            // A good response may have cleared the target's error since.
            Observation::BadResponse(reason, defect) => {
                self.emit_error(signal, Some(ErrorDetail::of_response(reason, defect)));
            }
        }
    }

    fn emit_error(&self, signal: &TargetReport, reported: Option<ErrorDetail>) {
        let snapshot = self.snapshot();
        let target = snapshot.pools.get(&signal.pool).and_then(|pool| pool.target(signal.target));
        let event = target.and_then(|target| error_event(&signal.pool, target, reported));
        event.into_iter().for_each(|(kind, reason)| self.events.emit(kind, reason));
    }

    /// Handles outcomes of probes or traffic, for targets of one pool.
    pub fn handle(&self, pool: &str, outcomes: &[(TargetId, Outcome)]) {
        let _ = self.change(Command::ReportOutcomes { pool, outcomes }, ChangeOrigin::Observer);
    }

    /// Sets the addresses of a name. Without any, its targets become unresolved.
    pub fn resolved(&self, host: &str, addresses: Vec<IpAddr>) {
        self.set_addresses(host, addresses, None);
    }

    /// Sets the addresses of a name; `stale` if they stay in use although no name server confirms
    /// them.
    pub fn set_addresses(&self, host: &str, addresses: Vec<IpAddr>, stale: Option<StaleAddresses>) {
        let _ = self.change(Command::Resolved { host, addresses, stale }, ChangeOrigin::Observer);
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

    /// The addresses that a name resolved to last.
    pub fn addresses(&self, host: &str) -> Option<Arc<[IpAddr]>> {
        self.lock().addresses(host).cloned()
    }

    /// Forgets the addresses of names that are not `in_use`, once there are many of them.
    pub fn prune_addresses(&self, in_use: &std::collections::BTreeSet<Arc<str>>) {
        self.lock().prune_addresses(in_use);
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
        self.awaited_sources.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, RoutingState> {
        // A panic cannot leave the routing state half-changed, and continuing is better than losing
        // the control plane.
        self.store.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Pretends that publishing took this long.
    #[cfg(test)]
    pub(crate) fn spend(&self, time: Duration) {
        self.lock().record_publish_time(time, uptime());
    }
}
