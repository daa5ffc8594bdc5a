//! The last valid content of a list from URLs, for the next start.
//!
//! The file is `NAME.list.txt`: a comment with the version and a hash of the URLs, then the networks
//! and ranges.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{AddressList, AddressRanges};
use evenkeel_disk::{FileAccess, describe_io_error, write_state};
use evenkeel_net::task::spawn_blocking;
use evenkeel_state::ReachedLimits;
use tokio::time::{Instant, sleep};
use tracing::warn;

const VERSION: u32 = 1;
/// The delay between writes grows, because a list may have megabytes.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(16);

/// A file of another version, or for other URLs, is ignored, and later replaced.
pub(super) async fn restore(list: &Arc<AddressList>, folder: &Path) {
    let (list, path) = (Arc::clone(list), folder.join(file_name(list)));
    let reading = move || {
        let text = std::fs::read_to_string(path).ok()?;
        let ranges = AddressRanges::parse(text.strip_prefix(&heading(&list))?.as_bytes()).ok()?;
        list.content.set(ranges);
        Some(())
    };
    // Without it, the list waits for its URLs.
    let _ = spawn_blocking(reading).await;
}

/// Stores the list, and repeats a failed write until `deadline`. Returns whether the list is stored.
pub(super) async fn store(
    list: &Arc<AddressList>,
    folder: &Path,
    limits: &ReachedLimits,
    deadline: Instant,
) -> bool {
    let Err(error) = write(list, folder).await else { return true };
    let title = format!("list {}", list.name);
    let path = folder.join(file_name(list));
    warn!("{title}: it cannot be stored in {}: {}", path.display(), describe_io_error(&error));

    let mut delay = MIN_RETRY_DELAY;
    loop {
        limits.report_unstored(&title, delay);
        if Instant::now() + delay >= deadline {
            return false;
        }

        sleep(delay).await;
        if write(list, folder).await.is_ok() {
            return true;
        }
        delay = (2 * delay).min(MAX_RETRY_DELAY);
    }
}

async fn write(list: &Arc<AddressList>, folder: &Path) -> io::Result<()> {
    let (list, folder) = (Arc::clone(list), folder.to_owned());
    let writing = move || {
        let Some(text) = list.content.with(|ranges| format!("{}{ranges}", heading(&list))) else {
            return Ok(());
        };

        write_state(&folder.join(file_name(&list)), &text, FileAccess::Umask)
    };
    spawn_blocking(writing).await?
}

fn file_name(list: &AddressList) -> String {
    format!("{}.list.txt", list.name)
}

/// A URL may have a key, so it is not written.
fn heading(list: &AddressList) -> String {
    let source = evenkeel_balance::hash_bytes(list.source().as_bytes());
    format!("# evenkeel list, version {VERSION}, source {source:016x}\n")
}
