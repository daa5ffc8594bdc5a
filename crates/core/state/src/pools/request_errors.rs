//! Whether an error is due to the request rather than to its target.
//!
//! One broken page must not eject every target. If `/report` fails everywhere while `/` works, only its
//! first error counts. If `/` fails on one target and works on the others, each error counts.
//!
//! An error is therefore excused if all of this holds:
//!
//! 1. Another URL has worked, so the pool is not broken as a whole.
//! 2. The error repeats an earlier one. For a URL that has worked before, [`BrokenPage`] decides that.
//! 3. The URL does not keep failing on a single one of several targets that take turns.
//!
//! Workers share the tables without a lock, and an entry may replace another. One more error then
//! counts, or is excused until the URL works again on any target.

use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use evenkeel_balance::{TargetIndex, hash_bytes, hash_ip};
use evenkeel_http1::Head;

use super::broken_page::BrokenPage;

const TABLE_ENTRIES: usize = 32;
/// A worker records this many first successes of a target, and then one in this many, so that
/// workers seldom write to shared memory.
const SAMPLE_INTERVAL: u64 = 64;
/// How many repeated errors of a URL are excused while only one of the alternating targets has had
/// it. A client that alternates its URLs in step with them never shows that it works elsewhere.
const MAX_UNCONFIRMED_REPEATS: u32 = 8;

/// Where a URL has failed.
#[derive(Debug, Default)]
struct FailedTargets {
    first: AtomicU32,
    has_other: AtomicBool,
    repeats: AtomicU32,
}

impl FailedTargets {
    /// Begins the record of another URL.
    fn restart(&self, target: TargetIndex) {
        self.first.store(target.0, Relaxed);
        self.has_other.store(false, Relaxed);
        self.repeats.store(0, Relaxed);
    }

    /// Records an error, and returns whether the URL keeps failing on one target only.
    fn record(&self, target: TargetIndex) -> bool {
        if self.first.load(Relaxed) != target.0 {
            self.has_other.store(true, Relaxed);
        }
        if self.has_other.load(Relaxed) {
            return false;
        }
        self.repeats.fetch_add(1, Relaxed) > MAX_UNCONFIRMED_REPEATS
    }
}

/// How a pool spreads the requests of one client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Distribution {
    /// Affinity keeps the client on one target.
    Sticky,
    /// The targets take turns.
    Alternating,
    /// A hash, chance or latency decides.
    Other,
}

/// Recent hashes. An entry keeps the upper half of a hash, and is 0 while it is empty.
#[derive(Debug, Default)]
struct RecentHashes([AtomicU32; TABLE_ENTRIES]);

impl RecentHashes {
    fn contains(&self, hash: u64) -> bool {
        self.0[entry_of(hash)].load(Relaxed) == upper_half(hash)
    }

    fn contains_other_than(&self, hash: u64) -> bool {
        let mut entries = self.0.iter().map(|entry| entry.load(Relaxed));
        entries.any(|entry| entry != 0 && entry != upper_half(hash))
    }

    /// Returns whether the hash was there before.
    fn insert(&self, hash: u64) -> bool {
        self.insert_at(entry_of(hash), hash)
    }

    fn insert_at(&self, entry: usize, hash: u64) -> bool {
        let was_there = self.0[entry].load(Relaxed) == upper_half(hash);
        if !was_there {
            self.0[entry].store(upper_half(hash), Relaxed);
        }
        was_there
    }
}

fn entry_of(number: u64) -> usize {
    number as usize % TABLE_ENTRIES
}

fn upper_half(hash: u64) -> u32 {
    (hash >> 32) as u32
}

/// Which requests of a pool have recently worked or failed.
#[derive(Debug, Default)]
pub(crate) struct RequestErrors {
    has_errors: AtomicBool,
    working_urls: RecentHashes,
    failed_urls: RecentHashes,
    /// For each entry of `failed_urls`.
    failed_targets: [FailedTargets; TABLE_ENTRIES],
    /// The client of each target's last error.
    failed_clients: RecentHashes,
    broken_page: BrokenPage,
}

impl RequestErrors {
    /// Records a success of a target to which this worker has sent `count` earlier requests.
    #[inline]
    pub(crate) fn record_success(&self, request: &Head, target: TargetIndex, count: u64) {
        let is_sampled = count < SAMPLE_INTERVAL || count.is_multiple_of(SAMPLE_INTERVAL);
        if is_sampled || self.has_errors.load(Relaxed) {
            let url = url_hash(request);
            self.broken_page.record_success(url, target);
            if is_sampled || self.failed_urls.contains(url) {
                self.working_urls.insert(url);
            }
        }
    }

    /// Records an error, and returns whether it is excused.
    #[cold]
    pub(crate) fn record_error(
        &self,
        request: &Head,
        target: TargetIndex,
        client: Option<IpAddr>,
        distribution: Distribution,
    ) -> bool {
        self.has_errors.store(true, Relaxed);

        let url = url_hash(request);
        let has_failed = self.failed_urls.insert(url);
        let has_worked = self.working_urls.contains(url);
        let is_broken_page = has_worked && self.broken_page.record_error(url, target, client);

        if distribution == Distribution::Alternating
            && self.fails_only_here(url, target, has_failed)
        {
            return false;
        }

        // Other targets never see the URLs of a sticky client, so its errors in a row count as repeated.
        let is_same_client =
            distribution == Distribution::Sticky && self.record_client(target, client);
        let is_repeated = if has_worked { is_broken_page } else { has_failed || is_same_client };
        is_repeated && self.working_urls.contains_other_than(url)
    }

    fn fails_only_here(&self, url: u64, target: TargetIndex, has_failed: bool) -> bool {
        let targets = &self.failed_targets[entry_of(url)];
        if !has_failed {
            targets.restart(target);
        }
        targets.record(target)
    }

    /// Returns whether this client has also caused the target's previous error.
    fn record_client(&self, target: TargetIndex, client: Option<IpAddr>) -> bool {
        let Some(client) = client else { return false };
        self.failed_clients.insert_at(entry_of(target.0.into()), hash_ip(client))
    }
}

fn url_hash(request: &Head) -> u64 {
    let (method, target) = request.request_line();
    let host = request.get("host").unwrap_or_default();
    hash_bytes(host) ^ hash_bytes(method.as_bytes()) ^ hash_bytes(target.as_bytes())
}
