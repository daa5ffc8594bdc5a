//! Passes requests to their watchers as they end, for `evenkeel tail` and for the history.
//!
//! Without a watcher, workers only read a flag. Otherwise they apply each watcher's filter, and
//! copy the matches into its bounded queue, or count them if that is full. Watchers poll their
//! queue, so a worker neither waits nor wakes another thread.

pub(crate) mod filter;
pub(crate) mod record;
#[cfg(test)]
mod tests;
pub(crate) mod text;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use arc_swap::ArcSwap;
use evenkeel_telemetry::history::HistoryQueue;
use tokio::sync::mpsc;

use filter::{TailCandidate, TailFilter};
use record::TailRecord;

/// Every request is compared with the filter of each watcher.
const MAX_WATCHERS: usize = 16;
/// How many records may wait for one watcher.
const MAX_QUEUED_RECORDS: usize = 1024;
/// The bit of [`RequestTail::count`] that stands for the history, so that workers read one flag for both.
const HISTORY_BIT: usize = 1 << 30;

/// The watchers of a process.
#[derive(Debug, Default)]
pub struct RequestTail {
    count: AtomicUsize,
    watchers: ArcSwap<Vec<Arc<Watcher>>>,
    history: Arc<HistoryQueue>,
}

impl RequestTail {
    /// Whether there is a watcher, or the history is on.
    #[inline]
    pub fn is_watched(&self) -> bool {
        self.count.load(Relaxed) != 0
    }

    /// Whether the history is on.
    #[inline]
    pub fn has_history(&self) -> bool {
        self.count.load(Relaxed) & HISTORY_BIT != 0
    }

    /// Turns the history on or off.
    pub fn set_history(&self, is_on: bool) {
        if is_on {
            self.count.fetch_or(HISTORY_BIT, Relaxed);
        } else {
            self.count.fetch_and(!HISTORY_BIT, Relaxed);
        }
    }

    /// The requests for the history.
    pub fn history(&self) -> &Arc<HistoryQueue> {
        &self.history
    }

    /// Adds a watcher; `None` if there are too many.
    pub fn subscribe(self: &Arc<Self>, filter: TailFilter) -> Option<TailSubscription> {
        if self.count.fetch_add(1, Relaxed) & !HISTORY_BIT >= MAX_WATCHERS {
            self.count.fetch_sub(1, Relaxed);
            return None;
        }

        let (queue, records) = mpsc::channel(MAX_QUEUED_RECORDS);
        let watcher = Arc::new(Watcher { filter, queue, missed: AtomicU64::new(0) });
        self.watchers.rcu(|all| all.iter().chain([&watcher]).cloned().collect::<Vec<_>>());
        Some(TailSubscription { tail: Arc::clone(self), watcher, records })
    }

    /// Offers a request to all watchers. `record` is called for each that wants it and has room.
    pub fn submit(&self, request: &TailCandidate<'_>, record: impl Fn() -> TailRecord) {
        let watchers = self.watchers.load();
        for watcher in watchers.iter().filter(|watcher| watcher.filter.matches(request)) {
            if let Ok(slot) = watcher.queue.try_reserve() {
                slot.send(record());
            } else {
                watcher.missed.fetch_add(1, Relaxed);
            }
        }
    }
}

/// The reading end of a watcher, which is removed on drop.
#[derive(Debug)]
pub struct TailSubscription {
    tail: Arc<RequestTail>,
    watcher: Arc<Watcher>,
    records: mpsc::Receiver<TailRecord>,
}

impl TailSubscription {
    /// The pause between two polls. With the queue's size, it bounds the work for one watcher.
    pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

    /// Takes the queued records, the oldest first.
    pub fn take_records(&mut self) -> Vec<TailRecord> {
        std::iter::from_fn(|| self.records.try_recv().ok()).take(MAX_QUEUED_RECORDS).collect()
    }

    /// How many matching requests found the queue full since the last call.
    pub fn take_missed(&mut self) -> u64 {
        self.watcher.missed.swap(0, Relaxed)
    }
}

impl Drop for TailSubscription {
    fn drop(&mut self) {
        let is_other = |watcher: &&Arc<Watcher>| !Arc::ptr_eq(watcher, &self.watcher);
        self.tail.watchers.rcu(|all| all.iter().filter(is_other).cloned().collect::<Vec<_>>());
        self.tail.count.fetch_sub(1, Relaxed);
    }
}

#[derive(Debug)]
struct Watcher {
    filter: TailFilter,
    queue: mpsc::Sender<TailRecord>,
    missed: AtomicU64,
}
