//! Keeps the key sets for token verification up to date.

mod fetch;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::jwt::{KeySetError, VerifyingKeys};
use evenkeel_config::limits::MAX_CERTIFICATE_BYTES;
use evenkeel_config::{JwksLocation, SecretSource};
use evenkeel_discovery::{MAX_RETRY_DELAY, NameResolver};
use evenkeel_disk::{UnreadableChanges, WatchedFile};
use evenkeel_net::task::spawn_blocking;
use evenkeel_state::KeySet;
use tokio::time::timeout;

use self::fetch::KeySetClient;
use crate::document::DocumentError;
use crate::file::read_changed;
use crate::refresh::{Retry, Schedule, Source, StartupGuard, keep_fresh};

/// How often to look whether a file has changed.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How many fetches in a row must fail before that is reported, if the set has keys.
const FAILURE_THRESHOLD: u32 = 2;

/// Where the keys of one set are.
enum KeyLocation {
    File(WatchedFile),
    Url(Box<KeySetClient>),
}

struct KeySetSource {
    set: Arc<KeySet>,
    location: KeyLocation,
    names: NameResolver,
    /// Whether the latest fetch has brought new keys; `None` if it has failed.
    are_keys_new: Option<bool>,
    /// The latest fetch has found that the source no longer has the keys in use, and no others either.
    is_withdrawn: bool,
    unreadable: UnreadableChanges,
}

struct FetchedKeys {
    keys: VerifyingKeys,
    text: Vec<u8>,
}

/// Keeps a key set up to date until aborted. Relative paths start at `folder`.
pub(super) async fn follow(
    set: Arc<KeySet>,
    folder: PathBuf,
    names: NameResolver,
    startup: StartupGuard,
) {
    let location = match &set.source.location {
        JwksLocation::Secret(SecretSource::Env(_)) => return,
        JwksLocation::Secret(SecretSource::File(path)) => {
            KeyLocation::File(WatchedFile::new(folder.join(path)))
        }
        JwksLocation::PublicKey(name) | JwksLocation::JwksFile(name) => {
            KeyLocation::File(WatchedFile::new(folder.join(name)))
        }
        JwksLocation::Url(endpoint) => {
            KeyLocation::Url(Box::new(KeySetClient::new(endpoint, &folder, names.clone())))
        }
    };

    keep_fresh(
        KeySetSource {
            set,
            location,
            names,
            are_keys_new: None,
            is_withdrawn: false,
            unreadable: UnreadableChanges::default(),
        },
        startup,
    )
    .await;
}

impl KeyLocation {
    /// An empty response is a fault of its server, while an empty file is how a secret is withdrawn.
    fn has_no_keys(&self, text: &[u8]) -> bool {
        matches!(self, Self::File(_)) && text.trim_ascii().is_empty()
            || matches!(VerifyingKeys::jwks(text), Err(KeySetError::NoUsableKey))
    }
}

impl Source for KeySetSource {
    type Content = FetchedKeys;
    type Error = DocumentError;

    async fn fetch(&mut self) -> Result<Option<FetchedKeys>, DocumentError> {
        self.set.refresher.begin_fetch();
        self.are_keys_new = Some(false);
        self.is_withdrawn = false;

        let text = match &mut self.location {
            KeyLocation::Url(client) => Some(client.fetch(&self.set.source).await?),
            KeyLocation::File(file) => {
                let (mut unreadable, path) = (self.unreadable, file.path().to_owned());
                (self.is_withdrawn, self.unreadable) =
                    spawn_blocking(move || (unreadable.poll(&path), unreadable)).await?;
                read_changed(file, MAX_CERTIFICATE_BYTES).await?
            }
        };
        let Some(text) = text else { return Ok(None) };

        self.is_withdrawn = self.location.has_no_keys(&text);
        let keys = self.set.source.location.read(&text).map_err(String::from)?;
        Ok(Some(FetchedKeys { keys, text }))
    }

    fn apply(&mut self, FetchedKeys { keys, text }: FetchedKeys) {
        let credentials = self.names.registry().credentials();
        let is_new = credentials.record_keys(&self.set, Ok(keys));
        self.are_keys_new = Some(is_new);

        if is_new && let Some(skipped) = self.set.source.location.skipped_keys(&text) {
            credentials.report_skipped_keys(&self.set, skipped);
        }
    }

    fn report(&mut self, error: DocumentError, failures: u32) {
        self.are_keys_new = None;

        // The writer may not have finished, so read the file again even if it looks unchanged.
        if let KeyLocation::File(file) = &mut self.location {
            file.invalidate();
        }

        if failures >= FAILURE_THRESHOLD && self.is_withdrawn && self.set.is_known() {
            self.names.registry().credentials().withdraw_keys(&self.set);
        }
        if failures >= FAILURE_THRESHOLD || !self.set.is_known() {
            self.names.registry().credentials().record_keys(&self.set, Err(&error));
        }
    }

    fn schedule(&self) -> Schedule {
        match self.location {
            KeyLocation::File(_) => Schedule::every(POLL_INTERVAL),
            KeyLocation::Url(_) => Schedule {
                interval: self.set.source.refresh,
                retry: Retry::BackoffUpTo(MAX_RETRY_DELAY),
            },
        }
    }

    /// A token with an unknown key moves the next fetch forward.
    async fn wait(&mut self, delay: Duration) {
        let refresher = &self.set.refresher;
        refresher.end_fetch(self.are_keys_new, delay);

        while let Some(pause) = refresher.time_to_fetch() {
            let _ = timeout(pause, refresher.requested()).await;
        }
    }
}
