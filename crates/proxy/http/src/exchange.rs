//! One exchange: a request from its head to the last byte of its response, including all attempts.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use evenkeel_http1::{Framing, Head, RequestInfo};
use evenkeel_net::DrainSignal;
use evenkeel_net::rt::{self, Instant};
use evenkeel_state::{
    AdmittedConnection, AffinityKey, AttemptFailure, CachedView, ErrorDetail, FailedAttempt, Lease,
    Pool, PoolRef, RetryDecision, SendState, Target, TargetSelector,
};
use evenkeel_types::{Reason, TargetId};

use self::cache::FetchState;
use self::timeouts::head_timeout;
use crate::body::framing::{BodyDecoder, FramingMode};
use crate::body::transfer::Transfer;
use crate::downstream::client::Downstream;
use crate::message::request::{ConnectionAuth, Request, request_limits};
use crate::message::response::{ATTEMPTS_HEADER, Response, ResponseContext, response_limits};
use crate::sources::delivery::ResponseBody;
use crate::sources::pool::PoolSource;
use crate::upstream::attempt::{Attempt, AttemptContext, AttemptError};
use crate::upstream::connect::{ConnectOptions, Connector};
use crate::upstream::connection::Upstream;
use crate::upstream::hedge::{Hedge, RaceOutcome};
use crate::upstream::idle_pool::ReuseCheck;
use crate::upstream::wait_clock::WaitClock;
use crate::worker_context::WorkerContext;

/// What to do with the client connection after an exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionNext {
    /// Keep it open for another request.
    KeepAlive,
    /// Close it after reading and discarding the client's remaining data for a while.
    Linger,
    /// Reset it, so that the client does not mistake a partial response for a complete one.
    Reset,
    /// Close it immediately.
    Close,
}

/// The outcome and timings of a request, for the access log and the flight recorder.
#[derive(Debug, Default)]
pub(crate) struct RequestStats {
    pub(crate) status: u16,
    pub(crate) reason: Option<Reason>,
    /// What was wrong with the last target that failed, if more is known than the reason.
    detail: Option<Arc<ErrorDetail>>,
    /// Why we did not forward or retry the request, if its reason does not say.
    own_detail: Option<&'static str>,
    pub(crate) pool: Option<PoolRef>,
    pub(crate) target: Option<Arc<Target>>,
    pub(crate) attempts: u32,
    pub(crate) reused: bool,
    pub(crate) queued: Duration,
    pub(crate) connected: Duration,
    pub(crate) first_byte: Duration,
    /// How long the attempts took to send the request, and how long they then waited.
    uploading: Duration,
    waited: Duration,
    /// A target may have read some of the request.
    may_be_read: bool,
    pub(crate) last_target: Option<TargetId>,
    /// The target whose response is being replaced by that of another source, or was buffered.
    replaced: Option<Arc<Target>>,
    failed_attempts: Vec<FailedAttempt>,
}

/// One request in progress.
pub(crate) struct Exchange<'a> {
    pub(crate) shared: &'a WorkerContext,
    pub(crate) admitted: &'a AdmittedConnection,
    pub(crate) view: &'a CachedView,
    pub(crate) client: &'a mut Downstream,
    pub(crate) drain: &'a DrainSignal,
    pub(crate) request: &'a mut Request,
    /// See [`PinnedUpstream`].
    pub(crate) pinned: &'a mut Option<Box<PinnedUpstream>>,
    /// The client's bytes consumed, and those sent to it, before this request.
    pub(crate) start_offsets: (u64, u64),
    pub(crate) started: Instant,
    /// When the response was complete. The clock is read once for all timers that start then.
    pub(crate) ended: Instant,
    pub(crate) stats: RequestStats,
    /// Set while the outcome of the attempts goes to the cache instead of the client.
    pub(crate) fetch: Option<Box<FetchState>>,
}

/// A connection to a target that is reserved for this client, because it was authenticated as a
/// whole (NTLM, Negotiate; RFC 4559 §6). It closes when the client's does.
#[derive(Debug)]
pub(crate) struct PinnedUpstream {
    target: TargetId,
    upstream: Option<Upstream>,
}

/// What a [source](crate::sources::source::Source) has done with a request.
enum Served {
    /// The client has its response, or can no longer get one.
    Done(ConnectionNext),
    /// Nothing was sent or read, so the next source is asked.
    Declined,
}

/// The outcome of an attempt.
enum AttemptOutcome {
    /// The client has its response, or can no longer get one.
    Done(ConnectionNext),
    /// Retry on the same target, over a new connection.
    RetrySameTarget,
    /// Retry on another target.
    RetryOtherTarget,
}

impl Exchange<'_> {
    /// Runs the exchange to its end.
    pub(crate) async fn run(&mut self) -> ConnectionNext {
        if let Some(chain) = self.chain() {
            // Boxed: large and rarely needed, so it must not enlarge the state of every request.
            if self.request.filter_state.is_suspended()
                && let Some(next) = Box::pin(self.resume_filters(chain)).await
            {
                return next;
            }

            if let Some(reason) = self.request.filter_state.rejection() {
                self.add_rejection_fields(chain, reason);
            }
        }

        loop {
            let source = self.request.next_source(self.view);
            if let Served::Done(next) = self.serve(source).await {
                return next;
            }
        }
    }

    /// Makes attempts until a target responds or none is left.
    async fn forward(&mut self, pool: &Arc<Pool>) -> ConnectionNext {
        if let Some(chain) = self.chain() {
            self.request.detect_added_connection_auth();
            self.filter_request_body(chain);
        }

        let worker = &self.admitted.worker;
        if worker.is_short_of_memory() {
            return self.reject(Reason::Overloaded).await;
        }
        if self.needs_downgrade(pool) {
            return self.reject(Reason::DowngradeRequired).await;
        }
        let mut selector = TargetSelector::new(worker.hold(pool), self.client_addr());
        selector.set_upgrade(self.request.upgrade);
        if let Some(affinity_key) = self.request.affinity_key {
            selector.set_affinity_key(affinity_key);
        }
        if let Some(pinned) = &self.pinned {
            selector.prefer(pinned.target);
        }
        loop {
            if self.client.is_past_deadline() {
                return self.reject(Reason::DeadlineExceeded).await;
            }
            self.set_total_deadline();
            let found = {
                let mut gone = pin!(self.client.disconnected());
                let gone = |cx: &mut Context<'_>| gone.as_mut().poll(cx);
                selector.next(worker, self.started.into_std(), rt::sleep, gone).await
            };
            self.stats.queued = selector.queued();
            if self.request.logged.is_some() {
                self.stats.pool = Some(selector.pool().clone());
            }
            let lease = match found {
                Ok(Some(lease)) => lease,
                Ok(None) => return self.handle_client_abort().await,
                Err(reason) if self.change_pool(&mut selector, reason) => continue,
                Err(reason) => return self.reject(reason).await,
            };
            // A reload may have changed the pool's protocol meanwhile.
            if self.needs_downgrade(lease.pool()) {
                drop(lease);
                return self.reject(Reason::DowngradeRequired).await;
            }
            if !self.is_detached() {
                self.admitted.live.set_target(Some(lease.id()));
            }
            if self.request.logged.is_some() {
                self.stats.target = Some(Arc::clone(lease.target()));
            }
            self.stats.attempts += 1;
            self.stats.last_target = Some(lease.id());
            let next = match lease.pool().closes_on_down {
                false => self.attempt_target(&mut selector, &lease).await,
                true => Box::pin(self.attempt_until_down(&mut selector, &lease)).await,
            };
            if let Some(next) = next {
                if let Some(fetch) = &mut self.fetch {
                    fetch.keep_lease(lease);
                }
                return next;
            }
        }
    }

    /// Whether the request's authentication needs a dedicated connection, while the client or the
    /// pool uses HTTP/2.
    fn needs_downgrade(&self, pool: &Pool) -> bool {
        self.request.connection_auth == Some(ConnectionAuth::Handshake)
            && (self.client.is_stream() || !pool.config.protocol.allows_http1())
    }

    /// Sends the request to one target, over an idle connection if there is one. If that turns out
    /// stale, a new one silently replaces it. Returns `None` to retry on another target.
    async fn attempt_target(
        &mut self,
        selector: &mut TargetSelector,
        lease: &Lease,
    ) -> Option<ConnectionNext> {
        let mut cgi_params = None;
        if lease.pool().config.protocol.is_cgi() {
            match self.cgi_params() {
                Ok(params) => cgi_params = Some(params),
                Err(reason) => return Some(self.reject(reason).await),
            }
        }

        let mut fresh = false;
        loop {
            self.set_total_deadline();
            let mut target = match self
                .connect(lease, fresh, cgi_params.as_deref().map(Vec::as_slice))
                .await
            {
                Ok(Some(target)) => target,
                Ok(None) => return Some(self.handle_client_abort().await),
                Err(reason) => {
                    let error = AttemptError::Target {
                        reason,
                        failure: AttemptFailure::Dial,
                        is_unread: true,
                    };
                    return match self.handle_attempt_error(selector, lease, error).await {
                        AttemptOutcome::Done(next) => Some(next),
                        AttemptOutcome::RetrySameTarget | AttemptOutcome::RetryOtherTarget => None,
                    };
                }
            };
            self.stats.reused = target.reused;
            self.update_grpc_timeout();
            let outcome = self.run_attempt(selector, lease, &mut target).await;
            match &mut self.fetch {
                Some(fetch) if fetch.head.is_some() => fetch.target = Some(target),
                _ => self.release_upstream(lease, target),
            }
            match outcome {
                AttemptOutcome::Done(next) => return Some(next),
                AttemptOutcome::RetrySameTarget => fresh = true,
                AttemptOutcome::RetryOtherTarget => return None,
            }
        }
    }

    /// The connection reserved for this client, if there is one to this target; otherwise an idle
    /// or a new one. `None`: the client is gone.
    async fn connect(
        &mut self,
        lease: &Lease,
        fresh: bool,
        cgi_params: Option<&[u8]>,
    ) -> Result<Option<Upstream>, Reason> {
        self.shared.server_names.assign(lease, &self.request.outgoing);
        let reuse_check = self.reuse_check(lease);

        if let Some(pinned) = self.pinned.as_mut().filter(|pinned| pinned.target == lease.id())
            && let Some(upstream) = pinned.upstream.take()
            && !fresh
            && let Some(upstream) = upstream.try_reuse(lease, reuse_check != ReuseCheck::Runtime)
        {
            return Ok(Some(upstream));
        }

        let request = &*self.request;
        let options = ConnectOptions {
            fresh: fresh || self.is_pinned(),
            reuse_check,
            http1: request.upgrade || (self.is_pinned() && request.grpc.is_none()),
            websocket: request.upgrade && request.outgoing.get("sec-websocket-key").is_some(),
            has_body: request.framing != Framing::None || request.body.is_some() || request.upgrade,
        };
        let client = lease.destination().forwards_client_addr().then_some(self.admitted);
        let connector = Connector {
            shared: self.shared,
            lease,
            head: &request.outgoing,
            cgi_params,
            client,
            options,
        };
        if let Some(upstream) = connector.try_get() {
            return Ok(Some(upstream));
        }

        let to = self.admitted.destination_for(lease, || self.client.local_addr());
        let opening = pin!(connector.open(&to));
        match rt::either(opening, self.client.disconnected()).await {
            rt::Either::Left(upstream) => upstream.map(Some),
            rt::Either::Right(()) => Ok(None),
        }
    }

    /// A request that cannot be repeated must not go out on a connection that the target has
    /// closed.
    fn reuse_check(&self, lease: &Lease) -> ReuseCheck {
        match self.request.framing {
            Framing::Length(length) if length > lease.pool().config.retry.body_bytes.into() => {
                ReuseCheck::RecentlyUsed
            }
            _ if self.client.extras.spooled().is_some() => ReuseCheck::RecentlyUsed,
            framing if framing.has_body() || !self.request.method.is_idempotent() => {
                ReuseCheck::Kernel
            }
            _ => ReuseCheck::Runtime,
        }
    }

    fn is_pinned(&self) -> bool {
        self.request.connection_auth.is_some() || self.pinned.is_some()
    }

    /// The request, ready to be sent to this target.
    #[inline]
    fn start_upload(&mut self, lease: &Lease, target: &Upstream) -> Transfer {
        let allowed = self.request.filter_state.max_body_bytes.unwrap_or(u64::MAX);
        let limits = request_limits(&self.view.http.settings);
        let rest = match self.client.extras.spooled() {
            None => self.client.transport.decoder(self.request.framing, &limits, false),
            Some(spooled) => BodyDecoder::of_frames(Framing::Length(spooled.length), limits),
        };
        let filters = std::mem::take(&mut self.request.body_filters);
        let message = self.request.message();
        let mut upload =
            Transfer::new(message, rest, FramingMode::PassThrough, &self.shared.buffers);
        upload.set_limits(allowed, target.max_replay_bytes(lease));
        if !filters.is_empty() {
            upload.set_filters(filters, message);
        }
        upload
    }

    async fn run_attempt(
        &mut self,
        selector: &mut TargetSelector,
        lease: &Lease,
        target: &mut Upstream,
    ) -> AttemptOutcome {
        let timeouts = self.timeouts();
        let timeout = self.hedge_delay(selector, lease);
        let mut upload = self.start_upload(lease, target);
        let mut recv_buffer = self.shared.buffers.buffer();
        let response_ctx = self.response_context(lease);
        let begun = self.begin_attempt(target);
        let limit = self.time_left(&timeouts);
        let context = AttemptContext {
            shared: self.shared,
            lease,
            timeouts,
            drain: self.drain,
            client: self.client,
            request: self.request.message(),
            expects_continue: self.request.expects_continue,
        };
        let hedge = timeout.map(|delay| Hedge {
            shared: self.shared,
            worker: &self.admitted.worker,
            selector: &mut *selector,
            first: lease,
            request: self.request.message(),
            response_ctx: &response_ctx,
            delay,
            timeout: head_timeout(&self.request.outgoing, response_ctx.grpc, &timeouts),
            limit,
        });
        let clock = WaitClock::new(begun, limit);
        let mut attempt = Attempt::new(context, target, &mut upload, &mut recv_buffer, clock);
        let result = match hedge {
            None => {
                attempt.receive_response(&response_ctx, byte_counter(self.admitted, lease)).await
            }
            // Boxed: large and rarely needed, so it must not enlarge the state of every request.
            Some(hedge) => {
                match Box::pin(hedge.race(
                    attempt.receive_response(&response_ctx, byte_counter(self.admitted, lease)),
                ))
                .await
                {
                    RaceOutcome::First(result) => result,
                    RaceOutcome::HedgedResponse(second, error) => {
                        hedging::record_lost_race(lease, error, begun);
                        self.report_sent(&upload);
                        return AttemptOutcome::Done(Box::pin(self.deliver_hedged(second)).await);
                    }
                }
            }
        };
        let clock = *attempt.clock();
        let (now, waited) = self.end_attempt(begun, &clock);
        match result {
            Ok(mut response) => {
                self.stats.may_be_read = true;
                outcome::record_response(lease, &response, &upload, &clock, now, waited);
                self.attribute_response(lease, &response, &upload, &clock);
                if !target.reused {
                    lease.set_protocol_error(None);
                }
                if self.should_retry_response(selector, lease, &response, &upload) {
                    self.record_failed_attempt(lease, Reason::TargetFailed);
                    self.restore_request(upload);
                    return AttemptOutcome::RetryOtherTarget;
                }
                self.stats.note_budget(selector);
                let is_at_once = clock.phase_since() == self.started;
                self.stats.first_byte = if is_at_once { waited } else { now - self.started };
                self.report_sent(&upload);
                self.add_attempts_header(lease, &mut response);
                if let Some(fetch) = &mut self.fetch {
                    return fetch.keep_head(response, recv_buffer, &upload);
                }
                self.set_affinity_cookie(lease.pool(), lease.id(), &mut response.head);
                let source = PoolSource::new(lease, target, &mut recv_buffer, Some(&mut upload));
                let source = &mut ResponseBody::Pool(source);
                AttemptOutcome::Done(self.deliver(&mut response, source, now).await)
            }
            Err(error) => {
                flight_recorder::record_timeout_latency(lease, error, clock.phase_since());
                self.record_attempt_error(lease, target, error, &recv_buffer, &response_ctx);
                self.restore_request(upload);
                self.handle_attempt_error(selector, lease, error).await
            }
        }
    }

    /// Marks a response whose status we retry on, so that a balancer in front of us does not retry
    /// it again.
    #[inline]
    fn add_attempts_header(&self, lease: &Lease, response: &mut Response) {
        if !response.is_retried && lease.pool().config.retry.on_status.contains(&response.status) {
            response.head.add_number(ATTEMPTS_HEADER, self.stats.attempts.into());
        }
    }

    /// Restores the request for a retry after a failed attempt, unless part of its body is lost.
    fn restore_request(&mut self, upload: Transfer) {
        let filters = upload.rewind(self.client.source().buffer);
        self.request.is_replayable = filters.is_some();
        self.request.body_filters = filters.unwrap_or_default();
    }

    fn response_context(&self, lease: &Lease) -> ResponseContext {
        ResponseContext {
            request: RequestInfo { method: self.request.method, upgrade: self.request.upgrade },
            limits: response_limits(lease),
            lenient: lease.pool().config.lenient,
            version: self.request.version,
            // After a rejected upgrade, the client may already have sent bytes of the other
            // protocol, which must not be parsed as a request.
            keep_alive: self.request.keep_alive && !self.request.upgrade,
            grpc: self.request.grpc.is_some(),
            websocket_accept: self.request.websocket_accept,
        }
    }

    /// Keeps an upstream connection for later requests, if it is reusable.
    fn release_upstream(&mut self, lease: &Lease, target: Upstream) {
        target.count_bytes(lease);
        if target.reusable && self.is_pinned() {
            *self.pinned =
                Some(Box::new(PinnedUpstream { target: lease.id(), upstream: Some(target) }));
        } else if target.reusable {
            self.shared.release_upstream(
                lease,
                target,
                Some(self.admitted),
                self.reuse_check(lease),
                self.ended,
            );
        }
    }

    /// Adds the affinity cookie for this target, unless the client already has it.
    fn set_affinity_cookie(&self, pool: &Pool, target: TargetId, head: &mut Head) {
        let Some(cookies) = &pool.cookies else { return };
        if self.request.affinity_key == Some(AffinityKey::Target(target)) {
            return;
        }
        if let Some(cookie) = cookies.set_cookie_value(target, self.request.client.is_secure) {
            head.add("set-cookie", cookie);
        }
    }

    /// Decides what follows an attempt that produced no response: a retry, or an error response.
    async fn handle_attempt_error(
        &mut self,
        selector: &mut TargetSelector,
        lease: &Lease,
        error: AttemptError,
    ) -> AttemptOutcome {
        let (reason, failure, is_unread) = match error {
            AttemptError::Client(reason) => return AttemptOutcome::Done(self.reject(reason).await),
            AttemptError::ClientGone(reason) => {
                return AttemptOutcome::Done(self.close_with(reason));
            }
            // The target knows the client's deadline, and may give up before our timer fires.
            AttemptError::Target { .. } if self.client.is_past_deadline() => {
                return AttemptOutcome::Done(self.reject(Reason::DeadlineExceeded).await);
            }
            AttemptError::Target { reason, failure, is_unread } => (reason, failure, is_unread),
        };
        self.stats.may_be_read |= !is_unread;
        self.record_failed_attempt(lease, reason);
        let is_complete = self.request.is_replayable && self.has_time_left();
        let is_idempotent = self.request.method.is_idempotent();
        let may_be_due_to_request = match failure {
            AttemptFailure::Broken | AttemptFailure::Invalid => true,
            // Others are repeated on a new connection first.
            AttemptFailure::Stale => !is_idempotent,
            _ => false,
        };
        if may_be_due_to_request && !is_unread {
            lease.attribute_failure(&self.request.outgoing);
        }
        match selector.failed(
            lease,
            SendState { is_whole: is_complete, is_idempotent, is_unread },
            failure,
            reason,
        ) {
            RetryDecision::SameTarget => AttemptOutcome::RetrySameTarget,
            RetryDecision::OtherTarget => AttemptOutcome::RetryOtherTarget,
            _ if self.change_pool(selector, reason) => AttemptOutcome::RetryOtherTarget,
            RetryDecision::GiveUp | RetryDecision::Pass => {
                self.stats.note_budget(selector);
                AttemptOutcome::Done(self.reject(reason).await)
            }
        }
    }
}

/// Returns a callback that counts the bytes transferred so far on both sides.
fn byte_counter<'l>(
    admitted: &'l AdmittedConnection,
    lease: &'l Lease,
) -> impl Fn(&Downstream, &Upstream) + use<'l> {
    move |client, target| {
        admitted.count_bytes(client.transport.received(), client.transport.sent());
        target.count_bytes(lease);
    }
}

impl Exchange<'_> {
    /// Handles a client that has disconnected, or a deadline that has passed. Only the latter gets
    /// a response.
    async fn handle_client_abort(&mut self) -> ConnectionNext {
        if self.client.is_past_deadline() {
            self.reject(Reason::DeadlineExceeded).await
        } else if self.client.has_total_deadline && !self.has_time_left() {
            self.reject(Reason::RequestTimeout).await
        } else {
            self.close_with(Reason::ClientReset)
        }
    }

    fn close_with(&mut self, reason: Reason) -> ConnectionNext {
        self.stats.reason = Some(reason);
        ConnectionNext::Close
    }
}

mod buffering;
mod cache;
mod cgi_params;
mod files;
mod filtering;
mod flight_recorder;
mod hedging;
mod internal_redirect;
mod outcome;
mod respond;
mod serve;
mod split;
mod target_down;
mod target_errors;
#[cfg(test)]
mod tests;
mod timeouts;
mod upgraded;
