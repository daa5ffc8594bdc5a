//! `cargo xtask bench lines`: how long visitors wait on lines with a delay, a queue and losses. The
//! method is in `bench/README.md`.

mod browser;
mod client;
mod line;
pub(crate) mod origin;
mod qpack;
mod rows;
mod site;
mod ssh;
pub(crate) mod tunnels;

use std::path::PathBuf;
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum, value_parser};

use crate::panics::catch_panic;
use crate::peers::{self, Peer, named_path};
use crate::report::table;
use crate::stats::usage::{cpu_us, median};
use client::Version;
use line::Line;
use rows::Row;
use site::Site;

const PEER_KINDS: [&str; 4] = ["evenkeel", "caddy", "haproxy", "nginx"];
/// A proxy that uses this share of a core during a whole run was probably saturated in a part of it.
const BUSY_SHARE: f64 = 0.4;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// What to measure; all by default
    rows: Vec<Row>,
    /// The lines to emulate
    #[arg(long, value_delimiter = ',', default_value = "fibre,far,mobile,slow")]
    lines: Vec<Line>,
    /// The clients' HTTP versions
    #[arg(long, value_delimiter = ',', default_value = "h1,h2,h3")]
    versions: Vec<Version>,
    /// Measure only these proxies
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<String>,
    /// Add or replace a proxy, such as the last release: evenkeel-previous=PATH; may be repeated
    #[arg(long, value_name = "NAME=PATH", value_parser = named_path)]
    peer: Vec<(String, PathBuf)>,
    /// The runs of each proxy, each with another seed for the losses
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = value_parser!(u64).range(1..))]
    runs: u64,
    /// How many runs are in progress at once, each on its own line; use 1 for fast lines
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u32).range(1..=32))]
    jobs: u32,
}

/// Measures the rows, and prints a table for each row and line.
///
/// # Errors
/// If a run has failed.
pub(crate) fn run(options: &Options) -> Result<()> {
    let mut peers = peers::find(&options.only, &options.peer)?;
    peers.retain(|peer| PEER_KINDS.contains(&peer.kind));
    peers.iter().for_each(|peer| println!("{:<18} {}", peer.name, peer.version));
    println!("Medians and ranges of {} runs. * marks a proxy that was short of CPU.", options.runs);

    let rows = if options.rows.is_empty() { Row::value_variants() } else { &options.rows };
    let mut failures = 0;
    for &row in rows {
        for &line in options.lines.iter().filter(|line| row.runs_on(**line)) {
            let mut trials = plan_trials(row, line, &peers, options);
            run_trials(&mut trials, options.jobs);
            failures += trials.iter().filter(|trial| trial.figures.is_empty()).count();

            if !trials.is_empty() {
                println!("\n{} on {}", name(&row), name(&line));
                print_table(row, &trials, &peers);
            }
        }
    }

    ensure!(failures == 0, "{failures} runs have failed");
    Ok(())
}

/// One run, with a new line and a new proxy.
struct Trial<'t> {
    row: Row,
    line: Line,
    version: Version,
    peer: &'t Peer,
    seed: u64,
    /// Empty unless it has succeeded.
    figures: Vec<f64>,
    is_busy: bool,
}

impl Trial<'_> {
    fn run(&mut self) -> Result<()> {
        let site = Site::start(
            self.peer,
            self.line.plan(self.seed),
            self.version,
            self.row == Row::Target,
        )?;
        let cpu_before_us = cpu_us(site.proxy.pid())?;
        let begun = Instant::now();

        let figures = self.row.measure(&site, self.line.bulk_bytes())?;

        let cpu_seconds = (cpu_us(site.proxy.pid())? - cpu_before_us) / 1e6;
        self.is_busy = cpu_seconds > BUSY_SHARE * begun.elapsed().as_secs_f64();
        self.figures = figures;
        Ok(())
    }
}

/// The proxies take turns, so that a busy machine slows them alike.
fn plan_trials<'t>(row: Row, line: Line, peers: &'t [Peer], options: &Options) -> Vec<Trial<'t>> {
    let mut trials = Vec::new();
    for seed in 0..options.runs {
        for &version in &options.versions {
            for peer in peers.iter().filter(|peer| row.supports(peer, version)) {
                trials.push(Trial {
                    row,
                    line,
                    version,
                    peer,
                    seed,
                    figures: Vec::new(),
                    is_busy: false,
                });
            }
        }
    }
    trials
}

fn run_trials(trials: &mut [Trial<'_>], jobs: u32) {
    let waiting = Mutex::new(trials.iter_mut());
    let next = || waiting.lock().ok()?.next();

    thread::scope(|threads| {
        for _ in 0..jobs {
            threads.spawn(|| {
                while let Some(trial) = next() {
                    if let Err(error) = catch_panic(|| trial.run()) {
                        println!(
                            "FAILED: {}, {}: {error:#}",
                            trial.peer.name,
                            name(&trial.version)
                        );
                    }
                }
            });
        }
    });
}

fn print_table(row: Row, trials: &[Trial<'_>], peers: &[Peer]) {
    let mut lines = Vec::new();
    for (index, figure) in row.figures().iter().enumerate() {
        for version in Version::value_variants() {
            let of_version = trials.iter().filter(|trial| trial.version == *version);
            if of_version.clone().next().is_none() {
                continue;
            }

            let mut cells = vec![("figure", format!("{figure}, {}", name(version)))];
            for peer in peers {
                let runs: Vec<_> =
                    of_version.clone().filter(|trial| trial.peer.name == peer.name).collect();
                cells.push((&peer.name, cell(&runs, index)));
            }
            lines.push(cells);
        }
    }
    println!("{}", table::text(&table::with_heads(lines)));
}

fn cell(runs: &[&Trial<'_>], index: usize) -> String {
    let figures: Option<Vec<f64>> =
        runs.iter().map(|run| run.figures.get(index).copied()).collect();
    let Some(mut figures) = figures else { return "failed".to_owned() };
    figures.sort_by(f64::total_cmp);

    let mark = if runs.iter().any(|run| run.is_busy) { "*" } else { "" };
    match figures[..] {
        [] => "-".to_owned(),
        [only] => format!("{only:.0}{mark}"),
        [least, .., most] => format!("{:.0}{mark} ({least:.0}-{most:.0})", median(figures)),
    }
}

/// The name of a value on the command line.
fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}
