//! A fetch gets the head of a response from a pool. It selects a target, connects, sends the request,
//! and retries or hedges as the pool allows.
//!
//! ```text
//! a client's request ──┐                       ┌──▶ the exchange sends the body to the client
//! the cache ───────────┼──▶ fetch ──▶ head ────┼──▶ the cache stores the body
//! a subrequest ────────┘                       └──▶ the filter gets the whole body
//! ```
//!
//! A fetch sends no final response to anybody. It returns a head with the lease of its target, or a
//! [`FetchError`]. While it has a target, the list of connections shows it, so that a deployment or
//! an operator can end it: as its client's connection, or as a [`task`] with an entry of its own.

mod cgi_params;
mod connect;
mod fallback;
mod hedging;
mod retry;
mod silent_target;
mod split;
mod subrequest;
mod target_errors;
pub(crate) mod task;
#[cfg(test)]
mod tests;
mod timeouts;

use std::pin::pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use evenkeel_config::RequestTimeouts;
use evenkeel_http1::{Framing, RequestInfo};
use evenkeel_net::rt::{self, Either, Instant};
use evenkeel_net::{Buffer, Direction, DrainSignal};
use evenkeel_outcomes::Phase::{Client, Queue, Target};
use evenkeel_state::{AdmittedConnection, AttemptFailure, CachedView, Lease, Pool, TargetSelector};
use evenkeel_types::{ClientAddr, Reason, TargetId};

pub(crate) use self::connect::PinnedUpstream;
use self::hedging::{Hedge, Race, RaceOutcome};
use self::retry::Retry;
use self::silent_target::{RetryOptions, continue_attempt};
pub(crate) use self::subrequest::Subrequests;
use crate::body::framing::{BodyDecoder, FramingMode};
use crate::body::transfer::Transfer;
use crate::downstream::client::Downstream;
use crate::downstream::client_stream::ClientVersion;
use crate::filters::{FilterChain, Phase, RequestBodyPlan, SentRequest, TrailerRules, throttle};
use crate::message::request::{ConnectionAuth, Request, request_limits};
use crate::message::response::{ATTEMPTS_HEADER, Response, ResponseContext, response_limits};
use crate::telemetry::request_stats::RequestStats;
use crate::upstream::attempt::{Attempt, AttemptContext, AttemptError};
use crate::upstream::connection::Upstream;
use crate::upstream::leased_response::LeasedResponse;
use crate::upstream::requester::Requester;
use crate::upstream::wait_clock::WaitClock;
use crate::worker_context::WorkerContext;

/// One request to a pool, over all its attempts. It borrows its state, so that nothing large moves.
pub(crate) struct Fetch<'a> {
    pub(crate) shared: &'a WorkerContext,
    /// The client that has caused it, which may have left.
    pub(crate) admitted: &'a AdmittedConnection,
    pub(crate) view: &'a CachedView,
    /// The drain of the connection that the response head is written for.
    pub(crate) drain: Option<&'a DrainSignal>,
    pub(crate) requester: Requester<'a>,
    pub(crate) purpose: Purpose,
    pub(crate) request: &'a mut Request,
    /// The filters of the request's route. A subrequest has none.
    pub(crate) chain: Option<&'a FilterChain>,
    pub(crate) timeouts: RequestTimeouts<'a>,
    /// The connection that is reserved for the client, if it has one.
    pub(crate) pinned: Option<&'a mut PinnedUpstream>,
    /// The target to try first.
    pub(crate) preferred: Option<TargetId>,
    /// The cache has a response that it may serve if the fetch fails.
    pub(crate) has_stale_response: bool,
    pub(crate) started: Instant,
    pub(crate) stats: &'a mut RequestStats,
}

/// What a response is fetched for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// For the client. Only such a request can move to another pool of its split.
    Client,
    /// For the cache, whose key has the pool.
    Cache,
    /// For a filter's decision. The request can be repeated, whatever its method.
    Subrequest,
    /// For a script. The request is repeated only if a client's would be.
    Script,
    /// For nobody. The request neither waits in a queue nor is retried on another target.
    Mirror,
}

/// Why there is no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FetchError {
    /// The request has failed, and the client can be told why.
    Failed(Reason),
    /// The target went down, perhaps while an interim response was being sent to the client.
    TargetDown(Reason),
    /// The client has disconnected.
    ClientGone(Reason),
}

impl FetchError {
    pub(crate) fn reason(self) -> Reason {
        let (Self::Failed(reason) | Self::TargetDown(reason) | Self::ClientGone(reason)) = self;
        reason
    }
}

/// Where a fetch leaves its results, which are too large to be returned cheaply.
#[derive(Debug, Default)]
pub(crate) struct FetchOutput {
    /// The request, whose rest may still have to be sent. `None` if a hedged request has won.
    pub(crate) upload: Option<Transfer>,
    pub(crate) response: Option<LeasedResponse>,
}

/// What an attempt has led to.
enum AttemptOutcome {
    /// The head has arrived at this time.
    Response(Response, Instant),
    /// The output has the response of a hedged request.
    Hedged,
    Retry(Retry),
}

impl Fetch<'_> {
    /// Makes attempts until `output` has a response.
    ///
    /// # Errors
    /// No target is left, the time is up, or the client has left.
    pub(crate) async fn run(
        &mut self,
        pool: &Arc<Pool>,
        output: &mut FetchOutput,
    ) -> Result<(), FetchError> {
        if let Some(chain) = self.chain {
            self.request.detect_added_connection_auth();
            self.filter_request_body(chain);
        }
        if self.admitted.worker.is_short_of_memory() && self.is_routed() {
            return Err(FetchError::Failed(Reason::Overloaded));
        }
        self.check_protocol(pool)?;

        let mut selector = self.selector(pool);
        // Without a note, the outcome counts for the first pool of the route.
        if self.chain.is_some() || self.request.pool_index != 0 {
            self.stats.note_pool(selector.pool());
        }

        while output.response.is_none() {
            let lease = self.next_lease(&mut selector).await?;
            if !lease.pool().closes_on_down {
                self.attempt_target(&mut selector, lease, output).await?;
            } else {
                // Boxed: large and rarely needed, so it must not enlarge the state of every request.
                Box::pin(self.attempt_until_down(&mut selector, lease, output)).await?;
            }
        }

        if let Some(LeasedResponse { lease, response, .. }) = &output.response
            && lease.pool().reads_requests
            && lease.pool().learn_affinity(
                self.request.affinity_key,
                &response.head,
                lease.target(),
            )
        {
            self.admitted.worker.sessions.note_issued();
        }
        Ok(())
    }

    /// Like [`Self::run`], for a caller that does not go on sending the request.
    pub(crate) async fn run_to_head(
        &mut self,
        pool: &Arc<Pool>,
    ) -> Result<LeasedResponse, FetchError> {
        let mut output = FetchOutput::default();
        self.run(pool, &mut output).await?;

        let mut leased = output.response.ok_or(FetchError::Failed(Reason::Internal))?;
        leased.response.target_keep_alive &= output.upload.is_none_or(|upload| upload.is_done());
        Ok(leased)
    }

    /// A selector that knows the request's affinity.
    #[inline(always)]
    pub(crate) fn selector(&self, pool: &Arc<Pool>) -> TargetSelector {
        let mut selector = TargetSelector::new(self.admitted.worker.hold(pool), self.client_addr());
        selector.set_upgrade(self.request.upgrade);
        selector.set_page(&self.request.outgoing, self.is_subrequest());
        selector.set_host(&self.request.outgoing);
        if self.is_routed() {
            selector.set_wake_role(&self.request.outgoing, self.request.prefers_html);
        }
        selector.set_queue_client(|| crate::filters::queue_client(&self.request.filter_state));
        if let Some(affinity_key) = self.request.affinity_key {
            selector.set_affinity_key(affinity_key);
        }
        if let Some(target) = self.preferred {
            selector.prefer(target);
        }
        selector
    }

    /// The address by which pools know the client.
    #[inline]
    fn client_addr(&self) -> ClientAddr {
        self.request.client.addr(self.admitted.live.client)
    }

    /// Whether it is the request of a client, or stands for one.
    #[inline]
    fn is_routed(&self) -> bool {
        matches!(self.purpose, Purpose::Client | Purpose::Cache)
    }

    /// Whether a guard or a script acts on the response.
    #[inline]
    fn is_subrequest(&self) -> bool {
        matches!(self.purpose, Purpose::Subrequest | Purpose::Script)
    }

    /// Waits for the next target, and shows it in the list of connections.
    async fn next_lease(&mut self, selector: &mut TargetSelector) -> Result<Lease, FetchError> {
        let worker = &self.admitted.worker;
        let now = self.started.into_std();
        loop {
            if self.requester.is_past_deadline() {
                return Err(FetchError::Failed(Reason::DeadlineExceeded));
            }

            self.stats.enter(Queue);
            self.set_total_deadline();
            self.share_time_left(selector);
            let found = if self.purpose == Purpose::Mirror {
                selector.try_next(worker, now).map(Some)
            } else {
                let mut gone = pin!(self.requester.gives_up());
                let gone = |cx: &mut Context<'_>| gone.as_mut().poll(cx);
                selector.next(worker, now, rt::sleep, gone).await
            };
            self.stats.queued = selector.queued();
            if self.request.logged.is_some() {
                self.stats.pool = Some(selector.pool().clone());
            }

            match found {
                // The 200 of a maintenance page would admit every client of a guard.
                Ok(Some(lease)) if self.is_subrequest() && lease.target().emergency => {
                    return Err(FetchError::Failed(Reason::NoTarget));
                }
                Ok(Some(lease)) => {
                    // A reload may have changed the pool's protocol meanwhile.
                    self.check_protocol(lease.pool())?;
                    self.count_attempt(&lease);
                    return Ok(lease);
                }
                Ok(None) => return Err(self.abort_error()),
                Err(reason) if self.change_pool(selector, reason) => {}
                Err(reason) => return Err(FetchError::Failed(reason)),
            }
        }
    }

    #[inline]
    fn count_attempt(&mut self, lease: &Lease) {
        match &self.requester {
            Requester::Proxy(own) if let Some(target) = &own.target => target.set(Some(lease.id())),
            _ => self.admitted.live.set_target(Some(lease.id())),
        }

        if self.request.logged.is_some() {
            self.stats.target = Some(Arc::clone(lease.target()));
        }
        self.stats.attempts += 1;
        self.stats.last_target = Some(lease.id());
    }

    /// Rejects a request whose authentication needs a dedicated connection, while the client or the
    /// pool uses HTTP/2.
    #[inline]
    fn check_protocol(&self, pool: &Pool) -> Result<(), FetchError> {
        let is_stream = || self.requester.client().is_some_and(Downstream::is_stream);
        if self.request.connection_auth == Some(ConnectionAuth::Handshake)
            && (is_stream() || !pool.config.protocol.allows_http1())
        {
            return Err(FetchError::Failed(Reason::DowngradeRequired));
        }
        Ok(())
    }

    /// Like [`Self::attempt_target`], for `health.close_on_down` and `health.close_on_failback`. An
    /// aborted request is not retried, because the target may have processed it.
    async fn attempt_until_down(
        &mut self,
        selector: &mut TargetSelector,
        lease: Lease,
        output: &mut FetchOutput,
    ) -> Result<(), FetchError> {
        let target = Arc::clone(lease.target());
        let pool = lease.pool_ref().clone();
        let first =
            rt::either(self.attempt_target(selector, lease, output), target.went_down()).await;
        match first {
            Either::Left(result) => result,
            Either::Right(reason) => {
                Err(self.give_up(&pool, &target, FetchError::TargetDown(reason)))
            }
        }
    }

    /// Sends the request to one target, over an idle connection if there is one. If that turns out
    /// stale, a new one silently replaces it. If `output` gets no response, another target follows.
    async fn attempt_target(
        &mut self,
        selector: &mut TargetSelector,
        lease: Lease,
        output: &mut FetchOutput,
    ) -> Result<(), FetchError> {
        let mut cgi_params = None;
        if lease.pool().config.protocol.is_cgi() && self.is_routed() {
            cgi_params = Some(self.cgi_params().map_err(FetchError::Failed)?);
        }
        let reuse_check = self.reuse_check(&lease);

        let mut fresh = false;
        loop {
            self.set_total_deadline();
            let params = cgi_params.as_deref().map(Vec::as_slice);
            let mut target = match self.connect(&lease, fresh, reuse_check, params).await {
                Ok(Some(target)) => target,
                Ok(None) => {
                    self.record_slow_connect(&lease);
                    return Err(self.give_up(lease.pool(), lease.target(), self.abort_error()));
                }
                Err(reason) => {
                    let failure = AttemptFailure::Dial;
                    let error = AttemptError::Target { reason, failure, is_unread: true };
                    return self.handle_attempt_error(selector, &lease, error).map(drop);
                }
            };
            self.stats.reused = target.reused;
            self.update_grpc_timeout();

            let mut recv_buffer = self.shared.buffers.buffer();
            let outcome =
                self.run_attempt(selector, &lease, &mut target, &mut recv_buffer, output).await;
            if let Ok(AttemptOutcome::Response(response, arrived)) = outcome {
                output.response = Some(LeasedResponse {
                    response,
                    target,
                    recv_buffer,
                    arrived,
                    reuse_check,
                    lease,
                });
                return Ok(());
            }

            target.count_bytes(&lease);
            match outcome? {
                AttemptOutcome::Retry(Retry::SameTarget) => fresh = true,
                _ => return Ok(()),
            }
        }
    }

    async fn run_attempt(
        &mut self,
        selector: &mut TargetSelector,
        lease: &Lease,
        target: &mut Upstream,
        recv_buffer: &mut Buffer,
        output: &mut FetchOutput,
    ) -> Result<AttemptOutcome, FetchError> {
        // HTTP/2 and HTTP/3 have only lower case, and small servers compare names exactly.
        if self.requester.version() != ClientVersion::Http1 && target.transport.http1().is_some() {
            self.request.outgoing.capitalize_names();
        }

        let hedge_delay = self.hedge_delay(selector, lease);
        let upload = output.upload.insert(self.start_upload(lease, target));
        let response_ctx = self.response_context(lease);
        let begun = self.begin_attempt(target);
        let limit = self.time_left();
        self.stats.enter(if self.request.framing == Framing::None { Target } else { Client });

        let admitted = self.admitted;
        let is_repeatable = self.is_repeatable(lease);
        let is_safe = self.is_safe();
        let fallbacks = self.fallbacks();
        let mut attempt = Attempt::new(
            self.attempt_context(lease),
            target,
            upload,
            recv_buffer,
            WaitClock::new(begun, limit),
        );

        let clock;
        let result = if let Some(delay) = hedge_delay {
            // Boxed: large and rarely needed, so it must not enlarge the state of every request.
            let race =
                race_with_hedge(&mut attempt, selector, admitted, &response_ctx, delay, limit);
            let race = Box::pin(race).await;
            clock = *attempt.clock();
            match self.note_race(lease, race) {
                RaceOutcome::First(result) => result,
                RaceOutcome::Second(second, error) => {
                    hedging::record_lost_race(lease, error, begun);
                    self.accept_hedged(*second, output);
                    return Ok(AttemptOutcome::Hedged);
                }
            }
        } else {
            attempt.reports_silence = true;
            let mut result =
                attempt.receive_response(&response_ctx, byte_counter(admitted, lease)).await;
            if matches!(result, Err(AttemptError::VANISHED)) {
                drop(result);
                let worker = &admitted.worker;
                let options =
                    RetryOptions { is_repeatable, is_safe, other_pools: fallbacks.pools() };
                let rest = continue_attempt(&mut attempt, selector, worker, &response_ctx, options);
                result = Box::pin(rest).await;
            }
            clock = *attempt.clock();
            result
        };

        let (now, waited) = self.end_attempt(begun, &clock);
        let mut response = match result {
            Ok(response) => response,
            Err(error) => {
                target_errors::record_timeout_latency(lease, error, clock.phase_since());
                self.record_attempt_error(lease, target, error, recv_buffer, &response_ctx);
                self.restore_request(output);
                let retry = self.handle_attempt_error(selector, lease, error)?;
                return Ok(AttemptOutcome::Retry(retry));
            }
        };

        if response.unsent == Some(Reason::NoRoute) && self.skip_agent(selector, lease, upload)? {
            self.restore_request(output);
            return Ok(AttemptOutcome::Retry(Retry::OtherTarget));
        }
        self.stats.may_be_read = true;
        self.record_head(lease, &response, upload, &clock, now, waited);
        if !target.reused {
            lease.set_protocol_error(None);
        }
        if self.should_retry_response(selector, lease, &response, upload) {
            self.record_failed_attempt(lease, Reason::TargetFailed);
            self.restore_request(output);
            return Ok(AttemptOutcome::Retry(Retry::OtherTarget));
        }

        self.stats.note_budget(selector);
        let is_at_once = clock.phase_since() == self.started;
        self.stats.first_byte = if is_at_once { waited } else { now - self.started };
        self.report_sent(upload);
        self.add_attempts_header(lease, &mut response);
        Ok(AttemptOutcome::Response(response, now))
    }

    #[inline]
    fn attempt_context<'s>(&'s mut self, lease: &'s Lease) -> AttemptContext<'s> {
        AttemptContext {
            shared: self.shared,
            lease,
            timeouts: self.timeouts,
            drain: self.drain,
            requester: self.requester.reborrow(),
            request: self.request.message(),
            expects_continue: self.request.expects_continue,
        }
    }

    /// Lets the filters transform the request's body, and check its trailers if it may have any.
    fn filter_request_body(&mut self, chain: &FilterChain) {
        let request = &mut *self.request;
        if chain.has(Phase::RequestTrailers)
            && let Some(client) = self.requester.client()
            && client.transport.may_have_trailers(request.framing)
            && let Ok(plan) = request.route_match.plan(self.view)
            && let Some(filters) = &plan.filters
        {
            request.body_filters.push(Box::new(TrailerRules::new(Arc::clone(filters))));
        }

        let mut plan =
            RequestBodyPlan { head: &mut request.outgoing, filters: &mut request.body_filters };
        chain.request_body(&mut plan, &mut request.filter_state);
    }

    /// The request, ready to be sent to this target.
    #[inline]
    fn start_upload(&mut self, lease: &Lease, target: &Upstream) -> Transfer {
        let Some(client) = self.requester.client() else {
            return Transfer::of_whole(self.request.message(), &self.shared.buffers);
        };

        let allowed = self.request.filter_state.max_body_bytes.unwrap_or(u64::MAX);
        let limits = request_limits(&self.view.http.settings);
        let rest = match client.extras.spooled() {
            None => client.transport.decoder(self.request.framing, &limits, false),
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
        // A buffered body has passed the limits on its way in.
        if self.chain.is_some() && !self.request.filter_state.is_body_charged {
            let client = || self.request.client.addr(self.admitted.live.client);
            upload.throttle = throttle(self.chain, Direction::Upload, client);
        }
        upload
    }

    /// Restores the request for a retry after a failed attempt, unless part of its body is lost.
    fn restore_request(&mut self, output: &mut FetchOutput) {
        let buffer = self.requester.source().buffer;
        let filters = output.upload.take().and_then(|upload| upload.rewind(buffer));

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

    /// Tells the filters about the request whose response is final.
    #[inline]
    fn report_sent(&self, sent: &Transfer) {
        let Some(chain) = self.chain else { return };
        let Self { shared, admitted, view, .. } = *self;

        chain.request_sent(&SentRequest {
            shared,
            admitted,
            subrequests: &Subrequests { shared, admitted, view, client: self.request.client },
            method: self.request.method,
            is_upgrade: self.request.upgrade,
            head: &self.request.outgoing,
            copy_body: &|| sent.copy_payload(self.request.message()),
        });
    }

    /// Marks a response whose status we retry on, so that a balancer in front of us does not retry
    /// it again.
    #[inline]
    fn add_attempts_header(&self, lease: &Lease, response: &mut Response) {
        if !response.is_retried && lease.pool().config.retry.on_status.contains(&response.status) {
            response.head.add_number(ATTEMPTS_HEADER, self.stats.attempts.into());
        }
    }
}

/// Waits for the response of `attempt`, and after `delay` also for that of another target. `limit` is
/// what is left of the total timeout.
async fn race_with_hedge(
    attempt: &mut Attempt<'_>,
    selector: &mut TargetSelector,
    admitted: &AdmittedConnection,
    response_ctx: &ResponseContext,
    delay: Duration,
    limit: Option<Duration>,
) -> Race {
    let Attempt { shared, lease, timeouts, drain, request, .. } = *attempt;
    let hedge = Hedge {
        shared,
        admitted,
        first: lease,
        request,
        response_ctx,
        timeouts,
        drain,
        delay,
        limit,
    };

    let first = attempt.receive_response(response_ctx, byte_counter(admitted, lease));
    hedge.race(selector, first).await
}

/// Returns a callback that counts the bytes transferred so far on both sides.
fn byte_counter<'l>(
    admitted: &'l AdmittedConnection,
    lease: &'l Lease,
) -> impl Fn(Option<&Downstream>, &Upstream) + use<'l> {
    move |client, target| {
        if let Some(client) = client {
            admitted.count_bytes(client.transport.received(), client.transport.sent());
        }
        target.count_bytes(lease);
    }
}
