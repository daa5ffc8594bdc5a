//! The state of one destination of a site: a pool, or the site's own files and responses.
//!
//! A destination is down after five failures in a row, if they have reached no target, or have hit
//! three clients, or its only active client. It is degraded while one page fails for a quarter of
//! its clients. The successes of assets and monitors do not interrupt the failures of pages, unless
//! most of the failures were those of assets.

use evenkeel_outcomes::{Outcome, Page, Scope};

use crate::clients::{ACTIVE_SECONDS, Client, Clients, SEVERAL_CLIENTS, is_minor};
use crate::experience::{Experience, Requests};
use crate::visits::Visits;

/// Fewer failures are no outage.
const MIN_FAILURES: u64 = 5;
/// Workers report with a delay, so successes get this long to arrive.
const MIN_SECONDS: u64 = 3;
/// The most pages that are remembered as served, and as failed.
const MAX_PAGES: usize = 128;

/// How clients are served, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// The clients are served.
    Working,
    /// No client has shown yet whether it works, or the last request has reached no target.
    Unknown,
    /// A page fails for several clients.
    Degraded,
    /// All its requests fail, or all those for some of its pages.
    Down,
}

/// The failures of a destination that is degraded or down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trouble {
    /// The route and pool of the last failure.
    pub scope: Scope,
    /// What that request got. It is `None` only in some records of 0.7.0.
    pub outcome: Option<Outcome>,
    /// The second of the first failure in a row.
    pub first: u64,
    /// The second of the last failure.
    pub last: u64,
    /// The destination is down, but the site serves other pages.
    pub is_partial: bool,
}

/// A page, and when it was last served.
#[derive(Debug)]
pub(crate) struct ServedPage {
    pub(crate) page: Page,
    pub(crate) second: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Destination {
    /// `None` until requests have shown anything.
    pub(crate) state: Option<State>,
    pub(crate) clients: Clients,
    /// The IDs of the pages that were served, the most recent one last.
    pub(crate) served_pages: Vec<u32>,
    /// Clients have got more than redirects.
    pub(crate) has_content: bool,
    pub(crate) trouble: Option<Trouble>,
    pub(crate) streak: Streak,
    /// The second at which a success last ended five or more failures in a row.
    pub(crate) recovered_at: Option<u64>,
}

/// The failures in a row.
#[derive(Debug, Default)]
pub(crate) struct Streak {
    pub(crate) failures: u64,
    /// The failures that have reached no target, which no request can provoke.
    unreachable: u64,
    pub(crate) pages: Vec<Option<Page>>,
    /// The failures of assets and health paths.
    minor_failures: u64,
    /// The successes of such requests since the last failure, apart from those of monitors.
    minor_successes: u64,
    /// The second at which these failures became an outage.
    down_since: Option<u64>,
}

impl Streak {
    /// Returns true if most failures were those of assets, as on a host of images.
    pub(crate) fn is_of_assets(&self) -> bool {
        self.minor_failures > self.failures / 2
    }
}

impl Destination {
    pub(crate) fn handle_success(&mut self, requests: &Requests<'_>, now: u64) {
        let is_repetition = self.clients.is_repetition(requests);
        self.clients.record(requests, false, now);
        self.clients.forget_failures(|client| client.page == requests.page);
        self.remember_page(requests.page);
        if is_minor(requests.page) && !is_repetition {
            self.streak.minor_successes += requests.count;
        }

        if self.is_streak_ended_by(requests.page, is_repetition) {
            self.end_streak(now);
        }
    }

    pub(crate) fn handle_failure(&mut self, requests: &Requests<'_>, is_stranger: bool, now: u64) {
        if self.may_be_provoked(requests, is_stranger) {
            return;
        }
        self.clients.record(requests, true, now);

        let earlier = self.trouble.as_ref().filter(|_| self.streak.failures > 0);
        self.trouble = Some(Trouble {
            scope: requests.scope.clone(),
            outcome: Some(requests.outcome),
            first: earlier.map_or(now, |trouble| trouble.first),
            last: now,
            is_partial: earlier.is_some_and(|trouble| trouble.is_partial),
        });

        self.streak.failures += requests.count;
        self.streak.minor_successes = 0;
        if is_minor(requests.page) {
            self.streak.minor_failures += requests.count;
        }
        if !self.streak.pages.contains(&requests.page) && self.streak.pages.len() < MAX_PAGES {
            self.streak.pages.push(requests.page);
        }

        if Experience::of(requests.outcome) == Some(Experience::Unreachable) {
            self.streak.unreachable += requests.count;
            self.state = self.state.max(Some(State::Unknown));
        }
    }

    /// Ends the failures in a row, because requests are served again.
    pub(crate) fn end_streak(&mut self, now: u64) {
        let streak = std::mem::take(&mut self.streak);
        if streak.failures >= MIN_FAILURES || self.state == Some(State::Down) {
            self.recovered_at = Some(now);
        }

        // The clients of an outage say nothing about single pages.
        if self.state == Some(State::Down) || streak.unreachable > 0 {
            self.clients.forget_failures(|_| true);
        }

        let is_degraded = self.clients.has_broken_page();
        self.state = Some(if is_degraded { State::Degraded } else { State::Working });
    }

    pub(crate) fn tick(&mut self, visits: &Visits, now: u64) {
        if let Some(trouble) = &self.trouble
            && self.streak.failures >= MIN_FAILURES
            && trouble.first + MIN_SECONDS <= now
            && (self.streak.unreachable >= MIN_FAILURES || self.fails_everyone(trouble, visits))
        {
            self.state = Some(State::Down);
            self.streak.down_since.get_or_insert(now);
        }
    }

    /// Notes whether an outage spares other pages. `served` has the pages that the site has served last.
    pub(crate) fn compare_with(&mut self, served: &[ServedPage]) {
        let Streak { pages, unreachable, down_since, .. } = &self.streak;
        let (Some(trouble), Some(down_since)) = (&mut self.trouble, down_since) else { return };

        // The errors of a single page say nothing about the pages that were served just before.
        let from = if pages.len() == 1 && *unreachable == 0 {
            down_since.saturating_sub(ACTIVE_SECONDS)
        } else {
            trouble.last.saturating_sub(ACTIVE_SECONDS).max(trouble.first + MIN_SECONDS)
        };
        trouble.is_partial =
            served.iter().any(|it| it.second >= from && !pages.contains(&Some(it.page)));
    }

    fn fails_everyone(&self, trouble: &Trouble, visits: &Visits) -> bool {
        let is_failing = |client: &&Client| client.has_failed && client.second >= trouble.first;
        let failing = || self.clients.iter().filter(is_failing);
        if failing().count() >= SEVERAL_CLIENTS {
            return true;
        }

        // Failed handshakes have no address, and do not stand for the clients that have one.
        let has_regular = failing().any(|client| match client.address {
            Some(_) => !visits.is_stranger(client.address),
            None => self.clients.iter().all(|other| other.address.is_none()),
        });
        has_regular && self.served_since(trouble.last.saturating_sub(ACTIVE_SECONDS)) == 0
    }

    fn is_streak_ended_by(&self, page: Option<Page>, is_repetition: bool) -> bool {
        let Streak { failures, unreachable, pages, minor_successes, .. } = &self.streak;
        if failures == unreachable || pages.contains(&page) {
            return true;
        }

        if is_minor(page) {
            let assets_work_again = self.streak.is_of_assets() && *minor_successes >= MIN_FAILURES;
            return assets_work_again || pages.iter().all(|failed| is_minor(*failed));
        }

        let first = self.trouble.as_ref().map_or(0, |trouble| trouble.first);
        !is_repetition || self.served_since(first) >= SEVERAL_CLIENTS
    }

    /// How many clients were last served a page at this second or later.
    fn served_since(&self, second: u64) -> usize {
        let served = self.clients.iter().filter(|it| !it.has_failed && !is_minor(it.page));
        served.filter(|client| client.last_served >= Some(second)).count()
    }

    /// Applications respond with errors to odd requests, which are for pages that were never served.
    pub(crate) fn may_be_provoked(&self, requests: &Requests<'_>, is_stranger: bool) -> bool {
        let is_known = requests.page.is_none_or(|page| self.served_pages.contains(&page.id));
        if is_known || requests.outcome.reason.is_error() {
            return false;
        }

        if requests.outcome.status == 400 {
            self.has_content
        } else {
            is_stranger && !self.served_pages.is_empty()
        }
    }

    fn remember_page(&mut self, page: Option<Page>) {
        let Some(Page { id, is_minor: false }) = page else { return };

        self.served_pages.retain(|known| *known != id);
        if self.served_pages.len() >= MAX_PAGES {
            self.served_pages.remove(0);
        }
        self.served_pages.push(id);
    }
}
