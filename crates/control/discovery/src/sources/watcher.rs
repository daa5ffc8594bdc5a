//! Watches one discovery source.

use std::collections::HashSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::limits::MAX_PROBLEMS;
use evenkeel_config::{Discovery, DiscoverySource, Target, TargetList};
use evenkeel_state::{ErrorDetail, Registry, TargetOrigin};
use evenkeel_types::{PoolName, Reason, SplitMix64};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{debug, warn};

use super::DiscoveryPaths;
use super::provider::Provider;
use super::remote_service::{ListingResult, NameResolver};
use super::removal_limit::{LimitedUpdate, RemovalLimit, UnlistedTargets};
use super::store::{RETRY_INTERVAL, TargetStore};
use crate::dns::client_cache::DnsClientCache;
use crate::dns::scheduler::retry_delay;

/// How many consecutive failures of a source are needed before it is reported, if its targets are
/// known.
const FAILURE_THRESHOLD: u32 = 2;

/// Watches one pool's discovery source, and applies its results.
#[derive(Debug)]
pub(super) struct SourceWatcher {
    pub(super) registry: Arc<Registry>,
    pub(super) pool: PoolName,
    pub(super) discover: Arc<Discovery>,
    pub(super) paths: DiscoveryPaths,
    /// Changes when `state_dir` does.
    pub(super) state_dir_changed: watch::Receiver<()>,
    pub(super) lookups: Arc<Mutex<DnsClientCache>>,
    pub(super) random: SplitMix64,
    /// Whether the pool's discovered targets came from a different source.
    pub(super) source_changed: bool,
    /// Whether the source has ever overridden the removal limit.
    pub(super) has_confirmed_removal: bool,
    pub(super) unlisted: UnlistedTargets,
}

/// A list to apply again later, because it has left unlisted targets in use.
struct Review {
    at: Instant,
    wanted: Vec<Target>,
}

impl SourceWatcher {
    /// Watches the source until aborted. Drops `first` after the first result or failure.
    pub(super) async fn run(mut self, mut first: Option<mpsc::Sender<()>>) {
        let names = NameResolver::new(Arc::clone(&self.registry), Arc::clone(&self.lookups));
        let source =
            Provider::new(&self.discover, &self.pool, &self.paths.folder, names, &self.registry);
        let Some(mut source) = source else { return };
        let mut store = TargetStore::new(&self.pool, &self.discover.discovery_source);
        let mut listed = self.discovered_targets();
        // The previous process may have had another `state_dir`, or none.
        let mut is_inherited = first.is_some() && !listed.is_empty() && !self.source_changed;
        if listed.is_empty()
            && let Some(dir) = self.state_dir()
        {
            match store.read(dir).await {
                Ok(stored) => listed = stored,
                Err(message) => warn!("pool {}: {message}", self.pool),
            }
            if !listed.is_empty() {
                self.registry.discovery().discovered(self.pool.as_str(), listed.clone());
            }
        }
        let mut failures = 0;
        let mut reported = HashSet::new();
        let mut review = None;
        let mut backoff = None;
        loop {
            let next = next_after(backoff.take(), &mut source);
            match self.next_listing(next, &mut store, &mut listed, review.take()).await {
                Ok(TargetList { targets, skipped }) => {
                    debug!(pool = %self.pool, targets = targets.len(), "source listed targets");
                    failures = 0;
                    let now = Instant::now();
                    let update = self.limit_removals(&mut source, &listed, &targets, now).await;
                    review = self.review(targets, now).filter(|_| !source.repeats_its_list());
                    let is_changed = self.apply_update(&mut listed, update);
                    drop(first.take());
                    if std::mem::take(&mut is_inherited) || is_changed {
                        self.store(&mut store, &listed).await;
                    }
                    reported = self.report_skipped(skipped, &reported);
                }
                Err(what) => {
                    failures += 1;
                    debug!(pool = %self.pool, failures, error = what, "source failed");
                    if failures >= FAILURE_THRESHOLD || listed.is_empty() {
                        self.report_status(Some(ErrorDetail {
                            reason: Reason::DiscoveryFailed,
                            what,
                        }));
                    }
                    drop(first.take());
                    if !source.has_own_retry_delay() {
                        backoff = Some(retry_delay(failures - 1, self.random.next_u64()));
                    }
                }
            }
        }
    }

    /// Waits for the source's next result. That may take months, so meanwhile unlisted targets are
    /// removed when their time is up, and the targets are stored if `state_dir` changes or the last
    /// write has failed.
    async fn next_listing(
        &mut self,
        next: impl Future<Output = ListingResult>,
        store: &mut TargetStore,
        listed: &mut Vec<Target>,
        mut review: Option<Review>,
    ) -> ListingResult {
        let mut next = pin!(next);
        loop {
            let at = review.as_ref().map(|review| review.at);
            let retry_at = store.retry_at;
            tokio::select! {
                response = &mut next => return response,
                Ok(()) = self.state_dir_changed.changed() => {}
                () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {}
                () = sleep_until(at.unwrap_or_else(Instant::now)), if at.is_some() => {
                    review = review.and_then(|review| self.apply_again(listed, review.wanted));
                }
            }
            if retry_at.is_some() || (!listed.is_empty() && !self.source_changed) {
                self.store(store, listed).await;
            }
        }
    }

    fn apply_again(&mut self, listed: &mut Vec<Target>, wanted: Vec<Target>) -> Option<Review> {
        let now = Instant::now();
        let update = self.weigh(listed, &wanted, now);

        self.apply_update(listed, update);
        self.review(wanted, now)
    }

    fn review(&self, wanted: Vec<Target>, last_update: Instant) -> Option<Review> {
        self.unlisted.next_review(last_update).map(|at| Review { at, wanted })
    }

    /// The discovered targets that the pool has now.
    fn discovered_targets(&self) -> Vec<Target> {
        let snapshot = self.registry.snapshot();
        let targets = snapshot.pools.get(&self.pool).into_iter().flat_map(|pool| &pool.targets);
        let found = targets.filter(|target| target.listing == TargetOrigin::Discovery);
        found
            .map(|target| Target {
                has_ports: false,
                agent_kind: evenkeel_types::AgentKind::Unknown,
                address: target.address.clone(),
                name: target.name.clone(),
                labels: target.labels.clone(),
                weight: target.weight,
                priority: target.priority,
                max_connections: target.max_connections,
                health_port: target.health_port,
            })
            .collect()
    }

    /// Applies the removal limit to all targets but those that the source confirms to be gone.
    async fn limit_removals(
        &mut self,
        source: &mut Provider,
        listed: &[Target],
        wanted: &[Target],
        now: Instant,
    ) -> LimitedUpdate {
        let update = self.weigh(listed, wanted, now);
        let removed = source.confirm_removed(&self.unlisted.addresses()).await;
        if removed.is_empty() {
            return update;
        }

        let remaining = listed.iter().filter(|target| !removed.contains(&target.address));
        let remaining: Vec<Target> = remaining.cloned().collect();
        self.has_confirmed_removal = true;
        self.weigh(&remaining, wanted, now)
    }

    /// Decides which unlisted targets stay.
    fn weigh(&mut self, listed: &[Target], wanted: &[Target], now: Instant) -> LimitedUpdate {
        let max = if self.source_changed { 100 } else { self.discover.max_removed_percent };
        let limit =
            RemovalLimit { min_targets: self.discover.min_targets, max_removed_percent: max };
        let mut update = self.unlisted.update(listed, wanted, limit, now);

        // A short list is no fault of a source that has accounted for every missing target.
        if self.has_confirmed_removal && update.targets.len() == wanted.len() {
            update.held = None;
        }
        update
    }

    /// Returns whether the pool's targets have changed.
    fn apply_update(&mut self, listed: &mut Vec<Target>, update: LimitedUpdate) -> bool {
        let LimitedUpdate { targets, held } = update;
        let is_changed = *listed != targets || self.source_changed && held.is_none();
        if is_changed {
            self.registry.discovery().discovered(self.pool.as_str(), targets.clone());
            *listed = targets;
        }
        self.source_changed &= held.is_some();
        self.report_status(held.map(|what| ErrorDetail { reason: Reason::DiscoveryHeld, what }));
        is_changed
    }

    fn report_status(&self, error: Option<ErrorDetail>) {
        self.registry.discovery().record(self.pool.as_str(), error);
    }

    /// Reports each skipped entry once for as long as it is listed. Returns those reported.
    fn report_skipped(
        &self,
        mut skipped: Vec<String>,
        reported: &HashSet<String>,
    ) -> HashSet<String> {
        // The lasting state is polled, so that it ends with its pool.
        if let Some(pool) = self.registry.snapshot().pools.get(&self.pool) {
            pool.live.discovery.set_skips_entries(!skipped.is_empty());
        }

        skipped.truncate(MAX_PROBLEMS);
        for why in skipped.iter().filter(|why| !reported.contains(*why)) {
            warn!("pool {}: discovery: skipped: {why}", self.pool);
        }
        skipped.into_iter().collect()
    }

    /// `None` for containers too: their addresses pass to others while this process is not running.
    fn state_dir(&self) -> Option<std::path::PathBuf> {
        if matches!(self.discover.discovery_source, DiscoverySource::Docker(_)) {
            return None;
        }
        let configured = self.registry.snapshot().config.state_dir.clone();
        configured.map(|dir| self.paths.folder.join(dir)).or_else(|| self.paths.state_dir.clone())
    }

    async fn store(&self, store: &mut TargetStore, listed: &[Target]) {
        store.retry_at = None;
        let Some(dir) = self.state_dir() else { return };
        if let Some(problem) = store.write(dir, listed).await {
            warn!("pool {}: {problem}", self.pool);
        }

        if store.retry_at.is_some() {
            let subject = format!("pool {}", self.pool);
            self.registry.limits().report_unstored(&subject, RETRY_INTERVAL);
        }
    }
}

async fn next_after(backoff: Option<Duration>, source: &mut Provider) -> ListingResult {
    if let Some(backoff) = backoff {
        sleep(backoff).await;
    }
    source.next().await
}
