//! One attempt: sends the request to one target and receives the head of the response.

mod liveness;

use std::task::{Context, Poll, ready};

use evenkeel_config::RequestTimeouts;
use evenkeel_http1::{ParseProgress, ResponseDefect, Version};
use evenkeel_net::rt::Instant;
use evenkeel_net::{Buffer, DrainSignal, Stream, Unconfirmed};
use evenkeel_state::{AttemptFailure, Lease};
use evenkeel_types::{AgentKind, Reason};

use crate::body::endpoints::Message;
use crate::body::reader::TransferError;
use crate::body::transfer::{BlockedOn, Transfer};
use crate::downstream::client::Downstream;
use crate::message::response::{Response, ResponseContext};
use crate::upstream::connection::Upstream;
use crate::upstream::peer_checks::PeerChecks;
use crate::upstream::read_failure::ReadFailure;
use crate::upstream::requester::Requester;
use crate::upstream::wait_clock::{WaitClock, WaitPhase};
use crate::worker_context::WorkerContext;

/// The burst size and the rate per second of interim (1xx) responses. A target may report progress
/// indefinitely, but not flood us.
const MAX_INTERIM_BURST: u32 = 16;
const MAX_INTERIM_PER_SECOND: u32 = 10;

/// Why an attempt produced no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AttemptError {
    /// The target failed.
    Target {
        /// The reason reported to the client if the request is not retried.
        reason: Reason,
        /// The kind of failure, for the retry rules.
        failure: AttemptFailure,
        /// The target cannot have read any of the request.
        is_unread: bool,
    },
    /// The client caused the error and gets an error response.
    Client(Reason),
    /// The client has disconnected, so no response is sent.
    ClientGone(Reason),
}

impl AttemptError {
    /// A missing acknowledgement does not prove that the request has not arrived.
    pub(crate) const VANISHED: Self = Self::Target {
        reason: Reason::TargetVanished,
        failure: AttemptFailure::Vanished,
        is_unread: false,
    };
}

/// One attempt. It borrows its state, so that nothing large is moved between futures.
#[derive(Debug)]
pub(crate) struct Attempt<'a> {
    pub(crate) shared: &'a WorkerContext,
    pub(crate) lease: &'a Lease,
    pub(crate) timeouts: RequestTimeouts<'a>,
    pub(crate) drain: Option<&'a DrainSignal>,
    requester: Requester<'a>,
    pub(crate) request: Message<'a>,
    target: &'a mut Upstream,
    upload: &'a mut Transfer,
    /// Received from the target, but not yet consumed.
    recv_buffer: &'a mut Buffer,
    /// The offset in the connection to the target at which this request begins.
    sent_before: u64,
    /// Bytes received from the target before this request.
    received_before: u64,
    clock: WaitClock,
    checks: PeerChecks,
    /// The first silence of the target interrupts [`Self::receive_response`] with
    /// [`AttemptError::VANISHED`]. The caller may call it again.
    pub(crate) reports_silence: bool,
    progress: ParseProgress,
    /// The client may be waiting for `100 (Continue)`, so a missing body is not its error.
    expects_continue: bool,
}

/// The requester's side of an attempt, and the settings that apply.
#[derive(Debug)]
pub(crate) struct AttemptContext<'a> {
    pub(crate) shared: &'a WorkerContext,
    pub(crate) lease: &'a Lease,
    pub(crate) timeouts: RequestTimeouts<'a>,
    pub(crate) drain: Option<&'a DrainSignal>,
    pub(crate) requester: Requester<'a>,
    pub(crate) request: Message<'a>,
    pub(crate) expects_continue: bool,
}

impl<'a> Attempt<'a> {
    #[inline]
    pub(crate) fn new(
        context: AttemptContext<'a>,
        target: &'a mut Upstream,
        upload: &'a mut Transfer,
        recv_buffer: &'a mut Buffer,
        clock: WaitClock,
    ) -> Self {
        let AttemptContext { shared, lease, timeouts, drain, requester, request, expects_continue } =
            context;
        lease.set_finite(true);
        let sent_before = target.transport.connection().mark();
        let received_before = target.transport.received();
        Self {
            shared,
            lease,
            timeouts,
            drain,
            requester,
            request,
            target,
            upload,
            recv_buffer,
            sent_before,
            received_before,
            checks: PeerChecks::new(shared.first_check(clock.phase_since())),
            reports_silence: false,
            clock,
            progress: ParseProgress::new(),
            expects_continue,
        }
    }

    /// Sends the request and reads the head of the final response, forwarding interim responses.
    /// `progress` is called whenever it has to wait before the whole request is sent.
    pub(crate) async fn receive_response(
        &mut self,
        response_ctx: &ResponseContext,
        mut progress: impl FnMut(Option<&Downstream>, &Upstream),
    ) -> Result<Response, AttemptError> {
        let mut first = None;
        let mut interim = 0;
        loop {
            let response = std::future::poll_fn(|cx| {
                let polled = self.poll_response(cx, response_ctx);
                if polled.is_pending() && !self.upload.has_ended() {
                    progress(self.requester.client(), self.target);
                }
                polled
            })
            .await?;
            if self.lease.target().agent_kind == AgentKind::Routes {
                // The agent has responded, so a failure concerns only one of its services.
                self.lease.excuse_failures();
            }
            if let Some(reason) = response.unsent
                && reason != Reason::NoRoute
                && self.target.transport.is_tunnelled()
            {
                return Err(AttemptError::Target {
                    reason,
                    failure: AttemptFailure::Dial,
                    is_unread: true,
                });
            }
            if response.is_piko_unreachable && self.target.transport.is_tunnelled() {
                // Piko sends the same error if its server read the request and then failed.
                let reason = Reason::TargetFailed;
                return Err(AttemptError::Target {
                    reason,
                    failure: AttemptFailure::Broken,
                    is_unread: false,
                });
            }
            if response.upgrade {
                // The new protocol begins after the request body (RFC 9110 §7.8).
                self.reports_silence = false;
                self.expects_continue = false;
                std::future::poll_fn(|cx| self.poll_rest_of_upload(cx, response_ctx)).await?;
            }
            if response.status >= 200 || response.upgrade {
                return Ok(response);
            }
            interim += 1;
            let first = *first.get_or_insert_with(Instant::now);
            let seconds = u32::try_from(first.elapsed().as_secs()).unwrap_or(u32::MAX);
            if interim
                > MAX_INTERIM_BURST.saturating_add(seconds.saturating_mul(MAX_INTERIM_PER_SECOND))
            {
                self.target.defect = Some(ResponseDefect::InterimFlood);
                return Err(self.target_error(Reason::BadResponse, false));
            }
            self.expects_continue &= response.status != 100;
            // HTTP/1.0 has no interim responses (RFC 9110 §15.2).
            if response_ctx.version == Version::Http11
                && let Requester::Client(client) = &mut self.requester
            {
                let sent = client
                    .send_head(&response.head, &self.shared.buffers, self.timeouts.write())
                    .await;
                sent.map_err(AttemptError::ClientGone)?;
            }
            self.clock.restart();
        }
    }

    /// How the time of the attempt was spent so far.
    pub(crate) fn clock(&self) -> &WaitClock {
        &self.clock
    }

    fn poll_response(
        &mut self,
        cx: &mut Context<'_>,
        response_ctx: &ResponseContext,
    ) -> Poll<Result<Response, AttemptError>> {
        self.poll_upload(cx)?;
        if let Poll::Ready(result) = self.poll_head(cx, response_ctx) {
            if result.is_err() && self.requester.is_past_deadline() {
                self.record_wait();
            }
            return Poll::Ready(result);
        }
        if self.requester.is_gone(cx, !self.upload.has_ended()) {
            // A gRPC client cancels its call at the deadline, just before our own timer fires.
            if self.requester.client().is_some_and(Downstream::is_near_deadline) {
                self.record_wait();
            }
            return Poll::Ready(Err(AttemptError::ClientGone(Reason::ClientReset)));
        }
        let waiting = self.wait_phase(response_ctx);
        ready!(self.poll_deadline(cx, waiting))?;
        Poll::Ready(Err(self.timed_out(waiting)))
    }

    fn poll_rest_of_upload(
        &mut self,
        cx: &mut Context<'_>,
        response_ctx: &ResponseContext,
    ) -> Poll<Result<(), AttemptError>> {
        self.poll_upload(cx)?;
        if self.upload.has_ended() {
            return Poll::Ready(Ok(()));
        }
        let waiting = self.wait_phase(response_ctx);
        ready!(self.poll_deadline(cx, waiting))?;
        Poll::Ready(Err(self.timed_out(waiting)))
    }

    /// Sends more of the request. Only client errors end the attempt here.
    fn poll_upload(&mut self, cx: &mut Context<'_>) -> Result<(), AttemptError> {
        // A target that stops reading the request may still have responded.
        if self.upload.has_ended() {
            return Ok(());
        }
        let to = self.target.transport.sink();
        match self.upload.poll(cx, self.request, &mut self.requester.source(), to) {
            Poll::Pending | Poll::Ready(Ok(()) | Err(TransferError::Write)) => Ok(()),
            Poll::Ready(Err(TransferError::Rejected(reason) | TransferError::Filter(reason))) => {
                Err(AttemptError::Client(reason))
            }
            Poll::Ready(Err(TransferError::Truncated)) => {
                Err(AttemptError::ClientGone(Reason::ClientClosed))
            }
            Poll::Ready(Err(TransferError::Read(_) | TransferError::Aborted(_))) => {
                Err(AttemptError::ClientGone(Reason::ClientReset))
            }
        }
    }

    fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        response_ctx: &ResponseContext,
    ) -> Poll<Result<Response, AttemptError>> {
        // A response that arrives before the request is complete is the last on its connection,
        // because the rest of the request may never be sent. The same holds for any response during
        // a drain.
        let keep_alive = response_ctx.keep_alive
            && self.upload.is_done()
            && !self.drain.is_some_and(DrainSignal::is_draining);
        let context = &ResponseContext { keep_alive, ..*response_ctx };
        let progress = &mut self.progress;
        let head = self.target.poll_head(cx, self.recv_buffer, progress, context, self.shared);
        Poll::Ready(ready!(head).map_err(|failure| self.read_error(failure)))
    }

    #[cold]
    fn read_error(&mut self, failure: ReadFailure) -> AttemptError {
        let ended = match failure {
            ReadFailure::Unconfirmed(cause) => return unconfirmed_error(cause),
            ReadFailure::Closed => true,
            ReadFailure::Broken(_) => false,
            ReadFailure::Aborted(reason) => {
                self.target.reused = false;
                reason == Reason::TargetBusy
            }
            ReadFailure::Congested => {
                self.lease.excuse_failures();
                true
            }
            // Retry on the same target, as after a stale connection.
            ReadFailure::Http1Required => {
                self.target.reused = true;
                true
            }
        };
        self.target_error(failure.reason(), ended)
    }

    fn wait_phase(&self, response_ctx: &ResponseContext) -> WaitPhase {
        let moved = self.upload.moved();
        if self.upload.has_ended() {
            // Bytes of the response head do not count as progress, so a target cannot extend the
            // timeout by trickling them.
            WaitPhase::Response(moved)
        } else if self.upload.blocked() == BlockedOn::Bandwidth {
            WaitPhase::Bandwidth
        } else if self.upload.blocked() != BlockedOn::Write {
            if self.expects_continue && self.upload.is_untouched() {
                WaitPhase::Continue(moved)
            } else if response_ctx.grpc {
                WaitPhase::EitherSide(moved)
            } else {
                WaitPhase::RequestBody(moved)
            }
        } else {
            WaitPhase::TargetWrite(moved)
        }
    }

    /// Ready when the phase has timed out, or with the error that a check of the connections has found.
    fn poll_deadline(
        &mut self,
        cx: &mut Context<'_>,
        waiting: WaitPhase,
    ) -> Poll<Result<(), AttemptError>> {
        if let Some(now) = self.clock.enter(waiting) {
            self.requester.set_deadline(now, self.clock.timeout(waiting, &self.timeouts, now));
            self.lease.set_awaits_head(waiting.is_for_target());
            self.checks.enter_phase(self.requester.deadline());
        }
        self.poll_checks(cx)
    }

    /// The error for a timeout before the response head. Records it if the time was the target's.
    #[cold]
    fn timed_out(&self, waiting: WaitPhase) -> AttemptError {
        // In HTTP/1, a client that has left looks like one that has only half-closed, so the attempt
        // went on. But it must neither count against the target nor be repeated.
        let is_half_closed = self.requester.client().is_some_and(|client| client.half_closed);
        if is_half_closed && !self.requester.is_past_deadline() {
            return AttemptError::Client(Reason::RequestTimeout);
        }

        self.record_wait();
        match waiting {
            _ if self.requester.is_past_deadline() => {
                AttemptError::Client(Reason::DeadlineExceeded)
            }
            _ if !self.upload.has_ended() && self.upload.blocked() == BlockedOn::Filter => {
                AttemptError::Client(Reason::FilterFailed)
            }
            WaitPhase::RequestBody(_) | WaitPhase::EitherSide(_) => {
                AttemptError::Client(Reason::BodyTimeout)
            }
            _ => {
                let reason = Reason::RequestTimeout;
                AttemptError::Target { reason, failure: AttemptFailure::Timeout, is_unread: false }
            }
        }
    }

    /// Records a wait for the response head as a timeout, unless a deadline cut it short.
    fn record_wait(&self) {
        let now = Instant::now();
        if let Some(since) = self.clock.overdue_since(&self.timeouts, now) {
            self.lease.timed_out(since.into_std(), now.into_std());
        }
    }

    /// `ended` means that the target closed with a FIN, and so has acknowledged all that it
    /// received, or that it reported in HTTP/2 what it has processed. A reset proves nothing:
    /// acknowledgements are delayed, and the target may have read, and acted on, bytes that it
    /// never acknowledged. After a failed write an end of stream proves nothing either, as the
    /// write may have consumed the reset's error.
    fn target_error(&self, reason: Reason, ended: bool) -> AttemptError {
        let transport = &self.target.transport;
        let nothing_received = transport.received() == self.received_before;
        let nothing_sent = self.upload.moved() == 0;
        let never_arrived = ended
            && self.upload.write_error().is_none()
            && self.target.is_unread_since(self.sent_before);
        let is_unread = nothing_received && (nothing_sent || never_arrived);
        let is_lost = transport.http1().is_some_and(Stream::is_lost);
        let is_stale = nothing_received && self.target.reused && !is_lost;
        let mut failure =
            if is_stale { AttemptFailure::Stale } else { AttemptFailure::from(reason) };
        // A server gives up on a request that arrives too slowly.
        if matches!(failure, AttemptFailure::Stale | AttemptFailure::Broken)
            && !is_unread
            && !self.upload.is_done()
            && self.clock.is_client_slow(Instant::now())
        {
            failure = AttemptFailure::SlowClient;
        }
        // An agent that only relays bytes rejects a stream if it cannot connect to its server.
        let is_refused = is_unread && !is_stale && transport.connection().is_rejected();
        let reason = if is_refused { Reason::ConnectRefused } else { reason };
        AttemptError::Target { reason, failure, is_unread }
    }
}

/// The request went into a tunnel that does not respond, which is what a connect timeout is to
/// other targets. Only a request that may be repeated, or has not reached its agent, fails this way.
#[cold]
fn unconfirmed_error(cause: Unconfirmed) -> AttemptError {
    let (failure, reason) = match cause {
        Unconfirmed::TimedOut => (AttemptFailure::Dial, Reason::ConnectTimeout),
        Unconfirmed::Stale => (AttemptFailure::Stale, Reason::ConnectTimeout),
        Unconfirmed::Lost => (AttemptFailure::Stale, Reason::TunnelLost),
        Unconfirmed::Unreachable(reason) => (AttemptFailure::Dial, reason),
    };

    // As after any failed dial, another pool of a split may take the request.
    let is_unread = matches!(cause, Unconfirmed::Unreachable(_));
    AttemptError::Target { reason, failure, is_unread }
}

#[cfg(test)]
mod tests;
