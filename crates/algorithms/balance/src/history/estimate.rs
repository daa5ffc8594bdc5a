//! A moving average that knows how far it can be trusted.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// The mean follows about this many recent samples.
const MAX_SAMPLES: f32 = 24.0;
/// The variance follows more, so that it remembers rare outliers.
const MAX_VARIANCE_SAMPLES: f32 = 128.0;
/// After this time without a sample, the earlier ones count half. So the few responses of an avoided
/// target show its recovery.
const HALF_LIFE_MS: f32 = 4_000.0;

/// The mean of recent samples, with its standard error.
#[derive(Debug, Default)]
pub(super) struct Estimate {
    mean: SharedFloat,
    /// How many samples `mean` is worth.
    samples: SharedFloat,
    variance: SharedFloat,
    variance_samples: SharedFloat,
    last: SharedFloat,
}

impl Estimate {
    /// Adds a sample, `age_ms` after the last one. Until samples show their own variance, it is
    /// assumed to be `prior_variance`.
    pub(super) fn add(&self, sample: f32, age_ms: u32, prior_variance: f32) {
        // Taken between neighbours, so that a lasting change does not count as noise.
        let step = sample - self.last.get();
        let variance = if self.is_known() { step * step / 2.0 } else { prior_variance };
        let count = (self.variance_samples.get() + 1.0).min(MAX_VARIANCE_SAMPLES);
        self.variance.move_towards(variance, count);
        self.variance_samples.set(count);
        self.last.set(sample);

        let kept = self.samples.get() * HALF_LIFE_MS / (HALF_LIFE_MS + age_ms as f32);
        let count = (kept + 1.0).min(MAX_SAMPLES);
        self.mean.move_towards(sample, count);
        self.samples.set(count);
    }

    #[inline]
    pub(super) fn is_known(&self) -> bool {
        self.samples.get() > 0.0
    }

    #[inline]
    pub(super) fn mean(&self) -> f32 {
        self.mean.get()
    }

    /// The standard deviation of one sample.
    #[inline]
    pub(super) fn deviation(&self) -> f32 {
        self.variance.get().sqrt()
    }

    /// The standard error of the difference between two means.
    pub(super) fn error_against(&self, other: &Self) -> f32 {
        let part = |own: &Self| own.variance.get() / own.samples.get().max(1.0);
        (part(self) + part(other)).sqrt()
    }

    /// The same if the variance that either has shown applies to both, as for targets that get the
    /// same mix of short and long requests.
    pub(super) fn pooled_error_against(&self, other: &Self) -> f32 {
        let variance = self.variance.get().max(other.variance.get());
        (variance / self.samples.get().max(1.0) + variance / other.samples.get().max(1.0)).sqrt()
    }
}

#[derive(Debug, Default)]
pub(super) struct SharedFloat(AtomicU32);

impl SharedFloat {
    #[inline]
    pub(super) fn get(&self) -> f32 {
        f32::from_bits(self.0.load(Relaxed))
    }

    /// Updates an average of `count` samples.
    pub(super) fn move_towards(&self, sample: f32, count: f32) {
        let mean = self.get() + (sample - self.get()) / count;
        // Otherwise it would decay to a subnormal number, with which processors are slow.
        self.set(if mean.abs() < 1e-6 { 0.0 } else { mean });
    }

    fn set(&self, value: f32) {
        self.0.store(value.to_bits(), Relaxed);
    }
}
