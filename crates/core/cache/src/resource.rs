//! All that is known about one URL. It is immutable, so a hit holds a lock only to find it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use crate::entry::Entry;
use crate::memory::{Memory, Reservation};
use crate::status::CacheDetail;

/// The most responses for one URL, and the most markers. The oldest ones are dropped.
const MAX_VARIANTS: usize = 32;
const MARKER_LIFETIME: Duration = Duration::from_secs(60);
/// What the index takes for each URL, with the spare capacity of its tables.
const INDEX_BYTES: usize = 192;

#[derive(Debug)]
pub(crate) struct Resource {
    pub(crate) variants: Variants,
    /// The index requires that it does not change, although bodies grow.
    pub(crate) weight: u64,
    _reservation: Reservation,
}

/// Both lists begin with the newest.
#[derive(Debug, Clone, Default)]
pub(crate) struct Variants {
    pub(crate) entries: Vec<Arc<Entry>>,
    pub(crate) markers: Vec<Marker>,
}

/// The last response could not be stored, so requests should not wait for each other.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Marker {
    pub(crate) context_hash: u64,
    pub(crate) detail: CacheDetail,
    pub(crate) since: Instant,
}

impl Resource {
    pub(crate) fn new(
        url: &[u8],
        mut variants: Variants,
        max_weight: u64,
        memory: &Arc<Memory>,
    ) -> Self {
        if variants.entries.len() > MAX_VARIANTS {
            let newest = variants.entries[0].freshness.received();
            let is_loss = variants.entries[MAX_VARIANTS].freshness.is_fresh(newest);
            memory.dropped_variants.fetch_add(is_loss.into(), Relaxed);
        }
        variants.entries.truncate(MAX_VARIANTS);
        variants.markers.truncate(MAX_VARIANTS);

        let lists = variants.entries.capacity() * size_of::<Arc<Entry>>()
            + variants.markers.capacity() * size_of::<Marker>();
        let reservation =
            Reservation::new(memory, size_of::<Self>() + INDEX_BYTES + url.len() + lists);

        let mut weight = reservation.bytes();
        variants.entries.retain(|entry| {
            let sum = weight + entry.weight();
            if sum <= max_weight {
                weight = sum;
            }
            sum <= max_weight
        });
        Self { variants, weight, _reservation: reservation }
    }
}

impl Variants {
    pub(crate) fn marker(&self, context_hash: u64, now: Instant) -> Option<CacheDetail> {
        let marker = self.markers.iter().find(|marker| marker.context_hash == context_hash)?;
        (now < marker.since + MARKER_LIFETIME).then_some(marker.detail)
    }

    pub(crate) fn unmark(&mut self, context_hash: u64) {
        self.markers.retain(|marker| marker.context_hash != context_hash);
    }

    pub(crate) fn mark(&mut self, marker: Marker) {
        self.unmark(marker.context_hash);
        self.markers.insert(0, marker);
    }

    pub(crate) fn remove(&mut self, entry: &Arc<Entry>) {
        entry.body.discard_copy();
        self.entries.retain(|own| !Arc::ptr_eq(own, entry));
    }

    /// Until a body is complete, its predecessor stays, in case the fetch fails.
    pub(crate) fn remove_superseded(&mut self, newer: &Arc<Entry>) {
        let mut is_older = false;
        self.entries.retain(|own| {
            let is_superseded = is_older && newer.supersedes(own);
            if is_superseded && !own.body.shares_copy(&newer.body) {
                own.body.discard_copy();
            }

            is_older |= Arc::ptr_eq(own, newer);
            !is_superseded
        });
    }
}
