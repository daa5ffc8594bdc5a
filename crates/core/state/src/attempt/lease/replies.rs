//! What the first reply on a TCP connection, or its absence, says about the target.

use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;

use evenkeel_config::HealthCheck;
use evenkeel_types::Reason;

use super::{Lease, MAX_COMPARED_TARGETS, reset_streak};
use crate::clock::uptime;
use crate::pools::hashes::hash_client;

/// After this many connections without a reply, a target is tested with connections out of turn.
const MIN_SUSPECT_STREAK: u32 = 2;

impl Lease {
    /// Identifies the target's current measurement; see [`TargetLive::begin_measurement`].
    ///
    /// [`TargetLive::begin_measurement`]: crate::TargetLive::begin_measurement
    pub fn measurement(&self) -> u8 {
        self.live().measurement.load(Relaxed)
    }

    /// Whether the target speaks first on TCP connections.
    pub fn expects_greeting(&self) -> bool {
        self.live().record.silence.greets()
    }

    /// The target's first reply to a TCP client is due.
    pub fn await_reply(&self, client: Option<IpAddr>) {
        if self.pool.config.keep_port {
            return;
        }

        let live = self.live();
        let sent_bytes = || live.worker_counters().map(|counters| counters.bytes_from.read()).sum();
        let streak =
            live.record.silence.record_awaited(client.map(hash_client), &sent_bytes, uptime());

        if let Some(length) = streak
            && self.can_compare_replies()
            && !self.is_judged_by_probes()
        {
            self.fail_unreplied(length, Reason::RequestTimeout);
        }
    }

    /// The target has sent its first byte to a TCP client, whose relay began during `measurement`.
    /// `is_greeting`: the client has sent nothing yet.
    pub fn record_reply(&self, client: Option<IpAddr>, measurement: u8, is_greeting: bool) {
        if measurement == self.measurement() {
            self.counters().replied_relays.add(1);
        }

        let live = self.live();
        live.record.refusals.end();
        reset_streak(&live.broken_in_a_row);
        live.record.silence.record_reply(client.map(hash_client), is_greeting);
        if self.can_compare_replies() {
            live.record.replies.record_reply(client.map(hash_client), uptime());
        }
    }

    /// A TCP connection has ended without a byte from the target. Returns true if the other targets
    /// show that this is a failure, which is then counted with this reason.
    pub fn record_no_reply(&self, client: Option<IpAddr>, reason: Reason) -> bool {
        if !self.can_compare_replies() {
            return false;
        }

        let live = self.live();
        let client = client.map(hash_client);
        live.record.refusals.extend(client, None, uptime());

        let others = self.pool.available_slots().filter(|slot| *slot != self.slot);
        let mut siblings = others
            .take(MAX_COMPARED_TARGETS)
            .map(|slot| &self.pool.target_slots[slot.0 as usize].live.record.replies);

        let streak = live.record.replies.record_no_reply(client, &mut siblings, uptime());
        if streak.length >= MIN_SUSPECT_STREAK && streak.has_working_sibling {
            self.pool.live.unreplied_suspect.store(self.slot.0, Relaxed);
        }

        let is_failure = !self.is_judged_by_probes() && streak.is_due_to_target();
        if is_failure {
            self.fail_unreplied(streak.length, reason);
        }
        is_failure
    }

    /// Counts a failure for each of the last connections that has not counted yet.
    fn fail_unreplied(&self, connections: u32, reason: Reason) {
        let earlier = connections.saturating_sub(1);
        let counted = self.live().broken_in_a_row.fetch_max(earlier, Relaxed);
        self.counters().failures.add(earlier.saturating_sub(counted).into());

        self.body_failed(reason);
    }

    fn is_judged_by_probes(&self) -> bool {
        self.pool.config.health.as_ref().is_some_and(HealthCheck::speaks_protocol)
    }

    /// With `keep_port`, the client chooses the service, and so whether there is a reply.
    fn can_compare_replies(&self) -> bool {
        self.pool.target_slots.len() > 1 && !self.pool.config.keep_port
    }
}
