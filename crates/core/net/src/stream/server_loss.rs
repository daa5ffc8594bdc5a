//! Finds out whether the server of a stream is gone.

use std::time::Duration;

use super::byte_stream::Stream;
use crate::liveness::Probing;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Stream {
    /// Probes a server for as long as it `is_doubted`. Returns true once it has acknowledged nothing
    /// for `timeout`.
    pub async fn is_gone_while(&self, is_doubted: impl Fn() -> bool, timeout: Duration) -> bool {
        // A tunnel finds out by itself whether its agent is gone.
        let Some(socket) = self.transport_socket() else { return std::future::pending().await };

        socket.set_probing(Probing::Frequent);
        while is_doubted() {
            let silence = socket.tcp_stats().and_then(|stats| stats.silence());
            if silence.is_some_and(|silence| silence >= timeout) {
                return true;
            }
            crate::rt::sleep(CHECK_INTERVAL).await;
        }

        socket.set_probing(Probing::Regular);
        false
    }
}
