//! What the steps of all logins have in common: what they know of a browser, and how they respond.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use evenkeel_auth::login::{Attempt, Binding, Seed, SessionRecord, local_target};
use evenkeel_config::LoginProvider;
use evenkeel_http1::cookie_values;
use evenkeel_net::BufferPool;
use evenkeel_types::Reason;
use tracing::warn;

use super::cookies::{CookieNames, set_cookie};
use super::pages::{self, Page};
use crate::filters::{FilterState, Interrupt, RequestContext, Stop, SuspendedRequest};
use crate::log_budget::RecentWarnings;
use crate::message::request_context::prefers_html;
use crate::sources::source::GeneratedResponse;
use crate::type_map::WorkerState;

/// It is renewed with each attempt, and outlasts it.
const BROWSER_COOKIE_LIFETIME: Duration = Duration::from_secs(2 * 3_600);
/// That of [`Seed::text`].
const BROWSER_COOKIE_BYTES: usize = 43;
/// Without TLS, another host of the domain can add cookies of the same name.
const MAX_COOKIES_OF_NAME: usize = 4;

/// A login as browsers meet it.
#[derive(Debug, Clone)]
pub(super) struct Frontend {
    pub(super) config: Arc<LoginProvider>,
    pub(super) cookies: CookieNames,
}

/// What the steps of a login need of a request. It outlives the client's head.
pub(super) struct Browser {
    pub(super) host: String,
    pub(super) is_secure: bool,
    /// Empty, or a colon and the port.
    port: String,
    /// The `host` of the login, if this browser must pass it to log in.
    pub(super) shared_host: Option<String>,
    prefers_html: bool,
    /// Its random cookie, if it has one.
    pub(super) cookie: Option<String>,
}

/// A response of the login, with the cookies that it sets.
pub(super) struct Step {
    pub(super) response: GeneratedResponse,
    pub(super) cookies: Vec<String>,
}

impl Frontend {
    pub(super) fn new(config: &Arc<LoginProvider>) -> Self {
        Self { cookies: CookieNames::new(config.name.as_str()), config: Arc::clone(config) }
    }

    pub(super) fn name(&self) -> &str {
        self.config.name.as_str()
    }

    pub(super) fn binding<'b>(&'b self, host: &'b str, is_secure: bool) -> Binding<'b> {
        Binding { login: self.name(), host, is_secure }
    }

    pub(super) fn browser(&self, ctx: &RequestContext<'_>) -> Browser {
        let is_secure = ctx.client.is_secure;
        let host = ctx.request.host_name();
        let default_port = if is_secure { ":443" } else { ":80" };
        let port = ctx.request.host.strip_prefix(host).filter(|port| *port != default_port);

        let is_ours = |value: &&str| {
            value.len() == BROWSER_COOKIE_BYTES
                && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        };
        let cookie = cookies_named(ctx, self.cookies.browser(is_secure)).find(is_ours);

        let shared_host = match &self.config.host {
            Some(shared) if !shared.eq_ignore_ascii_case(host) && self.serves(ctx, host) => {
                Some(shared.clone())
            }
            _ => None,
        };
        Browser {
            host: host.to_ascii_lowercase(),
            is_secure,
            port: port.unwrap_or_default().to_owned(),
            shared_host,
            prefers_html: ctx.request.fields.find("accept").is_some_and(prefers_html),
            cookie: cookie.map(str::to_owned),
        }
    }

    /// Whether the login's `host` may send a browser with its credentials to this host. A client
    /// chooses the host of its attempt, so it must be a name that the configuration has.
    pub(super) fn serves(&self, ctx: &RequestContext<'_>, host: &str) -> bool {
        let view = ctx.parse_ctx.view;
        let routes = view.config.routes();
        let mut with_login = view.identity_headers.login_routes.iter().map(|index| &routes[*index]);

        host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
            && with_login.any(|route| route.names_login_host(self.name(), host))
    }

    /// The browser's random cookie, and the `Set-Cookie` for it. All tabs share one cookie, so none
    /// overwrites that of another, and they do not pile up.
    pub(super) fn browser_cookie(&self, browser: &Browser, seed: Seed) -> (String, String) {
        let value = browser.cookie.clone().unwrap_or_else(|| seed.text("browser"));
        let name = self.cookies.browser(browser.is_secure);
        let field = set_cookie(name, &value, "/", BROWSER_COOKIE_LIFETIME);
        (value, field)
    }

    /// A new attempt of this browser, and the `Set-Cookie` that ties it to the browser.
    pub(super) fn attempt(&self, browser: &Browser, target: &str, seed: Seed) -> (Attempt, String) {
        let (cookie, field) = self.browser_cookie(browser, seed);
        let mut attempt = Attempt::new(target, cookie.as_bytes(), unix_time(), seed);
        attempt.host = browser.shared_host.is_some().then(|| browser.host.clone());
        (attempt, field)
    }

    /// The `Set-Cookie` for a session that ends at this time. An empty value ends it at once.
    pub(super) fn session_cookie(&self, value: &str, is_secure: bool, expires: Duration) -> String {
        let lifetime = Duration::from_secs(expires.as_secs().saturating_sub(unix_time().as_secs()));
        set_cookie(self.cookies.session(is_secure), value, "/", lifetime)
    }

    /// Ends a session on all connected nodes. `expires` is the end of its lifetime.
    pub(super) fn end_session(&self, ctx: &RequestContext<'_>, id: String, expires: Duration) {
        let host = ctx.request.host_name();
        let record = SessionRecord::of_logout(self.name(), host, id, unix_time(), expires);
        ctx.parse_ctx.worker.renewals.publish(record);
    }

    /// The page that asks first, if another site has linked to the logout. Otherwise, any page could log
    /// the user out.
    pub(super) fn confirm_logout(&self, ctx: &RequestContext<'_>) -> Option<Step> {
        let is_cross_site = ctx.request.fields.find("sec-fetch-site") == Some(b"cross-site");
        is_cross_site.then(|| Step::without_cookies(self.page(ctx, "/").confirm_logout()))
    }

    pub(super) fn page<'p>(&'p self, ctx: &RequestContext<'p>, target: &str) -> Page<'p> {
        self.page_for(&self.browser(ctx), target, ctx.parse_ctx.worker_state, ctx.parse_ctx.buffers)
    }

    pub(super) fn page_for<'p>(
        &'p self,
        browser: &Browser,
        target: &str,
        worker_state: &'p WorkerState,
        buffers: &'p BufferPool,
    ) -> Page<'p> {
        Page {
            provider: self.name(),
            origin: browser.origin(),
            target: local_target(target).to_owned(),
            prefers_html: browser.prefers_html,
            worker_state,
            buffers,
        }
    }

    pub(super) fn fail(
        &self,
        ctx: &RequestContext<'_>,
        target: &str,
        reason: Reason,
        state: &mut FilterState,
    ) -> Stop {
        self.page(ctx, target).reject(reason, None, state);
        Stop::Deny(reason)
    }

    /// Responds with this step, or with the page for its failure.
    pub(super) fn respond(
        &self,
        ctx: &RequestContext<'_>,
        target: &str,
        step: Result<Step, Reason>,
        state: &mut FilterState,
    ) -> Stop {
        match step {
            Ok(step) => step.stop(ctx, state),
            Err(reason) => self.fail(ctx, target, reason, state),
        }
    }

    /// Tells the operator, at most once a minute for each reason.
    pub(super) fn warn(&self, worker: &WorkerState, reason: Reason, detail: &str) {
        let name = &self.config.name;
        if worker.get::<RecentWarnings>().insert((name, reason)) {
            warn!("login {name}: {reason}: {detail}");
        }
    }
}

impl Browser {
    /// Like `https://example.com`.
    pub(super) fn origin(&self) -> String {
        self.origin_of(&self.host)
    }

    /// Another host, with the scheme and the port that this browser uses. An attempt does not carry
    /// those, since a client could then have the credentials of others sent to a port of its choice.
    pub(super) fn origin_of(&self, host: &str) -> String {
        let scheme = if self.is_secure { "https" } else { "http" };
        format!("{scheme}://{host}{}", self.port)
    }

    /// The host with the provider's redirect address, or with the form.
    pub(super) fn login_host(&self) -> &str {
        self.shared_host.as_deref().unwrap_or(&self.host)
    }

    /// Sends it to a path of its own host. With the origin, a path that begins with two slashes cannot
    /// lead to another site.
    pub(super) fn redirect_to(&self, target: &str) -> GeneratedResponse {
        pages::redirect(&format!("{}{}", self.origin(), local_target(target)))
    }
}

impl Step {
    pub(super) fn without_cookies(response: GeneratedResponse) -> Self {
        Self { response, cookies: Vec::new() }
    }

    pub(super) fn stop(self, ctx: &RequestContext<'_>, state: &mut FilterState) -> Stop {
        let response = self.prepare(ctx.parse_ctx.buffers, state);
        state.insert(ctx.parse_ctx.worker_state, response);
        Stop::Generated(Reason::LoginResponded)
    }

    pub(super) fn interrupt(self, request: &mut SuspendedRequest<'_>) -> Interrupt {
        let response = self.prepare(&request.shared.buffers, request.state);
        Interrupt::Generated(Reason::LoginResponded, response)
    }

    /// No header rule can remove the cookies.
    fn prepare(self, buffers: &BufferPool, state: &mut FilterState) -> Box<GeneratedResponse> {
        let fields = state.response_fields(buffers);
        pages::add_private_fields(fields);
        for cookie in self.cookies {
            fields.add("set-cookie", cookie);
        }
        Box::new(self.response)
    }
}

/// The first few values of the request's cookies with this name.
pub(super) fn cookies_named<'c>(
    ctx: &'c RequestContext<'_>,
    name: &'c str,
) -> impl Iterator<Item = &'c str> {
    let values = cookie_values(&ctx.request.fields, name).take(MAX_COOKIES_OF_NAME);
    values.filter_map(|value| str::from_utf8(value).ok())
}

/// The path and query of a request.
pub(super) fn target_of(ctx: &RequestContext<'_>) -> String {
    let query = ctx.target.query.map(|query| format!("?{query}")).unwrap_or_default();
    format!("{}{query}", ctx.target.path.forwarded())
}

pub(super) fn unix_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}
