//! Connections from the control plane to targets that only workers can reach.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use evenkeel_types::{Destination, Reason};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::rt::{self, mpsc};
use crate::stream::duplex::DuplexStream;
use crate::stream::transport::VirtualStream;

/// How much longer than the destination's timeout a worker may take, in case it is stalled.
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// A request for a worker to dial and relay. Dropping it reports that the target is unreachable.
#[derive(Debug)]
pub struct DialRequest {
    /// The destination to dial.
    pub to: Destination,
    /// The worker's end of the connection.
    pub duplex: DuplexStream,
    /// Takes the outcome of the dial. The channel closes when the requester drops its stream.
    pub connected: mpsc::Sender<Result<(), Reason>>,
}

/// Like a [`Dial`](crate::Dial), but usable from any thread. Clones share the same dialer.
#[derive(Clone)]
pub struct WorkerDialer(Arc<dyn Fn(DialRequest) + Send + Sync>);

impl WorkerDialer {
    /// `deliver` passes a request to a worker, and must not block.
    pub fn new(deliver: impl Fn(DialRequest) + Send + Sync + 'static) -> Self {
        Self(Arc::new(deliver))
    }

    /// Connects through a worker.
    ///
    /// # Errors
    /// Why the target is currently unreachable.
    pub async fn dial(&self, to: &Destination) -> Result<RelayedStream, Reason> {
        let (ours, duplex) = DuplexStream::pair();
        let (connected, mut connected_rx) = mpsc::channel(1);
        (self.0)(DialRequest { to: to.clone(), duplex, connected });
        let outcome = rt::timeout(to.timeout() + DIAL_TIMEOUT, connected_rx.recv()).await;
        outcome.flatten().unwrap_or(Err(Reason::Overloaded))?;
        Ok(RelayedStream { duplex: Arc::new(ours), _connected_rx: Arc::new(connected_rx) })
    }
}

/// A connection that a worker relays. Clones share the same connection.
#[derive(Debug, Clone)]
pub struct RelayedStream {
    duplex: Arc<DuplexStream>,
    /// See [`DialRequest::connected`].
    _connected_rx: Arc<mpsc::Receiver<Result<(), Reason>>>,
}

impl RelayedStream {
    /// Whether the other end of a tunnel closed the stream without using it. Only valid once a read
    /// or write has ended or failed.
    pub fn is_rejected(&self) -> bool {
        self.duplex.is_rejected()
    }
}

impl AsyncRead for RelayedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        space: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read =
            ready!(VirtualStream::poll_read(&*self.duplex, cx, space.initialize_unfilled()))?;
        space.advance(read);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for RelayedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        VirtualStream::poll_write(&*self.duplex, cx, &[IoSlice::new(bytes)])
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        VirtualStream::poll_flush(&*self.duplex, cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        VirtualStream::poll_finish(&*self.duplex, cx)
    }
}
