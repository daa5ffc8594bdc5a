//! Counts how often and why targets changed their state, using the stream of events, so that
//! metrics, log and API agree.

use std::collections::{BTreeMap, HashSet};
use std::sync::Weak;

use evenkeel_state::{Event, EventKind, Events, Registry, Snapshot};
use evenkeel_types::{PoolName, Reason, TargetAddr};
use parking_lot::Mutex;
use tokio::sync::broadcast::{Receiver, error::RecvError};

/// The maximum number of series. Beyond this, new transitions only increase a total.
const MAX_SERIES: usize = 50_000;
/// The newest series of removed targets stay, so that a scrape sees their last transitions.
const MAX_REMOVED_SERIES: usize = 128;

/// The state label of a removed target.
const REMOVED: &str = "removed";

/// Pool, target, its new state, and the reason.
pub(crate) type SeriesLabels = (PoolName, TargetAddr, &'static str, Reason);

/// The number of transitions by series.
#[derive(Debug, Default)]
pub(crate) struct TransitionCounters {
    inner: Mutex<TransitionCounts>,
}

#[derive(Debug, Default)]
struct TransitionCounts {
    last_sequence: u64,
    series: BTreeMap<SeriesLabels, Series>,
    /// The sequence number from which removed targets are dropped even without a scrape.
    next_cleanup: u64,
    /// Transitions that are in no series, because events were lost or there were too many series.
    uncounted: u64,
}

#[derive(Debug)]
struct Series {
    count: u64,
    last_sequence: u64,
}

impl TransitionCounters {
    /// Counts events as they arrive, until the counts or the stream are dropped.
    pub(crate) async fn run(
        this: Weak<Self>,
        registry: Weak<Registry>,
        mut stream: Receiver<Event>,
    ) {
        loop {
            let received = stream.recv().await;
            let (Some(this), Some(registry)) = (this.upgrade(), registry.upgrade()) else { return };
            let events = registry.events();
            match received {
                Ok(event) => {
                    if !this.counts_next(&event) {
                        this.catch_up(events);
                    }
                }
                Err(RecvError::Lagged(_)) => this.catch_up(events),
                Err(RecvError::Closed) => return,
            }

            let mut counts = this.lock();
            if counts.last_sequence >= counts.next_cleanup {
                counts.drop_removed_targets(&registry.snapshot());
            }
        }
    }

    /// Counts events that have not arrived through the stream yet.
    pub(crate) fn catch_up(&self, events: &Events) {
        if self.lock().last_sequence == events.count() {
            return;
        }
        let recent = events.recent();
        let mut counts = self.lock();
        recent.iter().for_each(|event| counts.count(event));
    }

    /// Counts an event if it directly follows the last one; `false` if there is a gap before it.
    fn counts_next(&self, event: &Event) -> bool {
        let mut counts = self.lock();
        let is_next = event.sequence <= counts.last_sequence.saturating_add(1);
        if is_next {
            counts.count(event);
        }
        is_next
    }

    /// Calls `visit` for every series with its count. Returns how many transitions are in none.
    pub(crate) fn each(
        &self,
        snapshot: &Snapshot,
        mut visit: impl FnMut(&SeriesLabels, u64),
    ) -> u64 {
        let mut counts = self.lock();
        counts.drop_removed_targets(snapshot);
        counts.series.iter().for_each(|(labels, series)| visit(labels, series.count));
        counts.uncounted
    }

    /// A panic cannot leave the counts inconsistent.
    fn lock(&self) -> parking_lot::MutexGuard<'_, TransitionCounts> {
        self.inner.lock()
    }
}

impl TransitionCounts {
    fn count(&mut self, event: &Event) {
        if event.sequence <= self.last_sequence {
            return;
        }
        self.uncounted += event.sequence - self.last_sequence - 1;
        self.last_sequence = event.sequence;
        let EventKind::Target { pool, target, to, .. } = &event.kind else { return };
        let series = (pool.clone(), target.clone(), to.unwrap_or(REMOVED), event.reason);
        let is_full = self.series.len() >= MAX_SERIES;
        match self.series.get_mut(&series) {
            Some(known) => {
                *known = Series { count: known.count + 1, last_sequence: event.sequence }
            }
            None if is_full => self.uncounted += 1,
            None => {
                self.series.insert(series, Series { count: 1, last_sequence: event.sequence });
            }
        }
    }

    fn drop_removed_targets(&mut self, snapshot: &Snapshot) {
        let there: HashSet<(&PoolName, &TargetAddr)> = snapshot
            .pools
            .values()
            .flat_map(|pool| pool.targets.iter().map(|target| (pool.name(), &target.address)))
            .collect();

        let is_removed =
            |(pool, target, ..): &SeriesLabels, _: &mut Series| !there.contains(&(pool, target));
        let mut removed: Vec<_> = self.series.extract_if(.., is_removed).collect();
        removed.sort_unstable_by_key(|(_, series)| series.last_sequence);
        self.series.extend(removed.into_iter().rev().take(MAX_REMOVED_SERIES));

        // This interval keeps the work per event constant.
        self.next_cleanup = self.last_sequence + there.len().max(MAX_REMOVED_SERIES) as u64;
    }
}
