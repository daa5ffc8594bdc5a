//! Decides which changes of problems are sent, and when. Time is counted in whole seconds.
//!
//! Of the nodes that have the same problem, that with the lowest ID sends its start, and the others
//! step in after a delay. The same node sends its end, once the problem is gone on all of them.

use std::collections::{BTreeMap, HashMap, HashSet};

use evenkeel_admin_api::{Problem, ProblemKind, Severity};
use serde::{Deserialize, Serialize};

use crate::settings::Settings;

/// A shorter problem is not sent. Those that begin within this time of each other share a message.
const CONFIRM_SECONDS: u64 = 3;
/// An end is sent after this time. It doubles whenever the problem returns after that message.
const SETTLE_SECONDS: u64 = 30;
const MAX_SETTLE_SECONDS: u64 = 3600;
/// How long a node waits for each node before it.
const TURN_SECONDS: u64 = 10;
/// After a burst of messages, one is sent in each such interval.
const MESSAGE_INTERVAL_SECONDS: u64 = 60;
const MAX_BURST: u64 = 5;
const FIRST_RETRY_SECONDS: u64 = 5;
const MAX_RETRY_SECONDS: u64 = 300;
/// The most problems that are followed.
const MAX_ENTRIES: usize = 1000;

/// Returns true if the second problem may be the same incident as the first.
type Continuation = fn(&Problem, &Problem) -> bool;

/// The closest match first.
const CONTINUATIONS: [Continuation; 3] =
    [|old, new| old.message == new.message, |old, new| old.kind == new.kind, |_, _| true];

/// The problems of a node whose end has not been sent, each with the severity that was sent.
pub(crate) type Summary = BTreeMap<String, Option<Severity>>;

/// Another node with the same receiver.
pub(crate) struct Peer<'p> {
    /// The peer sends before this node does.
    pub(crate) is_before: bool,
    pub(crate) summary: &'p Summary,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Event {
    Begun,
    Worse,
    /// The problem has been only a warning for as long as an end would take.
    Better,
    /// The problem still exists.
    Reminder,
    Ended,
}

#[derive(Debug, Clone)]
pub(crate) struct Change {
    /// Identifies the problem in all its messages.
    pub(crate) key: String,
    pub(crate) event: Event,
    pub(crate) problem: Problem,
    /// The last second at which the problem was open.
    pub(crate) last_open: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Tracker {
    entries: BTreeMap<String, Entry>,
    /// For problems whose end was sent: when, and after which time the next end is sent.
    ended: BTreeMap<String, (u64, u64)>,
    /// The second at which a whole burst may be sent again.
    rested_at: u64,
    /// By their group, the messages of the notices that hide the state of a pool, such as a maintenance.
    closed_pools: HashMap<String, String>,
    retry_at: u64,
    retry_seconds: u64,
    pub(crate) settings: Settings,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Entry {
    /// The problem at its recent worst.
    problem: Problem,
    /// In a record, the name of a further receiver.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    receiver: String,
    /// Tells this entry from others of its group, whose problems existed at the same time.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    suffix: String,
    sent: Option<Severity>,
    settle_seconds: u64,
    /// The second at which it reached its severity.
    #[serde(skip)]
    since: u64,
    #[serde(skip)]
    last_seen: u64,
    /// The second at which it was last seen with its severity.
    #[serde(skip)]
    last_severe: u64,
    /// The last second at which it was not seen, but not known to be over either.
    #[serde(skip)]
    last_doubtful: u64,
    /// The second of the last message about it.
    #[serde(skip)]
    last_sent: u64,
    /// How much longer than usual it must last before its first message.
    #[serde(skip)]
    delay_seconds: u64,
    /// A message about it has been attempted, so it is sent however short it was.
    #[serde(skip)]
    is_announced: bool,
}

impl Tracker {
    /// Takes the present problems, the worst first.
    pub(crate) fn observe(&mut self, mut problems: Vec<Problem>, now: u64) {
        self.ended.retain(|_, (at, _)| *at + MAX_SETTLE_SECONDS > now);

        let closed = problems.iter().filter(|problem| {
            let kinds = [ProblemKind::PoolUnavailable, ProblemKind::TargetsDown];
            problem.severity == Severity::Notice
                && kinds.iter().any(|kind| problem.kind == kind.as_str())
        });
        self.closed_pools = closed.map(|it| (group_of(it), it.message.clone())).collect();

        problems.retain(|problem| problem.severity != Severity::Notice);
        for problem in &mut problems {
            // The evidence may quote what a client has sent.
            problem.evidence.clear();
        }

        // During an outage, the requests of one site may fail and be rejected by turns.
        let mut unserved = HashSet::new();
        problems.retain(|problem| {
            let key = || (group_of(problem), problem.sites.clone());
            match problem.severity {
                _ if !is_of_requests(problem) => true,
                Severity::Critical => unserved.insert(key()),
                _ => !unserved.contains(&key()),
            }
        });

        // An outage absorbs the other problems of its pool, which are not over for that.
        let critical = problems.iter().filter(|problem| problem.severity == Severity::Critical);
        let outages: HashSet<_> = critical.filter(|it| is_of_service(it)).map(group_of).collect();
        self.keep_open(&|problem| outages.contains(&group_of(problem)), now);

        let mut taken = HashSet::new();
        for continues in CONTINUATIONS {
            problems.retain(|problem| {
                let Some(key) = self.find(problem, continues, &taken) else { return true };
                self.entries.entry(key.clone()).and_modify(|entry| entry.update(problem, now));
                taken.insert(key);
                false
            });
        }
        for problem in problems {
            self.add(problem, now);
        }

        self.entries.retain(|_, entry| {
            let delay =
                if entry.sent.is_some() { 0 } else { self.settings.delay_seconds(&entry.problem) };
            entry.delay_seconds = delay.saturating_sub(CONFIRM_SECONDS);

            let is_owed = entry.is_confirmed() && !self.settings.is_muted(&entry.problem);
            entry.last_seen == now || entry.sent.is_some() || is_owed
        });
    }

    /// Delays the end of the problems that match.
    pub(crate) fn keep_open(&mut self, is_doubtful: &dyn Fn(&Problem) -> bool, now: u64) {
        for entry in self.entries.values_mut().filter(|entry| is_doubtful(&entry.problem)) {
            entry.last_doubtful = now;
        }
    }

    /// The content of the message that is due, if any. Report its result before the next call.
    pub(crate) fn poll(&mut self, peers: &[Peer<'_>], now: u64) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut is_due = false;

        self.entries.retain(|key, entry| {
            let sharing = || peers.iter().filter(|peer| peer.summary.contains_key(key));
            let senders = || sharing().filter(|peer| peer.summary[key].is_some());
            let of_peers = sharing().filter_map(|peer| peer.summary[key]);
            let adopted = of_peers.map(|sent| sent.max(entry.problem.severity));
            entry.sent = adopted.chain(entry.sent).min();

            // A mute holds back everything but the end.
            let is_muted = self.settings.is_muted(&entry.problem);
            let is_over = entry.last_open() + entry.settle_seconds <= now;
            if is_muted && !(is_over && entry.sent.is_some()) {
                return true;
            }

            if !is_muted && entry.sent.is_none_or(|sent| entry.problem.severity < sent) {
                let before = sharing().filter(|peer| peer.is_before).count() as u64;
                let turn = entry.since + entry.delay_seconds + before * TURN_SECONDS;
                if turn <= now {
                    is_due |= turn + CONFIRM_SECONDS <= now;
                    changes.push(entry.change(
                        key,
                        if entry.sent.is_some() { Event::Worse } else { Event::Begun },
                    ));
                }
            } else if is_over {
                if senders().any(|peer| peer.is_before) {
                    return false;
                }
                if senders().next().is_none() {
                    is_due |= entry.last_open() + entry.settle_seconds + CONFIRM_SECONDS <= now;
                    changes.push(entry.change(key, Event::Ended));
                }
            } else if entry.sent != Some(entry.problem.severity) {
                let severe = || senders().filter(|peer| peer.summary[key] == entry.sent);
                if severe().any(|peer| peer.is_before) {
                    entry.sent = Some(entry.problem.severity);
                } else if severe().next().is_none() {
                    is_due = true;
                    changes.push(entry.change(key, Event::Better));
                }
            } else if let Some(interval) = self.settings.remind
                && entry.last_seen == now
                && entry.last_sent + interval.as_secs() <= now
                && !senders().any(|peer| peer.is_before)
            {
                is_due = true;
                changes.push(entry.change(key, Event::Reminder));
            }
            true
        });

        let is_limited = self.rested_at > now + (MAX_BURST - 1) * MESSAGE_INTERVAL_SECONDS;
        if !is_due || is_limited || now < self.retry_at {
            return Vec::new();
        }

        for change in changes.iter_mut().filter(|change| change.event == Event::Ended) {
            if let Some(notice) = self.closed_pools.get(&group_of(&change.problem)) {
                change.problem.message.push_str(&format!(" The fault may remain: {notice}"));
            }
        }
        for change in &changes {
            self.entries.entry(change.key.clone()).and_modify(|entry| entry.is_announced = true);
        }
        changes.sort_by_key(|change| (change.event == Event::Ended, change.problem.severity));
        changes
    }

    pub(crate) fn handle_delivery(&mut self, changes: &[Change], now: u64) {
        self.rested_at = self.rested_at.max(now) + MESSAGE_INTERVAL_SECONDS;
        self.handle_partial_delivery(changes, now);
    }

    /// Records the first changes of a batch whose rest has failed. The batch counts as one message, when
    /// it is complete.
    pub(crate) fn handle_partial_delivery(&mut self, changes: &[Change], now: u64) {
        self.reset_retries();

        for Change { key, event, problem, .. } in changes {
            if *event != Event::Ended {
                // A short problem may have been dropped while its message was under way.
                let new = || Entry::new(key, problem.clone(), SETTLE_SECONDS, now);
                let entry = self.entries.entry(key.clone()).or_insert_with(new);
                entry.sent = Some(problem.severity);
                entry.last_sent = now;
                if *event == Event::Better {
                    entry.settle_seconds = MAX_SETTLE_SECONDS.min(entry.settle_seconds * 2);
                }
            } else if let Some(entry) = self.entries.remove(key)
                && self.ended.len() < MAX_ENTRIES
            {
                self.ended
                    .insert(key.clone(), (now, MAX_SETTLE_SECONDS.min(entry.settle_seconds * 2)));
            }
        }
    }

    /// `asked_seconds` is the pause that the receiver has asked for.
    pub(crate) fn handle_failure(&mut self, asked_seconds: u64, now: u64) {
        self.retry_seconds =
            asked_seconds.max(self.retry_seconds * 2).clamp(FIRST_RETRY_SECONDS, MAX_RETRY_SECONDS);
        self.retry_at = now + self.retry_seconds;
    }

    /// Lets the next message go out at once, as when the receiver has been repaired.
    pub(crate) fn reset_retries(&mut self) {
        self.retry_at = 0;
        self.retry_seconds = 0;
    }

    /// A node that cannot send shows nothing, so that no other node waits for it.
    pub(crate) fn summary(&self, now: u64) -> Summary {
        if now < self.retry_at {
            return Summary::new();
        }
        self.entries.iter().map(|(key, entry)| (key.clone(), entry.sent)).collect()
    }

    /// The records for an upgrade or a restart.
    pub(crate) fn export(&self, receiver: &str) -> Vec<String> {
        let kept =
            self.entries.values().filter(|entry| entry.sent.is_some() || entry.is_confirmed());
        let named = kept.map(|entry| Entry { receiver: receiver.to_owned(), ..entry.clone() });
        named.filter_map(|entry| serde_json::to_string(&entry).ok()).collect()
    }

    /// Ignores the records of other receivers.
    pub(crate) fn inherit(&mut self, record: &str, receiver: &str, now: u64) {
        if let Ok(entry) = serde_json::from_str::<Entry>(record)
            && entry.receiver == receiver
        {
            let entry = Entry {
                since: now,
                last_severe: now,
                last_sent: now,
                last_seen: now + CONFIRM_SECONDS,
                ..entry
            };
            self.entries.insert(group_of(&entry.problem) + &entry.suffix, entry);
        }
    }

    /// The key of the worst entry that a problem continues, among those that are not `taken`.
    fn find(
        &self,
        problem: &Problem,
        continues: Continuation,
        taken: &HashSet<String>,
    ) -> Option<String> {
        let group = group_of(problem);
        let later = self.entries.range(group.clone()..);
        let of_group = later.take_while(|(key, _)| key.split('\n').next() == Some(&group));

        let free =
            of_group.filter(|(key, it)| !taken.contains(*key) && continues(&it.problem, problem));
        let wanted = free.filter(|(_, entry)| entry.sent.is_some() || self.is_wanted(problem));
        wanted.min_by_key(|(_, entry)| entry.problem.severity).map(|(key, _)| key.clone())
    }

    fn add(&mut self, problem: Problem, now: u64) {
        if !self.is_wanted(&problem) || self.entries.len() >= MAX_ENTRIES {
            return;
        }

        let group = group_of(&problem);
        let mut key = group.clone();
        let mut number = 0;
        while self.entries.contains_key(&key) {
            number += 1;
            key = format!("{group}\n{} {number}", problem.kind);
        }

        let settle_seconds = self.ended.get(&key).map_or(SETTLE_SECONDS, |(_, seconds)| *seconds);
        let entry = Entry::new(&key, problem, settle_seconds, now);
        self.entries.insert(key, entry);
    }

    /// An unwanted warning can still continue a critical problem that has been sent.
    fn is_wanted(&self, problem: &Problem) -> bool {
        problem.severity == Severity::Critical || !self.settings.omits_warnings
    }
}

impl Entry {
    fn new(key: &str, problem: Problem, settle_seconds: u64, now: u64) -> Self {
        Self {
            problem,
            receiver: String::new(),
            suffix: key.find('\n').map_or("", |at| &key[at..]).to_owned(),
            sent: None,
            settle_seconds,
            since: now,
            last_seen: now,
            last_severe: now,
            last_doubtful: 0,
            last_sent: now,
            delay_seconds: 0,
            is_announced: false,
        }
    }

    fn update(&mut self, problem: &Problem, now: u64) {
        let is_worse = problem.severity < self.problem.severity;
        if is_worse && self.sent.is_some() {
            self.since = now;
        }

        let has_improved = self.sent.is_some() && self.last_severe + self.settle_seconds <= now;
        if problem.severity <= self.problem.severity || has_improved {
            // After a restart, the problem seems to begin anew.
            let since = self.problem.since.take().filter(|_| self.sent.is_some());
            self.problem = Problem { since: since.or(problem.since.clone()), ..problem.clone() };
            self.last_severe = now;
        }
        self.last_seen = self.last_seen.max(now);
    }

    fn is_confirmed(&self) -> bool {
        self.is_announced || self.since + self.delay_seconds + CONFIRM_SECONDS <= self.last_seen
    }

    fn last_open(&self) -> u64 {
        self.last_seen.max(self.last_doubtful)
    }

    fn change(&self, key: &str, event: Event) -> Change {
        let problem = self.problem.clone();
        Change { key: key.to_owned(), event, problem, last_open: self.last_open() }
    }
}

/// Returns true for the problems of a pool or a site, which turn into each other.
pub(crate) fn is_of_service(problem: &Problem) -> bool {
    use ProblemKind::{
        PoolUnavailable, RedirectLoop, RequestsFailing, RequestsRejected, RequestsSlow, TargetsDown,
    };

    matches!(
        problem.kind.parse(),
        Ok(PoolUnavailable
            | TargetsDown
            | RequestsFailing
            | RequestsRejected
            | RequestsSlow
            | RedirectLoop)
    )
}

fn is_of_requests(problem: &Problem) -> bool {
    use ProblemKind::{RequestsFailing, RequestsRejected};

    matches!(problem.kind.parse(), Ok(RequestsFailing | RequestsRejected))
}

/// An outage changes its kind when its cause is found. So a problem that takes the place of another
/// one of its group is the same incident.
fn group_of(problem: &Problem) -> String {
    let kind = if is_of_service(problem) { "service" } else { &problem.kind };
    let subject = problem.subject.as_deref().unwrap_or_default();
    format!("{kind} {}", subject.replace('\n', " "))
}
