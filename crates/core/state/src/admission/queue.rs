//! Connections that wait at their listener's `max_connections`.
//!
//! The connections of all workers count as one client of a [`FairQueue`], so they get their turns in
//! the order of their arrival.

use std::future::poll_fn;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use evenkeel_flow::Consumer;
use evenkeel_types::{ClientAddr, ListenerName, Reason};
use tokio::sync::MutexGuard;

use super::{AcceptedConnection, ListenerPermit};
use crate::pools::fair_queue::FairQueue;
use crate::stats::reached_limits::Limit;
use crate::worker::{CachedView, Worker};

/// The result of [`Worker::accept_or_enqueue`].
#[derive(Debug)]
pub enum Admission {
    /// The connection has its permit.
    Accepted(AcceptedConnection),
    /// The connection has to wait for a permit.
    Queued(QueuedConnection),
}

/// A place in a listener's queue.
#[derive(Debug)]
pub struct QueuedConnection {
    worker: Rc<Worker>,
    view: CachedView,
    /// The client towards whose `max_connections_per_client` the connection counts while it waits.
    counted_client: Option<IpAddr>,
}

impl Worker {
    /// Like [`Worker::accept`], for a connection that can wait.
    pub fn accept_or_enqueue(
        self: &Rc<Self>,
        name: &ListenerName,
        peer: ClientAddr,
    ) -> Result<Admission, Reason> {
        let view = self.view(name).ok_or(Reason::Draining)?;
        let worker = Rc::clone(self);
        if view.config.queue_timeout.is_none() || self.is_short_of_memory() {
            let permit = self.acquire_permit(&view)?;
            return Ok(Admission::Accepted(AcceptedConnection { worker, view, permit }));
        }

        view.live.counters(self.id).accepted.add(1);
        let ahead = view.live.queue.length.fetch_add(1, SeqCst);
        let mut queued = QueuedConnection { worker, view, counted_client: None };
        if ahead == 0
            && let Some(accepted) = queued.try_accept()
        {
            return Ok(Admission::Accepted(accepted));
        }
        if ahead >= queued.view.config.backlog {
            return Err(queued.reject(Reason::ListenerFull));
        }

        queued.count_client(peer)?;
        self.report_limit(Limit::ListenerConnections);
        Ok(Admission::Queued(queued))
    }
}

impl QueuedConnection {
    /// Keeps one client from filling the queue. Behind a proxy, the client is not known yet.
    fn count_client(&mut self, peer: ClientAddr) -> Result<(), Reason> {
        let config = &self.view.config;
        let (Some(max), Some(ip), None) =
            (config.max_connections_per_client, peer.ip(), &config.proxies)
        else {
            return Ok(());
        };

        if !self.view.live.client_counts().try_acquire(ip, max) {
            return Err(self.reject(Reason::TooManyConnections));
        }
        self.counted_client = Some(ip);
        Ok(())
    }

    /// The listener's `queue_timeout`.
    pub fn max_wait(&self) -> Duration {
        self.view.config.queue_timeout.unwrap_or_default()
    }

    /// Waits for a permit.
    pub async fn accept(&self) -> Option<AcceptedConnection> {
        let order = self.view.live.queue.order.get_or_init(|| Box::new(FairQueue::new(0)));
        let mut place = order.join(Consumer::of_address(None));
        poll_fn(|cx| place.poll_take(cx, || self.try_accept())).await.ok()
    }

    /// Waits until no other connection polls for room. The guard keeps that role.
    pub async fn become_poller(&self) -> MutexGuard<'_, ()> {
        self.view.live.queue.polling.lock().await
    }

    /// Lets the first connection in the queue try again.
    pub fn wake_first(&self) {
        self.view.live.queue.wake(1);
    }

    /// Takes a permit, if one is free under the current limit.
    fn try_accept(&self) -> Option<AcceptedConnection> {
        let mut view = self.view.clone();
        self.worker.refresh(&mut view);
        if !view.live.try_acquire_queued(view.config.max_connections) {
            return None;
        }

        let permit = ListenerPermit::new(self.worker.id, &view);
        Some(AcceptedConnection { worker: Rc::clone(&self.worker), view, permit })
    }

    /// Counts the connection as rejected, and returns the reason.
    pub fn reject(&self, reason: Reason) -> Reason {
        self.view.live.counters(self.worker.id).connection_ends.count(reason);
        reason
    }
}

impl Drop for QueuedConnection {
    fn drop(&mut self) {
        self.view.live.queue.length.fetch_sub(1, SeqCst);
        if let Some(ip) = self.counted_client {
            self.view.live.client_counts().release(ip);
        }
    }
}
