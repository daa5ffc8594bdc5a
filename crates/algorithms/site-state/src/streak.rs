//! The errors since a site's last success, and whether they amount to an outage.

use std::net::IpAddr;

use evenkeel_types::Reason;

use crate::clients::{MAX_CLIENTS, ServedClients};
use crate::experience::{Experience, Requests};
use crate::visits::Visits;

/// Fewer errors are no outage.
const MIN_ERRORS: u64 = 5;
/// Workers report with a delay, so successes get this long to arrive.
const MIN_SECONDS: u64 = 3;
/// So many clients are more than a stranger and a coincidence.
const SEVERAL_CLIENTS: usize = 3;
/// The failures of one regular client are an outage after this long without any success.
const REGULAR_CLIENT_SECONDS: u64 = 60;
/// Scanners that act on their own seldom arrive within this time of each other.
const CROWD_SECONDS: u64 = 15;
/// The accepted chance that a run of rejected clients is a coincidence.
const MAX_CHANCE: f64 = 1e-6;

/// What is usual for a site.
#[derive(Debug, Default)]
pub(crate) struct Baseline {
    pub(crate) clients: ServedClients,
    pub(crate) visits: Visits,
    pub(crate) last_success: Option<u64>,
    /// The mean time between seconds with successes.
    success_interval: Option<f64>,
    served_newcomers: u64,
    rejected_newcomers: u64,
    /// Newcomers get 400 while the site works, as when the application checks the host.
    pub(crate) has_bad_requests: bool,
}

#[derive(Debug)]
pub(crate) struct Streak {
    first: u64,
    last: u64,
    /// How many seconds have had an error.
    seconds: u64,
    errors: u64,
    failures: u64,
    /// The failures that no request can provoke.
    unreachable: u64,
    /// A newcomer has got 400.
    has_bad_requests: bool,
    clients: Vec<Unserved>,
}

#[derive(Debug)]
struct Unserved {
    address: IpAddr,
    /// The client's score before this streak; `None` for a newcomer.
    score: Option<i64>,
    was_only: bool,
    first: u64,
    failures: u64,
    is_denied: bool,
}

impl Baseline {
    /// Adds a success, which has ended `streak`.
    pub(crate) fn add_success(
        &mut self,
        client: Option<IpAddr>,
        streak: Option<&Streak>,
        now: u64,
    ) {
        const MAX_NEWCOMERS: u64 = 200;

        if let Some(last) = self.last_success.filter(|last| *last < now) {
            let interval = (now - last) as f64;
            let mean = self.success_interval.get_or_insert(interval);
            *mean += (interval - *mean) / 32.0;
        }
        self.last_success = self.last_success.max(Some(now));

        self.has_bad_requests |= streak.is_some_and(|streak| streak.has_bad_requests);

        let is_new = client.is_some_and(|address| self.clients.add_success(address, now));
        self.served_newcomers += u64::from(is_new);
        self.rejected_newcomers += streak.map_or(0, Streak::newcomers) as u64;
        if self.served_newcomers + self.rejected_newcomers > MAX_NEWCOMERS {
            self.served_newcomers /= 2;
            self.rejected_newcomers /= 2;
        }
    }

    /// The chance that a newcomer is not served while the site works. It errs on the high side.
    fn rejected_share(&self) -> f64 {
        const PRIOR: u64 = 5;

        let rejected = self.rejected_newcomers + PRIOR;
        rejected as f64 / (rejected + self.served_newcomers) as f64
    }
}

impl Streak {
    pub(crate) fn new(now: u64) -> Self {
        Self {
            first: now,
            last: now,
            seconds: 1,
            errors: 0,
            failures: 0,
            unreachable: 0,
            has_bad_requests: false,
            clients: Vec::new(),
        }
    }

    pub(crate) fn has_failures(&self) -> bool {
        self.failures > 0
    }

    pub(crate) fn add(
        &mut self,
        requests: &Requests<'_>,
        experience: Experience,
        served: &ServedClients,
        now: u64,
    ) {
        self.seconds += u64::from(now > self.last);
        self.last = self.last.max(now);

        let failures = if experience == Experience::Failed { requests.count } else { 0 };
        let reason = requests.outcome.reason;
        self.errors += requests.count;
        self.failures += failures;
        if reason == Reason::NoTarget || reason.is_dial_failure() {
            self.unreachable += failures;
        }

        let Some(address) = requests.client else { return };
        self.has_bad_requests |=
            failures > 0 && requests.outcome.status == 400 && served.score(address).is_none();

        if let Some(client) = self.clients.iter_mut().find(|client| client.address == address) {
            client.failures += failures;
        } else if self.clients.len() < MAX_CLIENTS
            || (failures > 0 && self.clients.len() < 2 * MAX_CLIENTS)
        {
            self.clients.push(Unserved {
                address,
                score: served.score(address),
                was_only: served.is_only(address),
                first: now,
                failures,
                is_denied: experience == Experience::Denied,
            });
        }
    }

    pub(crate) fn is_outage(&self, usual: &Baseline, now: u64) -> bool {
        self.errors >= MIN_ERRORS
            && self.first + MIN_SECONDS <= now
            && (self.fails_everyone(usual) || self.rejects_everyone(usual))
    }

    fn fails_everyone(&self, usual: &Baseline) -> bool {
        if self.failures < MIN_ERRORS {
            return false;
        }

        let failing = || self.clients.iter().filter(|client| client.failures > 0);
        if usual.visits.is_one_stranger(failing().map(|client| client.address)) {
            return self.unreachable >= MIN_ERRORS;
        }

        let regulars = failing().filter(|client| client.is_regular()).count();
        let is_long = self.first + REGULAR_CLIENT_SECONDS <= self.last;

        self.unreachable >= MIN_ERRORS
            || failing().count() >= SEVERAL_CLIENTS
            || regulars >= if is_long { 1 } else { 2 }
            || failing().any(|client| client.was_only)
            || usual
                .clients
                .nearly_all(&|address| failing().any(|client| client.address == address))
    }

    fn rejects_everyone(&self, usual: &Baseline) -> bool {
        let rejected = || self.clients.iter().filter(|client| !client.is_denied);
        let regulars = rejected().filter(|client| client.is_regular()).count();
        let crowd = rejected().filter(|client| client.first + CROWD_SECONDS > self.last).count();
        let has_never_served = usual.last_success.is_none();

        let is_included = |address| self.clients.iter().any(|client| client.address == address);
        let may_be_everyone = self.clients.is_empty()
            || self.clients.iter().any(|client| client.was_only)
            || usual.clients.nearly_all(&is_included);

        let once_served = self.clients.iter().filter(|client| client.score.is_some());
        let is_stranger = usual.visits.is_one_stranger(once_served.map(|client| client.address));

        regulars >= SEVERAL_CLIENTS
            || (has_never_served && crowd as u64 >= MIN_ERRORS)
            || usual.rejected_share().powf(self.recent_newcomers(usual) as f64) < MAX_CHANCE
            || (may_be_everyone && !is_stranger && self.has_replaced_successes(usual))
    }

    /// Returns true if many successes are missing, and errors have come at about their rate instead.
    fn has_replaced_successes(&self, usual: &Baseline) -> bool {
        const MIN_MISSING: f64 = 10.0;

        let (Some(last), Some(interval)) = (usual.last_success, usual.success_interval) else {
            return false;
        };
        let missing = self.last.saturating_sub(last) as f64 / interval;
        let covered = (self.last - self.first + 1) as f64 / interval;
        covered >= MIN_MISSING && self.seconds as f64 * 2.0 >= missing
    }

    /// Only those count that come about as often as visitors did. The scanners of a night do not.
    fn recent_newcomers(&self, usual: &Baseline) -> usize {
        const INTERVALS: f64 = 30.0;
        const MAX_SECONDS: u64 = 1200;

        let seconds = MAX_SECONDS.min((usual.success_interval.unwrap_or(1.0) * INTERVALS) as u64);
        let recent = self.clients.iter().filter(|client| client.first + seconds > self.last);
        recent.filter(|client| client.score.is_none()).count()
    }

    fn newcomers(&self) -> usize {
        self.clients.iter().filter(|client| client.score.is_none()).count()
    }
}

impl Unserved {
    /// A scanner gets the home page too, so one success is not enough.
    fn is_regular(&self) -> bool {
        self.score >= Some(3)
    }
}
