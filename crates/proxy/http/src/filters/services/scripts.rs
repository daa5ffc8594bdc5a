//! `scripts`: runs Lua scripts on requests, and in reverse order on their responses.
//!
//! A script runs until it has to wait, and [`run`] then gets what it waits for. A script that reads a
//! long body in chunks continues as a [filter of that body](stream).

mod calls;
mod host;
mod instances;
mod request;
mod run;
mod stream;
mod trial;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::Script;
use evenkeel_http_filters::filter::RequestFacts;
use evenkeel_http1::{FieldName, Head, Version};
use evenkeel_script::{Direction, Message, RequestState};
use evenkeel_state::ListenerView;

use self::host::{RequestHost, protocol_of};
use self::instances::Instances;
pub use self::instances::SCRIPT_CLOCK;
use self::request::RequestPeer;
pub(crate) use self::run::{BodyLength, Peer, Waiting, WholeBody};
use self::run::{ScriptRun, Scripted};
use self::stream::ScriptStream;
pub use self::trial::ScriptSamples;
pub(crate) use self::trial::ScriptTrial;
use super::choices::{facts_of, keep_received};
use crate::filters::{
    CacheRequest, CompileContext, Filter, FilterChain, FilterState, Flow, Interrupt, Phase,
    RequestBodyPlan, RequestContext, ResponseBodyPlan, Resumed, Stop, SuspendedRequest,
};
use crate::message::hand_over::HandOver;
use crate::message::request_context::RouteMatch;
use crate::type_map::WorkerState;

/// The methods with which a script can continue while the body is sent.
const STREAM_WORDS: [&str; 2] = ["bodyChunks", "trailers"];
/// The call that needs the whole body.
const WHOLE_BODY_WORDS: [&str; 2] = ["body(", "body ("];

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let policies = ctx.policies()?;
    let scripts = &policies.scripts;
    if scripts.is_empty() {
        return None;
    }

    // What no script names, no request has to pay for.
    let mention = |words: &[&str]| {
        scripts.iter().any(|script| words.iter().any(|word| script.code.program.mentions(word)))
    };
    Some(Box::new(Scripts {
        scripts: scripts.clone(),
        has_files: policies.files.is_some() || policies.fastcgi.is_some(),
        handles_responses: scripts.iter().any(|script| script.code.handles_responses),
        // A filter of the library would read the body before the script has changed it.
        may_stream: policies.filters.is_empty() && mention(&STREAM_WORDS),
        needs_local_address: mention(&["LocalAddress"]),
        needs_request_head: mention(&["requestHeaders", "httpCall"]),
        needs_service_time: mention(&["service-time", "Service-Time", "service%-time"]),
    }))
}

#[derive(Debug)]
struct Scripts {
    scripts: Vec<Arc<Script>>,
    has_files: bool,
    handles_responses: bool,
    may_stream: bool,
    /// It costs a system call.
    needs_local_address: bool,
    /// While they see the response.
    needs_request_head: bool,
    needs_service_time: bool,
}

/// What the scripts need of the client's head.
#[derive(Clone)]
struct Routed {
    facts: RequestFacts,
    route_match: RouteMatch,
    version: Version,
}

/// The scripts that continue on the body of the request, or on that of the response.
struct RequestStreams(Vec<ScriptStream>);
struct ResponseStreams(Vec<ScriptStream>);

impl Scripts {
    async fn run(&self, request: &mut SuspendedRequest<'_>) -> Result<(), Interrupt> {
        let Some(Routed { mut facts, route_match, version }) = request.state.take() else {
            return Ok(());
        };
        facts.written = CacheRequest::written_fields(request.state);

        let client = &*request.body.client;
        let worker_state = &request.shared.state;
        let host = RequestHost {
            instances: Instances::of(worker_state, &request.admitted.worker),
            view: request.view.clone(),
            route_match,
            tls: request.admitted.tls_info.clone(),
            token: request.state.get().cloned(),
            client: request.client,
            peer: request.admitted.live.client,
            local: self.needs_local_address.then(|| client.local_addr()).flatten(),
            protocol: protocol_of(client.version(), version),
        };
        let mut scripted = Scripted::new(Rc::new(RequestState::new(facts, host)));

        let mut message = Message { head: std::mem::take(request.head), ..Message::default() };
        let mut peer = RequestPeer::new(&mut request.body, request.subrequests);
        let mut run = ScriptRun::new(Direction::Request, &mut message, &mut peer, self.may_stream);
        let result = scripted.on_request(&self.scripts, &mut run).await;

        let streams = run.streams;
        let read = peer.into_read_body();
        *request.head = message.head;
        if let Some(choices) = scripted.state.take_choices() {
            request.state.insert(worker_state, choices);
        }
        if self.handles_responses {
            request.state.insert(worker_state, scripted);
        }

        if let Some(response) = result? {
            return Err(request::respond(*response, &request.shared.buffers));
        }
        if let Some(body) = message.body.filter(|_| message.is_body_changed).or(read) {
            request.body.replace(&body, request.head).await?;
        }
        if !streams.is_empty() {
            request.state.insert(worker_state, RequestStreams(streams));
        }
        Ok(())
    }
}

impl Filter for Scripts {
    fn phases(&self) -> &'static [Phase] {
        use Phase::{RequestBody, RequestHead, RequestTrailers, ResponseBody, ResponseScripts};
        const ALL: &[Phase] =
            &[RequestHead, RequestTrailers, RequestBody, ResponseScripts, ResponseBody];

        match (self.handles_responses, self.may_stream) {
            (true, true) => ALL,
            (true, false) => &[RequestHead, RequestTrailers, ResponseScripts],
            (false, true) => &ALL[..3],
            (false, false) => &ALL[..2],
        }
    }

    /// They must not see a request before the suspended filters have let it pass.
    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let facts = facts_of(ctx, self.has_files);
        let routed = Routed { facts, route_match: ctx.route_match, version: ctx.request.version };
        state.insert(ctx.parse_ctx.worker_state, routed);

        keep_received(ctx, state);
        Ok(Flow::Suspend)
    }

    fn resume<'a>(&'a self, request: &'a mut SuspendedRequest<'_>) -> Resumed<'a> {
        Box::pin(self.run(request))
    }

    fn request_body(&self, body: &mut RequestBodyPlan<'_>, state: &mut FilterState) {
        for stream in state.take().into_iter().flat_map(|RequestStreams(all)| all) {
            body.transform(Box::new(stream));
        }
    }

    /// A script may protect any name, and never sees the trailers of a request.
    fn drops_trailer(&self, name: FieldName<'_>) -> bool {
        !name.is("content-digest")
    }

    fn response_body(&self, body: &mut ResponseBodyPlan<'_>, state: &mut FilterState) {
        ResponseScripts::continue_on_body(body, state);
    }
}

/// The scripts of the routes that have handed a request over. They still see its response.
pub(crate) struct EarlierScripts {
    hand_over: HandOver,
    /// By the position of their route in `hand_over`.
    waiting: Vec<(usize, Scripted)>,
}

impl EarlierScripts {
    /// `state` is that of the route which the request leaves.
    pub(super) fn leave(state: &mut FilterState, hand_over: &HandOver) -> Option<Self> {
        let mut waiting = state.take().map_or_else(Vec::new, |earlier: Self| earlier.waiting);
        waiting.extend(state.take().map(|scripted| (hand_over.earlier().len() - 1, scripted)));

        (!waiting.is_empty()).then_some(Self { hand_over: *hand_over, waiting })
    }

    /// Leaves out the routes whose response handlers all belong to a later route too, so that the
    /// response can still be streamed.
    pub(super) fn without_repeated(mut self, view: &ListenerView) -> Option<Self> {
        let hand_over = self.hand_over;
        self.waiting.retain(|(position, _)| {
            let own = &view.config.routes()[hand_over.earlier()[*position]].policies.scripts;
            let later = later_scripts(&hand_over, *position, view);
            own.iter().any(|script| script.code.handles_responses && !later.contains(script))
        });
        (!self.waiting.is_empty()).then_some(self)
    }

    /// Whether one of the scripts that are still to see the response may continue on its body.
    #[cold]
    pub(crate) fn may_stream(state: &FilterState, view: &ListenerView) -> bool {
        Self::mention(&STREAM_WORDS, state, view)
    }

    /// Whether one of them may read the whole body, which the scripts before it must then have finished.
    fn need_whole_body(state: &FilterState, view: &ListenerView) -> bool {
        Self::mention(&WHOLE_BODY_WORDS, state, view)
    }

    fn mention(words: &[&str], state: &FilterState, view: &ListenerView) -> bool {
        let Some(Self { hand_over, waiting }) = state.get() else { return false };

        waiting.iter().any(|(position, _)| {
            let own = &view.config.routes()[hand_over.earlier()[*position]].policies.scripts;
            let later = later_scripts(hand_over, *position, view);

            let mut due = own.iter().filter(|it| it.code.handles_responses && !later.contains(it));
            due.any(|script| words.iter().any(|word| script.code.program.mentions(word)))
        })
    }
}

/// The scripts of the routes after this position in `hand_over`.
fn later_scripts(hand_over: &HandOver, position: usize, view: &ListenerView) -> Vec<Arc<Script>> {
    let routes = view.config.routes();
    let later = hand_over.earlier()[position + 1..].iter().copied().chain([hand_over.current()]);
    later.flat_map(|index| routes[index].policies.scripts.clone()).collect()
}

/// The scripts of a request, while they see its response.
pub(crate) struct ResponseScripts<'c> {
    filter: &'c Scripts,
    scripted: Scripted,
    streams: Vec<ScriptStream>,
    /// The scripts that later routes have too, and have run already.
    skipped: Vec<Arc<Script>>,
    may_stream: bool,
}

impl<'c> ResponseScripts<'c> {
    /// `None` if the request has not reached the scripts, or if they have seen a response already.
    pub(crate) fn take(
        chain: Option<&'c FilterChain>,
        view: &ListenerView,
        state: &mut FilterState,
    ) -> Option<Self> {
        // An error that replaces a broken response must not pass through the streams of that one.
        state.take::<ResponseStreams>();

        let scripted = state.take()?;
        let filter: &Scripts = chain?.find()?;
        let may_stream = filter.may_stream && !EarlierScripts::need_whole_body(state, view);
        Some(Self { filter, scripted, streams: Vec::new(), skipped: Vec::new(), may_stream })
    }

    /// The same for the last of the earlier routes whose scripts have not seen a response.
    #[cold]
    pub(crate) fn take_earlier(
        view: &'c ListenerView,
        state: &mut FilterState,
        worker: &WorkerState,
    ) -> Option<Self> {
        let has_stream = EarlierScripts::may_stream(state, view);
        let may_stream = has_stream && !EarlierScripts::need_whole_body(state, view);

        let EarlierScripts { hand_over, mut waiting } = state.take()?;
        let (position, scripted) = waiting.pop()?;
        if !waiting.is_empty() {
            state.insert(worker, EarlierScripts { hand_over, waiting });
        }

        let skipped = later_scripts(&hand_over, position, view);
        let filter =
            FilterChain::of(RouteMatch::Route(hand_over.earlier()[position]), view)?.find()?;
        let streams = state.take().map_or_else(Vec::new, |ResponseStreams(all)| all);
        Some(Self { filter, scripted, streams, skipped, may_stream })
    }

    /// Lets the scripts that wait for the body see it while it is sent.
    pub(crate) fn continue_on_body(body: &mut ResponseBodyPlan<'_>, state: &mut FilterState) {
        for stream in state.take().into_iter().flat_map(|ResponseStreams(all)| all) {
            body.transform(Box::new(stream));
        }
    }

    pub(crate) fn need_request_head(&self) -> bool {
        self.filter.needs_request_head
    }

    /// Adds Envoy's header for the time of the target. Scripts tell the proxy's own responses by its absence.
    pub(crate) fn add_service_time(&self, head: &mut Head, time: Duration) {
        if self.filter.needs_service_time {
            calls::set_service_time(head, time);
        }
    }

    pub(crate) async fn run(
        &mut self,
        message: &mut Message,
        peer: &mut dyn Peer,
    ) -> Result<(), Interrupt> {
        let mut run = ScriptRun::new(Direction::Response, message, peer, self.may_stream);
        run.streams = std::mem::take(&mut self.streams);
        self.scripted.on_response(&self.filter.scripts, &self.skipped, &mut run).await?;

        // A later script may have removed the body, by changing the status.
        if !run.message.is_body_changed {
            self.streams = run.streams;
        }
        Ok(())
    }

    /// Keeps the scripts that continue on the body. Returns the fields for the access log.
    pub(crate) fn finish(
        self,
        state: &mut FilterState,
        worker: &WorkerState,
    ) -> Vec<(String, Vec<u8>)> {
        if !self.streams.is_empty() {
            state.insert(worker, ResponseStreams(self.streams));
        }
        self.scripted.state.take_choices().map(|choices| choices.log_fields).unwrap_or_default()
    }
}
