//! What processes and cores used, from `/proc`.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use procfs::process::all_processes;
use procfs::{CurrentSI, KernelStats, ticks_per_second};

use crate::machine::Cores;

/// The name of a figure that is the difference from the first variant, in which it is only noise.
pub(crate) const ADDED_COLUMN: &str = "added µs";

/// The usage between two moments.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResourceUsage {
    /// User and system time of all processes and threads of the proxy.
    pub(crate) cpu_us: f64,
    /// Its peak memory since it started.
    pub(crate) peak_mib: f64,
    pub(crate) busy: CoreUsage,
}

/// How busy the cores were, as shares from 0 to 1.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CoreUsage {
    /// The share of its cores that the proxy itself used.
    pub(crate) proxy_share: f64,
    /// The proxy's cores, by any process.
    pub(crate) proxy_cores: f64,
    /// The cores of origin and load generator.
    pub(crate) load_cores: f64,
    /// Whether these are the same cores.
    pub(crate) shared: bool,
}

/// The usage of a process group.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProcessGroupUsage {
    /// User and system time, in clock ticks.
    ticks: u64,
    /// Current memory; shared pages count once per process.
    pub(crate) rss_mib: f64,
    /// Of that, what is not a page of a file, such as code.
    pub(crate) own_mib: f64,
    /// The sum of the peaks of its processes.
    pub(crate) peak_mib: f64,
}

/// The result of one run.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sample {
    /// Column name, decimal places and value of each figure. The first one is compared and
    /// published; lower is better there.
    pub(crate) figures: Vec<(&'static str, usize, f64)>,
    /// If cores were observed.
    pub(crate) busy: Option<CoreUsage>,
    /// Connect, read, write and status errors, wrong bodies and timeouts.
    pub(crate) errors: u64,
}

/// Runs `work`; also returns what the proxy with this process group and the cores used in the
/// meantime.
pub(crate) fn measure_usage<T>(
    proxy: u32,
    cores: &Cores,
    work: impl FnOnce() -> Result<T>,
) -> Result<(T, ResourceUsage)> {
    let snapshot = || {
        let group = ProcessGroupUsage::of(proxy)?;
        let proxy_idle = idle(&cores.proxy)?;
        let load_idle = idle(&cores.load)?;
        anyhow::Ok(UsageSnapshot { group, proxy_idle, load_idle })
    };
    let begun = Instant::now();
    let before = snapshot()?;
    let done = work()?;
    let took = begun.elapsed().as_secs_f64();
    Ok((done, snapshot()?.since(&before, took, cores)))
}

/// The counters at one moment; the cores' are in seconds.
struct UsageSnapshot {
    group: ProcessGroupUsage,
    proxy_idle: f64,
    load_idle: f64,
}

impl UsageSnapshot {
    fn since(&self, before: &Self, took_s: f64, cores: &Cores) -> ResourceUsage {
        let cpu_s =
            self.group.ticks.saturating_sub(before.group.ticks) as f64 / ticks_per_second() as f64;
        let busy = CoreUsage {
            proxy_share: cpu_s / took_s / cores.proxy.len() as f64,
            proxy_cores: 1.0 - (self.proxy_idle - before.proxy_idle) / took_s,
            load_cores: 1.0 - (self.load_idle - before.load_idle) / took_s,
            shared: cores.proxy == cores.load,
        };
        ResourceUsage { cpu_us: cpu_s * 1e6, peak_mib: self.group.peak_mib, busy }
    }
}

/// How long the present threads of a process group have run, far more exactly than
/// [`measure_usage`] knows it. In nginx, the process that was started does none of the work.
pub(crate) fn cpu_us(group: u32) -> Result<f64> {
    let mut threads = Vec::new();
    for process in all_processes()?.flatten() {
        if process.stat().is_ok_and(|stat| u32::try_from(stat.pgrp) == Ok(group)) {
            threads.extend(process.tasks()?.flatten());
        }
    }
    ensure!(!threads.is_empty(), "the proxy is gone");
    Ok(threads
        .iter()
        .filter_map(|thread| thread.schedstat().ok())
        .map(|times| times.sum_exec_runtime as f64 / 1e3)
        .sum())
}

/// How many seconds since boot these cores were idle, on average.
pub(crate) fn idle(cores: &[usize]) -> Result<f64> {
    let times = KernelStats::current()?.cpu_time;
    let idle =
        |core: &usize| times.get(*core).map(|time| time.idle + time.iowait.unwrap_or_default());
    let ticks: u64 =
        cores.iter().map(idle).sum::<Option<u64>>().context("/proc/stat lacks a core")?;
    Ok(ticks as f64 / ticks_per_second() as f64 / cores.len() as f64)
}

/// The median of some numbers; 0 if there are none.
pub(crate) fn median(numbers: impl IntoIterator<Item = f64>) -> f64 {
    let mut sorted: Vec<f64> = numbers.into_iter().collect();
    sorted.sort_by(f64::total_cmp);
    let at = |index: usize| sorted.get(index).copied().unwrap_or_default();
    f64::midpoint(at(sorted.len().saturating_sub(1) / 2), at(sorted.len() / 2))
}

/// The lowest and the highest value.
pub(crate) fn extremes(values: impl Iterator<Item = f64>) -> [f64; 2] {
    let widen = |[low, high]: [f64; 2], value: f64| [low.min(value), high.max(value)];
    values.fold([f64::INFINITY, f64::NEG_INFINITY], widen)
}

impl ProcessGroupUsage {
    /// The current usage of all processes in a group.
    pub(crate) fn of(group: u32) -> Result<Self> {
        let mut found = Self::default();
        for process in all_processes()?.flatten() {
            // A process that has just ended does not count.
            let stat = process.stat().ok().filter(|stat| u32::try_from(stat.pgrp) == Ok(group));
            let Some((stat, status)) = stat.and_then(|stat| Some((stat, process.status().ok()?)))
            else {
                continue;
            };
            let mib = |kib: Option<u64>| kib.unwrap_or_default() as f64 / 1024.0;
            found.ticks += stat.utime + stat.stime;
            found.rss_mib += mib(status.vmrss);
            found.own_mib += mib(status.vmrss) - mib(status.rssfile);
            found.peak_mib += mib(status.vmhwm);
        }
        ensure!(found.rss_mib > 0.0, "the proxy is gone");
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_take_the_middle() {
        assert_eq!(
            (median([3.0, 1.0, 2.0]), median([4.0, 1.0, 2.0, 3.0]), median([])),
            (2.0, 2.5, 0.0)
        );
    }

    #[test]
    fn usage_is_the_difference_of_two_snapshots() {
        let snapshot = |seconds: u64, peak_mib, proxy_idle, load_idle| {
            let group = ProcessGroupUsage {
                ticks: seconds * ticks_per_second(),
                peak_mib,
                ..ProcessGroupUsage::default()
            };
            UsageSnapshot { group, proxy_idle, load_idle }
        };
        let before = snapshot(1, 1.0, 7.0, 9.0);
        let after = snapshot(2, 2.0, 7.5, 9.0);
        let ResourceUsage { cpu_us, peak_mib, busy } =
            after.since(&before, 2.0, &Cores { proxy: vec![0], load: vec![1] });
        assert_eq!((cpu_us, peak_mib), (1e6, 2.0));
        assert_eq!(
            (busy.proxy_share, busy.proxy_cores, busy.load_cores, busy.shared),
            (0.5, 0.75, 1.0, false)
        );
        let both = after.since(&before, 2.0, &Cores { proxy: vec![0, 1], load: vec![0, 1] }).busy;
        assert_eq!((both.proxy_share, both.shared), (0.25, true));
    }

    #[test]
    fn usage_of_a_busy_process_is_measured() {
        // In a group of its own: in ours, others may come and go.
        let mut command = evenkeel_testkit::command("sh");
        command.args(["-c", "while :; do :; done"]);
        let busy = evenkeel_testkit::ChildProcess::spawn(command).unwrap();
        let group = || ProcessGroupUsage::of(busy.pid()).unwrap();
        let compute = || {
            // Read here, so that both ticks fall into what is measured.
            let before = group().ticks;
            while group().ticks < before + 2 {}
            Ok(())
        };
        let (_, used) = measure_usage(busy.pid(), &Cores::for_tests(), compute).unwrap();
        assert!(
            used.cpu_us > 0.0
                && used.busy.proxy_share > 0.0
                && used.peak_mib > 0.0
                && used.busy.shared
        );
        let now = group();
        assert!(now.peak_mib >= now.rss_mib, "{now:?}");
        assert!(ProcessGroupUsage::of(u32::MAX).is_err());
    }
}
