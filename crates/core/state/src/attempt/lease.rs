//! The right to use a target once.

mod fair_share;
mod flags;
mod history;
mod replies;
mod report;

use std::cell::{Cell, OnceCell};
use std::future::{Future, poll_fn};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::task::Poll;
use std::time::{Duration, Instant};

use evenkeel_balance::{AttemptOutcome, TargetIndex};
use evenkeel_health::{Outcome, TimeoutCause};
use evenkeel_http1::{Head, ResponseDefect};
use evenkeel_tls::TlsConnector;
use evenkeel_types::{Destination, HandoverRecord, Reason, TargetAddr, TargetId, WorkerId};
use tracing::debug;

use self::fair_share::FairShare;
use self::flags::{Flag, Flags};
use self::history::Stage;
pub use self::report::{AttemptClient, AttemptResult};
use crate::atomic::AtomicU32;
use crate::clock::{uptime, uptime_at};
use crate::counters::{ByteMeter, TargetCounters};
use crate::pools::idle_connections::IdlePermit;
use crate::pools::kind_latencies::{KindLatencies, RequestKind};
use crate::pools::pool::{Observation, Pool, TargetReport, TargetSlot};
use crate::pools::target::{Target, TargetLive};
use crate::select::selection::{Selection, release_permit};
use crate::status::error_detail::ErrorDetail;
use crate::worker::{PoolRef, Worker};

/// A client that can reach no other target gains nothing by reconnecting, and the network may return.
const SILENCE_WITHOUT_ALTERNATIVE: Duration = Duration::from_secs(60);

/// The released name that log filters select, which differs from this module's path.
const LOG_MODULE: &str = "evenkeel_state::select::lease";

/// With how many other targets a failure is compared, which bounds its cost in a large pool.
const MAX_COMPARED_TARGETS: usize = 64;

/// The right to use a target once. It counts as in flight until dropped, and reports the outcome.
#[derive(Debug)]
pub struct Lease {
    pool: PoolRef,
    slot: TargetIndex,
    /// Boxed, because it is rare and every UDP flow holds a lease.
    client: Option<Box<LeaseClient>>,
    worker: WorkerId,
    flags: Flags,
    stage: Cell<Stage>,
    server_name: OnceCell<ServerName>,
}

/// What a lease records about its client.
#[derive(Debug, Default)]
struct LeaseClient {
    /// See [`Selection::returning`].
    returning: Option<IpAddr>,
    /// See [`Selection::avoided`].
    avoided: Option<TargetIndex>,
    share: Option<FairShare>,
}

impl LeaseClient {
    #[inline]
    fn of(Selection { returning, avoided, .. }: Selection) -> Option<Box<Self>> {
        let is_needed = returning.is_some() || avoided.is_some();
        is_needed.then(|| Box::new(Self { returning, avoided, share: None }))
    }
}

/// A host name to request by TLS (SNI), in lower case. A thin pointer keeps leases small.
pub type ServerName = Arc<Box<str>>;

impl Lease {
    pub(crate) fn begin(pool: PoolRef, choice: Selection, worker: WorkerId) -> Self {
        let target_slot = &pool.target_slots[choice.slot.0 as usize];
        target_slot.live.count_start(worker);
        if pool.tracks_latency && pool.config.chooses_by_latency() {
            target_slot.live.history.handle_attempt(uptime());
        }
        let counters = pool.live.counters(worker);
        if choice.is_retry { &counters.retries } else { &counters.first_attempts }.add(1);
        let flags = Flags::default();
        flags.set(Flag::TargetPermit, target_slot.is_limited());
        flags.set(Flag::PoolPermit, pool.is_limited);
        let is_trial = target_slot.is_trial();
        flags.set(Flag::Trial, is_trial);
        flags.set(Flag::TrialRunning, is_trial);

        debug!(
            target: LOG_MODULE,
            pool = %pool.name(),
            target = %pool.targets[choice.slot.0 as usize].address,
            by = ?choice.by,
            retry = choice.is_retry,
            "target selected"
        );
        Self {
            pool,
            slot: choice.slot,
            client: LeaseClient::of(choice),
            worker,
            flags,
            stage: Cell::new(Stage::Waiting),
            server_name: OnceCell::new(),
        }
    }

    /// Continues a lease of the old process in an upgrade, whatever the target's health and limits.
    /// `None` if the pool has no such target.
    pub fn resume(worker: &Worker, record: &HandoverRecord) -> Option<Self> {
        let pool = worker.listed_pool(record.text("pool")?)?;
        let address: TargetAddr = record.get("target")?;
        let index = pool.targets.iter().position(|target| target.address == address)?;
        let target_slot = &pool.target_slots[index];
        // In flight, although its start is among the inherited counts.
        target_slot.live.counters(worker.id).ended.add(u64::MAX);
        pool.live.counters(worker.id).first_attempts.add(1);
        let flags = Flags::default();
        flags.set(Flag::TargetPermit, target_slot.is_limited());
        flags.set(Flag::PoolPermit, pool.is_limited);
        target_slot.live.limited.fetch_add(flags.has(Flag::TargetPermit).into(), SeqCst);
        pool.live.limited.fetch_add(flags.has(Flag::PoolPermit).into(), SeqCst);
        let slot = TargetIndex(index as u32);
        Some(Self {
            pool,
            slot,
            client: None,
            worker: worker.id,
            flags,
            stage: Cell::new(Stage::Waiting),
            server_name: OnceCell::new(),
        })
    }

    /// Records the pool and the target, for [`Lease::resume`].
    pub fn describe(&self, record: &mut HandoverRecord) {
        record.set("pool", self.pool.name());
        record.set("target", &self.target().address);
    }

    /// Waits until the target goes down, if there is a lease and its pool closes connections then.
    pub fn went_down(lease: Option<&Self>) -> impl Future<Output = Reason> + Unpin {
        // Boxed, so that it does not enlarge the state of every connection.
        let mut signal = (lease.filter(|lease| lease.pool.closes_on_down))
            .map(|lease| Box::pin(lease.target().went_down()));
        poll_fn(move |cx| signal.as_mut().map_or(Poll::Pending, |signal| signal.as_mut().poll(cx)))
    }

    /// Like [`Self::went_down`] for a relay, which also ends if its target is down and `is_gone`. That
    /// gets the target and the time for which it may acknowledge nothing, and returns false if it is up again.
    pub fn relay_must_end<'l>(
        lease: Option<&'l Self>,
        is_gone: impl AsyncFn(&TargetLive, Duration) -> bool + 'l,
    ) -> impl Future<Output = Reason> {
        let probed = lease.filter(|lease| {
            lease.pool.config.health.is_some() && !lease.pool.config.retry.ack_timeout.is_zero()
        });

        let mut went_down = Self::went_down(lease);
        let mut vanished = probed.map(|lease| {
            Box::pin(async move {
                loop {
                    lease.live().until_down().await;
                    if is_gone(lease.live(), lease.longest_silence()).await {
                        return Reason::TargetDown;
                    }
                }
            })
        });

        poll_fn(move |cx| match (Pin::new(&mut went_down).poll(cx), &mut vanished) {
            (Poll::Pending, Some(vanished)) => vanished.as_mut().poll(cx),
            (polled, _) => polled,
        })
    }

    /// How long a target that is down may acknowledge nothing.
    fn longest_silence(&self) -> Duration {
        let timeout = self.pool.config.retry.ack_timeout;
        let is_other_up =
            |other: &Arc<Target>| other.id != self.target().id && !other.live.is_down();
        match self.pool.targets.iter().any(is_other_up) {
            true => timeout,
            false => timeout.max(SILENCE_WITHOUT_ALTERNATIVE),
        }
    }

    #[inline]
    fn slot_state(&self) -> &TargetSlot {
        &self.pool.target_slots[self.slot.0 as usize]
    }

    /// The pool that the target belongs to.
    pub fn pool(&self) -> &Pool {
        &self.pool
    }

    /// The same pool, as a reference that can outlive the lease.
    pub fn pool_ref(&self) -> &PoolRef {
        &self.pool
    }

    /// The target's identity.
    #[inline]
    pub fn id(&self) -> TargetId {
        self.slot_state().id
    }

    /// The target. [`Lease::id`] and [`Lease::counters`] need fewer memory accesses.
    #[inline]
    pub fn target(&self) -> &Arc<Target> {
        &self.pool.targets[self.slot.0 as usize]
    }

    /// Whether it counts towards `max_connections` or `limits.connections` until it ends.
    #[inline]
    pub fn has_fixed_limit(&self) -> bool {
        self.flags.has(Flag::TargetPermit)
            || (self.flags.has(Flag::PoolPermit) && !self.pool.config.limits.adaptive)
    }

    /// Counts its connection as idle towards the target's `max_connections`; `None` if there is no
    /// such limit, or no room.
    pub fn idle_permit(&self) -> Option<IdlePermit> {
        let is_leased = self.flags.has(Flag::TargetPermit) && !self.flags.has(Flag::Ended);
        let Target { live, max_connections, .. } = &**self.target();

        let others = live.limited.load(SeqCst).saturating_sub(is_leased.into());
        if self.target().take_probe_behind(others + 1) {
            return None;
        }

        // The other leases are not subtracted, since some of them are about to take an idle connection.
        live.idle_connections().acquire((*max_connections)?)
    }

    /// The target as it is now; `None` if its pool no longer has it.
    pub fn current_target(&self, worker: &Worker) -> Option<Arc<Target>> {
        let pool = worker.pool(self.pool.name())?;
        let same = pool.targets.get(self.slot.0 as usize).filter(|target| target.id == self.id());
        same.or_else(|| pool.target(self.id())).cloned()
    }

    /// How to reach it.
    #[inline]
    pub fn destination(&self) -> &Destination {
        &self.target().destination
    }

    /// Requests this name from the target instead of its own. Only the first call counts.
    pub fn set_server_name(&self, name: ServerName) {
        self.server_name.get_or_init(|| name);
    }

    /// See [`Lease::set_server_name`].
    #[inline]
    pub fn server_name(&self) -> Option<&ServerName> {
        self.server_name.get()
    }

    /// The TLS parameters for a new connection, if the pool uses TLS.
    pub fn tls_connector(&self) -> Option<Arc<TlsConnector>> {
        let own = self.target().peer.as_ref()?;
        let named = self.server_name().and_then(|name| own.with_name(name));
        Some(named.map_or_else(|| Arc::clone(own), Arc::new))
    }

    /// A failure would be due to a client or its request, so it does not count against the target.
    pub fn excuse_failures(&self) {
        self.flags.set(Flag::ExcusesFailures, true);
    }

    /// Whether the name or protocol that the client chose may be the cause. Such a failure must not
    /// count, or any client could eject targets.
    fn is_due_to_request(&self, reason: Reason) -> bool {
        use Reason::{TlsBroken, TlsHandshakeFailed, TlsVerifyFailed};
        self.flags.has(Flag::ExcusesFailures)
            || self.server_name().is_some()
                && matches!(reason, TlsVerifyFailed | TlsHandshakeFailed | TlsBroken)
    }

    /// Its index in the pool.
    pub(crate) fn slot(&self) -> TargetIndex {
        self.slot
    }

    /// The worker that has it.
    pub fn worker(&self) -> WorkerId {
        self.worker
    }

    /// This worker's counters for the target.
    #[inline]
    pub fn counters(&self) -> &TargetCounters {
        self.slot_state().live.counters(self.worker)
    }

    /// What the target keeps from snapshot to snapshot.
    pub(crate) fn live(&self) -> &Arc<TargetLive> {
        &self.slot_state().live
    }

    /// Records how many bytes have passed on the target's stream, as totals.
    #[inline]
    pub fn count_bytes(&self, meter: &ByteMeter, received: u64, sent: u64) {
        let (received, sent) = meter.update(received, sent);
        self.counters().bytes_from.add(received);
        self.counters().bytes_to.add(sent);
    }

    /// The target responded properly, which ends a streak of failures.
    #[inline]
    fn succeeded(&self) {
        let live = &self.slot_state().live;
        reset_streak(&live.failures_in_a_row);
        if live.is_unproved() {
            live.serve_first(|| self.notify(Observation::FirstSuccess));
        }
        if let Some(client) = &self.client {
            self.record_success_for(client);
        }
    }

    #[cold]
    fn record_success_for(&self, client: &LeaseClient) {
        if let Some((ip, clients)) = client.returning.zip(self.pool.clients.as_ref()) {
            clients.remember(ip, self.id(), uptime());
        }
        if !self.is_evidence() {
            self.live().record.substitutions.fetch_add(1, Relaxed);
        }
    }

    /// The target could not be reached, or did not respond.
    pub fn failed(&self, reason: Reason) {
        self.record_failure(&self.slot_state().live.failures_in_a_row, reason);
    }

    /// The response failed after its head. These failures have a streak of their own, because the
    /// next good head would otherwise end it every time.
    pub fn body_failed(&self, reason: Reason) {
        self.record_failure(&self.slot_state().live.broken_in_a_row, reason);
    }

    /// The response was complete.
    #[inline]
    pub fn finished(&self) {
        reset_streak(&self.slot_state().live.broken_in_a_row);
        if let Stage::Responding(timing) = self.stage.get() {
            self.record_complete(timing);
        }
    }

    /// The target completed a response, or began one of unknown length: it does not hang.
    #[inline]
    pub fn record_served(&self, now: Instant) {
        self.counters().served_us.set(uptime_at(now).as_micros() as u64);
    }

    /// No response head arrived in this time. That is a failure of the target only if the other
    /// traffic suggests so; see [`TimeoutCause`].
    pub fn timed_out(&self, since: Instant, now: Instant) {
        self.record_unfinished(now.saturating_duration_since(since).as_micros() as u64);
        self.record_timeout(&self.slot_state().live.failures_in_a_row, since, now);
    }

    /// Like [`Lease::timed_out`], in the middle of a body of known length.
    pub fn body_timed_out(&self, since: Instant, now: Instant) {
        self.record_unfinished(now.saturating_duration_since(since).as_micros() as u64);
        self.record_timeout(&self.slot_state().live.broken_in_a_row, since, now);
    }

    #[cold]
    fn record_timeout(&self, streak: &AtomicU32, since: Instant, now: Instant) {
        let live = self.live();
        let timeout = live.timeouts.record(live.activity(), uptime_at(since), uptime_at(now));
        let others = self.pool.available_slots().filter(|slot| *slot != self.slot);
        let activities = others.map(|slot| self.pool.target_slots[slot.0 as usize].live.activity());
        let cause = timeout.cause(activities.take(MAX_COMPARED_TARGETS));
        debug!(target: LOG_MODULE, pool = %self.pool.name(), target = %self.target().address, ?cause, "attempt timed out");
        match cause {
            TimeoutCause::HangingTarget => self.record_failure(streak, Reason::RequestTimeout),
            TimeoutCause::SlowTarget => {
                self.counters().failures.add(1);
                self.counters().own_failures.add(1);
            }
            TimeoutCause::SlowRequest => self.counters().failures.add(1),
        }
    }

    /// Records whether the request waits for the target's response head. The adaptive limit is
    /// derived from that time, so it counts neither streams nor requests that wait for a client.
    #[inline]
    pub fn set_awaits_head(&self, awaits_head: bool) {
        if !self.flags.has(Flag::PoolPermit)
            || !self.pool.config.limits.adaptive
            || self.flags.set(Flag::Exempt, !awaits_head) != awaits_head
        {
            return;
        }
        if awaits_head {
            self.pool.live.exempt.fetch_sub(1, SeqCst);
        } else {
            self.pool.live.exempt.fetch_add(1, SeqCst);
            self.wake_queue();
        }
    }

    /// Records whether this is an HTTP request that ends by itself, unlike a WebSocket or an event
    /// stream. A deployment waits for such requests.
    #[inline]
    pub fn set_finite(&self, is_finite: bool) {
        if self.flags.set(Flag::Finite, is_finite) != is_finite {
            self.counters().finite.add(if is_finite { 1 } else { u64::MAX });
        }
    }

    /// Lets a queued request try again.
    fn wake_queue(&self) {
        if self.pool.live.waiting.load(SeqCst) > 0 {
            self.pool.live.wake(1);
        }
    }

    fn record_failure(&self, streak: &AtomicU32, reason: Reason) {
        debug!(target: LOG_MODULE, pool = %self.pool.name(), target = %self.target().address, %reason, "attempt failed");
        self.counters().failures.add(1);
        // Running out of our own file descriptors or ports says nothing about the target, and
        // neither does a failed link to its node.
        if reason.is_local_exhaustion() || reason == Reason::LinkFailed {
            return;
        }
        if self.is_due_to_request(reason) {
            return self.record_outcome(AttemptOutcome::ClientError);
        }
        self.counters().own_failures.add(1);
        self.slot_state().live.set_last_failure(reason);
        self.record_outcome(AttemptOutcome::Failure);
        let streak = streak.fetch_add(1, Relaxed).saturating_add(1);
        self.report_trial(false);
        if streak >= self.pool.streak_limit {
            let outcome = match reason {
                Reason::Loop => Outcome::Loops(streak),
                reason if reason.is_dial_failure() => Outcome::ConnectErrors(streak),
                _ => Outcome::BrokenResponses(streak),
            };
            self.notify(Observation::Outcome(outcome));
        }
    }

    /// Reports the result of a trial. A failure after an initial success counts too.
    #[inline]
    fn report_trial(&self, succeeded: bool) {
        if self.flags.has(Flag::Trial) && (self.flags.has(Flag::TrialRunning) || !succeeded) {
            let is_reported = self.notify(Observation::Outcome(Outcome::Trial { succeeded }));
            // If the control plane's queue is full, the trial stays open, so another request may
            // take it.
            self.flags.set(Flag::TrialRunning, !is_reported);
        }
    }

    /// Records what is wrong with the target's socket, TLS or HTTP; `None`: nothing is.
    pub fn set_protocol_error(&self, error: Option<ErrorDetail>) {
        if error.as_ref().is_some_and(|error| self.is_due_to_request(error.reason)) {
            return;
        }
        let target = self.target();
        let may_have_any = target.peer.is_some()
            || matches!(target.address, TargetAddr::Unix(_))
            || !self.pool.config.protocol.requires_http1()
            || target.live.has_response_error();
        if may_have_any && target.live.set_error(error) {
            self.notify(Observation::ErrorChanged);
        }
    }

    /// Records why the target's response was rejected, and returns that detail.
    #[cold]
    pub fn set_response_error(&self, reason: Reason, defect: ResponseDefect) -> Arc<ErrorDetail> {
        let detail = ErrorDetail::of_response(reason, defect);
        let live = self.live();
        if !self.flags.has(Flag::ExcusesFailures)
            && live.set_error(Some(detail.clone()))
            && live.take_bad_response_event(uptime())
        {
            self.notify(Observation::BadResponse(reason, defect));
        }
        Arc::new(detail)
    }

    /// Sends an observation to the control plane, and returns whether it was queued. A full queue
    /// means that the control plane has enough to do already.
    fn notify(&self, observation: Observation) -> bool {
        let signal =
            TargetReport { pool: self.pool.name().clone(), target: self.id(), observation };
        self.pool.live.signals.try_send(signal).is_ok()
    }

    /// Records that a final response head arrived after this time.
    #[inline]
    pub fn record_response(&self, status: u16, latency_us: u64) {
        let counters = self.counters();
        let class = usize::from((status / 100).clamp(1, 5) - 1);
        counters.responses[class].add(1);
        if evenkeel_outcomes::Outcome::of_status(status).is_redirect() {
            counters.redirects.add(1);
        }
        self.record_latency(latency_us, Some(status));
    }

    /// Tells an adaptive limit how long the response to this request took.
    #[inline]
    pub fn record_cost(&self, request: &Head, latency_us: u64) {
        if self.pool.is_limited && self.pool.config.limits.adaptive {
            self.record_kind(RequestKind::of(request), latency_us);
        }
    }

    fn record_kind(&self, kind: RequestKind, latency_us: u64) {
        self.pool.live.kind_latencies.get_or_init(KindLatencies::new).record(kind, latency_us);
    }

    /// Records a final response head that arrived before the end of the request, and so has no
    /// latency. If `is_client_slow`, a server error may be due to the client.
    pub fn record_early_response(&self, status: u16, is_client_slow: bool) {
        let counters = self.counters();
        counters.responses[usize::from((status / 100).clamp(1, 5) - 1)].add(1);
        if status >= 500 && is_client_slow {
            counters.excused_5xx.add(1);
        } else {
            self.report_trial(status < 500);
            self.record_head(status, None);
        }
        self.succeeded();
    }

    /// Adds the time that an attempt has waited to the percentiles shown, if `reason` is a timeout.
    /// Otherwise they would improve when a target stops responding. Health is not affected.
    #[cold]
    pub fn record_if_timeout(&self, reason: Reason, waited: Duration) {
        use Reason::{ConnectTimeout, DeadlineExceeded, RequestTimeout};
        if matches!(reason, ConnectTimeout | DeadlineExceeded | RequestTimeout) {
            self.counters().latency.record_timeout(waited.as_micros() as u64);
        }
    }

    /// Records that this many more replies are expected from the target (UDP, where their number is
    /// known).
    pub fn expect_replies(&self, replies: u32) {
        self.counters().replies_expected.add(u64::from(replies));
    }

    /// Records that some of the expected replies arrived.
    pub fn record_replies(&self, replies: u32) {
        self.counters().replies.add(u64::from(replies));
    }

    /// Records that a client got its first reply after this time (UDP).
    pub fn record_first_reply(&self, latency_us: u64) {
        if self.pool.config.limits.adaptive {
            self.record_kind(RequestKind::default(), latency_us);
        }
        self.record_latency(latency_us, None);
    }

    /// The connection was established after this time (TCP).
    pub fn connected(&self, latency_us: u64) {
        self.counters().connects.add(1);
        self.counters().relays.add(1);
        self.record_latency(latency_us, None);
    }

    /// `status` is that of an HTTP response.
    #[inline]
    fn record_latency(&self, latency_us: u64, status: Option<u16>) {
        self.counters().latency.record(latency_us);
        if self.pool.tracks_latency {
            self.track_latency(latency_us, status);
        }
        self.succeeded();
    }

    /// Updates everything that depends on response latency.
    fn track_latency(&self, latency_us: u64, status: Option<u16>) {
        let config = &self.pool.config;
        let is_good = status.is_none_or(|status| status < 500);
        match status {
            Some(status) => self.record_head(status, Some(latency_us)),
            None => self.record_timed(AttemptOutcome::Success, latency_us),
        }
        let is_slow = config.breaker.as_ref().is_some_and(|breaker| breaker.is_slow(latency_us));
        let counters = self.counters();
        counters.timed.add(1);
        counters.slow.add(u64::from(is_slow));
        counters.timed_us.add(latency_us);
        self.report_trial(is_good && !is_slow);
    }
}

/// Ends a streak of failures.
#[inline]
fn reset_streak(streak: &AtomicU32) {
    // Read first: normally nothing is written, and the cache line stays shared between workers.
    if streak.load(Relaxed) != 0 {
        streak.store(0, Relaxed);
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.end();
    }
}

impl Lease {
    /// Gives it back before it is dropped, because the client no longer needs the target.
    #[inline]
    pub fn end(&self) {
        if self.flags.set(Flag::Ended, true) {
            return;
        }

        if !matches!(self.stage.get(), Stage::Waiting) {
            self.leave_stage();
        }
        self.charge_running(|| false);
        self.set_finite(false);
        self.counters().ended.add(1);
        self.pool.live.counters(self.worker).ended.add(1);
        if self.flags.has(Flag::TargetPermit) {
            release_permit(&self.slot_state().live.limited);
            if self.flags.has(Flag::TrialRunning) {
                // The trial ended without a result, for example because the client left. Return it
                // for the next request.
                self.slot_state().live.trials.fetch_add(1, Relaxed);
            }
        }
        if self.flags.has(Flag::Exempt) {
            self.pool.live.exempt.fetch_sub(1, SeqCst);
        }
        if self.flags.has(Flag::PoolPermit) {
            release_permit(&self.pool.live.limited);
        }
        if self.flags.has(Flag::TargetPermit) || self.flags.has(Flag::PoolPermit) {
            self.wake_queue();
        }
    }
}
