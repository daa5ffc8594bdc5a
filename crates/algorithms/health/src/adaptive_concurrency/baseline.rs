//! The usual latency of one kind of request: the lowest mean of a block of responses.
//!
//! The more the latencies of a kind vary, the longer its blocks are. Otherwise a block that happens
//! to have only quick responses would make all others look like overload.

use std::ops::AddAssign;

const MIN_BLOCK_RESPONSES: f64 = 4.0;
/// The relative standard error of a block's mean.
const BLOCK_ERROR: f64 = 0.07;
/// A baseline is replaced if its block was this many times shorter than blocks must be now.
const OUTGROWN_FACTOR: f64 = 8.0;
/// How much of the variation is remembered from one block to the next.
const VARIATION_DECAY: f64 = 0.75;

/// The latencies of some responses.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct LatencySums {
    /// How many there are.
    pub responses: f64,
    /// Their sum, in microseconds.
    pub total_us: f64,
    /// The sum of their squares.
    pub squared_us: f64,
}

/// Responses beside the baselines of their kinds.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Comparison {
    pub(super) responses: f64,
    pub(super) observed_us: f64,
    expected_us: f64,
    /// The variance of `expected_us`.
    variance: f64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Baseline {
    lowest: Option<Block>,
    open: Block,
    /// The responses of the running measurement.
    measured: Block,
    /// Whether there has been a baseline.
    has_begun: bool,
    /// The squared coefficient of variation, as earlier blocks have shown it.
    variation: f64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Block {
    responses: f64,
    total_us: f64,
    /// The squared deviations from the mean of each sample. A growing queue changes that mean, and
    /// so does not count as variation.
    deviations: f64,
    degrees_of_freedom: f64,
}

impl Baseline {
    /// Learns from the responses of one sample, and compares them with the baseline.
    pub(super) fn compare(&mut self, sums: LatencySums) -> Comparison {
        if sums.responses < 1.0 {
            return Comparison::default();
        }
        self.open.add(sums);

        let variation = self.variation.max(self.open.variation());
        let needed = (variation / BLOCK_ERROR.powi(2)).max(MIN_BLOCK_RESPONSES);
        self.lowest.take_if(|lowest| lowest.responses * OUTGROWN_FACTOR < needed);

        if self.open.responses >= needed {
            self.close_block();
        } else if !self.has_begun && self.open.responses >= MIN_BLOCK_RESPONSES {
            // If overload is there from the start, only the first responses have not waited.
            self.lowest = Some(self.open);
        }

        self.has_begun |= self.lowest.is_some();

        let usual_us = self.lowest.unwrap_or(self.open).mean_us();
        Comparison {
            responses: sums.responses,
            observed_us: sums.total_us.max(sums.responses),
            expected_us: sums.responses * usual_us,
            variance: sums.responses * variation * usual_us.powi(2),
        }
    }

    fn close_block(&mut self) {
        let block = std::mem::take(&mut self.open);
        self.variation = block.variation().max(self.variation * VARIATION_DECAY);

        if self.lowest.is_none_or(|lowest| block.mean_us() < lowest.mean_us()) {
            self.lowest = Some(block);
        }
    }

    pub(super) fn measure(&mut self, sums: LatencySums) {
        if sums.responses >= 1.0 {
            self.measured.add(sums);
        }
    }

    /// Takes the measured mean as the baseline. It errs upwards, since later blocks only lower it.
    pub(super) fn end_measurement(&mut self) {
        let measured = std::mem::take(&mut self.measured);

        if measured.responses > 0.0
            && let Some(lowest) = &mut self.lowest
        {
            let variation = self.variation.max(measured.variation());
            let error = (variation / measured.responses).sqrt();
            lowest.total_us = lowest.responses * measured.mean_us() * (1.0 + error);
        }
    }
}

impl Block {
    fn add(&mut self, sums: LatencySums) {
        self.responses += sums.responses;
        self.total_us += sums.total_us;
        self.deviations += (sums.squared_us - sums.total_us.powi(2) / sums.responses).max(0.0);
        self.degrees_of_freedom += sums.responses - 1.0;
    }

    fn mean_us(&self) -> f64 {
        (self.total_us / self.responses).max(1.0)
    }

    fn variation(&self) -> f64 {
        self.deviations / self.degrees_of_freedom.max(1.0) / self.mean_us().powi(2)
    }
}

impl Comparison {
    /// How many times longer than usual the responses took.
    pub(super) fn ratio(&self) -> f64 {
        self.observed_us / self.expected_us
    }

    /// The relative standard error of [`Self::ratio`].
    pub(super) fn error(&self) -> f64 {
        self.variance.sqrt() / self.expected_us
    }
}

impl AddAssign for Comparison {
    fn add_assign(&mut self, other: Self) {
        self.responses += other.responses;
        self.observed_us += other.observed_us;
        self.expected_us += other.expected_us;
        self.variance += other.variance;
    }
}
