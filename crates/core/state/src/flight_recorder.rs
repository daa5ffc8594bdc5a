//! The flight recorder: keeps the slowest requests, the longest downloads and the last failed
//! requests of each pool. Responses that need no pool, such as files, are kept like one more pool.
//!
//! A worker sends the requests that a pool's [`RequestSampler`] selects into
//! a channel, which neither locks nor allocates. The control plane collects them, and sets each
//! sampler's threshold for slow requests.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use evenkeel_types::{PoolName, TargetAddr, TargetId};
use parking_lot::Mutex;

use crate::pools::pool::Pool;
use crate::snapshot::view::Snapshot;
use crate::stats::request_record::{
    MAX_RECORDS, RecordKind, RequestRecord, RequestSampler, Thresholds,
};

/// How many records may wait for the control plane, at about 350 bytes each.
const MAX_PENDING_RECORDS: usize = 512;
/// The most pools with records, which take up to 35 KiB each.
const MAX_POOLS: usize = 1024;
/// The slowest requests are kept for each period, so that when old ones expire, the next slowest
/// are known.
const PERIOD: Duration = Duration::from_secs(5 * 60);
const PERIODS: usize = 3;

/// The records of all pools.
#[derive(Debug)]
pub struct FlightRecorder {
    sender: SyncSender<Submission>,
    /// Selects among the requests that had no pool.
    pub local_sampler: RequestSampler,
    /// Only the control plane takes this lock.
    collected: Mutex<RecorderState>,
}

#[derive(Debug)]
struct Submission {
    pool: Option<Arc<Pool>>,
    request: RequestRecord,
}

#[derive(Debug)]
struct RecorderState {
    receiver: Receiver<Submission>,
    local: PoolRecords,
    pools: HashMap<PoolName, PoolRecords>,
    /// The snapshot's generation, and whether `pools` was full, when all samplers were last reset.
    last_full_reset: Option<(u64, bool)>,
}

/// A request, and the addresses of its targets, which may have been removed by the time the record
/// is read.
#[derive(Debug, Clone)]
pub struct RecorderEntry {
    /// What happened.
    pub request: RequestRecord,
    addresses: Vec<(TargetId, TargetAddr)>,
}

/// The kept requests of one pool, or those without a pool.
#[derive(Debug, Default)]
pub struct RecordLists {
    /// Of the last 10 to 15 minutes, the slowest first.
    pub slowest: Vec<RecorderEntry>,
    /// Of the same time, the longest first.
    pub downloads: Vec<RecorderEntry>,
    /// The newest first.
    pub failed: Vec<RecorderEntry>,
}

impl RecorderEntry {
    /// The address of one of its targets.
    pub fn address(&self, target: TargetId) -> Option<&TargetAddr> {
        self.addresses.iter().find(|(id, _)| *id == target).map(|(_, address)| address)
    }
}

impl FlightRecorder {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = sync_channel(MAX_PENDING_RECORDS);
        let state = RecorderState {
            receiver,
            local: PoolRecords::default(),
            pools: HashMap::new(),
            last_full_reset: None,
        };
        Self { sender, local_sampler: RequestSampler::default(), collected: Mutex::new(state) }
    }

    /// Submits a request of this pool, or of none. It is dropped if too many are pending.
    pub fn submit(&self, pool: Option<&Arc<Pool>>, request: RequestRecord) {
        let _ = self.sender.try_send(Submission { pool: pool.cloned(), request });
    }

    /// Collects the submitted records and expires old ones. Call it every second, with the uptime.
    pub fn collect(&self, snapshot: &Snapshot, now: Duration) {
        let mut collected = self.collected.lock();
        let RecorderState { receiver, local, pools, last_full_reset } = &mut *collected;

        let mut received = 0;
        for Submission { pool, request } in receiver.try_iter().take(MAX_PENDING_RECORDS) {
            received += 1;
            let Some(pool) = pool else {
                local.add(RecorderEntry { request, addresses: Vec::new() }, now);
                continue;
            };
            if pools.len() >= MAX_POOLS && !pools.contains_key(pool.name()) {
                continue;
            }
            // A request that waited may have been given a target that is newer than its pool.
            let find = |id| pool.target(id).or_else(|| snapshot.pools.get(pool.name())?.target(id));
            let tried =
                request.failed_attempts.iter().map(|failed| failed.target).chain(request.target);
            let addresses = tried.filter_map(|id| Some((id, find(id)?.address.clone()))).collect();
            pools
                .entry(pool.name().clone())
                .or_default()
                .add(RecorderEntry { request, addresses }, now);
        }

        self.local_sampler.reset(Some(local.thresholds(now)));
        pools.retain(|name, records| {
            let Some(pool) = snapshot.pools.get(name) else { return false };
            pool.live.sampler.reset(Some(records.thresholds(now)));
            true
        });

        // A pool without records has used none of its quota, unless the channel dropped them.
        let is_full = pools.len() >= MAX_POOLS;
        let current = Some((snapshot.generation, is_full));
        if std::mem::replace(last_full_reset, current) != current || received == MAX_PENDING_RECORDS
        {
            let others = snapshot.pools.iter().filter(|(name, _)| !pools.contains_key(*name));
            let thresholds = (!is_full).then_some(Thresholds::default());
            others.for_each(|(_, pool)| pool.live.sampler.reset(thresholds));
        }
    }

    /// The records of a pool.
    pub fn of_pool(&self, pool: &PoolName) -> RecordLists {
        self.collected.lock().pools.get(pool).map(PoolRecords::lists).unwrap_or_default()
    }

    /// The records of the requests that had no pool.
    pub fn local(&self) -> RecordLists {
        self.collected.lock().local.lists()
    }
}

/// The records of one pool.
#[derive(Debug, Default)]
struct PoolRecords {
    slow: Ranking,
    downloads: Ranking,
    failed: VecDeque<RecorderEntry>,
}

/// The longest requests of one kind.
#[derive(Debug, Default)]
struct Ranking {
    /// The number of the current period.
    period: u64,
    /// The current period first, each sorted.
    periods: [Vec<RecorderEntry>; PERIODS],
}

impl PoolRecords {
    fn add(&mut self, record: RecorderEntry, now: Duration) {
        match record.request.kind() {
            RecordKind::Slow => self.slow.add(record, now),
            RecordKind::Download => self.downloads.add(record, now),
            RecordKind::Failed => {
                self.failed.truncate(MAX_RECORDS - 1);
                self.failed.push_front(record);
            }
        }
    }

    fn thresholds(&mut self, now: Duration) -> Thresholds {
        Thresholds { slow: self.slow.threshold(now), download: self.downloads.threshold(now) }
    }

    fn lists(&self) -> RecordLists {
        RecordLists {
            slowest: self.slow.longest(),
            downloads: self.downloads.longest(),
            failed: self.failed.iter().cloned().collect(),
        }
    }
}

impl Ranking {
    fn add(&mut self, record: RecorderEntry, now: Duration) {
        let total = record.request.total;
        if total <= self.threshold(now) {
            return;
        }

        let current = &mut self.periods[0];
        current.truncate(MAX_RECORDS - 1);
        current.insert(current.partition_point(|other| other.request.total >= total), record);
    }

    /// Lets time pass, and returns how long a request may take without being among the longest of
    /// this period.
    fn threshold(&mut self, now: Duration) -> Duration {
        let period = now.as_secs() / PERIOD.as_secs();
        for _ in (std::mem::replace(&mut self.period, period)..period).take(PERIODS) {
            self.periods.rotate_right(1);
            self.periods[0] = Vec::new();
        }
        self.periods[0].get(MAX_RECORDS - 1).map_or(Duration::ZERO, |last| last.request.total)
    }

    fn longest(&self) -> Vec<RecorderEntry> {
        let mut all: Vec<&RecorderEntry> = self.periods.iter().flatten().collect();
        all.sort_by_key(|record| Reverse(record.request.total));
        all.into_iter().take(MAX_RECORDS).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_types::Reason;

    use super::*;
    use crate::stats::request_record::tests::record;

    #[test]
    fn a_pool_whose_records_were_dropped_gets_a_new_quota() {
        let text = "listener.a = { bind = ':1', protocol = 'tcp', pool = 'busy' }\n\
            pool = { busy.targets = [], quiet.targets = [] }";
        let config = evenkeel_config::load(text, "test", &evenkeel_config::EmptySource).unwrap();
        let snapshot = crate::Registry::new(1, config, 1).snapshot();
        let recorder = FlightRecorder::new();
        let fail = |name: &str| {
            let pool = &snapshot.pools[name];
            let is_recorded = pool.live.sampler.should_record(Duration::ZERO, RecordKind::Failed);
            recorder.submit(Some(pool), record(1, Reason::NoTarget));
            is_recorded
        };
        let recorded = |name: &str, failures: usize| (0..failures).filter(|_| fail(name)).count();
        recorder.collect(&snapshot, Duration::ZERO);

        assert_eq!(recorded("busy", MAX_PENDING_RECORDS), MAX_RECORDS);
        assert_eq!(recorded("quiet", 100), MAX_RECORDS);
        recorder.collect(&snapshot, Duration::ZERO);
        assert!(recorder.of_pool(snapshot.pools["quiet"].name()).failed.is_empty());

        assert_eq!([recorded("busy", 100), recorded("quiet", 100)], [MAX_RECORDS; 2]);
    }

    #[test]
    fn long_downloads_do_not_displace_a_slow_page() {
        let mut records = PoolRecords::default();
        let mut add = |head_ms, total_ms| {
            let responded = Some(Duration::from_millis(head_ms));
            let request = RequestRecord { responded, ..record(total_ms, Reason::Finished) };
            records.add(RecorderEntry { request, addresses: Vec::new() }, Duration::ZERO);
        };
        (0..25).for_each(|_| add(2, 4_000));
        add(2_990, 3_000);

        let RecordLists { slowest, downloads, .. } = records.lists();
        let seconds = |list: &[RecorderEntry]| -> Vec<u64> {
            list.iter().map(|record| record.request.total.as_secs()).collect()
        };
        assert_eq!(seconds(&slowest), [3]);
        assert_eq!(seconds(&downloads), [4; MAX_RECORDS]);
    }

    #[test]
    fn when_the_slowest_expire_the_next_slowest_are_known() {
        let mut records = PoolRecords::default();
        for (period, totals) in [(0, 900..950), (1, 100..150), (2, 200..203)] {
            for (total, reason) in
                totals.flat_map(|ms| [(ms, Reason::Finished), (ms + 1000, Reason::NoTarget)])
            {
                records.add(
                    RecorderEntry { request: record(total, reason), addresses: Vec::new() },
                    PERIOD * period,
                );
            }
        }
        let mut slowest = |period: u32| -> Vec<u128> {
            records.thresholds(PERIOD * period);
            records.lists().slowest.iter().map(|record| record.request.total.as_millis()).collect()
        };
        assert_eq!(slowest(2), (940..950).rev().collect::<Vec<_>>());
        assert_eq!(slowest(3), [202, 201, 200, 149, 148, 147, 146, 145, 144, 143]);
        assert!(slowest(1_000_000).is_empty());
        assert_eq!(
            (records.failed.len(), records.failed[0].request.total.as_millis()),
            (MAX_RECORDS, 1202)
        );
    }
}
