//! A worker's cache of look-ups, for paths that are requested very often.
//!
//! Any other path is looked up for each request, so a change to a file shows at once. A frequent
//! one is looked up once per tick, and may be that much out of date.
//!
//! ```text
//! unknown ──a request──▶ counted ──16 requests in one tick──▶ frequent ──a tick with fewer──▶ unknown
//! ```

use std::cell::RefCell;
use std::collections::HashMap;
use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::StaticFiles;
use evenkeel_disk as disk;
use evenkeel_net::DescriptorWait;
use evenkeel_net::rt;
use evenkeel_types::Reason;

use super::body::Content;
use super::known::KnownFiles;
use super::links::{RefusedLink, folders_to_allow};
use super::lookup::{self, Found, FoundFile, Lookup, Preload};
use super::pending::PendingLookups;
use crate::log_budget::RecentWarnings;
use crate::type_map::{PerWorker, WorkerState};

/// How many requests within one tick make a path frequent.
const FREQUENT_REQUESTS: u32 = 16;
/// How many paths are counted. Each frequent one holds up to four descriptors or small files,
/// or one listing.
const MAX_PATHS: usize = 512;

pub(crate) type LookupResult = Result<Rc<Found<Content>>, Reason>;

/// The key of an entry is the number of a route, followed by the path.
#[derive(Debug, Default)]
pub(crate) struct FileCache {
    entries: RefCell<HashMap<Box<[u8]>, Entry>>,
    known: RefCell<KnownFiles>,
    pending: PendingLookups,
}

#[derive(Debug, Default)]
struct Entry {
    /// Since the last tick.
    requests: u32,
    is_frequent: bool,
    result: Option<LookupResult>,
}

impl FileCache {
    /// Counts a request, and returns its result if that needs no disk thread.
    pub(crate) fn get(&self, config: &StaticFiles, key: &[u8]) -> Option<LookupResult> {
        let mut entries = self.entries.borrow_mut();
        let mut is_frequent = false;
        if let Some(entry) = entries.get_mut(key) {
            entry.requests = entry.requests.saturating_add(1);
            entry.is_frequent |= entry.requests >= FREQUENT_REQUESTS;
            if entry.result.is_some() {
                return entry.result.clone();
            }
            is_frequent = entry.is_frequent;
        } else if entries.len() < MAX_PATHS {
            entries.insert(key.into(), Entry::default());
        }

        drop(entries);
        self.open_known(config, key, is_frequent)
    }

    /// Looks a path up on a disk thread, or waits for such a look-up.
    pub(crate) async fn load(
        &self,
        config: &Arc<StaticFiles>,
        front_script: Option<&str>,
        key: &[u8],
        timeout: Duration,
        worker: &WorkerState,
    ) -> LookupResult {
        let loading = async {
            let is_busy = self.known.borrow().is_busy();
            if !is_busy {
                return self.look_up(config, front_script, key, Preload::All, worker).await;
            }

            let pending = self.pending.begin_or_wait(key).await;
            if pending.is_none()
                && let Some(result) =
                    self.cached(key).or_else(|| self.open_known(config, key, self.is_frequent(key)))
            {
                return result;
            }

            let preload = if self.is_frequent(key) { Preload::All } else { Preload::Uncached };
            self.look_up(config, front_script, key, preload, worker).await
        };
        rt::timeout(timeout, loading).await.ok_or(Reason::FileFailed)?
    }

    fn is_frequent(&self, key: &[u8]) -> bool {
        self.entries.borrow().get(key).is_some_and(|entry| entry.is_frequent)
    }

    fn cached(&self, key: &[u8]) -> Option<LookupResult> {
        self.entries.borrow().get(key)?.result.clone()
    }

    fn open_known(
        &self,
        config: &StaticFiles,
        key: &[u8],
        is_frequent: bool,
    ) -> Option<LookupResult> {
        let file = self.known.borrow_mut().open(&config.folder, key, is_frequent)?;

        let result = Ok(Rc::new(Found::File(file)));
        Some(if is_frequent { self.share(key, result) } else { result })
    }

    /// Repeats a look-up that finds no free descriptor.
    async fn look_up(
        &self,
        config: &Arc<StaticFiles>,
        front_script: Option<&str>,
        key: &[u8],
        preload: Preload,
        worker: &WorkerState,
    ) -> LookupResult {
        let mut wait = DescriptorWait::new(Duration::MAX);
        loop {
            match self.look_up_once(config, front_script, key, preload, worker).await {
                Err(Reason::Overloaded) if wait.retry().await => {}
                result => return result,
            }
        }
    }

    async fn look_up_once(
        &self,
        config: &Arc<StaticFiles>,
        front_script: Option<&str>,
        key: &[u8],
        preload: Preload,
        worker: &WorkerState,
    ) -> LookupResult {
        let own = Arc::clone(config);
        let path = key[size_of::<u64>()..].to_vec();
        let front_script = front_script.map(str::to_owned);
        let task = disk::spawn(move || lookup::find(&own, front_script.as_deref(), &path, preload));

        let lookup = task.await;
        if let Ok(Lookup { refused_link: Some(link), .. }) = &lookup
            && worker.get::<RecentWarnings>().insert(&config.folder)
        {
            warn_of_links(config, link.clone()).await;
        }

        let result = match lookup.and_then(|lookup| lookup.result) {
            Ok(Found::File(FoundFile { role, variants })) => {
                let variants = variants.into_iter().map(|(variant, bytes)| (variant, bytes.into()));
                let file = FoundFile { role, variants: variants.collect() };
                self.known.borrow_mut().insert(key, &file);
                Ok(Rc::new(Found::File(file)))
            }
            Ok(Found::Listing(listing)) => Ok(Rc::new(Found::Listing(listing))),
            Ok(Found::Script(script)) => Ok(Rc::new(Found::Script(script))),
            Ok(Found::Folder) => Ok(Rc::new(Found::Folder)),
            Err(error) => Err(match error.kind() {
                ErrorKind::NotFound => Reason::FileMissing,
                ErrorKind::PermissionDenied => Reason::FileForbidden,
                // These may pass at any moment, so they are not cached.
                ErrorKind::OutOfMemory => return Err(Reason::Overloaded),
                _ => {
                    tracing::debug!("a file cannot be opened: {error}");
                    return Err(Reason::FileFailed);
                }
            }),
        };

        self.share(key, result)
    }

    /// Concurrent look-ups of a frequent path keep the first result, so that they share its descriptors.
    fn share(&self, key: &[u8], result: LookupResult) -> LookupResult {
        match self.entries.borrow_mut().get_mut(key).filter(|entry| entry.is_frequent) {
            Some(entry) => entry.result.get_or_insert(result).clone(),
            None => result,
        }
    }
}

async fn warn_of_links(config: &Arc<StaticFiles>, link: RefusedLink) {
    let (config, path) = (Arc::clone(config), link.path.clone());
    let Ok(folders) = disk::spawn(move || Ok(folders_to_allow(&config, link))).await else {
        return;
    };

    tracing::warn!(
        "the symbolic link {path:?} counts as missing, because it is absolute or leaves `files.root`; to \
         follow it and the other such links, add what may be public of {folders:?} to `files.allow_links_to`"
    );
}

impl PerWorker for FileCache {
    fn tick(&self) {
        self.known.borrow_mut().tick();
        self.entries.borrow_mut().retain(|_, entry| {
            entry.result = None;
            std::mem::take(&mut entry.requests) >= FREQUENT_REQUESTS
        });
    }

    fn release(&self) {
        self.entries.take();
        self.pending.shrink();
        if self.known.borrow().is_unused() {
            self.known.take();
        }
    }
}
