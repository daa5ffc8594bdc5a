//! Continues an exchange with the request that `X-Accel-Redirect` stands for.

use evenkeel_http1::{Head, ParseProgress};
use evenkeel_types::Reason;
use tracing::warn;

use super::{ConnectionNext, Exchange};
use crate::downstream::client_stream::ClientVersion;
use crate::filters::observed::move_observers;
use crate::filters::{RedirectingResponse, with_plain_slashes};
use crate::log_budget::RecentWarnings;
use crate::message::hand_over::HandOver;
use crate::message::request::Request;
use crate::message::request_context::{ParseContext, Reread};
use crate::message::response::Response;
use crate::sources::pool::PoolSource;

impl Exchange<'_> {
    /// Routes and filters `head` like a client's request, and serves it instead of `response`.
    pub(super) async fn redirect_internally(
        &mut self,
        head: &Head,
        response: &Response,
        pool: &mut PoolSource<'_>,
    ) -> ConnectionNext {
        // The download may take hours, and must occupy neither the target nor a permit of the first route.
        pool.discard(&self.request.outgoing, response).await;
        pool.release(&self.admitted.live);
        drop(self.take_filter_state());
        self.client.extras.set_spooled(None);

        let request = self.route_internally(head).await;
        let route = request.as_ref().and_then(|request| request.route_match.route(self.view));
        let mut request = match (request, route) {
            (Some(request), Some(route)) if route.policies.internal => request,
            (_, route) => {
                let problem = match route {
                    Some(route) => &format!(
                        "leads to the route {:?}, which is not internal",
                        route.shown_label()
                    ),
                    None => "is invalid or matches no route",
                };
                self.warn_of_bad_redirect(pool, problem);
                return self.reject(Reason::BadInternalRedirect).await;
            }
        };
        RedirectingResponse(Head::clone(&response.head))
            .keep(&mut request.filter_state, &self.shared.state);

        let first = &mut *self.request;
        move_observers(&mut first.filter_state, &mut request.filter_state, &self.shared.state);
        *first = Request {
            version: first.version,
            keep_alive: first.keep_alive && !first.upgrade && !first.framing.has_body(),
            trace: first.trace,
            logged: first.logged.take(),
            ..request
        };
        Box::pin(self.run()).await
    }

    /// Does not quote the value, which may name a private file.
    #[cold]
    pub(super) fn warn_of_bad_redirect(&self, source: &PoolSource<'_>, problem: &str) {
        let pool = source.lease.pool().name();
        if self.shared.state.get::<RecentWarnings>().insert((pool, problem)) {
            warn!(
                %pool,
                "pool {pool}: an X-Accel-Redirect {problem}; it must be the path of a URL, not of \
                 a file, and match a route with `internal = true`"
            );
        }
    }

    /// For a file, `%2F` separates folders. A pool gets the path as it is written.
    async fn route_internally(&self, head: &Head) -> Option<Request> {
        let target = with_plain_slashes(head.target());
        if target != head.target() {
            let mut decoded = Head::default();
            decoded.start_request(head.method(), target);
            decoded.append(head);

            let request = self.read_again(decoded.as_bytes(), None).await;
            let route = request.as_ref().and_then(|request| request.route_match.route(self.view));
            if route.is_some_and(|route| route.policies.files.is_some()) {
                return request;
            }
        }
        self.read_again(head.as_bytes(), None).await
    }

    /// Routes and filters a head for a `next_route`, or else for an internal route. `None` unless it
    /// is valid.
    pub(super) async fn read_again(
        &self,
        head: &[u8],
        hand_over: Option<&HandOver>,
    ) -> Option<Request> {
        let parse_ctx = ParseContext {
            worker: &self.admitted.worker,
            view: self.view,
            client: self.admitted.live.client,
            tls: self.admitted.tls_info.as_deref(),
            buffers: &self.shared.buffers,
            worker_state: &self.shared.state,
            is_stream: self.client.is_stream(),
            is_http3: self.client.version() == ClientVersion::Http3,
            is_dry_run: false,
            is_internal: hand_over.is_none(),
            hand_over,
            log_fields: None,
            reread: Reread::default(),
        };
        let mut buffer = self.shared.buffers.buffer();
        buffer.append(head);
        let mut read = || {
            parse_ctx
                .read(&mut buffer, &mut ParseProgress::new(), &mut self.shared.scratch.borrow_mut())
                .ok()
        };

        let mut request = read()?;
        if request.is_none() {
            parse_ctx.reread.wait().await;
            request = read()?;
        }
        request
    }
}
