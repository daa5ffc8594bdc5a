//! The state of a worker that the watchdog can read without the worker's cooperation.

use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{OnceLock, Weak};
use std::time::Duration;

use evenkeel_net::budget::TurnTimer;
use evenkeel_net::process::Thread;
use evenkeel_net::{pause, rt};
use evenkeel_state::Counter;
use evenkeel_types::BindAddr;
use parking_lot::Mutex;

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
const LOCK_TIMEOUT: Duration = Duration::from_millis(10);
/// A long turn is reported for a minute, so that any usual scrape interval sees it.
const REPORTED_BEATS: usize = 240;

/// Shows that a worker runs.
#[derive(Debug, Default)]
pub struct Heartbeat {
    /// Grows for as long as the worker runs.
    pub beats: Counter,
    /// The worker's thread, once it has started.
    pub thread: OnceLock<Thread>,
    longest_turn_us: AtomicU64,
    sockets: Mutex<Vec<(BindAddr, Weak<OwnedFd>)>>,
}

impl Heartbeat {
    /// Beats forever. It is part of the worker's main future and does not queue behind tasks, so a
    /// worker that is merely busy still beats.
    pub(crate) async fn beat(&self) {
        let _ = self.thread.set(Thread::current());
        let mut timer = TurnTimer::start();
        let mut longest_us = [0; REPORTED_BEATS];

        for at in (0..REPORTED_BEATS).cycle() {
            self.beats.add(1);
            pause::expect_heartbeat(HEARTBEAT_INTERVAL);
            rt::sleep(HEARTBEAT_INTERVAL).await;

            longest_us[at] = timer.take_longest().as_micros() as u64;
            self.longest_turn_us.store(longest_us.iter().copied().max().unwrap_or(0), Relaxed);
        }
    }

    /// The longest time for which one task has occupied the worker within the last minute.
    pub fn longest_turn(&self) -> Duration {
        Duration::from_micros(self.longest_turn_us.load(Relaxed))
    }

    /// Registers a socket that the worker accepts from, until the worker closes it.
    pub(crate) fn register_socket(&self, at: BindAddr, socket: Weak<OwnedFd>) {
        let mut sockets = self.sockets.lock();
        sockets.retain(|(_, socket)| socket.strong_count() > 0);
        sockets.push((at, socket));
    }

    /// A copy of each socket that the worker accepts from.
    pub fn sockets(&self) -> Vec<(BindAddr, OwnedFd)> {
        // The worker may have stalled while holding the lock.
        let Some(sockets) = self.sockets.try_lock_for(LOCK_TIMEOUT) else { return Vec::new() };
        sockets
            .iter()
            .filter_map(|(at, socket)| Some((at.clone(), socket.upgrade()?.try_clone().ok()?)))
            .collect()
    }
}
