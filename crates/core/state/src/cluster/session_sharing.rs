//! What workers and the control plane tell each other about sessions that other processes also serve.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::Notify;

use crate::clock::uptime;

/// After an exchange, further sessions are expected for this long. Exchanges are far more frequent.
const ACTIVE_TIME: Duration = Duration::from_secs(3);

/// Whether this process shares its sessions with other nodes, or with the other side of an upgrade.
#[derive(Debug, Default)]
pub struct SessionSharing {
    active_until_ms: AtomicU64,
    issued: Notify,
}

impl SessionSharing {
    /// Notes that another process has sent its updates.
    pub fn note_exchange(&self) {
        self.active_until_ms.store((uptime() + ACTIVE_TIME).as_millis() as u64, Relaxed);
    }

    /// Notes a new session, which the other nodes need at once.
    pub fn note_issued(&self) {
        if self.is_active() {
            self.issued.notify_waiters();
        }
    }

    /// Completes once a session is issued after this call.
    pub fn next_issued(&self) -> impl Future<Output = ()> {
        self.issued.notified()
    }

    /// Whether a session that is unknown here may be about to arrive.
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        let until_ms = self.active_until_ms.load(Relaxed);
        until_ms != 0 && uptime() < Duration::from_millis(until_ms)
    }
}
