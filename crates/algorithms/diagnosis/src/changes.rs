//! Compares the outcomes after each reload and deployment with those before it.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use evenkeel_admin_api::{ProblemKind, Severity};
use evenkeel_outcomes::OutcomeClass::{Rejected, Succeeded, Unknown};
use evenkeel_outcomes::{
    ChangedParts, ComparisonResult, History, Period, Phase, Regression, Reload, Scope, SiteKey,
    Symptom,
};
use evenkeel_types::{PoolName, Reason, TargetAddr};

use crate::finding::{Cause, Finding, FindingKey, describe_outcome, percent};
use crate::rules::worst_severity;
use crate::samples::{Samples, is_scan};
use crate::traffic::{LONG_POLL_US, site_name, subject_of};

/// How long a change is watched after it was made, or was last seen to do harm. Probes with the
/// usual intervals take half of that to mark a target as down.
const WATCH_SECONDS: u64 = 60;
/// How many seconds before a change are its baseline.
const BASELINE_SECONDS: u64 = 60;
/// A symptom that these last seconds before a change have had is not due to the change.
const PRECEDING_SECONDS: u64 = 3;
/// How many of the seconds after a change are compared at a time.
const COMPARED_SECONDS: u64 = 15;
/// A site that has worked for this long after a change has another problem, unless probes needed
/// that time.
const PROOF_SECONDS: u64 = 10;
/// The most changes that are watched at once.
const MAX_CHANGES: usize = 4;

/// The recent changes, the newest first.
#[derive(Debug, Default)]
pub struct ChangeWatch(VecDeque<Change>);

#[derive(Debug)]
struct Change {
    kind: ChangeKind,
    summary: String,
    parts: ChangedParts,
    baseline: Period,
    preceding: Period,
    /// The second of the change.
    made: u64,
    /// The first [`PROOF_SECONDS`] after the change, once they have passed.
    early: Option<Period>,
    /// The first second that is compared. A later change moves it, because that may be the fix.
    compared_from: u64,
    watched_until: u64,
}

#[derive(Debug)]
enum ChangeKind {
    /// The newest change of the configuration, which a plain rollback undoes.
    LatestReload,
    EarlierReload,
    /// A reload has read other content from a file, such as a password file.
    Content,
    /// With the command that undoes it.
    Deployment(String),
}

impl ChangeWatch {
    pub(super) fn add_reload(&mut self, reload: Reload, history: &History) {
        for change in &mut self.0 {
            if matches!(change.kind, ChangeKind::LatestReload) {
                change.kind = ChangeKind::EarlierReload;
            }
        }

        let kind =
            if reload.is_of_content { ChangeKind::Content } else { ChangeKind::LatestReload };
        self.add(kind, reload, history);
    }

    /// `at` is the uptime at which the pool has switched from the `previous` targets.
    pub fn add_deployment(
        &mut self,
        pool: &PoolName,
        summary: &str,
        previous: &[TargetAddr],
        at: Duration,
        history: &History,
    ) {
        let parts = ChangedParts::of_pool(pool.clone());
        let change =
            Reload { at, parts, summary: format!("pool {pool} {summary}"), is_of_content: false };
        let targets: Vec<_> = previous.iter().map(shell_word).collect();
        let targets = if targets.is_empty() { "TARGET".to_owned() } else { targets.join(" ") };
        let command = format!("evenkeel deploy {pool} {targets}");
        self.add(ChangeKind::Deployment(command), change, history);
    }

    /// Names the change in the findings of each site that it has made worse. A site without such a
    /// finding gets one.
    pub(super) fn blame(
        &mut self,
        findings: &mut Vec<Finding>,
        history: &History,
        waiting: &Period,
        samples: &Samples,
        now: u64,
    ) {
        self.0.retain(|change| change.watched_until > now);

        let mut blamed = BTreeSet::new();
        for change in &mut self.0 {
            change.report_loops(findings, now);

            let after = change.period_after(history, waiting, now);
            if change.early.is_none() && now >= change.made + PROOF_SECONDS {
                change.early = Some(after.clone());
            }

            for (site, verdict) in after.compare_sites(&change.baseline, 1) {
                if let ComparisonResult::Worse(regression) = verdict
                    && regression.symptom != Symptom::Looping
                    && let Some(scope) = change.harmed_scope(&site, regression, &after)
                    && !is_due_to_scan(&site, regression, &after, samples, now)
                    && !change.has_worked_at_first(&site, regression, &after)
                    && blamed.insert(site)
                {
                    change.report(findings, &scope, regression, &after);
                    change.watched_until = now + WATCH_SECONDS;
                }
            }
        }
    }

    fn add(&mut self, kind: ChangeKind, change: Reload, history: &History) {
        let second = change.at.as_secs();
        // Workers report with a delay, so the next second still has requests from before.
        let compared_from = second + 2;

        self.0.truncate(MAX_CHANGES - 1);
        for earlier in &mut self.0 {
            earlier.compared_from = compared_from;
        }

        self.0.push_front(Change {
            kind,
            summary: change.summary,
            parts: change.parts,
            baseline: history.period(second.saturating_sub(BASELINE_SECONDS)..second),
            preceding: history.period(second.saturating_sub(PRECEDING_SECONDS)..second),
            made: second,
            early: None,
            compared_from,
            watched_until: second + WATCH_SECONDS,
        });
    }
}

impl Change {
    fn period_after(&self, history: &History, waiting: &Period, now: u64) -> Period {
        let from = self.compared_from.max(now.saturating_sub(COMPARED_SECONDS));
        let mut period = history.period(from..now);
        period.length = Duration::from_secs(now.saturating_sub(from));

        for (scope, outcomes) in &waiting.scopes {
            period.add(scope, outcomes);
        }
        period
    }

    /// A scope of the site that this change can have harmed. `None` if it has touched none, or if
    /// the symptom is older than the change.
    fn harmed_scope(
        &self,
        site: &SiteKey,
        regression: Regression,
        after: &Period,
    ) -> Option<Scope> {
        let preceding = self.preceding.sum_of_site(site);
        if regression.symptom.share(&preceding).rate() * 2.0 > regression.new.rate() {
            return None;
        }

        let is_rerouted = self.parts.reroutes(&site.listener) && has_moved(site, regression, after);
        let mut scopes = after.of_site(site).chain(self.baseline.of_site(site));
        let (scope, _) = scopes.find(|(scope, _)| is_rerouted || self.parts.touches(scope))?;
        Some(scope.clone())
    }

    fn has_worked_at_first(&self, site: &SiteKey, regression: Regression, after: &Period) -> bool {
        const MIN_SUCCESSES: u64 = 20;

        let Some(early) = self.early.as_ref().map(|period| period.sum_of_site(site)) else {
            return false;
        };
        let has_worked = early.without_error() >= MIN_SUCCESSES
            && early.waiting.without_client() == 0
            && regression.symptom.share(&early).rate() * 5.0 < regression.new.rate();

        let lacks_targets =
            after.sum_of_site(site).ended.count(|one| one.reason == Reason::NoTarget) > 0;
        has_worked && !lacks_targets && !has_moved(site, regression, after)
    }

    fn report(
        &self,
        findings: &mut Vec<Finding>,
        scope: &Scope,
        regression: Regression,
        after: &Period,
    ) {
        let is_elsewhere = has_moved(&scope.site, regression, after);
        let site = if is_elsewhere { scope.site.unrouted() } else { scope.site.clone() };
        let kind = kind_of(regression.symptom);

        let known = findings.iter().position(|finding| {
            let has_site = finding.scopes.iter().any(|own| own.site == site);
            let has_subject = finding.key.subject.as_deref() == Some(subject_of(scope));
            finding.key.kind == kind && (has_site || has_subject)
        });
        let index = known.unwrap_or(findings.len());
        if known.is_none() {
            findings.extend(finding_of(scope, regression, after, &site));
        }

        if let Some(finding) = findings.get_mut(index)
            && finding.undo.is_none()
        {
            let worst = finding.outcome.map_or(Severity::Critical, worst_severity);
            finding.severity = finding.severity.min(severity_of(regression.symptom).max(worst));
            finding.add_evidence(&self.describe());
            finding.seconds.get_or_insert(self.made..=u64::MAX);

            if self.can_undo(finding.cause) {
                finding.undo = Some(self.undo());
            }

            let Regression { symptom, old, .. } = regression;
            let symptom = wording(symptom);
            if old.total > 0 {
                finding.add_evidence(&format!(
                    "Before it, {} of {} requests {symptom}",
                    old.bad, old.total
                ));
            }
        }
    }

    /// Loops have a rule of their own, which also finds those of a single page. A loop is due to this
    /// change if its site had few redirects before.
    fn report_loops(&mut self, findings: &mut [Finding], now: u64) {
        for finding in findings.iter_mut().filter(|one| one.key.kind == ProblemKind::RedirectLoop) {
            let Some(scope) = finding.scopes.first() else { continue };
            let before = self.baseline.sum_of_site(&scope.site);
            let redirects = before.ended.count(|outcome| (301..=308).contains(&outcome.status));

            if finding.undo.is_none()
                && self.parts.touches(scope)
                && redirects * 4 <= finding.affected
            {
                finding.add_evidence(&self.describe());
                finding.undo = Some(self.undo());
                self.watched_until = now + WATCH_SECONDS;
            }
        }
    }

    fn can_undo(&self, cause: Option<Cause>) -> bool {
        match (cause, &self.kind) {
            // A rollback reads the same certificate files again.
            (Some(Cause::Reason(Reason::CertificateRejected)), _) => false,
            // A deployment switches only to targets that it has reached, so they have stopped since.
            (Some(Cause::Reason(reason)), ChangeKind::Deployment(_)) => {
                reason != Reason::NoTarget && !reason.is_dial_failure()
            }
            _ => true,
        }
    }

    fn describe(&self) -> String {
        let name = match self.kind {
            ChangeKind::LatestReload | ChangeKind::EarlierReload => "change of the configuration",
            ChangeKind::Content => "change of a file that the configuration names",
            ChangeKind::Deployment(_) => "deployment",
        };
        format!("This began after a {name} ({})", self.summary)
    }

    fn undo(&self) -> String {
        match &self.kind {
            ChangeKind::LatestReload => "Run `evenkeel rollback` to undo the change.".to_owned(),
            ChangeKind::EarlierReload => {
                "Find the change with `evenkeel rollback --list`, and undo it with `evenkeel \
                 rollback N`."
                    .to_owned()
            }
            ChangeKind::Content => "Restore that file, and run `evenkeel reload`.".to_owned(),
            ChangeKind::Deployment(command) => format!("To roll back, run `{command}`."),
        }
    }
}

/// An address as one argument of a shell. Those of IPv6 and of Unix sockets may need quotes.
fn shell_word(address: &TargetAddr) -> String {
    let text = address.to_string();
    let is_plain =
        text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":._/-".contains(&byte));
    if is_plain { text } else { format!("'{}'", text.replace('\'', "'\\''")) }
}

/// Returns true if most requests with the symptom do not arrive at their site any more.
fn has_moved(site: &SiteKey, regression: Regression, after: &Period) -> bool {
    regression.symptom.share(&after.sum_of_site(site)).bad * 2 < regression.new.bad
}

/// A scan that meets a dip in traffic looks like a regression. Returns true if the site still has
/// successes, and the rejected paths are those of a scan.
fn is_due_to_scan(
    site: &SiteKey,
    regression: Regression,
    after: &Period,
    samples: &Samples,
    now: u64,
) -> bool {
    if regression.symptom != Symptom::Rejected || after.sum_of_site(site).without_error() == 0 {
        return false;
    }

    let sites = [site.clone(), site.unrouted()];
    let mut rejected: Vec<_> = samples.iter().filter(|sample| sample.is(Rejected)).collect();
    rejected.retain(|one| {
        one.second + COMPARED_SECONDS >= now && sites.contains(&one.request.scope.site)
    });
    is_scan(&rejected)
}

/// A finding for a regression that no rule has found; `None` if few requests suffer. `site` has the
/// requests at present.
fn finding_of(
    scope: &Scope,
    regression: Regression,
    after: &Period,
    site: &SiteKey,
) -> Option<Finding> {
    let Regression { symptom, new, old } = regression;
    if new.bad < 10 || new.rate() < old.rate() + 0.15 {
        return None;
    }

    // Long polls that begin after a change wait too. Requests that hang have a rule of their own.
    let present = after.sum_of_site(site);
    if matches!(symptom, Symptom::SlowerThan(_))
        && present.latencies.longer_than(LONG_POLL_US) + present.waiting[Phase::Target]
            > new.bad / 2
    {
        return None;
    }

    // Requests without a route are no share of any site.
    let amount = if *site == scope.site {
        format!("{} of", percent(new.bad, new.total))
    } else {
        new.bad.to_string()
    };
    let message =
        format!("{}: {amount} recent requests {}", site_name(&scope.site), wording(symptom));
    let key = FindingKey::new(kind_of(symptom), Some(subject_of(scope)));
    let mut finding = Finding::new(key, Severity::Warning, &message);
    finding.scopes.push(scope.clone());
    finding.affected = new.bad;

    if matches!(symptom, Symptom::Failed | Symptom::Rejected)
        && let Some((outcome, _)) =
            present.ended.most_frequent(|one| !matches!(one.class(), Succeeded | Unknown))
    {
        finding.add_evidence(&format!("Most of them end {}", describe_outcome(outcome)));
        finding.outcome = Some(outcome);
        finding.set_reason(outcome.reason);
    }
    Some(finding)
}

/// A rejected connection gets no 4xx response.
fn wording(symptom: Symptom) -> String {
    if symptom == Symptom::Rejected { "were rejected".to_owned() } else { symptom.to_string() }
}

fn kind_of(symptom: Symptom) -> ProblemKind {
    match symptom {
        Symptom::Failed | Symptom::Unserved | Symptom::NoReply => ProblemKind::RequestsFailing,
        Symptom::Looping => ProblemKind::RedirectLoop,
        Symptom::Rejected => ProblemKind::RequestsRejected,
        Symptom::SlowerThan(_) | Symptom::Cancelled => ProblemKind::RequestsSlow,
    }
}

fn severity_of(symptom: Symptom) -> Severity {
    if matches!(symptom, Symptom::SlowerThan(_)) { Severity::Warning } else { Severity::Critical }
}
