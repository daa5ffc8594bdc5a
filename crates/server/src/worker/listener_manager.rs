//! Which addresses the balancer listens on, and how that changes: first all new ones are bound, or
//! none; then they are handed to the workers.
//!
//! A socket belongs to its address. A listener that changes its name or its queue settings keeps
//! the socket, and two listeners that swap addresses swap sockets, so a client that connects
//! meanwhile is accepted by one or the other. If the socket were closed and reopened, clients in
//! between would get "connection refused".

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Weak};
use std::time::Duration;

use evenkeel_config::contribution::Rejection;
use evenkeel_config::{Config, Listener};
use evenkeel_net::quic::QuicSockets;
use evenkeel_net::rt::mpsc;
use evenkeel_net::{AcceptQueue, ActivatedSocket, BindError, BoundSocket, Transport, bind};
use evenkeel_telemetry::access_log::LogWriter;
use evenkeel_types::{BindAddr, ListenerName};
use evenkeel_udp::HandoverSocket;
use evenkeel_worker::{ListenAddr, ReplySender, SocketKind, WorkerCommand, WorkerSocket};
use tokio::sync::oneshot;

use crate::upgrade::protocol::{InheritedSockets, InheritedState};
use crate::upgrade::send::NewProcess;

/// How long to wait for workers to close a socket: they still accept the clients in its queue.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long workers may take to hand over their sockets or flows. It is shorter than the new
/// process's wait for flows.
const WORKER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);

/// The addresses in use.
#[derive(Debug)]
pub(crate) struct ListenerManager {
    workers: Vec<mpsc::Sender<WorkerCommand>>,
    held: HashMap<ListenerName, ListenerSockets>,
    /// The listeners for which this process connects to another balancer.
    agents: Vec<ListenerName>,
    /// Sockets of the process that this one replaces, until it has started; and those of the
    /// service manager.
    inherited: InheritedState,
    /// Where that process listens, including the sockets that were taken from `inherited`.
    inherited_addresses: Vec<ListenAddr>,
    /// QUIC addresses that were removed, while their connections finish.
    draining_quic: Vec<(ListenAddr, Weak<QuicSockets>)>,
    has_started: bool,
}

#[derive(Debug)]
struct ListenerSockets {
    queue: AcceptQueue,
    /// By configured address.
    sockets: BTreeMap<ListenAddr, ActiveSocket>,
}

/// An address that the workers accept on.
#[derive(Debug)]
struct ActiveSocket {
    /// The actual address, by which workers identify the socket.
    at: ListenAddr,
    /// Closed when no worker has the socket open any more.
    open: mpsc::Receiver<()>,
    /// For QUIC, whose sockets are not divided among the workers alone.
    quic: Option<Arc<QuicSockets>>,
}

/// Sockets ready for a change; released if the change is abandoned.
#[derive(Debug, Default)]
pub(crate) struct PreparedSockets {
    wanted: Vec<PendingSocket>,
}

/// An address that a listener should have.
#[derive(Debug)]
struct PendingSocket {
    name: ListenerName,
    queue: AcceptQueue,
    configured: ListenAddr,
    from: SocketOrigin,
}

impl PendingSocket {
    /// Starts listening, if the sockets are new.
    fn listen(&self) -> Result<(), BindError> {
        let SocketOrigin::Bound(bound) = &self.from else { return Ok(()) };
        let listening = bound.sockets.iter().try_for_each(|socket| socket.listen(self.queue));
        listening.map_err(|source| BindError { address: self.configured.address.clone(), source })
    }
}

/// Where its sockets come from.
#[derive(Debug)]
enum SocketOrigin {
    /// Newly bound.
    Bound(BoundSockets),
    /// Already open, for this listener or another one.
    Existing(ListenerName),
}

/// Sockets that are bound, but not served yet.
#[derive(Debug)]
struct BoundSockets {
    at: ListenAddr,
    sockets: Vec<BoundSocket>,
    /// No other process has them.
    is_new: bool,
}

impl Drop for BoundSockets {
    fn drop(&mut self) {
        if self.is_new && !self.sockets.is_empty() {
            self.at.unlink();
        }
    }
}

fn queue(listener: &Listener) -> AcceptQueue {
    AcceptQueue { backlog: listener.backlog, defer: listener.defer_accept }
}

impl ListenerManager {
    pub(crate) fn new(
        workers: Vec<mpsc::Sender<WorkerCommand>>,
        inherited: InheritedState,
    ) -> Self {
        let inherited_addresses = inherited.sockets.iter().map(|entry| entry.at.clone()).collect();
        Self {
            workers,
            held: HashMap::new(),
            agents: Vec::new(),
            inherited,
            inherited_addresses,
            draining_quic: Vec::new(),
            has_started: false,
        }
    }

    pub(crate) fn worker_count(&self) -> usize {
        self.workers.len()
    }

    /// Binds every new address of the file's listeners, then listens on all of them. If that fails,
    /// nothing has changed and no client was accepted.
    pub(crate) fn prepare(&mut self, config: &Config) -> Result<PreparedSockets, BindError> {
        let of_file = config.listeners.iter().filter(|listener| listener.origin.is_none());
        Ok(PreparedSockets { wanted: self.open(config, of_file)? })
    }

    /// Adds the sockets of contributed listeners. Each one fails alone.
    pub(crate) fn prepare_contributed(
        &mut self,
        config: &Config,
        prepared: &mut PreparedSockets,
    ) -> Vec<Rejection> {
        let mut unbound = Vec::new();
        for listener in &config.listeners {
            let Some(origin) = &listener.origin else { continue };
            match self.open(config, [listener].into_iter()) {
                Ok(wanted) => prepared.wanted.extend(wanted),
                Err(error) => {
                    unbound.push(Rejection::new(origin.clone(), "bind", &error.to_string()));
                }
            }
        }
        unbound
    }

    /// Whether the balancer has started, and has other sockets than `config` needs.
    pub(crate) fn needs_update(&self, config: &Config) -> bool {
        let lacks_socket = |listener: &Arc<Listener>| {
            ListenAddr::all(listener).any(|address| !self.is_unchanged(listener, &address))
        };
        self.has_started
            && (config.listeners.iter().any(lacks_socket)
                || !self.removed_sockets(config).is_empty())
    }

    fn open<'c>(
        &mut self,
        config: &Config,
        listeners: impl Iterator<Item = &'c Arc<Listener>>,
    ) -> Result<Vec<PendingSocket>, BindError> {
        let mut pending = Vec::new();
        for listener in listeners {
            let is_new = |listen_addr: &ListenAddr| !self.is_unchanged(listener, listen_addr);
            let wanted: Vec<ListenAddr> = ListenAddr::all(listener).filter(is_new).collect();
            for listen_addr in wanted {
                let at = self.actual_address(listener, &listen_addr, &pending);
                pending.push(PendingSocket {
                    name: listener.name.clone(),
                    queue: queue(listener),
                    from: self.source(
                        listener,
                        &listen_addr,
                        &at,
                        is_virtual_address(config, &listen_addr.address),
                    )?,
                    configured: listen_addr,
                });
            }
        }
        pending.iter().try_for_each(PendingSocket::listen)?;
        Ok(pending)
    }

    /// The address to bind. If the kernel chooses the port, QUIC takes the one that TCP has got.
    fn actual_address(
        &self,
        listener: &Listener,
        configured: &ListenAddr,
        pending: &[PendingSocket],
    ) -> BindAddr {
        let tcp = ListenAddr { transport: Transport::Stream, address: configured.address.clone() };
        let new = pending.iter().find_map(|one| match &one.from {
            SocketOrigin::Bound(bound) if one.name == listener.name && one.configured == tcp => {
                Some(&bound.at)
            }
            _ => None,
        });
        let of_tcp = new.or_else(|| Some(&self.held.get(&listener.name)?.sockets.get(&tcp)?.at));
        of_tcp
            .filter(|_| configured.transport == Transport::Quic)
            .unwrap_or(configured)
            .address
            .clone()
    }

    /// Briefly binds each new port without listening. Unix sockets are skipped because they would
    /// leave files behind, and our own ports because the test socket could steal datagrams from the
    /// workers.
    pub(crate) fn can_bind(&self, config: &Config) -> Result<(), BindError> {
        let listen_addrs = config.listeners.iter().flat_map(|listener| ListenAddr::all(listener));
        let mut new = listen_addrs.filter(|listen_addr| {
            listen_addr.port().is_some()
                && !self.overlaps(listen_addr)
                && self.draining_group(listen_addr).is_none()
        });
        new.try_for_each(|listen_addr| {
            bind(
                listen_addr.transport,
                &listen_addr.address,
                1,
                false,
                is_virtual_address(config, &listen_addr.address),
            )
            .map(drop)
        })
    }

    /// Closes the stream sockets of listeners that `config` removes, unless another listener takes
    /// them. Call it before `config` is published: that makes their connections announce a close,
    /// and a client that reconnects while the socket is closing would be reset instead of refused.
    pub(crate) async fn close_removed(&mut self, config: &Config, prepared: &PreparedSockets) {
        let mut sockets = self.removed_sockets(config);
        sockets.retain(|(name, at)| {
            at.transport == Transport::Stream
                && config.listener(name.as_str()).is_none()
                && prepared.wanted.iter().all(|wanted| wanted.configured != *at)
        });
        wait_until_closed(self.close(sockets).await).await;
    }

    /// Tells the workers to close these sockets.
    async fn close(&mut self, sockets: Vec<(ListenerName, ListenAddr)>) -> Vec<ActiveSocket> {
        let mut closed = Vec::new();
        for (name, listen_addr) in sockets {
            let sockets = self.held.get_mut(&name).map(|held| &mut held.sockets);
            let Some(served) = sockets.and_then(|sockets| sockets.remove(&listen_addr)) else {
                continue;
            };
            self.broadcast(|| WorkerCommand::Close { at: served.at.clone() }).await;
            self.unlink(&served.at);
            self.draining_quic.retain(|(_, group)| group.strong_count() > 0);
            self.draining_quic.extend(
                served.quic.as_ref().map(|group| (served.at.clone(), Arc::downgrade(group))),
            );
            closed.push(served);
        }
        closed
    }

    /// Hands the sockets to the workers, and closes those that `config` no longer has. Returns the
    /// removed listeners, whose connections drain.
    pub(crate) async fn commit(
        &mut self,
        config: &Config,
        prepared: PreparedSockets,
    ) -> Vec<ListenerName> {
        self.has_started = true;
        // Take all sockets before handing any out, since two listeners may swap.
        let taken: Vec<_> =
            prepared.wanted.into_iter().filter_map(|wanted| self.take(wanted)).collect();
        for (wanted, served, sockets) in taken {
            self.hand_over(wanted, served, sockets).await;
        }
        let agents = config.listeners.iter().filter(|listener| listener.agent.is_some());
        let agents: Vec<ListenerName> = agents.map(|listener| listener.name.clone()).collect();
        self.broadcast(|| WorkerCommand::Connect(agents.clone())).await;
        let closed = self.close(self.removed_sockets(config)).await;
        let is_gone = |name: &&ListenerName| config.listener(name.as_str()).is_none();

        // A listener that is only an agent holds no sockets.
        let mut gone = std::mem::replace(&mut self.agents, agents);
        gone.retain(|name| is_gone(&name) && !self.held.contains_key(name));
        gone.extend(self.held.keys().filter(is_gone).cloned());
        for name in &gone {
            self.held.remove(name);
            self.broadcast(|| WorkerCommand::Remove { name: name.clone() }).await;
        }

        wait_until_closed(closed).await;
        gone
    }

    /// The addresses that each listener really listens on, sorted by name.
    pub(crate) fn bound(&self) -> Vec<(ListenerName, Vec<BindAddr>)> {
        let addresses = |held: &ListenerSockets| {
            // A DNS listener has each for TCP and for UDP.
            let mut seen = HashSet::new();
            held.sockets
                .values()
                .map(|served| &served.at.address)
                .filter(|at| seen.insert(*at))
                .cloned()
                .collect()
        };
        let mut bound: Vec<_> =
            self.held.iter().map(|(name, held)| (name.clone(), addresses(held))).collect();
        bound.sort();
        bound
    }

    /// Makes every worker send its access log to this writer, and waits for that: requests after a
    /// reload belong into the new log.
    pub(crate) async fn log_to(&self, writer: Option<LogWriter>) {
        self.query_all(|reply| WorkerCommand::Log(writer.clone(), reply)).await;
    }

    /// Adds a copy of each socket, for a process that takes over.
    pub(crate) async fn clone_sockets(&self, state: &mut InheritedState) -> io::Result<()> {
        let mut all: HashMap<ListenAddr, Vec<OwnedFd>> = HashMap::new();
        let (shared, stalled) = self.gather(WorkerCommand::CloneSockets).await;
        if let Some(worker) = stalled {
            return Err(io::Error::other(format!(
                "worker {worker} is stalled, and keeps its sockets; restart instead"
            )));
        }
        for (_, at, socket) in shared {
            all.entry(at).or_default().push(socket);
        }
        for (name, held) in &self.held {
            for (configured, served) in &held.sockets {
                let sockets = match &served.quic {
                    Some(group) => group.try_clone()?,
                    None => all.remove(&served.at).unwrap_or_default(),
                };
                let name = name.clone();
                let configured = configured.clone();
                let at = served.at.clone();
                state.sockets.push(InheritedSockets { name, configured, at, sockets });
            }
        }
        let activated = self
            .inherited
            .activated
            .iter()
            .map(|one| ActivatedSocket::new(one.as_fd().try_clone_to_owned()?));
        state.activated = activated.collect::<io::Result<_>>()?;
        Ok(())
    }

    /// The UDP flows of each worker, which end here.
    pub(crate) async fn take_flows(&self) -> Vec<(usize, ListenAddr, HandoverSocket)> {
        self.gather(WorkerCommand::HandOverFlows).await.0
    }

    /// Leaves new clients, and the connections that can move, to the new process.
    pub(crate) async fn begin_handover(&self, new_process: &Arc<NewProcess>) {
        self.broadcast(|| WorkerCommand::BeginHandover(Arc::clone(new_process) as _)).await;
    }

    /// Serves again, on the copies from [`ListenerManager::clone_sockets`].
    pub(crate) async fn cancel_handover(&mut self, copies: Vec<InheritedSockets>) {
        self.broadcast(|| WorkerCommand::CancelHandover).await;
        for InheritedSockets { name, configured, at, sockets } in copies {
            let Some(queue) = self.held.get(&name).map(|held| held.queue) else { continue };
            let inherit = |socket| BoundSocket::inherited(at.transport, &at.address, socket);
            let sockets = sockets.into_iter().map(inherit).collect();
            let from = SocketOrigin::Bound(BoundSockets { at, sockets, is_new: false });
            if let Some((wanted, served, sockets)) =
                self.take(PendingSocket { name, queue, configured, from })
            {
                self.hand_over(wanted, served, sockets).await;
            }
        }
        self.broadcast(|| WorkerCommand::Connect(self.agents.clone())).await;
    }

    /// Collects the workers' responses in worker order, because a flow must end up on the same
    /// worker as its socket. Also returns a worker that did not respond, if any.
    async fn gather<T>(
        &self,
        command: impl Fn(ReplySender<T>) -> WorkerCommand,
    ) -> (Vec<(usize, ListenAddr, T)>, Option<usize>) {
        let mut all = Vec::new();
        let mut stalled = None;
        for (worker, response) in self.query_all(command).await.into_iter().enumerate() {
            match response {
                Some(response) => {
                    all.extend(response.into_iter().map(|(at, one)| (worker, at, one)));
                }
                None => stalled = Some(worker),
            }
        }
        (all, stalled)
    }

    /// The response of each worker, or `None` if it timed out.
    async fn query_all<T>(
        &self,
        command: impl Fn(oneshot::Sender<T>) -> WorkerCommand,
    ) -> Vec<Option<T>> {
        let mut pending = Vec::new();
        let mut responses = Vec::new();
        for worker in &self.workers {
            let (reply, response) = oneshot::channel();
            let _ = worker.send(command(reply)).await;
            pending.push(response);
        }
        let deadline = tokio::time::Instant::now() + WORKER_RESPONSE_TIMEOUT;
        for response in pending {
            responses
                .push(tokio::time::timeout_at(deadline, response).await.ok().and_then(Result::ok));
        }
        responses
    }

    /// Commands every worker to stop accepting and to exit once its connections have closed. After
    /// an upgrade, the new process keeps serving the sockets.
    pub(crate) async fn drain(&mut self, new_process: Option<&Arc<NewProcess>>) {
        if new_process.is_none() {
            // Before any connection announces a close; see `close_removed`.
            let mut sockets = self.removed_sockets(&Config::default());
            sockets.retain(|(_, at)| at.transport == Transport::Stream);
            wait_until_closed(self.close(sockets).await).await;
        }
        let successor = new_process.map(|process| Arc::clone(process) as _);
        self.broadcast(|| WorkerCommand::Drain(successor.clone())).await;
        let sockets = std::mem::take(&mut self.held)
            .into_values()
            .flat_map(|held| held.sockets.into_values());
        sockets.filter(|_| new_process.is_none()).for_each(|served| self.unlink(&served.at));
    }

    /// Lets idle connections notice that their listener is outdated.
    pub(crate) async fn wake_draining(&self) {
        self.broadcast(|| WorkerCommand::WakeDraining).await;
    }

    /// Removes the socket file, unless the socket belongs to the service manager, which keeps
    /// listening on it.
    fn unlink(&self, at: &ListenAddr) {
        if self.inherited.activated(at).is_none() {
            at.unlink();
        }
    }

    /// Closes the inherited sockets that this configuration does not use.
    pub(crate) fn forget_inherited(&mut self) {
        self.inherited.sockets.iter().for_each(|unused| self.unlink(&unused.at));
        self.inherited.sockets.clear();
        self.inherited_addresses.clear();
    }

    /// Closes the workers' command channels. Workers that are still draining close their
    /// connections and exit.
    pub(crate) fn close_connections(&mut self) {
        self.workers.clear();
    }

    fn is_unchanged(&self, listener: &Listener, listen_addr: &ListenAddr) -> bool {
        let is_so = |held: &ListenerSockets| {
            held.queue == queue(listener) && held.sockets.contains_key(listen_addr)
        };
        self.held.get(&listener.name).is_some_and(is_so)
    }

    fn source(
        &mut self,
        listener: &Listener,
        listen_addr: &ListenAddr,
        address: &BindAddr,
        is_virtual: bool,
    ) -> Result<SocketOrigin, BindError> {
        let holds = |name: &ListenerName| {
            self.held.get(name).is_some_and(|h| h.sockets.contains_key(listen_addr))
        };
        if holds(&listener.name) {
            return Ok(SocketOrigin::Existing(listener.name.clone()));
        }
        // Port 0 gives each listener a port of its own.
        if listen_addr.port() != Some(0)
            && let Some(holder) = self.held.keys().find(|name| holds(name))
        {
            return Ok(SocketOrigin::Existing(holder.clone()));
        }
        if let Some((at, sockets)) = self.inherited.take(&listener.name, listen_addr) {
            return Ok(SocketOrigin::Bound(BoundSockets { at, sockets, is_new: false }));
        }
        if let Some(activated) = self.inherited.activated(listen_addr) {
            let failed = |source| BindError { address: listen_addr.address.clone(), source };
            let sockets = activated.sockets(self.workers.len()).map_err(failed)?;
            return Ok(SocketOrigin::Bound(BoundSockets {
                at: listen_addr.clone(),
                sockets,
                is_new: false,
            }));
        }
        self.check_quic_overlap(listen_addr)?;
        // As in an upgrade, they are served in another bank.
        if let Some(group) = self.draining_group(listen_addr) {
            let copies = group
                .try_clone()
                .map_err(|source| BindError { address: address.clone(), source })?;
            let sockets = copies.into_iter().map(|copy| BoundSocket::Udp(copy.into())).collect();
            return Ok(SocketOrigin::Bound(BoundSockets {
                at: listen_addr.clone(),
                sockets,
                is_new: false,
            }));
        }
        let transport = &listen_addr.transport;
        let (sockets, address) =
            bind(*transport, address, self.workers.len(), self.overlaps(listen_addr), is_virtual)?;
        Ok(SocketOrigin::Bound(BoundSockets {
            at: ListenAddr { transport: *transport, address },
            sockets,
            is_new: true,
        }))
    }

    /// The kernel gives a datagram to the more specific of two sockets, whichever has its connection.
    fn check_quic_overlap(&self, new: &ListenAddr) -> Result<(), BindError> {
        let served =
            self.held.values().flat_map(|held| held.sockets.values()).map(|served| &served.at);
        let draining = self
            .draining_quic
            .iter()
            .filter(|(_, group)| group.strong_count() > 0)
            .map(|(at, _)| at);
        let Some(old) = served
            .chain(draining)
            .find(|old| new.transport == Transport::Quic && new.competes_with(old))
        else {
            return Ok(());
        };
        let message = format!(
            "HTTP/3 is in use on {}; reload without `http3` first and let its connections end, or restart",
            old.address
        );
        Err(BindError { address: new.address.clone(), source: std::io::Error::other(message) })
    }

    fn draining_group(&self, address: &ListenAddr) -> Option<Arc<QuicSockets>> {
        self.draining_quic
            .iter()
            .filter(|(at, _)| at == address)
            .find_map(|(_, group)| group.upgrade())
    }

    /// Whether this process, or the one that it replaces, already listens on an address with this
    /// port, which the kernel may consider the same.
    fn overlaps(&self, listen_addr: &ListenAddr) -> bool {
        let served = self.held.values().flat_map(|held| held.sockets.values());
        let mut addresses = served.map(|served| &served.at).chain(&self.inherited_addresses);
        listen_addr.port().is_some()
            && addresses.any(|other| {
                (other.transport, other.port()) == (listen_addr.transport, listen_addr.port())
            })
    }

    fn take(
        &mut self,
        mut wanted: PendingSocket,
    ) -> Option<(PendingSocket, ActiveSocket, Vec<WorkerSocket>)> {
        match &mut wanted.from {
            SocketOrigin::Existing(holder) => {
                let served = self.held.get_mut(holder)?.sockets.remove(&wanted.configured)?;
                Some((wanted, served, Vec::new()))
            }
            SocketOrigin::Bound(bound) => {
                let (sender, open) = mpsc::channel(1);
                let mut served = ActiveSocket { at: bound.at.clone(), open, quic: None };
                let sockets = std::mem::take(&mut bound.sockets);
                let sockets: Vec<_> = if served.at.transport == Transport::Quic {
                    let (group, shares) = QuicSockets::divide(sockets);
                    served.quic = Some(group);
                    shares.into_iter().map(SocketKind::Quic).collect()
                } else {
                    sockets.into_iter().map(SocketKind::Own).collect()
                };
                let opened =
                    sockets.into_iter().map(|socket| WorkerSocket { socket, open: sender.clone() });
                Some((wanted, served, opened.collect()))
            }
        }
    }

    async fn hand_over(
        &mut self,
        wanted: PendingSocket,
        served: ActiveSocket,
        sockets: Vec<WorkerSocket>,
    ) {
        let PendingSocket { name, queue, configured, .. } = wanted;
        let mut sockets = sockets.into_iter();
        for worker in &self.workers {
            let name = name.clone();
            let at = served.at.clone();
            let socket = sockets.next();
            // A missing worker was reported by its own thread.
            let _ = worker.send(WorkerCommand::Serve { name, queue, at, socket }).await;
        }
        let new = || ListenerSockets { queue, sockets: BTreeMap::new() };
        let held = self.held.entry(name).or_insert_with(new);
        held.queue = queue;
        held.sockets.insert(configured, served);
    }

    fn removed_sockets(&self, config: &Config) -> Vec<(ListenerName, ListenAddr)> {
        let mut closing = Vec::new();
        for (name, held) in &self.held {
            let stays = |listen_addr: &ListenAddr| {
                config.listener(name.as_str()).is_some_and(|listener| {
                    ListenAddr::all(listener).any(|one| one == *listen_addr)
                })
            };
            let leaving = held.sockets.keys().filter(|listen_addr| !stays(listen_addr));
            closing.extend(leaving.map(|listen_addr| (name.clone(), listen_addr.clone())));
        }
        closing.sort();
        closing
    }

    async fn broadcast(&self, command: impl Fn() -> WorkerCommand) {
        for worker in &self.workers {
            let _ = worker.send(command()).await;
        }
    }
}

/// Whether this is a VRRP address, which another machine may hold at the moment.
fn is_virtual_address(config: &Config, address: &BindAddr) -> bool {
    let BindAddr::Ip(address) = address else { return false };
    config
        .routers
        .iter()
        .flat_map(|router| &router.addresses)
        .any(|(roaming, _)| *roaming == address.ip())
}

/// Waits, because the next reload may want one of these addresses back and must not find it in use.
async fn wait_until_closed(sockets: Vec<ActiveSocket>) {
    let all = async {
        for mut served in sockets {
            let _ = served.open.recv().await;
        }
    };
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, all).await;
}
