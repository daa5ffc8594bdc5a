//! The sampled requests of the last minute, and which paths have worked before.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::IpAddr;

use evenkeel_outcomes::{HISTORY_SECONDS, Outcome, OutcomeClass, Progress, RequestSample, SiteKey};

/// How long a sample is kept.
pub(crate) const SAMPLE_SECONDS: u64 = 60;
/// Fewer samples support no statement.
pub(crate) const MIN_SAMPLES: usize = 5;
/// The most samples that are kept, at about 300 bytes each.
const MAX_SAMPLES: usize = 2048;
/// More samples of one second are thinned out.
const MAX_SAMPLES_PER_SECOND: usize = 128;
/// The same for long responses.
const MAX_LONG_RESPONSES_PER_SECOND: usize = 16;
/// The most paths whose successes are remembered.
const MAX_WORKING_PATHS: usize = 1024;
/// Parts of the paths that scanners try on every server.
const SCANNED_PATHS: [&str; 7] =
    ["/.", "/wp-", "xmlrpc", "phpmyadmin", "/cgi-bin", "/actuator", "/vendor/"];

/// The recent samples, in bounded memory.
#[derive(Debug, Default)]
pub struct Samples {
    /// The oldest first. Requests that still wait are among those of the newest second.
    recent: VecDeque<Sample>,
    /// One sample for each second in which a long response has occupied a target, the oldest first.
    long_responses: VecDeque<Sample>,
    working: HashMap<(SiteKey, String), WorkingPath>,
}

/// One sampled request.
#[derive(Debug)]
pub struct Sample {
    /// The second at which the sample was added.
    pub second: u64,
    /// The method and the path, with `*` in place of IDs; `None` without an HTTP request.
    pub path: Option<String>,
    /// What the worker has reported.
    pub request: RequestSample,
}

/// The successes of a path.
#[derive(Debug)]
pub(super) struct WorkingPath {
    pub(super) last_second: u64,
    pub(super) last_client: Option<IpAddr>,
    pub(super) shortest_us: u64,
}

impl Samples {
    /// Adds the samples of the second `now`, and forgets old ones.
    pub(super) fn add(&mut self, samples: Vec<RequestSample>, now: u64) {
        self.recent.retain(|one| one.outcome().is_some() && one.second + SAMPLE_SECONDS > now);
        self.working.retain(|_, path| path.last_second + HISTORY_SECONDS > now);

        for sample in thin_out(samples, MAX_SAMPLES_PER_SECOND, now) {
            self.remember_success(&sample);
            if self.recent.len() == MAX_SAMPLES {
                self.recent.pop_front();
            }
            self.recent.push_back(sample);
        }
    }

    /// Adds the long responses of the second `now`, and forgets old ones.
    pub(super) fn add_long_responses(&mut self, samples: Vec<RequestSample>, now: u64) {
        self.long_responses.retain(|one| one.second + SAMPLE_SECONDS > now);
        self.long_responses.extend(thin_out(samples, MAX_LONG_RESPONSES_PER_SECOND, now));
    }

    pub(super) fn long_responses(&self) -> impl Iterator<Item = &Sample> {
        self.long_responses.iter()
    }

    /// All samples, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Sample> {
        self.recent.iter()
    }

    /// The recent successes of a sample's path, if it has had any.
    pub(super) fn successes_of(&self, sample: &Sample) -> Option<&WorkingPath> {
        self.working.get(&sample.path_key()?)
    }

    /// Returns true if a sample's path worked a while before it, and has not since.
    pub(super) fn has_stopped_working(&self, sample: &Sample) -> bool {
        const MIN_BROKEN_SECONDS: u64 = 3;

        let successes = self.successes_of(sample);
        successes.is_some_and(|path| path.last_second + MIN_BROKEN_SECONDS < sample.second)
    }

    /// How many ordinary requests one sample stands for at present.
    pub(super) fn stride(&self) -> u64 {
        const INSPECTED: usize = 32;

        let now = self.recent.back().map_or(0, |sample| sample.second);
        let newest = self.recent.iter().rev().take(INSPECTED).filter(|one| one.second + 2 >= now);
        newest.map(|sample| sample.request.weight).max().unwrap_or(1)
    }

    /// Returns true if as many successes as `samples` stand for would have been sampled too. Only then
    /// does their absence mean something.
    pub(super) fn would_show(&self, samples: &[&Sample]) -> bool {
        weight(samples) >= 5 * self.stride()
    }

    fn remember_success(&mut self, sample: &Sample) {
        let (true, Some(key)) = (sample.is(OutcomeClass::Succeeded), sample.path_key()) else {
            return;
        };

        let earlier_us = self.working.get(&key).map(|path| path.shortest_us);
        if earlier_us.is_some() || self.working.len() < MAX_WORKING_PATHS {
            let path = WorkingPath {
                last_second: sample.second,
                last_client: sample.request.facts.client,
                shortest_us: sample.request.latency_us.min(earlier_us.unwrap_or(u64::MAX)),
            };
            self.working.insert(key, path);
        }
    }
}

impl Sample {
    /// `None` while the request waits.
    pub fn outcome(&self) -> Option<Outcome> {
        match self.request.progress {
            Progress::Ended(outcome) => Some(outcome),
            Progress::Waiting(_) => None,
        }
    }

    pub(super) fn is(&self, class: OutcomeClass) -> bool {
        self.outcome().is_some_and(|outcome| outcome.class() == class)
    }

    /// Returns true for a path that scanners try on every server.
    fn has_scanned_path(&self) -> bool {
        let path = self.path.as_deref().unwrap_or_default();
        SCANNED_PATHS.iter().any(|part| path.contains(part))
    }

    /// The site and the path; `None` without an HTTP request.
    pub fn path_key(&self) -> Option<(SiteKey, String)> {
        Some((self.request.scope.site.clone(), self.path.clone()?))
    }
}

/// The samples that match.
pub(crate) fn matching<'s>(
    samples: &[&'s Sample],
    matches: impl Fn(&Sample) -> bool,
) -> Vec<&'s Sample> {
    samples.iter().copied().filter(|sample| matches(sample)).collect()
}

/// How many requests some samples stand for.
pub fn weight(samples: &[&Sample]) -> u64 {
    samples.iter().map(|sample| sample.request.weight).sum()
}

/// The median latency of the requests that some samples stand for; 0 without any.
pub fn median_us(samples: &[&Sample]) -> u64 {
    let mut sorted = samples.to_vec();
    sorted.sort_by_key(|sample| sample.request.latency_us);

    let mut rank = weight(samples).div_ceil(2);
    for Sample { request, .. } in sorted {
        if rank <= request.weight {
            return request.latency_us;
        }
        rank -= request.weight;
    }
    0
}

/// Groups the samples that have a key. The group with the most requests comes first.
pub fn grouped<'s, K: Ord>(
    samples: &[&'s Sample],
    key: fn(&'s Sample) -> Option<K>,
) -> Vec<(K, Vec<&'s Sample>)> {
    let mut groups = BTreeMap::<K, Vec<_>>::new();
    for sample in samples {
        if let Some(key) = key(sample) {
            groups.entry(key).or_default().push(*sample);
        }
    }

    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_cached_key(|(_, group)| Reverse(weight(group)));
    groups
}

pub(super) fn by_path<'s>(samples: &[&'s Sample]) -> Vec<(&'s str, Vec<&'s Sample>)> {
    grouped(samples, |sample| sample.path.as_deref())
}

/// Groups the samples by their client, the busiest first.
pub fn by_client<'s>(samples: &[&'s Sample]) -> Vec<(IpAddr, Vec<&'s Sample>)> {
    grouped(samples, |sample| sample.request.facts.client)
}

/// A scanner seldom repeats a path, or tries well-known ones.
pub(super) fn is_scan(rejected: &[&Sample]) -> bool {
    let scanned = matching(rejected, Sample::has_scanned_path);
    scanned.len() * 5 > rejected.len() || by_path(rejected).len() * 3 > rejected.len()
}

/// Keeps at most `max_samples` of one second, with the weight of all.
fn thin_out(
    samples: Vec<RequestSample>,
    max_samples: usize,
    second: u64,
) -> impl Iterator<Item = Sample> {
    let step = samples.len().div_ceil(max_samples).max(1);

    samples.into_iter().skip(second as usize % step).step_by(step).map(move |mut request| {
        request.weight *= step as u64;
        let path = request.facts.line.text().map(|line| without_ids(&line));
        Sample { second, path, request }
    })
}

/// Turns `GET /users/17;jsessionid=a` into `GET /users/*`. Numbers and long segments with a digit
/// count as IDs, which also hides most tokens.
fn without_ids(line: &str) -> String {
    const MIN_TOKEN_CHARS: usize = 16;

    let mut segments = Vec::new();
    for segment in line.split('/') {
        let segment = segment.split(';').next().unwrap_or_default();
        // The digits of an escape are no part of an ID.
        let text = percent_encoding::percent_decode_str(segment).decode_utf8_lossy();
        let digits = text.bytes().filter(u8::is_ascii_digit).count();

        let is_id = digits > 0 && (digits == text.len() || text.chars().count() >= MIN_TOKEN_CHARS);
        segments.push(if is_id { "*" } else { segment });
    }
    segments.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoded_word_is_no_id() {
        let word = "%D0%BF%D1%80%D0%B8%D0%B2%D0%B5%D1%82";
        assert_eq!(without_ids(&format!("GET /{word}/17")), format!("GET /{word}/*"));
        assert_eq!(without_ids("GET /reset/4f9ac1d2e7b3%2Bd5c8a"), "GET /reset/*");
    }
}
