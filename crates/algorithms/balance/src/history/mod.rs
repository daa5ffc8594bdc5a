//! What a target's recent responses say about its next one.
//!
//! Workers update it with plain loads and stores. Of two simultaneous updates one may be lost, which
//! only delays an average.

mod peak;

use std::sync::atomic::{AtomicI32, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use self::peak::PeakEwma;
use crate::logarithm::{DOUBLING, exp2, log2};

/// Added to every latency, so that differences of microseconds do not move traffic.
const LATENCY_FLOOR_US: u64 = 1_000;
/// A response counts by at least 1/16, and by more the longer the last one is ago, so that the few
/// responses of an avoided target show its recovery.
const MIN_SAMPLE_WEIGHT: u32 = 64;
const MAX_SAMPLE_WEIGHT: u32 = 400;
/// The sum of weights, and the milliseconds between two responses that correspond to it.
const FULL_WEIGHT: i32 = 1024;
/// After this time, a response nearly replaces what is known.
const OUTDATED_MS: u32 = 4_000;
/// A longer silence may be a long poll or an upload. A hung target shows by its requests in flight.
const MAX_SILENCE_MS: u32 = 2_000;
/// A target that fails every request counts as a thousand times as loaded.
const MAX_FAILURE_PENALTY: i32 = 12 * DOUBLING;
/// A silent target counts as up to eight times as loaded.
const MAX_STALL_PENALTY: i32 = 3 * DOUBLING;
/// From this many 4xx responses in a row, the target is the likely cause.
const CLIENT_ERROR_STREAK: u32 = 8;

/// How an attempt has ended. Latencies are in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttemptOutcome {
    /// With a response after this time.
    Response(u64),
    /// It was given up after this time.
    Unfinished(u64),
    /// Well, but its time says nothing about the target's load.
    Success,
    /// With a 4xx response, which is often fast and usually due to the request.
    ClientError,
    /// With an error of the target.
    Failure,
}

/// The recent responses of one target.
#[derive(Debug, Default)]
pub struct ResponseHistory {
    peak: PeakEwma,
    /// The mean logarithm of the latency, which outliers hardly move; 0: unknown.
    latency: AtomicI32,
    /// The mean distance of a response from `latency`.
    deviation: AtomicI32,
    /// Grows with the share of failures, up to [`MAX_FAILURE_PENALTY`].
    failures: AtomicI32,
    client_errors: AtomicU32,
    /// When the last attempt ended.
    ended_ms: AtomicU32,
    /// When the first attempt after that began; 0 if there was none.
    waiting_since_ms: AtomicU32,
}

impl AttemptOutcome {
    /// For an HTTP response.
    pub fn of_status(status: u16, latency_us: u64) -> Self {
        match status {
            429 | 500.. => Self::Failure,
            400.. => Self::ClientError,
            _ => Self::Response(latency_us),
        }
    }
}

impl ResponseHistory {
    /// An attempt begins.
    #[inline]
    pub fn handle_attempt(&self, now: Duration) {
        if self.silence_ms(millis(now)).is_none() {
            self.waiting_since_ms.store(millis(now).max(1), Relaxed);
        }
    }

    /// An attempt has ended.
    pub fn handle_outcome(&self, outcome: AttemptOutcome, now: Duration) {
        let weight = match self.age_ms(millis(now)) {
            OUTDATED_MS.. => FULL_WEIGHT * 7 / 8,
            age => age.clamp(MIN_SAMPLE_WEIGHT, MAX_SAMPLE_WEIGHT).cast_signed(),
        };
        self.ended_ms.store(millis(now), Relaxed);
        let streak = match outcome {
            AttemptOutcome::Unfinished(us) => {
                // The time is only a lower bound, and the target is still silent.
                if log_latency(us) > self.latency() {
                    self.record_latency(us, weight);
                }
                return;
            }
            AttemptOutcome::Response(us) => {
                self.record_latency(us, weight);
                0
            }
            AttemptOutcome::ClientError => self.client_errors.load(Relaxed).saturating_add(1),
            AttemptOutcome::Success | AttemptOutcome::Failure => 0,
        };
        self.waiting_since_ms.store(0, Relaxed);
        self.client_errors.store(streak, Relaxed);
        let has_failed = outcome == AttemptOutcome::Failure || streak >= CLIENT_ERROR_STREAK;
        average(&self.failures, if has_failed { MAX_FAILURE_PENALTY } else { 0 }, weight);
    }

    /// Records a latency for [`ResponseHistory::peak_latency_us`], before its outcome.
    pub fn record_peak(&self, latency_us: u64, now: Duration) {
        let ends_silence = self.stall_penalty(millis(now)) == MAX_STALL_PENALTY;
        self.peak.record_unless_paused(latency_us, ends_silence, now);
    }

    /// The latency that `peak-ewma` expects; 0: unknown. It does not include a current silence.
    pub fn peak_latency_us(&self, now: Duration) -> u32 {
        self.peak.estimate_us(now)
    }

    /// The geometric mean of recent latencies.
    pub fn typical_latency(&self) -> Option<Duration> {
        let us = exp2(self.latency());
        (self.latency() > 0).then(|| Duration::from_micros(us.saturating_sub(LATENCY_FLOOR_US)))
    }

    /// Whether a request has waited for unusually long, without any response in the meantime.
    pub fn is_stalled(&self, now: Duration) -> bool {
        self.stall_penalty(millis(now)) > 0
    }

    /// Whether recent failures reduce its traffic.
    pub fn is_failing(&self) -> bool {
        self.failure_penalty() > 0
    }

    #[inline]
    pub(crate) fn latency(&self) -> i32 {
        self.latency.load(Relaxed)
    }

    /// Smaller differences of latency are noise.
    #[inline]
    pub(crate) fn tolerance(&self) -> i32 {
        self.deviation.load(Relaxed) + DOUBLING / 10
    }

    /// Occasional errors do not count.
    #[inline]
    pub(crate) fn failure_penalty(&self) -> i32 {
        self.failures.load(Relaxed).wrapping_sub(MAX_FAILURE_PENALTY / 6).max(0)
    }

    /// Grows while the target is silent for longer than usual, up to twice as long.
    #[inline]
    pub(crate) fn stall_penalty(&self, now_ms: u32) -> i32 {
        let Some(silence_ms) = self.silence_ms(now_ms).filter(|_| self.latency() > 0) else {
            return 0;
        };
        let usual = self.latency() + self.tolerance();
        ((log2(u64::from(silence_ms) * 1_000) - usual) * 3).clamp(0, MAX_STALL_PENALTY)
    }

    /// The time since an attempt last ended.
    #[inline]
    pub(crate) fn age_ms(&self, now_ms: u32) -> u32 {
        // Another worker's clock reading may be slightly ahead.
        now_ms.wrapping_sub(self.ended_ms.load(Relaxed)).cast_signed().unsigned_abs()
    }

    /// Whether no attempt is waiting for the next response.
    pub(crate) fn is_untried(&self, in_flight: u32) -> bool {
        in_flight == 0 || self.waiting_since_ms.load(Relaxed) == 0
    }

    #[inline]
    fn silence_ms(&self, now_ms: u32) -> Option<u32> {
        let since = self.waiting_since_ms.load(Relaxed);
        Some(now_ms.wrapping_sub(since)).filter(|silence| since != 0 && *silence < MAX_SILENCE_MS)
    }

    fn record_latency(&self, us: u64, weight: i32) {
        let sample = log_latency(us);
        if self.latency() == 0 {
            self.deviation.store(DOUBLING / 2, Relaxed);
            return self.latency.store(sample, Relaxed);
        }
        average(&self.deviation, (sample - self.latency()).abs(), MIN_SAMPLE_WEIGHT.cast_signed());
        average(&self.latency, sample, weight);
    }
}

/// Wraps after 49 days; only differences are used.
#[inline]
pub(crate) fn millis(now: Duration) -> u32 {
    (now.as_secs() as u32).wrapping_mul(1_000).wrapping_add(now.subsec_millis())
}

fn log_latency(us: u64) -> i32 {
    log2(us.saturating_add(LATENCY_FLOOR_US))
}

fn average(mean: &AtomicI32, sample: i32, weight: i32) {
    let old = mean.load(Relaxed);
    mean.store(old + ((sample - old) * weight).div_euclid(FULL_WEIGHT), Relaxed);
}
