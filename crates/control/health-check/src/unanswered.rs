//! Lets the probes of a stalled MySQL server wait on one connection.
//!
//! The kernel accepts connections for a stalled server, which later counts each closed one as a handshake
//! error. So after a few timeouts in a row, a probe leaves its connection to the next one.

use std::fmt;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::transport::Transport;

/// This many connections are closed first, since one may hang while the server works.
const MAX_CLOSED: u32 = 5;
/// A machine that is switched off does not close its connections.
const MAX_AGE: Duration = Duration::from_secs(60);

/// The connections of one check that have had no greeting.
#[derive(Default)]
pub(crate) struct UnansweredConnections(Mutex<State>);

#[derive(Default)]
struct State {
    in_a_row: u32,
    kept: Option<Transport>,
    /// When the kept connection was first kept.
    since: Option<Instant>,
}

impl UnansweredConnections {
    /// The connection that the last probe has left.
    pub(crate) fn take(&self) -> Option<Transport> {
        let mut state = self.0.lock();
        let kept = state.kept.take();
        if kept.is_some() && state.since.is_some_and(|since| since.elapsed() < MAX_AGE) {
            return kept;
        }
        state.since = None;
        None
    }

    /// A probe has ended before the greeting.
    pub(crate) fn handle_timeout(&self, transport: Transport) {
        let mut state = self.0.lock();
        state.in_a_row = state.in_a_row.saturating_add(1);
        if state.in_a_row > MAX_CLOSED {
            state.since.get_or_insert_with(Instant::now);
            state.kept = Some(transport);
        }
    }

    /// The server has sent something, or has closed the connection.
    pub(crate) fn handle_answer(&self) {
        *self.0.lock() = State::default();
    }
}

impl fmt::Debug for UnansweredConnections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnansweredConnections").finish_non_exhaustive()
    }
}
