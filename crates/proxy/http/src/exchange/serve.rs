//! Lets a [`Source`] respond.
//!
//! ```text
//! source ──head──▶ response filters ──▶ client
//!    │      └──a filter replaces it──▶ another source, once
//!    └──declines──▶ the request's next source
//! ```

use evenkeel_http1::Framing;
use evenkeel_types::Reason;

use super::{ConnectionNext, Exchange, Served};
use crate::filters::{Stop, cache_policy};
use crate::message::response::Response;
use crate::sources::origin::NotedOrigin;
use crate::sources::pool::PoolSource;
use crate::sources::source::Source;
use crate::sources::{file, local};

impl Exchange<'_> {
    pub(super) async fn serve(&mut self, source: Source<'_>) -> Served {
        Served::Done(match source {
            Source::Pool(pool)
                if let Some(policy) = self.chain().and_then(cache_policy)
                    && let Some(query) = self.cache_query(policy, pool) =>
            {
                return self.serve_cached(query).await;
            }
            Source::Pool(pool) if let Some(max_bytes) = self.request_buffer_limit(pool) => {
                Box::pin(self.forward_buffered(pool, max_bytes)).await
            }
            Source::Pool(pool) => {
                if self.may_have_short_upload() {
                    Box::pin(self.take_short_upload()).await;
                }
                self.forward(pool).await
            }
            Source::Files => return self.serve_file().await,
            Source::Fixed(status, text) => self.serve_text(status, text).await,
            Source::FixedPage(status, page) => {
                self.send_local_response(status, |out, options| {
                    file::write_page(out, status, page, options);
                })
                .await
            }
            Source::Redirect(status, to) => {
                let location = self.request.response_text.take();
                let location = location.as_deref().unwrap_or(to.as_str());
                self.send_local_response(status, |out, options| {
                    local::write_redirect(out, status, location, to, options);
                })
                .await
            }
            Source::Challenge => {
                let key_authorization = self.request.response_text.take().unwrap_or_default();
                self.serve_text(200, &key_authorization).await
            }
            Source::Options => self.send_local_response(204, local::write_options).await,
            Source::Generated(response) => {
                if let Some(Stop::Generated(reason)) = self.request.filter_state.stop {
                    self.stats.reason = Some(reason);
                }
                self.send_local_response(response.head.status(), |out, options| {
                    local::write_generated(out, *response, options);
                })
                .await
            }
            Source::Internal(_) => return Served::Declined,
            Source::Error(reason) => Box::pin(self.hand_over_or_reject(reason)).await,
        })
    }

    /// Lets `source` respond in place of a target whose head has arrived.
    pub(super) async fn replace(
        &mut self,
        response: &Response,
        pool: &mut PoolSource<'_>,
        source: Source<'_>,
    ) -> ConnectionNext {
        self.stats.origin = Some(NotedOrigin::Target(pool.lease.target().clone()));
        if pool.is_request_sent() {
            // Nothing of the body is left to read, so the client can keep its connection.
            self.request.framing = Framing::None;
        }

        if matches!(source, Source::Error(Reason::BadInternalRedirect)) {
            self.warn_of_bad_redirect(
                pool,
                "does not begin with a slash, has `..`, or follows another one",
            );
        }
        if let Source::Internal(head) = source {
            let next = self.redirect_internally(&head, response, pool).await;
            self.stats.reason.take_if(|reason| *reason == Reason::RouteResponse);
            return next;
        }

        let next = match self.serve(source).await {
            Served::Done(next) => next,
            Served::Declined => self.reject(Reason::FileMissing).await,
        };

        // In logs and metrics, the request is still one that the target has responded to.
        self.stats.reason.take_if(|reason| *reason == Reason::RouteResponse);
        pool.discard(&self.request.outgoing, response).await;
        next
    }

    async fn serve_text(&mut self, status: u16, text: &str) -> ConnectionNext {
        self.send_local_response(status, |out, options| {
            local::write_route_response(out, status, text, options);
        })
        .await
    }
}
