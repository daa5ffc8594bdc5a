//! Follows the host names of a list. Each name has its own task, so a silent one delays no other.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{AddressList, HostError, HostLookup, ListHost, Resolver};
use evenkeel_discovery::NameResolver;
use evenkeel_net::task::spawn_in;
use evenkeel_state::unix_time;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use super::stored_hosts;
use crate::refresh::{Retry, Schedule, Source, StartupGuard, keep_fresh};

/// Runs until it is aborted.
pub(super) async fn follow(
    list: Arc<AddressList>,
    names: NameResolver,
    state_dir: Option<PathBuf>,
    startup: StartupGuard,
) {
    let mut tasks = JoinSet::new();
    if let Some(folder) = state_dir {
        stored_hosts::restore(&list, &folder).await;
        let limits = Arc::clone(names.registry().limits());
        spawn_in(&mut tasks, stored_hosts::store_changes(Arc::clone(&list), folder, limits));
    }

    for host in &list.hosts {
        let source = HostName {
            list: Arc::clone(&list),
            host: host.clone(),
            settings: names.settings(),
            names: names.clone(),
            ttl: None,
            logged_error: None,
        };
        spawn_in(&mut tasks, keep_fresh(source, startup.clone()));
    }

    drop(startup);
    tasks.join_all().await;
}

/// Looks up the names that have no answer yet, for a list that is not in use. A look-up that takes
/// longer than `within` has failed.
pub(super) async fn look_up_once(
    list: &AddressList,
    names: &NameResolver,
    settings: &Resolver,
    within: Duration,
) {
    let mut tasks = JoinSet::new();
    for host in list.hosts.iter().filter(|host| !host.is_answered()) {
        let host = host.clone();
        let names = names.clone();
        let settings = settings.clone();
        spawn_in(&mut tasks, async move {
            let lookup = timeout(within, names.look_up_host(&host.name, &settings)).await;
            (host, lookup.unwrap_or_default())
        });
    }

    for (host, lookup) in tasks.join_all().await {
        list.handle_lookup(&host, lookup, unix_time());
    }
}

struct HostName {
    list: Arc<AddressList>,
    host: ListHost,
    names: NameResolver,
    /// The settings of the latest look-up.
    settings: Resolver,
    /// The TTL of the latest look-up.
    ttl: Option<Duration>,
    logged_error: Option<HostError>,
}

impl Source for HostName {
    type Content = HostLookup;
    /// A look-up that has failed for a family, or has found no address.
    type Error = HostLookup;

    async fn fetch(&mut self) -> Result<Option<HostLookup>, HostLookup> {
        self.settings = self.names.settings();
        let lookup = self.names.look_up_host(&self.host.name, &self.settings).await;

        let is_complete = lookup.v4.is_some() && lookup.v6.is_some() && lookup.ttl.is_some();
        if is_complete { Ok(Some(lookup)) } else { Err(lookup) }
    }

    fn apply(&mut self, lookup: HostLookup) {
        self.ttl = lookup.ttl;
        self.list.handle_lookup(&self.host, lookup, unix_time());

        let error = self.host.error();
        if std::mem::replace(&mut self.logged_error, error) == error {
            return;
        }
        let title = format!("list {}: {}", self.list.name, self.host);
        match error {
            Some(error) => warn!("{title} {error}"),
            None => info!("{title} resolves again"),
        }
    }

    /// The list decides what a failure leaves of the addresses, because they must not stay forever.
    fn report(&mut self, lookup: HostLookup, _failures: u32) {
        self.apply(lookup);
    }

    fn schedule(&self) -> Schedule {
        let interval = self.ttl.unwrap_or(self.settings.max_ttl);
        Schedule { interval, retry: Retry::BackoffUpTo(interval) }
    }

    /// Ends early if a reload changes `[resolver]`.
    async fn wait(&mut self, delay: Duration) {
        let due = Instant::now() + delay.max(self.settings.min_ttl);
        self.names.wait(due, &self.settings).await;
    }
}
