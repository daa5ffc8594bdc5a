//! Replaces this process with a new one, started from the binary now at the same path, without
//! losing a client: the new process gets the listening sockets, and this one stops once the new one
//! serves.

use std::cell::Cell;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use evenkeel_net::FdChannel;
use evenkeel_net::process::DetachableChild;
use evenkeel_net::task::spawn_blocking;
use evenkeel_state::{Registry, SharingStage};
use evenkeel_telemetry::log::inherit;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tracing::error;

use crate::balancer::Balancer;
use crate::config::loader::root_helper;
use crate::lifecycle::Lifecycle;
use crate::upgrade::failure::UpgradeError;
use crate::upgrade::program::{PROGRAM, PROGRAM_ENV_VAR};
use crate::upgrade::protocol::{InheritedSockets, InheritedState, UPGRADE_ENV_VAR};
use crate::upgrade::send::NewProcess;
use crate::upgrade::{carry_over, control, failure};
use crate::{process::privileges, upgrade::supervisor};

/// How long the new process may take to serve: as long as a large configuration takes on a busy
/// machine.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts the new process, and returns its id once it serves. From then on, this one drains.
///
/// # Errors
/// Why the new process does not serve. This process keeps running.
pub(crate) async fn replace_process(balancer: &Arc<Balancer>) -> Result<u32, UpgradeError> {
    // In a task of its own: it must not stop halfway if a client of the API goes away.
    tokio::spawn(replace(Arc::clone(balancer))).await.map_err(UpgradeError::new)?
}

async fn replace(balancer: Arc<Balancer>) -> Result<u32, UpgradeError> {
    let _alone = balancer.lock_changes().await.map_err(UpgradeError::new)?;
    let lifecycle = balancer.lifecycle().map_err(UpgradeError::new)?;
    let _running = balancer.upgrade.running.lock().await;
    let state = collect_state(&balancer, &lifecycle).await.map_err(failed)?;
    let result = match start_on_thread(&balancer, state).await {
        Ok(started) => hand_over(&balancer, started).await,
        Err(why) => Err(why),
    };
    balancer.upgrade.starting.store(0, Relaxed);
    if result.is_err() {
        lifecycle.upgrade_failed().await;
    }
    let new_process = result?;
    if *supervisor::MUST_STAY
        && let Err(error) = supervisor::supervise(new_process.process)
    {
        error!("the container will end with this process: {error}");
    }
    let _ = balancer.new_process.set(Arc::clone(&new_process));
    lifecycle.replaced().await;
    balancer.old_processes.leave().await;
    balancer.upgrade.replaced.notify_one();
    balancer.tasks.spawn_finite("handover", Arc::clone(&new_process).send_updates());
    Ok(new_process.process)
}

/// A new process that accepts connections.
struct Started {
    new_process: Arc<NewProcess>,
    child: DetachableChild,
    /// Copies of the listening sockets, in case it fails.
    sockets: Vec<InheritedSockets>,
}

/// Stops accepting, and moves flows and connections. On failure, this process accepts again.
async fn hand_over(balancer: &Balancer, started: Started) -> Result<Arc<NewProcess>, UpgradeError> {
    let Started { new_process, mut child, sockets } = started;
    balancer.old_processes.set_stage(None).await;
    new_process.send_update();
    let mut listeners = balancer.listeners.lock().await;
    let flows = listeners.take_flows().await;
    balancer.upgrade.is_handing_over.store(true, Relaxed);
    // Before a relay moves, since its permit must not become free.
    balancer.registry.require_grants(true);
    new_process.send_flows(flows);
    listeners.begin_handover(&new_process).await;
    let Err(error) = new_process.confirm(balancer.workers).await else {
        let _ = spawn_blocking(move || child.detach()).await;
        return Ok(new_process);
    };
    balancer.upgrade.is_handing_over.store(false, Relaxed);
    balancer.registry.require_grants(false);
    listeners.cancel_handover(sockets).await;
    balancer.old_processes.set_stage(Some(SharingStage::Serving)).await;
    let why = spawn_blocking(move || failure::describe(&mut child, &error, None)).await;
    new_process.close();
    Err(why.map_err(failed)?)
}

async fn collect_state(balancer: &Balancer, lifecycle: &Lifecycle) -> io::Result<InheritedState> {
    let mut state =
        InheritedState { preserved: carry_over::collect(balancer).await?, ..Default::default() };
    lifecycle.hand_over(&mut state).await?;
    state.workers = Some(balancer.workers);
    state.cookie_key = Some(balancer.registry.own_key().clone());
    state.ticket_keys = balancer.tickets.keys();
    Ok(state)
}

async fn start_on_thread(
    balancer: &Arc<Balancer>,
    state: InheritedState,
) -> Result<Started, UpgradeError> {
    let balancer = Arc::clone(balancer);
    let runtime = Handle::current();
    let (sender, started) = oneshot::channel();
    // The new process inherits the priority and the capabilities of this thread.
    let thread = std::thread::Builder::new().name("hand-over".into()).spawn(inherit(move || {
        match start(&balancer, state, &runtime) {
            Ok((started, send_all)) => {
                let _ = sender.send(Ok(started));
                send_all();
            }
            Err(why) => drop(sender.send(Err(why))),
        }
    }));
    thread.map_err(failed)?;
    started.await.map_err(failed)?
}

fn start(
    balancer: &Arc<Balancer>,
    state: InheritedState,
    runtime: &Handle,
) -> Result<(Started, impl FnOnce() + use<>), UpgradeError> {
    let registry = &balancer.registry;
    let (ours, theirs) = FdChannel::pair().map_err(failed)?;
    ours.set_timeout(STARTUP_TIMEOUT).map_err(failed)?;
    let program = PROGRAM.path(&registry.snapshot().config);
    let mut first = command(program, registry).map_err(failed)?;
    first.stdin(OwnedFd::from(theirs));
    // systemd neither waits for a main process that is not its child, nor notices its exit.
    let may_detach = !*supervisor::MUST_STAY && std::env::var_os("NOTIFY_SOCKET").is_some();
    let mut child = DetachableChild::spawn(first, may_detach)
        .map_err(|error| failed(format!("{}: {error}", program.display())))?;
    balancer.upgrade.starting.store(child.id(), Relaxed);
    let is_prepared = Cell::new(false);
    let on_prepared = || {
        is_prepared.set(true);
        runtime.block_on(runtime.spawn(prepare_export(Arc::clone(balancer))))?
    };
    match NewProcess::handshake(child.id(), ours, &state, Arc::clone(registry), &on_prepared) {
        Ok((new_process, send_all)) => Ok((
            Started { new_process: Arc::new(new_process), child, sockets: state.sockets },
            send_all,
        )),
        Err(error) => {
            let rerun = command(program, registry).ok().filter(|_| !is_prepared.get());
            Err(failure::describe(&mut child, &error, rerun))
        }
    }
}

/// Stops taking changes, and returns control channels to the older processes and to this one.
async fn prepare_export(balancer: Arc<Balancer>) -> io::Result<Vec<(u32, OwnedFd)>> {
    balancer.lifecycle().map_err(io::Error::other)?.freeze().await;
    let mut channels = balancer.old_processes.connect()?;
    let (ours, theirs) = FdChannel::pair()?;
    control::server::serve(&balancer, ours)?;
    channels.push((std::process::id(), theirs.into()));
    Ok(channels)
}

fn command(program: &Path, registry: &Registry) -> io::Result<Command> {
    let mut command = Command::new(program);
    command
        .args(std::env::args_os().skip(1))
        .env(UPGRADE_ENV_VAR, "1")
        .env(PROGRAM_ENV_VAR, program);
    // From now on, systemd's watchdog is meant for the new process.
    command.env_remove("WATCHDOG_PID");
    privileges::pass_on(&registry.snapshot().config, &mut command)?;
    root_helper::pass_on(&mut command)?;
    if *supervisor::MUST_STAY {
        command.process_group(0).env(supervisor::SUPERVISED_ENV_VAR, "1");
    }
    Ok(command)
}

fn failed(error: impl std::fmt::Display) -> UpgradeError {
    UpgradeError::new(format!("the new process cannot be started: {error}"))
}

impl Balancer {
    /// Whether another process has taken over.
    pub(crate) fn new_process_id(&self) -> Option<u32> {
        self.new_process.get().map(|new_process| new_process.process)
    }
}
