//! Slows gossip down while the whole cluster is idle. `now` is the time since any fixed moment.
//!
//! Each node reports whether it is idle, and the cluster is quiet while all running nodes are. A node
//! that has traffic, a change or a doubt about another node withdraws that report, which wakes each
//! node that it reaches. Silence makes a node unreachable only while gossip is fast, so slow gossip
//! causes no false verdicts.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::SocketAddr;
use std::time::Duration;

use crate::liveness::{FailureDetector, TrackedNode};
use crate::membership::Membership;

/// A node is idle after this time without activity.
const IDLE_AFTER: Duration = Duration::from_secs(10);
/// How often a quiet node gossips, with each other node in turn.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// A node that has been silent for this long is contacted out of turn.
const CONTACT_AFTER: Duration = Duration::from_secs(7);
/// How many such nodes are contacted in a round.
const MAX_CONTACTS: usize = 4;
/// A node that has been silent for this long wakes the cluster.
const SUSPECT_AFTER: Duration = Duration::from_secs(12);
/// How long the other nodes may take to wake up.
const WAKE_DELAY: Duration = Duration::from_secs(1);

/// Decides how often one node gossips.
#[derive(Debug, Default)]
pub(crate) struct GossipPace {
    last_activity: Duration,
    /// The running nodes in the order of their turns, while the cluster is quiet.
    partners: Option<Vec<SocketAddr>>,
    next_round: Duration,
}

impl GossipPace {
    /// This node has traffic, or a change that the others must learn soon.
    pub(crate) fn handle_activity(&mut self, now: Duration) {
        self.last_activity = now;
    }

    /// What this node reports to the others.
    pub(crate) fn is_idle(&self, now: Duration) -> bool {
        now >= self.last_activity + IDLE_AFTER
    }

    /// Whether gossip is slow.
    pub(crate) fn is_quiet(&self) -> bool {
        self.partners.is_some()
    }

    /// Sets the pace of `membership`. Call it after each update of `detector`.
    pub(crate) fn poll(
        &mut self,
        own: SocketAddr,
        membership: &impl Membership,
        detector: &mut FailureDetector,
        now: Duration,
    ) {
        let has_suspect = running(detector).any(|node| now > node.last_heard + SUSPECT_AFTER);
        if has_suspect || detector.is_unsettled(now) {
            self.handle_activity(now);
        }

        if !self.is_idle(now) || running(detector).any(|node| !node.member.report.is_idle) {
            if let Some(partners) = self.partners.take() {
                membership.mute(&[]);
                partners.iter().take(MAX_CONTACTS).for_each(|to| membership.gossip_with(*to));
            }
            return;
        }

        detector.excuse_silence(now + WAKE_DELAY);
        let partners = self.partners.get_or_insert_with(|| {
            let partners = partners_of(own, detector);
            membership.mute(&partners);
            partners
        });
        if now < self.next_round || partners.is_empty() {
            return;
        }

        self.next_round = now + ROUND_INTERVAL;
        membership.gossip_with(partners[0]);
        partners.rotate_left(1);

        let mut silent: Vec<_> =
            running(detector).filter(|node| now > node.last_heard + CONTACT_AFTER).collect();
        silent.sort_by_key(|node| node.last_heard);
        for node in silent.iter().take(MAX_CONTACTS) {
            membership.gossip_with(node.member.identity.address);
        }
    }
}

/// Each node has another order, so that they do not all contact the same one.
fn partners_of(own: SocketAddr, detector: &FailureDetector) -> Vec<SocketAddr> {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let mut partners: Vec<_> = running(detector).map(|node| node.member.identity.address).collect();
    partners.sort_by_cached_key(|partner| hasher.hash_one((own, partner)));
    partners
}

fn running(detector: &FailureDetector) -> impl Iterator<Item = &TrackedNode> {
    detector.nodes().filter(|(_, state)| state.is_running()).map(|(node, _)| node)
}
