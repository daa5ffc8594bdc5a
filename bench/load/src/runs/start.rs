//! How soon a new process serves requests.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use evenkeel_testkit::reserve_port;

use crate::run_setup::{RunSetup, check_response};
use crate::stats::usage::{ProcessGroupUsage, Sample, median};

/// Starts per run; their median is the run's figure.
const STARTS: usize = 5;
/// The pause between two attempts to connect.
const POLL_INTERVAL: Duration = Duration::from_micros(200);
const START_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn measure(setup: &RunSetup<'_>) -> Result<Sample> {
    let mut times = Vec::new();
    let mut resident = Vec::new();
    let mut own = Vec::new();
    for _ in 0..STARTS {
        let port = reserve_port();
        setup.configure(port.addr(), 0)?;
        let start = Instant::now();
        let process = setup.peer.launch(setup.bench_env)?;
        while check_response(setup.bench_env, setup.work, port.addr()).is_err() {
            ensure!(
                start.elapsed() < START_TIMEOUT,
                "serves nothing within {START_TIMEOUT:?}: {}",
                process.printed()
            );
            sleep(POLL_INTERVAL);
        }
        times.push(start.elapsed().as_secs_f64() * 1e3);
        let usage = ProcessGroupUsage::of(process.pid())?;
        resident.push(usage.rss_mib);
        own.push(usage.own_mib);
    }
    let stats = vec![
        ("ms to first response", 1, median(times)),
        ("resident MiB", 1, median(resident)),
        ("without mapped files", 1, median(own)),
    ];
    Ok(Sample { figures: stats, busy: None, errors: 0 })
}
