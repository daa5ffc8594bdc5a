//! Describes what the cache has for a request, and what it would store.

use std::time::Instant;

use evenkeel_cache::{CacheDetail, Lookup, Privacy};
use evenkeel_http1::Head;

use super::CacheRequest;
use super::key::{CacheKey, CachePolicy, KeyInput};
use crate::filters::{CgiRequest, FilterState, RequestContext};

pub(super) fn describe(
    policy: &CachePolicy,
    ctx: &RequestContext<'_>,
    state: &FilterState,
    head: &Head,
) -> Vec<String> {
    let pool = ctx.route_match.pool(ctx.parse_ctx.view, ctx.pool_index);
    let (Some(request), Some(pool)) = (CacheRequest::of(state), pool) else { return Vec::new() };
    if let Some(detail) = request.bypass {
        return vec![format!("bypassed ({})", detail.as_str())];
    }

    if pool.admin_state.maintenance {
        return vec![format!("bypassed ({})", CacheDetail::Maintenance.as_str())];
    }

    let input = KeyInput {
        request,
        head,
        cgi: CgiRequest::of(state),
        pool,
        is_canary: false,
        is_secure: ctx.client.is_secure,
    };
    let key = CacheKey::new(policy, input, ctx.parse_ctx.buffers);
    let cache = &ctx.parse_ctx.worker.cache;
    let lookup = cache.lookup(key.with(head), &mut Vec::new());

    let mut lines = vec![match cache.last_refusal(&lookup, key.with(head), Instant::now()) {
        Some(detail) => format!("the last response was not stored ({})", detail.as_str()),
        None if policy.config.disk && lookup.entry().is_none() => {
            "nothing is in memory for this request, but the disk may have a response".to_owned()
        }
        None => describe_stored(&lookup),
    }];
    lines.push(describe_rule(policy, key.privacy));

    let names = head.iter().map(|(name, _)| name).filter(|name| policy.is_in_key(*name, || false));
    let names: Vec<_> =
        names.map(|name| String::from_utf8_lossy(name.as_bytes()).to_lowercase()).collect();
    lines.push(format!("each value of {} has its own response", names.join(", ")));
    lines
}

fn describe_stored(lookup: &Lookup) -> String {
    let Some(entry) = lookup.entry() else {
        return format!("nothing is stored for this request ({})", lookup.miss_kind());
    };

    let status = entry.head.status();
    let [age, lifetime] = [entry.freshness.age(Instant::now()), entry.freshness.lifetime()];
    let seconds = lifetime.abs_diff(age).as_secs();
    match age < lifetime {
        true => format!("a response with status {status} is stored, and fresh for {seconds} s"),
        false => format!("a response with status {status} is stored, and expired {seconds} s ago"),
    }
}

fn describe_rule(policy: &CachePolicy, privacy: Privacy) -> String {
    match policy.config.ttl {
        _ if privacy.forbids_storing => "stores nothing, since the request has no-store".into(),
        _ if privacy.has_credentials => {
            "stores only a response that is marked as public, since the request has credentials"
                .into()
        }
        Some(_) if privacy.has_cookie => {
            "`ttl` does not apply, since the request has a cookie; see `session_cookies`".into()
        }
        None if privacy.has_cookie => {
            "stores a document only if it is marked as public, since the request has a cookie"
                .into()
        }
        Some(ttl) => format!("stores a response without a lifetime for {} s", ttl.as_secs()),
        None => "stores only a response that states its lifetime, since there is no `ttl`".into(),
    }
}
