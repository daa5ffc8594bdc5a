//! The thread of the elections. The control plane may take longer to apply a large configuration
//! than a backup waits for an advertisement.

use std::io;
use std::thread::JoinHandle;

use evenkeel_telemetry::log::inherit;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// Dropping it blocks until its tasks are dropped, which releases their addresses.
pub(crate) struct ElectionThread {
    pub(crate) runtime: Handle,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl ElectionThread {
    pub(crate) fn start() -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let (report, started) = std::sync::mpsc::sync_channel(1);
        let thread = std::thread::Builder::new().name("vrrp".into()).spawn(inherit(move || {
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    let _ = report.send(Ok(runtime.handle().clone()));
                    let _ = runtime.block_on(stopped);
                }
                Err(error) => drop(report.send(Err(error))),
            }
        }))?;
        let runtime = started.recv().map_err(io::Error::other)??;
        Ok(Self { runtime, stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for ElectionThread {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
