//! Delivers what a peer sent before its reset. Our own reset would discard it.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use super::RelayDirection;
use crate::rt;
use crate::socket::connected::Socket;
use crate::stream::byte_stream::Stream;

/// A receiver that accepts nothing for this long is reset without the rest.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The kernel has no event for an empty send queue.
const SEND_QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(10);

impl RelayDirection {
    /// Sends the remaining bytes of `from`, which has failed, without a half-close.
    pub(super) async fn deliver_rest(&mut self, from: &Stream, to: &Stream) {
        self.finish = false;
        // A wait for a limit would look like a receiver that has stalled.
        self.throttle = None;
        let sending = async {
            let _ = poll_fn(|cx| self.poll(cx, from, to)).await;
            transmit(to).await;
        };
        until_stalled(to, sending).await;
    }
}

impl Stream {
    /// Waits until what was written has left this machine, unless the receiver stalls.
    pub async fn flush_before_reset(&self) {
        until_stalled(self, transmit(self)).await;
    }
}

async fn transmit(to: &Stream) {
    let _ = poll_fn(|cx| to.poll_flush(cx)).await;
    while to.transport_socket().is_some_and(Socket::is_sending) {
        rt::sleep(SEND_QUEUE_POLL_INTERVAL).await;
    }
}

async fn until_stalled(to: &Stream, sending: impl Future<Output = ()>) {
    let mut sending = pin!(sending);
    loop {
        let delivered = to.delivered();
        let is_done = rt::timeout(STALL_TIMEOUT, sending.as_mut()).await.is_some();
        if is_done || to.delivered() == delivered {
            return;
        }
    }
}
