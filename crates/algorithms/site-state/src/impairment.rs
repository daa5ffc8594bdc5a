//! Symptoms that only a part of the requests have: whom they concern, and when they are over.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::clients::identity;
use crate::streak::Baseline;

/// From this many requests, the share of a symptom is taken as known.
pub(crate) const MEASURED_REQUESTS: u64 = 50;
/// Recovery is judged on so many requests that this number of them would have had the symptom.
const EXPECTED_BAD: f64 = 15.0;
/// A failure of nearly all requests is also over after this many good requests in a row.
const RECOVERY_STREAK: u64 = 5;
/// With fewer affected requests beside those of one client, a symptom is that client's.
const MIN_OF_OTHERS: u64 = 3;

/// How clients suffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Symptom {
    /// Requests fail, or are redirected in a loop.
    Failing,
    /// Requests are slow, or get no response.
    Slow,
    /// Requests are rejected.
    Rejected,
    /// Requests are rejected by a rule that exists for that.
    Denied,
}

/// The recent requests of each client that have a symptom.
#[derive(Debug, Default)]
pub struct Impact(BTreeMap<IpAddr, u64>);

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Share {
    pub(crate) bad: u64,
    pub(crate) total: u64,
}

/// A symptom that makes a site degraded.
#[derive(Debug)]
pub(crate) struct Impairment {
    pub(crate) symptom: Symptom,
    pub(crate) is_severe: bool,
    pub(crate) last_reported: u64,
    /// The share of such requests before the symptom.
    pub(crate) usual: f64,
    pub(crate) at_first: Share,
    recent: Share,
    /// The requests since the last one with the symptom.
    good_streak: u64,
    has_recovered: bool,
}

impl Impact {
    /// Adds a client, and how many of its requests have the symptom. That may be none.
    pub fn add(&mut self, client: IpAddr, affected: u64) {
        *self.0.entry(identity(client)).or_default() += affected;
    }

    /// Returns true if one client has sent nine in ten of the requests with the symptom.
    pub fn is_of_one_client(&self) -> bool {
        let total: u64 = self.0.values().sum();
        total > 0 && self.0.values().any(|count| count * 10 >= total * 9)
    }

    /// Returns true unless the symptom is that of a stranger, or a rule's intent.
    pub(crate) fn is_harm(&self, symptom: Symptom, usual: &Baseline) -> bool {
        let is_affected = |address| self.0.get(&address).is_some_and(|count| *count > 0);
        let affected = || self.0.keys().copied().filter(|address| is_affected(*address));
        let served = &usual.clients;
        let clients = affected().count();
        let hits_everyone =
            served.nearly_all(&is_affected) || affected().any(|address| served.is_only(address));

        let total: u64 = self.0.values().sum();
        let of_others = total - self.0.values().max().unwrap_or(&0);

        // An occasional error of another client does not confirm a stranger's.
        let worst = affected().max_by_key(|address| self.0[address]);
        if of_others < MIN_OF_OTHERS && usual.visits.is_one_stranger(worst.into_iter()) {
            return false;
        }

        let is_spread = (of_others >= MIN_OF_OTHERS && of_others * 3 >= total)
            || (clients > 3 && clients * 4 >= self.0.len());

        match symptom {
            // Datagrams have no known clients.
            Symptom::Failing | Symptom::Slow => hits_everyone || is_spread || self.0.is_empty(),
            Symptom::Rejected => {
                (hits_everyone && !served.is_empty()) || (is_spread && clients > 2)
            }
            Symptom::Denied => hits_everyone && !served.is_empty(),
        }
    }
}

impl Share {
    pub(crate) fn add(&mut self, is_bad: bool, count: u64) {
        self.total += count;
        self.bad += if is_bad { count } else { 0 };
    }

    pub(crate) fn rate(self) -> f64 {
        self.bad as f64 / self.total.max(1) as f64
    }
}

impl Impairment {
    pub(crate) fn new(symptom: Symptom, is_severe: bool, usual: f64, now: u64) -> Self {
        Self {
            symptom,
            is_severe,
            last_reported: now,
            usual,
            at_first: Share::default(),
            recent: Share::default(),
            good_streak: 0,
            has_recovered: false,
        }
    }

    pub(crate) fn add(&mut self, is_bad: bool, count: u64) {
        self.recent.add(is_bad, count);
        self.good_streak = if is_bad { 0 } else { self.good_streak + count };
    }

    /// Returns false once the symptom is over. Call it every second. A rule stops reporting a symptom
    /// that has lasted as long as its history, so the requests must show the recovery too.
    pub(crate) fn lasts(&mut self, now: u64) -> bool {
        let is_reported = self.last_reported >= now;
        let excess = self.at_first.rate() - self.usual;

        if is_reported && self.at_first.total < MEASURED_REQUESTS {
            let Share { bad, total } = std::mem::take(&mut self.recent);
            self.at_first.bad += bad;
            self.at_first.total += total;
        } else if self.recent.total as f64 * excess >= EXPECTED_BAD {
            self.has_recovered =
                std::mem::take(&mut self.recent).rate() <= self.usual + excess / 5.0;
        }

        // A quiet site takes minutes to collect enough requests for a share.
        let is_served_again = self.symptom == Symptom::Failing
            && self.at_first.rate() >= 0.9
            && self.good_streak >= RECOVERY_STREAK;

        let is_measurable = self.at_first.total >= MEASURED_REQUESTS && excess > 0.1;
        is_reported || (is_measurable && !self.has_recovered && !is_served_again)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_successes_end_a_total_failure_but_not_a_partial_one() {
        for (failed, lasts) in [(50, false), (25, true)] {
            let mut impairment = Impairment::new(Symptom::Failing, true, 0.2, 0);
            impairment.add(false, 50 - failed);
            impairment.add(true, failed);
            assert!(impairment.lasts(0));

            impairment.add(false, 4);
            assert!(impairment.lasts(1));

            impairment.add(false, 1);
            assert_eq!(impairment.lasts(2), lasts, "{failed} of 50 failed");
        }
    }
}
