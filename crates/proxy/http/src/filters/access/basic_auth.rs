//! `basic_auth`: user names and passwords (RFC 7617).

mod passwords;
mod shared_users;

use std::sync::Arc;
use std::time::Duration;

use evenkeel_http1::Head;
use evenkeel_state::{Consumer, ExportedRateLimit, uptime};
use evenkeel_types::Reason;

use self::passwords::{Attempt, PasswordVerifier};
use super::credentials::{Credentials, Schemes, basic_credentials, split_basic};
use super::hashing::{CheckError, PasswordCheck, is_known};
use super::{budget, user};
use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Interrupt, Phase, RequestContext,
    Resumed, Stop, SuspendedRequest,
};

/// The name of the limit on wrong passwords, in response headers and in an upgrade.
const ATTEMPTS: &str = "passwords";

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let config = ctx.policies()?.access_control.basic_auth.as_ref()?;
    let passwords = match ctx.previous::<BasicAuth>() {
        Some(old) if old.passwords.config == *config => Arc::clone(&old.passwords),
        _ => Arc::new(PasswordVerifier::new(config, ctx.input.now)),
    };
    let limiter = passwords.attempts().clone();
    ctx.exports.rate_limits.push(ExportedRateLimit {
        kind: ATTEMPTS,
        is_configured: false,
        limiter,
    });

    let has_challenge = ctx.policies()?.challenge.is_some();
    Some(Box::new(BasicAuth { passwords, schemes: Schemes::of(ctx), has_challenge }))
}

/// The user of `basic_auth`. A request with a wrong password gets no response from a target.
pub(super) fn verified_user(state: &FilterState) -> Option<&str> {
    str::from_utf8(&state.get::<UserName>()?.0).ok()
}

#[derive(Debug)]
struct BasicAuth {
    passwords: Arc<PasswordVerifier>,
    schemes: Schemes,
    has_challenge: bool,
}

/// The name in a request's credentials.
struct UserName(Vec<u8>);

/// The state of a request whose password is being verified.
struct PendingCheck {
    check: PasswordCheck,
    is_grpc: bool,
}

impl BasicAuth {
    /// Accepts a password that is cached as verified, and otherwise begins to verify it.
    fn authenticate(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Reason> {
        let Credentials::Password = self.schemes.choose(ctx)? else { return Ok(Flow::Continue) };
        let mut credentials = basic_credentials(ctx)?;
        let (name, password) = split_basic(&credentials).ok_or(Reason::CredentialsRefused)?;
        let flow = self.check_password((name, password), ctx, head, state)?;

        // Reusing the buffer saves an allocation.
        let name_length = name.len();
        credentials.truncate(name_length);
        state.insert(ctx.parse_ctx.worker_state, UserName(credentials));
        Ok(flow)
    }

    fn check_password(
        &self,
        (name, password): (&str, &[u8]),
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Reason> {
        let passwords = &self.passwords;
        // The users file only contains names that are valid in a header. If the password turns out
        // wrong, the request is not forwarded.
        if let Some(header) = &passwords.config.user_header
            && passwords.config.users.has(name)
        {
            head.add(header, name);
        }
        // A request with a wrong password is rejected before it reaches a queue.
        if self.has_challenge || has_fair_queue(ctx) {
            state.insert(ctx.parse_ctx.worker_state, user::known(Consumer::of_identity(name)));
        }

        let client = budget::key_of(passwords.attempts(), None, ctx.client_ip());
        let attempt = Attempt::new(passwords, client, name, password);
        match is_known(&attempt, uptime()) {
            Ok(true) => return Ok(Flow::Continue),
            Ok(false) => {}
            Err(wait) => {
                let fields = state.response_fields(ctx.parse_ctx.buffers);
                return Err(self.rate_limited(wait, ctx.is_grpc(), fields));
            }
        }

        if !ctx.parse_ctx.is_dry_run {
            let is_grpc = ctx.is_grpc();
            let check = attempt.check()?;
            state.insert(ctx.parse_ctx.worker_state, PendingCheck { check, is_grpc });
        }
        Ok(Flow::Suspend)
    }

    /// Adds the fields that say when to retry.
    fn rate_limited(&self, wait: Duration, is_grpc: bool, fields: &mut Head) -> Reason {
        budget::add_retry_headers(
            fields,
            ATTEMPTS,
            self.passwords.attempts().quota(),
            wait,
            is_grpc,
        );
        Reason::RateLimited
    }
}

impl Filter for BasicAuth {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::Rejection]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        self.authenticate(ctx, head, state).map_err(Stop::Deny)
    }

    fn authenticates(&self) -> bool {
        true
    }

    /// If the client leaves, a check that has not begun is skipped.
    fn resume<'a>(&'a self, request: &'a mut SuspendedRequest<'_>) -> Resumed<'a> {
        Box::pin(async {
            let PendingCheck { check, is_grpc } =
                request.state.take().ok_or(Interrupt::Reject(Reason::Internal))?;
            let reason = match request.wait(check.result()).await? {
                Ok(()) => return Ok(()),
                Err(CheckError::Rejected(reason)) => reason,
                Err(CheckError::Exhausted(wait)) => self.rate_limited(
                    wait,
                    is_grpc,
                    request.state.response_fields(&request.shared.buffers),
                ),
            };
            Err(Interrupt::Reject(reason))
        })
    }

    fn rejection(&self, reason: Reason, fields: &mut Head) {
        if matches!(reason, Reason::CredentialsMissing | Reason::CredentialsRefused) {
            let realm = &self.passwords.config.realm;
            fields.add("www-authenticate", format!("Basic realm=\"{realm}\", charset=\"UTF-8\""));
        }
    }

    fn explain(&self, ctx: &RequestContext<'_>, _: &FilterState, out: &mut Explanation) {
        let credentials = basic_credentials(ctx).unwrap_or_default();
        let user = split_basic(&credentials);
        let state = match user {
            None => format!(
                "requires a user of {}, and a password",
                self.passwords.config.file.as_deref().unwrap_or("`hashes`")
            ),
            Some((name, password)) if self.passwords.is_cached(name, password) => {
                format!("{name} has the right password")
            }
            Some((name, _)) => format!("the password of {name} is not verified by explain"),
        };
        out.require("basic_auth", user.is_some(), state);
    }
}

fn has_fair_queue(ctx: &RequestContext<'_>) -> bool {
    let pool = ctx.route_match.pool(ctx.parse_ctx.view, ctx.pool_index);
    pool.is_some_and(|pool| pool.config.limits.fair)
}
