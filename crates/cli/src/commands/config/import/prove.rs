//! `--prove`: both balancers get the same requests, one after the other on the same addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::Path;

use evenkeel_config::Config;
use evenkeel_import::{Aspect, ComparedPool, Dialect, SampleRequest, SourceConfig};
use evenkeel_server::{Server, load_text};
use evenkeel_telemetry::humanize::plural;

use super::aspects::AspectRunner;
use super::observe::{Observation, observe, pool_requests};
use super::original::{OriginalProcesses, find_program};
use super::pages::{self, PageReport};
use super::probes::{self, ProbeDifference, ProbeReport};
use super::retries::FailingRequests;
use super::targets::{StubTargets, is_missing};
use super::visits::Visit;
use crate::output::{self, CliError};
use crate::progress::Progress;

/// How many kinds of differences are shown.
const MAX_SHOWN: usize = 20;

const SETTINGS: &str =
    "grace = \"0\"\nadmin.bind = \"off\"\nworkers.count = 1\nlog.level = \"error\"\n";

/// # Errors
/// If a response or a probe differs, no request reaches a pool, or a balancer cannot be started.
pub(super) fn run(original: &SourceConfig<'_>, folder: &Path) -> Result<(), CliError> {
    let name = original.dialect.program();
    let failed =
        |why: &dyn std::fmt::Display| CliError::failed(format!("nothing was proved: {why}"));
    let program = find_program(name)
        .ok_or_else(|| failed(&format!("{name} is not installed, or not in PATH")))?;
    let mut targets = StubTargets::new();
    let trial = original.comparison(&mut targets).map_err(|why| failed(&why))?;
    if trial.samples.is_empty() {
        return Err(failed(&"the original configuration has no listener"));
    }
    check_clients(&trial.samples)?;

    let config = load(&trial.toml).map_err(|why| failed(&why))?;
    let has_targets = !targets.is_empty();
    let log = targets.serve(&trial.response_headers).map_err(|why| failed(&why))?;

    let mut processes = OriginalProcesses::start(&program, folder, &trial.invocations)
        .map_err(|why| failed(&why))?;
    processes.wait_for_listeners(&trial.samples).map_err(|why| failed(&why))?;
    let mut theirs = observe_all(name, &trial.samples).map_err(|why| failed(&why))?;
    let requests = pool_requests(&trial.pools, &trial.samples, &theirs);
    let failing = FailingRequests::new(&config, &requests);
    let their_attempts = failing.count_attempts(&log);
    drop(processes);

    log.clear();
    let balancer = Server::start(config).map_err(|why| failed(&why))?;
    let mut ours = observe_all("evenkeel", &trial.samples).map_err(|why| failed(&why))?;
    let visits = log.snapshot();
    let our_attempts = failing.count_attempts(&log);
    balancer.stop();

    if original.dialect == Dialect::Caddy {
        theirs.iter_mut().chain(&mut ours).for_each(Observation::normalize_for_caddy);
    }

    let mut omitted = trial.omitted.clone();
    omitted.extend(targets.lacks_ipv6.then_some("IPv6, which this machine lacks"));
    if trial.pools.iter().any(|pool| pool.needs_credentials) {
        omitted.insert("pools behind passwords, client certificates or `internal`");
    }
    if !omitted.is_empty() {
        output::eprint(&format!("not compared: {}\n", Vec::from_iter(omitted).join("; ")));
    }
    compare(name, &trial.samples, &theirs, &ours)?;
    if has_targets && !ours.iter().any(Observation::is_forwarded) {
        return Err(failed(&"there are targets, but no request reached any of them"));
    }
    check_reached(&trial.pools, &visits)?;
    compare_attempts(name, &their_attempts, &our_attempts)?;

    let mut runner = AspectRunner {
        original,
        program: &program,
        folder,
        trial: &trial,
        requests: &requests,
        targets,
    };
    check_pages(name, &mut runner)?;
    check_aspects(name, runner)?;

    let report = probes::compare(original, &program, folder, load)
        .map_err(|why| CliError::failed(format!("the probes were not compared: {why}")))?;
    report.map_or(Ok(()), |report| check_probes(name, &report))
}

fn load(tables: &str) -> Result<Config, Box<dyn Error>> {
    let config = load_text(&format!("{SETTINGS}{tables}"), Path::new("<copy on loopback>"));
    Ok(config.map_err(|problems| problems.to_string())?)
}

/// Leaving out the requests from missing addresses would leave access rules unproved.
fn check_clients(samples: &[SampleRequest]) -> Result<(), CliError> {
    let mut missing: BTreeSet<_> = samples.iter().map(|sample| sample.from).collect();
    missing.retain(|address| is_missing(*address));
    if missing.is_empty() {
        return Ok(());
    }

    let commands: Vec<_> = missing.iter().map(|ip| format!("ifconfig lo0 alias {ip}/32")).collect();
    Err(CliError::failed(format!(
        "nothing was proved: rules for client addresses need further loopback addresses; as root, run: {}",
        commands.join("; ")
    )))
}

fn check_reached(pools: &[ComparedPool], visits: &[Visit]) -> Result<(), CliError> {
    let requests = visits.iter().filter(|visit| !visit.received.is_empty());
    let reached: BTreeSet<_> = requests.map(|visit| &visit.target).collect();
    let is_missed = |pool: &&ComparedPool| {
        !pool.needs_credentials && !pool.targets.iter().any(|name| reached.contains(name))
    };
    let missed: BTreeSet<_> =
        pools.iter().filter(is_missed).map(|pool| &*pool.targets[0]).collect();
    if missed.is_empty() {
        return Ok(());
    }
    Err(CliError::failed(format!(
        "the proof is incomplete: no request reached {}; try those routes with `evenkeel explain`",
        output::sanitize(&Vec::from_iter(missed).join(", "))
    )))
}

fn compare_attempts(
    name: &str,
    theirs: &BTreeMap<&SampleRequest, usize>,
    ours: &BTreeMap<&SampleRequest, usize>,
) -> Result<(), CliError> {
    let mut different = 0;
    for (request, their_count) in theirs {
        if let Some(our_count) = ours.get(request)
            && our_count != their_count
        {
            let [theirs, ours] = [their_count, our_count]
                .map(|count| format!("makes {}", plural(*count, "attempt")));
            print_difference(name, &request.to_string(), &theirs, &ours);
            different += 1;
        }
    }

    if different == 0 {
        return Ok(());
    }
    let requests = plural(different, "failing request");
    Err(CliError::failed(format!("{name} and evenkeel retry {requests} differently")))
}

fn check_pages(name: &str, runner: &mut AspectRunner<'_>) -> Result<(), CliError> {
    let report = pages::compare(runner, load)
        .map_err(|why| CliError::failed(format!("cannot compare the pages: {why}")))?;

    match report {
        PageReport::NoPages => {}
        PageReport::NotCompared => output::eprint("not compared: which page a browser gets\n"),
        PageReport::Compared(differences) if differences.is_empty() => {
            output::eprint(&format!("{name} and evenkeel show the same pages\n"));
        }
        PageReport::Compared(differences) => {
            for ((theirs, ours), request) in differences.iter().take(MAX_SHOWN) {
                print_difference(name, request, theirs, ours);
            }
            return Err(CliError::failed(format!("{name} and evenkeel show different pages")));
        }
    }
    Ok(())
}

fn check_aspects(name: &str, mut runner: AspectRunner<'_>) -> Result<(), CliError> {
    let mut different = Vec::new();
    for aspect in Aspect::ALL {
        let subject = aspect.as_str();
        let differences = runner
            .compare(aspect, load)
            .map_err(|why| CliError::failed(format!("cannot compare the {subject}: {why}")))?;
        let Some(differences) = differences else { continue };

        for finding in differences.iter().take(MAX_SHOWN) {
            print_difference(
                name,
                &format!("the {subject} for {}", finding.pool),
                &finding.behaviour,
                "does not",
            );
        }
        if differences.is_empty() {
            output::eprint(&format!("{name} and evenkeel agree in the {subject}\n"));
        } else {
            different.push(subject);
        }
    }

    if different.is_empty() {
        return Ok(());
    }
    Err(CliError::failed(format!("{name} and evenkeel differ in the {}", different.join(", the "))))
}

fn check_probes(name: &str, report: &ProbeReport) -> Result<(), CliError> {
    for ProbeDifference { target, theirs, ours } in report.differences.iter().take(MAX_SHOWN) {
        print_difference(name, &format!("the probe of {target}"), theirs, ours);
    }
    let servers = plural(report.servers, "server");
    if report.differences.is_empty() {
        output::eprint(&format!("{name} and evenkeel probe {servers} alike\n"));
        return Ok(());
    }
    let count = plural(report.differences.len(), "probe");
    Err(CliError::failed(format!("{name} and evenkeel differ in {count} of {servers}")))
}

fn print_difference(name: &str, subject: &str, theirs: &str, ours: &str) {
    let lines = [
        format!("differs: {subject}"),
        format!("  {name:<8}  {theirs}"),
        format!("  evenkeel  {ours}"),
    ];
    output::eprint(&lines.map(|line| output::sanitize(&line) + "\n").concat());
}

fn observe_all(name: &str, samples: &[SampleRequest]) -> Result<Vec<Observation>, String> {
    let progress = Progress::counted(&format!("sending requests to {name}"), samples.len() as u64);
    let one = |(sample, done)| {
        observe(sample)
            .map_err(|why| format!("cannot send {name} the request {sample}: {why}"))
            .inspect(|_| progress.set(done))
    };
    samples.iter().zip(1..).map(one).collect()
}

fn compare(
    name: &str,
    samples: &[SampleRequest],
    theirs: &[Observation],
    ours: &[Observation],
) -> Result<(), CliError> {
    let all = samples.iter().zip(theirs.iter().zip(ours));
    let (stricter, compared): (Vec<_>, Vec<_>) = all.partition(|(_, (theirs, ours))| {
        ours.is_rejected_spelling && theirs.difference(ours).is_some()
    });
    let paths: BTreeSet<&str> = stricter.iter().map(|(sample, _)| &*sample.path).collect();
    if !paths.is_empty() {
        let shown: Vec<_> = paths.into_iter().take(MAX_SHOWN).collect();
        output::eprint(&format!(
            "only evenkeel rejects these paths, which some servers read as guarded ones: {}\n",
            output::sanitize(&shown.join(", "))
        ));
    }

    let request_count = plural(compared.len(), "request");
    let mut different: Vec<_> = compared
        .into_iter()
        .filter_map(|(sample, (theirs, ours))| {
            Some((theirs.is_forwarded() || !ours.is_forwarded(), theirs.difference(ours)?, sample))
        })
        .collect();
    // Requests that only Evenkeel forwards come first.
    different.sort();
    for alike in different.chunk_by(|a, b| a.1 == b.1).take(MAX_SHOWN) {
        let (_, (theirs, ours), sample) = &alike[0];
        let more = if alike.len() > 1 {
            format!(" (and {} more)", alike.len() - 1)
        } else {
            String::new()
        };
        print_difference(name, &format!("{sample}{more}"), theirs, ours);
    }
    if different.is_empty() {
        let forwarded = ours.iter().filter(|seen| seen.is_forwarded()).count();
        output::eprint(&format!(
            "{name} and evenkeel treat {request_count} alike; {forwarded} reached a target\n"
        ));
        return Ok(());
    }
    let wider = different.iter().filter(|(is_safe, ..)| !is_safe).count();
    Err(CliError::failed(format!(
        "{name} and evenkeel differ in {} of {request_count}; {wider} reached a target only through evenkeel",
        different.len()
    )))
}
