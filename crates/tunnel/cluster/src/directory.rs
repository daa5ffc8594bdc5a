//! Builds the view of the cluster that is published to the rest of the process.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_rebalance::ClusterLoad;
use evenkeel_state::{Node, NodeDirectory, NodeState, Registration, RemoteAgent};
use evenkeel_types::{AgentId, NodeId, PoolName};

use crate::membership::Member;

/// How many fallback nodes an agent gets.
const MAX_FALLBACKS: usize = 8;
/// Routing sees headroom in steps of this many percent, because each change creates a snapshot on
/// every node.
const STEP_PERCENT: u8 = 20;
/// A node keeps its step until its headroom differs by this much. That is more than half a step, so
/// small fluctuations change nothing.
const HYSTERESIS_PERCENT: u8 = 15;

/// Which agents are preferred as targets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AgentPreference {
    /// All are equal.
    None,
    /// Those of this node, then those in its zone; except for these endpoints, which are busy.
    Near(BTreeSet<PoolName>),
}

/// Builds directories. Iterating over all agents is slow, so it is only done if they have changed.
#[derive(Debug, Default)]
pub(crate) struct DirectoryBuilder {
    last: Option<(Arc<NodeDirectory>, AgentPreference)>,
    steps: HeadroomSteps,
}

/// The rounded headroom of each other node, in percent, as routing uses it.
type HeadroomSteps = BTreeMap<NodeId, u8>;

impl DirectoryBuilder {
    pub(crate) fn build(
        &mut self,
        own: Node,
        others: BTreeMap<NodeId, Node>,
        preference: AgentPreference,
    ) -> Arc<NodeDirectory> {
        let is_same = |(a, b): (&Node, &Node)| {
            (a.id, a.state, &a.zone, &a.agents) == (b.id, b.state, &b.zone, &b.agents)
        };
        let steps: HeadroomSteps = others
            .iter()
            .map(|(id, node)| (*id, step(node.headroom_percent, self.steps.get(id).copied())))
            .collect();
        let unchanged = self.last.take().filter(|(last, preferred)| {
            (preferred, &last.own.zone, last.others.len()) == (&preference, &own.zone, others.len())
                && steps == self.steps
                && last.others.values().zip(others.values()).all(is_same)
        });
        // Each node starts after its own id, so that they do not all choose the same nodes.
        let mut ranked: Vec<&Node> =
            others.values().filter(|node| node.state.is_running()).collect();
        ranked.sort_by_key(|node| {
            let headroom = Reverse(steps.get(&node.id).copied());
            (
                node.state != NodeState::Active,
                node.zone != own.zone,
                headroom,
                node.id.0.wrapping_sub(own.id.0),
            )
        });
        let agents = unchanged.map_or_else(
            || Arc::new(agents(&own, &ranked, &steps, &preference)),
            |(last, _)| Arc::clone(&last.agents),
        );
        let staying = ranked.iter().filter(|node| node.state != NodeState::Draining);
        let fallbacks =
            staying.filter_map(|node| node.agents_address.clone()).take(MAX_FALLBACKS).collect();
        let directory = Arc::new(NodeDirectory { own, others, agents, fallbacks });
        *self = Self { last: Some((Arc::clone(&directory), preference)), steps };
        directory
    }
}

fn step(percent: u8, before: Option<u8>) -> u8 {
    let nearest =
        (percent.clamp(STEP_PERCENT, 100) + STEP_PERCENT / 2) / STEP_PERCENT * STEP_PERCENT;
    before.filter(|before| before.abs_diff(percent) < HYSTERESIS_PERCENT).unwrap_or(nearest)
}

fn agents(
    own: &Node,
    ranked: &[&Node],
    steps: &HeadroomSteps,
    preference: &AgentPreference,
) -> HashMap<AgentId, RemoteAgent> {
    let mut all = HashMap::new();
    for node in ranked {
        let headroom_tenths = steps.get(&node.id).map_or(10, |percent| percent / 10);
        for (id, Registration { endpoint, name, weight, has_ports, kind, .. }) in node.agents.iter()
        {
            let priority = match preference {
                AgentPreference::Near(busy) if !busy.contains(endpoint) => {
                    1 + u16::from(node.zone != own.zone)
                }
                _ => 0,
            };
            let agent = all.entry(*id).or_insert_with(|| RemoteAgent {
                endpoint: endpoint.clone(),
                name: name.clone(),
                weight: *weight,
                has_ports: *has_ports,
                kind: *kind,
                nodes: Vec::new(),
                priority,
                headroom_tenths,
            });
            agent.nodes.push(node.id);
            agent.priority = agent.priority.min(priority);
        }
    }
    all
}

/// The directory entry of a member that has been in this state `since` some time, and was last
/// `last_seen` at another.
pub(crate) fn node(
    member: &Member,
    state: NodeState,
    since: Duration,
    last_seen: Duration,
    survey: &ClusterLoad,
) -> Node {
    let Member { identity, report, .. } = member;
    Node {
        id: identity.id,
        name: identity.name.clone(),
        address: identity.address,
        agents_address: report.agents_address.clone(),
        zone: report.zone.clone(),
        version: report.version.clone(),
        state,
        reason: report.reason.as_deref().and_then(|name| name.parse().ok()),
        since,
        last_seen,
        agents: if state.is_running() { Arc::clone(&member.agents) } else { Arc::default() },
        share: survey.share(&report.load(state)).map(|share| share.round() as u32),
        headroom_percent: (report.headroom / 10).min(100) as u8,
        usage_percent: report.usage_percent,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use evenkeel_types::Weight;

    use super::*;

    /// An active node. `agents`: their numbers and endpoints.
    pub(crate) fn node_with(id: u64, zone: &str, agents: &[(u64, &str)]) -> Node {
        let agent = |&(agent, endpoint): &(u64, &str)| {
            let endpoint = PoolName::new(endpoint).unwrap();
            (
                AgentId(agent),
                Registration {
                    endpoint,
                    name: None,
                    weight: Weight::ONE,
                    has_ports: false,
                    kind: evenkeel_types::AgentKind::Unknown,
                    tunnels: 1,
                },
            )
        };
        Node {
            id: NodeId(id),
            name: format!("n{id}").parse().unwrap(),
            address: ([127, 0, 0, 1], 7946).into(),
            agents_address: None,
            zone: Some(zone.to_owned()),
            version: String::new(),
            state: NodeState::Active,
            reason: None,
            since: Duration::ZERO,
            last_seen: Duration::ZERO,
            agents: Arc::new(agents.iter().map(agent).collect()),
            share: None,
            headroom_percent: 100,
            usage_percent: [0; 3],
        }
    }

    /// As node 0 in zone `a` sees them.
    pub(crate) fn compile(builder: &mut DirectoryBuilder, others: &[Node]) -> Arc<NodeDirectory> {
        let others = others.iter().map(|node| (node.id, node.clone())).collect();
        builder.build(node_with(0, "a", &[]), others, AgentPreference::Near(BTreeSet::new()))
    }

    /// Agent 1 is at node 1, which has so much headroom; agent 2 is there and at node 2; agent 3
    /// there and in another zone.
    fn with_headroom(builder: &mut DirectoryBuilder, headroom_percent: u8) -> Arc<NodeDirectory> {
        let first = Node {
            headroom_percent,
            ..node_with(1, "a", &[(1, "shop"), (2, "shop"), (3, "shop")])
        };
        compile(
            builder,
            &[first, node_with(2, "a", &[(2, "shop")]), node_with(3, "b", &[(3, "shop")])],
        )
    }

    #[test]
    fn requests_favour_the_nodes_with_more_headroom_within_a_zone() {
        let mut builder = DirectoryBuilder::default();
        for (percent, expected) in
            [(100, [(1, 10), (1, 10), (1, 10)]), (43, [(1, 4), (2, 10), (1, 4)])]
        {
            let directory = with_headroom(&mut builder, percent);
            let agents = [1, 2, 3].map(|agent| &directory.agents[&AgentId(agent)]);
            assert_eq!(agents.map(|agent| (agent.nodes[0].0, agent.headroom_tenths)), expected);
            assert!(agents.iter().all(|agent| (agent.priority, agent.weight) == (1, Weight::ONE)));
        }
    }

    #[test]
    fn fluctuating_headroom_creates_no_new_snapshot() {
        let mut builder = DirectoryBuilder::default();
        let mut last = with_headroom(&mut builder, 100);
        let changes = [93, 86, 80, 91, 86, 94, 69, 71, 96, 100].map(|percent| {
            let before = std::mem::replace(&mut last, with_headroom(&mut builder, percent));
            (!Arc::ptr_eq(&before.agents, &last.agents)).then_some(percent)
        });
        assert_eq!(changes.into_iter().flatten().collect::<Vec<_>>(), [80, 96]);
    }
}
