//! Limits the connections to one address of the API, and decides which one must close when there
//! are too many.
//!
//! ```text
//!        request head complete           response sent
//! idle ────────────────────────▶ active ───────────────▶ idle
//!   │
//!   └──▶ evicted: a new client connects at the limit, and this one has been idle longest
//! ```
//!
//! Connecting, sending nothing, or sending half a request needs no token. Without this limit,
//! enough such connections would lock out a supervisor's probes, and it would then kill a healthy
//! process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// How many permits requests must leave free, so that `/health` and `/ready` can always be served,
/// and every request can at least be read. If the limit is small, it is half of that.
const RESERVED_PERMITS: usize = 16;

/// The permits of one address.
#[derive(Debug)]
pub(crate) struct ConnectionLimiter {
    max: usize,
    inner: Mutex<LimiterState>,
}

#[derive(Debug, Default)]
struct LimiterState {
    active: usize,
    /// Connections without a request in progress, in the order in which they became idle.
    idle: BTreeMap<u64, Arc<Notify>>,
    /// Counts transitions to idle, to order the idle connections.
    idle_sequence: u64,
}

/// A connection's permit, returned on drop.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    evict: Arc<Notify>,
    /// The connection's key in the idle map, or its last key while a request is in progress.
    /// Written only under the limiter's lock.
    idle_key: AtomicU64,
}

/// A request in progress, from the end of its head to the end of its response.
#[derive(Debug)]
pub(crate) struct RequestGuard(Arc<ConnectionPermit>);

impl ConnectionLimiter {
    /// Permits for `max` connections.
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, inner: Mutex::default() })
    }

    /// Takes a permit. If none is free, the connection that has been idle longest is evicted.
    pub(crate) fn acquire(self: &Arc<Self>) -> Arc<ConnectionPermit> {
        let mut inner = self.lock();
        if inner.active + inner.idle.len() >= self.max
            && let Some((_, oldest)) = inner.idle.pop_first()
        {
            oldest.notify_one();
        }
        let evict = Arc::new(Notify::new());
        let idle_key = inner.mark_idle(&evict);
        Arc::new(ConnectionPermit {
            limiter: Arc::clone(self),
            evict,
            idle_key: AtomicU64::new(idle_key),
        })
    }

    /// A panic cannot leave the counts inconsistent.
    fn lock(&self) -> MutexGuard<'_, LimiterState> {
        self.inner.lock()
    }
}

impl LimiterState {
    fn mark_idle(&mut self, evict: &Arc<Notify>) -> u64 {
        self.idle_sequence += 1;
        self.idle.insert(self.idle_sequence, Arc::clone(evict));
        self.idle_sequence
    }
}

impl ConnectionPermit {
    /// Waits until the connection must close.
    pub(crate) async fn evicted(&self) {
        self.evict.notified().await;
    }

    /// Marks a request as in progress once its head has arrived. `None` if too many are in
    /// progress; probes are always served.
    pub(crate) fn begin_request(self: &Arc<Self>, is_probe: bool) -> Option<RequestGuard> {
        let mut inner = self.limiter.lock();
        let spare = RESERVED_PERMITS.min(self.limiter.max / 2);
        if !is_probe && inner.active + spare >= self.limiter.max {
            return None;
        }
        inner.idle.remove(&self.idle_key.load(Relaxed));
        inner.active += 1;
        Some(RequestGuard(Arc::clone(self)))
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.limiter.lock().idle.remove(&self.idle_key.load(Relaxed));
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let Self(permit) = self;
        let mut inner = permit.limiter.lock();
        inner.active -= 1;
        permit.idle_key.store(inner.mark_idle(&permit.evict), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the connection has been evicted.
    async fn is_evicted(permit: &ConnectionPermit) -> bool {
        tokio::select! {
            biased;
            () = permit.evicted() => true,
            () = std::future::ready(()) => false,
        }
    }

    #[tokio::test]
    async fn evicts_longest_idle_connection_but_no_active_one() {
        let limiter = ConnectionLimiter::new(RESERVED_PERMITS + 3);
        let permits: Vec<_> = (0..RESERVED_PERMITS + 3).map(|_| limiter.acquire()).collect();
        let first = permits[0].begin_request(false).unwrap();
        let second = permits[1].begin_request(false).unwrap();
        let _late = limiter.acquire();
        assert!(
            !is_evicted(&permits[0]).await
                && !is_evicted(&permits[1]).await
                && is_evicted(&permits[2]).await
        );
        // Its response was sent, so it is the most recently idle connection.
        drop(first);
        let _later = limiter.acquire();
        assert!(!is_evicted(&permits[0]).await && is_evicted(&permits[3]).await);
        drop(second);
    }

    #[tokio::test]
    async fn requests_leave_room_for_probes() {
        for (max, least_free) in [(3 * RESERVED_PERMITS, RESERVED_PERMITS), (8, 4)] {
            let limiter = ConnectionLimiter::new(max);
            let permits: Vec<_> = (0..max).map(|_| limiter.acquire()).collect();
            let active: Vec<_> =
                permits.iter().filter_map(|permit| permit.begin_request(false)).collect();
            assert_eq!(active.len(), max - least_free);
            let last = &permits[max - 1];
            assert!(last.begin_request(false).is_none() && last.begin_request(true).is_some());
            drop(active);
            assert!(last.begin_request(false).is_some());
        }
    }

    #[tokio::test]
    async fn dropped_connection_returns_its_permit() {
        let limiter = ConnectionLimiter::new(RESERVED_PERMITS + 1);
        for _ in 0..5 {
            let permits: Vec<_> = (0..RESERVED_PERMITS + 1).map(|_| limiter.acquire()).collect();
            assert!(!is_evicted(&permits[0]).await);
            let active = permits[0].begin_request(true);
            drop(permits);
            drop(active);
        }
        let inner = limiter.lock();
        assert_eq!((inner.active, inner.idle.len()), (0, 0));
    }
}
