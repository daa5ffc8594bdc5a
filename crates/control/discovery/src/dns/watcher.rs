//! Runs the look-ups and evaluates their results.

use std::collections::{BTreeSet, HashMap};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{Config, Resolver as ResolverSettings};
use evenkeel_net::task::spawn_in;
use evenkeel_state::{Limit, QueuedCommand, Registry};
use evenkeel_types::SplitMix64;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{debug, warn};

use crate::dns::cache::{CachedAddrs, Timestamp};
use crate::dns::client_cache::DnsClientCache;
use crate::dns::lookup::{DnsClient, LateLookup, LookupOutcome, WantedFamilies};
use crate::dns::name_servers::WantedRecords;
use crate::dns::refresh::Refreshes;
use crate::dns::response::DnsResult;
use crate::dns::scheduler::LookupScheduler;
use crate::dns::target_names::{failing_names, target_names};

/// The most concurrent look-ups, each with two queries: enough for 10,000 names a minute with a
/// name server that takes 300 ms, but not enough to overwhelm a small one when all names are new.
pub const MAX_LOOKUPS: usize = 64;

/// The longest TTL that counts while a target with that name fails. Docker gives a container's name
/// ten minutes, although a restart may change its address.
const FAILING_TTL: Duration = Duration::from_secs(5);

/// Resolves the names of a registry's targets and keeps their addresses up to date. Dropping it
/// cancels look-ups in progress.
///
/// * A name is looked up again when its TTL expires, but no sooner than `min_ttl` and no later than
///   `max_ttl` (for the hosts file: [`HOSTS_TTL`](crate::HOSTS_TTL)).
/// * While its pool has traffic, a name is also looked up
///   [every few seconds](evenkeel_state::AnswerAge).
/// * A and AAAA records are queried together and used as they arrive; a slow response is added
///   later.
/// * A response replaces the previous one. `NXDOMAIN`, an empty answer section, or a failing or
///   silent name server replace nothing: the last good addresses stay, and the name is looked up
///   again after [`INITIAL_RETRY_DELAY`](crate::INITIAL_RETRY_DELAY), doubling up to
///   [`MAX_RETRY_DELAY`](crate::MAX_RETRY_DELAY). If only one family fails, the other's result is
///   used, and the failed one keeps its addresses.
/// * If a name does not exist or no name server responds, this is reported after two consecutive
///   failures. Addresses are dropped only if `on_nxdomain` or `max_stale` require it.
/// * Addresses are sorted, so that a name server's rotation changes nothing, and at most
///   `max_addresses` are used. 0.0.0.0, `::`, multicast and broadcast addresses are ignored:
///   dialing them would reach this machine, or no host at all.
/// * A deployment or the end of a pause has its names looked up at once. So has a target that
///   begins to fail, after `min_ttl`.
/// * A name with a final dot is absolute: it is looked up without search domains.
/// * Changed names and resolver settings take effect when they are published, as do changes of
///   `/etc/hosts` and `/etc/resolv.conf`.
#[derive(Debug)]
pub struct DnsWatcher {
    registry: Arc<Registry>,
    /// The configuration whose settings are in use.
    config: Option<Arc<Config>>,
    resolver: DnsClientCache,
    scheduler: LookupScheduler,
    cache: HashMap<Arc<str>, CachedAddrs>,
    /// The last warning about each unresolved name.
    reported_errors: HashMap<Arc<str>, &'static str>,
    lookups: JoinSet<LookupOutcome>,
    in_flight: HashMap<Id, RunningLookup>,
    /// The names of targets that fail, whose servers may have moved.
    failing: BTreeSet<Arc<str>>,
    refreshes: Refreshes,
    requests: mpsc::Receiver<QueuedCommand<Arc<str>, ()>>,
    /// Who waits for the next result of each name.
    waiting: HashMap<Arc<str>, Vec<oneshot::Sender<()>>>,
}

#[derive(Debug)]
struct RunningLookup {
    name: Arc<str>,
    task: AbortHandle,
    /// The family that this lookup still waits for, if the other one already has a result.
    late: Option<WantedFamilies>,
}

impl DnsWatcher {
    /// Must be used on the control plane's runtime. Does not look up anything yet.
    pub fn new(registry: Arc<Registry>) -> Self {
        // Retries should differ between processes, and need not be reproducible.
        let seed = std::hash::RandomState::new().hash_one(0);
        Self {
            requests: registry.discovery().lookups().take_receiver(),
            waiting: HashMap::new(),
            failing: BTreeSet::new(),
            refreshes: Refreshes::default(),
            registry,
            config: None,
            resolver: DnsClientCache::new(),
            scheduler: LookupScheduler::new(SplitMix64::new(seed)),
            cache: HashMap::new(),
            reported_errors: HashMap::new(),
            lookups: JoinSet::new(),
            in_flight: HashMap::new(),
        }
    }

    /// Looks up every name once. Returns when all have a result, or after `within`, so that
    /// start-up waits for names but not forever. A name without an address is marked unresolved and
    /// does not block start-up.
    pub async fn resolve_once(&mut self, within: Duration) {
        // `run` continues with what is still missing.
        let _ = timeout(within, self.lookup_all_once()).await;
        self.registry.flush();
    }

    /// Keeps the registry's addresses up to date, until dropped.
    pub async fn run(mut self) {
        let mut changes = self.registry.subscribe();
        loop {
            // Mark the change as seen before reading the snapshot: one published in between is then
            // processed twice rather than never.
            drop(changes.borrow_and_update());
            self.apply_snapshot();
            while !self.step(&mut changes).await {}
        }
    }

    async fn lookup_all_once(&mut self) {
        self.apply_snapshot();
        let mut left = target_names(&self.registry.snapshot());
        while !left.is_empty() {
            self.start_due().await;
            let Some(ended) = self.lookups.join_next_with_id().await else { return };
            if let Some(name) = self.finish(ended) {
                left.remove(&name);
            }
        }
    }

    /// Applies the names and settings of the current snapshot. Discovery sources change names
    /// without changing the configuration.
    fn apply_snapshot(&mut self) {
        let snapshot = self.registry.snapshot();
        let old = self.config.replace(Arc::clone(&snapshot.config));
        let now = Instant::now();
        let names = target_names(&snapshot);
        if !self.scheduler.update(&names, now).is_empty() {
            self.cache.retain(|name, _| names.contains(name));
            self.reported_errors.retain(|name, _| names.contains(name));
            self.waiting.retain(|name, _| names.contains(name));
            self.cancel_lookups(|name| !names.contains(name));
            self.registry.discovery().prune_addresses(&names);
        }

        self.refreshes.apply(&snapshot, &names);
        let failing = failing_names(&snapshot);
        for name in failing.difference(&self.failing) {
            self.scheduler.schedule_no_later_than(name, now + snapshot.config.resolver.min_ttl);
        }
        self.failing = failing;

        if old.is_some_and(|old| old.resolver != snapshot.config.resolver) {
            self.cancel_lookups(|_| true);
            self.scheduler.schedule_all_now(now);
        }
    }

    fn cancel_lookups(&mut self, is_meant: impl Fn(&Arc<str>) -> bool) {
        self.in_flight.retain(|_, lookup| {
            let stays = !is_meant(&lookup.name);
            if !stays {
                lookup.task.abort();
            }
            stays
        });
    }

    /// Starts what is due and waits for one event. Returns whether that was a new snapshot.
    async fn step(&mut self, changes: &mut watch::Receiver<u64>) -> bool {
        self.refreshes.complete(&self.registry, Instant::now());
        self.start_due().await;
        let requested = Arc::clone(&self.refreshes.requested);
        let due = self.scheduler.next_due().filter(|_| self.has_room());
        tokio::select! {
            _ = changes.changed() => return true,
            Some(ended) = self.lookups.join_next_with_id() => {
                self.finish(ended);
            }
            Some((name, reply)) = self.requests.recv() => self.handle_request(name, reply),
            () = requested.notified() => {
                let now = Instant::now();
                for name in self.refreshes.handle_requests(&self.registry.snapshot(), now) {
                    self.scheduler.schedule_no_later_than(&name, now);
                }
            }
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
        }
        false
    }

    /// Looks up a name ahead of its time. A look-up that is running may have begun before its server
    /// was replaced, but starting again would let frequent requests prevent any result.
    fn handle_request(&mut self, name: Arc<str>, reply: oneshot::Sender<()>) {
        if !self.scheduler.contains(&name) {
            self.apply_snapshot();
        }
        if !self.scheduler.contains(&name) {
            return;
        }

        self.scheduler.schedule_no_later_than(&name, Instant::now());
        let waiting = self.waiting.entry(name).or_default();
        waiting.retain(|earlier| !earlier.is_closed());
        waiting.push(reply);
    }

    /// Late lookups have a separate limit, so that names with one dead family do not delay others.
    fn has_room(&self) -> bool {
        self.in_flight.values().filter(|lookup| lookup.late.is_none()).count() < MAX_LOOKUPS
    }

    async fn start_due(&mut self) {
        if self.scheduler.next_due().is_some_and(|due| due <= Instant::now()) {
            self.resolver.refresh_system_files().await;
            self.registry.limits().set(Limit::HostsFile, "", self.resolver.is_hosts_file_cut());
        }
        while self.has_room() {
            let now = Instant::now();
            let Some(name) = self.scheduler.start(now) else { return };
            let Some(dns) = self.dns() else {
                self.scheduler.failed(&name, now);
                continue;
            };
            // Do not query a family again while its response is still pending.
            let late = self
                .in_flight
                .values()
                .find(|lookup| lookup.name == name)
                .and_then(|lookup| lookup.late);
            let wanted = late.map_or(WantedFamilies::Both, WantedFamilies::other);
            // A separate task, so that a panic in a library is just a failed look-up.
            let task = spawn_in(
                &mut self.lookups,
                dns.lookup(Arc::clone(&name), wanted, WantedRecords::Any),
            );
            self.in_flight.insert(task.id(), RunningLookup { name, task, late: None });
        }
    }

    /// The resolver for the current settings and files.
    fn dns(&mut self) -> Option<Arc<DnsClient>> {
        Some(self.resolver.dns(&self.config.as_ref()?.resolver))
    }

    /// Handles the end of a look-up: by itself, cancelled, or by a panic. Returns the name if it is
    /// still needed.
    fn finish(&mut self, ended: Result<(Id, LookupOutcome), JoinError>) -> Option<Arc<str>> {
        let (task, lookup_result) =
            ended.unwrap_or_else(|error| (error.id(), DnsResult::FAILED.into()));
        let RunningLookup { name, late, .. } = self.in_flight.remove(&task)?;
        let settings = &self.config.as_ref()?.resolver;
        let moment = Timestamp::now();
        let now = moment.monotonic;
        let max_ttl = if self.failing.contains(&name) { FAILING_TTL } else { Duration::MAX };
        let again =
            lookup_result.result.ttl().map(|ttl| refresh_interval(settings, ttl.min(max_ttl)));
        match again {
            Some(again) if late.is_some() => {
                self.scheduler.schedule_no_later_than(&name, now + again);
            }
            Some(again) => self.scheduler.succeeded(&name, now, again),
            None if late.is_some() => {}
            None => self.scheduler.failed(&name, now),
        }
        debug!(%name, v4 = ?lookup_result.result.v4, v6 = ?lookup_result.result.v6, "look-up finished");
        let registry = &self.registry;
        let before =
            || CachedAddrs::new(&registry.discovery().addresses(&name).unwrap_or_default());
        let known = self.cache.entry(Arc::clone(&name)).or_insert_with(before);
        let problem = lookup_result.result.failure_cause();
        if late.is_none() {
            let is_answered = again.is_some() || lookup_result.result.is_negative();
            self.refreshes.handle_result(&name, is_answered, now);
        }
        known.update(lookup_result.result, settings, moment);
        let addresses = known.addresses(settings.max_addresses);
        known.report_excess(&name, settings, registry);
        let has_none = addresses.is_empty();
        registry.discovery().set_addresses(&name, addresses, known.stale());
        if let Some(end) = known.expires_at(settings) {
            // Look it up once more then, before dropping the addresses.
            self.scheduler.schedule_no_later_than(&name, end);
        }
        self.report_error(&name, has_none.then_some(problem));
        if let Some((family, rest)) = lookup_result.late {
            self.await_late(&name, family, rest);
        }

        if late.is_none()
            && let Some(waiting) = self.waiting.remove(&name)
        {
            self.registry.flush();
            waiting.into_iter().for_each(|reply| _ = reply.send(()));
        }
        Some(name)
    }

    /// Reports what is wrong with a name, unless that was already reported.
    fn report_error(&mut self, name: &Arc<str>, problem: Option<&'static str>) {
        let Some(problem) = problem else {
            self.reported_errors.remove(name);
            return;
        };
        if self.reported_errors.insert(Arc::clone(name), problem) != Some(problem) {
            warn!("{name} does not resolve: {problem}");
        }
    }

    fn await_late(&mut self, name: &Arc<str>, family: WantedFamilies, rest: LateLookup) {
        // Above the limit, wait for the next look-up of the name instead.
        if self.in_flight.values().filter(|lookup| lookup.late.is_some()).count() < MAX_LOOKUPS {
            let task = spawn_in(&mut self.lookups, async { rest.await.into() });
            self.in_flight.insert(
                task.id(),
                RunningLookup { name: Arc::clone(name), task, late: Some(family) },
            );
        }
    }
}

/// How long to wait before looking up a name with this TTL again.
pub(crate) fn refresh_interval(settings: &ResolverSettings, ttl: Duration) -> Duration {
    ttl.min(settings.max_ttl).max(settings.min_ttl)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ttl_is_kept_within_its_bounds() {
        let settings = ResolverSettings::default();
        let seconds = |ttl| refresh_interval(&settings, Duration::from_secs(ttl)).as_secs();
        assert_eq!([0, 1, 60, 300, 86_400, u64::MAX].map(seconds), [1, 1, 60, 300, 300, 300]);
    }
}
