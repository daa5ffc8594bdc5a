//! The queue of requests and connections that wait for a target below its limit.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::task::Poll;
use std::time::Duration;

use evenkeel_flow::Consumer;
use evenkeel_health::MIN_TEST_INTERVAL;
use evenkeel_types::Reason;

use crate::attempt::lease::Lease;
use crate::pools::pool::{Pool, TargetSlot};
use crate::pools::target::{Target, TargetLive};
use crate::select::selection::{
    SelectError, Selection, SelectionCause, SelectionContext, TriedTargets,
};
use crate::worker::PoolRef;

/// The result of requesting a lease.
#[derive(Debug)]
pub enum LeaseGrant {
    /// A lease.
    Now(Lease),
    /// Every target is at its limit; this is a place in the queue.
    Wait(QueueEntry),
}

/// A place in the queue, given up on drop.
#[derive(Debug)]
pub struct QueueEntry {
    pool: PoolRef,
    /// The one target that the client waits for, with `affinity.wait`.
    own_target: Option<Arc<TargetLive>>,
    /// The client goes on waiting if there is no target, because the pool expects one.
    pub(super) expects_target: bool,
}

impl Drop for QueueEntry {
    fn drop(&mut self) {
        self.pool.live.waiting.fetch_sub(1, SeqCst);
        if let Some(target) = &self.own_target {
            target.waiting.fetch_sub(1, Relaxed);
        }
    }
}

impl PoolRef {
    /// A place in the queue, even if that is full.
    pub(super) fn hold(&self) -> QueueEntry {
        self.live.waiting.fetch_add(1, SeqCst);
        QueueEntry { pool: self.clone(), own_target: None, expects_target: false }
    }

    /// A lease or a place in the queue.
    pub fn lease(
        &self,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> Result<LeaseGrant, Reason> {
        self.lease_for(context, tried, None)
    }

    /// Like [`Self::lease`]. In a full queue, a `consumer` may take the place of another request.
    pub(super) fn lease_for(
        &self,
        context: &SelectionContext,
        tried: &TriedTargets,
        consumer: Option<&Consumer>,
    ) -> Result<LeaseGrant, Reason> {
        if self.can_skip_queue() {
            match self.choose(context, tried) {
                Ok(choice) => {
                    return Ok(LeaseGrant::Now(Lease::begin(self.clone(), choice, context.worker)));
                }
                Err(SelectError::NoTarget) => return Err(self.no_target_reason()),
                Err(SelectError::Saturated) => {}
            }
        }
        let before = self.live.waiting.fetch_add(1, SeqCst);
        let own_target = self.join_own_target(context);
        let entry = QueueEntry { pool: self.clone(), own_target, expects_target: false };
        if before >= self.config.limits.pending
            && !self.needs_grants()
            && !entry.has_own_share()
            && !self.makes_room_for(consumer)
        {
            return self.beside_full_queue(context, tried).map(LeaseGrant::Now);
        }
        Ok(LeaseGrant::Wait(entry))
    }

    /// The requests of one subset can fill the queue, while other targets have room.
    #[cold]
    fn beside_full_queue(
        &self,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> Result<Lease, Reason> {
        if self.shares_queue_with_subsets() {
            match self.choose(context, tried) {
                Ok(choice) => return Ok(Lease::begin(self.clone(), choice, context.worker)),
                Err(SelectError::NoTarget) => return Err(self.no_target_reason()),
                Err(SelectError::Saturated) => {}
            }
        }
        self.last_resort(context, tried).ok_or(Reason::QueueFull)
    }

    #[cold]
    fn makes_room_for(&self, consumer: Option<&Consumer>) -> bool {
        let Some((queue, consumer)) = self.live.fair.get().zip(consumer) else { return false };
        queue.make_room_for(*consumer)
    }

    /// Counts a client that waits only for its own target, and returns that.
    fn join_own_target(&self, context: &SelectionContext) -> Option<Arc<TargetLive>> {
        if !self.has_affinity_wait() {
            return None;
        }

        let live = &self.target_slots[self.own_slot(context)?.0 as usize].live;
        live.waiting.fetch_add(1, Relaxed);
        Some(Arc::clone(live))
    }

    /// A lease for a client that cannot wait, if the queue avoids a target that has room.
    #[cold]
    pub(super) fn last_resort(
        &self,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> Option<Lease> {
        let may_move = self.moves_after_wait() && self.has_affinity_wait();
        let is_refusing = |slot: &TargetSlot| slot.live.record.refusals.is_refusing();
        if !may_move && !self.target_slots.iter().any(is_refusing) {
            return None;
        }

        let choice = self.choose(context, &tried.as_last_resort()).ok()?;
        Some(Lease::begin(self.clone(), choice, context.worker))
    }
}

/// What a caller would get now.
#[derive(Debug, Clone)]
pub enum Availability {
    /// This target, and why this one.
    Target(Arc<Target>, SelectionCause),
    /// A place in the queue: every target is at its limit, or others wait already.
    Wait,
    /// No target, for this reason.
    Unavailable(Reason),
}

impl Pool {
    /// What a caller would get now. It takes no permit and does not advance the algorithm.
    pub(crate) fn preview(&self, context: &SelectionContext) -> Availability {
        let rejected = if self.can_skip_queue() {
            match self.decide::<false>(context, &TriedTargets::default()) {
                Ok(Selection { slot, by, .. }) => {
                    return Availability::Target(Arc::clone(&self.targets[slot.0 as usize]), by);
                }
                Err(rejected) => rejected,
            }
        } else {
            SelectError::Saturated
        };
        match rejected {
            SelectError::NoTarget => Availability::Unavailable(self.no_target_reason()),
            SelectError::Saturated if self.awaits_start() => Availability::Wait,
            SelectError::Saturated if self.live.waiting() >= self.config.limits.pending => {
                Availability::Unavailable(Reason::QueueFull)
            }
            SelectError::Saturated => Availability::Wait,
        }
    }

    /// Whether a new request may be served at once. Queued requests go first.
    fn can_skip_queue(&self) -> bool {
        self.live.waiting.load(Relaxed) == 0 || !self.has_limits()
    }

    /// Whether this is an old process, whose last requests must queue even for a free permit.
    #[cold]
    fn needs_grants(&self) -> bool {
        let limited = self.targets.iter().find(|target| target.max_connections.is_some());
        self.live.shared.is_restricted()
            || limited.is_some_and(|target| target.live.shared.is_restricted())
    }

    fn has_limits(&self) -> bool {
        self.is_limited || self.target_slots.iter().any(TargetSlot::is_limited)
    }
}

impl QueueEntry {
    /// With `affinity.wait`, the clients of one stuck target can fill the queue. So the clients of each
    /// target have a share of it even then, and so do those without a target.
    #[cold]
    fn has_own_share(&self) -> bool {
        let Pool { config, target_slots, live, .. } = &*self.pool;
        if target_slots.len() < 2 || !self.pool.has_affinity_wait() {
            return false;
        }

        let alike = if let Some(target) = &self.own_target {
            target.waiting.load(Relaxed)
        } else {
            let bound = target_slots.iter().map(|slot| slot.live.waiting.load(Relaxed)).sum();
            live.waiting().saturating_sub(bound)
        };
        alike <= config.limits.pending.div_ceil(target_slots.len() as u32)
    }

    /// Wakes the queue if an avoided target may be due for a test, since no lease need end by then.
    pub(super) fn wake_for_test(&self, now: Duration) {
        let live = &self.pool.live;
        let held_back = Duration::from_micros(live.held_back_us.load(Relaxed));
        if held_back + MIN_TEST_INTERVAL <= now && live.held_back_us.swap(0, Relaxed) != 0 {
            live.wake(1);
        }
    }

    /// Like [`Self::next`], but a `consumer` waits for its turn in the fair order.
    pub(super) async fn next_for(
        &self,
        context: &SelectionContext,
        tried: &TriedTargets,
        consumer: Option<&Consumer>,
    ) -> Result<Option<Lease>, Reason> {
        // A retry, or a request for a subset, may be unable to use the target that becomes free, and would
        // hold up all others.
        let takes_any_target = tried.is_empty() && self.pool.subset.is_none();
        let (Some(queue), Some(consumer), true) =
            (self.pool.live.fair.get(), consumer, takes_any_target)
        else {
            return self.next(context, tried).await;
        };

        let mut place = queue.join(*consumer);
        poll_fn(|cx| {
            // The turns that follow a rebuild are given only to requests that have joined before it.
            if self.pool.is_outdated() {
                return Poll::Ready(Ok(None));
            }
            place.poll_take(cx, || self.try_lease(context, tried)).map(Result::flatten)
        })
        .await
    }

    /// The result of [`Self::next`], unless the request has to go on waiting.
    fn try_lease(
        &self,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> Option<Result<Option<Lease>, Reason>> {
        if self.pool.is_outdated() {
            return Some(Ok(None));
        }

        match self.pool.choose(context, tried) {
            Ok(choice) => Some(Ok(Some(Lease::begin(self.pool.clone(), choice, context.worker)))),
            Err(SelectError::NoTarget) if !self.expects_target => {
                Some(Err(self.pool.no_target_reason()))
            }
            Err(SelectError::NoTarget | SelectError::Saturated) => None,
        }
    }

    /// Waits for a lease. First come, first served, with two exceptions: a new request may take a
    /// freed permit first, and a permit of a target that this request has already tried is left to
    /// the next waiter, which is notified. Each waiter passes on a freed permit only once.
    ///
    /// `None` means that the pool has been rebuilt (a target was added, removed or drained), so the
    /// caller must look it up again (see [`Worker::pool`](crate::Worker::pool)) and request a lease
    /// from the new one.
    pub async fn next(
        &self,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> Result<Option<Lease>, Reason> {
        let live = &self.pool.live;
        let mut passed_on = live.wakeups.load(SeqCst);
        loop {
            let freed = live.freed.notified();
            let mut freed = pin!(freed);
            // Register before checking, so that a permit freed from now on is not missed.
            freed.as_mut().enable();
            if let Some(result) = self.try_lease(context, tried) {
                return result;
            }

            let wakeup = live.wakeups.load(SeqCst);
            if wakeup != passed_on {
                passed_on = wakeup;
                live.freed.notify_one();
            }
            freed.await;
        }
    }
}

#[cfg(test)]
mod tests;
