//! One exchange serves one request of a client, from its head to the last byte of its response.
//!
//! It resumes the route's filters, asks the request's sources for a response, and sends that to the
//! client. If the source is a pool, a [`Fetch`](crate::fetch::Fetch) gets the response.

mod buffering;
mod cache;
mod files;
mod filter_choices;
mod filtering;
mod flight_recorder;
mod forward;
mod internal_redirect;
mod next_route;
mod observers;
mod outcome;
mod respond;
mod response_scripts;
mod serve;
mod short_upload;
mod upgraded;

use evenkeel_config::RequestTimeouts;
use evenkeel_net::DrainSignal;
use evenkeel_net::rt::Instant;
use evenkeel_state::{AdmittedConnection, CachedView};
use evenkeel_types::{ClientAddr, Reason};

use crate::downstream::client::Downstream;
use crate::fetch::PinnedUpstream;
use crate::message::request::Request;
use crate::telemetry::request_stats::RequestStats;
use crate::worker_context::WorkerContext;

/// What to do with the client connection after an exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionNext {
    /// Keep it open for another request.
    KeepAlive,
    /// Close it after reading and discarding the client's remaining data for a while.
    Linger,
    /// Reset it, so that the client does not mistake a partial response for a complete one.
    Reset,
    /// Close it immediately.
    Close,
}

/// One request in progress.
pub(crate) struct Exchange<'a> {
    pub(crate) shared: &'a WorkerContext,
    pub(crate) admitted: &'a AdmittedConnection,
    pub(crate) view: &'a CachedView,
    pub(crate) client: &'a mut Downstream,
    pub(crate) drain: &'a DrainSignal,
    pub(crate) request: &'a mut Request,
    /// See [`PinnedUpstream`].
    pub(crate) pinned: &'a mut Option<Box<PinnedUpstream>>,
    /// The client's bytes consumed, and those sent to it, before this request.
    pub(crate) start_offsets: (u64, u64),
    pub(crate) started: Instant,
    /// When the response was complete. The clock is read once for all timers that start then.
    pub(crate) ended: Instant,
    pub(crate) stats: RequestStats,
}

/// What a [source](crate::sources::source::Source) has done with a request.
enum Served {
    /// The client has its response, or can no longer get one.
    Done(ConnectionNext),
    /// Nothing was sent or read, so the next source is asked.
    Declined,
}

impl<'a> Exchange<'a> {
    /// Runs the exchange to its end.
    pub(crate) async fn run(&mut self) -> ConnectionNext {
        self.begin_outcome();

        if let Some(chain) = self.chain() {
            // Boxed: large and rarely needed, so it must not enlarge the state of every request.
            if self.request.filter_state.is_suspended()
                && let Some(next) = Box::pin(self.resume_filters(chain)).await
            {
                return next;
            }

            if let Some(reason) = self.request.filter_state.rejection() {
                self.add_rejection_fields(chain, reason);
            }
        }

        loop {
            let source = self.request.next_source(self.view);
            if let Served::Done(next) = self.serve(source).await {
                return next;
            }
        }
    }

    /// The address by which pools know the client.
    #[inline]
    pub(crate) fn client_addr(&self) -> ClientAddr {
        self.request.client.addr(self.admitted.live.client)
    }

    /// The timeouts that apply to the request.
    #[inline]
    fn timeouts(&self) -> RequestTimeouts<'a> {
        RequestTimeouts {
            listener: &self.view.http.settings,
            route: self.chain().map(|chain| &chain.timeouts),
            grpc: self.request.grpc.and_then(|call| call.timeout),
        }
    }

    fn close_with(&mut self, reason: Reason) -> ConnectionNext {
        self.stats.reason = Some(reason);
        ConnectionNext::Close
    }
}
