//! One log of the configuration: opening it, reopening it after rotation, and replacing it on a
//! reload.

use std::fmt;
use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tracing::warn;

use crate::log::file::{self, LogError};
use crate::log::writer::{BackgroundWriter, LineBatch, Sink, WriterHandle};

/// If opening a file takes longer than this, for example on a network disk, it counts as failed.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings of one kind of log.
pub(crate) trait LogSettings: fmt::Debug + Clone + PartialEq + Send + 'static {
    /// The batches that it is written in.
    type Lines: LineBatch;
    const NAME: &'static str;
    /// The name of the thread that writes it.
    const THREAD: &'static str;
    /// How many [`LogSettings::Lines`] may be pending.
    const MAX_PENDING: usize;
    /// Permissions of a new file, before the umask.
    const MODE: u32;

    /// `None`: standard output.
    fn path(&self) -> Option<&Path>;

    fn destination(&self, file: Arc<File>) -> Sink {
        Box::new(file)
    }
}

/// A log, or `None` if it is off.
#[derive(Debug)]
pub(crate) struct Log<S: LogSettings>(Mutex<Option<ActiveLog<S>>>);

/// A log that is on.
#[derive(Debug)]
pub(crate) struct ActiveLog<S: LogSettings> {
    settings: S,
    writer: BackgroundWriter<S::Lines>,
    /// Weak, so that a rotated file is closed as soon as the writer has left it.
    file: Weak<File>,
}

/// A log's future settings, with its opened file.
pub(crate) struct OpenedLog<S>(Option<(S, Result<File, LogError>)>);

/// A prepared change to a log, to be committed when the reload can no longer fail.
pub(crate) enum LogChange<S: LogSettings> {
    Keep,
    /// Continue in this file.
    Reopen(Arc<File>),
    /// Replace the log, or turn it off.
    Replace(Option<ActiveLog<S>>),
}

/// Opens a log's file on another thread, so that a hung disk cannot block the control plane.
pub(crate) async fn open<S: LogSettings>(settings: Option<S>) -> OpenedLog<S> {
    let Some(settings) = settings else { return OpenedLog(None) };
    let path = settings.path().map(Path::to_owned);
    let opening = tokio::task::spawn_blocking(move || match path {
        Some(path) => file::open(&path, S::MODE),
        None => file::stdout(),
    });
    let opened = match tokio::time::timeout(OPEN_TIMEOUT, opening).await {
        Ok(opened) => opened.unwrap_or_else(|defect| Err(defect.to_string())),
        Err(_) => Err(format!("its disk did not respond within {} s", OPEN_TIMEOUT.as_secs())),
    };
    let opened = opened.map_err(|cause| failed(&settings, cause));
    OpenedLog(Some((settings, opened)))
}

impl<S: LogSettings> OpenedLog<S> {
    /// If the file could not be opened, continues in the one that the old process of an upgrade has
    /// open under the same path.
    pub(crate) fn or_inherit(&mut self, files: &[(PathBuf, OwnedFd)]) {
        let Some((settings, opened)) = &mut self.0 else { return };
        let Err(error) = &*opened else { return };
        let inherited = files.iter().find(|(path, _)| settings.path() == Some(path.as_path()));
        if let Some(Ok(file)) = inherited.map(|(_, file)| file.try_clone()) {
            warn!("{error}; the open file stays in use");
            *opened = Ok(file.into());
        }
    }
}

fn failed<S: LogSettings>(settings: &S, cause: String) -> LogError {
    LogError { log: S::NAME, path: settings.path().map(Path::to_owned), cause }
}

impl<S: LogSettings> Log<S> {
    pub(crate) fn off() -> Self {
        Self(Mutex::new(None))
    }

    /// Prepares the change from the current log to `to`. If merely reopening the same file fails,
    /// a warning is logged instead, since that is no reason to reject a reload.
    ///
    /// # Errors
    /// If the log is to be replaced, and cannot be. Nothing has changed then.
    pub(crate) fn prepare(&self, to: OpenedLog<S>) -> Result<LogChange<S>, LogError> {
        let Some((settings, file)) = to.0 else { return Ok(LogChange::Replace(None)) };
        let is_same = self.lock().as_ref().is_some_and(|now| now.settings == settings);
        match file.map(Arc::new) {
            Ok(file) if is_same => Ok(LogChange::Reopen(file)),
            Ok(file) => {
                let weak = Arc::downgrade(&file);
                let writer =
                    BackgroundWriter::start(S::THREAD, settings.destination(file), S::MAX_PENDING);
                let writer = writer.map_err(|error| failed(&settings, error.to_string()))?;
                Ok(LogChange::Replace(Some(ActiveLog { settings, writer, file: weak })))
            }
            Err(error) if is_same => {
                warn!("{error}; the open file stays in use");
                Ok(LogChange::Keep)
            }
            Err(error) => Err(error),
        }
    }

    /// Commits the change. Returns whether senders must get a new [`Log::sender`].
    pub(crate) fn commit(&self, change: LogChange<S>) -> bool {
        let mut now = self.lock();
        match (change, &mut *now) {
            (LogChange::Keep, _) | (LogChange::Replace(None), None) => false,
            (LogChange::Reopen(file), Some(now)) => {
                now.file = Arc::downgrade(&file);
                now.writer.switch_to(now.settings.destination(file));
                false
            }
            (LogChange::Reopen(_), None) => false,
            (LogChange::Replace(next), _) => {
                // The old writer finishes everything, and ends with its last sender.
                *now = next;
                true
            }
        }
    }

    /// Reopens the file. If that fails, a warning is logged and the old file stays in use.
    pub(crate) async fn reopen(&self) {
        let opened = open(self.settings()).await;
        // If a reload has replaced the log meanwhile, its file is already new.
        if let Ok(change @ LogChange::Reopen(_)) = self.prepare(opened) {
            self.commit(change);
        }
    }

    /// The current settings; `None` if it is off.
    pub(crate) fn settings(&self) -> Option<S> {
        self.lock().as_ref().map(|now| now.settings.clone())
    }

    /// Its path and a duplicate of its open file; `None` if it has none.
    pub(crate) fn open_file(&self) -> Option<(PathBuf, OwnedFd)> {
        let now = self.lock();
        let ActiveLog { settings, file, .. } = now.as_ref()?;
        let path = settings.path()?.to_owned();
        let duplicate = file.upgrade()?.as_fd().try_clone_to_owned().ok()?;
        Some((path, duplicate))
    }

    /// Where lines are sent; `None` if it is off.
    pub(crate) fn sender(&self) -> Option<SyncSender<S::Lines>> {
        self.lock().as_ref().map(|now| now.writer.sender())
    }

    /// Turns it off. What was sent is still written; wait for that once all senders are dropped.
    pub(crate) fn end(&self) -> Option<WriterHandle> {
        self.lock().take().map(|now| now.writer.into_handle())
    }

    fn lock(&self) -> MutexGuard<'_, Option<ActiveLog<S>>> {
        self.0.lock()
    }
}
