//! What is counted for each route of an HTTP listener.

use std::collections::HashMap;
use std::sync::Arc;

use crossbeam_utils::CachePadded;
use evenkeel_config::Route;
use evenkeel_types::WorkerId;

use crate::counters::{Counter, CounterVisitor, Histogram, NamedCounters, TargetTotals, numbered};

/// How many routes of a listener have stats of their own. Each takes 384 bytes per worker, up to
/// 8.5 KiB more once it is used, and 29 metric series.
const MAX_COUNTED_ROUTES: usize = 1_000;

/// The counters of a listener's routes. A route keeps its counters as long as its label is
/// unchanged.
#[derive(Debug)]
pub struct RouteStats {
    /// By label: routes in the order of the configuration, then [`Route::OTHER`] if needed, then
    /// [`Route::NONE`].
    rows: Vec<(Arc<str>, PerWorkerCounters)>,
    /// The row of each route.
    row_of: Box<[u16]>,
    /// Whether [`MAX_COUNTED_ROUTES`] has left routes without a row.
    pub(crate) is_truncated: bool,
}

/// One for each worker, and a last one for what earlier processes have counted.
type PerWorkerCounters = Arc<[CachePadded<RouteCounters>]>;

#[derive(Debug, Default)]
#[repr(C)]
struct RouteCounters {
    requests: Counter,
    responses: [Counter; 5],
    latency: Histogram,
}

impl NamedCounters for RouteCounters {
    fn each(&self, visit: CounterVisitor<'_>) {
        visit("requests", &"", &self.requests);
        numbered(visit, "answers.", &self.responses);
        self.latency.each(visit);
    }

    fn allocate(&self, name: &str) {
        self.latency.allocate(name);
    }
}

impl RouteStats {
    /// `old` holds the listener's stats so far.
    pub(crate) fn new(routes: &[Arc<Route>], workers: usize, old: Option<&Self>) -> Self {
        let mut counted: Vec<usize> =
            (0..routes.len()).filter(|index| !may_show_secret(&routes[*index])).collect();
        // Prefer named routes, which operators are most likely to look for.
        counted.sort_by_key(|index| routes[*index].name.is_none());
        let is_truncated = counted.len() > MAX_COUNTED_ROUTES;
        counted.truncate(MAX_COUNTED_ROUTES);
        counted.sort_unstable();
        let row_of = (0..routes.len())
            .map(|index| counted.binary_search(&index).unwrap_or(counted.len()) as u16);
        let other = (counted.len() < routes.len()).then(|| Route::OTHER.into());
        let labels = counted.iter().map(|index| Arc::clone(&routes[*index].label));
        let mut known: HashMap<_, _> = old.iter().flat_map(|old| &old.rows).cloned().collect();
        let row = |label: Arc<str>| {
            let worker_counters = known
                .remove(&label)
                .unwrap_or_else(|| (0..=workers).map(|_| CachePadded::default()).collect());
            (label, worker_counters)
        };
        Self {
            rows: labels.chain(other).chain([Route::NONE.into()]).map(row).collect(),
            row_of: row_of.collect(),
            is_truncated,
        }
    }

    /// Counts a finished request. `route` is the index of its route, if it has one. `status` is
    /// that of its response, which began after `latency_us`, or 0 if it got none.
    #[inline]
    pub fn count(&self, worker: WorkerId, route: Option<usize>, status: u16, latency_us: u64) {
        let row = route.map_or(self.rows.len() - 1, |index| usize::from(self.row_of[index]));
        let counters = &self.rows[row].1[usize::from(worker.0)];
        counters.requests.add(1);
        if status > 0 {
            counters.responses[usize::from((status / 100).clamp(1, 5) - 1)].add(1);
            counters.latency.record(latency_us);
        }
    }

    /// The label and the named sums of each route that has been used.
    pub(crate) fn export(&self) -> impl Iterator<Item = (&str, String)> {
        self.rows.iter().filter_map(|(label, all)| {
            let is_used = all.iter().any(|counters| counters.requests.read() > 0);
            is_used.then(|| (&**label, RouteCounters::sums(all.iter().map(|padded| &**padded))))
        })
    }

    /// Sets what earlier processes have counted; `sums` finds that by label.
    pub(crate) fn inherit<'s>(&self, sums: impl Fn(&str) -> Option<&'s str>) {
        for (label, all) in &self.rows {
            if let Some((inherited, sums)) = all.last().zip(sums(label)) {
                inherited.set(sums);
            }
        }
    }

    /// Each label with its sums: requests (as `started`), responses and latencies.
    pub fn totals(&self) -> impl Iterator<Item = (&str, TargetTotals)> {
        self.rows.iter().map(|(label, worker_counters)| {
            let mut sum = TargetTotals::default();
            for counters in worker_counters.iter() {
                sum.started += counters.requests.read();
                sum.responses
                    .iter_mut()
                    .zip(&counters.responses)
                    .for_each(|(sum, responses)| *sum += responses.read());
                counters.latency.add_to(&mut sum);
            }
            (&**label, sum)
        })
    }
}

/// The label of a route, or [`Route::OTHER`] if that may show a secret.
pub fn shown_label(route: &Route) -> Arc<str> {
    if may_show_secret(route) { Route::OTHER.into() } else { Arc::clone(&route.label) }
}

/// The name under which the history has the requests of a route: that of its site, or else its label. For
/// requests without either, it is the name of their listener.
pub fn history_name<'r>(route: Option<&'r Route>, listener: &'r str) -> &'r str {
    match route {
        Some(Route { site: Some(site), .. }) => site.name.as_str(),
        Some(route) if &*route.label != "*" && !may_show_secret(route) => &route.label,
        _ => listener,
    }
}

/// Whether its label has values from requests, such as an API key. Metrics may be open to all, and
/// scrapers store them.
fn may_show_secret(Route { name, when, .. }: &Route) -> bool {
    name.is_none() && !(when.headers.is_empty() && when.cookies.is_empty() && when.query.is_empty())
}

#[cfg(test)]
mod tests {
    use evenkeel_config::{Action, Policies};
    use evenkeel_route::RouteConditions;

    use super::*;

    fn route(label: &str) -> Arc<Route> {
        let action = Action::Respond { status: 200, body: "".into(), file: None };
        Arc::new(Route {
            name: label.parse().ok(),
            label: label.into(),
            when: RouteConditions::default(),
            action,
            policies: Policies::default(),
            issuer: None,
            origin: None,
            site: None,
        })
    }

    fn used(stats: &RouteStats) -> Vec<(&str, u64, [u64; 5])> {
        let used = stats.totals().filter(|(_, totals)| totals.started > 0);
        used.map(|(label, totals)| (label, totals.started, totals.responses)).collect()
    }

    #[test]
    fn stats_follow_a_route_when_it_is_reordered() {
        let first = RouteStats::new(&["a", "gone"].map(route), 2, None);
        first.count(WorkerId(0), Some(1), 200, 1);
        let next = RouteStats::new(&["new", "a"].map(route), 2, Some(&first));
        // One request has begun before the reload.
        first.count(WorkerId(0), Some(0), 200, 1);
        next.count(WorkerId(1), Some(1), 503, 1);
        next.count(WorkerId(1), None, 0, 1);
        assert_eq!(used(&next), [("a", 2, [0, 1, 0, 0, 1]), ("default", 1, [0; 5])]);
    }

    #[test]
    fn of_too_many_routes_those_without_a_name_are_counted_together() {
        let mut routes: Vec<_> = (0..1_500).map(|n| route(&format!("path=/{n}"))).collect();
        routes.push(route("last"));
        let stats = RouteStats::new(&routes, 1, None);
        for index in [998, 999, 1_499, 1_500] {
            stats.count(WorkerId(0), Some(index), 0, 1);
        }
        assert_eq!(
            used(&stats),
            [("path=/998", 1, [0; 5]), ("last", 1, [0; 5]), ("other", 2, [0; 5])]
        );
        assert_eq!(stats.totals().count(), MAX_COUNTED_ROUTES + 2);
    }
}
