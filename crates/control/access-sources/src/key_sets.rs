//! Keeps the key sets for token verification up to date.

mod fetch;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::JwksLocation;
use evenkeel_config::limits::MAX_CERTIFICATE_BYTES;
use evenkeel_discovery::{NameResolver, retry_delay};
use evenkeel_disk::{WatchedFile, describe_io_error};
use evenkeel_state::{KeySet, Registry};
use evenkeel_types::SplitMix64;
use tokio::sync::mpsc;
use tokio::time::timeout;

use self::fetch::KeySetClient;

/// How often to look whether a file has changed.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How many fetches in a row must fail before that is reported, if the set has keys.
const FAILURE_THRESHOLD: u32 = 2;

/// Where the keys of one set are.
enum KeyLocation {
    File(WatchedFile),
    Url(Box<KeySetClient>),
}

/// Keeps a key set up to date until aborted. Drops `first` after the first result or failure.
pub(super) async fn follow(
    set: Arc<KeySet>,
    folder: impl AsRef<Path>,
    names: NameResolver,
    mut random: SplitMix64,
    mut first: Option<mpsc::Sender<()>>,
) {
    let mut source = match &set.source.location {
        JwksLocation::Secret(_) => return,
        JwksLocation::PublicKey(name) | JwksLocation::JwksFile(name) => {
            KeyLocation::File(WatchedFile::new(folder.as_ref().join(name)))
        }
        JwksLocation::Url(endpoint) => {
            KeyLocation::Url(Box::new(KeySetClient::new(endpoint, folder.as_ref(), names.clone())))
        }
    };
    let registry = names.registry();
    let mut failures = 0;
    loop {
        set.refresher.begin_fetch();
        let are_keys_new =
            match source.next(&set).await.and_then(|text| apply(registry, &set, text)) {
                Ok(is_new) => {
                    failures = 0;
                    Some(is_new)
                }
                Err(what) => {
                    failures += 1;
                    source.forget();
                    if failures >= FAILURE_THRESHOLD || !set.is_known() {
                        registry.credentials().record_keys(&set, Err(what));
                    }
                    None
                }
            };
        drop(first.take());
        let interval = match (&source, failures) {
            (KeyLocation::File(_), _) => POLL_INTERVAL,
            (KeyLocation::Url(_), 0) => set.source.refresh,
            (KeyLocation::Url(_), _) => retry_delay(failures - 1, random.next_u64()),
        };
        set.refresher.end_fetch(are_keys_new, interval);
        while let Some(pause) = set.refresher.time_to_fetch() {
            let _ = timeout(pause, set.refresher.requested()).await;
        }
    }
}

/// Applies the keys in this text, if there is one. Returns whether they are new.
fn apply(registry: &Registry, set: &KeySet, text: Option<Vec<u8>>) -> Result<bool, String> {
    let Some(text) = text else { return Ok(false) };
    let location = &set.source.location;
    let is_new = registry.credentials().record_keys(set, Ok(location.read(&text)?));
    if is_new && let Some(skipped) = location.skipped_keys(&text) {
        registry.credentials().report_skipped_keys(set, skipped);
    }
    Ok(is_new)
}

impl KeyLocation {
    /// The text that is there now; `None`: it has not changed.
    async fn next(&mut self, set: &KeySet) -> Result<Option<Vec<u8>>, String> {
        match self {
            Self::Url(client) => client.fetch(&set.source).await.map(Some),
            Self::File(watched) => {
                let mut looked = watched.clone();
                // A disk may be slow, and a network file system may hang.
                let read = tokio::task::spawn_blocking(move || {
                    let text = looked.read_changed(MAX_CERTIFICATE_BYTES as u64);
                    (looked, text)
                });
                let (looked, text) = read.await.map_err(|_| "an internal error".to_owned())?;
                *watched = looked;
                text.map_err(|error| describe_io_error(&error))
            }
        }
    }

    /// Forces a file to be read again even if it looks unchanged, since the writer may not have
    /// finished.
    fn forget(&mut self) {
        if let Self::File(watched) = self {
            watched.invalidate();
        }
    }
}
