//! Finds full pools that shed strangers and heavy users.
//!
//! A fair queue exists in order to do that, so it is a notice while other clients are served. Otherwise
//! the pool is too small for its ordinary clients.

use std::collections::HashSet;

use evenkeel_admin_api::{ProblemKind, Severity};
use evenkeel_outcomes::{OutcomeClass, Outcomes, Phase};
use evenkeel_types::Reason;

use super::evidence::{self, is_significant};
use super::time_users::{self, network_of};
use crate::finding::{Cause, Finding, describe_outcome, percent};
use crate::samples::{Sample, matching};
use crate::traffic::{RouteTraffic, Traffic};

const TOO_SMALL: &str = "Find out whether the application hangs. If these are its ordinary clients, raise the \
    pool's limit or add targets.";
/// An older success does not show that clients are being served.
const SUCCESS_SECONDS: u64 = 10;

pub(super) fn find(route: &RouteTraffic<'_>, traffic: &Traffic<'_>) -> Option<Finding> {
    let recent = &route.recent;
    let (outcome, _) = recent.ended.most_frequent(|outcome| outcome.reason.is_shed())?;

    // With `challenge.when = "always"`, a calm site challenges its clients too.
    let is_calm = outcome.reason == Reason::Challenged && recent.time_us[Phase::Queue] == 0;
    if is_calm || !is_significant(count(recent), recent.ended.total()) {
        return None;
    }

    let episode = route.episode(traffic.now, &count)?;
    let share = percent(episode.bad, episode.total);
    let how = describe_outcome(outcome);
    let text = format!("the pool is full, and sheds {share} of {} {how}", evidence::unit(outcome));

    let is_intended = serves_others(route, traffic.now);
    let mut finding = if is_intended {
        route.finding(
            ProblemKind::RequestsShed,
            Severity::Notice,
            &format!("{text}; other clients are served"),
        )
    } else {
        let is_total = count(recent) == recent.ended.total();
        let severity = if is_total { Severity::Critical } else { Severity::Warning };
        route.finding(ProblemKind::RequestsShed, severity, &text)
    };
    evidence::add_episode(&mut finding, episode, outcome.reason, traffic.now);
    finding.set_reason(Reason::QueueShed);
    if !is_intended {
        finding.fix = Some(TOO_SMALL.to_owned());
    } else if outcome.reason == Reason::Challenged {
        finding.fix = Reason::Challenged.advice().map(str::to_owned);
    }

    time_users::add(&mut finding, route);
    if let Some(proxy) = evidence::untrusted_proxy(&route.samples) {
        evidence::add_untrusted_proxy(&mut finding, proxy);
    }
    Some(finding)
}

/// How many requests of a record were shed.
pub(super) fn count(record: &Outcomes) -> u64 {
    record.ended.count(|outcome| outcome.reason.is_shed())
}

/// Removes the finding about a slow queue from those of a pool that sheds, since the shed clients have
/// caused it.
pub(super) fn without_explained_waits(mut findings: Vec<Finding>) -> Vec<Finding> {
    if findings.iter().any(|finding| finding.key.kind == ProblemKind::RequestsShed) {
        findings.retain(|finding| finding.cause != Some(Cause::Phase(Phase::Queue)));
    }
    findings
}

/// Returns true if a client has just been served from whose network no request was shed.
fn serves_others(route: &RouteTraffic<'_>, now: u64) -> bool {
    let is_shed = |sample: &Sample| sample.outcome().is_some_and(|it| it.reason.is_shed());
    let shed: HashSet<_> = matching(&route.samples, is_shed).into_iter().map(network_of).collect();

    let recent = route.samples.iter().filter(|sample| sample.second + SUCCESS_SECONDS > now);
    let mut served = recent.filter(|sample| sample.is(OutcomeClass::Succeeded));
    served.any(|sample| !shed.contains(&network_of(sample)))
}
