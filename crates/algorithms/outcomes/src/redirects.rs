//! Follows sampled redirects, to find those that never arrive.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_types::TargetId;

use crate::observations::RequestSample;

/// With more URLs, all are forgotten. A loop shows again with its next round.
const MAX_URLS: usize = 4096;
/// A longer chain counts as a loop, as when a path grows with each round.
const MAX_CHAIN_LENGTH: usize = 8;
/// A redirect that has not been seen for this long may no longer exist.
const MAX_AGE: Duration = Duration::from_secs(10);
/// The redirects of a loop must exist together for this long. A change that reverses a redirect
/// shows both directions for a moment.
const MIN_OVERLAP: Duration = Duration::from_secs(1);
/// One sample may stand for hundreds of requests, so fewer say nothing about their share.
const MIN_LOOPING_SAMPLES: u64 = 5;

/// Counts the requests that some targets would redirect in a loop, if they had all the traffic.
#[derive(Debug, Default)]
pub struct LoopCounter {
    targets: Vec<TargetId>,
    /// The redirects of these targets, and those of routes.
    graph: RedirectGraph,
    samples: u64,
    requests: u64,
    /// For each page to which the targets redirect other pages: the samples, and their requests.
    destinations: BTreeMap<u32, (u64, u64)>,
}

/// Where URLs have recently redirected to. URLs are known by their hashes.
#[derive(Debug, Default)]
pub struct RedirectGraph(BTreeMap<u32, Edge>);

/// Where the redirects from a URL lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RedirectChain {
    /// The redirects reach a URL that does not redirect.
    Arrives,
    /// The redirects lead back to the first URL.
    Cycle {
        /// The number of redirects.
        length: usize,
        /// The lowest hash of their URLs, which identifies the cycle.
        lowest_url: u32,
    },
    /// The redirects go on without returning to the first URL.
    Endless,
}

#[derive(Debug, Clone, Copy)]
struct Edge {
    to: u32,
    first_seen: Duration,
    last_seen: Duration,
}

impl LoopCounter {
    /// A counter for the requests to these targets.
    pub fn new(targets: Vec<TargetId>) -> Self {
        Self { targets, ..Self::default() }
    }

    /// Takes any sample, and ignores those of other targets.
    pub fn handle_sample(&mut self, sample: &RequestSample, now: Duration) {
        let target = sample.facts.target;
        if target.is_some_and(|target| !self.targets.contains(&target)) {
            return;
        }

        if let Some(by_page) = sample.facts.redirect.filter(|by_page| by_page.from != by_page.to)
            && target.is_some()
            && (self.destinations.len() < MAX_URLS || self.destinations.contains_key(&by_page.to))
        {
            let (samples, requests) = self.destinations.entry(by_page.to).or_default();
            *samples += 1;
            *requests += sample.weight;
        }

        let Some(redirect) = sample.facts.exact_redirect else { return };
        if self.graph.handle_redirect(redirect.from, redirect.to, now) && target.is_some() {
            self.samples += 1;
            self.requests += sample.weight;
        }
    }

    /// About how many requests were redirected from other pages to the most frequent destination.
    pub fn diverted(&self) -> u64 {
        let frequent =
            self.destinations.values().filter(|(samples, _)| *samples >= MIN_LOOPING_SAMPLES);
        frequent.map(|(_, requests)| *requests).max().unwrap_or(0)
    }

    /// About how many requests were part of a loop.
    pub fn looping(&self) -> u64 {
        if self.samples < MIN_LOOPING_SAMPLES { 0 } else { self.requests }
    }
}

impl RedirectChain {
    /// Follows the redirects from `start`. `destination` gives the URL that a URL redirects to.
    pub fn follow(start: u32, destination: &dyn Fn(u32) -> Option<u32>) -> Self {
        let mut url = start;
        let mut lowest_url = start;

        for length in 1..=MAX_CHAIN_LENGTH {
            let Some(next) = destination(url) else { return Self::Arrives };
            if next == start {
                return Self::Cycle { length, lowest_url };
            }
            url = next;
            lowest_url = lowest_url.min(next);
        }
        if destination(url).is_some() { Self::Endless } else { Self::Arrives }
    }
}

impl RedirectGraph {
    /// Records a redirect, and returns whether it leads into a loop.
    pub fn handle_redirect(&mut self, from: u32, to: u32, now: Duration) -> bool {
        if self.0.len() >= MAX_URLS {
            self.0.clear();
        }

        let known = self.recent(from, now).filter(|edge| edge.to == to);
        let first_seen = known.map_or(now, |edge| edge.first_seen);
        self.0.insert(from, Edge { to, first_seen, last_seen: now });

        let destination = |url| {
            let edge = self.recent(url, now)?;
            let overlaps = url == from || edge.last_seen >= first_seen + MIN_OVERLAP;
            overlaps.then_some(edge.to)
        };
        RedirectChain::follow(from, &destination) != RedirectChain::Arrives
    }

    fn recent(&self, from: u32, now: Duration) -> Option<Edge> {
        self.0.get(&from).copied().filter(|edge| edge.last_seen + MAX_AGE > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the last of these redirects, which are a second apart, leads into a loop.
    fn ends_in_loop(redirects: &[(u32, u32)]) -> bool {
        let mut graph = RedirectGraph::default();
        let mut is_loop = false;
        for (second, (from, to)) in (0..).zip(redirects) {
            is_loop = graph.handle_redirect(*from, *to, Duration::from_secs(second));
        }
        is_loop
    }

    #[test]
    fn a_cycle_is_a_loop_but_a_chain_or_a_reversed_redirect_is_not() {
        assert!(ends_in_loop(&[(1, 1)]));
        assert!(ends_in_loop(&[(1, 2), (2, 1), (1, 2)]));
        assert!(!ends_in_loop(&[(1, 2), (2, 3), (1, 2)]));
        assert!(!ends_in_loop(&[(1, 2), (1, 2), (2, 1), (2, 1), (2, 1)]));
    }
}
