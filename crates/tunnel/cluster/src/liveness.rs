//! Failure detection: which nodes are alive. No I/O; `now` is the time since any fixed moment.
//!
//! ```text
//! discovered ──heartbeat rises──▶ reported state ──silent or refused──▶ unreachable ──▶ forgotten
//!                                    ▲    └──announces exit──▶ left ─────────│────────▶ forgotten
//!                                    └────────────heartbeat rises────────────┘
//! ```
//!
//! Gossip keeps spreading dead nodes for a while, and a process that was suspended for long brings
//! back nodes that all others have forgotten. But a dead node's heartbeat cannot keep increasing,
//! so it is never taken for alive.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_state::NodeState;
use evenkeel_types::{NodeId, NodeName, Reason};

use crate::membership::{Member, NodePhase};

/// A node is unreachable after this much silence. Among 300 nodes, its last heartbeat takes up to
/// another second to spread.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(1750);
/// A node is forgotten after this much silence. That gives an operator or a monitor time to notice.
const FORGET_TIMEOUT: Duration = Duration::from_secs(60);
/// In how many updates a node's heartbeat must have increased. Delayed messages can cause one or
/// two increases.
const MIN_HEARTBEAT_INCREASES: u8 = 4;

#[derive(Debug)]
pub(crate) struct TrackedNode {
    pub(crate) member: Member,
    /// `None`: not known to be alive, or forgotten.
    state: Option<NodeState>,
    pub(crate) since: Duration,
    pub(crate) last_heard: Duration,
    /// Its port has refused a connection since it was last alive. Dead nodes are dialled too rarely
    /// to rely on the latest attempt alone.
    pub(crate) has_refused: bool,
    /// This node cannot connect to it, whatever others can.
    is_cut_off: bool,
    heartbeat_increases: u8,
}

impl TrackedNode {
    fn is_silent(&self, excused_until: Duration, now: Duration) -> bool {
        let is_alive = self.heartbeat_increases == MIN_HEARTBEAT_INCREASES;
        let since = if is_alive { self.last_heard.max(excused_until) } else { self.last_heard };
        now > since + SILENCE_TIMEOUT
    }

    /// Why it is unreachable.
    pub(crate) fn unreachable_reason(&self) -> Reason {
        // A firewall may refuse connections too, but the heartbeats of a dead node end.
        let is_still_heard = self.last_heard > self.since + SILENCE_TIMEOUT;
        match (self.is_cut_off, self.has_refused) {
            (true, false) => Reason::LinkFailed,
            (true, true) if is_still_heard => Reason::LinkFailed,
            (_, true) => Reason::NodeRefuses,
            (false, false) => Reason::NodeSilent,
        }
    }
}

/// A node, with its state before and now.
#[derive(Debug, PartialEq)]
pub(crate) struct StateTransition {
    pub(crate) name: NodeName,
    pub(crate) from: Option<NodeState>,
    pub(crate) to: Option<NodeState>,
}

/// Tracks the liveness of all other nodes.
#[derive(Debug, Default)]
pub(crate) struct FailureDetector {
    entries: BTreeMap<NodeId, TrackedNode>,
    last_update: Duration,
    /// The silence of living nodes counts from this time at the earliest.
    excused_until: Duration,
}

impl FailureDetector {
    /// Updates the nodes from the gossip state; called several times per second.
    pub(crate) fn update(
        &mut self,
        members: Vec<Member>,
        refuses: impl Fn(SocketAddr) -> bool,
        now: Duration,
    ) -> Vec<StateTransition> {
        // If this process was stalled, the silence is not the other nodes' doing.
        let pause = now - std::mem::replace(&mut self.last_update, now);
        let excused = if (SILENCE_TIMEOUT / 2..SILENCE_TIMEOUT * 4).contains(&pause) {
            pause
        } else {
            Duration::ZERO
        };
        self.excused_until += excused;
        let stateless = self.entries.iter().filter(|(_, entry)| entry.state.is_none());
        let mut gone: BTreeSet<NodeId> = stateless.map(|(id, _)| *id).collect();
        for member in &members {
            gone.remove(&member.identity.id);
        }
        for id in gone {
            self.entries.remove(&id);
        }
        for entry in self.entries.values_mut() {
            entry.last_heard += excused;
            let is_refusing = refuses(entry.member.identity.address);
            entry.has_refused = is_refusing
                || (entry.has_refused && entry.heartbeat_increases < MIN_HEARTBEAT_INCREASES);
            if entry.is_silent(self.excused_until, now) || is_refusing {
                entry.heartbeat_increases = 0;
            }
        }
        for member in members {
            let new = || TrackedNode {
                member: member.clone(),
                state: None,
                since: now,
                last_heard: now,
                has_refused: false,
                is_cut_off: false,
                heartbeat_increases: 0,
            };
            let entry = self.entries.entry(member.identity.id).or_insert_with(new);
            if member.heartbeat > entry.member.heartbeat {
                // The update may be as old as the pause was long.
                entry.state.take_if(|_| pause > FORGET_TIMEOUT);
                (entry.last_heard, entry.heartbeat_increases) =
                    (now, (entry.heartbeat_increases + 1).min(MIN_HEARTBEAT_INCREASES));
            }
            entry.member = member;
        }
        self.evaluate(now)
    }

    fn evaluate(&mut self, now: Duration) -> Vec<StateTransition> {
        let is_alive = |entry: &TrackedNode| {
            entry.heartbeat_increases == MIN_HEARTBEAT_INCREASES
                && entry.member.report.phase != NodePhase::Left
        };
        let names = |are_alive: bool| {
            let entries = self.entries.values().filter(move |entry| is_alive(entry) == are_alive);
            entries.map(|entry| &entry.member.identity.name)
        };
        // Sets of the exceptions are mostly empty, and then cost nothing.
        let silent: HashSet<&NodeName> = names(false).collect();
        let restarted: HashSet<NodeName> =
            names(true).filter(|name| silent.contains(*name)).cloned().collect();
        let mut transitions = Vec::new();
        for entry in self.entries.values_mut() {
            let Member { identity, report, .. } = &entry.member;
            let state = match entry.state {
                _ if is_alive(entry) && entry.is_cut_off => Some(NodeState::Unreachable),
                _ if is_alive(entry) => Some(report.state()),
                _ if restarted.contains(&identity.name) => {
                    // It was restarted, which the new entry reports.
                    entry.state = None;
                    None
                }
                Some(_) if now - entry.last_heard >= FORGET_TIMEOUT => None,
                Some(_) if report.phase == NodePhase::Left => Some(NodeState::Left),
                known => known.map(|_| NodeState::Unreachable),
            };
            if state != entry.state {
                transitions.push(StateTransition {
                    name: identity.name.clone(),
                    from: entry.state,
                    to: state,
                });
                (entry.state, entry.since) = (state, now);
            }
        }
        transitions
    }

    /// Heartbeats are not expected until this time, because gossip is slow.
    pub(crate) fn excuse_silence(&mut self, until: Duration) {
        self.excused_until = until;
    }

    /// Whether some node is unreachable, or may be joining or returning.
    pub(crate) fn is_unsettled(&self, now: Duration) -> bool {
        self.entries.values().any(|entry| match entry.state {
            Some(state) => state == NodeState::Unreachable,
            None => !entry.is_silent(Duration::ZERO, now),
        })
    }

    /// Sets which nodes this one cannot connect to, for the next update.
    pub(crate) fn set_cut_off(&mut self, is_cut_off: impl Fn(SocketAddr) -> bool) {
        for entry in self.entries.values_mut() {
            entry.is_cut_off = is_cut_off(entry.member.identity.address);
        }
    }

    /// The addresses of the nodes whose heartbeats arrive, by any way.
    pub(crate) fn heard(&self, now: Duration) -> impl Iterator<Item = SocketAddr> {
        let heard = self.nodes().filter(move |(entry, state)| {
            *state != NodeState::Left && !entry.is_silent(self.excused_until, now)
        });
        heard.map(|(entry, _)| entry.member.identity.address)
    }

    /// The nodes that are alive, or were so lately.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (&TrackedNode, NodeState)> {
        self.entries.values().filter_map(|entry| Some((entry, entry.state?)))
    }

    /// Whether some node shows signs of life, but too few so far.
    pub(crate) fn has_candidates(&self) -> bool {
        self.entries
            .values()
            .any(|entry| (1..MIN_HEARTBEAT_INCREASES).contains(&entry.heartbeat_increases))
    }
}
