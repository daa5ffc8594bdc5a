//! Finds rejections that hit real clients.
//!
//! Scanners cause most 4xx responses, so their number says nothing. Rejections are a problem if a
//! limit causes many of them, if they hit paths that work elsewhere or have worked, or if a route serves nobody while
//! clients keep asking for the same paths. Missing pages and files that many visitors ask for are a
//! notice.

use std::collections::HashSet;

use evenkeel_admin_api::{ProblemKind, Severity};
use evenkeel_outcomes::{Outcome, OutcomeClass, Outcomes};
use evenkeel_site_state::{is_failure, is_intended_rejection};
use evenkeel_types::Reason;

use super::evidence::{self, is_significant};
use crate::finding::{Cause, Finding, describe_outcome, percent};
use crate::samples::{MIN_SAMPLES, Sample, by_client, by_path, is_scan, matching};
use crate::traffic::{RouteTraffic, Traffic};

/// Fewer rejections do not show that a route serves nobody.
const MIN_REJECTED: u64 = 10;

pub(super) fn find(route: &RouteTraffic<'_>, traffic: &Traffic<'_>) -> Option<Finding> {
    let total = route.recent.ended.total() + traffic.other_requests(route);

    let mut findings = Vec::new();
    for (outcome, count) in route.recent.ended.iter() {
        let is_rejection = outcome.class() == OutcomeClass::Rejected && !outcome.reason.is_shed();
        if !is_rejection || !is_significant(count, total) {
            continue;
        }

        let rejected = evidence::samples_with(route, outcome);
        let is_nearly_all = count >= MIN_REJECTED && count * 10 >= total * 9;
        let is_broken =
            have_worked(&rejected, outcome, traffic) || work_elsewhere(route, &rejected);
        let may_be_retired = matches!(outcome.status, 404 | 410)
            && count * 4 < total
            && by_path(&rejected).len() == 1;

        let severity = if is_broken && outcome.status != 429 {
            if may_be_retired { Severity::Notice } else { Severity::Critical }
        } else if is_limit(outcome) || (is_nearly_all && serves_nobody(route, &rejected)) {
            Severity::Warning
        } else if count * 5 >= total && are_of_visitors(&rejected, outcome) {
            Severity::Notice
        } else {
            continue;
        };

        let has_no_files = outcome.reason == Reason::FileMissing
            && is_nearly_all
            && by_client(&rejected).len() >= MIN_SAMPLES
            && route.during(0..u64::MAX).without_error() == 0;
        let severity = match severity {
            Severity::Warning if has_no_files => Severity::Critical,
            _ => severity.max(worst_severity(outcome)),
        };
        findings.extend(describe(route, traffic, outcome, severity));
    }
    findings.into_iter().min_by_key(|finding| (finding.severity, u64::MAX - finding.affected))
}

/// Working sites send 401, 403, 404 and 429 all day, so these are never critical on their own.
pub(crate) fn worst_severity(outcome: Outcome) -> Severity {
    let is_ordinary = matches!(outcome.status, 401 | 403 | 404 | 410 | 429) && !is_failure(outcome);
    if is_ordinary { Severity::Warning } else { Severity::Critical }
}

/// Returns true for a limit on sizes, times or rates, and for a file that exists but cannot be read.
fn is_limit(outcome: Outcome) -> bool {
    matches!(outcome.status, 413 | 414 | 429 | 431)
        || matches!(outcome.reason, Reason::FileForbidden | Reason::BodyTimeout)
}

/// Returns true if the paths of these samples worked a while ago, and have not since. A guard admits
/// only some clients, so there the client must be the same too, or several must be rejected.
fn have_worked(rejected: &[&Sample], outcome: Outcome, traffic: &Traffic<'_>) -> bool {
    let depends_on_client = matches!(outcome.status, 401 | 403) && by_client(rejected).len() < 3;
    let broken = matching(rejected, |sample| {
        let Some(path) = traffic.samples.successes_of(sample) else { return false };
        let is_same_client = path.last_client == sample.request.facts.client;
        traffic.samples.has_stopped_working(sample) && (is_same_client || !depends_on_client)
    });
    broken.len() >= MIN_SAMPLES && traffic.samples.would_show(&broken) && !is_scan(rejected)
}

/// Returns true if one target rejects nearly all requests for paths that other targets serve. With
/// affinity, a client without a login stays at one target, so 401 and 403 show nothing.
fn work_elsewhere(route: &RouteTraffic<'_>, rejected: &[&Sample]) -> bool {
    let Some(target) = evidence::common_target(rejected) else { return false };
    let Some(first) = rejected.first() else { return false };
    if first.outcome().is_some_and(|outcome| matches!(outcome.status, 401 | 403)) {
        return false;
    }

    let paths: HashSet<_> = rejected.iter().map(|sample| &sample.path).collect();
    let alike =
        matching(&route.samples, |one| one.second > first.second && paths.contains(&one.path));
    let served = matching(&alike, |sample| sample.is(OutcomeClass::Succeeded));
    served.len() >= 2 * MIN_SAMPLES
        && served.iter().all(|one| one.request.facts.target != Some(target))
}

fn serves_nobody(route: &RouteTraffic<'_>, rejected: &[&Sample]) -> bool {
    // A client that fails before its request has no path that could have worked.
    let has_worked = route.during(0..u64::MAX).without_error() > 0;
    if has_worked && rejected.iter().any(|sample| sample.path.is_some()) {
        return false;
    }

    !is_scan(rejected)
}

/// Returns true if a site's own pages refer to files that are missing, or if browsers ask `files` for
/// pages that only a single-page application knows.
fn are_of_visitors(rejected: &[&Sample], outcome: Outcome) -> bool {
    let of_visitors = matching(rejected, |sample| {
        let facts = &sample.request.facts;
        let extension = sample.path.as_deref().and_then(|path| Some(path.rsplit_once('.')?.1));

        match (outcome.reason, extension) {
            (_, Some("js" | "css")) | (Reason::NoRoute, None) => facts.is_from_own_page,
            (Reason::FileMissing, None) => facts.is_for_page,
            _ => false,
        }
    });
    outcome.status == 404 && of_visitors.len() * 2 > rejected.len() && !is_scan(rejected)
}

/// `None` if the rejections are over, or if only their clients can do something about them.
fn describe(
    route: &RouteTraffic<'_>,
    traffic: &Traffic<'_>,
    outcome: Outcome,
    severity: Severity,
) -> Option<Finding> {
    let fix = match outcome.reason {
        Reason::Finished => application_fix(outcome.status),
        reason => reason.advice()?,
    };
    let count = |record: &Outcomes| record.ended.count(|other| other == outcome);
    let mut episode = route.episode(traffic.now, &count)?;
    episode.total += traffic.other_requests(route);

    let share = percent(episode.bad, episode.total);
    let how = describe_outcome(outcome);
    let text = format!("{share} of {} are rejected {how}", evidence::unit(outcome));
    let mut finding = route.finding(ProblemKind::RequestsRejected, severity, &text);
    finding.fix = Some(fix.to_owned());
    finding.outcome = Some(outcome);

    if is_intended_rejection(outcome.reason) {
        finding.cause = Some(Cause::Reason(outcome.reason));
    }

    let rejected = evidence::samples_with(route, outcome);
    finding.target = evidence::common_target(&rejected);
    evidence::add_episode(&mut finding, episode, outcome.reason, traffic.now);
    if let Some((path, _)) = by_path(&rejected).first() {
        finding.add_evidence(&format!("The most frequent one is {path}"));
    }
    let linked = matching(&rejected, |sample| sample.request.facts.is_from_own_page);
    if outcome.status == 404 && evidence::is_nearly_all(&linked, &rejected) {
        finding.add_evidence("The site's own pages refer to them");
        finding.fix =
            Some(format!("{fix} An application under a prefix must know that base path."));
    }
    evidence::add_cache(&mut finding, &rejected, outcome);
    if matches!(
        outcome.reason,
        Reason::RateLimited
            | Reason::TooManyConnections
            | Reason::AddressDenied
            | Reason::ClientBanned
    ) {
        add_clients(&mut finding, &rejected);
    }
    Some(finding)
}

/// A rule for addresses that stops a single client is probably doing its job.
fn add_clients(finding: &mut Finding, rejected: &[&Sample]) {
    if let Some(proxy) = evidence::untrusted_proxy(rejected) {
        evidence::add_untrusted_proxy(finding, proxy);
    } else if let Some((client, own)) = by_client(rejected).first()
        && evidence::is_nearly_all(own, rejected)
    {
        finding.add_evidence(&format!("Nearly all of them come from {client}"));
        finding.severity = Severity::Notice;
    }
}

/// What to do if the application itself rejects requests with this status.
pub fn application_fix(status: u16) -> &'static str {
    match status {
        413 | 414 | 431 => "Raise the limit in the application or its web server.",
        429 => {
            "Raise the application's rate limit, and check that it takes the client's address from \
             X-Forwarded-For."
        }
        400 => {
            "Read the application's log. It may expect HTTPS (the pool's `tls`), another host name \
             (`rewrite.host`), or another setting of `send_proxy_protocol`."
        }
        _ => {
            "Read the application's log. It may expect another path (`rewrite.strip_prefix`) or \
             host name (`rewrite.host`); `evenkeel explain` shows the request that it gets."
        }
    }
}
