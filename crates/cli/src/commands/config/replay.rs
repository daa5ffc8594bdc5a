//! `evenkeel replay`: which requests of an access log would go elsewhere with another
//! configuration.

mod routing;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use encoding_rs_io::DecodeReaderBytes;
use serde::Serialize;

use crate::cli::ReplayArgs;
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};
use evenkeel_telemetry::humanize::{cause, plural};
use routing::{Comparison, LogEntry, RouteTables, RoutingChange};

/// A longer line cannot be from an access log.
const MAX_LINE_BYTES: u64 = 1 << 20;
/// The maximum number of distinct groups, so that any log can be read in little memory.
const MAX_GROUPS: usize = 10_000;
const MAX_EXAMPLES: usize = 3;

/// Reads the log, and prints what would be different.
pub(crate) fn run(args: &ReplayArgs) -> Result<Exit, CliError> {
    let config = match evenkeel_server::load_file(&args.file) {
        Ok((config, _)) => config,
        Err(error) => return output::config_error(error),
    };
    let routing = RouteTables::new(&config);
    let log = args.log.display();
    let report = if args.log == Path::new("-") {
        replay(&routing, io::stdin().lock())
    } else {
        File::open(&args.log).and_then(|file| replay(&routing, file))
    };
    let report = report
        .map_err(|error| CliError::failed(format!("cannot read {log}: {}", cause(&error))))?;
    if report.same + report.moved + report.undecided == 0 {
        return Err(CliError::failed(format!(
            "{log} has no HTTP request that was routed; it must be an access log with format = \"json\", not compressed"
        )));
    }
    if args.json { output::print_json(&report) } else { output::print(&report.text()) }
}

/// Every line is counted once.
#[derive(Debug, Default, Serialize)]
struct Report {
    same: usize,
    moved: usize,
    undecided: usize,
    /// Lines of other protocols, and of requests rejected for a reason unrelated to routing.
    skipped: usize,
    unreadable: usize,
    first_unreadable_line: Option<usize>,
    /// The largest first.
    groups: Vec<ChangeGroup>,
}

/// Requests with the same old and the same new destination.
#[derive(Debug, Serialize)]
struct ChangeGroup {
    #[serde(flatten)]
    way: RoutingChange,
    requests: usize,
    examples: Vec<String>,
}

fn replay(routing: &RouteTables<'_>, log: impl Read) -> io::Result<Report> {
    let mut log = BufReader::new(DecodeReaderBytes::new(log));
    let mut report = Report::default();
    let mut line = Vec::new();
    let mut groups: BTreeMap<RoutingChange, (usize, Vec<String>)> = BTreeMap::new();
    for number in 1.. {
        read_line(&mut log, &mut line)?;
        if line.is_empty() {
            break;
        }
        let Some(logged) = LogEntry::read(&line) else {
            report.unreadable += 1;
            report.first_unreadable_line.get_or_insert(number);
            continue;
        };
        match routing.compare(&logged) {
            Comparison::Same => report.same += 1,
            Comparison::Skipped => report.skipped += 1,
            Comparison::Changed(way) => {
                *if way.depends_on.is_some() {
                    &mut report.undecided
                } else {
                    &mut report.moved
                } += 1;
                if groups.len() < MAX_GROUPS || groups.contains_key(&way) {
                    let (requests, examples) = groups.entry(way).or_default();
                    *requests += 1;
                    examples.extend(
                        (*requests <= MAX_EXAMPLES).then(|| format!("line {number}: {logged}")),
                    );
                }
            }
        }
    }
    report.groups = groups
        .into_iter()
        .map(|(way, (requests, examples))| ChangeGroup { way, requests, examples })
        .collect();
    report.groups.sort_by_key(|group| (group.way.depends_on.is_some(), Reverse(group.requests)));
    Ok(report)
}

/// Reads the next line, and skips what exceeds [`MAX_LINE_BYTES`]. At the end of the log, `line` is
/// empty.
fn read_line(log: &mut impl BufRead, line: &mut Vec<u8>) -> io::Result<()> {
    line.clear();
    log.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', line)?;
    if !line.is_empty() && !line.ends_with(b"\n") {
        log.skip_until(b'\n')?;
    }
    Ok(())
}

impl Report {
    fn text(&self) -> String {
        let Self { same, moved, undecided, skipped, unreadable, .. } = *self;
        let all = plural(same + moved + undecided, "request");
        let more =
            if undecided > 0 { format!(", and {undecided} more might") } else { String::new() };
        let mut lines = vec![format!("{moved} of {all} would go elsewhere{more}")];
        if skipped > 0 {
            lines.push(format!(
                "{} left out: not HTTP, or rejected for another reason",
                plural(skipped, "line")
            ));
        }
        if let Some(first) = self.first_unreadable_line {
            lines.push(format!(
                "{} could not be read, the first being line {first}",
                plural(unreadable, "line")
            ));
        }
        for ChangeGroup { way, requests, examples } in &self.groups {
            let route =
                way.route.as_ref().map(|route| format!(" (route {route})")).unwrap_or_default();
            lines.push(String::new());
            lines.push(format!(
                "{requests:>8}  listener {}: {} → {}{route}",
                way.listener, way.from, way.to
            ));
            lines.extend(way.depends_on.iter().map(|what| format!("{:10}depending on {what}", "")));
            lines.extend(examples.iter().map(|example| format!("{:10}{example}", "")));
        }
        lines.iter().map(|line| sanitize(line) + "\n").collect()
    }
}
