//! What the old process of an upgrade still has in flight, and the permits that the serving process
//! grants it; see [`SharedLimit`].

use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering::SeqCst;

use evenkeel_balance::hash_bytes;
use evenkeel_types::{PoolName, TargetAddr};

use crate::access::limits::ConcurrencyLimit;
use crate::pools::pool::Pool;
use crate::pools::shared_limit::SharedLimit;
use crate::pools::target::{Target, TargetStatus};
use crate::registry::Registry;
use crate::snapshot::view::{ListenerView, Snapshot};
use crate::store::{ChangeOrigin, Command};

/// Followed by a pool, a target (empty for the whole pool), and the fields of a [`Demand`].
const LEASES: &str = "leases";
/// Followed by a listener, or by that and a route, and by its connections or requests.
const OPEN: &str = "open";
/// Followed by a listener, and by how many connections wait in its queue, or may leave it.
const QUEUED: &str = "queued";
/// Followed by the number of all connections.
const CONNECTIONS: &str = "connections";

/// How far the serving process has taken over.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SharingStage {
    /// The old process still decides about permits.
    #[default]
    Starting,
    /// A connection may be counted twice while it moves. That only delays queued requests, but
    /// the limits of listeners and routes would reject them, so these are not shared yet.
    Moving,
    /// Everything is shared.
    Serving,
}

/// The report of one old process.
#[derive(Debug, Clone, Default)]
pub struct Usage {
    /// Its open client connections.
    pub connections: usize,
    pools: HashMap<PoolName, PoolUsage>,
    open: HashMap<String, u32>,
    queued: HashMap<String, u32>,
}

#[derive(Debug, Clone, Default)]
struct PoolUsage {
    total: Demand,
    targets: HashMap<TargetAddr, Demand>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Demand {
    held: u32,
    wanted: u32,
    /// Its own limit, which applies if the serving process has removed the target or pool.
    max: u32,
    /// Those of `held` that end by themselves.
    finite: u32,
}

impl Usage {
    /// Reads the records of [`Registry::export_usage`], and skips all others.
    pub fn parse(records: &[String]) -> Self {
        let mut usage = Self::default();
        for record in records {
            usage.add(record);
        }
        usage
    }

    /// Whether requests are queued there.
    pub fn is_waiting(&self) -> bool {
        !self.queued.is_empty() || self.pools.values().any(|pool| pool.total.wanted > 0)
    }

    fn add(&mut self, record: &str) -> Option<()> {
        match record.split('\n').collect::<Vec<_>>()[..] {
            [LEASES, pool, target, held, wanted, max, ref rest @ ..] => {
                let demand = Demand {
                    // Release 0.9.0 does not tell them apart, and none of its downloads must be cut.
                    finite: rest.first().unwrap_or(&held).parse().ok()?,
                    held: held.parse().ok()?,
                    wanted: wanted.parse().ok()?,
                    max: max.parse().ok()?,
                };
                let pool =
                    self.pools.entry(PoolName::parse_pool_or_endpoint(pool).ok()?).or_default();
                match target {
                    "" => pool.total = demand,
                    _ => _ = pool.targets.insert(target.parse().ok()?, demand),
                }
            }
            [OPEN, name, count, ..] => _ = self.open.insert(name.to_owned(), count.parse().ok()?),
            [QUEUED, name, count, ..] => {
                _ = self.queued.insert(name.to_owned(), count.parse().ok()?);
            }
            [CONNECTIONS, count, ..] => self.connections = count.parse().ok()?,
            _ => {}
        }
        Some(())
    }
}

impl Registry {
    /// Makes further permits of limited targets and pools depend on grants, and revokes the unused
    /// ones; or lets this process decide again.
    pub fn require_grants(&self, is_required: bool) {
        let grants = |max: Option<u32>| (is_required && max.is_some()).then_some(0);
        for pool in self.snapshot().pools.values() {
            pool.live.shared.set_grants(grants(pool.config.limits.connections));
            for target in &pool.targets {
                target.live.shared.set_grants(grants(target.max_connections));
            }
            if !is_required {
                pool.live.wake(u32::MAX);
            }
        }
        for view in self.snapshot().listeners.values() {
            view.live.queue.shared.set_grants(is_required.then_some(0));
        }
    }

    /// Records of what this process itself has in flight, and waits for.
    pub fn export_usage(&self) -> Vec<String> {
        let snapshot = self.snapshot();
        let mut records = vec![format!("{CONNECTIONS}\n{}", self.connections().len())];
        snapshot.listed_pools().for_each(|pool| export_pool(pool, &mut records));
        // Both processes count the same flows of direct server return.
        for view in snapshot.listeners.values().filter(|view| view.config.dsr().is_none()) {
            let queued = view.live.queue.length.load(SeqCst);
            records.extend(queue_record(view, queued));

            let routes = route_limits(view).map(|(name, limit)| (name, limit.in_use_here()));
            for (name, count) in
                routes.chain([(view.config.name.to_string(), view.live.open_here())])
            {
                records.extend((count > 0).then(|| format!("{OPEN}\n{name}\n{count}")));
            }
        }
        records
    }

    /// Counts the usage of all old processes, oldest first. Returns the grants for each of them.
    pub fn share_limits(&self, reports: &[Usage], stage: SharingStage) -> Vec<Vec<String>> {
        let missing = missing_targets(&self.snapshot(), reports);
        if !missing.is_empty() {
            let _ = self.change(Command::AddLeaving(&missing), ChangeOrigin::Operator);
        }
        let snapshot = self.snapshot();
        let mut grants = vec![Vec::new(); reports.len()];
        for pool in snapshot.listed_pools() {
            share_pool(pool, !snapshot.pools.contains_key(pool.name()), reports, &mut grants);
        }
        let open = |name: &str| reports.iter().filter_map(|usage| usage.open.get(name)).sum();
        for view in snapshot.listeners.values().filter(|_| stage == SharingStage::Serving) {
            view.live.set_elsewhere(open(view.config.name.as_str()));
            route_limits(view).for_each(|(name, limit)| limit.set_elsewhere(open(&name)));
        }
        for view in snapshot.listeners.values() {
            share_queue(view, stage, reports, &mut grants);
        }
        if stage == SharingStage::Starting { Vec::new() } else { grants }
    }

    /// Applies the grants of the serving process.
    pub fn apply_grants(&self, grants: &[String]) {
        let snapshot = self.snapshot();
        let grants = Usage::parse(grants);
        for (name, count) in grants.queued {
            if let Some(view) = snapshot.listeners.get(name.as_str())
                && view.live.queue.shared.is_restricted()
            {
                view.live.queue.shared.set_grants(Some(count));
                view.live.queue.wake(count);
            }
        }

        for (name, usage) in grants.pools {
            let Some(pool) = snapshot.pools.get(&name) else { continue };
            let targets = pool.targets.iter().filter_map(|target| {
                Some((&target.live.shared, usage.targets.get(&target.address)?))
            });
            let mut granted = 0_u32;
            for (limit, grant) in targets.chain([(&pool.live.shared, &usage.total)]) {
                if limit.is_restricted() {
                    limit.set_grants(Some(grant.wanted));
                    granted = granted.saturating_add(grant.wanted);
                }
            }
            pool.live.wake(granted);
        }
    }
}

fn record(pool: &Pool, target: Option<&Target>, demand: Demand) -> String {
    let Demand { held, wanted, max, finite } = demand;
    let address = target.map(|target| target.address.to_string()).unwrap_or_default();
    format!("{LEASES}\n{}\n{address}\n{held}\n{wanted}\n{max}\n{finite}", pool.name())
}

fn export_pool(pool: &Pool, records: &mut Vec<String>) {
    let mut add = |target: Option<&Target>, held, wanted, max: Option<u32>| {
        if held > 0 || wanted > 0 {
            let finite = target.map_or(0, |target| target.live.own_finite_requests());
            let finite = u32::try_from(finite).unwrap_or(u32::MAX);
            let demand = Demand { held, wanted, max: max.unwrap_or(u32::MAX), finite };
            records.push(record(pool, target, demand));
        }
    };
    // No permit helps a request that waits for an expected target.
    let is_blocked = pool.expected.is_some();
    let waiting = if is_blocked { 0 } else { pool.live.waiting() };
    let mut total = 0;
    for target in &pool.targets {
        let live = &target.live;
        // A permit is taken just before its lease begins.
        let held = (live.in_flight().saturating_sub(live.shared.held_elsewhere()))
            .max(live.limited.load(SeqCst));
        total += held;
        let wanted = target.max_connections.map_or(0, |_| waiting);
        add(Some(&**target), held, wanted, target.max_connections);
    }
    let max = pool.config.limits.connections;
    let exempt = if max.is_none() { pool.live.exempt_leases() } else { 0 };
    add(None, total.max(pool.live.limited.load(SeqCst)).saturating_sub(exempt), waiting, max);
}

fn share_pool(pool: &Pool, is_removed: bool, reports: &[Usage], grants: &mut [Vec<String>]) {
    let usages: Vec<_> = reports.iter().map(|usage| usage.pools.get(pool.name())).collect();
    let mut freed = 0_u32;
    for target in pool.targets.iter().map(|target| Some(&**target)).chain([None]) {
        let demands = usages.iter().map(|usage| {
            let demand = usage.and_then(|usage| {
                target.map_or(Some(&usage.total), |target| usage.targets.get(&target.address))
            });
            demand.copied().unwrap_or_default()
        });
        let held: u32 = demands.clone().map(|demand| demand.held).sum();
        let wanted = demands.clone().map(|demand| demand.wanted).sum();
        let limit: &SharedLimit = target.map_or(&pool.live.shared, |target| &target.live.shared);
        limit.set_finite_elsewhere(demands.clone().map(|demand| demand.finite).sum());
        // First, so that no worker takes a permit that is about to be granted.
        freed = freed.saturating_add(limit.reserve(held, wanted));
        let own = target.map_or(&*pool.live.limited, |target| &target.live.limited);
        let mut used = held.saturating_add(own.load(SeqCst));
        for (demand, grants) in demands.zip(&mut *grants).filter(|(demand, _)| demand.wanted > 0) {
            let max = match target {
                Some(target) if target.status() != TargetStatus::Leaving => target.max_connections,
                None if !is_removed => pool.config.limits.connections,
                _ => Some(demand.max),
            };
            let wanted = demand.wanted.min(max.unwrap_or(u32::MAX).saturating_sub(used));
            used += wanted;
            grants.extend((wanted > 0).then(|| record(pool, target, Demand { wanted, ..demand })));
        }
    }
    pool.live.wake(freed);
}

fn queue_record(view: &ListenerView, count: u32) -> Option<String> {
    (count > 0).then(|| format!("{QUEUED}\n{}\n{count}", view.config.name))
}

/// Gives the free permits of a listener to the connections that wait in old processes.
fn share_queue(
    view: &ListenerView,
    stage: SharingStage,
    reports: &[Usage],
    grants: &mut [Vec<String>],
) {
    let name = view.config.name.as_str();
    let wanted = reports.iter().filter_map(|usage| usage.queued.get(name)).sum();
    // From `Serving` on, the listener's own count includes the connections of old processes.
    let held = match stage {
        SharingStage::Serving => 0,
        _ => reports.iter().filter_map(|usage| usage.open.get(name)).sum(),
    };
    view.live.queue.shared.reserve(held, wanted);

    let mut free =
        view.config.max_connections.saturating_sub(view.live.open()).saturating_sub(held);
    for (usage, grants) in reports.iter().zip(grants) {
        let granted = usage.queued.get(name).map_or(0, |queued| free.min(*queued));
        free -= granted;
        grants.extend(queue_record(view, granted));
    }
}

/// The targets that only old processes have, sorted.
fn missing_targets(snapshot: &Snapshot, reports: &[Usage]) -> Vec<(PoolName, TargetAddr)> {
    let mut missing = Vec::new();
    for (name, usage) in reports.iter().flat_map(|usage| &usage.pools) {
        let known = snapshot.listed_pool(name.as_str()).into_iter().flat_map(|pool| &pool.targets);
        let known: HashSet<_> = known.map(|target| &target.address).collect();
        let unknown = usage.targets.keys().filter(|address| !known.contains(address));
        missing.extend(unknown.map(|address| (name.clone(), address.clone())));
    }
    missing.sort();
    missing.dedup();
    missing
}

/// Each `max_requests`, named by its listener and a hash of its route's label, which may be long.
fn route_limits(view: &ListenerView) -> impl Iterator<Item = (String, &ConcurrencyLimit)> {
    view.labelled_filters().filter_map(|(label, filters)| {
        let limit = filters.exports.concurrency_limit.as_deref()?;
        Some((format!("{}/{}", view.config.name, hash_bytes(label.as_bytes())), limit))
    })
}

#[cfg(test)]
mod tests {
    use evenkeel_config::{EmptySource, load};

    use super::*;

    #[test]
    fn the_finite_requests_of_old_processes_count() {
        let text = "[site.'http://a.test']\ntargets = ['10.0.0.1:1']";
        let registry = Registry::new(1, load(text, "test", &EmptySource).unwrap(), 1);
        let snapshot = registry.snapshot();
        let pool = &snapshot.pools["a.test"];
        let target = &*pool.targets[0];
        let finite = |records: &[String]| {
            registry.share_limits(&[Usage::parse(records)], SharingStage::Serving);
            target.live.finite_requests()
        };

        let current = record(pool, Some(target), Demand { held: 3, wanted: 0, max: 9, finite: 1 });
        let of_last_release = current.rsplit_once('\n').unwrap().0.to_owned();
        assert_eq!(finite(&[current]), 1);
        assert_eq!(finite(&[of_last_release]), 3);
        assert_eq!(finite(&[]), 0);
    }
}
