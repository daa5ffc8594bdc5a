//! A fetch for the cache that owns its state, and so does not borrow from the exchange of its client.

use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;

use evenkeel_cache::make_fetch_request;
use evenkeel_config::RequestTimeouts;
use evenkeel_http1::{Head, Method};
use evenkeel_net::rt::Instant;
use evenkeel_net::{DrainSignal, Pooled};
use evenkeel_state::{AdmittedConnection, CachedView, Pool, PoolRef};
use evenkeel_types::TargetId;

use super::CacheQuery;
use crate::cache::download::FetchContext;
use crate::downstream::client_stream::ClientVersion;
use crate::exchange::Exchange;
use crate::fetch::task::CurrentTarget;
use crate::fetch::{Fetch, Purpose};
use crate::filters::{CgiRequest, FilterChain, copy_queue_client};
use crate::message::request::Request;
use crate::telemetry::request_stats::RequestStats;
use crate::upstream::requester::{OwnRequester, Requester};
use crate::worker_context::WorkerContext;

pub(super) struct DetachedFetch {
    pub(super) request: Request,
    pub(super) pool: PoolRef,
    pub(super) admitted: AdmittedConnection,
    pub(super) target: CurrentTarget,
    pub(super) preferred: Option<TargetId>,
    shared: Rc<WorkerContext>,
    view: CachedView,
    drain: DrainSignal,
    version: ClientVersion,
    local_addr: Option<SocketAddr>,
}

impl Exchange<'_> {
    /// The client's request for the whole response, unless that is still the `stored` one.
    pub(super) fn whole_request(&self, stored: Option<&Head>) -> Pooled<Head> {
        let mut head = self.shared.buffers.head();
        make_fetch_request(&mut head, &self.request.outgoing, stored);
        head
    }

    /// `None` if the worker is stopping.
    pub(super) fn detached_fetch(
        &self,
        query: &CacheQuery<'_>,
        head: Pooled<Head>,
    ) -> Option<DetachedFetch> {
        let pool = self.admitted.worker.hold(query.pool);
        // The address takes a system call.
        let needs_address = pool.config.protocol.is_cgi()
            || pool.targets.first().is_none_or(|target| target.destination.forwards_client_addr());

        Some(DetachedFetch {
            shared: self.shared.this.upgrade()?,
            request: with_head(self.request, head, &pool, self.shared),
            pool,
            admitted: self.admitted.clone_detached(),
            target: CurrentTarget::default(),
            preferred: query.preferred(),
            view: self.view.clone(),
            drain: self.drain.clone(),
            version: self.client.version(),
            local_addr: if needs_address { self.client.local_addr() } else { None },
        })
    }
}

impl DetachedFetch {
    /// Another fetch with the same request.
    pub(super) fn copy(&self) -> Self {
        let mut head = self.shared.buffers.head();
        head.copy_from(&self.request.outgoing);

        Self {
            request: with_head(&self.request, head, &self.pool, &self.shared),
            pool: self.pool.clone(),
            admitted: self.admitted.clone_detached(),
            target: CurrentTarget::default(),
            shared: Rc::clone(&self.shared),
            view: self.view.clone(),
            drain: self.drain.clone(),
            ..*self
        }
    }

    /// Lets `work` run the fetch, with the whole total timeout.
    pub(super) async fn run<T>(
        &mut self,
        work: impl AsyncFnOnce(&mut Fetch<'_>) -> T,
    ) -> (T, RequestStats) {
        let mut requester = OwnRequester::new(&self.shared);
        requester.version = self.version;
        requester.target = Some(Rc::clone(&self.target));
        requester.local_addr = self.local_addr;

        let chain = FilterChain::of(self.request.route_match, &self.view);
        let route = chain.map(|chain| &chain.timeouts);
        let mut stats = RequestStats::default();
        let mut fetch = Fetch {
            shared: &self.shared,
            admitted: &self.admitted,
            view: &self.view,
            drain: Some(&self.drain),
            requester: Requester::Proxy(&mut requester),
            purpose: Purpose::Cache,
            request: &mut self.request,
            chain,
            timeouts: RequestTimeouts { listener: &self.view.http.settings, route, grpc: None },
            pinned: None,
            preferred: self.preferred,
            has_stale_response: false,
            started: Instant::now(),
            stats: &mut stats,
        };
        let result = work(&mut fetch).await;

        requester.recycle(&self.shared);
        (result, stats)
    }
}

/// What reading the body of this fetch's response needs.
pub(super) fn body_context<'c>(fetch: &'c Fetch<'_>) -> FetchContext<'c> {
    FetchContext {
        shared: fetch.shared,
        admitted: fetch.admitted,
        request: &fetch.request.outgoing,
        idle_timeout: fetch.timeouts.stream_idle().unwrap_or_else(|| fetch.timeouts.response()),
    }
}

/// The value of `Range` for a range, which is open if it ends with `u64::MAX`.
pub(super) fn range_value(range: &Range<u64>) -> String {
    let last = if range.end == u64::MAX { String::new() } else { (range.end - 1).to_string() };
    format!("bytes={}-{last}", range.start)
}

/// The copy has the client's version and persistence, since the response head is written for those.
fn with_head(
    original: &Request,
    head: Pooled<Head>,
    pool: &Pool,
    shared: &WorkerContext,
) -> Request {
    let Request { version, keep_alive, client, route_match, affinity_key, .. } = *original;
    let mut request = Request {
        version,
        keep_alive,
        client,
        route_match,
        affinity_key,
        prefers_html: original.prefers_html,
        ..Request::new(Method::Get, head)
    };

    if let Some(cgi) = CgiRequest::of(&original.filter_state) {
        cgi.copy_to(&mut request.filter_state, shared);
    }
    if pool.config.limits.fair {
        copy_queue_client(&original.filter_state, &mut request.filter_state, &shared.state);
    }
    request
}
