//! The reports of `evenkeel history`.

use evenkeel_admin_api::{HistorySites, SiteHistory, SiteTotals, StoredRequest, TopEntry};
use evenkeel_telemetry::humanize::{bytes, count, latency};

use super::{BAD, Columns, PLAIN, TableStyle, events, number, problems, render, text};

const MAX_REQUESTS: usize = 20;
const MAX_EVENTS: usize = 10;

pub(crate) fn sites(all: &HistorySites, table_style: TableStyle) -> String {
    let period = period(&all.from, &all.until, all.node.as_deref(), table_style);
    if all.sites.is_empty() {
        return format!("{period}no requests\n");
    }
    period + &totals(&all.sites, table_style)
}

pub(crate) fn report(report: &SiteHistory, table_style: TableStyle) -> String {
    let own = SiteTotals {
        site: report.site.clone(),
        totals: report.totals.clone(),
        summary: report.summary.clone(),
        ..SiteTotals::default()
    };
    let mut parts = vec![
        period(&report.from, &report.until, report.node.as_deref(), table_style)
            + &totals(&[own], table_style),
    ];

    if !report.problems.is_empty() {
        let newest_first: Vec<_> = report.problems.iter().rev().cloned().collect();
        parts.push(problems::open(&newest_first, table_style).trim_end().to_owned() + "\n");
    }
    if !report.events.is_empty() {
        let newest = &report.events[report.events.len().saturating_sub(MAX_EVENTS)..];
        parts.push(events::events(newest, table_style));
    }

    if report.is_sampled {
        parts.push(table_style.wrapped("The lists below, and totals with a filter, are estimated from a sample of the requests."));
    }
    if let Some(from) = &report.requests_from {
        parts.push(
            table_style
                .wrapped(&format!("The requests before {} have been removed.", seconds(from))),
        );
    }

    let top = &report.top;
    let lists = [
        ("PAGE", &top.pages),
        ("REQUESTED PAGE", &top.requested_pages),
        ("ASSET", &top.assets),
        ("REFERRER", &top.referrers),
        ("COUNTRY", &top.countries),
        ("NETWORK", &top.networks),
        ("CLIENT", &top.clients),
        ("BROWSER", &top.browsers),
        ("SYSTEM", &top.systems),
        ("BOT", &top.bots),
        ("USER AGENT", &top.user_agents),
        ("ERROR", &top.errors),
    ];
    for (heading, entries) in lists.into_iter().filter(|(_, entries)| !entries.is_empty()) {
        parts.push(top_list(heading, entries, table_style));
    }

    if !report.requests.is_empty() {
        parts.push(requests(
            &report.requests[..report.requests.len().min(MAX_REQUESTS)],
            table_style,
        ));
    }
    if let Some(until) =
        report.earlier_until.as_ref().filter(|_| report.requests.len() < MAX_REQUESTS)
    {
        parts
            .push(table_style.wrapped(&format!("To search earlier requests, add --until {until}")));
    }
    parts.join("\n")
}

fn period(from: &str, until: &str, node: Option<&str>, table_style: TableStyle) -> String {
    let place = node.map(|node| format!(", only on node {node}")).unwrap_or_default();
    table_style.wrapped(&format!("From {} to {}{place}", seconds(from), seconds(until)))
}

fn totals(sites: &[SiteTotals], table_style: TableStyle) -> String {
    let columns: Columns<SiteTotals, _> = [
        (text("SITE").elastic(), |one| one.site.clone()),
        (number("REQUESTS"), |one| count(one.totals.requests)),
        (number("VISITORS"), |one| count(one.totals.visitors)),
        (number("FAILED"), |one| count(one.totals.failed)),
        (number("4XX").drop_order(3), |one| count(one.totals.status_4xx)),
        (number("CACHED").drop_order(2), |one| count(one.totals.cache_hits)),
        (number("MEAN").drop_order(5), |one| {
            latency(one.totals.latency_us / one.totals.requests.max(1), one.totals.requests)
        }),
        (number("SENT").drop_order(4), |one| bytes(one.totals.bytes_out)),
        (number("PAGE VIEWS").drop_order(1), |one| {
            one.summary.page_views.map_or_else(|| "-".to_owned(), count)
        }),
    ];
    render(table_style, columns, sites, |_| PLAIN)
}

fn top_list(heading: &'static str, entries: &[TopEntry], table_style: TableStyle) -> String {
    let columns: Columns<TopEntry, _> = [
        (number("REQUESTS"), |entry| count(entry.requests)),
        (number("TARGET TIME"), |entry| latency(entry.target_us, entry.target_us)),
        (text(heading).elastic(), |entry| entry.value.clone()),
    ];
    render(table_style, columns, entries, |_| PLAIN)
}

fn requests(newest: &[StoredRequest], table_style: TableStyle) -> String {
    let columns: Columns<StoredRequest, _> = [
        (text("TIME"), |request| seconds(&request.time)),
        (number("STATUS"), |request| request.status.to_string()),
        (text("REASON"), |request| request.reason.clone()),
        (number("LATENCY").drop_order(1), |request| latency(request.latency_us, 1)),
        (text("CLIENT").drop_order(2).kept_when_piped(), |request| request.client.clone()),
        (text("REQUEST").elastic(), |request| format!("{} {}", request.method, request.path)),
    ];
    render(table_style, columns, newest, |request| if request.status >= 500 { BAD } else { PLAIN })
}

/// RFC 3339 up to the seconds has 19 characters.
fn seconds(time: &str) -> String {
    format!("{}Z", time.get(..19).unwrap_or(time))
}
