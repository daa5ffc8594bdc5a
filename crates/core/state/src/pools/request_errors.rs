//! Whether an error is due to the request rather than to its target.
//!
//! A broken target fails URLs that have worked, or many different ones. A broken page fails
//! repeatedly, and works nowhere. The tables are lossy: an entry that was replaced means that one
//! more error counts, or is excused until the URL works again on any target.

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
    /// Records an error, and returns whether the URL keeps failing on one target only.
    fn record(&self, target: TargetIndex, is_same_url: bool) -> bool {
        if !is_same_url {
            self.first.store(target.0, Relaxed);
            self.has_other.store(false, Relaxed);
            self.repeats.store(0, Relaxed);
        } else if self.first.load(Relaxed) != target.0 {
            self.has_other.store(true, Relaxed);
        }
        !self.has_other.load(Relaxed)
            && self.repeats.fetch_add(1, Relaxed) > MAX_UNCONFIRMED_REPEATS
    }
}

/// Recent hashes, each in the entry that its index selects.
#[derive(Debug, Default)]
struct RecentHashes([AtomicU32; TABLE_ENTRIES]);

impl RecentHashes {
    fn contains(&self, index: u64, hash: u64) -> bool {
        self.0[index as usize % TABLE_ENTRIES].load(Relaxed) == (hash >> 32) as u32
    }

    fn contains_other_than(&self, hash: u64) -> bool {
        self.0.iter().any(|entry| ![0, (hash >> 32) as u32].contains(&entry.load(Relaxed)))
    }

    /// Returns whether it was there before.
    fn insert(&self, index: u64, hash: u64) -> bool {
        let was_there = self.contains(index, hash);
        if !was_there {
            self.0[index as usize % TABLE_ENTRIES].store((hash >> 32) as u32, Relaxed);
        }
        was_there
    }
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
            if is_sampled || self.failed_urls.contains(url, url) {
                self.working_urls.insert(url, url);
            }
        }
    }

    /// Records an error, and returns whether it is excused: it is repeated, and its URL does not work
    /// while another has. Other targets never see the URLs of a sticky client, so its errors in a
    /// row count as repeated.
    #[cold]
    pub(crate) fn record_error(
        &self,
        request: &Head,
        target: TargetIndex,
        client: Option<IpAddr>,
        is_sticky: bool,
        targets_alternate: bool,
    ) -> bool {
        self.has_errors.store(true, Relaxed);
        let url = url_hash(request);
        let is_same_url = self.failed_urls.insert(url, url);
        let has_worked = self.working_urls.contains(url, url);
        let is_broken_page = has_worked && self.broken_page.record_error(url, target, client);
        if targets_alternate
            && self.failed_targets[url as usize % TABLE_ENTRIES].record(target, is_same_url)
        {
            return false;
        }
        let is_same_client = client
            .filter(|_| is_sticky)
            .is_some_and(|ip| self.failed_clients.insert(target.0.into(), hash_ip(ip)));
        let is_repeated = if has_worked { is_broken_page } else { is_same_url || is_same_client };
        is_repeated && self.working_urls.contains_other_than(url)
    }
}

fn url_hash(request: &Head) -> u64 {
    let (method, target) = request.request_line();
    let host = request.get("host").unwrap_or_default();
    hash_bytes(host) ^ hash_bytes(method.as_bytes()) ^ hash_bytes(target.as_bytes())
}
