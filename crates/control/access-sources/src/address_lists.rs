//! Keeps lists of addresses and the databases of `[geo]` up to date.

mod content;
mod fetch;
mod file;
mod prefetch;
mod size_guard;
mod stored;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{AddressList, AddressRanges};
use evenkeel_discovery::{NameResolver, retry_delay};
use evenkeel_types::SplitMix64;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use self::content::record;
use self::fetch::{Fetched, fetch, located};
pub(super) use self::file::follow_database;
use self::file::follow_list_file;
pub use self::prefetch::{ListTrial, UnfetchedList, prefetch_lists, try_lists};
use self::size_guard::SizeGuard;

/// The name of this module in released log filters.
const LOG_TARGET: &str = "evenkeel_discovery::sources::address_lists";
/// A longer `Retry-After` is cut to this, or to `refresh` if that is longer.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3_600);

/// Runs until it is aborted. Drops `first` after the first result or failure.
pub(super) async fn follow_list(
    list: Arc<AddressList>,
    names: NameResolver,
    state_dir: Option<PathBuf>,
    random: SplitMix64,
    first: Option<mpsc::Sender<()>>,
) {
    let Some(path) = &list.path else {
        return follow_urls(&list, &names, state_dir.as_deref(), random, first).await;
    };

    drop(first);
    follow_list_file(&list, path).await;
}

async fn follow_urls(
    list: &Arc<AddressList>,
    names: &NameResolver,
    state_dir: Option<&Path>,
    mut random: SplitMix64,
    mut first: Option<mpsc::Sender<()>>,
) {
    if let Some(folder) = state_dir.filter(|_| !list.content.is_known()) {
        stored::restore(list, folder).await;
    }

    let title = format!("list {}", list.name);
    let mut sizes = SizeGuard::default();
    let mut failures = 0;
    let mut is_stored = false;
    let mut must_store = false;
    loop {
        let fetched = fetch(list, names).await;
        let retry_after = fetched.as_ref().err().and_then(|error| error.retry_after);
        let result =
            fetched.map_err(|error| error.message).and_then(|Fetched { update, entries }| {
                let before = list.content.with(AddressRanges::entries).unwrap_or(0);
                sizes.confirm(before, entries).map(|()| update)
            });

        // A list that is held back has been delivered, so asking sooner would only hasten its use.
        failures = if result.is_ok() || sizes.is_holding_back() { 0 } else { failures + 1 };
        let mut retry = (failures > 0).then(|| retry_delay(failures - 1, random.next_u64()));

        let is_same = |new| list.content.with(|old| old == new) == Some(true);
        must_store |= result.as_ref().is_ok_and(|new| !is_stored || !is_same(&new.content));
        match (result, sizes.doubt(list.refresh)) {
            (Ok(update), Some((index, delay))) => {
                list.content.set(update.content);
                let problem = located(&list.urls[index], "it is empty");
                if list.content.set_error(Some(problem.clone())) {
                    warn!(target: LOG_TARGET, "{title}: {problem}; it is fetched again soon");
                }
                retry = Some(delay);
            }
            (result, _) => record(&title, &list.content, result),
        }

        drop(first.take());
        let own_delay = retry.map_or(list.refresh, |delay| delay.min(list.refresh));
        let requested = retry_after.unwrap_or_default().min(MAX_RETRY_AFTER.max(list.refresh));
        let next_fetch = Instant::now() + own_delay.max(requested);
        if must_store && let Some(folder) = state_dir {
            is_stored = stored::store(list, folder, names.registry().limits(), next_fetch).await;
            must_store = !is_stored;
        }
        sleep_until(next_fetch).await;
    }
}
