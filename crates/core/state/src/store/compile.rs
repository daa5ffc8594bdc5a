//! Compiles the routes of a listener. Rate limit budgets and in-flight counts are carried over from
//! old routes with the same name or, for unnamed routes, the same conditions.

use std::cell::LazyCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{JwtRule, Listener, Policies, RateLimit, Route};
use evenkeel_http_filters::{Template, Variable};

use super::CompiledListener;
use super::reuse::{UnchangedRoutes, route_table};
use crate::admission::jwt::KeySets;
use crate::admission::limits::{ConcurrencyLimit, RateLimiter};
use crate::admission::passwords::PasswordVerifier;
use crate::select::dns_selection::DnsListenerState;
use crate::snapshot::route_plan::RouteFilters;
use crate::stats::route_stats::RouteStats;

impl CompiledListener {
    /// Compiles a listener that has changed. `old`: what it was before, if it was there.
    pub(super) fn new(
        config: &Arc<Listener>,
        old: Option<&Self>,
        key_sets: &KeySets,
        workers: usize,
        now: Duration,
    ) -> Self {
        let limiter = |limit: &RateLimit, old| RateLimiter::new(limit, old, now);
        let of_listener = config.http().and_then(|http| http.rate_limit.as_ref());
        let of_listener = of_listener.map(|limit| limiter(limit, old.and_then(Self::of_listener)));
        let nothing = Policies::default();
        let of_all = config.http().map_or(&nothing, |http| &http.policies);
        // Thousands of routes rarely have any state: look for their predecessors only if they do.
        let before = LazyCell::new(|| old.map(Self::with_state).unwrap_or_default());
        let jwt = config.jwt();
        let tokens =
            key_sets.tokens(jwt, old.and_then(|old| old.default.as_ref()?.tokens.as_ref()));
        // Targets may trust these headers on all routes.
        let identity_headers = jwt.map_or(&[][..], |jwt| &jwt.headers);
        let limits = [of_listener.clone(), None];
        let default = RouteFilters::compile(
            with_request_id(of_all.clone(), config),
            limits,
            None,
            None,
            tokens.clone(),
            identity_headers,
        );
        let unchanged = old.and_then(|old| UnchangedRoutes::find(config, old));
        let default = unchanged.as_ref().map_or(default, |routes| routes.old.default.clone());
        let compile = |route: &Arc<Route>| {
            if let Some(routes) = &unchanged
                && let Some(index) = routes.index_of(route)
            {
                return routes.old.filters[index].clone();
            }
            if route.policies == nothing {
                // One copy for thousands of routes stays in the CPU's cache.
                return default.clone();
            }
            let guard = &route.policies.access_control;
            let has_state = guard.rate_limit.is_some()
                || guard.max_requests.is_some()
                || guard.basic_auth.is_some();
            let old = if has_state { before.get(&*route.label).copied() } else { None };
            let limit = guard.rate_limit.as_ref();
            let limit =
                limit.map(|limit| limiter(limit, old.and_then(|old| old.rate_limits[1].as_ref())));
            let concurrency_limit = guard.max_requests.map(|_| {
                old.and_then(|old| old.concurrency_limit.clone())
                    .unwrap_or_else(|| Arc::new(ConcurrencyLimit::default()))
            });
            let passwords = guard.basic_auth.as_ref().map(|auth| {
                let same =
                    old.and_then(|old| old.passwords.clone()).filter(|old| old.config == *auth);
                same.unwrap_or_else(|| Arc::new(PasswordVerifier::new(auth, now)))
            });
            let policies = with_request_id(route.policies.within(of_all), config);
            let tokens = match &guard.jwt {
                JwtRule::Own(own) => key_sets.tokens(Some(own), None),
                // A route that requires a password should not also admit everyone who has a token.
                JwtRule::Inherited if passwords.is_none() => tokens.clone(),
                JwtRule::Inherited | JwtRule::Off => None,
            };
            let limits = [of_listener.clone(), limit];
            RouteFilters::compile(
                policies,
                limits,
                concurrency_limit,
                passwords,
                tokens,
                identity_headers,
            )
        };
        let filters = config.routes().iter().map(compile).collect();
        let stats = (config.http().is_some() && !config.routes().is_empty()).then(|| {
            RouteStats::new(config.routes(), workers, old.and_then(|old| old.stats.as_deref()))
        });
        Self {
            stats: stats.map(Arc::new),
            tenants: config
                .tenants()
                .iter()
                .filter_map(|tenant| key_sets.tokens(Some(&tenant.jwt), None))
                .collect(),
            config: Arc::clone(config),
            zones: config.dns().map(|dns| {
                Arc::new(DnsListenerState::new(dns, old.and_then(|old| old.zones.as_deref()), now))
            }),
            table: route_table(config, old),
            filters,
            default,
            unrouted: RouteFilters::compile(
                response_policies(with_request_id(of_all.clone(), config)),
                [None, None],
                None,
                None,
                None,
                &[],
            ),
        }
    }

    /// The listener's own rate limit. All its routes have it.
    fn of_listener(&self) -> Option<&RateLimiter> {
        self.default.as_ref()?.rate_limits[0].as_ref()
    }

    /// The policies with a state of their own, by the labels of their routes.
    fn with_state(&self) -> HashMap<&str, &RouteFilters> {
        let filters = self.config.routes().iter().zip(&*self.filters);
        let with_state = filters.filter_map(|(route, filters)| {
            let filters = filters.as_deref()?;
            let has_state = filters.rate_limits[1].is_some()
                || filters.concurrency_limit.is_some()
                || filters.passwords.is_some();
            has_state.then(|| (&*route.label, filters))
        });
        with_state.collect()
    }
}

/// Only the policies that change response heads.
fn response_policies(Policies { response, cors, security_headers, .. }: Policies) -> Policies {
    Policies { response, cors, security_headers, ..Policies::default() }
}

/// The policies of a route, and `request_id` of its listener as two rules for headers.
fn with_request_id(mut policies: Policies, listener: &Listener) -> Policies {
    if !listener.http().is_some_and(|http| http.settings.request_id) {
        return policies;
    }
    for rules in [&mut policies.request, &mut policies.response] {
        // An explicit rule for this header takes precedence.
        if !rules.drops(|name| name == REQUEST_ID) {
            rules.set.push((REQUEST_ID.into(), Template::of(Variable::RequestId)));
        }
    }
    policies
}

/// The header with the id of a request.
const REQUEST_ID: &str = "x-request-id";

#[cfg(test)]
mod tests {
    use evenkeel_config::{EmptySource, load};

    use super::*;

    const NOW: Duration = Duration::from_secs(1);

    fn compile(
        listener: &str,
        routes: &[(&str, &str)],
        old: Option<&CompiledListener>,
    ) -> CompiledListener {
        let route = |(path, policies): &(&str, &str)| {
            format!(
                "[[listener.web.route]]\nwhen = {{ path = \"{path}\" }}\npool = \"app\"\n{policies}\n"
            )
        };
        let routes: String = routes.iter().map(route).collect();
        let text = format!(
            "[listener.web]\nbind = \":80\"\nprotocol = \"http\"\npool = \"app\"\n{listener}\n{routes}[pool.app]\ntargets = []"
        );
        let config = load(&text, "test", &EmptySource)
            .unwrap_or_else(|problems| panic!("{}", problems.render(false)));
        CompiledListener::new(&config.listeners[0], old, &KeySets::default(), 1, NOW)
    }

    /// Uses up a client's budget, and returns how much was left.
    fn left(limiter: &RateLimiter) -> usize {
        let client = limiter.keys().of_text(b"anna");
        (0..100).take_while(|_| limiter.take(client, NOW).is_ok()).count()
    }

    fn limiter(compiled: &CompiledListener, route: usize, which: usize) -> &RateLimiter {
        compiled.filters[route].as_ref().unwrap().rate_limits[which].as_ref().unwrap()
    }

    #[test]
    fn routes_keep_their_budgets_and_permits_when_reordered() {
        let limit = "rate_limit = { rate = \"1/h\", burst = 5 }";
        let first =
            compile(limit, &[("/a", limit), ("/b", limit), ("/c", "max_requests = 2")], None);
        assert_eq!((left(limiter(&first, 0, 0)), left(limiter(&first, 0, 1))), (5, 5));
        let held =
            first.filters[2].as_ref().unwrap().concurrency_limit.as_ref().unwrap().try_acquire(2);

        let more = "rate_limit = { rate = \"1/h\", burst = 7 }";
        let routes = [("/c", "max_requests = 1"), ("/new", more), ("/b", limit), ("/a", more)];
        let next = compile(limit, &routes, Some(&first));
        assert_eq!(left(limiter(&next, 3, 1)), 2, "/a has two more");
        assert_eq!((left(limiter(&next, 1, 1)), left(limiter(&next, 2, 1))), (7, 5));
        assert_eq!(left(limiter(&next, 1, 0)), 0, "all routes share the listener's budgets");
        assert_eq!(left(next.default.as_ref().unwrap().rate_limits[0].as_ref().unwrap()), 0);
        let concurrency_limit =
            next.filters[0].as_ref().unwrap().concurrency_limit.as_ref().unwrap();
        assert!(concurrency_limit.try_acquire(1).is_none());
        drop(held);
        assert!(concurrency_limit.try_acquire(1).is_some());
    }

    #[test]
    fn routes_without_policies_have_none() {
        let plain = compile("", &[("/a", "")], None);
        assert!(plain.filters[0].is_none() && plain.default.is_none());
    }
}
