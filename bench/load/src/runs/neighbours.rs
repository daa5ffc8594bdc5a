//! How other work on the same worker (the neighbour) delays small requests.
//!
//! The neighbour is the variant's workload, in a closed loop. The small requests have a listener
//! and an origin of their own, so that they are the same in every variant. A second client sends
//! them directly to that origin during the same run, which shows the delay that is not the proxy's.

mod checks;

use std::net::SocketAddr;
use std::thread::{ScopedJoinHandle, scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use evenkeel_testkit::reserve_port;

use crate::generator::{LoadResult, OpenLoopPlan, START_DELAY};
use crate::load::{LoadReport, load};
use crate::machine::pin;
use crate::origin::Origin;
use crate::priority::RaisedPriority;
use crate::rows::{SecondListener, Workload};
use crate::run_setup::{Proxy, RunSetup, check_response};
use crate::stats::usage::Sample;

const REQUESTS_PER_SECOND: u64 = 200;
/// Direct requests are sent halfway between the proxied ones, so that neither waits for the other.
const DIRECT_OFFSET: Duration = Duration::from_micros(500_000 / REQUESTS_PER_SECOND);
/// How much longer than the small requests the neighbour runs.
const NEIGHBOUR_EXTRA_S: u32 = 1;
/// The part of that time before the first small request.
const NEIGHBOUR_LEAD: Duration = Duration::from_millis(700);

/// The results of the three kinds of clients.
struct Results {
    proxied: LoadResult,
    direct: LoadResult,
    neighbour: Throughput,
}

/// The work that the neighbour got done.
#[derive(Default)]
struct Throughput {
    mib_per_second: f64,
    requests_per_second: f64,
    errors: u64,
}

pub(super) fn measure(setup: &RunSetup<'_>) -> Result<Sample> {
    let small_work = Workload::default();
    let origin_port = reserve_port();
    let origin = Origin::start(setup.bench_env, &small_work, &origin_port)?;
    let small = RunSetup { work: &small_work, origin: &origin, ..*setup };

    let listener_port = reserve_port();
    let listener = SecondListener { listen: listener_port.addr(), target: origin.address };
    let work = Workload { second_listener: Some(listener), ..setup.work.clone() };
    let neighbour = RunSetup { work: &work, ..*setup };
    let proxy = neighbour.start()?;
    check_response(setup.bench_env, &small_work, listener.listen)?;

    let _priority = RaisedPriority::of_origin(&origin)?;
    let before = checks::sample_response(&neighbour, &proxy)?;
    let (Results { proxied, direct, neighbour: throughput }, used) =
        setup.measure_usage(&proxy, || run_clients(&small, listener, &neighbour, &proxy))?;
    let after = checks::sample_response(&neighbour, &proxy)?;
    if let (Some(before), Some(after)) = (before, after) {
        checks::check_responses(&work, &before, &after)?;
    }

    let figures = vec![
        ("p99 ms", 2, proxied.latency.percentile_ms(0.99)),
        ("p50 ms", 2, proxied.latency.percentile_ms(0.5)),
        ("neighbour MiB/s", 0, throughput.mib_per_second),
        ("neighbour requests/s", 0, throughput.requests_per_second),
        ("no proxy p99 ms", 2, direct.latency.percentile_ms(0.99)),
        ("no proxy p50 ms", 2, direct.latency.percentile_ms(0.5)),
    ];
    let errors = proxied.not_good() + direct.not_good() + throughput.errors;
    Ok(Sample { figures, busy: Some(used.busy), errors })
}

/// The measuring clients connect first, then the neighbour starts, and then their schedule.
fn run_clients(
    small: &RunSetup<'_>,
    listener: SecondListener,
    neighbour: &RunSetup<'_>,
    proxy: &Proxy,
) -> Result<Results> {
    let start = Instant::now() + START_DELAY + NEIGHBOUR_LEAD;

    scope(|threads| {
        let proxied = threads.spawn(|| send_small(small, listener.listen, start));
        let direct = threads.spawn(|| send_small(small, listener.target, start + DIRECT_OFFSET));

        sleep(START_DELAY);
        let neighbour = threads.spawn(|| run_neighbour(neighbour, proxy));

        Ok(Results { proxied: join(proxied)?, direct: join(direct)?, neighbour: join(neighbour)? })
    })
}

fn join<T>(thread: ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().map_err(|_| anyhow!("a load generator panicked"))?
}

fn send_small(setup: &RunSetup<'_>, address: SocketAddr, start: Instant) -> Result<LoadResult> {
    let cores = &setup.bench_env.cores.load;
    pin(cores)?;

    let length = Duration::from_secs(setup.seconds.into());
    let plan = setup.plan(address, REQUESTS_PER_SECOND, length);
    OpenLoopPlan { has_priority: true, ..plan }.run_from(start, cores)
}

fn run_neighbour(setup: &RunSetup<'_>, proxy: &Proxy) -> Result<Throughput> {
    let work = setup.work;
    if !work.neighbour {
        return Ok(Throughput::default());
    }

    // This thread polls for the end of the load, which must not interrupt the proxy.
    pin(&setup.bench_env.cores.load)?;
    let before = setup.origin.count();
    let report = load(setup, proxy, setup.seconds + NEIGHBOUR_EXTRA_S)?;

    checks::check_sizes(work, &report)?;
    if work.upload > 0 {
        let after = setup.origin.count();
        super::closed_loop::check_count(before, after, report.requests, work.upload as u64)?;
    }

    Ok(Throughput::of(work, &report))
}

impl Throughput {
    fn of(work: &Workload, report: &LoadReport) -> Self {
        // Counting compressed bytes would favour the proxy that compresses worst.
        let bytes = if work.compress.is_some() {
            report.requests * work.body as u64
        } else {
            report.bytes + report.requests * work.upload as u64
        };
        let seconds = report.duration_us as f64 / 1e6;

        Self {
            mib_per_second: bytes as f64 / (1024.0 * 1024.0) / seconds,
            requests_per_second: report.per_second(),
            errors: report.errors,
        }
    }
}
