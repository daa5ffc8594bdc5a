//! Collects what clients get, for `status`, and for judging changes.
//!
//! ```text
//! workers ──a report at each tick──▶ channel ──┐
//! the counters of listeners ───────────────────┴──▶ history, samples and watches
//! ```

pub(crate) mod changed_parts;
mod listeners;
pub(crate) mod report;

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use evenkeel_config::Change;
use evenkeel_outcomes::{
    ByPhase, History, LoopCounter, Observations, Period, Progress, RedirectGraph, Reload,
    RequestSample, Scope, SiteKey, WorkerLoad,
};
use evenkeel_site_state::{Requests, Sites};
use evenkeel_types::{ListenerName, TargetId};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use self::changed_parts::changed_parts;
use self::listeners::ListenerReading;
use self::report::{RequestGroup, WorkerReport};
use crate::clock::uptime;
use crate::pools::pool::Pool;
use crate::snapshot::view::{ListenerView, Snapshot, SnapshotHolder};
use crate::stats::route_stats::shown_label;

/// A worker's reports of eight seconds can wait for the control plane.
const MAX_PENDING_REPORTS: usize = 32;
/// The most samples that wait for their reader, at about 250 bytes each.
const MAX_PENDING_SAMPLES: usize = 4096;
/// The most reloads that wait for their reader.
const MAX_PENDING_RELOADS: usize = 16;
/// How long the load of a worker is kept.
const LOAD_WINDOW: Duration = Duration::from_secs(6);

/// The outcomes of the last minutes.
#[derive(Debug)]
pub struct OutcomeLog {
    published: Arc<SnapshotHolder>,
    sender: SyncSender<WorkerReport>,
    /// Only the control plane takes this lock.
    collected: Mutex<Collected>,
}

/// Adds up the requests that began with some snapshot or a later one, until it is dropped.
#[derive(Debug)]
pub struct OutcomeWatch {
    log: Arc<OutcomeLog>,
    key: WatchKey,
    begun: Duration,
}

/// Counts the redirect loops of some targets, until it is dropped.
#[derive(Debug)]
pub struct LoopWatch {
    log: Arc<OutcomeLog>,
    number: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct WatchKey {
    generation: u64,
    number: u64,
}

#[derive(Debug)]
struct Collected {
    receiver: Receiver<WorkerReport>,
    history: History,
    sites: Sites,
    /// The generation of the snapshot by which removed sites were last forgotten.
    sites_generation: u64,
    redirects: RedirectGraph,
    workers: Vec<WorkerState>,
    listeners: HashMap<ListenerName, ListenerReading>,
    samples: Vec<RequestSample>,
    reloads: Vec<Reload>,
    watches: BTreeMap<WatchKey, Period>,
    loop_watches: BTreeMap<u64, LoopCounter>,
    watches_begun: u64,
}

/// What a worker has reported last.
#[derive(Debug, Default)]
struct WorkerState {
    waiting: Vec<RequestGroup>,
    waiting_samples: Vec<RequestSample>,
    long_responses: Vec<RequestSample>,
    loads: VecDeque<(Duration, WorkerLoad)>,
}

impl OutcomeLog {
    pub(crate) fn new(workers: usize, published: Arc<SnapshotHolder>) -> Self {
        let (sender, receiver) = sync_channel(workers * MAX_PENDING_REPORTS);
        let collected = Collected {
            receiver,
            history: History::default(),
            sites: Sites::default(),
            sites_generation: 0,
            redirects: RedirectGraph::default(),
            workers: (0..workers).map(|_| WorkerState::default()).collect(),
            listeners: HashMap::new(),
            samples: Vec::new(),
            reloads: Vec::new(),
            watches: BTreeMap::new(),
            loop_watches: BTreeMap::new(),
            watches_begun: 0,
        };
        Self { published, sender, collected: Mutex::new(collected) }
    }

    /// The requests of about the last `length`, and those that wait.
    pub fn recent(&self, length: Duration) -> Period {
        let collected = self.collect();
        let now = uptime();

        let end = now.as_secs() + 1;
        let mut period = collected.history.period(now.saturating_sub(length).as_secs()..end);
        period.length = period.length.saturating_sub(Duration::from_secs(end) - now);

        collected.add_waiting(&mut period, 0);
        period
    }

    /// Begins to add up the requests that begin with the snapshot `generation` or a later one.
    pub fn watch(self: &Arc<Self>, generation: u64) -> OutcomeWatch {
        let mut collected = self.collect();
        collected.watches_begun += 1;

        let key = WatchKey { generation, number: collected.watches_begun };
        collected.watches.insert(key, Period::default());
        OutcomeWatch { log: Arc::clone(self), key, begun: uptime() }
    }

    /// Begins to count the requests that these targets redirect in a loop.
    pub fn watch_loops(self: &Arc<Self>, targets: Vec<TargetId>) -> LoopWatch {
        let mut collected = self.collect();
        collected.watches_begun += 1;

        let number = collected.watches_begun;
        collected.loop_watches.insert(number, LoopCounter::new(targets));
        LoopWatch { log: Arc::clone(self), number }
    }

    /// Passes the history to `read`, with what else was observed. Call it every second.
    pub fn observe(&self, read: &mut dyn FnMut(&History, Observations)) {
        let mut collected = self.collect();
        let now = uptime();
        collected.history.expire(now.as_secs());

        let snapshot = self.published.load();
        collected.history.forget_removed(now.as_secs(), &|scope| {
            let has_pool = scope.pool.as_ref().is_none_or(|pool| snapshot.pools.contains_key(pool));
            has_pool && snapshot.listeners.contains_key(&scope.site.listener)
        });
        collected.forget_removed_sites(&snapshot);

        let mut seen = Observations {
            samples: std::mem::take(&mut collected.samples),
            reloads: std::mem::take(&mut collected.reloads),
            ..Observations::default()
        };
        collected.add_waiting(&mut seen.waiting, 0);
        for worker in &mut collected.workers {
            seen.samples.extend_from_slice(&worker.waiting_samples);
            seen.long_responses.extend_from_slice(&worker.long_responses);
            seen.loads.push(worker.recent_load(now));
        }

        read(&collected.history, seen);
    }

    /// The states of the sites. Nothing else of this log can be read while they are held.
    pub fn sites(&self) -> MappedMutexGuard<'_, Sites> {
        MutexGuard::map(self.lock(), |collected| &mut collected.sites)
    }

    /// Returns false if the report was dropped, because too many are pending.
    pub(crate) fn submit(&self, report: WorkerReport) -> bool {
        self.sender.try_send(report).is_ok()
    }

    pub(crate) fn note_reload(&self, changes: &[Change]) {
        const MAX_NAMED: usize = 3;

        let mut lines: Vec<_> = changes.iter().take(MAX_NAMED).map(Change::to_string).collect();
        if changes.len() > MAX_NAMED {
            lines.push(format!("and {} more", changes.len() - MAX_NAMED));
        }

        let reloads = &mut self.lock().reloads;
        if !changes.is_empty() && reloads.len() < MAX_PENDING_RELOADS {
            let parts = changed_parts(changes);
            let is_of_content = changes.iter().all(Change::is_of_content);
            reloads.push(Reload { at: uptime(), parts, summary: lines.join("; "), is_of_content });
        }
    }

    fn collect(&self) -> MutexGuard<'_, Collected> {
        let mut collected = self.lock();
        while let Ok(report) = collected.receiver.try_recv() {
            collected.add_report(report);
        }

        collected.read_listeners(&self.published.load(), uptime());
        collected
    }

    fn lock(&self) -> MutexGuard<'_, Collected> {
        self.collected.lock()
    }
}

impl OutcomeWatch {
    /// The requests so far, including those that wait.
    pub fn period(&self) -> Period {
        let collected = self.log.collect();
        let mut period = collected.watches.get(&self.key).cloned().unwrap_or_default();

        period.length = uptime().saturating_sub(self.begun);
        collected.add_waiting(&mut period, self.key.generation);
        period
    }
}

impl Drop for OutcomeWatch {
    fn drop(&mut self) {
        self.log.lock().watches.remove(&self.key);
    }
}

impl LoopWatch {
    /// See [`LoopCounter::diverted`].
    pub fn diverted(&self) -> u64 {
        self.log.collect().loop_watches.get(&self.number).map_or(0, LoopCounter::diverted)
    }

    /// About how many requests were part of a loop so far.
    pub fn looping(&self) -> u64 {
        self.log.collect().loop_watches.get(&self.number).map_or(0, LoopCounter::looping)
    }
}

impl Drop for LoopWatch {
    fn drop(&mut self) {
        self.log.lock().loop_watches.remove(&self.number);
    }
}

impl Collected {
    fn add_report(&mut self, report: WorkerReport) {
        let WorkerReport { worker, at, load, mut groups, mut samples, long_responses } = report;
        let Some(state) = self.workers.get_mut(usize::from(worker.0)) else { return };

        let is_waiting = |progress| matches!(progress, Progress::Waiting(_));
        state.waiting = groups.extract_if(.., |group| is_waiting(group.progress)).collect();
        state.waiting_samples = samples.extract_if(.., |one| is_waiting(one.progress)).collect();
        state.long_responses = long_responses;
        state.loads.push_back((at, load));
        for group in state.waiting.iter().filter(|group| group.is_of_site) {
            self.sites.add_site(&group.scope.site);
        }

        for sample in &samples {
            self.follow_redirect(sample, at);
        }
        samples.truncate(MAX_PENDING_SAMPLES - self.samples.len());
        self.samples.append(&mut samples);

        for mut group in groups {
            if load.is_saturated() {
                group.charge_delay_to_worker(load.delay);
            }
            self.add_group(&group, at);
        }
    }

    fn follow_redirect(&mut self, sample: &RequestSample, at: Duration) {
        let Some(redirect) = sample.facts.exact_redirect else { return };
        for counter in self.loop_watches.values_mut() {
            counter.handle_sample(sample, at);
        }

        if !self.redirects.handle_redirect(redirect.from, redirect.to, at) {
            return;
        }

        self.history.record_mut(sample.scope.clone(), at.as_secs()).looping += sample.weight;
        for period in self.watches.values_mut() {
            period.scopes.entry(sample.scope.clone()).or_default().looping += sample.weight;
        }
    }

    fn add_group(&mut self, group: &RequestGroup, at: Duration) {
        group.add_to(self.history.record_mut(group.scope.clone(), at.as_secs()));

        if let Progress::Ended(outcome) = group.progress {
            let requests = Requests {
                scope: &group.scope,
                client: group.client,
                page: group.page,
                outcome,
                count: group.count,
            };
            self.sites.record(requests, group.is_of_site, at.as_secs());

            // A request can end after its site was removed.
            self.sites_generation = self.sites_generation.min(group.generation);
        }

        for (key, period) in &mut self.watches {
            if group.generation >= key.generation {
                group.add_to(period.scopes.entry(group.scope.clone()).or_default());
            }
        }
    }

    fn forget_removed_sites(&mut self, snapshot: &Snapshot) {
        if std::mem::replace(&mut self.sites_generation, snapshot.generation) == snapshot.generation
        {
            return;
        }

        let mut existing = HashSet::new();
        for (listener, view) in &snapshot.listeners {
            let sites = view.config.routes().iter().filter_map(|route| route.site.as_ref());
            existing.extend(sites.map(|site| (listener, Some(site.name.as_str()))));
            existing.insert((listener, None));
        }
        self.sites.retain(&|key| existing.contains(&(&key.listener, key.name.as_deref())));

        self.sites.retain_destinations(&|scope| {
            let view = snapshot.listeners.get(&scope.site.listener);
            let mut routes = view.into_iter().flat_map(|view| view.config.routes());

            let has_pool = scope.pool.as_ref().is_none_or(|pool| snapshot.pools.contains_key(pool));
            let label = scope.route.as_ref();
            has_pool && label.is_none_or(|label| routes.any(|route| shown_label(route) == *label))
        });
    }

    fn read_listeners(&mut self, snapshot: &Snapshot, now: Duration) {
        self.listeners.retain(|name, _| snapshot.listeners.contains_key(name));

        for (name, view) in &snapshot.listeners {
            let reading = self.listeners.entry(name.clone());
            let outcomes = reading.or_insert_with(|| ListenerReading::new(view)).advance(view, now);

            for (outcome, count) in outcomes.iter() {
                let group = RequestGroup {
                    scope: scope_of(view, None, None),
                    is_of_site: false,
                    client: None,
                    page: None,
                    generation: snapshot.generation,
                    progress: Progress::Ended(outcome),
                    latency: None,
                    count,
                    time_us: ByPhase::default(),
                };
                self.add_group(&group, now);
            }
        }
    }

    fn add_waiting(&self, period: &mut Period, generation: u64) {
        let waiting = self.workers.iter().flat_map(|worker| &worker.waiting);
        for group in waiting.filter(|group| group.generation >= generation) {
            group.add_to(period.scopes.entry(group.scope.clone()).or_default());
        }
    }
}

impl WorkerState {
    /// An idle worker sends no reports, so the time without them counts as idle.
    fn recent_load(&mut self, now: Duration) -> WorkerLoad {
        self.loads.retain(|(at, _)| *at + LOAD_WINDOW > now);

        let mut sum = WorkerLoad::default();
        for (_, load) in &self.loads {
            sum.elapsed += load.elapsed;
            sum.busy += load.busy;
            sum.delay += load.delay / self.loads.len() as u32;
        }
        sum.elapsed = sum.elapsed.max(LOAD_WINDOW - Duration::from_secs(1));
        sum
    }
}

/// The scope of a request with this index of a route. Without a `pool` that the request has used, it
/// is the route's first pool.
pub(crate) fn scope_of(view: &ListenerView, route: Option<usize>, pool: Option<&Pool>) -> Scope {
    let plan = route.map_or(view.default.as_ref(), |index| view.routes.get(index));
    let planned = plan.and_then(|plan| plan.action.pool(0));
    let pool = pool.or(planned.map(Arc::as_ref));

    let route = route.and_then(|index| view.config.routes().get(index));
    let label = route.map(|route| shown_label(route));
    let name = match route.and_then(|route| route.site.as_ref()) {
        Some(site) if label.as_deref() != Some(site.name.as_str()) => {
            Some(site.name.as_str().into())
        }
        _ => label.clone(),
    };

    Scope {
        site: SiteKey { listener: view.config.name.clone(), name },
        route: label,
        pool: pool.map(|pool| pool.name().clone()),
    }
}
