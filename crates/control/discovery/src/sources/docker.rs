//! The containers of a Docker or Podman daemon.

mod commands;
mod daemon;
mod networks;
mod routes;
mod stopped;
mod unconfirmed;

use std::collections::HashSet;
use std::sync::Arc;

use evenkeel_config::{DsrTransport, Listener};
use evenkeel_docker_labels::containers::PoolContainers;
use evenkeel_state::Registry;
use evenkeel_types::{PoolName, TargetAddr};

use super::remote_service::{ListingResult, RemoteService};
pub use commands::{
    ContainerCommand, ContainerError, ContainerRun, command_container, inspect_container,
};
use daemon::Daemon;
pub use routes::DockerRoutes;

/// Lists the containers of a pool after each event.
pub(super) struct DockerSource {
    daemon: Daemon,
    registry: Arc<Registry>,
    pool: PoolName,
    containers: PoolContainers,
}

impl DockerSource {
    pub(super) fn new(
        service: RemoteService,
        daemon: &TargetAddr,
        registry: Arc<Registry>,
        pool: PoolName,
    ) -> Self {
        Self {
            daemon: Daemon::new(service, daemon),
            registry,
            pool,
            containers: PoolContainers::default(),
        }
    }

    pub(super) async fn next(&mut self) -> ListingResult {
        // A dead container's address is free at once, so its removal does not wait for a listing.
        let mut remove = |died: &[String]| self.containers.remove(died);
        let label = format!("evenkeel.pool={}", self.pool);
        if !self.daemon.wait(&mut remove).await
            && let Some(listing) = self.daemon.list(Some(&label), &[], &self.registry, remove).await
        {
            let listing = listing.map_err(|why| format!("Docker: {why}"))?;
            self.containers = listing.reader(self.is_udp_pool()).read(&self.pool, &listing.members);
        }
        Ok(self.containers.list())
    }

    /// Which of these unlisted targets are certainly gone: all but unhealthy containers, which
    /// still run and own their addresses. Docker gives any other address to the next container.
    pub(super) fn confirm_removed(&self, unlisted: &[TargetAddr]) -> HashSet<TargetAddr> {
        let unhealthy: HashSet<_> = self.containers.unhealthy.values().collect();
        unlisted.iter().filter(|address| !unhealthy.contains(address)).cloned().collect()
    }

    fn is_udp_pool(&self) -> bool {
        let is_udp = |listener: &Listener| {
            listener.udp().is_some()
                || listener.dsr().is_some_and(|dsr| dsr.transport == DsrTransport::Udp)
        };
        let snapshot = self.registry.snapshot();
        let mut listeners = snapshot.config.listeners.iter();
        listeners.any(|listener| listener.pool() == Some(&self.pool) && is_udp(listener))
    }
}
