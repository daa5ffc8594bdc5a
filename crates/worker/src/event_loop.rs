//! A worker (one thread with its own runtime, sockets, proxies and counters), and the control
//! plane's commands to it. For accepting clients, see `accept`.

use std::cell::RefCell;
use std::collections::HashMap;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_net::budget;
use evenkeel_net::datagram::DatagramListener;
use evenkeel_net::quic::QuicShare;
use evenkeel_net::rt::{self, mpsc};
use evenkeel_net::{
    AcceptQueue, BoundSocket, BufferPool, Drain, Listener, PausedRelay, SessionTickets, Transport,
};
use evenkeel_state::{Registry, Worker};
use evenkeel_telemetry::access_log::{LogBatch, LogWriter};
use evenkeel_telemetry::log::inherit;
use evenkeel_tunnel_server::{AgentRegistry, HandoffReceiver, WorkerRouter};
use evenkeel_types::{BindAddr, ListenerName, WorkerId};
use evenkeel_udp::{CloseMode, HandoverSocket, UdpListener};
use tokio::sync::{oneshot, watch};
use tracing::error;

use crate::accept::WorkerContext;
use crate::agent_listeners::{AgentIdentity, AgentListeners};
use crate::heartbeat::Heartbeat;
use crate::listen_addr::ListenAddr;
use crate::listener::{AcceptSocket, DatagramSocket, QuicSocket, WorkerListener};
use crate::loads::WorkerLoads;
use crate::memory_trim::MemoryTrimmer;
use crate::successor::Successor;

/// A command to a worker. If the channel closes, the worker closes its remaining connections and
/// exits.
#[derive(Debug)]
pub enum WorkerCommand {
    /// Accept on this address for this listener.
    Serve {
        /// The listener.
        name: ListenerName,
        /// The settings of the socket's accept queue.
        queue: AcceptQueue,
        /// The actual address, which identifies the socket.
        at: ListenAddr,
        /// The socket, if it is new to the worker.
        socket: Option<WorkerSocket>,
    },
    /// Accept no more there, except for clients already in the queue.
    Close {
        /// The address.
        at: ListenAddr,
    },
    /// The listener was removed: drain its connections.
    Remove {
        /// The listener.
        name: ListenerName,
    },
    /// The configuration has changed: connect to other balancers for these listeners, and for no
    /// others.
    Connect(Vec<ListenerName>),
    /// Use another access log, or none; then confirm it.
    Log(Option<LogWriter>, oneshot::Sender<()>),
    /// Respond with a duplicate of each listening socket, for the new process of an upgrade.
    CloneSockets(ReplySender<OwnedFd>),
    /// Stop receiving datagrams, and respond with the flows.
    HandOverFlows(ReplySender<HandoverSocket>),
    /// Resume flows of the old process.
    ResumeFlows(ListenAddr, HandoverSocket),
    /// There are no more such flows: begin to receive datagrams.
    Receive,
    /// Resume an idle connection of the old process.
    Resume(ListenerName, OwnedFd),
    /// Resume a relay of the old process.
    ResumeRelay(ListenerName, PausedRelay),
    /// Also accept from this socket of a stalled worker, until the channel closes.
    AcceptForStalled(BindAddr, OwnedFd, watch::Receiver<()>),
    /// Stop accepting clients, and move connections to the new process.
    BeginHandover(Arc<dyn Successor>),
    /// That process has failed: forget the listeners, which are about to be served again.
    CancelHandover,
    /// Drop this once the connections of earlier commands are counted.
    Flush(oneshot::Sender<()>),
    /// Stop accepting clients, let connections finish, then exit. After an upgrade, the new process
    /// keeps serving the sockets.
    Drain(Option<Arc<dyn Successor>>),
    /// Wake the draining connections, since their listener may have become outdated.
    WakeDraining,
}

/// The channel for a worker's response: items with the address that each belongs to.
pub type ReplySender<T> = oneshot::Sender<Vec<(ListenAddr, T)>>;

/// Weak handles to all workers, which do not keep them from exiting.
#[derive(Debug, Clone)]
pub struct WorkerHandles(pub Vec<(mpsc::WeakSender<WorkerCommand>, Arc<Heartbeat>)>);

impl WorkerHandles {
    /// The heartbeat of each worker.
    pub fn heartbeats(&self) -> impl Iterator<Item = &Heartbeat> {
        self.0.iter().map(|(_, heartbeat)| &**heartbeat)
    }

    /// Sends a command, unless the worker has exited.
    pub async fn send(&self, worker: usize, command: WorkerCommand) {
        if let Some(commands) = self.0.get(worker).and_then(|(commands, _)| commands.upgrade()) {
            let _ = commands.send(command).await;
        }
    }

    /// Waits until every worker has carried out the commands so far.
    pub async fn flush(&self) {
        for worker in 0..self.0.len() {
            let (done, flushed) = oneshot::channel();
            self.send(worker, WorkerCommand::Flush(done)).await;
            let _ = flushed.await;
        }
    }

    /// Waits until a worker's queue has room for a command.
    pub async fn reserve(&self, worker: usize) -> Option<mpsc::OwnedPermit<WorkerCommand>> {
        self.0.get(worker)?.0.upgrade()?.reserve_owned().await.ok()
    }

    /// Lets all others accept the clients of a worker, also those that wait already, until the
    /// result is dropped.
    pub fn accept_for_stalled(&self, stalled: usize) -> watch::Sender<()> {
        let covered = watch::Sender::new(());
        let others = self.0.iter().enumerate().filter(|(worker, _)| *worker != stalled);
        for commands in others.filter_map(|(_, (commands, _))| commands.upgrade()) {
            for (at, socket) in self.0[stalled].1.sockets() {
                let _ = commands.try_send(WorkerCommand::AcceptForStalled(
                    at,
                    socket,
                    covered.subscribe(),
                ));
            }
        }
        covered
    }
}

/// A socket for one worker.
#[derive(Debug)]
pub struct WorkerSocket {
    /// The socket.
    pub socket: SocketKind,
    /// Dropped once the worker has closed the socket.
    pub open: mpsc::Sender<()>,
}

/// How a worker receives its clients.
#[derive(Debug)]
pub enum SocketKind {
    /// Bound and listening.
    Own(BoundSocket),
    /// Its share of a QUIC listener.
    Quic(QuicShare),
}

/// What a worker needs to reach agents connected to other workers, and to be reached itself.
#[derive(Debug)]
pub struct TunnelHandles {
    /// Passes streams to other workers.
    pub router: WorkerRouter,
    /// Receives streams from other workers.
    pub transfers: HandoffReceiver,
    /// Where it registers its agents.
    pub agent_registry: AgentRegistry,
    /// This process's identity when it acts as an agent.
    pub identity: AgentIdentity,
    /// The number of workers.
    pub workers: usize,
}

/// What all workers get from the process.
#[derive(Clone)]
pub struct WorkerDeps {
    /// The routing state.
    pub registry: Arc<Registry>,
    /// The seed of its random numbers.
    pub seed: u64,
    /// The access log, if there is one.
    pub log: Option<LogWriter>,
    /// Says when to return unused memory.
    pub trimmer: Arc<MemoryTrimmer>,
    /// The keys of TLS session tickets.
    pub tickets: SessionTickets,
    /// How many connections each worker has.
    pub loads: Arc<WorkerLoads>,
}

/// How many commands may be pending; a reload sends at most two per address.
const MAX_PENDING_COMMANDS: usize = 4096;
/// How often log lines are handed over and idle connections checked.
const TICK_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a search for descriptors, which visits all idle connections.
const RELEASE_INTERVAL: Duration = Duration::from_millis(2);

/// Starts a worker. After [`WorkerCommand::Drain`], its thread ends when all its connections have.
pub fn start(
    id: WorkerId,
    deps: WorkerDeps,
    agents: TunnelHandles,
    heartbeat: Arc<Heartbeat>,
) -> std::io::Result<(mpsc::Sender<WorkerCommand>, std::thread::JoinHandle<()>)> {
    let (sender, commands) = mpsc::channel(MAX_PENDING_COMMANDS);
    let WorkerDeps { registry, seed, log, trimmer, tickets, loads } = deps;
    let thread =
        std::thread::Builder::new().name(format!("worker-{}", id.0)).spawn(inherit(move || {
            let result = rt::run_worker(async {
                let worker = Rc::new(Worker::new(id, &registry, seed, LogBatch::new(log)));
                let buffers = BufferPool::default();
                let tunnel = evenkeel_tunnel_server::TunnelServer::new(
                    id,
                    buffers.clone(),
                    agents.router,
                    agents.agent_registry,
                    Arc::clone(&registry),
                );
                let transferring = rt::spawn_local(tunnel.clone().serve_handoffs(agents.transfers));
                let context = WorkerContext::new(worker, trimmer, tickets, tunnel, buffers, loads);
                let shared = Rc::new(context);
                shared.http.set_tunnel_acceptor(Rc::<WorkerContext>::downgrade(&shared));
                let working =
                    work(shared, commands, Arc::clone(&heartbeat), agents.identity, agents.workers);
                rt::either(heartbeat.beat(), working).await;
                transferring.abort();
            });
            if let Err(error) = result {
                error!(target: crate::LOG_TARGET, "worker {} cannot start its runtime: {error}", id.0);
            }
        }))?;
    Ok((sender, thread))
}

async fn work(
    shared: Rc<WorkerContext>,
    mut commands: mpsc::Receiver<WorkerCommand>,
    heartbeat: Arc<Heartbeat>,
    identity: AgentIdentity,
    workers: usize,
) {
    let ticker = rt::spawn_local(tick(Rc::clone(&shared)));
    let releasing = rt::spawn_local(release_descriptors(Rc::clone(&shared), workers));
    let offers = rt::spawn_local(Rc::clone(&shared).take_offers());
    let agent_listeners = AgentListeners::new(Rc::clone(&shared), identity, workers);
    let mut serving = WorkerListeners::new(Rc::clone(&shared), agent_listeners, heartbeat);
    while let Some(command) = commands.recv().await {
        match command {
            WorkerCommand::Serve { name, queue, at, socket: None } => {
                serving.reassign(&at, &name, queue);
            }
            WorkerCommand::Serve { name, at, socket: Some(opened), .. } => {
                if let Err(error) = serving.open(&at, opened, &name) {
                    error!(target: crate::LOG_TARGET, "listener {name}: worker cannot serve {}: {error}", at.address);
                }
            }
            WorkerCommand::Close { at } => serving.close(&at),
            WorkerCommand::Remove { name } => serving.remove(&name),
            WorkerCommand::Connect(names) => serving.connect(&names),
            WorkerCommand::Log(writer, reply) => {
                shared.worker.log.switch(writer);
                let _ = reply.send(());
            }
            WorkerCommand::CloneSockets(reply) => drop(reply.send(serving.clone_sockets())),
            WorkerCommand::HandOverFlows(reply) => {
                drop(reply.send(serving.hand_over_flows().await));
            }
            WorkerCommand::ResumeFlows(at, moved) => serving.resume_flows(&at, moved),
            WorkerCommand::Receive => shared.receive_gate.start(),
            WorkerCommand::Resume(name, socket) => serving.resume(&name, socket),
            WorkerCommand::ResumeRelay(name, paused) => {
                shared.resume_relay(&serving.listener(&name), paused);
            }
            WorkerCommand::AcceptForStalled(at, socket, until) => {
                shared.accept_for_stalled_worker(&at, socket, until);
            }
            WorkerCommand::BeginHandover(new_process) => {
                serving.stop(Some(&new_process));
                // Runs after the tasks of the connections, which have just been woken.
                rt::spawn_local(async move {
                    budget::follow_backlog().await;
                    new_process.worker_has_begun_handover();
                });
            }
            WorkerCommand::CancelHandover => {
                serving.connect(&[]);
                serving.listeners.clear();
                shared.udp.cancel_handover();
            }
            WorkerCommand::Flush(done) => drop(rt::spawn_local(async move { drop(done) })),
            // The start of the drain will wake them.
            WorkerCommand::WakeDraining => {}
            WorkerCommand::Drain(new_process) => {
                serving.stop(new_process.as_ref());
                // Wait until all connections have closed, or the control plane gives up and closes
                // the channel.
                let dropped = async {
                    while let Some(command) = commands.recv().await {
                        match command {
                            WorkerCommand::Resume(name, socket) => serving.resume(&name, socket),
                            WorkerCommand::WakeDraining => serving.stop(new_process.as_ref()),
                            _ => {}
                        }
                    }
                };
                rt::either(shared.all_closed(), dropped).await;
                shared.http.close_websockets().await;
                break;
            }
        }
    }
    ticker.abort();
    releasing.abort();
    offers.abort();
    shared.worker.log.flush();
    shared.worker.spans.flush();
    shared.worker.history.flush();
}

async fn tick(shared: Rc<WorkerContext>) {
    loop {
        let begun = rt::Instant::now();
        let busy_before = rt::busy_time();
        rt::sleep(TICK_INTERVAL).await;

        let now = rt::Instant::now();
        let load = evenkeel_state::WorkerLoad {
            elapsed: now - begun,
            busy: rt::busy_time().saturating_sub(busy_before),
            delay: now.saturating_duration_since(begun + TICK_INTERVAL),
        };
        shared.worker.outcomes.report(now.into_std(), load);
        shared.tick();
    }
}

/// Closes idle connections whenever any worker runs out of descriptors.
async fn release_descriptors(shared: Rc<WorkerContext>, workers: usize) {
    loop {
        evenkeel_net::wait_for_descriptor_shortage().await;

        let share = evenkeel_net::idle_descriptor_share() / workers as u64;
        shared.http.release_descriptors(share);

        // A request that begins to wait during this pause does not wake the task.
        rt::sleep(RELEASE_INTERVAL).await;
        shared.http.release_descriptors(share);
    }
}

/// What a worker currently serves.
struct WorkerListeners {
    shared: Rc<WorkerContext>,
    listeners: HashMap<ListenerName, Rc<WorkerListener>>,
    /// For UDP. Those for TCP are in `shared.doors`.
    receiving: HashMap<ListenAddr, Rc<DatagramSocket>>,
    quic: HashMap<ListenAddr, Rc<QuicSocket>>,
    agent_listeners: AgentListeners,
    heartbeat: Arc<Heartbeat>,
}

impl WorkerListeners {
    fn new(
        shared: Rc<WorkerContext>,
        agent_listeners: AgentListeners,
        heartbeat: Arc<Heartbeat>,
    ) -> Self {
        Self {
            shared,
            listeners: HashMap::new(),
            receiving: HashMap::new(),
            quic: HashMap::new(),
            agent_listeners,
            heartbeat,
        }
    }

    fn connect(&mut self, names: &[ListenerName]) {
        let listeners = names.iter().filter_map(|name| {
            let agent = self.shared.worker.view(name)?.config.agent.clone()?;
            Some((self.listener(name), agent))
        });
        let listeners = listeners.collect();
        self.agent_listeners.apply(listeners);
    }

    fn listener(&mut self, name: &ListenerName) -> Rc<WorkerListener> {
        let new = || Rc::new(WorkerListener::new(&self.shared.worker, name.clone()));
        Rc::clone(self.listeners.entry(name.clone()).or_insert_with(new))
    }

    fn open(
        &mut self,
        at: &ListenAddr,
        opened: WorkerSocket,
        name: &ListenerName,
    ) -> std::io::Result<()> {
        let listener = RefCell::new(self.listener(name));
        let socket = match opened.socket {
            SocketKind::Own(socket) => socket,
            SocketKind::Quic(share) => {
                let socket = Rc::new(QuicSocket { stop: Drain::default(), listener });
                self.shared.serve_quic(Rc::clone(&socket), share, opened.open);
                self.quic.insert(at.clone(), socket);
                return Ok(());
            }
        };
        if let BoundSocket::Udp(socket) = socket {
            let socket = DatagramListener::serve(socket)?;
            let receiving = Rc::new(DatagramSocket {
                udp_listener: Rc::new(UdpListener::new(socket, name.clone())),
                listener,
            });
            self.shared.receive(&receiving, opened.open)?;
            self.receiving.insert(at.clone(), receiving);
            return Ok(());
        }
        let socket = Listener::serve(socket)?;
        self.heartbeat.register_socket(at.address.clone(), socket.handle());
        let address = at.address.clone();
        let accepting = Rc::new(AcceptSocket { address, socket, stop: Drain::default(), listener });
        self.shared.sockets.insert(at.address.clone(), Rc::clone(&accepting));
        self.shared.accept(accepting, opened.open);
        Ok(())
    }

    fn reassign(&mut self, at: &ListenAddr, name: &ListenerName, queue: AcceptQueue) {
        let listener = self.listener(name);
        if let Some(socket) = self.quic.get(at) {
            socket.listener.replace(listener);
        } else if let Some(receiving) = self.receiving.get(at) {
            receiving.listener.replace(listener);
            receiving.udp_listener.reassign(name.clone());
        } else if let Some(accepting) =
            self.shared.sockets.get(&at.address).filter(|_| at.transport == Transport::Stream)
        {
            accepting.listener.replace(listener);
            // If the kernel rejects the new queue settings, the old ones stay.
            let _ = accepting.socket.set_queue(queue);
        }
    }

    fn close(&mut self, at: &ListenAddr) {
        if at.transport == Transport::Quic {
            self.quic.remove(at).iter().for_each(|socket| socket.stop.start());
        } else if at.transport == Transport::Datagram {
            self.receiving
                .remove(at)
                .iter()
                .for_each(|receiving| receiving.udp_listener.close(CloseMode::Soon));
        } else if let Some(accepting) = self.shared.sockets.remove(&at.address) {
            accepting.stop.start();
        }
    }

    /// A copy of each socket.
    fn clone_sockets(&self) -> Vec<(ListenAddr, OwnedFd)> {
        let stream =
            |(address, socket)| (ListenAddr { transport: Transport::Stream, address }, socket);
        let streams = self.shared.sockets.share().into_iter().map(stream);
        let receiving = self.receiving.iter();
        let datagrams =
            receiving.filter_map(|(at, one)| Some((at.clone(), one.udp_listener.share().ok()?)));
        streams.chain(datagrams).collect()
    }

    async fn hand_over_flows(&mut self) -> Vec<(ListenAddr, HandoverSocket)> {
        let mut all = self.shared.hand_over_sessions().await;
        for (at, receiving) in self.receiving.drain() {
            all.extend(
                receiving
                    .udp_listener
                    .hand_over()
                    .await
                    .into_iter()
                    .map(|moved| (at.clone(), moved)),
            );
        }
        all
    }

    fn resume_flows(&self, at: &ListenAddr, moved: HandoverSocket) {
        if let Some(listener) = moved.agent_listener().and_then(|name| self.listeners.get(&name)) {
            self.shared.resume_session(moved, listener.connections.signal());
        } else if let Some(receiving) = self.receiving.get(at) {
            receiving.udp_listener.resume(moved);
        }
    }

    fn resume(&self, name: &ListenerName, socket: OwnedFd) {
        if let Some(listener) = self.listeners.get(name) {
            self.shared.resume(listener, socket);
        }
    }

    fn remove(&mut self, name: &ListenerName) {
        if let Some(gone) = self.listeners.remove(name) {
            gone.connections.start();
        }
    }

    /// Stops accepting clients, and signals the connections to drain.
    fn stop(&mut self, new_process: Option<&Arc<dyn Successor>>) {
        self.shared.sockets.take_all().iter().for_each(|accepting| accepting.stop.start());
        self.quic.drain().for_each(|(_, socket)| socket.stop.start());
        let closing = if new_process.is_some() { CloseMode::Replaced } else { CloseMode::WhenIdle };
        self.receiving.drain().for_each(|(_, receiving)| receiving.udp_listener.close(closing));
        for (name, WorkerListener { connections, .. }) in
            self.listeners.iter().map(|(name, listeners)| (name, &**listeners))
        {
            match new_process {
                Some(next) => {
                    Arc::clone(next).take_connections(connections, self.shared.worker.id, name);
                }
                None => connections.start(),
            }
        }
    }
}
