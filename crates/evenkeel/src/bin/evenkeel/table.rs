//! Human-readable tables: no borders, numbers aligned right, amounts with units, problems coloured.
//! If not all columns fit, the least useful are left out; `--json` has everything. Long texts are
//! truncated only on a terminal, since piped or mailed output must be complete. Without a terminal,
//! sentences and lists wrap, and columns with errors always stay.

pub(crate) mod cluster;
pub(crate) mod errors;
pub(crate) mod events;
mod layout;
pub(crate) mod protocols;
mod routes;
mod wrap;

use std::io;

use clap::builder::styling::{AnsiColor, Style};
use evenkeel_admin_api::{
    Certificate, Client, Connection, Listener, ListenerTls, Pool, Problem, Severity, Target,
    TargetState, VirtualRouter,
};
use evenkeel_config::EXPIRY_WARNING_DAYS;

use crate::color;
use evenkeel_telemetry::humanize::{age, bytes, count, latency, plural};
use layout::{number, render, text};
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

/// The worst problems, one sentence each, and an empty line; nothing if there are none.
pub(crate) fn problems(problems: &[Problem], table_style: TableStyle) -> String {
    const SHOWN: usize = 10;
    let line = |problem: &Problem| {
        let style = match problem.severity {
            Severity::Critical => BAD,
            Severity::Warning => WARNING,
            Severity::Notice => PLAIN,
        };
        let text = table_style.wrapped(&format!("{}: {}", problem.severity, problem.message));
        table_style.line(text.trim_end(), style)
    };
    let lines: String = problems.iter().take(SHOWN).map(line).collect();
    match problems.len() {
        0 => lines,
        1..=SHOWN => lines + "\n",
        all => format!("{lines}and {} more; see `evenkeel status --json`\n\n", all - SHOWN),
    }
}

/// Targets of any pools.
pub(crate) fn targets(targets: &[Target], table_style: TableStyle) -> String {
    let columns = [
        text("POOL"),
        text("TARGET"),
        text("STATE"),
        text("REASON"),
        number("WEIGHT").drop_order(5),
        number("IN-FLIGHT").drop_order(8),
        number("REQUESTS").drop_order(9),
        number("5XX").drop_order(4).kept_when_piped(),
        number("ERRORS").drop_order(7).kept_when_piped(),
        number("P50").drop_order(3),
        number("P99").drop_order(6),
        number("IN").drop_order(1),
        number("OUT").drop_order(2),
    ];
    let row = |target: &Target| {
        let mark = match target {
            Target { emergency: true, .. } => " (emergency)",
            Target { standby: true, .. } => " (standby)",
            _ => "",
        };
        let cells = [
            target.pool.clone(),
            format!("{}{mark}", target.label()),
            target.state.to_string(),
            why(target),
            target.weight.to_string(),
            count(target.in_flight),
            count(target.requests),
            count(target.answers.server_error),
            count(target.failures),
            latency(target.latency.p50_us, target.latency.p99_us),
            latency(target.latency.p99_us, target.latency.p99_us),
            // From the clients' point of view: "in" goes to the target, "out" comes back.
            bytes(target.bytes_to),
            bytes(target.bytes_from),
        ];
        let is_in_doubt = target.state == TargetState::Up && target.stale_since.is_some();
        let style = if target.standby { PLAIN } else { style_of(target.state) };
        (if is_in_doubt { WARNING } else { style }, cells)
    };
    render(table_style, columns, targets.iter().map(row))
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
        TargetState::Up => PLAIN,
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
    let columns = [
        text("POOL"),
        text("ALGORITHM").drop_order(5),
        number("AVAILABLE"),
        number("TARGETS"),
        number("IN-FLIGHT"),
        number("WAITING").drop_order(4),
        number("CLIENTS").drop_order(2),
        text("CHECK").drop_order(3),
        text("EMERGENCY").drop_order(1),
    ];
    let row = |pool: &Pool| {
        let cells = [
            pool.name.clone(),
            pool.algorithm.clone(),
            pool.available.to_string(),
            pool.targets.to_string(),
            count(pool.in_flight),
            count(pool.waiting),
            pool.clients.map_or_else(|| "-".to_owned(), |clients| count(clients as u64)),
            or_dash(pool.check.as_deref()),
            or_dash(pool.emergency.as_deref()),
        ];
        (if pool.available == 0 && pool.targets > 0 { BAD } else { PLAIN }, cells)
    };
    render(table_style, columns, pools.iter().map(row))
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
    let columns = [
        text("LISTENER"),
        text("PROTOCOL").drop_order(5),
        text("ADDRESS"),
        text("POOL"),
        text("HANDSHAKES").drop_order(7).kept_when_piped(),
        number("ROUTES").drop_order(1),
        number("OPEN"),
        number("ACCEPTED").drop_order(2),
        number("HTTP/2").drop_order(0),
        number("REQUESTS").drop_order(6),
        number("IN").drop_order(3),
        number("OUT").drop_order(4),
    ];
    let row = |listener: &Listener| {
        let cells = [
            listener.name.clone(),
            listener.protocol.clone(),
            listener.bound.join(" "),
            or_dash(listener.pool.as_deref()),
            listener.tls.as_ref().map_or_else(|| "-".to_owned(), handshakes),
            listener.routes.to_string(),
            count(listener.open),
            count(listener.accepted),
            count(listener.http2),
            count(listener.requests),
            bytes(listener.bytes_in),
            bytes(listener.bytes_out),
        ];
        (PLAIN, cells)
    };
    render(table_style, columns, listeners.iter().map(row))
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
    let columns = [
        text("FILE"),
        text("NAMES"),
        number("DAYS-LEFT"),
        text("ISSUER").drop_order(2),
        text("KEY").drop_order(1),
        text("USED-BY").drop_order(3),
        text("FAULT").elastic(),
    ];
    let row = |one: &Certificate| {
        let cells = [
            one.file.clone(),
            summarize_names(&one.names),
            one.days_left.map_or_else(|| "-".to_owned(), |days| days.to_string()),
            one.issuer.clone(),
            one.kind.clone(),
            summarize_names(&[&one.listeners[..], &one.pools[..]].concat()),
            or_dash(one.fault.as_deref()),
        ];
        (urgency(one), cells)
    };
    render(table_style, columns, certificates.iter().map(row))
}

/// Virtual routers.
pub(crate) fn routers(routers: &[VirtualRouter], table_style: TableStyle) -> String {
    let columns = [
        text("ROUTER"),
        text("ROLE"),
        text("ADDRESSES"),
        number("PRIORITY").drop_order(2),
        text("PEER").drop_order(3),
        text("REASON").drop_order(1).kept_when_piped(),
        text("FAULT").elastic(),
    ];
    let row = |router: &VirtualRouter| {
        let peer = router.peer.as_ref().map(|peer| match router.peer_priority {
            Some(priority) => format!("{peer} ({priority})"),
            None => peer.clone(),
        });
        let fault = router.fault.as_deref().or(router.send_error.as_deref());
        let cells = [
            router.name.clone(),
            router.role.clone(),
            summarize_names(&router.addresses),
            router.priority.to_string(),
            or_dash(peer.as_deref()),
            or_dash(router.reason.as_deref()),
            or_dash(fault.or(router.last_ignored.as_deref())),
        ];
        (if fault.is_some() { BAD } else { PLAIN }, cells)
    };
    render(table_style, columns, routers.iter().map(row))
}

fn urgency(one: &Certificate) -> Style {
    match one.days_left {
        _ if one.fault.is_some() => BAD,
        None | Some(..0) => BAD,
        Some(days) if days < EXPIRY_WARNING_DAYS[0] => WARNING,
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
        return or_dash(None);
    }
    let more =
        if names.len() > SHOWN { format!(" +{}", names.len() - SHOWN) } else { String::new() };
    names.iter().take(SHOWN).cloned().collect::<Vec<_>>().join(" ") + &more
}

/// Remembered clients.
pub(crate) fn clients(clients: &[Client], table_style: TableStyle) -> String {
    let columns = [
        text("CLIENT"),
        text("POOL"),
        text("TARGET"),
        number("USES").drop_order(1),
        number("LAST-SEEN").drop_order(2),
    ];
    let row = |client: &Client| {
        let cells = [
            client.address.clone(),
            client.pool.clone(),
            client.target.clone(),
            count(client.uses.into()),
            format!("{} ago", age(client.last_seen_s)),
        ];
        (PLAIN, cells)
    };
    render(table_style, columns, clients.iter().map(row))
}

/// Open connections.
pub(crate) fn connections(connections: &[Connection], table_style: TableStyle) -> String {
    let columns = [
        text("ID"),
        text("CLIENT"),
        text("LISTENER").drop_order(4),
        text("TARGET"),
        number("AGE").drop_order(5),
        number("REQUESTS").drop_order(1),
        number("IN").drop_order(2),
        number("OUT").drop_order(3),
    ];
    let row = |connection: &Connection| {
        let cells = [
            connection.id.clone(),
            connection.client.clone(),
            connection.listener.clone(),
            or_dash(connection.target.as_deref()),
            age(connection.age_s),
            count(connection.requests),
            bytes(connection.bytes_in),
            bytes(connection.bytes_out),
        ];
        (PLAIN, cells)
    };
    render(table_style, columns, connections.iter().map(row))
}

fn or_dash(text: Option<&str>) -> String {
    text.unwrap_or("-").to_owned()
}

#[cfg(test)]
mod tests;
