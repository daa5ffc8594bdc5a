//! `login`: admits users by their session, and sends browsers without one to the provider.

pub(in crate::filters) mod borrowed_route;
mod cookies;
mod endpoints;
mod flow;
mod pages;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use evenkeel_auth::jwt::{TokenCache, TokenCacheKey};
use evenkeel_auth::login::{Prompt, Session};
use evenkeel_config::{Admission, RouteLogin};
use evenkeel_http1::{FieldName, Head, Method, cookie_values};
use evenkeel_types::Reason;

pub(crate) use self::cookies::hide_login_cookies;
use self::endpoints::Endpoint;
pub(crate) use self::endpoints::route_of_login_endpoint;
use self::flow::{LoginFlow, target_of, unix_time};
pub(crate) use self::pages::login_page;
use super::credentials::{Credentials, Schemes};
use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Phase, RequestContext, Resumed, Stop,
    SuspendedRequest,
};
use crate::message::request_context::prefers_html;
use crate::type_map::PerWorker;

/// Without TLS, another host of the domain can add cookies of the same name.
const MAX_SESSION_COOKIES: usize = 4;

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    static LAST_NUMBER: AtomicU64 = AtomicU64::new(0);

    let config = Arc::clone(ctx.policies()?.access_control.login.as_ref()?);
    let flow = LoginFlow::new(ctx.input.login(&config.provider));
    let number = LAST_NUMBER.fetch_add(1, Relaxed);
    Some(Box::new(Login { config, flow, schemes: Schemes::of(ctx), number }))
}

/// The user of a request with a session, whether admitted or not.
pub(super) fn user(state: &FilterState) -> Option<&str> {
    Some(&state.get::<Rc<Decision>>()?.logged_user)
}

#[derive(Debug)]
struct Login {
    config: Arc<RouteLogin>,
    flow: LoginFlow,
    schemes: Schemes,
    /// Unique per filter, so that a changed rule finds nothing in the workers' caches.
    number: u64,
}

/// What one route has decided about one cookie.
struct Decision {
    /// The host for which the cookie has opened.
    host: Box<str>,
    user: String,
    /// The user in the access log.
    logged_user: String,
    /// The header lines for targets, or why the user is rejected.
    result: Result<Vec<u8>, Reason>,
}

/// A worker's decisions, so that a request needs neither decryption nor an allocation.
#[derive(Default)]
struct Decisions(RefCell<TokenCache<Rc<Decision>>>);

impl PerWorker for Decisions {
    fn release(&self) {
        self.0.take();
    }
}

impl Login {
    /// `None` unless the request has a session that can decide the route's rules.
    fn decide(&self, ctx: &RequestContext<'_>) -> Option<Rc<Decision>> {
        let name = self.flow.cookies.session(ctx.client.is_secure);
        let values = cookie_values(&ctx.request.fields, name).take(MAX_SESSION_COOKIES);
        values.filter_map(|value| str::from_utf8(value).ok()).find_map(|cookie| {
            let cache = ctx.parse_ctx.worker_state.get::<Decisions>();
            let mut cache = cache.0.borrow_mut();

            let key = TokenCacheKey::new([self.number, ctx.client.is_secure.into()], cookie);
            let known = cache.find(&key, unix_time());
            if let Some(known) = known.filter(|known| *known.host == *ctx.request.host_name()) {
                return Some(known);
            }

            let (decision, expires) = self.open(ctx, cookie)?;
            cache.store(key, expires, Rc::clone(&decision));
            Some(decision)
        })
    }

    /// Returns the decision, and until when it holds.
    #[cold]
    fn open(&self, ctx: &RequestContext<'_>, cookie: &str) -> Option<(Rc<Decision>, Duration)> {
        let provider = &self.config.provider;
        let host = ctx.request.host_name();
        let binding = self.flow.binding(host, ctx.client.is_secure);

        let session = Session::open(&provider.keys, binding, cookie)?;
        let expires = session.expires(provider.lifetime);
        if expires <= unix_time() || session.predates(&provider.scopes) {
            return None;
        }

        let result = match self.config.admit(&session) {
            Admission::Undecided => return None,
            Admission::Admitted(headers) => Ok(self.header_lines(ctx, &headers)),
            Admission::Rejected(reason, claim) => {
                self.warn_of_claim(ctx, reason, &claim);
                Err(reason)
            }
        };
        let decision = Decision {
            host: host.into(),
            user: session.name().to_owned(),
            logged_user: session.user().to_owned(),
            result,
        };
        Some((Rc::new(decision), expires))
    }

    fn header_lines(&self, ctx: &RequestContext<'_>, headers: &[(Box<str>, String)]) -> Vec<u8> {
        let mut lines = Vec::new();
        for (name, value) in headers {
            // A value that a target would read as another one is not passed on.
            if !value.is_empty() && !value.contains(char::is_control) && value.trim() == value {
                lines.extend(format!("{name}: {value}\r\n").into_bytes());
                continue;
            }

            let detail = format!(
                "targets get no header {name} for a user, because its claim is missing, or is an \
                 e-mail address that is not verified"
            );
            self.flow.warn(ctx.parse_ctx.worker_state, Reason::LoginClaimMissing, &detail);
        }
        lines
    }

    /// A user with the wrong value is everyday business, but these often mean a wrong set-up.
    fn warn_of_claim(&self, ctx: &RequestContext<'_>, reason: Reason, claim: &str) {
        let detail = match reason {
            Reason::LoginClaimMissing => format!(
                "the provider has sent no claim {claim:?} for a user; check `scopes`, and which claims \
                 the provider gives this client"
            ),
            Reason::LoginEmailUnverified => {
                "the provider does not mark a user's address with `email_verified`".to_owned()
            }
            _ => return,
        };
        self.flow.warn(ctx.parse_ctx.worker_state, reason, &detail);
    }

    /// Stops a request that has no session.
    #[cold]
    fn challenge(&self, ctx: &RequestContext<'_>, state: &mut FilterState) -> Stop {
        if is_navigation(ctx) && !ctx.parse_ctx.is_dry_run && !ctx.parse_ctx.is_internal {
            return self.flow.begin(ctx, &target_of(ctx), Prompt::IfNeeded, state);
        }

        // The filters for passwords and tokens add their challenges.
        if self.schemes.has_alternative_to_login() {
            return Stop::Deny(Reason::CredentialsMissing);
        }

        let challenge = format!("Cookie realm=\"{}\"", self.config.provider.name);
        state.response_fields(ctx.parse_ctx.buffers).add("www-authenticate", challenge);
        self.flow.page(ctx, &target_of(ctx)).reject(Reason::LoginRequired, None, state);
        Stop::Deny(Reason::LoginRequired)
    }
}

impl Filter for Login {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::RequestTrailers]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        if let Some((provider, endpoint)) = Endpoint::of(&ctx.target.path)
            && provider == self.config.provider.name.as_str()
        {
            return self.flow.handle(endpoint, ctx, state);
        }

        let Credentials::Login = self.schemes.choose(ctx).map_err(Stop::Deny)? else {
            return Ok(Flow::Continue);
        };

        let decision = self.decide(ctx);
        if let Some(decision) = &decision {
            state.insert(ctx.parse_ctx.worker_state, Rc::clone(decision));
        }

        match decision.as_deref() {
            Some(Decision { result: Ok(lines), .. }) => head.add_lines(lines),
            _ if self.config.is_skipped_for(ctx.client_ip()) => {}
            Some(Decision { result: Err(reason), user, .. }) => {
                self.flow.page(ctx, &target_of(ctx)).reject(*reason, Some(user), state);
                return Err(Stop::Deny(*reason));
            }
            None => return Err(self.challenge(ctx, state)),
        }
        Ok(Flow::Continue)
    }

    fn authenticates(&self) -> bool {
        true
    }

    fn resume<'a>(&'a self, request: &'a mut SuspendedRequest<'_>) -> Resumed<'a> {
        Box::pin(async { Err(self.flow.finish(request).await) })
    }

    fn drops_trailer(&self, name: FieldName<'_>) -> bool {
        name.is("cookie")
    }

    fn explain(&self, ctx: &RequestContext<'_>, _: &FilterState, out: &mut Explanation) {
        let RouteLogin { provider, require, emails, .. } = &*self.config;
        let decision = self.decide(ctx);

        let (is_met, text) = match decision.as_deref() {
            _ if !matches!(self.schemes.choose(ctx), Ok(Credentials::Login)) => {
                (true, "a password or a token decides instead".to_owned())
            }
            Some(Decision { result: Ok(_), user, .. }) => (true, format!("{user:?} is admitted")),
            _ if self.config.is_skipped_for(ctx.client_ip()) => {
                (true, "the client is in `skip_from`".to_owned())
            }
            Some(Decision { user, .. }) => (false, format!("{user:?} is not admitted")),
            None => {
                let url = provider.issuer.as_ref().unwrap_or(&provider.url.url);
                (false, format!("requires a session; a browser is sent to {url}"))
            }
        };

        let claims = require.iter().map(|(claim, value)| format!("; {claim} = {value}"));
        let emails = (!emails.is_empty()).then(|| "; an address in `emails`".to_owned());
        out.require("login", is_met, claims.chain(emails).fold(text, |all, part| all + &part));
    }
}

/// Whether a browser is loading a page. A script could not follow a redirect to the provider, and a form
/// would lose its content.
fn is_navigation(ctx: &RequestContext<'_>) -> bool {
    let fields = &ctx.request.fields;
    if ctx.request.method != Method::Get || ctx.request.upgrade.is_some() {
        return false;
    }

    match fields.find("sec-fetch-mode") {
        // Browsers send that header only over TLS. A navigation that a service worker passes on has
        // the mode `same-origin`.
        None | Some(b"same-origin") => {
            fields.find("accept").is_some_and(prefers_html)
                && fields.find("x-requested-with").is_none_or(|by| by != b"XMLHttpRequest")
        }
        Some(mode) => mode == b"navigate",
    }
}
