//! What the watchdog can see of a worker without its help.

use std::os::fd::OwnedFd;
use std::sync::{Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

use evenkeel_base::BindAddr;
use evenkeel_net::process::Thread;
use evenkeel_net::rt;
use evenkeel_state::Counter;

const BEAT: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(crate) struct Pulse {
    pub(crate) beats: Counter,
    pub(crate) thread: OnceLock<Thread>,
    sockets: Mutex<Vec<(BindAddr, Weak<OwnedFd>)>>,
}

impl Pulse {
    /// Never ends. As a part of the worker's main future, it does not queue behind tasks: a worker that is only busy beats.
    pub(crate) async fn beat(&self) {
        let _ = self.thread.set(Thread::current());
        loop {
            self.beats.add(1);
            rt::sleep(BEAT).await;
        }
    }

    /// The worker accepts from this socket, until it closes it.
    pub(crate) fn accepts(&self, at: BindAddr, socket: Weak<OwnedFd>) {
        let mut sockets = self.sockets.lock().unwrap_or_else(PoisonError::into_inner);
        sockets.retain(|(_, socket)| socket.strong_count() > 0);
        sockets.push((at, socket));
    }

    /// A copy of each such socket.
    pub(crate) fn sockets(&self) -> Vec<(BindAddr, OwnedFd)> {
        // The worker may have stalled just there.
        let Ok(sockets) = self.sockets.try_lock() else { return Vec::new() };
        sockets
            .iter()
            .filter_map(|(at, socket)| Some((at.clone(), socket.upgrade()?.try_clone().ok()?)))
            .collect()
    }
}
