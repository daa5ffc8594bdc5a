//! `cargo xtask compare`: what clients and targets see through this build, the last release and
//! HAProxy. The method is in `bench/README.md`.
//!
//! The three programs run a situation at the same time, so that a busy machine slows them alike.
//! Situations with findings run again. A finding is reported if it recurs in every round, and the mean
//! of further runs confirms it.

mod certificates;
mod client;
mod judge;
mod network;
mod situation;
mod target;
mod trial;
mod wire;

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, value_parser};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::environment::{BenchEnv, installed};
use crate::h3_client::block_on;
use crate::machine::CorePlacement;
use crate::peers::Peer;
use crate::progress::Progress;
use crate::report::table;
use certificates::Certificates;
use judge::{Finding, IntendedDifferences, Observation};
use network::Network;
use situation::{Feature, Situation, variant_name};

/// In how many rounds a finding must occur.
const ROUNDS: u32 = 3;
/// How many more runs enter the mean. Among hundreds of situations, chance alone often lets one exceed
/// a margin in every round.
const FURTHER_RUNS: usize = 12;
/// How many situations are in progress for each one that sends load.
const THREADS_PER_JOB: u32 = 4;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The binary to judge; cargo xtask compare builds it unless it is given
    #[arg(long, value_name = "PATH")]
    binary: PathBuf,
    /// The binary of the last release; cargo xtask compare builds it unless it is given
    #[arg(long, value_name = "PATH")]
    previous: PathBuf,
    /// HAProxy's binary, instead of the installed one
    #[arg(long, value_name = "PATH")]
    haproxy: Option<PathBuf>,
    /// Chooses the situations that mix many features
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Run only this situation, such as tcp+client-tls+limit; may be repeated
    #[arg(long, value_name = "NAME")]
    situation: Vec<Situation>,
    /// Run only the situations with a fault of the network
    #[arg(long, conflicts_with = "situation")]
    network_faults: bool,
    /// How many situations send load at once; further ones wait for probes meanwhile
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = value_parser!(u32).range(1..=8))]
    jobs: u32,
    /// Situations that have not started after this time fail
    #[arg(long, value_name = "N", default_value_t = 9, value_parser = value_parser!(u64).range(1..=600))]
    minutes: u64,
    /// Print all measurements, not only the findings
    #[arg(long)]
    verbose: bool,
}

/// Runs the situations, and prints the findings.
///
/// # Errors
/// If there are findings, or a situation could not be measured.
pub(crate) fn run(options: &Options) -> Result<()> {
    let comparison = Comparison::new(options)?;
    let situations = chosen_situations(options)?;
    let total = situations.len();
    let [ours, previous, haproxy] = comparison.peers.each_ref().map(|peer| &peer.version);
    println!("{ours} against {previous} and {haproxy}; seed {}", options.seed);

    let mut open: Vec<Case> = situations.into_iter().map(Case::new).collect();
    for round in 1..=ROUNDS {
        comparison.run_round(round, &mut open);
        open.retain(|case| !case.has_passed());

        // Later rounds run fewer situations at once, which disturb each other less.
        let permits = &comparison.cpu_permits;
        permits.forget_permits(permits.available_permits() / 2);
    }

    comparison.check_means(&mut open);
    open.retain(|case| !case.has_passed());

    print_cases(&open);
    let seconds = comparison.begun.elapsed().as_secs();
    println!("{} of {total} situations passed in {seconds} s", total - open.len());
    ensure!(open.is_empty(), "to examine a situation, add --verbose --situation NAME");
    Ok(())
}

fn chosen_situations(options: &Options) -> Result<Vec<Situation>> {
    const REQUIREMENTS: &str = "faults of the network need root, ip and nft";

    let mut situations = if options.network_faults {
        situation::network_faults()
    } else {
        options.situation.clone()
    };
    if situations.is_empty() {
        situations = situation::generate(options.seed);
        if Network::is_available() {
            situations.extend(situation::network_faults());
        } else {
            eprintln!("warning: {REQUIREMENTS}, so they are left out");
        }
    }

    let has_faults = situations.iter().any(Situation::has_network_fault);
    ensure!(!has_faults || Network::is_available(), REQUIREMENTS);
    Ok(situations)
}

struct Comparison<'c> {
    options: &'c Options,
    /// This build comes first.
    peers: [Peer; 3],
    bench_env: BenchEnv,
    certificates: Arc<Certificates>,
    intended: IntendedDifferences,
    /// Limits the situations that compute, so that they do not make each other time out.
    cpu_permits: Arc<Semaphore>,
    begun: Instant,
}

/// What each program showed in one run of a situation, in the order of [`Comparison::peers`].
type Run = Vec<Observation>;

/// A situation, and its results so far.
struct Case {
    situation: Situation,
    runs: Vec<Run>,
    /// What occurred in every round that was measured; `None` if none was.
    findings: Option<Vec<Finding>>,
    /// Why the latest round was not measured.
    error: Option<anyhow::Error>,
}

impl<'c> Comparison<'c> {
    fn new(options: &'c Options) -> Result<Self> {
        let haproxy = options.haproxy.clone().map_or_else(|| installed("haproxy"), Ok)?;
        let peers = [
            Peer::new("evenkeel", options.binary.clone())?,
            Peer::new("evenkeel-previous", options.previous.clone())?,
            Peer::new("haproxy", haproxy)?,
        ];

        let bench_env = BenchEnv::new(CorePlacement::Shared)?;
        let certificates = Arc::new(Certificates::issue(&bench_env)?);
        let intended = IntendedDifferences::load()?;
        let cpu_permits = Arc::new(Semaphore::new(options.jobs as usize));
        Ok(Self {
            options,
            peers,
            bench_env,
            certificates,
            intended,
            cpu_permits,
            begun: Instant::now(),
        })
    }

    fn run_round(&self, round: u32, cases: &mut [Case]) {
        let progress = Progress::counted(&format!("round {round}"), cases.len() as u64);
        let done = AtomicU64::new(0);
        let run_case = |case: &mut Case| {
            let run = self.measure(&case.situation);
            case.runs.extend(run.as_ref().ok().cloned());
            case.update(run.map(|run| self.judge(&case.situation, &run)));
            progress.set(done.fetch_add(1, Relaxed) + 1);
        };

        let (waiting, others): (Vec<_>, Vec<_>) =
            cases.iter_mut().partition(|case| case.situation.has_network_fault());
        let queue = Mutex::new(others.into_iter());

        thread::scope(|scope| {
            // Situations with a fault of the network hardly compute, so they all run at once.
            for case in waiting {
                scope.spawn(|| run_case(case));
            }
            for _ in 0..self.options.jobs * THREADS_PER_JOB {
                scope.spawn(|| {
                    while let Some(case) = take_next(&queue) {
                        run_case(case);
                    }
                });
            }
        });
    }

    /// Runs the situations [`FURTHER_RUNS`] more times, and drops the findings that the mean of all
    /// their runs does not confirm.
    fn check_means(&self, cases: &mut [Case]) {
        // Timers decide the results of network faults, and each such run takes minutes.
        let cases: Vec<&mut Case> = cases
            .iter_mut()
            .filter(|case| case.findings.is_some() && !case.situation.has_network_fault())
            .collect();
        let mut repeats: Vec<Case> = cases
            .iter()
            .flat_map(|case| std::iter::repeat_n(case.situation.clone(), FURTHER_RUNS))
            .map(Case::new)
            .collect();
        self.run_round(ROUNDS + 1, &mut repeats);

        let names = self.peers.each_ref().map(name_in_findings);
        for (case, repeats) in cases.into_iter().zip(repeats.chunks_mut(FURTHER_RUNS)) {
            case.check_means(repeats, &names);
        }
    }

    /// Runs a situation once.
    fn measure(&self, situation: &Situation) -> Result<Run> {
        let permit = block_on(async { Ok(Arc::clone(&self.cpu_permits).acquire_owned().await?) })?;
        let limit = Duration::from_mins(self.options.minutes);
        ensure!(self.begun.elapsed() < limit, "the time is up; on a busy machine, raise --minutes");

        // HAProxy does not balance UDP, and by default stays with a primary that passes its probes.
        let has_haproxy = !situation.has(Feature::Udp) && !situation.has(Feature::FailingPrimary);
        let peers = if has_haproxy { &self.peers[..] } else { &self.peers[..2] };
        let observations = thread::scope(|scope| {
            let mut trials = Vec::new();
            for (peer, permit) in
                peers.iter().zip(std::iter::repeat_n(Arc::new(permit), peers.len()))
            {
                trials.push(scope.spawn(move || self.observe(peer, situation, permit)));
            }

            let results = trials.into_iter().map(|trial| trial.join().ok().context("a panic")?);
            results.collect::<Result<Vec<_>>>()
        })?;
        if self.options.verbose {
            print_observations(situation, peers, &observations);
        }
        Ok(observations)
    }

    /// The findings of one run that are not intended.
    fn judge(&self, situation: &Situation, run: &Run) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (peer, theirs) in self.peers.iter().zip(run).skip(1) {
            findings.extend(judge::findings(&run[0], theirs, name_in_findings(peer)));
        }
        findings.retain(|finding| !self.intended.contains(situation, finding));
        findings
    }

    fn observe(
        &self,
        peer: &Peer,
        situation: &Situation,
        cpu_permit: Arc<OwnedSemaphorePermit>,
    ) -> Result<Observation> {
        let Self { bench_env, certificates, .. } = self;
        let network = situation.has_network_fault().then(Network::new).transpose()?;
        let network = network.as_ref();
        let run = || {
            block_on(trial::observe(bench_env, certificates, peer, situation, network, cpu_permit))
        };

        let observation = match network {
            Some(network) => network.netns.enter(run),
            None => run(),
        };
        observation
            .with_context(|| peer.name.clone())
            .inspect_err(|error| eprintln!("warning: {situation}: {error:#}"))
    }
}

impl Case {
    fn new(situation: Situation) -> Self {
        Self { situation, runs: Vec::new(), findings: None, error: None }
    }

    fn update(&mut self, round: Result<Vec<Finding>>) {
        self.error = None;
        match (round, &self.findings) {
            (Ok(later), Some(earlier)) => self.findings = Some(judge::confirmed(earlier, later)),
            (Ok(first), None) => self.findings = Some(first),
            (Err(error), _) => self.error = Some(error),
        }
    }

    /// Keeps the findings that the mean with these repeats confirms, or all if a repeat was not
    /// measured. `peers` has the names of the programs in a [`Run`].
    fn check_means(&mut self, repeats: &mut [Self], peers: &[&str]) {
        if let Some(error) = repeats.iter_mut().find_map(|repeat| repeat.error.take()) {
            self.error = Some(error);
            return;
        }

        let further = repeats.iter().flat_map(|repeat| &repeat.runs);
        let runs: Vec<&Run> = self.runs.iter().chain(further).collect();
        let is_confirmed = |finding: &Finding| {
            let Some(peer) = peers.iter().rposition(|name| *name == finding.peer) else {
                return true;
            };
            let pairs: Vec<_> = runs.iter().map(|run| [&run[0], &run[peer]]).collect();
            judge::is_worse_on_average(finding.measure, &pairs)
        };

        let Some(findings) = &mut self.findings else { return };
        for Finding { measure, peer, .. } in findings.extract_if(.., |one| !is_confirmed(one)) {
            println!(
                "note: {}: {} was worse than with {peer} in {ROUNDS} rounds, but not in the mean of {} runs",
                self.situation,
                variant_name(measure),
                runs.len()
            );
        }
    }

    fn has_passed(&self) -> bool {
        self.findings.as_ref().is_some_and(Vec::is_empty)
    }
}

fn name_in_findings(peer: &Peer) -> &str {
    if peer.kind == "haproxy" { "HAProxy" } else { &peer.version }
}

fn take_next<I: Iterator>(queue: &Mutex<I>) -> Option<I::Item> {
    queue.lock().ok()?.next()
}

fn print_cases(cases: &[Case]) {
    for Case { situation, findings, error, .. } in cases {
        println!("{situation}");
        for Finding { measure, ours, theirs, peer } in findings.iter().flatten() {
            println!("    {:<20} {ours:>6}, but {theirs:>5} with {peer}", variant_name(measure));
        }
        if let Some(error) = error {
            println!("    the last round was not measured: {error:#}");
        }
    }
}

fn print_observations(situation: &Situation, peers: &[Peer], observations: &[Observation]) {
    let rows = observations[0].keys().map(|measure| {
        let mut row = vec![("measure", variant_name(measure))];
        for (peer, observation) in peers.iter().zip(observations) {
            let value = observation.get(measure).map_or(table::EMPTY_CELL.into(), u64::to_string);
            row.push((&peer.name, value));
        }
        row
    });
    println!("{situation}\n{}\n", table::text(&table::with_heads(rows)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_case_passes_only_after_a_measured_round_without_its_findings() {
        let measure = judge::Measure::FailedRequests;
        let finding = Finding { measure, ours: 1, theirs: 0, peer: "HAProxy".to_owned() };
        let error = || Err(anyhow::anyhow!("it does not serve"));
        let mut case = Case::new("tcp".parse().unwrap());

        for round in [error(), Ok(vec![finding.clone()]), error(), Ok(vec![finding])] {
            case.update(round);
            assert!(!case.has_passed());
        }
        case.update(Ok(Vec::new()));
        assert!(case.has_passed());
    }

    #[test]
    fn a_finding_stays_unless_measured_repeats_refute_it() {
        let measure = judge::Measure::FailedRequests;
        let case = |failed: [u64; 3]| Case {
            runs: vec![failed.map(|value| [(measure, value)].into()).into()],
            ..Case::new("tcp".parse().unwrap())
        };
        let unmeasured = Case { error: Some(anyhow::anyhow!("the time is up")), ..case([1, 2, 0]) };

        for (repeat, has_passed) in
            [(case([1, 2, 0]), true), (case([2, 1, 9]), false), (unmeasured, false)]
        {
            let mut first = case([2, 1, 0]);
            first.update(Ok(vec![Finding { measure, ours: 2, theirs: 1, peer: "old".to_owned() }]));

            first.check_means(&mut [repeat], &["new", "old", "HAProxy"]);
            assert_eq!(first.has_passed(), has_passed);
        }
    }
}
