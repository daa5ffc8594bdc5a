//! Receives a FastCGI response, and logs the script's error output.

use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use evenkeel_fastcgi::{
    DecodeError, Event, ResponseDecoder, describe_error, head_length, write_http_head,
};
use evenkeel_net::{Buffer, BufferPool, Pooled, Stream};
use evenkeel_state::{Lease, Target};
use evenkeel_types::Reason;
use tracing::warn;

use crate::log_budget::LogBudget;
use crate::upstream::read_failure::ReadFailure;
use crate::worker_context::WorkerContext;

/// Output is taken in such steps until the head is complete, so little of the body is copied with it.
const HEAD_STEP_BYTES: usize = 512;

#[derive(Debug)]
pub(super) struct Receiver {
    records: Records,
    /// The head so far, and afterwards the part of the body that came with it.
    early_output: Pooled<Vec<u8>>,
    buffers: BufferPool,
    pub(super) is_head_request: bool,
    /// The client waits for `100 (Continue)`, which CGI does not have.
    pub(super) owes_continue: bool,
    /// What is left of a declared length. A script's further output is dropped, as nginx does.
    pub(super) body_left: Option<u64>,
    /// The target has said that it did not run the request.
    pub(super) is_rejected: bool,
}

impl Receiver {
    pub(super) fn new(lease: &Lease, shared: &WorkerContext) -> Self {
        let records = Records {
            decoder: ResponseDecoder::default(),
            input: shared.buffers.buffer(),
            pool: Arc::clone(&lease.pool().config),
            target: Arc::clone(lease.target()),
            budget: shared.state.get(),
        };
        Self {
            records,
            early_output: shared.buffers.byte_vec(),
            buffers: shared.buffers.clone(),
            is_head_request: false,
            owes_continue: false,
            body_left: None,
            is_rejected: false,
        }
    }

    /// Appends the next head to `buffer` as HTTP/1 text, and returns its length as it was received.
    pub(super) fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        stream: &Stream,
        buffer: &mut Buffer,
    ) -> Poll<Result<usize, ReadFailure>> {
        if std::mem::take(&mut self.owes_continue) {
            buffer.append(b"HTTP/1.1 100 Continue\r\n\r\n");
            return Poll::Ready(Ok(0));
        }

        let length = ready!(self.poll_cgi_head(cx, stream))?;
        let mut text = self.buffers.byte_vec();
        let head = write_http_head(&self.early_output[..length], &mut text);
        let head = head.map_err(|_| ReadFailure::Aborted(Reason::BadResponse))?;
        self.early_output.drain(..length);

        let has_body = !self.is_head_request && !matches!(head.status, 204 | 304);
        self.body_left = if has_body { head.content_length } else { Some(0) };
        if self.body_left.is_none() {
            text.extend_from_slice(b"transfer-encoding: chunked\r\n");
        }
        text.extend_from_slice(b"\r\n");
        buffer.append(&text);
        Poll::Ready(Ok(length))
    }

    /// Reads the body into `space`; 0 at its end.
    pub(super) fn poll_body(
        &mut self,
        cx: &mut Context<'_>,
        stream: &Stream,
        space: &mut [u8],
    ) -> Poll<Result<usize, ReadFailure>> {
        let wanted = self.body_left.unwrap_or(u64::MAX).min(space.len() as u64) as usize;
        if wanted == 0 {
            return Poll::Ready(Ok(0));
        }

        let mut length = self.early_output.len().min(wanted);
        if length > 0 {
            space[..length].copy_from_slice(self.early_output.drain(..length).as_slice());
        } else {
            length = ready!(self.records.poll_stdout(cx, stream, &mut space[..wanted]))?;
        }

        self.body_left = self.body_left.map(|left| left - length as u64);
        Poll::Ready(Ok(length))
    }

    /// The length of the head in `early_output`, once it is complete.
    fn poll_cgi_head(
        &mut self,
        cx: &mut Context<'_>,
        stream: &Stream,
    ) -> Poll<Result<usize, ReadFailure>> {
        let mut step = [0; HEAD_STEP_BYTES];
        while self.early_output.len() < self.records.pool.max_head_bytes as usize {
            let searched = self.early_output.len();
            match ready!(self.records.poll_stdout(cx, stream, &mut step)) {
                Ok(0) => return Poll::Ready(Err(ReadFailure::Aborted(Reason::BadResponse))),
                Ok(length) => self.early_output.extend_from_slice(&step[..length]),
                Err(failure) => {
                    self.is_rejected = failure.reason() == Reason::TargetBusy && searched == 0;
                    return Poll::Ready(Err(failure));
                }
            }

            if let Some(length) = head_length(&self.early_output, searched) {
                return Poll::Ready(Ok(length));
            }
        }
        Poll::Ready(Err(ReadFailure::Aborted(Reason::AnswerHeadTooLarge)))
    }
}

/// The records from one target.
#[derive(Debug)]
struct Records {
    decoder: ResponseDecoder,
    input: Buffer,
    pool: Arc<evenkeel_config::Pool>,
    target: Arc<Target>,
    budget: Rc<LogBudget>,
}

impl Records {
    /// Reads the script's output into `space`, which is not empty; 0 at its end. A close is never the
    /// end, since that is how a killed script looks.
    fn poll_stdout(
        &mut self,
        cx: &mut Context<'_>,
        stream: &Stream,
        space: &mut [u8],
    ) -> Poll<Result<usize, ReadFailure>> {
        loop {
            let decoded = self.decoder.decode(self.input.filled(), space.len());
            let (consumed, event) = decoded.map_err(|error| match error {
                DecodeError::Malformed => ReadFailure::Aborted(Reason::BadResponse),
                DecodeError::Overloaded => ReadFailure::Aborted(Reason::TargetBusy),
            })?;

            match event {
                Some(Event::Stdout(output)) => {
                    let length = output.len();
                    space[..length].copy_from_slice(output);
                    self.input.consume(consumed);
                    return Poll::Ready(Ok(length));
                }
                Some(Event::End) => return Poll::Ready(Ok(0)),
                Some(Event::Stderr(text)) => {
                    self.log(text);
                    self.input.consume(consumed);
                }
                None => {
                    self.input.consume(consumed);
                    let read = ready!(stream.poll_read(cx, &mut self.input));
                    if read.map_err(|error| ReadFailure::of(&error))? == 0 {
                        return Poll::Ready(Err(ReadFailure::Closed));
                    }
                }
            }
        }
    }

    #[cold]
    fn log(&self, text: &[u8]) {
        let pool = &self.pool.name;
        let target = &self.target.address;

        for line in String::from_utf8_lossy(text).lines() {
            if !line.trim().is_empty() && self.budget.take() {
                let line = describe_error(line);
                warn!(%pool, %target, "pool {pool}: {target} reports: {line}");
            }
        }
    }
}

/// A response with a declared length, or without a body, is complete before its last records are decoded.
impl Drop for Records {
    fn drop(&mut self) {
        let mut unread = self.input.filled();
        while let Ok((consumed @ 1.., event)) = self.decoder.decode(unread, usize::MAX) {
            if let Some(Event::Stderr(text)) = event {
                self.log(text);
            }
            unread = &unread[consumed..];
        }
    }
}
