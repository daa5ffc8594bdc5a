//! What clients notice of a reload.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::environment::wait_until;
use crate::generator::{OpenLoopPlan, run_concurrently};
use crate::run_setup::{Proxy, RunSetup, is_active};
use crate::stats::usage::{Sample, median};

/// Enough requests to see a stall of a millisecond, and far from saturation.
const PER_SECOND: u64 = 2000;
/// From one reload to the next.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// A reload that has not taken effect by then has failed. It takes a fraction of a second on an
/// idle core, but more than ten seconds beside a compiler, to which it gives way.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn measure(setup: &RunSetup<'_>) -> Result<Sample> {
    let proxy = setup.start()?;
    let length = Duration::from_secs(u64::from(setup.seconds) + 1);
    let plan = OpenLoopPlan {
        send_timeout: RELOAD_TIMEOUT,
        ..setup.plan(proxy.address, PER_SECOND, length)
    };
    let cores = &*setup.bench_env.cores.load;
    let quiet = plan.run(cores)?;
    let reloads = || {
        sleep(RELOAD_INTERVAL / 2);
        let mut times = Vec::new();
        for generation in 1..=u64::from(setup.seconds) {
            let begun = Instant::now();
            times.push(reload(setup, &proxy, generation)?.as_secs_f64() * 1e3);
            sleep(RELOAD_INTERVAL.saturating_sub(begun.elapsed()));
        }
        Ok(times)
    };
    let (([result], times), used) =
        setup.measure_usage(&proxy, || run_concurrently([(&plan, cores)], reloads))?;
    let stats = vec![
        ("longest ms", 1, result.latency.max_ms()),
        ("longest without, ms", 1, quiet.latency.max_ms()),
        ("p99.9 ms", 2, result.latency.percentile_ms(0.999)),
        ("p99.9 without, ms", 2, quiet.latency.percentile_ms(0.999)),
        ("ms until in force", 0, median(times)),
        ("sent again", 0, result.retried as f64),
        ("peak MiB", 1, used.peak_mib),
    ];
    Ok(Sample { figures: stats, busy: Some(used.busy), errors: result.not_good() })
}

/// Writes the next configuration, reloads, and waits until requests are served by it; returns how
/// long that took.
pub(super) fn reload(setup: &RunSetup<'_>, proxy: &Proxy, generation: u64) -> Result<Duration> {
    setup.configure(proxy.address, generation)?;
    let sent_at = Instant::now();
    proxy.process.signal(setup.peer.reload_signal());
    let in_force = wait_until(RELOAD_TIMEOUT, || is_active(proxy.address, generation));
    ensure!(in_force, "generation {generation} is not in force: {}", proxy.process.printed());
    Ok(sent_at.elapsed())
}
