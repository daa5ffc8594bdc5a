//! Counters that one worker writes and the control plane reads.
//!
//! Each set of counters belongs to one worker, which increments with a plain load and store,
//! without a locked instruction. Readers sum over the workers; a sum may miss the latest
//! increments, but never decreases.

mod by_name;
mod distribution;
mod per_worker;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use evenkeel_config::Cipher;
use evenkeel_types::Reason;

pub(crate) use by_name::{CounterVisitor, NamedCounters, numbered};
pub use distribution::Distribution;
use distribution::DistributionCounters;
pub(crate) use per_worker::PerWorker;

/// A counter that only its owning worker increases.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Replaces the value. Only for the owning worker.
    #[inline]
    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }

    /// Adds `n`. Only for the owning worker.
    #[inline]
    pub fn add(&self, n: u64) {
        self.0.store(self.0.load(Relaxed).wrapping_add(n), Relaxed);
    }

    /// Raises it to `total` and returns the difference. Only for the owning worker.
    #[inline]
    fn raise_to(&self, total: u64) -> u64 {
        let before = self.0.load(Relaxed);
        self.0.store(total, Relaxed);
        total.wrapping_sub(before)
    }

    /// The count so far.
    #[inline]
    pub fn read(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// How many have begun and not ended.
#[inline]
pub(crate) fn in_flight(begun: &Counter, ended: &Counter) -> u64 {
    // `ended` first: in the other order, one could end between the reads and the difference would
    // wrap.
    let ended = ended.read();
    // `ended` counts down for what began in an earlier process, and may wrap below zero.
    begun.read().wrapping_sub(ended).cast_signed().max(0).cast_unsigned()
}

/// Upper limits of the latency buckets, in microseconds. One more bucket holds everything above.
pub const BUCKET_LIMITS_US: [u64; 20] = [
    50, 100, 200, 400, 800, 1_600, 3_200, 6_400, 12_800, 25_600, 51_200, 102_400, 204_800, 409_600,
    819_200, 1_638_400, 3_276_800, 6_553_600, 13_107_200, 26_214_400,
];

/// Latencies in buckets of doubling width for Prometheus, with their sum, and in narrow buckets for
/// percentiles. Only the latter include timeouts.
#[derive(Debug, Default)]
#[repr(C)]
pub struct Histogram {
    sum_us: Counter,
    distribution: DistributionCounters,
    buckets: [Counter; BUCKET_LIMITS_US.len() + 1],
    timeouts: Counter,
    timeouts_us: Counter,
}

impl Histogram {
    /// Counts one latency.
    #[inline]
    pub fn record(&self, us: u64) {
        // Bucket limits double from 50 µs on, so the index is a logarithm.
        let steps = us.saturating_sub(1) / BUCKET_LIMITS_US[0];
        let index = (u64::BITS - steps.leading_zeros()) as usize;
        self.buckets[index.min(BUCKET_LIMITS_US.len())].add(1);
        self.sum_us.add(us);
        self.distribution.record(us);
    }

    /// Counts a wait that ended with a timeout.
    pub(crate) fn record_timeout(&self, us: u64) {
        self.timeouts.add(1);
        self.timeouts_us.add(us);
        self.distribution.record(us);
    }

    /// Adds this histogram's counts to `into`.
    pub(crate) fn add_to(&self, into: &mut TargetTotals) {
        for (sum, bucket) in into.latency.iter_mut().zip(&self.buckets) {
            *sum += bucket.read();
        }
        into.latency_sum_us += self.sum_us.read();
        into.timeouts += self.timeouts.read();
        into.timeouts_us += self.timeouts_us.read();
        self.distribution.add_to(&mut into.distribution);
    }
}

/// What one worker counts for one target.
///
/// In this order, what an ordinary request counts lies in the first cache lines: with thousands of
/// targets, every line touched is a cache miss.
#[derive(Debug, Default)]
#[repr(C)]
pub struct TargetCounters {
    /// Leases taken.
    pub started: Counter,
    /// Leases given back; the difference is in flight.
    pub ended: Counter,
    /// The leases in flight that [end by themselves](crate::Lease::set_finite).
    pub(crate) finite: Counter,
    /// Requests sent over a pooled connection instead of a new one.
    pub reused: Counter,
    /// Bytes sent to the target.
    pub bytes_to: Counter,
    /// Bytes received from the target.
    pub bytes_from: Counter,
    /// Responses by class: 1xx (final 101 only), 2xx, 3xx, 4xx, 5xx.
    pub responses: [Counter; 5],
    /// When the target last served a request, in microseconds of uptime.
    pub(crate) served_us: Counter,
    /// From the request's last byte to the response head (HTTP), or the time to connect (TCP).
    pub latency: Histogram,
    /// Attempts without a valid response.
    pub failures: Counter,
    /// Those of them that count towards the target's health.
    pub(crate) own_failures: Counter,
    /// 5xx responses that do not, because the client had stalled.
    pub(crate) excused_5xx: Counter,
    /// Dials that failed.
    pub connect_errors: Counter,
    /// Failed attempts whose retry the budget has refused.
    pub retries_over_budget: Counter,
    /// Dials that succeeded.
    pub connects: Counter,
    /// Attempts that failed here and were retried elsewhere.
    pub retries: Counter,
    /// gRPC calls that ended with a status that counts as a failure. Their HTTP status is 200.
    pub failed_calls: Counter,
    /// Replies expected from the target (UDP, where their number is known).
    pub replies_expected: Counter,
    /// Expected replies that arrived.
    pub replies: Counter,
    /// Responses that were redirects.
    pub(crate) redirects: Counter,
    /// TCP connections that were relayed to the target.
    pub(crate) relays: Counter,
    /// Relayed connections on which the target has sent something before the next measurement began.
    pub(crate) replied_relays: Counter,
    /// Responses whose latency counts towards the target's health.
    pub(crate) timed: Counter,
    /// How many of them were too slow.
    pub(crate) slow: Counter,
    /// How long all of them took together, in microseconds.
    pub(crate) timed_us: Counter,
}

/// A sum over workers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TargetTotals {
    /// Leases taken.
    pub started: u64,
    /// Leases now held.
    pub in_flight: u64,
    /// Dials that failed.
    pub connect_errors: u64,
    /// Failed attempts whose retry the budget has refused.
    pub retries_over_budget: u64,
    /// Dials that succeeded.
    pub connects: u64,
    /// Requests over a pooled connection.
    pub reused: u64,
    /// Attempts made elsewhere after this target failed.
    pub retries: u64,
    /// Responses by class.
    pub responses: [u64; 5],
    /// Requests without a valid response.
    pub failures: u64,
    /// gRPC calls that failed.
    pub failed_calls: u64,
    /// Responses that were redirects, in this process.
    pub redirects: u64,
    /// TCP connections on which the target has sent nothing, in this process. Only its growth since
    /// [`TargetLive::begin_measurement`](crate::TargetLive::begin_measurement) has a meaning.
    pub unreplied: u64,
    /// Bytes sent to the target.
    pub bytes_to: u64,
    /// Bytes received from it.
    pub bytes_from: u64,
    /// Counts per bucket of [`BUCKET_LIMITS_US`], then everything above; not cumulative.
    pub latency: [u64; BUCKET_LIMITS_US.len() + 1],
    /// Sum of all latencies.
    pub latency_sum_us: u64,
    /// Attempts that timed out; `latency` does not have them.
    pub timeouts: u64,
    /// How long they waited together.
    pub timeouts_us: u64,
    /// Latencies and timeouts, for percentiles.
    pub distribution: Distribution,
}

impl TargetTotals {
    /// Sums the counters of all workers.
    pub fn of<'c>(worker_counters: impl IntoIterator<Item = &'c TargetCounters>) -> Self {
        let mut sum = Self::default();
        for counters in worker_counters {
            sum.started += counters.started.read();
            sum.in_flight += in_flight(&counters.started, &counters.ended);
            sum.connect_errors += counters.connect_errors.read();
            sum.retries_over_budget += counters.retries_over_budget.read();
            sum.connects += counters.connects.read();
            sum.reused += counters.reused.read();
            sum.retries += counters.retries.read();
            for (total, responses) in sum.responses.iter_mut().zip(&counters.responses) {
                *total += responses.read();
            }
            sum.failures += counters.failures.read();
            sum.failed_calls += counters.failed_calls.read();
            sum.redirects += counters.redirects.read();
            sum.unreplied += in_flight(&counters.relays, &counters.replied_relays);
            sum.bytes_to += counters.bytes_to.read();
            sum.bytes_from += counters.bytes_from.read();
            counters.latency.add_to(&mut sum);
        }
        sum
    }
}

/// What one worker counts for one pool.
#[derive(Debug, Default)]
pub(crate) struct PoolCounters {
    /// Leases taken for the first attempt of a request or connection.
    pub(crate) first_attempts: Counter,
    /// Leases taken for a retry.
    pub(crate) retries: Counter,
    /// Retries that started while an earlier attempt was still in progress.
    pub(crate) hedges: Counter,
    /// Leases given back; the difference is in flight.
    pub(crate) ended: Counter,
}

impl PoolCounters {
    pub(crate) fn in_flight(&self) -> u64 {
        // `ended` first: see [`in_flight`].
        let ended = self.ended.read();
        (self.first_attempts.read() + self.retries.read()).saturating_sub(ended)
    }
}

/// What one worker counts for one listener.
#[derive(Debug, Default)]
pub struct ListenerCounters {
    /// Connections accepted.
    pub accepted: Counter,
    /// How many of these spoke HTTP/2.
    pub http2: Counter,
    /// How many of these spoke HTTP/3.
    pub http3: Counter,
    /// QUIC clients that were asked to prove their address.
    pub quic_retries: Counter,
    /// Requests of HTTP/2 and HTTP/3 that were opened.
    pub(crate) streams: Counter,
    /// Those of them that are over.
    pub(crate) streams_ended: Counter,
    /// Requests read (HTTP), or datagrams received (UDP).
    pub requests: Counter,
    /// Responses to clients by status class, from 1xx to 5xx (HTTP).
    pub responses: [Counter; 5],
    /// Bytes from clients.
    pub bytes_in: Counter,
    /// Bytes to clients.
    pub bytes_out: Counter,
    /// Response bytes before compression.
    pub compressed_from: Counter,
    /// Response bytes after compression.
    pub compressed_to: Counter,
    /// Requests on routes with a cache, by their result.
    pub cache_results: [Counter; evenkeel_cache::CacheResult::ALL.len()],
    /// Tasks that panicked and were contained.
    pub panics: Counter,
    /// Failed attempts to accept, for lack of file descriptors or memory. The client keeps waiting
    /// and may be accepted later.
    pub accept_errors: Counter,
    /// TLS handshakes that succeeded.
    pub handshakes: HandshakeCounters,
    /// Ended connections, by reason.
    pub connection_ends: ReasonCounters,
    /// Ended requests (HTTP), or dropped datagrams (UDP), by reason.
    pub request_ends: ReasonCounters,
    /// Requests that were copied to the pools of `mirror`.
    pub mirrored: Counter,
    /// Requests that should have been mirrored, but were not.
    pub mirror_skipped: Counter,
    /// Upstream sockets opened (UDP).
    pub sockets: Counter,
    /// Upstream sockets closed (UDP).
    pub sockets_closed: Counter,
}

impl ListenerCounters {
    /// Counts a response to a client. Status 0 means that it got none.
    #[inline]
    pub fn count_response(&self, status: u16) {
        if let Some(counter) = self.responses.get(usize::from(status / 100).wrapping_sub(1)) {
            counter.add(1);
        }
    }

    /// Sockets towards targets now open (UDP).
    pub fn open_sockets(&self) -> u64 {
        in_flight(&self.sockets, &self.sockets_closed)
    }

    /// HTTP/2 requests in progress.
    pub fn open_streams(&self) -> u64 {
        in_flight(&self.streams, &self.streams_ended)
    }
}

/// What one worker counts for the TLS handshakes of one listener.
#[derive(Debug, Default)]
pub struct HandshakeCounters {
    /// By version (TLS 1.2, 1.3), then full handshakes and resumptions.
    pub completed: [[Counter; 2]; 2],
    /// By cipher suite, in the order of [`Cipher::ALL`].
    pub ciphers: [Counter; Cipher::ALL.len()],
    /// CPU time spent on them by this worker, in microseconds, including failed ones.
    pub cpu_us: Counter,
}

/// One counter per reason.
#[derive(Debug)]
pub struct ReasonCounters([Counter; Reason::ALL.len()]);

impl Default for ReasonCounters {
    fn default() -> Self {
        Self([const { Counter(AtomicU64::new(0)) }; _])
    }
}

impl ReasonCounters {
    /// Counts one.
    #[inline]
    pub fn count(&self, reason: Reason) {
        self.count_all(reason, 1);
    }

    /// Counts several.
    #[inline]
    pub fn count_all(&self, reason: Reason, count: u64) {
        self.0[reason as usize].add(count);
    }

    /// The sum over all reasons.
    pub fn total(&self) -> u64 {
        self.0.iter().map(Counter::read).sum()
    }

    /// The count for this reason.
    pub fn get(&self, reason: Reason) -> u64 {
        self.0[reason as usize].read()
    }
}

/// Tracks how much of a stream's traffic has been counted. The stream reports running totals, any
/// number of times; the meter turns them into increments so that each byte is counted once.
#[derive(Debug, Default)]
pub struct ByteMeter {
    received: Counter,
    sent: Counter,
}

impl ByteMeter {
    /// A meter for a stream whose traffic so far has been counted by an earlier process.
    pub fn starting_at(received: u64, sent: u64) -> Self {
        let meter = Self::default();
        meter.update(received, sent);
        meter
    }

    /// Records new totals and returns the increase. Only for the owning worker.
    #[inline]
    pub(crate) fn update(&self, received: u64, sent: u64) -> (u64, u64) {
        (self.received.raise_to(received), self.sent.raise_to(sent))
    }

    /// Bytes received.
    pub fn received(&self) -> u64 {
        self.received.read()
    }

    /// Bytes sent.
    pub fn sent(&self) -> u64 {
        self.sent.read()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_fall_into_the_bucket_whose_limit_holds_them() {
        for us in [0, 1, 50, 51, 100, 101, 799, 800, 801, 26_214_400, 26_214_401, u64::MAX / 2] {
            let histogram = Histogram::default();
            histogram.record(us);
            let mut totals = TargetTotals::default();
            histogram.add_to(&mut totals);
            let expected = BUCKET_LIMITS_US.iter().position(|limit| us <= *limit).unwrap_or(20);
            assert_eq!(totals.latency[expected], 1, "{us} µs");
        }
    }

    #[test]
    fn totals_add_workers_up() {
        let worker_counters = [TargetCounters::default(), TargetCounters::default()];
        worker_counters[0].started.add(3);
        worker_counters[1].started.add(2);
        worker_counters[1].ended.add(1);
        worker_counters[0].responses[4].add(7);
        let totals = TargetTotals::of(&worker_counters);
        assert_eq!((totals.started, totals.in_flight, totals.responses[4]), (5, 4, 7));
    }
}
