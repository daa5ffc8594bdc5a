//! When a connection is pinged, told to go away, and closed (RFC 9114 §5).
//!
//! ```text
//! serving ──drain, idle──▶ GOAWAY without a limit ──pause──▶ GOAWAY with one ──all delivered, pause──▶ close
//! ```
//!
//! The first pause is for requests that were on their way. The second lets the client read its
//! responses, since some drop what is unread when the connection closes.

use std::time::Duration;

use evenkeel_net::rt::Instant;
use evenkeel_types::Reason;

/// Clients time out after 30 s without a packet, even while they wait for a response.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// Three round trips are added, up to [`MAX_PAUSE`].
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// How long a client may take to acknowledge the last responses.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Activity {
    Requests,
    /// Complete responses are not acknowledged yet.
    Delivery,
    Idle,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Ping,
    /// Tell the client to send no more requests.
    Announce,
    /// Tell it which is the last request, and reject later ones.
    Limit,
    Close(Reason),
    WaitUntil(Instant),
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Serving,
    Requested(Reason),
    Announced(Reason, Instant),
    Limited(Reason),
}

#[derive(Debug)]
pub(super) struct Lifetime {
    phase: Phase,
    activity: Activity,
    /// When the activity began, or the last ping was sent.
    since: Instant,
}

impl Lifetime {
    pub(super) fn new(now: Instant) -> Self {
        Self { phase: Phase::Serving, activity: Activity::Idle, since: now }
    }

    pub(super) fn go_away(&mut self, reason: Reason) {
        if matches!(self.phase, Phase::Serving) {
            self.phase = Phase::Requested(reason);
        }
    }

    pub(super) fn handle_activity(&mut self, now: Instant, activity: Activity) {
        if std::mem::replace(&mut self.activity, activity) != activity {
            self.since = now;
        }
    }

    /// Must be called until it says to wait.
    pub(super) fn poll(&mut self, now: Instant, keep_alive: Duration, rtt: Duration) -> Action {
        let pause = (MIN_PAUSE + 3 * rtt).min(MAX_PAUSE);
        let due = self.since
            + match (self.activity, self.phase) {
                (Activity::Requests, _) => PING_INTERVAL,
                (Activity::Delivery, _) => DELIVERY_TIMEOUT,
                (Activity::Idle, Phase::Serving) => keep_alive,
                (Activity::Idle, _) => pause,
            };
        match self.phase {
            Phase::Requested(reason) => {
                self.phase = Phase::Announced(reason, now + pause);
                Action::Announce
            }
            Phase::Announced(reason, until) if now >= until => {
                self.phase = Phase::Limited(reason);
                Action::Limit
            }
            Phase::Announced(_, until) => Action::WaitUntil(until),
            _ if now < due => Action::WaitUntil(due),
            _ if self.activity == Activity::Requests => {
                self.since = now;
                Action::Ping
            }
            _ if self.activity == Activity::Delivery => Action::Close(Reason::WriteTimeout),
            Phase::Limited(reason) => Action::Close(reason),
            Phase::Serving => {
                self.go_away(Reason::IdleTimeout);
                self.poll(now, keep_alive, rtt)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The actions with their times in seconds, if the activity lasts for `busy` seconds.
    fn actions(activity: Activity, busy: u64, drains: bool) -> Vec<(u64, Action)> {
        let begin = Instant::now();
        let mut lifetime = Lifetime::new(begin);
        if drains {
            lifetime.go_away(Reason::Draining);
        }
        let mut all = Vec::new();
        for second in 0.. {
            let now = begin + Duration::from_secs(second);
            lifetime.handle_activity(now, if second < busy { activity } else { Activity::Idle });
            loop {
                match lifetime.poll(now, Duration::from_secs(60), Duration::ZERO) {
                    Action::WaitUntil(due) if due > now => break,
                    action @ Action::Close(_) => return [all, vec![(second, action)]].concat(),
                    action => all.push((second, action)),
                }
            }
        }
        all
    }

    #[test]
    fn it_closes_only_after_its_requests() {
        use Action::{Announce, Close, Limit, Ping};
        assert_eq!(
            actions(Activity::Requests, 25, false),
            [(10, Ping), (20, Ping), (85, Announce), (86, Limit), (86, Close(Reason::IdleTimeout))]
        );
        assert_eq!(
            actions(Activity::Requests, 15, true),
            [(0, Announce), (1, Limit), (10, Ping), (16, Close(Reason::Draining))]
        );
        assert_eq!(
            actions(Activity::Delivery, 1_000, true),
            [(0, Announce), (1, Limit), (300, Close(Reason::WriteTimeout))]
        );
    }
}
