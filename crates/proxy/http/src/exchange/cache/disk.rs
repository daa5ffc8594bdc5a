//! What a route with `cache.disk` adds to the steps of a request.

use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::SystemTime;

use evenkeel_cache::{CacheResult, Entry, Lookup, Privacy, Receipt, range_validator, widen_range};
use evenkeel_config::Caching;
use evenkeel_disk::store::BLOCK_BYTES;
use evenkeel_http1::Method;
use evenkeel_net::rt::{self, Either};
use evenkeel_state::FetchKind;
use evenkeel_types::Reason;

use super::CacheQuery;
use super::detached::{DetachedFetch, add_range, body_context};
use crate::cache::blocks::part::{FetchedPart, PartStream};
use crate::cache::blocks::reader::{BlockAccess, BlockReader, FetchRange};
use crate::cache::disk::copy::{DiskCopy, OpenCopy};
use crate::cache::disk::level::DiskLevel;
use crate::cache::disk::place::DiskPlace;
use crate::cache::fill::Fill;
use crate::exchange::{Exchange, Served};
use crate::fetch::task::{FetchEntry, FetchTask};
use crate::fetch::{Fetch, FetchError, Purpose};
use crate::upstream::leased_response::LeasedResponse;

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

    /// A signature in `Authorization` may cover the range, as it does for S3.
    fn widened_range(&self, query: &CacheQuery<'_>) -> Option<Range<u64>> {
        let request = &self.request.outgoing;
        let may_change = query.policy.config.disk
            && !query.is_repeated.get()
            && !query.key.privacy.forbids_storing
            && request.get("authorization").is_none();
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

        let cache = Arc::clone(&self.admitted.worker.cache);
        let fetch = self.range_fetcher(query, entry);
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

    /// `None` if no other response can be combined with this one.
    fn range_fetcher(&self, query: &CacheQuery<'_>, entry: &Arc<Entry>) -> Option<FetchRange> {
        let mut head = self.whole_request(None);
        head.add("if-range", range_validator(&entry.head)?);

        // Other targets may have other validators for the same file.
        let mut template = self.detached_fetch(query, head)?;
        template.preferred = template.preferred.or(entry.sender.id);

        let request = PartRequest {
            entry: Arc::clone(entry),
            privacy: query.key.privacy,
            config: Arc::clone(&query.policy.config),
        };
        Some(Box::new(move |range| Box::pin(fetch_part(template.copy(), request.clone(), range))))
    }
}

/// What decides about the response to one client's request for more of a body.
#[derive(Clone)]
struct PartRequest {
    entry: Arc<Entry>,
    privacy: Privacy,
    config: Arc<Caching>,
}

impl PartRequest {
    fn complete(&self, fetch: &Fetch<'_>, leased: LeasedResponse) -> Result<FetchedPart, Reason> {
        let receipt = Receipt {
            at: leased.arrived.into_std(),
            date: SystemTime::now(),
            delay: fetch.stats.waited,
        };
        let is_shared =
            self.entry.accepts_part(&leased.response.head, self.privacy, &self.config, receipt);

        let part = PartStream::continuing(body_context(fetch), Box::new(leased), &self.entry)?;
        Ok(if is_shared { FetchedPart::Shared(part) } else { FetchedPart::Private(part) })
    }
}

async fn fetch_part(
    mut detached: DetachedFetch,
    request: PartRequest,
    range: Range<u64>,
) -> Result<FetchedPart, Reason> {
    add_range(&mut detached.request.outgoing, &range);
    let pool = Arc::clone(detached.pool.shared());
    let target = Rc::clone(&detached.target);
    let mut listed = FetchEntry::new(&detached.admitted, FetchKind::Cache);

    let future = Box::pin(async move {
        let run = async |fetch: &mut Fetch<'_>| {
            let leased = fetch.run_to_head(&pool).await.map_err(FetchError::reason)?;
            request.complete(fetch, leased)
        };
        detached.run(run).await.0
    });

    let mut task = FetchTask::new(future, target);
    let result = poll_fn(|cx| task.poll_listed(cx, &mut listed)).await;
    result.ok_or(Reason::ClosedByAdmin)?
}
