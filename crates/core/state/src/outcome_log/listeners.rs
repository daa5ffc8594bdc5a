//! Reads from a listener's counters what workers do not report: datagrams, connections that
//! ended before a request or a choice of a pool, and TCP connections that were closed as idle.

use std::sync::{Arc, Weak};
use std::time::Duration;

use evenkeel_config::Protocol;
use evenkeel_outcomes::{MIN_WAIT, Outcome, Tally};
use evenkeel_types::Reason;

use crate::snapshot::view::{ListenerLive, ListenerView};

/// An expected reply counts as missing after this time, or up to twice as much.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// How much of a listener's counters has been read.
#[derive(Debug)]
pub(super) struct ListenerReading {
    live: Weak<ListenerLive>,
    errors: Tally<Reason>,
    datagrams: u64,
    replies: Option<ReplyReading>,
    unreplied: UnrepliedDatagrams,
}

/// The latest datagrams of a listener that does not know how many replies to expect.
#[derive(Debug, Default)]
struct UnrepliedDatagrams {
    count: u64,
    since: Duration,
    reply_bytes: u64,
}

/// How much of the counters for the replies of a pool has been read.
#[derive(Debug, Default)]
struct ReplyReading {
    expected: u64,
    arrived: u64,
    /// The replies that have neither arrived nor been counted as missing.
    outstanding: u64,
    /// The lowest number of outstanding replies since `checked`.
    overdue: u64,
    checked: Duration,
}

impl ListenerReading {
    pub(super) fn new(view: &ListenerView) -> Self {
        Self {
            live: Arc::downgrade(&view.live),
            errors: Tally::default(),
            datagrams: 0,
            replies: None,
            unreplied: UnrepliedDatagrams::default(),
        }
    }

    /// The outcomes since the last call.
    pub(super) fn advance(&mut self, view: &ListenerView, now: Duration) -> Tally<Outcome> {
        if self.live.as_ptr() != Arc::as_ptr(&view.live) {
            *self = Self::new(view);
        }

        // The last set of counters would be that of the old process of an upgrade.
        let own = view.live.worker_counters().take(view.live.workers());
        let used: Vec<_> =
            own.filter(|set| set.accepted.read() + set.requests.read() > 0).collect();
        let mut outcomes = Tally::default();
        if used.is_empty() {
            return outcomes;
        }

        let protocol = view.config.protocol();
        let errors = Reason::ALL.iter().copied().filter(|reason| reason.is_error());
        let idle_timeout = (protocol == Protocol::Tcp).then_some(Reason::IdleTimeout);
        for reason in errors.chain(idle_timeout) {
            let connections = used.iter().map(|set| set.connection_ends.get(reason)).sum();
            let requests = used.iter().map(|set| set.request_ends.get(reason)).sum();

            let known = self.errors.count(|other| other == reason);
            let new = unreported(protocol, reason, connections, requests).saturating_sub(known);
            self.errors.add(reason, new);
            outcomes.add(Outcome::of_reason(reason), new);
        }

        if view.config.udp().is_some_and(|udp| udp.expected_replies > Some(0)) {
            self.add_replies(&mut outcomes, view, now);
        } else if has_datagrams(protocol) {
            let datagrams: u64 = used.iter().map(|set| set.requests.read()).sum();
            let forwarded = datagrams.saturating_sub(self.datagrams + outcomes.total());
            self.datagrams = datagrams;

            if protocol == Protocol::Udp {
                let reply_bytes = used.iter().map(|set| set.bytes_out.read()).sum();
                self.unreplied.advance(&mut outcomes, forwarded, reply_bytes, now);
            } else {
                outcomes.add(Outcome::of_reason(Reason::Finished), forwarded);
            }
        }
        outcomes
    }

    /// Where the number of replies is known, only a reply is a success.
    fn add_replies(&mut self, outcomes: &mut Tally<Outcome>, view: &ListenerView, now: Duration) {
        let mut expected = 0;
        let mut arrived = 0;
        for target in view.default_pool().iter().flat_map(|pool| &pool.targets) {
            let (of_expected, of_arrived) = target.live.replies();
            expected += of_expected;
            arrived += of_arrived;
        }

        let first = ReplyReading { expected, arrived, ..ReplyReading::default() };
        let reading = self.replies.get_or_insert(first);
        let more_expected =
            expected.saturating_sub(std::mem::replace(&mut reading.expected, expected));
        let more_arrived = arrived.saturating_sub(std::mem::replace(&mut reading.arrived, arrived));

        // The reply to a datagram that has failed in another way is not missing as well.
        let settled = more_arrived + outcomes.total();
        reading.outstanding = (reading.outstanding + more_expected).saturating_sub(settled);
        reading.overdue = reading.overdue.min(reading.outstanding);
        outcomes.add(Outcome::of_reason(Reason::Finished), more_arrived);

        if reading.checked + REPLY_TIMEOUT <= now {
            outcomes.add(Outcome::of_reason(Reason::RequestTimeout), reading.overdue);
            reading.outstanding -= reading.overdue;
            reading.overdue = reading.outstanding;
            reading.checked = now;
        }
    }
}

impl UnrepliedDatagrams {
    /// Replies cannot be matched to datagrams, so any reply counts for all that wait.
    fn advance(
        &mut self,
        outcomes: &mut Tally<Outcome>,
        more: u64,
        reply_bytes: u64,
        now: Duration,
    ) {
        let has_reply = std::mem::replace(&mut self.reply_bytes, reply_bytes) != reply_bytes;
        if has_reply {
            outcomes.add(Outcome::of_reason(Reason::Finished), self.count + more);
            self.count = 0;
            return;
        }

        if self.count == 0 || self.since + MIN_WAIT <= now {
            outcomes.add(Outcome::of_reason(Reason::NoReply), self.count);
            self.count = 0;
            self.since = now;
        }
        self.count += more;
    }
}

fn has_datagrams(protocol: Protocol) -> bool {
    matches!(protocol, Protocol::Udp | Protocol::Dns | Protocol::Dsr)
}

/// How many of the connections and requests that ended for a reason are in no worker's report.
fn unreported(protocol: Protocol, reason: Reason, connections: u64, requests: u64) -> u64 {
    let precedes_pool = matches!(reason, Reason::ListenerFull | Reason::CertificateMissing);

    match protocol {
        // A late reply is no datagram of a client.
        _ if reason == Reason::UnexpectedAnswer => 0,
        // A flow that fails also drops its datagram.
        _ if has_datagrams(protocol) => connections.max(requests),
        // A request that fails often ends its connection for the same reason.
        Protocol::Http => connections.saturating_sub(requests),
        _ if precedes_pool || !reason.is_failure() => connections,
        _ => 0,
    }
}
