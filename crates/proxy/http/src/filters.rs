//! The filter chain: everything that a route does to its requests and responses, other than to
//! choose their source. It is the same for all HTTP versions.
//!
//! Each policy is one module with an implementation of [`Filter`], and one line in [`FILTERS`].
//! [`compile_filters`] builds the [`FilterChain`] of a route for the snapshot; a route without
//! policies has none.

mod access;
mod chain;
mod compile;
mod context;
mod edit;
mod filter;
mod request_body;
mod services;
mod state;
mod suspended;
#[cfg(test)]
mod tests;
mod trailers;

use evenkeel_state::{FilterInput, RouteFilters};

pub(crate) use self::access::bandwidth::throttle;
pub(crate) use self::access::challenge::{challenge_page, hide_passes};
pub(crate) use self::access::final_request::served_page;
pub(crate) use self::access::login::{hide_login_cookies, login_page, route_of_login_endpoint};
pub(crate) use self::access::user::{authenticated_user, copy_queue_client, queue_client};
pub(crate) use self::access::watch::{EarlierGuard, ResponseWatch, SessionWatch, WatchedRequest};
pub(crate) use self::chain::FilterChain;
use self::compile::{Compile, CompileContext};
pub(crate) use self::context::RequestContext;
pub(crate) use self::edit::compression::negotiated_compression;
pub(crate) use self::edit::cors::preflight::route_options_request;
pub(crate) use self::edit::error_pages::{error_page, page_without_request};
pub(crate) use self::edit::rewrite::{ClientUrl, make_canonical};
pub(crate) use self::edit::rewrite_response::follow_edits as rewrite_response_for_edits;
pub use self::filter::RouteRequirement;
pub(crate) use self::filter::{
    Explanation, Filter, Flow, Phase, RequestBodyPlan, ResponseBodyPlan, ResponseInfo, SentRequest,
};
pub(crate) use self::request_body::{ReadError, RequestBody};
pub(crate) use self::services::buffer::buffering;
pub(crate) use self::services::cache::key::{CacheKey, CachePolicy, KeyInput};
pub(crate) use self::services::cache::{CacheRequest, cache_policy};
pub(crate) use self::services::cgi::CgiRequest;
pub(crate) use self::services::choices::FilterChoices;
pub(crate) use self::services::files::FileRequest;
pub(crate) use self::services::firewall::PartialCheck;
pub(crate) use self::services::internal_redirect::{RedirectingResponse, with_plain_slashes};
pub(crate) use self::services::library::observed;
pub(crate) use self::services::next_route::{EarlierRoutes, KeptRequest};
pub(crate) use self::services::scripts::{
    BodyLength, EarlierScripts, Peer, ResponseScripts, ScriptTrial, Waiting, WholeBody,
};
pub use self::services::scripts::{SCRIPT_CLOCK, ScriptSamples};
pub(crate) use self::state::{FilterState, Stop};
pub(crate) use self::suspended::{Interrupt, Resumed, SuspendedRequest};
pub(crate) use self::trailers::TrailerRules;

/// All filters, from the client to the target: requests pass them from top to bottom, and responses
/// from bottom to top.
const FILTERS: &[Compile] = &[
    // These come first, so that they also apply to the response if a later filter stops a request.
    edit::compression::compile,
    edit::error_pages::compile,
    edit::alt_svc::compile,
    edit::security_headers::compile,
    edit::private_responses::compile,
    edit::response_headers::compile,
    edit::cors::compile,
    // Cheap checks come before expensive ones, and rate limits protect passwords from guessing.
    access::handshake::compile,
    access::body_limit::compile,
    access::address::compile,
    access::maintenance::compile,
    access::login::borrowed_route::compile,
    access::rate_limit::compile,
    access::rate_limit::compile_delay,
    access::concurrency_limit::compile_of_site,
    access::concurrency_limit::compile,
    access::identity_headers::compile,
    access::login::compile,
    access::basic_auth::compile,
    access::jwt::compile,
    // After authentication, so that rules and limits can use the headers that it adds.
    edit::request_headers::compile,
    access::rate_limit::compile_after_edits,
    edit::rewrite::compile,
    access::final_request::compile,
    edit::rewrite_response::compile,
    edit::replace_headers::compile,
    services::forward_auth::compile,
    access::rate_limit::compile_after_waiting,
    services::firewall::compile,
    services::firewall::compile_verdict,
    services::external::compile,
    services::scripts::compile,
    services::library::compile,
    access::rate_limit::compile_last,
    access::rate_limit::compile_late_delay,
    // After all guards, since a pass satisfies none of them.
    access::challenge::compile,
    services::mirror::compile,
    services::files::compile,
    services::cgi::compile,
    services::buffer::compile,
    access::bandwidth::compile,
    services::internal_redirect::compile,
    services::next_route::compile,
    services::cache::compile,
];

const _: () = assert!(FILTERS.len() <= FilterChain::MAX_FILTERS);

/// Compiles the filter chain of a route. This is the
/// [`FilterCompiler`](evenkeel_state::FilterCompiler) for every registry that serves HTTP.
pub fn compile_filters(input: &FilterInput<'_>) -> Option<RouteFilters> {
    CompileContext::new(input)?.compile(FILTERS)
}
