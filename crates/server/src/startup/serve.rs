//! Runs a balancer on its control plane: acquires what the process needs, starts the workers, and
//! takes the subsystems from start to stop. Bind early, serve late.

use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::thread;
use std::time::Duration;

use evenkeel_config::{Config, WorkerCount};
use evenkeel_net::SessionTickets;
use evenkeel_net::rt::mpsc;
use evenkeel_state::Registry;
use evenkeel_telemetry::log::{Logs, ProcessLog, inherit_in_runtime};
use evenkeel_tunnel_server::{AgentRegistry, WorkerRouter, publish_registrations};
use evenkeel_types::{BindAddr, WorkerId};
use evenkeel_worker::{
    AgentIdentity, Heartbeat, ListenAddr, MemoryTrimmer, TunnelHandles, WorkerCommand, WorkerDeps,
    WorkerHandles,
};
use tokio::runtime::Handle;
use tracing::{info, warn};

use crate::balancer::Balancer;
use crate::lifecycle::{Lifecycle, Tasks};
use crate::process::pid_file::PidFile;
use crate::process::seed::seed;
use crate::process::shutdown::{self, ShutdownOutcome};
use crate::process::signals::{self, ShutdownSignal};
use crate::process::systemd::ServiceManager;
use crate::process::token_file::read_token_file;
use crate::process::{capabilities, fd_limits};
use crate::startup::error::StartError;
use crate::startup::info::StartupInfo;
use crate::startup::options::Options;
use crate::subsystems::{self, AdminSocket, Resources};
use crate::upgrade::early;
use crate::upgrade::protocol::InheritedState;
use crate::worker::listener_manager::ListenerManager;

/// How long stopping waits for a look-up or file operation in progress.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(100);

/// Starts a balancer on this thread, reports success or failure through `started`, and runs it
/// until it has stopped.
pub(crate) fn run(
    config: Config,
    options: Options,
    withdrawn: Option<Arc<Config>>,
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
        match start(config, options, withdrawn).await {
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
    admin: Option<BindAddr>,
    lifecycle: Arc<Lifecycle>,
}

async fn start(
    config: Config,
    options: Options,
    withdrawn: Option<Arc<Config>>,
) -> Result<RunningServer, StartError> {
    let (mut shutdown, signals) =
        if options.signals { signals::install_handlers() } else { Default::default() };
    let manager = ServiceManager::new(options.service_manager);
    capabilities::check(&config).map_err(StartError::Privileges)?;
    let received = options.takes_over.then(early::receive).transpose();
    let (mut inherited, handover) = received.map_err(StartError::Inherited)?.unwrap_or_default();
    let takes_over = handover.is_some();
    let admin_socket = AdminSocket::bind(&config, &options, &mut inherited)?;
    let admin = admin_socket.as_ref().map(|socket| socket.address.clone());
    warn_of_unused(&inherited, &config);
    let pid_file = PidFile::create(options.pid_file, config.pid_file.as_deref())?;
    let mut preserved = std::mem::take(&mut inherited.preserved);
    preserved.withdrawn = withdrawn.or(preserved.withdrawn);
    let sync_socket = inherited.sync.take();
    let trimmer = Arc::new(MemoryTrimmer::new(options.release_memory));
    let lifecycle = Arc::new(Lifecycle::default());
    let (balancer, workers, threads, router) =
        assemble(config, &options, inherited, &lifecycle, &trimmer).await?;
    let resources = Resources {
        options: &options,
        shutdown: &mut shutdown,
        signals,
        manager,
        workers,
        router,
        trimmer,
        admin: admin_socket,
        pid_file,
        sync_socket,
        preserved,
        handover,
    };
    let subsystems = subsystems::create(&balancer, resources).await?;
    let config = Arc::clone(&balancer.registry.snapshot().config);
    lifecycle.start(subsystems, &config, takes_over).await?;
    let server = RunningServer { balancer, workers: threads, shutdown, manager, admin, lifecycle };
    if options.announce {
        server.announce();
    }
    manager.ready();
    Ok(server)
}

/// Opens the logs and starts the workers, which have no sockets yet.
async fn assemble(
    config: Config,
    options: &Options,
    mut inherited: InheritedState,
    lifecycle: &Arc<Lifecycle>,
    trimmer: &Arc<MemoryTrimmer>,
) -> Result<(Arc<Balancer>, WorkerHandles, Vec<thread::JoinHandle<()>>, WorkerRouter), StartError> {
    // Each worker has its own sockets, and none may be left without one.
    let count = inherited.workers.unwrap_or_else(|| worker_count(&config));
    let seed = seed();
    let logs = Logs::start(&config, std::mem::take(&mut inherited.logs)).await;
    let logs = Arc::new(logs.map_err(StartError::Log)?);
    crate::config::served_files::hide_own_files(&config, options.file.as_deref());
    let key = inherited.cookie_key.take();
    let registry =
        Arc::new(Registry::with_filters(count, config, seed, key, evenkeel_http::compile_filters));
    crate::config::contributions::accept(&registry, &options.awaited_sources);
    if let Some(on_requests) = options.on_requests {
        crate::log::requests::watch(&registry, on_requests).map_err(StartError::Control)?;
    }
    let tickets = inherited.ticket_keys.take().map(SessionTickets::from).unwrap_or_default();
    let heartbeats: Vec<Arc<Heartbeat>> = (0..count).map(|_| Arc::default()).collect();
    let identity =
        AgentIdentity::new(options.file.as_deref(), registry.own_key().clone(), read_token_file);
    let deps = WorkerDeps {
        registry: Arc::clone(&registry),
        seed,
        log: logs.access(),
        trimmer: Arc::clone(trimmer),
        tickets: tickets.clone(),
        loads: Arc::new(evenkeel_worker::WorkerLoads::new(count)),
    };
    let threads = start_workers(&heartbeats, &identity, &deps, lifecycle.tasks());
    let ((senders, threads), router) = threads.map_err(StartError::Worker)?;
    let workers =
        WorkerHandles(senders.iter().map(mpsc::Sender::downgrade).zip(heartbeats).collect());
    let listeners = ListenerManager::new(senders, inherited);
    let file = options.file.clone();
    let balancer = Balancer::new(registry, file, listeners, lifecycle, tickets, logs);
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
        let admin = self.admin.clone();
        StartupInfo { balancer: Arc::clone(&self.balancer), admin, runtime: Handle::current() }
    }

    async fn until_stopped(mut self) -> ShutdownOutcome {
        self.shutdown.wait_or_replaced(&self.balancer).await;
        match self.balancer.new_process_id() {
            Some(process) => {
                info!("process {process} has taken over");
                self.manager.replaced_by(process);
            }
            None => self.manager.stopping(),
        }
        let Config { grace, upgrade_grace, .. } = *self.balancer.registry.snapshot().config;
        let grace = self.balancer.new_process_id().map_or(grace, |_| grace.max(upgrade_grace));
        let outcome =
            shutdown::drain(&self.balancer, &self.lifecycle, self.workers, grace, self.shutdown)
                .await;
        if let Some(new_process) = self.balancer.new_process.get() {
            new_process.finish().await;
            tokio::select! {
                () = new_process.finish_gains() => {}
                () = self.balancer.upgrade.disconnected() => {}
            }
        }
        self.lifecycle.stop().await;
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
        let api = self.admin.as_ref().map_or_else(|| "off".to_owned(), url_of);
        info!("evenkeel {} with {workers} worker{plural}", env!("CARGO_PKG_VERSION"));
        info!("listening: {}", listening.join("; "));
        let what = if api.starts_with("http") { "dashboard and admin API" } else { "admin API" };
        info!("{what}: {api}");
        if let (Some(admin), Some(BindAddr::Ip(wanted))) =
            (&self.admin, snapshot.config.admin.as_ref().map(|admin| &admin.bind))
            && wanted.port() != 0
            && *admin != BindAddr::Ip(*wanted)
        {
            warn!(
                "{wanted} is in use by another process; commands reach this one with --api, as in \
                 `evenkeel status --api {api}`"
            );
        }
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
    tasks: &Tasks,
) -> std::io::Result<(WorkerThreads, WorkerRouter)> {
    let count = heartbeats.len();
    let (router, transfers) = WorkerRouter::new(count);
    let (agent_registry, changes) = AgentRegistry::new();
    tasks.spawn("agent registrations", publish_registrations(Arc::clone(&deps.registry), changes));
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
        evenkeel_worker::start(id, deps.clone(), agents, heartbeat)
    };
    Ok((
        ids.zip(transfers).zip(heartbeats.iter().cloned()).map(start).collect::<Result<_, _>>()?,
        router,
    ))
}

/// The admin address in the form that `--api` takes.
fn url_of(address: &BindAddr) -> String {
    match address {
        BindAddr::Ip(addr) => format!("http://{addr}"),
        BindAddr::Any(port) => format!("http://127.0.0.1:{port}"),
        BindAddr::Unix(path) => format!("unix:{}", path.display()),
    }
}
