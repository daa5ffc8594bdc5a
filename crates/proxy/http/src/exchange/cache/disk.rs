//! What a route with `cache.disk` adds to the steps of a request.

use std::ops::Range;
use std::sync::Arc;

use evenkeel_cache::{
    CacheResult, CacheStatus, Entry, FetchTicket, Lookup, is_signed, range_validator, widen_range,
};
use evenkeel_disk::store::{BLOCK_BYTES, SmallObject};
use evenkeel_http1::Method;
use evenkeel_net::rt::{self, Either};

use super::CacheQuery;
use crate::cache::blocks::reader::{BlockAccess, BlockReader};
use crate::cache::disk::copy::{DiskCopy, OpenCopy};
use crate::cache::disk::level::DiskLevel;
use crate::cache::disk::location::{DiskLocation, Loaded};
use crate::cache::fill::{Fill, StoredResponse};
use crate::exchange::{Exchange, Served};
use crate::fetch::Purpose;

impl Exchange<'_> {
    /// `None` if the request does not use the disk. The responses of a canary stay in memory.
    pub(super) fn disk_location(&self, query: &CacheQuery<'_>) -> Option<Box<DiskLocation>> {
        if !query.policy.config.disk || query.is_canary {
            return None;
        }

        let cache = &self.admitted.worker.cache;
        Some(Box::new(DiskLocation {
            level: DiskLevel::of(cache)?,
            cache: Arc::clone(cache),
            key: query.key.for_disk(),
            pool: Arc::clone(query.pool),
            version: query.key.version,
        }))
    }

    /// Reads the response if the disk has one. Returns it if this request can use it as it is, and it is
    /// not worth any memory yet. Otherwise it is brought into memory, and `lookup` is repeated.
    pub(super) async fn look_up_on_disk(
        &mut self,
        query: &CacheQuery<'_>,
        lookup: &mut Lookup,
    ) -> Option<StoredResponse> {
        if let Some(lost) = lookup.entry() {
            self.admitted.worker.cache.remove(lost);
        }

        if let Some((ticket, loaded)) = self.load_from_disk(query).await {
            query.is_from_disk.set(true);
            let request = &self.request.outgoing;
            let entry = ticket.entry(loaded.response, request);

            if loaded.is_for_one_request && entry.freshness.is_fresh(self.started.into_std()) {
                return StoredResponse::new(&entry, CacheStatus::new(CacheResult::Hit, None));
            }
            if self.look_up(query).entry().is_none() {
                let _ = ticket.store(&entry);
            }
        }

        *lookup = self.look_up(query);
        None
    }

    /// A purge during the read cancels the ticket.
    async fn load_from_disk(&mut self, query: &CacheQuery<'_>) -> Option<(FetchTicket, Loaded)> {
        let location = self.disk_location(query)?;
        if !location.may_have_response().await {
            return None;
        }

        let request = &self.request.outgoing;
        let ticket = location.cache.own_fetch(query.key.with(request));
        let max_bytes = query.policy.config.max_bytes;
        if let Some(loaded) = location.load_small(request, max_bytes) {
            return Some((ticket, loaded));
        }

        let loaded = self.stats.wait_for_disk(location.load(request, max_bytes)).await?;
        Some((ticket, loaded))
    }

    /// The content of a small body in blocks, if it can be sent at once.
    pub(super) fn read_small_body(&self, entry: &Entry) -> Option<Box<SmallObject>> {
        // Filters see only streams.
        if self.request.method == Method::Head || self.has_body_filters() {
            return None;
        }
        DiskCopy::of(&entry.body)?.read_small().map(Box::new)
    }

    /// Notes that a response with a copy on the disk is sent.
    pub(super) fn count_disk_use(
        &self,
        query: &CacheQuery<'_>,
        entry: &Entry,
        result: CacheResult,
    ) {
        let Some(copy) = DiskCopy::of(&entry.body) else { return };
        copy.touch(self.started.into_std());

        if result != CacheResult::Miss
            && (query.is_from_disk.get() || entry.body.is_in_blocks())
            && let Some(level) = DiskLevel::of(&self.admitted.worker.cache)
        {
            level.count_hit();
        }
    }

    /// Whether the client's range can be fetched as whole blocks.
    pub(super) fn may_widen_range(&self, query: &CacheQuery<'_>) -> bool {
        self.widened_range(query).is_some()
            && self.disk_location(query).is_some_and(|location| location.is_writable())
    }

    /// The blocks that a fetch asks for; `None` for the whole body. Without a client, one block is
    /// enough to store a response, however large that is.
    pub(super) fn blocks_to_fetch(
        &self,
        query: &CacheQuery<'_>,
        fill: &Fill,
    ) -> Option<Range<u64>> {
        fill.disk
            .as_ref()
            .filter(|location| fill.last_refusal.is_none() && location.is_writable())?;
        let widened = self.widened_range(query);
        if !fill.is_background {
            return widened;
        }

        let is_one_block_enough = match &fill.stale {
            Some(stale) => stale.body.is_in_blocks() && range_validator(&stale.head).is_some(),
            None => true,
        };
        let start = widened.map_or(0, |range| range.start);
        is_one_block_enough.then(|| start..start.saturating_add(BLOCK_BYTES))
    }

    fn widened_range(&self, query: &CacheQuery<'_>) -> Option<Range<u64>> {
        let request = &self.request.outgoing;
        let may_change = query.policy.config.disk
            && !query.is_repeated.get()
            && !query.key.privacy.forbids_storing
            && !is_signed(request);
        widen_range(request.get("range").filter(|_| may_change)?, BLOCK_BYTES)
    }

    /// The reader for a range of a body in blocks. `Ok(None)` if the first bytes cannot be had. The
    /// error is the end of a request whose client has left.
    pub(super) async fn open_blocks(
        &mut self,
        query: &CacheQuery<'_>,
        entry: &Arc<Entry>,
        fetched: Option<Box<BlockAccess>>,
        range: Range<u64>,
    ) -> Result<Option<Box<BlockReader>>, Served> {
        let is_being_stored = fetched.as_ref().is_some_and(|access| access.open.is_some());
        let access = match fetched {
            Some(access) => *access,
            None => BlockAccess { open: OpenCopy::of(&entry.body), ..BlockAccess::default() },
        };

        let is_complete = access.open.as_ref().is_some_and(|open| open.copy.object.is_complete());
        let cache = Arc::clone(&self.admitted.worker.cache);
        let fetch = self.range_fetcher(query, entry);
        let reader = Box::new(BlockReader::new(Arc::clone(entry), cache, access, fetch, range));
        if is_being_stored || query.is_repeated.get() || self.request.method == Method::Head {
            return Ok(Some(reader));
        }

        self.fetch(Purpose::Cache).set_total_deadline();
        let preparing = rt::either(reader.prepare(), self.client.disconnected());
        let prepared =
            if is_complete { self.stats.wait_for_disk(preparing).await } else { preparing.await };
        if let Either::Left(result) = prepared {
            return Ok(result.is_ok().then_some(reader));
        }

        drop(reader);
        Err(Served::Done(self.handle_client_abort().await))
    }

    /// Forwards the client's own request, after a response has turned out to be of no use.
    pub(super) async fn serve_again(&mut self, query: &CacheQuery<'_>) -> Served {
        query.is_repeated.set(true);
        Box::pin(self.serve_miss(query, Lookup::default())).await
    }
}
