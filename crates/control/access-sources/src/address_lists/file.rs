//! Follows the file of a list or a database.
//!
//! Half of a file must not replace the whole, so a file counts once two polls have found it unchanged.
//! A list that keeps changing gains its new lines meanwhile.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::limits::MAX_DATA_BYTES;
use evenkeel_config::{AddressList, AddressRanges, GeoFile};
use evenkeel_disk::{WatchedFile, describe_io_error};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::warn;

use super::LOG_TARGET;
use super::content::{Update, record};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A list that has changed for this many polls in a row is taken as it is, so that entries can leave it.
const MAX_CHANGING_POLLS: u32 = 30;

/// What a poll has found.
struct Version {
    bytes: Vec<u8>,
    /// How many polls in a row have found a change; zero for a file that has come to rest.
    changes: u32,
}

struct Poller {
    file: WatchedFile,
    unconfirmed: Option<Vec<u8>>,
    changes: u32,
}

/// Runs until it is aborted.
pub(super) async fn follow_list_file(list: &Arc<AddressList>, path: &Path) {
    let title = format!("list {}", list.name);
    let shared = Arc::clone(list);
    let parse = move |version: Version| match version.changes {
        0 => parse_list(&shared, &version.bytes).map(Some),
        _ => Ok(parse_changing_list(&shared, &version)),
    };

    let apply = |result| {
        let had_entries = list.content.with(AddressRanges::entries) > Some(0);
        record(&title, &list.content, result);

        // A download that fails often leaves an empty file.
        if had_entries && list.content.with(AddressRanges::entries) == Some(0) {
            warn!(target: LOG_TARGET, "{title}: its file has become empty, so the list has no address");
        }
    };
    follow(path, parse, apply).await;
}

/// Runs until it is aborted.
pub(crate) async fn follow_database(file: GeoFile) {
    let title = format!("database {}", file.name);
    let shared = file.clone();
    let parse = move |version: Version| {
        if version.changes > 0 {
            return Ok(None);
        }
        let content = shared.parse(version.bytes).map_err(|error| error.to_string())?;
        Ok(Some(Update { content, skipped: None }))
    };

    follow(&file.path, parse, |result| record(&title, &file.content, result)).await;
}

/// The file is read at first too, since it may have changed since the configuration was loaded.
async fn follow<T: Send + 'static>(
    path: &Path,
    parse: impl Fn(Version) -> Result<Option<T>, String> + Clone + Send + 'static,
    apply: impl Fn(Result<T, String>),
) {
    let file = WatchedFile::new(path.to_owned());
    let mut poller = Poller { file, unconfirmed: None, changes: 0 };

    loop {
        // A disk may be slow, and a network file system may hang.
        let parse = parse.clone();
        let polling = spawn_blocking(move || {
            let result = poller.poll().and_then(|version| version.map_or(Ok(None), parse));
            (poller, result)
        });
        let Ok((returned, result)) = polling.await else { return };
        poller = returned;

        if let Some(result) = result.transpose() {
            apply(result);
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl Poller {
    /// `None` if nothing has changed, or if this is the first change in a row.
    fn poll(&mut self) -> Result<Option<Version>, String> {
        let earlier = self.unconfirmed.take();
        let changes = std::mem::take(&mut self.changes).saturating_add(1);

        match self.file.read_changed(MAX_DATA_BYTES as u64 + 1) {
            Ok(Some(bytes)) if bytes.len() > MAX_DATA_BYTES => Err("it is too large".to_owned()),
            Ok(Some(bytes)) => {
                let version = earlier.map(|_| Version { bytes: bytes.clone(), changes });
                self.unconfirmed = Some(bytes);
                self.changes = changes;
                Ok(version)
            }
            Ok(None) => Ok(earlier.map(|bytes| Version { bytes, changes: 0 })),
            Err(error) => {
                self.file.invalidate();
                Err(describe_io_error(&error))
            }
        }
    }
}

fn parse_list(list: &AddressList, bytes: &[u8]) -> Result<Update<AddressRanges>, String> {
    let parsed = AddressRanges::parse_published(bytes, &list.select);
    let content = parsed.map_err(|error| error.to_string())?;
    Ok(Update { skipped: content.skipped(), content })
}

/// `None` if the complete lines have no entry.
fn parse_changing_list(list: &AddressList, version: &Version) -> Option<Update<AddressRanges>> {
    let end = version.bytes.iter().rposition(|byte| *byte == b'\n')?;
    let update = parse_list(list, &version.bytes[..=end]).ok()?;
    if update.content.entries() == 0 {
        return None;
    }
    if version.changes.is_multiple_of(MAX_CHANGING_POLLS) {
        return Some(update);
    }

    let content = list.content.with(|before| update.content.union(before))?;
    Some(Update { content, skipped: update.skipped })
}
