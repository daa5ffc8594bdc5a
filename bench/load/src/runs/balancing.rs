//! The latency that clients see behind servers with queues. Every peer gets the same requests.

#![expect(clippy::disallowed_types, reason = "clients and servers are not part of the data plane")]

mod clients;
mod servers;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use evenkeel_testkit::queueing::{Ideal, Outcome, SCENARIOS, simulate};

use self::servers::QueueingOrigin;
use crate::run_setup::{RunSetup, start};
use crate::stats::usage::Sample;

const LENGTH_S: f64 = 7.0;
const SEED: u64 = 1_000;

pub(super) fn measure(setup: &RunSetup<'_>) -> Result<Sample> {
    let RunSetup { bench_env, peer, work, .. } = *setup;
    let scenario = SCENARIOS.into_iter().find(|one| Some(one.name) == work.scenario.as_deref());
    let scenario = scenario.context("there is no such scenario")?;
    let cores = bench_env.cores.load.clone();
    // One thread serves both the clients and the servers.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let origin = runtime.block_on(QueueingOrigin::start(scenario, LENGTH_S, work.body))?;
    let tasks = runtime.handle().clone();
    let (_running, stopped) = tokio::sync::oneshot::channel::<()>();
    std::thread::spawn(move || crate::machine::pin(&cores).map(|()| runtime.block_on(stopped)));

    let first_targets = &origin.addresses[scenario.members(0.0, LENGTH_S)];
    let proxies = (0..scenario.balancers).map(|_| start(bench_env, peer, work, first_targets));
    let proxies = proxies.collect::<Result<Vec<_>>>()?;
    let addresses = proxies.iter().map(|proxy| proxy.address).collect();
    let arrivals = scenario.arrivals(LENGTH_S, SEED);
    let begun = *origin.shared.begun.get_or_init(Instant::now);
    let clients = tasks.spawn(clients::run(addresses, arrivals, begun, work.body));
    if first_targets.len() < scenario.servers {
        std::thread::sleep(Duration::from_secs_f64(LENGTH_S / 3.0));
        peer.configure(bench_env, work, &origin.addresses, proxies[0].address, 1)?;
        proxies[0].process.signal(peer.reload_signal());
    }
    let outcome = tasks.block_on(clients)?;
    let outcome = Outcome { requests: origin.shared.servers().requests.clone(), ..outcome };
    ensure!(!outcome.latencies.is_empty(), "no request has succeeded");
    ensure!(outcome.requests[0] > 0, "the first server has got no request");
    let ideal = simulate(scenario, LENGTH_S, SEED, |_| Ideal::default());
    let figures = vec![
        ("p99 ms", 0, outcome.percentile_ms(0.99)),
        ("ideal p99 ms", 0, ideal.percentile_ms(0.99)),
        ("failed %", 1, outcome.failed_percent()),
        ("p50 ms", 1, outcome.percentile_ms(0.5)),
        ("extra work %", 1, outcome.extra_work_percent()),
    ];
    // Failed requests are a result here, not a fault of the run.
    Ok(Sample { figures, busy: None, errors: 0 })
}
