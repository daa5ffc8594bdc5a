//! Connects to targets, whether they are agents or not.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io::IoSlice;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use evenkeel_net::tunnel::resumable::{DetachReason, OFFER_TIMEOUT, ResumableStream, StreamHeader};
use evenkeel_net::{
    Dial, DialError, DialFuture, DialRequest, DirectDialer, Stream, encode_proxy_header,
    retry_until, rt,
};
use evenkeel_state::ResumeCounters;
use evenkeel_types::{AgentId, Destination, DialAddr, NodeId, Reason};

use crate::link::NodeLinks;
use crate::local_agents::{LocalAgents, relay_to_agent};

/// Within this time, pools learn that an agent has lost its connection.
const POOL_UPDATE_DELAY: Duration = Duration::from_millis(20);
/// How long a new stream waits for an agent that has lost its node to appear at another one.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an open stream waits for that, not counting stalls of its worker.
const RESUME_TIMEOUT: Duration = Duration::from_secs(5);
/// If a node takes longer to respond and the agent is on another node too, that node is tried.
const SLOW_NODE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a slow node is tried last. Gossip routes around a broken link, so it still reports the
/// node as healthy.
const SLOW_NODE_PENALTY: Duration = Duration::from_secs(10);
/// How long a stream may take to deliver its remaining data after its user has dropped it.
const LINGER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a control plane stream may take to close; then it is reset, so that it does not block a
/// tunnel from draining.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);
/// Maximum delay between two attempts to find an agent.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Dials agents through their own connections or through other nodes, and all other targets
/// directly.
#[derive(Debug, Clone)]
pub struct TunnelDialer {
    local_agents: LocalAgents,
    links: NodeLinks,
    /// When each node was last too slow.
    slow: Rc<RefCell<HashMap<NodeId, rt::Instant>>>,
    /// Set when dialling for the control plane. A stopping worker does not wait for such streams:
    /// probes continue meanwhile, so there might never be a moment without one.
    is_control_plane: bool,
}

impl Dial for TunnelDialer {
    fn dial<'d>(&'d self, to: &'d Destination) -> DialFuture<'d> {
        match to.addr() {
            DialAddr::Agent(agent) => Box::pin(async {
                self.open(*agent, to.timeout())
                    .await
                    .and_then(|stream| send_proxy_header(stream, to))
                    .map_err(DialError::from)
            }),
            DialAddr::Addresses(_) | DialAddr::Unix(_) => DirectDialer.dial(to),
        }
    }
}

impl TunnelDialer {
    pub(crate) fn new(local_agents: LocalAgents) -> Self {
        Self {
            local_agents,
            links: NodeLinks::default(),
            slow: Rc::default(),
            is_control_plane: false,
        }
    }

    /// Dials for the control plane over the same paths as for clients, and relays until the
    /// requester drops its stream.
    pub(crate) async fn serve_dial_request(mut self, request: DialRequest) {
        let DialRequest { to, duplex, connected } = request;
        self.is_control_plane = true;
        let relaying = async {
            let Ok(stream) = self.dial(&to).await else { return };
            // The requester may have stopped waiting.
            let _ = connected.try_send(());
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

    async fn open(&self, agent: AgentId, timeout: Duration) -> Result<Stream, Reason> {
        let transport = match self.local_agents.open(agent) {
            Ok(near) => near,
            Err(_) => {
                let timeout =
                    if agent.is_movable() { timeout.max(RESUME_TIMEOUT) } else { timeout };
                Box::pin(rt::timeout(timeout, self.find_transport(agent, RECONNECT_TIMEOUT)))
                    .await
                    .ok_or(Reason::ConnectTimeout)??
            }
        };
        if !agent.is_movable() {
            return Ok(transport);
        }
        let end = ResumableStream::default();
        let keeping = self.clone().supervise(agent, end.clone(), transport);
        if self.is_control_plane {
            drop(rt::spawn_local(keeping));
        } else {
            self.local_agents.track(keeping);
        }
        Ok(end.stream())
    }

    /// Opens a stream to the agent over the best working path.
    async fn find_transport(&self, agent: AgentId, timeout: Duration) -> Result<Stream, Reason> {
        let started_at = rt::Instant::now();
        loop {
            // A client moves on to another agent if a tunnel is full, but a probe would count that
            // as a failure.
            let opened = match self.is_control_plane {
                true => self.local_agents.open_confirmed(agent).await,
                false => self.local_agents.open_in_process(agent),
            };
            let reason = match opened {
                Ok(stream) => return Ok(stream),
                Err(reason) => reason,
            };
            if let Some(stream) = self.open_at_other_node(agent).await {
                return Ok(stream);
            }
            // Unmovable agents get a new id when they reconnect, so only wait until we learn that
            // they are gone.
            let is_awaited = agent.is_movable()
                || self.local_agents.directory().is_some_and(|all| all.agents.contains_key(&agent));
            let is_over = !is_awaited || started_at.elapsed() >= timeout;
            // Sleep after the last search too, so that the pool is up to date for the next attempt.
            rt::sleep(started_at.elapsed().clamp(POOL_UPDATE_DELAY, MAX_RETRY_DELAY)).await;
            if is_over {
                return Err(reason);
            }
        }
    }

    /// Finds the next transport stream for a stream that has lost the one it had since `attached`.
    async fn find_next_transport(
        &self,
        agent: AgentId,
        due: &mut rt::Instant,
        attached: rt::Instant,
    ) -> Option<Stream> {
        let search = move |timeout: Duration| async move {
            if attached.elapsed() < POOL_UPDATE_DELAY {
                // The path may be full, or about to close.
                rt::sleep(POOL_UPDATE_DELAY).await;
            }
            self.find_transport(agent, timeout).await.ok()
        };
        retry_until(due, search).await
    }

    async fn open_at_other_node(&self, agent: AgentId) -> Option<Stream> {
        let directory = self.local_agents.directory()?;
        self.slow.borrow_mut().retain(|_, since| since.elapsed() < SLOW_NODE_PENALTY);
        let mut nodes: Vec<_> = directory.nodes_of(agent).collect();
        nodes.sort_by_key(|node| self.slow.borrow().get(&node.id).copied());
        for (left, node) in (0..nodes.len()).rev().zip(nodes) {
            match rt::timeout(
                if left > 0 { SLOW_NODE_TIMEOUT } else { RESUME_TIMEOUT },
                self.links.open(&self.local_agents, node, agent),
            )
            .await
            {
                Some(Some(stream)) => return Some(stream),
                Some(None) => {}
                None => drop(self.slow.borrow_mut().insert(node.id, rt::Instant::now())),
            }
        }
        None
    }

    /// Runs a resumable stream until it ends. Once the client is gone, the agent cannot delay that
    /// for long.
    async fn supervise(self, agent: AgentId, end: ResumableStream, transport: Stream) {
        let given_up = async {
            end.released().await;
            rt::sleep(LINGER_TIMEOUT).await;
        };
        rt::either(Box::pin(self.run_resumable(agent, &end, transport)), given_up).await;
    }

    /// Moves a stream from one transport stream to the next until it ends. Rare paths are boxed,
    /// because every request has this future.
    async fn run_resumable(&self, agent: AgentId, end: &ResumableStream, mut transport: Stream) {
        let local_agents = &self.local_agents;
        let started_at = rt::Instant::now();
        let node = local_agents.directory().map_or(0, |directory| directory.own.id.0);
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
            let before = transport.received();
            let keeps = |bytes| replay_bytes.set(bytes);
            match end
                .run_on_reporting(
                    &transport,
                    header.attempt,
                    Some(header),
                    local_agents.buffers(),
                    keeps,
                )
                .await
            {
                DetachReason::Lost => {}
                DetachReason::Done | DetachReason::Replaced => return,
                DetachReason::Violated(reason) => {
                    return local_agents.registry().tunnels().expel(agent, reason);
                }
            }
            let has_response = transport.received() > before;
            drop(transport);
            if has_response || attached.elapsed() > RECONNECT_TIMEOUT {
                due = rt::Instant::now() + RESUME_TIMEOUT;
            }
            let searched = rt::Instant::now();
            let connected = Box::pin(self.find_next_transport(agent, &mut due, attached)).await;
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

/// Begins the stream with a PROXY header, if its target wants one.
fn send_proxy_header(stream: Stream, to: &Destination) -> Result<Stream, Reason> {
    if let Some(header) = encode_proxy_header(to, None) {
        // A new stream has room for far more.
        let written =
            stream.poll_write(&mut Context::from_waker(Waker::noop()), &[IoSlice::new(&header)]);
        if !matches!(written, Poll::Ready(Ok(length)) if length == header.len()) {
            return Err(Reason::AgentGone);
        }
    }
    Ok(stream)
}
