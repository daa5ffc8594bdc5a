//! What a request does when its connection acknowledges nothing.
//!
//! The target may have lost its power, a firewall may have forgotten the connection, or the whole
//! network may be down for a moment. In the last case, waiting is best. So a request gives up its
//! connection only if it may be repeated, and a target that it could go to accepts a new connection.

use std::time::Duration;

use evenkeel_net::rt::{self, Instant};
use evenkeel_state::{AttemptFailure, TargetSelector, Worker};
use evenkeel_types::Reason;

use crate::message::response::{Response, ResponseContext};
use crate::upstream::attempt::{Attempt, AttemptError};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the request's own target has to accept a connection, before others are tried.
const OWN_TARGET_TIME: Duration = Duration::from_millis(500);
/// How many other targets are dialled.
const MAX_ALTERNATIVES: usize = 4;

const STALE: AttemptError = AttemptError::Target {
    reason: Reason::TargetVanished,
    failure: AttemptFailure::Stale,
    is_unread: false,
};

/// Continues an attempt whose target has become silent, until it ends or a retry is promising.
pub(super) async fn continue_attempt(
    attempt: &mut Attempt<'_>,
    selector: &mut TargetSelector,
    worker: &Worker,
    response_ctx: &ResponseContext,
    is_repeatable: bool,
) -> Result<Response, AttemptError> {
    let Attempt { shared, lease, .. } = *attempt;
    let retry = &lease.pool().config.retry;

    // Its idle connections have probably had the same fate.
    if !shared.reachability.contains(lease.id()) {
        let now = Instant::now();
        let is_other = |target, _| target != lease.id();
        shared.idle.reap(now, &is_other);
        shared.per_client.reap(now, &is_other);
        shared.h2_pool.tick(now, &is_other);
    }

    let begun = Instant::now();
    let is_reachable = |target: &_| shared.reachability.check(target, &shared.dial);
    loop {
        let is_own_reachable = is_reachable(lease.target());
        if !is_repeatable || !attempt.is_replayable() || !attempt.is_target_silent() {
            return attempt.receive_response(response_ctx, |_, _| ()).await;
        }

        if is_own_reachable && retry.on_stale && attempt.may_be_stale() {
            attempt.abandon();
            return Err(STALE);
        }
        if retry.on_failure
            && begun.elapsed() >= OWN_TARGET_TIME
            && selector
                .alternatives(worker, lease)
                .take(MAX_ALTERNATIVES)
                .any(|one| is_reachable(one))
        {
            attempt.abandon();
            return Err(AttemptError::VANISHED);
        }

        // Unlike a wait for the response, this one can be cancelled at any moment.
        if rt::timeout(POLL_INTERVAL, attempt.must_continue()).await.is_some() {
            return attempt.receive_response(response_ctx, |_, _| ()).await;
        }
    }
}
