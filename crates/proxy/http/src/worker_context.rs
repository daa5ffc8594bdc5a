//! What all connections of one worker share.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;
use std::time::{SystemTime, UNIX_EPOCH};

use evenkeel_http1::{Head, HeaderScratch};
use evenkeel_http2::{FieldList, OUTPUT_CAPACITY};
use evenkeel_net::rt::{Deadline, Instant};
use evenkeel_net::{BufferPool, Dial, Drain, ObjectPool};

use crate::cache::running::RunningFetches;
use crate::tunnel_acceptor::TunnelAcceptor;
use crate::type_map::WorkerState;
use crate::upstream::h2::H2Pool;
use crate::upstream::idle_pool::{IdlePool, IdleTunnelStreams};
use crate::upstream::private_pool::PerClientPool;
use crate::upstream::reachability::Reachability;
use crate::upstream::server_names::ServerNames;
use crate::window_budget::WindowBudget;

/// The connections of requests that take less are never checked.
pub(crate) const FIRST_CHECK_DELAY: Duration = Duration::from_secs(1);
/// How many free deadlines a worker keeps, at about 150 bytes each.
const MAX_POOLED_DEADLINES: usize = 1024;
/// How many free output buffers a worker keeps. It needs one, plus one for each slow HTTP/2 client.
const MAX_POOLED_OUTPUTS: usize = 64;

/// What all connections of one worker share.
#[derive(Debug)]
pub(crate) struct WorkerContext {
    pub(crate) buffers: BufferPool,
    /// Connects to targets.
    pub(crate) dial: Rc<dyn Dial>,
    pub(crate) tunnel_acceptor: OnceCell<Weak<dyn TunnelAcceptor>>,
    pub(crate) idle: IdlePool,
    pub(crate) tunnel_streams: IdleTunnelStreams,
    /// Idle connections that serve only one client.
    pub(crate) per_client: PerClientPool,
    pub(crate) server_names: ServerNames,
    pub(crate) reachability: Reachability,
    /// HTTP/2 connections to targets.
    pub(crate) h2_pool: H2Pool,
    /// Scratch memory for the headers of one head at a time.
    pub(crate) scratch: RefCell<HeaderScratch>,
    /// Scratch memory for the fields of an HTTP/2 request.
    pub(crate) fields: RefCell<FieldList>,
    /// Memory for the frames that an HTTP/2 client gets.
    pub(crate) outputs: ObjectPool<Vec<u8>>,
    pub(crate) clock: DateCache,
    /// Deadlines of HTTP/2 requests that have ended. Reusing one is cheaper than setting up another
    /// timer.
    pub(crate) deadlines: ObjectPool<Deadline>,
    /// See [`Self::first_check`].
    pub(crate) next_check: Cell<Instant>,
    /// The limit on HTTP/2 flow-control windows.
    pub(crate) window_budget: WindowBudget,
    /// For tasks that outlive the request that they are for.
    pub(crate) this: Weak<Self>,
    /// Counts relayed WebSockets: each holds a clone.
    pub(crate) open_websockets: Rc<()>,
    pub(crate) cache_fetches: RunningFetches,
    /// Started when the worker is about to exit.
    pub(crate) stop: Drain,
    /// The state of filters.
    pub(crate) state: WorkerState,
}

impl WorkerContext {
    /// For a worker that connects to targets with `dial`.
    pub(crate) fn new(buffers: BufferPool, dial: Rc<dyn Dial>) -> Self {
        let window_budget = WindowBudget::default();
        Self {
            h2_pool: H2Pool::new(Rc::clone(&dial), buffers.clone(), window_budget.clone()),
            buffers,
            dial,
            tunnel_streams: IdleTunnelStreams::default(),
            tunnel_acceptor: OnceCell::new(),
            idle: IdlePool::default(),
            per_client: PerClientPool::default(),
            server_names: ServerNames::default(),
            reachability: Reachability::default(),
            scratch: RefCell::new(HeaderScratch::new()),
            fields: RefCell::default(),
            outputs: ObjectPool::new(MAX_POOLED_OUTPUTS, |output| {
                output.capacity() == OUTPUT_CAPACITY
            }),
            clock: DateCache::default(),
            deadlines: ObjectPool::new(MAX_POOLED_DEADLINES, |_| true),
            window_budget,
            next_check: Cell::new(Instant::now()),
            this: Weak::new(),
            open_websockets: Rc::default(),
            cache_fetches: RunningFetches::default(),
            stop: Drain::default(),
            state: WorkerState::default(),
        }
    }

    /// When to check the connections of a request that waits from `now` on. All requests of one tick
    /// get the same time, so that their timers wake the worker only once.
    #[inline]
    pub(crate) fn first_check(&self, now: Instant) -> Instant {
        let shared = self.next_check.get();
        if shared > now { shared } else { now + FIRST_CHECK_DELAY }
    }
}

/// The time in the format of `Date`, formatted once a second.
#[derive(Debug, Default)]
pub(crate) struct DateCache {
    second: Cell<u64>,
    text: RefCell<String>,
}

impl DateCache {
    /// Adds the `Date` header.
    pub(crate) fn add_date(&self, out: &mut Head) {
        let now = SystemTime::now();
        let second = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        if self.second.replace(second) != second {
            *self.text.borrow_mut() = httpdate::fmt_http_date(now);
        }
        out.add("date", self.text.borrow().as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_date_follows_a_wall_clock_that_was_set_back() {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let clock = DateCache {
            second: Cell::new(now + 3600),
            text: RefCell::new("in an hour".to_owned()),
        };
        let mut out = Head::default();
        clock.add_date(&mut out);
        assert!(out.field_text().ends_with(b" GMT\r\n"), "{out}");
    }
}
