//! The log: plain lines on standard error.

use std::cell::Cell;
use std::fmt::Display;
use std::time::{Duration, Instant};

use evenkeel_types::PoolName;

/// Like `eprintln!`, but does not panic if the terminal or the pipe has gone away.
macro_rules! log {
    ($($argument:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stderr(), $($argument)*);
    }};
}

pub(crate) use log;

/// The shortest time between two lines about the same server.
const FAILURE_INTERVAL: Duration = Duration::from_secs(60);

/// Logs that the server of an endpoint cannot be reached, at a limited rate.
pub(crate) struct FailureLog {
    endpoint: PoolName,
    last_logged: Cell<Option<Instant>>,
}

impl FailureLog {
    pub(crate) fn new(endpoint: PoolName) -> Self {
        Self { endpoint, last_logged: Cell::new(None) }
    }

    pub(crate) fn log(&self, cause: impl Display) {
        if self.last_logged.get().is_none_or(|time| time.elapsed() >= FAILURE_INTERVAL) {
            self.last_logged.set(Some(Instant::now()));
            log!("error: {}: cannot reach the server: {cause}", self.endpoint);
        }
    }
}
