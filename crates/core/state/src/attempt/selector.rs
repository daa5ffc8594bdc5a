//! Target selection across all attempts of one request or connection.

mod agents;
mod delays;
mod retry;
mod sleep;
mod wait;

use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use evenkeel_balance::TargetIndex;
use evenkeel_flow::Consumer;
use evenkeel_http1::Head;
use evenkeel_types::{AgentKind, ClientAddr, Reason, TargetId};

use crate::attempt::lease::Lease;
use crate::attempt::queue::{Availability, LeaseGrant};
use crate::clock::uptime;
use crate::pools::fair_queue::FairQueue;
use crate::pools::hashes::RequestedPage;
use crate::pools::pool::Pool;
use crate::pools::target::{Target, TargetLive};
use crate::select::selection::{AffinityKey, SelectionContext, TriedTargets};
use crate::worker::{PoolRef, Worker};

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
    client: Client,
    attempts: Attempts,
    queued: Duration,
    /// The time that a planned wait has allowed it in the queue. It still applies afterwards, when
    /// all held requests compete for the targets.
    held_s: u16,
    /// After this time in the queue, a target that turns its clients away is better than none.
    last_resort_ms: u32,
}

/// What selection knows about the client and its request.
#[derive(Debug)]
struct Client {
    addr: ClientAddr,
    bound_target: Option<TargetId>,
    affinity_addr: Option<IpAddr>,
    is_upgrade: bool,
    /// See [`QueueClient::can_be_challenged`].
    can_be_challenged: bool,
    wake_role: sleep::WakeRole,
    page: Option<RequestedPage>,
    traffic: AgentKind,
    /// The hash of the request's host, if agents of the pool have routes.
    host: u64,
    /// Set for a pool with `limits.fair`. Boxed, so that it does not enlarge the state of every request.
    consumer: Option<Box<Consumer>>,
}

/// The attempts so far.
#[derive(Debug, Default)]
struct Attempts {
    tried: TriedTargets,
    /// Why the last attempt failed. The client gets this reason rather than "no target left".
    last_failure: Option<Reason>,
    /// The target whose failed attempt the next lease retries.
    repeats: Option<Arc<TargetLive>>,
    /// How many attempts have failed.
    failed: u8,
    next: NextAttempt,
    /// Targets that were already tried may be tried again if no other one is left.
    may_repeat: bool,
    is_over_budget: bool,
    /// A retry at a session's issuer has used the budget, which also covers the next retry.
    is_budget_charged: bool,
    /// The attempts have begun anew after an agent was gone.
    has_restarted: bool,
}

/// When the next attempt begins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum NextAttempt {
    #[default]
    AtOnce,
    AfterBackoff,
    /// All attempts are used up, but the pool expects a target.
    AfterWait,
    /// At once, or if no other target is left, after a pause; see [`TargetSelector::allow_redial`].
    Redial,
}

/// How a caller lets time pass, and learns that its client has disconnected.
struct Waiter<'w, F, G> {
    worker: &'w Worker,
    sleep: F,
    gone: G,
}

impl TargetSelector {
    /// A selector that has made no attempt yet.
    pub fn new(pool: PoolRef, addr: ClientAddr) -> Self {
        let client = Client {
            addr,
            bound_target: None,
            affinity_addr: addr.ip(),
            is_upgrade: false,
            can_be_challenged: false,
            wake_role: sleep::WakeRole::default(),
            page: None,
            traffic: AgentKind::Streams,
            host: 0,
            consumer: None,
        };
        Self {
            pool,
            client,
            attempts: Attempts::default(),
            queued: Duration::ZERO,
            held_s: 0,
            last_resort_ms: u32::MAX,
        }
    }

    /// Prefers this target, because the client's connection is bound to it. It is tried first if it
    /// may still serve known clients.
    pub fn prefer(&mut self, target: TargetId) {
        self.client.bound_target = Some(target);
    }

    /// See [`SelectionContext::is_upgrade`].
    pub fn set_upgrade(&mut self, is_upgrade: bool) {
        self.client.is_upgrade = is_upgrade;
    }

    /// See [`SelectionContext::page`].
    #[inline]
    pub fn set_page(&mut self, request: &Head, is_subrequest: bool) {
        if self.pool.live.needs_pages.load(Relaxed) {
            self.client.page = Some(RequestedPage::of(request, is_subrequest));
        }
    }

    /// Describes the client to a fair queue. `client` is called only if the pool has one.
    #[inline]
    pub fn set_queue_client(&mut self, client: impl FnOnce() -> QueueClient) {
        if self.pool.config.limits.fair {
            let QueueClient { known, can_be_challenged } = client();
            self.client.consumer = known.map(Box::new);
            self.client.can_be_challenged = can_be_challenged;
        }
    }

    /// Uses the affinity information from the client's request.
    pub fn set_affinity_key(&mut self, affinity_key: AffinityKey) {
        (self.client.bound_target, self.client.affinity_addr) = match affinity_key {
            AffinityKey::Target(target) | AffinityKey::Outdated(target) => (Some(target), None),
            AffinityKey::Client(number) => (None, Some(number)),
            AffinityKey::Unknown => (None, None),
        };
    }

    fn selection_context(&self, worker: &Worker, now: Instant) -> SelectionContext {
        let context = worker.selection_context(self.client.addr, now);
        SelectionContext {
            bound_target: self.client.bound_target,
            affinity_addr: self
                .client
                .affinity_addr
                .map(|key| self.pool.table_key(key, context.now)),
            is_upgrade: self.client.is_upgrade,
            page: self.client.page,
            ..context
        }
    }

    /// Whether the client is bound to a target, or is about to be remembered with the one selected.
    /// No other target has its session.
    pub fn is_sticky(&self) -> bool {
        self.client.bound_target.is_some()
            || (self.client.affinity_addr.is_some() && self.pool.clients.is_some())
    }

    /// A lease for a hedged attempt while the first is still in progress, if another target is
    /// below its limit and the retry budget allows it. If both fail, selection continues with a
    /// third target.
    pub fn try_hedge(&mut self, worker: &Worker, first: &Lease, now: Instant) -> Option<Lease> {
        self.refresh_pool(worker);
        let mut tried = self.attempts.tried;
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
                self.attempts.tried.add(lease.slot());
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
        if std::mem::take(&mut self.attempts.may_repeat) && !self.has_others(&self.attempts.tried) {
            self.attempts.tried.begin_again();
        }
    }

    #[cold]
    fn switch_pool(&mut self, worker: &Worker) {
        // A removed pool still serves the requests that were already routed to it.
        let Some(now) = worker.current(&self.pool) else { return };
        if self.has_other_agents(worker) && !self.has_others(&self.attempts.tried) {
            self.reset_attempts();
        }
        let id = |slot: TargetIndex| self.pool.targets.get(slot.0 as usize).map(|target| target.id);
        self.attempts.tried.renumber(|slot| id(slot).map_or(slot, |id| now.slot_of(id, slot)));
        self.pool = now;
        self.exclude_unsuitable();
    }

    fn reset_attempts(&mut self) {
        let attempts = &mut self.attempts;
        attempts.has_restarted |= attempts.last_failure == Some(Reason::AgentGone);
        (attempts.tried, attempts.last_failure, attempts.failed) =
            (TriedTargets::default(), None, 0);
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
        let Self { pool, attempts: Attempts { tried, failed, .. }, .. } = &*self;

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

    /// The next lease: at once, or from the queue if every target is at its limit or the pool
    /// [expects](Pool::expectation) one. If the pool is rebuilt meanwhile, it is looked up again, so that a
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
        gone: impl FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> Result<Option<Lease>, Reason> {
        self.note_use();
        let waiting = {
            let grant = if self.needs_delay(worker) {
                None
            } else {
                match self.request_lease(worker, now) {
                    Ok(LeaseGrant::Now(lease)) => return Ok(Some(self.granted(lease))),
                    grant => Some(grant),
                }
            };
            // Boxed: large and rarely needed, so it must not enlarge the state of every request.
            Box::pin(self.wait_for_lease(grant, now, Waiter { worker, sleep, gone }))
        };
        waiting.await
    }

    #[inline]
    fn request_lease(&mut self, worker: &Worker, now: Instant) -> Result<LeaseGrant, Reason> {
        self.refresh_pool(worker);
        let context = self.selection_context(worker, now);
        if self.pool.config.limits.fair {
            self.prepare_fair_queue(worker);
        }

        self.exclude_unsuitable();
        self.pool.lease_for(&context, &self.attempts.tried, self.client.consumer.as_deref())
    }

    #[cold]
    fn prepare_fair_queue(&mut self, worker: &Worker) {
        self.pool.live.fair.get_or_init(|| Box::new(FairQueue::new(worker.random())));
        self.client
            .consumer
            .get_or_insert_with(|| Box::new(Consumer::of_address(self.client.addr.ip())));
    }

    /// The next lease, if there is one at once: datagrams do not wait in a queue.
    ///
    /// # Errors
    /// Why there is no lease.
    pub fn try_next(&mut self, worker: &Worker, now: Instant) -> Result<Lease, Reason> {
        self.refresh_pool(worker);
        self.wake_for_datagram()?;
        self.exclude_unsuitable();
        let context = self.selection_context(worker, now);
        let grant = self.pool.lease(&context, &self.attempts.tried);

        let lease = match grant.map_err(|reason| self.attempts.last_failure.unwrap_or(reason))? {
            LeaseGrant::Now(lease) => Some(lease),
            LeaseGrant::Wait(_) if self.pool.moves_after_wait() => {
                self.pool.last_resort(&context, &self.attempts.tried)
            }
            LeaseGrant::Wait(_) => None,
        };
        lease.map(|lease| self.granted(lease)).ok_or(Reason::QueueFull)
    }

    /// Counts a retry only now: after the failure, there may have been no other target to try.
    fn granted(&mut self, mut lease: Lease) -> Lease {
        if let Some(consumer) = &self.client.consumer {
            lease.charge_to(**consumer);
        }
        if let Some(failed) = self.attempts.repeats.take() {
            failed.counters(lease.worker()).retries.add(1);
        }
        lease
    }
}
