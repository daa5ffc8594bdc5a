//! Serves a request with `If-Match` or `If-Unmodified-Since`.
//!
//! Clients of object stores read the `ETag` with a `HEAD`, and send it with each range. If only the `HEAD` came
//! from the cache, every download of a replaced object would fail until the stored response expires. So a fresh
//! response that meets the precondition is sent. Only the target decides that a precondition fails.
//!
//! An incomplete response is not sent: a target that ignores `If-Match` could add ranges of another version.

use std::sync::Arc;

use evenkeel_cache::{Body, CacheDetail, CacheResult, CacheStatus, Entry, Lookup};

use super::CacheQuery;
use crate::cache::disk::copy::DiskCopy;
use crate::cache::fill::StoredResponse;
use crate::exchange::{Exchange, Served};
use crate::files::conditions::Selection;

impl Exchange<'_> {
    /// `from_disk` is a fresh response that the lookup has read for this request alone.
    pub(super) async fn serve_with_precondition(
        &mut self,
        query: &CacheQuery<'_>,
        from_disk: Option<StoredResponse>,
        lookup: Lookup,
    ) -> Served {
        let stored = from_disk.or_else(|| self.fresh_response(&lookup, CacheResult::Hit));
        drop(lookup);

        let Some(stored) = stored.filter(|stored| self.meets_precondition(&stored.entry)) else {
            return self.forward_precondition(query).await;
        };
        if is_complete(&stored.entry.body) {
            return self.send_stored(stored, query).await;
        }

        // With its cursor, the client would count as a reader.
        let entry = Arc::clone(&stored.entry);
        drop(stored);
        self.forward_for_missing_part(query, &entry).await
    }

    /// Forwards the request, since a part of `entry` is missing. A 412 shows that `entry` is outdated.
    pub(super) async fn forward_for_missing_part(
        &mut self,
        query: &CacheQuery<'_>,
        entry: &Arc<Entry>,
    ) -> Served {
        let served = self.forward_precondition(query).await;
        if self.stats.status == 412 {
            self.admitted.worker.cache.remove(entry);
        }
        served
    }

    async fn forward_precondition(&mut self, query: &CacheQuery<'_>) -> Served {
        let detail = Some(CacheDetail::Precondition);
        self.set_cache_status(CacheStatus::new(CacheResult::Bypass, detail));
        Served::Done(self.forward(query.pool).await)
    }

    fn meets_precondition(&self, entry: &Entry) -> bool {
        let selection = Selection::of_stored(&self.request.outgoing, &entry.head, 0);
        entry.head.status() == 200 && selection != Selection::PreconditionFailed
    }
}

fn is_complete(body: &Body) -> bool {
    body.complete().is_some() || DiskCopy::of(body).is_some_and(|copy| copy.object.is_complete())
}
