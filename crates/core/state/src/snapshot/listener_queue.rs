//! What the connections that wait at a listener's `max_connections` share.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;

use tokio::sync::Mutex;

use crate::pools::fair_queue::FairQueue;
use crate::pools::shared_limit::SharedLimit;

#[derive(Debug, Default)]
pub(crate) struct ListenerQueue {
    pub(crate) length: AtomicU32,
    /// Created by the first connection that waits.
    pub(crate) order: OnceLock<Box<FairQueue>>,
    /// Held by the connection that looks for unannounced room on behalf of all.
    pub(crate) polling: Mutex<()>,
    /// After an upgrade, the serving process decides when an old one admits a connection.
    pub(crate) shared: SharedLimit,
}

impl ListenerQueue {
    /// Lets this many connections try again.
    #[inline]
    pub(crate) fn wake(&self, count: u32) {
        if self.length.load(SeqCst) > 0
            && let Some(order) = self.order.get()
        {
            order.give_turns(count);
        }
    }
}
