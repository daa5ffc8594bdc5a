//! The interface of a filter.

use std::any::Any;
use std::fmt::Debug;

use evenkeel_http1::{FieldName, Head, Method};
use evenkeel_state::{AdmittedConnection, CachedView, Pool};
use evenkeel_types::Reason;

use super::context::RequestContext;
use super::state::{FilterState, Stop};
use super::suspended::{Resumed, SuspendedRequest};
use crate::body::filter::BodyFilter;
use crate::body::filter_chain::BodyFilters;
use crate::sources::origin::Origin;
use crate::sources::source::Source;
use crate::upstream::subrequest::SubrequestSender;
use crate::worker_context::WorkerContext;

/// One policy of one route. All workers share it, until a reload compiles the route again.
///
/// It keeps the state of a request in [`FilterState`], that of a worker in
/// [`WorkerState`](crate::type_map::WorkerState), and shared state in itself, from where its
/// successor [takes it](super::compile::CompileContext::previous).
#[expect(unused_variables, reason = "the defaults do nothing, but name their parameters")]
pub(crate) trait Filter: Any + Debug + Send + Sync {
    /// The phases that it takes part in. The method of any other phase is not called.
    fn phases(&self) -> &'static [Phase];

    /// [`Phase::RequestHead`]: checks and edits the `head` that later filters and the target get.
    /// Credentials are read from `ctx`, since a rule may keep them from the target.
    /// In a [dry run](crate::message::request_context::ParseContext::is_dry_run), it
    /// must not consume or start anything.
    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        Ok(Flow::Continue)
    }

    /// [`Phase::StoppedRequest`]: called instead of [`Filter::request_head`] if an earlier filter
    /// has stopped the request. An error replaces that `stop`.
    fn stopped_request(
        &self,
        ctx: &RequestContext<'_>,
        stop: Stop,
        state: &mut FilterState,
    ) -> Result<(), Reason> {
        Ok(())
    }

    /// Continues after [`Flow::Suspend`]. It runs once, however many attempts follow.
    fn resume<'a>(&'a self, request: &'a mut SuspendedRequest<'_>) -> Resumed<'a> {
        Box::pin(async { Ok(()) })
    }

    /// Returns true if the time in [`Filter::resume`] is that of authentication.
    fn authenticates(&self) -> bool {
        false
    }

    /// Returns true if the time in [`Filter::resume`] is the client's own doing, and no slowness.
    fn waits_for_client(&self) -> bool {
        false
    }

    /// Called instead of [`Filter::resume`] if an earlier filter has ended the request. An error
    /// replaces its outcome.
    fn interrupted(&self, request: &mut SuspendedRequest<'_>) -> Result<(), Reason> {
        Ok(())
    }

    /// [`Phase::Rejection`]: adds fields to the response for a request that any filter rejects.
    fn rejection(&self, reason: Reason, fields: &mut Head) {}

    /// [`Phase::RequestBody`]: transforms the body. A retry sends the same output again.
    fn request_body(&self, body: &mut RequestBodyPlan<'_>, state: &mut FilterState) {}

    /// [`Phase::RequestTrailers`]: whether to remove a trailer. Some targets merge trailers into
    /// the headers, so a client must not send there what it may not send as a header.
    fn drops_trailer(&self, name: FieldName<'_>) -> bool {
        false
    }

    /// [`Phase::RequestSent`]: a target has sent the response that the client will get.
    fn request_sent(&self, request: &SentRequest<'_>) {}

    /// [`Phase::Replacement`]: the source that responds instead of the target that has sent `head`.
    fn replacement(&self, head: &Head, state: &mut FilterState) -> Option<Source<'_>> {
        None
    }

    /// [`Phase::ResponseHead`]: edits the head of any response, as its source made it.
    fn response_head(&self, head: &mut Head, response: ResponseInfo<'_>, state: &FilterState) {}

    /// [`Phase::FinalResponseHead`]: edits that head once it has the
    /// [fields that filters add](FilterState::response_fields).
    fn final_response_head(
        &self,
        head: &mut Head,
        response: ResponseInfo<'_>,
        state: &FilterState,
    ) {
    }

    /// [`Phase::ResponseBody`]: transforms the body of a target's response, and adapts its head.
    fn response_body(&self, body: &mut ResponseBodyPlan<'_>, state: &mut FilterState) {}

    /// Edits the error response to a head that could not be parsed, but probably was meant for this
    /// route. `field` finds a field of that head.
    fn malformed_request(&self, field: &dyn Fn(&str) -> Option<Vec<u8>>, response: &mut Head) {}

    /// Whether a request that has passed may move to another pool of its route.
    fn permits_pool(&self, pool: &Pool, state: &FilterState) -> bool {
        true
    }

    /// Accounts for a request that has passed in the old process of an upgrade, and continues here.
    /// The result is dropped when it ends.
    fn inherit_request(&self) -> Option<Box<dyn Any>> {
        None
    }

    /// Describes what it does with a request, after a dry run of [`Filter::request_head`].
    fn explain(&self, ctx: &RequestContext<'_>, state: &FilterState, out: &mut Explanation) {}
}

/// A step in the life of a request; see the methods of [`Filter`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    RequestHead,
    StoppedRequest,
    Rejection,
    /// Has no method: the exchange buffers bodies as the filter says.
    Buffering,
    /// Has no method either: transfers wait for the filter's limits.
    Bandwidth,
    /// Has no method either: the exchange asks the cache before the pool.
    Caching,
    /// Has no method either: the client's head is kept for another route.
    NextRoute,
    RequestBody,
    RequestTrailers,
    RequestSent,
    Replacement,
    /// Has no method: the exchange runs the scripts for a response, which may wait.
    ResponseScripts,
    ResponseHead,
    FinalResponseHead,
    ResponseBody,
}

impl Phase {
    pub(super) const COUNT: usize = Self::ResponseBody as usize + 1;
}

/// How a request goes on after a filter has seen its head.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flow {
    /// The filter is done with the head.
    Continue,
    /// The filter must wait for something. The client's head cannot be kept meanwhile, so the later
    /// filters see it first; then the suspended ones [resume](Filter::resume), in order.
    Suspend,
}

/// What happens to the body of a request.
#[derive(Debug)]
pub(crate) struct RequestBodyPlan<'a> {
    pub(crate) head: &'a mut Head,
    pub(crate) filters: &'a mut BodyFilters,
}

impl RequestBodyPlan<'_> {
    /// Passes the body through `filter`, which may change its length.
    pub(super) fn transform(&mut self, filter: Box<dyn BodyFilter>) {
        self.head.remove("content-length");
        self.head.set("transfer-encoding", "chunked");
        self.filters.push(filter);
    }
}

/// What happens to the body of a response.
#[derive(Debug)]
pub(crate) struct ResponseBodyPlan<'a> {
    pub(crate) shared: &'a WorkerContext,
    pub(crate) admitted: &'a AdmittedConnection,
    pub(crate) view: &'a CachedView,
    pub(crate) head: &'a mut Head,
    /// Not so for `HEAD` and some statuses, whose heads still describe a body.
    pub(crate) has_body: bool,
    /// If there are any, the caller frames the body anew.
    pub(crate) filters: &'a mut BodyFilters,
}

impl ResponseBodyPlan<'_> {
    /// Passes the body, if there is one, through `filter`, which may change its length.
    pub(super) fn transform(&mut self, filter: Box<dyn BodyFilter>) {
        self.head.remove("content-length");
        if self.has_body {
            self.filters.push(filter);
        }
    }
}

/// What is known about a response besides its head.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResponseInfo<'a> {
    /// The client uses TLS, to the listener or to a trusted proxy.
    pub(crate) is_secure: bool,
    pub(crate) origin: Origin<'a>,
}

/// A request that a target has received.
pub(crate) struct SentRequest<'a> {
    pub(crate) shared: &'a WorkerContext,
    pub(crate) admitted: &'a AdmittedConnection,
    pub(crate) subrequests: &'a dyn SubrequestSender,
    pub(crate) method: Method,
    pub(crate) is_upgrade: bool,
    pub(crate) head: &'a Head,
    /// Copies the payload; `None` unless all of it was sent and kept.
    pub(crate) copy_body: &'a dyn Fn() -> Option<Vec<u8>>,
}

/// What the filters of a route say about a request.
#[derive(Debug, Default)]
pub(crate) struct Explanation {
    /// The head as the filters have left it.
    pub(super) head: Head,
    pub(crate) requirements: Vec<RouteRequirement>,
    /// What else they do if the request is forwarded, each under its configuration key.
    pub(crate) effects: Vec<(&'static str, String)>,
    /// How the lookup of files rejects the request, after all filters have let it pass.
    pub(crate) file_error: Option<Reason>,
}

impl Explanation {
    pub(super) fn require(&mut self, key: &'static str, is_met: bool, state: impl Into<String>) {
        self.requirements.push(RouteRequirement { key, is_met, state: state.into() });
    }
}

/// One of a route's requirements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteRequirement {
    /// `access` for `allow` and `deny`, otherwise the key that configures it.
    pub key: &'static str,
    /// Whether the request meets it.
    pub is_met: bool,
    /// A short description of the current state.
    pub state: String,
}
