//! Explains how a request would be handled. It is parsed and checked like any other request, but
//! consumes no limits and causes no subrequests.

mod next_routes;

use std::rc::Rc;
use std::sync::Arc;

use evenkeel_http1::{Head, HeaderScratch, ParseProgress, ParseStatus, parse_request};
use evenkeel_net::BufferPool;
use evenkeel_route::RouteMismatches;
use evenkeel_state::{AffinityKey, ListenerView, Pool, TlsInfo, Worker};
use evenkeel_types::{ClientAddr, Reason};

use super::choices::FilteredRequest;
use super::{Request, request_limits};
use crate::files::lookup::static_role;
use crate::filters::{
    Explanation, FileRequest, FilterChain, FilterChoices, RequestContext, ResponseInfo,
    RouteRequirement, ScriptSamples, ScriptTrial,
};
use crate::message::hand_over::HandOver;
use crate::message::request_context::{ParseContext, Reread};
use crate::message::route_input::RouteInput;
use crate::sources::local::ErrorFormat;
use crate::sources::origin::Origin;
use crate::sources::source::Source;
use crate::type_map::WorkerState;

/// A request to be explained.
#[derive(Debug)]
pub struct ExplainRequest<'q> {
    /// The source of random numbers for random decisions.
    pub worker: &'q Rc<Worker>,
    /// The listener that receives the request.
    pub view: &'q ListenerView,
    /// The client's address.
    pub client: ClientAddr,
    /// The result of the TLS handshake, if there was one.
    pub tls: Option<&'q TlsInfo>,
    /// The request as HTTP/1 text, without a body.
    pub head: &'q [u8],
    /// The maximum number of non-matching routes to explain.
    pub max_routes: usize,
    /// What its scripts get; without it, they do not run.
    pub samples: Option<&'q ScriptSamples>,
}

/// How a request would be handled.
#[derive(Debug)]
pub struct RequestExplanation {
    /// The resulting action.
    pub action: ExplainedAction,
    /// The client's address, which a trusted proxy may have reported.
    pub client: ClientAddr,
    /// The format of error responses.
    pub error_format: ErrorFormat,
    /// The index of its route; `None`: no route matches.
    pub route: Option<usize>,
    /// The routes that do not match.
    pub mismatches: RouteMismatches,
    /// The routes that match too but lose, each with the keys of the guards that are thereby
    /// skipped.
    pub shadowed: Vec<(usize, Vec<&'static str>)>,
    /// The requirements of the matched route.
    pub requirements: Vec<RouteRequirement>,
    /// The head that a target gets.
    pub request: Vec<u8>,
    /// The header lines that the route adds to the response.
    pub response: Vec<u8>,
    /// What else its filters do if it is forwarded, each under its configuration key.
    pub effects: Vec<(&'static str, String)>,
}

/// The action that a request would lead to.
#[derive(Debug)]
pub enum ExplainedAction {
    /// Forward to this pool, with the request's affinity key if the pool uses one.
    Pool(Arc<Pool>, Option<AffinityKey>),
    /// Send a local response with this status and, for a redirect, this location.
    LocalResponse(u16, Option<String>),
    /// Serve a static file, as this phrase describes.
    File(String),
    /// Reject with this reason.
    Reject(Reason),
}

/// Explains how a request would be handled.
///
/// # Errors
/// The reason if the request is rejected before routing.
pub fn explain(input: &ExplainRequest<'_>) -> Result<RequestExplanation, Reason> {
    explain_route(input, None)
}

fn explain_route(
    input: &ExplainRequest<'_>,
    hand_over: Option<&HandOver>,
) -> Result<RequestExplanation, Reason> {
    let ExplainRequest { worker, view, client, tls, head, max_routes, .. } = *input;
    let buffers = BufferPool::default();
    let parse_ctx = ParseContext {
        worker,
        view,
        client,
        tls,
        buffers: &buffers,
        worker_state: &WorkerState::default(),
        is_stream: false,
        is_http3: false,
        is_dry_run: true,
        is_internal: false,
        hand_over,
        log_fields: None,
        reread: Reread::default(),
    };
    let mut buffer = buffers.buffer();
    buffer.replace(0, head);
    let parsed =
        parse_ctx.read(&mut buffer, &mut ParseProgress::new(), &mut HeaderScratch::new())?;
    let mut parsed = parsed.ok_or(Reason::BadRequestLine)?;

    // Parse again, because the owned request above does not keep the head.
    let limits = request_limits(&view.http.settings);
    let mut scratch = HeaderScratch::new();
    let ParseStatus::Complete(mut request) =
        parse_request(head, &limits, &mut ParseProgress::new(), &mut scratch)?
    else {
        return Err(Reason::BadRequestLine);
    };
    let [before_routing, after_routing] = &mut [None, None];
    parse_ctx.hide_dropped_fields(&mut request, before_routing);
    parse_ctx.hide_identity_headers(&mut request, after_routing, parsed.route_match);
    let client_ip = parsed.client.addr(client).ip();
    let (target, _) = super::routing::resolve(&parse_ctx, &request, client_ip)?;
    let routed =
        RouteInput { view, request: &request, target: &target, client: client_ip, random: 0 };
    let own = view.table.find(&routed);
    // They differ for a preflight that is routed as the request that it announces.
    let route = parsed.route_match.index();
    // An internal route rejects the request, which may have reached it through a script's name.
    let route = route
        .or_else(|| view.config.route_set().find_route(&view.table, &routed, &target.path).ok()?)
        .or(own);
    let mismatches = view.table.mismatches(&routed, route, max_routes);
    let mut ctx =
        RequestContext::new(&parse_ctx, &request, &target, parsed.client, parsed.route_match, None);
    ctx.pool_index = parsed.pool_index;
    let mut filters = Explanation::default();
    let mut response = Head::default();
    let mut scripted = ScriptResult::default();
    if let Some(chain) = FilterChain::of(parsed.route_match, view) {
        scripted = try_scripts(chain, input, &parse_ctx, &mut parsed);
        response.append(&scripted.response);

        filters = chain.explain(&ctx, &parsed.outgoing, &parsed.filter_state);
        filters.requirements.append(&mut scripted.lines);
        filters.requirements.extend(next_routes::explain(input, &mut parsed));
        let origin = Origin::Evenkeel(Reason::RouteResponse);
        let info = ResponseInfo { is_secure: parsed.client.is_secure, origin };
        chain.response_head(&mut response, info, &parsed.filter_state);
    }
    Ok(RequestExplanation {
        action: scripted.action.unwrap_or_else(|| action(&parsed, view, &filters)),
        client: parsed.client.addr(client),
        error_format: ErrorFormat::of(parsed.route_match, view),
        route,
        mismatches: if route == own { mismatches } else { RouteMismatches::default() },
        shadowed: shadowed_guards(view, &routed, route.filter(|_| route == own)),
        requirements: filters.requirements,
        request: parsed.outgoing.as_bytes().to_vec(),
        response: response.field_text().to_vec(),
        effects: filters.effects,
    })
}

/// What the scripts of a route have done with a request.
#[derive(Default)]
struct ScriptResult {
    lines: Vec<RouteRequirement>,
    /// It replaces that of the route.
    action: Option<ExplainedAction>,
    /// The head of the response, as they have left it.
    response: Head,
}

fn try_scripts(
    chain: &FilterChain,
    input: &ExplainRequest<'_>,
    ctx: &ParseContext<'_>,
    request: &mut Request,
) -> ScriptResult {
    let Some(samples) = input.samples else {
        return ScriptResult { lines: ScriptTrial::skipped(chain), ..ScriptResult::default() };
    };
    let client = request.client.addr(input.client);
    let trial =
        ScriptTrial::new(chain, samples, ctx, input.worker, client, &mut request.filter_state);
    let Some(mut trial) = trial else { return ScriptResult::default() };

    let mut run = || {
        let own = trial.on_request(ctx, &mut request.outgoing, &mut request.filter_state)?;
        let is_own = own.is_some();

        let mut pool = None;
        if !is_own && let Some(chosen) = FilterChoices::take(&mut request.filter_state) {
            let ExplainRequest { view, worker, .. } = *input;
            pool = FilteredRequest { request, view, worker, client: client.ip() }
                .apply(chain, &chosen)?;
        }

        let response = trial.on_response(&request.outgoing, own)?;
        let action = match pool {
            _ if is_own => Some(ExplainedAction::LocalResponse(response.status(), None)),
            pool => pool
                .map(|pool| ExplainedAction::Pool(Arc::clone(pool.shared()), request.affinity_key)),
        };
        Ok((action, response))
    };

    let rejected = |reason| (Some(ExplainedAction::Reject(reason)), Head::default());
    let (action, response) = run().unwrap_or_else(rejected);
    ScriptResult { lines: trial.lines, action, response }
}

fn action(parsed: &Request, view: &ListenerView, filters: &Explanation) -> ExplainedAction {
    let source = match (parsed.last_source(view), filters.file_error) {
        (Source::Pool(_) | Source::Files | Source::Error(Reason::FileMissing), Some(reason)) => {
            Source::Error(reason)
        }
        (Source::Pool(_), None) if is_static_file(parsed, view) => Source::Files,
        (source, _) => source,
    };

    match source {
        Source::Pool(pool) => ExplainedAction::Pool(Arc::clone(pool), parsed.affinity_key),
        Source::Challenge => ExplainedAction::LocalResponse(200, None),
        Source::Generated(response) => ExplainedAction::LocalResponse(response.head.status(), None),
        Source::Fixed(status, _) | Source::FixedPage(status, _) => {
            ExplainedAction::LocalResponse(status, None)
        }
        Source::Redirect(status, to) => ExplainedAction::LocalResponse(
            status,
            Some(parsed.response_text.clone().unwrap_or_else(|| to.as_str().to_owned())),
        ),
        Source::Files | Source::Error(Reason::FileMissing) => {
            let file = filters.effects.iter().find(|(key, _)| *key == "files");
            let missing = ExplainedAction::Reject(Reason::FileMissing);
            file.map_or(missing, |(_, text)| ExplainedAction::File(text.clone()))
        }
        Source::Options => ExplainedAction::LocalResponse(204, None),
        Source::Internal(_) => ExplainedAction::Reject(Reason::BadInternalRedirect),
        Source::Error(reason) => ExplainedAction::Reject(reason),
    }
}

/// Whether a route with both files and a pool has a file for the request at the moment.
fn is_static_file(request: &Request, view: &ListenerView) -> bool {
    let Some(route) = request.route_match.route(view) else { return false };
    let policies = &route.policies;
    let (Some(files), Some(wanted)) = (&policies.files, FileRequest::of(&request.filter_state))
    else {
        return false;
    };

    let front_script = policies.php.as_ref().map(|_| policies.front_script().unwrap_or_default());
    static_role(files, front_script, wanted.path())
        .is_some_and(|role| !wanted.guarded.contains(&role))
}

/// Omits catch-all routes, which every other route is meant to override.
fn shadowed_guards(
    view: &ListenerView,
    request: &RouteInput<'_>,
    taken: Option<usize>,
) -> Vec<(usize, Vec<&'static str>)> {
    let routes = view.config.routes();
    let in_force = taken.map(|index| view.config.route_set().guards_outranked_by(index));
    let Some((taken, in_force)) = taken.and_then(|index| routes.get(index)).zip(in_force) else {
        return Vec::new();
    };

    let matching = routes.iter().enumerate().filter(|(index, _)| !in_force.contains(index));
    let matching =
        matching.filter(|(_, route)| route.when.matches(request) && !route.when.matches_all());
    let skipped = matching.map(|(index, route)| (index, route.guards_skipped_by(taken)));
    skipped.filter(|(_, guards)| !guards.is_empty()).collect()
}
