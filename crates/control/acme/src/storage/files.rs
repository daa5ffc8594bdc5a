//! Versioned JSON files that survive a crash, a full disk and damage.
//!
//! A file is replaced by write, fsync and rename, and then copied to `FILE.bak` in the same way. A
//! damaged file is set aside as `FILE.broken`, and restored from that copy.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use evenkeel_config::Config;
use evenkeel_disk::{FileAccess, ReplaceOptions, replace_file};
use evenkeel_net::task::spawn_blocking;
use evenkeel_types::decode_text;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tracing::warn;

const FORMAT_VERSION: u64 = 1;
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What `state_dir` is resolved with.
#[derive(Debug, Clone)]
pub struct StateDirs {
    /// Where a relative `state_dir` starts.
    pub config_folder: PathBuf,
    /// Used without `state_dir`.
    pub default: PathBuf,
}

/// A file that cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
pub struct StorageError {
    path: PathBuf,
    source: io::Error,
}

#[derive(Serialize)]
struct Versioned<T> {
    version: u64,
    #[serde(flatten)]
    content: T,
}

impl StateDirs {
    /// The folder for the certificates of a configuration.
    pub fn certificates(&self, config: &Config) -> PathBuf {
        let configured = config.state_dir.as_ref().map(|dir| self.config_folder.join(dir));
        configured.as_ref().unwrap_or(&self.default).join("certificates")
    }
}

impl StorageError {
    pub(crate) fn at(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self { path: path.to_owned(), source }
    }
}

/// Runs disk access off the control plane's thread.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    // Threads would make the simulation differ between runs of one seed.
    if cfg!(test) {
        return work();
    }

    let logs = tracing::dispatcher::get_default(Clone::clone);
    let done = spawn_blocking(move || tracing::dispatcher::with_default(&logs, work));
    match done.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops this task too.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// Reads a file without repairing it. Damage is [`ErrorKind::InvalidData`].
pub(crate) fn peek<T: DeserializeOwned>(path: &Path) -> io::Result<T> {
    #[derive(Deserialize)]
    struct Header {
        version: u64,
    }
    let bytes = fs::read(path)?;
    let text = decode_text(&bytes).map_err(|_| ErrorKind::InvalidData)?;
    // The parser's message may quote a private key.
    let damaged = |_| io::Error::new(ErrorKind::InvalidData, "it is damaged");
    let Header { version } = serde_json::from_str(&text).map_err(damaged)?;
    if version > FORMAT_VERSION {
        let message = format!("it has format version {version}, which needs a newer Evenkeel");
        return Err(io::Error::new(ErrorKind::Unsupported, message));
    }
    serde_json::from_str(&text).map_err(damaged)
}

/// `None` if there is no such file, or it is damaged and has no usable copy.
pub(crate) fn read<T: DeserializeOwned + Serialize>(
    path: &Path,
) -> Result<Option<T>, StorageError> {
    match peek(path) {
        Ok(content) => Ok(Some(content)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) if error.kind() == ErrorKind::InvalidData => Ok(restore(path)),
        Err(error) => Err(StorageError::at(path)(error)),
    }
}

fn restore<T: DeserializeOwned + Serialize>(path: &Path) -> Option<T> {
    let aside = path.with_added_extension("broken");
    let file = path.display();
    let Ok(copy) = peek::<T>(&path.with_added_extension("bak")) else {
        warn!(%file, "{file} and its backup are damaged; it is kept as {}", aside.display());
        let _ = fs::rename(path, aside);
        return None;
    };
    warn!(%file, "{file} is damaged, so its backup is used; it is kept as {}", aside.display());
    // The file stays until it is replaced, since a missing file counts as deleted on purpose.
    let _ = fs::copy(path, aside);
    let _ = write(path, &copy);
    Some(copy)
}

/// Replaces a file and its backup, unless a newer version has written it.
pub(crate) fn write(path: &Path, content: &impl Serialize) -> Result<(), StorageError> {
    let write = || {
        if let Err(error) = peek::<serde::de::IgnoredAny>(path)
            && !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData)
        {
            return Err(error);
        }
        let text =
            serde_json::to_string_pretty(&Versioned { version: FORMAT_VERSION, content })? + "\n";
        replace(path, &text)?;
        replace(&path.with_added_extension("bak"), &text)
    };
    write().map_err(StorageError::at(path))
}

/// Removes a file and its backup, as far as possible.
pub(crate) fn remove(path: &Path) {
    let _ = fs::remove_file(path);
    let _ = fs::remove_file(path.with_added_extension("bak"));
}

/// Replaces one file durably, with mode 0600.
pub(crate) fn replace(path: &Path, text: &str) -> io::Result<()> {
    create_parent(path)?;

    let options = ReplaceOptions {
        access: FileAccess::Owner,
        // The simulation writes thousands of files, and has no power failures.
        is_transient: cfg!(test),
        is_only_writer: true,
    };
    replace_file(path, text, &options)
}

/// Opens the file whose lock protects `name` from other tasks and processes.
pub(crate) fn lock_file(root: &Path, name: &str) -> Result<File, StorageError> {
    let path = root.join(".locks").join(name);
    let open = |()| File::options().append(true).create(true).mode(0o600).open(&path);
    create_parent(&path).and_then(open).map_err(StorageError::at(root))
}

/// Waits for a lock, which lasts until the result is dropped or the process ends.
pub(crate) async fn lock(root: &Path, name: String) -> Result<File, StorageError> {
    let root = root.to_owned();
    let file = blocking(move || lock_file(&root, &name)).await?;
    // A file system without locks must not prevent certificates.
    while matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
        tokio::time::sleep(LOCK_POLL_INTERVAL).await;
    }
    Ok(file)
}

/// The names in a folder, without hidden ones.
pub(crate) fn list(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| !name.starts_with('.')).collect()
}

fn create_parent(path: &Path) -> io::Result<()> {
    let folder = path.parent().ok_or(ErrorKind::InvalidInput)?;
    DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use evenkeel_testkit::TempDir;

    use super::*;

    type Content = BTreeMap<String, u64>;

    #[test]
    fn a_file_that_is_cut_anywhere_is_restored_and_set_aside() {
        #[derive(Serialize, Deserialize)]
        struct Content {
            a: u64,
        }
        let dir = TempDir::new();
        let path = dir.path().join("ca/a.json");
        write(&path, &Content { a: 7 }).unwrap();
        let whole = fs::read(&path).unwrap();
        for length in 0..whole.len() - 1 {
            fs::write(&path, &whole[..length]).unwrap();
            assert_eq!(read::<Content>(&path).unwrap().unwrap().a, 7);
            assert_eq!(fs::read(&path).unwrap(), whole);
            assert_eq!(fs::read(dir.path().join("ca/a.json.broken")).unwrap(), whole[..length]);
        }
    }

    #[test]
    fn a_newer_format_is_never_overwritten() {
        let dir = TempDir::new();
        let path = dir.write("a.json", "{\"version\": 2}");
        assert!(read::<Content>(&path).unwrap_err().to_string().contains("format version 2"));
        write(&path, &Content::new()).unwrap_err();
        assert_eq!(fs::read_to_string(&path).unwrap(), "{\"version\": 2}");
    }
}
