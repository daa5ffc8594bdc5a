//! Subrequests: requests that the proxy sends itself, and whose responses are not streamed to a
//! client.
//!
//! A subrequest is complete, body included, before its first attempt, and has its own pool, leases
//! and timeout. Its outcome therefore counts towards stats, retries and passive health checks like
//! that of any other request.

use std::future::poll_fn;
use std::task::{Poll, ready};
use std::time::Duration;

use evenkeel_http1::{Head, Method, ParseProgress, RequestInfo, Version};
use evenkeel_net::Buffer;
use evenkeel_net::rt::{self, Instant};
use evenkeel_state::{AttemptFailure, Lease, RetryDecision, SendState, TargetSelector, Worker};
use evenkeel_types::{ClientAddr, PoolName, Reason};

use crate::body::endpoints::Message;
use crate::body::transfer::Transfer;
use crate::message::response::{Response, ResponseContext, response_limits};
use crate::upstream::bad_response::record_head_error;
use crate::upstream::connect::{ConnectOptions, Connector};
use crate::upstream::connection::Upstream;
use crate::upstream::idle_pool::ReuseCheck;
use crate::upstream::read_failure::ReadFailure;
use crate::upstream::response_sink::{BufferedBody, DiscardedBody, ResponseSink};
use crate::worker_context::WorkerContext;

/// A request that the proxy sends itself. It must be safe to retry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subrequest<'a> {
    pub(crate) shared: &'a WorkerContext,
    pub(crate) worker: &'a Worker,
    /// The client whose request caused the subrequest.
    pub(crate) client: ClientAddr,
    pub(crate) pool: &'a PoolName,
    pub(crate) method: Method,
    /// Its head must declare the framing of its body.
    pub(crate) message: Message<'a>,
}

/// A complete response.
#[derive(Debug)]
pub(crate) struct SubrequestResponse {
    pub(crate) response: Response,
    pub(crate) body: Vec<u8>,
}

/// A response whose head has arrived. The body is still to be read.
#[derive(Debug)]
pub(crate) struct PendingResponse {
    pub(crate) target: Upstream,
    pub(crate) recv_buffer: Buffer,
    pub(crate) response: Response,
}

/// Such a response, with the lease of its target.
#[derive(Debug)]
pub(crate) struct LeasedResponse {
    pub(crate) lease: Lease,
    pub(crate) pending: PendingResponse,
}

/// Why a target sent no valid response.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SubrequestError {
    pub(crate) reason: Reason,
    failure: AttemptFailure,
}

impl SubrequestError {
    /// Records the error of an attempt that is not retried. A target may close idle connections.
    pub(crate) fn record(self, lease: &Lease) {
        if self.failure != AttemptFailure::Stale {
            lease.failed(self.reason);
        }
    }
}

impl Subrequest<'_> {
    /// Like [`Self::stream`], and returns a body of up to `max_bytes`.
    pub(crate) async fn send(
        &self,
        timeout: Duration,
        max_bytes: usize,
    ) -> Result<SubrequestResponse, Reason> {
        let mut body = BufferedBody { bytes: Vec::new(), max_bytes };
        let response = self.stream(timeout, &mut body).await?;
        Ok(SubrequestResponse { response, body: body.bytes })
    }

    /// Sends the request to one target after another until one responds, and passes the response to
    /// `sink`. `timeout` covers all attempts.
    pub(crate) async fn stream(
        &self,
        timeout: Duration,
        sink: &mut dyn ResponseSink,
    ) -> Result<Response, Reason> {
        let until = Instant::now() + timeout;
        let left = || until.saturating_duration_since(Instant::now());
        let mut search =
            TargetSelector::new(self.worker.pool(self.pool).ok_or(Reason::NoTarget)?, self.client);
        loop {
            let next =
                search.next(self.worker, Instant::now().into_std(), rt::sleep, |_| Poll::Pending);
            let found = rt::timeout(left(), next).await.ok_or(Reason::QueueTimeout)??;
            let lease = found.ok_or(Reason::NoTarget)?;
            let mut fresh = false;
            loop {
                let timeout_error = SubrequestError {
                    reason: Reason::RequestTimeout,
                    failure: AttemptFailure::Timeout,
                };
                let since = Instant::now();
                let result = rt::timeout(left(), self.send_to_target(&lease, fresh, sink)).await;
                // The queue or earlier attempts may have left this target too little time.
                if result.is_none() && since.elapsed() >= timeout / 2 {
                    lease.detached_timed_out(since.into_std(), Instant::now().into_std());
                }
                let SubrequestError { reason, failure } = match result.unwrap_or(Err(timeout_error))
                {
                    Ok(response) => return Ok(response),
                    // Other targets would send the same body, and this is not a target failure.
                    Err(SubrequestError { reason: reason @ Reason::BodyTooLarge, .. }) => {
                        return Err(reason);
                    }
                    Err(error) => error,
                };

                let sent =
                    SendState { is_whole: sink.may_retry(), is_idempotent: true, is_unread: false };
                match search.failed(&lease, sent, failure, reason) {
                    _ if left().is_zero() => return Err(reason),
                    RetryDecision::SameTarget => fresh = true,
                    RetryDecision::OtherTarget => break,
                    RetryDecision::GiveUp | RetryDecision::Pass => return Err(reason),
                }
            }
        }
    }

    /// Sends the request to one target, if one is available immediately, and discards up to `max`
    /// bytes of the response.
    pub(crate) async fn send_and_discard(&self, timeout: Duration, max: usize) {
        let Some(pool) = self.worker.pool(self.pool) else { return };
        let found =
            TargetSelector::new(pool, self.client).try_next(self.worker, Instant::now().into_std());
        let Ok(lease) = found else { return };

        let sink = &mut DiscardedBody { bytes_left: max };
        let since = Instant::now();
        match rt::timeout(timeout, self.send_to_target(&lease, false, sink)).await {
            Some(Ok(_) | Err(SubrequestError { reason: Reason::BodyTooLarge, .. })) => {}
            Some(Err(error)) => error.record(&lease),
            None => lease.detached_timed_out(since.into_std(), Instant::now().into_std()),
        }
    }

    async fn send_to_target(
        &self,
        lease: &Lease,
        fresh: bool,
        sink: &mut dyn ResponseSink,
    ) -> Result<Response, SubrequestError> {
        let response_ctx = ResponseContext {
            request: RequestInfo { method: self.method, upgrade: false },
            limits: response_limits(lease),
            lenient: lease.pool().config.lenient,
            version: Version::Http11,
            keep_alive: true,
            grpc: false,
            websocket_accept: None,
        };
        let pending = self.shared.send_detached(lease, self.message, &response_ctx, fresh).await?;
        let finished = pending.read_body(self.shared, lease, sink).await;
        finished.map_err(|reason| SubrequestError { reason, failure: AttemptFailure::Invalid })
    }
}

impl WorkerContext {
    /// Sends a complete request to a target and waits for the head of the final response. `fresh`
    /// forces a new connection.
    pub(crate) async fn send_detached(
        &self,
        lease: &Lease,
        request: Message<'_>,
        response_ctx: &ResponseContext,
        fresh: bool,
    ) -> Result<PendingResponse, SubrequestError> {
        let unreached = |reason| SubrequestError { reason, failure: AttemptFailure::Dial };
        let target = self.connect_detached(lease, request.head, fresh).await.map_err(unreached)?;
        let begun = Instant::now();
        let received = target.transport.received();
        let mut recv_buffer = self.buffers.buffer();
        let result =
            self.send_on_connection(&target, request, response_ctx, &mut recv_buffer).await;
        target.count_bytes(lease);
        match result {
            Ok(response) => {
                lease.record_response(response.status, begun.elapsed().as_micros() as u64);
                if !target.reused {
                    lease.set_protocol_error(None);
                }
                Ok(PendingResponse { target, recv_buffer, response })
            }
            Err(reason) => {
                record_head_error(lease, &target, reason, recv_buffer.filled(), response_ctx);
                let is_stale = target.reused
                    && target.transport.received() == received
                    && AttemptFailure::from(reason) != AttemptFailure::Invalid;
                let failure =
                    if is_stale { AttemptFailure::Stale } else { AttemptFailure::from(reason) };
                Err(SubrequestError { reason, failure })
            }
        }
    }

    async fn send_on_connection(
        &self,
        target: &Upstream,
        request: Message<'_>,
        response_ctx: &ResponseContext,
        recv_buffer: &mut Buffer,
    ) -> Result<Response, Reason> {
        let mut upload = Transfer::of_whole(request, &self.buffers);
        let mut progress = ParseProgress::new();
        poll_fn(|cx| {
            // A target that stops reading the request may still have responded.
            if !upload.has_ended() {
                let _ = upload.poll_send(cx, request, target.transport.sink());
            }
            loop {
                let head = target.poll_head(cx, recv_buffer, &mut progress, response_ctx, self);
                let mut response = ready!(head).map_err(ReadFailure::reason)?;
                // Skip interim responses: no client is waiting for them here.
                if response.status >= 200 {
                    response.target_keep_alive &= upload.is_done();
                    return Poll::Ready(Ok(response));
                }
            }
        })
        .await
    }

    /// Gets a connection for a request that is not tied to a client connection.
    async fn connect_detached(
        &self,
        lease: &Lease,
        head: &Head,
        fresh: bool,
    ) -> Result<Upstream, Reason> {
        self.server_names.assign(lease, head);

        let options = ConnectOptions {
            fresh,
            reuse_check: ReuseCheck::Kernel,
            has_body: true,
            ..ConnectOptions::default()
        };
        let connector =
            Connector { shared: self, lease, head, cgi_params: None, client: None, options };
        match connector.try_get() {
            Some(upstream) => Ok(upstream),
            None => connector.open(lease.destination()).await,
        }
    }
}

impl PendingResponse {
    /// Passes the response to `sink`. After a complete body, returns the connection to the idle
    /// pool if it is reusable.
    async fn read_body(
        mut self,
        shared: &WorkerContext,
        lease: &Lease,
        sink: &mut dyn ResponseSink,
    ) -> Result<Response, Reason> {
        sink.handle_head(&self.response.head);
        self.target.read_body(lease, &self.response, &mut self.recv_buffer, sink).await?;

        let now = Instant::now();
        lease.finished();
        lease.record_served(now.into_std());
        self.target.mark_response_complete();
        self.target.count_bytes(lease);
        let Self { target, recv_buffer, response } = self;
        if target.can_reuse_after(&response, &recv_buffer) {
            shared.release_upstream(lease, target, None, ReuseCheck::Kernel, now);
        }
        Ok(response)
    }
}
