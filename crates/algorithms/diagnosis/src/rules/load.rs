//! Finds workers without time to spare, and a client that sends most requests.

use evenkeel_admin_api::{ProblemKind, Severity};
use evenkeel_humanize::latency;
use evenkeel_outcomes::{OutcomeClass, WorkerLoad};

use super::evidence;
use crate::finding::{Finding, FindingKey, percent};
use crate::samples::{Sample, by_client, by_path, matching, weight};
use crate::traffic::{Traffic, WINDOW_SECONDS};

/// A client with fewer requests per second is not busy.
const MIN_CLIENT_RATE: u64 = 15;
/// A busy client sends this many times as many requests as the next one.
const MIN_CLIENT_FACTOR: u64 = 5;

/// The finding gets its severity from the slow requests that it explains.
pub(super) fn saturated_workers(loads: &[WorkerLoad]) -> Option<Finding> {
    let saturated = || loads.iter().filter(|load| load.is_saturated());
    let worst = saturated().max_by_key(|load| load.delay)?;

    let message = match (saturated().count(), loads.len()) {
        (_, 1) => "The worker is saturated".to_owned(),
        (1, all) => format!("One of {all} workers is saturated"),
        (count, all) => format!("{count} of {all} workers are saturated"),
    };
    let key = FindingKey::new(ProblemKind::WorkerSaturated, None);
    let mut finding = Finding::new(key, Severity::Notice, &message);

    let share = percent(worst.busy.as_millis() as u64, worst.elapsed.as_millis() as u64);
    let delay = latency(worst.delay.as_micros() as u64, 1);
    finding.add_evidence(&format!(
        "A worker is busy for {share} of its time, and delays each step of a request by about {delay}"
    ));
    Some(finding)
}

/// A single client is not reported, since it takes nothing from others.
pub(super) fn busy_client(traffic: &Traffic<'_>) -> Option<Finding> {
    let all: Vec<_> = traffic.samples.iter().collect();
    let recent = matching(&all, |sample| {
        sample.outcome().is_some() && sample.second + WINDOW_SECONDS > traffic.now
    });

    let clients = by_client(&recent);
    let (client, own) = clients.first()?;
    let requests = weight(own);
    let next = clients.get(1).map_or(0, |(_, samples)| weight(samples));

    let rate = requests / WINDOW_SECONDS;
    let dominates = requests * 2 > weight(&recent) && requests >= next * MIN_CLIENT_FACTOR;
    if rate < MIN_CLIENT_RATE || !dominates || by_client(&all).len() < 2 || is_mostly_rejected(own)
    {
        return None;
    }

    let share = percent(requests, weight(&recent));
    let message = format!("Client {client} sends about {share} of all requests");
    let key = FindingKey::new(ProblemKind::BusyClient, None);
    let mut finding = Finding::new(key, Severity::Notice, &message);

    finding.add_evidence(&format!("That is about {rate} per second"));
    if let Some((path, _)) = by_path(own).first() {
        finding.add_evidence(&format!("The most frequent one is {path}"));
    }
    if let Some(proxy) = evidence::untrusted_proxy(own) {
        evidence::add_untrusted_proxy(&mut finding, proxy);
    }
    Some(finding)
}

/// A scanner, or a client that a rate limit stops, is left to the rule for rejections.
fn is_mostly_rejected(samples: &[&Sample]) -> bool {
    let rejected = matching(samples, |sample| sample.is(OutcomeClass::Rejected));
    weight(&rejected) * 2 > weight(samples)
}
