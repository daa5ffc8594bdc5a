//! Gets a response for the cache.
//!
//! A fetch is an ordinary [`Exchange::forward`] that stops at the response head, so queues, retries,
//! hedging, affinity, FastCGI and agents work as for any request. One that others wait for runs in a task,
//! as an exchange without a client. If its response cannot be stored, the target's connection moves to the
//! request that has caused it, which is on the same worker.

use std::rc::Rc;
use std::sync::Arc;

use evenkeel_cache::{has_validator, make_fetch_request};
use evenkeel_http1::{Framing, Head, Method};
use evenkeel_net::rt::{self, Either, Instant, oneshot};
use evenkeel_net::{Buffer, Pooled};
use evenkeel_state::{Lease, Pool};
use evenkeel_types::Reason;

use super::no_client::no_client;
use crate::body::filter_chain::BodyFilters;
use crate::body::transfer::Transfer;
use crate::cache::download::FetchContext;
use crate::cache::fill::{Fetched, Fill};
use crate::downstream::client_stream::ClientVersion;
use crate::exchange::{AttemptOutcome, ConnectionNext, Exchange, RequestStats};
use crate::filters::{CgiRequest, FilterState};
use crate::message::request::Request;
use crate::message::response::Response;
use crate::type_map::PerWorker;
use crate::upstream::connection::Upstream;
use crate::upstream::subrequest::{LeasedResponse, PendingResponse};

/// The most fetch tasks per worker. No limit on clients bounds them, since those may have left.
const MAX_FETCH_TASKS: usize = 1024;

/// Each fetch task of a worker holds a reference.
#[derive(Default)]
struct FetchTasks;

impl PerWorker for FetchTasks {}

/// Collects the parts of a response, as the functions that own them return.
#[derive(Debug, Default)]
pub(crate) struct FetchState {
    /// For a fetch without a client: the version of the one that has caused it.
    detached: Option<ClientVersion>,
    pub(in crate::exchange) head: Option<(Response, Buffer)>,
    pub(in crate::exchange) target: Option<Upstream>,
    outcome: Option<Result<Box<LeasedResponse>, Reason>>,
}

impl FetchState {
    pub(in crate::exchange) fn keep_head(
        &mut self,
        mut response: Response,
        recv_buffer: Buffer,
        upload: &Transfer,
    ) -> AttemptOutcome {
        response.target_keep_alive &= upload.is_done();
        self.head = Some((response, recv_buffer));
        AttemptOutcome::Done(ConnectionNext::Close)
    }

    pub(in crate::exchange) fn keep_lease(&mut self, lease: Lease) {
        if let (Some((response, recv_buffer)), Some(target)) =
            (self.head.take(), self.target.take())
        {
            let pending = PendingResponse { target, recv_buffer, response };
            self.end(Ok(Box::new(LeasedResponse { lease, pending })));
        }
    }

    /// The result only ends the attempts. What happens to the connection is decided later.
    pub(in crate::exchange) fn end(
        &mut self,
        outcome: Result<Box<LeasedResponse>, Reason>,
    ) -> ConnectionNext {
        self.outcome = Some(outcome);
        ConnectionNext::Close
    }
}

impl Exchange<'_> {
    /// Whether this is a fetch without a client, which is neither counted nor logged as a request.
    #[inline]
    pub(crate) fn is_detached(&self) -> bool {
        self.fetch.as_ref().is_some_and(|fetch| fetch.detached.is_some())
    }

    pub(in crate::exchange) fn client_version(&self) -> ClientVersion {
        self.fetch
            .as_ref()
            .and_then(|fetch| fetch.detached)
            .unwrap_or_else(|| self.client.version())
    }

    pub(super) fn may_spawn_fetch(&self) -> bool {
        Rc::strong_count(&self.shared.state.get::<FetchTasks>()) <= MAX_FETCH_TASKS
    }

    /// Sends the client's own request, unless there is a response to validate. `None`: the client has left.
    pub(super) async fn fetch_for_client(
        &mut self,
        pool: &Arc<Pool>,
        mut fill: Fill,
    ) -> Option<Fetched> {
        let mut own_head = None;
        if self.request.method == Method::Get
            && fill.stale.as_ref().is_some_and(|stale| has_validator(&stale.head))
        {
            let head = self.fetch_head(&mut fill);
            own_head = Some(std::mem::replace(&mut self.request.outgoing, head));
        }

        self.fetch = Some(Box::default());
        let fetched = self.run_fetch(pool, fill).await;
        self.fetch = None;

        if let Some(head) = own_head {
            self.request.outgoing = head;
        }
        fetched
    }

    /// `None`: the client has left, and the fetch goes on.
    pub(super) async fn fetch_for_all(&mut self, pool: &Arc<Pool>, fill: Fill) -> Option<Fetched> {
        let result = self.spawn_fetch(pool, fill);

        // The fetch applies the total timeout.
        self.client.has_total_deadline = false;
        let Either::Left(result) = rt::either(result, self.client.disconnected()).await else {
            return None;
        };
        let Ok((fetched, stats)) = result else { return Some(Fetched::Failed(Reason::Internal)) };

        let attempts = self.stats.attempts + stats.attempts;
        self.stats = RequestStats {
            pool: self.stats.pool.take(),
            replaced: self.stats.replaced.take(),
            attempts,
            ..stats
        };
        Some(fetched)
    }

    pub(super) fn spawn_fetch(
        &self,
        pool: &Arc<Pool>,
        mut fill: Fill,
    ) -> oneshot::Receiver<(Fetched, RequestStats)> {
        let (sender, result) = oneshot::channel();
        let Some(shared) = self.shared.this.upgrade() else { return result };

        // The address takes a system call.
        let needs_address = pool.config.protocol.is_cgi()
            || pool.targets.first().is_none_or(|target| target.destination.forwards_client_addr());
        let mut client =
            no_client(&shared, if needs_address { self.client.local_addr() } else { None });
        let fetch =
            Box::new(FetchState { detached: Some(self.client.version()), ..FetchState::default() });

        let mut request = self.fetch_request(&mut fill);
        let admitted = self.admitted.clone_detached();
        let view = self.view.clone();
        let drain = self.drain.clone();
        let pool = Arc::clone(pool);

        let task = async move {
            let started = Instant::now();
            let mut pinned = None;
            let mut exchange = Exchange {
                shared: &shared,
                admitted: &admitted,
                view: &view,
                client: &mut client,
                drain: &drain,
                request: &mut request,
                pinned: &mut pinned,
                start_offsets: (0, 0),
                started,
                ended: started,
                stats: RequestStats::default(),
                fetch: Some(fetch),
            };

            if let Some(fetched) = exchange.run_fetch(&pool, fill).await {
                // If the client has left, this drops a response that is not stored.
                let _ = sender.send((fetched, std::mem::take(&mut exchange.stats)));
            }

            drop(exchange);
            let (_, _, deadline) = client.into_parts();
            shared.deadlines.put(deadline);
        };

        // Boxed, so that the runtime does not move so large a value around.
        drop(rt::spawn_holding(Box::pin(task), self.shared.state.get::<FetchTasks>()));
        result
    }

    async fn run_fetch(&mut self, pool: &Arc<Pool>, fill: Fill) -> Option<Fetched> {
        self.forward(pool).await;
        let leased = match self.fetch.as_mut()?.outcome.take()? {
            Ok(leased) => leased,
            Err(reason) => return Some(Fetched::Failed(reason)),
        };

        let timeouts = self.timeouts();
        let ctx = FetchContext {
            shared: self.shared,
            admitted: self.admitted,
            request: &self.request.outgoing,
            idle_timeout: timeouts.stream_idle().unwrap_or_else(|| timeouts.response()),
        };
        Some(fill.complete(ctx, leased, self.stats.waited))
    }

    fn fetch_head(&self, fill: &mut Fill) -> Pooled<Head> {
        let stale = fill.stale.as_ref().map(|stale| &stale.head);
        fill.is_validating = stale.is_some_and(has_validator);

        let mut head = self.shared.buffers.head();
        make_fetch_request(&mut head, &self.request.outgoing, stale);
        head
    }

    /// It has the client's version and persistence, since the response head is written for those.
    fn fetch_request(&self, fill: &mut Fill) -> Request {
        let mut filter_state = FilterState::default();
        if let Some(cgi) = CgiRequest::of(&self.request.filter_state) {
            cgi.copy_to(&mut filter_state, self.shared);
        }

        Request {
            method: Method::Get,
            framing: Framing::None,
            expects_continue: false,
            filter_state,
            response_text: None,
            outgoing: self.fetch_head(fill),
            body: None,
            body_filters: BodyFilters::default(),
            logged: None,
            ..*self.request
        }
    }
}
