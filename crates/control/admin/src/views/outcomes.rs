//! The recent outcomes of routes, the slowest paths and the busiest clients.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_admin_api::{RouteOutcomes, SampledClient, SampledPath};
use evenkeel_diagnosis::samples::{Sample, by_client, grouped, median_us, weight};
use evenkeel_outcomes::{ByPhase, HISTORY_SECONDS, OutcomeClass, Outcomes, Phase, Scope};
use evenkeel_types::PoolName;

use crate::app::AppState;

/// The most routes in a response.
const MAX_ROUTES: usize = 100;
/// The most paths, and the most clients.
const MAX_SAMPLED: usize = 10;

impl AppState {
    /// The routes of one pool or of all, that with the most time first.
    pub(crate) fn route_outcomes(&self, pool: Option<&str>) -> Vec<RouteOutcomes> {
        let recent = self.registry.outcomes().recent(Duration::from_secs(HISTORY_SECONDS));

        let mut scopes: Vec<_> = recent.scopes.iter().collect();
        scopes.retain(|(scope, _)| is_of_pool(scope, pool));
        scopes.sort_by_key(|(_, outcomes)| Reverse(outcomes.time_us.without_client()));
        scopes.iter().take(MAX_ROUTES).map(|(scope, outcomes)| route(scope, outcomes)).collect()
    }

    pub(crate) fn slowest_paths_and_busiest_clients(
        &self,
        pool: Option<&str>,
    ) -> (Vec<SampledPath>, Vec<SampledClient>) {
        let monitor = self.monitor();
        let mut samples: Vec<_> = monitor.diagnosis.samples.iter().collect();
        samples.retain(|one| one.outcome().is_some() && is_of_pool(&one.request.scope, pool));

        let mut paths = Vec::new();
        for ((site, request), own) in grouped(&samples, Sample::path_key) {
            let site = site.title().to_owned();
            paths.push(SampledPath {
                site,
                request,
                requests: weight(&own),
                median_us: median_us(&own),
            });
        }
        paths.sort_by_key(|path| Reverse(path.median_us));
        paths.truncate(MAX_SAMPLED);

        let mut clients = Vec::new();
        for (client, own) in by_client(&samples).iter().take(MAX_SAMPLED) {
            let requests = weight(own);
            let percent = requests * 100 / weight(&samples);
            clients.push(SampledClient { client: client.to_string(), requests, percent });
        }
        (paths, clients)
    }
}

fn is_of_pool(scope: &Scope, pool: Option<&str>) -> bool {
    pool.is_none() || scope.pool.as_ref().map(PoolName::as_str) == pool
}

fn route(scope: &Scope, outcomes: &Outcomes) -> RouteOutcomes {
    let mut statuses = BTreeMap::new();
    let mut reasons = BTreeMap::new();
    for (outcome, count) in outcomes.ended.iter() {
        *reasons.entry(outcome.reason.to_string()).or_default() += count;
        if outcome.status > 0 {
            *statuses.entry(outcome.status.to_string()).or_default() += count;
        }
    }

    let requests = outcomes.ended.total();
    RouteOutcomes {
        listener: scope.site.listener.to_string(),
        site: scope.site.name.as_deref().map(str::to_owned),
        route: scope.route.as_deref().map(str::to_owned),
        pool: scope.pool.as_ref().map(PoolName::to_string),
        requests,
        failed: outcomes.count(OutcomeClass::Failed),
        statuses,
        reasons,
        mean_us: named(&outcomes.time_us, requests.max(1)),
        waiting: named(&outcomes.waiting, 1),
    }
}

/// The numbers divided by `divisor`, by the names of their phases, and without zeros.
fn named(numbers: &ByPhase, divisor: u64) -> BTreeMap<String, u64> {
    let all = Phase::ALL.map(|phase| (phase.as_str().to_owned(), numbers[phase] / divisor));
    all.into_iter().filter(|(_, number)| *number > 0).collect()
}
