//! What a route with `cache.disk` adds to the steps of a request.

use std::ops::Range;
use std::sync::Arc;

use evenkeel_cache::{CacheResult, Entry, Lookup, range_validator, widen_range};
use evenkeel_disk::store::BLOCK_BYTES;
use evenkeel_http1::Method;
use evenkeel_net::rt::{self, Either};

use super::CacheQuery;
use super::detached::range_value;
use crate::cache::blocks::reader::{BlockAccess, BlockReader};
use crate::cache::disk::copy::{DiskCopy, OpenCopy};
use crate::cache::disk::level::DiskLevel;
use crate::cache::disk::place::DiskPlace;
use crate::cache::fill::Fill;
use crate::exchange::{Exchange, Served};
use crate::fetch::Purpose;

impl Exchange<'_> {
    /// `None` if the request does not use the disk. The responses of a canary stay in memory.
    pub(super) fn disk_place(&self, query: &CacheQuery<'_>) -> Option<Box<DiskPlace>> {
        if !query.policy.config.disk || query.is_canary {
            return None;
        }

        let cache = &self.admitted.worker.cache;
        Some(Box::new(DiskPlace {
            level: DiskLevel::of(cache)?,
            cache: Arc::clone(cache),
            key: query.key.for_disk(),
            pool: Arc::clone(query.pool),
            version: query.key.version,
            compression: query.policy.compression.clone(),
        }))
    }

    /// Brings the response into memory if the disk has one, and repeats the lookup.
    pub(super) async fn look_up_on_disk(&self, query: &CacheQuery<'_>, lookup: &Lookup) -> Lookup {
        let cache = &self.admitted.worker.cache;
        if let Some(lost) = lookup.entry() {
            cache.remove(lost);
        }

        if let Some(place) = self.disk_place(query)
            && place.may_have_response().await
        {
            // A purge during the read cancels the ticket.
            let request = &self.request.outgoing;
            let ticket = cache.own_fetch(query.key.with(request));
            let loaded = place.load(request, query.policy.config.max_bytes).await;
            query.is_from_disk.set(loaded.is_some());

            if let Some(new) = loaded
                && self.look_up(query).entry().is_none()
            {
                let entry = ticket.entry(new, request);
                let _ = ticket.store(&entry);
            }
        }
        self.look_up(query)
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
            && self.disk_place(query).is_some_and(|place| place.is_writable())
    }

    /// The blocks that a fetch asks for; `None` for the whole body. Without a client, one block is
    /// enough to store a response, however large that is.
    pub(super) fn blocks_to_fetch(
        &self,
        query: &CacheQuery<'_>,
        fill: &Fill,
    ) -> Option<Range<u64>> {
        fill.disk.as_ref().filter(|place| fill.last_refusal.is_none() && place.is_writable())?;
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

    /// A signature in `Authorization` may cover the range, as it does for S3. So such a range must
    /// consist of whole blocks already, as those of the SDKs do.
    fn widened_range(&self, query: &CacheQuery<'_>) -> Option<Range<u64>> {
        if !query.policy.config.disk || query.is_repeated.get() || query.key.privacy.forbids_storing
        {
            return None;
        }

        let request = &self.request.outgoing;
        let written = request.get("range")?;
        let widened = widen_range(written, BLOCK_BYTES)?;
        let is_allowed =
            request.get("authorization").is_none() || range_value(&widened).as_bytes() == written;
        is_allowed.then_some(widened)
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

        let cache = Arc::clone(&self.admitted.worker.cache);
        let fetch = self.range_fetcher(query, entry, &range);
        let reader = Box::new(BlockReader::new(Arc::clone(entry), cache, access, fetch, range));
        if is_being_stored || query.is_repeated.get() || self.request.method == Method::Head {
            return Ok(Some(reader));
        }

        self.fetch(Purpose::Cache).set_total_deadline();
        let prepared = rt::either(reader.prepare(), self.client.disconnected()).await;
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
