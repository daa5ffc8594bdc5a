//! Compiles the routes of a listener. The filters of each route get those of the old route with the
//! same name or, for unnamed routes, the same conditions, and so can keep their state.

use std::cell::LazyCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{ClientKey, Listener, Policies, RateLimit, Route};
use evenkeel_rate_limit::Quota;

use super::prepared::RouteIndexes;
use super::reuse::UnchangedRoutes;
use super::{CompiledListener, RoutingState};
use crate::access::limits::RateLimiter;
use crate::select::dns_selection::DnsListenerState;
use crate::snapshot::route_filters::{FilterInput, FilterScope, RouteFilters};
use crate::stats::route_stats::RouteStats;

impl RoutingState {
    /// Compiles a listener that has changed. `old`: what it was before, if it was there.
    pub(super) fn compile_listener(
        &self,
        config: &Arc<Listener>,
        prepared: Option<RouteIndexes>,
        old: Option<&CompiledListener>,
        now: Duration,
    ) -> CompiledListener {
        let old_table = old.map(|old| (&*old.config, &old.table));
        let RouteIndexes { table, handshakes, guards, next_routes, identity_headers } =
            prepared.unwrap_or_else(|| RouteIndexes::new(config, old_table));
        let key_sets = &self.key_sets;
        let tokens =
            config.jwt().map(|jwt| key_sets.tokens(jwt, old.and_then(|old| old.tokens.as_ref())));
        let compile = |input: FilterInput<'_>| (self.compile_filters)(&input).map(Arc::new);
        let input = FilterInput {
            identity_headers: &identity_headers.all,
            listener: config,
            scope: FilterScope::Listener,
            previous: old.and_then(|old| old.default.as_deref()),
            of_listener: None,
            of_site: None,
            listener_tokens: tokens.as_ref(),
            now,
            bandwidth: &self.bandwidth,
            key_sets,
            logins: &self.logins,
        };
        let unchanged = old
            .filter(|old| old.identity_headers.all == identity_headers.all)
            .and_then(|old| UnchangedRoutes::find(config, old));
        let default =
            unchanged.as_ref().map_or_else(|| compile(input), |routes| routes.old.default.clone());
        let previous = old.and_then(|old| old.unrouted.as_deref());
        let unrouted = compile(FilterInput { scope: FilterScope::Unrouted, previous, ..input });
        let no_policies = Policies::default();
        let before = LazyCell::new(|| old.map(filters_by_label).unwrap_or_default());
        let of_route = |route: &Route, of_site: Option<&RouteFilters>| {
            if let Some(routes) = &unchanged
                && let Some(index) = routes.index_of(route)
            {
                return routes.old.filters[index].clone();
            }
            if route.policies == no_policies && !route.may_avoid_guards() {
                // One copy for thousands of routes stays in the CPU's cache.
                return default.clone();
            }
            compile(FilterInput {
                scope: FilterScope::Route(route),
                previous: before.get(&*route.label).copied(),
                of_listener: default.as_deref(),
                of_site,
                ..input
            })
        };
        let filters = compile_routes(config.routes(), of_route).into();
        let stats = (config.http().is_some() && !config.routes().is_empty()).then(|| {
            RouteStats::new(config.routes(), self.workers, old.and_then(|old| old.stats.as_deref()))
        });
        CompiledListener {
            stats: stats.map(Arc::new),
            tenants: config
                .tenants()
                .iter()
                .map(|tenant| key_sets.tokens(&tenant.jwt, None))
                .collect(),
            config: Arc::clone(config),
            zones: config.dns().map(|dns| {
                Arc::new(DnsListenerState::new(dns, old.and_then(|old| old.zones.as_deref()), now))
            }),
            offences: config.ban.as_ref().map(|ban| {
                let quota = Quota { rate: ban.rate, burst: ban.rate.count() };
                let limit = RateLimit {
                    max_delay: None,
                    key: ClientKey::Address,
                    shared: ban.shared,
                    quota,
                };
                RateLimiter::new(&limit, old.and_then(|old| old.offences.as_ref()), now)
            }),
            handshakes,
            next_routes,
            guards,
            table,
            identity_headers,
            filters,
            default,
            unrouted,
            tokens,
        }
    }
}

/// `compile` gets a route, and the filters of its site's main route, which comes before it.
fn compile_routes(
    routes: &[Arc<Route>],
    compile: impl Fn(&Route, Option<&RouteFilters>) -> Option<Arc<RouteFilters>>,
) -> Vec<Option<Arc<RouteFilters>>> {
    let mut filters: Vec<Option<Arc<RouteFilters>>> = Vec::with_capacity(routes.len());
    let mut main_routes = HashMap::new();

    for (index, route) in routes.iter().enumerate() {
        let main = route.site.as_ref().map(|site| *main_routes.entry(&site.name).or_insert(index));
        let of_site = main.and_then(|main| filters.get(main)?.as_deref());
        filters.push(compile(route, of_site));
    }

    filters
}

fn filters_by_label(listener: &CompiledListener) -> HashMap<&str, &RouteFilters> {
    let routes = listener.config.routes().iter().zip(&*listener.filters);
    routes.filter_map(|(route, filters)| Some((&*route.label, filters.as_deref()?))).collect()
}
