//! Keeps the logouts and the latest refresh tokens in the state folder. After a restart, a cookie would
//! otherwise outlast its logout, or bring a token that a WebSocket has spent meanwhile.
//!
//! The file has a line with its version, and then one session per line. Changes are appended, and the
//! order of the lines does not matter.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use evenkeel_disk::{FileAccess, write_state};
use evenkeel_net::task::spawn_blocking;
use evenkeel_state::SessionRenewals;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::balancer::Balancer;
use crate::config::loader::read_regular;
use crate::lifecycle::{BoxFuture, Subsystem, Tasks};
use crate::process::state_dir::instance_path;

const VERSION_LINE: &str = "evenkeel sessions 1";
const EXTENSION: &str = "sessions";
/// A full table of long tokens fits, with the changes that may follow it.
const MAX_FILE_BYTES: usize = 512 << 20;
/// The file is written anew once it has as many appended lines as others, and at least this many.
const MIN_APPENDED: usize = 1_000;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// The longest wait for reading the file at a start, or for writing it at a shutdown.
const DISK_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct StoredLogins {
    balancer: Arc<Balancer>,
    is_program: bool,
    /// A write holds this lock until the disk has responded.
    writer: Arc<tokio::sync::Mutex<Writer>>,
    /// The new process of an upgrade writes the file.
    is_handed_over: AtomicBool,
}

/// Its functions block.
#[derive(Default)]
struct Writer {
    cursor: u64,
    /// The file that has all changes up to the cursor, and how many more lines may be appended to it.
    written: Option<(PathBuf, usize)>,
}

impl StoredLogins {
    pub(super) async fn restore(balancer: &Arc<Balancer>, is_program: bool) -> Arc<Self> {
        let store = Self {
            balancer: Arc::clone(balancer),
            is_program,
            writer: Arc::default(),
            is_handed_over: AtomicBool::new(false),
        };

        if let Some(path) = store.path()
            && path.exists()
        {
            let renewals = Arc::clone(balancer.registry.renewals());
            let _ = timeout(DISK_TIMEOUT, spawn_blocking(move || read(&path, &renewals))).await;
        }
        Arc::new(store)
    }

    fn path(&self) -> Option<PathBuf> {
        let config = &self.balancer.registry.snapshot().base;
        let path = instance_path(config, self.balancer.file.as_deref(), self.is_program)?;
        Some(path.with_extension(EXTENSION))
    }

    async fn store_changes(self: Arc<Self>) {
        let renewals = self.balancer.registry.renewals();
        let mut changes = renewals.subscribe();
        // The old process of an upgrade may have passed records that the file lacks.
        if !renewals.export(&mut 0).is_empty() {
            changes.mark_changed();
        }
        let mut is_failing = false;

        while changes.changed().await.is_ok() {
            sleep(POLL_INTERVAL).await;
            changes.mark_unchanged();
            let result = self.flush().await;

            let was_failing = std::mem::replace(&mut is_failing, result.is_err());
            if !was_failing && let Err(error) = result {
                warn!(%error, "logouts and refresh tokens are not stored, so a restart would forget them");
            }
            if is_failing {
                sleep(RETRY_DELAY).await;
            }
            if is_failing || self.is_handed_over.load(Relaxed) {
                changes.mark_changed();
            }
        }
    }

    async fn flush(&self) -> io::Result<()> {
        let mut writer = Arc::clone(&self.writer).lock_owned().await;
        if self.is_handed_over.load(Relaxed) {
            // If the upgrade fails, the new process may have replaced the file.
            writer.written = None;
            return Ok(());
        }

        let Some(path) = self.path() else { return Ok(()) };
        let renewals = Arc::clone(self.balancer.registry.renewals());
        spawn_blocking(move || writer.store(&renewals, path)).await.map_err(io::Error::other)?
    }
}

impl Subsystem for Arc<StoredLogins> {
    fn run<'f>(&'f mut self, tasks: &'f Tasks) -> BoxFuture<'f, ()> {
        tasks.spawn("stored logins", Self::clone(self).store_changes());
        Box::pin(async {})
    }

    fn freeze(&mut self) {
        self.is_handed_over.store(true, Relaxed);
    }

    fn upgrade_failed(&mut self) {
        self.is_handed_over.store(false, Relaxed);
    }

    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            // The task has reported a folder that cannot be written.
            let _ = timeout(DISK_TIMEOUT, self.flush()).await;
        })
    }
}

impl Writer {
    fn store(&mut self, renewals: &SessionRenewals, path: PathBuf) -> io::Result<()> {
        let changes = renewals.export(&mut self.cursor);
        if let Some((written, room)) = self.written.take()
            && written == path
            && changes.len() <= room
            && append(&path, &changes).is_ok()
        {
            self.written = Some((path, room - changes.len()));
            return Ok(());
        }

        let all = renewals.export(&mut 0);
        if !all.is_empty() {
            write_state(
                &path,
                &format!("{VERSION_LINE}\n{}\n", all.join("\n")),
                FileAccess::Owner,
            )?;
            self.written = Some((path, all.len().max(MIN_APPENDED)));
        }
        Ok(())
    }
}

fn append(path: &Path, lines: &[String]) -> io::Result<()> {
    if lines.is_empty() {
        return Ok(());
    }

    let mut file = File::options().append(true).open(path)?;
    file.write_all((lines.join("\n") + "\n").as_bytes())?;
    file.sync_data()
}

fn read(path: &Path, renewals: &SessionRenewals) {
    let text = match read_regular(path, MAX_FILE_BYTES) {
        Ok(text) => text,
        Err(_) if !path.exists() => return,
        Err(error) => return warn!(%error, "the logouts in {} cannot be read", path.display()),
    };

    let mut lines = text.lines();
    if lines.next() == Some(VERSION_LINE) {
        lines.for_each(|line| renewals.import(line));
    } else {
        warn!("the logouts in {} have an unknown format", path.display());
    }
}
