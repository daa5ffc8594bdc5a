//! Decides when a pool of containers holds requests that it cannot serve.
//!
//! A restart has three phases: the old container refuses connections, none exists, and the new one
//! does not listen yet. So a window opens at the first failed dial, and whenever the containers
//! change. After it, requests fail at once, so that a lasting outage does not pile them up.

use std::time::Duration;

use evenkeel_config::{DiscoverySource, Pool};
use parking_lot::Mutex;

/// The name of the source that contributes the routes and pools of containers.
pub const DOCKER_SOURCE: &str = "docker";
/// How long the route of a stopped container stays, and requests wait for its replacement.
pub const CONTAINER_RESTART_TIMEOUT: Duration = Duration::from_secs(10);
/// Failed dials that are further apart belong to different outages.
const OUTAGE_GAP: Duration = Duration::from_secs(60);

/// How long a pool holds a request; `None` if its targets neither are containers nor sleep.
pub(crate) fn hold_timeout(pool: &Pool) -> Option<Duration> {
    (has_containers(pool) || pool.sleep.is_some())
        .then(|| CONTAINER_RESTART_TIMEOUT.max(pool.limits.queue_timeout))
}

/// Whether the targets of a pool are containers that a daemon lists.
pub fn has_containers(pool: &Pool) -> bool {
    let source = pool.discover.as_ref().map(|discover| &discover.discovery_source);
    matches!(source, Some(DiscoverySource::Docker(_)))
        || pool.origin.as_ref().is_some_and(|origin| &*origin.source == DOCKER_SOURCE)
}

/// Workers lock it only for a request that would otherwise fail.
#[derive(Debug, Default)]
pub(crate) struct RestartWindow(Mutex<Window>);

#[derive(Debug, Default)]
struct Window {
    end: Duration,
    /// The last one outside of a window.
    failed_dial: Option<Duration>,
}

impl RestartWindow {
    /// The pool's containers have changed.
    pub(crate) fn handle_change(&self, now: Duration, timeout: Duration) {
        let mut window = self.0.lock();
        *window = Window { end: now + timeout, failed_dial: None };
    }

    /// A request could connect to none of the containers.
    pub(crate) fn handle_failed_dial(&self, now: Duration, timeout: Duration) {
        let mut window = self.0.lock();
        if now < window.end {
            return;
        }

        let previous = window.failed_dial.replace(now);
        if previous.is_none_or(|previous| previous + OUTAGE_GAP <= now) {
            window.end = now + timeout;
        }
    }

    pub(crate) fn is_open(&self, now: Duration) -> bool {
        now < self.0.lock().end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_start_of_an_outage_holds_requests() {
        let at = Duration::from_secs;
        let window = RestartWindow::default();
        assert!(!window.is_open(at(0)));

        for (second, is_open) in [(1, true), (10, true), (11, false), (70, false), (130, true)] {
            window.handle_failed_dial(at(second), at(10));
            assert_eq!(window.is_open(at(second)), is_open, "{second}");
        }

        window.handle_change(at(150), at(10));
        assert!(window.is_open(at(159)) && !window.is_open(at(160)));
    }
}
