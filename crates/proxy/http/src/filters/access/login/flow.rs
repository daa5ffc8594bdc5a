//! Takes a browser to the provider and back, and logs it out.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use evenkeel_auth::login::{
    Attempt, Binding, Callback, CompletedLogin, LoginError, LogoutHint, Prompt, Seed,
};
use evenkeel_config::LoginProvider;
use evenkeel_http1::{Method, cookie_values};
use evenkeel_net::{BufferPool, rt};
use evenkeel_state::{LoginState, ReturnedLogin};
use evenkeel_types::Reason;
use tracing::warn;

use super::cookies::{CookieNames, set_cookie};
use super::endpoints::Endpoint;
use super::pages::{self, Page};
use crate::filters::{FilterState, Flow, Interrupt, RequestContext, Stop, SuspendedRequest};
use crate::log_budget::RecentWarnings;
use crate::message::request_context::prefers_html;
use crate::sources::source::GeneratedResponse;
use crate::type_map::WorkerState;

/// The control plane gives up on the provider a little earlier.
const STATUS_TIMEOUT: Duration = Duration::from_secs(6);
const FINISH_TIMEOUT: Duration = Duration::from_secs(30);
/// It is renewed with each attempt, and outlasts it.
const BROWSER_COOKIE_LIFETIME: Duration = Duration::from_secs(2 * 3_600);
/// That of [`Seed::text`].
const BROWSER_COOKIE_BYTES: usize = 43;
/// The most that the session and the hint for the logout may have together. A proxy in front, such as
/// nginx, rejects a response whose head has more than 4 KiB.
const MAX_BYTES_WITH_HINT: usize = 3_200;

#[derive(Debug)]
pub(super) struct LoginFlow {
    provider: Arc<LoginState>,
    pub(super) cookies: CookieNames,
}

/// What the steps of a login need of a request. It outlives the client's head.
struct Browser {
    /// Like `https://example.com`.
    origin: String,
    host: String,
    is_secure: bool,
    prefers_html: bool,
    /// Its random cookie, if it has one.
    cookie: Option<String>,
}

/// A callback that waits for the provider.
struct PendingLogin {
    browser: Browser,
    callback: Callback,
    attempt: Attempt,
}

/// A response of the login, with the cookies that it sets.
struct Step {
    response: GeneratedResponse,
    cookies: Vec<String>,
}

impl LoginFlow {
    pub(super) fn new(provider: Arc<LoginState>) -> Self {
        Self { cookies: CookieNames::new(provider.config.name.as_str()), provider }
    }

    pub(super) fn binding<'b>(&'b self, host: &'b str, is_secure: bool) -> Binding<'b> {
        Binding { login: self.config().name.as_str(), host, is_secure }
    }

    /// Sends a browser to the provider, after which it is to get `target`.
    pub(super) fn begin(
        &self,
        ctx: &RequestContext<'_>,
        target: &str,
        prompt: Prompt,
        state: &mut FilterState,
    ) -> Stop {
        // If the provider is down, the browser would only show an error of its own.
        self.wait_for_status(ctx);

        match self.authorize(&self.browser(ctx), target, prompt, false) {
            Ok(step) => step.stop(ctx, state),
            Err(reason) => self.fail(ctx, target, reason, state),
        }
    }

    #[cold]
    pub(super) fn handle(
        &self,
        endpoint: Endpoint,
        ctx: &RequestContext<'_>,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let query = ctx.target.query.unwrap_or_default();
        let stop = match (endpoint, ctx.request.method) {
            _ if ctx.parse_ctx.is_dry_run => Stop::Respond(302),
            (Endpoint::Callback, Method::Get) => return self.callback(ctx, state),
            (Endpoint::Start, Method::Get) => self.begin(ctx, query, Prompt::IfNeeded, state),
            (Endpoint::Again, Method::Get) => self.begin(ctx, query, Prompt::Always, state),
            (Endpoint::Logout, Method::Get | Method::Post) => self.log_out(ctx).stop(ctx, state),
            _ => self.fail(ctx, "/", Reason::LoginMismatch, state),
        };
        Err(stop)
    }

    /// Completes the callback that [`handle`](Self::handle) has suspended.
    pub(super) async fn finish(&self, request: &mut SuspendedRequest<'_>) -> Interrupt {
        let Some(PendingLogin { browser, callback, attempt }) = request.state.take() else {
            return Interrupt::Reject(Reason::Internal);
        };

        let redirect_uri = self.config().redirect_uri(&browser.origin);
        let host = browser.host.clone();
        let login = ReturnedLogin { callback, attempt: attempt.clone(), redirect_uri, host };
        let result =
            match request.wait(rt::timeout(FINISH_TIMEOUT, self.provider.finish(login))).await {
                Ok(Some(result)) => result,
                Ok(None) => {
                    Err(LoginError::new(Reason::LoginUnavailable, "it has not responded in time"))
                }
                Err(interrupt) => return interrupt,
            };

        let (worker_state, buffers) = (&request.shared.state, &request.shared.buffers);
        let result = result.and_then(|login| self.admit(&browser, &attempt, &login));
        let result = result.or_else(|error| {
            // A code works once, and for a minute, so the back button leads here.
            let is_stale = error.reason == Reason::LoginMismatch;
            if is_stale && let Some(step) = self.recover(&browser, &attempt) {
                return step;
            }
            self.warn(worker_state, error.reason, &error.detail);
            Err(error.reason)
        });

        match result {
            Ok(step) => {
                Interrupt::Generated(Reason::LoginResponded, step.prepare(buffers, request.state))
            }
            Err(reason) => {
                let page = self.page_for(browser, attempt.target(), worker_state, buffers);
                page.reject(reason, None, request.state);
                Interrupt::Reject(reason)
            }
        }
    }

    pub(super) fn page<'p>(&'p self, ctx: &RequestContext<'p>, target: &str) -> Page<'p> {
        self.page_for(self.browser(ctx), target, ctx.parse_ctx.worker_state, ctx.parse_ctx.buffers)
    }

    /// Tells the operator, at most once a minute for each reason.
    pub(super) fn warn(&self, worker: &WorkerState, reason: Reason, detail: &str) {
        let name = &self.config().name;
        if worker.get::<RecentWarnings>().insert((name, reason)) {
            warn!("login {name}: {reason}: {detail}");
        }
    }

    fn config(&self) -> &LoginProvider {
        &self.provider.config
    }

    fn browser(&self, ctx: &RequestContext<'_>) -> Browser {
        let is_secure = ctx.client.is_secure;
        let authority = ctx.request.host.to_ascii_lowercase();
        let default_port = if is_secure { ":443" } else { ":80" };

        let is_ours = |value: &&str| {
            value.len() == BROWSER_COOKIE_BYTES
                && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        };
        let all = cookie_values(&ctx.request.fields, self.cookies.browser(is_secure));
        let own = all.filter_map(|value| str::from_utf8(value).ok()).find(is_ours);

        Browser {
            origin: format!("{}://{}", ctx.scheme(), authority.trim_end_matches(default_port)),
            host: ctx.request.host_name().to_owned(),
            is_secure,
            prefers_html: ctx.request.fields.find("accept").is_some_and(prefers_html),
            cookie: own.map(str::to_owned),
        }
    }

    /// Has the request read again once the provider's status is recent.
    fn wait_for_status(&self, ctx: &RequestContext<'_>) {
        let reread = &ctx.parse_ctx.reread;
        if !reread.is_over()
            && let Some(renewed) = self.provider.renew_status()
        {
            reread.after(async move {
                rt::timeout(STATUS_TIMEOUT, renewed).await;
            });
        }
    }

    /// The redirect to the provider.
    fn authorize(
        &self,
        browser: &Browser,
        target: &str,
        prompt: Prompt,
        is_retry: bool,
    ) -> Result<Step, Reason> {
        if browser.host.is_empty() {
            return Err(Reason::MissingHost);
        }
        let status = self.provider.status();
        let metadata = status.usable()?;

        // All tabs share one cookie, so none overwrites that of another, and they do not pile up.
        let seed = Seed::generate().ok_or(Reason::Internal)?;
        let cookie = browser.cookie.clone().unwrap_or_else(|| seed.text("browser"));
        let mut attempt = Attempt::new(target, cookie.as_bytes(), unix_time(), seed);
        attempt.is_retry = is_retry;

        let binding = self.binding(&browser.host, browser.is_secure);
        let sealed = attempt.seal(&self.config().keys, binding, seed).ok_or(Reason::Internal)?;
        let redirect_uri = self.config().redirect_uri(&browser.origin);
        self.provider.try_address(&redirect_uri);

        let url = attempt.url(metadata, self.config().client(), &redirect_uri, &sealed, prompt);
        let name = self.cookies.browser(browser.is_secure);
        let cookies = vec![set_cookie(name, &cookie, "/", BROWSER_COOKIE_LIFETIME)];
        Ok(Step { response: pages::redirect(&url), cookies })
    }

    fn callback(&self, ctx: &RequestContext<'_>, state: &mut FilterState) -> Result<Flow, Stop> {
        let browser = self.browser(ctx);
        let worker_state = ctx.parse_ctx.worker_state;

        let callback = Callback::parse(ctx.target.query.unwrap_or_default()).unwrap_or_default();
        let binding = self.binding(&browser.host, browser.is_secure);
        let Some(attempt) = callback.attempt(&self.config().keys, binding) else {
            let detail = "a callback has no valid `state`; if that happens to users, check that all \
                          nodes have the same secrets";
            self.warn(worker_state, Reason::LoginMismatch, detail);
            return Err(self.fail(ctx, "/", Reason::LoginMismatch, state));
        };

        let cookie = browser.cookie.as_deref();
        if cookie.is_some_and(|cookie| attempt.belongs_to(cookie.as_bytes(), unix_time())) {
            state.insert(worker_state, PendingLogin { browser, callback, attempt });
            return Ok(Flow::Suspend);
        }

        // Two first tabs have set different cookies, the form was open for long, or the link is that of
        // another browser.
        let step = self.recover(&browser, &attempt);
        Err(match step.unwrap_or(Err(Reason::LoginMismatch)) {
            Ok(step) => step.stop(ctx, state),
            Err(reason) => self.fail(ctx, attempt.target(), reason, state),
        })
    }

    /// Begins again after a callback that cannot be used. `None` if this was the second attempt already,
    /// so that no fault leads to a loop.
    fn recover(&self, browser: &Browser, attempt: &Attempt) -> Option<Result<Step, Reason>> {
        (!attempt.is_retry)
            .then(|| self.authorize(browser, attempt.target(), Prompt::IfNeeded, true))
    }

    fn admit(
        &self,
        browser: &Browser,
        attempt: &Attempt,
        CompletedLogin { session, logout_hint }: &CompletedLogin,
    ) -> Result<Step, LoginError> {
        let no_seed = || LoginError::new(Reason::Internal, "there are no random numbers");
        let binding = self.binding(&browser.host, browser.is_secure);
        let sealed =
            session.seal(&self.config().keys, binding, Seed::generate().ok_or_else(no_seed)?);
        let sealed = sealed.inspect_err(|error| self.provider.record_login(Some(error.clone())))?;

        let name = self.cookies.session(browser.is_secure);
        let mut cookies = vec![set_cookie(name, &sealed, "/", self.config().lifetime)];
        if let Some(hint) = logout_hint {
            let room = MAX_BYTES_WITH_HINT.saturating_sub(sealed.len() + attempt.target().len());
            let hint =
                hint.seal(&self.config().keys, binding, Seed::generate().ok_or_else(no_seed)?);
            let hint = hint.filter(|hint| hint.len() <= room);
            cookies.push(self.logout_cookie(hint.as_deref(), browser.is_secure));
        }

        let response = pages::redirect(&format!("{}{}", browser.origin, attempt.target()));
        Ok(Step { response, cookies })
    }

    /// Sets the cookie with a sealed hint, or removes it. Only a request for the logout carries it.
    fn logout_cookie(&self, hint: Option<&str>, is_secure: bool) -> String {
        let path = Endpoint::Logout.path(self.config().name.as_str());
        let lifetime = if hint.is_some() { self.config().lifetime } else { Duration::ZERO };
        set_cookie(self.cookies.logout(is_secure), hint.unwrap_or_default(), &path, lifetime)
    }

    fn logout_hint(&self, ctx: &RequestContext<'_>) -> Option<LogoutHint> {
        let name = self.cookies.logout(ctx.client.is_secure);
        let cookie = cookie_values(&ctx.request.fields, name).next()?;

        let binding = self.binding(ctx.request.host_name(), ctx.client.is_secure);
        LogoutHint::open(&self.config().keys, binding, str::from_utf8(cookie).ok()?)
    }

    fn log_out(&self, ctx: &RequestContext<'_>) -> Step {
        // Otherwise, any page could log the user out.
        if ctx.request.fields.find("sec-fetch-site") == Some(b"cross-site") {
            return Step { response: self.page(ctx, "/").confirm_logout(), cookies: Vec::new() };
        }

        self.wait_for_status(ctx);
        let status = self.provider.status();
        let hint = self.logout_hint(ctx);
        let metadata = status.usable().ok();
        let url =
            metadata.and_then(|known| known.logout_url(self.config().client(), hint.as_ref()));
        let response =
            url.map_or_else(|| self.page(ctx, "/").logged_out(), |url| pages::redirect(&url));

        let name = self.cookies.session(ctx.client.is_secure);
        let mut cookies = Vec::new();
        if hint.is_some() {
            cookies.push(self.logout_cookie(None, ctx.client.is_secure));
        }
        cookies.push(set_cookie(name, "", "/", Duration::ZERO));
        Step { response, cookies }
    }

    fn fail(
        &self,
        ctx: &RequestContext<'_>,
        target: &str,
        reason: Reason,
        state: &mut FilterState,
    ) -> Stop {
        self.page(ctx, target).reject(reason, None, state);
        Stop::Deny(reason)
    }

    fn page_for<'p>(
        &'p self,
        Browser { origin, prefers_html, .. }: Browser,
        target: &str,
        worker_state: &'p WorkerState,
        buffers: &'p BufferPool,
    ) -> Page<'p> {
        let provider = self.config().name.as_str();
        let target = if target.starts_with('/') { target } else { "/" }.to_owned();
        Page { provider, origin, target, prefers_html, worker_state, buffers }
    }
}

impl Step {
    /// No header rule can remove the cookies.
    fn prepare(self, buffers: &BufferPool, state: &mut FilterState) -> Box<GeneratedResponse> {
        let fields = state.response_fields(buffers);
        pages::add_private_fields(fields);
        for cookie in self.cookies {
            fields.add("set-cookie", cookie);
        }
        Box::new(self.response)
    }

    fn stop(self, ctx: &RequestContext<'_>, state: &mut FilterState) -> Stop {
        let response = self.prepare(ctx.parse_ctx.buffers, state);
        state.insert(ctx.parse_ctx.worker_state, response);
        Stop::Generated(Reason::LoginResponded)
    }
}

/// The path and query of a request.
pub(super) fn target_of(ctx: &RequestContext<'_>) -> String {
    let query = ctx.target.query.map(|query| format!("?{query}")).unwrap_or_default();
    format!("{}{query}", ctx.target.path.forwarded())
}

pub(super) fn unix_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}
