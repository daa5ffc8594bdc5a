//! Charges a request to its client's budget in a rate limiter.

use std::borrow::Cow;
use std::fmt::Arguments;
use std::io::Write as _;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_config::ClientKey;
use evenkeel_http1::{FieldKind, FieldKinds, Head, cookie_values};
use evenkeel_rate_limit::{Quota, RateLimitKey};
use evenkeel_state::{RateLimiter, VerifiedToken, uptime};
use evenkeel_types::Reason;

use super::credentials::only_value;
use super::rate_delay::note_turn;
use crate::filters::{FilterState, RequestContext};

/// If the budget is exhausted, the response gets headers that name `scope` and say when to retry.
pub(super) fn charge(
    limiter: &RateLimiter,
    scope: &str,
    ctx: &RequestContext<'_>,
    head: &Head,
    state: &mut FilterState,
) -> Result<(), Reason> {
    let client = client_key(limiter, ctx, head, state);
    let now = uptime();
    let taken = if ctx.parse_ctx.is_dry_run {
        limiter.left(client, now).map(drop)
    } else {
        ctx.parse_ctx.worker.take_from(limiter, client, now)
    };
    if limiter.delays() && taken.is_ok() && !ctx.parse_ctx.is_dry_run {
        note_turn(limiter, client, state, ctx.parse_ctx.worker_state);
    }

    taken.map_err(|wait| {
        let fields = state.response_fields(ctx.parse_ctx.buffers);
        add_retry_headers(fields, scope, limiter.quota(), wait, ctx.is_grpc());
        Reason::RateLimited
    })
}

/// The client's key for this limit. Without the configured header, cookie or claim, the key is the
/// client's address, so that omitting or repeating it does not bypass the limit.
pub(super) fn client_key(
    limiter: &RateLimiter,
    ctx: &RequestContext<'_>,
    head: &Head,
    state: &FilterState,
) -> RateLimitKey {
    let fields = &ctx.request.fields;
    let name = match limiter.by() {
        ClientKey::Address => None,
        ClientKey::Header(name) => {
            // `head` has the address of the nearest proxy appended.
            let is_reported =
                FieldKinds::FORWARDED.has(FieldKind::of(name)) && ctx.parse_ctx.trusts_peer();
            let reported = is_reported.then(|| only_value(fields.find_all(name)).ok()?).flatten();
            reported.or_else(|| header_value(head, name)).map(Cow::Borrowed)
        }
        ClientKey::Cookie(name) => {
            only_value(cookie_values(fields, name)).ok().flatten().map(Cow::Borrowed)
        }
        ClientKey::Claim(path) => {
            state.get::<Rc<VerifiedToken>>().and_then(|token| token.key(path))
        }
    };
    key_of(limiter, name.as_deref(), ctx.client_ip())
}

/// The value of a header, unless a target might read another one.
pub(super) fn header_value<'h>(head: &'h Head, name: &str) -> Option<&'h [u8]> {
    let alike = head.iter().filter(|(own, _)| own.is_read_as(name));
    only_value(alike.map(|(_, value)| value)).ok()?.and(head.get(name))
}

pub(super) fn key_of(
    limiter: &RateLimiter,
    name: Option<&[u8]>,
    client: Option<IpAddr>,
) -> RateLimitKey {
    match (name.filter(|name| !name.is_empty()), client) {
        (Some(name), _) => limiter.keys().of_text(name),
        (None, Some(client)) => limiter.keys().of_address(client),
        // All clients of a unix socket.
        (None, None) => limiter.keys().of_text(b""),
    }
}

/// Adds the headers that state the quota and when to retry
/// (draft-ietf-httpapi-ratelimit-headers-10).
pub(super) fn add_retry_headers(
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
