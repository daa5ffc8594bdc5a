//! Flows that pass to the new process in an upgrade. Their sockets are passed too, so targets see
//! the same port, and replies that arrive meanwhile wait in the kernel. For a flow to an agent, the
//! agent has the socket, and the id of the session is passed.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use evenkeel_config::FlowKeyMode;
use evenkeel_flow::{FlowId, TargetPeer};
use evenkeel_net::datagram::Batch;
use evenkeel_proxy_protocol::{ProxyHeader, read_datagram_header, write_proxy_header};
use evenkeel_state::{TargetSelector, uptime};
use evenkeel_tunnel_transport::DatagramControl;
use evenkeel_types::{AgentKind, ClientAddr, DialAddr, ProxyVersion, Reason, TargetId};

use crate::agents::{AgentStream, address_of, with_port};
use crate::handler::SocketHandler;
use crate::handover::{AwaitedFlows, HandoverFlow};
use crate::listener::HandoverSocket;
use crate::upstream::SocketId;

/// How long flows wait for their agents to connect to the new process, like requests.
const AGENT_TIMEOUT: Duration = Duration::from_secs(5);

impl SocketHandler {
    /// Resumes flows from the old process.
    pub(crate) fn resume_flows(&mut self, batch: &mut Batch) {
        let arriving = self.listener.arriving.take();
        if !arriving.is_empty() {
            self.resume(arriving);
        }
        let generation = Some(self.generation());
        let is_due = |awaited: &mut AwaitedFlows| {
            awaited.checked_generation != generation || uptime() >= awaited.until
        };
        if let Some(awaited) = self.awaited.take_if(is_due) {
            self.resume_awaited(awaited, batch);
        }
    }

    /// Hands over all flows if that was requested, once no more datagrams arrive.
    pub(crate) fn hand_over_flows(&mut self) {
        if self.ending.is_draining()
            && let Some(reply) = self.listener.leaving.take()
        {
            let _ = reply.try_send(self.leave());
        }
    }

    #[cold]
    fn leave(&mut self) -> Vec<HandoverSocket> {
        let mut by_socket = BTreeMap::<_, Vec<String>>::new();
        let mut to_agents = Vec::new();
        let now = uptime();
        self.has_handed_over = true;
        for flow in self.flows.ids() {
            let (number, peer) = self.flows.mapping(flow);
            let moved = self.export(flow);
            if self.upstream.is_for_agents(peer.group) {
                // It stays for a moment, for the replies that are already in its stream.
                moved.write(&mut to_agents);
                continue;
            }
            moved.write(by_socket.entry((peer.group, number)).or_default());
            let ended = self.flows.end(flow, Reason::HandedOver, now);
            self.close(ended);
        }
        let awaited = self.awaited.take();
        awaited
            .iter()
            .flat_map(|awaited| &awaited.flows)
            .for_each(|flow| flow.write(&mut to_agents));
        for agent in self.agents.streams.values_mut().filter(|agent| agent.session().is_some()) {
            agent.stream.send_control(DatagramControl::Moving);
        }
        let with_socket = |((group, number), flows)| {
            let socket = Some(self.upstream.release(SocketId { group, number })?);
            Some(HandoverSocket { socket, number, flows })
        };
        let mut all: Vec<_> = by_socket.into_iter().filter_map(with_socket).collect();
        if !to_agents.is_empty() {
            all.push(HandoverSocket { socket: None, number: 0, flows: to_agents });
        }
        all
    }

    fn export(&self, flow: FlowId) -> HandoverFlow {
        let key = self.flows.key(flow);
        let (_, peer) = self.flows.mapping(flow);
        let state = self.flows.payload(flow);
        let agent = self.agents.streams.get(&peer);
        let session = agent.and_then(AgentStream::session);
        // Without its session, the agent begins a new flow.
        let is_continued = session.is_some() || !self.upstream.is_for_agents(peer.group);
        let mut header = Vec::new();
        if let Some(proxied) = self.proxied.of(&key) {
            let received = ProxyHeader {
                addresses: proxied.proxy_header_info.to.map(|to| (proxied.client, to)),
                is_datagram: true,
                tlvs: &proxied.proxy_header_info.tlvs,
                ..ProxyHeader::default()
            };
            write_proxy_header(&mut header, ProxyVersion::V2, &received);
        }
        HandoverFlow {
            key,
            target: peer.address,
            is_proven: self.flows.is_established(flow),
            replies_due: self.flows.replies_due(flow),
            has_sent_header: state.has_sent_header && is_continued,
            lane: self.upstream.lane(peer.group),
            ports: state.ports,
            session,
            header,
        }
    }

    /// The pool's targets by their addresses, except agents that have yet to pass a probe.
    fn targets_by_address(&self) -> HashMap<SocketAddr, TargetId> {
        let mut targets = HashMap::new();
        let kept_port = self.upstream.kept_port;
        let pool = self.view.as_ref().and_then(|view| view.default_pool());
        for target in pool.iter().flat_map(|pool| &pool.targets) {
            match target.destination.addr() {
                _ if target.status() == evenkeel_state::TargetStatus::Leaving => {}
                DialAddr::Agent(_) if target.is_pending() => {}
                DialAddr::Agent(agent) => targets.extend([(address_of(*agent), target.id)]),
                _ => targets.extend(
                    target.resolved().iter().map(|at| (with_port(*at, kept_port), target.id)),
                ),
            }
        }
        targets
    }

    #[cold]
    fn resume(&mut self, sockets: Vec<HandoverSocket>) {
        let targets = self.targets_by_address();
        let mut peers = BTreeSet::new();
        let mut to_agents = Vec::new();
        let mut last = 0;
        let max = self.flows.config().sockets;
        for HandoverSocket { mut socket, number, flows } in
            sockets.into_iter().filter(|moved| moved.number <= max)
        {
            for moved in HandoverFlow::read_all(&flows) {
                // Only the placeholders of agents have port 0.
                if moved.target.port() == 0 {
                    self.agents.inherited.extend(moved.session.map(|id| (moved.target, id)));
                    to_agents.push(moved);
                } else if let Some(target) = targets.get(&moved.target) {
                    peers.extend(self.resume_one(&moved, *target, number, &mut socket));
                }
            }
            last = last.max(number);
        }
        // These sockets may still get late replies for flows that have ended.
        peers.into_iter().for_each(|peer| self.flows.reserve(peer, last + 1, uptime()));
        self.awaited = AwaitedFlows::new(to_agents, uptime() + AGENT_TIMEOUT);
    }

    /// Resumes the flows whose agents have connected, and forwards what their clients have sent.
    #[cold]
    fn resume_awaited(&mut self, awaited: AwaitedFlows, batch: &mut Batch) {
        let targets = self.targets_by_address();
        let until = awaited.until;
        let now = uptime();
        let (mut flows, held) = awaited.into_parts();
        flows.retain(|moved| match targets.get(&moved.target) {
            Some(target) => {
                self.resume_one(moved, *target, 0, &mut None);
                false
            }
            None => now < until,
        });
        self.awaited = AwaitedFlows::new(flows, until);
        let generation = self.generation();
        match &mut self.awaited {
            Some(awaited) => awaited.checked_generation = Some(generation),
            None => self.agents.inherited.clear(),
        }
        self.handle_held(held, batch);
    }

    /// If the new configuration does not allow the flow as it was, its next datagram begins another
    /// one.
    fn resume_one(
        &mut self,
        moved: &HandoverFlow,
        target: TargetId,
        number: u32,
        socket: &mut Option<OwnedFd>,
    ) -> Option<TargetPeer> {
        let view = self.view.clone()?;
        let sender = moved.key.client();
        let now = uptime();
        let header = read_datagram_header(&moved.header).ok()?;
        let proxies = view.config.proxies.as_ref();
        if header.is_some() && !proxies.is_some_and(|all| all.trusts(Some(sender.ip()))) {
            return None;
        }
        let proxied = header.map(|(header, _)| self.proxied.read(&moved.key, &header));
        let client = proxied.as_ref().map_or(sender, |proxied| proxied.client);
        let branch = proxied.as_ref().map_or(0, |proxied| proxied.branch);
        let is_per_target = self.settings.flow == FlowKeyMode::Datagram;
        let key = moved.key.subflow(if is_per_target { branch ^ target.0 } else { branch });
        self.admit(sender, client).ok().filter(|()| self.flows.find(&key).is_none())?;
        let mut selector =
            TargetSelector::new(self.worker.hold(view.default_pool()?), ClientAddr::Ip(client));
        selector.set_traffic(AgentKind::Datagrams);
        selector.prefer(target);
        let lease = selector.try_next(&self.worker, Instant::now()).ok()?;
        self.excuse_chosen_port(&lease);
        let peer = self.upstream.peer(lease.destination(), moved.lane);
        let peer = peer.filter(|peer| peer.address == moved.target)?;
        if self.upstream.is_for_agents(peer.group) {
            // At once, since the agent may have replies.
            self.agents.ensure(peer, lease.destination(), now);
        } else {
            self.upstream
                .ensure_with(SocketId { group: peer.group, number }, socket.take())
                .ok()?;
            self.flows.reserve(peer, number, now);
        }
        let flow = self.begin_at(key, lease, peer, now).ok()?;
        self.flows.resume(flow, moved.is_proven, moved.replies_due);
        let state = self.flows.payload_mut(flow);
        (state.has_sent_header, state.ports) = (moved.has_sent_header, moved.ports);
        proxied.into_iter().for_each(|proxied| self.proxied.attach(key, proxied));
        let ends = self.flow_addrs(flow);
        if let Some(agent) = self.agents.streams.get_mut(&peer) {
            agent.assign(self.flows.mapping(flow).0, ends);
        }
        self.remember(client, target);
        Some(peer)
    }
}
