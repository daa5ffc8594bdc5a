//! Where a message comes from and where it goes: an HTTP/1 byte stream, or something that has
//! frames of its own, such as an HTTP/2 stream.

use std::fmt::Debug;
use std::io;
use std::task::{Context, Poll};

use evenkeel_disk::SendFile;
use evenkeel_http1::Head;
use evenkeel_net::{Buffer, Stream};
use evenkeel_types::Reason;

use crate::body::filter::Frame;

/// The parts of a message that are in memory before it is sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Message<'m> {
    pub(crate) head: &'m Head,
    /// The payload, if all of it is known; otherwise empty.
    pub(crate) body: &'m [u8],
}

/// Yields a body frame by frame. It is polled only when the receiver has room for more.
pub(crate) trait FrameSource: Debug {
    /// The next frame. Data is copied to the front of `space`, which is not empty, and trailers
    /// are added to `trailers`. Nothing follows trailers, so they need no `End`.
    ///
    /// # Errors
    /// Why the body cannot be completed.
    fn poll_frame<'f>(
        &self,
        cx: &mut Context<'_>,
        space: &'f mut [u8],
        trailers: &'f mut Head,
    ) -> Poll<Result<Frame<'f>, Reason>>;

    /// Whether [`FrameSource::send_to`] can begin at once on a plain socket, before any frame.
    fn prepare_sending(&self) -> bool {
        false
    }

    /// Writes the next data of a body of known length straight to a connection, if it can.
    fn send_to(&self, _cx: &mut Context<'_>, _to: &Stream, _max_bytes: u64) -> SendFile {
        SendFile::Unavailable
    }
}

/// Sends a message as a head and frames.
pub(crate) trait FrameSink: Debug {
    /// Sends a head. `is_last`: no frame follows.
    fn poll_send_head(
        &self,
        cx: &mut Context<'_>,
        head: &Head,
        is_last: bool,
    ) -> Poll<io::Result<()>>;

    /// Sends a frame, and returns how many bytes of its data were accepted. Trailers end the
    /// message, so they need no `End`.
    fn poll_send_frame(&self, cx: &mut Context<'_>, frame: Frame<'_>) -> Poll<io::Result<usize>>;

    /// Ready when all accepted data has passed flow control.
    fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;
}

/// The sender of a body.
#[derive(Debug)]
pub(crate) struct BodySource<'s> {
    pub(crate) input: BodyInput<'s>,
    /// Received, but not yet consumed. It contains framing only if the input is HTTP/1.
    pub(crate) buffer: &'s mut Buffer,
}

/// What fills the buffer of a [`BodySource`].
#[derive(Debug, Clone, Copy)]
pub(crate) enum BodyInput<'s> {
    /// Nothing: the [`Message`] is complete.
    None,
    Http1(&'s Stream),
    Frames(&'s dyn FrameSource),
}

/// The receiver of a message.
#[derive(Debug, Clone, Copy)]
pub(crate) enum BodySink<'s> {
    Http1(&'s Stream),
    Frames(&'s dyn FrameSink),
}
