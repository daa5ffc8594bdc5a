//! Converts the state to the API's types.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use evenkeel_admin_api as api;
use evenkeel_config::edit::RouteKeys;
use evenkeel_config::url_without_credentials;
use evenkeel_config::{Discovery, Route};
use evenkeel_state::{
    ConnectionView, Event, EventKind, ListenerCounters, ListenerView, Pool, ReasonCounters,
    SleepPhase, Snapshot, Target, TargetOrigin, TargetStatus, TargetTotals, describe_ban,
};
use evenkeel_types::{Reason, TargetId};

use crate::stats::history::{SeriesKey, TrafficHistory};
use crate::stats::tls_rates::TlsRates;
use crate::time_format::rfc3339;
use crate::views::certificates;

/// Pools in the order of the configuration, then those of single endpoints and removed ones by name.
pub(crate) fn ordered_pools(snapshot: &Snapshot) -> impl Iterator<Item = &Arc<Pool>> {
    let configured =
        snapshot.config.pools.iter().filter_map(|config| snapshot.pools.get(&config.name));
    let mut others: Vec<_> =
        snapshot.pools.values().filter(|pool| pool.name().is_endpoint()).collect();
    others.extend(snapshot.removed_pools.values());
    others.sort_by_key(|pool| pool.name());
    configured.chain(others)
}

pub(crate) fn state(status: TargetStatus) -> api::TargetState {
    match status {
        TargetStatus::Available => api::TargetState::Up,
        TargetStatus::Draining | TargetStatus::Leaving => api::TargetState::Draining,
        TargetStatus::Disabled => api::TargetState::Disabled,
        TargetStatus::Unknown => api::TargetState::Unknown,
        TargetStatus::Unresolved => api::TargetState::Unresolved,
        TargetStatus::Failing(_) => api::TargetState::Failing,
        TargetStatus::Down(_) => api::TargetState::Down,
        TargetStatus::Ejected(_) => api::TargetState::Ejected,
        TargetStatus::Open(_) => api::TargetState::Open,
        TargetStatus::HalfOpen(_) => api::TargetState::HalfOpen,
        TargetStatus::Asleep => api::TargetState::Asleep,
    }
}

fn sleep_status(phase: SleepPhase) -> api::SleepStatus {
    match phase {
        SleepPhase::Checking | SleepPhase::Awake | SleepPhase::Idle => api::SleepStatus::Awake,
        SleepPhase::Stopping => api::SleepStatus::Stopping,
        SleepPhase::Asleep => api::SleepStatus::Asleep,
        SleepPhase::Starting => api::SleepStatus::Starting,
        SleepPhase::Failed => api::SleepStatus::Failed,
    }
}

pub(crate) fn target(pool: &Pool, target: &Target, history: &TrafficHistory) -> api::Target {
    let totals = target.live.totals();
    let status = target.status();
    let reason = if target.is_in_maintenance() {
        Some(Reason::Maintenance)
    } else {
        status.reason().or(target.is_staged().then_some(Reason::Staged))
    };
    let error = target.live.error().map(|error| error.what.clone());
    api::Target {
        pool: pool.name().to_string(),
        address: target.address.to_string(),
        name: target.name.as_ref().map(ToString::to_string),
        labels: target.labels.iter().map(|(name, value)| (name.into(), value.into())).collect(),
        id: target.id.0,
        state: state(status),
        reason: reason.map(|reason| reason.as_str().to_owned()),
        weight: target.weight.as_u16(),
        priority: target.priority,
        max_connections: target.max_connections,
        emergency: target.emergency,
        pending: target.is_pending(),
        standby: status.is_standby(),
        resolved: target.resolved().iter().map(ToString::to_string).collect(),
        stale_since: target.stale.map(|stale| rfc3339(stale.since)),
        stale_reason: target.stale.map(|stale| stale.reason.as_str().to_owned()),
        fault: error.or_else(|| target.report.describe()).or_else(|| unused_primary(pool, target)),
        in_flight: totals.in_flight,
        finite_requests: target.live.finite_requests(),
        requests: totals.started,
        connects: totals.connects,
        connect_errors: totals.connect_errors,
        reused: totals.reused,
        answers: totals.responses.into(),
        failures: totals.failures,
        retries: totals.retries,
        failures_in_a_row: target.live.failures_in_a_row(),
        bytes_to: totals.bytes_to,
        bytes_from: totals.bytes_from,
        latency: latency(&totals),
        recent: history.of_target(target.id),
    }
}

/// Why a target that claims to be the primary is not used.
pub(crate) fn unused_primary(pool: &Pool, target: &Target) -> Option<String> {
    if let Some((used, others)) = pool.several_primaries.split_first()
        && others.contains(&target.address)
    {
        return Some(format!("it is a second primary; only {used} is used"));
    }
    (target.may_be_stale && target.status() == TargetStatus::Available).then(|| {
        "it may lack the writes of the last primary; to use it anyway, run `evenkeel target enable`"
            .to_owned()
    })
}

/// The routes of a listener, in the order of the configuration.
pub(crate) fn routes(view: &ListenerView) -> Vec<api::Route> {
    let route = |route: &Route| api::Route {
        listener: view.config.name.to_string(),
        route: route.label.to_string(),
        keys: route_keys(route),
    };
    view.config.routes().iter().map(AsRef::as_ref).map(route).collect()
}

/// Listener, label and sums of every route that is counted, in the order of the configuration.
pub(crate) fn route_totals(
    snapshot: &Snapshot,
) -> impl Iterator<Item = (&str, &str, TargetTotals)> {
    let views =
        snapshot.config.listeners.iter().filter_map(|config| snapshot.listeners.get(&config.name));
    views.flat_map(|view| {
        let routes = view.stats.iter().flat_map(|stats| stats.totals());
        routes.map(|(route, totals)| (view.config.name.as_str(), route, totals))
    })
}

pub(crate) fn route_keys(route: &Route) -> api::RouteKeys {
    api::RouteKeys(RouteKeys::of(route).json().clone().into_iter().collect())
}

pub(crate) fn pool(pool: &Pool, history: &TrafficHistory) -> api::Pool {
    let config = &pool.config;
    let check = config.health.as_ref().map(|health| {
        health.probes.iter().map(|probe| probe.check.as_str()).collect::<Vec<_>>().join(", ")
    });
    let members = || pool.targets.iter().filter(|target| !target.emergency);
    api::Pool {
        name: pool.name().to_string(),
        algorithm: config.algorithm_name().to_owned(),
        draining: pool.admin_state.draining,
        maintenance: pool.admin_state.maintenance,
        paused: pool.admin_state.pause_s > 0,
        sleep: pool.sleep.as_ref().map(|sleep| sleep_status(sleep.phase)),
        deployed: pool.is_deployed,
        targets: pool.targets.iter().filter(|target| !target.emergency).count(),
        staged: members().filter(|target| target.is_staged()).count(),
        available: available(pool),
        standby: members().filter(|target| target.status().is_standby()).count(),
        last_resort: members().filter(|target| is_last_resort(pool, target)).count(),
        stale: pool
            .targets
            .iter()
            .filter(|target| !target.emergency && target.stale.is_some())
            .count(),
        emergency: config.emergency.as_ref().map(ToString::to_string),
        in_flight: pool
            .targets
            .iter()
            .map(|target| u64::from(target.live.in_flight()) + target.live.dsr.open())
            .sum(),
        waiting: u64::from(pool.live.waiting_in_all()),
        affinity: config.affinity.is_some(),
        clients: pool.clients.as_ref().map(|clients| clients.len()),
        check,
        several_primaries: pool.several_primaries.iter().map(ToString::to_string).collect(),
        recent: history.recent(&SeriesKey::Pool(pool.name().clone())),
        discovery: config.discover.as_ref().map(|discover| discovery(pool, discover)),
    }
}

/// How many targets are available, without those that are failing.
pub(crate) fn available(pool: &Pool) -> usize {
    let failing = pool.targets.iter().filter(|target| {
        !target.is_staged() && matches!(target.status(), TargetStatus::Failing(_))
    });
    pool.available().saturating_sub(failing.count())
}

/// Whether a target does not work. A standby does.
pub(crate) fn is_unhealthy(target: &Target) -> bool {
    let status = target.status();
    api::TargetState::UNHEALTHY.contains(&state(status)) && !status.is_standby()
}

/// Whether a target is not available, but is tried if no other is.
pub(crate) fn is_last_resort(pool: &Pool, target: &Target) -> bool {
    api::TargetState::UNHEALTHY.contains(&state(target.status())) && pool.may_choose(target)
}

fn discovery(pool: &Pool, discover: &Discovery) -> api::Discovery {
    let (kind, place) = discover.discovery_source.key_and_value();
    let discovery_status = pool.live.discovery.status();
    api::Discovery {
        source: format!("{kind} {}", url_without_credentials(&place)),
        targets: pool
            .targets
            .iter()
            .filter(|target| target.listing == TargetOrigin::Discovery)
            .count(),
        adopted: discovery_status
            .as_ref()
            .and_then(|discovery_status| discovery_status.applied)
            .map(rfc3339),
        fault: discovery_status.and_then(|discovery_status| {
            discovery_status.error.as_ref().map(|error| error.what.clone())
        }),
    }
}

pub(crate) fn listener(
    view: &ListenerView,
    bound: Vec<String>,
    rates: &TlsRates,
    history: &TrafficHistory,
) -> api::Listener {
    let counts = listener_counts(view);
    let named = |ends: &[(Reason, u64)]| -> BTreeMap<String, u64> {
        ends.iter().map(|(reason, count)| (reason.as_str().to_owned(), *count)).collect()
    };
    let mut errors: Vec<_> = [&counts.connection_ends[..], &counts.request_ends[..]].concat();
    errors.retain(|(reason, _)| !reason.is_normal());
    // Of two counts for a reason, the map keeps the later one.
    errors.sort_unstable();
    api::Listener {
        name: view.config.name.to_string(),
        protocol: view.config.protocol().as_str().to_owned(),
        bound,
        pool: view.config.pool().map(ToString::to_string),
        routes: view.config.routes().len(),
        open: u64::from(view.live.open()),
        max_connections: view.config.max_connections,
        accepted: counts.accepted,
        http2: counts.http2,
        http3: counts.http3,
        streams: counts.streams,
        sockets: counts.sockets,
        requests: counts.requests,
        bytes_in: counts.bytes_in,
        bytes_out: counts.bytes_out,
        connections_ended: named(&counts.connection_ends),
        requests_ended: named(&counts.request_ends),
        server_errors: counts.server_errors,
        errors: named(&errors),
        recent: history.recent(&SeriesKey::Listener(view.config.name.clone())),
        agent: view.config.agent.as_ref().map(|agent| api::Uplinks {
            connect: agent.to.url.clone(),
            endpoint: agent.endpoint.to_string(),
            tunnels: view.live.uplinks.load(std::sync::atomic::Ordering::Relaxed),
            wanted: agent.connections,
        }),
        tls: view
            .config
            .tls
            .as_ref()
            .map(|tls| certificates::listener(tls, view, &counts.connection_ends, rates)),
        keys: keys(view),
    }
}

/// The keys for tokens that may change, each once.
fn keys(view: &ListenerView) -> Vec<api::TokenKeys> {
    let mut all: Vec<api::TokenKeys> = Vec::new();
    let parts = view.routes.iter().chain(&view.default).filter_map(|plan| plan.filters.as_ref());
    let of_routes = parts.flat_map(|parts| &parts.exports.tokens);
    let of_listener = view.tokens.iter().chain(&*view.tenants);
    for set in of_routes.chain(of_listener).map(|tokens| tokens.keys()) {
        if let Some(source) = set.source.location.shown_name()
            && !all.iter().any(|known| known.source == source)
        {
            let discovery_status = set.live.status();
            all.push(api::TokenKeys {
                source,
                known: set.is_known(),
                adopted: discovery_status
                    .as_ref()
                    .and_then(|discovery_status| discovery_status.applied)
                    .map(rfc3339),
                fault: discovery_status.and_then(|discovery_status| {
                    discovery_status.error.as_ref().map(|error| error.what.clone())
                }),
            });
        }
    }
    all
}

/// A listener's counters, summed over workers.
#[derive(Debug, Default)]
pub(crate) struct ListenerCounts {
    pub(crate) accepted: u64,
    pub(crate) http2: u64,
    pub(crate) http3: u64,
    pub(crate) quic_retries: u64,
    pub(crate) streams: u64,
    pub(crate) sockets: u64,
    pub(crate) closed: u64,
    pub(crate) requests: u64,
    pub(crate) server_errors: u64,
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    /// Response bytes before and after compression.
    pub(crate) compressed: [u64; 2],
    pub(crate) cache: [u64; evenkeel_cache::CacheResult::ALL.len()],
    pub(crate) log_dropped: u64,
    pub(crate) panics: u64,
    pub(crate) accept_errors: u64,
    /// The reasons why connections ended, with their counts; only those that occurred.
    pub(crate) connection_ends: Vec<(Reason, u64)>,
    /// The reasons why requests ended, with their counts.
    pub(crate) request_ends: Vec<(Reason, u64)>,
}

pub(crate) fn listener_counts(view: &ListenerView) -> ListenerCounts {
    let mut sum =
        ListenerCounts { log_dropped: view.live.log_dropped(), ..ListenerCounts::default() };
    for cell in view.live.worker_counters() {
        sum.accepted += cell.accepted.read();
        sum.http2 += cell.http2.read();
        sum.http3 += cell.http3.read();
        sum.quic_retries += cell.quic_retries.read();
        sum.streams += cell.open_streams();
        sum.sockets += cell.open_sockets();
        sum.closed += cell.connection_ends.total();
        sum.requests += cell.requests.read();
        sum.server_errors += cell.responses[4].read();
        sum.bytes_in += cell.bytes_in.read();
        sum.bytes_out += cell.bytes_out.read();
        sum.compressed[0] += cell.compressed_from.read();
        sum.compressed[1] += cell.compressed_to.read();
        for (sum, counter) in sum.cache.iter_mut().zip(&cell.cache_results) {
            *sum += counter.read();
        }
        sum.panics += cell.panics.read();
        sum.accept_errors += cell.accept_errors.read();
    }
    sum.connection_ends = close_reasons(view, |cell| &cell.connection_ends);
    sum.request_ends = close_reasons(view, |cell| &cell.request_ends);
    sum
}

fn close_reasons(
    view: &ListenerView,
    of: fn(&ListenerCounters) -> &ReasonCounters,
) -> Vec<(Reason, u64)> {
    let count = |reason: Reason| view.live.worker_counters().map(|cell| of(cell).get(reason)).sum();
    let counts = Reason::ALL.iter().map(|reason| (*reason, count(*reason)));
    counts.filter(|(_, count)| *count > 0).collect()
}

/// Every target by its id. Built in one pass, so that a list need not search all pools for each of
/// its lines.
pub(crate) fn targets_by_id(snapshot: &Snapshot) -> HashMap<TargetId, &Target> {
    let all = snapshot.listed_pools().flat_map(|pool| &pool.targets);
    all.map(|target| (target.id, &**target)).collect()
}

/// The pool of each target.
pub(crate) fn pools_by_target(snapshot: &Snapshot) -> HashMap<TargetId, &Pool> {
    let mut pools = HashMap::new();
    for pool in snapshot.listed_pools() {
        pools.extend(pool.targets.iter().map(|target| (target.id, &**pool)));
    }
    pools
}

pub(crate) fn connection(
    view: &ConnectionView,
    targets: &HashMap<TargetId, &Target>,
    pools: &HashMap<TargetId, &Pool>,
) -> api::Connection {
    let target = view.target.and_then(|id| targets.get(&id));
    let pool = view.last_target.and_then(|id| pools.get(&id));
    api::Connection {
        id: view.id.to_string(),
        client: view.client.to_string(),
        listener: view.listener.to_string(),
        target: target.map(|target| target.address.to_string()),
        pool: pool.map(|pool| pool.name().to_string()),
        age_s: view.since.elapsed().as_secs(),
        requests: view.requests,
        bytes_in: view.bytes_in,
        bytes_out: view.bytes_out,
        fetch: view.fetch.map(|kind| kind.as_str().to_owned()),
    }
}

pub(crate) fn event(event: &Event) -> api::Event {
    let mut view = api::Event {
        sequence: event.sequence,
        time: rfc3339(event.at),
        kind: api::EventKind::Config,
        reason: event.reason.as_str().to_owned(),
        pool: None,
        target: None,
        target_name: None,
        from: None,
        to: None,
        file: None,
        node: None,
        router: None,
        role: None,
        network: None,
        adopted: None,
        lines: Vec::new(),
    };
    match &event.kind {
        EventKind::Target { pool, target, name, from, to, error } => {
            view.kind = api::EventKind::Target;
            view.pool = Some(pool.to_string());
            view.target = Some(target.to_string());
            view.target_name = name.as_ref().map(ToString::to_string);
            view.from = from.and_then(|word| word.parse().ok());
            view.to = to.and_then(|word| word.parse().ok());
            view.lines.extend(error.as_ref().map(|error| error.what.clone()));
        }
        EventKind::Certificate { file, error } => {
            view.kind = api::EventKind::Certificate;
            view.file = Some(file.clone());
            view.lines = error.iter().cloned().collect();
        }
        EventKind::Discovery { pool, error } => {
            view.kind = api::EventKind::Discovery;
            view.pool = Some(pool.to_string());
            view.lines.extend(error.clone());
        }
        EventKind::Deployment { pool, what, .. } => {
            view.kind = api::EventKind::Deployment;
            view.pool = Some(pool.to_string());
            view.lines.push(what.clone());
        }
        EventKind::Keys { source, error } => {
            view.kind = api::EventKind::Keys;
            view.file = Some(source.clone());
            view.lines.extend(error.clone());
        }
        EventKind::Contribution { lines } => {
            view.kind = api::EventKind::Contribution;
            view.lines.clone_from(lines);
        }
        EventKind::Collector { url, error } => {
            view.kind = api::EventKind::Collector;
            view.lines =
                vec![error.as_ref().map_or_else(|| url.clone(), |error| format!("{url}: {error}"))];
        }
        EventKind::Node { node, what } => {
            (view.kind, view.node, view.lines) =
                (api::EventKind::Node, Some(node.clone()), vec![what.clone()]);
        }
        EventKind::Move { agent, name, node, what } => {
            (view.kind, view.node, view.lines) =
                (api::EventKind::Move, Some(node.clone()), vec![what.clone()]);
            view.target = Some(format!("agent:{agent}"));
            view.target_name = name.as_ref().map(ToString::to_string);
        }
        EventKind::Router { name, from: _, to, error } => {
            view.kind = api::EventKind::Router;
            (view.router, view.role) = (Some(name.to_string()), Some(to.as_str().to_owned()));
            view.lines = error.iter().cloned().collect();
        }
        EventKind::Ban { network, listener, remaining } => {
            view.kind = api::EventKind::Ban;
            view.network = Some(network.clone());
            view.lines.push(describe_ban(network, listener.as_ref(), *remaining));
        }
        EventKind::Config { lines, applied } => {
            view.adopted = Some(*applied);
            view.lines.clone_from(lines);
        }
    }
    view
}

pub(crate) fn latency(totals: &TargetTotals) -> api::Latency {
    let count = totals.latency.iter().sum::<u64>() + totals.timeouts;
    api::Latency {
        count,
        mean_us: (totals.latency_sum_us + totals.timeouts_us).checked_div(count).unwrap_or(0),
        p50_us: totals.distribution.percentile_us(50),
        p99_us: totals.distribution.percentile_us(99),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_target_status_has_a_matching_api_state() {
        let standings = [
            TargetStatus::Available,
            TargetStatus::Draining,
            TargetStatus::Leaving,
            TargetStatus::Disabled,
            TargetStatus::Unresolved,
            TargetStatus::Failing(Reason::ConnectRefused),
            TargetStatus::Down(Reason::ProbeRefused),
            TargetStatus::Ejected(Reason::ErrorShare),
            TargetStatus::Open(Reason::ErrorShare),
            TargetStatus::HalfOpen(Reason::ErrorShare),
            TargetStatus::Asleep,
        ];
        for status in standings {
            assert_eq!(state(status).as_str(), status.as_str());
        }
        assert_eq!(TargetStatus::WORDS, api::TargetState::WORDS);
    }

    #[test]
    fn latencies_include_timeouts() {
        let mut totals = TargetTotals::default();
        assert_eq!(latency(&totals), api::Latency::default());
        totals.latency[1] = 3;
        totals.latency_sum_us = 3 * 80;
        totals.timeouts = 1;
        totals.timeouts_us = 4_096;
        totals.distribution = [80, 80, 80, 4_096].into_iter().collect();
        let expected = api::Latency { count: 4, mean_us: 1_084, p50_us: 80, p99_us: 4_096 };
        assert_eq!(latency(&totals), expected);
    }
}
