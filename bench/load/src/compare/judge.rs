//! The measures, and the decision whether a difference is a finding.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

use super::situation::{Feature, Situation};

/// Something that clients or targets see. Lower is always better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Measure {
    /// Requests of the load that got no successful response.
    FailedRequests,
    /// Responses to another request, or for which the target saw a wrong client address.
    WrongResponses,
    /// Messages that were sent after the target's half-close, and did not arrive.
    LostMessages,
    /// Connections or UDP flows on which the targets received the load.
    TargetConnections,
    /// By how much the concurrent requests of a target exceeded its limit.
    RequestsOverLimit,
    /// Probes at the first target, relative to what is configured.
    ProbesPercent,
    /// The share of the sites that no probe named during the outage, by `Host` or SNI.
    UnprobedSitesPercent,
    /// The difference between the responses of the two healthy targets, relative to their sum.
    ImbalancePercent,
    /// The share of the load that reached the slow or failing target.
    BadTargetPercent,
    /// Clients that got responses from several targets in spite of affinity.
    MovedClients,
    /// From connecting to the first byte of the greeting or the response.
    FirstByteMs,
    /// From connecting to the end of the first response.
    FirstResponseMs,
    /// The second exchange of a connection, including any half-close.
    NextResponseMs,
    /// From a site's failure on one target until clients no longer reach that target.
    NoticeFailureMs,
    /// From the site's repair until clients reach that target again.
    NoticeRecoveryMs,
    /// Failed requests to healthy pools while another pool's site is broken.
    OtherPoolFailures,
    /// The longest time for which a client of short requests got no response, with a faulty network.
    LongestWaitMs,
    /// Responses that the target began after the fault of the network, and that did not arrive.
    FailedLateResponses,
    /// Downloads that did not outlast a blackout.
    FailedDownloads,
    /// Uploads that did not outlast a blackout.
    FailedUploads,
    /// For how long the event stream of a vanished client stayed open at its target.
    TargetHeldMs,
}

/// What was measured through one program in one situation.
pub(super) type Observation = BTreeMap<Measure, u64>;

/// A measure in which this build is clearly worse than one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) measure: Measure,
    pub(super) ours: u64,
    pub(super) theirs: u64,
    /// The peer's name and version.
    pub(super) peer: String,
}

/// The contents of `compare/intended.toml`, which describes the keys.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct IntendedDifferences {
    #[serde(default)]
    difference: Vec<Difference>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Difference {
    peer: String,
    features: Vec<Feature>,
    measure: Measure,
    at_most: u64,
    reason: String,
}

/// One measure, summed over several runs.
#[derive(Default)]
struct Sums {
    ours: u64,
    theirs: u64,
    runs: u64,
}

/// The measures in which `ours` is clearly worse than `theirs`.
pub(super) fn findings(ours: &Observation, theirs: &Observation, peer: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (&measure, &ours) in ours {
        if let Some(&theirs) = theirs.get(&measure)
            && ours > measure.tolerated(theirs, 1)
        {
            findings.push(Finding { measure, ours, theirs, peer: peer.to_owned() });
        }
    }
    findings
}

/// The findings of a later round that the earlier round had too. The others were noise.
pub(super) fn confirmed(earlier: &[Finding], mut later: Vec<Finding>) -> Vec<Finding> {
    later.retain(|new| {
        earlier
            .iter()
            .any(|old| old.measure.symptom() == new.measure.symptom() && old.peer == new.peer)
    });
    later
}

/// Whether the mean of these runs exceeds the margin of `measure`, or of one with the same symptom.
/// Each pair has what this build and a peer showed in one run.
pub(super) fn is_worse_on_average(measure: Measure, runs: &[[&Observation; 2]]) -> bool {
    let mut sums = BTreeMap::<Measure, Sums>::new();
    for [ours, theirs] in runs {
        for (&other, ours) in *ours {
            if other.symptom() == measure.symptom()
                && let Some(theirs) = theirs.get(&other)
            {
                let sums = sums.entry(other).or_default();
                sums.ours += ours;
                sums.theirs += theirs;
                sums.runs += 1;
            }
        }
    }

    sums.iter().any(|(measure, sums)| sums.ours > measure.tolerated(sums.theirs, sums.runs))
}

impl Measure {
    /// Measures with the same symptom confirm each other. If probes are late or wrong, chance
    /// decides which part of an outage shows it.
    fn symptom(self) -> Self {
        match self {
            Self::NoticeRecoveryMs | Self::OtherPoolFailures => Self::NoticeFailureMs,
            other => other,
        }
    }

    /// The highest value that is not clearly worse than `theirs`. Both are sums over `runs` runs.
    fn tolerated(self, theirs: u64, runs: u64) -> u64 {
        match self {
            Self::WrongResponses
            | Self::LostMessages
            | Self::RequestsOverLimit
            | Self::OtherPoolFailures
            | Self::FailedLateResponses
            | Self::FailedDownloads
            | Self::FailedUploads => theirs,
            // TCP doubles its pauses between retransmissions, so a blackout can cost twice its length.
            Self::LongestWaitMs => 2 * theirs + 2000 * runs,
            Self::TargetHeldMs => theirs + 10_000 * runs,
            Self::FailedRequests | Self::MovedClients => theirs + theirs / 2,
            Self::TargetConnections => theirs + theirs / 2 + 12 * runs,
            // A peer that probes less often than configured is not better.
            Self::ProbesPercent => theirs.max(100 * runs) * 2,
            Self::ImbalancePercent => theirs + 40 * runs,
            Self::BadTargetPercent | Self::UnprobedSitesPercent => theirs + 25 * runs,
            // Above the cost of a debug build, and below the 40 ms of a delayed acknowledgement.
            Self::FirstByteMs | Self::FirstResponseMs | Self::NextResponseMs => {
                theirs + theirs / 2 + 22 * runs
            }
            // A change falls anywhere between two probes.
            Self::NoticeFailureMs | Self::NoticeRecoveryMs => theirs + theirs / 4 + 2000 * runs,
        }
    }
}

impl IntendedDifferences {
    pub(super) fn load() -> Result<Self> {
        Self::parse(&crate::template::render("compare/intended.toml", &minijinja::context! {})?)
    }

    fn parse(text: &str) -> Result<Self> {
        let intended: Self = toml::from_str(text)?;
        for Difference { peer, reason, .. } in &intended.difference {
            ensure!(
                !peer.is_empty() && !reason.trim().is_empty(),
                "each intended difference needs a peer and a reason"
            );
        }
        Ok(intended)
    }

    pub(super) fn contains(&self, situation: &Situation, finding: &Finding) -> bool {
        self.difference.iter().any(|difference| {
            difference.measure == finding.measure
                && finding.ours <= difference.at_most
                && finding.peer.starts_with(&difference.peer)
                && difference.features.iter().all(|feature| situation.has(*feature))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Measure::*;
    use super::*;

    const ENTRY: &str = "[[difference]]\npeer = 'HAProxy'\nfeatures = ['tcp', 'limit']\n\
                         measure = 'moved-clients'\nat_most = 9\nreason = 'Why.'";

    fn finding(measure: Measure, ours: u64, peer: &str) -> Finding {
        Finding { measure, ours, theirs: 0, peer: peer.to_owned() }
    }

    #[test]
    fn only_clearly_worse_values_are_findings() {
        for (measure, theirs, similar, worse) in [
            (FirstByteMs, 3, 20, 204),
            (FirstResponseMs, 3, 20, 44),
            (TargetConnections, 8, 20, 300),
            (NoticeFailureMs, 2000, 3500, 8000),
            (FailedRequests, 0, 0, 1),
            (FailedRequests, 100, 130, 200),
            (ProbesPercent, 3, 120, 400),
            (ImbalancePercent, 0, 25, 100),
            (OtherPoolFailures, 0, 0, 1),
            (FailedUploads, 0, 0, 1),
            (LongestWaitMs, 3000, 5000, 30_000),
            (TargetHeldMs, 120_000, 125_000, 150_000),
        ] {
            let count = |ours, theirs| {
                findings(&[(measure, ours)].into(), &[(measure, theirs)].into(), "peer").len()
            };
            let counts = [count(worse, theirs), count(similar, theirs), count(theirs, worse)];
            assert_eq!(counts, [1, 0, 0], "{measure:?}");
        }
    }

    #[test]
    fn a_finding_must_recur_with_the_same_symptom_and_peer() {
        let later = vec![
            finding(FirstByteMs, 50, "a"),
            finding(FirstByteMs, 50, "b"),
            finding(FailedRequests, 50, "a"),
        ];
        assert_eq!(confirmed(&[finding(FirstByteMs, 60, "a")], later.clone()), later[..1]);

        let recovery = vec![finding(NoticeRecoveryMs, 9000, "a")];
        assert_eq!(confirmed(&[finding(NoticeFailureMs, 9000, "a")], recovery.clone()), recovery);
    }

    #[test]
    fn the_mean_has_the_margin_of_a_single_run() {
        for (measure, ours, theirs, is_worse) in [
            (FailedRequests, [2, 2, 2, 1, 1, 1], [1, 1, 1, 2, 3, 1], false),
            (FailedRequests, [2; 6], [1; 6], true),
            (FailedRequests, [1, 1, 1, 0, 0, 0], [0; 6], true),
            (WrongResponses, [1, 1, 1, 0, 0, 0], [0; 6], true),
            (FirstByteMs, [28; 6], [4; 6], false),
            (FirstByteMs, [29; 6], [4; 6], true),
            (ProbesPercent, [200; 6], [3; 6], false),
            (ProbesPercent, [201; 6], [3; 6], true),
        ] {
            let [ours, theirs] = [ours, theirs]
                .map(|values| values.map(|value| Observation::from([(measure, value)])));
            let runs: Vec<_> = ours.iter().zip(&theirs).map(<[_; 2]>::from).collect();
            assert_eq!(is_worse_on_average(measure, &runs), is_worse, "{runs:?}");
        }
    }

    #[test]
    fn only_the_mean_of_the_same_symptom_confirms_a_finding() {
        let ours = Observation::from([(NoticeRecoveryMs, 9000), (FailedRequests, 0)]);
        let theirs = Observation::from([(NoticeRecoveryMs, 1000), (FailedRequests, 0)]);

        assert!(is_worse_on_average(NoticeFailureMs, &[[&ours, &theirs]]));
        assert!(!is_worse_on_average(FailedRequests, &[[&ours, &theirs]]));
    }

    #[test]
    fn an_intended_difference_excuses_only_what_it_names() {
        let intended = IntendedDifferences::parse(ENTRY).unwrap();
        for (situation, finding, is_intended) in [
            ("tcp+limit+client-tls", finding(MovedClients, 9, "HAProxy 2.6"), true),
            ("tcp", finding(MovedClients, 9, "HAProxy 2.6"), false),
            ("tcp+limit", finding(MovedClients, 10, "HAProxy 2.6"), false),
            ("tcp+limit", finding(FailedRequests, 9, "HAProxy 2.6"), false),
            ("tcp+limit", finding(MovedClients, 9, "evenkeel 0.4.0"), false),
        ] {
            let found = intended.contains(&situation.parse().unwrap(), &finding);
            assert_eq!(found, is_intended, "{situation}: {finding:?}");
        }
    }

    #[test]
    fn intended_differences_need_a_reason_and_known_names() {
        assert!(IntendedDifferences::load().is_ok());
        for part in ["Why.", "HAProxy", "limit", "moved-"] {
            assert!(IntendedDifferences::parse(&ENTRY.replace(part, "")).is_err(), "{part}");
        }
    }
}
