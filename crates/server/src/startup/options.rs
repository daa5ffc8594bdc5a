//! What a balancer may do besides serving.

use std::path::PathBuf;

use evenkeel_admin_api::TailMessage;
use evenkeel_config::LogFilter;

use crate::config::contributions::KubernetesClient;

/// What a balancer may do to and for the process that it runs in. Everything is off by default.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Where the configuration came from. Reloads read it again, and changes that should survive a
    /// restart are written to it. Without it, both are rejected.
    pub file: Option<PathBuf>,
    /// Log what an operator should see to standard error: health changes, reloads, and panics, for
    /// which a panic hook is installed. Without it, events go to the `tracing` subscriber of the
    /// thread that starts the balancer.
    pub log_events: bool,
    /// Replaces `log.level` of every configuration.
    pub log_filter: Option<LogFilter>,
    /// Hints about the configuration, to be reported first.
    pub hints: Vec<String>,
    /// Report which listeners are open, once they are.
    pub announce: bool,
    /// Handle signals: reload on SIGHUP, drain on SIGTERM, and others; see the manual.
    pub signals: bool,
    /// Take over the sockets of the process that started this one to replace it, or those of
    /// systemd.
    pub takes_over: bool,
    /// Notify systemd of start, reload and stop, if it started us (`sd_notify(3)`), and respond to
    /// the health check of a container.
    pub service_manager: bool,
    /// Raise the soft limit of file descriptors to the hard one, and disable huge pages.
    pub raise_limits: bool,
    /// Write the pid file that the configuration names.
    pub pid_file: bool,
    /// If the address of the admin API is in use, take any free port on loopback instead.
    pub admin_may_move: bool,
    /// The sources of contributions that readiness waits for: `/ready` fails until each has made
    /// its first.
    pub awaited_sources: Vec<String>,
    /// Without it, a configuration that uses Kubernetes does not start.
    pub kubernetes: Option<KubernetesClient>,
    /// Makes this process's allocator return the calling thread's unused memory to the system.
    /// Every thread of the balancer calls it after a peak. Without it, the allocator decides.
    pub release_memory: Option<fn()>,
    /// Called with the HTTP requests that have ended, on a thread of its own, so it may block.
    pub on_requests: Option<fn(&[TailMessage])>,
}

impl Options {
    /// Everything that a dedicated process wants, except `release_memory`, which depends on the
    /// allocator chosen.
    pub fn whole_process(file: Option<PathBuf>) -> Self {
        Self {
            file,
            log_events: true,
            log_filter: None,
            hints: Vec::new(),
            announce: true,
            signals: true,
            service_manager: true,
            takes_over: true,
            raise_limits: true,
            pid_file: true,
            admin_may_move: false,
            awaited_sources: Vec::new(),
            kubernetes: None,
            release_memory: None,
            on_requests: None,
        }
    }
}
