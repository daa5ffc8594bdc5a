//! Connects to targets, whether they are agents or not.

mod early;

use std::hash::{BuildHasher, RandomState};
use std::io::IoSlice;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use evenkeel_net::{
    Dial, DialError, DialFuture, DialRequest, DirectDialer, Stream, Unconfirmed,
    encode_proxy_header, rt, unconfirmed_stream,
};
use evenkeel_state::ResumeCounters;
use evenkeel_tunnel_io::resumable::{DetachReason, OFFER_TIMEOUT, ResumableStream, StreamHeader};
use evenkeel_tunnel_io::{Liveness, retry_until};
use evenkeel_tunnel_transport::PortHeader;
use evenkeel_types::{AgentId, Destination, DialAddr, Reason};

use self::early::{EarlyData, Outcome};
use crate::local_agents::{LocalAgents, recently, relay_to_agent};
use crate::outage::{WaitingStreams, resumable_id};
use crate::path_finder::{POOL_UPDATE_DELAY, PathFinder, PathSearch, SLOW_PATH_TIMEOUT};

/// How long a new stream waits for an agent that has lost its node to appear at another one, unless
/// the connect timeout is shorter.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an open stream waits for that, not counting stalls of its worker. During an
/// [outage](crate::outage), it checks this often whether to go on waiting.
const RESUME_TIMEOUT: Duration = Duration::from_secs(5);
/// Outside a cluster, how long a request without a response waits through an outage if another agent
/// could take it. A request that cannot be repeated fails then, so this outlasts a short outage.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a stream that its tunnel has never sent waits for another tunnel of the same agent.
const UNSENT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stream may take to deliver its remaining data after its user has dropped it.
const LINGER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a control plane stream may take to close; then it is reset, so that it does not block a
/// tunnel from draining.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

/// Dials agents through their own connections or through other nodes, and all other targets
/// directly.
#[derive(Debug, Clone)]
pub struct TunnelDialer {
    local_agents: LocalAgents,
    paths: PathFinder,
    /// Set when dialling for the control plane. A stopping worker does not wait for such streams:
    /// probes continue meanwhile, so there might never be a moment without one.
    is_control_plane: bool,
    /// All its streams count as [long-lived](Destination::long_lived).
    is_long_lived: bool,
    /// Takes the place of the node's ID in the keys of streams. An agent may still know the streams of
    /// our previous process.
    key_prefix: u64,
}

impl Dial for TunnelDialer {
    fn dial<'d>(&'d self, to: &'d Destination) -> DialFuture<'d> {
        match to.addr() {
            DialAddr::Agent(agent) => Box::pin(async {
                self.open(self.id_for(*agent, to), to)
                    .await
                    .and_then(|stream| send_headers(stream, to))
                    .map_err(DialError::from)
            }),
            DialAddr::Addresses(_) | DialAddr::Unix(_) => DirectDialer.dial(to),
        }
    }

    fn dial_early<'d>(&'d self, to: &'d Destination) -> DialFuture<'d> {
        let stream = match to.addr() {
            DialAddr::Agent(agent) => self
                .open_early(self.id_for(*agent, to), to)
                .or_else(|| self.open_early_link(*agent, to, true)),
            DialAddr::Addresses(_) | DialAddr::Unix(_) => None,
        };
        self.use_or_dial(stream, to)
    }

    fn dial_committed<'d>(&'d self, to: &'d Destination) -> DialFuture<'d> {
        let stream = match to.addr() {
            DialAddr::Agent(agent) => self.open_committed(*agent, to),
            DialAddr::Addresses(_) | DialAddr::Unix(_) => None,
        };
        self.use_or_dial(stream, to)
    }
}

impl TunnelDialer {
    pub(crate) fn new(local_agents: LocalAgents) -> Self {
        Self {
            paths: PathFinder::new(local_agents.clone()),
            local_agents,
            is_control_plane: false,
            is_long_lived: false,
            key_prefix: RandomState::new().hash_one(()),
        }
    }

    /// A dialer for connections that may last for hours, and so should outlive their tunnel.
    #[must_use]
    pub fn long_lived(&self) -> Self {
        Self { is_long_lived: true, ..self.clone() }
    }

    /// The ID that selects the format of a new stream; see [`crate::outage`].
    fn id_for(&self, agent: AgentId, to: &Destination) -> AgentId {
        let resumable = resumable_id(agent);
        let is_wanted = || {
            self.is_long_lived
                || to.is_long_lived()
                || (!self.is_control_plane && self.local_agents.resumes_requests(agent))
        };
        if !agent.is_movable() && is_wanted() && self.local_agents.is_overdue(resumable).is_some() {
            resumable
        } else {
            agent
        }
    }

    fn use_or_dial<'d>(&'d self, stream: Option<Stream>, to: &'d Destination) -> DialFuture<'d> {
        match stream {
            Some(stream) => Box::pin(async { Ok(send_headers(stream, to)?) }),
            None => self.dial(to),
        }
    }

    fn is_clustered(&self) -> bool {
        self.local_agents.directory().is_some()
    }

    /// Dials for the control plane over the same paths as for clients, and relays until the
    /// requester drops its stream.
    pub(crate) async fn serve_dial_request(mut self, request: DialRequest) {
        let DialRequest { to, duplex, connected } = request;
        self.is_control_plane = true;
        let relaying = async {
            let dialled = self.dial(&to).await;
            // The requester may have stopped waiting.
            let _ = connected.try_send(dialled.as_ref().map(drop).map_err(|error| error.reason));
            let Ok(stream) = dialled else { return };
            let reject_handle = duplex.reject_handle();
            relay_to_agent(
                self.local_agents.buffers().clone(),
                Stream::from_virtual(Box::new(duplex)),
                reject_handle,
                stream,
            )
            .await;
        };
        let left = async {
            connected.closed().await;
            rt::sleep(CLOSE_TIMEOUT).await;
        };
        rt::either(relaying, left).await;
    }

    /// Opens a stream once the agent has shown that it can be reached, as the TCP handshake does
    /// for other targets. A busy tunnel shows that all the time.
    async fn open(&self, agent: AgentId, to: &Destination) -> Result<Stream, Reason> {
        let mut timeout = to.timeout();
        // For a request, a tunnel that needs no ping is better than one with few streams.
        if self.is_long_lived {
            let begun = rt::Instant::now();
            let wait = SLOW_PATH_TIMEOUT.min(timeout / 4);
            if let Some(transport) = self.local_agents.open_spread_confirmed(agent, wait).await {
                return Ok(self.make_resumable(agent, to, transport, None));
            }
            timeout -= begun.elapsed().min(wait);
        }

        let since = recently();
        let is_ready = |liveness: &Liveness| {
            let is_heard = liveness.is_heard_since(since);
            if !is_heard {
                // Otherwise one busy tunnel would get all streams.
                liveness.ask();
            }
            is_heard
        };
        let ready =
            if self.is_control_plane { None } else { self.local_agents.open_if(agent, is_ready) };
        let transport = match ready {
            Some(transport) => transport,
            None => Box::pin(self.paths.find(self.search(agent, timeout))).await?,
        };
        Ok(self.make_resumable(agent, to, transport, None))
    }

    /// Opens a stream in a tunnel to this process without waiting for the agent, unless all of them
    /// are late with a pong.
    fn open_early(&self, agent: AgentId, to: &Destination) -> Option<Stream> {
        let timeout = to.timeout();
        let since = recently();
        let (transport, liveness) = self.local_agents.open_unconfirmed(agent)?;
        let stream = self.make_resumable(agent, to, transport, None);
        if agent.is_movable() && liveness.is_heard_since(since) {
            return Some(stream);
        }

        // A resumable stream does not end with its tunnel.
        let plain_tunnel = (!agent.is_movable()).then(|| liveness.clone());
        let has_tunnel_ended = move || plain_tunnel.as_ref().is_some_and(Liveness::is_closed);

        let paths = self.paths.clone();
        let search = self.search(agent, timeout / 2);
        let confirmation = async move {
            let other_path = async {
                rt::sleep(timeout / 2).await;
                Box::pin(paths.find(search)).await
            };
            match rt::either(liveness.wait_heard(since), other_path).await {
                rt::Either::Right(found) if !liveness.is_heard_since(since) => {
                    Err(found.map_or(Unconfirmed::TimedOut, |_| Unconfirmed::Stale))
                }
                // If the tunnel has ended, the stream fails or resumes by itself.
                _ => Ok(()),
            }
        };
        Some(unconfirmed_stream(stream, confirmation, has_tunnel_ended))
    }

    fn search(&self, agent: AgentId, timeout: Duration) -> PathSearch {
        // A client moves on to another agent if a tunnel is full, but a probe would count that as a
        // failure.
        let checks_room = self.is_control_plane;
        let reconnect_timeout =
            if self.is_clustered() { RECONNECT_TIMEOUT } else { Duration::ZERO };
        PathSearch {
            agent,
            timeout,
            reconnect_timeout: timeout.min(reconnect_timeout),
            checks_room,
            silent_node: None,
        }
    }

    /// Lets the stream outlive its transport stream, if the agent supports that.
    fn make_resumable(
        &self,
        agent: AgentId,
        to: &Destination,
        transport: Stream,
        early: Option<EarlyData>,
    ) -> Stream {
        if !agent.is_movable() {
            return transport;
        }
        let end = ResumableStream::default();
        let is_committed = early.as_ref().is_some_and(|early| !early.is_repeatable);
        let is_long_lived = self.is_long_lived || to.is_long_lived() || is_committed;
        let keeping =
            Self { is_long_lived, ..self.clone() }.supervise(agent, end.clone(), transport, early);
        if self.is_control_plane {
            drop(rt::spawn_local(keeping));
        } else {
            self.local_agents.track(keeping);
        }
        end.stream()
    }

    /// Finds the next transport stream for a stream that has lost the one it had since `attached`.
    async fn find_next_transport(
        &self,
        agent: AgentId,
        end: &ResumableStream,
        due: &mut rt::Instant,
        attached: rt::Instant,
    ) -> Option<Stream> {
        let search = move |timeout: Duration| async move {
            if attached.elapsed() < POOL_UPDATE_DELAY {
                // The path may be full, or about to close.
                rt::sleep(POOL_UPDATE_DELAY).await;
            }
            let search = PathSearch { reconnect_timeout: timeout, ..self.search(agent, timeout) };
            self.paths.find(search).await.ok()
        };

        // Gossip is about to remove them.
        let nodes = self.paths.nodes_of(agent);
        let target = AgentId::new(agent.0, self.is_clustered());
        let endpoint = self.local_agents.endpoint_of(target);
        let failover_timeout = if self.is_clustered() { Duration::ZERO } else { FAILOVER_TIMEOUT };
        let failover_at = rt::Instant::now() + failover_timeout;
        loop {
            if let Some(transport) = retry_until(due, search).await {
                return Some(transport);
            }
            let waiting = self.paths.waiting_streams(agent, &nodes).await?;
            let may_fail_over = || {
                end.awaits_response()
                    && rt::Instant::now() >= failover_at
                    && endpoint.as_ref().is_some_and(|it| self.local_agents.has_other(target, it))
            };
            if !self.is_long_lived && (waiting == WaitingStreams::LongLived || may_fail_over()) {
                return None;
            }
            *due = rt::Instant::now() + RESUME_TIMEOUT;
        }
    }

    /// Runs a resumable stream until it ends. Once the client is gone, the agent cannot delay that
    /// for long.
    async fn supervise(
        self,
        agent: AgentId,
        end: ResumableStream,
        transport: Stream,
        early: Option<EarlyData>,
    ) {
        let given_up = async {
            end.released().await;
            rt::sleep(LINGER_TIMEOUT).await;
        };
        rt::either(Box::pin(self.run_resumable(agent, &end, transport, early)), given_up).await;
    }

    /// Moves a stream from one transport stream to the next until it ends. Rare paths are boxed,
    /// because every request has this future.
    async fn run_resumable(
        &self,
        agent: AgentId,
        end: &ResumableStream,
        mut transport: Stream,
        mut early: Option<EarlyData>,
    ) {
        let local_agents = &self.local_agents;
        let buffers = local_agents.buffers();
        let started_at = rt::Instant::now();
        let node = local_agents.directory().map_or(self.key_prefix, |directory| directory.own.id.0);
        let key = u128::from(node) << 64
            | u128::from(local_agents.worker().0) << 48
            | u128::from(local_agents.next_id());
        let mut header =
            StreamHeader { key, attempt: 0, may_be_new: true, has_window_frames: true };
        let mut due = started_at + RESUME_TIMEOUT;
        let mut replay_bytes = ReplayBytesGuard {
            counters: local_agents.registry().tunnels().counters(local_agents.worker()),
            bytes: 0,
        };
        loop {
            let attached = rt::Instant::now();
            let attachment = end.attach_to(&transport, header.attempt, Some(header), buffers);
            let Some(mut attachment) = attachment else { return };
            if let Some(early) = early.take() {
                let sending = end.send_only(&transport, &mut attachment, buffers);
                let confirming = Box::pin(self.confirm(early, end, &transport));
                match rt::either(sending, confirming).await {
                    rt::Either::Right(Outcome::Confirmed) => {}
                    rt::Either::Right(Outcome::Failed) => return,
                    rt::Either::Right(Outcome::Moved(next)) => {
                        transport = next;
                        header.attempt += 1;
                        header.may_be_new = started_at.elapsed() < OFFER_TIMEOUT;
                        continue;
                    }
                }
            }

            let before = transport.received();
            let keeps = |bytes| replay_bytes.set(bytes);
            match end.run_attached(&transport, attachment, buffers, keeps).await {
                DetachReason::Lost => {}
                DetachReason::Done | DetachReason::Replaced => return,
                DetachReason::Violated(reason) => {
                    let target = AgentId::new(agent.0, self.is_clustered());
                    return local_agents.registry().tunnels().expel(target, reason);
                }
            }
            let has_response = transport.received() > before;
            if header.attempt == 0
                && !has_response
                && transport.is_rejected()
                && !self.is_clustered()
            {
                // The tunnel has just ended. If the agent has too, another one should get the client.
                let search = self.search(agent, UNSENT_TIMEOUT);
                let search = PathSearch { reconnect_timeout: UNSENT_TIMEOUT, ..search };
                let Ok(next) = Box::pin(self.paths.find(search)).await else { return end.reject() };
                transport = next;
                header.attempt = 1;
                continue;
            }
            drop(transport);
            if has_response || attached.elapsed() > RECONNECT_TIMEOUT {
                due = rt::Instant::now() + RESUME_TIMEOUT;
            }
            let searched = rt::Instant::now();
            let connected =
                Box::pin(self.find_next_transport(agent, end, &mut due, attached)).await;
            let Some(next) = connected else {
                // A stream that was only waiting for another request does not count as lost.
                local_agents
                    .registry()
                    .tunnels()
                    .lost
                    .fetch_add(u64::from(!end.is_delivered()), Relaxed);
                end.abandon(header.attempt);
                return;
            };
            local_agents.registry().tunnels().resumed.fetch_add(1, Relaxed);
            replay_bytes.counters.gaps.record(searched.elapsed().as_micros() as u64);
            transport = next;
            header.attempt = header.attempt.saturating_add(1);
            header.may_be_new &= !has_response && started_at.elapsed() < OFFER_TIMEOUT;
        }
    }
}

/// One stream's share of its worker's count of replay bytes. It is subtracted on drop, however the
/// stream ends.
struct ReplayBytesGuard<'c> {
    counters: &'c ResumeCounters,
    bytes: usize,
}

impl ReplayBytesGuard<'_> {
    fn set(&mut self, bytes: usize) {
        self.counters.keep(std::mem::replace(&mut self.bytes, bytes), bytes);
    }
}

impl Drop for ReplayBytesGuard<'_> {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Begins the stream with the port and the PROXY header, if its target wants them.
fn send_headers(stream: Stream, to: &Destination) -> Result<Stream, Reason> {
    let send = |header: &[u8]| {
        // A new stream has room for far more.
        let written =
            stream.poll_write(&mut Context::from_waker(Waker::noop()), &[IoSlice::new(header)]);
        let is_whole = matches!(written, Poll::Ready(Ok(length)) if length == header.len());
        is_whole.then_some(()).ok_or(Reason::AgentGone)
    };

    if let Some(port) = to.agent_port() {
        send(&PortHeader(port).to_bytes())?;
    }
    if let Some(header) = encode_proxy_header(to, None) {
        send(&header)?;
    }
    Ok(stream)
}
