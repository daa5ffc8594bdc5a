//! The cost of adding one site to many, compared with the cost of the start.

use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;

use super::reload::reload;
use crate::run_setup::RunSetup;
use crate::stats::usage::{ProcessGroupUsage, Sample, cpu_us, median};

const RELOADS: u32 = 3;
/// Long enough for the process to return unused memory, which it tries every two seconds.
const SETTLE_TIME: Duration = Duration::from_secs(3);

pub(super) fn measure(setup: &RunSetup<'_>) -> Result<Sample> {
    let proxy = setup.start()?;
    let pid = proxy.process.pid();
    let start_ms = cpu_us(pid)? / 1e3;

    sleep(SETTLE_TIME);
    let before = ProcessGroupUsage::of(pid)?;

    let mut times = Vec::new();
    for generation in 1..=RELOADS {
        times.push(reload(setup, &proxy, generation.into())?.as_secs_f64() * 1e3);
    }

    sleep(SETTLE_TIME);
    let after = ProcessGroupUsage::of(pid)?;

    let reload_ms = median(times);
    let figures = vec![
        ("ms until in force", 0, reload_ms),
        ("CPU ms of the start", 0, start_ms),
        ("× the start", 2, reload_ms / start_ms),
        ("resident MiB", 1, before.rss_mib),
        ("added MiB", 1, after.own_mib - before.own_mib),
    ];
    Ok(Sample { figures, busy: None, errors: 0 })
}
