//! Targets that are agents. All flows to one of them share a stream, in which each datagram names
//! its client.
//!
//! To the table of flows, an agent looks like any target: it has an address, and each of its flows
//! has the number of a socket.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use evenkeel_flow::TargetPeer;
use evenkeel_net::datagram::{Batch, DatagramStream};
use evenkeel_net::{BufferPool, Dial, rt};
use evenkeel_state::uptime;
use evenkeel_tunnel_transport::{DatagramControl, FlowAddrs, SessionOffer};
use evenkeel_types::{AgentId, Destination, DialAddr, Reason};

/// A stream that ends sooner than this after its dial counts as failed, and rejects datagrams for
/// the same time.
const REDIAL_DELAY: Duration = Duration::from_secs(1);
/// The pause before a session is offered again, after an agent's old process has rejected it.
const REOFFER_DELAY: Duration = Duration::from_millis(10);
/// 100::/64 is the discard-only prefix (RFC 6666).
const AGENT_ADDR_PREFIX: u128 = 0x100 << 112;

/// A placeholder address for an agent. No real target has port 0.
pub(crate) fn address_of(agent: AgentId) -> SocketAddr {
    SocketAddr::new(IpAddr::V6(Ipv6Addr::from(AGENT_ADDR_PREFIX | u128::from(agent.0))), 0)
}

/// A target's address, with the client's port if the pool has `keep_port`.
pub(crate) fn with_port(mut address: SocketAddr, kept_port: Option<u16>) -> SocketAddr {
    address.set_port(kept_port.unwrap_or(address.port()));
    address
}

/// Whether this is one of the addresses of a target.
pub(crate) fn leads_to(target: &Destination, kept_port: Option<u16>, address: SocketAddr) -> bool {
    matches!(target.addr(), DialAddr::Agent(agent) if address_of(*agent) == address)
        || target.addresses().iter().any(|own| with_port(*own, kept_port) == address)
}

/// The streams of one listener's socket.
#[derive(Debug)]
pub(crate) struct AgentStreams {
    dial: Rc<dyn Dial>,
    buffers: BufferPool,
    pub(crate) streams: BTreeMap<TargetPeer, AgentStream>,
    /// The sessions of the old process, by agent, until they have a stream again.
    pub(crate) inherited: HashMap<SocketAddr, u64>,
    /// Those that have got one, by agent and port.
    continued: HashMap<(SocketAddr, Option<u16>), u64>,
    /// Derives the ids of all other sessions. Every stream to an agent offers the same id, so that the
    /// agent keeps the source ports of its flows when it has reconnected.
    session_ids: RandomState,
    /// See [`SessionOffer::idle_timeout_ms`].
    idle_timeout_ms: u64,
    /// With `keep_port`, the port that agents with a range are asked for.
    kept_port: Option<u16>,
}

/// Opens the streams of one session.
#[derive(Debug)]
struct SessionDialer {
    dial: Rc<dyn Dial>,
    buffers: BufferPool,
    to: Destination,
    offer: SessionOffer,
}

#[derive(Debug)]
pub(crate) struct AgentStream {
    pub(crate) stream: DatagramStream,
    /// The stream to the agent's old process, which still carries replies.
    previous: Option<DatagramStream>,
    dialer: SessionDialer,
    /// When it was dialled, or has failed.
    since: Duration,
    has_failed: bool,
    /// It has failed, and no flow has seen that yet, however long ago it was.
    is_unreported: bool,
    /// Since [`AgentStreams::close_unused`] was last called.
    has_sent: bool,
    /// The flow that last used each socket number, and the reverse mapping.
    owners: HashMap<u32, FlowAddrs>,
    pub(crate) sockets: HashMap<FlowAddrs, u32>,
}

impl AgentStreams {
    pub(crate) fn new(dial: Rc<dyn Dial>, buffers: BufferPool) -> Self {
        Self {
            dial,
            buffers,
            streams: BTreeMap::new(),
            inherited: HashMap::new(),
            continued: HashMap::new(),
            session_ids: RandomState::new(),
            idle_timeout_ms: 0,
            kept_port: None,
        }
    }

    /// Tells the agents how long flows last.
    pub(crate) fn set_idle_timeout_ms(&mut self, idle_timeout_ms: u64) {
        if std::mem::replace(&mut self.idle_timeout_ms, idle_timeout_ms) != idle_timeout_ms {
            for agent in self.streams.values_mut() {
                agent.dialer.offer.idle_timeout_ms = idle_timeout_ms;
                agent.stream.send_control(DatagramControl::Offer(agent.dialer.offer));
            }
        }
    }

    /// Sets the port of further streams, and closes those that lead to another one.
    pub(crate) fn set_kept_port(&mut self, kept_port: Option<u16>) {
        if std::mem::replace(&mut self.kept_port, kept_port) != kept_port {
            self.streams.retain(|_, agent| agent.dialer.to.agent_port().is_none());
        }
    }

    /// Opens a stream, unless there is one, or one has just failed.
    pub(crate) fn ensure(&mut self, peer: TargetPeer, target: &Destination, now: Duration) {
        if self.streams.get(&peer).is_some_and(|known| !known.is_expired(now)) {
            return;
        }
        let inherited = self.inherited.remove(&peer.address);
        let port = target.agent_port().map(|own| self.kept_port.unwrap_or(own));
        self.continued.extend(inherited.map(|id| ((peer.address, port), id)));
        let id = match self.continued.get(&(peer.address, port)) {
            Some(id) => *id,
            None => self.session_ids.hash_one((peer.group, peer.address, port)),
        };
        let dialer = SessionDialer {
            dial: Rc::clone(&self.dial),
            buffers: self.buffers.clone(),
            // PROXY headers belong in front of datagrams, not of the stream.
            to: Destination::new(target.addr().clone(), None, target.timeout())
                .with_agent_port(port),
            offer: SessionOffer {
                id,
                is_resumed: inherited.is_some(),
                idle_timeout_ms: self.idle_timeout_ms,
            },
        };
        let stream = dialer.open(Duration::ZERO, None);
        let (owners, sockets) = Default::default();
        self.streams.insert(
            peer,
            AgentStream {
                stream,
                previous: None,
                dialer,
                since: now,
                has_failed: false,
                is_unreported: false,
                has_sent: false,
                owners,
                sockets,
            },
        );
    }

    /// Whether the present stream has carried something of this flow.
    pub(crate) fn knows(&self, peer: TargetPeer, ends: FlowAddrs) -> bool {
        self.streams.get(&peer).is_some_and(|agent| agent.sockets.contains_key(&ends))
    }

    /// Closes the streams that have expired, or that have sent nothing since the last call and have
    /// no mapping that `is_used`. Recent use counts because most DNS flows begin and end between
    /// two calls.
    pub(crate) fn close_unused(
        &mut self,
        now: Duration,
        is_used: impl Fn(TargetPeer, u32) -> bool,
    ) {
        self.streams.retain(|peer, agent| {
            let has_sent = std::mem::take(&mut agent.has_sent);
            !agent.is_expired(now)
                && (has_sent || agent.owners.keys().any(|socket| is_used(*peer, *socket)))
        });
    }

    /// Queues the datagrams of a slot for a flow with this mapping.
    pub(crate) fn send(
        &mut self,
        peer: TargetPeer,
        socket: u32,
        ends: FlowAddrs,
        batch: &Batch,
        slot: usize,
    ) -> Result<(), Reason> {
        let agent = self.streams.get_mut(&peer).ok_or(Reason::AgentGone)?;
        agent.assign(socket, ends);
        (agent.is_unreported, agent.has_sent) = (false, true);
        agent.stream.send(batch, slot, ends)
    }
}

impl SessionDialer {
    /// Dials after `delay`, and offers the session.
    fn open(&self, delay: Duration, previous: Option<&mut DatagramStream>) -> DatagramStream {
        let dial = Rc::clone(&self.dial);
        let to = self.to.clone();
        let dialling = async move {
            if !delay.is_zero() {
                rt::sleep(delay).await;
            }
            dial.dial(&to).await
        };
        let mut stream = DatagramStream::new(Box::pin(dialling), &self.buffers);
        stream.send_control(DatagramControl::Offer(self.offer));
        if self.offer.is_resumed {
            stream.hold_until_accepted(previous);
        }
        stream
    }
}

impl AgentStream {
    /// Records which flow has a socket number.
    pub(crate) fn assign(&mut self, socket: u32, ends: FlowAddrs) {
        if let Some(before) = self.owners.insert(socket, ends).filter(|before| *before != ends)
            && self.sockets.get(&before) == Some(&socket)
        {
            self.sockets.remove(&before);
        }
        self.sockets.insert(ends, socket);
    }

    /// The session's id, unless the agent has lost its flows or does not support sessions.
    pub(crate) fn session(&self) -> Option<u64> {
        let is_known = self.dialer.offer.is_resumed || self.stream.peer().has_accepted;
        (is_known && !self.has_failed).then_some(self.dialer.offer.id)
    }

    /// Like [`DatagramStream::flush`].
    pub(crate) fn flush(&mut self, cx: &mut Context<'_>) {
        self.previous.iter_mut().for_each(|previous| previous.flush(cx));
        self.stream.flush(cx);
    }

    /// Continues the session on a new stream, which is to reach the agent's new process.
    #[cold]
    fn follow_agent(&mut self) {
        let was_served = self.stream.peer().has_accepted;
        let delay = if was_served { Duration::ZERO } else { REOFFER_DELAY };
        self.dialer.offer.is_resumed = true;
        let next = self.dialer.open(delay, Some(&mut self.stream));
        let mut previous = std::mem::replace(&mut self.stream, next);
        if was_served {
            previous.finish();
            self.previous = Some(previous);
        }
    }

    /// Like [`DatagramStream::poll_receive`], but reports the end only once.
    pub(crate) fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        batch: &mut Batch,
    ) -> Poll<Result<usize, Reason>> {
        if self.has_failed {
            return Poll::Pending;
        }
        match self.previous.as_mut().map(|previous| previous.poll_receive(cx, batch)) {
            Some(Poll::Ready(Ok(count))) => return Poll::Ready(Ok(count)),
            Some(Poll::Ready(Err(_))) => self.previous = None,
            Some(Poll::Pending) | None => {}
        }
        let received = self.stream.poll_receive(cx, batch);
        if self.stream.peer().is_moving {
            self.follow_agent();
            return Poll::Ready(Ok(if let Poll::Ready(Ok(count)) = received { count } else { 0 }));
        }
        received.map_err(|reason| {
            self.has_failed = true;
            // After a long life, it has only lost its tunnel, and the next datagram may dial again.
            if reason != Reason::StreamReset {
                (self.since, self.is_unreported) = (uptime(), true);
            }
            reason
        })
    }

    /// Whether it is no longer needed, not even to reject datagrams.
    fn is_expired(&self, now: Duration) -> bool {
        self.has_failed && !self.is_unreported && now >= self.since + REDIAL_DELAY
    }
}
