//! `evenkeel status`: shows the state of the running process.

mod cluster;
mod errors;
pub(crate) mod history;
pub(crate) mod nagios;

use std::collections::HashSet;
use std::io::IsTerminal;
use std::thread;
use std::time::Duration;

use evenkeel_admin_api::{
    Certificate, Client as AffinityClient, Listener, NodeState, PREFIX, Pool, Status, Target,
    VirtualRouter, slow_path, targets_path,
};
use evenkeel_telemetry::humanize::{age, bytes, count, plural};
use evenkeel_types::PoolName;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cli::{self, GlobalArgs, StatusView, selects_target, target_states, target_words};
use crate::client::{ApiClient, ApiError};
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};
use crate::slow_requests;
use crate::table::cluster::{agents, endpoints, links, nodes};
use crate::table::protocols;
use crate::table::{self, TableStyle};

/// How often `--watch` updates the page.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Moves the cursor to the top and clears the screen, with sequences that every terminal
/// understands.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// Prints once, or again and again.
pub(crate) fn run(global: &GlobalArgs, args: &cli::Status) -> Result<Exit, CliError> {
    let subject = subject(args)?;
    let mut client = ApiClient::new(global)?;
    client.set_node(args.node.as_ref());
    let first = page(&mut client, subject, args, TableStyle::of_stdout())?;
    if !args.watch {
        return output::print(&first);
    }
    let is_live = std::io::stdout().is_terminal() && !args.json;
    let start = if is_live { CLEAR_SCREEN } else { "" };
    let gap = if is_live || args.json { "" } else { "\n" };
    let mut text = first + gap;
    while output::print_more(&format!("{start}{text}"))? {
        thread::sleep(REFRESH_INTERVAL);
        text = match page(&mut client, subject, args, TableStyle::of_stdout()) {
            Ok(text) => text + gap,
            // It may return after a restart, but permanent errors end the watch.
            Err(PageError::Api(error)) if error.is_transient() && is_live => {
                format!("error: {error}\n")
            }
            Err(PageError::Api(error)) if error.is_transient() => {
                output::error(&error.to_string());
                String::new()
            }
            Err(stop) => return Err(stop.into()),
        };
    }
    Ok(Exit::Ok)
}

/// What to show. Filters for targets imply the list of targets.
fn subject(args: &cli::Status) -> Result<Option<StatusView>, CliError> {
    let is_filtered = !args.states.is_empty() || args.pool.is_some();
    let is_of_cluster = args.view.is_some_and(|view| cluster::VIEWS.contains(&view));
    let unknown = args
        .states
        .iter()
        .find(|word| target_states(word).is_empty() && NodeState::filter(word).is_err());
    if let Some(word) = unknown.filter(|_| args.view != Some(StatusView::Nodes)) {
        let known = target_words().collect::<Vec<_>>().join(", ");
        return Err(CliError::usage(format!(
            "--status: unknown value {word:?}; valid values: {known}"
        )));
    }
    match args.view {
        _ if args.pool.is_some() && is_of_cluster => {
            Err(CliError::usage("this view cannot be filtered by pool; remove --pool"))
        }
        Some(StatusView::Routes) if args.pool.is_some() => {
            Err(CliError::usage("routes belong to a listener, not to a pool; remove --pool"))
        }
        Some(StatusView::Nodes) if is_filtered => NodeState::filter(&args.states.join(","))
            .map(|_| args.view)
            .map_err(|error| CliError::usage(format!("--status: {error}"))),
        _ if args.states.iter().any(|word| target_states(word).is_empty()) => Err(CliError::usage(
            "only nodes have this state; write `evenkeel status nodes --status WORD`",
        )),
        None if is_filtered => Ok(Some(StatusView::Targets)),
        Some(view) if !args.states.is_empty() && view != StatusView::Targets => {
            Err(CliError::usage(
                "--status filters targets and nodes; write `evenkeel status targets --status WORD`",
            ))
        }
        Some(view @ (StatusView::Connections | StatusView::Certificates))
            if args.pool.is_some() =>
        {
            let what = if view == StatusView::Connections { "connections" } else { "certificates" };
            Err(CliError::usage(format!(
                "{what} belong to a listener, not to a pool; remove --pool"
            )))
        }
        Some(StatusView::Bans) if args.pool.is_some() => {
            Err(CliError::usage("bans belong to no pool; remove --pool"))
        }
        Some(StatusView::Vrrp) if args.pool.is_some() => {
            Err(CliError::usage("virtual routers belong to no pool; remove --pool"))
        }
        view => Ok(view),
    }
}

/// Why a page could not be produced.
#[derive(Debug)]
enum PageError {
    Api(ApiError),
    Cli(CliError),
}

impl From<ApiError> for PageError {
    fn from(error: ApiError) -> Self {
        Self::Api(error)
    }
}

impl From<PageError> for CliError {
    fn from(stop: PageError) -> Self {
        match stop {
            PageError::Api(error) => error.into(),
            PageError::Cli(failure) => failure,
        }
    }
}

fn page(
    client: &mut ApiClient,
    subject: Option<StatusView>,
    args: &cli::Status,
    table_style: TableStyle,
) -> Result<String, PageError> {
    let Some(view) = subject else { return overview(client, args, table_style) };
    match view {
        StatusView::Pools => {
            let pools = pools(client, args)?;
            Ok(render(args, &pools, table_style, |pools, table_style| {
                table::pools(pools, table_style) + &table::discovery_lines(pools, table_style)
            }))
        }
        StatusView::Targets => {
            let pools = pools(client, args)?;
            let mut targets = targets_of(client, &pools)?;
            let words = &args.states;
            targets.retain(|target| {
                words.is_empty() || words.iter().any(|word| selects_target(word, target))
            });
            Ok(render(args, &targets, table_style, |targets, table_style| {
                table::targets(targets, table_style) + &table::target_errors(targets, table_style)
            }))
        }
        StatusView::Errors => errors::page(client, args, table_style),
        StatusView::Events => errors::events(client, args, table_style),
        StatusView::Slow => {
            pools(client, args)?;
            let requests = client.read(&slow_path(args.pool.as_ref().map(PoolName::as_str)))?;
            Ok(if args.json {
                json(args, &requests)
            } else {
                table::outcomes::tables(&requests, table_style)
                    + &slow_requests::page(&requests, table_style)
            })
        }
        StatusView::Listeners => {
            pools(client, args)?;
            let mut listeners: Vec<Listener> = list(client, "listeners")?;
            listeners.retain(|listener| matches_pool_filter(args, listener.pool.as_deref()));
            Ok(render(args, &listeners, table_style, |listeners, table_style| {
                table::listeners(listeners, table_style) + &protocols::lines(listeners, table_style)
            }))
        }
        StatusView::Routes => {
            Ok(render(args, &list(client, "routes")?, table_style, table::routes))
        }
        StatusView::Certificates => {
            Ok(render(args, &list(client, "certificates")?, table_style, table::certificates))
        }
        StatusView::Nodes => {
            Ok(render(args, &cluster::nodes(client, &args.states)?, table_style, nodes))
        }
        StatusView::Agents => Ok(render(args, &list(client, "agents")?, table_style, agents)),
        StatusView::Endpoints => {
            Ok(render(args, &list(client, "endpoints")?, table_style, endpoints))
        }
        StatusView::Links => Ok(render(args, &list(client, "links")?, table_style, links)),
        StatusView::Clients => {
            pools(client, args)?;
            let mut clients: Vec<AffinityClient> = list(client, "clients")?;
            clients.retain(|remembered| matches_pool_filter(args, Some(&remembered.pool)));
            Ok(render(args, &clients, table_style, table::clients))
        }
        StatusView::Bans => Ok(render(args, &list(client, "bans")?, table_style, table::bans)),
        StatusView::Vrrp => Ok(render(args, &list(client, "vrrp")?, table_style, table::routers)),
        StatusView::Connections => {
            Ok(render(args, &list(client, "connections")?, table_style, table::connections))
        }
    }
}

fn list<T: DeserializeOwned>(client: &mut ApiClient, path: &str) -> Result<Vec<T>, PageError> {
    Ok(client.read(&format!("{PREFIX}/{path}"))?)
}

fn matches_pool_filter(args: &cli::Status, pool: Option<&str>) -> bool {
    args.pool.as_ref().is_none_or(|wanted| pool == Some(wanted.as_str()))
}

fn render<T: Serialize>(
    args: &cli::Status,
    list: &[T],
    table_style: TableStyle,
    table: impl Fn(&[T], TableStyle) -> String,
) -> String {
    if args.json { json(args, list) } else { table(list, table_style) }
}

/// Indented for a single page, one line each for a stream.
fn json<T: Serialize + ?Sized>(args: &cli::Status, value: &T) -> String {
    let text =
        if args.watch { serde_json::to_string(value) } else { serde_json::to_string_pretty(value) };
    // Cannot fail with the API's plain types.
    text.map(|text| output::terminal_json(&text)).unwrap_or_default()
}

/// The pools, or only the requested one. An unknown pool is an error, not an empty table.
fn pools(client: &mut ApiClient, args: &cli::Status) -> Result<Vec<Pool>, PageError> {
    const SHOWN: usize = 10;
    let mut pools: Vec<Pool> = list(client, "pools")?;
    let Some(wanted) = &args.pool else { return Ok(pools) };
    if !pools.iter().any(|pool| pool.name == wanted.as_str()) {
        let known: Vec<String> =
            pools.iter().take(SHOWN).map(|pool| sanitize(&pool.name)).collect();
        let more = if pools.len() > SHOWN { ", …" } else { "" };
        let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
        let message = format!("there is no pool {:?}; known pools: {known}{more}", wanted.as_str());
        return Err(PageError::Cli(CliError::usage(message)));
    }
    pools.retain(|pool| pool.name == wanted.as_str());
    Ok(pools)
}

/// The targets of these pools, in one call. A pool that has gone meanwhile has none.
fn targets_of<'p>(
    client: &mut ApiClient,
    pools: impl IntoIterator<Item = &'p Pool>,
) -> Result<Vec<Target>, ApiError> {
    let names: HashSet<&str> = pools.into_iter().map(|pool| pool.name.as_str()).collect();
    if names.len() > 1 {
        let mut all: Vec<Target> = client.read(&format!("{PREFIX}/targets"))?;
        all.retain(|target| names.contains(target.pool.as_str()));
        return Ok(all);
    }

    names.iter().next().map_or(Ok(Vec::new()), |name| client.read_or_default(&targets_path(name)))
}

fn overview(
    client: &mut ApiClient,
    args: &cli::Status,
    table_style: TableStyle,
) -> Result<String, PageError> {
    let status: Status = client.read(&format!("{PREFIX}/status"))?;
    if args.json {
        return Ok(json(args, &status));
    }
    let listeners: Vec<Listener> = list(client, "listeners")?;
    let pools: Vec<Pool> = list(client, "pools")?;
    let has_problems =
        |pool: &&Pool| pool.available + pool.standby < pool.targets || pool.stale > 0;
    let targets = targets_of(client, pools.iter().filter(has_problems))?;
    let (mut up, mut not_up): (Vec<_>, Vec<_>) =
        targets.into_iter().partition(|target| target.state == evenkeel_admin_api::TargetState::Up);
    up.retain(|target| target.stale_since.is_some());
    not_up.retain(|target| !target.standby);
    let mut text = summary(&status);
    text.push('\n');
    text.push_str(&table::problems::open(&status.problems, table_style));
    text.push_str(&table::problems::ended(&status.ended_problems, table_style));
    text.extend(status.mutes.iter().flatten().map(super::config::notify::mute_line));
    text.push_str(&order_lines(&status));
    text.push_str(&table::listeners(&listeners, table_style));
    text.push_str(&protocols::broken_keys(&listeners, table_style));
    text.push_str(&protocols::agents(&listeners, table_style));
    text.push('\n');
    text.push_str(&table::pools(&pools, table_style));
    text.push_str(&table::discovery_lines(&pools, table_style));
    for (heading, targets) in
        [("Not up", not_up), ("Up, but no name server confirms the addresses", up)]
    {
        if !targets.is_empty() {
            text.push_str(&format!("\n{heading}:\n"));
            text.push_str(&table::targets(&targets, table_style));
            text.push_str(&table::target_errors(&targets, table_style));
        }
    }
    text.push_str(&errors::of_targets_in_use(client, &pools, table_style)?);
    let mut certificates: Vec<Certificate> = list(client, "certificates")?;
    certificates.retain(table::needs_attention);
    if !certificates.is_empty() {
        text.push_str("\nCertificates that are broken or expire soon:\n");
        text.push_str(&table::certificates(&certificates, table_style));
    }
    let routers: Vec<VirtualRouter> = client.read_or_default(&format!("{PREFIX}/vrrp"))?;
    if !routers.is_empty() {
        text.push_str("\nVirtual routers:\n");
        text.push_str(&table::routers(&routers, table_style));
    }
    if status.fleet.is_some() && args.node.is_none() {
        text.push('\n');
        text.push_str(&table::fleet::page(&client.read(&format!("{PREFIX}/fleet"))?, table_style));
    }
    Ok(text + &cluster::problems(client, table_style)?)
}

fn summary(status: &Status) -> String {
    let state = match (status.draining, status.ready) {
        (true, _) => "draining",
        (false, true) => "ready",
        (false, false) => "not ready",
    };
    let memory =
        status.resident_bytes.map_or(String::new(), |resident| format!(", {}", bytes(resident)));
    let mut text = format!(
        "evenkeel {}, {state}, up for {}, process {}\n",
        sanitize(&status.version),
        age(status.uptime_s),
        status.pid,
    );
    let unknown = match status.targets_unknown {
        0 => String::new(),
        unknown => format!(", {unknown} unknown"),
    };
    let standby = standby(status);
    text.push_str(&format!(
        "{}{memory}, {}, {} of {} up{standby}{unknown}\n",
        plural(status.workers, "worker"),
        connections(status.connections),
        status.targets_up,
        plural(status.targets_total, "target"),
    ));
    if let Some(disk) = status.cache.as_ref().and_then(|cache| cache.disk.as_ref()) {
        text.push_str(&format!(
            "cache on disk: {} of {}, {}, {}, {}{}\n",
            bytes(disk.bytes),
            bytes(disk.max_bytes),
            plural(disk.responses as usize, "response"),
            plural(disk.hits as usize, "hit"),
            plural(disk.evictions as usize, "eviction"),
            if disk.loading { ", not loaded yet" } else { "" },
        ));
    }
    for old in &status.old_processes {
        text.push_str(&format!(
            "old process {} finishes {}\n",
            old.pid,
            connections(old.connections)
        ));
    }
    // A path may be long, so it gets a line of its own.
    let file =
        status.config_file.as_deref().map(|file| format!("configuration: {}", sanitize(file)));
    text.push_str(&format!("{}\n", file.as_deref().unwrap_or("no configuration file")));
    text.extend(
        status.rollback_in_s.map(|left_s| super::config::reload::unconfirmed(left_s) + "\n"),
    );
    if status.panics > 0 {
        text.push_str(&format!(
            "{} connections ended in a panic: please report this with the log\n",
            status.panics
        ));
    }
    if status.access_log_dropped > 0 {
        text.push_str(&format!(
            "{} access log lines were dropped: its destination is too slow\n",
            count(status.access_log_dropped)
        ));
    }
    text
}

/// What follows the number of targets that are up.
pub(super) fn standby(status: &Status) -> String {
    match status.targets_standby {
        0 => String::new(),
        standby => format!(", {standby} standby"),
    }
}

fn connections(open: usize) -> String {
    let plural = if open == 1 { "" } else { "s" };
    format!("{} open connection{plural}", count(open as u64))
}

/// The orders and bans in force, with their ages.
fn order_lines(status: &Status) -> String {
    let line =
        |order: &evenkeel_admin_api::Order| format!("{order} (ordered {} ago)", age(order.age_s));
    let lost = status
        .storage_error
        .iter()
        .map(|why| format!("orders and bans will not outlast a restart: {why}"));
    let ban_line = |ban: &evenkeel_admin_api::Ban| {
        let place = ban.listener.as_ref().map(|name| format!(" on {name}")).unwrap_or_default();
        let left = age(ban.expires_in_s);
        format!(
            "{} is banned{place} for another {left} (ordered {} ago)",
            ban.network,
            age(ban.age_s)
        )
    };
    let more = (status.bans_total > status.bans.len())
        .then(|| format!("{} bans in all; `evenkeel status bans` lists them", status.bans_total));

    let lines = status.orders.iter().map(line).chain(status.bans.iter().map(ban_line));
    lines.chain(more).chain(lost).map(|line| output::sanitize(&line) + "\n").collect()
}

#[cfg(test)]
mod tests;
