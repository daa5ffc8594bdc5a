//! The one way to wait for a target: in the pool's queue, until a permit is free, the pool changes, or the
//! client's time is up. The pool's [`Expectation`] decides whether a client without a target waits, and for
//! how long.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use evenkeel_flow::ClientClass;
use evenkeel_health::MIN_TEST_INTERVAL;
use evenkeel_types::Reason;

use super::delays::ClientGone;
use super::sleep::WakeRole;
use super::{NextAttempt, TargetSelector, Waiter};
use crate::attempt::lease::Lease;
use crate::attempt::queue::{LeaseGrant, QueueEntry};
use crate::clock::uptime;
use crate::pools::expectation::{Expectation, WaitCause};
use crate::pools::restart::hold_timeout;
use crate::worker::Worker;

/// No event tells when a container begins to listen, so held requests dial it again.
const RESTART_DIAL_INTERVAL: Duration = Duration::from_millis(250);
/// A browser that has waited this long for an application gets a page that reloads itself.
const WAKING_PAGE_DELAY: Duration = Duration::from_secs(2);
/// No event tells a waiting client that its pool has been removed.
const START_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// A stranger's browser that has queued for this long gets a challenge. A short burst causes none.
const CHALLENGE_DELAY: Duration = Duration::from_millis(250);

/// How waiting ended.
enum WaitOutcome {
    Lease(Lease),
    ClientGone,
    /// The client requests another lease.
    TryAgain,
    Rejected(Reason),
}

/// When a wait ends, counted like [`TargetSelector::queued`].
struct WaitLimit {
    time: Duration,
    /// What the client is told then; `None` if it tries again.
    rejection: Option<Reason>,
}

impl TargetSelector {
    /// Tells the selector that the request times out after `left`. The queue then avoids a failing
    /// target for only half of that time, so that the target can still respond.
    #[cold]
    pub fn set_time_left(&mut self, left: Duration) {
        let limit = self.queued.saturating_add(left / 2);
        self.last_resort_ms = limit.as_millis().try_into().unwrap_or(u32::MAX);
    }

    /// Continues [`Self::next`] with the result of its request for a lease, if it has made one.
    pub(super) async fn wait_for_lease<S: Future<Output = ()>>(
        &mut self,
        mut grant: Option<Result<LeaseGrant, Reason>>,
        now: Instant,
        mut waiter: Waiter<'_, impl Fn(Duration) -> S, impl FnMut(&mut Context<'_>) -> Poll<()>>,
    ) -> Result<Option<Lease>, Reason> {
        if self.attempts.next == NextAttempt::AfterWait {
            self.attempts.next = NextAttempt::AtOnce;
            grant = Some(Err(Reason::NoTarget));
        }
        if grant.is_none() && self.delay(&mut waiter).await.is_err() {
            return Ok(None);
        }

        loop {
            let granted = grant.take().unwrap_or_else(|| self.request_lease(waiter.worker, now));
            let mut outcome = match granted {
                Ok(LeaseGrant::Now(lease)) => WaitOutcome::Lease(lease),
                Ok(LeaseGrant::Wait(entry)) => {
                    self.wait(entry, self.pool.expected, &mut waiter).await
                }
                Err(reason) => WaitOutcome::Rejected(reason),
            };
            if let WaitOutcome::Rejected(reason) = outcome {
                outcome = self.wait_despite(reason, &mut waiter).await;
            }

            match outcome {
                WaitOutcome::Lease(lease) => return Ok(Some(self.granted(lease))),
                WaitOutcome::ClientGone => return Ok(None),
                WaitOutcome::Rejected(reason) => return Err(self.rejection(reason)),
                WaitOutcome::TryAgain => {}
            }
        }
    }

    /// The expectation that holds a request with this last failure, if a container may be restarting.
    #[cold]
    pub(super) fn expected_restart(&self, failure: Option<Reason>) -> Option<Expectation> {
        let timeout = hold_timeout(&self.pool.config)?;
        let live = &self.pool.live;
        match failure {
            // A container that presents a certificate has finished its start.
            Some(Reason::TlsVerifyFailed) => return None,
            Some(reason) if reason.is_dial_failure() => {
                live.restart.handle_failed_dial(uptime(), timeout);
            }
            // The request itself may have crashed the container.
            Some(_) => return None,
            None => {}
        }

        let is_full = self.held_s == 0 && live.waiting() >= self.pool.config.limits.pending;
        if is_full || self.queued >= timeout + self.held() {
            return None;
        }
        self.pool.restart_expectation()
    }

    /// Lets a client wait that the pool has rejected for this reason, if a target may yet come.
    async fn wait_despite<S: Future<Output = ()>>(
        &mut self,
        reason: Reason,
        waiter: &mut Waiter<'_, impl Fn(Duration) -> S, impl FnMut(&mut Context<'_>) -> Poll<()>>,
    ) -> WaitOutcome {
        if reason == Reason::NoTarget {
            self.note_unreachable();
        }
        if self.has_other_agents(waiter.worker) {
            return self.start_over(waiter.worker, None);
        }
        // A burst that has waited together may be more than `limits.pending`.
        if reason == Reason::QueueFull && (self.pool.awaits_start() || self.held_s > 0) {
            return self.wait(self.pool.hold(), self.pool.expected, waiter).await;
        }
        if let Some(expectation) = self.expectation_despite(reason) {
            return self.wait(self.pool.hold(), Some(expectation), waiter).await;
        }
        if reason != Reason::NoTarget || self.attempts.next != NextAttempt::Redial {
            return WaitOutcome::Rejected(reason);
        }

        match self.pause_for_redial(waiter).await {
            Ok(()) => WaitOutcome::TryAgain,
            Err(ClientGone) => WaitOutcome::ClientGone,
        }
    }

    fn expectation_despite(&self, reason: Reason) -> Option<Expectation> {
        let last_failure = self.attempts.last_failure;
        // A lookup is too short for `limits.pending` to matter.
        if let Some(expected) = self.pool.expected
            && expected.cause == WaitCause::Lookup
            && last_failure.is_none()
            && self.queued < expected.max_wait
        {
            return Some(expected);
        }

        if reason == Reason::NoTarget
            && last_failure.is_none()
            && let Some(expected) = self.expected_check()
        {
            return Some(expected);
        }

        // The only container of a subset is not listed while it restarts.
        let lacks_target = matches!(reason, Reason::NoTarget | Reason::NoMatchingTarget);
        if lacks_target { self.expected_restart(last_failure) } else { None }
    }

    async fn wait<S: Future<Output = ()>>(
        &mut self,
        mut entry: QueueEntry,
        expectation: Option<Expectation>,
        waiter: &mut Waiter<'_, impl Fn(Duration) -> S, impl FnMut(&mut Context<'_>) -> Poll<()>>,
    ) -> WaitOutcome {
        if expectation.is_some_and(|expected| expected.cause == WaitCause::Sleep) {
            self.reset_attempts();
            if let Some(reason) = self.monitor_result() {
                return WaitOutcome::Rejected(reason);
            }
            self.pool.live.sleep.note_waiting();
        }

        let Waiter { worker, sleep, gone } = waiter;
        let begun = Instant::now();
        let limit = self.wait_limit(expectation);
        entry.expects_target = expectation.is_some();

        let context = self.selection_context(worker, begun);
        let tried = self.attempts.tried;
        let consumer = self.client.consumer.as_deref().copied();
        let mut next = pin!(entry.next_for(&context, &tried, consumer.as_ref()));
        let mut deadline = pin!(sleep(limit.time.saturating_sub(self.queued)));
        let mut is_late = false;
        let mut test_timer = pin!(sleep(MIN_TEST_INTERVAL));

        let last_resort_at = Duration::from_millis(self.last_resort_ms.into());
        let mut last_resort_timer = pin!(sleep(last_resort_at.saturating_sub(self.queued)));
        let mut is_urgent = false;

        let mut challenge_timer = pin!(sleep(CHALLENGE_DELAY.saturating_sub(self.queued)));
        let mut awaits_challenge = self.client.can_be_challenged;

        let outcome = poll_fn(|cx| {
            if let Poll::Ready(next) = next.as_mut().poll(cx) {
                return Poll::Ready(match next {
                    Ok(Some(lease)) => WaitOutcome::Lease(lease),
                    Ok(None) => WaitOutcome::TryAgain,
                    Err(reason) => WaitOutcome::Rejected(reason),
                });
            }
            if gone(cx).is_ready() {
                return Poll::Ready(WaitOutcome::ClientGone);
            }

            is_late = deadline.as_mut().poll(cx).is_ready();
            is_urgent = is_urgent || last_resort_timer.as_mut().poll(cx).is_ready();
            if (is_late || is_urgent)
                && let Some(lease) = self.pool.last_resort(&context, &tried)
            {
                return Poll::Ready(WaitOutcome::Lease(lease));
            }
            if is_late {
                let rejected = limit.rejection.map(WaitOutcome::Rejected);
                return Poll::Ready(rejected.unwrap_or(WaitOutcome::TryAgain));
            }

            if awaits_challenge && challenge_timer.as_mut().poll(cx).is_ready() {
                awaits_challenge = false;
                if self.rejection(Reason::QueueTimeout) == Reason::Challenged {
                    return Poll::Ready(WaitOutcome::Rejected(Reason::Challenged));
                }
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
        if is_late {
            // The caller's clock has decided, and may differ from that of `begun`.
            self.queued = self.queued.max(limit.time);
        }
        match outcome {
            WaitOutcome::TryAgain => self.start_over(worker, expectation.map(|it| it.cause)),
            other => other,
        }
    }

    fn wait_limit(&mut self, expectation: Option<Expectation>) -> WaitLimit {
        let (time, rejection) = match expectation {
            None => (self.pool.config.limits.queue_timeout + self.held(), Reason::QueueTimeout),
            Some(Expectation { cause, max_wait }) => match cause {
                WaitCause::Pause => (self.extend_hold(max_wait), Reason::Paused),
                WaitCause::Sleep => return self.start_limit(max_wait),
                WaitCause::Agents => (max_wait + self.held(), Reason::QueueTimeout),
                WaitCause::Lookup => (max_wait + self.held(), Reason::NoTarget),
                WaitCause::Restart => {
                    return WaitLimit {
                        time: self.queued + RESTART_DIAL_INTERVAL,
                        rejection: None,
                    };
                }
            },
        };
        WaitLimit { time, rejection: Some(rejection) }
    }

    fn start_limit(&mut self, max_wait: Duration) -> WaitLimit {
        let limit = self.extend_hold(max_wait);
        let next_look = self.queued + START_POLL_INTERVAL;
        if self.client.wake_role == WakeRole::Browser {
            WaitLimit { time: WAKING_PAGE_DELAY, rejection: Some(Reason::Waking) }
        } else if next_look < limit {
            WaitLimit { time: next_look, rejection: None }
        } else {
            WaitLimit { time: limit, rejection: Some(Reason::StartFailed) }
        }
    }

    fn held(&self) -> Duration {
        Duration::from_secs(self.held_s.into())
    }

    fn extend_hold(&mut self, max_wait: Duration) -> Duration {
        self.held_s = self.held_s.max(max_wait.as_secs().try_into().unwrap_or(u16::MAX));
        self.held()
    }

    /// Forgets the attempts so far, and takes the current version of the pool.
    fn start_over(&mut self, worker: &Worker, cause: Option<WaitCause>) -> WaitOutcome {
        let Some(current) = worker.current(&self.pool) else {
            return WaitOutcome::Rejected(Reason::NoTarget);
        };
        // The pool's name may have passed to an unrelated container, whose route has the same name.
        if matches!(cause, Some(WaitCause::Restart | WaitCause::Sleep))
            && current.config.origin != self.pool.config.origin
        {
            return WaitOutcome::Rejected(Reason::NoTarget);
        }

        self.pool = current;
        self.reset_attempts();
        WaitOutcome::TryAgain
    }

    /// What the client is told if it gets no lease for this reason. A fair queue exists in order to reject
    /// strangers and heavy users first, so their rejections have reasons that are no failures.
    fn rejection(&self, reason: Reason) -> Reason {
        if let Some(failure) = self.attempts.last_failure {
            return failure;
        }
        if !matches!(reason, Reason::QueueFull | Reason::QueueTimeout) {
            return reason;
        }

        match self.client_class() {
            Some(ClientClass::Stranger) if self.client.can_be_challenged => Reason::Challenged,
            Some(ClientClass::Stranger | ClientClass::Heavy) => Reason::QueueShed,
            Some(ClientClass::Light) | None => reason,
        }
    }

    /// `None` unless the request competes with others in a fair queue.
    fn client_class(&self) -> Option<ClientClass> {
        let (queue, consumer) = self.pool.live.fair.get().zip(self.client.consumer.as_deref())?;
        if self.pool.expected.is_some() {
            return None;
        }
        Some(queue.usage.client_class(*consumer, uptime()))
    }
}
