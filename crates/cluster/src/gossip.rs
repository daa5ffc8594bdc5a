//! [`Membership`] by `chitchat` (Scuttlebutt), over channels instead of its own unauthenticated UDP.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use anyhow::Context as _;
use async_trait::async_trait;
use chitchat::transport::{Socket, Transport};
use chitchat::{
    ChitchatConfig, ChitchatHandle, ChitchatId, ChitchatMessage, FailureDetectorConfig, NodeState,
    Serializable, spawn_chitchat,
};
use evenkeel_base::{NodeId, PoolName, Reason, Weight};
use evenkeel_state::{Presence, Registration};
use tokio::sync::{Mutex, mpsc};

use crate::membership::{Identity, Member, Membership, Report};
use crate::vetting::vet;

/// Each time, a node talks to three others.
const INTERVAL: Duration = Duration::from_millis(200);
/// How long the engine keeps dead nodes and deleted keys. It passes dead nodes on for half of that.
const KEPT: Duration = Duration::from_secs(120);
/// The most agents of one node that others are told of.
const MOST_AGENTS: usize = 100_000;

const REPORT: &str = "report";
/// Followed by an agent's number; the value is its endpoint, how many tunnels it has, and its weight.
const AGENT: &str = "a:";

/// A message and the other node's address.
pub(crate) type Packet = (SocketAddr, Vec<u8>);

/// What an operator should know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Incident {
    /// A message from this address was dropped.
    Refused(SocketAddr, Reason),
    /// The engine had ended, and was started again.
    Restarted,
}

/// Gossips until it is dropped.
pub(crate) struct Gossip {
    handle: ChitchatHandle,
    channels: Channels,
    told: (Option<Report>, Arc<Presence>),
    /// What the keys of each node meant at some version.
    parsed: HashMap<ChitchatId, (u64, Member)>,
}

impl Gossip {
    /// `send` may lose messages.
    pub(crate) async fn start(
        own: &Identity,
        send: impl Fn(Packet) + Send + Sync + 'static,
        received: mpsc::Receiver<Packet>,
        complain: impl Fn(Incident) + Send + Sync + 'static,
    ) -> anyhow::Result<Self> {
        let channels = Channels {
            send: Arc::new(send),
            received: Arc::new(Mutex::new(received)),
            complain: Arc::new(complain),
        };
        let id = ChitchatId::new(own.name.as_str(), own.id.0, own.address);
        let handle = spawn_chitchat(config(id), Vec::new(), &channels).await?;
        Ok(Self { handle, channels, told: Default::default(), parsed: HashMap::new() })
    }

    fn has_ended(&self) -> bool {
        let end = pin!(self.handle.termination_watcher());
        end.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    /// Not all that ends the engine shows in a single message: it also panics once it knows more nodes than fit a datagram. So the
    /// new one knows nobody. It goes on with this node's heartbeat and versions, since others ignore lower ones.
    async fn restart(&mut self) {
        let own = self.handle.chitchat().lock_owned().await.self_node_state().clone();
        let started = spawn_chitchat(config(own.chitchat_id().clone()), Vec::new(), &self.channels).await;
        // Only opening the socket could fail, and ours does not.
        let Ok(handle) = started else { return };
        let mut engine = handle.chitchat().lock_owned().await;
        *engine.self_node_state() = own;
        self.handle = handle;
        (self.channels.complain)(Incident::Restarted);
    }
}

impl Membership for Gossip {
    async fn tell(&mut self, report: &Report, agents: &Arc<Presence>) -> bool {
        if self.told.0.as_ref() == Some(report) && self.told.1 == *agents {
            return false;
        }
        let (_, before) = std::mem::replace(&mut self.told, (Some(report.clone()), Arc::clone(agents)));
        let mut engine = self.handle.chitchat().lock_owned().await;
        let own = engine.self_node_state();
        for agent in before.keys().filter(|agent| !agents.contains_key(agent)) {
            own.delete(&format!("{AGENT}{agent}"));
        }
        for (agent, Registration { endpoint, tunnels, weight }) in
            agents.iter().filter(|(agent, now)| before.get(agent) != Some(now))
        {
            own.set(format!("{AGENT}{agent}"), format!("{endpoint} {tunnels} {}", weight.as_u16()));
        }
        // Cannot fail with such plain types.
        own.set(REPORT, serde_json::to_string(report).unwrap_or_default());
        true
    }

    fn meet(&self, address: SocketAddr) {
        // If the engine has ended, the next look starts it again.
        let _ = self.handle.gossip(address);
    }

    async fn heard(&mut self) -> Vec<Member> {
        if self.has_ended() {
            self.restart().await;
        }
        let engine = self.handle.chitchat().lock_owned().await;
        let mut before = std::mem::take(&mut self.parsed);
        for (id, state) in engine.node_states().iter().filter(|(id, _)| *id != engine.self_chitchat_id()) {
            let member = match before.remove(id) {
                Some((version, same)) if version == state.max_version() => Some(same),
                // While a node's state is sent anew, its report may be missing.
                Some((_, old)) => parse(state, Some(&old.agents)).or(Some(old)),
                None => parse(state, None),
            };
            let member = member.map(|member| Member { heartbeat: state.heartbeat().into(), ..member });
            self.parsed.extend(member.map(|member| (id.clone(), (state.max_version(), member))));
        }
        self.parsed.values().map(|(_, member)| member.clone()).collect()
    }
}

fn config(id: ChitchatId) -> ChitchatConfig {
    ChitchatConfig {
        listen_addr: id.gossip_advertise_addr,
        chitchat_id: id,
        cluster_id: "evenkeel".to_owned(),
        gossip_interval: INTERVAL,
        // They can change while the node runs, so they are met from outside.
        seed_nodes: Vec::new(),
        // Its verdicts only decide whom it talks to most.
        failure_detector_config: FailureDetectorConfig {
            phi_threshold: 16.0,
            sampling_window_size: 100,
            initial_interval: INTERVAL,
            dead_node_grace_period: KEPT,
            ..FailureDetectorConfig::default()
        },
        marked_for_deletion_grace_period: KEPT,
        catchup_callback: None,
        extra_liveness_predicate: None,
    }
}

fn parse(state: &NodeState, before: Option<&Arc<Presence>>) -> Option<Member> {
    let agent = |(key, value): (&str, &str)| {
        let mut words = value.split(' ');
        let (endpoint, tunnels) = (PoolName::endpoint(words.next()?).ok()?, words.next()?.parse().ok()?);
        let weight = words.next().and_then(|word| Weight::new(word.parse().ok()?)).unwrap_or(Weight::ONE);
        Some((key.strip_prefix(AGENT)?.parse().ok()?, Registration { endpoint, weight, tunnels }))
    };
    let agents: Arc<Presence> = Arc::new(state.key_values().filter_map(agent).take(MOST_AGENTS).collect());
    let id = state.chitchat_id();
    Some(Member {
        identity: Identity {
            id: NodeId(id.generation_id),
            name: id.node_id.parse().ok()?,
            address: id.gossip_advertise_addr,
        },
        heartbeat: 0,
        report: Arc::new(serde_json::from_str(state.get(REPORT)?).ok()?),
        agents: before.filter(|before| **before == agents).cloned().unwrap_or(agents),
    })
}

/// The engine's socket, which outlives it.
#[derive(Clone)]
struct Channels {
    send: Arc<dyn Fn(Packet) + Send + Sync>,
    received: Arc<Mutex<mpsc::Receiver<Packet>>>,
    complain: Arc<dyn Fn(Incident) + Send + Sync>,
}

#[async_trait]
impl Transport for Channels {
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl Socket for Channels {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        (self.send)((to, message.serialize_to_vec()));
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        let mut received = self.received.lock().await;
        loop {
            let (from, bytes) = received.recv().await.context("the node has stopped")?;
            match vet(&bytes) {
                Ok(message) => return Ok((from, message)),
                // An error would end the engine.
                Err(reason) => (self.complain)(Incident::Refused(from, reason)),
            }
        }
    }
}

#[cfg(test)]
#[path = "../tests/forged/mod.rs"]
mod forged;

#[cfg(test)]
mod tests {
    use evenkeel_base::AgentId;

    use super::forged::{names, syn};
    use super::*;

    /// A node, and the other ends of its channels.
    struct Rig {
        gossip: Gossip,
        inbox: mpsc::Sender<Packet>,
        sent: mpsc::UnboundedReceiver<Packet>,
        incidents: mpsc::UnboundedReceiver<Incident>,
    }

    impl Rig {
        async fn new(agents: Presence) -> Self {
            let own = Identity { id: NodeId(1), name: "own".parse().unwrap(), address: address(2) };
            let (inbox, received) = mpsc::channel(8);
            let (sending, sent) = mpsc::unbounded_channel();
            let (complaining, incidents) = mpsc::unbounded_channel();
            let send = move |packet: Packet| {
                let _ = sending.send(packet);
            };
            let complain = move |incident: Incident| complaining.send(incident).unwrap();
            let mut gossip = Gossip::start(&own, send, received, complain).await.unwrap();
            gossip.tell(&Report::default(), &Arc::new(agents)).await;
            Self { gossip, inbox, sent, incidents }
        }

        async fn ask(&mut self, message: Vec<u8>) -> Vec<u8> {
            self.inbox.send((address(3), message)).await.unwrap();
            loop {
                let (to, answer) = self.sent.recv().await.unwrap();
                if to == address(3) {
                    return answer;
                }
                assert!(self.incidents.is_empty());
            }
        }

        async fn own(&self) -> NodeState {
            self.gossip.handle.with_chitchat(|engine| engine.self_node_state().clone()).await
        }
    }

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[tokio::test(start_paused = true)]
    async fn an_honest_message_passes_with_300_nodes_and_agents_that_pack_well() {
        let endpoint = PoolName::endpoint(&"e".repeat(128)).unwrap();
        let alike = Registration { endpoint, weight: Weight::ONE, tunnels: 1 };
        let mut rig = Rig::new((0..50_000).map(|id| (AgentId(id), alike.clone())).collect()).await;
        for known in [0, 300] {
            let answer = rig.ask(syn(&names(0..known))).await;
            assert!(answer.len() > 30_000 && vet(&answer).is_ok(), "{} bytes", answer.len());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_told_of_too_many_others_says_so_and_gossips_on() {
        let mut rig = Rig::new(Presence::new()).await;
        rig.ask(syn(&names(0..400))).await;
        rig.inbox.send((address(3), syn(&names(400..800)))).await.unwrap();
        assert!(rig.gossip.handle.termination_watcher().await.is_err());
        let before = rig.own().await;
        rig.gossip.heard().await;
        assert_eq!(rig.incidents.try_recv(), Ok(Incident::Restarted));
        while rig.sent.try_recv().is_ok() {}
        rig.ask(syn(&[])).await;
        let after = rig.own().await;
        assert!(after.heartbeat() > before.heartbeat() && after.get(REPORT).is_some());
    }
}
