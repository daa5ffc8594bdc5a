//! Access control for a route. The cheapest checks come first, and rate limits come before
//! expensive work such as password checks, which also protects passwords from guessing. Only limits
//! keyed by a token claim must wait until the token is verified.

use std::borrow::Cow;
use std::fmt::Arguments;
use std::io::Write as _;
use std::time::Duration;

use evenkeel_config::ClientKey;
use evenkeel_http1::{FieldKind, Head, cookie};
use evenkeel_rate_limit::{Quota, RateLimitKey};
use evenkeel_state::{RateLimiter, RouteFilters, uptime};
use evenkeel_types::Reason;

use super::endpoint::piko_authorization;
use super::{FilterState, RequestContext, basic_auth, jwt};

/// The names of the listener's and the route's rate limit in response headers.
pub(super) const RATE_LIMIT_SCOPES: [&str; 2] = ["listener", "route"];

/// Checks a request. The permit that it holds, and header lines that explain a rejection, are
/// stored in `filter_state`.
pub(super) fn check_access(
    filters: &RouteFilters,
    ctx: &RequestContext<'_>,
    filter_state: &mut FilterState,
) -> Result<(), Reason> {
    let access_control = &filters.policies.access_control;
    if !access_control.access.admits(ctx.client_ip()) {
        return Err(Reason::AddressDenied);
    }
    let key_wait = &ctx.parse_ctx.key_wait;
    // A request that has waited for keys was charged before it did.
    if !key_wait.is_over() {
        check_rate_limits(filters, false, ctx, filter_state)?;
    }
    if let (Some(concurrency), Some(max)) =
        (&filters.concurrency_limit, access_control.max_requests)
    {
        filter_state.permit = match ctx.parse_ctx.is_dry_run {
            false => Some(concurrency.try_acquire(max).ok_or(Reason::RouteFull)?),
            // A dry run takes no permit: even holding one briefly could get a real request
            // rejected.
            true if concurrency.in_use() < max => None,
            true => return Err(Reason::RouteFull),
        };
    }
    let identified = authenticate(filters, ctx, filter_state);
    if key_wait.is_pending() {
        return identified;
    }
    // A client without a valid token is limited by address, so that token guessing is rate-limited
    // too.
    check_rate_limits(filters, true, ctx, filter_state)?;
    identified
}

/// Authenticates the client by password or token, if the route requires one.
fn authenticate(
    filters: &RouteFilters,
    ctx: &RequestContext<'_>,
    filter_state: &mut FilterState,
) -> Result<(), Reason> {
    if filters.passwords.is_none() && filters.tokens.is_none() {
        return Ok(());
    }
    if ctx.request.fields.values(FieldKind::Authorization).nth(1).is_some() {
        return Err(Reason::CredentialsRepeated);
    }
    let piko_credentials = if filters.tokens.is_some() { piko_authorization(ctx)? } else { None };
    let has_password = || piko_credentials.is_none() && basic_auth::has_credentials(ctx);
    match (&filters.passwords, &filters.tokens) {
        (Some(passwords), tokens) if tokens.is_none() || has_password() => {
            let check_rate_limit =
                || consume_budget(passwords.attempts(), "passwords", ctx, filter_state);
            filter_state.password_check =
                basic_auth::authenticate(passwords, ctx, check_rate_limit)?;
        }
        (_, Some(tokens)) => {
            filter_state.bearer = jwt::authenticate(tokens, piko_credentials, ctx)?;
            if filter_state.bearer.as_ref().is_some_and(|bearer| !bearer.is_entitled) {
                return Err(Reason::ClaimsMissing);
            }
        }
        (_, None) => {}
    }
    Ok(())
}

/// Charges the request to the rate limits: either those keyed by a claim, or all others.
fn check_rate_limits(
    filters: &RouteFilters,
    by_claim: bool,
    ctx: &RequestContext<'_>,
    filter_state: &mut FilterState,
) -> Result<(), Reason> {
    for (limit, scope) in filters.rate_limits.iter().zip(RATE_LIMIT_SCOPES) {
        if let Some(limit) = limit
            && matches!(limit.by(), ClientKey::Claim(_)) == by_claim
        {
            consume_budget(limit, scope, ctx, filter_state)?;
        }
    }
    Ok(())
}

/// Charges the request to the client's budget. If that is exhausted, adds response headers that say
/// when to retry.
fn consume_budget(
    limit: &RateLimiter,
    scope: &str,
    ctx: &RequestContext<'_>,
    filter_state: &mut FilterState,
) -> Result<(), Reason> {
    let client = rate_limit_key(limit, ctx, filter_state);
    let now = uptime();
    let taken = if ctx.parse_ctx.is_dry_run {
        limit.left(client, now).map(drop)
    } else {
        limit.take(client, now)
    };
    taken.map_err(|wait| {
        let lines =
            filter_state.response_headers.get_or_insert_with(|| ctx.parse_ctx.buffers.head());
        write_rate_limit_headers(lines, scope, limit.quota(), wait, ctx.is_grpc());
        Reason::RateLimited
    })
}

/// The client's key for this limit. Without the configured header, cookie or claim, the key is the
/// client's address, so that omitting it does not bypass the limit.
pub(super) fn rate_limit_key(
    limit: &RateLimiter,
    ctx: &RequestContext<'_>,
    filter_state: &FilterState,
) -> RateLimitKey {
    let fields = &ctx.request.fields;
    let client = ctx.client_ip();
    let name = match limit.by() {
        ClientKey::Address => None,
        ClientKey::Header(name) => fields.find(name).map(Cow::Borrowed),
        ClientKey::Cookie(name) => cookie(fields, name).map(Cow::Borrowed),
        ClientKey::Claim(path) => filter_state.bearer.as_ref().and_then(|bearer| bearer.key(path)),
    };
    match (name.filter(|name| !name.is_empty()), client) {
        (Some(name), _) => limit.keys().of_text(&name),
        (None, Some(client)) => limit.keys().of_address(client),
        // All clients of a unix socket.
        (None, None) => limit.keys().of_text(b""),
    }
}

/// Writes the headers that state the quota and when to retry
/// (draft-ietf-httpapi-ratelimit-headers-10).
fn write_rate_limit_headers(
    head: &mut Head,
    scope: &str,
    quota: Quota,
    wait: Duration,
    grpc: bool,
) {
    let count = quota.rate.count();
    let window = quota.rate.window().as_secs();
    // Round up, because an earlier retry would be rejected again.
    let seconds = wait.as_millis().div_ceil(1_000).max(1);
    let millis = wait.as_millis() + 1;
    // Writing to memory does not fail.
    let mut add =
        |name, value: Arguments<'_>| head.add_with(name, |out| drop(out.write_fmt(value)));
    add("ratelimit-policy", format_args!("\"{scope}\";q={count};w={window}"));
    add("ratelimit", format_args!("\"{scope}\";r=0;t={seconds}"));
    add("retry-after", format_args!("{seconds}"));
    if grpc {
        // For clients that retry calls automatically (gRFC A6).
        add("grpc-retry-pushback-ms", format_args!("{millis}"));
    }
}
