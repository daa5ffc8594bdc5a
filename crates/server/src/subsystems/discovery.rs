//! Follows the discovery sources of pools and the sources of access control, and resolves names.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_access_sources::AccessSources;
use evenkeel_config::Config;
use evenkeel_discovery::{DiscoveryPaths, DiscoverySources, DnsWatcher};

use crate::balancer::Balancer;
use crate::lifecycle::{BoxFuture, Subsystem, Tasks};
use crate::process::state_dir;
use crate::upgrade::carry_over;
use crate::upgrade::preserved::PreservedState;

/// How long startup waits for the discovery sources of pools, and then for names to resolve. Names
/// that have not resolved by then are marked unresolved, and are served once they resolve.
const INITIAL_RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Holds the watchers until they run.
pub(super) struct Discovery(Option<Watchers>);

struct Watchers {
    sources: DiscoverySources,
    access: AccessSources,
    names: DnsWatcher,
}

impl Discovery {
    /// Gets the first targets from discovery sources and DNS, waiting a limited time for each. What
    /// the old process of an upgrade has `preserved` is applied first, so that their results
    /// replace it.
    pub(super) async fn start(balancer: &Balancer, preserved: PreservedState) -> Self {
        let dirs = discovery_dirs(&balancer.registry.snapshot().base, balancer.file.as_deref());
        // Start the discovery sources first, since they may list names to resolve.
        let mut sources = DiscoverySources::new(Arc::clone(&balancer.registry), dirs.clone());
        sources.set_changed_sources(carry_over::apply(balancer, preserved).await);

        let mut access = AccessSources::new(sources.name_resolver(), dirs);
        tokio::join!(sources.start(INITIAL_RESOLVE_TIMEOUT), access.start(INITIAL_RESOLVE_TIMEOUT));

        let mut names = DnsWatcher::new(Arc::clone(&balancer.registry));
        names.resolve_once(INITIAL_RESOLVE_TIMEOUT).await;
        Self(Some(Watchers { sources, access, names }))
    }
}

impl Subsystem for Discovery {
    fn run<'f>(&'f mut self, tasks: &'f Tasks) -> BoxFuture<'f, ()> {
        Box::pin(async move {
            if let Some(Watchers { sources, access, names }) = self.0.take() {
                tasks.spawn("name resolution", names.run());
                tasks.spawn("discovery sources", sources.run());
                tasks.spawn("access sources", access.run());
            }
        })
    }
}

/// Where discovery sources read and store files. Relative paths start at the folder of the
/// configuration.
fn discovery_dirs(config: &Config, file: Option<&Path>) -> DiscoveryPaths {
    DiscoveryPaths {
        folder: file.and_then(Path::parent).map(Path::to_owned).unwrap_or_default(),
        state_dir: state_dir::copies_folder(config, file),
    }
}
