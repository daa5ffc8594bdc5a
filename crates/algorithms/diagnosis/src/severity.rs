//! Gives findings the severity of their site's state, and each site in trouble a finding.

use std::collections::{HashMap, HashSet};

use evenkeel_admin_api::{ProblemKind as Kind, Severity};
use evenkeel_outcomes::{OutcomeClass, Phase, SiteKey};
use evenkeel_site_state::{
    Impact, SLOW_US, Site, Sites, State, Symptom, Trouble, is_intended_rejection,
};
use evenkeel_types::Reason;

use crate::finding::{Cause, Finding, FindingKey, describe_outcome};
use crate::rules::application_fix;
use crate::samples::{MIN_SAMPLES, Sample, Samples, by_path, matching};
use crate::traffic::{site_name, subject_of};

/// The last explanation of each site in trouble. The rules forget it when clients stay away.
#[derive(Debug, Default)]
pub(crate) struct Explanations(HashMap<SiteKey, Finding>);

impl Explanations {
    /// Advances the `sites` by a second, and adjusts the `findings` of that second to them.
    pub(super) fn apply(
        &mut self,
        findings: &mut Vec<Finding>,
        sites: &mut Sites,
        samples: &Samples,
        now: u64,
    ) {
        findings.sort_by_key(|finding| finding.severity);
        for finding in findings.iter_mut() {
            report_or_lower(finding, sites, samples, now);
        }
        sites.tick(now);

        let mut by_site = HashMap::<_, Vec<_>>::new();
        for (index, finding) in findings.iter().enumerate() {
            for scope in &finding.scopes {
                by_site.entry(sites.owner_key(&scope.site)).or_default().push(index);
            }
        }

        let mut earlier = std::mem::take(&mut self.0);
        for (key, site) in sites.iter() {
            let Some(trouble) = site.trouble() else { continue };
            let mut candidates = by_site.get(key).into_iter().flatten().copied();
            let found = candidates.find(|index| explains(&findings[*index], site, trouble));

            let index = found
                .unwrap_or_else(|| add(findings, lasting(earlier.remove(key), site, trouble, now)));
            let finding = &mut findings[index];
            let severity = if site.is_critical() { Severity::Critical } else { Severity::Warning };
            finding.severity = finding.severity.min(severity);

            // Only the site's own scope is kept, since one finding can cover a thousand sites.
            let scopes = std::mem::replace(&mut finding.scopes, vec![trouble.scope.clone()]);
            self.0.insert(key.clone(), finding.clone());
            finding.scopes = scopes;
        }

        // A change that harms nobody need not be undone.
        for finding in findings.iter_mut().filter(|finding| finding.severity == Severity::Notice) {
            finding.undo = None;
        }
    }
}

/// Reports a finding to the sites that it harms. If there are none, it is only a notice.
fn report_or_lower(finding: &mut Finding, sites: &mut Sites, samples: &Samples, now: u64) {
    if finding.severity == Severity::Notice {
        return;
    }

    let Some(symptom) = symptom_of(finding) else {
        return;
    };
    let impact = impact_of(finding, samples);
    let is_severe = finding.severity == Severity::Critical && symptom != Symptom::Denied;

    let last_second = finding.seconds.as_ref().map_or(now, |seconds| *seconds.end());

    finding.severity = Severity::Notice;
    for scope in &finding.scopes {
        let site = sites.owner(&scope.site);

        // The rejections of a past outage stay in the window of a quiet site for a minute.
        let is_over =
            symptom == Symptom::Rejected && !is_severe && site.has_recovered_since(last_second);
        if !is_over && site.is_harmed_by(symptom, &impact) {
            site.report(symptom, is_severe, scope, now);
            finding.severity = if is_severe { Severity::Critical } else { Severity::Warning };
        }
    }
}

fn symptom_of(finding: &Finding) -> Option<Symptom> {
    Some(match (finding.key.kind, finding.cause) {
        (Kind::RequestsRejected, Some(Cause::Reason(reason))) if is_intended_rejection(reason) => {
            Symptom::Denied
        }
        (Kind::RequestsRejected, _) => Symptom::Rejected,
        (_, Some(Cause::Reason(Reason::Maintenance))) => return None,
        (Kind::RequestsFailing | Kind::RedirectLoop, _) => Symptom::Failing,
        (Kind::RequestsSlow, _) => Symptom::Slow,
        _ => return None,
    })
}

fn impact_of(finding: &Finding, samples: &Samples) -> Impact {
    let mut sites: HashSet<_> = finding.scopes.iter().map(|scope| scope.site.clone()).collect();
    if finding.undo.is_some() {
        // After a change, the clients of a site may arrive at no route.
        sites.extend(finding.scopes.iter().map(|scope| scope.site.unrouted()));
    }

    let from = finding.seconds.as_ref().map_or(0, |seconds| *seconds.start());
    let is_relevant =
        |sample: &&Sample| sample.second >= from && sites.contains(&sample.request.scope.site);
    let all: Vec<_> = samples.iter().filter(is_relevant).collect();

    let mut impact = Impact::default();
    for client in all.iter().filter_map(|sample| sample.request.facts.client) {
        impact.add(client, 0);
    }
    for Sample { request, .. } in affected(finding, &all) {
        if let Some(client) = request.facts.client {
            impact.add(client, request.weight);
        }
    }
    impact
}

fn affected<'s>(finding: &Finding, all: &[&'s Sample]) -> Vec<&'s Sample> {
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

    // Every site has some redirects and missing files, whose clients the finding is not about.
    let has_noise = matches!(finding.key.kind, Kind::RequestsRejected | Kind::RedirectLoop);
    match by_path(&found).into_iter().next() {
        Some((_, of_path)) if has_noise && of_path.len() >= MIN_SAMPLES => of_path,
        _ => found,
    }
}

fn explains(finding: &Finding, site: &Site, trouble: &Trouble) -> bool {
    finding.severity != Severity::Notice
        || (site.state() == State::Down && finding.key.kind == kind_of(site, trouble))
}

fn kind_of(site: &Site, trouble: &Trouble) -> Kind {
    let is_rejection =
        trouble.outcome.is_some_and(|outcome| outcome.class() == OutcomeClass::Rejected);

    match (site.state(), site.symptom()) {
        (State::Degraded, Some(Symptom::Slow)) => Kind::RequestsSlow,
        (State::Down, _) if is_rejection => Kind::RequestsRejected,
        _ => Kind::RequestsFailing,
    }
}

/// A finding for trouble that no rule sees at present.
fn lasting(earlier: Option<Finding>, site: &Site, trouble: &Trouble, now: u64) -> Finding {
    let has_errors = site.state() == State::Down && trouble.outcome.is_some();
    let first = earlier.as_ref().and_then(|finding| Some(*finding.seconds.as_ref()?.start()));

    let mut finding = match earlier {
        Some(finding) if !has_errors => finding,
        _ => describe(site, trouble),
    };
    // A rollback may undo another change by now, and the figures are out of date.
    finding.undo = None;
    finding.evidence.clear();
    finding.add_evidence("This lasts until requests show that it is over");

    // Missing targets end with the problem of their pool, which needs the time of the last failure.
    let lacks_target =
        matches!(finding.cause, Some(Cause::Reason(reason)) if reason.status() == 503);
    let last = if lacks_target { trouble.last } else { now };
    finding.seconds = Some(first.unwrap_or(last).min(last)..=last);
    finding
}

fn describe(site: &Site, trouble: &Trouble) -> Finding {
    let kind = kind_of(site, trouble);
    let outcome = if site.state() == State::Down { trouble.outcome } else { None };
    let text = match (outcome, site.state()) {
        (Some(outcome), _) => {
            format!("nobody is served; requests end {}", describe_outcome(outcome))
        }
        (None, State::Down) => "nobody is served".to_owned(),
        _ if kind == Kind::RequestsSlow => "requests are slow".to_owned(),
        _ => "some requests fail".to_owned(),
    };

    let key = FindingKey::new(kind, Some(subject_of(&trouble.scope)));
    let message = format!("{}: {text}", site_name(&trouble.scope.site));
    let mut finding = Finding::new(key, Severity::Warning, &message);
    finding.scopes.push(trouble.scope.clone());
    finding.affected = 1;
    finding.fix =
        Some("`evenkeel status slow` lists the slowest and the last failed requests.".to_owned());

    match outcome {
        Some(outcome) if outcome.reason.is_error() => finding.set_reason(outcome.reason),
        Some(outcome) if outcome.status < 500 => {
            finding.fix = Some(application_fix(outcome.status).to_owned());
        }
        Some(_) => finding.set_reason(Reason::TargetFailed),
        None => {}
    }
    finding
}

/// The sites of one pool share a finding. Returns its index.
fn add(findings: &mut Vec<Finding>, finding: Finding) -> usize {
    let Some(index) = findings.iter().position(|known| known.key == finding.key) else {
        findings.push(finding);
        return findings.len() - 1;
    };

    findings[index].scopes.extend(finding.scopes);
    index
}
