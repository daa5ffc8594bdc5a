//! Adjusts findings to the clients of their sites, and gives each site in trouble a finding.
//!
//! The state of a site raises findings, but no finding changes that state.

use std::collections::HashSet;

use evenkeel_admin_api::{ProblemKind as Kind, Severity};
use evenkeel_outcomes::{Outcome, OutcomeClass, Phase, RequestSample};
use evenkeel_site_state::{
    Impact, Requests, Sites, State, Symptom, Trouble, is_failure, is_intended_rejection,
};
use evenkeel_types::Reason;

use crate::finding::{Cause, Finding, FindingKey, describe_outcome};
use crate::rules::{application_fix, proven_loops};
use crate::samples::{MIN_SAMPLES, Sample, Samples, by_client, by_path, matching};
use crate::traffic::{route_title, subject_of};

/// A request that takes this long is affected by a slowdown.
const SLOW_US: u64 = 320_000;
const NOT_IMPLEMENTED: u16 = 501;

pub(super) fn apply(findings: &mut Vec<Finding>, sites: &mut Sites, samples: &Samples, now: u64) {
    sites.tick(now);

    findings.retain(|finding| !is_over(finding, sites));
    for finding in findings.iter_mut() {
        finding.severity = finding.severity.max(worst_severity(finding, sites, samples));
    }

    for (state, trouble) in sites.iter().flat_map(|(_, site)| site.troubles()) {
        add(findings, describe(state, trouble, now));
    }

    // A change that harms nobody need not be undone.
    for finding in findings.iter_mut().filter(|finding| finding.severity == Severity::Notice) {
        finding.undo = None;
    }
}

/// The failures of a past outage stay in the window of a quiet site for a minute.
fn is_over(finding: &Finding, sites: &mut Sites) -> bool {
    let Some(seconds) = &finding.seconds else { return false };
    let mut scopes = finding.scopes.iter();

    finding.outcome.is_some_and(is_failure)
        && scopes.all(|scope| sites.owner(&scope.site).has_recovered_since(scope, *seconds.end()))
}

/// A finding that harms the clients of no site is only a notice.
fn worst_severity(finding: &Finding, sites: &mut Sites, samples: &Samples) -> Severity {
    let symptom = symptom_of(finding).filter(|_| finding.severity != Severity::Notice);
    let Some(symptom) = symptom else { return finding.severity };

    // Rejected connections have no known clients. They are critical if they began with a change.
    let is_of_connections = finding.outcome.is_some_and(|outcome| outcome.status == 0);
    if symptom == Symptom::Rejected && is_of_connections && finding.severity == Severity::Critical {
        return Severity::Critical;
    }

    let Some(impact) = impact_of(finding, sites, samples) else { return Severity::Notice };
    let is_logged_out = finding.outcome.is_some_and(may_be_expired_session)
        && finding.undo.is_none()
        && !impact.has_several_clients();
    let mut scopes = finding.scopes.iter();
    let is_harmful = scopes.any(|scope| sites.owner(&scope.site).is_harmed_by(symptom, &impact));

    if is_logged_out || !is_harmful {
        Severity::Notice
    } else if symptom == Symptom::Denied {
        Severity::Warning
    } else {
        Severity::Critical
    }
}

fn may_be_expired_session(outcome: Outcome) -> bool {
    outcome.status == 401 || outcome == Outcome::of_status(403)
}

fn symptom_of(finding: &Finding) -> Option<Symptom> {
    Some(match (finding.key.kind, finding.cause) {
        (Kind::RequestsRejected, Some(Cause::Reason(reason))) if is_intended_rejection(reason) => {
            Symptom::Denied
        }
        (Kind::RequestsRejected, _) => Symptom::Rejected,
        (_, Some(Cause::Reason(Reason::Maintenance))) => return None,
        (Kind::RequestsFailing | Kind::RedirectLoop | Kind::RequestsSlow, _) => Symptom::Failing,
        _ => return None,
    })
}

/// `None` if the states of the sites ignore all requests that have the symptom.
fn impact_of(finding: &Finding, sites: &mut Sites, samples: &Samples) -> Option<Impact> {
    let mut keys: HashSet<_> = finding.scopes.iter().map(|scope| scope.site.clone()).collect();
    if finding.undo.is_some() {
        // After a change, the clients of a site may arrive at no route.
        keys.extend(finding.scopes.iter().map(|scope| scope.site.unrouted()));
    }

    let from = finding.seconds.as_ref().map_or(0, |seconds| *seconds.start());
    let mut all: Vec<_> =
        samples.iter().filter(|one| keys.contains(&one.request.scope.site)).collect();

    // A browser's rounds of one loop fill the recent traffic, so the visitors before it count too.
    let earlier_loops = match finding.key.kind {
        Kind::RedirectLoop => proven_loops(&matching(&all, |sample| sample.second < from), samples),
        _ => Vec::new(),
    };
    all.retain(|sample| sample.second >= from);

    let mut affected = affected(finding, &all, samples);
    affected.extend(earlier_loops);
    let (ignored, mut counted): (Vec<_>, Vec<_>) =
        affected.into_iter().partition(|sample| is_ignored(sample, sites, samples));
    if are_of_visitors(&ignored) {
        counted.extend(ignored);
    } else if counted.is_empty() && !ignored.is_empty() {
        return None;
    }

    let mut impact = Impact::default();
    for client in all.iter().filter_map(|sample| sample.request.facts.client) {
        impact.add(client, 0);
    }
    for Sample { request, .. } in counted {
        if let Some(client) = request.facts.client {
            impact.add(client, request.weight);
        }
    }
    Some(impact)
}

/// A site remembers fewer of its served pages than the samples do, and no assets.
fn is_ignored(sample: &Sample, sites: &mut Sites, samples: &Samples) -> bool {
    let Some(outcome) = sample.outcome() else { return false };
    let RequestSample { scope, facts, weight, .. } = &sample.request;

    // A webhook or an API may have only a few clients, and no request since the start.
    if sample.is(OutcomeClass::Failed) && outcome.status != NOT_IMPLEMENTED {
        return false;
    }

    let requests =
        Requests { scope, client: facts.client, page: facts.page, outcome, count: *weight };
    samples.successes_of(sample).is_none() && sites.owner(&scope.site).ignores(&requests)
}

/// Most visitors of a public site are strangers, and a page may have been broken since the start.
fn are_of_visitors(ignored: &[&Sample]) -> bool {
    let failed = matching(ignored, |one| one.is(OutcomeClass::Failed));
    by_client(&failed).len() >= MIN_SAMPLES
}

fn affected<'s>(finding: &Finding, all: &[&'s Sample], samples: &Samples) -> Vec<&'s Sample> {
    let found = matching(all, |sample| match (finding.key.kind, finding.cause) {
        (Kind::RequestsFailing, _) => {
            !sample.is(OutcomeClass::Succeeded)
                && (finding.cause.is_none() || sample.is(OutcomeClass::Failed))
        }
        (Kind::RequestsRejected, _) => sample.is(OutcomeClass::Rejected),
        (Kind::RedirectLoop, _) => sample.request.facts.redirect.is_some(),
        (_, Some(Cause::Phase(phase))) if phase != Phase::Target => {
            sample.request.longest_phase == phase
        }
        _ => sample.request.latency_us >= SLOW_US && !sample.request.facts.may_be_long_poll,
    });

    // Every site has some redirects and missing files, whose clients the finding is not about. So
    // only the most frequent path counts. If no page works any more, those that have worked count too.
    let has_noise = matches!(finding.key.kind, Kind::RequestsRejected | Kind::RedirectLoop);
    match by_path(&found).into_iter().next() {
        Some((path, of_path)) if has_noise && of_path.len() >= MIN_SAMPLES => {
            if serves_other_pages(&found, samples) {
                return of_path;
            }
            matching(&found, |one| {
                one.path.as_deref() == Some(path) || samples.has_stopped_working(one)
            })
        }
        _ => found,
    }
}

/// Returns true if the sites of these samples have served a page with another path in the last minute.
fn serves_other_pages(found: &[&Sample], samples: &Samples) -> bool {
    let sites: HashSet<_> = found.iter().map(|one| &one.request.scope.site).collect();
    let paths: HashSet<_> = found.iter().map(|one| &one.path).collect();

    samples.iter().any(|one| {
        one.is(OutcomeClass::Succeeded)
            && one.request.facts.page.is_some_and(|page| !page.is_minor)
            && sites.contains(&one.request.scope.site)
            && !paths.contains(&one.path)
    })
}

fn describe(state: State, trouble: &Trouble, now: u64) -> Finding {
    let (severity, what) = match state {
        State::Down if trouble.is_partial => {
            (Severity::Critical, "all requests for some pages end")
        }
        State::Down => (Severity::Critical, "nobody is served; requests end"),
        _ => (Severity::Warning, "a page fails for several clients"),
    };
    let how = trouble.outcome.map_or_else(|| "with errors".to_owned(), describe_outcome);
    let message = format!("{}: {what} {how}", route_title(&trouble.scope));

    let is_rejection = trouble.outcome.is_some_and(|it| it.class() == OutcomeClass::Rejected);
    let kind = if is_rejection { Kind::RequestsRejected } else { Kind::RequestsFailing };
    let key = FindingKey::new(kind, Some(subject_of(&trouble.scope)));

    let mut finding = Finding::new(key, severity, &message);
    finding.scopes.push(trouble.scope.clone());
    finding.outcome = trouble.outcome;
    finding.affected = 1;
    finding.add_evidence("This lasts until requests show that it is over");
    finding.fix =
        Some("`evenkeel status slow` lists the slowest and the last failed requests.".to_owned());

    match trouble.outcome {
        Some(outcome) if outcome.reason.is_error() => finding.set_reason(outcome.reason),
        Some(outcome) if outcome.status < 500 => {
            finding.fix = Some(application_fix(outcome.status).to_owned());
        }
        Some(_) => finding.set_reason(Reason::TargetFailed),
        None => {}
    }

    // Missing targets end with the problem of their pool, which needs the time of the last failure.
    let lacks_target = trouble.outcome.is_some_and(|outcome| outcome.reason.status() == 503);
    finding.seconds = Some(trouble.first..=if lacks_target { trouble.last } else { now });
    finding
}

/// The sites of one pool share a finding. If a rule has found the same failures, its text is kept.
fn add(findings: &mut Vec<Finding>, finding: Finding) {
    let Some(known) = findings.iter_mut().find(|known| known.key == finding.key) else {
        return findings.push(finding);
    };
    if known.outcome.is_some_and(|outcome| !is_failure(outcome)) {
        *known = finding;
        return;
    }

    known.severity = known.severity.min(finding.severity);
    for scope in finding.scopes {
        if !known.scopes.contains(&scope) {
            known.scopes.push(scope);
        }
    }
}
