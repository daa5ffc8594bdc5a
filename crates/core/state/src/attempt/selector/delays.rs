//! The short delays before a selection: a backoff, and waits for what selection needs to know. They take no
//! place in the queue, so they delay only their own request.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use evenkeel_config::Affinity;
use evenkeel_health::retry_delay;

use super::{NextAttempt, TargetSelector, Waiter};
use crate::clock::uptime;
use crate::worker::Worker;

/// The shortest pause before a target whose dial has timed out is dialled again. The longest is twice
/// that, so that the clients of a burst do not return together.
const MIN_REDIAL_PAUSE: Duration = Duration::from_millis(500);
/// Together they last 400 ms, which is longer than version 0.6 takes to send a session.
const SESSION_POLL_DELAYS_MS: [u64; 9] = [2, 3, 5, 10, 20, 60, 100, 100, 100];

/// The client has disconnected during a delay.
pub(super) struct ClientGone;

impl TargetSelector {
    /// Whether the next lease cannot be requested at once.
    #[inline]
    pub(super) fn needs_delay(&self, worker: &Worker) -> bool {
        matches!(self.attempts.next, NextAttempt::AfterBackoff | NextAttempt::AfterWait)
            || (self.pool.reads_requests && self.awaits_session(worker))
            || self.pool.awaits_fresh_addresses()
    }

    pub(super) async fn delay<S: Future<Output = ()>>(
        &mut self,
        waiter: &mut Waiter<'_, impl Fn(Duration) -> S, impl FnMut(&mut Context<'_>) -> Poll<()>>,
    ) -> Result<(), ClientGone> {
        if self.attempts.next == NextAttempt::AfterBackoff {
            self.attempts.next = NextAttempt::AtOnce;
            let backoff = self.pool.config.retry.backoff;
            let failed = self.attempts.failed.into();
            waiter.pause(retry_delay(backoff, failed, waiter.worker.random())).await?;
        }

        self.wait_for_session(waiter).await?;
        self.wait_for_addresses(waiter).await
    }

    pub(super) async fn pause_for_redial<S: Future<Output = ()>>(
        &mut self,
        waiter: &mut Waiter<'_, impl Fn(Duration) -> S, impl FnMut(&mut Context<'_>) -> Poll<()>>,
    ) -> Result<(), ClientGone> {
        let jitter_us = waiter.worker.random() % MIN_REDIAL_PAUSE.as_micros() as u64;
        waiter.pause(MIN_REDIAL_PAUSE + Duration::from_micros(jitter_us)).await?;

        self.attempts.next = NextAttempt::AtOnce;
        self.refresh_pool(waiter.worker);
        self.attempts.tried.begin_again();
        Ok(())
    }

    /// Whether the request has a session that is unknown here, but that another process may know.
    fn awaits_session(&self, worker: &Worker) -> bool {
        let (Some(key), Some(clients)) = (self.client.affinity_addr, &self.pool.clients) else {
            return false;
        };

        worker.sessions.is_active()
            && self.attempts.tried.is_empty()
            && Some(key) != self.client.addr.ip()
            && self.pool.config.affinity.as_ref().is_some_and(Affinity::learns)
            && clients.expects_sessions()
            && clients.peek(key, uptime()).is_none()
    }

    async fn wait_for_session<S: Future<Output = ()>>(
        &self,
        waiter: &mut Waiter<'_, impl Fn(Duration) -> S, impl FnMut(&mut Context<'_>) -> Poll<()>>,
    ) -> Result<(), ClientGone> {
        let mut delays_ms = SESSION_POLL_DELAYS_MS.into_iter();
        while self.awaits_session(waiter.worker) {
            let Some(delay_ms) = delays_ms.next() else {
                self.pool.clients.iter().for_each(|clients| clients.count_vain_wait());
                break;
            };
            waiter.pause(Duration::from_millis(delay_ms)).await?;
        }
        Ok(())
    }

    /// Waits for a lookup of the pool's names, if their addresses are too old.
    async fn wait_for_addresses<S: Future<Output = ()>>(
        &self,
        waiter: &mut Waiter<'_, impl Fn(Duration) -> S, impl FnMut(&mut Context<'_>) -> Poll<()>>,
    ) -> Result<(), ClientGone> {
        if !self.pool.uses_dns {
            return Ok(());
        }

        for age in [&self.pool.live.listing_answer, &self.pool.live.name_answers] {
            // Created before the check, so that it misses no notification.
            let mut renewed = pin!(age.renewed.notified());
            let Some(limit) = age.handle_use(uptime()) else { continue };
            let mut timer = pin!((waiter.sleep)(limit));
            let ended = poll_fn(|cx| match renewed.as_mut().poll(cx) {
                Poll::Ready(()) => Poll::Ready(()),
                Poll::Pending => timer.as_mut().poll(cx),
            });
            waiter.unless_gone(ended).await?;
        }
        Ok(())
    }
}

impl<S, F, G> Waiter<'_, F, G>
where
    S: Future<Output = ()>,
    F: Fn(Duration) -> S,
    G: FnMut(&mut Context<'_>) -> Poll<()>,
{
    async fn pause(&mut self, duration: Duration) -> Result<(), ClientGone> {
        self.unless_gone((self.sleep)(duration)).await
    }

    async fn unless_gone(&mut self, delay: impl Future<Output = ()>) -> Result<(), ClientGone> {
        let mut delay = pin!(delay);
        poll_fn(|cx| match (self.gone)(cx) {
            Poll::Ready(()) => Poll::Ready(Err(ClientGone)),
            Poll::Pending => delay.as_mut().poll(cx).map(Ok),
        })
        .await
    }
}
