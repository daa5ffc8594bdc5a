//! The agents that are connected to this worker, and streams to them.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::HashMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use evenkeel_net::rt::oneshot;
use evenkeel_net::{
    BufferPool, DuplexStream, RejectHandle, RelayDirection, RelayError, RelayTimeouts, Stream,
    Tunnel, WorkLimiter, relay, rt,
};
use evenkeel_state::{ClientInfo, NodeDirectory, Registry};
use evenkeel_types::{AgentId, Reason, WorkerId};

use crate::admission::TunnelAdmission;
use crate::registration::AgentRegistry;
use crate::rejection_log::RejectionLog;
use crate::worker_router::{RouteGuard, WorkerRouter};

/// How often a stopping worker checks whether its streams have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The agents connected to one worker. Clones share the same state.
#[derive(Debug, Clone)]
pub(crate) struct LocalAgents(Rc<LocalAgentsInner>);

/// The tunnels of one agent, each with its id.
type AgentTunnels = Vec<(u64, Tunnel, CrossWorkerStreams)>;

#[derive(Debug)]
struct LocalAgentsInner {
    worker: WorkerId,
    buffers: BufferPool,
    router: WorkerRouter,
    agent_registry: AgentRegistry,
    /// The connections of each agent to this worker.
    agents: RefCell<HashMap<AgentId, AgentTunnels>>,
    last_id: Cell<u64>,
    registry: Arc<Registry>,
    /// Held by every task that still has bytes to deliver.
    task_tracker: Rc<()>,
    signature_limiter: WorkLimiter,
    rejection_log: OnceCell<RejectionLog>,
}

/// Counts the streams of one tunnel that other workers have requested. Clones share the count.
#[derive(Debug, Clone, Default)]
pub(crate) struct CrossWorkerStreams(Rc<()>);

impl CrossWorkerStreams {
    pub(crate) fn count(&self) -> usize {
        Rc::weak_count(&self.0)
    }

    /// Counts one more stream until the result is dropped.
    fn add(&self) -> Weak<()> {
        Rc::downgrade(&self.0)
    }
}

impl LocalAgents {
    /// Starts without agents.
    pub(crate) fn new(
        worker: WorkerId,
        buffers: BufferPool,
        router: WorkerRouter,
        agent_registry: AgentRegistry,
        registry: Arc<Registry>,
    ) -> Self {
        let (agents, last_id, task_tracker, signature_limiter) = Default::default();
        Self(Rc::new(LocalAgentsInner {
            worker,
            buffers,
            router,
            agent_registry,
            agents,
            last_id,
            registry,
            task_tracker,
            signature_limiter,
            rejection_log: OnceCell::new(),
        }))
    }

    /// Sets where rejections are logged. Only the first call counts.
    pub(crate) fn set_rejection_log(&self, log: RejectionLog) {
        let _ = self.0.rejection_log.set(log);
    }

    /// See [`RejectionLog::log`].
    pub(crate) fn log_rejection(
        &self,
        from: &ClientInfo,
        peer: Option<&str>,
        reason: Reason,
        detail: &str,
    ) {
        if let Some(log) = self.0.rejection_log.get() {
            log.log(from, peer, reason, detail);
        }
    }

    /// Opens a stream to a local agent on behalf of another worker, and relays it through `duplex`.
    pub(crate) fn transfer(
        &self,
        agent: AgentId,
        duplex: DuplexStream,
        opened: Option<oneshot::Sender<()>>,
    ) {
        let reject_handle = duplex.reject_handle();
        let requester = Stream::from_virtual(Box::new(duplex));
        match self.open_with(agent, CrossWorkerStreams::add) {
            Ok((stream, counted)) => {
                if let Some(opened) = opened {
                    // The requester may have stopped waiting.
                    let _ = opened.send(());
                }
                drop(rt::spawn_holding(
                    relay_to_agent(self.0.buffers.clone(), requester, reject_handle, stream),
                    counted,
                ));
            }
            Err(_) => reject_handle.reject(),
        }
    }

    /// Runs a task that [`LocalAgents::finished`] waits for.
    pub(crate) fn track(&self, task: impl Future<Output = ()> + 'static) {
        rt::spawn_holding(task, Rc::clone(&self.0.task_tracker));
    }

    /// Waits until no stream is relayed, or has anything left to deliver.
    pub(crate) async fn finished(&self) {
        while Rc::strong_count(&self.0.task_tracker) > 1 {
            rt::sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) fn worker(&self) -> WorkerId {
        self.0.worker
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.0.registry
    }

    /// `None` without a cluster.
    pub(crate) fn directory(&self) -> Option<Arc<NodeDirectory>> {
        self.0.registry.nodes().directory()
    }

    /// An id that this worker has not used before.
    pub(crate) fn next_id(&self) -> u64 {
        self.0.last_id.replace(self.0.last_id.get() + 1)
    }

    pub(crate) fn buffers(&self) -> &BufferPool {
        &self.0.buffers
    }

    pub(crate) fn admission(&self) -> &TunnelAdmission {
        &self.0.router.admission
    }

    /// Limits token verification, since thousands of agents may connect at once.
    pub(crate) fn signature_limiter(&self) -> &WorkLimiter {
        &self.0.signature_limiter
    }

    pub(crate) fn agent_registry(&self) -> &AgentRegistry {
        &self.0.agent_registry
    }

    /// A stream to an agent that is connected to any worker.
    pub(crate) fn open_in_process(&self, agent: AgentId) -> Result<Stream, Reason> {
        // A connection to another worker may still have room.
        self.open(agent).or_else(|_| {
            self.0.router.open(agent, None).map(|duplex| Stream::from_virtual(Box::new(duplex)))
        })
    }

    /// Like [`LocalAgents::open_in_process`], but waits until the other worker has found room in
    /// its tunnel. Otherwise a tunnel that is full looks like an agent without a server.
    pub(crate) async fn open_confirmed(&self, agent: AgentId) -> Result<Stream, Reason> {
        if let Ok(stream) = self.open(agent) {
            return Ok(stream);
        }
        let (opened, opened_rx) = oneshot::channel();
        let duplex = self.0.router.open(agent, Some(opened))?;
        opened_rx.await.map_err(|_| Reason::TunnelFull)?;
        Ok(Stream::from_virtual(Box::new(duplex)))
    }

    /// A stream to an agent that is connected to this worker.
    pub(crate) fn open(&self, agent: AgentId) -> Result<Stream, Reason> {
        self.open_with(agent, |_| ()).map(|(stream, ())| stream)
    }

    /// Like `open`, and also returns the result of `count` for the tunnel that took the stream.
    fn open_with<T>(
        &self,
        agent: AgentId,
        count: impl Fn(&CrossWorkerStreams) -> T,
    ) -> Result<(Stream, T), Reason> {
        let mut agents = self.0.agents.borrow_mut();
        let tunnels = agents.get_mut(&agent).ok_or(Reason::AgentGone)?;
        let mut last_error = Reason::AgentGone;
        for _ in 0..tunnels.len() {
            tunnels.rotate_left(1);
            match tunnels.last().map(|(_, tunnel, cross_worker)| (tunnel.open(), cross_worker)) {
                Some((Ok(stream), cross_worker)) => return Ok((stream, count(cross_worker))),
                Some((Err(reason), _)) => last_error = reason,
                None => {}
            }
        }
        Err(last_error)
    }

    /// Lets requests reach an agent through this connection until the result is dropped.
    pub(crate) fn connect(
        &self,
        agent: AgentId,
        tunnel: &Tunnel,
        cross_worker: &CrossWorkerStreams,
    ) -> ConnectionGuard {
        let number = self.next_id();
        self.0.agents.borrow_mut().entry(agent).or_default().push((
            number,
            tunnel.clone(),
            cross_worker.clone(),
        ));
        ConnectionGuard {
            _entry: self.0.router.register(agent, self.0.worker),
            local_agents: self.clone(),
            agent,
            number,
        }
    }
}

/// Keeps an agent's connection available for requests until dropped.
#[derive(Debug)]
pub(crate) struct ConnectionGuard {
    local_agents: LocalAgents,
    agent: AgentId,
    number: u64,
    _entry: RouteGuard,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let mut agents = self.local_agents.0.agents.borrow_mut();
        if let Some(tunnels) = agents.get_mut(&self.agent) {
            tunnels.retain(|(number, ..)| *number != self.number);
            if tunnels.is_empty() {
                agents.remove(&self.agent);
            }
        }
    }
}

/// Relays between a duplex stream to another thread and a stream to an agent.
pub(crate) async fn relay_to_agent(
    buffers: BufferPool,
    requester: Stream,
    reject_handle: RejectHandle,
    stream: Stream,
) {
    // Set before the relay starts too: an aborted request must not look complete.
    stream.reset_on_drop(true);
    let mut up = RelayDirection::new(&buffers, buffers.buffer(), None, true);
    let mut first = buffers.buffer();
    // Until the agent sends something, it may still reject the stream unread.
    std::future::poll_fn(|cx| {
        match up.poll(cx, &requester, &stream) {
            // The relay will hit the same error again.
            Poll::Ready(Err(RelayError::Read(_))) => Poll::Ready(()),
            _ => stream.poll_read(cx, &mut first).map(drop),
        }
    })
    .await;
    if first.is_empty() && stream.is_rejected() {
        return reject_handle.reject();
    }
    let down = RelayDirection::new(&buffers, first, None, true);
    let timeouts = RelayTimeouts { idle: None, abort_on_close: false };
    relay(&requester, &stream, up, down, timeouts, || {}).await;
}
