//! This worker's idle connections to targets.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_net::rt::{self, Instant};
use evenkeel_state::{IdlePermit, Lease};
use evenkeel_types::{IdMap, TargetId};

use crate::upstream::connection::{STREAM_REUSE_PERIOD, Upstream};

/// Servers close connections that have been idle for some seconds; hardly any does so earlier.
const RECENT_USE_WINDOW: Duration = Duration::from_secs(1);

/// How thoroughly to check that the target has not closed an idle connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ReuseCheck {
    /// The runtime has seen no close. Enough for requests that can be retried.
    #[default]
    Runtime,
    /// Also check the socket with a system call.
    Kernel,
    /// Also require recent use, so that the target is not about to close it. For requests too large
    /// to replay.
    RecentlyUsed,
}

/// See [`Worker::may_keep_idle`](evenkeel_state::Worker::may_keep_idle).
pub(crate) type MayKeep<'f> = &'f dyn Fn(TargetId, bool) -> bool;

/// Idle connections by target. The most recently used one is reused first, so that surplus ones
/// expire.
#[derive(Debug, Default)]
pub(crate) struct IdlePool {
    by_target: RefCell<IdMap<TargetId, Vec<IdleConnection>>>,
}

/// A connection that waits for its next request.
#[derive(Debug)]
pub(crate) struct IdleConnection {
    pub(crate) upstream: Upstream,
    pub(crate) expires: Instant,
    /// Set if the target has `max_connections`. It comes last, to be dropped after the connection.
    pub(crate) permit: Option<IdlePermit>,
}

impl IdleConnection {
    /// Whether it has neither expired nor been closed.
    pub(super) fn is_alive(&self, now: Instant) -> bool {
        let is_too_old = self.upstream.reuse_until.is_some_and(|until| until <= now);
        now < self.expires && !is_too_old && !self.upstream.is_stale(false)
    }
}

impl IdlePool {
    /// A usable connection; closed ones are dropped on the way.
    #[inline(always)]
    pub(crate) fn take(&self, lease: &Lease, reuse_check: ReuseCheck) -> Option<Upstream> {
        let mut by_target = self.by_target.borrow_mut();
        let idle = by_target.get_mut(&lease.id())?;
        let fits = |idle: &IdleConnection| idle.upstream.has_server_name_of(lease);
        if reuse_check == ReuseCheck::RecentlyUsed {
            // The last one was used most recently.
            let until = Instant::now() + lease.pool().config.keep_alive_timeout;
            let last = idle.iter().rposition(fits)?;

            // The new connection replaces it, since some servers serve only one at a time.
            if until >= idle[last].expires + RECENT_USE_WINDOW {
                idle.remove(last);
                return None;
            }
        }
        while let Some(at) = idle.iter().rposition(fits) {
            let candidate = if at + 1 == idle.len() { idle.pop()? } else { idle.remove(at) };
            if let Some(upstream) =
                candidate.upstream.try_reuse(lease, reuse_check != ReuseCheck::Runtime)
            {
                return Some(upstream);
            }
        }
        None
    }

    /// Keeps a connection until it expires, unless there are already `max`.
    #[inline(always)]
    pub(crate) fn put(&self, target: TargetId, connection: IdleConnection, max: u16) {
        let mut by_target = self.by_target.borrow_mut();
        let idle = by_target.entry(target).or_default();
        // Connections for other names must not keep this one from being reused.
        if idle.len() >= usize::from(max)
            && idle.first().is_some_and(|oldest| {
                oldest.upstream.server_name != connection.upstream.server_name
            })
        {
            idle.remove(0);
        }
        if idle.len() < usize::from(max) {
            idle.push(connection);
        }
    }

    pub(super) fn contains(&self, target: TargetId) -> bool {
        self.by_target.borrow().get(&target).is_some_and(|idle| !idle.is_empty())
    }

    /// Whether `is_wanted` holds for one of the target's connections.
    pub(super) fn any(
        &self,
        target: TargetId,
        is_wanted: &dyn Fn(&IdleConnection) -> bool,
    ) -> bool {
        self.by_target.borrow().get(&target).is_some_and(|idle| idle.iter().any(is_wanted))
    }

    /// When the target's connection that has been idle longest expires.
    pub(super) fn earliest_expiry(&self, target: TargetId) -> Option<Instant> {
        Some(self.by_target.borrow().get(&target)?.first()?.expires)
    }

    /// Removes the target's connection that has been idle longest.
    pub(super) fn take_oldest(&self, target: TargetId) -> Option<IdleConnection> {
        let mut by_target = self.by_target.borrow_mut();
        let idle = by_target.get_mut(&target).filter(|idle| !idle.is_empty());
        idle.map(|idle| idle.remove(0))
    }

    /// Drops closed and expired connections, and those to targets that are not in service.
    pub(crate) fn reap(&self, now: Instant, may_keep: MayKeep<'_>) {
        let mut by_target = self.by_target.borrow_mut();
        for (target, idle) in by_target.iter_mut() {
            idle.retain(|idle| idle.is_alive(now) && may_keep(*target, idle.permit.is_some()));
            idle.iter().for_each(|idle| idle.upstream.probe_while_idle());
        }
        by_target.retain(|_, idle| !idle.is_empty());
    }
}

/// Idle tunnel streams. Only requests that can be retried use them: an agent may close an idle
/// stream at any moment, whereas it always acknowledges a new one that it accepts.
#[derive(Debug, Default)]
pub(crate) struct IdleTunnelStreams(Rc<IdlePool>);

impl IdleTunnelStreams {
    /// See [`IdlePool::take`].
    pub(crate) fn take(&self, lease: &Lease, reuse_check: ReuseCheck) -> Option<Upstream> {
        if may_reuse_stream(lease, reuse_check) { self.0.take(lease, reuse_check) } else { None }
    }

    /// Keeps a stream for the rest of its reuse period, but only if its request could itself have
    /// reused one. Otherwise streams would pile up.
    pub(crate) fn put(
        &self,
        lease: &Lease,
        upstream: Upstream,
        reuse_check: ReuseCheck,
        now: Instant,
    ) {
        let Some(until) = upstream
            .reuse_until
            .filter(|until| may_reuse_stream(lease, reuse_check) && now < *until)
        else {
            return;
        };
        let connection = IdleConnection { upstream, expires: until, permit: None };
        self.0.put(lease.id(), connection, lease.pool().config.max_idle);
        if Rc::strong_count(&self.0) == 1 {
            let pool = Rc::clone(&self.0);
            drop(rt::spawn_local(async move {
                while !pool.by_target.borrow().is_empty() {
                    rt::sleep(STREAM_REUSE_PERIOD / 2).await;
                    pool.reap(Instant::now(), &|_, _| true);
                }
            }));
        }
    }
}

fn may_reuse_stream(lease: &Lease, reuse_check: ReuseCheck) -> bool {
    reuse_check == ReuseCheck::Runtime
        && lease.pool().config.retry.on_stale
        // Behind each idle stream is a connection to the agent's server.
        && lease.target().max_connections.is_none()
}
