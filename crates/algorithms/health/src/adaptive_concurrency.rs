//! Adaptive concurrency limit: estimates from latency how many requests the targets can handle at
//! once.
//!
//! A server's latency is constant up to some concurrency; beyond that, requests queue. So the limit
//! rises slowly while latency stays at the baseline, and falls in proportion when latency rises, as
//! in Netflix's `concurrency-limits` and Envoy's adaptive concurrency filter. Each kind of request
//! has its own baseline, so that a slow page is not taken for overload.
//!
//! The baselines are measured again every minute, at half the limit. Otherwise a server that has
//! become slower would count as overloaded for ever.

mod baseline;
#[cfg(test)]
mod simulation;

pub use self::baseline::LatencySums;
use self::baseline::{Baseline, Comparison};

/// The limit at the start: enough for a small server, and doubled within seconds if it can do more.
const INITIAL_LIMIT: f64 = 20.0;
const MIN_LIMIT: f64 = 2.0;
const MAX_LIMIT: f64 = 1e6;
/// Latency may exceed the baseline by this factor, since it varies.
const TOLERANCE: f64 = 1.5;
const MIN_GRADIENT: f64 = 0.5;
/// The limit falls to just below this if no reduction helps, which suggests outdated baselines.
const LOWEST_ADAPTED_LIMIT: f64 = 5.0;
/// How much a single sample counts.
const SMOOTHING: f64 = 0.2;
const SAMPLE_INTERVAL_US: f64 = 250_000.0;
/// The number of samples between measurements: one minute.
const SAMPLES_BETWEEN_MEASUREMENTS: u16 = 240;
/// The first baselines are too low, since the quickest responses arrive first.
const SAMPLES_BEFORE_FIRST_MEASUREMENT: u16 = 20;
/// A measurement ends at this relative standard error and number of responses, or after this many
/// samples.
const MEASUREMENT_ERROR: f64 = 0.15;
const MIN_MEASURED_RESPONSES: f64 = 10.0;
const MAX_MEASUREMENT_SAMPLES: u16 = 20;

/// The limit on concurrent requests of one pool.
#[derive(Debug, Clone)]
pub struct AdaptiveLimit {
    limit: f64,
    /// By kind of request.
    baselines: Vec<Baseline>,
    phase: Phase,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Adapting {
        samples_left: u16,
    },
    /// The limit is halved, but the responses are to requests from before.
    Draining {
        samples: u16,
    },
    Measuring {
        samples: u16,
        total: Comparison,
    },
}

impl Default for AdaptiveLimit {
    fn default() -> Self {
        let phase = Phase::Adapting { samples_left: SAMPLES_BEFORE_FIRST_MEASUREMENT };
        Self { limit: INITIAL_LIMIT, baselines: Vec::new(), phase }
    }
}

impl AdaptiveLimit {
    /// Starts from a limit that was found earlier. The baselines are measured again.
    pub fn starting_at(limit: u32) -> Self {
        Self { limit: f64::from(limit).clamp(MIN_LIMIT, MAX_LIMIT), ..Self::default() }
    }

    /// The current limit on requests in flight.
    pub fn limit(&self) -> u32 {
        let limit = match self.phase {
            Phase::Adapting { .. } => self.limit,
            Phase::Draining { .. } | Phase::Measuring { .. } => self.reduced_limit(),
        };
        limit.max(MIN_LIMIT) as u32
    }

    /// The limit of a measurement. It leaves out the allowance for a queue, which is most of a small
    /// limit.
    fn reduced_limit(&self) -> f64 {
        (self.limit - self.limit.sqrt()) / 2.0
    }

    /// Records the responses of the last quarter of a second by kind of request, and the number of
    /// requests in flight.
    pub fn sample(&mut self, kinds: &[LatencySums], in_flight: u64) {
        self.baselines.resize_with(kinds.len(), Baseline::default);

        let is_measuring = matches!(self.phase, Phase::Measuring { .. });
        let mut sample = Comparison::default();
        for (baseline, sums) in self.baselines.iter_mut().zip(kinds) {
            sample += baseline.compare(*sums);
            if is_measuring {
                baseline.measure(*sums);
            }
        }
        if sample.responses == 0.0 {
            return;
        }

        self.phase = match self.phase {
            Phase::Adapting { samples_left } => self.adapt(sample, in_flight, samples_left),
            Phase::Draining { samples } => drain(sample, samples + 1),
            Phase::Measuring { samples, mut total } => {
                total += sample;
                self.measure(total, samples + 1)
            }
        };
    }

    fn adapt(&mut self, sample: Comparison, in_flight: u64, samples_left: u16) -> Phase {
        let mut is_due = samples_left == 0;

        // Load far below the limit gives no evidence of whether the limit is right.
        if in_flight as f64 >= self.reduced_limit() {
            let gradient = (TOLERANCE / sample.ratio()).clamp(MIN_GRADIENT, 1.0);
            let next = self.limit * gradient + self.limit.sqrt();
            self.limit = (self.limit + (next - self.limit) * SMOOTHING).clamp(MIN_LIMIT, MAX_LIMIT);

            is_due |= gradient == MIN_GRADIENT && self.limit < LOWEST_ADAPTED_LIMIT;
        }

        if is_due {
            Phase::Draining { samples: 0 }
        } else {
            Phase::Adapting { samples_left: samples_left - 1 }
        }
    }

    fn measure(&mut self, total: Comparison, samples: u16) -> Phase {
        let is_exact =
            total.error() <= MEASUREMENT_ERROR && total.responses >= MIN_MEASURED_RESPONSES;
        if !is_exact && samples < MAX_MEASUREMENT_SAMPLES {
            return Phase::Measuring { samples, total };
        }

        self.baselines.iter_mut().for_each(Baseline::end_measurement);
        Phase::Adapting { samples_left: SAMPLES_BETWEEN_MEASUREMENTS }
    }
}

/// Requests from before take about one latency to end, and those that waited behind them another.
fn drain(sample: Comparison, samples: u16) -> Phase {
    let waited_us = f64::from(samples) * SAMPLE_INTERVAL_US;
    let is_drained = waited_us >= SAMPLE_INTERVAL_US + 2.0 * sample.observed_us / sample.responses;

    if is_drained || samples >= MAX_MEASUREMENT_SAMPLES {
        Phase::Measuring { samples: 0, total: Comparison::default() }
    } else {
        Phase::Draining { samples }
    }
}
