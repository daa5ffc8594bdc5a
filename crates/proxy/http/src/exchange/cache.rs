//! Serves a request on a route with a cache.
//!
//! ```text
//! lookup ──fresh──▶ send it
//!    ├──stale-while-revalidate──▶ send it, and fetch in a task
//!    ├──another request is fetching──▶ wait, and look again
//!    ├──the response will probably be stored──▶ fetch in a task, for all
//!    └──otherwise──▶ fetch for this client, and store the response if that is allowed after all
//! ```
//!
//! Waiters never get a response from the fetch itself. They find it in the store, so its key and its `Vary`
//! always apply.

mod fetch;
mod no_client;
mod respond;

use std::sync::Arc;

use evenkeel_cache::{
    CacheDetail, CacheResult, CacheStatus, FetchEnd, FetchRole, FetchTicket, Lookup,
    is_server_failure,
};
use evenkeel_http1::Method;
use evenkeel_net::rt::{self, Either, Instant};
use evenkeel_state::{Pool, TargetSelector};
use evenkeel_types::Reason;

pub(crate) use self::fetch::FetchState;
use super::{Exchange, Served};
use crate::cache::fill::{Fetched, Fill, StoredResponse};
use crate::filters::{CacheKey, CachePolicy, CacheRequest, CgiRequest, KeyInput};

/// After so many lookups, a request fetches for itself. Two are usual if responses vary.
const MAX_LOOKUPS: usize = 8;

/// A request that may get a stored response.
pub(super) struct CacheQuery<'q> {
    pub(super) policy: &'q CachePolicy,
    pub(super) pool: &'q Arc<Pool>,
    pub(super) key: CacheKey,
}

impl Exchange<'_> {
    /// `None` if the request bypasses the cache.
    #[inline(never)]
    pub(super) fn cache_key(&mut self, policy: &CachePolicy, pool: &Pool) -> Option<CacheKey> {
        self.request.detect_added_connection_auth();
        let state = &self.request.filter_state;
        let request = CacheRequest::of(state)?;

        let detail = match request.bypass {
            Some(detail) => detail,
            None if self.is_pinned() => CacheDetail::Credentials,
            None if self.drain.is_draining() => CacheDetail::Draining,
            None if !self.request.message().body.is_empty() => CacheDetail::RequestBody,
            None => {
                let head = &self.request.outgoing;
                let is_secure = self.request.client.is_secure;
                let input = KeyInput { request, head, cgi: CgiRequest::of(state), pool, is_secure };
                return Some(CacheKey::new(policy, input, &self.shared.buffers));
            }
        };

        self.set_cache_status(CacheStatus::new(CacheResult::Bypass, Some(detail)));
        None
    }

    /// Declines if the request has moved to another pool of its split.
    pub(super) async fn serve_cached(&mut self, query: CacheQuery<'_>) -> Served {
        if self.request.logged.is_some() {
            self.stats.pool = Some(self.admitted.worker.hold(query.pool));
        }

        let lookup = self.look_up(&query);
        let Some(stored) = self.usable_response(&query, &lookup, CacheResult::Hit) else {
            // Boxed, so that it does not enlarge the state of every request.
            return Box::pin(self.serve_miss(&query, lookup)).await;
        };

        // A slow client must not keep the other variants in memory.
        drop(lookup);
        self.send_stored(stored, query.policy).await
    }

    fn look_up(&self, query: &CacheQuery<'_>) -> Lookup {
        let key = query.key.with(&self.request.outgoing);
        self.admitted.worker.cache.lookup(key, &mut self.shared.buffers.byte_vec())
    }

    /// Freshness is judged at the start of the request, so a response cannot expire while that waits for it.
    fn usable_response(
        &self,
        query: &CacheQuery<'_>,
        lookup: &Lookup,
        result: CacheResult,
    ) -> Option<StoredResponse> {
        let entry = lookup.entry()?;
        let now = self.started.into_std();
        if entry.freshness.is_fresh(now) {
            return StoredResponse::new(entry, CacheStatus::new(result, None));
        }
        if !entry.freshness.may_serve_while_revalidating(now, &query.policy.config) {
            return None;
        }

        self.fetch_in_background(query, lookup);
        StoredResponse::new(
            entry,
            CacheStatus::new(CacheResult::Stale, Some(CacheDetail::Revalidating)),
        )
    }

    /// Each miss allocates and moves this future, so its rare steps are boxed.
    async fn serve_miss(&mut self, query: &CacheQuery<'_>, mut lookup: Lookup) -> Served {
        let forwarded = lookup.miss_kind();
        let Some(fetched) = self.obtain(query, &mut lookup).await else {
            return Served::Done(Box::pin(self.handle_client_abort()).await);
        };
        let has_refusal = self.last_refusal(query, &lookup).is_some();
        drop(lookup);

        if self.request.logged.is_some() {
            self.stats.target =
                self.stats.last_target.and_then(|id| query.pool.target(id)).cloned();
        }

        let miss =
            |detail| CacheStatus { forwarded, ..CacheStatus::new(CacheResult::Miss, Some(detail)) };
        match self.replace_failure(query, fetched) {
            Fetched::Entry(mut stored) => {
                stored.status.forwarded = forwarded;
                if let (Some(target), false) =
                    (self.stats.last_target, stored.status.result == CacheResult::Stale)
                {
                    self.set_affinity_cookie(query.pool, target, &mut stored.own_fields);
                }

                // The client now reads from memory, so draining the target must not close it.
                self.admitted.live.set_target(None);
                self.send_stored(stored, query.policy).await
            }
            Fetched::Passed(leased, detail) => {
                if detail == CacheDetail::Partial && !has_refusal {
                    self.fetch_in_background(query, &self.look_up(query));
                }

                self.set_cache_status(miss(detail));
                Served::Done(Box::pin(self.deliver_until_down(*leased)).await)
            }
            Fetched::Failed(reason) if self.leave_pool(query.pool, reason) => Served::Declined,
            Fetched::Failed(reason) => {
                self.set_cache_status(miss(CacheDetail::TargetFailed));
                Served::Done(Box::pin(self.reject(reason)).await)
            }
        }
    }

    /// Fetches a response, or waits for one. `None`: the client has left, or its time is up.
    async fn obtain(&mut self, query: &CacheQuery<'_>, lookup: &mut Lookup) -> Option<Fetched> {
        let cache = &self.admitted.worker.cache;
        for _ in 0..MAX_LOOKUPS {
            if !self.may_share_fetch(query, lookup) {
                break;
            }

            let end = match cache.share_fetch(lookup, query.key.with(&self.request.outgoing)) {
                FetchRole::Fetch(ticket) => {
                    return self.fetch_for_all(query.pool, self.fill(query, lookup, ticket)).await;
                }
                FetchRole::Repeat => Some(FetchEnd::Changed),
                FetchRole::Wait(waiter) => {
                    self.set_total_deadline();
                    let left = query.policy.config.wait.saturating_sub(self.started.elapsed());
                    match rt::either(rt::timeout(left, waiter.ended()), self.client.disconnected())
                        .await
                    {
                        Either::Left(end) => end,
                        Either::Right(()) => return None,
                    }
                }
            };

            *lookup = self.look_up(query);
            let stored = match end {
                Some(FetchEnd::Changed | FetchEnd::NotStored) => {
                    self.usable_response(query, lookup, CacheResult::Collapsed)
                }
                Some(FetchEnd::Failed) | None => response_on_error(query, lookup),
            };
            if let Some(stored) = stored {
                return Some(Fetched::Entry(stored));
            }

            // The other request may itself have caused its failure, so that is not passed on.
            if end != Some(FetchEnd::Changed) {
                break;
            }
        }

        let ticket = cache.own_fetch(query.key.with(&self.request.outgoing));
        Box::pin(self.fetch_for_client(query.pool, self.fill(query, lookup, ticket))).await
    }

    /// Whether one complete response is likely to serve all who ask now.
    fn may_share_fetch(&self, query: &CacheQuery<'_>, lookup: &Lookup) -> bool {
        let is_promising = match lookup.entry() {
            Some(entry) => !entry.freshness.lifetime().is_zero(),
            // The whole may be far too large.
            None => self.request.outgoing.get("range").is_none(),
        };

        is_promising
            && self.request.method == Method::Get
            && !query.key.privacy.forbids_storing
            && self.last_refusal(query, lookup).is_none()
            && self.may_spawn_fetch()
    }

    fn fetch_in_background(&self, query: &CacheQuery<'_>, lookup: &Lookup) {
        let is_current = lookup.entry().is_some_and(|entry| {
            entry.freshness.is_fresh(self.started.into_std()) || entry.body.complete().is_none()
        });
        if is_current || query.key.privacy.forbids_storing || !self.may_spawn_fetch() {
            return;
        }

        let key = query.key.with(&self.request.outgoing);
        if let FetchRole::Fetch(ticket) = self.admitted.worker.cache.share_fetch(lookup, key) {
            drop(self.spawn_fetch(query.pool, self.fill(query, lookup, ticket)));
        }
    }

    fn fill(&self, query: &CacheQuery<'_>, lookup: &Lookup, ticket: FetchTicket) -> Fill {
        Fill {
            ticket,
            config: Arc::clone(&query.policy.config),
            privacy: query.key.privacy,
            stale: lookup.entry().filter(|entry| entry.body.complete().is_some()).cloned(),
            is_validating: false,
            last_refusal: self.last_refusal(query, lookup),
        }
    }

    fn last_refusal(&self, query: &CacheQuery<'_>, lookup: &Lookup) -> Option<CacheDetail> {
        let key = query.key.with(&self.request.outgoing);
        self.admitted.worker.cache.last_refusal(lookup, key, self.started.into_std())
    }

    /// Applies `stale-if-error`, after a new lookup, since a purge may have come meanwhile.
    fn replace_failure(&self, query: &CacheQuery<'_>, fetched: Fetched) -> Fetched {
        match &fetched {
            Fetched::Entry(_) => fetched,
            Fetched::Passed(leased, _) if !is_server_failure(leased.pending.response.status) => {
                fetched
            }
            _ => response_on_error(query, &self.look_up(query)).map_or(fetched, Fetched::Entry),
        }
    }

    fn leave_pool(&mut self, pool: &Arc<Pool>, reason: Reason) -> bool {
        let mut selector = TargetSelector::new(self.admitted.worker.hold(pool), self.client_addr());
        self.change_pool(&mut selector, reason)
    }

    fn set_cache_status(&mut self, status: CacheStatus) {
        self.admitted.counters().cache_results[status.result as usize].add(1);
        CacheRequest::set_status(&mut self.request.filter_state, status);
    }
}

fn response_on_error(query: &CacheQuery<'_>, lookup: &Lookup) -> Option<StoredResponse> {
    let entry = lookup.entry()?;
    if !entry.freshness.may_serve_on_error(Instant::now().into_std(), &query.policy.config) {
        return None;
    }
    StoredResponse::new(
        entry,
        CacheStatus::new(CacheResult::Stale, Some(CacheDetail::TargetFailed)),
    )
}
