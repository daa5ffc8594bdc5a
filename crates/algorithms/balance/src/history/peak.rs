//! The latency estimate of `peak-ewma`.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A target's response time as `peak-ewma` sees it. A slower response counts at once and a faster
/// one by an eighth; without responses, the value halves every second (Finagle's Peak EWMA also
/// decays over time). Otherwise a target that was slow once would never again get the request that
/// proves it fast.
#[derive(Debug, Default)]
pub(super) struct PeakEwma {
    /// The upper half holds microseconds, the lower half the time of the last response in quarter
    /// seconds. One word, so that both always match.
    us_and_time: AtomicU64,
    /// When the last long silence ended, in microseconds.
    resumed_us: AtomicU64,
    /// `us_and_time` before that.
    before_silence: AtomicU64,
}

impl PeakEwma {
    /// In microseconds; 0: unknown.
    pub(super) fn estimate_us(&self, now: Duration) -> u32 {
        let word = self.us_and_time.load(Relaxed);
        let us = (word >> 32) as u32;
        let idle_seconds = quarters(now).saturating_sub(word as u32) / 4;
        if us == 0 { 0 } else { us.checked_shr(idle_seconds).unwrap_or(0).max(1) }
    }

    /// Several late responses right after a silence mean that the target had paused, as for garbage
    /// collection. It is as fast as before, and avoiding it would only load the others.
    pub(super) fn record_unless_paused(&self, us: u64, ends_silence: bool, now: Duration) {
        let now_us = now.as_micros() as u64;
        let resumed_us = self.resumed_us.load(Relaxed);
        if ends_silence {
            self.resumed_us.store(now_us, Relaxed);
            self.before_silence.store(self.us_and_time.load(Relaxed), Relaxed);
        } else if resumed_us > 0 && now_us.saturating_sub(resumed_us) < us / 4 {
            return self.us_and_time.store(self.before_silence.load(Relaxed), Relaxed);
        }
        self.record(us, now);
    }

    /// Records a response's latency. Of two simultaneous updates, one may be lost.
    fn record(&self, us: u64, now: Duration) {
        let old = u64::from(self.estimate_us(now));
        let new = us.max(1);
        let mean = if new > old { new } else { old - (old - new) / 8 };
        let word = mean.min(u64::from(u32::MAX)) << 32 | u64::from(quarters(now));
        self.us_and_time.store(word, Relaxed);
    }
}

/// Quarter seconds; saturates after 34 years.
fn quarters(now: Duration) -> u32 {
    u32::try_from(now.as_millis() / 250).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn slower_responses_count_at_once_and_faster_ones_by_an_eighth() {
        let latency = PeakEwma::default();
        assert_eq!(latency.estimate_us(at(9)), 0);
        latency.record(800, at(9));
        latency.record(1600, at(9));
        assert_eq!(latency.estimate_us(at(9)), 1600);
        latency.record(0, at(9));
        assert_eq!(latency.estimate_us(at(9)), 1401);
    }

    #[test]
    fn the_estimate_decays_but_never_becomes_unknown() {
        let latency = PeakEwma::default();
        latency.record(1 << 20, at(100));
        assert_eq!(
            [100, 101, 103].map(|t| latency.estimate_us(at(t))),
            [1 << 20, 1 << 19, 1 << 17]
        );
        assert_eq!([120, 1_000, u64::MAX].map(|t| latency.estimate_us(at(t))), [1, 1, 1]);
        assert_eq!(latency.estimate_us(at(50)), 1 << 20, "the past counts as then");
        latency.record(u64::MAX, Duration::MAX);
        assert_eq!(latency.estimate_us(Duration::ZERO), u32::MAX);
    }
}
