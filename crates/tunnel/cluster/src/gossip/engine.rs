//! [`Membership`] by `chitchat` (Scuttlebutt), over channels instead of its own unauthenticated
//! UDP.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Waker};
use std::time::Duration;

use anyhow::Context as _;
use async_trait::async_trait;
use chitchat::transport::{Socket, Transport};
use chitchat::{
    Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, ChitchatMessage, FailureDetectorConfig,
    NodeState, Serializable, spawn_chitchat,
};
use evenkeel_state::{NodeAgents, Registration};
use evenkeel_types::{AgentKind, NodeId, PoolName, Reason, Weight};
use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;

use crate::gossip::quota::MemoryQuota;
use crate::membership::{Member, Membership, NodeIdentity, NodeReport};

/// In each round, a node gossips with three others. An update then reaches every node within about
/// a second.
const GOSSIP_INTERVAL: Duration = Duration::from_millis(200);
/// How long the engine keeps dead nodes and deleted keys. It passes dead nodes on for half of that.
const RETENTION_PERIOD: Duration = Duration::from_secs(120);
/// Maximum number of agents accepted from one node.
const MAX_AGENTS: usize = 100_000;

const REPORT_KEY: &str = "report";
/// Followed by an agent's number; the value is its endpoint, how many tunnels it has, its weight
/// and, if it has one, its name. Readers ignore further words.
const AGENT_KEY_PREFIX: &str = "a:";
/// Ends the value for an agent that serves a range of ports. Older nodes ignore it, since it is no valid name.
const PORTS_WORD: &str = " +ports";
/// Begins the word with an agent's kind, which older nodes ignore for the same reason.
const KIND_PREFIX: char = '=';

/// A message and the other node's address.
pub(crate) type Packet = (SocketAddr, Vec<u8>);

/// An event to report to the operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GossipIncident {
    /// A message from this address was dropped.
    Rejected(SocketAddr, Reason),
    /// A message from this address exceeded the memory quota. The part that fitted was applied.
    Trimmed(SocketAddr),
    /// The node at this address has [`MAX_AGENTS`] agents, and further ones are ignored.
    TooManyAgents(SocketAddr),
    /// The engine had ended, and was started again.
    Restarted,
}

/// Gossips until it is dropped.
pub(crate) struct Gossip {
    handle: ChitchatHandle,
    channels: GossipChannels,
    published: (Option<NodeReport>, Arc<NodeAgents>),
    /// The parsed keys of each node, with their version. Sorted like the engine's nodes, so that no
    /// lookup is needed.
    parsed: Vec<(ChitchatId, u64, Member)>,
}

impl Gossip {
    /// `send` may lose messages.
    pub(crate) async fn start(
        own: &NodeIdentity,
        send: impl Fn(Packet) + Send + Sync + 'static,
        received: mpsc::Receiver<Packet>,
        on_incident: impl Fn(GossipIncident) + Send + Sync + 'static,
    ) -> anyhow::Result<Self> {
        let channels = GossipChannels {
            send: Arc::new(send),
            received: Arc::new(Mutex::new(received)),
            on_incident: Arc::new(on_incident),
            quota: MemoryQuota::default(),
            muted: Arc::default(),
        };
        Self::start_on(own, channels).await
    }

    async fn start_on(own: &NodeIdentity, channels: GossipChannels) -> anyhow::Result<Self> {
        let id = ChitchatId::new(own.name.as_str(), own.id.0, own.address);
        let handle = channels.spawn(id).await?;
        Ok(Self { handle, channels, published: Default::default(), parsed: Vec::new() })
    }

    fn has_ended(&self) -> bool {
        let end = pin!(self.handle.termination_watcher());
        end.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    /// Restarts the engine, which may have assertions that we do not know of. The new engine starts
    /// without other nodes, in case their state was the cause. It keeps this node's heartbeat and
    /// versions, since other nodes ignore lower ones.
    async fn restart(&mut self) {
        let own = self.handle.chitchat().lock_owned().await.self_node_state().clone();
        let started = self.channels.spawn(own.chitchat_id().clone()).await;
        // Only opening the socket could fail, and ours does not.
        let Ok(handle) = started else { return };
        let mut engine = handle.chitchat().lock_owned().await;
        *engine.self_node_state() = own;
        self.handle = handle;
        (self.channels.on_incident)(GossipIncident::Restarted);
    }
}

impl Membership for Gossip {
    async fn publish(&mut self, report: &NodeReport, agents: &Arc<NodeAgents>) -> bool {
        if self.published.0.as_ref() == Some(report) && self.published.1 == *agents {
            return false;
        }
        let (_, before) =
            std::mem::replace(&mut self.published, (Some(report.clone()), Arc::clone(agents)));
        let mut engine = self.handle.chitchat().lock_owned().await;
        let own = engine.self_node_state();
        for agent in before.keys().filter(|agent| !agents.contains_key(agent)) {
            own.delete(&format!("{AGENT_KEY_PREFIX}{agent}"));
        }
        for (agent, Registration { endpoint, tunnels, name, weight, has_ports, kind }) in
            agents.iter().filter(|(agent, now)| before.get(agent) != Some(now))
        {
            let name = name.as_ref().map_or_else(String::new, |name| format!(" {name}"));
            let kind = kind.word().map_or_else(String::new, |word| format!(" {KIND_PREFIX}{word}"));
            let ports = if *has_ports { PORTS_WORD } else { "" };
            own.set(
                format!("{AGENT_KEY_PREFIX}{agent}"),
                format!("{endpoint} {tunnels} {}{name}{kind}{ports}", weight.as_u16()),
            );
        }
        // Cannot fail with such plain types.
        own.set(REPORT_KEY, serde_json::to_string(report).unwrap_or_default());
        true
    }

    fn gossip_with(&self, address: SocketAddr) {
        if let Some(is_wanted) = self.channels.muted.lock().get_mut(&address) {
            *is_wanted = true;
        }

        // If the engine has ended, the next poll restarts it.
        let _ = self.handle.gossip(address);
    }

    fn mute(&self, addresses: &[SocketAddr]) {
        *self.channels.muted.lock() = addresses.iter().map(|address| (*address, false)).collect();
    }

    async fn members(&mut self) -> Vec<Member> {
        if self.has_ended() {
            self.restart().await;
        }
        let engine = self.handle.chitchat().lock_owned().await;
        let mut before = std::mem::take(&mut self.parsed).into_iter().peekable();
        self.parsed.reserve(before.len());
        for (id, state) in
            engine.node_states().iter().filter(|(id, _)| *id != engine.self_chitchat_id())
        {
            while before.next_if(|(next, ..)| next < id).is_some() {}
            let member = match before.next_if(|(next, ..)| next == id) {
                Some((_, version, same)) if version == state.max_version() => Some(same),
                // While a node's state is sent anew, its report may be missing.
                Some((_, _, old)) => parse(state, Some(&old.agents)).or(Some(old)),
                None => parse(state, None),
            };
            let member =
                member.map(|member| Member { heartbeat: state.heartbeat().into(), ..member });
            self.parsed.extend(member.map(|member| (id.clone(), state.max_version(), member)));
        }

        let full = self.parsed.iter().filter(|(_, _, member)| member.agents.len() >= MAX_AGENTS);
        for (_, _, member) in full {
            (self.channels.on_incident)(GossipIncident::TooManyAgents(member.identity.address));
        }
        self.parsed.iter().map(|(_, _, member)| member.clone()).collect()
    }
}

fn config(id: ChitchatId) -> ChitchatConfig {
    ChitchatConfig {
        listen_addr: id.gossip_advertise_addr,
        chitchat_id: id,
        cluster_id: "evenkeel".to_owned(),
        gossip_interval: GOSSIP_INTERVAL,
        // Seeds can change while the node runs, so we contact them ourselves.
        seed_nodes: Vec::new(),
        // The engine's failure detector only decides which nodes it gossips with most.
        failure_detector_config: FailureDetectorConfig {
            phi_threshold: 16.0,
            sampling_window_size: 100,
            initial_interval: GOSSIP_INTERVAL,
            // Heartbeats that are further apart would not count, but those of a quiet cluster must.
            max_interval: RETENTION_PERIOD / 4,
            dead_node_grace_period: RETENTION_PERIOD,
        },
        marked_for_deletion_grace_period: RETENTION_PERIOD,
        catchup_callback: None,
        extra_liveness_predicate: None,
    }
}

fn parse(state: &NodeState, before: Option<&Arc<NodeAgents>>) -> Option<Member> {
    let agent = |(key, value): (&str, &str)| {
        let has_ports = value.ends_with(PORTS_WORD);
        let mut words = value.trim_end_matches(PORTS_WORD).split(' ');
        let endpoint = PoolName::endpoint(words.next()?).ok()?;
        let tunnels = words.next()?.parse().ok()?;
        let weight =
            words.next().and_then(|word| Weight::new(word.parse().ok()?)).unwrap_or(Weight::ONE);
        let kind = words.clone().find_map(|word| word.strip_prefix(KIND_PREFIX));
        let kind = AgentKind::from_word(kind.unwrap_or_default().as_bytes());
        let name = words.next().and_then(|word| word.parse().ok());
        Some((
            key.strip_prefix(AGENT_KEY_PREFIX)?.parse().ok()?,
            Registration { endpoint, name, weight, has_ports, kind, tunnels },
        ))
    };
    let agents: Arc<NodeAgents> =
        Arc::new(state.key_values().filter_map(agent).take(MAX_AGENTS).collect());
    let id = state.chitchat_id();
    Some(Member {
        identity: NodeIdentity {
            id: NodeId(id.generation_id),
            name: id.node_id.parse().ok()?,
            address: id.gossip_advertise_addr,
        },
        heartbeat: 0,
        report: Arc::new(serde_json::from_str(state.get(REPORT_KEY)?).ok()?),
        agents: before.filter(|before| **before == agents).cloned().unwrap_or(agents),
    })
}

/// The channels to other nodes, which outlive an engine.
#[derive(Clone)]
struct GossipChannels {
    send: Arc<dyn Fn(Packet) + Send + Sync>,
    received: Arc<Mutex<mpsc::Receiver<Packet>>>,
    on_incident: Arc<dyn Fn(GossipIncident) + Send + Sync>,
    /// Each engine starts with an empty quota.
    quota: MemoryQuota,
    /// For each muted address, whether one exchange is wanted anyway. The engine's interval cannot
    /// change while it runs, so its socket drops the others.
    muted: Arc<parking_lot::Mutex<HashMap<SocketAddr, bool>>>,
}

impl GossipChannels {
    async fn spawn(&self, id: ChitchatId) -> anyhow::Result<ChitchatHandle> {
        let port = ChannelSocket {
            channels: self.clone(),
            engine: Arc::default(),
            opened: Instant::now(),
            next: None,
        };
        // The engine opens its socket before it is constructed. Block receiving until the socket
        // has a reference to it.
        let _closed = self.received.lock().await;
        let handle = spawn_chitchat(config(id), Vec::new(), &port).await?;
        port.engine.get_or_init(|| handle.chitchat());
        Ok(handle)
    }
}

/// The socket of one engine.
#[derive(Clone)]
struct ChannelSocket {
    channels: GossipChannels,
    engine: Arc<OnceLock<Arc<Mutex<Chitchat>>>>,
    opened: Instant,
    /// A received packet that waits for the engine's lock. It is stored here because the engine
    /// cancels `recv` whenever it has other work.
    next: Option<Packet>,
}

#[async_trait]
impl Transport for ChannelSocket {
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl Socket for ChannelSocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        if matches!(message, ChitchatMessage::Syn { .. })
            && let Some(is_wanted) = self.channels.muted.lock().get_mut(&to)
            && !std::mem::take(is_wanted)
        {
            return Ok(());
        }

        let mut bytes = message.serialize_to_vec();
        // If that fails, it is sent as the engine wrote it.
        let _ = self.channels.quota.prepare(&mut bytes);
        (self.channels.send)((to, bytes));
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        let mut received = self.channels.received.lock().await;
        loop {
            if self.next.is_none() {
                self.next = received.recv().await;
            }
            let engine = self.engine.get().context("the engine has not started")?.lock().await;
            let (from, bytes) = self.next.take().context("the node has stopped")?;
            match self.channels.quota.admit(&bytes, engine.node_states(), self.opened.elapsed()) {
                Ok((message, is_trimmed)) => {
                    if is_trimmed {
                        (self.channels.on_incident)(GossipIncident::Trimmed(from));
                    }
                    return Ok((from, message));
                }
                // An error would end the engine.
                Err(reason) => (self.channels.on_incident)(GossipIncident::Rejected(from, reason)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::disallowed_methods, reason = "tests keep all that is sent")]

    use evenkeel_types::AgentId;
    use tokio::time::sleep;

    use super::*;
    use crate::gossip::quota::{RESERVE_BYTES, held_bytes};
    use crate::gossip::validate::validate;
    use evenkeel_test_support::forged_gossip::{ack, long_key, names, node, syn};

    const MIB: usize = 1 << 20;

    /// A node, and the other ends of its channels.
    struct TestNode {
        gossip: Gossip,
        inbox: mpsc::Sender<Packet>,
        sent: mpsc::UnboundedReceiver<Packet>,
        incidents: mpsc::UnboundedReceiver<GossipIncident>,
    }

    impl TestNode {
        async fn new(agents: NodeAgents) -> Self {
            let own =
                NodeIdentity { id: NodeId(1), name: "own".parse().unwrap(), address: address(2) };
            let (inbox, received) = mpsc::channel(8);
            let (sending, sent) = mpsc::unbounded_channel();
            let (incident_sender, incidents) = mpsc::unbounded_channel();
            let send = move |packet: Packet| {
                let _ = sending.send(packet);
            };
            let on_incident =
                move |incident: GossipIncident| incident_sender.send(incident).unwrap();
            let mut gossip = Gossip::start(&own, send, received, on_incident).await.unwrap();
            gossip.publish(&NodeReport::default(), &Arc::new(agents)).await;
            Self { gossip, inbox, sent, incidents }
        }

        async fn exchange(&mut self, message: Vec<u8>) -> Vec<u8> {
            self.inbox.send((address(3), message)).await.unwrap();
            loop {
                let (to, response) = self.sent.recv().await.unwrap();
                if to == address(3) {
                    return response;
                }
                assert!(self.incidents.is_empty());
            }
        }

        async fn own(&self) -> NodeState {
            self.gossip.handle.with_chitchat(|engine| engine.self_node_state().clone()).await
        }
    }

    /// Two well-behaved nodes with 2,000 agents each, which exceeds the reserve. Their quota is 6
    /// MiB per node and 12 MiB in total.
    struct NodePair {
        nodes: Vec<Gossip>,
        inboxes: Vec<mpsc::Sender<Packet>>,
        incidents: Arc<std::sync::Mutex<Vec<GossipIncident>>>,
    }

    impl NodePair {
        async fn new() -> Self {
            let (inboxes, receivers): (Vec<_>, Vec<_>) =
                (0..2).map(|_| mpsc::channel::<Packet>(64)).unzip();
            let mut pair = Self { nodes: Vec::new(), inboxes, incidents: Arc::default() };
            for (index, received) in receivers.into_iter().enumerate() {
                let own = address(10 + index as u16);
                let other = address(11 - index as u16);
                let inbox = pair.inboxes[1 - index].clone();
                let incidents = Arc::clone(&pair.incidents);
                let channels = GossipChannels {
                    send: Arc::new(move |(to, message): Packet| {
                        if to == other {
                            let _ = inbox.try_send((own, message));
                        }
                    }),
                    received: Arc::new(Mutex::new(received)),
                    on_incident: Arc::new(move |incident: GossipIncident| {
                        incidents.lock().unwrap().push(incident);
                    }),
                    quota: MemoryQuota::new(6 * MIB, 12 * MIB),
                    muted: Arc::default(),
                };
                let name = format!("n{index}").parse().unwrap();
                let identity = NodeIdentity { id: NodeId(index as u64), name, address: own };
                pair.nodes.push(Gossip::start_on(&identity, channels).await.unwrap());
            }
            pair.nodes[0].gossip_with(address(11));
            pair.assert_that_both_learn_of(2_000).await;
            assert!(pair.incidents.lock().unwrap().is_empty());
            pair
        }

        async fn inject(&self, to: usize, message: Vec<u8>) {
            self.inboxes[to].send((address(3), message)).await.unwrap();
        }

        /// The bytes for each node that this one knows.
        async fn held(&self, by: usize) -> Vec<usize> {
            let engine = self.nodes[by].handle.chitchat().lock_owned().await;
            engine.node_states().values().map(held_bytes).collect()
        }

        async fn assert_that_both_learn_of(&mut self, count: u64) {
            let endpoint = PoolName::endpoint("shop").unwrap();
            let alike = Registration {
                endpoint,
                name: None,
                weight: Weight::ONE,
                has_ports: false,
                kind: AgentKind::Unknown,
                tunnels: 1,
            };
            let agents: Arc<NodeAgents> =
                Arc::new((0..count).map(|id| (AgentId(id), alike.clone())).collect());
            let report = NodeReport { tunnels: count as u32, ..NodeReport::default() };
            for gossip in &mut self.nodes {
                gossip.publish(&report, &agents).await;
            }
            sleep(Duration::from_secs(2)).await;
            for gossip in &mut self.nodes {
                let heard = gossip.members().await;
                assert!(
                    heard.iter().any(|other| *other.report == report && other.agents == agents),
                    "{count} agents"
                );
            }
        }

        /// No message was dropped as a whole, and no engine has ended.
        fn assert_only_trimmed(&self) {
            let incidents = self.incidents.lock().unwrap();
            assert!(incidents.contains(&GossipIncident::Trimmed(address(3))));
            assert!(
                incidents.iter().all(|incident| matches!(incident, GossipIncident::Trimmed(_))),
                "{incidents:?}"
            );
        }
    }

    /// A distinct, highly compressible key for each of these versions of a node.
    fn keys(name: &str, versions: std::ops::Range<u64>, length: usize) -> Vec<u8> {
        let keys =
            versions.map(|version| long_key(&format!("k:{version:016x}"), length, version + 1));
        ack(&std::iter::once(node(name, 0, 0)).chain(keys).collect::<Vec<_>>())
    }

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[tokio::test(start_paused = true)]
    #[ignore = "takes long"]
    async fn accepts_a_valid_message_with_300_nodes_and_compressible_agents() {
        let endpoint = PoolName::endpoint(&"e".repeat(128)).unwrap();
        let alike = Registration {
            endpoint,
            name: None,
            weight: Weight::ONE,
            has_ports: false,
            kind: AgentKind::Unknown,
            tunnels: 1,
        };
        let mut test_node =
            TestNode::new((0..50_000).map(|id| (AgentId(id), alike.clone())).collect()).await;
        for known in [0, 300] {
            let response = test_node.exchange(syn(&names(0..known))).await;
            assert!(
                response.len() > 30_000 && validate(&response).is_ok(),
                "{} bytes",
                response.len()
            );
        }
    }

    #[tokio::test(start_paused = true)]
    #[ignore = "takes long"]
    async fn quota_fits_300_restarted_nodes_and_100_000_agents_on_one() {
        let mut test_node = TestNode::new(NodeAgents::new()).await;
        let all = names(0..600);
        test_node.exchange(syn(&all)).await;
        for name in &all[..2] {
            for part in 0..10 {
                let message = keys(name, part * 10_000..(part + 1) * 10_000, 140);
                test_node.inbox.send((address(3), message)).await.unwrap();
            }
        }
        sleep(GOSSIP_INTERVAL).await;
        let engine = test_node.gossip.handle.chitchat().lock_owned().await;
        assert_eq!(engine.node_states().len(), 601);
        assert_eq!(
            engine.node_states().values().filter(|state| state.num_key_values() == 100_000).count(),
            2
        );
        assert!(test_node.incidents.is_empty());
    }

    #[tokio::test(start_paused = true)]
    #[ignore = "takes long"]
    async fn flood_of_new_nodes_is_trimmed_and_gossip_continues() {
        let mut pair = NodePair::new().await;
        // Each learns of different nodes, and so has much to offer that exceeds the other's quota.
        for (to, first) in [(0, 0), (1, 100_000)] {
            pair.inject(to, syn(&names(first..first + 620))).await;
        }
        for (to, first) in [(0, 0), (1, 100_000)] {
            for name in names(first..first + 400) {
                pair.inject(to, keys(&name, 0..4, 4_000)).await;
            }
            for round in 1..20 {
                pair.inject(to, syn(&names(first + round * 600..first + (round + 1) * 600))).await;
            }
        }
        pair.assert_that_both_learn_of(2_100).await;
        pair.assert_only_trimmed();
        for by in 0..2 {
            assert_eq!(pair.held(by).await.len(), 622);
        }
    }

    #[tokio::test(start_paused = true)]
    #[ignore = "takes long"]
    async fn flood_of_new_keys_is_trimmed_until_their_nodes_expire() {
        let mut pair = NodePair::new().await;
        let hostile_nodes = names(0..3);
        let flood = |liar: usize| {
            let name = &hostile_nodes[liar];
            (0..10).map(move |part| keys(name, part * 250..(part + 1) * 250, 4_000))
        };
        for to in 0..2 {
            pair.inject(to, syn(&hostile_nodes)).await;
        }
        for message in flood(0) {
            pair.inject(0, message).await;
        }
        pair.assert_that_both_learn_of(2_100).await;
        assert!(
            pair.held(1).await[0] > 6 * MIB,
            "it is passed on, in messages that are not refused"
        );
        // Each then has much to offer that the other one has no room for.
        for (first, second) in flood(1).zip(flood(2)) {
            pair.inject(0, first).await;
            pair.inject(1, second).await;
        }
        pair.assert_that_both_learn_of(2_200).await;
        pair.assert_only_trimmed();
        // The last key that is taken may go beyond the reserve.
        let beyond = RESERVE_BYTES + 5_000;
        for by in 0..2 {
            let held = pair.held(by).await;
            assert!(held.iter().all(|bytes| *bytes < 6 * MIB + beyond), "{held:?}");
            assert!(
                (12 * MIB..12 * MIB + 5 * beyond).contains(&held.iter().sum::<usize>()),
                "{held:?}"
            );
        }
        sleep(RETENTION_PERIOD).await;
        pair.assert_that_both_learn_of(5_000).await;
    }

    #[tokio::test(start_paused = true)]
    async fn ended_engine_is_restarted_and_reported() {
        let mut test_node = TestNode::new(NodeAgents::new()).await;
        test_node.exchange(syn(&names(0..400))).await;
        test_node.gossip.handle.initiate_shutdown().unwrap();
        test_node.gossip.handle.termination_watcher().await.unwrap();
        let before = test_node.own().await;
        test_node.gossip.members().await;
        assert_eq!(test_node.incidents.try_recv(), Ok(GossipIncident::Restarted));
        while test_node.sent.try_recv().is_ok() {}
        test_node.exchange(syn(&[])).await;
        let after = test_node.own().await;
        assert!(after.heartbeat() > before.heartbeat() && after.get(REPORT_KEY).is_some());
    }
}
