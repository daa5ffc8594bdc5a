//! With `store_bans`, keeps the operator's bans in a file, so that they outlast a restart.
//!
//! The file has a line with its version, one with the time of writing in milliseconds, and then one
//! [`BanRecord`] per line. Records keep their versions, so a ban that another node has lifted meanwhile
//! stays lifted.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use evenkeel_bans::{BanRecord, ChangeCursor};
use evenkeel_disk::{ReplaceOptions, replace_file};
use evenkeel_net::task::spawn_blocking;
use tokio::sync::Mutex;
use tracing::warn;

use crate::balancer::Balancer;
use crate::config::loader::read_regular;
use crate::lifecycle::{BoxFuture, Subsystem, Tasks};
use crate::process::state_dir::bans_file;
use crate::upgrade::protocol::InheritedState;

const VERSION_LINE: &str = "evenkeel bans 1";
/// A full table of bans fits.
const MAX_FILE_BYTES: usize = 32 << 20;
/// Each write replaces the whole file, and a script may add thousands of bans in a row.
const PAUSE_PER_RECORD: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// A hung disk delays a shutdown or an upgrade by at most this time.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct StoredBans(Arc<Mutex<Writer>>);

struct Writer {
    balancer: Arc<Balancer>,
    cursor: ChangeCursor,
    /// The file that has all changes up to the cursor.
    written: Option<PathBuf>,
    is_failing: bool,
    /// The time to wait after the last write.
    pause: Duration,
}

impl StoredBans {
    /// Applies the stored bans. In an upgrade, the old process passes them instead.
    pub(super) fn restore(balancer: &Arc<Balancer>, is_upgrade: bool) -> Self {
        let bans = balancer.registry.bans();
        if !is_upgrade
            && let Some(path) = path(balancer)
            && bans.merge(read(&path))
        {
            bans.publish();
        }

        let balancer = Arc::clone(balancer);
        let writer = Writer {
            balancer,
            cursor: ChangeCursor::default(),
            written: None,
            is_failing: false,
            pause: Duration::ZERO,
        };
        Self(Arc::new(Mutex::new(writer)))
    }

    /// Stores the latest changes without waiting for the pause.
    async fn store_at_once(&self) {
        let store = async { self.0.lock().await.store().await };
        drop(tokio::time::timeout(FINAL_WRITE_TIMEOUT, store).await);
    }
}

impl Subsystem for StoredBans {
    fn run<'f>(&'f mut self, tasks: &'f Tasks) -> BoxFuture<'f, ()> {
        let writer = Arc::clone(&self.0);
        tasks.spawn("stored bans", async move {
            let registry = Arc::clone(&writer.lock().await.balancer.registry);
            let mut bans = registry.bans().subscribe();
            let mut configurations = registry.subscribe();

            loop {
                let is_stored = writer.lock().await.store().await;
                let pause = std::mem::take(&mut writer.lock().await.pause);
                tokio::time::sleep(pause).await;

                tokio::select! {
                    Ok(()) = bans.changed() => {}
                    Ok(()) = configurations.changed() => {}
                    () = tokio::time::sleep(RETRY_DELAY), if !is_stored => {}
                    else => return,
                }
            }
        });
        Box::pin(async {})
    }

    /// The new process may be of a release that never writes the file.
    fn hand_over<'f>(&'f mut self, _: &'f mut InheritedState) -> BoxFuture<'f, io::Result<()>> {
        Box::pin(async {
            self.store_at_once().await;
            Ok(())
        })
    }

    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(self.store_at_once())
    }
}

impl Writer {
    /// Returns false if the file could not be written.
    async fn store(&mut self) -> bool {
        // After an upgrade, the file belongs to the new process.
        let path = path(&self.balancer).filter(|_| self.balancer.new_process_id().is_none());
        let Some(path) = path else {
            self.written = None;
            return true;
        };

        let registry = &self.balancer.registry;
        let has_changed =
            registry.bans().records(&mut self.cursor).iter().any(BanRecord::is_by_operator);
        if !has_changed && self.written.as_ref() == Some(&path) {
            return true;
        }

        let mut records = registry.bans().records(&mut ChangeCursor::default());
        records.retain(BanRecord::is_by_operator);
        self.written = None;
        self.pause = MAX_PAUSE.min(PAUSE_PER_RECORD.saturating_mul(records.len() as u32));

        let writing = spawn_blocking(move || write(&path, &records).map(|()| path));
        match writing.await.unwrap_or_else(|error| Err(error.into())) {
            Ok(path) => self.written = Some(path),
            Err(error) => {
                registry.limits().report_unstored("bans", RETRY_DELAY);
                if !self.is_failing {
                    warn!(%error, "a restart would lift the bans; set `state_dir` to a writable folder");
                }
            }
        }
        self.is_failing = self.written.is_none();
        !self.is_failing
    }
}

fn path(balancer: &Balancer) -> Option<PathBuf> {
    bans_file(&balancer.registry.snapshot().base, balancer.file.as_deref())
}

fn read(path: &Path) -> Vec<BanRecord> {
    let text = match read_regular(path, MAX_FILE_BYTES) {
        Ok(text) => text,
        Err(_) if !path.exists() => return Vec::new(),
        Err(error) => {
            warn!(%error, "the bans in {} cannot be read, and are not applied", path.display());
            return Vec::new();
        }
    };
    let mut lines = text.lines();

    let (Some(VERSION_LINE), Some(Ok(written_ms))) = (lines.next(), lines.next().map(str::parse))
    else {
        warn!("the bans in {} have an unknown format, and are not applied", path.display());
        return Vec::new();
    };

    let elapsed = now().saturating_sub(Duration::from_millis(written_ms));
    lines.filter_map(|line| line.parse::<BanRecord>().ok()?.after(elapsed)).collect()
}

/// Without records, nothing is written. Those in the file have then expired, since a lifted ban has one too.
fn write(path: &Path, records: &[BanRecord]) -> io::Result<()> {
    if records.is_empty() {
        return Ok(());
    }
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)?;
    }

    let mut lines = vec![VERSION_LINE.to_owned(), now().as_millis().to_string()];
    lines.extend(records.iter().map(BanRecord::to_string));

    // The file has no secret. If only its owner could read it, a change of the account would lift the bans.
    replace_file(path, &(lines.join("\n") + "\n"), &ReplaceOptions::default())
}

fn now() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}
