//! Follows the file of a list or a database.
//!
//! Half of a file must not replace the whole, so a file counts once two polls have found it unchanged.
//! A list that keeps changing gains its new lines meanwhile.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::limits::MAX_DATA_BYTES;
use evenkeel_config::{AddressList, AddressRanges, GeoFile};
use evenkeel_disk::WatchedFile;
use evenkeel_net::task::spawn_blocking;
use tracing::warn;

use super::content::{Update, record, warn_of_loss};
use crate::document::DocumentError;
use crate::file::read_changed;
use crate::refresh::{Schedule, Source, keep_fresh};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A list that has changed for this many polls in a row is taken as it is, so that entries can leave it.
const MAX_CHANGING_POLLS: u32 = 30;

/// What a poll has found.
struct Version {
    /// Shared, so that the control plane's thread never copies a large file.
    bytes: Arc<Vec<u8>>,
    /// How many polls in a row have found a change; zero for a file that has come to rest.
    changes: u32,
    /// See [`WatchedFile::version`].
    number: Option<u64>,
}

/// A file with the two steps in which a list and a database differ.
struct DataFile<Parse, Record> {
    poller: Poller,
    /// Runs on a thread that may block.
    parse: Parse,
    record: Record,
}

struct Poller {
    file: WatchedFile,
    unconfirmed: Option<Arc<Vec<u8>>>,
    changes: u32,
}

/// Runs until it is aborted.
pub(super) async fn follow_list(list: Arc<AddressList>, path: PathBuf) {
    let title = format!("list {}", list.name);
    let shared = Arc::clone(&list);
    let parse = move |version: Version| match version.changes {
        0 => parse_list(&shared, &version.bytes, version.number).map(Some),
        _ => Ok(parse_changing_list(&shared, &version)),
    };

    let record = move |result| {
        let before = list.content.with(AddressRanges::entries).unwrap_or(0);
        record(&title, &list.content, result);

        // A download that fails often leaves an empty file.
        if before > 0 && list.content.with(AddressRanges::entries) == Some(0) {
            warn!("{title}: its file has become empty, so the list has no address");
        } else {
            warn_of_loss(&title, &list.content, before);
        }
    };
    keep_fresh(DataFile { poller: Poller::new(path), parse, record }, None).await;
}

/// Runs until it is aborted.
pub(crate) async fn follow_database(file: GeoFile) {
    let title = format!("database {}", file.name);
    let shared = file.clone();
    let parse = move |version: Version| {
        if version.changes > 0 {
            return Ok(None);
        }
        let bytes = Arc::unwrap_or_clone(version.bytes);
        let content = shared.parse(bytes).map_err(|error| error.to_string())?;
        Ok(Some(Update { content, skipped: None }))
    };

    let record = move |result| record(&title, &file.content, result);
    keep_fresh(DataFile { poller: Poller::new(file.path), parse, record }, None).await;
}

impl<T, Parse, Record> Source for DataFile<Parse, Record>
where
    T: Send + 'static,
    Parse: Fn(Version) -> Result<Option<T>, DocumentError> + Clone + Send + 'static,
    Record: Fn(Result<T, DocumentError>),
{
    type Content = T;
    type Error = DocumentError;

    async fn fetch(&mut self) -> Result<Option<T>, DocumentError> {
        let Some(version) = self.poller.poll().await? else { return Ok(None) };

        let parse = self.parse.clone();
        spawn_blocking(move || parse(version)).await?
    }

    fn apply(&mut self, content: T) {
        (self.record)(Ok(content));
    }

    fn report(&mut self, error: DocumentError, _failures: u32) {
        (self.record)(Err(error));
    }

    fn schedule(&self) -> Schedule {
        Schedule::every(POLL_INTERVAL)
    }
}

impl Poller {
    /// The first poll reads the file, since it may have changed since the configuration was loaded.
    fn new(path: PathBuf) -> Self {
        Self { file: WatchedFile::new(path), unconfirmed: None, changes: 0 }
    }

    /// `None` if nothing has changed, or if this is the first change in a row.
    async fn poll(&mut self) -> Result<Option<Version>, DocumentError> {
        let earlier = self.unconfirmed.take();
        let changes = std::mem::take(&mut self.changes).saturating_add(1);

        let Some(bytes) = read_changed(&mut self.file, MAX_DATA_BYTES + 1).await? else {
            return Ok(earlier.map(|bytes| Version {
                bytes,
                changes: 0,
                number: self.file.version(),
            }));
        };
        if bytes.len() > MAX_DATA_BYTES {
            return Err("it is too large".to_owned().into());
        }

        let bytes = Arc::new(bytes);
        self.unconfirmed = Some(Arc::clone(&bytes));
        self.changes = changes;
        Ok(earlier.is_some().then_some(Version { bytes, changes, number: None }))
    }
}

fn parse_list(
    list: &AddressList,
    bytes: &[u8],
    file_version: Option<u64>,
) -> Result<Update<AddressRanges>, DocumentError> {
    let copy = list.parse_copy(bytes).map_err(|error| error.to_string())?;
    let content = copy.ranges.with_file_version(file_version);
    Ok(Update { skipped: content.skipped(), content })
}

/// `None` if the complete lines have no entry.
fn parse_changing_list(list: &AddressList, version: &Version) -> Option<Update<AddressRanges>> {
    let end = version.bytes.iter().rposition(|byte| *byte == b'\n')?;
    let update = parse_list(list, &version.bytes[..=end], None).ok()?;
    if update.content.entries() == 0 {
        return None;
    }
    if version.changes.is_multiple_of(MAX_CHANGING_POLLS) {
        return Some(update);
    }

    let content = list.content.with(|before| update.content.union(before))?;
    Some(Update { content, skipped: update.skipped })
}
