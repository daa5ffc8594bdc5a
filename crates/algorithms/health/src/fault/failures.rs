//! The latest failures of a pool, and what has been ruled out for each.

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::time::Duration;

use evenkeel_types::TargetId;

use super::served::Served;
use super::{Failure, FailureClass, Fault, FaultPolicy, Page, client_bit, page_bit};

const MAX_FAILURES: usize = 64;
/// A failure before the current streak of its target is evidence for this long.
const EVIDENCE_TIME: Duration = Duration::from_secs(10);
/// Affinity, or requests in step with the turns of the targets, may never let a client or a page be
/// tried elsewhere. After this many failures in a row, the target serves nobody whom an ejection harms.
const LONG_STREAK: usize = 20;
/// The same for a page whose responses are missing or broken, which applications seldom cause.
const LONG_BROKEN_STREAK: usize = 10;
/// How many successes are compared after a failure, so that old failures cost nothing.
const MAX_COMPARISONS: u32 = 256;

#[derive(Debug, Default)]
pub(super) struct Failures {
    /// The latest is first.
    entries: VecDeque<Entry>,
    comparisons_left: u32,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    failure: Failure,
    at: Duration,
    is_counted: bool,
    /// Its URL has failed before, and is not known to work.
    has_broken_url: bool,
    /// Whether its client has been served by another target since.
    is_client_served_elsewhere: bool,
    /// The same for its own target.
    is_client_served_again: bool,
    page_elsewhere: Elsewhere,
}

/// What another target has served since a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Elsewhere {
    Nothing,
    /// The same path, with another query.
    Path,
    Url,
}

/// What the record says about the latest failure.
struct Evidence<'e> {
    latest: &'e Entry,
    /// The failures of its target that bear on it, including itself.
    related: &'e [&'e Entry],
    /// Its URL has recently failed on another target too.
    fails_elsewhere: bool,
    streak: usize,
    served: &'e Served,
    policy: FaultPolicy,
}

impl Failures {
    /// Adds the last of `streak` failures in a row.
    pub(super) fn add(
        &mut self,
        failure: Failure,
        streak: usize,
        served: &Served,
        policy: FaultPolicy,
        now: Duration,
    ) -> Fault {
        let has_failed =
            self.entries.iter().any(|entry| entry.failure.page.url == failure.page.url);
        self.entries.truncate(MAX_FAILURES - 1);
        self.entries.push_front(Entry {
            failure,
            at: now,
            is_counted: false,
            has_broken_url: has_failed && !served.has_url(failure.page.url),
            is_client_served_elsewhere: false,
            is_client_served_again: false,
            page_elsewhere: Elsewhere::Nothing,
        });
        self.comparisons_left = MAX_COMPARISONS;

        if !self.is_latest_due_to_target(streak, served, policy) {
            return Fault::Unknown;
        }

        let mut earlier = 0;
        let of_streak = self.entries.iter_mut().filter(|entry| entry.shares_streak_with(failure));
        for (age, entry) in of_streak.take(streak).enumerate() {
            let is_explained = entry.has_broken_url && entry.failure.page.url != failure.page.url;
            if entry.failure.class == failure.class && !entry.is_counted && !is_explained {
                entry.is_counted = true;
                earlier += u32::from(age > 0);
            }
        }
        Fault::Target { earlier }
    }

    /// Compares a success of this client with its failures.
    pub(super) fn compare_client(&mut self, target: TargetId, client: NonZeroU32) {
        self.comparisons_left = self.comparisons_left.saturating_sub(1);

        for entry in self.entries.iter_mut().filter(|entry| entry.failure.client == Some(client)) {
            entry.is_client_served_elsewhere |= entry.failure.target != target;
            entry.is_client_served_again |= entry.failure.target == target;
        }
    }

    /// Compares a success of this page with its failures.
    pub(super) fn compare_page(&mut self, target: TargetId, page: Page) {
        self.comparisons_left = self.comparisons_left.saturating_sub(1);

        for entry in self.entries.iter_mut().filter(|entry| entry.failure.target != target) {
            if entry.failure.page == page {
                entry.page_elsewhere = Elsewhere::Url;
            } else if entry.failure.page.path == page.path {
                entry.page_elsewhere = entry.page_elsewhere.max(Elsewhere::Path);
            }
        }
    }

    /// The bits of the clients and pages whose successes would be evidence.
    pub(super) fn suspects(&self) -> u64 {
        if self.comparisons_left == 0 {
            return 0;
        }

        let mut bits = 0;
        for entry in &self.entries {
            if let Some(client) = entry.failure.client
                && !entry.is_client_served_elsewhere
            {
                bits |= client_bit(client);
            }
            if entry.page_elsewhere != Elsewhere::Url {
                bits |= page_bit(entry.failure.page);
            }
        }
        bits
    }

    fn is_latest_due_to_target(&self, streak: usize, served: &Served, policy: FaultPolicy) -> bool {
        let latest = &self.entries[0];
        let is_recent = |entry: &Entry| latest.at.saturating_sub(entry.at) < EVIDENCE_TIME;

        let mut related = [latest; MAX_FAILURES];
        let mut count = 0;
        for entry in self.entries.iter().filter(|entry| entry.shares_streak_with(latest.failure)) {
            if count < streak || is_recent(entry) {
                related[count] = entry;
                count += 1;
            }
        }

        let since = related[count - 1].at.saturating_sub(EVIDENCE_TIME);
        let fails_elsewhere = self.entries.iter().any(|Entry { failure, at, .. }| {
            failure.target != latest.failure.target
                && failure.page == latest.failure.page
                && *at >= since
        });

        let related = &related[..count];
        let evidence = Evidence { latest, related, fails_elsewhere, streak, served, policy };
        evidence.suffices_by_key() || (evidence.rules_out_client() && evidence.rules_out_page())
    }
}

impl Entry {
    fn shares_streak_with(&self, other: Failure) -> bool {
        self.failure.target == other.target
            && self.failure.class.is_after_head() == other.class.is_after_head()
    }
}

impl Evidence<'_> {
    fn suffices_by_key(&self) -> bool {
        let is_reached = |max: u16| max > 0 && self.streak >= usize::from(max);
        self.policy.max_streak.is_some_and(is_reached) && !self.fails_elsewhere
    }

    fn rules_out_client(&self) -> bool {
        let Some(client) = self.latest.failure.client else { return true };
        let has_worked = self.served.has_url(self.latest.failure.page.url);
        let is_evidence = |entry: &&Entry| {
            if entry.failure.client == Some(client) {
                return entry.is_client_served_elsewhere
                    || (entry.is_client_served_again && has_worked);
            }
            !entry.has_broken_url || entry.failure.page == self.latest.failure.page
        };

        !self.served.has_other_client_than(client)
            || self.related.iter().any(is_evidence)
            || (self.streak >= LONG_STREAK && has_worked)
    }

    fn rules_out_page(&self) -> bool {
        let page = self.latest.failure.page;
        let is_evidence = |entry: &&Entry| {
            if entry.failure.page.path != page.path {
                return !entry.has_broken_url && !self.latest.has_broken_url;
            }
            match entry.page_elsewhere {
                Elsewhere::Url if entry.failure.page == page => true,
                // The query may be what is broken.
                Elsewhere::Url | Elsewhere::Path => !self.fails_elsewhere,
                Elsewhere::Nothing => false,
            }
        };

        let long_streak = match self.latest.failure.class {
            FailureClass::Error | FailureClass::FailedCall => LONG_STREAK,
            FailureClass::NoResponse | FailureClass::BrokenBody => LONG_BROKEN_STREAK,
        };

        !self.served.has_other_url_than(page.url)
            || self.related.iter().any(is_evidence)
            || (self.streak >= long_streak && self.policy.takes_turns && !self.fails_elsewhere)
    }
}
