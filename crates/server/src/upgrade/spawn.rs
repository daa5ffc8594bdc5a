//! Replaces this process with a new one, started from the binary now at the same path, without
//! losing a client: the new process gets the listening sockets, and this one stops once the new one
//! serves.

use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_net::FdChannel;
use evenkeel_net::process::DetachableChild;
use evenkeel_state::Registry;
use evenkeel_telemetry::log::inherit;
use tokio::sync::oneshot;
use tracing::error;

use crate::balancer::Balancer;
use crate::lifecycle::Lifecycle;
use crate::upgrade::carry_over;
use crate::upgrade::program::{PROGRAM, PROGRAM_ENV_VAR};
use crate::upgrade::protocol::{InheritedState, UPGRADE_ENV_VAR};
use crate::upgrade::send::NewProcess;
use crate::{process::privileges, upgrade::supervisor};

/// How long the new process may take to serve: as long as a large configuration takes on a busy
/// machine.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts the new process, and returns its id once it serves. From then on, this one drains.
///
/// # Errors
/// Why the new process does not serve. This process keeps running.
pub(crate) async fn replace_process(balancer: &Arc<Balancer>) -> Result<u32, String> {
    // In a task of its own: it must not stop halfway if a client of the API goes away.
    tokio::spawn(replace(Arc::clone(balancer))).await.map_err(|error| error.to_string())?
}

async fn replace(balancer: Arc<Balancer>) -> Result<u32, String> {
    let _alone = balancer.lock_changes().await?;
    let lifecycle = balancer.lifecycle().map_err(|error| error.to_string())?;
    let state = collect_state(&balancer, &lifecycle).await.map_err(failed)?;
    let registry = Arc::clone(&balancer.registry);
    let (sender, started) = oneshot::channel();
    // The new process inherits the priority and the capabilities of this thread.
    let thread = std::thread::Builder::new().name("hand-over".into()).spawn(inherit(move || {
        match start(state, registry) {
            Ok((new_process, send_all)) => {
                let _ = sender.send(Ok(new_process));
                send_all();
            }
            Err(why) => drop(sender.send(Err(why))),
        }
    }));
    thread.map_err(failed)?;
    let started = started.await.map_err(failed)?;
    if started.is_err() {
        lifecycle.upgrade_failed().await;
    }
    let new_process = Arc::new(started?);
    if *supervisor::MUST_STAY
        && let Err(error) = supervisor::supervise(new_process.process)
    {
        error!("the container will end with this process: {error}");
    }
    let _ = balancer.new_process.set(Arc::clone(&new_process));
    lifecycle.replaced().await;
    new_process.send_update();
    new_process.send_flows(balancer.listeners.lock().await.take_flows().await);
    let updates = Arc::clone(&new_process).send_updates(balancer.workers);
    balancer.tasks.spawn_finite("handover", updates);
    balancer.stop.notify_one();
    Ok(new_process.process)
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

fn start(
    state: InheritedState,
    registry: Arc<Registry>,
) -> Result<(NewProcess, impl FnOnce()), String> {
    let (ours, theirs) = FdChannel::pair().map_err(failed)?;
    ours.set_timeout(STARTUP_TIMEOUT).map_err(failed)?;
    let program = PROGRAM.path(&registry.snapshot().config);
    let mut child = spawn(program, theirs, &registry)
        .map_err(|error| failed(format!("{}: {error}", program.display())))?;
    // If the connection closes, the new process is exiting.
    let started = NewProcess::handshake(child.id(), ours, state, registry)
        .map_err(|error| describe_failure(&mut child, error.kind() == ErrorKind::WouldBlock))?;
    child.detach();
    Ok(started)
}

fn spawn(program: &Path, input: FdChannel, registry: &Registry) -> io::Result<DetachableChild> {
    let mut command = Command::new(program);
    command
        .args(std::env::args_os().skip(1))
        .env(UPGRADE_ENV_VAR, "1")
        .env(PROGRAM_ENV_VAR, program)
        .stdin(Stdio::from(OwnedFd::from(input)));
    // From now on, systemd's watchdog is meant for the new process.
    command.env_remove("WATCHDOG_PID");
    privileges::pass_on(&registry.snapshot().config, &mut command)?;
    if *supervisor::MUST_STAY {
        command.process_group(0);
    }
    // systemd neither waits for a main process that is not its child, nor notices its exit.
    DetachableChild::spawn(
        command,
        !*supervisor::MUST_STAY && std::env::var_os("NOTIFY_SOCKET").is_some(),
    )
}

fn failed(error: impl std::fmt::Display) -> String {
    format!("the new process cannot be started: {error}")
}

/// Describes why the new process does not serve, and kills it if it timed out.
fn describe_failure(child: &mut DetachableChild, is_late: bool) -> String {
    if is_late {
        child.kill();
        return format!(
            "the new process did not start serving within {} s, and was stopped",
            STARTUP_TIMEOUT.as_secs()
        );
    }
    let status = loop {
        match child.try_wait() {
            Ok(Some(status)) => break status.to_string(),
            Ok(None) => std::thread::sleep(Duration::from_millis(10)),
            Err(error) => break error.to_string(),
        }
    };
    format!("the new process has ended ({status}); its messages say why")
}

impl Balancer {
    /// Whether another process has taken over.
    pub(crate) fn new_process_id(&self) -> Option<u32> {
        self.new_process.get().map(|new_process| new_process.process)
    }
}
