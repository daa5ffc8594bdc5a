//! A target as the proxies see it.

use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwapOption;
use evenkeel_balance::ResponseHistory;
use evenkeel_config::edit::AdminState;
use evenkeel_health::{Activity, HealthState, Outcome, ServerReport, TargetRecord};
use evenkeel_tls::TlsConnector;
use evenkeel_types::{
    AgentKind, Destination, Labels, Reason, TargetAddr, TargetId, TargetName, Weight, WorkerId,
};

use super::activity_flag::ActivityFlag;
use crate::atomic::AtomicU32;
use crate::counters::{Counter, PerWorker, TargetCounters, TargetTotals, in_flight};
use crate::pools::down_signal::{DownSignal, ProbeSignal};
use crate::pools::idle_connections::{IdleConnections, IdlePermit, PassedConnection, WaitingProbe};
use crate::pools::shared_limit::SharedLimit;
use crate::pools::timeout_history::TimeoutHistory;
use crate::stats::dsr_counters::DsrCounters;
use crate::status::error_detail::ErrorDetail;

/// Whether a target may be chosen, and why not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetStatus {
    /// It may be chosen.
    Available,
    /// It has not served a probe or a client yet, or its name has not been looked up. It may be
    /// chosen all the same; but a target added to a probed pool that was already serving is chosen
    /// only if no other is known to be up.
    Unknown,
    /// It is draining, or its weight is 0.
    Draining,
    /// It is no longer configured or discovered, so it only finishes its work.
    Leaving,
    /// An operator disabled it.
    Disabled,
    /// Its name has no address.
    Unresolved,
    /// Real traffic fails, but it is still chosen, because the pool cannot do without it.
    Failing(Reason),
    /// Its probes fail.
    Down(Reason),
    /// Real traffic failed; it is tried again later.
    Ejected(Reason),
    /// Its breaker is open: it gets nothing, even if no other target is left.
    Open(Reason),
    /// Its breaker is half-open: a few requests test it.
    HalfOpen(Reason),
    /// Its application is stopped until a client needs it, or is starting.
    Asleep,
}

impl TargetStatus {
    /// The word shown to users.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Available => "up",
            Self::Unknown => "unknown",
            Self::Draining | Self::Leaving => "draining",
            Self::Disabled => "disabled",
            Self::Unresolved => "unresolved",
            Self::Failing(_) => "failing",
            Self::Down(_) => "down",
            Self::Ejected(_) => "ejected",
            Self::Open(_) => "open",
            Self::HalfOpen(_) => "half-open",
            Self::Asleep => "asleep",
        }
    }

    /// Every word that [`TargetStatus::as_str`] returns.
    pub const WORDS: [&'static str; 11] = [
        "up",
        "unknown",
        "draining",
        "disabled",
        "unresolved",
        "failing",
        "down",
        "ejected",
        "open",
        "half-open",
        "asleep",
    ];

    /// Whether its server works, but has another replication role than its pool wants.
    pub fn is_standby(self) -> bool {
        self == Self::Down(Reason::ProbeWrongRole)
    }

    /// What is wrong with it, or why it is not available.
    pub fn reason(self) -> Option<Reason> {
        match self {
            Self::Available | Self::Unknown => None,
            Self::Draining => Some(Reason::Drained),
            Self::Leaving => Some(Reason::Delisted),
            Self::Disabled => Some(Reason::Disabled),
            Self::Unresolved => Some(Reason::NotResolved),
            Self::Asleep => Some(Reason::Asleep),
            Self::Failing(reason)
            | Self::Down(reason)
            | Self::Ejected(reason)
            | Self::Open(reason)
            | Self::HalfOpen(reason) => Some(reason),
        }
    }
}

/// Where a target is listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetOrigin {
    /// The configuration, or an operator through the API.
    Config,
    /// The pool's discovery source.
    Discovery,
    /// A deployment in progress.
    Staged,
    /// It is no longer listed anywhere.
    Delisted,
}

/// Since when, and why, a name's addresses are no longer confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StaleAddresses {
    /// When the first look-up failed, by the wall clock.
    pub since: SystemTime,
    /// What is wrong with the name.
    pub reason: Reason,
}

/// One member of a pool. Never changes within a snapshot.
#[derive(Debug)]
pub struct Target {
    /// Unique in this process.
    pub id: TargetId,
    /// As configured.
    pub address: TargetAddr,
    /// Shown beside its address.
    pub name: Option<TargetName>,
    /// What subsets select it by.
    pub labels: Labels,
    /// The traffic that it serves, if it is an agent.
    pub agent_kind: AgentKind,
    /// How to reach it.
    pub destination: Destination,
    /// Whom its certificate must name, and the TLS parameters; `None`: no TLS.
    pub peer: Option<Arc<TlsConnector>>,
    /// Whether its name has been looked up, even if that gave no address.
    pub(crate) is_looked_up: bool,
    /// Set if its addresses are no longer confirmed by a name server.
    pub stale: Option<StaleAddresses>,
    /// Its share of the traffic.
    pub weight: Weight,
    /// What the server has reported. `weight` is 0 while the server takes no new clients.
    pub report: ServerReport,
    /// Lower is preferred.
    pub priority: u16,
    /// The most leases and idle connections together.
    pub max_connections: Option<u32>,
    /// Its probes need a response from the port that serves its traffic.
    pub(crate) probes_need_room: bool,
    /// The port for its probes, if it has its own.
    pub health_port: Option<u16>,
    /// The admin state that an operator has set.
    pub admin_state: AdminState,
    /// The admin state that its pool imposes; the stricter one applies.
    pub(crate) pool_admin_state: AdminState,
    /// Its status while its pool's application cannot serve.
    pub(crate) sleep_status: Option<TargetStatus>,
    /// Where it is listed.
    pub listing: TargetOrigin,
    /// It is probed, and was added to or enabled in a pool that was already serving, so it gets traffic only
    /// after passing a probe. So does every new agent. Other targets that a pool starts with get
    /// traffic until a probe fails.
    pub(crate) joined: bool,
    /// It has served a probe or a client.
    pub(crate) is_proved: bool,
    /// Its pool's probes check the replication role.
    pub(crate) needs_role: bool,
    /// That role is the primary's.
    pub(crate) needs_primary: bool,
    /// It gets no traffic, because its pool uses another target as the primary, or it is staged and
    /// no canary.
    pub is_held_back: bool,
    /// It is held back even while the primary is down, because it may lack that server's writes.
    pub may_be_stale: bool,
    /// Clients with affinity go elsewhere too: its drain is complete, or it is an unneeded backup.
    pub ends_affinity: bool,
    /// Its last probe has connected, and then timed out.
    pub(crate) is_slow: bool,
    /// How often it has gone down.
    pub(crate) times_down: u64,
    /// Its health state, from probes and traffic.
    pub health: HealthState,
    /// Whether it is the pool's emergency target.
    pub emergency: bool,
    /// Counters that outlive the snapshot.
    pub live: Arc<TargetLive>,
}

impl Target {
    /// Its addresses in the order in which they are dialled: one for an IP address, none for a unix
    /// socket or an unresolved name.
    pub fn resolved(&self) -> &[SocketAddr] {
        self.destination.addresses()
    }

    /// The weight in hundredths, with the percentage that the server has reported.
    pub(crate) fn reported_weight(&self) -> u32 {
        u32::from(self.weight.as_u16()) * u32::from(self.report.weight_percent.unwrap_or(100))
    }

    /// Whether it belongs to a deployment that has yet to switch.
    pub fn is_staged(&self) -> bool {
        self.listing == TargetOrigin::Staged
    }

    /// Its name, unless another one of these targets has it too.
    pub(crate) fn unique_name(&self, all: &[Arc<Self>]) -> Option<&TargetName> {
        let mut listed = all.iter().filter(|other| other.listing != TargetOrigin::Delisted);
        let is_shared = listed.any(|other| other.id != self.id && other.name == self.name);
        if is_shared { None } else { self.name.as_ref() }
    }

    /// Whether it is a name without addresses.
    pub(crate) fn has_no_address(&self) -> bool {
        matches!(self.address, TargetAddr::Name { .. }) && self.resolved().is_empty()
    }

    /// Whether it is not even a last resort until its first probe, unlike other new targets: a
    /// connected agent does not prove that its server works, and a database may have the wrong
    /// role.
    pub(crate) fn awaits_probe(&self) -> bool {
        let is_new_agent = self.joined && matches!(self.address, TargetAddr::Agent(_));
        let needs_probe = if self.is_proved {
            self.needs_role && self.joined
        } else {
            self.needs_role || is_new_agent
        };
        needs_probe && self.health == HealthState::Unknown
    }

    /// Waits until a lost role, `close_on_down` or `close_on_failback` ends the work begun with this snapshot.
    pub async fn went_down(&self) -> Reason {
        self.live.down_signal.exceeds(self.times_down).await
    }

    /// Whether its status is unknown and it is held back from traffic until its first probe or name
    /// resolution.
    pub fn is_pending(&self) -> bool {
        matches!(self.status(), TargetStatus::Unknown)
            && (self.joined || self.has_no_address() || self.awaits_probe())
    }

    /// Whether idle connections take it beyond its `max_connections`.
    #[inline]
    pub fn has_surplus_connections(&self) -> bool {
        let Some(max) = self.max_connections else { return false };

        let idle = self.live.idle_connections().count();
        idle > 0 && idle + self.live.limited.load(SeqCst) > max
    }

    /// Whether the caller must close one of its idle connections, because a probe may wait for that
    /// connection's thread.
    pub fn take_waiting_probe(&self) -> bool {
        self.take_probe_behind(self.live.limited.load(SeqCst))
    }

    /// The same if `busy` connections are open beside the idle ones.
    pub(crate) fn take_probe_behind(&self, busy: u32) -> bool {
        let idle = self.live.idle_connections();
        let is_full = self.max_connections.is_some_and(|max| idle.count() + busy >= max);
        self.probes_need_room && is_full && idle.take_waiting_probe()
    }

    /// Asks the workers for a surplus connection. Returns `None` once there is room for a new one.
    pub async fn take_surplus_connection(&self) -> Option<PassedConnection> {
        self.live.idle_connections().take_surplus(|| self.has_surplus_connections()).await
    }

    /// If a request waits, passes it the idle connection that `take` yields. Returns whether one was passed.
    pub fn offer_connection(
        &self,
        take: impl FnOnce() -> Option<(PassedConnection, IdlePermit)>,
    ) -> bool {
        self.live.idle_connections().offer(take)
    }

    /// Whether a request waits for an idle connection, and none is on its way to it.
    pub fn has_waiting_request(&self) -> bool {
        self.live.idle_connections().has_waiting_request()
    }

    /// Completes when a request next asks for surplus connections to be closed.
    pub fn surplus_noticed(&self) -> impl Future<Output = ()> {
        self.live.idle_connections().wanted()
    }

    /// Whether it is disabled only because its pool is in maintenance.
    pub fn is_in_maintenance(&self) -> bool {
        self.status() == TargetStatus::Disabled && self.admin_state != AdminState::Disabled
    }

    /// Whether it may be chosen, and why not.
    pub fn status(&self) -> TargetStatus {
        if self.listing == TargetOrigin::Delisted {
            return TargetStatus::Leaving;
        }
        match (self.admin_state, self.pool_admin_state) {
            (AdminState::Disabled, _) | (_, AdminState::Disabled) => return TargetStatus::Disabled,
            (AdminState::Draining, _) | (_, AdminState::Draining) => return TargetStatus::Draining,
            (AdminState::Enabled, AdminState::Enabled) => {}
        }
        if let Some(status) = self.sleep_status {
            return status;
        }
        if self.has_no_address() {
            return if self.is_looked_up {
                TargetStatus::Unresolved
            } else {
                TargetStatus::Unknown
            };
        }
        match self.health {
            HealthState::Down { reason } => TargetStatus::Down(reason),
            HealthState::Ejected { reason, .. } => TargetStatus::Ejected(reason),
            HealthState::Open { reason, .. } => TargetStatus::Open(reason),
            HealthState::HalfOpen { .. } if self.weight == Weight::ZERO => TargetStatus::Draining,
            HealthState::HalfOpen { reason } => TargetStatus::HalfOpen(reason),
            HealthState::Unknown | HealthState::Up | HealthState::Failing { .. }
                if self.weight == Weight::ZERO =>
            {
                TargetStatus::Draining
            }
            HealthState::Failing { reason } => TargetStatus::Failing(reason),
            HealthState::Unknown => TargetStatus::Unknown,
            // Without probes nothing speaks against it, and nothing for it before the first client.
            HealthState::Up if !self.is_proved => TargetStatus::Unknown,
            HealthState::Up => TargetStatus::Available,
        }
    }

    /// Whether a client that was sent here before may still be served.
    pub(crate) fn serves_remembered(&self) -> bool {
        matches!(
            self.status(),
            TargetStatus::Available
                | TargetStatus::Unknown
                | TargetStatus::Failing(_)
                | TargetStatus::Draining
        ) && !self.has_no_address()
            && !self.awaits_probe()
            && !self.is_held_back
            && !self.ends_affinity
            && !self.report.is_out_of_service()
    }
}

/// The least time between two events about a target's bad responses. A single broken page must not
/// displace all other events.
const BAD_RESPONSE_EVENT_INTERVAL: Duration = Duration::from_secs(10);

/// A value of [`TargetLive::proof`]: the target has served neither a probe nor a client.
const UNPROVED: u8 = 0;
/// The target has served a client, but no snapshot shows that yet.
const SERVED: u8 = 1;
/// The target has served a probe or a client, and a snapshot shows it.
const PROVED: u8 = 2;

/// What a target keeps from snapshot to snapshot.
#[derive(Debug)]
pub struct TargetLive {
    /// Leases held; counted only if the target has a limit, because an exact count costs a shared
    /// atomic.
    pub(crate) limited: AtomicU32,
    pub(crate) shared: SharedLimit,
    /// Created on first use, since few targets have a limit.
    idle: OnceLock<Arc<IdleConnections>>,
    /// How many more requests may test it while its breaker is half-open.
    pub(crate) trials: AtomicU32,
    /// Consecutive failed attempts.
    pub(crate) failures_in_a_row: AtomicU32,
    /// Consecutive responses that failed after their heads.
    pub(crate) broken_in_a_row: AtomicU32,
    /// Its part of the pool's record of faults.
    pub(crate) record: TargetRecord,
    /// See [`Self::keeps_connections`].
    keeps_connections: std::sync::atomic::AtomicBool,
    /// How often [`Self::begin_measurement`] was called. It wraps around.
    pub(crate) measurement: std::sync::atomic::AtomicU8,
    /// Its recent timeouts.
    pub(crate) timeouts: TimeoutHistory,
    /// Why the last attempt failed, as an index into [`Reason::ALL`].
    last_failure: AtomicU32,
    /// The last generation in which it was up; kept only for pools of DNS listeners.
    pub(crate) last_available: AtomicU64,
    /// Kept only for algorithms that choose by latency.
    pub history: ResponseHistory,
    /// The clients in its pool's queue that wait for no other target.
    pub(crate) waiting: std::sync::atomic::AtomicU32,
    /// Its upgraded connections, if the pool chooses by latency.
    pub(crate) upgraded: std::sync::atomic::AtomicU32,
    /// See [`UNPROVED`].
    proof: AtomicU8,
    error: ArcSwapOption<ErrorDetail>,
    report: ArcSwapOption<ServerReport>,
    has_new_report: AtomicBool,
    /// See [`Target::is_slow`].
    pub(crate) is_slow: AtomicBool,
    has_failed_probe: AtomicBool,
    /// See [`TargetLive::server`]; 0 if it is unknown.
    server: AtomicU64,
    /// The uptime in seconds from which a bad response is an event again.
    next_bad_response_event_s: AtomicU64,
    pub(crate) down_signal: DownSignal,
    pub(crate) probe_signal: ProbeSignal,
    /// What the kernel has forwarded to it, bypassing the workers.
    pub dsr: DsrCounters,
    pub(crate) activity: ActivityFlag,
    own_counters: PerWorker<TargetCounters>,
    /// The counts of earlier processes. They are displayed, but do not affect the target's health.
    pub(crate) inherited: OnceLock<Box<TargetCounters>>,
}

impl TargetLive {
    pub(crate) fn new(workers: usize) -> Self {
        Self {
            limited: AtomicU32::new(0),
            shared: SharedLimit::default(),
            idle: OnceLock::new(),
            trials: AtomicU32::new(0),
            failures_in_a_row: AtomicU32::new(0),
            broken_in_a_row: AtomicU32::new(0),
            record: TargetRecord::default(),
            keeps_connections: false.into(),
            measurement: 0.into(),
            timeouts: TimeoutHistory::default(),
            last_failure: AtomicU32::new(Reason::ConnectErrors as u32),
            last_available: AtomicU64::new(0),
            history: ResponseHistory::default(),
            upgraded: 0.into(),
            waiting: 0.into(),
            proof: AtomicU8::new(UNPROVED),
            error: ArcSwapOption::empty(),
            report: ArcSwapOption::empty(),
            has_new_report: AtomicBool::new(false),
            is_slow: AtomicBool::new(false),
            server: AtomicU64::new(0),
            has_failed_probe: AtomicBool::new(false),
            next_bad_response_event_s: AtomicU64::new(0),
            inherited: OnceLock::new(),
            down_signal: DownSignal::default(),
            probe_signal: ProbeSignal::default(),
            dsr: DsrCounters::default(),
            activity: ActivityFlag::default(),
            own_counters: PerWorker::new(workers),
        }
    }

    /// Reports a probe that gets no prompt response. `None` if no connections are counted.
    pub fn add_waiting_probe(&self) -> Option<WaitingProbe> {
        self.idle.get().map(IdleConnections::add_waiting_probe)
    }

    pub(crate) fn idle_connections(&self) -> &Arc<IdleConnections> {
        self.idle.get_or_init(Arc::default)
    }

    /// Whether a proxy must report the first client that the target serves.
    #[inline]
    pub(crate) fn is_unproved(&self) -> bool {
        self.proof.load(Relaxed) == UNPROVED
    }

    /// Records that it has served its first client, which `report` reports. If the control plane is
    /// too busy for that, the next client is reported instead.
    #[cold]
    pub(crate) fn serve_first(&self, report: impl FnOnce() -> bool) {
        self.proof.store(SERVED, Relaxed);
        if !report() {
            let _ = self.proof.compare_exchange(SERVED, UNPROVED, Relaxed, Relaxed);
        }
    }

    /// It has served a probe.
    pub(crate) fn prove(&self) {
        self.proof.store(PROVED, Relaxed);
    }

    /// Whether it has served a probe or a client. Once this is true, it remains so.
    pub(crate) fn is_proved(&self) -> bool {
        if self.proof.load(Relaxed) == SERVED {
            self.prove();
        }
        self.proof.load(Relaxed) == PROVED
    }

    /// What the server has reported about itself.
    pub fn report(&self) -> ServerReport {
        self.report.load().as_deref().copied().unwrap_or_default()
    }

    /// Replaces the server's report, which takes effect with the outcome of its probe.
    pub fn set_report(&self, report: ServerReport) {
        if self.report() != report {
            self.report.store(Some(Arc::new(report)));
            self.has_new_report.store(true, SeqCst);
        }
    }

    pub(crate) fn take_new_report(&self) -> bool {
        self.has_new_report.swap(false, SeqCst)
    }

    /// What was wrong when it was last reached.
    pub fn error(&self) -> Option<Arc<ErrorDetail>> {
        self.error.load_full()
    }

    /// Records the error from the last contact, if any. Returns whether this is a new error.
    pub fn set_error(&self, error: Option<ErrorDetail>) -> bool {
        if self.error.load().as_deref() == error.as_ref() {
            return false;
        }
        let is_error = error.is_some();
        self.error.store(error.map(Arc::new));
        is_error
    }

    /// Records whether the last probe failed only because the target has no room for another client.
    pub fn set_full(&self, is_full: bool) {
        self.down_signal.set_full(is_full);
    }

    /// Records whether the last probe has connected, and then timed out. It takes effect with its outcome.
    pub fn set_slow(&self, is_slow: bool) {
        if self.is_slow.swap(is_slow, SeqCst) != is_slow && (is_slow || self.is_down()) {
            self.has_new_report.store(true, SeqCst);
        }
    }

    /// A hash of what tells the database that has passed the last probe from other servers.
    pub(crate) fn server(&self) -> Option<NonZeroU64> {
        NonZeroU64::new(self.server.load(SeqCst))
    }

    /// Records which database has passed a probe. It takes effect with the probe's outcome.
    pub fn set_server(&self, server: Option<NonZeroU64>) {
        let hash = server.map_or(0, NonZeroU64::get);
        if self.server.swap(hash, SeqCst) != hash {
            self.has_new_report.store(true, SeqCst);
        }
    }

    /// Records whether the last probe has failed.
    pub fn set_failed_probe(&self, has_failed: bool) {
        self.has_failed_probe.store(has_failed, Relaxed);
    }

    /// Whether the last probe has failed. It takes several to change the target's status.
    pub fn has_failed_probe(&self) -> bool {
        self.has_failed_probe.load(Relaxed)
    }

    /// Whether probes find it down.
    pub fn is_down(&self) -> bool {
        self.probe_signal.is_down()
    }

    /// Waits until [`Self::is_down`].
    pub async fn until_down(&self) {
        self.probe_signal.until_down().await;
    }

    /// Whether its current error is about an HTTP response.
    pub fn has_response_error(&self) -> bool {
        self.error.load().as_deref().is_some_and(ErrorDetail::is_of_response)
    }

    /// Whether it has ever responded to a client's HTTP request.
    pub fn has_responded(&self) -> bool {
        self.responses().0.iter().any(|count| *count > 0)
    }

    /// Whether a bad response at this uptime may be an event. If so, the next ones may not.
    pub(crate) fn take_bad_response_event(&self, now: Duration) -> bool {
        let next_s = (now + BAD_RESPONSE_EVENT_INTERVAL).as_secs();
        let due_s = self.next_bad_response_event_s.load(Relaxed);
        due_s <= now.as_secs()
            && self
                .next_bad_response_event_s
                .compare_exchange(due_s, next_s, Relaxed, Relaxed)
                .is_ok()
    }

    /// The counters that this worker writes.
    #[inline]
    pub fn counters(&self, worker: WorkerId) -> &TargetCounters {
        self.own_counters.of(worker)
    }

    /// Counts the beginning of some work. Without this call, the tasks that read the counters skip them.
    #[inline]
    pub(crate) fn count_start(&self, worker: WorkerId) {
        self.counters(worker).started.add(1);
        self.activity.mark();
    }

    /// Sums over all workers.
    pub fn totals(&self) -> TargetTotals {
        let mut totals = TargetTotals::of(self.worker_counters());
        totals.in_flight += u64::from(self.shared.held_elsewhere());
        self.dsr.added_to(totals)
    }

    /// The requests in flight that [end by themselves](crate::Lease::set_finite), also in old processes.
    pub fn finite_requests(&self) -> u64 {
        self.own_finite_requests() + u64::from(self.shared.finite_elsewhere())
    }

    pub(crate) fn own_finite_requests(&self) -> u64 {
        self.own_counters.iter().map(|counters| counters.finite.read()).sum()
    }

    /// Like [`Self::totals`], for a comparison with later totals. Replies on older TCP connections stop
    /// counting, or they would hide that as many newer connections still wait for theirs.
    pub fn begin_measurement(&self) -> TargetTotals {
        self.measurement.fetch_add(1, Relaxed);
        self.totals()
    }

    pub(crate) fn worker_counters(&self) -> impl Iterator<Item = &TargetCounters> {
        self.own_counters.iter().chain(self.inherited.get().map(Box::as_ref))
    }

    /// Responses by class, and attempts without a response, summed over all workers: the input of
    /// passive health checks, so only what is due to the target. A failed gRPC call has HTTP status
    /// 200, but counts as 5xx here.
    pub fn responses(&self) -> ([u64; 5], u64) {
        let mut sum = ([0; 5], 0);
        for counters in self.own_counters.iter() {
            for (total, responses) in sum.0.iter_mut().zip(&counters.responses) {
                *total += responses.read();
            }
            sum.1 += counters.own_failures.read();
            sum.0[4] = sum.0[4].saturating_sub(counters.excused_5xx.read());
            let failed_calls = counters.failed_calls.read();
            sum.0[1] = sum.0[1].saturating_sub(failed_calls);
            sum.0[4] += failed_calls;
        }
        sum
    }

    /// Whether its latest responses are errors that neither one client nor one page explains.
    pub fn is_at_fault(&self) -> bool {
        self.record.is_at_fault()
    }

    /// The outcome for its responses since the last call, of which so many were errors.
    pub fn outcome_of_responses(&self, requests: u64, failures_5xx: u64) -> Outcome {
        let substitutions = self.record.substitutions.swap(0, Relaxed);
        if failures_5xx == 0 && substitutions >= requests {
            return Outcome::Substitutions(requests);
        }
        Outcome::Responses { requests, failures_5xx }
    }

    /// Whether it goes on failing requests that another target serves in its place.
    pub fn is_avoided(&self) -> bool {
        self.record.is_avoided()
    }

    /// How many TCP connections in a row have had no reply, if the target has stopped replying.
    pub fn connections_without_reply(&self) -> Option<u32> {
        self.record.silence.unreplied(crate::clock::uptime())
    }

    /// Whether an HTTP/1 connection has stayed open after its response. Some servers, such as uWSGI,
    /// close each one without saying so.
    #[inline]
    pub fn keeps_connections(&self) -> bool {
        self.keeps_connections.load(Relaxed)
    }

    /// See [`Self::keeps_connections`].
    pub fn set_keeps_connections(&self, keeps: bool) {
        self.keeps_connections.store(keeps, Relaxed);
    }

    /// How many replies were expected so far, and how many arrived, over all workers (UDP).
    pub fn replies(&self) -> (u64, u64) {
        // Read the replies first, so that they never exceed the expected count.
        let replies = self.own_counters.iter().map(|counters| counters.replies.read()).sum();
        (self.own_counters.iter().map(|counters| counters.replies_expected.read()).sum(), replies)
    }

    /// The number of responses, how many of them were slower than the breaker allows, and their
    /// total latency in microseconds; summed over all workers.
    pub fn latency_counts(&self) -> [u64; 3] {
        let read =
            |cell: &TargetCounters| [&cell.timed, &cell.slow, &cell.timed_us].map(Counter::read);
        self.own_counters.iter().fold([0; 3], |sum, cell| {
            let more = read(cell);
            std::array::from_fn(|index| sum[index].saturating_add(more[index]))
        })
    }

    /// When it last served a request, and when it last timed out.
    pub(crate) fn activity(&self) -> Activity {
        let served_us = self.own_counters.iter().map(|counters| counters.served_us.read()).max();
        let served = Duration::from_micros(served_us.unwrap_or(0));
        Activity { served, timed_out: self.timeouts.last() }
    }

    /// The latency that `peak-ewma` expects at this uptime, in microseconds; 0: unknown.
    pub fn latency_estimate_us(&self, now: Duration) -> u32 {
        self.history.peak_latency_us(now)
    }

    /// Leases held now, also by the old processes of upgrades.
    pub fn in_flight(&self) -> u32 {
        let sum: u64 = self
            .own_counters
            .iter()
            .map(|counters| in_flight(&counters.started, &counters.ended))
            .sum();
        u32::try_from(sum + u64::from(self.shared.held_elsewhere())).unwrap_or(u32::MAX)
    }

    /// [`TargetLive::in_flight`] without `upgraded`.
    #[inline]
    pub(crate) fn active(&self) -> u32 {
        self.in_flight().saturating_sub(self.upgraded.load(Relaxed))
    }

    /// The longer of the two current streaks of failures.
    pub fn failures_in_a_row(&self) -> u32 {
        self.failures_in_a_row.load(Relaxed).max(self.broken_in_a_row.load(Relaxed))
    }

    /// Records why an attempt failed.
    pub(crate) fn set_last_failure(&self, reason: Reason) {
        self.last_failure.store(reason as u32, Relaxed);
    }

    /// The reason of the most recent failed attempt.
    pub fn last_failure(&self) -> Option<Reason> {
        Reason::ALL.get(self.last_failure.load(Relaxed) as usize).copied()
    }

    /// Forgets the failures so far.
    pub(crate) fn reset_failures(&self) {
        self.failures_in_a_row.store(0, Relaxed);
        self.broken_in_a_row.store(0, Relaxed);
        self.record.clear();
    }
}
