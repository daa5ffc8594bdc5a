//! Links: connections between nodes, whose streams lead to the agents of the node that has accepted
//! them.
//!
//! A stream starts with an agent's id, and gets a one-byte response once that agent responds. A
//! rejection, or a node that has just died, therefore loses no request. The rest is relayed
//! unparsed, and never to a third node.
//!
//! A resumable stream need not wait for that response; see [`early`].
//!
//! If the agent has no tunnel, the response says whether it has an [outage](crate::outage).

pub(crate) mod early;

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use evenkeel_mux::{MuxLimits, Role};
use evenkeel_net::socket::congestion;
use evenkeel_net::stream::preamble::{receive, send};
use evenkeel_net::{
    Dial, DirectDialer, LINK_PREFACE, Stream, link_handshake, relay_unlimited, rt, stream_from_std,
};
use evenkeel_state::{LinkLive, Node};
use evenkeel_tls::ClusterKeys;
use evenkeel_tunnel_io::{Framing, Liveness, Tunnel};
use evenkeel_types::{AgentId, Destination, DialAddr, NodeId, Reason};

use crate::local_agents::LocalAgents;
use crate::outage::WaitingStreams;

/// For connecting and the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A link without streams for so long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a link is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A link that works is never silent for this long, since it is pinged after a second.
const MAX_SILENCE: Duration = Duration::from_millis(1500);
/// The agent is there, and its tunnel has room.
const AGENT_FOUND: [u8; 1] = *b"+";
/// The agent has gone silent, and long-lived streams should wait for it.
const AGENT_SILENT: [u8; 1] = *b"~";
/// The same, but requests should wait too.
const AGENT_SILENT_ALL_WAIT: [u8; 1] = *b"=";
/// How long a node has to say whether an agent has an outage.
const OUTAGE_QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The links that one worker has opened. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeLinks(Rc<RefCell<HashMap<NodeId, Link>>>);

#[derive(Debug, Clone)]
struct Link {
    tunnel: Tunnel,
    liveness: Liveness,
}

impl Link {
    fn new(role: Role, accepted: u32) -> Self {
        Self { tunnel: Tunnel::new(role, limits(accepted)), liveness: Liveness::default() }
    }
}

impl NodeLinks {
    /// Opens a stream to an agent through another node; pending while that node or the agent is
    /// silent. If it fails, nothing has reached the agent.
    pub(crate) async fn open(
        &self,
        local_agents: &LocalAgents,
        node: NodeId,
        agent: AgentId,
    ) -> Result<Stream, Reason> {
        local_agents.registry().tunnels().mark_used();
        let link = self.link_to(local_agents, node).ok_or(Reason::AgentGone)?;
        let stream = link.tunnel.open().map_err(|_| Reason::LinkFailed)?;
        send(&stream, &agent.0.to_be_bytes()).await;
        let lost = async {
            // Gossip knows of a silent node before the link does.
            while local_agents.directory().is_some_and(|now| now.is_running(node)) {
                rt::sleep(POLL_INTERVAL).await;
            }
        };
        let response =
            rt::either(receive(&stream, &mut local_agents.buffers().buffer()), lost).await;
        match response {
            rt::Either::Left(Some(AGENT_FOUND)) => Ok(stream),
            _ if link.liveness.is_closed() => Err(Reason::LinkFailed),
            _ => Err(Reason::AgentGone),
        }
    }

    /// Which streams wait for this agent, if another node has recorded an outage.
    pub(crate) async fn waiting_streams(
        &self,
        local_agents: &LocalAgents,
        node: NodeId,
        agent: AgentId,
    ) -> Option<WaitingStreams> {
        let asking = async {
            local_agents.directory().filter(|directory| directory.is_running(node))?;
            let stream = self.link_to(local_agents, node)?.tunnel.open().ok()?;
            // No tunnel is listed under this form of the ID, so the node responds at once.
            send(&stream, &AgentId::new(agent.0, false).0.to_be_bytes()).await;
            receive(&stream, &mut local_agents.buffers().buffer()).await
        };
        match rt::timeout(OUTAGE_QUERY_TIMEOUT, asking).await.flatten()? {
            AGENT_SILENT => Some(WaitingStreams::LongLived),
            AGENT_SILENT_ALL_WAIT => Some(WaitingStreams::All),
            _ => None,
        }
    }

    /// Whether a node has responded since this time, and still does.
    pub(crate) fn has_responded(&self, node: NodeId, since: rt::Instant) -> bool {
        self.0.borrow().get(&node).is_some_and(|link| {
            link.liveness.is_heard_since(since) && link.liveness.silence() < MAX_SILENCE
        })
    }

    fn link_to(&self, local_agents: &LocalAgents, node: NodeId) -> Option<Link> {
        let directory = local_agents.directory()?;
        let node = directory.others.get(&node)?;
        let mut links = self.0.borrow_mut();
        Some(links.entry(node.id).or_insert_with(|| self.start(local_agents, node)).clone())
    }

    /// Streams can be opened at once; they wait in the link until it is connected.
    fn start(&self, local_agents: &LocalAgents, node: &Node) -> Link {
        let link = Link::new(Role::Client, 0);
        let links = self.clone();
        let local_agents = local_agents.clone();
        let node = node.clone();
        let driven = link.clone();
        rt::spawn_local(async move {
            if let Some(Some(connection)) =
                rt::timeout(CONNECT_TIMEOUT, connect(&local_agents, &node)).await
            {
                rt::either(
                    drive(&local_agents, &driven, &connection, drop),
                    update_stats(&local_agents, &node, &driven.tunnel, &connection.stream),
                )
                .await;
            }
            driven.tunnel.fail();
            driven.liveness.close();
            links.0.borrow_mut().remove(&node.id);
        });
        link
    }
}

/// Serves a link that another node has opened. `permit` is held until that node has authenticated.
pub(crate) async fn accept(
    local_agents: LocalAgents,
    socket: std::net::TcpStream,
    permit: impl Sized,
) {
    let Ok(connection) = stream_from_std(socket) else { return };
    let Some(Some(connection)) =
        rt::timeout(CONNECT_TIMEOUT, tls_handshake(&local_agents, connection, Role::Server)).await
    else {
        local_agents.registry().nodes().unauthenticated_connections.fetch_add(1, Relaxed);
        return;
    };
    drop(permit);
    let link = Link::new(Role::Server, MuxLimits::MAX_STREAMS);
    let agents = local_agents.clone();
    link.tunnel
        .accept_resumable(move |stream| agents.track(early::forward(agents.clone(), stream)));
    drive(&local_agents, &link, &connection, |stream| {
        local_agents.track(forward(local_agents.clone(), stream));
    })
    .await;
}

fn limits(accepted: u32) -> MuxLimits {
    let ping_after = Duration::from_secs(1);
    let ping_timeout = Duration::from_secs(5);
    MuxLimits {
        unacknowledged: MuxLimits::MAX_STREAMS,
        accepted,
        ping_after,
        ping_timeout,
        ..MuxLimits::default()
    }
}

async fn connect(local_agents: &LocalAgents, node: &Node) -> Option<TlsConnection> {
    let to = Destination::new(DialAddr::Addresses([node.address].into()), None, CONNECT_TIMEOUT);
    let connection = DirectDialer.dial(&to).await.ok()?;
    send(&connection, &LINK_PREFACE).await;
    tls_handshake(local_agents, connection, Role::Client).await
}

/// A connection to another node, and the keys with which it was made.
struct TlsConnection {
    stream: Stream,
    keys: ClusterKeys,
}

async fn tls_handshake(
    local_agents: &LocalAgents,
    connection: Stream,
    role: Role,
) -> Option<TlsConnection> {
    if let Some(cluster) = &local_agents.registry().snapshot().config.cluster {
        congestion::apply_to_tunnel(&connection, cluster.congestion_control.as_ref());
    }

    let keys = keys(local_agents)?;
    Some(TlsConnection {
        stream: link_handshake(connection, role, &keys, local_agents.buffers()).await.ok()?,
        keys,
    })
}

fn keys(local_agents: &LocalAgents) -> Option<ClusterKeys> {
    Some(local_agents.registry().snapshot().config.cluster.as_ref()?.keys.clone())
}

/// Drives the link until it ends, or the other node's certificate is no longer accepted.
async fn drive(
    local_agents: &LocalAgents,
    link: &Link,
    connection: &TlsConnection,
    accept: impl FnMut(Stream),
) {
    let certificate = connection
        .stream
        .negotiated_tls()
        .and_then(|agreed| agreed.certificate)
        .unwrap_or_default();
    let revoked = async {
        while keys(local_agents)
            .is_some_and(|now| now.still_accepts(&certificate, &connection.keys))
        {
            rt::sleep(POLL_INTERVAL).await;
        }
    };
    let driving = link.tunnel.drive(
        &connection.stream,
        Framing::none(),
        local_agents.buffers().buffer(),
        local_agents.buffers(),
        accept,
    );
    let monitoring = link.liveness.monitor(&link.tunnel, &connection.stream);
    let end = match rt::either(driving, rt::either(monitoring, revoked)).await {
        rt::Either::Left(reason) => reason,
        rt::Either::Right(_) => Reason::NodeUnreachable,
    };
    local_agents.registry().tunnels().count_link_end(end);
}

/// Updates the stats of a link until its idle timeout expires.
async fn update_stats(local_agents: &LocalAgents, node: &Node, link: &Tunnel, connection: &Stream) {
    let (streams, round_trip_us, bytes) = Default::default();
    let since = Instant::now();
    let live = Arc::new(LinkLive {
        node: node.name.clone(),
        worker: local_agents.worker(),
        since,
        streams,
        round_trip_us,
        bytes,
    });
    local_agents.agent_registry().add_link(&live);
    let mut used = since;
    while used.elapsed() < IDLE_TIMEOUT {
        rt::sleep(POLL_INTERVAL).await;
        if link.streams() > 0 {
            used = Instant::now();
            local_agents.registry().tunnels().mark_used();
        }
        live.streams.store(link.streams() as u32, Relaxed);
        live.round_trip_us.store(link.round_trip().unwrap_or_default().as_micros() as u64, Relaxed);
        live.bytes.store(connection.received() + connection.sent(), Relaxed);
    }
}

/// Joins a stream of a link with one to the agent that it names.
async fn forward(local_agents: LocalAgents, requester: Stream) {
    let buffers = local_agents.buffers();
    let Some(number) = receive(&requester, &mut buffers.buffer()).await else { return };
    let id = AgentId(u64::from_be_bytes(number));
    let opening = local_agents.open_responsive(id, true);
    // Before our response, the requester sends nothing but the end of its stream.
    let given_up = async { receive::<1>(&requester, &mut buffers.buffer()).await };
    let rt::Either::Left(opened) = rt::either(opening, given_up).await else { return };
    let Ok(agent) = opened else {
        let response = match local_agents.outages().waiting_streams(id, rt::Instant::now()) {
            Some(WaitingStreams::LongLived) => AGENT_SILENT,
            Some(WaitingStreams::All) => AGENT_SILENT_ALL_WAIT,
            None => return,
        };
        send(&requester, &response).await;
        return;
    };
    if send(&requester, &AGENT_FOUND).await {
        relay_unlimited(&requester, &agent, buffers).await;
    }
}
