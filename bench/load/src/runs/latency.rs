//! The latency that the proxy adds at moderate load.

use std::time::Duration;

use anyhow::Result;

use crate::generator::{OpenLoopPlan, START_DELAY};
use crate::load::{load, start_warm};
use crate::priority::RaisedPriority;
use crate::run_setup::{Proxy, RunSetup};
use crate::stats::usage::Sample;

/// A request that could not be sent within this time is given up; at half of saturation none should
/// be.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);
/// How busy the core of origin and load generator may be: beyond this, the results show how they
/// wait for each other.
const MAX_LOAD_CORE_USAGE: f64 = 0.7;
/// How long each rate is tried.
const TRIAL_DURATION: Duration = Duration::from_secs(1);

pub(super) fn measure(setup: &RunSetup<'_>) -> Result<Sample> {
    let proxy = start_warm(setup)?;
    let saturation = load(setup, &proxy, setup.seconds)?.per_second();

    // The priority is raised only now, since it would change the peak rate that wrk finds.
    let _priorities = if setup.work.priority {
        vec![RaisedPriority::of_origin(setup.origin)?, RaisedPriority::of_this_thread()]
    } else {
        Vec::new()
    };

    let plan = match setup.work.rate {
        Some(rate) => plan_for(setup, &proxy, rate),
        None => half_load(setup, &proxy, saturation)?,
    };

    let (through, used) = setup.measure_usage(&proxy, || plan.run(&setup.bench_env.cores.load))?;
    drop(proxy);
    let direct = OpenLoopPlan { address: setup.origin.address.into(), tls: None, ..plan.clone() }
        .run(&setup.bench_env.cores.load)?;
    let through_ms = |share| through.latency.percentile_ms(share);
    let direct_ms = |share| direct.latency.percentile_ms(share);
    let stats = vec![
        ("added p99 ms", 3, through_ms(0.99) - direct_ms(0.99)),
        ("added p50 ms", 3, through_ms(0.5) - direct_ms(0.5)),
        ("requests/s", 0, plan.per_second as f64),
        ("% of saturation", 0, plan.per_second as f64 * 100.0 / saturation),
        ("p50 ms", 3, through_ms(0.5)),
        ("p99 ms", 3, through_ms(0.99)),
        ("p99.9 ms", 3, through_ms(0.999)),
        ("origin p50 ms", 3, direct_ms(0.5)),
        ("origin p99 ms", 3, direct_ms(0.99)),
        ("CPU µs/request", 2, used.cpu_us / (plan.per_second as f64 * plan.length.as_secs_f64())),
    ];
    Ok(Sample {
        figures: stats,
        busy: Some(used.busy),
        errors: through.not_good() + direct.not_good(),
    })
}

fn plan_for(setup: &RunSetup<'_>, proxy: &Proxy, per_second: u64) -> OpenLoopPlan {
    let length = Duration::from_secs(setup.seconds.into());
    OpenLoopPlan { send_timeout: SEND_TIMEOUT, ..setup.plan(proxy.address, per_second, length) }
}

/// A plan for half of the highest rate that the proxy can serve; or for less, so that origin and
/// load generator are not the bottleneck.
fn half_load(setup: &RunSetup<'_>, proxy: &Proxy, saturation: f64) -> Result<OpenLoopPlan> {
    let mut plan = plan_for(setup, proxy, (saturation / 2.0) as u64);
    loop {
        let trial = OpenLoopPlan { length: TRIAL_DURATION, ..plan.clone() };
        let (_, used) = setup.measure_usage(proxy, || trial.run(&setup.bench_env.cores.load))?;

        // The usage is an average that includes the idle time before the first request.
        let loaded_share = TRIAL_DURATION.div_duration_f64(START_DELAY + TRIAL_DURATION);
        let usage = used.busy.load_cores / loaded_share;
        if usage <= MAX_LOAD_CORE_USAGE || plan.per_second < 1000 {
            return Ok(plan);
        }
        plan.per_second = (plan.per_second as f64 * MAX_LOAD_CORE_USAGE / usage * 0.95) as u64;
    }
}
