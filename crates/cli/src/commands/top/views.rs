//! What each view reads from the API, and its table.

use std::collections::BTreeMap;

use evenkeel_admin_api::{
    Agent, Certificate, Connection, Event, History, Node, NodeState, Overview, PREFIX, Problem,
    ProblemKind, RecordedRequest, Severity, Slow, Target, TargetOrder, TargetState, Traffic,
    segment, slow_path, targets_path,
};
use evenkeel_telemetry::humanize::{age, bytes};
use evenkeel_types::Reason;

use super::action::RowSubject;
use super::list::{Cell, List, Row, maybe, micros, number, numeric, text};
use crate::client::{ApiClient, ApiError};
use crate::{slow_requests, table};

/// The maximum number of targets fetched each second. The API sorts and filters all of them. This
/// is more than a screen holds.
const MAX_TARGETS: usize = 200;
/// More seconds than a plot is wide.
const PLOT_SECONDS: u64 = 150;

type ViewReader = fn(&mut ApiClient, &Overview) -> Result<List, ApiError>;

/// The views, by name.
pub(super) const VIEWS: &[(&str, ViewReader)] = &[
    ("Pools", |_, overview| Ok(pools(overview))),
    ("Listeners", |_, overview| Ok(listeners(overview))),
    ("Routes", |_, overview| Ok(routes(overview))),
    ("Slow", |client, _| Ok(requests(&client.read(&slow_path(None))?))),
    ("Reasons", |_, overview| Ok(reasons(overview))),
    ("Events", |client, _| events(client)),
    ("Connections", connections),
    ("Agents", |client, _| agents(client)),
    ("Nodes", |client, _| nodes(client)),
    ("Certs", |client, _| certificates(client)),
    ("Problems", |_, overview| Ok(problems(overview))),
];

/// What the user wants to see.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ViewQuery {
    /// An index of [`VIEWS`].
    pub(super) view: usize,
    /// The targets of this pool instead.
    pub(super) pool: Option<String>,
    pub(super) filter: String,
    /// The column to sort by.
    pub(super) column: Option<usize>,
    pub(super) is_reversed: bool,
}

/// Everything on the screen.
#[derive(Debug)]
pub(super) struct Page {
    pub(super) query: ViewQuery,
    pub(super) overview: Overview,
    /// Of the pool, or of everything; the oldest first.
    pub(super) seconds: Vec<Traffic>,
    pub(super) list: List,
}

impl Page {
    /// `newest`: the number of the last second that was read, or 0.
    pub(super) fn read(
        client: &mut ApiClient,
        query: &ViewQuery,
        newest: &mut u64,
    ) -> Result<Self, ApiError> {
        let overview = client.read(&format!("{PREFIX}/overview"))?;
        let of =
            query.pool.as_ref().map(|pool| format!("&pool={}", segment(pool))).unwrap_or_default();
        let history: History = client
            .read(&format!("{PREFIX}/history?after={}{of}", newest.saturating_sub(PLOT_SECONDS)))?;
        *newest = history.newest;
        let list = if let Some(pool) = &query.pool {
            targets(client, pool, query)?
        } else {
            let mut list = VIEWS[query.view].1(client, &overview)?;
            list.arrange(&query.filter, query.column, query.is_reversed);
            list
        };
        Ok(Self { query: query.clone(), overview, seconds: history.seconds, list })
    }
}

fn problems(overview: &Overview) -> List {
    let all = overview.problems.iter().chain(&overview.status.ended_problems);
    let rows = all.map(|problem| {
        let is_open = problem.until.is_none();
        let state = if is_open { problem.severity.as_str() } else { "ended" };
        let cells = [text(state), text(&problem.message)];

        let key = format!("{} {:?} {:?}", problem.kind, problem.subject, problem.since);
        Row::new(&key, cells, crate::table::problems::details(problem)).severity(
            is_open && problem.severity == Severity::Critical,
            is_open && problem.severity == Severity::Warning,
        )
    });
    List::new(&["STATE", "PROBLEM"], rows)
}

fn pools(overview: &Overview) -> List {
    let rows = overview.pools.iter().map(|pool| {
        let up = text(&format!("{} of {}", pool.available, pool.targets));
        let [requests, errors, p50, p99] = traffic(&pool.recent);
        let cells = [
            text(&pool.name),
            up,
            requests,
            errors,
            p50,
            p99,
            number(pool.in_flight),
            number(pool.waiting),
        ];
        let mut details = vec![format!(
            "{}, probes: {}",
            pool.algorithm,
            pool.check.as_deref().unwrap_or("none")
        )];
        details.extend(pool.discovery.as_ref().and_then(|source| source.fault.clone()));
        details.extend(
            overview.targets.iter().filter(|target| target.pool == pool.name).filter_map(why),
        );
        let is_critical = |problem: &Problem| {
            problem.kind == ProblemKind::PoolUnavailable.as_str()
                && problem.severity == Severity::Critical
                && problem.subject.as_ref() == Some(&pool.name)
        };
        let row = Row::new(&pool.name, cells, details).about(RowSubject::Pool(pool.name.clone()));
        row.severity(
            pool.recent.errors > 0 || overview.problems.iter().any(is_critical),
            pool.available + pool.standby < pool.targets,
        )
    });
    List::new(&["POOL", "UP", "REQ/S", "FAIL/S", "P50", "P99", "BUSY", "WAITING"], rows)
}

fn targets(client: &mut ApiClient, pool: &str, query: &ViewQuery) -> Result<List, ApiError> {
    use TargetOrder::{Address, Errors, InFlight, P50, P99, Requests, State, Weight};
    let orders = [Address, State, Requests, Errors, P50, P99, InFlight, Weight];
    let sort = query.column.and_then(|column| orders.get(column)).unwrap_or(&State);
    let path = targets_path(pool);
    let search = segment(&query.filter);
    let reverse = query.is_reversed;
    let targets: Vec<Target> = client.read(&format!(
        "{path}?search={search}&sort={sort}&reverse={reverse}&limit={MAX_TARGETS}"
    ))?;
    let rows = targets.into_iter().map(|target| {
        let [requests, errors, p50, p99] = traffic(&target.recent);
        let state = target.state;
        let busy = number(target.in_flight);
        let weight = number(target.weight.into());
        let cells =
            [text(&target.label()), text(state.as_str()), requests, errors, p50, p99, busy, weight];
        let row = Row::new(
            target.id.to_string(),
            cells,
            why(&target).into_iter().chain(target.fault.clone()).collect(),
        );
        row.severity(target.is_unhealthy(), state != TargetState::Up && !target.standby)
            .about(RowSubject::Target(Box::new(target)))
    });
    let mut list =
        List::new(&["TARGET", "STATE", "REQ/S", "FAIL/S", "P50", "P99", "BUSY", "WEIGHT"], rows);
    if list.rows.len() == MAX_TARGETS {
        list.notes
            .push(format!("These are the first {MAX_TARGETS}; sort or filter to see others."));
    }
    let mut last = BTreeMap::new();
    for request in client.read::<Slow>(&slow_path(Some(pool)))?.failed {
        last.entry(request.reason).or_insert(request.time);
    }
    list.notes.extend(last.iter().map(|(reason, time)| {
        format!("A request failed at {}: {}", clock(time), explained(reason))
    }));
    Ok(list)
}

fn listeners(overview: &Overview) -> List {
    let rows = overview.listeners.iter().map(|listener| {
        let recent = &listener.recent;
        let bound = crate::table::addresses_text(&listener.bound);
        let [requests, errors, ..] = traffic(recent);
        let received = numeric(recent.bytes_in, bytes);
        let sent = numeric(recent.bytes_out, bytes);
        let cells = [
            text(&listener.name),
            text(&bound),
            requests,
            errors,
            number(listener.open),
            received,
            sent,
        ];
        let routes = listener.routes;
        let pool = listener.pool.as_deref().unwrap_or("none");
        let details =
            vec![format!("{} on {bound}; routes: {routes}, pool: {pool}", listener.protocol)];
        Row::new(&listener.name, cells, details).severity(recent.errors > 0, false)
    });
    List::new(&["LISTENER", "ADDRESS", "REQ/S", "FAIL/S", "OPEN", "IN/S", "OUT/S"], rows)
}

fn routes(overview: &Overview) -> List {
    let rows = overview.routes.iter().map(|route| {
        let unknown = || [(); 4].map(|()| numeric(0, |_| "-".to_owned()));
        let [requests, errors, _, p99] = route.recent.as_ref().map_or_else(unknown, traffic);
        let cells =
            [text(&route.listener), text(&route.route), text(&route.action), requests, errors, p99];
        let details = vec![format!("{} → {}", route.when, route.action)];
        let pool = route.pools.first().cloned().map(RowSubject::Pool).unwrap_or_default();
        Row::new(format!("{} {}", route.listener, route.route), cells, details).about(pool)
    });
    let list = List::new(&["LISTENER", "ROUTE", "ACTION", "REQ/S", "FAIL/S", "P99"], rows);
    part_of(overview.listeners.iter().map(|listener| listener.routes).sum(), list)
}

fn requests(recorded: &Slow) -> List {
    let row = |one: &RecordedRequest, has_failed| {
        let (phase, _) =
            one.phases.named().into_iter().max_by_key(|(_, us)| *us).unwrap_or_default();
        let cells = [
            text(&one.pool),
            maybe(one.request.as_ref()),
            micros(one.total_us),
            text(phase),
            text(&one.reason),
        ];
        let details = slow_requests::lines(one).iter().map(|line| line.trim().to_owned()).collect();
        let row = Row::new(format!("{} {} {}", one.time, one.client, one.total_us), cells, details);
        let row = row.severity(has_failed, false);
        if one.pool.is_empty() { row } else { row.about(RowSubject::Pool(one.pool.clone())) }
    };
    let failed = recorded.failed.iter().map(|one| row(one, true));
    let slow = recorded.slowest.iter().chain(&recorded.downloads);
    let rows = failed.chain(slow.map(|one| row(one, false)));
    List::new(&["POOL", "REQUEST", "TOTAL", "MOSTLY", "REASON"], rows)
}

/// Why requests and connections have ended.
fn reasons(overview: &Overview) -> List {
    let rows = overview.listeners.iter().flat_map(|listener| {
        let ends =
            [("requests", &listener.requests_ended), ("connections", &listener.connections_ended)];
        let ends =
            ends.into_iter().flat_map(|(what, ends)| ends.iter().map(move |end| (what, end)));
        ends.map(|(what, (name, times))| {
            let cells = [text(&listener.name), text(what), text(name), number(*times)];
            let row =
                Row::new(format!("{} {what} {name}", listener.name), cells, vec![explained(name)]);
            row.severity(reason(name).is_some_and(Reason::is_failure), false)
        })
    });
    List::new(&["LISTENER", "ENDED", "REASON", "COUNT"], rows)
}

fn events(client: &mut ApiClient) -> Result<List, ApiError> {
    let events: Vec<Event> = client.read(&format!("{PREFIX}/events?follow=0"))?;
    let rows = events.into_iter().rev().map(|event| {
        let about = [
            event.pool,
            event.target_name.or(event.target),
            event.file,
            event.router,
            event.node,
            event.network,
        ]
        .into_iter()
        .flatten();
        let about: Vec<_> = [event.kind.to_string()].into_iter().chain(about).collect();
        let now = event.to.map(|state| state.to_string()).or(event.role);
        let cells = [
            text(&clock(&event.time)),
            text(&about.join(" ")),
            maybe(now.as_ref()),
            text(&event.reason),
        ];
        let why = (event.adopted != Some(true)).then(|| explained(&event.reason));
        let is_bad = event.adopted == Some(false)
            || event.to.is_some_and(|to| TargetState::UNHEALTHY.contains(&to))
                && event.reason != Reason::ProbeWrongRole.as_str();
        Row::new(event.sequence.to_string(), cells, why.into_iter().chain(event.lines).collect())
            .severity(is_bad, false)
    });
    Ok(List::new(&["TIME", "ABOUT", "NOW", "REASON"], rows))
}

fn connections(client: &mut ApiClient, overview: &Overview) -> Result<List, ApiError> {
    let open: Vec<Connection> = client.read(&format!("{PREFIX}/connections"))?;
    let rows = open.into_iter().map(|one| {
        let target = maybe(one.target.as_ref());
        let cells = [
            text(&one.client),
            text(&one.listener),
            target,
            numeric(one.age_s, age),
            number(one.requests),
        ];
        let details =
            vec![format!("{} received, {} sent", bytes(one.bytes_in), bytes(one.bytes_out))];
        Row::new(&one.id, cells, details)
            .about(RowSubject::Connection { id: one.id, client: one.client })
    });
    Ok(part_of(
        overview.status.connections,
        List::new(&["CLIENT", "LISTENER", "TARGET", "AGE", "REQUESTS"], rows),
    ))
}

fn agents(client: &mut ApiClient) -> Result<List, ApiError> {
    let all: Vec<Agent> = client.read(&format!("{PREFIX}/agents"))?;
    let rows = all.into_iter().map(|one| {
        let tunnels = number(one.tunnels.into());
        let streams = number(one.streams.into());
        let name = text(one.name.as_deref().unwrap_or("-"));
        let nodes = text(&one.nodes.join(" "));
        let cells = [text(&one.endpoint), text(&one.id), name, nodes, tunnels, streams];
        let details = one.client.iter().map(|client| format!("connected from {client}")).collect();
        Row::new(format!("{} {}", one.endpoint, one.id), cells, details)
            .about(RowSubject::Agent(one.id))
    });
    Ok(List::new(&["ENDPOINT", "AGENT", "NAME", "NODES", "TUNNELS", "STREAMS"], rows))
}

fn nodes(client: &mut ApiClient) -> Result<List, ApiError> {
    let all: Vec<Node> = client.read(&format!("{PREFIX}/nodes"))?;
    let rows = all.iter().map(|one| {
        let tunnels = number(one.tunnels.into());
        let cpu = number(one.cpu_percent.into());
        let cells = [text(&one.name), text(one.state.as_str()), text(&one.address), tunnels, cpu];
        let details =
            vec![format!("{} for {}, version {}", one.state, age(one.state_age_s), one.version)];
        Row::new(&one.name, cells, details)
            .severity(one.state == NodeState::Unreachable, one.state != NodeState::Active)
    });
    Ok(List::new(&["NODE", "STATE", "ADDRESS", "TUNNELS", "CPU %"], rows))
}

fn certificates(client: &mut ApiClient) -> Result<List, ApiError> {
    let all: Vec<Certificate> = client.read(&format!("{PREFIX}/certificates"))?;
    let rows = all.iter().map(|one| {
        let cells = [text(&one.file), text(&one.names.join(" ")), maybe(one.ends.as_ref())];
        let details =
            one.fault.iter().cloned().chain([format!("issued by {}", one.issuer)]).collect();
        Row::new(&one.file, cells, details).severity(table::needs_attention(one), false)
    });
    Ok(List::new(&["FILE", "NAMES", "EXPIRES"], rows))
}

/// Adds a note if the API has left rows out.
fn part_of(total: usize, mut list: List) -> List {
    let listed = list.rows.len();
    list.notes.extend((listed < total).then(|| format!("{listed} of {total} are listed.")));
    list
}

fn traffic(recent: &Traffic) -> [Cell; 4] {
    [number(recent.requests), number(recent.errors), micros(recent.p50_us), micros(recent.p99_us)]
}

fn why(target: &Target) -> Option<String> {
    let state = if target.standby { "a standby" } else { target.state.as_str() };
    Some(format!("{} is {state}: {}", target.address, explained(target.reason.as_ref()?)))
}

fn reason(name: &str) -> Option<Reason> {
    Reason::ALL.iter().copied().find(|reason| reason.as_str() == name)
}

fn explained(name: &str) -> String {
    reason(name).map_or_else(|| name.to_owned(), |reason| format!("{} ({name})", reason.meaning()))
}

/// `01-31 23:59:59Z` of a time in the format of RFC 3339.
fn clock(time: &str) -> String {
    format!("{}Z", time.get(5..19).unwrap_or(time).replace('T', " "))
}
