//! The agents that are connected to this worker, and streams to them.

mod spread;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use evenkeel_net::rt::oneshot;
use evenkeel_net::{
    BufferPool, DuplexStream, RejectHandle, RelayDirection, RelayError, RelayTimeouts, Stream,
    WorkLimiter, relay, rt,
};
use evenkeel_state::{ClientInfo, NodeDirectory, Registry};
use evenkeel_tunnel_io::{Liveness, Tunnel};
use evenkeel_types::{AgentId, PoolName, Reason, WorkerId};

use crate::admission::TunnelAdmission;
use crate::outage::Outages;
use crate::queue_limit::DatagramLines;
use crate::registration::AgentRegistry;
use crate::rejection_log::RejectionLimiter;
use crate::worker_router::{RouteGuard, TunnelLoad, TunnelRoute, WorkerRouter};

/// How often a stopping worker checks whether its streams have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A tunnel on which something has arrived within this time is used without a ping. That is at most
/// 40 pings per second, and agents allow 100.
const RECENT_WINDOW: Duration = Duration::from_millis(25);
/// How often a stream that waits for a silent agent looks for new tunnels.
const NEW_TUNNEL_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the tunnels of an agent have to respond once it has connected from another address.
const REPLACED_TIMEOUT: Duration = Duration::from_secs(2);

/// The agents connected to one worker. Clones share the same state.
#[derive(Debug, Clone)]
pub(crate) struct LocalAgents(Rc<LocalAgentsInner>);

/// One tunnel of an agent to this worker.
#[derive(Debug)]
pub(crate) struct LocalTunnel {
    pub(crate) id: u64,
    pub(crate) tunnel: Tunnel,
    pub(crate) liveness: Liveness,
    pub(crate) cross_worker: CrossWorkerStreams,
    /// Only for a tunnel without BBR.
    pub(crate) load: Option<TunnelLoad>,
    /// This is the tunnel's second entry, for the [resumable streams](crate::outage) of a single
    /// balancer.
    pub(crate) is_for_resumable: bool,
    pub(crate) resumes_requests: bool,
}

#[derive(Debug)]
struct LocalAgentsInner {
    worker: WorkerId,
    buffers: BufferPool,
    router: WorkerRouter,
    agent_registry: AgentRegistry,
    /// The connections of each agent to this worker.
    agents: RefCell<HashMap<AgentId, Vec<LocalTunnel>>>,
    last_id: Cell<u64>,
    registry: Arc<Registry>,
    /// Held by every task that still has bytes to deliver.
    task_tracker: Rc<()>,
    signature_limiter: WorkLimiter,
    rejection_limiter: RejectionLimiter,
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
        let rejection_limiter = router.admission.rejection_limiter();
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
            rejection_limiter,
        }))
    }

    /// See [`RejectionLimiter::log`].
    pub(crate) fn log_rejection(
        &self,
        from: &ClientInfo,
        peer: Option<&str>,
        reason: Reason,
        detail: &str,
    ) {
        self.0.rejection_limiter.log(from, peer, reason, detail);
    }

    /// Opens a stream to a local agent on behalf of another worker, and relays it through `duplex`.
    pub(crate) fn transfer(
        &self,
        agent: AgentId,
        preferred: u64,
        duplex: DuplexStream,
        opened: Option<oneshot::Sender<()>>,
    ) {
        let reject_handle = duplex.reject_handle();
        let requester = Stream::from_virtual(Box::new(duplex));
        let open = |is_suitable: &dyn Fn(&LocalTunnel) -> bool| {
            self.open_with(agent, is_suitable, CrossWorkerStreams::add)
        };
        match open(&|one| one.id == preferred).or_else(|_| open(&|one| !one.liveness.is_overdue()))
        {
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

    pub(crate) fn outages(&self) -> &Outages {
        &self.0.router.outages
    }

    pub(crate) fn datagram_lines(&self) -> &DatagramLines {
        &self.0.router.datagram_lines
    }

    /// Limits token verification, since thousands of agents may connect at once.
    pub(crate) fn signature_limiter(&self) -> &WorkLimiter {
        &self.0.signature_limiter
    }

    pub(crate) fn agent_registry(&self) -> &AgentRegistry {
        &self.0.agent_registry
    }

    /// Whether all tunnels of an agent to this process are late with a pong; `None` if it has none.
    pub(crate) fn is_overdue(&self, agent: AgentId) -> Option<bool> {
        self.0
            .router
            .with_routes(agent, |routes| routes.iter().all(|one| one.liveness.is_overdue()))
    }

    /// The endpoint of an agent that has a tunnel to any node.
    pub(crate) fn endpoint_of(&self, agent: AgentId) -> Option<PoolName> {
        let tunnels = self.0.registry.tunnels().list();
        match tunnels.binary_search_by_key(&agent, |tunnel| tunnel.agent) {
            Ok(index) => Some(tunnels[index].endpoint.clone()),
            Err(_) => Some(self.directory()?.agents.get(&agent)?.endpoint.clone()),
        }
    }

    /// Whether the endpoint has another agent than this one, at any node.
    pub(crate) fn has_other(&self, agent: AgentId, endpoint: &PoolName) -> bool {
        let is_other = |id: AgentId, served: &PoolName| id != agent && served == endpoint;
        self.0.registry.tunnels().list().iter().any(|one| is_other(one.agent, &one.endpoint))
            || self.directory().is_some_and(|directory| {
                directory.agents.iter().any(|(id, one)| is_other(*id, &one.endpoint))
            })
    }

    /// Whether a tunnel of this agent was opened with `tunnel.resume_requests`.
    pub(crate) fn resumes_requests(&self, agent: AgentId) -> bool {
        // The tunnels of this worker mostly decide it, without a lock.
        if let Some(tunnels) = self.0.agents.borrow().get(&agent) {
            return tunnels.iter().any(|one| one.resumes_requests);
        }

        let resumes = |routes: &mut [TunnelRoute]| routes.iter().any(|one| one.resumes_requests);
        self.0.router.with_routes(agent, resumes).unwrap_or(false)
    }

    /// A stream in a suitable tunnel of this worker, or else of another one. The last tunnel for
    /// which `is_suitable` was called has taken it.
    pub(crate) fn open_if(
        &self,
        agent: AgentId,
        mut is_suitable: impl FnMut(&Liveness) -> bool,
    ) -> Option<Stream> {
        if let Ok((stream, ())) = self.open_with(agent, |one| is_suitable(&one.liveness), |_| ()) {
            return Some(stream);
        }
        let route = self.0.router.next_route(agent, |route| {
            route.worker != self.0.worker && is_suitable(&route.liveness)
        })?;
        let duplex = self.0.router.open(agent, &route, None).ok()?;
        Some(Stream::from_virtual(Box::new(duplex)))
    }

    /// A stream in a tunnel that is not late with a pong, and the liveness of that tunnel.
    pub(crate) fn open_unconfirmed(&self, agent: AgentId) -> Option<(Stream, Liveness)> {
        if let Some(opened) = self.open_spread(agent) {
            return Some(opened);
        }

        let mut last = None;
        let stream = self.open_if(agent, |liveness| {
            last = Some(liveness.clone());
            !liveness.is_overdue()
        })?;
        Some((stream, last?))
    }

    /// Whether the agent has a tunnel to this worker that is not late with a pong.
    pub(crate) fn has_responsive_tunnel(&self, agent: AgentId) -> bool {
        let agents = self.0.agents.borrow();
        agents.get(&agent).into_iter().flatten().any(|one| !one.liveness.is_overdue())
    }

    /// Whether a stream for this agent would have to wait long for a pong.
    pub(crate) fn is_distant_and_quiet(&self, agent: AgentId) -> bool {
        let since = recently();
        let is_slow =
            |liveness: &Liveness| liveness.is_distant() && !liveness.is_heard_since(since);
        // The tunnels of this worker mostly decide it, without a lock.
        if let Some(tunnels) = self.0.agents.borrow().get(&agent)
            && !tunnels.iter().all(|one| is_slow(&one.liveness))
        {
            return false;
        }

        let are_slow = |routes: &mut [TunnelRoute]| routes.iter().all(|one| is_slow(&one.liveness));
        self.0.router.with_routes(agent, are_slow).unwrap_or(false)
    }

    /// A stream in the first tunnel to this process that responds; pending while all are silent.
    /// With `checks_room`, waits until another worker has found room in its tunnel. Otherwise a
    /// tunnel that is full looks like an agent without a server.
    pub(crate) async fn open_responsive(
        &self,
        agent: AgentId,
        checks_room: bool,
    ) -> Result<Stream, Reason> {
        let since = recently();
        loop {
            let routes = self.0.router.with_routes(agent, |routes| {
                routes.rotate_left(1);
                routes.to_vec()
            });
            let mut routes = routes.unwrap_or_default();
            routes.sort_by_key(|route| route.worker != self.0.worker);
            let mut reason = Reason::AgentGone;
            let mut silent = Vec::new();
            for route in routes.iter().filter(|route| !route.liveness.is_closed()) {
                if !route.liveness.is_heard_since(since) {
                    route.liveness.ask();
                    silent.push(Box::pin(route.liveness.wait_heard(since)));
                    continue;
                }
                match self.open_at(agent, route, checks_room).await {
                    Ok(stream) => return Ok(stream),
                    Err(cause) => reason = cause,
                }
            }
            if silent.is_empty() {
                return Err(reason);
            }
            let any_heard = std::future::poll_fn(|cx| {
                let is_heard = silent.iter_mut().any(|one| one.as_mut().poll(cx).is_ready());
                if is_heard { Poll::Ready(()) } else { Poll::Pending }
            });
            rt::timeout(NEW_TUNNEL_POLL_INTERVAL, any_heard).await;
        }
    }

    async fn open_at(
        &self,
        agent: AgentId,
        route: &TunnelRoute,
        checks_room: bool,
    ) -> Result<Stream, Reason> {
        if route.worker == self.0.worker {
            let opened = self.open_with(agent, |one| one.id == route.id, |_| ());
            return opened.map(|(stream, ())| stream);
        }
        let (opened, opened_rx) = checks_room.then(oneshot::channel).unzip();
        let duplex = self.0.router.open(agent, route, opened)?;
        if let Some(opened_rx) = opened_rx {
            opened_rx.await.map_err(|_| Reason::TunnelFull)?;
        }
        Ok(Stream::from_virtual(Box::new(duplex)))
    }

    /// A stream in the next suitable tunnel of this worker, and the result of `count` for it.
    fn open_with<T>(
        &self,
        agent: AgentId,
        mut is_suitable: impl FnMut(&LocalTunnel) -> bool,
        count: impl Fn(&CrossWorkerStreams) -> T,
    ) -> Result<(Stream, T), Reason> {
        let mut agents = self.0.agents.borrow_mut();
        let tunnels = agents.get_mut(&agent).ok_or(Reason::AgentGone)?;
        let mut last_error = Reason::AgentGone;
        for _ in 0..tunnels.len() {
            tunnels.rotate_left(1);
            let Some(next) = tunnels.last().filter(|next| is_suitable(next)) else { continue };
            let opened = if next.is_for_resumable {
                next.tunnel.open_resumable()
            } else {
                next.tunnel.open()
            };
            match opened {
                Ok(stream) => return Ok((stream, count(&next.cross_worker))),
                Err(reason) => last_error = reason,
            }
        }
        Err(last_error)
    }

    /// Lets requests reach an agent through this tunnel until the result is dropped.
    pub(crate) fn connect(
        &self,
        agent: AgentId,
        tunnel: LocalTunnel,
        client: Option<IpAddr>,
    ) -> ConnectionGuard {
        if !tunnel.is_for_resumable {
            self.close_replaced(agent, client);
        }
        let number = tunnel.id;
        let liveness = tunnel.liveness.clone();
        let load = tunnel.load.clone();
        let route = TunnelRoute {
            worker: self.0.worker,
            id: number,
            client,
            liveness,
            load,
            resumes_requests: tunnel.resumes_requests,
        };
        self.0.agents.borrow_mut().entry(agent).or_default().push(tunnel);
        ConnectionGuard {
            _entry: self.0.router.register(agent, route),
            local_agents: self.clone(),
            agent,
            number,
        }
    }

    /// Closes the tunnels that an agent has left at its previous address, unless they respond.
    /// Those from the same address may only be recovering from an outage, so they are closed only
    /// if their streams can resume.
    fn close_replaced(&self, agent: AgentId, client: Option<IpAddr>) {
        let routes = self.0.router.with_routes(agent, |routes| routes.to_vec());
        for TunnelRoute { client: before, liveness, .. } in routes.unwrap_or_default() {
            if before == client && !(agent.is_movable() && liveness.is_overdue()) {
                continue;
            }
            rt::spawn_local(async move {
                let since = rt::Instant::now();
                // In two parts, so that a stall of this process leaves time to read the pong.
                for _ in 0..2 {
                    if rt::timeout(REPLACED_TIMEOUT / 2, liveness.wait_heard(since)).await.is_some()
                    {
                        return;
                    }
                }
                liveness.close();
            });
        }
    }
}

/// The earliest sign of life that lets a tunnel take a new stream now.
pub(crate) fn recently() -> rt::Instant {
    let now = rt::Instant::now();
    now.checked_sub(RECENT_WINDOW).unwrap_or(now)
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
            tunnels.retain(|tunnel| tunnel.id != self.number);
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
            // The relay will notice the reset, too.
            Poll::Ready(Err(RelayError::Read(_))) => Poll::Ready(()),
            _ => stream.poll_read(cx, &mut first).map(drop),
        }
    })
    .await;
    if first.is_empty() && stream.is_rejected() {
        return reject_handle.reject();
    }
    let down = RelayDirection::new(&buffers, first, None, true);
    let timeouts = RelayTimeouts::default();
    relay(&requester, &stream, up, down, timeouts, || {}).await;
}
