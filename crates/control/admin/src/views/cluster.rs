//! Nodes, agents, endpoints and links in the types of the API.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;

use evenkeel_admin_api::{Agent, Endpoint, Link, Node, NodeState};
use evenkeel_config::edit::AdminState;
use evenkeel_state::{Registration, Registry, uptime};
use evenkeel_types::{AgentId, TargetAddr};

/// Sorted by name; empty without a cluster.
pub(crate) fn nodes(registry: &Registry) -> Vec<Node> {
    let Some(directory) = registry.nodes().directory() else { return Vec::new() };
    let mut round_trips = BTreeMap::new();
    for link in links(registry) {
        let slowest: &mut Option<u64> = round_trips.entry(link.node).or_default();
        *slowest = link.round_trip_us.max(*slowest);
    }
    let view = |node: &evenkeel_state::Node| Node {
        name: node.name.to_string(),
        own: node.id == directory.own.id,
        state: node.state.as_str().parse().unwrap_or(NodeState::Unreachable),
        reason: node.reason.map(|reason| reason.as_str().to_owned()),
        state_age_s: uptime().saturating_sub(node.since).as_secs(),
        silence_ms: uptime().saturating_sub(node.last_seen).as_millis() as u64,
        address: node.address.to_string(),
        agents_address: node.agents_address.clone(),
        zone: node.zone.clone(),
        version: node.version.clone(),
        tunnels: node.agents.values().fold(0, |sum, agent| agent.tunnels.saturating_add(sum)),
        share: node.share,
        headroom_percent: node.headroom_percent,
        cpu_percent: node.usage_percent[0],
        memory_percent: node.usage_percent[1],
        network_percent: node.usage_percent[2],
        round_trip_us: round_trips.get(node.name.as_str()).copied().flatten(),
    };
    let mut nodes: Vec<_> =
        [&directory.own].into_iter().chain(directory.others.values()).map(view).collect();
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    nodes
}

/// Sorted by endpoint.
pub(crate) fn agents(registry: &Registry) -> Vec<Agent> {
    let directory = registry.nodes().directory();
    let tunnels = registry.tunnels().list();
    let mut all: BTreeMap<_, Agent> = BTreeMap::new();
    for tunnel in tunnels.iter() {
        let agent = all.entry((&tunnel.endpoint, tunnel.agent)).or_default();
        agent.nodes = directory.iter().map(|directory| directory.own.name.to_string()).collect();
        agent.name = tunnel.name.as_ref().map(ToString::to_string);
        agent.token_owner = tunnel.token_owner.lock().as_deref().map(str::to_owned);
        agent.tunnels += 1;
        agent.streams += tunnel.streams.load(Relaxed);
        agent.client = Some(tunnel.client.to_string());
        agent.age_s = agent.age_s.max(Some(tunnel.since.elapsed().as_secs()));
    }
    for node in directory.iter().flat_map(|directory| directory.others.values()) {
        for (id, Registration { endpoint, name, .. }) in node.agents.iter() {
            let agent = all.entry((endpoint, *id)).or_default();
            agent.name = agent.name.take().or_else(|| name.as_ref().map(ToString::to_string));
            insert_sorted(&mut agent.nodes, node.name.to_string());
        }
    }
    let drained = drained_agents(registry);
    all.into_iter()
        .map(|((endpoint, id), agent)| Agent {
            id: id.to_string(),
            endpoint: endpoint.to_string(),
            drained: drained.contains(&id),
            ..agent
        })
        .collect()
}

fn drained_agents(registry: &Registry) -> BTreeSet<AgentId> {
    let snapshot = registry.snapshot();
    let targets = snapshot.pools.values().flat_map(|pool| &pool.targets);
    let drained = targets.filter_map(|target| match target.address {
        TargetAddr::Agent(id) if target.admin_state == AdminState::Draining => Some(id),
        _ => None,
    });
    drained.collect()
}

/// Sorted by name.
pub(crate) fn endpoints(registry: &Registry) -> Vec<Endpoint> {
    let mut all: BTreeMap<_, Endpoint> = BTreeMap::new();
    for agent in agents(registry) {
        let endpoint = all.entry(agent.endpoint).or_default();
        endpoint.agents += 1;
        endpoint.local_agents += u32::from(agent.tunnels > 0);
        agent.nodes.into_iter().for_each(|node| insert_sorted(&mut endpoint.nodes, node));
    }
    all.into_iter().map(|(name, endpoint)| Endpoint { name, ..endpoint }).collect()
}

/// Sorted by node.
pub(crate) fn links(registry: &Registry) -> Vec<Link> {
    let mut links = registry.tunnels().links();
    links.sort_by_key(|link| (link.node.clone(), link.worker));
    let views = links.iter().map(|link| Link {
        node: link.node.to_string(),
        worker: link.worker.0,
        age_s: link.since.elapsed().as_secs(),
        streams: link.streams.load(Relaxed),
        bytes: link.bytes.load(Relaxed),
        round_trip_us: Some(link.round_trip_us.load(Relaxed)).filter(|time| *time > 0),
    });
    views.collect()
}

fn insert_sorted(sorted: &mut Vec<String>, name: String) {
    if let Err(at) = sorted.binary_search(&name) {
        sorted.insert(at, name);
    }
}
