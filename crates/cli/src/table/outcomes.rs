//! The tables of `status slow`: the time of routes, the slowest paths and the busiest clients.

use std::cmp::Reverse;

use evenkeel_admin_api::{RouteOutcomes, SampledClient, SampledPath, Slow};
use evenkeel_telemetry::humanize::{count, latency};

use super::{Columns, PLAIN, TableStyle, number, or_dash, render, text};

const MAX_ROUTES: usize = 10;

/// The tables that have rows, each followed by an empty line.
pub(crate) fn tables(slow: &Slow, table_style: TableStyle) -> String {
    let mut page = String::new();
    if !slow.outcomes.is_empty() {
        page += "Routes in the last five minutes:\n";
        page += &routes(&slow.outcomes[..slow.outcomes.len().min(MAX_ROUTES)], table_style);
        page.push('\n');
    }
    if !slow.paths.is_empty() {
        page += "Slowest paths, from a sample of the last minute:\n";
        page += &paths(&slow.paths, table_style);
        page.push('\n');
    }
    if !slow.clients.is_empty() {
        page += "Busiest clients, from a sample of the last minute:\n";
        page += &clients(&slow.clients, table_style);
        page.push('\n');
    }
    page
}

fn routes(routes: &[RouteOutcomes], table_style: TableStyle) -> String {
    let columns: Columns<RouteOutcomes, _> = [
        (text("ROUTE"), |one| one.route.as_ref().unwrap_or(&one.listener).clone()),
        (text("POOL"), |one| or_dash(one.pool.as_deref())),
        (number("REQUESTS"), |one| count(one.requests)),
        (number("FAILED"), |one| count(one.failed)),
        (number("WAITING"), |one| count(one.waiting.values().sum())),
        (text("MEAN TIME").elastic(), phases),
    ];
    render(table_style, columns, routes, |_| PLAIN)
}

/// The longest phase comes first.
fn phases(route: &RouteOutcomes) -> String {
    let mut phases: Vec<_> = route.mean_us.iter().collect();
    phases.sort_by_key(|(_, us)| Reverse(**us));

    let texts: Vec<_> =
        phases.iter().map(|(name, us)| format!("{name} {}", latency(**us, 1))).collect();
    texts.join(", ")
}

fn paths(paths: &[SampledPath], table_style: TableStyle) -> String {
    let columns: Columns<SampledPath, _> = [
        (number("MEDIAN"), |one| latency(one.median_us, 1)),
        (number("REQUESTS"), |one| count(one.requests)),
        (text("SITE"), |one| one.site.clone()),
        (text("PATH").elastic(), |one| one.request.clone()),
    ];
    render(table_style, columns, paths, |_| PLAIN)
}

fn clients(clients: &[SampledClient], table_style: TableStyle) -> String {
    let columns: Columns<SampledClient, _> = [
        (text("CLIENT"), |one| one.client.clone()),
        (number("REQUESTS"), |one| count(one.requests)),
        (number("SHARE"), |one| format!("{} %", one.percent)),
    ];
    render(table_style, columns, clients, |_| PLAIN)
}
