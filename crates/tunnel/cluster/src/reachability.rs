//! Which living nodes this one cannot connect to. Gossip does not show that, because it also
//! arrives through third nodes. No I/O; `now` is the time since any fixed moment.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_types::SplitMix64;

/// The time between two rounds of test connections.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A node gets a test connection if ours have been quiet for this long. In a small cluster, gossip
/// makes that rare.
const QUIET_TIMEOUT: Duration = Duration::from_secs(1);
/// How many quiet nodes are tested in a round, and how many to which a connection has failed.
const MAX_CHECKS: usize = 3;
/// Two failures this far apart, without a success between them, are no accident.
const MIN_FAILURE_SPAN: Duration = Duration::from_millis(400);

/// The outcomes of connections to each living node.
#[derive(Debug, Default)]
pub(crate) struct Reachability {
    peers: BTreeMap<SocketAddr, PeerRecord>,
    next_round: Duration,
    /// Gossip is slow and visits each node in turn, so only failing nodes are tested.
    pub(crate) is_cluster_quiet: bool,
}

#[derive(Debug)]
struct PeerRecord {
    reached_at: Duration,
    failing_since: Option<Duration>,
    is_cut_off: bool,
}

impl PeerRecord {
    fn reached(now: Duration) -> Self {
        Self { reached_at: now, failing_since: None, is_cut_off: false }
    }
}

impl Reachability {
    /// A connection to this address was made, or has delivered a message.
    pub(crate) fn handle_success(&mut self, address: SocketAddr, now: Duration) {
        self.peers.entry(address).and_modify(|peer| *peer = PeerRecord::reached(now));
    }

    /// An attempt to connect, which had `begun` at this time, has failed.
    pub(crate) fn handle_failure(&mut self, address: SocketAddr, begun: Duration, now: Duration) {
        if let Some(peer) = self.peers.get_mut(&address).filter(|peer| peer.reached_at <= begun) {
            peer.is_cut_off |= now >= *peer.failing_since.get_or_insert(now) + MIN_FAILURE_SPAN;
        }
    }

    /// Takes the addresses of the nodes that gossip shows as alive. Returns those to test now.
    pub(crate) fn poll(
        &mut self,
        alive: impl Iterator<Item = SocketAddr>,
        random: &mut SplitMix64,
        now: Duration,
    ) -> Vec<SocketAddr> {
        if now < self.next_round {
            return Vec::new();
        }
        self.next_round = now + CHECK_INTERVAL;
        let alive: BTreeSet<SocketAddr> = alive.collect();
        self.peers.retain(|address, _| alive.contains(address));
        for address in alive {
            self.peers.entry(address).or_insert_with(|| PeerRecord::reached(now));
        }
        let mut due = Vec::new();
        for is_failing in [true, false] {
            if self.is_cluster_quiet && !is_failing {
                continue;
            }

            let quiet = self.peers.iter().filter(|(_, peer)| {
                peer.failing_since.is_some() == is_failing && now >= peer.reached_at + QUIET_TIMEOUT
            });
            let mut quiet: Vec<_> = quiet.map(|(address, _)| *address).collect();
            for _ in 0..quiet.len().min(MAX_CHECKS) {
                due.push(quiet.swap_remove(random.below(quiet.len() as u64) as usize));
            }
        }
        due
    }

    /// Whether connections to this node keep failing.
    pub(crate) fn is_cut_off(&self, address: SocketAddr) -> bool {
        self.peers.get(&address).is_some_and(|peer| peer.is_cut_off)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], port))
    }

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_node_is_cut_off_from_its_second_failure_until_a_success_or_its_death() {
        let mut reachability = Reachability::default();
        let mut random = SplitMix64::new(1);
        let [near, far] = [1, 2].map(address);
        assert!(reachability.poll([near, far].into_iter(), &mut random, at(0)).is_empty());
        reachability.handle_success(near, at(900));
        assert_eq!(reachability.poll([near, far].into_iter(), &mut random, at(1000)), [far]);
        let mut fail = |begun, now| {
            [near, far].map(|node| {
                reachability.handle_failure(node, at(begun), at(now));
                reachability.is_cut_off(node)
            })
        };
        assert_eq!(fail(800, 2800), [false, false]);
        assert_eq!(fail(850, 2850), [false, false], "one incident");
        assert_eq!(fail(1500, 3500), [false, true], "the near one has responded in between");
        assert_eq!(fail(2000, 4000), [true, true]);
        reachability.handle_success(near, at(4100));
        reachability.poll([near].into_iter(), &mut random, at(4100));
        assert!(!reachability.is_cut_off(near) && !reachability.is_cut_off(far));
    }

    #[test]
    fn a_large_cluster_gets_few_tests_and_failing_nodes_are_always_among_them() {
        let mut reachability = Reachability::default();
        let mut random = SplitMix64::new(1);
        let all = || (1..=1000).map(address);
        reachability.poll(all(), &mut random, at(0));
        reachability.handle_failure(address(7), at(0), at(1));
        let due = reachability.poll(all(), &mut random, at(1000));
        assert_eq!((due.len(), due[0]), (1 + MAX_CHECKS, address(7)));
        assert!(reachability.poll(all(), &mut random, at(1499)).is_empty());
    }
}
