//! The client's side of a fetch that has no client. It never leaves, and discards interim responses.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::task::{Context, Poll};
use std::time::Duration;

use evenkeel_net::rt::Deadline;
use evenkeel_net::{Stream, VirtualStream};

use crate::downstream::client::Downstream;
use crate::transport::Transport;
use crate::worker_context::WorkerContext;

/// `local_addr`: the address that the real client has connected to.
pub(super) fn no_client(shared: &WorkerContext, local_addr: Option<SocketAddr>) -> Downstream {
    // Each wait sets it.
    let deadline = shared.deadlines.take().unwrap_or_else(|| Deadline::after(Duration::ZERO));
    let stream = Stream::from_virtual(Box::new(NoClient { local_addr }));
    Downstream::new(Transport::Http1(stream), shared.buffers.buffer(), deadline, false)
}

#[derive(Debug)]
struct NoClient {
    local_addr: Option<SocketAddr>,
}

impl VirtualStream for NoClient {
    fn poll_read(&self, _: &mut Context<'_>, _: &mut [u8]) -> Poll<io::Result<usize>> {
        Poll::Pending
    }

    fn poll_write(&self, _: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
    }

    fn poll_flush(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_finish(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_broken(&self, _: &mut Context<'_>) -> Poll<()> {
        Poll::Pending
    }

    fn is_stale(&self) -> bool {
        false
    }

    fn reset_on_drop(&self, _: bool) {}

    fn delivered(&self) -> Option<u64> {
        None
    }

    fn local_addr(&self) -> Option<SocketAddr> {
        self.local_addr
    }
}
