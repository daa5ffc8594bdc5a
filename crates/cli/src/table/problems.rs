//! The problems of `status`, each with its evidence and its fix.

use evenkeel_admin_api::{Problem, Severity};

use super::{BAD, PLAIN, TableStyle, WARNING};

const MAX_OPEN: usize = 10;
const MAX_ENDED: usize = 5;
/// The indentation of a problem's details.
const INDENT: &str = "  ";

/// The worst problems and an empty line; nothing if there are none.
pub(crate) fn open(problems: &[Problem], table_style: TableStyle) -> String {
    list(problems, MAX_OPEN, table_style)
}

/// The same for the latest problems that have ended.
pub(crate) fn ended(problems: &[Problem], table_style: TableStyle) -> String {
    list(problems, MAX_ENDED, table_style)
}

/// A problem's time with its evidence, and its fix.
pub(crate) fn details(problem: &Problem) -> Vec<String> {
    let time = match (&problem.since, &problem.until) {
        (Some(since), Some(until)) => {
            Some(format!("From {} to {} UTC.", short(since), short(until)))
        }
        (Some(since), None) => Some(format!("Since {} UTC.", short(since))),
        (None, _) => None,
    };
    let sentences: Vec<_> = time.into_iter().chain(problem.evidence.iter().cloned()).collect();

    let evidence = (!sentences.is_empty()).then(|| sentences.join(" "));
    let fix = problem.fix.as_ref().map(|fix| format!("Fix: {fix}"));
    evidence.into_iter().chain(fix).collect()
}

fn list(problems: &[Problem], max: usize, table_style: TableStyle) -> String {
    let text: String = problems.iter().take(max).map(|one| lines(one, table_style)).collect();

    match problems.len() {
        0 => text,
        all if all <= max => text + "\n",
        all => format!("{text}and {} more; see `evenkeel status --json`\n\n", all - max),
    }
}

fn lines(problem: &Problem, table_style: TableStyle) -> String {
    let severity = problem.severity.as_str();
    let (label, style) = match problem.severity {
        _ if problem.until.is_some() => ("ended", PLAIN),
        Severity::Critical => (severity, BAD),
        Severity::Warning => (severity, WARNING),
        Severity::Notice => (severity, PLAIN),
    };

    let headline = table_style.wrapped(&format!("{label}: {}", problem.message));
    let mut text = table_style.line(headline.trim_end(), style);
    for detail in details(problem) {
        text += &table_style.hanging(&format!("{INDENT}{detail}"), INDENT.len());
    }
    text
}

/// Turns `2026-01-31T14:03:59.999Z` into `2026-01-31 14:03:59`.
fn short(time: &str) -> String {
    time.split('.').next().unwrap_or(time).replace('T', " ")
}
