//! Human-readable tables: no borders, numbers aligned right, amounts with units, problems coloured.
//! If not all columns fit, the least useful are left out; `--json` has everything. Long texts are
//! truncated only on a terminal, since piped or mailed output must be complete. Without a terminal,
//! sentences and lists wrap, and columns with errors always stay.

pub(crate) mod cluster;
pub(crate) mod errors;
pub(crate) mod events;
pub(crate) mod fleet;
pub(crate) mod history;
mod layout;
pub(crate) mod outcomes;
pub(crate) mod problems;
pub(crate) mod protocols;
mod routes;
mod wrap;

use std::io;

use clap::builder::styling::{AnsiColor, Style};
use evenkeel_admin_api::{
    Ban, Certificate, Client, Connection, Listener, ListenerTls, Pool, SleepStatus, Target,
    TargetState, VirtualRouter,
};

use crate::color;
use evenkeel_telemetry::humanize::{age, bytes, count, latency, plural};
use layout::{Columns, number, render, text};
pub(crate) use routes::routes;

/// The width without a terminal, so that output looks the same in a file, a mail and a pager.
const DEFAULT_WIDTH: u16 = 80;

const PLAIN: Style = Style::new();
const BAD: Style = AnsiColor::Red.on_default();
const WARNING: Style = AnsiColor::Yellow.on_default();

/// The output that tables are formatted for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TableStyle {
    /// In characters.
    pub(crate) width: u16,
    pub(crate) is_colored: bool,
    /// Shorten long texts that do not fit.
    pub(crate) is_terminal: bool,
}

impl TableStyle {
    /// The properties of standard output.
    pub(crate) fn of_stdout() -> Self {
        let terminal = terminal_size::terminal_size_of(io::stdout());
        let width = terminal.map_or(DEFAULT_WIDTH, |(width, _)| width.0);
        Self { width, is_colored: color::stdout(), is_terminal: terminal.is_some() }
    }

    fn line(self, text: &str, style: Style) -> String {
        if self.is_colored { format!("{style}{text}{style:#}\n") } else { format!("{text}\n") }
    }
}

/// Targets of any pools.
pub(crate) fn targets(targets: &[Target], table_style: TableStyle) -> String {
    let columns: Columns<Target, _> = [
        (text("POOL"), |target| target.pool.clone()),
        (text("TARGET"), marked_label),
        (text("STATE"), |target| target.state.to_string()),
        (text("REASON"), why),
        (number("WEIGHT").drop_order(5), |target| target.weight.to_string()),
        (number("IN-FLIGHT").drop_order(8), |target| count(target.in_flight)),
        (number("REQUESTS").drop_order(9), |target| count(target.requests)),
        (number("5XX").drop_order(4).kept_when_piped(), |target| {
            count(target.answers.server_error)
        }),
        (number("ERRORS").drop_order(7).kept_when_piped(), |target| count(target.failures)),
        (number("P50").drop_order(3), |target| {
            latency(target.latency.p50_us, target.latency.p99_us)
        }),
        (number("P99").drop_order(6), |target| {
            latency(target.latency.p99_us, target.latency.p99_us)
        }),
        // From the clients' point of view: "in" goes to the target, "out" comes back.
        (number("IN").drop_order(1), |target| bytes(target.bytes_to)),
        (number("OUT").drop_order(2), |target| bytes(target.bytes_from)),
    ];
    render(table_style, columns, targets, |target| match target.state {
        TargetState::Up if target.stale_since.is_some() => WARNING,
        _ if target.standby => PLAIN,
        state => style_of(state),
    })
}

fn marked_label(target: &Target) -> String {
    let mark = match target {
        Target { emergency: true, .. } => " (emergency)",
        Target { standby: true, .. } => " (standby)",
        _ => "",
    };
    let labels: String =
        target.labels.iter().map(|(name, value)| format!(" {name}={value}")).collect();
    format!("{}{mark}{labels}", target.label())
}

/// Why it is not up, or since when its addresses are stale.
fn why(target: &Target) -> String {
    match (&target.reason, &target.stale_since) {
        // RFC 3339 up to the seconds has 19 characters.
        (None, Some(since)) => format!("stale since {}Z", since.get(..19).unwrap_or(since)),
        (reason, _) => or_dash(reason.as_deref()),
    }
}

fn style_of(state: TargetState) -> Style {
    match state {
        TargetState::Up | TargetState::Asleep => PLAIN,
        TargetState::Unknown | TargetState::Draining | TargetState::Disabled => WARNING,
        TargetState::Failing
        | TargetState::Down
        | TargetState::Ejected
        | TargetState::Open
        | TargetState::HalfOpen
        | TargetState::Unresolved => BAD,
    }
}

/// Pools.
pub(crate) fn pools(pools: &[Pool], table_style: TableStyle) -> String {
    let columns: Columns<Pool, _> = [
        (text("POOL"), |pool| pool.name.clone()),
        (text("ALGORITHM").drop_order(5), |pool| pool.algorithm.clone()),
        (number("AVAILABLE"), |pool| {
            sleep_word(pool).map_or_else(|| pool.available.to_string(), str::to_owned)
        }),
        (number("TARGETS"), |pool| pool.targets.to_string()),
        (number("IN-FLIGHT"), |pool| count(pool.in_flight)),
        (number("WAITING").drop_order(4), |pool| count(pool.waiting)),
        (number("CLIENTS").drop_order(2), |pool| or_dash(pool.clients.map(|n| count(n as u64)))),
        (text("CHECK").drop_order(3), |pool| or_dash(pool.check.as_deref())),
        (text("EMERGENCY").drop_order(1), |pool| or_dash(pool.emergency.as_deref())),
    ];
    let style = |pool: &Pool| {
        let is_lost = pool.available == 0 && pool.targets > 0 && sleep_word(pool).is_none();
        if is_lost { BAD } else { PLAIN }
    };
    let mut table = render(table_style, columns, pools, style);
    for pool in pools.iter().filter(|pool| pool.draining || pool.maintenance || pool.paused) {
        table.push_str(&table_style.wrapped(&pool_state(pool)));
    }
    for pool in pools.iter().filter(|pool| pool.deployed) {
        let note = format!("pool {} has deployed targets instead of those in the file", pool.name);
        table.push_str(&table_style.wrapped(&note));
    }
    table
}

/// What a pool's application is doing, if it is meant not to serve now.
fn sleep_word(pool: &Pool) -> Option<&'static str> {
    match pool.sleep? {
        SleepStatus::Awake | SleepStatus::Failed => None,
        status => Some(status.as_str()),
    }
}

/// A pool's admin state, as a sentence.
pub(crate) fn pool_state(pool: &Pool) -> String {
    let state = match (pool.maintenance, pool.draining) {
        (true, true) => "in maintenance and draining",
        (true, false) => "in maintenance",
        (false, true) => "draining",
        (false, false) if pool.paused => "paused",
        (false, false) => "enabled",
    };
    format!("pool {} is {state}", pool.name)
}

/// One line per pool with its discovery source and any error.
pub(crate) fn discovery_lines(pools: &[Pool], table_style: TableStyle) -> String {
    let lines: String = pools
        .iter()
        .filter_map(|pool| Some(discovery_line(&pool.name, pool.discovery.as_ref()?, table_style)))
        .collect();
    if lines.is_empty() { lines } else { format!("\n{lines}") }
}

fn discovery_line(
    pool: &str,
    source: &evenkeel_admin_api::Discovery,
    table_style: TableStyle,
) -> String {
    let state = match (&source.fault, &source.adopted) {
        (Some(error), _) => error.as_str(),
        // Agents register themselves, so there is no response to wait for.
        (None, None) if !source.source.starts_with("agents ") => "no response yet",
        (None, _) => "up to date",
    };
    table_style.wrapped(&format!(
        "{pool}: {} from {}: {state}",
        plural(source.targets, "target"),
        source.source
    ))
}

/// What is wrong with targets, if that does not fit into a column; empty if nothing is wrong.
pub(crate) fn target_errors(targets: &[Target], table_style: TableStyle) -> String {
    let with_errors = targets.iter().filter_map(|target| Some((target, target.fault.as_deref()?)));
    with_errors
        .map(|(target, error)| {
            table_style.wrapped(&format!("{} in {}: {error}", target.address, target.pool))
        })
        .collect()
}

/// Listeners.
pub(crate) fn listeners(listeners: &[Listener], table_style: TableStyle) -> String {
    let columns: Columns<Listener, _> = [
        (text("LISTENER"), |listener| listener.name.clone()),
        (text("PROTOCOL").drop_order(5), |listener| listener.protocol.clone()),
        (text("ADDRESS"), |listener| addresses_text(&listener.bound)),
        (text("POOL"), |listener| or_dash(listener.pool.as_deref())),
        (text("HANDSHAKES").drop_order(7).kept_when_piped(), |listener| {
            or_dash(listener.tls.as_ref().map(handshakes))
        }),
        (number("ROUTES").drop_order(1), |listener| listener.routes.to_string()),
        (number("OPEN"), |listener| count(listener.open)),
        (number("ACCEPTED").drop_order(2), |listener| count(listener.accepted)),
        (number("HTTP/2").drop_order(0), |listener| count(listener.http2)),
        (number("REQUESTS").drop_order(6), |listener| count(listener.requests)),
        (number("IN").drop_order(3), |listener| bytes(listener.bytes_in)),
        (number("OUT").drop_order(4), |listener| bytes(listener.bytes_out)),
    ];
    render(table_style, columns, listeners, |_| PLAIN)
}

/// How many handshakes there were, and how many failed.
fn handshakes(tls: &ListenerTls) -> String {
    let done = tls.handshakes.values().sum();
    let failed = tls.failures.values().sum();
    if failed == 0 {
        format!("{} ok", count(done))
    } else {
        format!("{} ok, {} failed", count(done), count(failed))
    }
}

/// Certificates, each with its file. Error messages exceed every usual width, so without a terminal
/// the width is unlimited; otherwise one error would cost all rows their other columns.
pub(crate) fn certificates(certificates: &[Certificate], table_style: TableStyle) -> String {
    let table_style = if table_style.is_terminal {
        table_style
    } else {
        TableStyle { width: u16::MAX, ..table_style }
    };
    let columns: Columns<Certificate, _> = [
        (text("FILE"), |one| one.file.clone()),
        (text("NAMES"), |one| summarize_names(&one.names)),
        (number("DAYS-LEFT"), |one| or_dash(one.days_left)),
        (text("ISSUER").drop_order(2), |one| one.issuer.clone()),
        (text("KEY").drop_order(1), |one| one.kind.clone()),
        (text("USED-BY").drop_order(3), |one| {
            summarize_names(&[&one.listeners[..], &one.pools[..]].concat())
        }),
        (text("FAULT").elastic(), |one| or_dash(one.fault.as_deref())),
    ];
    let (automatic, files): (Vec<_>, Vec<_>) =
        certificates.iter().cloned().partition(|one| one.automatic.is_some());
    let files = (automatic.is_empty() || !files.is_empty())
        .then(|| render(table_style, columns, &files, urgency));
    let automatic =
        (!automatic.is_empty()).then(|| automatic_certificates(&automatic, table_style));
    files.into_iter().chain(automatic).collect::<Vec<_>>().join("\n")
}

/// A CA's errors are too long for a column, so they follow the table.
fn automatic_certificates(all: &[Certificate], table_style: TableStyle) -> String {
    let columns: Columns<Certificate, _> = [
        (text("NAME"), |one| summarize_names(&one.names)),
        (text("STATE"), |one| or_dash(one.automatic.as_ref().map(|own| &own.state))),
        (text("ISSUER"), |one| or_dash(one.automatic.as_ref().map(|own| &own.issuer))),
        (number("DAYS-LEFT"), |one| or_dash(one.days_left)),
        (text("NEXT-ATTEMPT"), |one| {
            match one.automatic.as_ref().and_then(|own| own.next_attempt_in_s) {
                Some(0) => "now".to_owned(),
                wait => or_dash(wait.map(|seconds| format!("in {}", age(seconds)))),
            }
        }),
        (text("USED-BY").drop_order(1), |one| summarize_names(&one.listeners)),
        (text("OWNER").drop_order(2), |one| {
            or_dash(one.automatic.as_ref().and_then(|own| own.owner.as_ref()))
        }),
    ];
    let mut table = render(table_style, columns, all, urgency);
    for one in all {
        if let Some(fault) = &one.fault {
            let line = format!("{}: {fault}", summarize_names(&one.names));
            table += &format!("\n{}", table_style.hanging(&line.replace(char::is_control, " "), 2));
        }
    }
    table
}

/// Bans.
pub(crate) fn bans(bans: &[Ban], table_style: TableStyle) -> String {
    let columns: Columns<Ban, _> = [
        (text("NETWORK"), |ban| ban.network.clone()),
        (text("LISTENER"), |ban| ban.listener.as_deref().unwrap_or("*").to_owned()),
        (number("ENDS-IN"), |ban| age(ban.expires_in_s)),
        (text("REASON"), |ban| ban.reason.as_deref().unwrap_or("operator").to_owned()),
        (text("SHARED").drop_order(1), |ban| if ban.shared { "yes" } else { "no" }.to_owned()),
        (number("AGE").drop_order(2), |ban| age(ban.age_s)),
    ];
    render(table_style, columns, bans, |_| PLAIN)
}

/// Virtual routers.
pub(crate) fn routers(routers: &[VirtualRouter], table_style: TableStyle) -> String {
    let columns: Columns<VirtualRouter, _> = [
        (text("ROUTER"), |router| router.name.clone()),
        (text("ROLE"), |router| router.role.clone()),
        (text("ADDRESSES"), |router| summarize_names(&router.addresses)),
        (number("PRIORITY").drop_order(2), |router| router.priority.to_string()),
        (text("PEER").drop_order(3), |router| match (&router.peer, router.peer_priority) {
            (Some(peer), Some(priority)) => format!("{peer} ({priority})"),
            (peer, _) => or_dash(peer.as_deref()),
        }),
        (text("REASON").drop_order(1).kept_when_piped(), |router| {
            or_dash(router.reason.as_deref())
        }),
        (text("FAULT").elastic(), |router| {
            or_dash(router_fault(router).or(router.last_ignored.as_deref()))
        }),
    ];
    render(table_style, columns, routers, |router| router_fault(router).map_or(PLAIN, |_| BAD))
}

fn router_fault(router: &VirtualRouter) -> Option<&str> {
    router.fault.as_deref().or(router.send_error.as_deref())
}

fn urgency(one: &Certificate) -> Style {
    match one.days_left {
        _ if one.fault.is_some() => BAD,
        _ if let Some(automatic) = &one.automatic => {
            if automatic.state == "overdue" {
                WARNING
            } else {
                PLAIN
            }
        }
        None | Some(..0) => BAD,
        Some(_) if one.expiring => WARNING,
        Some(_) => PLAIN,
    }
}

/// Whether a certificate is broken, has expired or expires soon.
pub(crate) fn needs_attention(one: &Certificate) -> bool {
    urgency(one) != PLAIN
}

/// The first few names, and how many more there are.
fn summarize_names(names: &[String]) -> String {
    const SHOWN: usize = 3;
    if names.is_empty() {
        return "-".to_owned();
    }
    let more =
        if names.len() > SHOWN { format!(" +{}", names.len() - SHOWN) } else { String::new() };
    names.iter().take(SHOWN).cloned().collect::<Vec<_>>().join(" ") + &more
}

/// Remembered clients.
pub(crate) fn clients(clients: &[Client], table_style: TableStyle) -> String {
    let columns: Columns<Client, _> = [
        (text("CLIENT"), |client| client.address.clone()),
        (text("POOL"), |client| client.pool.clone()),
        (text("TARGET"), |client| client.target.clone()),
        (number("USES").drop_order(1), |client| count(client.uses.into())),
        (number("LAST-SEEN").drop_order(2), |client| format!("{} ago", age(client.last_seen_s))),
    ];
    render(table_style, columns, clients, |_| PLAIN)
}

/// Open connections.
pub(crate) fn connections(connections: &[Connection], table_style: TableStyle) -> String {
    let columns: Columns<Connection, _> = [
        (text("ID"), |connection| connection.id.clone()),
        (text("CLIENT"), |connection| match &connection.fetch {
            Some(kind) => format!("{} ({kind})", connection.client),
            None => connection.client.clone(),
        }),
        (text("LISTENER").drop_order(4), |connection| connection.listener.clone()),
        (text("TARGET"), |connection| or_dash(connection.target.as_deref())),
        (number("AGE").drop_order(5), |connection| age(connection.age_s)),
        (number("REQUESTS").drop_order(1), |connection| count(connection.requests)),
        (number("IN").drop_order(2), |connection| bytes(connection.bytes_in)),
        (number("OUT").drop_order(3), |connection| bytes(connection.bytes_out)),
    ];
    render(table_style, columns, connections, |_| PLAIN)
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// The addresses of a listener. A range of ports would leave no room for the other columns.
pub(crate) fn addresses_text(bound: &[String]) -> String {
    const MAX_LISTED: usize = 8;

    match bound {
        [first, .., last] if bound.len() > MAX_LISTED => format!("{first} … {last}"),
        _ => bound.join(" "),
    }
}

#[cfg(test)]
mod tests;
