//! Differences far below the noise of a machine. A peer runs together with Evenkeel (or with
//! itself), and they take turns so quickly that both meet the same changes of speed.

use std::thread::{ScopedJoinHandle, scope, sleep};
use std::time::Duration;

use anyhow::{Result, anyhow};
use evenkeel_testkit::signal::{SIGCONT, SIGSTOP};

use crate::load::{load, start_warm};
use crate::rows::{Benchmark, OriginKind, RunKind};
use crate::run_setup::{Proxy, RunSetup};
use crate::stats::usage::{ADDED_COLUMN, ProcessGroupUsage, Sample, cpu_us, median};

/// Long enough for hundreds of requests.
const VARIANT_TURN: Duration = Duration::from_millis(10);
/// A turn begins with cold caches and a burst of requests, which different programs handle differently.
/// In a turn of this length, that is a small part of the work.
const PEER_TURN: Duration = Duration::from_millis(100);

/// Whether `--paired` applies to a row. The workers of php-fpm would wait for the proxy that is stopped.
pub(crate) fn suits(row: &Benchmark) -> bool {
    row.run == RunKind::ClosedLoop && row.variants.iter().all(|work| work.origin != OriginKind::Php)
}

/// One run of a closed-loop row, for [`correct_for_speed`].
pub(super) fn measure_loop(setup: &RunSetup<'_>) -> Result<Sample> {
    let same_variant = RunSetup { first: (setup.first.0, setup.work), ..*setup };
    let [reference, own] = run_pair(&same_variant, PEER_TURN)?;

    let mut figures =
        vec![("CPU µs/request", 2, own.all_us), ("reference µs", 2, reference.all_us)];
    figures.extend(setup.work.compress.as_ref().map(|_| ("kB/response", 1, own.bytes / 1e3)));
    figures.push(("peak MiB", 1, own.peak_mib));
    Ok(Sample { figures, busy: None, errors: reference.errors + own.errors })
}

/// Scales the CPU times of a variant's runs to the machine's median speed. The reference does the same
/// work in every run, so its own CPU time shows the speed during that run.
pub(crate) fn correct_for_speed<'s>(samples: impl Iterator<Item = &'s mut Sample>) {
    let samples: Vec<_> = samples.collect();
    let reference_us = |sample: &Sample| sample.figures[1].2;
    let usual_us = median(samples.iter().map(|sample| reference_us(sample)));

    for sample in samples {
        sample.figures[0].2 *= usual_us / reference_us(sample);
    }
}

pub(super) fn measure(setup: &RunSetup<'_>) -> Result<Sample> {
    let [first, own] = run_pair(setup, VARIANT_TURN)?;
    let mut stats = vec![
        ("× the first variant", 3, own.all_us / first.all_us),
        (ADDED_COLUMN, 2, own.all_us - first.all_us),
        ("CPU µs/request", 2, own.all_us),
    ];
    if setup.work.common_policy.is_some() {
        // A ratio would favour the proxy that is slowest without the policy.
        stats.swap(0, 1);
    }
    stats.extend(
        setup.work.tunnel.map(|_| ("the node alone, × the first", 3, own.proxy_us / first.all_us)),
    );
    Ok(Sample { figures: stats, busy: None, errors: first.errors + own.errors })
}

/// The costs of the first variant and of this one.
fn run_pair(setup: &RunSetup<'_>, turn: Duration) -> Result<[Cost; 2]> {
    let setups = [RunSetup { peer: setup.first.0, work: setup.first.1, ..*setup }, *setup];
    let proxies = [start_warm(&setups[0])?, start_warm(&setups[1])?];
    let [first, own] = scope(|threads| {
        let setups = &setups;
        let proxies = &proxies;
        let loads = [0, 1].map(|at| threads.spawn(move || cost(&setups[at], &proxies[at])));
        for at in [0, 1]
            .into_iter()
            .cycle()
            .take_while(|_| !loads.iter().all(ScopedJoinHandle::is_finished))
        {
            proxies[at].processes().for_each(|process| process.signal_group(SIGSTOP));
            proxies[1 - at].processes().for_each(|process| process.signal_group(SIGCONT));
            sleep(turn);
        }
        loads.map(|load| load.join().map_err(|_| anyhow!("the load has panicked")))
    });
    Ok([first??, own??])
}

/// What a request costs.
struct Cost {
    proxy_us: f64,
    /// With its agent.
    all_us: f64,
    /// Received by the client.
    bytes: f64,
    /// Of the whole proxy, without its agent.
    peak_mib: f64,
    errors: u64,
}

fn cost(setup: &RunSetup<'_>, proxy: &Proxy) -> Result<Cost> {
    let used =
        || proxy.processes().map(|process| cpu_us(process.pid())).collect::<Result<Vec<_>>>();
    let before = used()?;
    let loaded = load(setup, proxy, setup.seconds)?;
    let each: Vec<_> = used()?
        .iter()
        .zip(before)
        .map(|(now, before)| (now - before) / loaded.requests as f64)
        .collect();
    Ok(Cost {
        proxy_us: each[0],
        all_us: each.iter().sum(),
        bytes: loaded.bytes as f64 / loaded.requests as f64,
        peak_mib: ProcessGroupUsage::of(proxy.process.pid())?.peak_mib,
        errors: loaded.errors,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::{self, Goal};

    #[test]
    fn a_slow_run_does_not_count_against_its_peer() {
        let sample = |(own, reference)| Sample {
            figures: vec![("own", 2, own), ("reference", 2, reference)],
            ..Sample::default()
        };
        let mut samples = [(10.0, 10.0), (24.0, 20.0), (4.0, 5.0)].map(sample);

        correct_for_speed(samples.iter_mut());
        assert_eq!(samples.map(|sample| sample.figures[0].2), [10.0, 12.0, 8.0]);
    }

    /// The other columns differ from those of an unpaired run.
    #[test]
    fn aims_of_rows_that_can_be_paired_are_about_cpu_time() {
        for row in rows::all().unwrap().into_iter().filter(suits) {
            let is_about_cpu = |aim: &Goal| {
                matches!(aim, Goal::OfBestPeer(0, _) | Goal::OfNginx(_) | Goal::Growth(_))
            };
            assert!(row.aims.iter().all(is_about_cpu), "{}", row.name);
        }
    }
}
