//! Postpones a worker's timeouts after the process was paused.
//!
//! When a stopped process or a migrated virtual machine continues, timers fire before the runtime has
//! seen what has arrived meanwhile. One poll of the sockets is not enough: it returns a limited number
//! of events, and a response over HTTP/2 or a tunnel passes through another task first.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

/// A heartbeat that is this late shows a pause.
const MIN_PAUSE: Duration = Duration::from_millis(250);
/// How long timeouts wait after a pause.
const GRACE_PERIOD: Duration = Duration::from_millis(250);

thread_local! {
    static NEXT_HEARTBEAT: Cell<Option<Instant>> = const { Cell::new(None) };
    static GRACE_END: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Announces that this thread calls again after `interval`, unless it is paused.
pub fn expect_heartbeat(interval: Duration) {
    let now = Instant::now();
    detect(now);
    NEXT_HEARTBEAT.set(Some(now + interval));
}

/// The time until which a timeout that has just expired must wait, if there was a pause.
#[cold]
pub(crate) fn grace_end() -> Option<Instant> {
    let now = Instant::now();
    detect(now);
    GRACE_END.get().filter(|end| now < *end)
}

fn detect(now: Instant) {
    if NEXT_HEARTBEAT.get().is_some_and(|due| now >= due + MIN_PAUSE) {
        NEXT_HEARTBEAT.set(None);
        GRACE_END.set(Some(now + GRACE_PERIOD));
    }
}
