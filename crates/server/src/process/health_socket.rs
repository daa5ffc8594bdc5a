//! The socket on which a process reports its health to `evenkeel health`, for containers.
//!
//! It exists only if `EVENKEEL_HEALTH_SOCKET` names it. Unlike the admin API, it does not depend on
//! the configuration, and on Linux, it needs no writable folder. A client sends nothing, and reads
//! one line.

use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

use crate::balancer::Balancer;

const NAME_VARIABLE: &str = "EVENKEEL_HEALTH_SOCKET";
const HEALTHY: &str = "healthy";
/// How often to try for a socket that the old process of an upgrade still has, and to check whether
/// this process should give it up.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Shorter than the timeout of the image's health check, so that the cause is reported.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Why the process of a container does not count as healthy.
#[derive(Debug, thiserror::Error)]
pub enum HealthError {
    /// Nothing listens on the socket.
    #[error("no process is serving: it is starting or stopping, or has ended")]
    NoProcess,
    /// The process reports this problem.
    #[error("{0}")]
    Unhealthy(String),
    /// Reading has failed, or the process has sent nothing.
    #[error("the process does not respond")]
    NoResponse(#[source] Option<io::Error>),
}

/// Asks the process of this container whether it is healthy; `None` if no socket is named.
pub fn query_health() -> Option<Result<(), HealthError>> {
    let read = |address: &String| -> io::Result<String> {
        let mut stream = evenkeel_net::connect_named(address)?;
        stream.set_read_timeout(Some(QUERY_TIMEOUT))?;
        let mut line = String::new();
        stream.read_to_string(&mut line)?;
        Ok(line)
    };
    let addresses = addresses();
    let mut responses = addresses.iter().map(read);
    let is_absent = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    let response = responses.find(|response| !response.as_ref().is_err_and(is_absent));
    Some(match response {
        None if addresses.is_empty() => return None,
        None => Err(HealthError::NoProcess),
        Some(Ok(line)) if line.trim() == HEALTHY => Ok(()),
        Some(Ok(line)) if !line.is_empty() => Err(HealthError::Unhealthy(line.trim().to_owned())),
        Some(silent) => Err(HealthError::NoResponse(silent.err())),
    })
}

/// Reports a process without a balancer as healthy, as long as its runtime runs this future.
pub async fn serve_health() {
    serve(|| Ok(()), || false).await;
}

/// Reports the balancer's health until it stops or is replaced. An embedded balancer does not speak
/// for its process.
pub(crate) async fn report(balancer: Arc<Balancer>, owns_process: bool) {
    if owns_process {
        serve(|| check(&balancer), || balancer.is_stopping()).await;
    }
}

/// Targets that are down do not count: replacing the container would not help.
fn check(balancer: &Balancer) -> Result<(), &'static str> {
    if *balancer.registry.process_stats().stalled.borrow() > 0 {
        return Err("a worker is stalled");
    }
    let snapshot = balancer.registry.snapshot();
    let mut listeners = snapshot.listeners.values().peekable();
    let is_cut_off = listeners.peek().is_some()
        && listeners
            .all(|view| view.config.agent.is_some() && view.live.uplinks.load(Relaxed) == 0);
    if is_cut_off { Err("the agent has no tunnel to its balancer") } else { Ok(()) }
}

async fn serve(check: impl Fn() -> Result<(), &'static str>, is_over: impl Fn() -> bool) {
    let Some(address) = addresses().into_iter().next() else { return };
    let mut socket = None;
    while !is_over() {
        socket = socket.or_else(|| bind(&address).ok());
        let Some(listener) = &socket else {
            sleep(POLL_INTERVAL).await;
            continue;
        };
        match timeout(POLL_INTERVAL, listener.accept()).await {
            Ok(Ok((mut client, _))) => {
                // The line fits the empty buffer of the socket, so this never waits for the client.
                let line = format!("{}\n", check().err().unwrap_or(HEALTHY));
                let _ = client.write_all(line.as_bytes()).await;
            }
            // Out of descriptors.
            Ok(Err(_)) => sleep(POLL_INTERVAL).await,
            Err(_) => {}
        }
    }
}

fn bind(address: &str) -> io::Result<tokio::net::UnixListener> {
    let listener = evenkeel_net::bind_named(address)?;
    listener.set_nonblocking(true)?;
    tokio::net::UnixListener::from_std(listener)
}

/// The possible addresses, best first. Containers that share a network also share abstract sockets,
/// so the name includes the PID namespace, unless a chroot hides `/proc`.
fn addresses() -> Vec<String> {
    let Some(name) = std::env::var(NAME_VARIABLE).ok().filter(|name| !name.is_empty()) else {
        return Vec::new();
    };
    let namespace = std::fs::metadata("/proc/self/ns/pid").ok();
    let own = namespace.map(|namespace| format!("{name}-{}", namespace.ino()));
    own.into_iter().chain([name]).collect()
}
