//! A stream through a balancer, for any thread.

use std::io::{self, IoSlice};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::pin::Pin;
use std::task::{Context, Poll};

use evenkeel_net::{BufferPool, DuplexStream, Stream, VirtualStream, relay_unlimited};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A connection through a balancer. Like a TCP connection it can be half-closed, and if it breaks,
/// reading fails instead of returning EOF. Written data is buffered in this process, not in the
/// kernel, so read to the end before you exit.
#[derive(Debug)]
pub struct Connection(DuplexStream);

// `Connection` was released with these traits, which the lock of the stream lacks.
impl UnwindSafe for Connection {}
impl RefUnwindSafe for Connection {}

impl Connection {
    /// Returns a connection for the application, and the task that relays between it and a stream.
    pub(crate) fn of(stream: Stream, buffers: BufferPool) -> (Self, impl Future<Output = ()>) {
        let (theirs, ours) = DuplexStream::pair();
        stream.reset_on_drop(true);
        (Self(theirs), async move {
            relay_unlimited(&stream, &Stream::from_virtual(Box::new(ours)), &buffers).await;
        })
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        space: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.0.poll_read(cx, space.initialize_unfilled()).map_ok(|read| space.advance(read))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.poll_write(cx, &[IoSlice::new(bytes)])
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_finish(cx)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_connection_is_unwind_safe_as_released() {
        const fn assert_unwind_safe<T: std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
        assert_unwind_safe::<super::Connection>();
    }
}
