//! The logs that a configuration names: the access log, written by the workers, and the audit log
//! of the admin API.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use evenkeel_config::{AccessLog, Config, LineFormat, LogField};

use crate::access_log::{LogLines, LogWriter};
use crate::log::file::{self, LogError, ReopeningFile};
use crate::log::sink::{Log, LogChange, LogSettings, OpenedLog, open};
use crate::log::writer::{LineBatch, Sink, WriterHandle};

/// The logs currently in use.
#[derive(Debug)]
pub struct Logs {
    access: Log<AccessLog>,
    audit: Log<AuditFile>,
    audit_dropped: Arc<AtomicU64>,
}

/// The logs of a new configuration, with their opened files.
pub struct OpenedLogs {
    access: OpenedLog<AccessLog>,
    audit: OpenedLog<AuditFile>,
}

/// Prepared changes to the logs, to be committed when the reload can no longer fail.
pub struct LogChanges {
    access: LogChange<AccessLog>,
    audit: LogChange<AuditFile>,
}

impl OpenedLogs {
    /// Opens the files that the configuration names, before anything is changed.
    pub async fn of(config: &Config) -> Self {
        let audit = config.admin.as_ref().and_then(|admin| admin.audit_log.clone());
        Self {
            access: open(config.access_log.clone()).await,
            audit: open(audit.map(AuditFile)).await,
        }
    }
}

/// Which logs would prevent a start, each with the key that names it. Creates nothing.
pub fn check(config: &Config) -> impl Iterator<Item = (&'static str, LogError)> {
    let access = config.access_log.as_ref().and_then(|log| log.path.as_deref());
    let audit = config.admin.as_ref().and_then(|admin| admin.audit_log.as_deref());
    let logs =
        [("access_log.path", AccessLog::NAME, access), ("admin.audit_log", AuditFile::NAME, audit)];
    logs.into_iter().filter_map(|(key, log, path)| {
        let (path, cause) = (path?, file::check(path?).err()?);
        Some((key, LogError { log, path: Some(path.to_owned()), cause }))
    })
}

impl Logs {
    /// Opens the logs of the first configuration. `inherited`: the [`Logs::open_files`] of the old
    /// process of an upgrade.
    ///
    /// # Errors
    /// If one of them cannot be written.
    pub async fn start(
        config: &Config,
        inherited: Vec<(PathBuf, OwnedFd)>,
    ) -> Result<Self, LogError> {
        let logs = Self { access: Log::off(), audit: Log::off(), audit_dropped: Arc::default() };
        let mut opened = OpenedLogs::of(config).await;
        opened.access.or_inherit(&inherited);
        opened.audit.or_inherit(&inherited);
        let changes = logs.prepare(opened)?;
        logs.commit(changes);
        Ok(logs)
    }

    /// Decides how to get from the current logs to `opened`.
    ///
    /// # Errors
    /// If a new one cannot be written. Nothing has changed then.
    pub fn prepare(&self, opened: OpenedLogs) -> Result<LogChanges, LogError> {
        Ok(LogChanges {
            access: self.access.prepare(opened.access)?,
            audit: self.audit.prepare(opened.audit)?,
        })
    }

    /// Commits the changes. Returns whether the workers need a new [`Logs::access`].
    pub fn commit(&self, changes: LogChanges) -> bool {
        self.audit.commit(changes.audit);
        self.access.commit(changes.access)
    }

    /// Where workers send their lines; `None` if the access log is off.
    pub fn access(&self) -> Option<LogWriter> {
        let AccessLog { format, mut fields, headers, .. } = self.access.settings()?;
        if format == LineFormat::Combined {
            let user = fields.has(LogField::User).then_some(LogField::User);
            fields = [LogField::Referer, LogField::UserAgent].into_iter().chain(user).collect();
        }
        Some(LogWriter { sender: self.access.sender()?, format, fields, headers })
    }

    /// Writes a line of the audit log without blocking. Returns `false` if that log is off.
    pub fn audit(&self, line: String) -> bool {
        let Some(sender) = self.audit.sender() else { return false };
        if sender.try_send(AuditLine(line, Arc::clone(&self.audit_dropped))).is_err() {
            self.audit_dropped.fetch_add(1, Relaxed);
        }
        true
    }

    /// How many lines the audit log has lost.
    pub fn audit_dropped(&self) -> u64 {
        self.audit_dropped.load(Relaxed)
    }

    /// A duplicate of each open file, with its configured path.
    pub fn open_files(&self) -> Vec<(PathBuf, OwnedFd)> {
        self.access.open_file().into_iter().chain(self.audit.open_file()).collect()
    }

    /// Reopens the files after they were rotated.
    pub async fn reopen(&self) {
        self.access.reopen().await;
        self.audit.reopen().await;
    }

    /// Gives the writers a moment to finish, once the workers have ended.
    pub fn finish(&self) {
        let written = [self.access.end(), self.audit.end()];
        written.iter().flatten().for_each(WriterHandle::wait);
    }
}

impl LogSettings for AccessLog {
    type Lines = LogLines;
    const NAME: &'static str = "access log";
    const THREAD: &'static str = "access-log";
    /// 32 MiB in all.
    const MAX_PENDING: usize = 1024;
    const MODE: u32 = 0o666;

    fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }
}

impl LineBatch for LogLines {
    fn bytes(&self) -> &[u8] {
        self.bytes()
    }

    fn lost(&self, lines: u64) {
        self.lost(lines);
    }
}

/// `[admin] audit_log`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct AuditFile(PathBuf);

impl LogSettings for AuditFile {
    type Lines = AuditLine;
    const NAME: &'static str = "audit log";
    const THREAD: &'static str = "audit-log";
    /// More changes than an operator makes while a disk hangs for a moment.
    const MAX_PENDING: usize = 1024;
    const MODE: u32 = 0o640;

    fn path(&self) -> Option<&Path> {
        Some(&self.0)
    }

    fn destination(&self, file: Arc<File>) -> Sink {
        Box::new(ReopeningFile { path: self.0.clone(), file, mode: Self::MODE })
    }
}

/// A line, and the counter to increase if it is lost.
#[derive(Debug, Default)]
struct AuditLine(String, Arc<AtomicU64>);

impl LineBatch for AuditLine {
    fn bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    fn lost(&self, lines: u64) {
        self.1.fetch_add(lines, Relaxed);
    }
}
