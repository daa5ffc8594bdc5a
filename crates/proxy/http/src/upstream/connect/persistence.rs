//! Finds out whether a target keeps its HTTP/1 connections open after a response.
//!
//! uWSGI closes each one without `Connection: close`. A request that it gets just before is lost, and a
//! POST cannot be repeated. So such a request reuses a connection only after one has served a second
//! request, or has stayed open for a while.

use std::time::Duration;

use evenkeel_net::rt::{self, Instant};
use evenkeel_state::Lease;

use crate::upstream::connection::Upstream;
use crate::upstream::idle_pool::IdleConnection;

/// A server that closes after each response has done so within this time.
const MIN_OPEN_TIME: Duration = Duration::from_millis(100);
const DIALS_PER_WAIT: u64 = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Returns true, and tells the target, if this connection has stayed open.
pub(super) fn is_shown_by(idle: &IdleConnection, lease: &Lease) -> bool {
    let timeout = lease.pool().config.keep_alive_timeout;
    let is_old = idle.expires + MIN_OPEN_TIME <= Instant::now() + timeout;

    let has_stayed_open = is_old && !idle.upstream.is_stale(true);
    if has_stayed_open {
        lease.target().live.set_keeps_connections(true);
    }
    has_stayed_open
}

/// Whether a request should wait for [`stays_open`]. A target at its `max_connections` has no room for a
/// new connection, and a quick sender of such requests leaves none idle for long enough.
pub(super) fn is_worth_a_wait(lease: &Lease) -> bool {
    lease.target().has_surplus_connections()
        || lease.counters().connects.read().is_multiple_of(DIALS_PER_WAIT)
}

/// Waits until the connection has stayed open, or has closed.
pub(super) async fn stays_open(upstream: &Upstream, lease: &Lease) -> bool {
    let live = &lease.target().live;
    let until = Instant::now() + MIN_OPEN_TIME;

    while !upstream.is_stale(true) {
        if live.keeps_connections() || Instant::now() >= until {
            live.set_keeps_connections(true);
            return true;
        }
        rt::sleep(POLL_INTERVAL).await;
    }
    false
}
