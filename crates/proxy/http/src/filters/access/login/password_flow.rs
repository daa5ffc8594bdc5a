//! Logs a browser in with the form, and logs it out.
//!
//! ```text
//! page ──▶ start: form ──password──▶ page
//! page ──attempt──▶ the login's `host`: form, unless it has a session ──ticket──▶ callback ──▶ page
//! ```

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::Users;
use evenkeel_auth::login::{
    Attempt, Callback, PasswordForm, Prompt, ProofPurpose, SealingKeys, Seed, Ticket, UserProof,
    form_token, local_target, session_id,
};
use evenkeel_http1::{Head, Method};
use evenkeel_state::Worker;
use evenkeel_types::Reason;

use super::browser::{Browser, Frontend, Step, cookies_named, unix_time};
use super::cookies::set_cookie;
use super::endpoints::Endpoint;
use super::form::{self, Form, Notice, Sender};
use super::guesses::{CLIENT_QUOTA, Credentials, Guess};
use super::pages;
use super::proof::{SessionId, sealing_keys};
use crate::filters::access::budget;
use crate::filters::access::hashing::CheckError;
use crate::filters::{FilterState, Flow, Interrupt, RequestContext, Stop, SuspendedRequest};

const MAX_FORM_BYTES: usize = 4_096;
const KNOWN_BROWSER_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3_600);
/// At the end of a query, it has the login's `host` show the form despite a session.
const AGAIN: &str = "&again";
const TICKET: &str = "ticket=";

#[derive(Debug)]
pub(super) struct PasswordFlow {
    pub(super) front: Frontend,
    pub(super) users: Arc<Users>,
}

/// Where a browser goes once its user is known.
enum Destination {
    /// A path and a query of the form's own host.
    Page(String),
    /// The host that has begun this attempt.
    OtherHost(String, Attempt),
}

/// A form whose body has not been read yet.
struct PostedForm {
    browser: Browser,
    destination: Destination,
    sender: Sender,
    client: Option<IpAddr>,
    /// The user who has last logged in with this browser, and the cookie that says so.
    known_browser: Option<(UserProof, String)>,
}

impl PasswordFlow {
    /// The session of a cookie, unless it has ended.
    pub(super) fn open(&self, ctx: &RequestContext<'_>, cookie: &str) -> Option<UserProof> {
        let proof = self.unseal(ctx, ProofPurpose::Session, cookie)?;
        let id = SessionId::new(session_id(cookie, None));
        (!id.is_logged_out(ctx.parse_ctx.worker)).then_some(proof)
    }

    /// Sends a browser to the form, after which it is to get `target`.
    pub(super) fn begin(
        &self,
        worker: &Worker,
        browser: &Browser,
        target: &str,
    ) -> Result<Step, Reason> {
        if browser.shared_host.is_some() {
            return self.go_to_shared_host(worker, browser, target, Prompt::IfNeeded, false);
        }
        let start = Endpoint::Start.path(self.front.name());
        let url = format!("{}{start}?{}", browser.origin(), local_target(target));
        Ok(Step::without_cookies(pages::redirect(&url)))
    }

    pub(super) fn handle(
        &self,
        endpoint: Endpoint,
        ctx: &RequestContext<'_>,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let browser = self.front.browser(ctx);
        let query = ctx.target.query.unwrap_or_default();
        let is_again = endpoint == Endpoint::Again;
        let prompt = if is_again { Prompt::Always } else { Prompt::IfNeeded };

        let step = match (endpoint, ctx.request.method) {
            (Endpoint::Logout, Method::Get | Method::Post) => Ok(self.log_out(ctx, &browser)),
            (Endpoint::Callback, Method::Get) => self.redeem_ticket(ctx, &browser, query),
            (Endpoint::Start | Endpoint::Again, Method::Get) if browser.shared_host.is_some() => {
                self.go_to_shared_host(ctx.parse_ctx.worker, &browser, query, prompt, false)
            }
            (Endpoint::Start | Endpoint::Again, _) if browser.shared_host.is_none() => {
                let destination = Destination::Page(query.to_owned());
                return self.handle_form(ctx, browser, destination, is_again, state);
            }
            (Endpoint::Authorize, _) if let Some(other) = self.other_host(ctx, &browser, query) => {
                return self.handle_form(ctx, browser, other, query.ends_with(AGAIN), state);
            }
            _ => Err(Reason::LoginMismatch),
        };
        Err(self.front.respond(ctx, "/", step, state))
    }

    /// Verifies the form that [`handle`](Self::handle) has suspended.
    pub(super) async fn finish(&self, request: &mut SuspendedRequest<'_>) -> Interrupt {
        let Some(posted) = request.state.take::<PostedForm>() else {
            return Interrupt::Reject(Reason::Internal);
        };
        let form = match request.body.read(MAX_FORM_BYTES).await {
            Ok(Some(body)) => PasswordForm::parse(&body),
            Ok(None) => return Interrupt::Reject(Reason::BodyTooLarge),
            Err(error) => return error.into(),
        };

        let result = match request.wait(self.verify(&posted, &form)).await {
            Ok(result) => result,
            Err(interrupt) => return interrupt,
        };
        match result {
            Ok(()) => match self.log_in(request.worker, posted, &form.name) {
                Ok(step) => step.interrupt(request),
                Err(reason) => Interrupt::Reject(reason),
            },
            Err(error) => self.show_form_again(request, &posted, &form.name, &error),
        }
    }

    /// Adds the fields for a password that is not accepted, and returns the reason.
    pub(super) fn reject(
        &self,
        error: &CheckError,
        offers_basic: bool,
        fields: &mut Head,
    ) -> Reason {
        match error {
            CheckError::Exhausted(wait) => {
                budget::add_retry_headers(fields, "passwords", CLIENT_QUOTA, *wait, false);
            }
            CheckError::Rejected(Reason::CredentialsRefused) => {
                pages::add_challenge(fields, self.front.name(), offers_basic);
            }
            CheckError::Rejected(_) => {}
        }
        error.reason()
    }

    fn keys(&self, worker: &Worker) -> Result<SealingKeys, Reason> {
        sealing_keys(&self.front.config, worker).ok_or(Reason::Internal)
    }

    fn unseal(
        &self,
        ctx: &RequestContext<'_>,
        purpose: ProofPurpose,
        cookie: &str,
    ) -> Option<UserProof> {
        let keys = self.keys(ctx.parse_ctx.worker).ok()?;
        let binding = self.front.binding(ctx.request.host_name(), ctx.client.is_secure);
        let proof = UserProof::open(purpose, &keys, binding, &self.users, cookie)?;

        let lifetime = match purpose {
            ProofPurpose::Session => self.front.config.lifetime,
            ProofPurpose::KnownBrowser => KNOWN_BROWSER_LIFETIME,
        };
        (unix_time() < proof.expires(lifetime)).then_some(proof)
    }

    fn seal(
        &self,
        worker: &Worker,
        browser: &Browser,
        purpose: ProofPurpose,
        proof: &UserProof,
    ) -> Result<String, Reason> {
        let binding = self.front.binding(&browser.host, browser.is_secure);
        proof.seal(purpose, &self.keys(worker)?, binding, seed()?).ok_or(Reason::Internal)
    }

    fn session_cookie(
        &self,
        worker: &Worker,
        browser: &Browser,
        proof: &UserProof,
    ) -> Result<String, Reason> {
        let sealed = self.seal(worker, browser, ProofPurpose::Session, proof)?;
        let expires = proof.expires(self.front.config.lifetime);
        Ok(self.front.session_cookie(&sealed, browser.is_secure, expires))
    }

    /// Shows the form, or suspends a request that posts it. A user with a session goes on at once,
    /// unless `is_again`.
    fn handle_form(
        &self,
        ctx: &RequestContext<'_>,
        browser: Browser,
        destination: Destination,
        is_again: bool,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let sender = Sender::of(ctx, &browser.origin());
        let mut sessions = cookies_named(ctx, self.front.cookies.session(browser.is_secure));
        let session = sessions.find_map(|cookie| self.open(ctx, cookie));

        let step = match (ctx.request.method, session) {
            (Method::Get, Some(proof)) if !is_again => {
                self.go_on(ctx.parse_ctx.worker, &browser, destination, proof)
            }
            (Method::Get, _) => {
                let (html, cookie) = self.form(&browser, &destination, "", None)?;
                let step = Step { response: pages::page(html), cookies: vec![cookie] };
                let stop = step.stop(ctx, state);
                form::add_fields(state.response_fields(ctx.parse_ctx.buffers));
                return Err(stop);
            }
            (Method::Post, _) if sender == Sender::OtherOrigin => Err(Reason::LoginCrossSite),
            (Method::Post, _) => {
                let mut cookies = cookies_named(ctx, self.front.cookies.known(browser.is_secure));
                let known_browser = cookies.find_map(|cookie| {
                    Some((self.unseal(ctx, ProofPurpose::KnownBrowser, cookie)?, cookie.to_owned()))
                });
                let client = ctx.client_ip();
                let posted = PostedForm { browser, destination, sender, client, known_browser };
                state.insert(ctx.parse_ctx.worker_state, posted);
                return Ok(Flow::Suspend);
            }
            _ => Err(Reason::LoginMismatch),
        };
        Err(self.front.respond(ctx, "/", step, state))
    }

    /// The page, and the `Set-Cookie` that its token belongs to.
    fn form(
        &self,
        browser: &Browser,
        destination: &Destination,
        name: &str,
        notice: Option<Notice>,
    ) -> Result<(String, String), Reason> {
        let (cookie, field) = self.front.browser_cookie(browser, seed()?);
        let host = match destination {
            Destination::Page(_) => &browser.host,
            Destination::OtherHost(host, _) => host,
        };
        Ok((Form { host, token: &form_token(&cookie), name, notice }.html(), field))
    }

    async fn verify(&self, posted: &PostedForm, form: &PasswordForm) -> Result<(), CheckError> {
        let token = posted.browser.cookie.as_deref().map(form_token);
        if posted.sender != Sender::SameOrigin && token.as_ref() != Some(&form.token) {
            return Err(CheckError::Rejected(Reason::LoginCrossSite));
        }

        let known = posted.known_browser.as_ref().filter(|(proof, _)| proof.name == form.name);
        let guess = Guess::new(&Credentials {
            login: self.front.name(),
            users: &self.users,
            name: &form.name,
            password: form.password.as_bytes(),
            client: posted.client,
            known_browser: known.map(|(_, cookie)| cookie.as_str()),
        });
        match guess.check()? {
            Some(check) => check.result().await,
            None => Ok(()),
        }
    }

    fn show_form_again(
        &self,
        request: &mut SuspendedRequest<'_>,
        PostedForm { browser, destination, .. }: &PostedForm,
        name: &str,
        error: &CheckError,
    ) -> Interrupt {
        // Another site must not choose what the form shows.
        let (name, notice) = match error {
            CheckError::Exhausted(wait) => (name, Notice::Wait(*wait)),
            CheckError::Rejected(Reason::CredentialsRefused) => (name, Notice::WrongPassword),
            CheckError::Rejected(Reason::LoginCrossSite) => ("", Notice::Unconfirmed),
            CheckError::Rejected(_) => (name, Notice::Busy),
        };
        let (html, cookie) = match self.form(browser, destination, name, Some(notice)) {
            Ok(form) => form,
            Err(reason) => return Interrupt::Reject(reason),
        };

        let fields = request.state.response_fields(&request.shared.buffers);
        pages::add_private_fields(fields);
        form::add_fields(fields);
        fields.add("set-cookie", cookie);
        let reason = self.reject(error, false, fields);

        pages::keep_for_rejection(reason, html, &request.shared.state, request.state);
        Interrupt::Reject(reason)
    }

    fn log_in(&self, worker: &Worker, posted: PostedForm, name: &str) -> Result<Step, Reason> {
        let PostedForm { browser, destination, .. } = posted;
        let proof = UserProof::new(&self.users, name, unix_time()).ok_or(Reason::Internal)?;

        let session = self.session_cookie(worker, &browser, &proof)?;
        let known = set_cookie(
            self.front.cookies.known(browser.is_secure),
            &self.seal(worker, &browser, ProofPurpose::KnownBrowser, &proof)?,
            &Endpoint::folder(self.front.name()),
            KNOWN_BROWSER_LIFETIME,
        );

        let step = self.go_on(worker, &browser, destination, proof)?;
        Ok(Step { cookies: vec![session, known], ..step })
    }

    /// Sends a browser whose user is known to its destination.
    fn go_on(
        &self,
        worker: &Worker,
        browser: &Browser,
        destination: Destination,
        proof: UserProof,
    ) -> Result<Step, Reason> {
        let (host, attempt) = match destination {
            Destination::Page(target) => {
                return Ok(Step::without_cookies(browser.redirect_to(&target)));
            }
            Destination::OtherHost(host, attempt) => (host, attempt),
        };

        let binding = self.front.binding(&host, browser.is_secure);
        let ticket = Ticket::new(attempt, proof, unix_time());
        let ticket = ticket.seal(&self.keys(worker)?, binding, seed()?).ok_or(Reason::Internal)?;

        let callback = Endpoint::Callback.path(self.front.name());
        let url = format!("{}{callback}?{TICKET}{ticket}", browser.origin_of(&host));
        Ok(Step::without_cookies(pages::redirect(&url)))
    }

    fn go_to_shared_host(
        &self,
        worker: &Worker,
        browser: &Browser,
        target: &str,
        prompt: Prompt,
        is_retry: bool,
    ) -> Result<Step, Reason> {
        let seed = seed()?;
        let (mut attempt, cookie) = self.front.attempt(browser, target, seed);
        attempt.is_retry = is_retry;

        let binding = self.front.binding(browser.login_host(), browser.is_secure);
        let sealed = attempt.seal(&self.keys(worker)?, binding, seed).ok_or(Reason::Internal)?;

        let origin = browser.origin_of(browser.login_host());
        let path = Endpoint::Authorize.path(self.front.name());
        let again = if prompt == Prompt::Always { AGAIN } else { "" };
        let response = pages::redirect(&format!("{origin}{path}?state={sealed}{again}"));
        Ok(Step { response, cookies: vec![cookie] })
    }

    /// On the login's `host`: the host that has sent the browser here with this query.
    fn other_host(
        &self,
        ctx: &RequestContext<'_>,
        browser: &Browser,
        query: &str,
    ) -> Option<Destination> {
        let keys = self.keys(ctx.parse_ctx.worker).ok()?;
        let binding = self.front.binding(&browser.host, browser.is_secure);
        let attempt = Callback::parse(query)?.attempt(&keys, binding)?;

        let host = attempt.host.clone().filter(|host| self.front.serves(ctx, host))?;
        Some(Destination::OtherHost(host, attempt))
    }

    fn redeem_ticket(
        &self,
        ctx: &RequestContext<'_>,
        browser: &Browser,
        query: &str,
    ) -> Result<Step, Reason> {
        let worker = ctx.parse_ctx.worker;
        let binding = self.front.binding(&browser.host, browser.is_secure);
        let sealed = query.strip_prefix(TICKET).unwrap_or_default();
        let ticket =
            Ticket::open(&self.keys(worker)?, binding, sealed).ok_or(Reason::LoginMismatch)?;

        let target = ticket.attempt.target();
        let cookie = browser.cookie.as_deref();
        if cookie.is_some_and(|cookie| ticket.belongs_to(cookie.as_bytes(), unix_time())) {
            let cookies = vec![self.session_cookie(worker, browser, &ticket.proof)?];
            return Ok(Step { response: browser.redirect_to(target), cookies });
        }

        // The form was open for long, or the link is that of another browser. Only one further attempt
        // follows, so that no fault leads to a loop.
        if ticket.attempt.is_retry || browser.shared_host.is_none() {
            return Err(Reason::LoginMismatch);
        }
        self.go_to_shared_host(worker, browser, target, Prompt::IfNeeded, true)
    }

    fn log_out(&self, ctx: &RequestContext<'_>, browser: &Browser) -> Step {
        if let Some(question) = self.front.confirm_logout(ctx) {
            return question;
        }

        for cookie in cookies_named(ctx, self.front.cookies.session(browser.is_secure)) {
            if let Some(proof) = self.open(ctx, cookie) {
                let expires = proof.expires(self.front.config.lifetime);
                self.front.end_session(ctx, session_id(cookie, None), expires);
            }
        }

        // The session at the login's `host` would log the user in again at once.
        let path = Endpoint::Logout.path(self.front.name());
        let response = match &browser.shared_host {
            Some(host) => pages::redirect(&format!("{}{path}", browser.origin_of(host))),
            None if self.front.config.host.is_some() => {
                let note = "Other sites that you have opened with this login may still admit you.";
                self.front.page(ctx, "/").logged_out(note)
            }
            None => self.front.page(ctx, "/").logged_out(""),
        };
        let cookie = self.front.session_cookie("", browser.is_secure, Duration::ZERO);
        Step { response, cookies: vec![cookie] }
    }
}

fn seed() -> Result<Seed, Reason> {
    Seed::generate().ok_or(Reason::Internal)
}
