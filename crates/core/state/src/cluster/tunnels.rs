//! The tunnels and links of this process, as the control plane sees them. Workers write the
//! counters, but do not own the lists.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Instant;

use arc_swap::ArcSwap;
use crossbeam_utils::CachePadded;
use evenkeel_types::{
    AgentId, AgentKind, ClientAddr, NodeName, PoolName, Reason, TargetName, Weight, WorkerId,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::old_agents::OldAgents;
use crate::counters::{Histogram, TargetTotals};

/// One connection of an agent to this process.
#[derive(Debug)]
pub struct TunnelLive {
    /// The agent that opened it.
    pub agent: AgentId,
    /// What the agent serves.
    pub endpoint: PoolName,
    /// Its name as a target.
    pub name: Option<TargetName>,
    /// Its weight as a target.
    pub weight: Weight,
    /// It serves a range of ports.
    pub has_ports: bool,
    /// The traffic that it serves.
    pub kind: AgentKind,
    /// Whose token it has. The lock is held only for a copy.
    pub token_owner: Mutex<Option<Arc<str>>>,
    /// Where it comes from.
    pub client: ClientAddr,
    /// When it was made.
    pub since: Instant,
    /// How many streams it had lately.
    pub streams: AtomicU32,
    /// How many of them were handed over by other workers.
    pub cross_worker_streams: AtomicU32,
    /// It is being moved or closed.
    pub is_leaving: AtomicBool,
    /// Sends commands to the worker that owns it.
    pub commands: mpsc::Sender<TunnelCommand>,
}

/// A command from the control plane to a tunnel. Commands with a sender get one response, unless
/// the tunnel ends first.
#[derive(Debug)]
pub enum TunnelCommand {
    /// The agent should open another tunnel, to this node at this address. The response carries the
    /// error if it could not.
    Connect(NodeName, String, mpsc::Sender<Result<(), TunnelCommandError>>),
    /// Close the tunnel without losing anything. If its streams can neither finish nor continue
    /// elsewhere, it stays open, and there is no response.
    Retire(mpsc::Sender<RetiredStreams>),
    /// End it at once: its agent has broken the protocol.
    Expel(Reason),
}

/// Why an agent has not carried out a command.
#[derive(Debug, thiserror::Error)]
pub enum TunnelCommandError {
    /// The address in the command is invalid.
    #[error("{0:?} is not an address")]
    BadAddress(String),
    /// No stream to the agent could be opened.
    #[error("{}", .0.meaning())]
    NoStream(Reason),
    /// The agent has responded with this error.
    #[error("{0}")]
    Failed(String),
    /// The stream has ended or timed out without a response.
    #[error("the agent did not respond")]
    NoResponse,
}

/// What became of the streams of a tunnel that was closed.
#[derive(Debug, Clone, Copy, Default)]
pub struct RetiredStreams {
    /// They ended by themselves.
    pub finished: usize,
    /// They continue in another tunnel.
    pub switched: usize,
}

/// A worker's connection to another node.
#[derive(Debug)]
pub struct LinkLive {
    /// Where it leads.
    pub node: NodeName,
    /// The worker that owns it.
    pub worker: WorkerId,
    /// When it was made.
    pub since: Instant,
    /// How many streams it had lately.
    pub streams: AtomicU32,
    /// How long the latest ping took; 0 before the first.
    pub round_trip_us: AtomicU64,
    /// In both directions.
    pub bytes: AtomicU64,
}

/// What one worker counts for its resumable streams.
#[derive(Debug, Default)]
pub struct ResumeCounters {
    /// How long each resumed stream took to find its next tunnel.
    pub gaps: Histogram,
    replay_bytes: AtomicU64,
}

impl ResumeCounters {
    /// Records that a stream's replay buffer changed from `before` to `now` bytes. Only for the
    /// owning worker.
    #[inline]
    pub fn keep(&self, before: usize, now: usize) {
        self.replay_bytes
            .store(self.replay_bytes.load(Relaxed) + now as u64 - before as u64, Relaxed);
    }
}

/// All tunnels and links of this process.
#[derive(Debug, Default)]
pub struct TunnelRegistry {
    /// Sorted by agent.
    list: ArcSwap<Vec<Arc<TunnelLive>>>,
    /// Only the control plane takes this lock.
    links: Mutex<Vec<Weak<LinkLive>>>,
    /// What all tunnels have ever carried, in both directions.
    pub bytes: AtomicU64,
    /// Streams that resumed after losing their path to an agent.
    pub resumed: AtomicU64,
    /// Streams that found no other path.
    pub lost: AtomicU64,
    /// The agents that are still connected after an upgrade has replaced this process.
    pub old_agents: OldAgents,
    worker_counters: Box<[CachePadded<ResumeCounters>]>,
    is_used: AtomicBool,
    violations: SharedReasonCounters,
    link_ends: SharedReasonCounters,
}

/// A count for each reason, to which any worker may add.
#[derive(Debug)]
struct SharedReasonCounters([AtomicU64; Reason::ALL.len()]);

impl Default for SharedReasonCounters {
    fn default() -> Self {
        Self([const { AtomicU64::new(0) }; _])
    }
}

impl SharedReasonCounters {
    fn count(&self, reason: Reason) {
        self.0[reason as usize].fetch_add(1, Relaxed);
    }

    /// Those that have occurred, by name.
    fn named(&self) -> BTreeMap<&'static str, u64> {
        let counts = Reason::ALL.iter().zip(&self.0);
        let counts = counts.map(|(reason, count)| (reason.as_str(), count.load(Relaxed)));
        counts.filter(|(_, count)| *count > 0).collect()
    }
}

impl TunnelRegistry {
    pub(crate) fn new(workers: usize) -> Self {
        Self {
            worker_counters: (0..workers).map(|_| CachePadded::default()).collect(),
            ..Self::default()
        }
    }

    /// Records that a tunnel or a link has traffic.
    #[inline]
    pub fn mark_used(&self) {
        // Workers would contend for the cache line if each call wrote to it.
        if !self.is_used.load(Relaxed) {
            self.is_used.store(true, Relaxed);
        }
    }

    /// Whether there has been such traffic since the last call.
    pub fn take_used(&self) -> bool {
        self.is_used.swap(false, Relaxed)
    }

    /// Where a worker counts.
    pub fn counters(&self, worker: WorkerId) -> &ResumeCounters {
        &self.worker_counters[usize::from(worker.0)]
    }

    /// The gaps of all resumed streams, as latencies.
    pub fn gaps(&self) -> TargetTotals {
        let mut sum = TargetTotals::default();
        self.worker_counters.iter().for_each(|counters| counters.gaps.add_to(&mut sum));
        sum
    }

    /// The bytes that all resumable streams keep for replay in case their path is lost.
    pub fn replay_bytes(&self) -> u64 {
        self.worker_counters.iter().map(|counters| counters.replay_bytes.load(Relaxed)).sum()
    }

    /// The tunnels that requests can use. It is the same `Arc` for as long as nothing changes.
    pub fn list(&self) -> Arc<Vec<Arc<TunnelLive>>> {
        self.list.load_full()
    }

    /// Replaces the list.
    pub fn publish(&self, mut list: Vec<Arc<TunnelLive>>) {
        list.sort_by_cached_key(|tunnel| tunnel.agent);
        self.list.store(Arc::new(list));
    }

    /// Whether the agent has a tunnel that is not leaving. When a node stops, each of thousands of
    /// tunnels calls this repeatedly, so it must not scan the whole list.
    pub fn has_staying(&self, agent: AgentId) -> bool {
        let list = self.list();
        let first = list.partition_point(|tunnel| tunnel.agent < agent);
        let mut own = list[first..].iter().take_while(|tunnel| tunnel.agent == agent);
        own.any(|tunnel| !tunnel.is_leaving.load(Relaxed))
    }

    /// An agent has broken the protocol within a resumable stream. It loses the tunnels that it has
    /// to this process.
    pub fn expel(&self, agent: AgentId, reason: Reason) {
        self.violations.count(reason);
        for tunnel in self.list().iter().filter(|tunnel| tunnel.agent == agent) {
            // A tunnel that is busy with another command is closed after the next violation.
            let _ = tunnel.commands.try_send(TunnelCommand::Expel(reason));
        }
    }

    /// How often that has happened, by the name of the reason.
    pub fn violations(&self) -> BTreeMap<&'static str, u64> {
        self.violations.named()
    }

    /// A link has ended, whichever node had opened it.
    pub fn count_link_end(&self, end: Reason) {
        self.link_ends.count(end);
    }

    /// How often that has happened, by the name of the reason. The usual one is always there.
    pub fn link_ends(&self) -> BTreeMap<&'static str, u64> {
        let mut ends = self.link_ends.named();
        ends.entry(Reason::ClientClosed.as_str()).or_default();
        ends
    }

    /// Lists a link for as long as it exists.
    pub fn add_link(&self, link: Weak<LinkLive>) {
        let mut links = self.links.lock();
        links.retain(|link| link.strong_count() > 0);
        links.push(link);
    }

    /// The links that this process has opened.
    pub fn links(&self) -> Vec<Arc<LinkLive>> {
        self.links.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_stays_if_any_of_its_own_tunnels_does() {
        let tunnel = |(agent, is_leaving)| {
            Arc::new(TunnelLive {
                agent: AgentId(agent),
                has_ports: false,
                kind: AgentKind::Unknown,
                endpoint: PoolName::new("app").unwrap(),
                name: None,
                weight: Weight::ONE,
                token_owner: Mutex::default(),
                client: ClientAddr::Unix,
                since: Instant::now(),
                streams: AtomicU32::new(0),
                cross_worker_streams: AtomicU32::new(0),
                is_leaving: AtomicBool::new(is_leaving),
                commands: mpsc::channel(1).0,
            })
        };
        let tunnels = TunnelRegistry::default();
        tunnels
            .publish([(7, false), (5, true), (3, true), (1, false), (5, false)].map(tunnel).into());
        let staying: Vec<u64> =
            (0..9).filter(|agent| tunnels.has_staying(AgentId(*agent))).collect();
        assert_eq!(staying, [1, 5, 7]);
    }

    #[test]
    fn gaps_and_replay_bytes_of_all_workers_are_added_up() {
        let tunnels = TunnelRegistry::new(2);
        let [first, second] = [0, 1].map(|worker| tunnels.counters(WorkerId(worker)));
        first.keep(0, 700);
        second.keep(0, 20);
        first.keep(700, 300);
        assert_eq!(tunnels.replay_bytes(), 320);
        first.gaps.record(40);
        second.gaps.record(150);
        let gaps = tunnels.gaps();
        assert_eq!(gaps.latency[..3], [1, 0, 1]);
        assert_eq!(gaps.latency_sum_us, 190);
    }

    #[test]
    fn violations_on_all_workers_are_counted_by_their_reasons() {
        let tunnels = TunnelRegistry::default();
        std::thread::scope(|scope| {
            for reason in [Reason::BadFrame, Reason::BadFrame, Reason::PingFlood] {
                let tunnels = &tunnels;
                scope.spawn(move || (0..1_000).for_each(|_| tunnels.expel(AgentId(7), reason)));
            }
        });
        assert_eq!(
            tunnels.violations(),
            BTreeMap::from([("bad-frame", 2_000), ("ping-flood", 1_000)])
        );
    }
}
