//! Follows sampled redirects, to find those that never arrive.

use std::collections::BTreeMap;
use std::time::Duration;

/// With more URLs, all are forgotten. A loop shows again with its next round.
const MAX_URLS: usize = 4096;
/// A longer chain counts as a loop, as when a path grows with each round.
const MAX_CHAIN_LENGTH: usize = 8;
/// A redirect that has not been seen for this long may no longer exist.
const MAX_AGE: Duration = Duration::from_secs(10);
/// The redirects of a loop must exist together for this long. A change that reverses a redirect
/// shows both directions for a moment.
const MIN_OVERLAP: Duration = Duration::from_secs(1);

/// Where URLs have recently redirected to. URLs are known by their hashes.
#[derive(Debug, Default)]
pub struct RedirectGraph(BTreeMap<u32, Edge>);

#[derive(Debug, Clone, Copy)]
struct Edge {
    to: u32,
    first_seen: Duration,
    last_seen: Duration,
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

        let mut url = to;
        for _ in 0..MAX_CHAIN_LENGTH {
            match self.recent(url, now) {
                _ if url == from => break,
                Some(next) if next.last_seen >= first_seen + MIN_OVERLAP => url = next.to,
                _ => return false,
            }
        }
        true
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
