//! The entry point: starts a balancer, and returns a handle that keeps it running.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread::JoinHandle;

use evenkeel_config::{Change, Config};
use evenkeel_telemetry::log::inherit;
use evenkeel_types::{BindAddr, ListenerName};
use tokio::sync::oneshot;

use crate::config::contributions::ContributionSource;
use crate::config::loader::{included_by, load_file, root_helper};
use crate::config::reload_error::ReloadError;
use crate::config::stored_rollback;
use crate::process::shutdown::ShutdownOutcome;
use crate::startup::error::StartError;
use crate::startup::info::StartupInfo;
use crate::startup::options::Options;
use crate::upgrade::{early, program, restart_keys, supervisor};
use crate::{process::privileges, startup::serve};

/// Runs a balancer as the whole process, and returns once it has been shut down. With
/// `[privileges]`, the process must have no other threads yet.
///
/// # Errors
/// If it cannot start; see [`StartError`].
pub fn run(mut config: Config, mut options: Options) -> Result<ShutdownOutcome, StartError> {
    std::sync::LazyLock::force(&program::PROGRAM);
    std::sync::LazyLock::force(&supervisor::MUST_STAY);
    root_helper::take_over();
    if options.takes_over {
        let warnings = early::peek(|old| restart_keys::keep_in_force(&mut config, old));
        options.hints.extend(warnings.unwrap_or_default());
    }
    let report = |error: &StartError| early::report_failure(&error.to_string());
    let start_helper = |user| {
        let named = options.file.as_deref().map(included_by).unwrap_or_default();
        root_helper::start(named.certificates.into_iter().chain(named.others), user)
    };
    crate::process::platform::check(&config)
        .and_then(|()| privileges::confine(&config, options.file.as_deref(), start_helper))
        .map_err(StartError::Privileges)
        .inspect_err(report)?;
    // After an upgrade, the file has just been loaded with these privileges.
    let are_new = privileges::are_dropped() && privileges::inherited_fingerprint().is_none();
    if let Some(Err(error)) = options.file.as_ref().filter(|_| are_new).map(|file| load_file(file))
    {
        options.hints.push(format!(
            "with [privileges], reloads and upgrades will fail: {}",
            ReloadError::from(error)
        ));
    }
    let release_memory = options.release_memory;
    let file = options.file.clone();
    let place = Config {
        state_dir: config.state_dir.clone(),
        privileges: config.privileges.clone(),
        ..Config::default()
    };
    let running = start_with_rollback(config, options).inspect_err(report)?;
    if let Some(release) = release_memory {
        // This thread has read the configuration, and only waits from now on.
        release();
    }
    let mut reaper = supervisor::Reaper::default();
    reaper.run_until(|| running.thread.as_ref().is_none_or(JoinHandle::is_finished));
    let outcome = running.wait();
    crate::process::state_dir::return_to_service(&place, file.as_deref());
    release_memory.iter().for_each(|release| release());
    reaper.exit_with_new_processes();
    Ok(outcome)
}

/// Starts with the configuration that an earlier process has rolled back to, or else with that of the file.
/// This must follow the change of user, because that user can write the stored rollback.
fn start_with_rollback(config: Config, mut options: Options) -> Result<ServerHandle, StartError> {
    let is_handed_over = early::peek(|old| old.preserved.withdrawn.is_some()).unwrap_or(false);
    if is_handed_over {
        return Server::start_with(config, options);
    }

    let file = options.file.clone();
    let path = file.as_deref().and_then(|file| stored_rollback::location(&config, file));
    let (Some(file), Some(path)) = (file, path.filter(|path| path.is_file())) else {
        return Server::start_with(config, options);
    };

    let loaded = Arc::new(config.clone());
    let cause = match stored_rollback::restore(&path, &loaded, &file) {
        Ok(None) => return Server::start_with(config, options),
        Ok(Some(restored)) => match Server::launch(restored, options.clone(), Some(loaded)) {
            Ok(running) => return Ok(running),
            Err(error) => error.to_string(),
        },
        Err(error) => error.to_string(),
    };
    options.hints.push(format!("the rollback in {} is ignored: {cause}", path.display()));
    Server::start_with(config, options)
}

/// Starts balancers. Several in one process are independent of each other.
#[derive(Debug)]
pub struct Server;

impl Server {
    /// Starts a balancer alongside whatever else this process does. It has one thread for the
    /// control plane and one per worker. It may be called from an asynchronous runtime.
    ///
    /// Returns once every listener accepts clients. It waits for target names to resolve, but at
    /// most a second.
    ///
    /// # Errors
    /// If it cannot start; see [`StartError`].
    pub fn start(config: Config) -> Result<ServerHandle, StartError> {
        Self::start_with(config, Options::default())
    }

    /// [`Server::start`] with options.
    ///
    /// # Errors
    /// Like [`Server::start`].
    pub fn start_with(config: Config, options: Options) -> Result<ServerHandle, StartError> {
        Self::launch(config, options, None)
    }

    /// `withdrawn` is the configuration of the file, if a rollback has replaced it.
    fn launch(
        config: Config,
        options: Options,
        withdrawn: Option<Arc<Config>>,
    ) -> Result<ServerHandle, StartError> {
        if config.privileges.is_some() && !privileges::are_dropped() {
            return Err(StartError::Privileges(
                "[privileges] affects the whole process; a library cannot apply it".into(),
            ));
        }
        let (started, serves) = sync_channel(1);
        let (alive, ended) = oneshot::channel::<()>();
        // The name shown by `top` and debuggers.
        let thread =
            std::thread::Builder::new().name("evenkeel".into()).spawn(inherit(move || {
                let _alive = alive;
                serve::run(config, options, withdrawn, &started)
            }));
        let thread = thread.map_err(StartError::Control)?;
        // If nothing was sent, the thread panicked.
        match serves.recv().unwrap_or(Err(StartError::Panic)) {
            Ok(started) => Ok(ServerHandle { started, ended, thread: Some(thread) }),
            Err(error) => {
                // The thread is exiting; wait until it has released its resources.
                let _ = thread.join();
                Err(error)
            }
        }
    }
}

/// A running balancer. Dropping the handle starts a shutdown but does not wait for it: connections
/// get the configured grace period and are then closed.
#[derive(Debug)]
pub struct ServerHandle {
    started: StartupInfo,
    /// Closed when the thread is about to end.
    ended: oneshot::Receiver<()>,
    thread: Option<JoinHandle<ShutdownOutcome>>,
}

impl ServerHandle {
    /// The addresses of each listener, sorted by name. If the kernel chose the port, it is filled
    /// in.
    pub fn addresses(&self) -> Vec<(ListenerName, Vec<BindAddr>)> {
        self.started.balancer.bound()
    }

    /// Where a client on this machine can reach a listener: its first TCP address; `None` if it has
    /// none.
    pub fn address(&self, listener: &str) -> Option<SocketAddr> {
        let bound = self.started.balancer.bound();
        let (_, addresses) = bound.iter().find(|(name, _)| name.as_str() == listener)?;
        addresses.iter().find_map(reachable)
    }

    /// The address of the admin API; `None` if it is off.
    pub fn admin_address(&self) -> Option<&BindAddr> {
        self.started.admin.as_ref()
    }

    /// Applies another configuration and returns what changed. Unchanged parts keep their
    /// connections, counters and health states. Blocks until new sockets are served and old ones
    /// are closed, which takes milliseconds.
    ///
    /// # Errors
    /// If the configuration is rejected, for example because an address is in use. Nothing has
    /// changed then.
    pub fn reload(&self, config: Config) -> Result<Vec<Change>, ReloadError> {
        let (sender, applied) = sync_channel(1);
        let balancer = Arc::clone(&self.started.balancer);
        self.started.runtime.spawn(async move {
            let applied = balancer.apply(config).await;
            // This is also how a program edits its routes, so only a reload without changes counts.
            if applied.as_ref().is_ok_and(Vec::is_empty) {
                balancer.reloaded.notify_one();
            }
            let _ = sender.send(applied);
        });
        // A runtime that has ended drops the task.
        applied.recv().unwrap_or(Err(ReloadError::Draining))
    }

    /// The source of contributions with this name.
    pub fn source(&self, name: &str) -> ContributionSource {
        ContributionSource::new(name, &self.started.balancer, self.started.runtime.clone())
    }

    /// Stops accepting clients, lets connections finish within the configured `grace`, closes the
    /// rest, and returns whether any had to be closed. Blocks until then; see
    /// [`ServerHandle::stopped`].
    pub fn stop(self) -> ShutdownOutcome {
        self.started.balancer.stop.notify_one();
        self.wait()
    }

    /// [`ServerHandle::stop`] for asynchronous code: other tasks on the thread keep running, for
    /// example a target that has to finish a response.
    pub async fn stopped(mut self) -> ShutdownOutcome {
        self.started.balancer.stop.notify_one();
        self.ended().await;
        self.wait()
    }

    /// Waits until the balancer has stopped, without starting a shutdown.
    pub async fn ended(&mut self) {
        // Nothing is ever sent; this waits for the other side to be dropped.
        let _ = (&mut self.ended).await;
    }

    fn wait(mut self) -> ShutdownOutcome {
        let ended = self.thread.take().map(JoinHandle::join);
        // Propagate a panic, as if the control plane ran on this thread.
        ended.map_or(ShutdownOutcome::Finished, |ended| {
            ended.unwrap_or_else(|defect| resume_unwind(defect))
        })
    }
}

impl Drop for ServerHandle {
    fn drop(&mut self) {
        self.started.balancer.stop.notify_one();
    }
}

/// A wildcard address is reachable on loopback.
fn reachable(address: &BindAddr) -> Option<SocketAddr> {
    match address {
        BindAddr::Ip(SocketAddr::V4(address)) if address.ip().is_unspecified() => {
            Some((Ipv4Addr::LOCALHOST, address.port()).into())
        }
        BindAddr::Ip(SocketAddr::V6(address)) if address.ip().is_unspecified() => {
            Some((Ipv6Addr::LOCALHOST, address.port()).into())
        }
        BindAddr::Ip(address) => Some(*address),
        BindAddr::Any(port) => Some((Ipv4Addr::LOCALHOST, *port).into()),
        BindAddr::Unix(_) => None,
    }
}
