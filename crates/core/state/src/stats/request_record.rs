//! The record that the [flight recorder](crate::flight_recorder) keeps of a request, and the
//! sampler that decides which requests are recorded.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime};

use evenkeel_outcomes::RequestLine;
use evenkeel_types::{ClientAddr, ListenerName, Reason, TargetId};

/// Faster requests never count as slow, so the proxies can skip the sampler for most requests.
pub const SLOW_THRESHOLD: Duration = Duration::from_millis(1);
/// How many requests of each kind are shown for a pool.
pub(crate) const MAX_RECORDS: usize = 10;

/// One request (HTTP), or the wait for a connection to a target (TCP). All times count from its
/// beginning.
#[derive(Debug, Clone)]
pub struct RequestRecord {
    /// When it ended.
    pub ended: SystemTime,
    /// The listener that it came to.
    pub listener: ListenerName,
    /// Who sent it.
    pub client: ClientAddr,
    /// Method and path.
    pub line: RequestLine,
    /// The status that the client got; 0: none.
    pub status: u16,
    /// Why it ended.
    pub reason: Reason,
    /// What was wrong with the target, if more is known than the reason.
    pub detail: Option<String>,
    /// The target that was tried last.
    pub target: Option<TargetId>,
    /// The failed attempts, in order.
    pub failed_attempts: Vec<FailedAttempt>,
    /// How long authentication took.
    pub authentication: Duration,
    /// How long scripts and other filters took for the request.
    pub request_scripts: Duration,
    /// How long scripts took for the response head.
    pub response_scripts: Duration,
    /// How long its bodies waited for bandwidth limits.
    pub throttled: Duration,
    /// How long it waited in the pool's queue.
    pub queued: Duration,
    /// When a connection to a target was last ready.
    pub connected: Option<Duration>,
    /// When the response head arrived.
    pub responded: Option<Duration>,
    /// How long it took.
    pub total: Duration,
}

/// The list that a request belongs in. Each has its own quota, so that long downloads cannot
/// displace a slow page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordKind {
    /// Most of its time passed before the response head.
    Slow,
    /// Most of its time went to the response body.
    Download,
    /// A target or the balancer has failed it.
    Failed,
}

/// An attempt that produced no response for the client.
#[derive(Debug, Clone, Copy)]
pub struct FailedAttempt {
    /// The target of the attempt.
    pub target: TargetId,
    /// Why it failed.
    pub reason: Reason,
    /// When, since the request began.
    pub after: Duration,
}

impl RecordKind {
    /// The kind of a request that has ended after `total`, and whose response began at `responded`.
    #[inline]
    pub fn of(is_failure: bool, responded: Option<Duration>, total: Duration) -> Self {
        match responded {
            _ if is_failure => Self::Failed,
            Some(head) if total.saturating_sub(head) > head => Self::Download,
            _ => Self::Slow,
        }
    }
}

impl RequestRecord {
    /// Whether a request that ends like this has been failed by a target or by the balancer.
    #[inline]
    pub fn is_failure(reason: Reason, status: u16) -> bool {
        reason.is_failure() || status >= 500
    }

    pub(crate) fn kind(&self) -> RecordKind {
        RecordKind::of(Self::is_failure(self.reason, self.status), self.responded, self.total)
    }

    /// The time spent in the queue, on earlier attempts, connecting, waiting for the response, and
    /// on its body. With the time of authentication and scripts, they add up to the total: the phase
    /// in which a request ended gets the rest.
    pub fn phases(&self) -> [Duration; 5] {
        let earlier = match self.failed_attempts.split_last() {
            Some((last, earlier)) if self.responded.is_none() && last.reason == self.reason => {
                earlier
            }
            _ => &self.failed_attempts,
        };
        let total = self.total.saturating_sub(self.response_scripts);
        let filtered = (self.authentication + self.request_scripts).min(total);
        // A response from a file or from the cache needs no target, and so no connection.
        let has_left_queue = self.target.is_some() || self.responded.is_some();
        let connected = match self.target {
            None => Some(Duration::ZERO),
            Some(_) if self.reason.is_dial_failure() => None,
            Some(_) => self.connected,
        };
        let ends = [
            has_left_queue.then_some(filtered + self.queued),
            Some(earlier.last().map_or(Duration::ZERO, |failed| failed.after)),
            connected,
            self.responded,
            None,
        ];
        let mut reached = filtered;
        ends.map(|end| {
            let end = end.unwrap_or(total).clamp(reached, total);
            end - std::mem::replace(&mut reached, end)
        })
    }
}

/// Decides which of a pool's requests are worth a record. For nearly all of them, it is only read.
/// However many fail or are slow, it lets few pass until the recorder has collected them, so that
/// one pool cannot crowd out the others.
#[derive(Debug)]
pub struct RequestSampler {
    slow: Threshold,
    downloads: Threshold,
    failed_left: AtomicU32,
}

/// How long a request of one kind must take for a record.
#[derive(Debug)]
struct Threshold {
    slower_than_us: AtomicU64,
    /// How many more requests may pass before the threshold rises.
    left: AtomicU32,
}

/// How long a request may take without being recorded.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Thresholds {
    pub(crate) slow: Duration,
    pub(crate) download: Duration,
}

impl Default for RequestSampler {
    fn default() -> Self {
        let left = || AtomicU32::new(MAX_RECORDS as u32);
        let threshold = || Threshold { slower_than_us: AtomicU64::new(0), left: left() };
        Self { slow: threshold(), downloads: threshold(), failed_left: left() }
    }
}

impl RequestSampler {
    /// Whether to record a request that took so long.
    #[inline]
    pub fn should_record(&self, total: Duration, kind: RecordKind) -> bool {
        match kind {
            RecordKind::Slow => self.slow.admits(total),
            RecordKind::Download => self.downloads.admits(total),
            RecordKind::Failed => take_one(&self.failed_left),
        }
    }

    /// Resets the quotas, to record failures and requests that exceed the thresholds. With `None`,
    /// nothing is recorded.
    pub(crate) fn reset(&self, thresholds: Option<Thresholds>) {
        self.slow.reset(thresholds.map(|times| times.slow));
        self.downloads.reset(thresholds.map(|times| times.download));
        self.failed_left.store(thresholds.map_or(0, |_| MAX_RECORDS as u32), Relaxed);
    }
}

impl Threshold {
    #[inline]
    fn admits(&self, total: Duration) -> bool {
        let total_us = total.as_micros() as u64;
        let is_slow = total >= SLOW_THRESHOLD && total_us > self.slower_than_us.load(Relaxed);
        if is_slow && !take_one(&self.left) {
            // In an overload, each request is slower than the one before: from now on, it must be
            // so by an eighth.
            self.slower_than_us.fetch_max(total_us.saturating_add(total_us / 8), Relaxed);
        }
        is_slow
    }

    fn reset(&self, slower_than: Option<Duration>) {
        self.slower_than_us
            .store(slower_than.map_or(u64::MAX, |time| time.as_micros() as u64), Relaxed);
        self.left.store(MAX_RECORDS as u32, Relaxed);
    }
}

#[inline]
fn take_one(left: &AtomicU32) -> bool {
    left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    pub(crate) fn record(total_ms: u32, reason: Reason) -> RequestRecord {
        RequestRecord {
            ended: SystemTime::UNIX_EPOCH,
            listener: ListenerName::new("web").unwrap(),
            client: ClientAddr::Unix,
            line: RequestLine::of(b""),
            status: 0,
            reason,
            detail: None,
            target: Some(TargetId(1)),
            failed_attempts: Vec::new(),
            authentication: Duration::ZERO,
            request_scripts: Duration::ZERO,
            response_scripts: Duration::ZERO,
            throttled: Duration::ZERO,
            queued: Duration::ZERO,
            connected: None,
            responded: None,
            total: MS * total_ms,
        }
    }

    #[test]
    fn the_time_goes_to_the_phase_that_took_it() {
        use Reason::{
            ClientReset, ConnectTimeout, Finished, QueueTimeout, RequestTimeout, TargetReset,
        };
        for (reason, queued, attempts, connected, responded, expected) in [
            (Finished, 10, &[][..], Some(30), Some(60), [10, 0, 20, 30, 40]),
            (Finished, 10, &[], Some(0), Some(60), [10, 0, 0, 50, 40]),
            (Finished, 0, &[(ConnectTimeout, 70)], Some(75), Some(99), [0, 70, 5, 24, 1]),
            (RequestTimeout, 0, &[(RequestTimeout, 100)], Some(5), None, [0, 0, 5, 95, 0]),
            (
                ConnectTimeout,
                0,
                &[(TargetReset, 20), (ConnectTimeout, 100)],
                Some(5),
                None,
                [0, 20, 80, 0, 0],
            ),
            (ClientReset, 0, &[], None, None, [0, 0, 100, 0, 0]),
            (QueueTimeout, 101, &[], None, None, [100, 0, 0, 0, 0]),
        ] {
            let failed = |&(reason, ms): &(Reason, u32)| FailedAttempt {
                target: TargetId(1),
                reason,
                after: MS * ms,
            };
            let flight = RequestRecord {
                queued: MS * queued,
                failed_attempts: attempts.iter().map(failed).collect(),
                connected: connected.map(Duration::from_millis),
                responded: responded.map(Duration::from_millis),
                ..record(100, reason)
            };
            assert_eq!(flight.phases().map(|time| time.as_millis()), expected, "{flight:?}");
        }
    }

    #[test]
    fn a_response_without_a_target_has_no_queue_and_no_connection() {
        let file = RequestRecord {
            target: None,
            responded: Some(MS * 30),
            ..record(100, Reason::Finished)
        };
        assert_eq!(file.phases().map(|time| time.as_millis()), [0, 0, 0, 30, 70]);
    }

    #[test]
    fn long_downloads_do_not_raise_the_threshold_of_slow_requests() {
        let sampler = RequestSampler::default();
        (0..100).for_each(|_| _ = sampler.should_record(MS * 4_000, RecordKind::Download));

        assert!(!sampler.should_record(MS * 4_000, RecordKind::Download));
        assert!(sampler.should_record(MS * 3_000, RecordKind::Slow));
    }

    #[test]
    fn a_flood_gives_few_records_and_hides_no_outlier() {
        use RecordKind::{Failed, Slow};
        let sampler = RequestSampler::default();
        assert_eq!((0..10_000).filter(|_| sampler.should_record(MS, Failed)).count(), MAX_RECORDS);
        assert!((0..10_000).filter(|ms| sampler.should_record(MS * *ms, Slow)).count() < 80);
        assert!(sampler.should_record(MS * 12_000, Slow));
        sampler.reset(Some(Thresholds { slow: MS * 5, download: MS }));
        assert!(
            sampler.should_record(MS, Failed)
                && sampler.should_record(MS * 6, Slow)
                && !sampler.should_record(MS * 5, Slow)
        );
        sampler.reset(None);
        assert!(!sampler.should_record(MS, Failed) && !sampler.should_record(MS * 12_000, Slow));
    }
}
