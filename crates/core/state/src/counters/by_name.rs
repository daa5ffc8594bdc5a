//! Counters by name, for passing them to another version whose counters may be laid out
//! differently.
//!
//! The names are part of the upgrade format. They are string literals so that renaming a field does
//! not change them.

use std::collections::{BTreeMap, HashMap};

use evenkeel_config::Cipher;
use evenkeel_types::Reason;

use super::{Counter, Histogram, ListenerCounters, TargetCounters};

/// Is called with the name of each counter, in two parts.
pub(crate) type CounterVisitor<'v> = &'v mut dyn FnMut(&str, &dyn std::fmt::Display, &Counter);

/// Counters that carry over to the new process in an upgrade. Those from which gauges are computed
/// do not.
pub(crate) trait NamedCounters: 'static {
    fn each(&self, visit: CounterVisitor<'_>);

    /// Allocates the counter with this name, if it is one that exists only once it is used.
    fn allocate(&self, _name: &str) {}

    /// The sums that are not 0, such as `accepted=3 requests=7`.
    fn sums<'c>(worker_counters: impl Iterator<Item = &'c Self>) -> String {
        let mut sums = BTreeMap::<String, u64>::new();
        for counters in worker_counters {
            counters.each(&mut |name, part, counter| {
                if let count @ 1.. = counter.read() {
                    *sums.entry(format!("{name}{part}")).or_default() += count;
                }
            });
        }
        sums.iter().map(|(name, sum)| format!("{name}={sum}")).collect::<Vec<_>>().join(" ")
    }

    /// Sets the counters to such sums. Unknown names are skipped.
    fn set(&self, sums: &str) {
        let sums: HashMap<_, _> = sums.split(' ').filter_map(|sum| sum.split_once('=')).collect();
        sums.keys().for_each(|name| self.allocate(name));
        self.each(&mut |name, part, counter| {
            if let Some(sum) = sums.get(&*format!("{name}{part}")).and_then(|sum| sum.parse().ok())
            {
                counter.raise_to(sum);
            }
        });
    }
}

impl NamedCounters for TargetCounters {
    fn each(&self, visit: CounterVisitor<'_>) {
        visit("started", &"", &self.started);
        visit("reused", &"", &self.reused);
        visit("bytes_to", &"", &self.bytes_to);
        visit("bytes_from", &"", &self.bytes_from);
        visit("failures", &"", &self.failures);
        visit("connect_errors", &"", &self.connect_errors);
        visit("retries_over_budget", &"", &self.retries_over_budget);
        visit("connects", &"", &self.connects);
        visit("retries", &"", &self.retries);
        visit("failed_calls", &"", &self.failed_calls);
        numbered(visit, "answers.", &self.responses);
        self.latency.each(visit);
    }

    fn allocate(&self, name: &str) {
        self.latency.allocate(name);
    }
}

impl NamedCounters for Histogram {
    fn each(&self, visit: CounterVisitor<'_>) {
        visit("sum_us", &"", &self.sum_us);
        numbered(visit, "latency.", &self.buckets);
        visit("timeouts", &"", &self.timeouts);
        visit("timeouts_us", &"", &self.timeouts_us);
        for (bucket, counter) in self.distribution.buckets() {
            visit("distribution.", &bucket, counter);
        }
    }

    fn allocate(&self, name: &str) {
        if let Some(Ok(bucket)) = name.strip_prefix("distribution.").map(str::parse) {
            self.distribution.counter(bucket);
        }
    }
}

impl NamedCounters for ListenerCounters {
    fn each(&self, visit: CounterVisitor<'_>) {
        visit("accepted", &"", &self.accepted);
        visit("http2", &"", &self.http2);
        visit("http3", &"", &self.http3);
        visit("quic_retries", &"", &self.quic_retries);
        visit("requests", &"", &self.requests);
        numbered(visit, "answers.", &self.responses);
        visit("bytes_in", &"", &self.bytes_in);
        visit("bytes_out", &"", &self.bytes_out);
        visit("compressed_from", &"", &self.compressed_from);
        visit("compressed_to", &"", &self.compressed_to);
        numbered(visit, "cache.", &self.cache_results);
        visit("panics", &"", &self.panics);
        visit("accept_errors", &"", &self.accept_errors);
        visit("copies", &"", &self.mirrored);
        visit("copies_skipped", &"", &self.mirror_skipped);
        visit("worked_us", &"", &self.handshakes.cpu_us);
        numbered(visit, "handshakes.", self.handshakes.completed.as_flattened());
        for (cipher, counter) in Cipher::ALL.iter().zip(&self.handshakes.ciphers) {
            visit("cipher.", &cipher.code(), counter);
        }
        for reason in Reason::ALL {
            visit("connections.", reason, &self.connection_ends.0[*reason as usize]);
            visit("requests.", reason, &self.request_ends.0[*reason as usize]);
        }
    }
}

pub(crate) fn numbered(visit: CounterVisitor<'_>, name: &str, counters: &[Counter]) {
    counters.iter().enumerate().for_each(|(index, counter)| visit(name, &index, counter));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `latency.N` identifies a bucket by its index, so the limits are part of the format.
    #[test]
    fn latency_buckets_of_version_1_are_frozen() {
        let frozen: Vec<u64> = (0..20).map(|index| 50 << index).collect();
        assert_eq!(crate::counters::BUCKET_LIMITS_US[..], frozen[..]);
    }

    #[test]
    fn percentiles_and_timeouts_carry_over() {
        let [old, new] = [(); 2].map(|()| TargetCounters::default());
        old.latency.record(900);
        old.latency.record_timeout(30_000_000);
        new.set(&format!("distribution.99999=1 {}", TargetCounters::sums([&old].into_iter())));
        assert_eq!(crate::TargetTotals::of([&new]), crate::TargetTotals::of([&old]));
    }

    #[test]
    fn setting_sums_by_name_is_idempotent() {
        let [one, other, next] = [(); 3].map(|()| ListenerCounters::default());
        one.requests.add(2);
        other.requests.add(3);
        other.request_ends.count(Reason::NoTarget);
        let sums = ListenerCounters::sums([&one, &other].into_iter());
        assert_eq!(sums, "requests=5 requests.no-target=1");
        next.set(&sums);
        next.set(&format!("of_a_later_version=9 {sums}"));
        assert_eq!(ListenerCounters::sums([&next].into_iter()), sums);
    }
}
