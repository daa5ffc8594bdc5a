//! Runs the subrequests of filters as fetches, and reads their responses.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_config::{RequestTimeouts, RouteTimeouts};
use evenkeel_net::rt::Instant;
use evenkeel_state::{AdmittedConnection, CachedView, FetchKind, PoolRef};
use evenkeel_types::Reason;

use super::task::{CurrentTarget, FetchEntry, FetchTask};
use super::{Fetch, FetchError, Purpose};
use crate::message::request::Request;
use crate::message::request_context::RequestClient;
use crate::message::response::Response;
use crate::sources::pool::PoolSource;
use crate::telemetry::request_stats::RequestStats;
use crate::upstream::leased_response::LeasedResponse;
use crate::upstream::requester::{OwnRequester, Requester};
use crate::upstream::response_sink::{BufferedBody, DiscardedBody, ResponseSink};
use crate::upstream::subrequest::{
    PendingSubrequest, ResultHandler, Subrequest, SubrequestResponse, SubrequestSender,
};
use crate::worker_context::WorkerContext;

/// Sends the subrequests that one request causes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subrequests<'a> {
    pub(crate) shared: &'a WorkerContext,
    pub(crate) admitted: &'a AdmittedConnection,
    pub(crate) view: &'a CachedView,
    pub(crate) client: RequestClient,
}

/// A subrequest that owns its parts.
struct Prepared {
    pool: PoolRef,
    request: Request,
    requester: OwnRequester,
    purpose: Purpose,
    timeout: Duration,
}

impl SubrequestSender for Subrequests<'_> {
    fn send<'a>(&'a self, subrequest: Subrequest<'a>) -> PendingSubrequest<'a> {
        Box::pin(async move {
            let purpose = if subrequest.is_safe { Purpose::Subrequest } else { Purpose::Script };
            let prepared = self.prepare(subrequest, purpose).ok_or(Reason::NoTarget)?;
            let own_target = self.admitted.live.busy_target();

            let max_bytes = subrequest.max_response_bytes;
            let mut body = BufferedBody { bytes: Vec::new(), max_bytes };
            let result = self.run(prepared, &mut body).await;

            // What follows does not depend on the service, so a deployment of that must not end it.
            match own_target {
                Some(_) => self.admitted.live.set_target(own_target),
                None => self.admitted.live.release_target(),
            }
            Ok(SubrequestResponse { response: result?, body: body.bytes })
        })
    }

    fn send_and_discard(&self, subrequest: Subrequest<'_>, permit: Rc<()>) {
        let Some(sender) = OwnedSubrequests::of(self) else { return };
        let Some(mut prepared) = self.prepare(subrequest, Purpose::Mirror) else { return };
        let target = CurrentTarget::default();
        prepared.requester.target = Some(Rc::clone(&target));

        let mut body = DiscardedBody { bytes_left: subrequest.max_response_bytes };
        let future = Box::pin(async move {
            // The pool's counters have the outcome.
            let _ = sender.borrowed().run(prepared, &mut body).await;
            drop(permit);
        });

        let entry = FetchEntry::new(self.admitted, FetchKind::Mirror);
        FetchTask::new(future, target).detach(entry, std::future::pending());
    }

    fn send_in_background(&self, subrequest: Subrequest<'_>, on_result: ResultHandler) {
        let Some(sender) = OwnedSubrequests::of(self) else { return };
        let Some(mut prepared) = self.prepare(subrequest, Purpose::Subrequest) else {
            return on_result(Err(Reason::NoTarget));
        };
        let target = CurrentTarget::default();
        prepared.requester.target = Some(Rc::clone(&target));

        let mut body = BufferedBody { bytes: Vec::new(), max_bytes: subrequest.max_response_bytes };
        let future = Box::pin(async move {
            let result = sender.borrowed().run(prepared, &mut body).await;
            on_result(result.map(|response| SubrequestResponse { response, body: body.bytes }));
        });

        let entry = FetchEntry::new(self.admitted, FetchKind::Mirror);
        FetchTask::new(future, target).detach(entry, std::future::pending());
    }

    fn detach(&self) -> Option<Rc<dyn SubrequestSender>> {
        Some(Rc::new(OwnedSubrequests::of(self)?))
    }
}

/// [`Subrequests`] for work that outlives the borrows of its exchange.
#[derive(Debug)]
struct OwnedSubrequests {
    shared: Rc<WorkerContext>,
    admitted: AdmittedConnection,
    view: CachedView,
    client: RequestClient,
}

impl OwnedSubrequests {
    fn of(sender: &Subrequests<'_>) -> Option<Self> {
        Some(Self {
            shared: sender.shared.this.upgrade()?,
            admitted: sender.admitted.clone_detached(),
            view: sender.view.clone(),
            client: sender.client,
        })
    }

    fn borrowed(&self) -> Subrequests<'_> {
        let Self { shared, admitted, view, client } = self;
        Subrequests { shared, admitted, view, client: *client }
    }
}

impl SubrequestSender for OwnedSubrequests {
    fn send<'a>(&'a self, subrequest: Subrequest<'a>) -> PendingSubrequest<'a> {
        Box::pin(async move { self.borrowed().send(subrequest).await })
    }

    fn send_and_discard(&self, subrequest: Subrequest<'_>, permit: Rc<()>) {
        self.borrowed().send_and_discard(subrequest, permit);
    }

    fn send_in_background(&self, subrequest: Subrequest<'_>, on_result: ResultHandler) {
        self.borrowed().send_in_background(subrequest, on_result);
    }

    fn detach(&self) -> Option<Rc<dyn SubrequestSender>> {
        self.borrowed().detach()
    }
}

impl Subrequests<'_> {
    /// `None` if the pool no longer exists.
    fn prepare(&self, subrequest: Subrequest<'_>, purpose: Purpose) -> Option<Prepared> {
        let Subrequest { pool, method, message, timeout, .. } = subrequest;
        let pool = self.admitted.worker.pool(pool)?;

        let mut request = Request::new(method, self.shared.buffers.head());
        request.client = self.client;
        request.outgoing.copy_from(message.head);
        request.body.insert(self.shared.buffers.byte_vec()).extend_from_slice(message.body);

        let requester = OwnRequester::new(self.shared);
        Some(Prepared { pool, request, requester, purpose, timeout })
    }

    async fn run(
        &self,
        mut prepared: Prepared,
        sink: &mut dyn ResponseSink,
    ) -> Result<Response, Reason> {
        let Self { shared, admitted, view, .. } = *self;
        let limit = Some(prepared.timeout);
        let own =
            RouteTimeouts { response: limit, total: limit, send: limit, ..Default::default() };

        let started = Instant::now();
        let mut fetch = Fetch {
            shared,
            admitted,
            view,
            drain: None,
            requester: Requester::Proxy(&mut prepared.requester),
            purpose: prepared.purpose,
            request: &mut prepared.request,
            chain: None,
            timeouts: RequestTimeouts {
                listener: &view.http.settings,
                route: Some(&own),
                grpc: None,
            },
            pinned: None,
            preferred: None,
            has_stale_response: false,
            started,
            stats: &mut RequestStats::default(),
        };
        let fetched = fetch.run_to_head(prepared.pool.shared()).await;
        prepared.requester.recycle(shared);

        let leased = fetched.map_err(FetchError::reason)?;
        let left = prepared.timeout.saturating_sub(leased.arrived - started);
        self.read_body(&prepared.request, leased, left, sink).await
    }

    /// Passes the body to `sink`, and keeps the connection if it is reusable.
    async fn read_body(
        &self,
        request: &Request,
        leased: LeasedResponse,
        timeout: Duration,
        sink: &mut dyn ResponseSink,
    ) -> Result<Response, Reason> {
        let LeasedResponse { lease, response, mut target, mut recv_buffer, arrived, reuse_check } =
            leased;
        let mut source = PoolSource::new(&lease, &mut target, &mut recv_buffer, None);
        let result = source.read_whole(&request.outgoing, &response, timeout, sink).await;
        target.count_bytes(&lease);

        let now = Instant::now();
        if result == Err(Reason::RequestTimeout) {
            lease.body_timed_out(arrived.into_std(), now.into_std());
        }
        if target.reusable {
            self.shared.release_upstream(&lease, target, None, reuse_check, now);
        }
        result.map(|()| response)
    }
}
