//! An API beside five downloads, on an uplink that a bandwidth limit should keep free.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Error, Result};
use evenkeel_testkit::{Client, EmulatedLine, LinePlan};

use crate::lines::origin::{Origin, endless_download};
use crate::run_setup::RunSetup;
use crate::stats::histogram::LatencyHistogram;
use crate::stats::usage::{Sample, cpu_us};

const UPLINK: LinePlan = LinePlan {
    queue: Some(Duration::from_millis(200)),
    mtu: 1500,
    ..LinePlan::new(20, Duration::from_millis(12))
};
const DOWNLOADS: usize = 5;
/// Bursts at the start of the downloads have left the line's queue after this time.
const WARMUP: Duration = Duration::from_secs(3);
const LENGTH: Duration = Duration::from_secs(10);
const API_INTERVAL: Duration = Duration::from_millis(5);

pub(super) fn measure(setup: &RunSetup<'_>) -> Result<Sample> {
    let line = EmulatedLine::new(UPLINK).map_err(Error::msg)?;
    line.set_congestion_control("cubic").map_err(Error::msg)?;
    line.raise_priority().map_err(Error::msg)?;
    let address = SocketAddr::from((EmulatedLine::NEAR, 80));

    // The proxy ends with the thread that has started it.
    line.near.enter(|| {
        let origin = Origin::start(String::new());
        let targets = [origin.server.to_string()];
        setup.peer.configure(setup.bench_env, setup.work, &targets, address, 0)?;
        let proxy = setup.peer.launch(setup.bench_env)?;
        proxy.wait_accepting(address)?;

        let limit = f64::from(setup.work.bandwidth_mbit);
        line.far.enter(|| run_clients(address, proxy.pid(), limit))
    })
}

fn run_clients(address: SocketAddr, proxy: u32, limit_mbit: f64) -> Result<Sample> {
    let bytes = AtomicU64::new(0);
    let is_done = AtomicBool::new(false);

    scope(|threads| {
        let start = |_| threads.spawn(|| endless_download(address, &bytes, &is_done));
        let downloads: Vec<_> = (0..DOWNLOADS).map(start).collect();
        sleep(WARMUP);

        let api = threads.spawn(|| measure_api(address, proxy, &bytes, limit_mbit)).join();
        is_done.store(true, Relaxed);

        let mut sample = api.map_err(|_| Error::msg("a request to the API has failed"))??;
        for download in downloads {
            sample.errors += u64::from(!matches!(download.join(), Ok(Ok(()))));
        }
        Ok(sample)
    })
}

fn measure_api(address: SocketAddr, proxy: u32, bytes: &AtomicU64, limit: f64) -> Result<Sample> {
    let mut client = Client::connect(address);
    let mut latency = LatencyHistogram::default();
    let mut errors = 0;

    let bytes_before = bytes.load(Relaxed);
    let cpu_before_us = cpu_us(proxy)?;
    let begun = Instant::now();
    while begun.elapsed() < LENGTH {
        let sent = Instant::now();
        errors += u64::from(client.get("/128/api").status != 200);
        latency.record(sent.elapsed());
        sleep(API_INTERVAL);
    }

    let seconds = begun.elapsed().as_secs_f64();
    let mbit = (bytes.load(Relaxed) - bytes_before) as f64 * 8e-6 / seconds;
    let figures = vec![
        ("p99 ms", 1, latency.percentile_ms(0.99)),
        ("p50 ms", 1, latency.percentile_ms(0.5)),
        ("Mbit/s", 2, mbit),
        ("% off the limit", 1, (mbit / limit - 1.0).abs() * 100.0),
        ("CPU ms/s", 1, (cpu_us(proxy)? - cpu_before_us) / 1e3 / seconds),
    ];
    Ok(Sample { figures, busy: None, errors })
}
