//! Finds routes on which clearly more than a few requests fail.

use evenkeel_admin_api::{ProblemKind, Severity};
use evenkeel_outcomes::{Outcome, OutcomeClass, Outcomes};
use evenkeel_types::Reason;

use super::evidence::{self, TOLERATED_SHARE, is_significant};
use super::{shedding, time_users};
use crate::finding::{Finding, describe_outcome, percent};
use crate::samples::{MIN_SAMPLES, SAMPLE_SECONDS, Sample, by_path, matching, weight};
use crate::traffic::{RouteTraffic, Traffic};

const KIND: ProblemKind = ProblemKind::RequestsFailing;

pub(super) fn find(route: &RouteTraffic<'_>, traffic: &Traffic<'_>) -> Option<Finding> {
    let (outcome, count) = route.recent.ended.most_frequent(is_unintended_failure)?;
    let others = traffic.other_requests(route);
    if !has_too_many(route, others, traffic) {
        return None;
    }

    let mut episode = route.episode(traffic.now, &failures)?;
    episode.total += others;

    let share = percent(episode.bad, episode.total);
    let mostly = if count < failures(&route.recent) { ", most often" } else { "" };
    let how = describe_outcome(outcome);
    let text = format!("{share} of {} fail{mostly} {how}", evidence::unit(outcome));

    // The operator has ordered a maintenance.
    let severity =
        if outcome.reason == Reason::Maintenance { Severity::Notice } else { Severity::Critical };
    let mut finding = route.finding(KIND, severity, &text);

    finding.outcome = Some(outcome);
    finding.set_reason(Reason::TargetFailed);
    evidence::add_episode(&mut finding, episode, outcome.reason, traffic.now);

    let failed = evidence::samples_with(route, outcome);
    finding.target = evidence::common_target(&failed);
    evidence::add_cache(&mut finding, &failed, outcome);
    evidence::add_common_path(&mut finding, route, &failed);
    if matches!(outcome.reason, Reason::QueueFull | Reason::QueueTimeout) {
        evidence::add_slow_clients(&mut finding, &route.recent);
        time_users::add(&mut finding, route);
    }
    Some(finding)
}

/// A high share shows within seconds, and a low one within a minute. A problem that has begun lasts
/// until its share is tolerable, so that it does not come and go.
fn has_too_many(route: &RouteTraffic<'_>, others: u64, traffic: &Traffic<'_>) -> bool {
    let failed = failures(&route.recent);
    // The shed requests of a crawler must not hide the failures of visitors.
    let total = route.recent.ended.total() - shedding::count(&route.recent) + others;
    if failed < 3 || (failed as f64) < total as f64 * TOLERATED_SHARE {
        return false;
    }
    if is_significant(failed, total) || traffic.had(KIND, route) || has_broken_path(route) {
        return true;
    }

    let minute = route.during(traffic.now.saturating_sub(SAMPLE_SECONDS)..u64::MAX);
    others == 0 && is_significant(failures(&minute), minute.requests())
}

/// Returns true if all requests for one path fail, and they are over a twentieth of the route's.
fn has_broken_path(route: &RouteTraffic<'_>) -> bool {
    let has_failed = |sample: &&Sample| sample.outcome().is_some_and(is_unintended_failure);
    let ended = matching(&route.recent_samples(), |sample| sample.outcome().is_some());

    by_path(&ended).iter().any(|(_, own)| {
        let is_large = own.len() >= MIN_SAMPLES && weight(own) * 20 > route.recent.ended.total();
        is_large && own.iter().all(has_failed)
    })
}

pub(super) fn failures(record: &Outcomes) -> u64 {
    record.ended.count(is_unintended_failure)
}

/// A 5xx response that a route or a script is written to send is no fault.
fn is_unintended_failure(outcome: Outcome) -> bool {
    use Reason::{FilterAnswered, RouteResponse, ScriptResponded};

    let is_intended = matches!(outcome.reason, RouteResponse | ScriptResponded | FilterAnswered);
    outcome.class() == OutcomeClass::Failed && !is_intended
}
