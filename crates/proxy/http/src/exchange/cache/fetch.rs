//! Gets a response for the cache.
//!
//! It is an ordinary [`Fetch`], so queues, retries, hedging, affinity, FastCGI and agents work as for
//! any request. One that other requests may wait for owns its state, so that it can go on if its
//! client leaves. If its response cannot be stored, that client gets it from the target.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;

use evenkeel_cache::{FetchId, has_validator, is_signed};
use evenkeel_http1::{Head, Method};
use evenkeel_net::Pooled;
use evenkeel_net::rt::{self, Either};
use evenkeel_state::{FetchKind, Limit, Pool};

use super::CacheQuery;
use super::detached::{body_context, range_value};
use crate::cache::download::ABANDONED_POLL_INTERVAL;
use crate::cache::fill::{Fetched, Fill};
use crate::exchange::Exchange;
use crate::fetch::task::{FetchEntry, FetchTask};
use crate::fetch::{Fetch, FetchError, Purpose};
use crate::filters::observed::report_failed_attempt;
use crate::telemetry::request_stats::RequestStats;
use crate::type_map::PerWorker;

/// The most fetches without a client per worker. No limit on clients bounds them.
const MAX_DETACHED_FETCHES: usize = 1024;

/// Each fetch without a client holds a reference.
#[derive(Default)]
struct DetachedFetches;

impl PerWorker for DetachedFetches {}

type SharedFetch = FetchTask<(Option<Fetched>, RequestStats)>;

impl Exchange<'_> {
    /// Sends the client's own request, unless there is a response to validate or a range to widen.
    /// `None`: the client has left.
    pub(super) async fn fetch_for_client(
        &mut self,
        query: &CacheQuery<'_>,
        mut fill: Fill,
    ) -> Option<Fetched> {
        let mut own_head = None;
        if self.request.method == Method::Get
            && !is_signed(&self.request.outgoing)
            && (fill.stale.as_ref().is_some_and(|stale| has_validator(&stale.head))
                || self.blocks_to_fetch(query, &fill).is_some())
        {
            let head = self.fetch_head(query, &mut fill);
            own_head = Some(std::mem::replace(&mut self.request.outgoing, head));
        }

        let mut fetch = Fetch {
            preferred: query.preferred(),
            has_stale_response: fill.has_stale_for_errors(),
            ..self.fetch(Purpose::Cache)
        };
        let fetched = fetch_and_store(&mut fetch, query.pool, fill).await;

        if let Some(head) = own_head {
            self.request.outgoing = head;
        }
        fetched
    }

    /// `None`: the client has left, and the fetch goes on without it.
    pub(super) async fn fetch_for_all(
        &mut self,
        query: &CacheQuery<'_>,
        fill: Fill,
    ) -> Option<Fetched> {
        let id = fill.ticket.id();
        let mut task = self.shared_fetch(query, fill)?;

        // The fetch applies the total timeout.
        self.client.has_total_deadline = false;
        let fetching = poll_fn(|cx| task.poll(cx, &self.admitted.live));
        let first = rt::either(fetching, self.client.disconnected()).await;
        let Either::Left((fetched, stats)) = first else {
            self.abandon(task, query.pool, id);
            return None;
        };

        // The fetch had a copy of the request, without its observers.
        for failed in &stats.failed_attempts {
            let current =
                || self.admitted.worker.current(query.pool)?.target(failed.target).cloned();
            if let Some(target) = query.pool.target(failed.target).cloned().or_else(current) {
                let state = &mut self.request.filter_state;
                report_failed_attempt(state, query.pool, &target, failed.reason, failed.after);
            }
        }
        self.stats.add_fetch(stats);
        fetched
    }

    /// Fetches a response that no client waits for, unless that would wake an application.
    pub(super) fn fetch_for_later(&self, query: &CacheQuery<'_>, fill: Fill) {
        if query.pool.awaits_start() {
            return;
        }

        let fill = Fill { is_background: true, ..fill };
        if let Some(permit) = self.detached_permit()
            && let Some(task) = self.shared_fetch(query, fill)
        {
            task.detach(FetchEntry::new(self.admitted, FetchKind::Cache), async move {
                let _permit = permit;
                std::future::pending::<()>().await;
            });
        }
    }

    /// Lets a fetch go on without its client, since a slow page would otherwise never be stored. But
    /// while nobody waits for it, it must not keep other requests from its target.
    #[cold]
    fn abandon(&self, task: SharedFetch, pool: &Arc<Pool>, id: FetchId) {
        let Some(permit) = self.detached_permit() else { return };
        let cache = Arc::clone(&self.admitted.worker.cache);
        let pool = Arc::clone(pool);
        let target = Rc::clone(task.target());

        task.detach(FetchEntry::new(self.admitted, FetchKind::Cache), async move {
            let _permit = permit;
            while {
                rt::sleep(ABANDONED_POLL_INTERVAL).await;
                cache.is_awaited(&id) || !pool.is_contended(target.get())
            } {}
        });
    }

    fn detached_permit(&self) -> Option<Rc<DetachedFetches>> {
        let permit = self.shared.state.get::<DetachedFetches>();
        if Rc::strong_count(&permit) > MAX_DETACHED_FETCHES + 1 {
            self.admitted.worker.report_limit(Limit::CacheFetches);
            return None;
        }
        Some(permit)
    }

    /// A fetch with a copy of the request. `None` if the worker is stopping.
    fn shared_fetch(&self, query: &CacheQuery<'_>, mut fill: Fill) -> Option<SharedFetch> {
        let mut detached = self.detached_fetch(query, self.fetch_head(query, &mut fill))?;
        let target = Rc::clone(&detached.target);
        let pool = detached.pool.clone();

        let future = Box::pin(async move {
            let run = async |fetch: &mut Fetch<'_>| {
                fetch.has_stale_response = fill.has_stale_for_errors();
                fetch_and_store(fetch, pool.shared(), fill).await
            };
            detached.run(run).await
        });
        Some(FetchTask::new(future, target))
    }

    fn fetch_head(&self, query: &CacheQuery<'_>, fill: &mut Fill) -> Pooled<Head> {
        if is_signed(&self.request.outgoing) {
            return self.whole_request(None);
        }

        fill.requested = self.blocks_to_fetch(query, fill);
        let stale = fill.stale.as_ref().map(|stale| &stale.head);
        fill.is_validating = stale.is_some_and(has_validator);

        let mut head = self.whole_request(stale);
        if let Some(range) = &fill.requested {
            head.add("range", range_value(range));
            head.append_if(&self.request.outgoing, |name| {
                name.is("if-range") && !fill.is_background
            });
        }
        head
    }
}

/// `None`: the client of the fetch has left.
async fn fetch_and_store(fetch: &mut Fetch<'_>, pool: &Arc<Pool>, fill: Fill) -> Option<Fetched> {
    let leased = match fetch.run_to_head(pool).await {
        Ok(leased) => Box::new(leased),
        Err(FetchError::ClientGone(_)) => return None,
        Err(error) => return Some(fill.fail(error.reason())),
    };

    Some(fill.complete(body_context(fetch), leased, fetch.stats.waited))
}
