//! The problems that the dashboard and the command line show, so that alerts agree with them.

use std::collections::{BTreeSet, HashSet};

use evenkeel_admin_api::{ProblemKind, Severity};
use evenkeel_outcomes::SiteKey;
use evenkeel_state::Snapshot;
use evenkeel_telemetry::metrics::{MetricSink, MetricType};

use crate::app::AppState;
use crate::views::convert::ordered_pools;
use crate::views::problems::missing_endpoints;
use crate::views::states::SiteStates;

const TRAFFIC_KINDS: [ProblemKind; 7] = [
    ProblemKind::RequestsFailing,
    ProblemKind::RequestsRejected,
    ProblemKind::RequestsShed,
    ProblemKind::RedirectLoop,
    ProblemKind::RequestsSlow,
    ProblemKind::WorkerSaturated,
    ProblemKind::BusyClient,
];

pub(super) fn collect(sink: &mut dyn MetricSink, app: &AppState, snapshot: &Snapshot) {
    let problems = app.problems(snapshot);
    let of_kind = |kind: &'static str| problems.iter().filter(move |problem| problem.kind == kind);
    let help = "Problems that `evenkeel status` lists, by kind.";
    sink.family("evenkeel_problems", MetricType::Gauge, help);
    for kind in ProblemKind::WORDS {
        sink.sample(&[("kind", kind)], of_kind(kind).count());
    }

    let help = "Those of the problems that are derived from what clients get.";
    sink.family("evenkeel_traffic_problems", MetricType::Gauge, help);
    for kind in TRAFFIC_KINDS.map(ProblemKind::as_str) {
        for severity in Severity::WORDS {
            let count = of_kind(kind).filter(|one| one.severity.as_str() == *severity).count();
            sink.sample(&[("kind", kind), ("severity", severity)], count);
        }
    }

    let help =
        "1 for the state of each site that has had a client. Without `site`, that of a listener.";
    sink.family("evenkeel_site_state", MetricType::Gauge, help);
    let mut keys: BTreeSet<_> =
        app.registry.outcomes().sites().iter().map(|(key, _)| key.clone()).collect();
    keys.extend(
        snapshot.listeners.keys().map(|name| SiteKey { listener: name.clone(), name: None }),
    );
    let states = SiteStates::new(app, snapshot);
    for key in keys.iter().filter(|key| snapshot.listeners.contains_key(&key.listener)) {
        let site = key.name.as_deref().unwrap_or_default();
        let state = states.get(key).as_str();
        sink.sample(&[("listener", key.listener.as_str()), ("site", site), ("state", state)], true);
    }

    let help = "0 from a rejected reload until one succeeds; otherwise 1.";
    let is_rejected = of_kind(ProblemKind::ReloadRejected.as_str()).next().is_some();
    sink.single("evenkeel_config_last_reload_successful", MetricType::Gauge, help, !is_rejected);
    let help = "1 while clients depend on the pool, and it has no working target; otherwise 0.";
    sink.family("evenkeel_pool_unavailable", MetricType::Gauge, help);
    let unavailable: HashSet<&str> = of_kind(ProblemKind::PoolUnavailable.as_str())
        .filter(|problem| problem.severity == Severity::Critical)
        .filter_map(|problem| problem.subject.as_deref())
        .collect();
    for name in ordered_pools(snapshot).map(|pool| pool.name().as_str()) {
        sink.sample(&[("pool", name)], unavailable.contains(name));
    }
    for name in missing_endpoints(snapshot)
        .iter()
        .filter(|name| !snapshot.removed_pools.contains_key(*name))
    {
        sink.sample(&[("pool", name.as_str())], true);
    }

    let mut nodes = app.control.node_differences();
    // Like the other metrics of a cluster's nodes, this one includes the node itself.
    if let Some(directory) = app.registry.nodes().directory() {
        nodes.entry(directory.own.name.to_string()).or_default();
    }
    let help = "Listeners and routes in which the node has differed from this one for 30 seconds.";
    sink.family("evenkeel_node_config_differences", MetricType::Gauge, help);
    for (node, differences) in &nodes {
        sink.sample(&[("node", node.as_str())], differences.len());
    }
}
