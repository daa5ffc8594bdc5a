//! What a target's recent responses say about its next one.
//!
//! Workers update it with plain loads and stores. Of two simultaneous updates one may be lost, which
//! only delays an average.

mod estimate;
mod peak;

use std::sync::atomic::{AtomicI32, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use self::estimate::{Estimate, SharedFloat};
use self::peak::PeakEwma;
use crate::logarithm::{DOUBLING, exp2, log2};

/// Added to every latency, so that differences of microseconds do not move traffic.
const LATENCY_FLOOR_US: u64 = 1_000;
/// [`DOUBLING`], for estimates.
const UNIT: f32 = DOUBLING as f32;
/// A difference counts only beyond this many standard errors.
const SIGNIFICANCE: f32 = 3.0;
/// These keep the first few responses of a target from counting as evidence.
const PRIOR_LATENCY_VARIANCE: f32 = UNIT * UNIT;
const PRIOR_FAILURE_VARIANCE: f32 = 0.125;
/// Latencies within 7 % are equal, however exactly they are known.
const MIN_LATENCY_DIFFERENCE: f32 = UNIT / 10.0;
/// Occasional errors do not count.
const MIN_FAILURE_DIFFERENCE: f32 = 0.02;
/// A server works on several requests at once, so one more at a fast server costs less than its
/// count suggests. As in C3 (NSDI 2015), the power is three.
const LATENCY_POWER: f32 = 3.0;
/// A slow target counts as at most 32 times as loaded.
const MAX_LATENCY_PENALTY: f32 = 5.0 * UNIT;
/// [`ResponseHistory::measured_load`] follows many more responses than the latency does, because a
/// growing queue shows in the latency only later.
const LOAD_SAMPLES: f32 = 256.0;
/// The request itself, and the usual fluctuation of a small load.
const LOAD_MARGIN: f32 = 3.5;
/// A longer silence may be a long poll or an upload. A hung target shows by its requests in flight.
const MAX_SILENCE_MS: u32 = 2_000;
/// A target that fails every request counts as a thousand times as loaded.
const MAX_FAILURE_PENALTY: f32 = 10.0 * UNIT;
/// A silent target counts as up to eight times as loaded.
const MAX_STALL_PENALTY: i32 = 3 * DOUBLING;
/// From this many errors in a row, 4xx included, the target is the likely cause.
const CLIENT_ERROR_STREAK: u32 = 8;

/// How an attempt has ended. Latencies are in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttemptOutcome {
    /// With a successful response, which was complete after this time.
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
    /// Of the logarithm, which outliers hardly move.
    latency: Estimate,
    /// How many other requests were in flight when `latency` was measured.
    measured_load: SharedFloat,
    /// The logarithm of the longest usual silence; 0: unknown.
    usual_silence: AtomicI32,
    /// Of 1 for a failure, and 0 for a success.
    failures: Estimate,
    client_errors: AtomicU32,
    /// When the last attempt ended.
    ended_ms: AtomicU32,
    /// When the first attempt after the last response head began; 0 if there was none.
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

    /// A response has begun. Whether it succeeds is not known yet.
    pub fn handle_head(&self) {
        self.waiting_since_ms.store(0, Relaxed);
    }

    /// An attempt has ended, while the target had `others` in flight.
    pub fn handle_outcome(&self, outcome: AttemptOutcome, others: u32, now: Duration) {
        // Slow requests are rare by nature, so their own duration does not age what is known.
        let duration_ms = exp2(self.usual_silence.load(Relaxed)) / 1_000;
        let age_ms = self.age_ms(millis(now)).saturating_sub(duration_ms as u32);
        self.ended_ms.store(millis(now), Relaxed);

        let streak = match outcome {
            AttemptOutcome::Unfinished(us) => {
                // The time is only a lower bound, and the target is still silent.
                if log_latency(us) > self.latency.mean() {
                    self.record_latency(us, age_ms);
                }
                return;
            }
            AttemptOutcome::Response(us) => {
                self.record_latency(us, age_ms);
                self.measured_load.move_towards(others as f32, LOAD_SAMPLES);
                0
            }
            AttemptOutcome::Success => 0,
            AttemptOutcome::ClientError | AttemptOutcome::Failure => {
                self.client_errors.load(Relaxed).saturating_add(1)
            }
        };
        self.handle_head();
        self.client_errors.store(streak, Relaxed);

        let has_failed = outcome == AttemptOutcome::Failure || streak >= CLIENT_ERROR_STREAK;
        self.failures.add(has_failed.into(), age_ms, PRIOR_FAILURE_VARIANCE);
    }

    /// Records a latency for [`ResponseHistory::peak_latency_us`], before its outcome. That of an
    /// error must not be recorded.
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
        let us = exp2(self.latency.mean() as i32);
        self.latency.is_known().then(|| Duration::from_micros(us.saturating_sub(LATENCY_FLOOR_US)))
    }

    /// Whether a request has waited for unusually long, without any response in the meantime.
    pub fn is_stalled(&self, now: Duration) -> bool {
        self.stall_penalty(millis(now)) > 0
    }

    /// Whether most recent attempts have failed.
    pub fn is_failing(&self) -> bool {
        self.failures.mean() > 0.5
    }

    /// How much more loaded this target counts than `other` for its failures; negative if the other
    /// one fails more often.
    #[inline]
    pub(crate) fn failure_penalty(&self, other: &Self) -> i32 {
        let difference = self.failures.mean() - other.failures.mean();
        let error = || self.failures.error_against(&other.failures);
        (significant(difference, MIN_FAILURE_DIFFERENCE, error) * MAX_FAILURE_PENALTY) as i32
    }

    /// Whether it has failed more often, even if only by chance.
    #[inline]
    pub(crate) fn fails_more_than(&self, other: &Self) -> bool {
        self.failures.mean() > other.failures.mean() + MIN_FAILURE_DIFFERENCE
    }

    #[inline]
    pub(crate) fn seems_faster_than(&self, other: &Self) -> bool {
        self.latency.mean() + MIN_LATENCY_DIFFERENCE < other.latency.mean()
            && self.latency.is_known()
    }

    /// How much more loaded `slower` counts for its latency, while this target has `in_flight`.
    pub(crate) fn lead_over(&self, slower: &Self, in_flight: u32) -> i32 {
        let difference = slower.latency.mean() - self.latency.mean();
        let error = || self.latency.pooled_error_against(&slower.latency);
        let lead = significant(difference, MIN_LATENCY_DIFFERENCE, error);
        if lead == 0.0 {
            return 0;
        }

        // Beyond the load at which its latency was measured, assume that requests queue.
        let measured = log2((self.measured_load.get() + LOAD_MARGIN) as u64);
        let queueing = (log2(u64::from(in_flight) + 1) - measured).max(0) as f32;
        ((lead - queueing) * LATENCY_POWER).clamp(0.0, MAX_LATENCY_PENALTY) as i32
    }

    /// Grows while the target is silent for longer than usual, up to twice as long.
    #[inline]
    pub(crate) fn stall_penalty(&self, now_ms: u32) -> i32 {
        let usual = self.usual_silence.load(Relaxed);
        let Some(silence_ms) = self.silence_ms(now_ms).filter(|_| usual > 0) else { return 0 };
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

    fn record_latency(&self, us: u64, age_ms: u32) {
        self.latency.add(log_latency(us), age_ms, PRIOR_LATENCY_VARIANCE);
        let usual = self.latency.mean() + self.latency.deviation();
        self.usual_silence.store((usual + MIN_LATENCY_DIFFERENCE) as i32, Relaxed);
    }
}

/// Wraps after 49 days; only differences are used.
#[inline]
pub(crate) fn millis(now: Duration) -> u32 {
    (now.as_secs() as u32).wrapping_mul(1_000).wrapping_add(now.subsec_millis())
}

fn log_latency(us: u64) -> f32 {
    log2(us.saturating_add(LATENCY_FLOOR_US)) as f32
}

/// The part of the difference between two means that neither chance nor `tolerance` explains.
#[inline]
fn significant(difference: f32, tolerance: f32, standard_error: impl Fn() -> f32) -> f32 {
    let excess = difference.abs() - tolerance;
    if excess <= 0.0 {
        return 0.0;
    }
    (excess - SIGNIFICANCE * standard_error()).max(0.0).copysign(difference)
}
