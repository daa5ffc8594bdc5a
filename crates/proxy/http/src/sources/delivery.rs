//! Sends a response from any source to the client, with back-pressure and a deadline for each wait.

use std::task::{Context, Poll, ready};

use evenkeel_config::RequestTimeouts;
use evenkeel_http1::{Framing, HeadLimits, MAX_HEADERS};
use evenkeel_net::rt::Instant;
use evenkeel_net::{Buffer, Probing};
use evenkeel_types::Reason;

use crate::body::endpoints::{BodyInput, BodySource, FrameSource, Message};
use crate::body::framing::BodyDecoder;
use crate::body::reader::TransferError;
use crate::body::transfer::{BlockedOn, Transfer};
use crate::downstream::client::Downstream;
use crate::message::event_stream::is_stream_type;
use crate::sources::pool::PoolSource;
use crate::upstream::peer_checks::{CHECK_INTERVAL, PeerChecks, check_client};
use crate::upstream::wait_clock::{WaitClock, WaitPhase};

/// The limits on the trailers of a local source.
const LOCAL_LIMITS: HeadLimits =
    HeadLimits { head_bytes: 64 * 1024, headers: MAX_HEADERS, target_bytes: 0 };

/// Where the body of a response comes from.
#[derive(Debug)]
pub(crate) enum ResponseBody<'s> {
    /// A target, for which the request holds a lease.
    Pool(PoolSource<'s>),
    /// The proxy, which has all of it in memory. The buffer stays empty.
    Whole(&'s [u8], Buffer),
    /// The proxy, which produces it piece by piece into the buffer.
    Stream(&'s dyn FrameSource, Buffer),
}

impl<'s> ResponseBody<'s> {
    /// The body if it is in memory; otherwise nothing.
    #[inline]
    pub(crate) fn whole_body(&self) -> &'s [u8] {
        if let Self::Whole(body, _) = self { body } else { &[] }
    }

    /// The decoder for the rest of a body with this framing.
    #[inline]
    pub(crate) fn decoder(&self, framing: Framing) -> BodyDecoder {
        match self {
            Self::Pool(pool) => pool.decoder(framing),
            Self::Stream(..) if framing != Framing::None => {
                BodyDecoder::of_frames(framing, LOCAL_LIMITS)
            }
            _ => BodyDecoder::Done,
        }
    }

    #[inline]
    pub(crate) fn body(&mut self) -> BodySource<'_> {
        match self {
            Self::Pool(pool) => pool.target.transport.source(pool.recv_buffer),
            Self::Whole(_, buffer) => BodySource { input: BodyInput::None, buffer },
            Self::Stream(source, buffer) => {
                BodySource { input: BodyInput::Frames(*source), buffer }
            }
        }
    }

    /// The request, if it is being sent to the source.
    pub(crate) fn upload(&self) -> Option<&Transfer> {
        if let Self::Pool(pool) = self { pool.upload.as_deref() } else { None }
    }
}

/// Why a response was not delivered completely, by whose fault it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeliveryError {
    /// The client is gone or too slow, has lost access, or its deadline has passed.
    Client(Reason),
    Filter(Reason),
    Source(Reason),
}

/// A response on its way to the client. It borrows its state, so that nothing large is moved.
#[derive(Debug)]
pub(crate) struct Delivery<'d, 's> {
    pub(crate) client: &'d mut Downstream,
    pub(crate) source: &'d mut ResponseBody<'s>,
    pub(crate) request: Message<'d>,
    pub(crate) response: Message<'d>,
    pub(crate) download: &'d mut Transfer,
    pub(crate) timeouts: RequestTimeouts<'d>,
    pub(crate) clock: WaitClock,
    pub(crate) checks: PeerChecks,
    /// The head has declared the length of the body.
    pub(crate) has_length: bool,
    pub(crate) is_grpc: bool,
}

impl Delivery<'_, '_> {
    /// Sends more of the response, and of the request if that still goes to a target. Records a
    /// failure that is due to a target.
    #[inline]
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), DeliveryError>> {
        let polled = self.poll_bodies(cx);
        if let ResponseBody::Pool(pool) = self.source {
            match polled {
                Poll::Pending => pool.target.count_bytes(pool.lease),
                Poll::Ready(Err(DeliveryError::Source(reason))) => {
                    pool.record_failure(self.request.head, reason, self.has_length, &self.clock);
                }
                Poll::Ready(_) => {}
            }
        }
        polled
    }

    fn poll_bodies(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), DeliveryError>> {
        if let ResponseBody::Pool(pool) = self.source {
            pool.poll_upload(cx, self.request, self.client, Some(self.download))
                .map_err(DeliveryError::Client)?;
        }
        let to = self.client.transport.sink();
        let polled = self.download.poll(cx, self.response, &mut self.source.body(), to);
        if let Poll::Ready(result) = polled {
            return Poll::Ready(result.map_err(|error| self.classify(error)));
        }
        let blocked = self.download.blocked();
        let upload = self.source.upload();
        let moved = self.download.moved() + upload.map_or(0, Transfer::moved);
        let upload = upload.filter(|upload| !upload.has_ended());
        // While the source is silent, we write nothing, so no write would reveal that the client
        // has gone. A close looks like a half-close, but an event stream has no end to wait for.
        if blocked != BlockedOn::Write
            && (self.client.is_gone(cx, upload.is_some())
                || (self.client.half_closed && self.is_event_stream()))
        {
            return Poll::Ready(Err(DeliveryError::Client(Reason::ClientReset)));
        }
        // A gRPC client keeps its side of a stream open without owing a message.
        let awaits_upload =
            !self.is_grpc && upload.is_some_and(|upload| upload.blocked() != BlockedOn::Write);
        let waiting = match blocked {
            BlockedOn::Write => WaitPhase::ClientWrite(self.download.moved()),
            BlockedOn::Bandwidth => WaitPhase::Bandwidth,
            _ if upload.is_some_and(|upload| upload.blocked() == BlockedOn::Bandwidth) => {
                WaitPhase::Bandwidth
            }
            BlockedOn::Read if awaits_upload => WaitPhase::BothBodies(moved),
            BlockedOn::Read | BlockedOn::Filter => WaitPhase::ResponseBody(moved),
        };
        if let Some(now) = self.clock.enter(waiting) {
            let awaits_event =
                blocked == BlockedOn::Read && !awaits_upload && self.is_event_stream();
            let of_stream = if awaits_event { self.timeouts.event_idle() } else { None };
            let timeout =
                of_stream.unwrap_or_else(|| self.clock.timeout(waiting, &self.timeouts, now));
            self.client.set_deadline(now, timeout);
            if blocked == BlockedOn::Write {
                self.checks.check_soon(now);
            }
            self.checks.enter_phase(&mut self.client.deadline);
            if let ResponseBody::Pool(pool) = self.source {
                pool.lease.set_awaits_head(false);
                pool.lease.record_partial_response();
                if awaits_event {
                    pool.lease.set_finite(false);
                }
            }
            self.charge_running();
        }

        loop {
            ready!(self.client.deadline.poll_expired(cx));
            if !self.checks.take_due(&mut self.client.deadline) {
                return Poll::Ready(Err(self.timed_out(waiting)));
            }
            self.check_peers()?;
        }
    }

    #[cold]
    fn check_peers(&mut self) -> Result<(), DeliveryError> {
        if let ResponseBody::Pool(pool) = self.source {
            pool.target.probe(pool.lease, Probing::Regular);
        }

        self.charge_running();

        let now = Instant::now();
        let mut delay =
            check_client(self.client.socket(), self.timeouts.listener.client_ack_timeout)
                .ok_or(DeliveryError::Client(Reason::ClientVanished))?;

        if self.download.blocked() == BlockedOn::Write && self.timeouts.is_download_default() {
            delay = delay.min(CHECK_INTERVAL);
            if self.checks.is_download_delayed(self.client) {
                self.client.set_deadline(now, self.timeouts.download());
            }
        }

        self.checks.schedule(now + delay, &mut self.client.deadline);
        Ok(())
    }

    /// A download that a fair queue charged only at its end would be free while it occupies a target.
    #[inline]
    fn charge_running(&self) {
        if let ResponseBody::Pool(pool) = &*self.source {
            let is_idle = || self.download.blocked() == BlockedOn::Read && self.is_event_stream();
            pool.lease.charge_running(|| !is_idle());
        }
    }

    fn is_event_stream(&self) -> bool {
        !self.has_length
            && (self.is_grpc || self.response.head.get("content-type").is_some_and(is_stream_type))
    }

    #[cold]
    fn timed_out(&self, waiting: WaitPhase) -> DeliveryError {
        match waiting {
            _ if self.client.is_past_deadline() => DeliveryError::Client(Reason::DeadlineExceeded),
            WaitPhase::ClientWrite(_) => DeliveryError::Client(Reason::WriteTimeout),
            WaitPhase::BothBodies(_) => DeliveryError::Source(Reason::BodyTimeout),
            _ if self.download.blocked() == BlockedOn::Filter => {
                DeliveryError::Filter(Reason::FilterFailed)
            }
            // The client has most likely left, so the pause does not count against the target.
            _ if self.client.half_closed => DeliveryError::Client(Reason::RequestTimeout),
            _ if self.timeouts.stream_idle().is_some() => {
                DeliveryError::Source(Reason::IdleTimeout)
            }
            _ => DeliveryError::Source(Reason::RequestTimeout),
        }
    }

    #[cold]
    fn classify(&mut self, error: TransferError) -> DeliveryError {
        match (error, &mut *self.source) {
            (TransferError::Write, _) => DeliveryError::Client(Reason::ClientReset),
            (TransferError::Filter(reason), _) => DeliveryError::Filter(reason),
            // A target knows the client's deadline, and may give up before our timer fires.
            (TransferError::Truncated | TransferError::Read(_) | TransferError::Aborted(_), _)
                if self.client.is_past_deadline() =>
            {
                DeliveryError::Client(Reason::DeadlineExceeded)
            }
            (error, ResponseBody::Pool(pool)) => {
                DeliveryError::Source(pool.target.body_error_reason(error))
            }
            (TransferError::Aborted(reason), _) => DeliveryError::Source(reason),
            _ => DeliveryError::Source(Reason::Internal),
        }
    }
}
