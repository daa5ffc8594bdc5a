//! A registry whose targets have names.

use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{Config, EmptySource, load};
use evenkeel_state::{Registry, TargetStatus};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::DnsWatcher;

/// Longer than anything here takes, even on a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct Harness {
    pub(crate) registry: Arc<Registry>,
    pub(crate) discovery: JoinHandle<()>,
}

impl Harness {
    /// Resolves these names with this name server. Each is the target of its own pool.
    pub(crate) fn new(server: SocketAddr, settings: &str, hosts: &[&str]) -> Self {
        let registry = registry(server, settings, hosts);
        let discovery = spawn_publishing(&registry, DnsWatcher::new(Arc::clone(&registry)).run());
        Self { registry, discovery }
    }

    /// The addresses at which the name's target is dialled, without the port.
    pub(crate) fn addresses(&self, host: &str) -> Vec<String> {
        addresses(&self.registry, host)
    }

    pub(crate) async fn until(&self, host: &str, expected: &[&str]) {
        let is_so = || self.addresses(host) == expected;
        wait_for(&format!("{host} at {expected:?}, not {:?}", self.addresses(host)), is_so).await;
    }
}

impl Drop for Harness {
    fn drop(&mut self) {
        self.discovery.abort();
    }
}

/// Runs `work`, and publishes the changes that the registry defers after a slow publish, as the
/// maintenance task does in production.
pub(crate) fn spawn_publishing(
    registry: &Arc<Registry>,
    work: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    let registry = Arc::clone(registry);
    tokio::spawn(async move {
        let mut work = std::pin::pin!(work);
        while timeout(Duration::from_millis(20), work.as_mut()).await.is_err() {
            registry.poll();
        }
    })
}

pub(crate) fn registry(server: SocketAddr, settings: &str, hosts: &[&str]) -> Arc<Registry> {
    Arc::new(Registry::new(1, config(server, settings, hosts), 7))
}

/// Names are looked up every 50 ms, unless the settings say otherwise.
pub(crate) fn config(server: SocketAddr, settings: &str, hosts: &[&str]) -> Config {
    let mut text = format!(
        "[listener.l]\nbind = \"127.0.0.1:0\"\nprotocol = \"tcp\"\npool = \"{}\"\n",
        hosts[0]
    );
    let default = |name: &str, value: &str| match settings.contains(name) {
        true => String::new(),
        false => format!("{name} = \"{value}\"\n"),
    };
    let defaults = [("timeout", "5s"), ("min_ttl", "50ms"), ("max_ttl", "50ms")];
    let defaults: String = defaults.map(|(name, value)| default(name, value)).concat();
    write!(text, "[resolver]\nnameservers = [\"{server}\"]\n{defaults}{settings}\n").unwrap();
    for host in hosts {
        write!(text, "[pool.\"{host}\"]\ntargets = [\"{host}:80\"]\n").unwrap();
    }
    load(&text, "test", &EmptySource).unwrap_or_else(|problems| panic!("{problems:?}\n{text}"))
}

pub(crate) fn addresses(registry: &Registry, host: &str) -> Vec<String> {
    let snapshot = registry.snapshot();
    snapshot.pools[host].targets[0].resolved().iter().map(|addr| addr.ip().to_string()).collect()
}

pub(crate) fn target_status(registry: &Registry, host: &str) -> TargetStatus {
    registry.snapshot().pools[host].targets[0].status()
}

/// Waits until a condition holds.
pub(crate) async fn wait_for(what: &str, is_so: impl Fn() -> bool) {
    let looked = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(WAIT_TIMEOUT, looked).await.unwrap_or_else(|_| panic!("never: {what}"));
}
