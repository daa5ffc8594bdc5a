//! Polls an agent's token file, even if the configuration is not watched, because short-lived
//! tokens are replaced every few minutes. Polling is simpler than notification, uses none of a
//! user's few inotify instances, and works on any file system.

use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::rc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::Duration;

use evenkeel_agent::RemoteEndpoint;
use evenkeel_config::limits::MAX_SECRET_BYTES;
use evenkeel_config::unwrap_secret;
use evenkeel_net::rt;
use evenkeel_telemetry::log::inherit;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::error;

/// How often the file is read. Tokens last for minutes, and are replaced well before they expire.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The files that are being read, each by one thread for all listeners and workers. So a file
/// system that hangs holds up no worker, and no other file.
#[derive(Debug, Clone)]
pub struct TokenFiles {
    readers: Arc<Mutex<HashMap<PathBuf, Weak<TokenReader>>>>,
    read_file: ReadTextFile,
}

/// Reads a text file of at most this many bytes, or says why it cannot.
pub type ReadTextFile = fn(&Path, usize) -> io::Result<String>;

impl TokenFiles {
    /// Reads the files with `read_file`.
    pub fn new(read_file: ReadTextFile) -> Self {
        Self { readers: Arc::default(), read_file }
    }

    /// Gives `remote` the token in this file for as long as any tunnel uses it. While there is
    /// none, it keeps its last one.
    pub async fn follow(self, path: PathBuf, remote: rc::Weak<RemoteEndpoint>) {
        while remote.strong_count() > 0 {
            if let Some((_reader, mut tokens)) = self.join(&path) {
                while tokens.changed().await.is_ok() {
                    let Some(alive) = remote.upgrade() else { return };
                    let token = tokens.borrow_and_update().clone();
                    if let Some(token) = token {
                        alive.token.replace(token);
                    }
                }
            }
            rt::sleep(POLL_INTERVAL).await;
        }
    }

    /// The reader of this file, and what it finds from now on. `None` if no thread can be started.
    fn join(&self, path: &Path) -> Option<(Arc<TokenReader>, TokenReceiver)> {
        let mut readers = self.readers.lock();
        if let Some(reader) = readers.get(path).and_then(Weak::upgrade) {
            let mut tokens = reader.tokens.clone();
            // What it has found before may be older than the token that a reload has just read.
            tokens.mark_unchanged();
            return Some((reader, tokens));
        }
        let reader = Arc::new(TokenReader::start(path.to_owned(), self.read_file)?);
        readers.retain(|_, other| other.strong_count() > 0);
        readers.insert(path.to_owned(), Arc::downgrade(&reader));
        let tokens = reader.tokens.clone();
        Some((reader, tokens))
    }
}

/// Receives the result of every poll, even an unchanged one: the token, if it could be read.
type TokenReceiver = watch::Receiver<Option<String>>;

/// A thread that reads one file until this is dropped.
struct TokenReader {
    tokens: TokenReceiver,
    _wanted: mpsc::SyncSender<Infallible>,
}

impl TokenReader {
    fn start(path: PathBuf, read_file: ReadTextFile) -> Option<Self> {
        let (sender, tokens) = watch::channel(None);
        let (wanted, ends) = mpsc::sync_channel::<Infallible>(0);
        let thread =
            std::thread::Builder::new().name("read-token".into()).spawn(inherit(move || {
                evenkeel_net::lower_thread_priority();
                let mut failures = 0_u32;
                loop {
                    let token = read(&path, read_file);
                    failures = if token.is_ok() { 0 } else { failures.saturating_add(1) };
                    // The first time, it may just have been in the middle of being written.
                    if let (Err(cause), 2) = (&token, failures) {
                        let path = path.display();
                        error!(target: crate::LOG_TARGET, "cannot read the token in {path}: {cause}; the last one is used");
                    }
                    sender.send_replace(token.ok());
                    if ends.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Disconnected) {
                        return;
                    }
                }
            }));
        thread.ok()?;
        Some(Self { tokens, _wanted: wanted })
    }
}

fn read(path: &Path, read_file: ReadTextFile) -> io::Result<String> {
    let text = read_file(path, MAX_SECRET_BYTES)?;
    let token = unwrap_secret(&text);
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        let message = "it is empty, or has characters that are not allowed in an HTTP header";
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    Ok(token)
}

#[cfg(test)]
mod tests {
    use evenkeel_testkit::{TempDir, WAIT_TIMEOUT, wait_until};

    use super::*;

    fn wait_for(tokens: &TokenReceiver, token: &str) {
        wait_until("the file to be read", WAIT_TIMEOUT, || {
            tokens.borrow().as_deref() == Some(token)
        });
    }

    #[test]
    fn watchers_of_a_file_share_one_thread_that_exits_with_the_last_of_them() {
        let files = TokenFiles::new(|path, _| std::fs::read_to_string(path));
        let dir = TempDir::new();
        let join = |path: &Path| files.join(path).unwrap();
        let path = dir.write("token", "one\n");
        let (first, _) = join(&path);
        let (second, tokens) = join(&path);
        assert!(Arc::ptr_eq(&first, &second));
        let (_other, elsewhere) = join(&dir.write("other", "another"));
        wait_for(&elsewhere, "another");
        wait_for(&tokens, "one");

        drop(first);
        dir.write("token", "two");
        wait_for(&tokens, "two");
        drop(second);
        wait_until("the thread to end", WAIT_TIMEOUT, || tokens.has_changed().is_err());

        let (_third, tokens) = join(&path);
        wait_for(&tokens, "two");
    }
}
