//! [`Membership`] by `chitchat` (Scuttlebutt), over channels instead of its own unauthenticated UDP.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use async_trait::async_trait;
use chitchat::transport::{Socket, Transport};
use chitchat::{
    ChitchatConfig, ChitchatHandle, ChitchatId, ChitchatMessage, Deserializable, FailureDetectorConfig,
    NodeState, Serializable, spawn_chitchat,
};
use evenkeel_base::{NodeId, Weight};
use evenkeel_state::{Presence, Registration};
use tokio::sync::{Mutex, mpsc};

use crate::membership::{Identity, Member, Membership, Report};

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

/// Gossips until it is dropped.
pub(crate) struct Gossip {
    handle: ChitchatHandle,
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
    ) -> anyhow::Result<Self> {
        let config = ChitchatConfig {
            chitchat_id: ChitchatId::new(own.name.as_str(), own.id.0, own.address),
            cluster_id: "evenkeel".to_owned(),
            gossip_interval: INTERVAL,
            listen_addr: own.address,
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
        };
        let socket = Channels { send: Box::new(send), received };
        let handle = spawn_chitchat(config, Vec::new(), &Opened(Mutex::new(Some(socket)))).await?;
        Ok(Self { handle, told: Default::default(), parsed: HashMap::new() })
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
        // If the engine has ended, all others become unreachable, which is reported.
        let _ = self.handle.gossip(address);
    }

    async fn heard(&mut self) -> Vec<Member> {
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

fn parse(state: &NodeState, before: Option<&Arc<Presence>>) -> Option<Member> {
    let agent = |(key, value): (&str, &str)| {
        let mut words = value.split(' ');
        let (endpoint, tunnels) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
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

/// Hands the engine a socket that exists already.
struct Opened(Mutex<Option<Channels>>);

#[async_trait]
impl Transport for Opened {
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(self.0.lock().await.take().context("there is only one socket")?))
    }
}

struct Channels {
    send: Box<dyn Fn(Packet) + Send + Sync>,
    received: mpsc::Receiver<Packet>,
}

#[async_trait]
impl Socket for Channels {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        (self.send)((to, message.serialize_to_vec()));
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            let (from, bytes) = self.received.recv().await.context("the node has stopped")?;
            // An error would end the engine.
            if let Ok(message) = ChitchatMessage::deserialize(&mut bytes.as_slice()) {
                return Ok((from, message));
            }
        }
    }
}
