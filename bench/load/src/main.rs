//! `cargo xtask bench`: what a request costs, side by side with other proxies. The method is in
//! `bench/README.md`.
//!
//! Owns: the rows, the load, and the accounting and report of the results; the stress test; and
//! `cargo xtask compare`. Never shipped.
//!
//! Does not know: any crate of the product. It starts the binary like any user.
#![allow(clippy::print_stdout, reason = "what it prints is its result")]

mod batching;
mod check_client;
mod compare;
mod crawlers;
mod environment;
mod generator;
mod h3_client;
mod lines;
mod load;
mod machine;
mod options;
mod origin;
mod panics;
mod peers;
mod priority;
#[allow(dead_code, reason = "shared with the command line, which uses all of it")]
mod progress;
mod report;
mod rows;
mod run_setup;
mod runs;
mod site;
mod speed;
mod stats;
mod stress;
mod syscalls;
mod template;

use std::process::ExitCode;

use anyhow::{Result, ensure};
use clap::Parser;
use evenkeel_testkit::{ReservedPort, reserve_port};

use environment::BenchEnv;
use machine::CorePlacement;
use options::{BenchCommand, Options};
use origin::Origin;
use panics::catch_panic;
use peers::Peer;
use progress::Progress;
use report::page::{self, Page};
use report::summary::RowResults;
use report::table::PeerResults;
use rows::{Benchmark, RunKind};
use run_setup::RunSetup;
use speed::SpeedLog;

/// Fewer runs would not show whether a ratio is steady.
const MIN_PAIRED_RUNS: u32 = 3;

fn main() -> ExitCode {
    let options = Options::parse();
    let outcome = match &options.part {
        Some(BenchCommand::Stress(options)) => stress::run(options),
        Some(BenchCommand::Compare(options)) => compare::run(options),
        Some(BenchCommand::Crawlers(options)) => crawlers::run(options),
        Some(BenchCommand::Lines(options)) => lines::run(options),
        Some(BenchCommand::Tunnels(options)) => lines::tunnels::run(options),
        None if options.list => rows::all().map(|rows| {
            rows.iter().for_each(|row| println!("{:<12} {}", row.name, row.title));
        }),
        None => measure(&options),
    };
    if let Err(error) = outcome {
        eprintln!("bench: {error:#}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Measures the requested rows.
fn measure(options: &Options) -> Result<()> {
    let mut rows = rows::all()?;
    if !options.rows.is_empty() {
        // In the order in which they were named.
        let place = |row: &Benchmark| options.rows.iter().position(|name| *name == row.name);
        rows.retain(|row| place(row).is_some());
        rows.sort_by_key(place);
    } else if options.write {
        rows.retain(|row| row.published);
    }
    for row in rows.iter_mut().filter(|row| options.paired && runs::paired::suits(row)) {
        row.run = RunKind::PairedLoop;
    }
    if options.write && options.paired {
        ensure!(options.runs >= MIN_PAIRED_RUNS, "--write --paired needs {MIN_PAIRED_RUNS} runs");
        rows.retain(|row| row.run == RunKind::PairedLoop);
        ensure!(!rows.is_empty(), "none of these rows can be paired");
    }
    let peers = peers::find(&options.only, &options.extra)?;
    peers.iter().for_each(|peer| println!("{:<10} {}", peer.name, peer.version));
    let root = template::workspace_root();
    let page = options.write.then(|| Page::open(&root, &peers, &options.extra)).transpose()?;
    measure_rows(rows, |row| measure_row(row, &peers, options), speed::time_loop, page.as_ref())?;

    if options.write && options.rows.is_empty() {
        let tunnels =
            lines::tunnels::Options::published(options.extra.clone(), options.runs.into());
        lines::tunnels::run(&tunnels)?;
    }
    Ok(())
}

/// Measures and prints every row, even if earlier ones fail. The page is written at the end. It gets
/// times only if `time_loop` has shown a steady speed, and from paired runs only ratios.
fn measure_rows(
    rows: Vec<Benchmark>,
    measure: impl Fn(&Benchmark) -> Result<Vec<PeerResults>>,
    time_loop: impl Fn() -> Result<f64>,
    page: Option<&Page>,
) -> Result<()> {
    let mut speed = SpeedLog::default();
    if page.is_some() {
        speed.add(time_loop()?);
    }

    let mut results: Vec<RowResults> =
        rows.into_iter().map(|row| RowResults { row, entries: Vec::new() }).collect();
    let mut failed = Vec::new();
    for RowResults { row, entries } in &mut results {
        println!("\n{}: {}\n{}", row.name, row.title, row.about);
        match catch_panic(|| measure(row)) {
            Ok(measured) => {
                *entries = measured;
                println!("{}", report::table::text(&report::table::of(entries)));
                report::table::call_lists(entries).iter().for_each(|list| println!("{list}"));
                report::goals::of(row, entries).iter().for_each(|result| println!("{result}"));
            }
            Err(error) => println!("FAILED: {error:#}"),
        }
        if entries.is_empty() || entries.iter().any(|e| e.error.is_some() || e.errors() > 0) {
            failed.push(row.name.clone());
        }
        if page.is_some() {
            speed.add(time_loop()?);
        }
    }
    if let Some(page) = page {
        if results.iter().all(|results| results.row.run == RunKind::PairedLoop) {
            page.write_ratios(&results, &speed)?;
        } else {
            speed.check()?;
            page.write(&results)?;
        }
        println!("\nwritten to {}", page::PATH);
    }
    ensure!(failed.is_empty(), "rows with failures or errors: {}", failed.join(", "));
    Ok(())
}

/// Runs the peers in turn, and starts each round with another one.
fn measure_row(row: &Benchmark, peers: &[Peer], options: &Options) -> Result<Vec<PeerResults>> {
    // The cores are the same for all variants of a row.
    let bench_env = BenchEnv::new(if row.variants[0].shared_cores {
        CorePlacement::Shared
    } else {
        CorePlacement::Separate
    })?;
    let ports: Vec<ReservedPort> = row.variants.iter().map(|_| reserve_port()).collect();
    let origins =
        row.variants.iter().zip(&ports).map(|(work, port)| Origin::start(&bench_env, work, port));
    let origins = origins.collect::<Result<Vec<_>>>()?;
    let Options { seconds, warmup, .. } = *options;
    let run = |entry: &mut PeerResults, is_traced: bool| {
        if entry.error.is_some() {
            return;
        }
        let peer = &entry.peer;
        let work = &row.variants[entry.variant];
        let origin = &origins[entry.variant];
        let setup = RunSetup {
            bench_env: &bench_env,
            peer,
            work,
            first: (if work.common_policy.is_some() { peer } else { &peers[0] }, &row.variants[0]),
            origin,
            seconds,
            warmup,
        };
        let done = if is_traced {
            catch_panic(|| runs::closed_loop::calls(&setup)).map(|calls| entry.calls = Some(calls))
        } else {
            catch_panic(|| runs::measure(row.run, &setup)).map(|sample| entry.samples.push(sample))
        };
        entry.error = done.err().map(|error| format!("{error:#}"));
    };
    let mut entries = Vec::new();
    for (variant, work) in row.variants.iter().enumerate() {
        for peer in peers
            .iter()
            .filter(|peer| peer.supports(work))
            .flat_map(|peer| peer.with_algorithms(work))
        {
            let label = work.label.clone();
            let samples = Vec::new();
            entries.push(PeerResults { peer, variant, label, samples, error: None, calls: None });
        }
    }
    ensure!(!entries.is_empty(), "none of these peers supports this row");

    entries.retain(|entry| options.selects_variant(&entry.label));
    let count = entries.len();
    ensure!(count > 0, "--variants selects nothing in this row");
    let measured = count * row.runs.unwrap_or(options.runs) as usize;
    let traced = if options.syscalls && matches!(row.run, RunKind::ClosedLoop | RunKind::Workers) {
        count
    } else {
        0
    };
    let progress = Progress::counted(&row.name, (measured + traced) as u64);
    for turn in 0..measured + traced {
        run(&mut entries[(turn / count + turn) % count], turn >= measured);
        progress.set(turn as u64 + 1);
    }

    if row.run == RunKind::PairedLoop {
        for variant in entries.chunk_by_mut(|one, other| one.variant == other.variant) {
            let samples = variant.iter_mut().flat_map(|entry| &mut entry.samples);
            runs::paired::correct_for_speed(samples);
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use evenkeel_testkit::TempDir;

    use super::*;
    use crate::peers::tests::peer;
    use crate::report::summary::tests::results;
    use crate::report::table::tests::entry;

    fn copy_of_page(root: &TempDir) -> (Page, std::path::PathBuf) {
        let path = root.path().join(page::PATH);
        fs::create_dir(root.path().join("docs")).unwrap();
        fs::copy(template::workspace_root().join(page::PATH), &path).unwrap();
        (Page::open(root.path(), &[peer("evenkeel")], &[]).unwrap(), path)
    }

    #[test]
    fn a_failing_row_does_not_lose_the_results_of_other_rows() {
        let root = TempDir::new();
        let (page, path) = copy_of_page(&root);
        let ends_with = |name: &str, end: &str| {
            let text = fs::read_to_string(&path).unwrap();
            text.lines().any(|line| line.contains(&format!("(`{name}`)")) && line.ends_with(end))
        };
        let good = "| 5.00 | 5.00–5.00 | 0.50 | – |  |";
        let measure = |row: &Benchmark| {
            ensure!(row.name != "tcp-bulk", "iperf3 is not installed");
            assert_ne!(row.name, "reload", "a panic in a row");
            let mut entries = vec![entry("evenkeel", 0, &[5.0]), entry("nginx", 0, &[10.0])];
            entries[1].samples[0].errors = u64::from(row.name == "h2");
            Ok(entries)
        };
        let names = ["http1", "tcp-bulk", "reload", "h2", "idle"];
        let rows = names.map(|name| results(name, Vec::new()).row);
        let error = measure_rows(rows.into(), measure, || Ok(1.0), Some(&page)).unwrap_err();
        assert_eq!(error.to_string(), "rows with failures or errors: tcp-bulk, reload, h2");
        let ends = [good, "| not measured |", "| not measured |", "| errors (nginx) |", good];
        for (name, end) in names.into_iter().zip(ends) {
            assert!(ends_with(name, end), "{name}");
        }
    }

    #[test]
    fn nothing_is_published_if_the_speed_varies_by_more_than_a_fifth() {
        for (last_seconds, is_published) in [(1.19, true), (1.21, false), (0.8, false)] {
            let root = TempDir::new();
            let (page, path) = copy_of_page(&root);
            let before = fs::read_to_string(&path).unwrap();
            let rows = ["http1", "h2"].map(|name| results(name, Vec::new()).row);
            let times = std::cell::RefCell::new(vec![last_seconds, 1.0, 1.0]);

            let measure = |_: &Benchmark| Ok(vec![entry("evenkeel", 0, &[5.0])]);
            let time_loop = || Ok(times.borrow_mut().pop().unwrap());
            let outcome = measure_rows(rows.into(), measure, time_loop, Some(&page));

            assert_eq!(outcome.is_ok(), is_published, "{last_seconds}");
            assert_eq!(fs::read_to_string(&path).unwrap() != before, is_published);
        }
    }

    #[test]
    fn paired_runs_publish_ratios_and_no_times_whatever_the_speed() {
        let root = TempDir::new();
        let (page, path) = copy_of_page(&root);
        let row = Benchmark { run: RunKind::PairedLoop, ..results("http1", Vec::new()).row };
        let times = std::cell::RefCell::new(vec![0.02, 0.01]);

        let measure =
            |_: &Benchmark| Ok(vec![entry("evenkeel", 0, &[123.0]), entry("nginx", 0, &[246.0])]);
        let time_loop = || Ok(times.borrow_mut().pop().unwrap());
        measure_rows(vec![row], measure, time_loop, Some(&page)).unwrap();

        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains("(`http1`) | 0.50 (0.50–0.50) | – |"), "{text}");
        assert!(text.contains("from 10.0 to 20.0 ms") && !text.contains("123.0"), "{text}");
    }
}
