//! The lifecycle of a balancer, run by its control plane. Everything is wired here in dependency
//! order: bind early, serve late.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::thread;
use std::time::Duration;

use evenkeel_cluster::Cluster;
use evenkeel_config::{Config, WorkerCount};
use evenkeel_discovery::{DiscoveryPaths, DiscoverySources, DnsWatcher};
use evenkeel_net::rt::mpsc;
use evenkeel_net::{AcceptQueue, BindError, BoundSocket, SessionTickets, Transport, WorkerDialer};
use evenkeel_state::Registry;
use evenkeel_telemetry::log::{Logs, ProcessLog, inherit_in_runtime};
use evenkeel_tunnel_server::{AgentRegistry, WorkerRouter, publish_registrations};
use evenkeel_types::{BindAddr, WorkerId};
use evenkeel_vrrp::HookRunner;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use crate::affinity_sync::AffinitySync;
use crate::balancer::{Balancer, ProcessResources};
use crate::health_socket;
use crate::listen_addr::ListenAddr;
use crate::listeners::ListenerManager;
use crate::log::events;
use crate::process::memory_trim::MemoryTrimmer;
use crate::process::pid_file::PidFile;
use crate::process::signals::{self, ShutdownSignal};
use crate::process::systemd::ServiceManager;
use crate::seed::seed;
use crate::shutdown::{self, ShutdownOutcome};
use crate::startup::error::StartError;
use crate::startup::info::StartupInfo;
use crate::startup::options::Options;
use crate::telemetry::Telemetry;
use crate::upgrade::preserved::PreservedState;
use crate::upgrade::protocol::InheritedState;
use crate::upgrade::receive::OldProcess;
use crate::upgrade::{carry_over, early};
use crate::worker::agent_listeners::AgentIdentity;
use crate::worker::event_loop::{self, TunnelHandles, WorkerCommand, WorkerDeps, WorkerHandles};
use crate::worker::heartbeat::Heartbeat;
use crate::worker::udp_agents;
use crate::{
    admin_control, cluster, config::certificates, config::watch, doctor, log::dropped,
    process::capabilities, process::fd_limits, process::memory_pressure, worker::watchdog,
};

/// How long startup waits for the discovery sources of pools, and then for names to resolve. Names
/// that have not resolved by then are marked unresolved, and are served once they resolve.
const INITIAL_RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);
/// How many clients of the admin API may wait to be accepted.
const ADMIN_BACKLOG: u32 = 128;
/// How long stopping waits for a look-up or file operation in progress.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(100);

/// Starts a balancer on this thread, reports success or failure through `started`, and runs it
/// until it has stopped.
pub(crate) fn run(
    config: Config,
    options: Options,
    started: &SyncSender<Result<StartupInfo, StartError>>,
) -> ShutdownOutcome {
    let _log =
        options.log_events.then(|| ProcessLog::open(&config.log, options.log_filter.clone()));
    options.hints.iter().for_each(|hint| warn!("{hint}"));
    if options.raise_limits {
        evenkeel_net::disable_huge_pages();
        // If it fails, the current limit stays; running out of descriptors is handled where it
        // happens.
        let _ = evenkeel_net::raise_descriptor_limit();
    }
    fd_limits::reserve_for_control_plane();
    // The caller is blocked until this is sent.
    let report = |result| {
        let _ = started.send(result);
    };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = match inherit_in_runtime(&mut runtime).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            report(Err(StartError::Control(error)));
            return ShutdownOutcome::Finished;
        }
    };
    let outcome = runtime.block_on(async {
        match start(config, options).await {
            Ok(server) => {
                report(Ok(server.started()));
                server.until_stopped().await
            }
            Err(error) => {
                report(Err(error));
                ShutdownOutcome::Finished
            }
        }
    });
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    outcome
}

/// A running balancer, with everything that ends when it does.
struct RunningServer {
    balancer: Arc<Balancer>,
    workers: Vec<thread::JoinHandle<()>>,
    shutdown: ShutdownSignal,
    manager: ServiceManager,
    admin: Option<AdminSocket>,
    routers: JoinHandle<()>,
    telemetry: Telemetry,
    cluster: Option<Cluster>,
}

async fn start(config: Config, options: Options) -> Result<RunningServer, StartError> {
    let (mut shutdown, control_signals) =
        if options.signals { signals::install_handlers() } else { Default::default() };
    let manager = ServiceManager::new(options.service_manager);
    capabilities::check(&config).map_err(StartError::Privileges)?;
    let received = options.takes_over.then(early::receive).transpose();
    let (mut inherited, handover) = received.map_err(StartError::Inherited)?.unwrap_or_default();
    let offers_relays = inherited.offers_relays;
    let (admin_socket, mut admin) = bind_admin(&config, &options, &mut inherited)?.unzip();
    let admin_copy =
        admin_socket.as_ref().map(|socket| socket.as_fd().try_clone_to_owned()).transpose();
    let admin_copy = admin
        .as_ref()
        .map(|admin| admin.address.clone())
        .zip(admin_copy.map_err(StartError::Control)?);
    let preserved = std::mem::take(&mut inherited.preserved);
    let seed = seed();
    let dirs = discovery_dirs(options.file.as_deref());
    let trimmer = Arc::new(MemoryTrimmer::new(options.release_memory));
    let (balancer, workers, threads, router) =
        assemble(config, &options, inherited, admin_copy, seed, &trimmer).await?;

    let (sources, discovery) = start_discovery(&balancer, dirs, preserved).await;
    let cluster =
        cluster::join(&balancer, router.clone(), handover.is_some(), &mut shutdown).await?;
    let old_process = match handover {
        Some(from) => {
            Some(OldProcess::request_state(from, &balancer, workers.clone(), offers_relays).await)
        }
        None => None,
    };
    let old_process = old_process.transpose().map_err(StartError::Inherited)?;
    let took_over = old_process.as_ref().map(|one| one.routers.clone()).unwrap_or_default();
    balancer.listen(old_process.is_some()).await?;
    watch_process(&balancer, trimmer);
    cluster.iter().for_each(Cluster::serve);
    tokio::spawn(evenkeel_health_check::run(
        Arc::clone(&balancer.registry),
        seed,
        WorkerDialer::new(move |request| router.send_dial_request(request)),
    ));
    tokio::spawn(discovery.run());
    tokio::spawn(sources.run());
    let programs = HookRunner {
        run: |words| Box::pin(async { Ok(evenkeel_health_check::run_program(words).await?) }),
    };
    let routers =
        tokio::spawn(evenkeel_vrrp::run(Arc::clone(&balancer.registry), programs, took_over));
    watch_configuration(&balancer).await;
    // Take over before serving the admin API, so that its counters never fall below those that the
    // old process reported.
    if let Some(old_process) = old_process {
        udp_agents::wait_for_tunnels(&balancer.registry).await;
        old_process.take_over().await;
    }
    for worker in 0..balancer.workers {
        workers.send(worker, WorkerCommand::Receive).await;
    }
    admin.iter_mut().for_each(|admin| admin.is_handed_over = admin.is_activated);
    tokio::spawn(watchdog::watch(Arc::clone(&balancer), workers, manager, options.signals));
    let api = admin_control::api(&balancer);
    let telemetry = Telemetry::start(&balancer, &api);
    if let Some(socket) = admin_socket {
        tokio::spawn(admin_control::serve(Arc::clone(&balancer), api, socket));
    }
    tokio::spawn(control_signals.run(Arc::clone(&balancer), manager));
    tokio::spawn(health_socket::report(Arc::clone(&balancer), options.service_manager));
    let server = RunningServer {
        balancer,
        workers: threads,
        shutdown,
        manager,
        admin,
        routers,
        telemetry,
        cluster,
    };
    if options.announce {
        server.announce();
    }
    manager.ready();
    Ok(server)
}

/// Gets the first targets from discovery sources and DNS, waiting a limited time for each. What the
/// old process of an upgrade has `preserved` is applied first, so that their results replace it.
async fn start_discovery(
    balancer: &Balancer,
    dirs: DiscoveryPaths,
    preserved: PreservedState,
) -> (DiscoverySources, DnsWatcher) {
    // Start the discovery sources first, since they may list names to resolve.
    let mut sources = DiscoverySources::new(Arc::clone(&balancer.registry), dirs);
    sources.set_changed_sources(carry_over::apply(balancer, preserved).await);
    sources.start(INITIAL_RESOLVE_TIMEOUT).await;
    let mut discovery = DnsWatcher::new(Arc::clone(&balancer.registry));
    discovery.resolve_once(INITIAL_RESOLVE_TIMEOUT).await;
    (sources, discovery)
}

/// Starts the tasks that log events, and watch memory, descriptors and dropped log lines.
fn watch_process(balancer: &Arc<Balancer>, trimmer: Arc<MemoryTrimmer>) {
    tokio::spawn(events::log_errors_and_events(Arc::clone(&balancer.registry)));
    tokio::spawn(memory_pressure::watch(Arc::clone(balancer)));
    tokio::spawn(fd_limits::report_shortage());
    tokio::spawn(dropped::watch(Arc::clone(balancer)));
    tokio::spawn(trimmer.watch());
}

/// Starts the tasks that watch the configuration and its certificates, and warn of their problems.
async fn watch_configuration(balancer: &Arc<Balancer>) {
    watch::watch_while_enabled(balancer).await;
    tokio::spawn(certificates::watch_files(Arc::clone(balancer)));
    tokio::spawn(certificates::warn_of_expiry(Arc::clone(balancer)));
    tokio::spawn(doctor::warn(Arc::clone(balancer)));
}

/// Opens the files and starts the workers, which have no sockets yet. `admin`: a copy of the admin
/// API's socket.
async fn assemble(
    config: Config,
    options: &Options,
    mut inherited: InheritedState,
    admin: Option<(BindAddr, OwnedFd)>,
    seed: u64,
    trimmer: &Arc<MemoryTrimmer>,
) -> Result<(Arc<Balancer>, WorkerHandles, Vec<thread::JoinHandle<()>>, WorkerRouter), StartError> {
    // Each worker has its own sockets, and none may be left without one.
    let count = inherited.workers.unwrap_or_else(|| worker_count(&config));
    warn_of_unused(&inherited, &config);
    let mut pid_file = options.pid_file.then(PidFile::default);
    if let Some(file) = &mut pid_file {
        file.move_to(config.pid_file.as_deref())?;
    }
    let logs = Logs::start(&config, std::mem::take(&mut inherited.logs)).await;
    let logs = Arc::new(logs.map_err(StartError::Log)?);
    let registry = Arc::new(Registry::with_key(count, config, seed, inherited.cookie_key.take()));
    let tickets = inherited.ticket_keys.take().map(SessionTickets::from).unwrap_or_default();
    let heartbeats: Vec<Arc<Heartbeat>> = (0..count).map(|_| Arc::default()).collect();
    let identity = AgentIdentity::new(options.file.as_deref(), registry.own_key().clone());
    let deps = WorkerDeps {
        registry: Arc::clone(&registry),
        seed,
        log: logs.access(),
        trimmer: Arc::clone(trimmer),
        tickets: tickets.clone(),
    };
    let threads = start_workers(&heartbeats, &identity, &deps);
    let ((senders, threads), router) = threads.map_err(StartError::Worker)?;
    let workers =
        WorkerHandles(senders.iter().map(mpsc::Sender::downgrade).zip(heartbeats).collect());
    let affinity_sync = AffinitySync::new(inherited.sync.take());
    let resources =
        ProcessResources { file: options.file.clone(), pid_file, admin, affinity_sync, tickets };
    let balancer =
        Balancer::new(registry, count, ListenerManager::new(senders, inherited), resources, logs);
    Ok((Arc::new(balancer), workers, threads, router))
}

/// Warns about sockets from systemd that no listener uses, since their clients would wait forever.
fn warn_of_unused(inherited: &InheritedState, config: &Config) {
    for activated in &inherited.activated {
        let at = ListenAddr { transport: activated.transport, address: activated.address.clone() };
        let is_used = config.admin.as_ref().is_some_and(|admin| admin.bind == at.address)
            || config
                .listeners
                .iter()
                .any(|listener| ListenAddr::all(listener).any(|listen_addr| listen_addr == at));
        if !is_used {
            warn!(
                "systemd has passed a socket for {at}, but no listener has bind = \"{}\"",
                at.address
            );
        }
    }
}

impl RunningServer {
    fn started(&self) -> StartupInfo {
        let admin = self.admin.as_ref().map(|admin| admin.address.clone());
        StartupInfo { balancer: Arc::clone(&self.balancer), admin, runtime: Handle::current() }
    }

    async fn until_stopped(mut self) -> ShutdownOutcome {
        self.shutdown.wait(&self.balancer).await;
        match self.balancer.new_process_id() {
            Some(process) => {
                info!("process {process} has taken over");
                self.manager.replaced_by(process);
                self.admin.iter_mut().for_each(|admin| admin.is_handed_over = true);
            }
            None => self.manager.stopping(),
        }
        // Give up the VRRP addresses before we stop listening, so that new clients go to another
        // machine.
        self.routers.abort();
        let _ = (&mut self.routers).await;
        let Config { grace, upgrade_grace, .. } = *self.balancer.registry.snapshot().config;
        let grace = self.balancer.new_process_id().map_or(grace, |_| grace.max(upgrade_grace));
        self.cluster
            .iter()
            .for_each(|cluster| cluster.drain(self.balancer.new_process_id().is_some()));
        let outcome = shutdown::drain(&self.balancer, self.workers, grace, self.shutdown).await;
        if let Some(new_process) = self.balancer.new_process.get() {
            new_process.finish().await;
        }
        if let Some(cluster) = self.cluster {
            cluster.leave().await;
        }
        self.telemetry.finish().await;
        self.balancer.logs.finish();
        self.balancer.remove_pid_file();
        info!("stopped");
        outcome
    }

    /// Three lines: the version, which listener serves which pool, and where the API is.
    fn announce(&self) {
        let snapshot = self.balancer.registry.snapshot();
        let mut listening = Vec::new();
        for (name, addresses) in self.balancer.addresses() {
            let Some(listener) = snapshot.config.listener(name.as_str()) else { continue };
            let to = match (listener.pool(), listener.routes().len()) {
                _ if listener.tunnel().is_some() => "agents".to_owned(),
                (Some(pool), 0) => format!("pool {pool}"),
                (Some(pool), 1) => format!("1 route, else pool {pool}"),
                (Some(pool), routes) => format!("{routes} routes, else pool {pool}"),
                (None, 1) => "1 route".to_owned(),
                (None, routes) => format!("{routes} routes"),
            };
            let to = listener.dns().map_or(to, |dns| format!("names in {}", dns.zones.join(", ")));
            listening.push(format!("{name} on {} → {to}", addresses.join(", ")));
        }
        let agents =
            snapshot.config.listeners.iter().filter_map(|listener| listener.agent.as_ref());
        listening
            .extend(agents.map(|agent| format!("endpoint {} at {}", agent.endpoint, agent.to.url)));
        let workers = self.balancer.workers;
        let plural = if workers == 1 { "" } else { "s" };
        let api =
            self.admin.as_ref().map_or_else(|| "off".to_owned(), |admin| url_of(&admin.address));
        info!("evenkeel {} with {workers} worker{plural}", env!("CARGO_PKG_VERSION"));
        info!("listening: {}", listening.join("; "));
        let what = if api.starts_with("http") { "dashboard and admin API" } else { "admin API" };
        info!("{what}: {api}");
        if let (Some(admin), Some(BindAddr::Ip(wanted))) =
            (&self.admin, snapshot.config.admin.as_ref().map(|admin| &admin.bind))
            && wanted.port() != 0
            && admin.address != BindAddr::Ip(*wanted)
        {
            warn!(
                "{wanted} is in use by another process; commands reach this one with --api, as in \
                 `evenkeel status --api {api}`"
            );
        }
    }
}

/// Where discovery sources read and store files. Relative paths start at the folder of the
/// configuration.
fn discovery_dirs(file: Option<&Path>) -> DiscoveryPaths {
    // systemd sets it for `StateDirectory=`; several folders are separated by colons.
    let provided = std::env::var("STATE_DIRECTORY").ok();
    let first =
        provided.as_deref().and_then(|dirs| dirs.split(':').next()).filter(|dir| !dir.is_empty());
    DiscoveryPaths {
        folder: file.and_then(Path::parent).map(Path::to_owned).unwrap_or_default(),
        state_dir: first.map(PathBuf::from),
    }
}

fn worker_count(config: &Config) -> usize {
    match config.workers {
        WorkerCount::Auto => crate::process::cgroup::cpu_count(),
        WorkerCount::Fixed(count) => usize::from(count.get()),
    }
}

type WorkerThreads = (Vec<mpsc::Sender<WorkerCommand>>, Vec<thread::JoinHandle<()>>);

fn start_workers(
    heartbeats: &[Arc<Heartbeat>],
    identity: &AgentIdentity,
    deps: &WorkerDeps,
) -> std::io::Result<(WorkerThreads, WorkerRouter)> {
    let count = heartbeats.len();
    let (router, transfers) = WorkerRouter::new(count);
    let (agent_registry, changes) = AgentRegistry::new();
    tokio::spawn(publish_registrations(Arc::clone(&deps.registry), changes));
    let ids = (0..count).filter_map(|id| u16::try_from(id).ok()).map(WorkerId);
    let start = |((id, transfers), heartbeat)| {
        let router = router.clone();
        let agent_registry = agent_registry.clone();
        let agents = TunnelHandles {
            router,
            transfers,
            agent_registry,
            identity: identity.clone(),
            workers: count,
        };
        event_loop::start(id, deps.clone(), agents, heartbeat)
    };
    Ok((
        ids.zip(transfers).zip(heartbeats.iter().cloned()).map(start).collect::<Result<_, _>>()?,
        router,
    ))
}

/// The address of the admin API. If it is a unix socket, its file is removed on drop.
struct AdminSocket {
    address: BindAddr,
    /// Another process keeps using the socket, so its file must stay.
    is_handed_over: bool,
    /// It belongs to the service manager.
    is_activated: bool,
}

impl Drop for AdminSocket {
    fn drop(&mut self) {
        if let BindAddr::Unix(path) = &self.address
            && !self.is_handed_over
        {
            let _ = std::fs::remove_file(path);
        }
    }
}

fn bind_admin(
    config: &Config,
    options: &Options,
    inherited: &mut InheritedState,
) -> Result<Option<(BoundSocket, AdminSocket)>, StartError> {
    let handed = inherited.admin.take();
    let Some(admin) = &config.admin else { return Ok(None) };
    // The API stays where the old process had moved it.
    let moved = handed.as_ref().filter(|_| options.admin_may_move).map(|(at, _)| at.clone());
    let bind = moved.unwrap_or_else(|| admin.bind.clone());
    let stream = |at: &BindAddr| ListenAddr { transport: Transport::Stream, address: at.clone() };
    let port = stream(&bind).port();
    let overlaps =
        port.is_some() && handed.as_ref().is_some_and(|(at, _)| stream(at).port() == port);
    let activated = inherited.activated(&stream(&bind));
    let handed = match activated {
        Some(socket) => Some(socket.as_fd().try_clone_to_owned().map_err(StartError::Inherited)?),
        None => handed.filter(|(address, _)| *address == bind).map(|(_, socket)| socket),
    };
    if let Some(socket) = handed {
        // If this process fails to start, the other one still needs its file.
        let at = AdminSocket {
            address: bind.clone(),
            is_handed_over: true,
            is_activated: activated.is_some(),
        };
        return Ok(Some((BoundSocket::inherited(Transport::Stream, &bind, socket), at)));
    }
    let bound = match evenkeel_net::bind_with_mode(&bind, admin.mode.bits()) {
        // The old process listens on this port, with another address.
        Err(_) if overlaps => evenkeel_net::bind(Transport::Stream, &bind, 1, true, false),
        Err(error) if options.admin_may_move && error.source.kind() == ErrorKind::AddrInUse => {
            let any_port = BindAddr::Ip((Ipv4Addr::LOCALHOST, 0).into());
            evenkeel_net::bind_with_mode(&any_port, admin.mode.bits())
        }
        bound => bound,
    };
    let (mut sockets, address) = bound.map_err(StartError::Admin)?;
    // We requested exactly one socket.
    let Some(socket) = sockets.pop() else { return Ok(None) };
    let listening = socket.listen(AcceptQueue { backlog: ADMIN_BACKLOG, defer: false });
    listening
        .map_err(|source| StartError::Admin(BindError { address: address.clone(), source }))?;
    Ok(Some((socket, AdminSocket { address, is_handed_over: false, is_activated: false })))
}

/// The admin address in the form that `--api` takes.
fn url_of(address: &BindAddr) -> String {
    match address {
        BindAddr::Ip(addr) => format!("http://{addr}"),
        BindAddr::Any(port) => format!("http://127.0.0.1:{port}"),
        BindAddr::Unix(path) => format!("unix:{}", path.display()),
    }
}
