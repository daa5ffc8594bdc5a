//! Turns stored problems into one row for each incident, and tells which of them are outages.
//!
//! One incident leaves several problems: failing requests precede the probes that find their cause, and both
//! processes of an upgrade store what they see. Problems begin and end with a delay, so the requests
//! themselves give the times of an outage where they can.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use evenkeel_admin_api::{Problem, ProblemKind, Severity};
use evenkeel_config::duration_text;

use crate::database::time_text;
use crate::runs::Run;

/// Problems that follow each other within this time are one incident.
const MAX_GAP_MS: u64 = 10_000;
/// A warning about the same traffic is a part of an outage if it exceeds it by at most this time.
const MAX_LEAD_MS: u64 = 30_000;
/// How many earlier incidents a problem is compared with.
const MAX_COMPARED: usize = 200;

/// A critical problem of these kinds is an outage.
const OUTAGE_KINDS: [ProblemKind; 7] = [
    ProblemKind::ProcessStopped,
    ProblemKind::PoolUnavailable,
    ProblemKind::RequestsFailing,
    ProblemKind::RequestsSlow,
    ProblemKind::RedirectLoop,
    ProblemKind::CertificateMissing,
    ProblemKind::CertificateExpired,
];

/// A problem with its times.
#[derive(Debug, Clone)]
pub(super) struct Incident {
    problem: Problem,
    times_ms: Range<u64>,
    is_open: bool,
    is_outage: bool,
    /// Why its end is not known exactly.
    doubt: Option<String>,
}

impl Incident {
    /// `critical_ms` is when the problem was seen to be critical. 0.8.0 has not stored that.
    pub(super) fn new(
        problem: Problem,
        times_ms: Range<u64>,
        is_open: bool,
        critical_ms: Option<Range<u64>>,
    ) -> Self {
        let mut incident = Self { problem, times_ms, is_open, is_outage: false, doubt: None };
        if !OUTAGE_KINDS.iter().any(|kind| incident.is(*kind)) {
            return incident;
        }

        if let Some(critical_ms) = critical_ms.filter(|times| times.start <= incident.times_ms.end)
        {
            incident.problem.severity = Severity::Critical;
            incident.times_ms.start = critical_ms.start;
            if critical_ms.end + MAX_GAP_MS < incident.times_ms.end {
                incident.times_ms.end = critical_ms.end;
                incident.is_open = false;
            }
        }

        incident.is_outage = incident.problem.severity == Severity::Critical;
        incident
    }

    /// Whether it is an outage of the site with this name and these pools.
    pub(super) fn is_outage_of(&self, site: &str, pools: &[String]) -> bool {
        let Problem { subject, sites, .. } = &self.problem;
        let is_subject = subject.as_ref().is_some_and(|name| name == site || pools.contains(name));

        self.is_outage
            && (self.is(ProblemKind::ProcessStopped)
                || is_subject
                || sites.iter().any(|name| name == site))
    }

    pub(super) fn start_ms(&self) -> u64 {
        self.times_ms.start
    }

    pub(super) fn is_outage(&self) -> bool {
        self.is_outage
    }

    pub(super) fn overlaps(&self, times_ms: &Range<u64>) -> bool {
        self.times_ms.start < times_ms.end && self.times_ms.end >= times_ms.start
    }

    /// The problem as the API has it. Advice is of no use after the end.
    pub(super) fn to_problem(&self) -> Problem {
        Problem {
            since: Some(time_text(self.times_ms.start)),
            until: (!self.is_open).then(|| time_text(self.times_ms.end)),
            fix: self.problem.fix.clone().filter(|_| self.is_open),
            evidence: self.doubt.iter().chain(&self.problem.evidence).cloned().collect(),
            ..self.problem.clone()
        }
    }

    fn is(&self, kind: ProblemKind) -> bool {
        self.problem.kind == kind.as_str()
    }

    /// Whether this incident is an outage that reports the failures of this run.
    fn reports(&self, run: &Run) -> bool {
        let end_ms = run.success_ms.unwrap_or(run.last_ms);
        self.is_outage
            && (self.is(ProblemKind::PoolUnavailable) || self.is(ProblemKind::RequestsFailing))
            && self.problem.subject.as_ref() == Some(&run.pool)
            && self.overlaps(&(run.first_ms..end_ms + MAX_GAP_MS))
    }

    fn has_same_traffic(&self, other: &Self) -> bool {
        let [own, other] = [&self.problem, &other.problem];
        own.subject == other.subject || own.sites.iter().any(|site| other.sites.contains(site))
    }

    fn is_continued_by(&self, later: &Self) -> bool {
        let is_stop = [self, later].iter().any(|one| one.is(ProblemKind::ProcessStopped));
        if is_stop || later.times_ms.start > self.times_ms.end + MAX_GAP_MS {
            return false;
        }

        if self.is_outage || later.is_outage {
            self.is_outage && later.is_outage && self.has_same_traffic(later)
        } else {
            self.problem.kind == later.problem.kind && self.problem.subject == later.problem.subject
        }
    }

    fn is_part_of(&self, outage: &Self) -> bool {
        use ProblemKind::{PoolUnavailable, RequestsFailing, RequestsSlow, TargetsDown};

        !self.is_outage
            && outage.times_ms.start <= self.times_ms.start + MAX_LEAD_MS
            && self.times_ms.end <= outage.times_ms.end + MAX_LEAD_MS
            && [PoolUnavailable, RequestsFailing, RequestsSlow, TargetsDown]
                .iter()
                .any(|kind| self.is(*kind))
            && self.has_same_traffic(outage)
    }

    /// An open problem describes the incident, since it has the advice. Otherwise one that names the cause does.
    fn merge(&mut self, later: Self) {
        let mut sites = [&self.problem.sites[..], &later.problem.sites].concat();
        sites.sort_unstable();
        sites.dedup();

        // A problem that was replaced still seems to be open for a while, so the last one decides.
        let end = |one: &Self| (one.times_ms.end, one.is_open);
        let (end_ms, is_open) = end(self).max(end(&later));
        let rank = |one: &Self| (is_open && one.is_open, one.is(ProblemKind::PoolUnavailable));

        if rank(&later) > rank(self) {
            self.problem = later.problem;
        }
        self.problem.sites = sites;
        self.doubt = later.doubt.or(self.doubt.take());
        self.times_ms.end = end_ms;
        self.is_open = is_open;
    }
}

/// Adds an outage for each run, and ends the problems that report a run with its first success. The
/// result is sorted by start.
pub(super) fn add_runs(stored: &mut Vec<Incident>, runs: &[Run], now_ms: u64) {
    let mut by_pool = HashMap::<_, Vec<_>>::new();
    for incident in stored.iter_mut().filter(|one| one.is_outage) {
        by_pool.entry(incident.problem.subject.clone()).or_default().push(incident);
    }

    let mut measured = Vec::new();
    for run in runs {
        let of_pool = by_pool.get_mut(&Some(run.pool.clone())).into_iter().flatten();
        let mut reports: Vec<_> = of_pool.filter(|one| one.reports(run)).collect();
        let last_report = reports.iter().map(|one| (one.times_ms.end, one.is_open)).max();
        let outage = outage_of(run, last_report, now_ms);

        if let Some(success_ms) = run.success_ms {
            let is_late = |end_ms| (success_ms..=success_ms + MAX_LEAD_MS).contains(&end_ms);
            for report in reports.iter_mut().filter(|one| is_late(one.times_ms.end)) {
                report.times_ms = report.times_ms.start.min(success_ms)..success_ms;
                report.is_open = false;
            }
        }
        measured.push(outage);
    }

    stored.append(&mut measured);
    stored.sort_by_key(Incident::start_ms);
}

/// `last_report` is the end of the problems that report the run, and whether they are open.
fn outage_of(run: &Run, last_report: Option<(u64, bool)>, now_ms: u64) -> Incident {
    // A probe may have found the pool working long before the next request.
    let probed_ms = last_report.filter(|(end_ms, is_open)| !is_open && *end_ms >= run.last_ms);
    let probed_ms = probed_ms.map(|(end_ms, _)| end_ms);
    let end_ms = probed_ms.into_iter().chain(run.success_ms).min();

    let silence_ms = end_ms.unwrap_or(now_ms).saturating_sub(run.last_ms);
    let silence = duration_text(Duration::from_secs(silence_ms / 1_000));
    let doubt = if silence_ms <= MAX_GAP_MS || end_ms != run.success_ms {
        None
    } else if end_ms.is_some() {
        Some(format!("The end is only a bound: no request came in the last {silence} before it."))
    } else {
        Some(format!("The end is not known: no request has come for {silence}."))
    };

    let Run { pool, failures, reason, .. } = run;
    let problem = Problem {
        kind: ProblemKind::RequestsFailing.to_string(),
        severity: Severity::Critical,
        subject: Some(pool.clone()),
        sites: vec![run.site.clone()],
        message: format!("Requests reached no target of pool {pool} ({reason})."),
        evidence: vec![format!("{failures} requests failed in a row.")],
        details: Vec::new(),
        fix: None,
        since: None,
        until: None,
    };
    Incident {
        problem,
        times_ms: run.first_ms..end_ms.unwrap_or(run.last_ms),
        is_open: end_ms.is_none() && silence_ms <= MAX_GAP_MS,
        is_outage: true,
        doubt,
    }
}

/// One entry for each incident, the oldest first. `stored` must be sorted by start.
pub(super) fn merged(stored: Vec<Incident>) -> Vec<Incident> {
    let mut incidents: Vec<Incident> = Vec::new();
    for next in stored {
        let mut recent = incidents.iter_mut().rev().take(MAX_COMPARED);
        match recent.find(|earlier| earlier.is_continued_by(&next)) {
            Some(earlier) => earlier.merge(next),
            None => incidents.push(next),
        }
    }

    let outages: Vec<_> = incidents.iter().filter(|one| one.is_outage).cloned().collect();
    incidents.retain(|one| !outages.iter().any(|outage| one.is_part_of(outage)));
    incidents
}

/// How much of these times the outages cover. They must be sorted by their start.
pub(super) fn covered_ms<'i>(
    outages: impl Iterator<Item = &'i Incident>,
    times_ms: &Range<u64>,
) -> u64 {
    let mut covered_ms = 0;
    let mut position_ms = times_ms.start;

    for outage in outages {
        let start_ms = outage.times_ms.start.max(position_ms);
        let end_ms = outage.times_ms.end.min(times_ms.end);

        covered_ms += end_ms.saturating_sub(start_ms);
        position_ms = position_ms.max(end_ms);
    }
    covered_ms
}
