//! Watches for memory exhaustion. If a cgroup limit is exceeded, the kernel kills the process and
//! with it every connection; rejecting new work in time affects only new clients.

use std::sync::Arc;
use std::time::{Duration, Instant};

use evenkeel_state::{Limit, MEMORY_FULL_PERCENT};
use evenkeel_telemetry::humanize::bytes;
use evenkeel_worker::MemoryTrimmer;
use tracing::{info, warn};

use crate::balancer::Balancer;
use crate::process::cache_size::CacheSizer;
use crate::process::cgroup::{Cgroup, MemoryUsage};

/// From this usage on, check more often.
const BUSY_PERCENT: u8 = 50;
/// The interval above `BUSY_PERCENT`. With a small limit, a tenth of it can fill up within about 50
/// ms.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The interval at lower usage.
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often to look for limits: they can be set, and the process moved, at any time.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(2);

/// Watches memory usage, and makes the workers reject new work while it is too high.
pub(crate) async fn watch(balancer: Arc<Balancer>, trimmer: Arc<MemoryTrimmer>) {
    let mut cache_sizer = CacheSizer::default();
    let mut cgroups = limited_cgroups();
    let mut discovered = Instant::now();
    let mut was_short = false;
    loop {
        if discovered.elapsed() >= DISCOVERY_INTERVAL {
            cgroups = limited_cgroups();
            discovered = Instant::now();
        }
        let fullest = cgroups.iter().filter_map(Cgroup::memory).max_by_key(MemoryUsage::percent);
        let Some(fullest) = fullest else {
            balancer.registry.published().set_memory_percent(0);
            balancer.registry.cache().set_available(u64::MAX);
            if std::mem::take(&mut was_short) {
                info!("no memory limit is known: new work is accepted again");
            }
            tokio::time::sleep(DISCOVERY_INTERVAL).await;
            continue;
        };
        balancer.registry.published().set_memory_percent(fullest.percent());
        evenkeel_tunnel_io::limit_window_memory(fullest.limit.saturating_sub(fullest.used));
        cache_sizer.update(fullest, &balancer.registry, &trimmer);

        let is_short = fullest.percent() >= MEMORY_FULL_PERCENT;
        if is_short {
            balancer.registry.limits().report(Limit::Memory, "");
        }
        if is_short != was_short {
            was_short = is_short;
            let used = bytes(fullest.used);
            let limit = bytes(fullest.limit);
            let then = if is_short {
                "new work is rejected (overloaded)"
            } else {
                "new work is accepted again"
            };
            let message = format!("{used} of {limit} of memory are in use: {then}");
            if is_short { warn!("{message}") } else { info!("{message}") }
        }
        tokio::time::sleep(if fullest.percent() > BUSY_PERCENT {
            FAST_POLL_INTERVAL
        } else {
            SLOW_POLL_INTERVAL
        })
        .await;
    }
}

fn limited_cgroups() -> Vec<Cgroup> {
    Cgroup::own("memory").into_iter().filter(|cgroup| cgroup.memory().is_some()).collect()
}
