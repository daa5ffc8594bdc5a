//! Follows the URLs of a list, and stores its content for the next start.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{AddressList, AddressRanges};
use evenkeel_discovery::NameResolver;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::content::{record, warn_of_loss};
use super::fetch::{Fetched, fetch, located};
use super::size_guard::SizeGuard;
use super::stored;
use crate::document::DocumentError;
use crate::refresh::{Retry, Schedule, Source, StartupGuard, keep_fresh};

/// A longer `Retry-After` is cut to this, or to `refresh` if that is longer.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3_600);

/// Runs until it is aborted.
pub(super) async fn follow(
    list: Arc<AddressList>,
    names: NameResolver,
    state_dir: Option<PathBuf>,
    startup: StartupGuard,
) {
    if !list.content.is_known()
        && let Some(folder) = &state_dir
    {
        stored::restore(&list, folder).await;
    }

    let source = ListUrls {
        title: format!("list {}", list.name),
        list,
        names,
        state_dir,
        sizes: SizeGuard::default(),
        retry_after: None,
        is_stored: false,
        must_store: false,
    };
    keep_fresh(source, startup).await;
}

struct ListUrls {
    title: String,
    list: Arc<AddressList>,
    names: NameResolver,
    state_dir: Option<PathBuf>,
    sizes: SizeGuard,
    /// The delay that a server has requested in the latest fetch.
    retry_after: Option<Duration>,
    /// The latest write to `state_dir` has succeeded.
    is_stored: bool,
    /// Fetched content has yet to be written.
    must_store: bool,
}

impl Source for ListUrls {
    type Content = Fetched;
    type Error = DocumentError;

    async fn fetch(&mut self) -> Result<Option<Fetched>, DocumentError> {
        fetch(&self.list, &self.names).await.map(Some)
    }

    fn apply(&mut self, Fetched { update, entries }: Fetched) {
        let live = &self.list.content;
        let before = live.with(AddressRanges::entries).unwrap_or(0);
        if let Err(shrunk) = self.sizes.confirm(before, entries) {
            record(&self.title, live, Err(shrunk.into()));
            return;
        }

        let is_same = live.with(|old| *old == update.content) == Some(true);
        self.must_store |= !self.is_stored || !is_same;

        let Some((empty_url, _)) = self.sizes.doubt(self.list.refresh) else {
            record(&self.title, live, Ok(update));
            warn_of_loss(&self.title, live, before);
            return;
        };

        live.set(update.content);
        let problem = located(&self.list.urls[empty_url], "it is empty");
        if live.set_error(Some(problem.clone())) {
            warn!("{}: {problem}; it is fetched again soon", self.title);
        }
    }

    fn report(&mut self, error: DocumentError, _failures: u32) {
        self.retry_after = error.retry_after;
        record(&self.title, &self.list.content, Err(error));
    }

    fn schedule(&self) -> Schedule {
        let refresh = self.list.refresh;

        // A list that is held back has been delivered, so asking sooner would only hasten its use.
        if self.sizes.is_holding_back() {
            return Schedule::every(refresh);
        }

        let interval = self.sizes.doubt(refresh).map_or(refresh, |(_, delay)| delay);
        Schedule { interval, retry: Retry::BackoffUpTo(refresh) }
    }

    /// Obeys `Retry-After`, and stores the list meanwhile.
    async fn wait(&mut self, delay: Duration) {
        let longest = MAX_RETRY_AFTER.max(self.list.refresh);
        let requested = self.retry_after.take().unwrap_or_default().min(longest);
        let next_fetch = Instant::now() + delay.max(requested);

        if self.must_store
            && let Some(folder) = &self.state_dir
        {
            let limits = self.names.registry().limits();
            self.is_stored = stored::store(&self.list, folder, limits, next_fetch).await;
            self.must_store = !self.is_stored;
        }
        sleep_until(next_fetch).await;
    }
}
