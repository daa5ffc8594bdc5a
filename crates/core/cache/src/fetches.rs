//! The fetches whose response heads have not arrived yet.
//!
//! Only a fetch that is still listed here may store its response, so a purge removes those that it
//! covers. Their waiters then start again.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Instant;

use evenkeel_http1::Head;
use tokio::sync::watch;

use crate::purge::{Purge, PurgeKind};

/// After more purges by tag during one fetch, its response is not stored.
const MAX_PURGED_TAGS: usize = 256;

/// How a fetch has ended, for those that have waited for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchEnd {
    /// It was stored or purged, so another lookup is needed.
    Changed,
    /// Its response is only for its own client.
    NotStored,
    /// There was no response, or a server error.
    Failed,
}

/// Waits for another request's fetch.
#[derive(Debug)]
pub struct FetchWaiter {
    end: watch::Receiver<FetchEnd>,
    begun: Instant,
}

impl FetchWaiter {
    /// When the request that is fetching has begun.
    pub fn fetch_begun(&self) -> Instant {
        self.begun
    }

    /// Ready when the fetch has a response head, or has ended in any other way.
    pub async fn ended(mut self) -> FetchEnd {
        // If the sender is dropped instead, the initial value applies.
        let _ = self.end.changed().await;
        *self.end.borrow()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FetchKey {
    pub(crate) url: Arc<[u8]>,
    /// For a shared fetch, the hash of its variant; otherwise its serial number. A collision is
    /// harmless, since waiters look the response up themselves.
    pub(crate) number: u64,
}

/// Identifies one fetch.
#[derive(Debug, Clone)]
pub struct FetchId {
    pub(crate) key: FetchKey,
    /// Tells it from a later one with the same key.
    serial: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Fetches {
    pending: BTreeMap<FetchKey, Fetch>,
    last_serial: u64,
}

#[derive(Debug)]
pub(crate) struct Fetch {
    serial: u64,
    /// `None` if nobody can wait for it.
    begun: Option<Instant>,
    /// Made for the first waiter.
    end: Option<watch::Sender<FetchEnd>>,
    purged_tags: Vec<Arc<Purge>>,
}

impl Fetches {
    /// Begins a fetch that nobody can wait for.
    pub(crate) fn begin_own(&mut self, url: Arc<[u8]>) -> FetchId {
        self.begin(FetchKey { url, number: self.last_serial + 1 }, None)
    }

    pub(crate) fn begin(&mut self, key: FetchKey, begun: Option<Instant>) -> FetchId {
        self.last_serial += 1;
        let serial = self.last_serial;

        self.pending
            .insert(key.clone(), Fetch { serial, begun, end: None, purged_tags: Vec::new() });
        FetchId { key, serial }
    }

    pub(crate) fn join(&mut self, key: &FetchKey) -> Option<FetchWaiter> {
        let fetch = self.pending.get_mut(key)?;
        let begun = fetch.begun?;
        let sender = fetch.end.get_or_insert_with(|| watch::Sender::new(FetchEnd::Changed));
        Some(FetchWaiter { end: sender.subscribe(), begun })
    }

    pub(crate) fn is_awaited(&self, id: &FetchId) -> bool {
        let fetch = self.pending.get(&id.key).filter(|fetch| fetch.serial == id.serial);
        fetch.and_then(|fetch| fetch.end.as_ref()).is_some_and(|end| end.receiver_count() > 0)
    }

    /// `None` if it was purged.
    pub(crate) fn take(&mut self, id: &FetchId) -> Option<Fetch> {
        match self.pending.entry(id.key.clone()) {
            Entry::Occupied(entry) if entry.get().serial == id.serial => Some(entry.remove()),
            _ => None,
        }
    }

    pub(crate) fn purge_url(&mut self, url: &Arc<[u8]>) {
        let [first, last] = [0, u64::MAX].map(|number| FetchKey { url: Arc::clone(url), number });
        self.pending.extract_if(first..=last, |_, _| true).for_each(drop);
    }

    pub(crate) fn purge(&mut self, purge: &Arc<Purge>) {
        self.pending.retain(|key, fetch| {
            if purge.kind() == PurgeKind::Tag {
                fetch.purged_tags.push(Arc::clone(purge));
            }
            !purge.covers_url(&key.url) && fetch.purged_tags.len() <= MAX_PURGED_TAGS
        });
    }
}

impl Fetch {
    pub(crate) fn has_purged_tag(&self, response: &Head) -> bool {
        self.purged_tags.iter().any(|purge| purge.covers_tags(response))
    }

    pub(crate) fn end(self, end: FetchEnd) {
        if let Some(sender) = self.end {
            sender.send_replace(end);
        }
    }
}
