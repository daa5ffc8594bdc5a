//! Records of the budgets that clients have used of rate limits.

use std::cell::LazyCell;
use std::collections::HashMap;
use std::fmt::Write as _;
use std::time::Duration;

use evenkeel_balance::hash_bytes;
use evenkeel_rate_limit::UsedBudget;

use crate::access::limits::RateLimiter;
use crate::access::sharing::SharedSeed;
use crate::snapshot::view::Snapshot;

/// Followed by the number of a rate limit, and one budget per line.
const BUDGETS: &str = "budgets\n";
const SHARED_SEED: &str = "shared-seed\n";
/// With at most 32 bytes each, this many fit into one message.
const BUDGETS_PER_RECORD: usize = 2_000;

pub(super) fn export(snapshot: &Snapshot, now: Duration) -> Vec<String> {
    let SharedSeed { drawn_at, value } = SharedSeed::current();
    let mut records = vec![format!("{SHARED_SEED}{drawn_at} {value}")];
    for (number, limiter) in snapshot.rate_limiters() {
        for budgets in limiter.used(now).chunks(BUDGETS_PER_RECORD) {
            let mut record = format!("{BUDGETS}{number}");
            for UsedBudget { level, key, ticks } in budgets {
                let _ = write!(record, "\n{level} {key:x} {ticks:x}");
            }
            records.push(record);
        }
    }
    records
}

pub(super) fn inherit(snapshot: &Snapshot, records: &[&str], now: Duration) {
    let seed = records.iter().find_map(|record| {
        let (drawn_at, value) = record.strip_prefix(SHARED_SEED)?.split_once(' ')?;
        Some(SharedSeed { drawn_at: drawn_at.parse().ok()?, value: value.parse().ok()? })
    });
    seed.into_iter().for_each(SharedSeed::adopt);
    let limiters = LazyCell::new(|| snapshot.rate_limiters());
    for record in records.iter().filter_map(|record| record.strip_prefix(BUDGETS)) {
        let mut lines = record.split('\n');
        let number = lines.next().and_then(|number| number.parse::<u64>().ok());
        if let Some(limiter) = number.and_then(|number| limiters.get(&number)) {
            lines.filter_map(parse).for_each(|used| limiter.restore(used, now));
        }
    }
}

fn parse(line: &str) -> Option<UsedBudget> {
    let mut numbers = line.split(' ').map(|word| u64::from_str_radix(word, 16).ok());
    let level = u8::try_from(numbers.next()??).ok()?;
    Some(UsedBudget { level, key: numbers.next()??, ticks: numbers.next()?? })
}

impl Snapshot {
    /// All rate limits, each by a hash of what a reload identifies it with: its listener, its route's
    /// label, its client key, and whether it is shared. The hash is the same in all processes.
    pub fn rate_limiters(&self) -> HashMap<u64, RateLimiter> {
        let mut all = HashMap::new();
        for (name, view) in &self.listeners {
            let mut add = |kind: &str, label: &str, limiter: Option<&RateLimiter>| {
                if let Some(limiter) = limiter {
                    let shared = if limiter.is_shared() { "\nshared" } else { "" };
                    let identity = format!("{name}\n{kind}\n{label}\n{}{shared}", limiter.by());
                    all.insert(hash_bytes(identity.as_bytes()), limiter.clone());
                }
            };
            add("ban", "", view.offences.as_ref());
            add("dns", "", view.zones.as_ref().and_then(|zones| zones.limiter()));
            for (label, limit) in view.rate_limits() {
                add(limit.kind, label, Some(&limit.limiter));
            }
        }
        all
    }
}
