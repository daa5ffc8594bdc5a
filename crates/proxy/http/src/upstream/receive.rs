//! Receives and validates a response from a target of any HTTP version.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use evenkeel_http1::{ParseProgress, ResponseDefect, response_error_reason};
use evenkeel_net::Buffer;
use evenkeel_state::Lease;
use evenkeel_types::Reason;

use crate::body::reader::{BodyReader, ReadOptions, TransferError};
use crate::message::response::{Response, ResponseContext, response_limits};
use crate::transport::Transport;
use crate::upstream::connection::Upstream;
use crate::upstream::read_failure::ReadFailure;
use crate::upstream::response_sink::ResponseSink;
use crate::worker_context::WorkerContext;

impl Upstream {
    /// Receives the next head, interim or final. `buffer` holds what has been received and not
    /// consumed; after an error, that is the malformed head.
    #[inline]
    pub(crate) fn poll_head(
        &self,
        cx: &mut Context<'_>,
        buffer: &mut Buffer,
        progress: &mut ParseProgress,
        context: &ResponseContext,
        shared: &WorkerContext,
    ) -> Poll<Result<Response, ReadFailure>> {
        loop {
            if !buffer.is_empty() {
                match context.read(buffer, progress, shared) {
                    Ok(Some(response)) => return Poll::Ready(Ok(response)),
                    Ok(None) => grow(buffer, context),
                    Err(reason) => return Poll::Ready(Err(ReadFailure::Aborted(reason))),
                }
            }
            match &self.transport {
                Transport::Frames(stream) => ready!(stream.poll_heads(cx, buffer))?,
                Transport::Http1(stream) => {
                    let read = stream.poll_read(cx, buffer);
                    if read.is_pending() && !buffer.is_empty() {
                        stream.quick_ack();
                    }
                    if ready!(read).map_err(|error| ReadFailure::of(&error))? == 0 {
                        return Poll::Ready(Err(ReadFailure::Closed));
                    }
                }
            }
        }
    }

    /// Passes the body of `response` to `sink` as it arrives.
    pub(crate) async fn read_body(
        &mut self,
        lease: &Lease,
        response: &Response,
        buffer: &mut Buffer,
        sink: &mut dyn ResponseSink,
    ) -> Result<(), Reason> {
        let lenient = lease.pool().config.lenient;
        let decoder = self.transport.decoder(response.framing, &response_limits(lease), lenient);
        let mut reader = BodyReader::new(decoder, 0);
        let from = &mut self.transport.source(buffer);

        let read = poll_fn(|cx| {
            loop {
                reader.decode(from.buffer, ReadOptions::default())?;
                sink.handle_data(reader.data(&[], from.buffer)).map_err(TransferError::Filter)?;
                reader.consume(from.buffer, reader.ready());

                if reader.is_done() {
                    return Poll::Ready(Ok(()));
                }
                if from.buffer.is_empty() {
                    ready!(reader.poll_fill(cx, from))?;
                }
            }
        });
        let result = read.await;
        self.is_repaired = reader.is_repaired();
        result.map_err(|error| self.body_error_reason(error))
    }

    /// Whether the connection can serve another request after this complete response. `buffer`
    /// holds what has arrived behind it.
    #[inline]
    pub(crate) fn can_reuse_after(&self, response: &Response, buffer: &Buffer) -> bool {
        self.transport.http1().is_some()
            && response.target_keep_alive
            && !self.is_repaired
            && buffer.is_empty()
    }

    /// The reason to report for a response body that has failed.
    #[cold]
    pub(crate) fn body_error_reason(&mut self, error: TransferError) -> Reason {
        match error {
            TransferError::Truncated => Reason::TargetClosedEarly,
            TransferError::Read(error) => ReadFailure::of(&error).reason(),
            TransferError::Aborted(reason) | TransferError::Filter(reason) => reason,
            TransferError::Rejected(reason) => {
                self.defect = Some(ResponseDefect::Syntax(reason));
                response_error_reason(reason)
            }
            TransferError::Write => Reason::ClientReset,
        }
    }
}

/// A head may be larger than a pooled buffer; the parser rejects it at the configured limit.
fn grow(buffer: &mut Buffer, context: &ResponseContext) {
    if buffer.is_full() {
        let doubled = buffer.capacity() * 2;
        buffer.grow(doubled.min(context.limits.head_bytes + 4096).max(buffer.capacity() + 1));
    }
}
