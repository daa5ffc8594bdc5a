//! Adaptive concurrency limit: estimates from latency how many requests the targets can handle at
//! once.
//!
//! A server's latency is constant up to some concurrency; beyond that, requests queue. So the limit
//! rises slowly while latency stays at the baseline, and falls in proportion when latency rises, as
//! in Netflix's `concurrency-limits` and Envoy's adaptive concurrency filter.
//!
//! The baseline is measured again every minute, at half the limit. Otherwise a permanently
//! overloaded server would define the baseline.

/// The limit at the start: enough for a small server, and doubled within seconds if it can do more.
const INITIAL_LIMIT: f64 = 20.0;
const MIN_LIMIT: f64 = 2.0;
const MAX_LIMIT: f64 = 1e6;
/// Latency may exceed the baseline by this factor, since it varies.
const TOLERANCE: f64 = 1.5;
/// How much a single sample counts.
const SMOOTHING: f64 = 0.2;
/// The number of samples between baseline measurements: one minute at four samples per second.
const BASELINE_INTERVAL_SAMPLES: u16 = 240;
/// The number of samples per baseline measurement. Only the last counts, since the earlier ones
/// cover requests from before.
const BASELINE_SAMPLES: u16 = 3;

/// The limit on concurrent requests of one pool.
#[derive(Debug, Clone)]
pub struct AdaptiveLimit {
    limit: f64,
    /// The baseline latency, in microseconds; 0 if unknown.
    baseline_us: f64,
    /// Samples until the end of the next measurement.
    samples_left: u16,
}

impl Default for AdaptiveLimit {
    fn default() -> Self {
        Self { limit: INITIAL_LIMIT, baseline_us: 0.0, samples_left: BASELINE_INTERVAL_SAMPLES }
    }
}

impl AdaptiveLimit {
    /// Starts from a limit that was found earlier. The baseline is measured again.
    pub fn starting_at(limit: u32) -> Self {
        Self { limit: f64::from(limit).clamp(MIN_LIMIT, MAX_LIMIT), ..Self::default() }
    }

    /// The current limit on requests in flight.
    pub fn limit(&self) -> u32 {
        let limit = if self.is_measuring() { self.limit / 2.0 } else { self.limit };
        limit.max(MIN_LIMIT) as u32
    }

    fn is_measuring(&self) -> bool {
        self.samples_left < BASELINE_SAMPLES
    }

    /// Records the mean latency since the last call, and the number of requests in flight.
    pub fn sample(&mut self, mean_us: u64, in_flight: u64) {
        let mean = mean_us.max(1) as f64;
        self.samples_left = self.samples_left.saturating_sub(1);
        if self.samples_left == 0 {
            (self.baseline_us, self.samples_left) = (mean, BASELINE_INTERVAL_SAMPLES);
            return;
        }
        if self.baseline_us == 0.0 || mean < self.baseline_us {
            self.baseline_us = mean;
        }
        // Load far below the limit gives no evidence of whether the limit is right.
        if self.is_measuring() || (in_flight as f64) < self.limit / 2.0 {
            return;
        }
        let gradient = (TOLERANCE * self.baseline_us / mean).clamp(0.5, 1.0);
        let next = self.limit * gradient + self.limit.sqrt();
        self.limit = (self.limit + (next - self.limit) * SMOOTHING).clamp(MIN_LIMIT, MAX_LIMIT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_types::SplitMix64;

    /// A server that works on some requests at a time, each of which takes `alone_us`; the others
    /// wait.
    struct Server {
        at_a_time: u64,
        alone_us: u64,
    }

    /// Keeps the limit saturated with requests for `seconds`.
    fn run(gradient: &mut AdaptiveLimit, server: &Server, seconds: u32, random: &mut SplitMix64) {
        for _ in 0..seconds * 4 {
            let in_flight = u64::from(gradient.limit());
            let waiting = in_flight.max(server.at_a_time) * server.alone_us / server.at_a_time;
            gradient.sample(waiting * (90 + random.below(20)) / 100, in_flight);
        }
    }

    #[test]
    fn limit_follows_server_capacity() {
        for seed in 1..=20 {
            let mut random = SplitMix64::new(seed);
            let mut gradient = AdaptiveLimit::default();
            for _ in 0..5 {
                let at_a_time = 4 + random.below(300);
                let alone_us = 1_000 + random.below(200_000);
                run(&mut gradient, &Server { at_a_time, alone_us }, 600, &mut random);
                let limit = gradient.limit() as u64;
                let is_right = limit >= at_a_time / 2 && limit <= at_a_time * 5 / 2 + 10;
                assert!(is_right, "seed {seed}: {limit} for a server of {at_a_time}");
            }
        }
    }

    #[test]
    fn unused_limit_does_not_change() {
        let mut gradient = AdaptiveLimit::default();
        (0..1_000).for_each(|n| gradient.sample(1_000 + n % 7 * 1_000, 3));
        assert_eq!(gradient.limit, INITIAL_LIMIT);
        gradient.sample(0, u64::MAX);
        gradient.sample(u64::MAX, u64::MAX);
        assert!(gradient.limit() >= 2);
    }
}
