//! Hedged requests: if the first target takes unusually long, sends the request to a second one and
//! uses whichever response arrives first.
//!
//! Only safe requests without a body are hedged, and only within the retry budget: if all targets
//! are slow, doubling the requests would make it worse.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use evenkeel_config::RequestTimeouts;
use evenkeel_http1::Framing;
use evenkeel_net::DrainSignal;
use evenkeel_net::rt::{self, Either, Instant};
use evenkeel_state::{
    AdmittedConnection, AttemptFailure, FetchKind, Lease, Target, TargetSelector,
};
use evenkeel_types::Reason;

use super::target_errors::record_timeout_latency;
use super::task::FetchEntry;
use super::{Fetch, FetchOutput, Purpose};
use crate::body::endpoints::Message;
use crate::body::transfer::Transfer;
use crate::message::response::{Response, ResponseContext};
use crate::upstream::attempt::{Attempt, AttemptContext, AttemptError};
use crate::upstream::bad_response::record_head_error;
use crate::upstream::connect::{ConnectOptions, Connector};
use crate::upstream::connection::Upstream;
use crate::upstream::idle_pool::ReuseCheck;
use crate::upstream::leased_response::LeasedResponse;
use crate::upstream::requester::{OwnRequester, Requester};
use crate::upstream::wait_clock::WaitClock;
use crate::worker_context::WorkerContext;

impl Fetch<'_> {
    /// How long to wait for this target before sending a hedged request to another one; `None` if
    /// the request is not hedged.
    #[inline]
    pub(super) fn hedge_delay(&self, selector: &TargetSelector, lease: &Lease) -> Option<Duration> {
        if !lease.pool().config.retry.hedge || selector.is_sticky() {
            return None;
        }

        let is_safe = self.request.method.is_safe();
        // A hedged request would bypass the filters of its body.
        let is_filtered = self.request.body_filters.reads_data();
        let is_plain = self.request.framing == Framing::None
            && !self.requester.is_spooled()
            && !self.request.upgrade
            && !self.is_pinned()
            && !is_filtered;

        let is_first = self.stats.attempts == 1 && self.purpose != Purpose::Mirror;
        if is_safe && is_plain && is_first { lease.pool().live.hedge_after() } else { None }
    }

    /// Notes the attempts that have failed while the other one went on. The `first` target's error is not
    /// among them if it decides the race.
    pub(super) fn note_race(&mut self, first: &Lease, race: Race) -> RaceOutcome {
        if let RaceOutcome::Second(_, Some(AttemptError::Target { reason, .. })) = race.outcome {
            self.note_failed_attempt(first.pool(), first.target(), reason);
        }
        if let Some((target, reason)) = &race.failed_hedge {
            self.note_failed_attempt(first.pool(), target, *reason);
        }
        race.outcome
    }

    /// Makes the response of a hedged request the result of the fetch.
    pub(super) fn accept_hedged(&mut self, second: LeasedResponse, output: &mut FetchOutput) {
        if let Some(upload) = output.upload.take() {
            self.report_sent(&upload);
        }

        self.count_attempt(&second.lease);
        self.stats.first_byte = second.arrived - self.started;
        output.response = Some(second);
    }
}

/// The inputs of a hedged attempt.
pub(super) struct Hedge<'h> {
    pub(super) shared: &'h WorkerContext,
    pub(super) admitted: &'h AdmittedConnection,
    /// The first target's lease.
    pub(super) first: &'h Lease,
    /// The whole request.
    pub(super) request: Message<'h>,
    pub(super) response_ctx: &'h ResponseContext,
    pub(super) timeouts: RequestTimeouts<'h>,
    pub(super) drain: Option<&'h DrainSignal>,
    /// How long to wait for the first target before hedging.
    pub(super) delay: Duration,
    /// What the total timeout leaves for both attempts, if it applies.
    pub(super) limit: Option<Duration>,
}

/// The result of two concurrent attempts.
pub(super) struct Race {
    outcome: RaceOutcome,
    /// The second target, if its attempt has failed.
    failed_hedge: Option<(Arc<Target>, Reason)>,
}

/// Which attempt won the race.
pub(super) enum RaceOutcome {
    /// The first target's response or error.
    First(Result<Response, AttemptError>),
    /// The second target's response, and the first one's error if it has failed meanwhile.
    Second(Box<LeasedResponse>, Option<AttemptError>),
}

impl Hedge<'_> {
    /// Waits for the first target's response, and after the delay also for a second target's. The
    /// slower attempt is dropped, which does not count as a failure. If one fails, the other may
    /// still respond.
    pub(super) async fn race(
        self,
        selector: &mut TargetSelector,
        first: impl Future<Output = Result<Response, AttemptError>>,
    ) -> Race {
        let is_in_flight = Cell::new(false);
        let mut first = pin!(first);
        let mut second = pin!(self.send(selector, &is_in_flight));
        let mut error = None;
        let mut has_second = true;
        let mut failed_hedge = None;

        let outcome = poll_fn(|cx| {
            if error.is_none()
                && let Poll::Ready(result) = first.as_mut().poll(cx)
            {
                match result {
                    Err(failed @ AttemptError::Target { .. }) if is_in_flight.get() => {
                        error = Some(failed);
                    }
                    result => return Poll::Ready(RaceOutcome::First(result)),
                }
            }

            if has_second && let Poll::Ready(result) = second.as_mut().poll(cx) {
                match result {
                    Ok(leased) => return Poll::Ready(RaceOutcome::Second(Box::new(leased), error)),
                    Err(failure) => failed_hedge = failure,
                }
                has_second = false;
                is_in_flight.set(false);
            }

            match error {
                Some(error) if !has_second => Poll::Ready(RaceOutcome::First(Err(error))),
                _ => Poll::Pending,
            }
        })
        .await;
        Race { outcome, failed_hedge }
    }

    /// The error names the second target if it fails or responds with 5xx, and is `None` if no such target
    /// is available.
    async fn send(
        &self,
        selector: &mut TargetSelector,
        is_in_flight: &Cell<bool>,
    ) -> Result<LeasedResponse, Option<(Arc<Target>, Reason)>> {
        rt::sleep(self.delay).await;
        let now = Instant::now().into_std();
        let lease = selector.try_hedge(&self.admitted.worker, self.first, now).ok_or(None)?;
        is_in_flight.set(true);

        // The client's connection shows the first target.
        let mut entry = FetchEntry::new(self.admitted, FetchKind::Hedge);
        entry.set_target(lease.id());
        let target = Arc::clone(lease.target());
        match rt::either(self.attempt(lease), poll_fn(|cx| entry.poll_closed(cx))).await {
            Either::Left(result) => result.map_err(|reason| Some((target, reason))),
            Either::Right(()) => Err(None),
        }
    }

    async fn attempt(&self, lease: Lease) -> Result<LeasedResponse, Reason> {
        let since = Instant::now();
        let limit = self.limit.map(|limit| limit.saturating_sub(self.delay));
        let connect_limit = limit.unwrap_or_else(|| self.timeouts.response());
        let mut target = rt::timeout(connect_limit, self.connect(&lease))
            .await
            .ok_or(Reason::ConnectTimeout)??;

        let begun = Instant::now();
        let mut own = OwnRequester::new(self.shared);
        let context = AttemptContext {
            shared: self.shared,
            lease: &lease,
            timeouts: self.timeouts,
            drain: self.drain,
            requester: Requester::Proxy(&mut own),
            request: self.request,
            expects_continue: false,
        };
        let mut upload = Transfer::of_whole(self.request, &self.shared.buffers);
        let mut recv_buffer = self.shared.buffers.buffer();
        let clock = WaitClock::new(begun, limit.map(|limit| limit.saturating_sub(begun - since)));
        let mut attempt = Attempt::new(context, &mut target, &mut upload, &mut recv_buffer, clock);

        let result = attempt.receive_response(self.response_ctx, |_, _| ()).await;
        target.count_bytes(&lease);
        let mut response = match result {
            Ok(response) => response,
            Err(error) => {
                if let AttemptError::Target { reason, .. } = error {
                    let unparsed = recv_buffer.filled();
                    record_head_error(&lease, &target, reason, unparsed, self.response_ctx);
                }
                record_timeout_latency(&lease, error, begun);
                record_lost_race(&lease, Some(error), begun);
                let (AttemptError::Target { reason, .. }
                | AttemptError::Client(reason)
                | AttemptError::ClientGone(reason)) = error;
                return Err(reason);
            }
        };

        let arrived = Instant::now();
        let latency_us = (arrived - begun).as_micros() as u64;
        lease.record_response(response.status, latency_us);
        lease.record_cost(self.request.head, latency_us);
        if !target.reused {
            lease.set_protocol_error(None);
        }
        response.target_keep_alive &= upload.is_done();

        if response.status >= 500 {
            return Err(Reason::TargetFailed);
        }
        let reuse_check = ReuseCheck::Kernel;
        Ok(LeasedResponse { response, target, recv_buffer, arrived, reuse_check, lease })
    }

    /// Records a failure on the lease.
    async fn connect(&self, lease: &Lease) -> Result<Upstream, Reason> {
        let Self { shared, request, .. } = *self;
        shared.server_names.assign(lease, request.head);

        // A hedged request is not repeated on a new connection.
        let reuse_check = ReuseCheck::Kernel;
        let options = ConnectOptions { reuse_check, has_body: true, ..ConnectOptions::default() };
        let connector = Connector {
            shared,
            lease,
            head: request.head,
            cgi_params: None,
            client: None,
            options,
        };

        match connector.try_get() {
            Some(upstream) => Ok(upstream),
            None => connector.open(lease.destination()).await.inspect_err(|why| lease.failed(*why)),
        }
    }
}

/// Records the outcome of an attempt that lost the race: its error, or how long it had taken.
pub(super) fn record_lost_race(lease: &Lease, error: Option<AttemptError>, begun: Instant) {
    match error {
        Some(AttemptError::Target {
            reason,
            failure: AttemptFailure::Dial | AttemptFailure::Broken | AttemptFailure::Invalid,
            ..
        }) => lease.failed(reason),
        // A timeout is already recorded, and a stale connection is no failure.
        Some(_) => {}
        None => lease.record_unfinished(begun.elapsed().as_micros() as u64),
    }
}
