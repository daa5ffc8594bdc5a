//! A response from a target of a pool, and what its delivery says about that target.

use std::io;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use evenkeel_http1::{Framing, Head};
use evenkeel_net::Buffer;
use evenkeel_net::rt::{self, Instant};
use evenkeel_state::{AttemptClient, AttemptResult, ConnectionState, Lease};
use evenkeel_types::Reason;

use crate::body::endpoints::Message;
use crate::body::framing::BodyDecoder;
use crate::body::reader::TransferError;
use crate::body::transfer::Transfer;
use crate::downstream::client::Downstream;
use crate::message::grpc::status_from_trailers;
use crate::message::response::{Response, response_limits};
use crate::upstream::connection::Upstream;
use crate::upstream::response_sink::{DiscardedBody, ResponseSink};
use crate::upstream::wait_clock::WaitClock;

/// How much of a replaced body is read so that its connection can be reused, and for how long. The
/// next request of an HTTP/1 client waits meanwhile.
const MAX_DISCARDED_BYTES: usize = 1 << 20;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// A target whose response head has arrived.
#[derive(Debug)]
pub(crate) struct PoolSource<'s> {
    pub(crate) lease: &'s Lease,
    pub(crate) target: &'s mut Upstream,
    /// Received from the target, but not yet consumed.
    pub(crate) recv_buffer: &'s mut Buffer,
    /// The request, whose rest may still go to the target; `None` for a hedged one.
    pub(super) upload: Option<&'s mut Transfer>,
    /// Reading the request body has failed while the response was being sent.
    upload_failed: bool,
}

impl<'s> PoolSource<'s> {
    #[inline]
    pub(crate) fn new(
        lease: &'s Lease,
        target: &'s mut Upstream,
        recv_buffer: &'s mut Buffer,
        upload: Option<&'s mut Transfer>,
    ) -> Self {
        Self { lease, target, recv_buffer, upload, upload_failed: false }
    }

    #[inline]
    pub(crate) fn decoder(&self, framing: Framing) -> BodyDecoder {
        let lenient = self.lease.pool().config.lenient;
        self.target.transport.decoder(framing, &response_limits(self.lease), lenient)
    }

    /// Sends more of the request. A failure does not affect the response unless the client is gone;
    /// it only means that both connections close afterwards.
    #[inline]
    pub(super) fn poll_upload(
        &mut self,
        cx: &mut Context<'_>,
        request: Message<'_>,
        client: &mut Downstream,
        download: Option<&mut Transfer>,
    ) -> Result<(), Reason> {
        let Some(upload) = self.upload.as_mut().filter(|upload| !upload.is_done()) else {
            return Ok(());
        };
        if !upload.has_ended() && !self.upload_failed {
            match upload.poll(cx, request, &mut client.source(), self.target.transport.sink()) {
                Poll::Pending | Poll::Ready(Ok(()) | Err(TransferError::Write)) => {}
                Poll::Ready(Err(TransferError::Read(_) | TransferError::Aborted(_))) => {
                    return Err(Reason::ClientReset);
                }
                Poll::Ready(Err(_)) => self.upload_failed = true,
            }
        }
        if upload.write_error() == Some(io::ErrorKind::ConnectionReset)
            && let Some(download) = download
        {
            download.mark_sender_reset();
        }
        Ok(())
    }

    /// Whether all of the request has been sent.
    #[inline]
    pub(crate) fn is_request_sent(&self) -> bool {
        self.upload.as_ref().is_none_or(|upload| upload.is_done())
    }

    /// Records that the response was complete at `now`, and decides whether the connection can be
    /// reused. `grpc_trailers`: its trailers, if the request is a gRPC call.
    #[inline]
    pub(crate) fn finish(
        &mut self,
        request: &Head,
        response: &Response,
        grpc_trailers: Option<&Head>,
        now: Instant,
    ) {
        self.finish_for(AttemptClient::default, request, response, grpc_trailers, now);
    }

    /// The same for a known client, which may be the cause of a failure in the trailers.
    #[inline]
    pub(crate) fn finish_for<'c>(
        &mut self,
        client: impl Fn() -> AttemptClient<'c>,
        request: &Head,
        response: &Response,
        grpc_trailers: Option<&Head>,
        now: Instant,
    ) {
        self.lease.record_served(now.into_std());
        self.target.mark_response_complete();

        let result = AttemptResult::Complete {
            is_success: response.status < 400 && response.grpc_status.is_none(),
            grpc_status: grpc_trailers.and_then(status_from_trailers),
        };
        self.lease.report(result, request, client);
        // After the gRPC status, which decides whether it was a success.
        self.lease.finished();
        self.target.reusable =
            self.is_request_sent() && self.target.can_reuse_after(response, self.recv_buffer);
    }

    /// Frees the target for other requests while the client still gets its response.
    pub(crate) fn release(&self, client: &ConnectionState) {
        self.lease.end();
        client.release_target();

        // A worker of php-fpm waits for our close. If that cannot be sent at once, the drop sends it.
        let transport = &self.target.transport;
        let is_own = transport.http1().is_some() || self.lease.pool().config.protocol.is_cgi();
        if is_own && !self.target.reusable {
            let _ = transport.connection().poll_finish(&mut Context::from_waker(Waker::noop()));
        }
    }

    /// Reads a body that the client does not get.
    pub(crate) async fn discard(&mut self, request: &Head, response: &Response) {
        let sink = &mut DiscardedBody { bytes_left: MAX_DISCARDED_BYTES };
        // The client has its response, and the target's counters have any failure.
        let _ = self.read_whole(request, response, DISCARD_TIMEOUT, sink).await;
    }

    /// Passes the body to `sink`, and records the outcome.
    ///
    /// # Errors
    /// The body has failed, is too large for the sink, or has not ended in time.
    pub(crate) async fn read_whole(
        &mut self,
        request: &Head,
        response: &Response,
        timeout: Duration,
        sink: &mut dyn ResponseSink,
    ) -> Result<(), Reason> {
        let reading = self.target.read_body(self.lease, response, self.recv_buffer, sink);
        let result = rt::timeout(timeout, reading).await.ok_or(Reason::RequestTimeout)?;

        match result {
            Ok(()) => self.finish(request, response, None, Instant::now()),
            Err(Reason::BodyTooLarge) => {}
            Err(reason) => {
                self.lease.report_broken_body(request, reason);
            }
        }
        result
    }

    /// Records a failed delivery if it is due to the target. `has_length`: the head has declared
    /// the length of the body.
    #[cold]
    pub(super) fn record_failure(
        &self,
        request: &Head,
        reason: Reason,
        has_length: bool,
        clock: &WaitClock,
    ) {
        let now = Instant::now();
        match reason {
            // The target may be waiting for the rest of the request.
            _ if self.upload_failed => {}
            Reason::BodyTimeout => {}
            // A stream may be quiet for any time, but a body of known length is owed.
            Reason::RequestTimeout | Reason::IdleTimeout => {
                if has_length {
                    self.lease.body_timed_out(clock.phase_since().into_std(), now.into_std());
                }
            }
            // A server gives up on a client that sends or reads too slowly.
            Reason::TargetClosedEarly | Reason::TargetReset if clock.is_client_slow(now) => {}
            _ => {
                self.lease.report_broken_body(request, reason);
            }
        }
    }
}
