//! Serves a request on a route with a cache.
//!
//! ```text
//! lookup ──fresh──▶ send it
//!    ├──stale-while-revalidate──▶ send it, and fetch in the background
//!    ├──another request is fetching──▶ wait, and look again
//!    ├──the response will probably be stored──▶ fetch for all
//!    └──otherwise──▶ fetch for this client, and store the response if that is allowed after all
//! ```
//!
//! Waiters never get a response from the fetch itself. They find it in the store, so its key and its `Vary`
//! always apply. With `cache.disk`, a lookup that finds nothing in memory turns to the disk.

mod detached;
mod disk;
mod fetch;
mod parts;
mod precondition;
mod respond;

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_cache::{
    CacheDetail, CacheResult, CacheStatus, FetchEnd, FetchRole, FetchTicket, FetchWaiter, Lookup,
    allows_fetch_request, is_server_failure,
};
use evenkeel_http1::Method;
use evenkeel_net::rt::{self, Either, Instant};
use evenkeel_state::Pool;
use evenkeel_types::{Reason, TargetId};

use super::{Exchange, Served};
use crate::cache::disk::copy::DiskCopy;
use crate::cache::fill::{Fetched, Fill, StoredResponse};
use crate::fetch::{FetchOutput, Purpose};
use crate::filters::{CacheKey, CachePolicy, CacheRequest, CgiRequest, KeyInput};

/// After so many lookups, a request fetches for itself. Two are usual if responses vary.
const MAX_LOOKUPS: usize = 8;

/// A request that may get a stored response.
pub(super) struct CacheQuery<'q> {
    policy: &'q CachePolicy,
    pool: &'q Arc<Pool>,
    key: CacheKey,
    /// The target that the client is bound to, if the pool binds clients.
    assigned: Option<TargetId>,
    /// That target is a canary, whose responses are stored apart.
    is_canary: bool,
    /// The request has `If-Match` or `If-Unmodified-Since`.
    has_precondition: bool,
    /// The lookup has read the response from the disk.
    is_from_disk: Cell<bool>,
    /// A first response was of no use, so the client's own request is forwarded.
    is_repeated: Cell<bool>,
}

impl CacheQuery<'_> {
    /// The target that a fetch tries first. Without a canary, the pool's affinity finds it by itself,
    /// and may know a better one.
    fn preferred(&self) -> Option<TargetId> {
        if self.pool.has_canary() { self.assigned } else { None }
    }
}

impl Exchange<'_> {
    /// `None` if the request bypasses the cache.
    #[inline(never)]
    pub(super) fn cache_query<'q>(
        &mut self,
        policy: &'q CachePolicy,
        pool: &'q Arc<Pool>,
    ) -> Option<CacheQuery<'q>> {
        self.request.detect_added_connection_auth();
        let request = CacheRequest::of(&self.request.filter_state)?;
        let has_precondition = request.has_precondition;
        if let Some(detail) = self.bypass_detail(request, pool) {
            self.set_cache_status(CacheStatus::new(CacheResult::Bypass, Some(detail)));
            return None;
        }

        // A stored response binds its client as a forwarded request would. Otherwise the client could
        // get a page from one version, and its scripts from a canary or another pool of a split.
        let (mut assigned, mut is_canary) = (None, false);
        if pool.binds_clients() {
            let selector = self.fetch(Purpose::Cache).selector(pool);
            if let Some(target) = selector.assign(&self.admitted.worker, self.started.into_std()) {
                (assigned, is_canary) = (Some(target.id), target.is_staged());
            }
        }

        let state = &self.request.filter_state;
        let input = KeyInput {
            request: CacheRequest::of(state)?,
            head: &self.request.outgoing,
            cgi: CgiRequest::of(state),
            pool,
            is_canary,
            is_secure: self.request.client.is_secure,
        };
        let key = CacheKey::new(policy, input, &self.shared.buffers);
        Some(CacheQuery {
            policy,
            pool,
            key,
            assigned,
            is_canary,
            has_precondition,
            is_from_disk: Cell::new(false),
            is_repeated: Cell::new(false),
        })
    }

    fn bypass_detail(&self, request: &CacheRequest, pool: &Pool) -> Option<CacheDetail> {
        match request.bypass {
            Some(detail) => Some(detail),
            None if pool.admin_state.maintenance => Some(CacheDetail::Maintenance),
            None if self.is_pinned() => Some(CacheDetail::Credentials),
            None if self.drain.is_draining() => Some(CacheDetail::Draining),
            None if !self.request.message().body.is_empty() => Some(CacheDetail::RequestBody),
            None => None,
        }
    }

    /// Declines if the request has moved to another pool of its split.
    pub(super) async fn serve_cached(&mut self, mut query: CacheQuery<'_>) -> Served {
        if self.request.logged.is_some() {
            self.stats.pool = Some(self.admitted.worker.hold(query.pool));
        }

        if self.request.pool_index != 0 {
            self.stats.note_pool(&self.admitted.worker.hold(query.pool));
        }

        let mut lookup = self.look_up(&query);
        let needs_disk = query.policy.config.disk
            && lookup.entry().is_none_or(|own| DiskCopy::is_lost(&own.body));
        let mut stored = if needs_disk {
            Box::pin(self.look_up_on_disk(&query, &mut lookup)).await
        } else {
            None
        };

        // A client with a session must neither get nor replace the page for anonymous ones.
        let found = stored.as_ref().map(|stored| &stored.entry).or(lookup.entry());
        if found.is_some_and(|entry| !query.key.privacy.may_get(&entry.head)) {
            query.key.separate_by_cookie();
            lookup = self.look_up(&query);
            stored = None;
        }
        if query.has_precondition {
            return Box::pin(self.serve_with_precondition(&query, stored, lookup)).await;
        }

        let Some(stored) =
            stored.or_else(|| self.usable_response(&query, &lookup, CacheResult::Hit))
        else {
            // Boxed, so that it does not enlarge the state of every request.
            return Box::pin(self.serve_miss(&query, lookup)).await;
        };

        // A slow client must not keep the other variants in memory.
        drop(lookup);
        self.send_stored(stored, &query).await
    }

    fn look_up(&self, query: &CacheQuery<'_>) -> Lookup {
        let key = query.key.with(&self.request.outgoing);
        self.admitted.worker.cache.lookup(key, &mut self.shared.buffers.byte_vec())
    }

    /// Freshness is judged at the start of the request, so a response cannot expire while that waits for it.
    #[inline]
    fn fresh_response(&self, lookup: &Lookup, result: CacheResult) -> Option<StoredResponse> {
        let entry = lookup.entry()?;
        if !entry.freshness.is_fresh(self.started.into_std()) {
            return None;
        }
        StoredResponse::new(entry, CacheStatus::new(result, None))
    }

    /// A fresh response, or an expired one that may be sent while it is fetched again.
    fn usable_response(
        &self,
        query: &CacheQuery<'_>,
        lookup: &Lookup,
        result: CacheResult,
    ) -> Option<StoredResponse> {
        let entry = lookup.entry()?;
        let now = self.started.into_std();
        if entry.freshness.is_fresh(now) {
            return self.fresh_response(lookup, result);
        }

        // Without a fetch in the background, nothing would renew the response.
        if !allows_fetch_request(&self.request.outgoing) || entry.is_refused() {
            return None;
        }

        let config = &query.policy.config;
        let detail = if entry.freshness.may_serve_while_revalidating(now, config) {
            CacheDetail::Revalidating
        } else if entry.freshness.may_serve_on_error(now, config) && entry.has_timed_out(now) {
            CacheDetail::TargetFailed
        } else {
            return None;
        };

        self.fetch_in_background(query, lookup);
        StoredResponse::new(entry, CacheStatus::new(CacheResult::Stale, Some(detail)))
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
                if stored.status.detail == Some(CacheDetail::Partial) {
                    self.fetch_in_background(query, &self.look_up(query));
                }

                // The client now reads from memory, so draining the target must not close it.
                self.admitted.live.release_target();
                self.send_stored(stored, query).await
            }
            Fetched::Passed(leased, detail) => {
                if detail == CacheDetail::Partial && !has_refusal {
                    self.fetch_in_background(query, &self.look_up(query));
                }

                self.set_cache_status(miss(detail));
                if self.has_current_copy(&leased.response.head) {
                    return Box::pin(self.send_not_modified(leased)).await;
                }

                let deliver = async {
                    let mut output = FetchOutput { upload: None, response: Some(*leased) };
                    self.deliver_fetched(&mut output).await
                };
                Served::Done(Box::pin(deliver).await)
            }
            Fetched::Unusable => Box::pin(self.serve_again(query)).await,
            Fetched::Failed(reason) if self.leave_pool(query.pool, reason) => Served::Declined,
            Fetched::Failed(reason) => {
                self.set_cache_status(miss(CacheDetail::TargetFailed));
                Served::Done(Box::pin(self.hand_over_or_reject(reason)).await)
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

            let key = query.key.with(&self.request.outgoing);
            let end = match cache.share_fetch(lookup, key, self.started.into_std()) {
                FetchRole::Fetch(ticket) => {
                    return self.fetch_for_all(query, self.fill(query, lookup, ticket)).await;
                }
                FetchRole::Repeat => Some(FetchEnd::Changed),
                FetchRole::Wait(waiter) => {
                    self.fetch(Purpose::Cache).set_total_deadline();
                    let left = self.time_to_wait(query, lookup, &waiter);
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
                _ if lookup.entry().is_some_and(|own| !query.key.privacy.may_get(&own.head)) => {
                    break;
                }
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
        Box::pin(self.fetch_for_client(query, self.fill(query, lookup, ticket))).await
    }

    /// If an expired response can stand in, nobody waits for a fetch that is overdue already.
    fn time_to_wait(
        &self,
        query: &CacheQuery<'_>,
        lookup: &Lookup,
        waiter: &FetchWaiter,
    ) -> Duration {
        let config = &query.policy.config;
        let now = Instant::now().into_std();
        let has_fallback =
            lookup.entry().is_some_and(|entry| entry.freshness.may_serve_on_error(now, config));

        let started = self.started.into_std();
        let since = if has_fallback { started.min(waiter.fetch_begun()) } else { started };
        config.wait.saturating_sub(now.saturating_duration_since(since))
    }

    /// Whether one complete response is likely to serve all who ask now.
    fn may_share_fetch(&self, query: &CacheQuery<'_>, lookup: &Lookup) -> bool {
        let is_promising = match lookup.entry() {
            Some(entry) => !entry.freshness.lifetime().is_zero(),
            // The whole may be far too large.
            None => self.request.outgoing.get("range").is_none() || self.may_widen_range(query),
        };

        is_promising
            && !query.is_repeated.get()
            && self.request.method == Method::Get
            && allows_fetch_request(&self.request.outgoing)
            && !query.key.privacy.forbids_storing
            && self.last_refusal(query, lookup).is_none()
    }

    fn fetch_in_background(&self, query: &CacheQuery<'_>, lookup: &Lookup) {
        let is_current = lookup.entry().is_some_and(|entry| {
            entry.freshness.is_fresh(self.started.into_std()) || !entry.body.is_settled()
        });
        if is_current
            || query.key.privacy.forbids_storing
            || !allows_fetch_request(&self.request.outgoing)
        {
            return;
        }

        let key = query.key.with(&self.request.outgoing);
        let role = self.admitted.worker.cache.share_fetch(lookup, key, self.started.into_std());
        if let FetchRole::Fetch(ticket) = role {
            self.fetch_for_later(query, self.fill(query, lookup, ticket));
        }
    }

    fn fill(&self, query: &CacheQuery<'_>, lookup: &Lookup, ticket: FetchTicket) -> Fill {
        Fill {
            ticket,
            config: Arc::clone(&query.policy.config),
            privacy: query.key.privacy,
            stale: lookup.entry().filter(|entry| entry.body.is_settled()).cloned(),
            is_validating: false,
            is_background: false,
            is_canary: query.is_canary,
            last_refusal: self.last_refusal(query, lookup),
            disk: self.disk_location(query),
            requested: None,
        }
    }

    fn last_refusal(&self, query: &CacheQuery<'_>, lookup: &Lookup) -> Option<CacheDetail> {
        let key = query.key.with(&self.request.outgoing);
        self.admitted.worker.cache.last_refusal(lookup, key, self.started.into_std())
    }

    /// Applies `stale-if-error`, after a new lookup, since a purge may have come meanwhile.
    fn replace_failure(&self, query: &CacheQuery<'_>, fetched: Fetched) -> Fetched {
        match &fetched {
            _ if query.is_repeated.get() => fetched,
            Fetched::Entry(_) | Fetched::Unusable | Fetched::Failed(Reason::Maintenance) => fetched,
            Fetched::Passed(leased, _) if !is_server_failure(leased.response.status) => fetched,
            _ => response_on_error(query, &self.look_up(query)).map_or(fetched, Fetched::Entry),
        }
    }

    /// The pool is part of the key, so a request moves to another pool only after its fetch.
    fn leave_pool(&mut self, pool: &Arc<Pool>, reason: Reason) -> bool {
        let mut fetch = self.fetch(Purpose::Client);
        let mut selector = fetch.selector(pool);
        fetch.change_pool(&mut selector, reason)
    }

    fn set_cache_status(&mut self, status: CacheStatus) {
        self.admitted.counters().cache_results[status.result as usize].add(1);
        CacheRequest::set_status(&mut self.request.filter_state, status);
    }
}

fn response_on_error(query: &CacheQuery<'_>, lookup: &Lookup) -> Option<StoredResponse> {
    let entry = lookup.entry()?;
    if !entry.freshness.may_serve_on_error(Instant::now().into_std(), &query.policy.config)
        || !query.key.privacy.may_get(&entry.head)
    {
        return None;
    }
    StoredResponse::new(
        entry,
        CacheStatus::new(CacheResult::Stale, Some(CacheDetail::TargetFailed)),
    )
}
