//! A pool as the proxies see it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, SeqCst};
use std::time::Duration;

use crossbeam_utils::CachePadded;
use evenkeel_balance::{Table, TargetIndex};
use evenkeel_config::edit::AdminState;
use evenkeel_health::{AdaptiveLimit, Outcome, RetryBudget};
use evenkeel_http1::ResponseDefect;
use evenkeel_types::{IdMap, PoolName, Reason, Subset, TargetAddr, TargetId, WorkerId};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};

use crate::atomic::{AtomicU32, AtomicU64};
use crate::counters::{Counter, PerWorker, PoolCounters};
use crate::pools::affinity_cookies::AffinityCookies;
use crate::pools::affinity_table::AffinityTables;
use crate::pools::agent_kinds::AgentSlots;
use crate::pools::answer_age::AnswerAge;
use crate::pools::content_version::ContentVersion;
use crate::pools::expectation::Expectation;
use crate::pools::fair_queue::FairQueue;
use crate::pools::kind_latencies::KindLatencies;
use crate::pools::label_index::LabelIndex;
use crate::pools::restart::RestartWindow;
use crate::pools::shared_limit::SharedLimit;
use crate::pools::sleep::{DemandSignal, SleepState};
use crate::pools::target::{Target, TargetLive, TargetStatus};
use crate::stats::request_record::RequestSampler;
use crate::status::discovery_status::DiscoveryState;

/// A proxy's report about a target.
#[derive(Debug, Clone)]
pub struct TargetReport {
    /// Its pool.
    pub pool: PoolName,
    /// Which target.
    pub target: TargetId,
    /// What the proxy observed.
    pub observation: Observation,
}

/// What a proxy has observed about a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Observation {
    /// Several failures in a row, with the outcome of the last one; or the result of a trial.
    Outcome(Outcome),
    /// Its [`ErrorDetail`](crate::ErrorDetail) has changed.
    ErrorChanged,
    /// Its response was rejected for this reason.
    BadResponse(Reason, ResponseDefect),
    /// It has served its first client.
    FirstSuccess,
}

/// What an operator has set for a whole pool. It overrides the admin states of the targets without
/// changing them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PoolAdminState {
    /// Only clients with affinity are served.
    pub draining: bool,
    /// All new work is rejected with [`Reason::Maintenance`].
    pub maintenance: bool,
    /// The drain is complete, so not even clients with affinity are served.
    pub ends_affinity: bool,
    /// The pool is paused, and each request may wait this long for it to resume; 0 if it is not.
    pub pause_s: u16,
}

impl PoolAdminState {
    /// Whether the pool takes new clients.
    pub fn is_enabled(self) -> bool {
        !self.draining && !self.maintenance && !self.ends_affinity
    }

    /// Whether new work waits in the queue, whatever the targets could take.
    pub(crate) fn holds_requests(self) -> bool {
        self.pause_s > 0 && !self.maintenance
    }

    /// The admin state that it imposes on the pool's targets.
    pub(crate) fn for_targets(self) -> AdminState {
        match self {
            Self { maintenance: true, .. } => AdminState::Disabled,
            Self { draining: true, .. } => AdminState::Draining,
            _ => AdminState::Enabled,
        }
    }
}

/// A change of a [`PoolAdminState`]; `None` keeps a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PoolEdit {
    /// See [`PoolAdminState::draining`].
    pub draining: Option<bool>,
    /// See [`PoolAdminState::maintenance`].
    pub maintenance: Option<bool>,
    /// See [`PoolAdminState::pause_s`].
    pub pause_s: Option<u16>,
}

/// The staged targets of a pool, while they get a share of its new clients.
#[derive(Debug)]
pub(crate) struct Canary {
    pub(crate) table: Table,
    pub(crate) percent: u8,
}

/// What a pool that stands for a subset knows about that.
#[derive(Debug)]
pub(crate) struct SubsetInfo {
    pub(crate) subset: Subset,
    /// See [`Pool::cache_name`].
    pub(crate) cache_name: Box<str>,
    /// Follows the name of the affinity cookie.
    pub(crate) cookie_suffix: Box<str>,
    /// Of `cache_name`, so all nodes have the same.
    pub(crate) hash: u64,
    /// The whole pool has targets, but none of them belongs to the subset.
    pub(crate) is_unmatched: bool,
    /// The version of the whole pool that it was made from.
    pub(crate) whole: std::sync::Weak<Pool>,
}

/// The subsets that have been made from one version of a pool.
#[derive(Debug, Default)]
pub(crate) struct KnownSubsets {
    pub(crate) pools: HashMap<Subset, Arc<Pool>>,
    /// A measure of their memory.
    pub(crate) size: usize,
    /// Built for the first subset.
    pub(crate) labels: Option<Arc<LabelIndex>>,
}

/// A pool, or a [subset](Pool::subset()) of one. Never changes within a snapshot.
#[derive(Debug)]
pub struct Pool {
    /// A number from 0 up that stays the same across reloads.
    pub(crate) number: u32,
    /// The checked configuration.
    pub config: Arc<evenkeel_config::Pool>,
    /// The admin state in effect. An endpoint's pool also has that of its wildcard pool.
    pub admin_state: PoolAdminState,
    /// The part that was set for this pool itself.
    pub own_admin_state: PoolAdminState,
    /// Whether the targets in `config` are those of a deployment.
    pub is_deployed: bool,
    /// The host that its targets get in requests, if the pool is written within a site.
    pub site_host: Option<Arc<str>>,
    /// Whether only UDP listeners use it.
    pub is_for_udp: bool,
    /// The routes with `php` or `fastcgi` that lead to it. Probes find their scripts through them.
    pub script_routes: Vec<Arc<evenkeel_config::Route>>,
    /// Every member in the order of the configuration; the emergency target, if any, comes last.
    pub targets: Vec<Arc<Target>>,
    /// The same members in the same order, reduced to what every request needs.
    pub(crate) target_slots: Box<[TargetSlot]>,
    /// Their weights, as slow start and the headroom of other nodes reduce them.
    pub(crate) weights: Box<[u16]>,
    /// How much of its share each has reached in its slow start, in tenths.
    pub(crate) slow_start_tenths: Box<[u8]>,
    /// That of `live`. A subset has its own, or the turns of others could always skip one of its targets.
    pub(crate) sequence: Arc<CachePadded<AtomicU64>>,
    /// Set if `targets` are only a subset of the pool.
    pub(crate) subset: Option<Box<SubsetInfo>>,
    /// Workers take this lock only for a subset that they do not hold already.
    pub(crate) subsets: Mutex<KnownSubsets>,
    /// Each member's slot, if the pool has affinity.
    pub(crate) slots: IdMap<TargetId, TargetIndex>,
    /// Counters that outlive the snapshot.
    pub live: Arc<PoolLive>,
    /// Which target each client was sent to, if the pool has affinity.
    pub clients: Option<Arc<AffinityTables>>,
    /// The cookies that bind clients to targets, if affinity uses them.
    pub cookies: Option<Arc<AffinityCookies>>,
    /// Whether affinity depends on the request; see [`Pool::affinity_key`].
    pub reads_requests: bool,
    /// Whether a target has a host name, or the targets are listed in DNS.
    pub uses_dns: bool,
    /// For clients that are known by a header.
    pub(crate) header_hash_table: Option<Table>,
    pub(crate) canary: Option<Box<Canary>>,
    /// Increases each time the pool is built.
    pub(crate) version: u64,
    /// The part of [`Pool::expectation`] that lasts as long as this version.
    pub(crate) expected: Option<Expectation>,
    /// The state of its application, if it has `sleep`.
    pub sleep: Option<Box<SleepState>>,
    pub(crate) agent_slots: AgentSlots,
    /// See [`Target::tier`].
    pub(crate) tiers: [Table; TIERS],
    /// What `tiers` were built with.
    pub(crate) fail_open: FailOpen,
    /// The targets that claim to be the primary, if there are several; first the one in use.
    pub several_primaries: Vec<TargetAddr>,
    /// Whether connections and requests must watch [`Target::went_down`].
    pub closes_on_down: bool,
    /// The number of consecutive failures from which they are reported to the control plane.
    pub(crate) streak_limit: u32,
    /// Whether leases are limited over all targets, by [`Pool::limit`] or a pause.
    pub(crate) is_limited: bool,
    /// Whether anything depends on response latency.
    pub(crate) tracks_latency: bool,
}

/// The parts of a target that every request needs. Slots are contiguous in memory, so that with
/// thousands of targets a request touches one cache line, shared with neighbours, rather than the
/// several of a whole [`Target`].
#[derive(Debug)]
pub(crate) struct TargetSlot {
    pub(crate) live: Arc<TargetLive>,
    pub(crate) id: TargetId,
    /// The most concurrent leases; [`TargetSlot::UNLIMITED`]: no limit. With [`TargetSlot::TRIAL`],
    /// each also takes one of the target's trials.
    max: u32,
}

impl TargetSlot {
    const UNLIMITED: u32 = u32::MAX;
    /// A bit that no limit reaches.
    const TRIAL: u32 = 1 << 31;

    pub(crate) fn of(target: &Target) -> Self {
        let max = target.max_connections.unwrap_or(Self::UNLIMITED);
        let is_trial = matches!(target.status(), TargetStatus::HalfOpen(_));
        let max = if is_trial { Self::TRIAL | max.min(Self::TRIAL - 2) } else { max };
        Self { live: Arc::clone(&target.live), id: target.id, max }
    }

    #[inline]
    pub(crate) fn is_limited(&self) -> bool {
        self.max != Self::UNLIMITED
    }

    /// Whether each request is a trial.
    pub(crate) fn is_trial(&self) -> bool {
        self.is_limited() && self.max & Self::TRIAL != 0
    }

    /// Whether another lease is possible, if the target is limited.
    pub(crate) fn has_room(&self) -> bool {
        let max = self.max & !Self::TRIAL;
        self.live.shared.has_room(self.live.limited.load(Relaxed), max)
            && (!self.is_trial() || self.live.trials.load(Relaxed) > 0)
    }

    /// Takes a permit of a limited target, if one is free.
    pub(crate) fn take(&self) -> bool {
        if self.is_trial() && !take_one(&self.live.trials) {
            return false;
        }
        let is_taken = self.live.shared.take(&self.live.limited, self.max & !Self::TRIAL);
        if !is_taken && self.is_trial() {
            self.live.trials.fetch_add(1, Relaxed);
        }
        is_taken
    }
}

fn take_one(left: &AtomicU32) -> bool {
    left.try_update(AcqRel, Acquire, |left| left.checked_sub(1)).is_ok()
}

/// Tiers, in the order in which they are tried: available targets; new targets that have yet to
/// pass a probe; the emergency target; ejected targets (only suspected to be bad); those
/// that respond too slowly to probes; with `fail_open`, all that probes found down.
pub(crate) const TIERS: usize = 6;
/// The first tier with targets that are down.
pub(crate) const FIRST_DOWN_TIER: usize = 4;

/// When targets are used that probes found down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailOpen {
    Never,
    /// Only if no other target is left.
    Last,
    /// Too few targets of the serving priority are left, so all targets of that priority are used
    /// alike.
    Now {
        priority: u16,
    },
}

impl FailOpen {
    pub(crate) fn of(config: &evenkeel_config::Pool, targets: &[Arc<Target>]) -> Self {
        if !config.fail_open {
            return Self::Never;
        }
        let members = || {
            targets.iter().filter(|target| {
                target.weight.as_u16() > 0 && !target.emergency && !target.is_staged()
            })
        };
        let serving = || members().filter(|target| target.tier(Self::Last) == Some(0));
        let Some(priority) = serving().map(|target| target.priority).min() else {
            return Self::Last;
        };
        let left = serving().filter(|target| target.priority == priority).count();
        let failed = members()
            .filter(|target| target.priority == priority)
            .filter(|target| {
                matches!(
                    target.status(),
                    TargetStatus::Down(_) | TargetStatus::Ejected(_) | TargetStatus::Open(_)
                )
            })
            .count();
        let is_few = left * 100 < (left + failed) * usize::from(config.fail_open_below_percent);
        if is_few { Self::Now { priority } } else { Self::Last }
    }
}

impl Target {
    /// Which tier of its pool it is in; `None`: it may not be chosen.
    pub(crate) fn tier(&self, fail_open: FailOpen) -> Option<usize> {
        match self.status() {
            _ if self.is_held_back || self.is_staged() => None,
            TargetStatus::Available | TargetStatus::Unknown | TargetStatus::Failing(_)
                if self.has_no_address() =>
            {
                None
            }
            TargetStatus::Unknown if self.awaits_probe() => None,
            TargetStatus::Available | TargetStatus::Unknown if self.emergency => Some(2),
            // Trials are ordinary requests. Once they are used up, the target is passed over.
            TargetStatus::Available | TargetStatus::HalfOpen(_) => Some(0),
            TargetStatus::Unknown => Some(usize::from(self.joined)),
            TargetStatus::Failing(_) => Some(usize::from(self.joined && !self.is_proved)),
            TargetStatus::Ejected(_) => Some(3),
            // A primary can serve reads, but a replica no writes.
            TargetStatus::Down(Reason::ProbeWrongRole) if self.needs_primary => None,
            TargetStatus::Down(_) if fail_open == FailOpen::Now { priority: self.priority } => {
                Some(0)
            }
            // A probe that times out does not show the role.
            TargetStatus::Down(_) if self.is_slow && !self.needs_role => Some(FIRST_DOWN_TIER),
            TargetStatus::Down(_) if fail_open != FailOpen::Never => Some(FIRST_DOWN_TIER + 1),
            _ => None,
        }
    }
}

impl Pool {
    /// Whether an agent may pass a request on to another one, because it has no route for it.
    #[inline]
    pub fn has_choice_of_routes(&self) -> bool {
        self.agent_slots.has_choice_of_routes()
    }

    /// The pool's name.
    pub fn name(&self) -> &PoolName {
        &self.config.name
    }

    /// The member with this identity.
    pub fn target(&self, id: TargetId) -> Option<&Arc<Target>> {
        self.targets.iter().find(|target| target.id == id)
    }

    /// Whether this member is down, but is used like those that are up, because too few of them are
    /// left.
    pub fn fails_open_to(&self, target: &Target) -> bool {
        matches!(target.status(), TargetStatus::Down(_)) && target.tier(self.fail_open) == Some(0)
    }

    /// Whether this member gets work at least while no other is available.
    pub fn may_choose(&self, target: &Target) -> bool {
        target.weight.as_u16() > 0 && target.tier(self.fail_open).is_some()
    }

    /// Whether a newer version has been published.
    #[inline]
    pub(crate) fn is_outdated(&self) -> bool {
        // `>`, not `!=`: this version may have been looked up before it was announced.
        self.live.version.load(SeqCst) > self.version
    }

    /// The current slot of a target that had the slot `before` in some version of this pool. If the
    /// target is gone, an unused slot.
    pub(crate) fn slot_of(&self, id: TargetId, before: TargetIndex) -> TargetIndex {
        if self.targets.get(before.0 as usize).is_some_and(|target| target.id == id) {
            return before;
        }
        TargetIndex(
            self.targets
                .iter()
                .position(|target| target.id == id)
                .map_or(u32::MAX, |index| index as u32),
        )
    }

    /// The most concurrent leases over all targets now; `None`: no limit.
    pub fn limit(&self) -> Option<u32> {
        let max = self.config.limits.connections;
        if self.config.limits.adaptive {
            let limit = self.live.adaptive.load(Relaxed).saturating_add(self.live.exempt_leases());
            return Some(limit.min(max.unwrap_or(u32::MAX)));
        }
        max
    }

    /// Notes that a client needs the pool. Returns whether it should wait for fresh addresses.
    #[inline]
    pub fn awaits_fresh_addresses(&self) -> bool {
        self.uses_dns && self.has_old_answer()
    }

    #[inline(never)]
    fn has_old_answer(&self) -> bool {
        let now = crate::clock::uptime();
        let listing = self.live.listing_answer.handle_use(now);
        self.live.name_answers.handle_use(now).or(listing).is_some()
    }

    /// Why no target can be selected.
    #[cold]
    pub(crate) fn no_target_reason(&self) -> Reason {
        let has_open_breaker = |target: &Arc<Target>| {
            matches!(target.status(), TargetStatus::Open(_) | TargetStatus::HalfOpen(_))
        };
        if self.admin_state.maintenance {
            Reason::Maintenance
        } else if self.is_unmatched() {
            Reason::NoMatchingTarget
        } else if self.has_failed_start() {
            Reason::StartFailed
        } else if self.targets.iter().any(has_open_breaker) {
            Reason::BreakerOpen
        } else {
            Reason::NoTarget
        }
    }

    /// How many members may be chosen now.
    pub fn available(&self) -> usize {
        self.available_slots().count()
    }

    /// The slots of those members.
    pub(crate) fn available_slots(&self) -> impl Iterator<Item = TargetIndex> {
        let may_serve = |target: &Target| match target.status() {
            TargetStatus::Available | TargetStatus::Failing(_) => true,
            TargetStatus::Unknown => !target.has_no_address() && !target.awaits_probe(),
            _ => false,
        };
        let members = self.targets.iter().enumerate();
        members
            .filter(move |(_, target)| {
                !target.emergency
                    && !target.is_held_back
                    && !target.is_staged()
                    && may_serve(target)
            })
            .map(|(index, _)| TargetIndex(index as u32))
    }

    /// The available targets, and then those that get a request when all of them have failed it: a
    /// canary, and the emergency target.
    pub(crate) fn usable_targets(&self) -> impl Iterator<Item = (TargetIndex, &Arc<Target>)> {
        let is_reserve = |target: &Target| {
            let is_canary = target.is_staged() && !target.is_held_back;
            (target.emergency || is_canary)
                && matches!(target.status(), TargetStatus::Available | TargetStatus::Unknown)
        };
        let reserves = (0..).zip(&self.targets).filter(move |(_, target)| is_reserve(target));

        let slots = self.available_slots().chain(reserves.map(|(index, _)| TargetIndex(index)));
        slots.map(|slot| (slot, &self.targets[slot.0 as usize]))
    }
}

/// What a pool keeps from snapshot to snapshot.
#[derive(Debug)]
pub struct PoolLive {
    /// Shared by all workers, so that equally weighted targets alternate exactly, whichever worker
    /// selects.
    pub(crate) sequence: Arc<CachePadded<AtomicU64>>,
    /// Leases held; counted only if the pool has a limit.
    pub(crate) limited: CachePadded<AtomicU32>,
    pub(crate) shared: SharedLimit,
    /// See [`PoolLive::hedge_after`]; 0: unknown.
    hedge_after_us: AtomicU64,
    /// The hedged attempts of earlier processes.
    pub(crate) inherited_hedges: Counter,
    /// The limit on leases that their latency suggests.
    adaptive: AtomicU32,
    /// Created by the first response with `limits.adaptive`.
    pub(crate) kind_latencies: std::sync::OnceLock<Box<KindLatencies>>,
    /// See [`PoolLive::exempt_leases`].
    pub(crate) exempt: CachePadded<AtomicU32>,
    /// Requests and connections waiting for a lease.
    pub(crate) waiting: CachePadded<AtomicU32>,
    /// Notified when a lease ends while a request is queued.
    pub(crate) freed: Notify,
    /// How often `freed` was notified for that.
    pub(crate) wakeups: AtomicU64,
    /// The pool's version in the published snapshot.
    pub(crate) version: AtomicU64,
    pub(crate) signals: mpsc::Sender<TargetReport>,
    /// The status of its discovery source, if it has one.
    pub discovery: DiscoveryState,
    /// How old the addresses are that the names of its targets have.
    pub name_answers: AnswerAge,
    /// How old the list of its `discover.dns` is.
    pub listing_answer: AnswerAge,
    /// Which of its requests the flight recorder wants.
    pub sampler: RequestSampler,
    /// Which cached responses are its own.
    pub content_version: ContentVersion,
    /// The same for the responses that the clients of its canary get.
    pub canary_version: ContentVersion,
    /// Created by the first request with `limits.fair`.
    pub(crate) fair: std::sync::OnceLock<Box<FairQueue>>,
    /// Whose fault its failures are.
    pub(crate) faults: evenkeel_health::FaultRecord,
    /// The slot of the TCP target that gets the next connections out of turn, or `u32::MAX`.
    pub(crate) unreplied_suspect: AtomicU32,
    /// A target has failed or turned away several requests in a row. Only then does selection need a request's page.
    pub(crate) needs_pages: std::sync::atomic::AtomicBool,
    /// The uptime at which a client was last kept from a target that turns its clients away; 0 if
    /// the queue has been woken since.
    pub(crate) held_back_us: std::sync::atomic::AtomicU64,
    /// Only workers take this lock.
    budget: Mutex<RetryBudget>,
    /// The budget's percentage, which the control plane sets.
    budget_percent: AtomicU8,
    worker_counters: PerWorker<PoolCounters>,
    pub(crate) restart: RestartWindow,
    /// What its clients want of its application, if it has `sleep`.
    pub sleep: DemandSignal,
}

/// Retries that are always allowed, so that a pool with little traffic can still fail over.
const FREE_RETRIES_PER_SECOND: u32 = 3;

impl PoolLive {
    pub(crate) fn new(
        workers: usize,
        signals: mpsc::Sender<TargetReport>,
        budget_percent: u8,
    ) -> Self {
        Self {
            sequence: Arc::default(),
            limited: CachePadded::default(),
            shared: SharedLimit::default(),
            hedge_after_us: AtomicU64::new(0),
            inherited_hedges: Counter::default(),
            adaptive: AtomicU32::new(AdaptiveLimit::default().limit()),
            exempt: CachePadded::default(),
            fair: std::sync::OnceLock::new(),
            kind_latencies: std::sync::OnceLock::new(),
            faults: evenkeel_health::FaultRecord::default(),
            unreplied_suspect: AtomicU32::new(u32::MAX),
            needs_pages: false.into(),
            held_back_us: 0.into(),
            restart: RestartWindow::default(),
            sleep: DemandSignal::default(),
            waiting: CachePadded::default(),
            freed: Notify::new(),
            wakeups: AtomicU64::new(0),
            version: AtomicU64::new(0),
            signals,
            discovery: DiscoveryState::default(),
            name_answers: AnswerAge::default(),
            listing_answer: AnswerAge::default(),
            sampler: RequestSampler::default(),
            content_version: ContentVersion::default(),
            canary_version: ContentVersion::default(),
            budget: Mutex::new(RetryBudget::new(budget_percent, FREE_RETRIES_PER_SECOND)),
            budget_percent: AtomicU8::new(budget_percent),
            worker_counters: PerWorker::new(workers),
        }
    }

    /// The counters that this worker writes.
    #[inline]
    pub(crate) fn counters(&self, worker: WorkerId) -> &PoolCounters {
        self.worker_counters.of(worker)
    }

    /// Leases held now, over all targets.
    pub fn in_flight(&self) -> u64 {
        let own: u64 = self.worker_counters.iter().map(PoolCounters::in_flight).sum();
        own + u64::from(self.shared.held_elsewhere())
    }

    /// How many of them the adaptive limit does not count; see
    /// [`Lease::set_awaits_head`](crate::Lease::set_awaits_head).
    pub fn exempt_leases(&self) -> u32 {
        self.exempt.load(SeqCst)
    }

    /// Announces that this version of the pool is published. Requests queued on an older version
    /// wake up and look the pool up again.
    pub(crate) fn published(&self, version: u64) {
        if self.version.swap(version, SeqCst) != version {
            self.freed.notify_waiters();
            self.give_turns(u32::MAX);
        }
    }

    /// How long a target may take before the request is hedged to a second one; `None` if that is
    /// unknown.
    pub fn hedge_after(&self) -> Option<Duration> {
        Some(self.hedge_after_us.load(Relaxed)).filter(|us| *us > 0).map(Duration::from_micros)
    }

    /// Sets the hedge delay.
    pub fn set_hedge_delay(&self, after: Duration) {
        self.hedge_after_us.store(u64::try_from(after.as_micros()).unwrap_or(u64::MAX), Relaxed);
    }

    /// The number of hedged attempts.
    pub fn hedges(&self) -> u64 {
        let own: u64 = self.worker_counters.iter().map(|counters| counters.hedges.read()).sum();
        own + self.inherited_hedges.read()
    }

    /// The adaptive limit on leases.
    pub fn adaptive_limit(&self) -> u32 {
        self.adaptive.load(Relaxed)
    }

    /// The latencies since the last call by kind of request, for the adaptive limit.
    pub fn take_latencies(&self) -> Vec<evenkeel_health::LatencySums> {
        self.kind_latencies.get().map(|latencies| latencies.take()).unwrap_or_default()
    }

    /// Sets the adaptive limit on leases. If it has risen, queued requests try again.
    pub fn set_adaptive_limit(&self, limit: u32) {
        let before = self.adaptive.swap(limit, SeqCst);
        if before < limit && self.waiting() > 0 {
            self.freed.notify_waiters();
            self.give_turns(limit - before);
        }
    }

    /// How many requests or connections wait for a lease now.
    pub fn waiting(&self) -> u32 {
        self.waiting.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// [`PoolLive::waiting`], including those in the old processes of upgrades.
    pub fn waiting_in_all(&self) -> u32 {
        self.waiting().saturating_add(self.shared.wanted_elsewhere())
    }

    /// Lets this many queued requests try again.
    pub(crate) fn wake(&self, count: u32) {
        let count = count.min(self.waiting());
        for _ in 0..count {
            self.wakeups.fetch_add(1, SeqCst);
            self.freed.notify_one();
        }
        self.give_turns(count);
    }

    fn give_turns(&self, count: u32) {
        if count > 0
            && let Some(queue) = self.fair.get()
        {
            queue.give_turns(count);
        }
    }

    /// Whether the pool's retry budget allows one more retry. Called only after a failure.
    pub(crate) fn admits_retry(&self, now: Duration) -> bool {
        let mut budget = self.budget.lock();
        // Count first attempts only: retries must not increase their own budget. Read them under
        // the lock, because totals that arrive out of order would count requests twice.
        let requests =
            self.worker_counters.iter().map(|counters| counters.first_attempts.read()).sum();
        budget.set_limits(self.budget_percent.load(Relaxed), FREE_RETRIES_PER_SECOND);
        budget.observe_total(requests, now);
        budget.try_retry(now)
    }

    pub(crate) fn set_budget(&self, percent: u8) {
        self.budget_percent.store(percent, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reload_changes_the_retry_budget_without_the_lock_of_the_workers() {
        let live = PoolLive::new(1, mpsc::channel(1).0, 0);
        live.counters(WorkerId(0)).first_attempts.add(100);
        let held = live.budget.lock();
        live.set_budget(20);
        drop(held);
        assert_eq!((0..100).filter(|_| live.admits_retry(Duration::ZERO)).count(), 20);
    }
}
