//! How far this process is in being replaced.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use evenkeel_net::process::signal_process;
use tokio::sync::{Mutex, Notify, watch};

/// How long a request to stop waits for an upgrade in progress, before it kills the new process.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct UpgradeProgress {
    /// Locked during an upgrade.
    pub(super) running: Mutex<()>,
    /// The new process, until it has taken over or failed; otherwise 0.
    pub(super) starting: AtomicU32,
    /// This process has stopped accepting, unless the new one fails.
    pub(super) is_handing_over: AtomicBool,
    /// Notified once that is final.
    pub(crate) replaced: Notify,
    /// The number of open control channels from newer processes. The serving process keeps one
    /// open for as long as it runs.
    pub(super) channels: watch::Sender<usize>,
    /// Notified when the serving process ends its grace period.
    pub(crate) exit: Notify,
}

impl UpgradeProgress {
    /// Waits until no upgrade is in progress.
    pub(crate) async fn finish(&self) {
        while tokio::time::timeout(FINISH_TIMEOUT, self.running.lock()).await.is_err() {
            signal_process(self.starting.load(Relaxed), libc::SIGKILL);
        }
    }

    /// Waits until no newer process has a control channel to this one.
    pub(crate) async fn disconnected(&self) {
        let _ = self.channels.subscribe().wait_for(|open| *open == 0).await;
    }
}
