//! Requests to stop, reload and so on, from the owner of the balancer or by signals. The manual
//! (`docs/operations/signals.md`) describes each signal, for people who come from other proxies.

use std::future::pending;
use std::sync::Arc;

use evenkeel_net::process::signal_process;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{error, info};

use crate::balancer::Balancer;
use crate::process::systemd::ServiceManager;
use crate::upgrade::spawn::replace_process;
use crate::upgrade::supervisor::is_supervised;

/// Signals that mean something to other servers, or that a terminal sends; none may end or stop us.
/// SIGTTOU must be ignored, not caught: otherwise a background process that writes to its terminal
/// gets it again and again. SIGXFSZ: a log reached its largest size (`LimitFSIZE=`); as on a full
/// disk, it only loses lines.
const IGNORED_SIGNALS: [i32; 5] =
    [libc::SIGPIPE, libc::SIGWINCH, libc::SIGTTIN, libc::SIGTTOU, libc::SIGXFSZ];

/// The signals that request a shutdown; all `None` if signals are not handled.
#[derive(Debug, Default)]
pub(crate) struct ShutdownSignal {
    terminate: Option<Signal>,
    interrupt: Option<Signal>,
    quit: Option<Signal>,
}

/// The signals that request a reload, a reopening of the logs, or an upgrade.
#[derive(Debug, Default)]
pub(crate) struct ControlSignals {
    reload: Option<Signal>,
    reopen: Option<Signal>,
    upgrade: Option<Signal>,
}

/// Starts handling signals. Called before the balancer reports that it serves; signals that arrive
/// meanwhile are kept.
pub(crate) fn install_handlers() -> (ShutdownSignal, ControlSignals) {
    evenkeel_net::ignore_signals(&IGNORED_SIGNALS);
    let caught = |kind| signal(kind).ok();
    let shutdown = ShutdownSignal {
        terminate: caught(SignalKind::terminate()),
        interrupt: caught(SignalKind::interrupt()),
        quit: caught(SignalKind::quit()),
    };
    let control_signals = ControlSignals {
        reload: caught(SignalKind::hangup()),
        reopen: caught(SignalKind::user_defined1()),
        upgrade: caught(SignalKind::user_defined2()),
    };
    (shutdown, control_signals)
}

impl ShutdownSignal {
    /// Waits for a shutdown request, or until another process has taken over. A request during an
    /// upgrade stops the new process too.
    pub(crate) async fn wait_or_replaced(&mut self, balancer: &Balancer) {
        tokio::select! {
            biased;
            () = self.wait(balancer) => {}
            () = balancer.upgrade.replaced.notified() => return,
        }
        balancer.upgrade.finish().await;
        forward(balancer, libc::SIGTERM);
    }

    /// Waits for the next shutdown request.
    pub(crate) async fn wait(&mut self, balancer: &Balancer) {
        tokio::select! {
            () = next(&mut self.terminate) => {}
            () = next(&mut self.interrupt) => {}
            () = next(&mut self.quit) => {}
            () = balancer.stop.notified() => {}
        }
    }
}

impl ControlSignals {
    /// Handles the signals one at a time.
    pub(crate) async fn run(mut self, balancer: Arc<Balancer>, manager: ServiceManager) {
        loop {
            tokio::select! {
                () = next(&mut self.reload) => {
                    // It is meant for the new process, if it has arrived during an upgrade.
                    drop(balancer.registry.lock_changes().await);
                    if balancer.new_process_id().is_some() {
                        if !is_supervised() {
                            forward(&balancer, libc::SIGHUP);
                        }
                        continue;
                    }
                    manager.reloading();
                    // By the time this returns, the result has been emitted as an event, and so
                    // logged.
                    if balancer.reload().await.is_err() {
                        // Even if the configuration is rejected, stop writing to a rotated log.
                        balancer.reopen_logs().await;
                    }
                    manager.ready();
                }
                () = next(&mut self.reopen) => {
                    balancer.reopen_logs().await;
                    info!("log files reopened (SIGUSR1)");
                }
                () = next(&mut self.upgrade) => {
                    if balancer.new_process_id().is_none()
                        && let Err(why) = replace_process(&balancer).await
                    {
                        // The package's `postinst` looks for this text in the journal.
                        error!("this process keeps serving: {why}");
                    }
                }
            }
        }
    }
}

/// Passes a signal on to the process that has taken over, if any.
fn forward(balancer: &Balancer, signal: i32) {
    if let Some(new_process) = balancer.new_process.get().filter(|new| !new.has_exited()) {
        signal_process(new_process.process, signal);
    }
}

async fn next(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => {
            signal.recv().await;
        }
        None => pending().await,
    }
}
