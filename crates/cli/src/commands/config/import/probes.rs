//! Compares the first probe that each balancer sends to each server: its port, TLS, PROXY header
//! and request.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;
use std::time::{Duration, Instant};

use evenkeel_config::Config;
use evenkeel_import::SourceConfig;
use evenkeel_server::Server;

use super::message::{IO_TIMEOUT, Message};
use super::observe::IGNORED_HEADERS;
use super::original::{OriginalProcesses, POLL_INTERVAL};
use super::targets::StubTargets;
use super::visits::Visit;

/// A probe that is silent for this long waits for a reply, which a stub cannot give.
const SILENCE: Duration = Duration::from_secs(2);

pub(super) struct ProbeReport {
    pub(super) servers: usize,
    pub(super) differences: Vec<ProbeDifference>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ProbeDifference {
    pub(super) target: String,
    pub(super) theirs: String,
    pub(super) ours: String,
}

/// Runs both balancers in turn. `None` if the original has no probes.
pub(super) fn compare(
    original: &SourceConfig<'_>,
    program: &Path,
    folder: &Path,
    load: fn(&str) -> Result<Config, Box<dyn Error>>,
) -> Result<Option<ProbeReport>, Box<dyn Error>> {
    let mut targets = StubTargets::new();
    let Some(trial) = original.probe_comparison(&mut targets)? else { return Ok(None) };
    let config = load(&trial.toml)?;
    let log = targets.serve(&[])?;

    let mut processes = OriginalProcesses::start(program, folder, &trial.invocations)?;
    processes.wait("probe its servers", || {
        let visits = log.snapshot();
        Ok(visits.len() >= trial.servers && visits.iter().all(is_complete))
    })?;
    let theirs = log.snapshot();
    drop(processes);
    log.clear();

    let balancer = Server::start(config)?;
    let begun = Instant::now();
    let differences = loop {
        let ours = log.snapshot();
        let differences = differences(&theirs, &ours);
        let is_alike = differences.is_empty() && ours.iter().all(is_complete);
        let is_over = ours.len() >= theirs.len() && ours.iter().all(is_silent);
        if is_alike || is_over || begun.elapsed() > IO_TIMEOUT {
            break differences;
        }
        std::thread::sleep(POLL_INTERVAL);
    };
    balancer.stop();
    Ok(Some(ProbeReport { servers: trial.servers, differences }))
}

fn is_complete(visit: &Visit) -> bool {
    visit.is_finished || is_silent(visit)
}

fn is_silent(visit: &Visit) -> bool {
    visit.changed.elapsed() > SILENCE
}

/// The probes of the original that we do not send alike.
fn differences(theirs: &[Visit], ours: &[Visit]) -> Vec<ProbeDifference> {
    let mut found = BTreeSet::new();
    for visit in theirs {
        // Our probes have further headers by default.
        let headers = request(visit).into_iter().flat_map(|request| request.headers);
        let names =
            headers.map(|(name, _)| name).filter(|name| !IGNORED_HEADERS.contains(&&**name));
        let names: BTreeSet<_> = names.collect();
        let theirs = describe(visit, &names);
        let ours = ours.iter().filter(|own| own.target == visit.target);
        let mut ours: Vec<_> = ours.map(|own| describe(own, &names)).collect();
        if !ours.contains(&theirs) {
            let ours = ours.pop().unwrap_or_else(|| "sends none".to_owned());
            found.insert(ProbeDifference { target: visit.target.clone(), theirs, ours });
        }
    }
    found.into_iter().collect()
}

fn request(visit: &Visit) -> Option<Message> {
    let message = Message::read(&mut &visit.received[..], false)?;
    matches!(&message.start[..], [_, _, version] if version.starts_with("HTTP/")).then_some(message)
}

fn describe(visit: &Visit, header_names: &BTreeSet<String>) -> String {
    let Visit { transport, received, .. } = visit;
    let Some(Message { start, mut headers, .. }) = request(visit) else {
        return match received.is_empty() {
            true => format!("connects{transport}"),
            false => format!("sends \"{}\"{transport}", received.escape_ascii()),
        };
    };
    headers.retain(|(name, _)| header_names.contains(name));
    headers.sort();
    let headers: String =
        headers.iter().map(|(name, value)| format!(", {name}: {value}")).collect();
    format!("sends {}{transport}{headers}", start[..2].join(" "))
}
