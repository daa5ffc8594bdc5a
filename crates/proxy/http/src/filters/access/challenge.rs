//! `challenge`: a proof of work with which a browser earns a pass.
//!
//! The page's script repeats the request with its solution in [`SOLUTION_HEADER`], gets the pass as a
//! cookie, and reloads. So a challenge needs no path of its own, and the solution meets the same route and
//! the same guards as the page.

mod page;

use std::sync::Arc;

use evenkeel_auth::challenge::{Context, PASS_LIFETIME_S, PassKey};
use evenkeel_config::{AddressGroup, Challenge, ChallengeTime};
use evenkeel_http1::{FieldKind, Head, Method, remove_cookies};
use evenkeel_state::{Consumer, QueueClient, Worker, unix_time};
use evenkeel_types::Reason;

use super::host_routes::reachable;
use super::user;
use crate::filters::{
    CompileContext, Explanation, Filter, FilterChain, FilterState, Flow, Phase, RequestContext,
    ResponseInfo, Stop,
};
use crate::sources::origin::Origin;
use crate::sources::source::GeneratedResponse;

const SOLUTION_HEADER: &str = "x-evenkeel-solution";
/// The script sends this with its solution if the page is in a frame.
const FRAME_HEADER: &str = "x-evenkeel-frame";
/// The paths of web manifests end like this.
const MANIFEST_SUFFIXES: [&str; 2] = [".webmanifest", "manifest.json"];
const REASON_HEADER: &str = "x-evenkeel-reason";
/// The key's fingerprint follows, so that nodes with different keys do not replace each other's passes.
const COOKIE_PREFIX: &str = "evenkeel-pass-";
/// Header rules give these to the site's own pages. They would block the script, or let a CDN store it.
const SITE_HEADERS: [&str; 4] =
    ["content-security-policy", "expires", "cdn-cache-control", "surrogate-control"];

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let config = Arc::clone(ctx.policies()?.challenge.as_ref()?);
    Some(Box::new(ChallengeFilter { config }))
}

/// The page for a challenged request, with a new puzzle. `custom` is the operator's text for it.
pub(crate) fn challenge_page(
    custom: Option<&str>,
    chain: Option<&FilterChain>,
    state: &FilterState,
    worker: &Worker,
) -> Option<String> {
    let Stranger(context) = state.get()?;
    let filter = chain?.find::<ChallengeFilter>()?;

    let puzzle = filter.with_key(worker, |key| key.puzzle(*context, worker.random()));
    Some(page::with_puzzle(custom, &puzzle))
}

/// Removes passes, which are none of a target's business, and would keep a request out of caches. On a
/// host without a challenge, they belong to another balancer behind this one, so they stay.
#[inline(never)]
pub(crate) fn hide_passes(head: &mut Head, ctx: &RequestContext<'_>) {
    if passes(ctx).next().is_none() {
        return;
    }

    let view = ctx.parse_ctx.view;
    let matched = ctx.route_match.route(view);
    let challenges = &view.identity_headers.challenge_routes;
    if matched.is_some_and(|route| route.policies.challenge.is_some())
        || reachable(view, challenges, ctx.request.host_name(), matched).next().is_some()
    {
        let is_own = |name: &[u8]| name.starts_with(COOKIE_PREFIX.as_bytes());
        remove_cookies(head, is_own, &mut ctx.parse_ctx.buffers.byte_vec());
    }
}

#[derive(Debug)]
struct ChallengeFilter {
    config: Arc<Challenge>,
}

/// The state of a request without a pass.
struct Stranger(Context);

impl ChallengeFilter {
    fn with_key<T>(&self, worker: &Worker, action: impl FnOnce(&PassKey) -> T) -> T {
        match &self.config.key {
            Some(key) => action(key),
            None => action(&worker.pass_key()),
        }
    }

    /// The client's place in a fair queue, if it is excepted or has a pass.
    fn recognize(&self, ctx: &RequestContext<'_>, context: Context) -> Option<Consumer> {
        let client = ctx.client_ip().map(|ip| ip.to_canonical());
        let consumer = Consumer::of_address(client);

        let has_client =
            |group: &&AddressGroup| client.is_some_and(|ip| group.contains(ip) == Some(true));
        match self.config.except.iter().find(has_client) {
            // A search engine has many networks, which must not outnumber the visitors.
            Some(AddressGroup::List(list)) => {
                Some(consumer.with_pass(list.name.as_str().as_bytes()))
            }
            Some(_) => Some(consumer.known()),
            None => self.with_key(ctx.parse_ctx.worker, |key| {
                let own =
                    passes(ctx).find_map(|pass| pass.strip_prefix(key.fingerprint().as_bytes()));
                let pass = key.verify(own?.strip_prefix(b"=")?, context)?;
                Some(consumer.with_pass(pass.id()))
            }),
        }
    }

    /// The value of `Set-Cookie` with the pass for a solution.
    fn redeem(
        &self,
        ctx: &RequestContext<'_>,
        solution: &[u8],
        context: Context,
    ) -> Option<String> {
        let cookie = self.with_key(ctx.parse_ctx.worker, |key| {
            let pass = key.redeem(solution, context)?;
            Some(format!("{COOKIE_PREFIX}{}={pass}", key.fingerprint()))
        })?;

        // In a frame on another site, browsers keep only a cookie that is partitioned by that site.
        let scope = if ctx.request.fields.find(FRAME_HEADER).is_some() {
            "SameSite=None; Secure; Partitioned"
        } else if ctx.client.is_secure {
            "SameSite=Lax; Secure"
        } else {
            "SameSite=Lax"
        };
        Some(format!("{cookie}; Path=/; Max-Age={PASS_LIFETIME_S}; HttpOnly; {scope}"))
    }
}

impl Filter for ChallengeFilter {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::FinalResponseHead]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let worker_state = ctx.parse_ctx.worker_state;
        let context = Context { host: hash_host(ctx.request.host_name()), now_s: unix_time() };

        if let Some(solution) = ctx.request.fields.find(SOLUTION_HEADER) {
            let cookie = self.redeem(ctx, solution, context).ok_or(Reason::Challenged)?;
            // These fields follow the header rules, so no rule removes the cookie.
            state.response_fields(ctx.parse_ctx.buffers).add("set-cookie", cookie);

            let mut head = Head::default();
            head.start_response(200, b"OK");
            head.add(REASON_HEADER, Reason::ChallengeSolved.as_str());
            state.insert(worker_state, Box::new(GeneratedResponse { head, body: Vec::new() }));
            return Err(Stop::Generated(Reason::ChallengeSolved));
        }

        if user::is_authenticated(state) {
            return Ok(Flow::Continue);
        }
        if let Some(consumer) = self.recognize(ctx, context) {
            state.insert(worker_state, user::known(consumer));
            return Ok(Flow::Continue);
        }

        // The reload after a challenge would lose the body of any other request.
        if !matches!(ctx.request.method, Method::Get | Method::Head) {
            return Ok(Flow::Continue);
        }
        if is_manifest(ctx) {
            return Ok(Flow::Continue);
        }

        state.insert(worker_state, Stranger(context));
        if self.config.when == ChallengeTime::Always {
            return Err(Reason::Challenged.into());
        }

        state.insert(
            worker_state,
            QueueClient { known: None, can_be_challenged: is_navigation(ctx) },
        );
        Ok(Flow::Continue)
    }

    fn final_response_head(&self, head: &mut Head, response: ResponseInfo<'_>, _: &FilterState) {
        if let Origin::Evenkeel(Reason::Challenged | Reason::ChallengeSolved) = response.origin {
            head.remove_if(|name| SITE_HEADERS.iter().any(|header| name.is(header)));
            head.set("cache-control", "no-store");
        }
    }

    fn explain(&self, _: &RequestContext<'_>, state: &FilterState, out: &mut Explanation) {
        let client = user::queue_client(state);

        if state.rejection() == Some(Reason::Challenged) {
            out.require("challenge", false, "requires a pass, which a browser earns with a puzzle");
        } else if client.known.is_some() {
            out.require(
                "challenge",
                true,
                "the client is known by its credentials, pass or address",
            );
        } else if client.can_be_challenged {
            out.require(
                "challenge",
                true,
                "a stranger gets a puzzle if it has to wait in the queue",
            );
        } else {
            out.require("challenge", true, "this kind of request gets no puzzle");
        }
    }
}

/// What follows [`COOKIE_PREFIX`] in the request's cookies.
fn passes<'r>(ctx: &RequestContext<'r>) -> impl Iterator<Item = &'r [u8]> {
    let fields = ctx.request.fields.values(FieldKind::Cookie);
    let pairs = fields.flat_map(|field| field.split(|byte| *byte == b';'));
    pairs.filter_map(|pair| pair.trim_ascii().strip_prefix(COOKIE_PREFIX.as_bytes()))
}

/// Whether a browser will show the response as a page of its own. A frame may have a sandbox, in which it
/// cannot solve a puzzle. Browsers send `Sec-Fetch-Dest` only in a secure context, which the script also needs.
fn is_navigation(ctx: &RequestContext<'_>) -> bool {
    ctx.request.method == Method::Get
        && ctx.request.fields.find("sec-fetch-dest") == Some(b"document")
}

/// Browsers fetch a web manifest without cookies. The header alone would let a crawler ask for any page.
fn is_manifest(ctx: &RequestContext<'_>) -> bool {
    let path = ctx.request.target.split('?').next().unwrap_or_default();

    ctx.request.fields.find("sec-fetch-dest") == Some(b"manifest")
        && MANIFEST_SUFFIXES.iter().any(|suffix| path.ends_with(suffix))
}

/// FNV-1a of the name in lower case. Passes depend on it, so it must not change.
fn hash_host(name: &str) -> u64 {
    name.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte.to_ascii_lowercase())).wrapping_mul(0x100_0000_01b3)
    })
}
