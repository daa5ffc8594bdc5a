//! Follows `[docker]`, and produces a contribution whenever its containers change.

use std::sync::Arc;

use evenkeel_config::Config;
use evenkeel_config::contribution::Contribution;
use evenkeel_docker_labels::{sleep_labels, translate};
use evenkeel_state::Registry;
use tokio::time::{Instant, sleep_until};

use super::daemon::{Daemon, Listing};
use super::stopped::StoppedContainers;
use crate::sources::remote_service::{NameResolver, RemoteService};

/// The routes and pools that the labels of containers describe. While the daemon cannot be reached,
/// they stay as they are, except for containers that fail.
pub struct DockerRoutes {
    registry: Arc<Registry>,
    /// The configuration that `last` was made for.
    config: Option<Arc<Config>>,
    daemon: Option<Daemon>,
    /// `None` until the daemon has responded.
    listing: Option<Listing>,
    stopped: StoppedContainers,
    last: Option<Contribution>,
    /// The problems that have been logged, and still exist.
    problems: Vec<String>,
}

impl DockerRoutes {
    /// Does not connect yet.
    pub fn new(registry: Arc<Registry>) -> Self {
        Self {
            registry,
            config: None,
            daemon: None,
            listing: None,
            stopped: StoppedContainers::default(),
            last: None,
            problems: Vec::new(),
        }
    }

    /// Waits for the next change. `None` means that a reload has removed `[docker]`.
    pub async fn next(&mut self) -> Option<Contribution> {
        loop {
            let config = self.wait_for_change().await;
            let next = match (&config.docker, &self.listing) {
                (None, _) => None,
                (Some(_), None) => continue,
                (Some(docker), Some(listing)) => {
                    let containers = self.stopped.handle_listing(&listing.members, Instant::now());
                    if self.stopped.is_full() {
                        self.registry.limits().report(evenkeel_state::Limit::StoppedContainers, "");
                    }

                    let (contribution, findings) =
                        translate(&config, docker, &listing.reader(false), &containers);
                    self.report(findings.messages());
                    Some(contribution)
                }
            };
            if next != self.last {
                self.last.clone_from(&next);
                return next;
            }
        }
    }

    async fn wait_for_change(&mut self) -> Arc<Config> {
        let registry = Arc::clone(&self.registry);
        let mut changes = registry.subscribe();
        loop {
            let config = Arc::clone(&registry.snapshot().base);
            if !self.config.as_ref().is_some_and(|known| Arc::ptr_eq(known, &config)) {
                self.apply(&config);
                return config;
            }
            let reloaded = async {
                while Arc::ptr_eq(&registry.snapshot().base, &config) {
                    if changes.changed().await.is_err() {
                        std::future::pending::<()>().await;
                    }
                }
            };

            let expiry = self.stopped.next_expiry();
            tokio::select! {
                () = sleep_until(expiry.unwrap_or_else(Instant::now)), if expiry.is_some() => {
                    return config;
                }
                () = reloaded => {}
                () = self.update_listing() => return config,
            }
        }
    }

    fn apply(&mut self, config: &Arc<Config>) {
        let address = |config: &Config| config.docker.as_ref().and_then(|docker| docker.daemon());
        let new = address(config);
        if self.config.replace(Arc::clone(config)).and_then(|old| address(&old)) != new {
            let names = NameResolver::standalone(Arc::clone(&self.registry));
            self.daemon =
                new.map(|address| Daemon::new(RemoteService::at(&address, names), &address));
            self.listing = None;
            self.stopped = StoppedContainers::default();
        }
    }

    async fn update_listing(&mut self) {
        while let Some(daemon) = &mut self.daemon {
            let mut remove = |died: &[String]| {
                let Some(Listing { members, .. }) = &mut self.listing else { return false };
                let before = members.len();
                members.retain(|container| !died.iter().any(|id| container["Id"] == *id));
                members.len() < before
            };
            if daemon.wait(&mut remove).await {
                return;
            }
            let docker = self.config.as_ref().and_then(|config| config.docker.as_deref());
            let labels = docker.map_or(&[][..], sleep_labels);
            match daemon.list(None, labels, &self.registry, remove).await {
                None => return,
                Some(Ok(listing)) => return self.listing = Some(listing),
                Some(Err(why)) => self.report(vec![format!("containers cannot be listed: {why}")]),
            }
        }
        std::future::pending::<()>().await;
    }

    fn report(&mut self, problems: Vec<String>) {
        for problem in problems.iter().filter(|problem| !self.problems.contains(problem)) {
            tracing::warn!("Docker: {problem}");
        }
        self.problems = problems;
    }
}
