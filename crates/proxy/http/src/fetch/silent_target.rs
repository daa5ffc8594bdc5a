//! What a request does when its connection acknowledges nothing.
//!
//! The target may have lost its power, a firewall may have forgotten the connection, or the machine or
//! the network may have paused. In the last case, waiting is best. A new connection that works shows
//! only that the network is there now. So a request gives up its connection only if a packet that was
//! sent after that has no answer either: one on this connection, or a dial to its target.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_net::rt::{self, Instant};
use evenkeel_state::{AttemptFailure, Pool, Target, TargetSelector, Worker};
use evenkeel_types::{DialAddr, Reason};

use crate::message::response::{Response, ResponseContext};
use crate::upstream::attempt::{Attempt, AttemptError};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the target has to acknowledge a packet, or to accept a connection.
const ANSWER_TIME: Duration = Duration::from_millis(500);
/// A machine that has only paused still carries out its requests. So a request that changes something
/// waits this much longer before it goes to another machine.
const UNSAFE_METHOD_DELAY: Duration = Duration::from_secs(8);
/// How long a safe request waits for the next packet on its connection. TCP doubles its pauses, so
/// after a long outage that packet would come too late, and a repetition costs only CPU time.
const SAFE_METHOD_PATIENCE: Duration = Duration::from_millis(1_500);
/// How many other targets are dialled.
const MAX_ALTERNATIVES: usize = 4;

const STALE: AttemptError = AttemptError::Target {
    reason: Reason::TargetVanished,
    failure: AttemptFailure::Stale,
    is_unread: false,
};

/// What a request may do instead of waiting.
pub(super) struct RetryOptions {
    /// The request may be sent again after its target has read it.
    pub(super) is_repeatable: bool,
    /// Its method changes nothing (RFC 9110 §9.2.1).
    pub(super) is_safe: bool,
    /// The pools that get the request after its own.
    pub(super) other_pools: Vec<Arc<Pool>>,
}

/// Continues an attempt whose target has become silent, until it ends or a retry is promising.
pub(super) async fn continue_attempt(
    attempt: &mut Attempt<'_>,
    selector: &mut TargetSelector,
    worker: &Worker,
    response_ctx: &ResponseContext,
    options: RetryOptions,
) -> Result<Response, AttemptError> {
    let Attempt { shared, lease, .. } = *attempt;
    let retry = &lease.pool().config.retry;
    let own = lease.target();

    // Its idle connections have probably had the same fate.
    if !shared.reachability.contains(lease.id()) {
        let now = Instant::now();
        let is_other = |target, _| target != lease.id();
        shared.idle.reap(now, &is_other);
        shared.per_client.reap(now, &is_other);
        shared.h2_pool.tick(now, &is_other);
    }

    let begun = Instant::now();
    let accepted_at = |target: &Target| shared.reachability.check(target, &shared.dial);
    let mut connection = ConnectionTest::Waiting;
    let mut alternative_accepted_at = None;

    loop {
        let is_own_reachable = accepted_at(own).is_some();
        if !options.is_repeatable || !attempt.is_replayable() || !attempt.is_target_silent() {
            return attempt.receive_response(response_ctx, |_, _| ()).await;
        }

        let now = Instant::now();
        connection.update(is_own_reachable, attempt.unanswered_packets(), now);
        let is_connection_dead = connection == ConnectionTest::Failed;
        let is_test_late = options.is_safe && connection.is_late(now);
        let may_change_machine = options.is_safe || begun.elapsed() >= UNSAFE_METHOD_DELAY;

        let may_redial = if has_several_addresses(own) {
            may_change_machine && attempt.has_received_nothing()
        } else {
            attempt.may_be_stale()
        };
        if (is_connection_dead || is_test_late) && retry.on_stale && may_redial {
            attempt.abandon();
            return Err(STALE);
        }

        if retry.on_failure && may_change_machine {
            let alternatives = selector.alternatives(worker, lease, &options.other_pools);
            let latest = alternatives.take(MAX_ALTERNATIVES).find_map(|one| accepted_at(one));

            if let Some(latest) = latest {
                let since = *alternative_accepted_at.get_or_insert(latest);
                let unreachable_for = shared.reachability.unreachable_for(own, since, &shared.dial);
                if is_connection_dead || unreachable_for >= ANSWER_TIME {
                    attempt.abandon();
                    return Err(AttemptError::VANISHED);
                }
            }
        }

        // Unlike a wait for the response, this one can be cancelled at any moment.
        if rt::timeout(POLL_INTERVAL, attempt.must_continue()).await.is_some() {
            return attempt.receive_response(response_ctx, |_, _| ()).await;
        }
    }
}

/// A new connection to such a target may reach another machine.
fn has_several_addresses(target: &Target) -> bool {
    matches!(target.destination.addr(), DialAddr::Addresses(all) if all.len() > 1)
}

/// Finds out whether a silent connection is dead although its target can be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConnectionTest {
    /// The target has not accepted a new connection yet.
    Waiting,
    /// The target has accepted one at this time, while this many packets were unanswered.
    Reachable(Instant, u16),
    /// The kernel had sent a further packet by this time.
    Asked(Instant),
    Failed,
}

impl ConnectionTest {
    fn update(&mut self, is_reachable: bool, unanswered: u16, now: Instant) {
        *self = match *self {
            Self::Waiting if is_reachable => Self::Reachable(now, unanswered),
            Self::Reachable(_, before) if unanswered > before => Self::Asked(now),
            Self::Asked(at) if now >= at + ANSWER_TIME => Self::Failed,
            unchanged => unchanged,
        };
    }

    /// Whether the kernel has not asked the connection again in the time that a safe request waits.
    fn is_late(self, now: Instant) -> bool {
        matches!(self, Self::Reachable(at, _) if now >= at + SAFE_METHOD_PATIENCE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_dead_only_if_a_packet_after_a_successful_dial_has_no_answer() {
        let begun = Instant::now();
        let mut test = ConnectionTest::Waiting;

        for (ms, is_reachable, unanswered, is_dead) in [
            (0, false, 3, false),
            (2_000, false, 5, false),
            (2_100, true, 5, false),
            (9_000, true, 5, false),
            (9_100, false, 6, false),
            (9_500, true, 6, false),
            (9_600, true, 6, true),
        ] {
            test.update(is_reachable, unanswered, begun + Duration::from_millis(ms));
            assert_eq!(test == ConnectionTest::Failed, is_dead, "{ms} ms");
        }
    }

    #[test]
    fn the_test_is_late_soon_after_a_successful_dial() {
        let begun = Instant::now();
        let mut test = ConnectionTest::Waiting;

        for (ms, is_reachable, is_late) in [
            (19_000, false, false),
            (21_000, true, false),
            (22_400, true, false),
            (22_500, true, true),
        ] {
            let now = begun + Duration::from_millis(ms);
            test.update(is_reachable, 6, now);
            assert_eq!(test.is_late(now), is_late, "{ms} ms");
        }
    }
}
