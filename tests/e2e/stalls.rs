//! For scenarios in which a healthy target must always respond within a short timeout. There is
//! no single step to measure, so a thread watches for stalls of the machine.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use evenkeel_testkit::timing::{TimedStep, retry_if_late};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs a scenario as [`retry_if_late`] does. It is late if this process stalled for half of the
/// timeout.
pub(crate) fn retry_if_stalled(timeout: Duration, scenario: impl Fn()) {
    retry_if_late(|| {
        let _watch = StallDetector::begin(timeout / 2);
        scenario();
    });
}

/// Reports to [`retry_if_late`] a step that another thread has measured.
pub(crate) fn note_step(took: Duration, allowed: Duration) {
    drop(TimedStep::within(allowed.saturating_sub(took)));
}

/// Records the longest stall when it is dropped, whether the scenario succeeded or panicked.
struct StallDetector {
    allowed: Duration,
    stop: Sender<()>,
    longest: Option<JoinHandle<Duration>>,
}

impl StallDetector {
    fn begin(allowed: Duration) -> Self {
        let (stop, stopped) = channel();
        let mut last = Instant::now();
        let longest = thread::spawn(move || {
            let mut longest = Duration::ZERO;
            loop {
                let continues =
                    stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout);
                let now = Instant::now();
                longest = longest.max(now.duration_since(last));
                last = now;
                if !continues {
                    return longest;
                }
            }
        });
        Self { allowed, stop, longest: Some(longest) }
    }
}

impl Drop for StallDetector {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        if let Some(Ok(longest)) = self.longest.take().map(JoinHandle::join) {
            note_step(longest, self.allowed);
        }
    }
}
