//! Target selection across all attempts of one request or connection.

mod agents;

use std::future::{Future, poll_fn};
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use evenkeel_balance::TargetIndex;
use evenkeel_config::Affinity;
use evenkeel_flow::{ClientClass, Consumer};
use evenkeel_health::{MIN_TEST_INTERVAL, retry_delay};
use evenkeel_http1::Head;
use evenkeel_types::{AgentKind, ClientAddr, Reason, TargetId};

use crate::attempt::lease::Lease;
use crate::attempt::queue::{Availability, LeaseGrant, QueueEntry};
use crate::attempt::retry::{AttemptFailure, RetryDecision, SendState, decide_retry};
use crate::clock::uptime;
use crate::pools::fair_queue::FairQueue;
use crate::pools::hashes::RequestedPage;
use crate::pools::pool::{AGENT_RECONNECT_TIMEOUT, Pool};
use crate::pools::restart::hold_timeout;
use crate::pools::target::{Target, TargetLive, TargetStatus};
use crate::select::selection::{AffinityKey, SelectionContext, TriedTargets};
use crate::worker::{PoolRef, Worker};

/// As long as a start waits for names.
const MAX_LOOKUP_WAIT: Duration = Duration::from_secs(1);
const LOOKUP_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// No event tells when a container begins to listen, so held requests try again.
const HOLD_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest pause before a target whose dial has timed out is dialled again. The longest is twice
/// that, so that the clients of a burst do not return together.
const MIN_REDIAL_PAUSE: Duration = Duration::from_millis(500);
/// With the pauses, three dials end within eight seconds, however many attempts the pool allows.
const MAX_REDIALS: u8 = 2;
/// Together they last 400 ms, which is longer than version 0.6 takes to send a session.
const SESSION_POLL_DELAYS_MS: [u64; 9] = [2, 3, 5, 10, 20, 60, 100, 100, 100];
/// A stranger's browser that has queued for this long gets a challenge. A short burst causes none.
const CHALLENGE_DELAY: Duration = Duration::from_millis(250);

/// What a fair queue knows about a client besides its address.
#[derive(Debug, Clone, Copy, Default)]
pub struct QueueClient {
    /// Set if a guard, a pass or an exception makes the client known.
    pub known: Option<Consumer>,
    /// The client can solve a challenge, and its route has one.
    pub can_be_challenged: bool,
}

/// The state of target selection: which targets were tried, with what result, and how long the
/// request was queued.
#[derive(Debug)]
pub struct TargetSelector {
    pool: PoolRef,
    client: ClientAddr,
    tried: TriedTargets,
    /// Why the last attempt failed. The client gets this reason rather than "no target left".
    last_failure: Option<Reason>,
    queued: Duration,
    /// The time that a pause of the pool has allowed it in the queue. It still applies afterwards,
    /// when all held requests compete for the targets.
    pause_s: u16,
    /// After this time in the queue, a target that turns its clients away is better than none.
    last_resort_ms: u32,
    bound_target: Option<TargetId>,
    affinity_addr: Option<IpAddr>,
    /// The target whose failed attempt the next lease retries.
    repeats: Option<Arc<TargetLive>>,
    /// How many attempts have failed.
    failed: u8,
    /// Whether to back off before the next attempt.
    pauses: bool,
    /// Targets that were already tried may be tried again if no other one is left.
    may_repeat: bool,
    /// See [`Self::allow_redial`].
    may_redial: bool,
    is_over_budget: bool,
    /// A retry at a session's issuer has used the budget, which also covers the next retry.
    is_budget_charged: bool,
    is_upgrade: bool,
    /// The attempts have begun anew after an agent was gone.
    has_restarted: bool,
    /// See [`QueueClient::can_be_challenged`].
    can_be_challenged: bool,
    page: Option<RequestedPage>,
    traffic: AgentKind,
    /// The hash of the request's host, if agents of the pool have routes.
    host: u64,
    /// Set for a pool with `limits.fair`. Boxed, so that it does not enlarge the state of every request.
    consumer: Option<Box<Consumer>>,
}

impl TargetSelector {
    /// A selector that has made no attempt yet.
    pub fn new(pool: PoolRef, client: ClientAddr) -> Self {
        Self {
            pool,
            client,
            tried: TriedTargets::default(),
            last_failure: None,
            queued: Duration::ZERO,
            pause_s: 0,
            last_resort_ms: u32::MAX,
            bound_target: None,
            affinity_addr: client.ip(),
            repeats: None,
            failed: 0,
            pauses: false,
            may_repeat: false,
            may_redial: false,
            is_over_budget: false,
            is_budget_charged: false,
            is_upgrade: false,
            has_restarted: false,
            can_be_challenged: false,
            page: None,
            traffic: AgentKind::Streams,
            host: 0,
            consumer: None,
        }
    }

    /// Prefers this target, because the client's connection is bound to it. It is tried first if it
    /// may still serve known clients.
    pub fn prefer(&mut self, target: TargetId) {
        self.bound_target = Some(target);
    }

    /// See [`SelectionContext::is_upgrade`].
    pub fn set_upgrade(&mut self, is_upgrade: bool) {
        self.is_upgrade = is_upgrade;
    }

    /// See [`SelectionContext::page`].
    #[inline]
    pub fn set_page(&mut self, request: &Head, is_subrequest: bool) {
        if self.pool.live.needs_pages.load(Relaxed) {
            self.page = Some(RequestedPage::of(request, is_subrequest));
        }
    }

    /// Describes the client to a fair queue. `client` is called only if the pool has one.
    #[inline]
    pub fn set_queue_client(&mut self, client: impl FnOnce() -> QueueClient) {
        if self.pool.config.limits.fair {
            let QueueClient { known, can_be_challenged } = client();
            self.consumer = known.map(Box::new);
            self.can_be_challenged = can_be_challenged;
        }
    }

    /// Tells the selector that the request times out after `left`. The queue then avoids a failing
    /// target for only half of that time, so that the target can still respond.
    #[cold]
    pub fn set_time_left(&mut self, left: Duration) {
        let limit = self.queued.saturating_add(left / 2);
        self.last_resort_ms = limit.as_millis().try_into().unwrap_or(u32::MAX);
    }

    /// Uses the affinity information from the client's request.
    pub fn set_affinity_key(&mut self, affinity_key: AffinityKey) {
        (self.bound_target, self.affinity_addr) = match affinity_key {
            AffinityKey::Target(target) | AffinityKey::Outdated(target) => (Some(target), None),
            AffinityKey::Client(number) => (None, Some(number)),
            AffinityKey::Unknown => (None, None),
        };
    }

    fn selection_context(&self, worker: &Worker, now: Instant) -> SelectionContext {
        SelectionContext {
            bound_target: self.bound_target,
            affinity_addr: self.affinity_addr,
            is_upgrade: self.is_upgrade,
            page: self.page,
            ..worker.selection_context(self.client, now)
        }
    }

    /// Whether the client is bound to a target, or is about to be remembered with the one selected.
    /// No other target has its session.
    pub fn is_sticky(&self) -> bool {
        self.bound_target.is_some() || (self.affinity_addr.is_some() && self.pool.clients.is_some())
    }

    /// A lease for a hedged attempt while the first is still in progress, if another target is
    /// below its limit and the retry budget allows it. If both fail, selection continues with a
    /// third target.
    pub fn try_hedge(&mut self, worker: &Worker, first: &Lease, now: Instant) -> Option<Lease> {
        self.refresh_pool(worker);
        let mut tried = self.tried;
        tried.add(self.pool.slot_of(first.id(), first.slot()));
        let is_free = self.pool.live.waiting() == 0 && self.has_others(&tried);
        if !self.pool.config.retry.hedge || !is_free || !self.pool.live.admits_retry(uptime()) {
            return None;
        }
        match self.pool.lease(
            &SelectionContext {
                bound_target: None,
                affinity_addr: None,
                ..self.selection_context(worker, now)
            },
            &tried,
        ) {
            Ok(LeaseGrant::Now(lease)) => {
                self.pool.live.counters(worker.id).hedges.add(1);
                self.tried.add(lease.slot());
                Some(lease)
            }
            _ => None,
        }
    }

    /// Switches to the current version of the pool. A slow head, an authentication check or a
    /// failed attempt may have taken time since the pool was chosen, and a target that was drained
    /// meanwhile must not get the client.
    #[inline]
    fn refresh_pool(&mut self, worker: &Worker) {
        if self.pool.is_outdated() {
            self.switch_pool(worker);
        }
        if std::mem::take(&mut self.may_repeat) && !self.has_others(&self.tried) {
            self.tried.begin_again();
        }
    }

    #[cold]
    fn switch_pool(&mut self, worker: &Worker) {
        // A removed pool still serves the requests that were already routed to it.
        let Some(now) = worker.pool(self.pool.name()) else { return };
        if self.has_other_agents(worker) && !self.has_others(&self.tried) {
            self.reset_attempts();
        }
        let id = |slot: TargetIndex| self.pool.targets.get(slot.0 as usize).map(|target| target.id);
        self.tried.renumber(|slot| id(slot).map_or(slot, |id| now.slot_of(id, slot)));
        self.pool = now;
        self.exclude_unsuitable();
    }

    fn reset_attempts(&mut self) {
        self.has_restarted |= self.last_failure == Some(Reason::AgentGone);
        (self.tried, self.last_failure, self.failed) = (TriedTargets::default(), None, 0);
    }

    /// Whether an available target is untried. Comparing counts would not work, because a client's
    /// own target is tried even if it is draining.
    fn has_others(&self, tried: &TriedTargets) -> bool {
        self.pool.available_slots().any(|slot| !tried.contains(slot))
    }

    /// The targets that a retry could go to if the attempt with this lease failed: those of this pool,
    /// and then those of `other_pools`. A sticky client has none while its target keeps its clients,
    /// since a retry would cost it its session.
    pub fn alternatives<'s>(
        &'s mut self,
        worker: &Worker,
        lease: &'s Lease,
        other_pools: &'s [Arc<Pool>],
    ) -> impl Iterator<Item = &'s Arc<Target>> + use<'s> {
        self.refresh_pool(worker);
        let Self { pool, tried, failed, .. } = &*self;

        let is_bound = self.is_sticky()
            && pool.target(lease.id()).is_some_and(|target| pool.keeps_clients(target));
        let has_attempt = *failed < pool.config.retry.attempts;

        let untried = pool.usable_targets().filter(move |(slot, target)| {
            has_attempt && !tried.contains(*slot) && target.id != lease.id()
        });
        let further = other_pools.iter().flat_map(|pool| pool.usable_targets());
        untried.chain(further).filter(move |_| !is_bound).map(|(_, target)| target)
    }

    /// What the next lease would be. Takes nothing.
    pub fn preview(&self, worker: &Worker, now: Instant) -> Availability {
        self.pool.preview(&self.selection_context(worker, now))
    }

    /// Binds the client to the target that its next lease would have, but takes no lease. `None` if
    /// no target is available.
    pub fn assign(&self, worker: &Worker, now: Instant) -> Option<&Target> {
        self.pool.assign(&self.selection_context(worker, now))
    }

    /// The pool to select from.
    pub fn pool(&self) -> &PoolRef {
        &self.pool
    }

    /// How long it has waited in the queue so far.
    pub fn queued(&self) -> Duration {
        self.queued
    }

    /// The next lease: at once, or from the queue if every target is at its limit, for
    /// `queue_timeout` in all. If the pool is rebuilt meanwhile, it is looked up again, so that a
    /// waiting client neither goes to a draining target nor misses a new one.
    ///
    /// `sleep` waits for a duration. `gone` becomes ready when the client disconnects, so that it
    /// does not keep its place in the queue; the result is then `None`.
    ///
    /// # Errors
    /// Why there is no lease.
    pub async fn next<S: Future<Output = ()>>(
        &mut self,
        worker: &Worker,
        now: Instant,
        sleep: impl Fn(Duration) -> S,
        mut gone: impl FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> Result<Option<Lease>, Reason> {
        // Boxed: see below.
        if std::mem::take(&mut self.pauses)
            && Box::pin(self.pause(worker, &sleep, &mut gone)).await?
        {
            return Ok(None);
        }
        if self.pool.reads_requests
            && self.awaits_session(worker)
            && Box::pin(self.wait_for_session(worker, &sleep, &mut gone)).await
        {
            return Ok(None);
        }
        if self.pool.awaits_fresh_addresses()
            && Box::pin(self.wait_for_addresses(&sleep, &mut gone)).await
        {
            return Ok(None);
        }

        self.refresh_pool(worker);
        loop {
            let context = self.selection_context(worker, now);
            if self.pool.config.limits.fair {
                self.prepare_fair_queue(worker);
            }

            self.exclude_unsuitable();
            let grant = self.pool.lease_for(&context, &self.tried, self.consumer.as_deref());
            match grant {
                Err(_) if self.has_other_agents(worker) => {}
                Err(_) if self.awaits_lookup() => {
                    if Box::pin(self.wait_for(LOOKUP_POLL_INTERVAL, &sleep, &mut gone)).await {
                        return Ok(None);
                    }
                }
                Err(Reason::NoTarget) if self.awaits_container(self.last_failure) => {
                    if Box::pin(self.hold(worker, &sleep, &mut gone)).await? {
                        return Ok(None);
                    }
                    continue;
                }
                Err(Reason::NoTarget) if self.may_redial => {
                    if Box::pin(self.pause_for_redial(worker, &sleep, &mut gone)).await {
                        return Ok(None);
                    }
                    continue;
                }
                Err(reason) => return Err(self.rejection(reason)),
                Ok(LeaseGrant::Now(lease)) => return Ok(Some(self.granted(lease))),
                // Boxed: large and rarely needed, so it must not enlarge the state of every
                // request.
                Ok(LeaseGrant::Wait(entry)) => {
                    match Box::pin(self.wait(worker, entry, &sleep, &mut gone)).await? {
                        WaitOutcome::Lease(lease) => return Ok(Some(self.granted(lease))),
                        WaitOutcome::ClientGone => return Ok(None),
                        WaitOutcome::PoolChanged => {}
                    }
                }
            }
            self.pool = worker.pool(self.pool.name()).ok_or(Reason::NoTarget)?;
            self.reset_attempts();
        }
    }

    /// What the client is told if it gets no lease for this reason. A fair queue exists in order to reject
    /// strangers and heavy users first, so their rejections have reasons that are no failures.
    #[cold]
    fn rejection(&self, reason: Reason) -> Reason {
        if let Some(failure) = self.last_failure {
            return failure;
        }
        if !matches!(reason, Reason::QueueFull | Reason::QueueTimeout) {
            return reason;
        }

        match self.client_class() {
            Some(ClientClass::Stranger) if self.can_be_challenged => Reason::Challenged,
            Some(ClientClass::Stranger | ClientClass::Heavy) => Reason::QueueShed,
            Some(ClientClass::Light) | None => reason,
        }
    }

    /// `None` unless the request competes with others in a fair queue.
    fn client_class(&self) -> Option<ClientClass> {
        let (queue, consumer) = self.pool.live.fair.get().zip(self.consumer.as_deref())?;
        let is_held = self.pool.awaits_agents || self.pool.admin_state.holds_requests();

        (!is_held).then(|| queue.usage.client_class(*consumer, uptime()))
    }

    #[cold]
    fn prepare_fair_queue(&mut self, worker: &Worker) {
        self.pool.live.fair.get_or_init(|| Box::new(FairQueue::new(worker.random())));
        self.consumer.get_or_insert_with(|| Box::new(Consumer::of_address(self.client.ip())));
    }

    /// Call this after [`Self::failed`] if nothing outside of the pool can take the client. If a dial has
    /// timed out and no other target is left, the next attempt then dials the same targets again.
    ///
    /// The default timeout is short for the sake of a failover, and a full accept queue or a paused machine
    /// outlasts it. A written `connect_timeout` is the operator's choice of when to give up.
    #[cold]
    pub fn allow_redial(&mut self) {
        self.may_redial = self.last_failure == Some(Reason::ConnectTimeout)
            && self.failed <= MAX_REDIALS
            && !self.pool.config.has_written_connect_timeout;
    }

    /// Returns whether the client has disconnected meanwhile.
    async fn pause_for_redial<S: Future<Output = ()>>(
        &mut self,
        worker: &Worker,
        sleep: impl Fn(Duration) -> S,
        gone: &mut impl FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> bool {
        let jitter = Duration::from_micros(worker.random() % MIN_REDIAL_PAUSE.as_micros() as u64);
        let is_gone = is_gone_during(sleep(MIN_REDIAL_PAUSE + jitter), gone).await;

        self.may_redial = false;
        self.refresh_pool(worker);
        self.tried.begin_again();
        is_gone
    }

    /// Whether the request has a session that is unknown here, but that another process may know.
    fn awaits_session(&self, worker: &Worker) -> bool {
        let (Some(key), Some(clients)) = (self.affinity_addr, &self.pool.clients) else {
            return false;
        };

        worker.sessions.is_active()
            && self.tried.is_empty()
            && Some(key) != self.client.ip()
            && self.pool.config.affinity.as_ref().is_some_and(Affinity::learns)
            && clients.expects_sessions()
            && clients.peek(key, uptime()).is_none()
    }

    /// Returns whether the client has disconnected meanwhile. The wait takes no place in any queue, so
    /// made-up values delay only their own requests.
    async fn wait_for_session<S: Future<Output = ()>>(
        &self,
        worker: &Worker,
        sleep: impl Fn(Duration) -> S,
        gone: &mut impl FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> bool {
        for delay_ms in SESSION_POLL_DELAYS_MS {
            if is_gone_during(sleep(Duration::from_millis(delay_ms)), gone).await {
                return true;
            }
            if !self.awaits_session(worker) {
                return false;
            }
        }

        if let Some(clients) = &self.pool.clients {
            clients.count_vain_wait();
        }
        false
    }

    /// Waits for a lookup of the pool's names. Returns whether the client has disconnected meanwhile.
    async fn wait_for_addresses<S: Future<Output = ()>>(
        &self,
        sleep: impl Fn(Duration) -> S,
        gone: &mut impl FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> bool {
        for age in [&self.pool.live.listing_answer, &self.pool.live.name_answers] {
            // Created before the check, so that it misses no notification.
            let mut renewed = pin!(age.renewed.notified());
            let Some(limit) = age.handle_use(uptime()) else { continue };
            let mut timer = pin!(sleep(limit));
            let ended = poll_fn(|cx| match renewed.as_mut().poll(cx) {
                Poll::Ready(()) => Poll::Ready(()),
                Poll::Pending => timer.as_mut().poll(cx),
            });
            if is_gone_during(ended, gone).await {
                return true;
            }
        }
        false
    }

    /// Whether an agent was gone, and the pool knows that by now: it may have come back as another
    /// target.
    #[cold]
    fn has_other_agents(&self, worker: &Worker) -> bool {
        let is_new = |target: &Arc<Target>| self.pool.target(target.id).is_none();
        // An agent that has left and returned during the dial is the same target again.
        if self.last_failure == Some(Reason::AgentGone)
            && !self.has_restarted
            && self.pool.is_outdated()
        {
            return worker.pool(self.pool.name()).is_some();
        }

        matches!(self.last_failure, Some(Reason::AgentGone | Reason::LinkFailed))
            && worker.pool(self.pool.name()).is_some_and(|now| {
                now.awaits_agents && !self.pool.awaits_agents || now.targets.iter().any(is_new)
            })
    }

    /// Whether a change has just given the pool host names, whose first lookup is under way.
    #[cold]
    fn awaits_lookup(&self) -> bool {
        let first =
            self.pool.targets.iter().find(|target| target.status() != TargetStatus::Leaving);
        self.last_failure.is_none()
            && self.queued < MAX_LOOKUP_WAIT
            && first.is_some_and(|target| !target.is_looked_up)
    }

    /// The next lease, if there is one at once: datagrams do not wait in a queue.
    ///
    /// # Errors
    /// Why there is no lease.
    pub fn try_next(&mut self, worker: &Worker, now: Instant) -> Result<Lease, Reason> {
        self.refresh_pool(worker);
        self.exclude_unsuitable();
        let context = self.selection_context(worker, now);
        let grant = self.pool.lease(&context, &self.tried);

        let lease = match grant.map_err(|reason| self.last_failure.unwrap_or(reason))? {
            LeaseGrant::Now(lease) => Some(lease),
            LeaseGrant::Wait(_) if self.pool.moves_after_wait() => {
                self.pool.last_resort(&context, &self.tried)
            }
            LeaseGrant::Wait(_) => None,
        };
        lease.map(|lease| self.granted(lease)).ok_or(Reason::QueueFull)
    }

    /// Counts a retry only now: after the failure, there may have been no other target to try.
    fn granted(&mut self, mut lease: Lease) -> Lease {
        if let Some(consumer) = &self.consumer {
            lease.charge_to(**consumer);
        }
        if let Some(failed) = self.repeats.take() {
            failed.counters(lease.worker()).retries.add(1);
        }
        lease
    }

    /// Whether to hold a request that has no target left, because a container may be restarting.
    #[cold]
    fn awaits_container(&self, failure: Option<Reason>) -> bool {
        let Some(timeout) = hold_timeout(&self.pool.config) else { return false };
        let live = &self.pool.live;
        let now = uptime();
        match failure {
            // A container that presents a certificate has finished its start.
            Some(Reason::TlsVerifyFailed) => return false,
            Some(reason) if reason.is_dial_failure() => {
                live.restart.handle_failed_dial(now, timeout);
            }
            // The request itself may have crashed the container.
            Some(_) => return false,
            None => {}
        }

        self.queued < timeout
            && live.waiting() < self.pool.config.limits.pending
            && live.restart.is_open(now)
    }

    /// Waits a moment, and starts over with the current pool. Returns whether the client has
    /// disconnected meanwhile.
    async fn hold<S: Future<Output = ()>>(
        &mut self,
        worker: &Worker,
        sleep: impl Fn(Duration) -> S,
        gone: &mut impl FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> Result<bool, Reason> {
        let _entry = self.pool.hold();
        if self.wait_for(HOLD_POLL_INTERVAL, sleep, gone).await {
            return Ok(true);
        }

        // The pool's name may have passed to an unrelated container, whose route has the same name.
        let current = worker.pool(self.pool.name());
        let current = current.filter(|pool| pool.config.origin == self.pool.config.origin);
        self.pool = current.ok_or(Reason::NoTarget)?;

        self.reset_attempts();
        Ok(false)
    }

    /// Waits for one polling interval, which counts as time in the queue. Returns whether the
    /// client has disconnected meanwhile.
    async fn wait_for<S: Future<Output = ()>>(
        &mut self,
        interval: Duration,
        sleep: impl Fn(Duration) -> S,
        gone: &mut impl FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> bool {
        if is_gone_during(sleep(interval), gone).await {
            return true;
        }

        self.queued += interval;
        false
    }

    /// Returns whether the client has disconnected meanwhile.
    async fn pause<S: Future<Output = ()>>(
        &mut self,
        worker: &Worker,
        sleep: impl Fn(Duration) -> S,
        gone: &mut impl FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> Result<bool, Reason> {
        let retry = &self.pool.config.retry;
        if self.failed > retry.attempts {
            return self.hold(worker, sleep, gone).await;
        }

        let delay = retry_delay(retry.backoff, self.failed.into(), worker.random());
        Ok(is_gone_during(sleep(delay), gone).await)
    }

    async fn wait<S: Future<Output = ()>>(
        &mut self,
        worker: &Worker,
        entry: QueueEntry,
        sleep: impl Fn(Duration) -> S,
        gone: &mut impl FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> Result<WaitOutcome, Reason> {
        let begun = Instant::now();
        let context = self.selection_context(worker, begun);
        let min_timeout =
            if self.pool.awaits_agents { AGENT_RECONNECT_TIMEOUT } else { Duration::ZERO };

        let admin_state = self.pool.admin_state;
        self.pause_s = self.pause_s.max(admin_state.pause_s);
        let pause = Duration::from_secs(self.pause_s.into());
        let (limit, if_late) = if admin_state.holds_requests() {
            (pause, Reason::Paused)
        } else {
            (self.pool.config.limits.queue_timeout.max(min_timeout) + pause, Reason::QueueTimeout)
        };

        let timeout = limit.saturating_sub(self.queued);
        let mut next = pin!(entry.next_for(&context, &self.tried, self.consumer.as_deref()));
        let mut deadline = pin!(sleep(timeout));
        let mut test_timer = pin!(sleep(MIN_TEST_INTERVAL));

        let last_resort_at = Duration::from_millis(self.last_resort_ms.into());
        let mut last_resort_timer = pin!(sleep(last_resort_at.saturating_sub(self.queued)));
        let mut is_urgent = false;

        let mut challenge_timer = pin!(sleep(CHALLENGE_DELAY.saturating_sub(self.queued)));
        let mut awaits_challenge = self.can_be_challenged;

        let waited = poll_fn(|cx| {
            if let Poll::Ready(next) = next.as_mut().poll(cx) {
                return Poll::Ready(
                    next.map(|lease| lease.map_or(WaitOutcome::PoolChanged, WaitOutcome::Lease)),
                );
            }
            if gone(cx).is_ready() {
                return Poll::Ready(Ok(WaitOutcome::ClientGone));
            }
            if deadline.as_mut().poll(cx).is_ready() {
                let lease = self.pool.last_resort(&context, &self.tried);
                return Poll::Ready(lease.map(WaitOutcome::Lease).ok_or(if_late));
            }

            if awaits_challenge && challenge_timer.as_mut().poll(cx).is_ready() {
                awaits_challenge = false;
                if self.rejection(Reason::QueueTimeout) == Reason::Challenged {
                    return Poll::Ready(Err(Reason::Challenged));
                }
            }

            is_urgent = is_urgent || last_resort_timer.as_mut().poll(cx).is_ready();
            if is_urgent && let Some(lease) = self.pool.last_resort(&context, &self.tried) {
                return Poll::Ready(Ok(WaitOutcome::Lease(lease)));
            }

            if test_timer.as_mut().poll(cx).is_ready() {
                entry.wake_for_test(uptime());
                test_timer.set(sleep(MIN_TEST_INTERVAL));
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await;
        self.queued += begun.elapsed();
        waited.map_err(|reason| self.rejection(reason))
    }

    /// Records that an attempt made outside of this selector has failed, and will be retried
    /// elsewhere.
    pub fn record_external_failure(&mut self, lease: &Lease, reason: Reason) {
        lease.failed(reason);
        self.tried.add(self.pool.slot_of(lease.id(), lease.slot()));
        self.last_failure = Some(reason);
        self.repeats = Some(Arc::clone(lease.live()));
    }

    /// Whether the pool's retry budget has refused a retry.
    pub fn is_over_budget(&self) -> bool {
        self.is_over_budget
    }

    /// Decides what follows a failed attempt. For [`RetryDecision::OtherTarget`], call
    /// [`TargetSelector::next`].
    pub fn failed(
        &mut self,
        lease: &Lease,
        sent: SendState,
        failure: AttemptFailure,
        reason: Reason,
    ) -> RetryDecision {
        let retry = &self.pool.config.retry;
        let failed = self.failed.saturating_add(1);
        let has_response = matches!(failure, AttemptFailure::Status(_));

        // More replicas may be restarting than a request has attempts.
        let is_held = failure == AttemptFailure::Dial
            && (1..failed).contains(&retry.attempts)
            && self.awaits_container(Some(reason));
        let others = || failed <= retry.attempts || is_held;
        let next = decide_retry(retry, sent, failure, others, || {
            self.is_over_budget = !self.is_budget_charged && !self.pool.live.admits_retry(uptime());
            lease.counters().retries_over_budget.add(self.is_over_budget.into());
            !self.is_over_budget
        });
        let is_exempt = matches!(failure, AttemptFailure::SlowClient | AttemptFailure::Timeout);
        if !has_response && !is_exempt && next != RetryDecision::SameTarget {
            lease.failed(reason);
        }
        if next == RetryDecision::OtherTarget {
            self.failed = failed;
            self.may_redial = false;
            let stays = self.retries_at_issuer(lease, failure);
            self.is_budget_charged = stays && !self.is_budget_charged;
            if stays {
                self.tried.repeat();
            } else {
                self.tried.add(self.pool.slot_of(lease.id(), lease.slot()));
            }
            // A target that responded may be retried a little later, if no other target is left. So
            // may one that closed the connection without reading the request, as servers do while
            // they reload.
            self.may_repeat = has_response || (sent.is_unread && failure == AttemptFailure::Broken);
            self.pauses = is_held || has_response && !retry.backoff.is_zero();
            self.last_failure = Some(reason);
            self.repeats = Some(Arc::clone(lease.live()));
        }
        next
    }

    /// A target that has dropped one request still has the sessions that it has issued, which any
    /// other target would reject. The last attempt goes elsewhere, since servers may share sessions.
    fn retries_at_issuer(&self, lease: &Lease, failure: AttemptFailure) -> bool {
        use AttemptFailure::{Broken, SlowClient, Stale};

        matches!(failure, Broken | SlowClient | Stale)
            && self.failed < self.pool.config.retry.attempts
            && self.affinity_addr.and_then(|key| self.pool.issuer(key)) == Some(lease.id())
    }
}

/// Waits until `sleep` ends or the client disconnects, and returns whether it was the latter.
async fn is_gone_during(
    sleep: impl Future<Output = ()>,
    gone: &mut impl FnMut(&mut Context<'_>) -> Poll<()>,
) -> bool {
    let mut sleep = pin!(sleep);
    poll_fn(|cx| match gone(cx) {
        Poll::Ready(()) => Poll::Ready(true),
        Poll::Pending => sleep.as_mut().poll(cx).map(|()| false),
    })
    .await
}

/// How waiting ended.
enum WaitOutcome {
    Lease(Lease),
    ClientGone,
    PoolChanged,
}
