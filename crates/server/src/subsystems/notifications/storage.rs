//! Keeps the problems that were notified in a file, so that their ends are sent after a restart.
//!
//! The file also has the sites that are in trouble, since only a client can show that this is over.
//! It says whether the process runs, so that the next start can tell a crash from a shutdown.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::limits::MAX_FILE_BYTES;
use evenkeel_disk::{FileAccess, write_state};
use evenkeel_net::task::spawn_blocking;
use evenkeel_notify::StoredState;
use evenkeel_state::{unix_time, uptime};
use tokio::sync::Mutex;
use tracing::warn;

use crate::balancer::Balancer;
use crate::config::loader::read_regular;
use crate::lifecycle::{BoxFuture, Subsystem, Tasks};
use crate::process::state_dir::notifications_file;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A hung disk delays a shutdown by at most this time.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct StoredNotifications(Arc<Mutex<Writer>>);

struct Writer {
    balancer: Arc<Balancer>,
    written: Option<(PathBuf, StoredState)>,
    has_warned: bool,
}

impl StoredNotifications {
    /// Applies the stored records. In an upgrade, the old process passes them instead.
    pub(crate) fn restore(balancer: &Arc<Balancer>, is_upgrade: bool) -> Self {
        let stored = path(balancer).and_then(|path| read(&path)).unwrap_or_default();
        let registry = &balancer.registry;

        let mut crashes = stored.crashes;
        if stored.is_running && !is_upgrade {
            crashes.push(unix_time());
        }
        *registry.notifications().crashes.lock() = crashes;

        if !is_upgrade {
            let mut sites = registry.outcomes().sites();
            for record in &stored.records {
                registry.notifications().inherit(record);
                sites.inherit(record, uptime().as_secs());
            }

            // Whether a pool has targets again is for its probes to show, even without a client.
            let keys: Vec<_> = sites.iter().map(|(key, _)| key.clone()).collect();
            for key in &keys {
                sites.owner(key).clear();
            }
        }

        let writer = Writer { balancer: Arc::clone(balancer), written: None, has_warned: false };
        Self(Arc::new(Mutex::new(writer)))
    }
}

impl Subsystem for StoredNotifications {
    fn run<'f>(&'f mut self, tasks: &'f Tasks) -> BoxFuture<'f, ()> {
        let writer = Arc::clone(&self.0);
        tasks.spawn("stored notifications", async move {
            loop {
                let mut writer = writer.lock().await;
                if !writer.balancer.is_stopping() {
                    writer.store(true).await;
                }
                drop(writer);
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        Box::pin(async {})
    }

    fn drain(&mut self) -> BoxFuture<'_, ()> {
        let store = async {
            let mut writer = self.0.lock().await;
            // After an upgrade, the file belongs to the new process.
            if writer.balancer.new_process.get().is_none() {
                writer.store(false).await;
            }
        };
        Box::pin(async { drop(tokio::time::timeout(FINAL_WRITE_TIMEOUT, store).await) })
    }
}

impl Writer {
    async fn store(&mut self, is_running: bool) {
        let Some(path) = path(&self.balancer) else { return };
        let registry = &self.balancer.registry;

        let mut records = registry.notifications().export();
        records.extend(registry.outcomes().sites().export_troubles());
        let crashes = registry.notifications().recent_crashes(unix_time());
        let content = StoredState { records, is_running, crashes };

        let next = Some((path.clone(), content.clone()));
        if next == self.written {
            return;
        }

        match spawn_blocking(move || write_state(&path, &content.into_json(), FileAccess::Owner))
            .await
        {
            Ok(Ok(())) => self.written = next,
            Ok(Err(error)) if !self.has_warned => {
                self.has_warned = true;
                warn!(%error, "a restart would forget what was notified; set `state_dir` to a writable folder");
            }
            _ => {}
        }
    }
}

/// `None` without `[notify]`.
fn path(balancer: &Balancer) -> Option<PathBuf> {
    let config = &balancer.registry.snapshot().base;
    config.notify.as_ref()?;
    notifications_file(config, balancer.file.as_deref())
}

fn read(path: &Path) -> Option<StoredState> {
    StoredState::from_json(&read_regular(path, MAX_FILE_BYTES).ok()?)
}
