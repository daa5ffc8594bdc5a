//! The cluster as this node sees it: published like a snapshot, so that workers read it without a
//! lock.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use evenkeel_types::{AgentId, AgentKind, NodeId, NodeName, PoolName, Reason, TargetName, Weight};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::cluster::tunnels::RetiredStreams;
use crate::status::error_detail::ErrorDetail;

/// The state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeState {
    /// It has started, and looks for the others.
    Joining,
    /// It serves.
    Active,
    /// It serves, but is moving its agents to other nodes.
    Draining,
    /// It serves, but is short of CPU, memory or network.
    Overloaded,
    /// It serves, but agents that were sent to it have not arrived.
    Failing,
    /// It is silent, or connections to it are refused.
    Unreachable,
    /// It has shut down and announced that.
    Left,
}

impl NodeState {
    /// The word in logs and the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Active => "active",
            Self::Draining => "draining",
            Self::Overloaded => "overloaded",
            Self::Failing => "failing",
            Self::Unreachable => "unreachable",
            Self::Left => "left",
        }
    }

    /// Whether its agents can be reached through it.
    pub fn is_running(self) -> bool {
        !matches!(self, Self::Unreachable | Self::Left)
    }
}

/// The agents of one node.
pub type NodeAgents = BTreeMap<AgentId, Registration>;

/// An agent at one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    /// What it serves.
    pub endpoint: PoolName,
    /// Its name as a target.
    pub name: Option<TargetName>,
    /// Its weight as a target.
    pub weight: Weight,
    /// It serves a range of ports.
    pub has_ports: bool,
    /// The traffic that it serves.
    pub kind: AgentKind,
    /// How many tunnels it has there.
    pub tunnels: u32,
}

/// One node.
#[derive(Debug, Clone)]
pub struct Node {
    /// Its ID, which changes with each start.
    pub id: NodeId,
    /// Its name.
    pub name: NodeName,
    /// Where other nodes reach it.
    pub address: SocketAddr,
    /// Where agents reach it, if it takes any.
    pub agents_address: Option<String>,
    /// Its zone.
    pub zone: Option<String>,
    /// The version of its program.
    pub version: String,
    /// Its state.
    pub state: NodeState,
    /// Why it is not active, or has no share.
    pub reason: Option<Reason>,
    /// Since when, as an [`uptime`](crate::uptime).
    pub since: Duration,
    /// When it was last seen alive, also as an uptime.
    pub last_seen: Duration,
    /// Its agents; none if it is not running.
    pub agents: Arc<NodeAgents>,
    /// How many tunnels it should have; `None` if it takes no part in rebalancing.
    pub share: Option<u32>,
    /// How much of its weight counts.
    pub headroom_percent: u8,
    /// Its usage of CPU, memory and network.
    pub usage_percent: [u8; 3],
}

/// An agent that is connected to other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteAgent {
    /// What it serves.
    pub endpoint: PoolName,
    /// Its name as a target.
    pub name: Option<TargetName>,
    /// Its weight as a target.
    pub weight: Weight,
    /// It serves a range of ports.
    pub has_ports: bool,
    /// The traffic that it serves.
    pub kind: AgentKind,
    /// Its nodes, the best one first.
    pub nodes: Vec<NodeId>,
    /// Its priority as a target, unless it is connected to this node, too.
    pub priority: u16,
    /// How much of its weight counts likewise: the headroom of the best of its nodes, from 2 to 10.
    pub headroom_tenths: u8,
}

/// The cluster at one moment.
#[derive(Debug)]
pub struct NodeDirectory {
    /// This node.
    pub own: Node,
    /// All others.
    pub others: BTreeMap<NodeId, Node>,
    /// The agents of the others.
    pub agents: Arc<HashMap<AgentId, RemoteAgent>>,
    /// The addresses that agents can connect to if they lose this node.
    pub fallbacks: BTreeSet<String>,
}

impl NodeDirectory {
    /// Whether another node is known to be running.
    pub fn is_running(&self, node: NodeId) -> bool {
        self.others.get(&node).is_some_and(|node| node.state.is_running())
    }

    /// The other nodes that an agent is connected to, the best one first.
    pub fn nodes_of(&self, agent: AgentId) -> impl Iterator<Item = &Node> {
        self.agents
            .get(&agent)
            .into_iter()
            .flat_map(|agent| &agent.nodes)
            .filter_map(|id| self.others.get(id))
    }
}

/// An operator wants an agent to leave this node.
#[derive(Debug)]
pub struct MoveRequest {
    /// The agent to move.
    pub agent: AgentId,
    /// `None`: wherever there is room.
    pub to: Option<NodeName>,
    /// Receives the destination node and what became of the agent's streams.
    pub outcome: oneshot::Sender<Result<(NodeName, RetiredStreams), ErrorDetail>>,
}

/// A request of the admin API between two nodes.
#[derive(Debug)]
pub struct ApiCall {
    /// The other node.
    pub peer: SocketAddr,
    /// Method and path, such as `GET /api/v1/status`.
    pub line: String,
    /// Receives status and body, unless there is no response.
    pub response: oneshot::Sender<(u16, Vec<u8>)>,
}

/// What the cluster, the workers and the admin API share.
#[derive(Debug, Default)]
pub struct ClusterState {
    directory: ArcSwapOption<NodeDirectory>,
    agents_changed: Notify,
    moves: Mutex<BTreeMap<&'static str, u64>>,
    /// Set when an operator wants this node to move its agents to other nodes.
    pub is_drained: AtomicBool,
    /// Set once this process is a node.
    pub requests: OnceLock<mpsc::Sender<MoveRequest>>,
    /// For calls to other nodes; set once this process is a node.
    pub outgoing_calls: OnceLock<mpsc::Sender<ApiCall>>,
    /// For calls from other nodes; set once the admin API is served.
    pub incoming_calls: OnceLock<mpsc::Sender<ApiCall>>,
    /// How many slots for agents this node has denied, and granted.
    pub grants: [AtomicU64; 2],
    /// Connections to the cluster's port that failed to prove that they have the key.
    pub unauthenticated_connections: AtomicU64,
    /// Messages of gossip that broke the protocol, or did not fit.
    pub rejected_gossip: AtomicU64,
    /// How often gossip has failed, and was started again.
    pub gossip_restarts: AtomicU64,
}

impl ClusterState {
    /// `None` if this process is not a node of a cluster.
    pub fn directory(&self) -> Option<Arc<NodeDirectory>> {
        self.directory.load_full()
    }

    /// Replaces the directory.
    pub fn publish(&self, directory: Arc<NodeDirectory>) {
        let agents = Arc::clone(&directory.agents);
        if self.directory.swap(Some(directory)).is_none_or(|old| !Arc::ptr_eq(&old.agents, &agents))
        {
            self.agents_changed.notify_one();
        }
    }

    /// Waits until the agents of other nodes have changed. For one task only.
    pub async fn agents_changed(&self) {
        self.agents_changed.notified().await;
    }

    /// Counts a move that began at this node.
    pub fn count_move(&self, end: Reason) {
        *self.moves.lock().entry(end.as_str()).or_default() += 1;
    }

    /// How many moves have ended for each reason.
    pub fn moves(&self) -> BTreeMap<&'static str, u64> {
        let mut moves = self.moves.lock().clone();
        moves.entry(Reason::Moved.as_str()).or_default();
        moves
    }
}
