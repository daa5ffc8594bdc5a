//! Keeps the node's lease alive and its report current. An idle node only renews the lease.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_admin_api::{BusyTarget, Problem};
use evenkeel_state::{Snapshot, TargetStatus};
use tokio::time::{Instant, timeout_at};
use tracing::{debug, warn};

use super::{Node, random};
use crate::error::StoreError;
use crate::records::{Report, StoppedNode};

const LEASE_TTL: Duration = Duration::from_secs(10);
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// A command waits for the end of a drain.
const BUSY_INTERVAL: Duration = Duration::from_millis(200);
const MAX_BUSY_TARGETS: usize = 1_000;
/// Every node reads the reports of all others.
const MAX_PROBLEMS: usize = 10;

impl Node {
    pub(super) async fn keep_alive(self: Arc<Self>) {
        let mut renew_at = Instant::now();
        let mut checked_revision = 0;
        let mut written: Option<Report> = None;

        while !self.host.is_stopping() {
            if Instant::now() >= renew_at {
                let renewed = self.renew_lease(&mut checked_revision).await;
                renew_at =
                    Instant::now() + if renewed.is_ok() { RENEW_INTERVAL } else { RETRY_INTERVAL };
                if let Err(error) = renewed {
                    debug!("fleet: the lease was not renewed: {error}");
                }
            }

            // Only a write shows that etcd has space again.
            if std::mem::take(&mut self.state().is_report_stale) || self.store.etcd.is_full() {
                written = None;
            }
            let report = self.report();
            let is_busy = !report.busy.is_empty();
            if written.as_ref() != Some(&report) && self.state().lease.is_some() {
                let result = self.store.put_report(&self.listed_name(), &report).await;
                written = result.is_ok().then_some(report);
            }

            self.check_peers().await;

            let wake_at =
                if is_busy { renew_at.min(Instant::now() + BUSY_INTERVAL) } else { renew_at };
            let _ = timeout_at(wake_at, self.report_changed.notified()).await;
        }
    }

    /// Sets the problems for the next report, worst first.
    pub fn set_problems(&self, mut problems: Vec<Problem>) {
        problems.truncate(MAX_PROBLEMS);

        // The evidence may have the paths and addresses of clients, which do not belong in etcd.
        problems.iter_mut().for_each(|problem| problem.evidence.clear());
        self.state().problems = problems;
    }

    /// Ends the node's lease, and with it the trial or deployments that it leads. Unless another
    /// process has taken over, the node is no longer listed.
    pub async fn leave(&self, is_replaced: bool) {
        let has_alias = self.state().alias.is_some();
        let Some(lease) = self.state().lease.take() else { return };

        // A node whose report stays is listed as unreachable once its lease has ended.
        let may_unlist = if is_replaced { has_alias } else { self.record_stop().await.is_ok() };
        if may_unlist {
            let _ = self.store.delete_report(&self.listed_name()).await;
        }
        let _ = self.store.etcd.revoke(&lease).await;
    }

    async fn record_stop(&self) -> Result<(), StoreError> {
        let snapshot = self.registry.snapshot();
        let targets = snapshot.config.pools.iter().flat_map(|pool| &pool.targets);
        let targets = targets.map(|target| target.address.to_string()).collect();
        self.store.put_stopped(&self.name, &StoppedNode { targets }).await
    }

    async fn renew_lease(&self, checked_revision: &mut u64) -> Result<(), StoreError> {
        let known = self.state().lease.clone();
        if let Some(lease) = known
            && let Some(revision) = self.store.etcd.renew(&lease).await?
        {
            if revision != *checked_revision {
                self.check_keys(&lease).await?;
                *checked_revision = revision;
            }
            return Ok(());
        }

        // This replaces the entry of a process that has crashed or been upgraded.
        let lease = self.store.etcd.grant(LEASE_TTL).await?;
        self.register(&lease).await
    }

    async fn register(&self, lease: &str) -> Result<(), StoreError> {
        // First, since a proposal may follow at once.
        self.state().lease = Some(lease.to_owned());
        self.store.put_lease(&self.name, lease).await?;
        self.store.delete_stopped(&self.name).await?;

        let alias = self.state().alias.clone();
        if let Some(alias) = alias {
            self.store.delete_node(&alias).await?;
        }

        let mut state = self.state();
        state.alias = None;
        state.is_report_stale = true;
        Ok(())
    }

    /// Without an entry of its own, a drain or a deployment would not wait for this node.
    async fn register_alias(&self, lease: &str) -> Result<(), StoreError> {
        let alias = format!("{}-{:04x}", self.name, random() as u16);
        self.store.put_lease(&alias, lease).await?;
        warn!(
            "fleet: another process is also called {}, so this one is listed as {alias}",
            self.name
        );

        let mut state = self.state();
        state.alias = Some(alias);
        state.is_report_stale = true;
        Ok(())
    }

    /// Something in etcd has changed. Finds out whether the watch has missed it, which it does if a
    /// firewall has dropped its connection, and whether the node is still listed.
    async fn check_keys(&self, lease: &str) -> Result<(), StoreError> {
        let revisions = self.store.key_revisions().await?;
        if revisions != self.state().key_revisions {
            self.watch_is_stale.notify_waiters();
        }

        let members = self.store.members().await?;
        let listed_lease = members.get(&self.name).and_then(|own| own.lease.clone());
        self.set_members(members);

        let has_alias = self.state().alias.is_some();
        match listed_lease {
            // In an upgrade, the new process takes the name.
            Some(listed) if listed == lease || has_alias || self.host.is_stopping() => Ok(()),
            Some(_) => self.register_alias(lease).await,
            None => self.register(lease).await,
        }
    }

    pub(super) fn report(&self) -> Report {
        let busy = busy_targets(&self.registry.snapshot());
        let state = self.state();
        Report {
            release: env!("CARGO_PKG_VERSION").to_owned(),
            seen_ms: state.seen_ms,
            revision: state.served_revision,
            rejection: state.rejection.clone(),
            traffic: state.traffic.rates(),
            recent_requests: Some(state.traffic.recent_requests()),
            busy,
            rollouts: state.progress.clone(),
            problems: state.problems.clone(),
            peer_address: state.peers.own_address,
        }
    }
}

fn busy_targets(snapshot: &Snapshot) -> Vec<BusyTarget> {
    use TargetStatus::{Disabled, Draining, Leaving};

    let mut busy = Vec::new();
    for pool in snapshot.listed_pools() {
        let idle = |status| matches!(status, Disabled | Draining | Leaving);
        for target in pool.targets.iter().filter(|target| idle(target.status())) {
            if target.live.in_flight() > 0 {
                busy.push(BusyTarget {
                    pool: pool.name().to_string(),
                    address: target.address.to_string(),
                    has_finite_requests: target.live.finite_requests() > 0,
                });
            }
        }
    }

    busy.sort();
    busy.truncate(MAX_BUSY_TARGETS);
    busy
}
