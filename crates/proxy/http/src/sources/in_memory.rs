//! Reads the whole body of a response from any source into memory, and sends it from there.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use evenkeel_http1::Head;
use evenkeel_net::budget;
use evenkeel_net::rt::Instant;
use evenkeel_types::Reason;

use super::delivery::{DeliveryError, ResponseBody};
use crate::body::endpoints::{FrameSource, Message};
use crate::body::filter::Frame;
use crate::body::reader::{BodyReader, ReadOptions, TransferError};
use crate::downstream::client::Downstream;
use crate::message::response::Response;

/// A body in memory, with its trailers.
#[derive(Debug, Default)]
pub(crate) struct MemoryBody {
    pub(crate) bytes: Vec<u8>,
    pub(crate) trailers: Option<Head>,
    sent: Cell<usize>,
}

/// A response whose body is to be read, and its exchange.
#[derive(Debug)]
pub(crate) struct BodyDownload<'d, 's> {
    pub(crate) client: &'d mut Downstream,
    pub(crate) source: &'d mut ResponseBody<'s>,
    pub(crate) request: Message<'d>,
    pub(crate) response: &'d Response,
    /// The longest pause of the source.
    pub(crate) timeout: Duration,
}

impl BodyDownload<'_, '_> {
    /// Returns `None` if the body has more than `max_bytes`. Records the outcome for a target.
    pub(crate) async fn read(
        &mut self,
        max_bytes: usize,
    ) -> Result<Option<MemoryBody>, DeliveryError> {
        if let ResponseBody::Whole(bytes, _) = self.source {
            return Ok(Some(MemoryBody::new(bytes.to_vec(), None)));
        }
        if let ResponseBody::Pool(pool) = self.source {
            pool.lease.set_awaits_head(false);
        }

        let mut reader = BodyReader::new(self.source.decoder(self.response.framing), 0);
        let mut bytes = Vec::new();
        while !reader.is_done() {
            self.client.set_deadline(Instant::now(), self.timeout);
            let step = poll_fn(|cx| self.poll_part(cx, &mut reader, &mut bytes)).await;
            step.inspect_err(|error| self.record_failure(*error))?;

            if bytes.len() > max_bytes {
                return Ok(None);
            }
            budget::proceed().await;
        }

        let trailers = reader.take_trailers();
        if let ResponseBody::Pool(pool) = self.source {
            pool.target.is_repaired = reader.is_repaired();
            pool.finish(self.request.head, self.response, trailers.as_ref(), Instant::now());
        }
        Ok(Some(MemoryBody::new(bytes, trailers)))
    }

    /// Ready once there are more bytes, or the body has ended.
    fn poll_part(
        &mut self,
        cx: &mut Context<'_>,
        reader: &mut BodyReader,
        bytes: &mut Vec<u8>,
    ) -> Poll<Result<(), DeliveryError>> {
        // The target may send the end of its response only after the end of the request.
        let mut is_uploading = false;
        if let ResponseBody::Pool(pool) = self.source {
            pool.poll_upload(cx, self.request, self.client, None).map_err(DeliveryError::Client)?;
            is_uploading = !pool.is_request_sent();
        }

        if let Poll::Ready(result) = self.poll_source(cx, reader, bytes) {
            return Poll::Ready(result.map_err(|error| self.classify(error)));
        }
        if self.client.is_gone(cx, is_uploading) {
            return Poll::Ready(Err(DeliveryError::Client(Reason::ClientReset)));
        }

        ready!(self.client.deadline.poll_expired(cx));
        let is_late = self.client.is_past_deadline();
        let reason = if is_late { Reason::DeadlineExceeded } else { Reason::RequestTimeout };
        Poll::Ready(Err(DeliveryError::Source(reason)))
    }

    fn poll_source(
        &mut self,
        cx: &mut Context<'_>,
        reader: &mut BodyReader,
        bytes: &mut Vec<u8>,
    ) -> Poll<Result<(), TransferError>> {
        let from = &mut self.source.body();
        loop {
            reader.decode(from.buffer, ReadOptions { keeps_chunks: false, awaits_end: true })?;
            let length = reader.ready();
            bytes.extend_from_slice(reader.data(&[], from.buffer));
            reader.consume(from.buffer, length);

            if length > 0 || reader.is_done() {
                return Poll::Ready(Ok(()));
            }
            if from.buffer.is_empty() {
                ready!(reader.poll_fill(cx, from))?;
            }
        }
    }

    fn classify(&mut self, error: TransferError) -> DeliveryError {
        DeliveryError::Source(match (error, &mut *self.source) {
            (error, ResponseBody::Pool(pool)) => pool.target.body_error_reason(error),
            (TransferError::Aborted(reason), _) => reason,
            _ => Reason::Internal,
        })
    }

    /// A stream may be quiet for any time, so a timeout does not count against the target.
    fn record_failure(&self, error: DeliveryError) {
        if let (DeliveryError::Source(reason), ResponseBody::Pool(pool)) = (error, &*self.source)
            && !matches!(reason, Reason::RequestTimeout | Reason::DeadlineExceeded)
        {
            pool.lease.report_broken_body(self.request.head, reason);
        }
    }
}

impl MemoryBody {
    pub(crate) fn new(bytes: Vec<u8>, trailers: Option<Head>) -> Self {
        Self { bytes, trailers, sent: Cell::new(0) }
    }
}

impl FrameSource for MemoryBody {
    fn poll_frame<'f>(
        &self,
        _: &mut Context<'_>,
        space: &'f mut [u8],
        trailers: &'f mut Head,
    ) -> Poll<Result<Frame<'f>, Reason>> {
        let rest = &self.bytes[self.sent.get()..];
        let length = rest.len().min(space.len());
        space[..length].copy_from_slice(&rest[..length]);
        self.sent.update(|sent| sent + length);

        Poll::Ready(Ok(match &self.trailers {
            _ if length > 0 => Frame::Data(&space[..length]),
            Some(own) => {
                trailers.append(own);
                Frame::Trailers(trailers)
            }
            None => Frame::End,
        }))
    }
}
