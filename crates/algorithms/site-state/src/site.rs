//! The destinations of one site or listener.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_outcomes::{Page, Scope};
use evenkeel_types::PoolName;

use crate::clients::identity;
use crate::destination::{Destination, ServedPage, State, Trouble};
use crate::experience::{Experience, Requests, is_failure};
use crate::impact::{Impact, Symptom};
use crate::visits::Visits;

/// What is remembered of one site, in about 4 KiB for each destination.
#[derive(Debug, Default)]
pub struct Site {
    /// The site's files and its own responses are the destination without a pool.
    pub(crate) destinations: BTreeMap<Option<PoolName>, Destination>,
    /// The destinations that may have failures in a row. A listener can have thousands of others.
    pub(crate) failing: BTreeSet<Option<PoolName>>,
    pub(crate) visits: Visits,
    /// The last two pages that any destination has served, since one of them may be the failing one.
    served: Vec<ServedPage>,
}

impl Site {
    /// The state of the worst destination.
    pub fn state(&self) -> State {
        let states = self.destinations.values().filter_map(|destination| destination.state);
        states.max().unwrap_or(State::Unknown)
    }

    /// The destinations that are degraded or down.
    pub fn troubles(&self) -> impl Iterator<Item = (State, &Trouble)> {
        let troubled = self.destinations.values().filter(|one| one.state >= Some(State::Degraded));
        troubled.filter_map(|one| one.state.zip(one.trouble.as_ref()))
    }

    /// Returns true if a symptom with this impact concerns the site's clients, and not a stranger.
    pub fn is_harmed_by(&self, symptom: Symptom, impact: &Impact) -> bool {
        let clients = self.destinations.values().flat_map(|one| one.clients.iter());
        impact.is_harm(symptom, &clients.collect::<Vec<_>>(), &self.visits)
    }

    /// Returns true for failures that do not count, because their client may have provoked them.
    pub fn ignores(&self, requests: &Requests<'_>) -> bool {
        let Some(destination) = self.destinations.get(&requests.scope.pool) else { return false };
        let is_stranger = self.visits.is_stranger(requests.client.map(identity));

        is_failure(requests.outcome) && destination.may_be_provoked(requests, is_stranger)
    }

    /// Returns true if a success has ended the failures of a scope at this second or later.
    pub fn has_recovered_since(&self, scope: &Scope, second: u64) -> bool {
        let destination = self.destinations.get(&scope.pool);
        destination.is_some_and(|one| one.streak.failures == 0 && one.recovered_at >= Some(second))
    }

    /// Ends the outages of pools that had no target. Only a client can show that the site works.
    pub fn clear(&mut self) {
        self.destinations.retain(|_, destination| {
            let outcome = destination.trouble.as_ref().and_then(|trouble| trouble.outcome);
            let lacks_target = outcome.is_some_and(|outcome| outcome.reason.status() == 503);
            destination.state == Some(State::Working) || !lacks_target
        });
    }

    /// Returns true if a listener is down for clients that get no response at all.
    pub(crate) fn rejects_connections(&self) -> bool {
        let failing = self.failing.iter().filter_map(|pool| self.destinations.get(pool));
        let down = failing.filter(|destination| destination.state == Some(State::Down));
        let mut troubles = down.filter_map(|destination| destination.trouble.as_ref());
        troubles.any(|trouble| trouble.outcome.is_some_and(|outcome| outcome.status == 0))
    }

    pub(crate) fn record(&mut self, requests: &Requests<'_>, experience: Experience, now: u64) {
        let pool = &requests.scope.pool;
        let destination = self.destinations.entry(pool.clone()).or_default();

        match experience {
            Experience::Inconclusive if destination.has_content => {}
            Experience::Inconclusive => destination.handle_success(requests, now),
            Experience::Served => {
                destination.has_content = true;
                destination.handle_success(requests, now);
                self.end_streaks_of(requests.page, now);
                self.remember_served(requests.page, now);
            }
            Experience::Failed | Experience::Unreachable => {
                destination.handle_failure(requests, self.visits.is_stranger(requests.client), now);
                self.failing.insert(pool.clone());
            }
        }
    }

    pub(crate) fn tick(&mut self, now: u64) {
        self.failing.retain(|pool| {
            let Some(destination) = self.destinations.get_mut(pool) else { return false };
            destination.tick(&self.visits, now);
            destination.compare_with(&self.served);
            destination.streak.failures > 0
        });
    }

    fn remember_served(&mut self, page: Option<Page>, second: u64) {
        let Some(page @ Page { is_minor: false, .. }) = page else { return };

        self.served.retain(|known| known.page != page);
        self.served.truncate(1);
        self.served.insert(0, ServedPage { page, second });
    }

    /// Another destination may serve a page that has failed, as after a change of its route.
    /// Failures without a page, such as those of connections, end with any success.
    fn end_streaks_of(&mut self, page: Option<Page>, now: u64) {
        for pool in &self.failing {
            if let Some(destination) = self.destinations.get_mut(pool)
                && destination.streak.pages.iter().any(|failed| failed.is_none() || *failed == page)
            {
                destination.clients.forget_failures(|client| client.page == page);
                destination.end_streak(now);
            }
        }
    }
}
