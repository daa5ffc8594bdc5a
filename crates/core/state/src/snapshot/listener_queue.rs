//! What the connections that wait at a listener's `max_connections` share.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;

use tokio::sync::{Mutex, Notify};

use crate::pools::shared_limit::SharedLimit;

#[derive(Debug, Default)]
pub(crate) struct ListenerQueue {
    pub(crate) length: AtomicU32,
    /// Held by the connection that gets the next permit.
    pub(crate) first: Mutex<()>,
    pub(crate) released: Notify,
    /// After an upgrade, the serving process decides when an old one admits a connection.
    pub(crate) shared: SharedLimit,
}

impl ListenerQueue {
    #[inline]
    pub(crate) fn notify_release(&self) {
        if self.length.load(SeqCst) > 0 {
            self.released.notify_one();
        }
    }
}
