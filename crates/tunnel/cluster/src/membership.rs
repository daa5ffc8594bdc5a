//! The state that nodes share, and the interface of the gossip engine that spreads it.

use std::net::SocketAddr;
use std::sync::Arc;

use evenkeel_rebalance::{AcceptMode, NodeLoad};
use evenkeel_state::{NodeAgents, NodeState};
use evenkeel_types::{NodeId, NodeName};
use serde::{Deserialize, Serialize};

/// Spreads the state of each node to all others. It need not know who is alive: see
/// [`FailureDetector`](crate::liveness::FailureDetector).
pub(crate) trait Membership: Send + 'static {
    /// Sets the state of this node. Returns whether it has changed.
    fn publish(
        &mut self,
        report: &NodeReport,
        agents: &Arc<NodeAgents>,
    ) -> impl Future<Output = bool> + Send;
    /// Gossips with the node at this address now.
    fn gossip_with(&self, address: SocketAddr);
    /// Leaves these addresses out of the engine's own rounds. They still get responses, and
    /// [`Membership::gossip_with`] still reaches them.
    fn mute(&self, addresses: &[SocketAddr]);
    /// All other nodes that have been heard of, including dead ones.
    fn members(&mut self) -> impl Future<Output = Vec<Member>> + Send;
}

/// The parts of a node that do not change while it runs.
#[derive(Debug, Clone)]
pub(crate) struct NodeIdentity {
    pub(crate) id: NodeId,
    pub(crate) name: NodeName,
    pub(crate) address: SocketAddr,
}

/// What is known of a node.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) identity: NodeIdentity,
    /// Rises for as long as it runs.
    pub(crate) heartbeat: u64,
    pub(crate) report: Arc<NodeReport>,
    /// The same `Arc` for as long as nothing changes.
    pub(crate) agents: Arc<NodeAgents>,
}

/// What a node reports about itself. Other versions may send more fields, or fewer.
///
/// The serialized names are explicit so that renaming a field does not change the wire format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeReport {
    #[serde(rename = "phase")]
    pub(crate) phase: NodePhase,
    /// Why it is not active, or has no share: the name of a `Reason`. As text, since other versions
    /// may know more of them.
    #[serde(rename = "reason", skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
    #[serde(rename = "version")]
    pub(crate) version: String,
    #[serde(rename = "zone")]
    pub(crate) zone: Option<String>,
    #[serde(rename = "agents_address")]
    pub(crate) agents_address: Option<String>,
    /// Usage of CPU, memory and network.
    #[serde(rename = "usage_percent")]
    pub(crate) usage_percent: [u8; 3],
    #[serde(rename = "is_overloaded")]
    pub(crate) is_overloaded: bool,
    /// Moves to this node have recently failed.
    #[serde(rename = "is_failing")]
    pub(crate) is_failing: bool,
    /// It takes part in rebalancing.
    #[serde(rename = "has_share")]
    pub(crate) has_share: bool,
    /// The node needs no [fast gossip](crate::pace).
    #[serde(rename = "is_idle")]
    pub(crate) is_idle: bool,
    /// The node's links take data before the agent has responded. Always true; only 0.9.0 reads it.
    #[serde(rename = "relays_early_data")]
    pub(crate) relays_early_data: bool,
    // The remaining fields are those of a `Load`.
    #[serde(rename = "tunnels")]
    pub(crate) tunnels: u32,
    #[serde(rename = "weight")]
    pub(crate) weight: u16,
    #[serde(rename = "headroom")]
    pub(crate) headroom: u16,
    #[serde(rename = "is_underloaded")]
    pub(crate) is_underloaded: bool,
    #[serde(rename = "spare")]
    pub(crate) spare: Option<u16>,
}

/// The stages of a node's life.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum NodePhase {
    #[default]
    #[serde(rename = "joining")]
    Joining,
    #[serde(rename = "active")]
    Active,
    #[serde(rename = "draining")]
    Draining,
    #[serde(rename = "left")]
    Left,
}

impl NodeReport {
    /// The node's state, if it can be reached.
    pub(crate) fn state(&self) -> NodeState {
        match self.phase {
            NodePhase::Joining => NodeState::Joining,
            NodePhase::Active if self.is_overloaded => NodeState::Overloaded,
            NodePhase::Active if self.is_failing => NodeState::Failing,
            NodePhase::Active => NodeState::Active,
            NodePhase::Draining => NodeState::Draining,
            NodePhase::Left => NodeState::Left,
        }
    }

    /// The load of a node that is seen in this state.
    pub(crate) fn load(&self, state: NodeState) -> NodeLoad {
        let intake = match state {
            NodeState::Draining => AcceptMode::Draining,
            NodeState::Joining | NodeState::Unreachable | NodeState::Left => AcceptMode::Closed,
            _ if self.agents_address.is_none() => AcceptMode::Closed,
            _ if !self.has_share => AcceptMode::Probation,
            NodeState::Failing => AcceptMode::Probation,
            NodeState::Overloaded => AcceptMode::Overloaded,
            NodeState::Active => AcceptMode::Open,
        };
        let Self { tunnels, weight, headroom, is_underloaded, spare, .. } = *self;
        NodeLoad { tunnels, weight, headroom, intake, is_underloaded, spare }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_node_is_reported_as_joining_and_takes_no_agents() {
        let agents_address = Some("lb.test:8001".to_owned());
        let joining = NodeReport { agents_address, has_share: true, ..NodeReport::default() };
        assert_eq!(joining.state(), NodeState::Joining);
        assert_eq!(joining.load(joining.state()).intake, AcceptMode::Closed);
        let active = NodeReport { phase: NodePhase::Active, ..joining };
        assert_eq!(active.load(active.state()).intake, AcceptMode::Open);
    }
}
