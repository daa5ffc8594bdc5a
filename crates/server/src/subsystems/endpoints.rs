//! Remembers which endpoints have agents, so that requests wait for them after a restart.
//!
//! The file has a line with its version, and then one endpoint per line.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::limits::MAX_FILE_BYTES;
use evenkeel_disk::{FileAccess, write_state};
use evenkeel_net::task::spawn_blocking;
use evenkeel_types::PoolName;
use tracing::debug;

use crate::balancer::Balancer;
use crate::config::loader::read_regular;
use crate::process::state_dir::endpoints_file;

const VERSION_LINE: &str = "evenkeel endpoints 1";
const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct StoredEndpoints {
    balancer: Arc<Balancer>,
    stored: BTreeSet<PoolName>,
}

impl StoredEndpoints {
    /// Lets requests wait for the stored endpoints. In an upgrade, the old process names them instead.
    pub(super) fn restore(balancer: &Arc<Balancer>, is_upgrade: bool) -> Self {
        let stored = path(balancer).and_then(|path| read(&path)).unwrap_or_default();
        if !is_upgrade && !stored.is_empty() {
            balancer.registry.expect_agents(&stored);
        }
        Self { balancer: Arc::clone(balancer), stored: stored.into_iter().collect() }
    }

    /// Keeps the file up to date, until the process begins to disconnect its agents.
    pub(super) async fn store_changes(mut self) {
        let mut seen = Arc::default();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let tunnels = self.balancer.registry.tunnels().list();
            if self.balancer.is_stopping() || Arc::ptr_eq(&tunnels, &seen) {
                continue;
            }

            let endpoints: BTreeSet<_> =
                tunnels.iter().map(|tunnel| tunnel.endpoint.clone()).collect();
            seen = tunnels;
            if endpoints != self.stored
                && let Some(path) = path(&self.balancer)
            {
                self.stored.clone_from(&endpoints);
                // Without the file, only the first requests after a restart fail.
                if let Ok(Err(error)) = spawn_blocking(move || write(&path, &endpoints)).await {
                    debug!(%error, "the endpoints of agents were not stored");
                }
            }
        }
    }
}

/// `None` if no agents connect, or if other nodes know them.
fn path(balancer: &Balancer) -> Option<PathBuf> {
    let config = &balancer.registry.snapshot().base;
    if config.cluster.is_some() || !config.listeners.iter().any(|one| one.accepts_agents()) {
        return None;
    }
    endpoints_file(config, balancer.file.as_deref())
}

fn read(path: &Path) -> Option<Vec<PoolName>> {
    let text = read_regular(path, MAX_FILE_BYTES).ok()?;
    let mut lines = text.lines();
    if lines.next() != Some(VERSION_LINE) {
        return None;
    }
    lines.map(|line| PoolName::endpoint(line).ok()).collect()
}

fn write(path: &Path, endpoints: &BTreeSet<PoolName>) -> io::Result<()> {
    let mut lines = vec![VERSION_LINE];
    lines.extend(endpoints.iter().map(PoolName::as_str));
    write_state(path, &(lines.join("\n") + "\n"), FileAccess::Owner)
}
