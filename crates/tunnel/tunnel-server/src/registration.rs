//! The control plane's view of which agents serve which endpoint, in this process and on other
//! nodes.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Weak};

use evenkeel_config::Target;
use evenkeel_net::rt::{self, mpsc};
use evenkeel_state::{LinkLive, NodeDirectory, Registry, TunnelLive};
use evenkeel_types::{AgentId, PoolName, TargetAddr, TargetName, Weight};

/// How many changes may be queued. Beyond that, agents are rejected and must retry.
const MAX_PENDING_CHANGES: usize = 4096;

#[derive(Debug)]
enum RegistrationChange {
    Added(Arc<TunnelLive>),
    Removed(Arc<TunnelLive>),
    Link(Weak<LinkLive>),
}

/// A change, and a sender that is dropped once the change is published.
type PendingChange = (RegistrationChange, Option<mpsc::Sender<()>>);

/// The workers' handle for reporting agents to the control plane.
#[derive(Debug, Clone)]
pub struct AgentRegistry(mpsc::Sender<PendingChange>);

/// The control plane's end of the channel.
#[derive(Debug)]
pub struct RegistrationChanges(mpsc::Receiver<PendingChange>);

impl AgentRegistry {
    /// The workers' end, and the one for [`publish_registrations`].
    pub fn new() -> (Self, RegistrationChanges) {
        let (sender, receiver) = mpsc::channel(MAX_PENDING_CHANGES);
        (Self(sender), RegistrationChanges(receiver))
    }

    /// Registers a tunnel until the result is dropped. Returns once requests can use it; `None` if
    /// the control plane is too busy.
    pub(crate) async fn register(&self, tunnel: &Arc<TunnelLive>) -> Option<Registration> {
        let (done, mut published) = mpsc::channel(1);
        self.0.try_send((RegistrationChange::Added(Arc::clone(tunnel)), Some(done))).ok()?;
        let registration = Registration {
            agent_registry: self.clone(),
            tunnel: Arc::clone(tunnel),
            has_left: false,
        };
        // Nothing is ever sent.
        published.recv().await;
        Some(registration)
    }

    /// Lists a link for as long as it exists.
    pub(crate) fn add_link(&self, link: &Arc<LinkLive>) {
        self.send_change(RegistrationChange::Link(Arc::downgrade(link)));
    }

    fn send_change(&self, change: RegistrationChange) {
        if let Err(mpsc::error::TrySendError::Full(sent)) = self.0.try_send((change, None)) {
            // The change must not be lost, or requests would go to an agent that is gone.
            let agent_registry = self.0.clone();
            rt::spawn_local(async move { agent_registry.send(sent).await });
        }
    }
}

/// The registration of an agent's tunnel for an endpoint.
#[derive(Debug)]
pub(crate) struct Registration {
    agent_registry: AgentRegistry,
    tunnel: Arc<TunnelLive>,
    has_left: bool,
}

impl Registration {
    /// Removes the tunnel, and returns once pools know that.
    pub(crate) async fn deregister(mut self) {
        let (done, mut published) = mpsc::channel(1);
        // If the control plane is gone, so are its clients.
        let _ = self
            .agent_registry
            .0
            .send((RegistrationChange::Removed(Arc::clone(&self.tunnel)), Some(done)))
            .await;
        self.has_left = true;
        published.recv().await;
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if !self.has_left {
            self.agent_registry.send_change(RegistrationChange::Removed(Arc::clone(&self.tunnel)));
        }
    }
}

/// The agents of each endpoint, as targets.
type EndpointAgents = HashMap<PoolName, BTreeMap<AgentId, Target>>;

/// Publishes the agents of each endpoint to the registry, until dropped.
pub async fn publish_registrations(registry: Arc<Registry>, mut changes: RegistrationChanges) {
    let mut tunnels = HashMap::new();
    let mut sent = EndpointAgents::new();
    let mut batch = Vec::new();
    let mut published_headroom = HashMap::new();
    let mut directory = None;
    loop {
        let updates = rt::either(
            changes.0.recv_many(&mut batch, MAX_PENDING_CHANGES),
            registry.nodes().agents_changed(),
        )
        .await;
        if matches!(updates, rt::Either::Left(0)) {
            return;
        }
        let started_at = rt::Instant::now();
        let mut arrived = HashSet::new();
        for (change, _) in &batch {
            match change {
                RegistrationChange::Added(tunnel) => {
                    arrived.insert(tunnel.agent);
                    drop(tunnels.insert(Arc::as_ptr(tunnel).addr(), Arc::clone(tunnel)));
                }
                RegistrationChange::Removed(tunnel) => {
                    drop(tunnels.remove(&Arc::as_ptr(tunnel).addr()));
                }
                RegistrationChange::Link(link) => registry.tunnels().add_link(link.clone()),
            }
        }
        if !batch.is_empty() {
            registry.tunnels().publish(tunnels.values().cloned().collect());
        }
        let now = endpoints(&registry);
        let gone = sent
            .keys()
            .filter(|name| !now.contains_key(*name))
            .map(|name| (name.clone(), Vec::new()));
        let changed = now.iter().filter(|(name, agents)| sent.get(*name) != Some(agents));
        let updates: Vec<_> = changed
            .map(|(name, agents)| (name.clone(), agents.values().cloned().collect()))
            .chain(gone)
            .collect();
        if !updates.is_empty() {
            registry.agents().registered(updates);
        }
        sent = now;
        let before = std::mem::replace(&mut directory, registry.nodes().directory());
        registry.agents().readmit(|agent| {
            let both = before.as_deref().zip(directory.as_deref());
            arrived.contains(&agent)
                || both.is_some_and(|(before, now)| has_new_tunnel(agent, before, now))
        });
        let tenths = headroom(&registry);
        if tenths != published_headroom {
            published_headroom.clone_from(&tenths);
            registry.agents().set_headroom(tenths);
        }
        // Dropping the senders notifies the waiting workers.
        batch.clear();
        // With many agents this takes a while, and gossip, probes and the API need the same thread.
        rt::sleep(started_at.elapsed() * 2).await;
    }
}

/// Whether an agent has more tunnels at some other node than before.
fn has_new_tunnel(agent: AgentId, before: &NodeDirectory, now: &NodeDirectory) -> bool {
    now.nodes_of(agent).any(|node| {
        let [before, now] =
            [before, now].map(|all| Some(all.others.get(&node.id)?.agents.get(&agent)?.tunnels));
        now > before
    })
}

fn endpoints(registry: &Registry) -> EndpointAgents {
    let mut endpoints = EndpointAgents::new();
    for (id, agent) in
        registry.nodes().directory().iter().flat_map(|directory| directory.agents.iter())
    {
        endpoints.entry(agent.endpoint.clone()).or_default().insert(
            *id,
            Target {
                priority: agent.priority,
                agent_kind: agent.kind,
                ..target(*id, agent.name.clone(), agent.weight, agent.has_ports)
            },
        );
    }
    for tunnel in registry.tunnels().list().iter() {
        endpoints.entry(tunnel.endpoint.clone()).or_default().insert(
            tunnel.agent,
            Target {
                agent_kind: tunnel.kind,
                ..target(tunnel.agent, tunnel.name.clone(), tunnel.weight, tunnel.has_ports)
            },
        );
    }
    endpoints
}

/// The agents that can only be reached through another node which has little headroom, and how much
/// that is.
fn headroom(registry: &Registry) -> HashMap<AgentId, u8> {
    let Some(directory) = registry.nodes().directory() else { return HashMap::new() };
    let all = directory.agents.iter().map(|(id, agent)| (*id, agent.headroom_tenths));
    let mut reduced: HashMap<AgentId, u8> = all.filter(|(_, tenths)| *tenths < 10).collect();
    for tunnel in registry.tunnels().list().iter() {
        reduced.remove(&tunnel.agent);
    }
    reduced
}

fn target(agent: AgentId, name: Option<TargetName>, weight: Weight, has_ports: bool) -> Target {
    Target { name, weight, has_ports, ..Target::new(TargetAddr::Agent(agent)) }
}
