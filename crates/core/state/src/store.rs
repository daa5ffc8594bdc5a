//! All routing state, and the only way to change it.
//!
//! ```text
//! file, API ─────Operator──▶ ┌──────────────┐     CommandEffects: the next snapshot,
//! probes ─────┐              │ RoutingState │ ──▶ its events, and the next deadline
//! traffic ────┼──Observer──▶ └──────────────┘
//! DNS ────────┘
//! ```
//!
//! No lock, and no clock except for the validity of certificates and the age of the secret: the output depends only on the
//! commands and their times, so a run can be replayed. [`Registry`] adds the lock and publishes the
//! result.
//!
//! [`Registry`]: crate::Registry

mod agents;
mod apply;
mod build;
mod closing;
mod compile;
mod contributions;
mod deployments;
mod events;
mod failback;
mod inheritance;
mod membership;
mod orders;
mod pool_admin_state;
mod prepared;
mod primary;
mod publish_throttle;
mod reuse;
mod sleep;

pub(crate) use events::error_event;
pub(crate) use inheritance::{MemberState, MemberStates};
pub(crate) use orders::ListedOrder;
pub use prepared::PreparedConfig;
pub(crate) use prepared::PreparedWork;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use evenkeel_config::contribution::{Contribution, Origin};
use evenkeel_config::edit::{AdminState, TargetEdit};
use evenkeel_config::{Change, Config};
use evenkeel_health::{HealthState, Outcome, PoolHealth, SlowStart, Transition};
use evenkeel_route::RouteTable;
use evenkeel_tls::{TlsConnector, TokenKey};
use evenkeel_types::{
    AgentId, IdMap, ListenerName, PoolName, Reason, SplitMix64, TargetAddr, TargetId,
};
use tokio::sync::mpsc;

use crate::access::jwt::KeySets;
use crate::access::login::LoginState;
use crate::certificates::{CertificateRenewal, CertificateStore};
use crate::clock::unix_time;
use crate::events::EventKind;
use crate::orders::{DatedOrder, GeneratedSecret, Order, PrimaryHistory};
use crate::pools::affinity_cookies::AffinityCookies;
use crate::pools::affinity_table::AffinityTables;
use crate::pools::deployed::{DeployedPools, DeployedTargets};
use crate::pools::pool::{Pool, PoolAdminState, PoolEdit, PoolLive, TargetReport};
use crate::pools::sleep::SleepState;
use crate::pools::target::{StaleAddresses, TargetLive};
use crate::snapshot::route_filters::{FilterCompiler, RouteFilters};
use crate::snapshot::view::{ListenerLive, Snapshot};
use crate::stats::route_stats::RouteStats;
use crate::store::publish_throttle::{MAX_UNTHROTTLED_OBJECTS, PublishThrottle};

/// Where a change comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChangeOrigin {
    /// An operator or a program that will look at the result, so the change is published at once.
    Operator,
    /// Probes, traffic and name servers. They may report a lot at the same moment, and then share
    /// one snapshot.
    Observer,
}

/// What can be changed.
#[derive(Debug)]
pub(crate) enum Command<'c> {
    /// Applies a base configuration, except for what needs a restart. Unchanged objects keep their
    /// counters, health states and admin states.
    Apply(Arc<Config>),
    /// Like `Apply`, but the deployments that have ended since this configuration return with it.
    RollBack(Arc<Config>),
    /// Replaces all deployments and, in the same snapshot, perhaps the base configuration.
    SetDeployed { config: Option<Arc<Config>>, pools: DeployedPools },
    /// Like `Apply`, for a configuration that includes the deployed targets.
    Mirror(Arc<Config>),
    /// These are the new targets of a pool's deployment, and their share of new clients.
    Stage { pool: &'c str, targets: Vec<evenkeel_config::Target>, canary_percent: u8 },
    /// Completes a deployment.
    Switch { pool: &'c PoolName, deployed: DeployedTargets },
    /// An earlier process had these deployments.
    ResumeDeployments(DeployedPools),
    /// Replaces the objects of a source, or removes the source.
    Contribute { source: &'c str, objects: Option<Contribution> },
    /// Applies certificate files that have changed on disk.
    Renew(&'c [CertificateRenewal]),
    /// Adds a target to a pool.
    Add { pool: &'c str, target: evenkeel_config::Target },
    /// Removes a target from a pool. Leases that are held continue; no new ones begin.
    Remove { pool: &'c str, address: &'c TargetAddr },
    /// Changes a target.
    Edit { pool: &'c str, address: &'c TargetAddr, edit: TargetEdit },
    /// Changes the admin state of a pool.
    EditPool { pool: &'c str, edit: PoolEdit },
    /// Stops sending clients with affinity to a draining target or, without one, pool.
    EndAffinity { pool: &'c str, address: Option<&'c TargetAddr> },
    /// A pool's discovery source lists these targets.
    Discovered { pool: &'c str, targets: Vec<evenkeel_config::Target> },
    /// These are all agents of some endpoints now.
    Registered(Vec<(PoolName, Vec<evenkeel_config::Target>)>),
    /// These are all agents that are reached through a node with little headroom, and how many
    /// tenths of their weights count.
    Headroom(HashMap<AgentId, u8>),
    /// Agents of these endpoints are about to connect: requests wait for them.
    ExpectAgents(&'c [PoolName]),
    /// The application of these pools is in this state.
    SetSleep { pools: &'c [PoolName], state: &'c SleepState },
    /// Outcomes of probes or traffic, for targets of one pool.
    ReportOutcomes { pool: &'c str, outcomes: &'c [(TargetId, Outcome)] },
    /// A target of this pool has served its first client.
    MarkProven { pool: &'c str },
    /// An earlier process used this target as the pool's primary.
    SelectPrimary { pool: &'c str, target: TargetId },
    /// An earlier process knew this about the primaries of these pools.
    RestorePrimaries(BTreeMap<String, PrimaryHistory>),
    /// An earlier process had these orders.
    RestoreOrders(&'c [DatedOrder]),
    /// An operator has ended these orders, whose subjects are away.
    EndWaitingOrders(&'c [Order]),
    /// An earlier process or another node signs with this secret.
    AdoptSecret(GeneratedSecret),
    /// An earlier process still uses these targets, which this one lacks.
    AddLeaving(&'c [(PoolName, TargetAddr)]),
    /// An earlier process had these members, in these states.
    ResumeMembers(&'c MemberStates),
    /// A name has these addresses, confirmed or stale. Without any, its targets become unresolved.
    Resolved { host: &'c str, addresses: Vec<IpAddr>, stale: Option<StaleAddresses> },
    /// Lets time pass: ends ejections, and publishes changes that had to wait.
    Tick,
}

/// The result of a command.
#[derive(Debug, Default)]
pub(crate) struct CommandEffects {
    /// To be published, if anything changed.
    pub(crate) snapshot: Option<Arc<Snapshot>>,
    /// To be emitted after publishing.
    pub(crate) events: Vec<(EventKind, Reason)>,
    /// For [`Command::Tick`]: when to call it again, at the latest.
    pub(crate) due: Option<Duration>,
    /// A change has to wait for a later [`Command::Tick`], which the task that sends those has yet
    /// to schedule.
    pub(crate) deferred: bool,
    /// How an applied configuration differs from the previous one.
    pub(crate) changes: Vec<Change>,
}

/// Why a runtime change was rejected. Nothing has changed then.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegistryError {
    /// No pool of that name.
    #[error("there is no pool {0:?}")]
    NoPool(String),
    /// The pool has no such target.
    #[error("the pool has no target {0}")]
    NoTarget(TargetAddr),
    /// The pool has that target already.
    #[error("the pool already has the target {0}")]
    TargetExists(TargetAddr),
    /// The pool is at its limit of targets.
    #[error("the pool already has the maximum number of targets")]
    TooManyTargets,
    /// The target is listed by the pool's discovery source, which would add or change it again.
    #[error(
        "the target {0} was discovered; change it where it is listed, or drain or disable it here"
    )]
    Discovered(TargetAddr),
    /// The change is only for a target or pool that is draining.
    #[error("it is not draining; drain it first")]
    NotDraining,
    /// The pool is contributed, so only its source can change it.
    #[error("this is the {0}; change it at its source, or drain or disable its targets here")]
    Contributed(Origin),
}

impl RegistryError {
    /// The reason to report.
    pub fn reason(&self) -> Reason {
        match self {
            Self::NoPool(_) | Self::NoTarget(_) => Reason::NotFound,
            Self::NotDraining => Reason::BadInput,
            Self::TargetExists(_) => Reason::AlreadyExists,
            Self::TooManyTargets | Self::Discovered(_) | Self::Contributed(_) => Reason::BadInput,
        }
    }
}

/// What is compiled from a listener's configuration alone, and so kept until that changes.
#[derive(Debug, Clone)]
struct CompiledListener {
    config: Arc<evenkeel_config::Listener>,
    table: Arc<RouteTable>,
    handshakes: Arc<crate::snapshot::handshakes::HandshakeRoutes>,
    guards: Arc<evenkeel_config::GuardTable>,
    next_routes: Arc<evenkeel_config::NextRoutes>,
    identity_headers: Arc<evenkeel_config::IdentityHeaders>,
    zones: Option<Arc<crate::select::dns_selection::DnsListenerState>>,
    offences: Option<crate::access::limits::RateLimiter>,
    /// The filters of each route.
    filters: Arc<[Option<Arc<RouteFilters>>]>,
    /// Those of requests that match no route.
    default: Option<Arc<RouteFilters>>,
    /// See [`ListenerView::unrouted`](crate::ListenerView::unrouted).
    unrouted: Option<Arc<RouteFilters>>,
    stats: Option<Arc<RouteStats>>,
    tokens: Option<Arc<crate::access::jwt::TokenVerifier>>,
    tenants: Arc<[Arc<crate::access::jwt::TokenVerifier>]>,
}

/// All routing state.
#[derive(Debug)]
pub(crate) struct RoutingState {
    workers: usize,
    /// The configuration from the file and the admin API.
    base: Arc<Config>,
    contributed: contributions::ContributedObjects,
    deployments: deployments::Deployments,
    /// All three together.
    config: Arc<Config>,
    pools: HashMap<PoolName, PoolState>,
    listeners: HashMap<ListenerName, Arc<ListenerLive>>,
    /// The agents of each endpoint.
    agents: HashMap<PoolName, Vec<evenkeel_config::Target>>,
    /// See [`Command::Headroom`].
    headroom: HashMap<AgentId, u8>,
    addresses: HashMap<Arc<str>, Arc<[IpAddr]>>,
    /// Names whose addresses are no longer confirmed.
    stale: HashMap<Arc<str>, StaleAddresses>,
    /// The routes compiled last, by listener.
    compiled: HashMap<ListenerName, CompiledListener>,
    /// What has been computed ahead for the next snapshot.
    pub(crate) prepared: PreparedWork,
    compile_filters: FilterCompiler,
    key_sets: KeySets,
    bandwidth: crate::access::bandwidth::BandwidthLimits,
    logins: Vec<Arc<LoginState>>,
    certificates: CertificateStore,
    last_target: u32,
    last_pool: u32,
    /// Distinguishes this process from others.
    identity: u64,
    random: SplitMix64,
    secret: GeneratedSecret,
    /// For cookies, if no secret is configured: the key of `secret`, and the one that it has replaced.
    cookie_keys: Vec<TokenKey>,
    pending_orders: orders::PendingOrders,
    /// Restored for pools that have yet to appear.
    awaited_histories: HashMap<String, PrimaryHistory>,
    /// The servers that pools of replicas must not take for the primary.
    stale_primaries: BTreeSet<TargetAddr>,
    signals: mpsc::Sender<TargetReport>,
    throttle: PublishThrottle,
    /// Whether the next snapshot differs from the last one.
    is_changed: bool,
    last: Arc<Snapshot>,
}

/// What is known about a pool beyond its configuration.
#[derive(Debug)]
struct PoolState {
    config: Arc<evenkeel_config::Pool>,
    admin_state: PoolAdminState,
    live: Arc<PoolLive>,
    clients: Option<Arc<AffinityTables>>,
    cookies: Option<Arc<AffinityCookies>>,
    members: BTreeMap<TargetAddr, TargetState>,
    emergency: Option<(TargetAddr, TargetState)>,
    health: PoolHealth<TargetId>,
    slow_start: SlowStart<TargetId>,
    /// What members keep from snapshot to snapshot; regular members only.
    lives: IdMap<TargetId, Arc<TargetLive>>,
    /// Changes of health since the last snapshot. Several changes of one target are merged into
    /// one.
    transitions: BTreeMap<TargetId, Transition<TargetId>>,
    /// The pool as published last; reused until something in it changes.
    built: Option<Arc<Pool>>,
    /// The targets from its discovery source.
    discovered: membership::DiscoveredTargets,
    /// The share of new clients that its staged targets get.
    canary_percent: u8,
    is_deployed: bool,
    site_host: Option<Arc<str>>,
    is_for_udp: bool,
    script_routes: Vec<Arc<evenkeel_config::Route>>,
    /// Which target it uses, if only one primary may be used.
    primary: primary::PrimarySelection,
    /// Since when it has no agents, if they are its targets.
    vacancy: agents::Vacancy,
    /// Set if it has `sleep`.
    sleep: Option<SleepState>,
    /// A change since the last build that does not affect queued requests: a target has served its
    /// first client, or gets a larger share.
    needs_refresh: bool,
    /// It is no longer configured, and has only targets that finish their work.
    is_removed: bool,
    /// The lowest priority number among the targets that are up.
    serving_priority: Option<u16>,
    number: u32,
}

#[derive(Debug, Clone)]
struct TargetState {
    id: TargetId,
    admin_state: AdminState,
    /// Its drain is complete; lasts until it is enabled.
    ends_affinity: bool,
    /// An operator's overrides for the settings that an agent announces. They last as long as the
    /// admin state.
    settings: TargetEdit,
    /// See [`Target::joined`](crate::Target).
    joined: bool,
    /// See [`Target::peer`](crate::Target).
    peer: Option<Arc<TlsConnector>>,
    live: Arc<TargetLive>,
}

impl RoutingState {
    /// The routing state for `workers` workers, with this configuration applied.
    pub(crate) fn new(
        workers: usize,
        config: Config,
        seed: u64,
        signals: mpsc::Sender<TargetReport>,
        own_key: TokenKey,
        compile_filters: FilterCompiler,
        now: Duration,
    ) -> Self {
        let config = Arc::new(config);
        let secret = GeneratedSecret { key: own_key.clone(), created: unix_time() };
        let mut store = Self {
            workers,
            base: Arc::clone(&config),
            contributed: contributions::ContributedObjects::default(),
            deployments: deployments::Deployments::default(),
            config: Arc::clone(&config),
            pools: HashMap::new(),
            listeners: HashMap::new(),
            agents: HashMap::new(),
            headroom: HashMap::new(),
            addresses: HashMap::new(),
            stale: HashMap::new(),
            compiled: HashMap::new(),
            prepared: PreparedWork::default(),
            compile_filters,
            key_sets: KeySets::default(),
            bandwidth: crate::access::bandwidth::BandwidthLimits::default(),
            logins: Vec::new(),
            certificates: CertificateStore::default(),
            last_target: 0,
            last_pool: 0,
            identity: SplitMix64::new(seed).next_u64(),
            random: SplitMix64::new(seed),
            secret: secret.clone(),
            cookie_keys: vec![own_key],
            pending_orders: orders::PendingOrders::default(),
            awaited_histories: HashMap::new(),
            stale_primaries: BTreeSet::new(),
            signals,
            throttle: PublishThrottle::default(),
            is_changed: false,
            last: Arc::new(Snapshot::empty(Arc::clone(&config), secret)),
        };
        store.apply(Config::clone(&config), now);
        store.last = Arc::new(store.build(now));
        store.is_changed = false;
        store
    }

    /// The latest snapshot.
    pub(crate) fn last(&self) -> &Arc<Snapshot> {
        &self.last
    }

    pub(crate) fn prune_addresses(&mut self, in_use: &BTreeSet<Arc<str>>) {
        /// A name that returns, as in a rollback, is served at once if its addresses are kept.
        const MAX_UNUSED_NAMES: usize = 1024;
        if self.addresses.len() > in_use.len() + MAX_UNUSED_NAMES {
            self.addresses.retain(|name, _| in_use.contains(name));
            self.stale.retain(|name, _| in_use.contains(name));
        }
    }

    /// The addresses that a name resolved to last.
    pub(crate) fn addresses(&self, host: &str) -> Option<&Arc<[IpAddr]>> {
        self.addresses.get(host)
    }

    /// Records how long it took to publish changes from observers.
    pub(crate) fn record_publish_time(&mut self, took: Duration, now: Duration) {
        self.throttle.spent(took, now);
    }

    /// A small snapshot takes long only if the thread was preempted, which batching cannot help.
    pub(crate) fn is_large(&self) -> bool {
        let pools = self.last.pools.values().map(|pool| 1 + pool.targets.len());
        let listeners =
            self.last.config.listeners.iter().map(|listener| 1 + listener.routes().len());
        pools.chain(listeners).sum::<usize>() > MAX_UNTHROTTLED_OBJECTS
    }

    /// Carries out a command, and returns what has to follow from it.
    ///
    /// # Errors
    /// If the pool or target does not exist, or exists already. Nothing has changed then.
    pub(crate) fn handle(
        &mut self,
        command: Command<'_>,
        origin: ChangeOrigin,
        now: Duration,
    ) -> Result<CommandEffects, RegistryError> {
        let mut effects = CommandEffects::default();
        let is_tick = matches!(command, Command::Tick);
        let mut leaving = None;
        match command {
            Command::Apply(config) => effects.changes = self.replace_config(&config, now),
            Command::RollBack(config) => {
                self.deployments.restore_ended(&config);
                effects.changes = self.replace_config(&config, now);
            }
            Command::SetDeployed { config, pools } => {
                effects.changes = self.set_deployed(config.as_deref(), pools, now);
            }
            Command::Mirror(config) => {
                self.deployments.current = Arc::default();
                self.replace_config(&config, now);
            }
            Command::Stage { pool, targets, canary_percent } => {
                self.stage(pool, targets, canary_percent, now);
            }
            Command::Switch { pool, deployed } => self.switch(pool, deployed, now),
            Command::ResumeDeployments(pools) => self.resume_deployments(&pools, now),
            Command::Contribute { source, objects } => self.contribute(source, objects, now),
            Command::Renew(files) => self.is_changed |= self.certificates.renew(files, unix_time()),
            Command::Add { pool, target } => self.add(pool, target, now)?,
            Command::Remove { pool, address } => {
                self.reject_if_discovered(pool, address)?;
                self.edit_pool(pool, now, |pool| {
                    pool.targets.remove(position(pool, address)?);
                    Ok(())
                })?;
            }
            Command::Edit { pool, address, edit } => self.edit(pool, address, edit, now)?,
            Command::EditPool { pool, edit } => self.edit_pool_admin_state(pool, edit)?,
            Command::EndAffinity { pool, address } => self.end_affinity(pool, address)?,
            Command::Discovered { pool, targets } => self.discovered(pool, targets, now),
            Command::Registered(endpoints) => self.registered(endpoints, now),
            Command::Headroom(tenths) => self.apply_headroom(tenths),
            Command::ExpectAgents(endpoints) => self.expect_agents(endpoints, now),
            Command::SetSleep { pools, state } => self.set_sleep(pools, state, now),
            Command::ReportOutcomes { pool, outcomes } => self.apply_outcomes(pool, outcomes, now),
            Command::MarkProven { pool } => {
                if let Some(state) = self.pools.get_mut(pool) {
                    state.needs_refresh = true;
                    self.is_changed = true;
                }
            }
            Command::SelectPrimary { pool, target } => self.select_primary(pool, target),
            Command::RestorePrimaries(all) => self.restore_primary_histories(all),
            Command::RestoreOrders(orders) => self.restore_orders(orders, now),
            Command::EndWaitingOrders(orders) => self.end_waiting_orders(orders),
            Command::AdoptSecret(secret) => self.adopt_secret(secret, now),
            Command::AddLeaving(targets) => self.add_leaving(targets, now),
            Command::ResumeMembers(pools) => self.resume_members(pools, now),
            Command::Resolved { host, addresses, stale } => self.resolved(host, addresses, stale),
            Command::Tick => {
                self.tick(now);
                leaving =
                    self.remove_drained(now).into_iter().chain(self.expire_empty_pools(now)).min();
            }
        }
        if self.is_changed {
            let due = self.throttle.next();
            if origin == ChangeOrigin::Operator || due <= now {
                self.publish(&mut effects, now);
            } else {
                (effects.due, effects.deferred) = (Some(due), !is_tick);
            }
        }
        if is_tick {
            let due = |state: &PoolState| {
                state
                    .health
                    .next_deadline()
                    .into_iter()
                    .chain(state.slow_start.next_deadline())
                    .min()
            };
            effects.due =
                self.pools.values().filter_map(due).chain(effects.due).chain(leaving).min();
        }
        Ok(effects)
    }

    fn replace_config(&mut self, config: &Config, now: Duration) -> Vec<Change> {
        let running = self.certificates.with_files(&self.base);
        let prepared = self.prepared.take_changes(&self.base, &running, config);
        let changes = prepared.unwrap_or_else(|| evenkeel_config::diff(&running, config));
        self.apply(evenkeel_config::effective_config(&running, config), now);
        changes
    }

    fn publish(&mut self, effects: &mut CommandEffects, now: Duration) {
        self.update_pending_orders(now);
        let next = Arc::new(self.build(now));
        let before = std::mem::replace(&mut self.last, Arc::clone(&next));
        effects.events = events::changes(&before, &next, |pool, target| {
            self.pools.get(pool).and_then(|state| state.transitions.get(&target))
        });
        effects.events.extend(primary::changes(&before, &next));
        effects.events.extend(events::certificates(&before, &next));
        effects.events.extend(events::rejections(&before, &next));
        self.pools.values_mut().for_each(|state| state.transitions.clear());
        self.is_changed = false;
        effects.snapshot = Some(next);
    }

    fn add(
        &mut self,
        pool: &str,
        target: evenkeel_config::Target,
        now: Duration,
    ) -> Result<(), RegistryError> {
        self.edit_pool(pool, now, |pool| {
            if position(pool, &target.address).is_ok() {
                return Err(RegistryError::TargetExists(target.address));
            }
            if pool.targets.len() >= evenkeel_config::limits::MAX_TARGETS {
                return Err(RegistryError::TooManyTargets);
            }
            pool.targets.push(target);
            Ok(())
        })
    }

    fn edit(
        &mut self,
        pool: &str,
        address: &TargetAddr,
        edit: TargetEdit,
        now: Duration,
    ) -> Result<(), RegistryError> {
        if matches!(edit.admin_state, Some(AdminState::Draining | AdminState::Disabled))
            && self.pools.get(pool).is_some_and(|state| state.is_leaving(address))
        {
            // It gets no work already.
            return Ok(());
        }
        let is_editable =
            self.reject_if_discovered(pool, address).and(self.reject_if_contributed(pool));
        if is_editable.is_ok() {
            self.edit_pool(pool, now, |pool| {
                let index = position(pool, address)?;
                edit.apply_to(&mut pool.targets[index]);
                Ok(())
            })?;
        } else if matches!(address, TargetAddr::Agent(_)) {
            self.edit_agent(pool, address, edit);
        } else if (TargetEdit { admin_state: None, ..edit }) != TargetEdit::default() {
            return is_editable;
        } else if !self.pools.get(pool).is_some_and(|state| state.members.contains_key(address)) {
            return Err(RegistryError::NoTarget(address.clone()));
        }
        if edit.admin_state == Some(AdminState::Enabled) {
            self.pending_orders.cancel(pool, address);
        }
        if let (Some(admin_state), Some(state)) = (edit.admin_state, self.pools.get_mut(pool))
            && let Some(member) = state.members.get_mut(address)
        {
            if admin_state == AdminState::Enabled && member.admin_state != AdminState::Enabled {
                state.slow_start.begin(member.id, now);

                // Its server may have been stopped since the last probe.
                member.joined = true;
                state.health.await_probe(member.id);
            }
            member.admin_state = admin_state;
            member.ends_affinity &= admin_state != AdminState::Enabled;
            if admin_state == AdminState::Enabled
                && let Some(target) =
                    self.last.pools.get(pool).and_then(|old| old.target(member.id))
            {
                state.primary.trust(target);
            }
            state.built = None;
            self.is_changed = true;
        }
        Ok(())
    }

    /// Agents have no configuration entry that an operator could edit, so their pool stores the
    /// change.
    fn edit_agent(&mut self, pool: &str, address: &TargetAddr, edit: TargetEdit) {
        if let Some(state) = self.pools.get_mut(pool)
            && let Some(TargetState { settings, .. }) = state.members.get_mut(address)
        {
            settings.merge_settings(edit);
            state.built = None;
            self.is_changed = true;
        }
    }

    /// Rejects changes to a target that only the pool's discovery source lists.
    fn reject_if_discovered(&self, pool: &str, address: &TargetAddr) -> Result<(), RegistryError> {
        let is_found = self.pools.get(pool).is_some_and(|state| {
            state.discovered.lists(address)
                && !state.config.targets.iter().any(|target| target.address == *address)
        });
        if is_found { Err(RegistryError::Discovered(address.clone())) } else { Ok(()) }
    }

    fn reject_if_contributed(&self, pool: &str) -> Result<(), RegistryError> {
        let origin = self.pools.get(pool).and_then(|state| state.config.origin.clone());
        origin.map_or(Ok(()), |origin| Err(RegistryError::Contributed(origin)))
    }

    /// Changes the targets of a pool: the deployed ones, or else as if its configuration had been
    /// edited.
    fn edit_pool(
        &mut self,
        pool: &str,
        now: Duration,
        edit: impl FnOnce(&mut evenkeel_config::Pool) -> Result<(), RegistryError>,
    ) -> Result<(), RegistryError> {
        self.reject_if_contributed(pool)?;
        let mut next = Config::clone(&self.base);
        let found = next.pools.iter_mut().find(|p| p.name.as_str() == pool);
        let found = found.ok_or_else(|| RegistryError::NoPool(pool.to_owned()))?;

        if let Some(deployed) = Arc::make_mut(&mut self.deployments.current).get_mut(pool) {
            let mut edited = evenkeel_config::Pool::clone(found);
            edited.targets.clone_from(&deployed.targets);
            edit(&mut edited)?;
            deployed.targets = edited.targets;
        } else {
            edit(Arc::make_mut(found))?;
        }

        self.apply(next, now);
        Ok(())
    }

    fn apply_outcomes(&mut self, pool: &str, outcomes: &[(TargetId, Outcome)], now: Duration) {
        let Some(state) = self.pools.get_mut(pool) else { return };
        // Failures that arrive while the application sleeps are those of its last process.
        let is_asleep = state.is_asleep();
        for (target, outcome) in outcomes {
            if is_asleep && *outcome != Outcome::ProbeOk && !state.is_staged(*target) {
                continue;
            }
            if state.lives.get(target).is_some_and(|live| live.take_new_report()) {
                state.built = None;
                self.is_changed = true;
            }
            self.is_changed |= state.record_probe(*target, *outcome);
            if let Some(transition) = state.health.handle(*target, *outcome, now) {
                state.record_transition(transition, now);
                self.is_changed = true;
            }
            if state.close_deferred(*target, *outcome) {
                state.built = None;
                self.is_changed = true;
            }
        }
    }

    fn tick(&mut self, now: Duration) {
        for state in self.pools.values_mut() {
            for transition in state.health.poll(now) {
                state.record_transition(transition, now);
                self.is_changed = true;
            }
            if state.slow_start.poll(now) {
                state.needs_refresh = true;
                self.is_changed = true;
            }
        }
    }

    fn resolved(&mut self, host: &str, addresses: Vec<IpAddr>, stale: Option<StaleAddresses>) {
        let is_known = self.addresses.get(host).is_some_and(|known| **known == *addresses);
        if is_known && self.stale.get(host) == stale.as_ref() {
            return;
        }
        self.addresses.insert(Arc::from(host), Arc::from(addresses));
        match stale {
            Some(stale) => self.stale.insert(Arc::from(host), stale),
            None => self.stale.remove(host),
        };
        let concerns = |address: &TargetAddr| matches!(address, TargetAddr::Name { host: h, .. } if **h == *host);
        for state in self.pools.values_mut() {
            let emergency = state.emergency.as_ref().is_some_and(|(address, _)| concerns(address));
            if emergency || state.members.keys().any(concerns) {
                state.built = None;
                self.is_changed = true;
            }
        }
    }
}

impl PoolState {
    /// Records a change of health for the next snapshot.
    fn record_transition(&mut self, transition: Transition<TargetId>, now: Duration) {
        if self.slow_start.is_on() && self.becomes_available(&transition) {
            self.slow_start.begin(transition.key, now);
        }
        // A target that returns starts with a clean record: the failures that ejected it no longer
        // count.
        if matches!(transition.to, HealthState::Unknown | HealthState::Up)
            && let Some(live) = self.lives.get(&transition.key)
        {
            live.reset_failures();
            if transition.reason == Reason::ProbeSucceeded {
                live.prove();
            }
        }
        self.signal_connections(&transition);
        if matches!(transition.to, HealthState::HalfOpen { .. })
            && let (Some(live), Some(breaker)) =
                (self.lives.get(&transition.key), &self.config.breaker)
        {
            live.reset_failures();
            live.trials.store(breaker.trials.into(), Relaxed);
        }
        self.built = None;
        let first = self.transitions.remove(&transition.key);
        self.transitions
            .extend(Transition::join(first, Some(transition)).map(|joined| (joined.key, joined)));
    }

    /// Whether a target gets work now, and did not before.
    fn becomes_available(&self, transition: &Transition<TargetId>) -> bool {
        let has_joined =
            |key| self.members.values().any(|member| member.id == key && member.joined);
        let was_idle = match transition.from {
            HealthState::Unknown => has_joined(transition.key),
            from => !from.is_available(),
        };
        was_idle && transition.to.is_available()
    }
}

fn position(pool: &evenkeel_config::Pool, address: &TargetAddr) -> Result<usize, RegistryError> {
    let found = pool.targets.iter().position(|target| target.address == *address);
    found.ok_or_else(|| RegistryError::NoTarget(address.clone()))
}

#[cfg(test)]
mod tests;
