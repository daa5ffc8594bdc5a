//! Takes a browser to the provider and back, has its session renewed, and logs it out.
//!
//! If the login has a `host`, the provider sends all browsers there, and that host only passes the
//! callback on. So each host redeems a code of its own, and shares neither a cookie nor a refresh token.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::login::{
    Attempt, Callback, CompletedLogin, LoginError, LogoutHint, Prompt, RENEWAL_WAIT, SealingKeys,
    Seed, Session, SessionRecord, Standing, session_id,
};
use evenkeel_http1::Method;
use evenkeel_net::rt;
use evenkeel_state::{LoginState, ReturnedLogin};
use evenkeel_types::Reason;

use super::browser::{Browser, Frontend, Step, cookies_named, unix_time};
use super::cookies::set_cookie;
use super::endpoints::Endpoint;
use super::pages;
use crate::filters::{FilterState, Flow, Interrupt, RequestContext, Stop, SuspendedRequest};

/// The control plane gives up on the provider a little earlier.
const STATUS_TIMEOUT: Duration = Duration::from_secs(6);
const FINISH_TIMEOUT: Duration = Duration::from_secs(30);
/// The most that the session and the hint for the logout may have together. A proxy in front, such as
/// nginx, rejects a response whose head has more than 4 KiB.
const MAX_BYTES_WITH_HINT: usize = 3_200;

#[derive(Debug)]
pub(super) struct ProviderFlow {
    pub(super) front: Frontend,
    pub(super) provider: Arc<LoginState>,
    pub(super) keys: SealingKeys,
}

/// The session of a cookie, in its latest version.
pub(super) struct OpenSession {
    pub(super) session: Session,
    /// Until when the cookie stands for it, since the Unix epoch.
    pub(super) until: Duration,
    /// The `Set-Cookie` that brings the browser up to date.
    pub(super) new_cookie: Option<String>,
}

/// Why a browser is sent to the provider.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    First,
    Retry,
    /// The provider may have refused only the scope `offline_access`, which we had added.
    WithoutOfflineScope,
}

/// A callback that waits for the provider.
struct PendingLogin {
    browser: Browser,
    callback: Callback,
    attempt: Attempt,
}

impl ProviderFlow {
    /// `None` if the cookie has no session, or if the request must first wait for its renewal.
    pub(super) fn open(&self, ctx: &RequestContext<'_>, cookie: &str) -> Option<OpenSession> {
        let session = self.unseal(ctx, cookie)?;
        let expires = session.expires(self.front.config.lifetime);
        if expires <= unix_time() || session.predates(&self.provider.config.scopes) {
            return None;
        }

        let due = session.grant.as_ref().map_or(expires, |grant| grant.expires().min(expires));
        if unix_time() < due || ctx.parse_ctx.is_dry_run {
            return Some(OpenSession { session, until: due, new_cookie: None });
        }

        let renewed = self.renew(ctx, &session)?;
        Some(OpenSession { until: renewed.until.min(expires), ..renewed })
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

        let step = self.authorize(&self.front.browser(ctx), target, prompt, Occasion::First);
        self.front.respond(ctx, target, step, state)
    }

    pub(super) fn handle(
        &self,
        endpoint: Endpoint,
        ctx: &RequestContext<'_>,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let query = ctx.target.query.unwrap_or_default();
        let stop = match (endpoint, ctx.request.method) {
            (Endpoint::Callback, Method::Get) => return self.callback(ctx, state),
            (Endpoint::Start, Method::Get) => self.begin(ctx, query, Prompt::IfNeeded, state),
            (Endpoint::Again, Method::Get) => self.begin(ctx, query, Prompt::Always, state),
            (Endpoint::Logout, Method::Get | Method::Post) => self.log_out(ctx).stop(ctx, state),
            _ => self.front.fail(ctx, "/", Reason::LoginMismatch, state),
        };
        Err(stop)
    }

    /// Completes the callback that [`handle`](Self::handle) has suspended.
    pub(super) async fn finish(&self, request: &mut SuspendedRequest<'_>) -> Interrupt {
        let Some(PendingLogin { browser, callback, attempt }) = request.state.take() else {
            return Interrupt::Reject(Reason::Internal);
        };

        let returned_to = if attempt.host.is_some() { browser.login_host() } else { &browser.host };
        let redirect_uri = self.provider.config.redirect_uri(&browser.origin_of(returned_to));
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

        if let Ok(CompletedLogin { session, .. }) = &result
            && session.grant.is_some()
        {
            // The cookie may have no room for the token.
            request.worker.renewals.publish(self.record(&browser.host, session.clone()));
        }

        let (worker_state, buffers) = (&request.shared.state, &request.shared.buffers);
        let result = result.and_then(|login| self.admit(&browser, &attempt, &login));
        let result = result.or_else(|error| {
            // A code works once, and for a minute, so the back button leads here.
            let is_stale = error.reason == Reason::LoginMismatch;
            if is_stale && let Some(step) = self.recover(&browser, &attempt) {
                return step;
            }
            self.front.warn(worker_state, error.reason, &error.detail);

            // Keycloak refuses that scope only when the code is redeemed.
            let is_refused = matches!(error.reason, Reason::LoginRefused | Reason::LoginInvalid);
            if is_refused && attempt.adds_offline_scope {
                let occasion = Occasion::WithoutOfflineScope;
                return self.authorize(&browser, attempt.target(), Prompt::IfNeeded, occasion);
            }
            Err(error.reason)
        });

        match result {
            Ok(step) => step.interrupt(request),
            Err(reason) => {
                let page = self.front.page_for(&browser, attempt.target(), worker_state, buffers);
                page.reject(reason, None, request.state);
                Interrupt::Reject(reason)
            }
        }
    }

    fn unseal(&self, ctx: &RequestContext<'_>, cookie: &str) -> Option<Session> {
        let binding = self.front.binding(ctx.request.host_name(), ctx.client.is_secure);
        Session::open(&self.keys, binding, cookie)
    }

    fn record(&self, host: &str, session: Session) -> SessionRecord {
        SessionRecord::new(self.front.name(), host, session, self.front.config.lifetime)
    }

    /// The latest version of a session whose token has expired.
    fn renew(&self, ctx: &RequestContext<'_>, old: &Session) -> Option<OpenSession> {
        let (host, is_secure) = (ctx.request.host_name(), ctx.client.is_secure);
        let record = self.record(host, old.clone());
        let id = record.id().to_owned();

        let renewals = &ctx.parse_ctx.worker.renewals;
        let Standing::Valid { session, until, should_wait } = renewals.handle_request(record)
        else {
            return None;
        };
        if should_wait && !ctx.parse_ctx.reread.is_over() {
            let renewals = Arc::clone(renewals);
            ctx.parse_ctx.reread.after(async move {
                rt::timeout(RENEWAL_WAIT, renewals.settled(&id)).await;
            });
            return None;
        }

        let mut new_cookie = None;
        if session.succeeds(old)
            && let Some(seed) = Seed::generate()
            && let Ok(sealed) = session.seal(&self.keys, self.front.binding(host, is_secure), seed)
        {
            let expires = session.expires(self.front.config.lifetime);
            new_cookie = Some(self.front.session_cookie(&sealed, is_secure, expires));
        }
        // Other requests must not skip the wait because this one has waited already.
        let until = if should_wait { Duration::ZERO } else { until };
        Some(OpenSession { session: *session, until, new_cookie })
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
        occasion: Occasion,
    ) -> Result<Step, Reason> {
        if browser.host.is_empty() {
            return Err(Reason::MissingHost);
        }
        let status = self.provider.status();
        let metadata = status.usable()?;

        let seed = Seed::generate().ok_or(Reason::Internal)?;
        let (mut attempt, cookie) = self.front.attempt(browser, target, seed);
        let mut client = self.provider.client();
        client.is_offline &= occasion != Occasion::WithoutOfflineScope;
        attempt.is_retry = occasion != Occasion::First;
        attempt.adds_offline_scope = client.is_offline;

        let binding = self.front.binding(browser.login_host(), browser.is_secure);
        let sealed = attempt.seal(&self.keys, binding, seed).ok_or(Reason::Internal)?;
        let redirect_uri =
            self.provider.config.redirect_uri(&browser.origin_of(browser.login_host()));
        self.provider.try_address(&redirect_uri);

        let url = attempt.url(metadata, client, &redirect_uri, &sealed, prompt);
        Ok(Step { response: pages::redirect(&url), cookies: vec![cookie] })
    }

    /// The attempt of a callback that is sealed for this host, or that the login's `host` has passed on
    /// to this one.
    fn attempt_of(&self, callback: &Callback, browser: &Browser) -> Option<Attempt> {
        let open = |host| callback.attempt(&self.keys, self.front.binding(host, browser.is_secure));
        open(&browser.host).or_else(|| {
            let attempt = open(browser.shared_host.as_ref()?)?;
            (attempt.host.as_ref() == Some(&browser.host)).then_some(attempt)
        })
    }

    fn callback(&self, ctx: &RequestContext<'_>, state: &mut FilterState) -> Result<Flow, Stop> {
        let browser = self.front.browser(ctx);
        let worker_state = ctx.parse_ctx.worker_state;

        let query = ctx.target.query.unwrap_or_default();
        let callback = Callback::parse(query).unwrap_or_default();
        let Some(attempt) = self.attempt_of(&callback, &browser) else {
            let detail = "a callback has no valid `state`; if that happens to users, check that all \
                          nodes have the same secrets";
            self.front.warn(worker_state, Reason::LoginMismatch, detail);
            return Err(self.front.fail(ctx, "/", Reason::LoginMismatch, state));
        };

        if let Some(host) = attempt.host.as_ref().filter(|host| **host != browser.host) {
            if !self.front.serves(ctx, host) {
                return Err(self.front.fail(ctx, "/", Reason::LoginMismatch, state));
            }
            let url = self.provider.config.redirect_uri(&browser.origin_of(host));
            let response = pages::redirect(&format!("{url}?{query}"));
            return Err(Step::without_cookies(response).stop(ctx, state));
        }

        let cookie = browser.cookie.as_deref();
        if cookie.is_some_and(|cookie| attempt.belongs_to(cookie.as_bytes(), unix_time())) {
            state.insert(worker_state, PendingLogin { browser, callback, attempt });
            return Ok(Flow::Suspend);
        }

        // Two first tabs have set different cookies, the form was open for long, or the link is that of
        // another browser.
        let step = self.recover(&browser, &attempt).unwrap_or(Err(Reason::LoginMismatch));
        Err(self.front.respond(ctx, attempt.target(), step, state))
    }

    /// Begins again after a callback that cannot be used. `None` if this was the second attempt already,
    /// so that no fault leads to a loop.
    fn recover(&self, browser: &Browser, attempt: &Attempt) -> Option<Result<Step, Reason>> {
        (!attempt.is_retry)
            .then(|| self.authorize(browser, attempt.target(), Prompt::IfNeeded, Occasion::Retry))
    }

    fn admit(
        &self,
        browser: &Browser,
        attempt: &Attempt,
        CompletedLogin { session, logout_hint }: &CompletedLogin,
    ) -> Result<Step, LoginError> {
        let no_seed = || LoginError::new(Reason::Internal, "there are no random numbers");
        let binding = self.front.binding(&browser.host, browser.is_secure);
        let sealed = session.seal(&self.keys, binding, Seed::generate().ok_or_else(no_seed)?);
        let sealed = sealed.inspect_err(|error| self.provider.record_login(Some(error.clone())))?;

        let name = self.front.cookies.session(browser.is_secure);
        let mut cookies = vec![set_cookie(name, &sealed, "/", self.front.config.lifetime)];
        if let Some(hint) = logout_hint {
            let room = MAX_BYTES_WITH_HINT.saturating_sub(sealed.len() + attempt.target().len());
            let hint = hint.seal(&self.keys, binding, Seed::generate().ok_or_else(no_seed)?);
            let hint = hint.filter(|hint| hint.len() <= room);
            cookies.push(self.logout_cookie(hint.as_deref(), browser.is_secure));
        }
        Ok(Step { response: browser.redirect_to(attempt.target()), cookies })
    }

    /// Sets the cookie with a sealed hint, or removes it. Only a request for the logout carries it.
    fn logout_cookie(&self, hint: Option<&str>, is_secure: bool) -> String {
        let path = Endpoint::Logout.path(self.front.name());
        let lifetime = if hint.is_some() { self.front.config.lifetime } else { Duration::ZERO };
        set_cookie(self.front.cookies.logout(is_secure), hint.unwrap_or_default(), &path, lifetime)
    }

    fn logout_hint(&self, ctx: &RequestContext<'_>) -> Option<LogoutHint> {
        let cookie = cookies_named(ctx, self.front.cookies.logout(ctx.client.is_secure)).next()?;
        let binding = self.front.binding(ctx.request.host_name(), ctx.client.is_secure);
        LogoutHint::open(&self.keys, binding, cookie)
    }

    fn log_out(&self, ctx: &RequestContext<'_>) -> Step {
        if let Some(question) = self.front.confirm_logout(ctx) {
            return question;
        }

        let is_secure = ctx.client.is_secure;
        for cookie in cookies_named(ctx, self.front.cookies.session(is_secure)) {
            if let Some(session) = self.unseal(ctx, cookie) {
                let id = session_id(cookie, session.grant.as_ref());
                self.front.end_session(ctx, id, session.expires(self.front.config.lifetime));
            }
        }

        self.wait_for_status(ctx);
        let status = self.provider.status();
        let hint = self.logout_hint(ctx);
        let metadata = status.usable().ok();
        let url =
            metadata.and_then(|known| known.logout_url(self.provider.client(), hint.as_ref()));
        let response = match url {
            Some(url) => pages::redirect(&url),
            None => {
                let note = "Your session at the login provider may still be open.";
                self.front.page(ctx, "/").logged_out(note)
            }
        };

        let mut cookies = Vec::new();
        if hint.is_some() {
            cookies.push(self.logout_cookie(None, is_secure));
        }
        cookies.push(self.front.session_cookie("", is_secure, Duration::ZERO));
        Step { response, cookies }
    }
}
