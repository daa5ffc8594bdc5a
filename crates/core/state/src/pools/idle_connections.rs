//! Counts the idle connections to a target with `max_connections`, over all workers.
//!
//! Leases and idle connections together must not exceed the limit. Idle connections never keep a
//! request from getting its lease. Instead, a request that needs a new connection asks the workers
//! for an idle one, and waits until one has been passed to it or closed.
//!
//! A server may have only one thread for each connection. A probe that gets no prompt response
//! therefore has one connection closed, if the target is at its limit.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// The idle connections to one target.
#[derive(Debug, Default)]
pub(crate) struct IdleConnections {
    count: AtomicU32,
    /// A request waits for one of them to close.
    wanted: Notify,
    /// One of them has been closed or reused.
    released: Notify,
    /// A probe waits, and no connection has been closed for it yet.
    is_probe_waiting: AtomicBool,
    in_transit: Mutex<InTransit>,
}

/// An idle connection on its way between workers. Only the proxy knows its type.
pub type PassedConnection = Box<dyn Any + Send>;

#[derive(Debug, Default)]
struct InTransit {
    waiting_requests: usize,
    /// At most one for each waiting request, whose lease counts it.
    connections: Vec<PassedConnection>,
}

/// Counts a request in [`InTransit`] until it leaves or is dropped.
struct WaitingRequest<'i> {
    connections: &'i IdleConnections,
    has_left: bool,
}

/// Counts one idle connection until it is dropped.
#[derive(Debug)]
pub struct IdlePermit(Arc<IdleConnections>);

/// Asks for one connection to be closed for a probe, until it is dropped.
#[derive(Debug)]
pub struct WaitingProbe(Arc<IdleConnections>);

impl IdleConnections {
    pub(crate) fn add_waiting_probe(self: &Arc<Self>) -> WaitingProbe {
        self.is_probe_waiting.store(true, SeqCst);
        self.wanted.notify_waiters();
        WaitingProbe(Arc::clone(self))
    }

    /// Returns true once for each waiting probe.
    pub(crate) fn take_waiting_probe(&self) -> bool {
        self.is_probe_waiting.load(SeqCst) && self.is_probe_waiting.swap(false, SeqCst)
    }

    pub(crate) fn count(&self) -> u32 {
        self.count.load(SeqCst)
    }

    /// Counts a further connection, unless there would be more than `max`.
    pub(crate) fn acquire(self: &Arc<Self>, max: u32) -> Option<IdlePermit> {
        let added = self.count.try_update(SeqCst, SeqCst, |idle| (idle < max).then(|| idle + 1));
        added.ok().map(|_| IdlePermit(Arc::clone(self)))
    }

    /// Asks the workers for a connection for as long as `has_surplus` holds.
    pub(crate) async fn take_surplus(
        &self,
        has_surplus: impl Fn() -> bool,
    ) -> Option<PassedConnection> {
        self.in_transit().waiting_requests += 1;
        let mut waiting = WaitingRequest { connections: self, has_left: false };

        loop {
            let released = self.released.notified();

            // A connection is passed on before it stops counting, so this order misses none.
            let has_room = !has_surplus();
            let passed = waiting.take(has_room);
            if waiting.has_left {
                return passed;
            }

            self.wanted.notify_waiters();
            released.await;
        }
    }

    /// Completes at the next such request.
    pub(crate) fn wanted(&self) -> Notified<'_> {
        self.wanted.notified()
    }

    /// If a request waits, passes it the connection that `take` yields. Returns whether one was passed.
    pub(crate) fn offer(
        &self,
        take: impl FnOnce() -> Option<(PassedConnection, IdlePermit)>,
    ) -> bool {
        // Under the lock, two workers cannot both give up a connection for one request.
        let mut in_transit = self.in_transit();
        if !in_transit.has_room() {
            return false;
        }

        let Some((connection, permit)) = take() else { return false };
        in_transit.connections.push(connection);

        // Dropping the permit wakes the request.
        drop(in_transit);
        drop(permit);
        true
    }

    pub(crate) fn has_waiting_request(&self) -> bool {
        self.in_transit().has_room()
    }

    fn in_transit(&self) -> MutexGuard<'_, InTransit> {
        self.in_transit.lock()
    }
}

impl InTransit {
    fn has_room(&self) -> bool {
        self.connections.len() < self.waiting_requests
    }
}

impl WaitingRequest<'_> {
    /// Leaves if a connection has been passed on, or if there is room for a new one.
    fn take(&mut self, has_room: bool) -> Option<PassedConnection> {
        let mut in_transit = self.connections.in_transit();
        let passed = in_transit.connections.pop();

        self.has_left = has_room || passed.is_some();
        in_transit.waiting_requests -= usize::from(self.has_left);
        passed
    }
}

impl Drop for WaitingRequest<'_> {
    fn drop(&mut self) {
        if self.has_left {
            return;
        }

        let mut in_transit = self.connections.in_transit();
        let unwanted = if in_transit.has_room() { None } else { in_transit.connections.pop() };
        in_transit.waiting_requests -= 1;

        // Closing is I/O, which must not happen under the lock.
        drop(in_transit);
        drop(unwanted);
    }
}

impl Drop for IdlePermit {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, SeqCst);
        self.0.released.notify_waiters();
    }
}

impl Drop for WaitingProbe {
    fn drop(&mut self) {
        self.0.is_probe_waiting.store(false, SeqCst);
    }
}
