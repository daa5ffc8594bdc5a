//! The first process of a container, or of a service that cannot name another main process. If it
//! exited after an upgrade, all would be stopped. So it stays as a supervisor of the new processes,
//! which share a process group: it forwards signals to them, and exits with the last of them.

use std::os::unix::process::parent_id;
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use evenkeel_net::process::{
    EndedChild, adopt_orphans, has_children_in, reap_any, reap_orphan, signal_group,
};
use tokio::signal::unix::{SignalKind, signal};

/// Set for the processes that a supervisor has started, and their successors.
pub(crate) const SUPERVISED_ENV_VAR: &str = "EVENKEEL_SUPERVISED";
/// How long an orphan may remain a zombie.
const REAP_INTERVAL: Duration = Duration::from_millis(100);
/// Programs that run one child in a container, and exit with it.
const CONTAINER_INITS: [&str; 6] =
    ["docker-init", "podman-init", "tini", "tini-static", "dumb-init", "catatonit"];

/// Whether this process must stay. Determined at startup, since a chroot hides `/proc`.
pub(crate) static MUST_STAY: LazyLock<bool> = LazyLock::new(|| {
    let own = std::process::id();
    let is_simple_service = std::env::var("SYSTEMD_EXEC_PID") == Ok(own.to_string())
        && std::env::var_os("NOTIFY_SOCKET").is_none();
    let has_container_init = parent_id() == 1
        && std::fs::read_to_string("/proc/1/comm")
            .is_ok_and(|name| CONTAINER_INITS.contains(&name.trim()));
    own == 1
        || (is_simple_service || has_container_init)
            && std::env::var_os(SUPERVISED_ENV_VAR).is_none()
});

/// The process group of the new processes.
static GROUP: OnceLock<u32> = OnceLock::new();

/// Whether a supervisor forwards signals to all processes, and exits only with the last one.
pub(crate) fn is_supervised() -> bool {
    *MUST_STAY || std::env::var_os(SUPERVISED_ENV_VAR).is_some()
}

/// Starts forwarding signals to a process group, on a thread that outlives the balancer.
pub(crate) fn supervise(group: u32) -> std::io::Result<()> {
    adopt_orphans()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let entered = runtime.enter();
    for number in
        [libc::SIGTERM, libc::SIGINT, libc::SIGQUIT, libc::SIGHUP, libc::SIGUSR1, libc::SIGUSR2]
    {
        let Ok(mut caught) = signal(SignalKind::from_raw(number)) else { continue };
        runtime.spawn(async move {
            while caught.recv().await.is_some() {
                signal_group(group, number);
            }
        });
    }
    drop(entered);
    let thread = std::thread::Builder::new().name("init".into());
    thread.spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    let _ = GROUP.set(group);
    Ok(())
}

/// Reaps the new processes, and what probes and hooks leave behind. Only for the main thread.
#[derive(Default)]
pub(crate) struct Reaper {
    /// The exit code of the last new process that has ended.
    code: i32,
}

impl Reaper {
    /// Reaps until the balancer has ended; returns at once if this process gets no orphans.
    pub(crate) fn run_until(&mut self, has_ended: impl Fn() -> bool) {
        while *MUST_STAY && !has_ended() {
            std::iter::from_fn(reap_orphan).for_each(|child| self.record(child));
            std::thread::sleep(REAP_INTERVAL);
        }
    }

    /// If this process is a supervisor, waits for the new processes and exits with their code.
    pub(crate) fn exit_with_new_processes(mut self) {
        let Some(&group) = GROUP.get() else { return };
        while has_children_in(group)
            && let Some(child) = reap_any()
        {
            self.record(child);
        }
        std::process::exit(self.code);
    }

    fn record(&mut self, child: EndedChild) {
        if GROUP.get() == Some(&child.group) {
            self.code = child.code;
        }
    }
}
