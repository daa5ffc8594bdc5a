//! A request to a FastCGI target, on a connection of its own.

mod receiver;

use std::cell::RefCell;
use std::io;
use std::task::{Context, Poll, ready};

use evenkeel_fastcgi::{write_request, write_stdin};
use evenkeel_http1::Head;
use evenkeel_net::{Buffer, Pooled, Stream};
use evenkeel_state::Lease;
use evenkeel_types::Reason;

use self::receiver::Receiver;
use crate::body::endpoints::{FrameSink, FrameSource};
use crate::body::filter::Frame;
use crate::transport::{ByteCounts, FrameStream};
use crate::upstream::read_failure::ReadFailure;
use crate::upstream::target_stream::TargetStream;
use crate::worker_context::WorkerContext;

/// Records are collected up to this length, so that a small request takes one write.
const MAX_UNSENT_BYTES: usize = 16 << 10;

#[derive(Debug)]
pub(crate) struct FastCgiStream {
    stream: Stream,
    unsent: RefCell<Pooled<Vec<u8>>>,
    receiver: RefCell<Receiver>,
    counts: ByteCounts,
}

impl FastCgiStream {
    /// `params` stand for the head that it will be asked to send.
    pub(crate) fn new(
        stream: Stream,
        params: &[u8],
        lease: &Lease,
        shared: &WorkerContext,
    ) -> Self {
        let mut unsent = shared.buffers.byte_vec();
        write_request(&mut unsent, params);

        let receiver = RefCell::new(Receiver::new(lease, shared));
        Self { stream, unsent: RefCell::new(unsent), receiver, counts: ByteCounts::default() }
    }
}

impl FrameSink for FastCgiStream {
    fn poll_send_head(
        &self,
        _: &mut Context<'_>,
        head: &Head,
        is_last: bool,
    ) -> Poll<io::Result<()>> {
        self.counts.add_sent(head.as_bytes().len());

        let receiver = &mut self.receiver.borrow_mut();
        receiver.is_head_request = head.method() == "HEAD";
        if is_last {
            write_stdin(&mut self.unsent.borrow_mut(), &[]);
        } else {
            receiver.owes_continue = head.get("expect").is_some();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_send_frame(&self, cx: &mut Context<'_>, frame: Frame<'_>) -> Poll<io::Result<usize>> {
        let unsent = &mut self.unsent.borrow_mut();
        if unsent.len() >= MAX_UNSENT_BYTES {
            ready!(self.stream.poll_send(cx, unsent))?;
        }

        let data = match frame {
            // An empty record would end the body.
            Frame::Data([]) => return Poll::Ready(Ok(0)),
            Frame::Data(data) => &data[..data.len().min(MAX_UNSENT_BYTES)],
            Frame::Trailers(_) | Frame::End => &[],
        };
        write_stdin(unsent, data);
        self.counts.add_sent(data.len());
        Poll::Ready(Ok(data.len()))
    }

    fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.poll_send(cx, &mut self.unsent.borrow_mut())
    }
}

impl FrameSource for FastCgiStream {
    fn poll_frame<'f>(
        &self,
        cx: &mut Context<'_>,
        space: &'f mut [u8],
        _: &'f mut Head,
    ) -> Poll<Result<Frame<'f>, Reason>> {
        let read = ready!(self.receiver.borrow_mut().poll_body(cx, &self.stream, space));
        let length = read.map_err(ReadFailure::reason)?;

        self.counts.add_received(length);
        Poll::Ready(Ok(if length == 0 { Frame::End } else { Frame::Data(&space[..length]) }))
    }
}

impl FrameStream for FastCgiStream {
    fn is_tunnelled(&self) -> bool {
        self.stream.is_tunnelled()
    }

    fn byte_counts(&self) -> &ByteCounts {
        &self.counts
    }

    fn has_frames(&self) -> bool {
        self.receiver.borrow().body_left != Some(0)
    }

    fn is_cancelled(&self) -> bool {
        false
    }

    fn poll_finish(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.poll_finish(cx)
    }
}

impl TargetStream for FastCgiStream {
    fn connection(&self) -> &Stream {
        &self.stream
    }

    fn poll_heads(
        &self,
        cx: &mut Context<'_>,
        buffer: &mut Buffer,
    ) -> Poll<Result<(), ReadFailure>> {
        let length = ready!(self.receiver.borrow_mut().poll_head(cx, &self.stream, buffer))?;
        self.counts.add_received(length);
        Poll::Ready(Ok(()))
    }

    fn is_unprocessed(&self) -> bool {
        self.receiver.borrow().is_rejected
    }
}
