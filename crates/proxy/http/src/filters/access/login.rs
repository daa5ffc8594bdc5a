//! `login`: admits users by their session, and sends browsers without one to the form or the provider.

pub(in crate::filters) mod borrowed_route;
mod browser;
mod cookies;
mod decisions;
mod endpoints;
mod form;
mod guesses;
mod pages;
mod password_flow;
pub(super) mod proof;
mod provider_flow;
mod renewed_cookie;

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use evenkeel_auth::jwt::TokenCacheKey;
use evenkeel_auth::login::{Prompt, Session, session_id};
use evenkeel_config::RouteLogin;
use evenkeel_http1::{FieldName, Head, Method};
use evenkeel_types::Reason;

use self::browser::{Browser, Frontend, cookies_named, target_of};
pub(crate) use self::cookies::hide_login_cookies;
use self::decisions::Decision;
use self::endpoints::Endpoint;
pub(crate) use self::endpoints::route_of_login_endpoint;
use self::guesses::Guess;
pub(crate) use self::pages::login_page;
use self::password_flow::PasswordFlow;
use self::proof::{Proof, Secret, SessionId, session_of_user};
use self::provider_flow::{OpenSession, ProviderFlow};
use self::renewed_cookie::RenewedCookie;
use super::credentials::{Credentials, Schemes, basic_credentials, basic_user, split_basic};
use super::hashing::{CheckError, PasswordCheck};
use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Interrupt, Phase, RequestContext,
    ResponseInfo, Resumed, Stop, SuspendedRequest,
};
use crate::message::request_context::prefers_html;

/// In the key of a cached decision: it is for the name in `Authorization`. For a cookie, see
/// [`Login::cookie_scope`].
const BASIC_SCOPE: u64 = 2;

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    static LAST_NUMBER: AtomicU64 = AtomicU64::new(0);

    let config = Arc::clone(ctx.policies()?.access_control.login.as_ref()?);
    let provider = &config.provider;
    let front = Frontend::new(provider);

    let accounts = match (&provider.client, &provider.keys) {
        (Some(client), Some(keys)) => {
            let (provider, keys) = (ctx.input.login(client), keys.clone());
            Accounts::Provider(ProviderFlow { front, provider, keys })
        }
        _ => {
            let users = provider.users.clone().unwrap_or_default();
            Accounts::Passwords(PasswordFlow { front, users })
        }
    };
    let number = LAST_NUMBER.fetch_add(1, Relaxed);
    Some(Box::new(Login { config, accounts, schemes: Schemes::of(ctx), number }))
}

/// The user of a request with a session, whether admitted or not.
pub(super) fn user(state: &FilterState) -> Option<&str> {
    Some(&state.get::<Rc<Decision>>()?.logged_user)
}

/// The credentials of a request that a login has admitted.
pub(super) fn admitted_proof(state: &FilterState) -> Option<&Proof> {
    let decision = state.get::<Rc<Decision>>()?;
    decision.result.is_ok().then_some(&decision.proof)
}

#[derive(Debug)]
struct Login {
    config: Arc<RouteLogin>,
    accounts: Accounts,
    schemes: Schemes,
    /// Unique per filter, so that changed rules or users find nothing in the workers' caches.
    number: u64,
}

#[derive(Debug)]
enum Accounts {
    Provider(ProviderFlow),
    Passwords(PasswordFlow),
}

/// A request with `Authorization: Basic`, whose password is being verified.
struct PendingPassword {
    check: PasswordCheck,
    offers_basic: bool,
    /// For a page: the browser and its target. It may still send a password from the time of `basic_auth`.
    navigation: Option<(Browser, String)>,
}

impl Login {
    fn front(&self) -> &Frontend {
        match &self.accounts {
            Accounts::Provider(flow) => &flow.front,
            Accounts::Passwords(flow) => &flow.front,
        }
    }

    /// `None` unless the request has a session that can decide the route's rules.
    fn decide(&self, ctx: &RequestContext<'_>) -> Option<Rc<Decision>> {
        let name = self.front().cookies.session(ctx.client.is_secure);
        cookies_named(ctx, name).find_map(|cookie| {
            let key = TokenCacheKey::new([self.number, self.cookie_scope(ctx)], cookie);
            let decision = Decision::cached(ctx, key, || self.open(ctx, cookie))?;
            (!decision.proof.is_logged_out(ctx.parse_ctx.worker)).then_some(decision)
        })
    }

    /// Whether the client uses TLS. A login without a secret of its own also depends on the snapshot,
    /// since the nodes' secret can change while the filter stays.
    fn cookie_scope(&self, ctx: &RequestContext<'_>) -> u64 {
        let has_own_secret = self.config.provider.keys.is_some();
        let generation = if has_own_secret { 0 } else { ctx.parse_ctx.worker.generation() };
        (generation << 2) | u64::from(ctx.client.is_secure)
    }

    /// Returns the decision, and until when it holds.
    #[cold]
    fn open(&self, ctx: &RequestContext<'_>, cookie: &str) -> Option<(Decision, Duration)> {
        let decide = |session: &Session| {
            let secret = Secret::Cookie {
                cookie: cookie.to_owned(),
                is_secure: ctx.client.is_secure,
                id: SessionId::new(session_id(cookie, session.grant.as_ref())),
            };
            Decision::new(ctx, self.front(), &self.config, session, secret)
        };

        match &self.accounts {
            Accounts::Provider(flow) => {
                let OpenSession { session, until, new_cookie } = flow.open(ctx, cookie)?;
                let mut decision = decide(&session)?;
                decision.new_cookie = new_cookie;
                Some((decision, until))
            }
            Accounts::Passwords(flow) => {
                let proof = flow.open(ctx, cookie)?;
                let decision = decide(&session_of_user(&self.config, &proof.name))?;
                Some((decision, proof.expires(self.config.provider.lifetime)))
            }
        }
    }

    #[cold]
    fn handle_endpoint(
        &self,
        endpoint: Endpoint,
        ctx: &RequestContext<'_>,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        match &self.accounts {
            _ if ctx.parse_ctx.is_dry_run => Err(Stop::Respond(302)),
            Accounts::Provider(flow) => flow.handle(endpoint, ctx, state),
            Accounts::Passwords(flow) => flow.handle(endpoint, ctx, state),
        }
    }

    /// Lets a request of a known user pass, or rejects it.
    fn apply(
        &self,
        decision: &Rc<Decision>,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        state.insert(ctx.parse_ctx.worker_state, Rc::clone(decision));
        if let Some(cookie) = &decision.new_cookie {
            state.insert(ctx.parse_ctx.worker_state, RenewedCookie::new(cookie));
        }

        match &decision.result {
            Ok(lines) => head.add_lines(lines),
            Err(_) if self.config.is_skipped_for(ctx.client_ip()) => {}
            Err(reason) => {
                self.front().page(ctx, &target_of(ctx)).reject(
                    *reason,
                    Some(&decision.user),
                    state,
                );
                return Err(Stop::Deny(*reason));
            }
        }
        Ok(Flow::Continue)
    }

    /// Handles a request that has no session.
    #[cold]
    fn authenticate(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        // The session is being renewed, and this result is discarded.
        if ctx.parse_ctx.reread.is_pending() {
            return Err(Stop::Deny(Reason::LoginRequired));
        }
        if self.config.is_skipped_for(ctx.client_ip()) {
            return Ok(Flow::Continue);
        }

        if let Accounts::Passwords(flow) = &self.accounts
            && let Ok(credentials) = basic_credentials(ctx)
            && let Some((name, password)) = split_basic(&credentials)
        {
            return self.check_password(flow, (name, password), ctx, head, state);
        }
        Err(self.challenge(ctx, state))
    }

    /// Accepts the password of a script or an app.
    fn check_password(
        &self,
        flow: &PasswordFlow,
        (name, password): (&str, &[u8]),
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        if ctx.parse_ctx.is_dry_run {
            return Ok(Flow::Suspend);
        }
        // The password opens all sites of this login, so the target must not learn it.
        head.remove("authorization");

        let guess = Guess::new(&guesses::Credentials {
            login: flow.front.name(),
            users: &flow.users,
            name,
            password,
            client: ctx.client_ip(),
            known_browser: None,
        });
        let key = TokenCacheKey::new([self.number, BASIC_SCOPE], name);
        let decide = || {
            let hash = flow.users.hash_of(name)?.to_owned();
            let secret = Secret::Password { user: name.to_owned(), hash };
            let session = session_of_user(&self.config, name);
            Some((Decision::new(ctx, &flow.front, &self.config, &session, secret)?, Duration::MAX))
        };
        let decision = if flow.users.has(name) { Decision::cached(ctx, key, decide) } else { None };

        let check = match guess.check() {
            Ok(Some(check)) => check,
            Ok(None) => return self.apply(&decision.ok_or(Reason::Internal)?, ctx, head, state),
            Err(_) if is_browser(ctx) && is_navigation(ctx) => {
                return Err(self.challenge(ctx, state));
            }
            Err(error) => {
                let fields = state.response_fields(ctx.parse_ctx.buffers);
                return Err(Stop::Deny(flow.reject(&error, !is_browser(ctx), fields)));
            }
        };

        // Later filters see the head first. If the password turns out wrong, it is not forwarded.
        if let Some(decision) = decision {
            head.add_lines(decision.result.as_deref().unwrap_or_default());
            state.insert(ctx.parse_ctx.worker_state, decision);
        }
        let is_page = is_browser(ctx) && is_navigation(ctx);
        let navigation = is_page.then(|| (flow.front.browser(ctx), target_of(ctx)));
        let pending = PendingPassword { check, offers_basic: !is_browser(ctx), navigation };
        state.insert(ctx.parse_ctx.worker_state, pending);
        Ok(Flow::Suspend)
    }

    /// Stops a request that has no credentials.
    fn challenge(&self, ctx: &RequestContext<'_>, state: &mut FilterState) -> Stop {
        let (front, target) = (self.front(), target_of(ctx));
        if is_navigation(ctx) && !ctx.parse_ctx.is_dry_run {
            return match &self.accounts {
                Accounts::Provider(flow) => flow.begin(ctx, &target, Prompt::IfNeeded, state),
                Accounts::Passwords(flow) => {
                    let step = flow.begin(ctx.parse_ctx.worker, &front.browser(ctx), &target);
                    front.respond(ctx, &target, step, state)
                }
            };
        }

        // The filters for passwords and tokens add their challenges.
        if self.schemes.has_alternative_to_login() {
            return Stop::Deny(Reason::CredentialsMissing);
        }

        let offers_basic = matches!(self.accounts, Accounts::Passwords(_)) && !is_browser(ctx);
        pages::add_challenge(
            state.response_fields(ctx.parse_ctx.buffers),
            front.name(),
            offers_basic,
        );
        front.fail(ctx, &target, Reason::LoginRequired, state)
    }
}

impl PendingPassword {
    async fn finish(
        self,
        flow: &PasswordFlow,
        request: &mut SuspendedRequest<'_>,
    ) -> Result<(), Interrupt> {
        // The access log must not name a user whom the client has only claimed to be.
        let decision = request.state.take::<Rc<Decision>>();

        let error = match (request.wait(self.check.result()).await?, decision) {
            (Ok(()), Some(decision)) => {
                let rejection = decision.result.as_ref().err().copied();
                request.state.insert(&request.shared.state, decision);
                return rejection.map_or(Ok(()), |reason| Err(Interrupt::Reject(reason)));
            }
            (Ok(()), None) => CheckError::Rejected(Reason::Internal),
            (Err(error), _) => error,
        };

        if let Some((browser, target)) = &self.navigation
            && let Ok(step) = flow.begin(request.worker, browser, target)
        {
            return Err(step.interrupt(request));
        }
        let fields = request.state.response_fields(&request.shared.buffers);
        Err(Interrupt::Reject(flow.reject(&error, self.offers_basic, fields)))
    }
}

impl Filter for Login {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::RequestTrailers, Phase::FinalResponseHead]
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
            return self.handle_endpoint(endpoint, ctx, state);
        }

        let Credentials::Login = self.schemes.choose(ctx).map_err(Stop::Deny)? else {
            return Ok(Flow::Continue);
        };
        match self.decide(ctx) {
            Some(decision) => self.apply(&decision, ctx, head, state),
            None => self.authenticate(ctx, head, state),
        }
    }

    fn final_response_head(&self, head: &mut Head, _: ResponseInfo<'_>, state: &FilterState) {
        if let Some(cookie) = state.get::<RenewedCookie>() {
            cookie.add_to(head);
        }
    }

    fn authenticates(&self) -> bool {
        true
    }

    fn resume<'a>(&'a self, request: &'a mut SuspendedRequest<'_>) -> Resumed<'a> {
        Box::pin(async {
            match &self.accounts {
                Accounts::Provider(flow) => Err(flow.finish(request).await),
                Accounts::Passwords(flow) => match request.state.take::<PendingPassword>() {
                    Some(pending) => pending.finish(flow, request).await,
                    None => Err(flow.finish(request).await),
                },
            }
        })
    }

    /// The password has not been verified, so the user is unknown.
    fn interrupted(&self, request: &mut SuspendedRequest<'_>) -> Result<(), Reason> {
        request.state.take::<Rc<Decision>>();
        Ok(())
    }

    fn drops_trailer(&self, name: FieldName<'_>) -> bool {
        name.is("cookie")
    }

    fn explain(&self, ctx: &RequestContext<'_>, _: &FilterState, out: &mut Explanation) {
        let RouteLogin { provider, require, emails, .. } = &*self.config;
        let decision = self.decide(ctx);

        let (is_met, text) = match (decision.as_deref(), &provider.client) {
            _ if !matches!(self.schemes.choose(ctx), Ok(Credentials::Login)) => {
                (true, "a password or a token decides instead".to_owned())
            }
            (Some(Decision { result: Ok(_), user, .. }), _) => {
                (true, format!("{user:?} is admitted"))
            }
            _ if self.config.is_skipped_for(ctx.client_ip()) => {
                (true, "the client is in `skip_from`".to_owned())
            }
            (Some(Decision { user, .. }), _) => (false, format!("{user:?} is not admitted")),
            (None, Some(client)) => {
                let url = client.issuer.as_ref().unwrap_or(&client.url.url);
                (false, format!("requires a session; a browser is sent to {url}"))
            }
            (None, None) => match basic_user(ctx) {
                Some(name) => (true, format!("the password of {name} is not verified by explain")),
                None => (false, "requires a session or a password; a browser gets the form".into()),
            },
        };

        let claims = require.iter().map(|(claim, value)| format!("; {claim} = {value}"));
        let emails = (!emails.is_empty()).then(|| "; an address in `emails`".to_owned());
        out.require("login", is_met, claims.chain(emails).fold(text, |all, part| all + &part));
    }
}

/// Browsers send `Sec-Fetch-Site` only over TLS.
fn is_browser(ctx: &RequestContext<'_>) -> bool {
    let fields = &ctx.request.fields;
    fields.find("sec-fetch-site").is_some()
        || fields.find("user-agent").is_some_and(|agent| agent.starts_with(b"Mozilla/"))
}

/// Whether a browser is loading a page. A script could not follow a redirect to the provider, and a form
/// would lose its content.
fn is_navigation(ctx: &RequestContext<'_>) -> bool {
    let fields = &ctx.request.fields;
    if ctx.request.method != Method::Get
        || ctx.request.upgrade.is_some()
        || ctx.parse_ctx.is_internal
    {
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
