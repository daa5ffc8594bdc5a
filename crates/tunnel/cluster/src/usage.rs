//! How much of its CPU, memory and network this node uses.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use evenkeel_state::Registry;

/// Measures usage from one sample to the next.
#[derive(Debug, Default)]
pub(crate) struct UsageSampler {
    /// The time, the workers' busy time, and the tunnel bytes at the last sample.
    last: Option<(Instant, u64, u64)>,
}

impl UsageSampler {
    /// Of CPU, memory and network, each from 0 to 1.
    pub(crate) fn sample(&mut self, registry: &Registry, bandwidth_mbit: Option<u32>) -> [f64; 3] {
        let busy_ns = evenkeel_net::process::worker_busy_ns().unwrap_or_default();
        let bytes = registry.tunnels().bytes.load(Relaxed);
        let Some((then, busy_before, bytes_before)) =
            self.last.replace((Instant::now(), busy_ns, bytes))
        else {
            return [0.0; 3];
        };
        let seconds = then.elapsed().as_secs_f64();
        let cpu = busy_ns.saturating_sub(busy_before) as f64 / 1e9 / seconds;
        let memory = f64::from(registry.published().memory_percent()) / 100.0;
        let megabits = (bytes - bytes_before) as f64 * 8.0 / 1e6;
        [cpu, memory, bandwidth_mbit.map_or(0.0, |limit| megabits / seconds / f64::from(limit))]
            .map(|usage| usage.min(1.0))
    }
}
