//! A client's stream of HTTP/2 or HTTP/3. Nothing beyond this module depends on which it is.

use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};

use evenkeel_http1::Head;
use evenkeel_http2::ErrorCode;
use evenkeel_http3 as h3;
use evenkeel_net::{Buffer, Socket};
use evenkeel_types::Reason;

use crate::body::endpoints::{FrameSink, FrameSource};
use crate::body::filter::Frame;
use crate::downstream::h2::stream::H2ServerStream;
use crate::downstream::h3::stream::H3Stream;
use crate::transport::{ByteCounts, FrameStream};

/// The major version of HTTP that a client speaks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ClientVersion {
    #[default]
    Http1,
    Http2,
    Http3,
}

#[derive(Debug)]
pub(crate) enum ClientStream {
    Http2(H2ServerStream),
    Http3(H3Stream),
}

/// Calls the same method in either variant, without dynamic dispatch.
macro_rules! either {
    ($this:ident.$($call:tt)+) => {
        match $this {
            Self::Http2(stream) => stream.$($call)+,
            Self::Http3(stream) => stream.$($call)+,
        }
    };
}

impl ClientStream {
    pub(crate) fn version(&self) -> ClientVersion {
        match self {
            Self::Http2(_) => ClientVersion::Http2,
            Self::Http3(_) => ClientVersion::Http3,
        }
    }

    /// Moves the request's head to the empty `buffer`, once.
    #[inline]
    pub(crate) fn take_head(&self, buffer: &mut Buffer) {
        either!(self.take_head(buffer));
    }

    pub(crate) fn local_addr(&self) -> Option<SocketAddr> {
        match self {
            Self::Http2(stream) => stream.connection().local_addr(),
            Self::Http3(stream) => Some(stream.local_addr()),
        }
    }

    pub(crate) fn socket(&self) -> Option<&Socket> {
        match self {
            Self::Http2(stream) => stream.connection().transport_socket(),
            Self::Http3(_) => None,
        }
    }

    /// How much has been read of all uploads of its connection.
    pub(crate) fn upload_progress(&self) -> u64 {
        either!(self.upload_progress())
    }

    /// How much its connection has sent; `None` if the stream does not wait for the connection.
    pub(crate) fn download_progress(&self) -> Option<u64> {
        either!(self.download_progress())
    }

    /// Resets it as unprocessed, so that the client may repeat any request (RFC 9113 §8.7).
    pub(crate) fn refuse(&self) {
        match self {
            Self::Http2(stream) => stream.reset(ErrorCode::RefusedStream),
            Self::Http3(stream) => stream.reset(h3::Code::RequestRejected),
        }
    }

    /// Resets it with the code that makes the client retry over HTTP/1.1.
    pub(crate) fn require_http1(&self) {
        match self {
            Self::Http2(stream) => stream.reset(ErrorCode::Http11Required),
            Self::Http3(stream) => stream.reset(h3::Code::VersionFallback),
        }
    }
}

impl FrameSource for ClientStream {
    fn poll_frame<'f>(
        &self,
        cx: &mut Context<'_>,
        space: &'f mut [u8],
        trailers: &'f mut Head,
    ) -> Poll<Result<Frame<'f>, Reason>> {
        either!(self.poll_frame(cx, space, trailers))
    }
}

impl FrameSink for ClientStream {
    fn poll_send_head(
        &self,
        cx: &mut Context<'_>,
        head: &Head,
        is_last: bool,
    ) -> Poll<io::Result<()>> {
        either!(self.poll_send_head(cx, head, is_last))
    }

    fn poll_send_frame(&self, cx: &mut Context<'_>, frame: Frame<'_>) -> Poll<io::Result<usize>> {
        either!(self.poll_send_frame(cx, frame))
    }

    fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self.poll_flush(cx))
    }
}

impl FrameStream for ClientStream {
    fn is_tunnelled(&self) -> bool {
        either!(self.is_tunnelled())
    }

    fn byte_counts(&self) -> &ByteCounts {
        either!(self.byte_counts())
    }

    fn has_frames(&self) -> bool {
        either!(self.has_frames())
    }

    fn is_cancelled(&self) -> bool {
        either!(self.is_cancelled())
    }

    fn poll_finish(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self.poll_finish(cx))
    }
}
