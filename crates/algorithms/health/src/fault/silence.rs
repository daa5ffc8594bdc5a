//! Compares a TCP target with its own past: one that has replied on nearly every connection, and now
//! sends nothing, is failing. A frozen server leaves its connections open, so each counts from the moment
//! at which a reply is due.
//!
//! Workers race without a lock, which can misjudge one streak.

use std::num::NonZeroU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::Duration;

/// Fewer connections without a reply are common, for example to cancel a query.
const MIN_CONNECTIONS: u32 = 3;
/// The replies to a burst of connections arrive within this time.
const MIN_WAIT: Duration = Duration::from_secs(3);
/// So many addresses do not all send nonsense.
const MIN_CLIENTS: u32 = 5;
/// From this many connections on, an address that has had the last reply suffices.
const LONG_STREAK: u32 = 20;
/// Fewer replies do not show what is usual.
const MIN_REPLIES: u64 = 5;
const MIN_REPLIED_PERCENT: u64 = 90;

/// The connections since a target's last first reply.
#[derive(Debug, Default)]
pub struct Silence {
    replies: AtomicU64,
    /// The connections before the current streak that awaited a reply.
    awaited: AtomicU64,
    /// The target's last reply came before its client had sent anything.
    greets: AtomicBool,
    /// The bit of the client that got the last reply.
    replied_client: AtomicU64,
    connections: AtomicU32,
    /// One bit for each of their clients, chosen by its hash.
    clients: AtomicU64,
    /// When they reached [`MIN_CONNECTIONS`].
    since_us: AtomicU64,
    /// Since when they suffice as evidence, while the target's total of bytes has been `quiet_bytes`.
    quiet_since_us: AtomicU64,
    quiet_bytes: AtomicU64,
}

impl Silence {
    /// Whether the target speaks first, so that a reply is due as soon as a client has connected.
    #[inline]
    pub fn greets(&self) -> bool {
        self.greets.load(Relaxed)
    }

    /// Records that a reply is due on a connection. If the target is failing, returns the number of
    /// connections without one. `sent_bytes` yields all that the target has sent, also on older connections.
    pub fn record_awaited(
        &self,
        client: Option<NonZeroU32>,
        sent_bytes: &dyn Fn() -> u64,
        now: Duration,
    ) -> Option<u32> {
        if self.replies.load(Relaxed) == 0 {
            self.awaited.fetch_add(1, Relaxed);
            return None;
        }

        let connections = self.connections.fetch_add(1, Relaxed).saturating_add(1);
        if connections == MIN_CONNECTIONS {
            self.since_us.store(now.as_micros() as u64, Relaxed);
        }

        let clients = self.clients.fetch_or(bit(client), Relaxed) | bit(client);
        let has_known_client = clients & self.replied_client.load(Relaxed) != 0;
        let suffices =
            clients.count_ones() >= MIN_CLIENTS || (connections >= LONG_STREAK && has_known_client);

        let is_failing = suffices && self.usually_replies() && self.is_quiet(sent_bytes(), now);
        is_failing.then_some(connections)
    }

    /// Records the first reply on a connection. `is_greeting`: the client has sent nothing yet.
    pub fn record_reply(&self, client: Option<NonZeroU32>, is_greeting: bool) {
        // One outage must not outweigh all earlier replies.
        let streak = self.connections.load(Relaxed).min(MIN_CLIENTS);
        self.awaited.fetch_add(streak.into(), Relaxed);
        self.replies.fetch_add(1, Relaxed);

        self.greets.store(is_greeting, Relaxed);
        self.replied_client.store(bit(client), Relaxed);
        self.end_streak();
    }

    /// The number of connections without a reply, if the target has stopped replying.
    pub fn unreplied(&self, now: Duration) -> Option<u32> {
        let since = Duration::from_micros(self.since_us.load(Relaxed));
        let connections = self.connections.load(Relaxed);

        let has_waited = !since.is_zero() && since + MIN_WAIT <= now;
        (connections >= MIN_CONNECTIONS && has_waited).then_some(connections)
    }

    pub(super) fn end_streak(&self) {
        self.connections.store(0, Relaxed);
        self.clients.store(0, Relaxed);
        self.since_us.store(0, Relaxed);
        self.quiet_since_us.store(0, Relaxed);
    }

    fn usually_replies(&self) -> bool {
        let replies = self.replies.load(Relaxed);
        replies >= MIN_REPLIES && replies * 100 >= self.awaited.load(Relaxed) * MIN_REPLIED_PERCENT
    }

    /// Whether the total has stayed the same for [`MIN_WAIT`].
    fn is_quiet(&self, sent_bytes: u64, now: Duration) -> bool {
        let since = Duration::from_micros(self.quiet_since_us.load(Relaxed));
        let has_sent = self.quiet_bytes.swap(sent_bytes, Relaxed) != sent_bytes;

        if has_sent || since.is_zero() {
            self.quiet_since_us.store(now.as_micros() as u64, Relaxed);
            return false;
        }
        since + MIN_WAIT <= now
    }
}

fn bit(client: Option<NonZeroU32>) -> u64 {
    1 << (client.map_or(0, NonZeroU32::get) % u64::BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A target that has replied to client 1 on `replied` of each ten connections.
    fn with_past(replied: u32) -> Silence {
        let silence = Silence::default();
        for number in 0..30 {
            silence.record_awaited(NonZeroU32::new(1), &|| 0, Duration::from_secs(1));
            if number % 10 >= 10 - replied {
                silence.record_reply(NonZeroU32::new(1), false);
            }
        }
        silence
    }

    /// The first of 40 connections, one each second, at which the target is failing.
    fn first_failure(
        silence: &Silence,
        client: fn(u32) -> u32,
        bytes: fn(u32) -> u64,
    ) -> Option<u32> {
        (1..=40).find_map(|number| {
            let now = Duration::from_secs(10 + u64::from(number));
            silence.record_awaited(NonZeroU32::new(client(number)), &|| bytes(number), now)
        })
    }

    #[test]
    fn a_target_that_used_to_reply_and_sends_nothing_is_failing() {
        assert_eq!(first_failure(&with_past(10), |number| number, |_| 7), Some(8));
        assert_eq!(first_failure(&with_past(10), |_| 1, |_| 7), Some(23));
    }

    #[test]
    fn one_way_protocols_strangers_and_busy_older_connections_are_no_evidence() {
        assert_eq!(first_failure(&with_past(0), |number| number, |_| 7), None);
        assert_eq!(first_failure(&with_past(5), |number| number, |_| 7), None);
        assert_eq!(first_failure(&with_past(10), |_| 2, |_| 7), None);
        assert_eq!(first_failure(&with_past(10), |number| number, u64::from), None);
    }

    #[test]
    fn the_past_outlasts_an_outage_and_an_ejection() {
        let silence = with_past(10);
        first_failure(&silence, |number| number, |_| 7);
        silence.end_streak();
        assert_eq!(first_failure(&silence, |number| number, |_| 7), Some(8));
    }

    #[test]
    fn three_connections_without_a_reply_show_after_three_seconds() {
        let silence = with_past(10);
        let at = Duration::from_secs;
        for _ in 0..3 {
            assert_eq!(silence.unreplied(at(99)), None);
            silence.record_awaited(None, &|| 0, at(5));
        }
        assert_eq!([at(7), at(8)].map(|now| silence.unreplied(now)), [None, Some(3)]);

        silence.record_reply(None, false);
        assert_eq!(silence.unreplied(at(99)), None);
    }
}
