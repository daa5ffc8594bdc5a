//! The state of one site or listener.

use std::net::IpAddr;

use evenkeel_outcomes::{Outcome, Scope};
use evenkeel_types::Reason;

use crate::experience::{Experience, Requests};
use crate::impairment::{Impact, Impairment, MEASURED_REQUESTS, Share, Symptom};
use crate::streak::{Baseline, Streak};

/// A response that takes this long counts against the recovery from a slowdown.
pub const SLOW_US: u64 = 320_000;
/// A severe symptom is an outage if nothing has succeeded for this long before it was found.
const UNSERVED_SECONDS: u64 = 5;
/// The usual shares are those of an earlier period of this length, which the symptom has not touched.
const PERIOD_SECONDS: u64 = 60;

/// How a site serves its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// No client has shown yet whether it works.
    Unknown,
    /// The site's clients are served.
    Working,
    /// Several of its clients suffer.
    Degraded,
    /// Nobody is served.
    Down,
}

/// What the clients of a site suffer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trouble {
    /// The route and pool of their requests.
    pub scope: Scope,
    /// The last error; `None` for a symptom without errors.
    pub outcome: Option<Outcome>,
    /// The second at which it was last seen.
    pub last: u64,
}

/// What is remembered of one site, in at most 6 KiB.
#[derive(Debug, Default)]
pub struct Site {
    pub(crate) usual: Baseline,
    pub(crate) is_down: bool,
    pub(crate) is_working: bool,
    /// Clients have got more than redirects.
    pub(crate) has_content: bool,
    pub(crate) impairment: Option<Impairment>,
    pub(crate) trouble: Option<Trouble>,
    streak: Option<Streak>,
    /// The second at which a success ended the last outage.
    recovered_at: Option<u64>,
    /// The oldest first.
    periods: [Period; 3],
}

#[derive(Debug, Default)]
struct Period {
    number: u64,
    failed: Share,
    slow: Share,
}

impl Site {
    /// The present state.
    pub fn state(&self) -> State {
        if self.is_down {
            State::Down
        } else if self.impairment.is_some() {
            State::Degraded
        } else if self.is_working {
            State::Working
        } else {
            State::Unknown
        }
    }

    /// Returns true if clients are not served, as opposed to being served badly.
    pub fn is_critical(&self) -> bool {
        self.is_down || self.impairment.as_ref().is_some_and(|impairment| impairment.is_severe)
    }

    /// The symptom that makes the site degraded.
    pub fn symptom(&self) -> Option<Symptom> {
        self.impairment.as_ref().map(|impairment| impairment.symptom)
    }

    /// `None` unless the site is degraded or down.
    pub fn trouble(&self) -> Option<&Trouble> {
        if self.is_down || self.impairment.is_some() { self.trouble.as_ref() } else { None }
    }

    /// Returns true if a symptom with this impact makes the site degraded.
    pub fn is_harmed_by(&self, symptom: Symptom, impact: &Impact) -> bool {
        impact.is_harm(symptom, &self.usual)
    }

    /// Returns true if an outage has ended at this second or later.
    pub fn has_recovered_since(&self, second: u64) -> bool {
        self.recovered_at.is_some_and(|recovered_at| recovered_at >= second)
    }

    /// Makes the site degraded. Call it every second while the symptom is found, the worst one first.
    pub fn report(&mut self, symptom: Symptom, is_severe: bool, scope: &Scope, now: u64) {
        match &mut self.impairment {
            Some(known) if known.last_reported == now => return,
            Some(known) if known.symptom == symptom && (known.is_severe || !is_severe) => {
                known.last_reported = now;
                known.is_severe = is_severe;
                return;
            }
            _ => {}
        }

        self.impairment = Some(Impairment::new(symptom, is_severe, self.usual_share(symptom), now));
        if self.streak.is_none() && !self.is_down {
            self.trouble = Some(Trouble { scope: scope.clone(), outcome: None, last: now });
        }

        let is_unserved = self.usual.last_success.is_none_or(|last| last + UNSERVED_SECONDS <= now);
        self.is_down |= is_severe && is_unserved;
    }

    /// Ends an outage whose cause is known to be gone. Only a client can show that the site works.
    pub fn clear(&mut self) {
        self.is_working &= !self.is_down;
        self.is_down = false;
        self.impairment = None;
        self.streak = None;
    }

    pub(crate) fn record(&mut self, requests: &Requests<'_>, experience: Experience, now: u64) {
        self.count(requests, experience == Experience::Failed, now);

        match experience {
            Experience::Inconclusive if self.has_content && !self.is_redirected_now(requests) => {}
            Experience::Inconclusive => self.record_success(requests.client, now),
            Experience::Served => {
                self.has_content = true;
                self.record_success(requests.client, now);
            }
            Experience::Failed if self.is_usual_bad_request(requests) => {
                self.record_error(requests, Experience::Rejected, now);
            }
            Experience::Failed | Experience::Rejected | Experience::Denied => {
                self.record_error(requests, experience, now);
            }
        }
    }

    pub(crate) fn record_success(&mut self, client: Option<IpAddr>, now: u64) {
        // The clients of an outage say nothing about what is usual.
        if self.is_down {
            self.streak = None;
            self.recovered_at = Some(now);
        }
        let streak = self.streak.take();
        self.usual.add_success(client, streak.as_ref(), now);

        self.is_down = false;
        self.is_working = true;
    }

    pub(crate) fn tick(&mut self, now: u64) {
        self.impairment.take_if(|impairment| !impairment.lasts(now));

        if !self.is_down
            && let Some(streak) = &self.streak
        {
            self.is_down = streak.is_outage(&self.usual, now);
        }
    }

    fn record_error(&mut self, requests: &Requests<'_>, experience: Experience, now: u64) {
        let streak = self.streak.get_or_insert_with(|| Streak::new(now));
        streak.add(requests, experience, &self.usual.clients, now);
        if let Some(address) = requests.client {
            self.usual.clients.add_errors(address, requests.count);
        }

        // A scanner's 404 must not hide the failures of an outage.
        if experience == Experience::Failed || !streak.has_failures() {
            let outcome = Some(requests.outcome);
            self.trouble = Some(Trouble { scope: requests.scope.clone(), outcome, last: now });
        }
    }

    /// Without enough earlier requests, any share is taken as usual.
    fn usual_share(&self, symptom: Symptom) -> f64 {
        let mut sum = Share::default();
        for Period { failed, slow, .. } in &self.periods {
            let share = if symptom == Symptom::Slow { slow } else { failed };
            sum.bad += share.bad;
            sum.total += share.total;

            if sum.total >= MEASURED_REQUESTS {
                return sum.rate();
            }
        }
        1.0
    }

    /// Returns true if the operator has turned the route in trouble into a redirect.
    fn is_redirected_now(&self, requests: &Requests<'_>) -> bool {
        requests.outcome.reason == Reason::RouteResponse
            && self
                .trouble
                .as_ref()
                .is_some_and(|trouble| trouble.scope.route == requests.scope.route)
    }

    fn is_usual_bad_request(&self, requests: &Requests<'_>) -> bool {
        let is_newcomer = |address| self.usual.clients.score(address).is_none();
        self.usual.has_bad_requests
            && requests.outcome.status == 400
            && requests.client.is_some_and(is_newcomer)
    }

    fn count(&mut self, requests: &Requests<'_>, has_failed: bool, now: u64) {
        if let Some(impairment) = &mut self.impairment {
            let is_bad = match impairment.symptom {
                Symptom::Failing => has_failed,
                Symptom::Slow => requests.is_slow,
                Symptom::Rejected | Symptom::Denied => false,
            };
            return impairment.add(is_bad, requests.count);
        }

        let number = now / PERIOD_SECONDS;
        if self.periods[2].number < number {
            self.periods.rotate_left(1);
            self.periods[2] = Period { number, ..Period::default() };
        }
        self.periods[2].failed.add(has_failed, requests.count);
        self.periods[2].slow.add(requests.is_slow, requests.count);
    }
}
