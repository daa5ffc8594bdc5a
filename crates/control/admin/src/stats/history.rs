//! Per-second traffic history of the last minutes, computed from the differences of monotonic
//! counters.

mod sample;

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use evenkeel_admin_api::Traffic;
use evenkeel_state::{ActivityWatch, CounterReader, Limit, Pool, Registry, Snapshot, uptime};
use evenkeel_types::{ListenerName, PoolName, TargetId};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, MissedTickBehavior, interval};

use self::sample::Sample;

/// The length of the history, in seconds.
pub(crate) const HISTORY_SECONDS: usize = 900;
/// The maximum number of listeners and pools with a history; each takes 91 KiB.
const MAX_SERIES: usize = 128;
/// The maximum number of targets whose traffic is tracked; each takes 256 bytes, and as much again
/// for each power of two among its latencies.
const MAX_TARGETS: usize = 10_000;
/// The maximum number of routes per listener whose traffic is tracked and shown; each takes as much
/// as a target.
pub(crate) const MAX_ROUTES: usize = 200;

/// Whose traffic a series covers.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum SeriesKey {
    All,
    Listener(ListenerName),
    Pool(PoolName),
}

/// The traffic history.
#[derive(Debug, Default)]
pub(crate) struct TrafficHistory(Mutex<HistoryData>);

/// Takes time as an argument, so that tests need not wait.
#[derive(Debug, Default)]
struct HistoryData {
    /// The number of the newest second.
    newest: u64,
    ended: Option<SystemTime>,
    /// The values are boxed, because a table has up to twice as many slots as entries.
    series: HashMap<SeriesKey, Box<Series>>,
    /// How many of them keep more than their newest second.
    long_series: usize,
    targets: HashMap<TargetId, Box<LatestSample>>,
    routes: HashMap<(ListenerName, String), LatestSample>,
    /// That of the snapshot which `pools` are from.
    generation: Option<u64>,
    /// In the order of their names, so that the same pools have a history in every process.
    pools: Vec<WatchedPool>,
}

#[derive(Debug)]
struct WatchedPool {
    pool: Arc<Pool>,
    targets: Vec<ActivityWatch>,
    /// It has a history, which also needs its idle seconds.
    is_always_due: bool,
    /// Its counters at the last sample; `None` while it has had no traffic.
    last: Option<Box<Sample>>,
}

#[derive(Debug)]
struct Series {
    last: LatestSample,
    seconds: VecDeque<Traffic>,
}

/// The newest second, and the counters at its end.
#[derive(Debug)]
struct LatestSample {
    sample: Sample,
    traffic: Traffic,
    /// The number of that second, used to detect entries that no longer exist.
    number: u64,
}

impl TrafficHistory {
    /// Samples the counters and collects pending flight recorder entries every second, until the
    /// history or the registry is dropped.
    pub(crate) async fn run(this: Weak<Self>, registry: Weak<Registry>) {
        let mut ticks = interval(Duration::from_secs(1));
        // If the control plane was busy, the next sample covers the missed time.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last = Instant::now();
        loop {
            let now = ticks.tick().await;
            let (Some(this), Some(registry)) = (this.upgrade(), registry.upgrade()) else { return };
            let snapshot = registry.snapshot();
            if this.lock().generation != Some(snapshot.generation) {
                report_limits(&registry, &snapshot);
            }

            this.lock().record(&snapshot, now - last, SystemTime::now());
            registry.recorder().collect(&snapshot, uptime());
            last = now;
        }
    }

    /// Whether only the newest second of a listener or a pool is kept, because there are too many.
    pub(crate) fn lacks_history(&self, subject: &SeriesKey) -> bool {
        self.lock().series.get(subject).is_some_and(|series| series.seconds.is_empty())
    }

    /// The newest second of a listener, a pool or all traffic.
    pub(crate) fn recent(&self, subject: &SeriesKey) -> Traffic {
        self.lock().series.get(subject).map(|series| series.last.traffic).unwrap_or_default()
    }

    /// The newest second of a target.
    pub(crate) fn of_target(&self, id: TargetId) -> Traffic {
        self.lock().targets.get(&id).map(|last| last.traffic).unwrap_or_default()
    }

    /// The newest second of a route, if it is counted.
    pub(crate) fn of_route(&self, listener: &ListenerName, label: &str) -> Option<Traffic> {
        self.lock().routes.get(&(listener.clone(), label.to_owned())).map(|last| last.traffic)
    }

    /// The number of the newest second.
    pub(crate) fn newest(&self) -> u64 {
        self.lock().newest
    }

    /// The seconds after this one, and when they ended. A number that does not exist yet is from an
    /// earlier process.
    pub(crate) fn after(&self, subject: &SeriesKey, after: u64) -> (u64, SystemTime, Vec<Traffic>) {
        let known = self.lock();
        let wanted =
            known.newest.checked_sub(after).map_or(HISTORY_SECONDS, |newer| newer as usize);
        let seconds = known.series.get(subject).map_or_else(Vec::new, |series| {
            let skipped = series.seconds.len().saturating_sub(wanted);
            series.seconds.iter().skip(skipped).copied().collect()
        });
        (known.newest, known.ended.unwrap_or_else(SystemTime::now), seconds)
    }

    /// A panic cannot leave it inconsistent.
    fn lock(&self) -> MutexGuard<'_, HistoryData> {
        self.0.lock()
    }
}

impl HistoryData {
    /// Reads all counters after `elapsed` has passed.
    fn record(&mut self, snapshot: &Snapshot, elapsed: Duration, now: SystemTime) {
        // A sample may be late, but there should be one entry per second.
        let passed = (elapsed.as_secs_f64().round() as u64).clamp(1, HISTORY_SECONDS as u64);
        self.newest += passed;
        self.ended = Some(now);
        let mut all = Sample::default();
        for view in snapshot.listeners.values() {
            let sample = Sample::of_listener(view);
            all.add(&sample);
            self.add(SeriesKey::Listener(view.config.name.clone()), sample, elapsed, passed);
            for (label, totals) in
                view.stats.iter().flat_map(|stats| stats.totals()).take(MAX_ROUTES)
            {
                let sample = Sample::of_totals(&totals);
                let last = self.routes.entry((view.config.name.clone(), label.to_owned()));
                last.or_insert_with(|| LatestSample::new(&sample)).advance(
                    sample,
                    self.newest,
                    elapsed,
                );
            }
        }

        if self.generation.replace(snapshot.generation) != Some(snapshot.generation) {
            self.follow(snapshot);
        }

        let mut pools = std::mem::take(&mut self.pools);
        for watched in &mut pools {
            if watched.is_due() {
                self.add_pool(watched, elapsed, passed);
            }
            watched.last.iter().for_each(|sum| all.add_response_stats(sum));
        }
        self.pools = pools;
        self.add(SeriesKey::All, all, elapsed, passed);

        let newest = self.newest;
        self.routes.retain(|_, last| last.number == newest);
    }

    /// Watches the pools of a new snapshot, and forgets what the snapshot has removed.
    fn follow(&mut self, snapshot: &Snapshot) {
        self.pools = WatchedPool::all(snapshot, std::mem::take(&mut self.pools));

        self.series.retain(|subject, _| match subject {
            SeriesKey::All => true,
            SeriesKey::Listener(name) => snapshot.listeners.contains_key(name),
            SeriesKey::Pool(name) => snapshot.pools.contains_key(name),
        });
        self.long_series = self.series.values().filter(|series| !series.seconds.is_empty()).count();

        let targets = snapshot.pools.values().flat_map(|pool| &pool.targets);
        let targets: HashSet<_> = targets.map(|target| target.id).collect();
        let was_full = self.targets.len() >= MAX_TARGETS;
        self.targets.retain(|id, _| targets.contains(id));

        // An idle pool needs one sample to take a place that has become free.
        if self.long_series < MAX_SERIES || (was_full && self.targets.len() < MAX_TARGETS) {
            self.pools.iter_mut().for_each(|watched| watched.is_always_due = true);
        }
    }

    fn add_pool(&mut self, watched: &mut WatchedPool, elapsed: Duration, passed: u64) {
        let mut sum = Sample::default();
        for target in &watched.pool.targets {
            let sample = Sample::of_totals(&target.live.totals());
            sum.add(&sample);
            self.add_target(target.id, sample, elapsed);
        }
        watched.last = (sum.requests > 0).then(|| Box::new(sum.clone()));

        let subject = SeriesKey::Pool(watched.pool.name().clone());
        self.add(subject.clone(), sum, elapsed, passed);
        watched.is_always_due =
            self.series.get(&subject).is_some_and(|own| !own.seconds.is_empty());
    }

    fn add(&mut self, subject: SeriesKey, sample: Sample, elapsed: Duration, passed: u64) {
        let has_room = self.long_series < MAX_SERIES || subject == SeriesKey::All;
        let new =
            || Box::new(Series { last: LatestSample::new(&sample), seconds: VecDeque::new() });
        let series = self.series.entry(subject).or_insert_with(new);
        series.last.advance(sample, self.newest, elapsed);

        if series.seconds.is_empty() {
            if !has_room {
                return;
            }
            self.long_series += 1;
        }
        for _ in 0..passed {
            if series.seconds.len() >= HISTORY_SECONDS {
                series.seconds.pop_front();
            }
            series.seconds.push_back(series.last.traffic);
        }
    }

    fn add_target(&mut self, id: TargetId, sample: Sample, elapsed: Duration) {
        let is_full = self.targets.len() >= MAX_TARGETS;
        match self.targets.entry(id) {
            Entry::Vacant(_) if is_full => {}
            entry => entry.or_insert_with(|| Box::new(LatestSample::new(&sample))).advance(
                sample,
                self.newest,
                elapsed,
            ),
        }
    }
}

impl WatchedPool {
    /// A new watch is due ten times, so an unchanged pool keeps the watch that it had `before`.
    fn all(snapshot: &Snapshot, before: Vec<Self>) -> Vec<Self> {
        let mut before: HashMap<_, _> =
            before.into_iter().map(|watched| (Arc::as_ptr(&watched.pool), watched)).collect();

        let mut pools: Vec<_> = snapshot.pools.values().collect();
        pools.sort_unstable_by_key(|pool| pool.name());

        pools
            .into_iter()
            .map(|pool| before.remove(&Arc::as_ptr(pool)).unwrap_or_else(|| Self::new(pool)))
            .collect()
    }

    fn new(pool: &Arc<Pool>) -> Self {
        let targets = pool.targets.iter();
        let targets =
            targets.map(|target| ActivityWatch::new(&target.live, CounterReader::History));

        Self { pool: Arc::clone(pool), targets: targets.collect(), is_always_due: true, last: None }
    }

    /// Asks every target, since each one counts its own idle samples.
    fn is_due(&mut self) -> bool {
        self.targets.iter_mut().fold(self.is_always_due, |is_due, target| target.is_due() | is_due)
    }
}

fn report_limits(registry: &Registry, snapshot: &Snapshot) {
    let targets: usize = snapshot.pools.values().map(|pool| pool.targets.len()).sum();
    registry.limits().set(Limit::TrafficHistory, "targets", targets > MAX_TARGETS);
}

impl LatestSample {
    /// Counts from before the first sample are not attributed to any second.
    fn new(sample: &Sample) -> Self {
        Self { sample: sample.clone(), traffic: Traffic::default(), number: 0 }
    }

    fn advance(&mut self, sample: Sample, number: u64, elapsed: Duration) {
        self.traffic = sample.since(&self.sample, elapsed);
        (self.sample, self.number) = (sample, number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn requests(seconds: &HistoryData) -> Vec<u64> {
        seconds.series[&SeriesKey::All].seconds.iter().map(|traffic| traffic.requests).collect()
    }

    fn pass(seconds: &mut HistoryData, requests: u64, elapsed: Duration) {
        let passed = elapsed.as_secs().max(1);
        seconds.newest += passed;
        seconds.add(SeriesKey::All, Sample { requests, ..Sample::default() }, elapsed, passed);
    }

    #[test]
    fn late_sample_fills_every_missed_second() {
        let mut seconds = HistoryData::default();
        for (total, elapsed) in [(100, 0), (110, 1), (110, 1), (140, 3), (145, 1)] {
            pass(&mut seconds, total, SECOND * elapsed);
        }
        assert_eq!(requests(&seconds), [0, 10, 0, 10, 10, 10, 5]);
        assert_eq!(seconds.newest, 7);
    }

    #[test]
    fn the_oldest_seconds_are_forgotten() {
        let mut seconds = HistoryData::default();
        (0..HISTORY_SECONDS as u64 + 50)
            .for_each(|total| pass(&mut seconds, total * total, SECOND));
        let kept = requests(&seconds);
        assert_eq!((kept.len(), kept[0], kept[1]), (HISTORY_SECONDS, 99, 101));
        pass(&mut seconds, 0, SECOND * 10_000);
        assert_eq!(
            requests(&seconds),
            vec![0; HISTORY_SECONDS],
            "a listener that was replaced counts from 0"
        );
    }

    #[test]
    fn client_gets_only_newer_seconds() {
        let history = TrafficHistory::default();
        (0..5).for_each(|total| pass(&mut history.lock(), total * total, SECOND));
        let after = |number| {
            let (newest, _, seconds) = history.after(&SeriesKey::All, number);
            assert_eq!(newest, 5);
            seconds.iter().map(|traffic| traffic.requests).collect::<Vec<_>>()
        };
        assert_eq!(after(0), [0, 1, 3, 5, 7]);
        assert_eq!(after(3), [5, 7]);
        assert!(after(5).is_empty());
        assert_eq!(after(99), [0, 1, 3, 5, 7], "the number of an earlier process");
    }

    #[test]
    fn reload_samples_only_new_pools_and_forgets_removed_ones() {
        let config = |last: &str| {
            let mut text =
                "[listener.web]\nbind = ':80'\nprotocol = 'tcp'\npool = 'a0'\n".to_owned();
            for name in (0..MAX_SERIES)
                .map(|number| format!("a{number}"))
                .chain(["idle".into(), last.into()])
            {
                text += &format!("[pool.{name}]\ntargets = ['127.0.0.1:1']\n");
            }
            evenkeel_config::load(&text, "test", &evenkeel_config::EmptySource).unwrap()
        };
        let registry = Registry::new(1, config("removed"), 7);
        let mut history = HistoryData::default();
        for _ in 0..20 {
            history.record(&registry.snapshot(), SECOND, SystemTime::UNIX_EPOCH);
        }

        registry.apply(config("new"));
        history.record(&registry.snapshot(), SECOND, SystemTime::UNIX_EPOCH);

        let last_sampled = |name| {
            let series = history.series.get(&SeriesKey::Pool(PoolName::new(name).unwrap()))?;
            Some(series.last.number)
        };
        assert_eq!(
            ["a0", "idle", "new", "removed"].map(last_sampled),
            [Some(21), Some(10), Some(21), None]
        );
        assert_eq!(history.targets.len(), MAX_SERIES + 2);

        let mut smaller = config("new");
        smaller.pools.drain(1..10);
        registry.apply(smaller);
        history.record(&registry.snapshot(), SECOND, SystemTime::UNIX_EPOCH);

        let idle = &history.series[&SeriesKey::Pool(PoolName::new("idle").unwrap())];
        assert_eq!(idle.seconds.len(), 1, "the idle pool takes a free place");
    }

    #[test]
    fn series_count_is_bounded() {
        let mut seconds = HistoryData { newest: 1, ..HistoryData::default() };
        for number in 0..MAX_SERIES * 2 {
            let pool = PoolName::new(&format!("p{number}")).unwrap();
            seconds.add(SeriesKey::Pool(pool), Sample::default(), SECOND, 1);
        }
        seconds.add(SeriesKey::All, Sample::default(), SECOND, 1);
        let long = seconds.series.values().filter(|series| !series.seconds.is_empty());
        assert_eq!((long.count(), seconds.series.len()), (MAX_SERIES + 1, MAX_SERIES * 2 + 1));
    }
}
