//! Translates the rules of HTTPRoute and GRPCRoute.

use std::collections::BTreeMap;

use evenkeel_config::contribution::{ContributedRoute, escape_regex};
use evenkeel_config::key;
use evenkeel_translation::fail_closed::{is_supported, rejecting, widen};
use evenkeel_translation::syntax::milliseconds;
use evenkeel_translation::{Path, Text, When};

use super::attach::{Attachment, host};
use super::backends::{Backends, divide, forward, weighted};
use super::cache::{RuleCache, Rules};
use super::filters::Filters;
use super::listeners::Listener;
use super::policy::RulePolicies;
use super::sessions::Session;
use crate::objects::Object;
use crate::output::{RouteGroup, blank_route};
use crate::spec::gateway::Reference;
use crate::spec::routes::{Filter, Match, Method, Pattern, Route, Rule, Timeouts};

/// The types of filters that restrict no access.
const OPEN_FILTERS: &str =
    "CORS RequestHeaderModifier RequestMirror RequestRedirect ResponseHeaderModifier URLRewrite";
const UNSUPPORTED_MATCH: &str = "a match is not supported and its rule may restrict access, so all requests that it might cover are rejected";
const IGNORED_RETRY: &str = "retry is ignored; use the annotations evenkeel/retry.* of the Service";
const REGEX: &str = "RegularExpression";
/// A match has at most 16 headers and 16 query parameters.
const RANK_BASE: usize = 32;
const DAY_MILLISECONDS: u64 = 24 * 60 * 60 * 1_000;

/// Returns the number of routes that were added.
pub(super) fn add<'o>(
    attachment: &Attachment<'o>,
    listener: &Listener<'o>,
    policies: &RulePolicies,
    backends: &mut Backends<'_, 'o>,
    cache: &mut RuleCache,
) -> usize {
    let Some(name) = listener.serving() else { return 0 };
    let Object { id, revision, spec, .. } = attachment.route;
    // This also contributes the pools, with their present endpoints.
    let mut pools = Vec::new();
    for (index, rule) in spec.rules.iter().enumerate() {
        let session = Session::of(id, rule, index);
        for (backend, _) in weighted(&rule.backend_refs) {
            pools.push(backends.pool_with(id, &backend.reference, listener, session.as_ref()));
        }
        pools.extend(backends_of_filters(rule).map(|to| backends.pool(id, to, listener)));
    }

    let Attachment { hostname, shadowed, .. } = attachment;
    let inputs = (name, listener.mode, listener.spec.port, hostname, shadowed, pools, policies);
    let rules =
        cache.get(*revision, inputs, || translate(attachment, name, listener, policies, backends));
    for message in &rules.notices {
        backends.output.notice(id, "UnsupportedValue", message.clone());
    }
    rules.groups.iter_mut().filter_map(|group| backends.output.add_group(id, group).ok()).sum()
}

/// The path prefixes for which a route takes every request; empty for `/`.
pub(super) fn unconditional_prefixes(route: &Route) -> Vec<String> {
    let mut prefixes = Vec::new();
    for rule in or_default(&route.rules, &[Rule::default()]) {
        for one in or_default(&rule.matches, &[Match::default()]) {
            let mut when = conditions(one);
            match std::mem::take(&mut when.path) {
                _ if when != When::default() => {}
                Path::Any => prefixes.push(String::new()),
                Path::Prefix(prefix) => prefixes.push(prefix),
                _ => {}
            }
        }
    }
    prefixes
}

/// A rule without backends counts too, since that is how a path is blocked.
fn may_be_guard(rule: &Rule) -> bool {
    weighted(&rule.backend_refs).next().is_none()
        || rule.all_filters().any(|filter| !OPEN_FILTERS.split(' ').any(|open| open == filter.kind))
}

/// The mirrors and authentication services that may get requests.
fn backends_of_filters(rule: &Rule) -> impl Iterator<Item = &Reference> {
    let of_backends = weighted(&rule.backend_refs).flat_map(|(backend, _)| &backend.filters);
    rule.filters.iter().chain(of_backends).filter_map(Filter::backend)
}

/// `name` is that of the balancer's listener.
fn translate<'o>(
    attachment: &Attachment<'o>,
    name: &str,
    listener: &Listener<'o>,
    policies: &RulePolicies,
    backends: &mut Backends<'_, 'o>,
) -> Rules {
    let id = &attachment.route.id;
    let mut rules = Rules::default();
    for (index, rule) in
        or_default(&attachment.route.spec.rules, &[Rule::default()]).iter().enumerate()
    {
        let part = rule.name.clone().unwrap_or_else(|| index.to_string());
        let policy = policies.get(index);
        let session = Session::of(id, rule, index);
        if rule.retry.is_some() {
            rules.notices.push(IGNORED_RETRY.to_owned());
        }

        for one in or_default(&rule.matches, &[Match::default()]) {
            let when = When { host: host(attachment.hostname), ..conditions(one) };
            if attachment.shadowed.iter().any(|prefix| when.path.is_within(prefix)) {
                continue;
            }

            let mut base = timeouts(blank_route().set(key!("rank"), rank(&when)), &rule.timeouts);
            if let Some(error) = &rule.error {
                base = base.invalid("rules", error);
            }
            if (may_be_guard(rule) || policy.is_some()) && !is_supported(&when) {
                let wider = widen(&when, rank(&when));
                let route = rejecting(base, "matches", UNSUPPORTED_MATCH);
                rules.groups.push(RouteGroup::new(name, (id, &part), &wider, [route]));
                continue;
            }

            let notices = &mut rules.notices;
            let mut filters = Filters { route: id, listener, path: &when.path, backends, notices };
            let mut routes = routes(rule, session.as_ref(), &base, &mut filters);
            if let Some(session) = &session {
                rules.notices.extend(session.differences(rule, routes.len() == 1));
            }
            if let Some(policy) = policy {
                routes = routes.into_iter().map(|route| policy.apply(route)).collect();
            }
            rules.groups.push(RouteGroup::new(name, (id, &part), &when, routes));
        }
    }
    rules.groups.shrink_to_fit();
    rules
}

fn or_default<'l, T>(list: &'l [T], default: &'l [T]) -> &'l [T] {
    if list.is_empty() { default } else { list }
}

fn routes(
    rule: &Rule,
    session: Option<&Session<'_>>,
    base: &ContributedRoute,
    filters: &mut Filters<'_, '_, '_>,
) -> Vec<ContributedRoute> {
    let shares: Vec<_> = weighted(&rule.backend_refs)
        .map(|(backend, weight)| {
            (
                backend,
                filters.backends.pool_with(
                    filters.route,
                    &backend.reference,
                    filters.listener,
                    session,
                ),
                weight,
            )
        })
        .collect();
    let is_uniform =
        shares.iter().all(|(backend, pool, _)| backend.filters.is_empty() && pool.is_some());
    if is_uniform || rule.filters.iter().any(|filter| filter.kind == "RequestRedirect") {
        // With `split`, a backend without endpoints leaves its share to the others.
        let mut pools: BTreeMap<&str, u32> = BTreeMap::new();
        for (_, pool, weight) in &shares {
            let share = pools.entry(pool.as_deref().unwrap_or_default()).or_default();
            *share = (*share + weight).min(evenkeel_route::RANDOM_RANGE);
        }
        let action = |route: ContributedRoute| {
            if pools.len() > 1 {
                route.split(pools)
            } else {
                forward(route, pools.into_keys().next())
            }
        };
        return vec![filters.apply(base.clone(), rule.filters.iter(), action)];
    }
    let routes = shares.iter().map(|(backend, pool, weight)| {
        (
            filters.apply(base.clone(), rule.filters.iter().chain(&backend.filters), |route| {
                forward(route, pool.as_deref())
            }),
            *weight,
        )
    });
    divide(routes.collect())
}

/// After the host and the path: a method, then the number of headers, then that of query parameters.
fn rank(when: &When) -> u16 {
    let digits = [usize::from(!when.methods.is_empty()), when.headers.len(), when.query.len()];
    let rank =
        digits.into_iter().fold(0, |rank, digit| rank * RANK_BASE + digit.min(RANK_BASE - 1));
    u16::try_from(1 + rank).unwrap_or(u16::MAX)
}

fn conditions(one: &Match) -> When {
    let mut when = When {
        headers: values(&one.headers, str::to_ascii_lowercase),
        query: values(&one.query_params, str::to_owned),
        ..When::default()
    };
    if let Some(path) = &one.path {
        let value = path.value.as_deref().unwrap_or("/");
        when.path = match path.kind.as_deref() {
            Some("Exact") => Path::Exact(value.to_owned()),
            Some(REGEX) => Path::Regex(value.to_owned()),
            _ => Path::prefix(value),
        };
    }
    match &one.method {
        Some(Method::Http(method)) => when.methods = vec![method.clone()],
        Some(Method::Grpc { kind, service, method }) => {
            when.path =
                grpc_path(kind.as_deref() == Some(REGEX), service.as_deref(), method.as_deref());
        }
        None => {}
    }
    when
}

fn grpc_path(is_regex: bool, service: Option<&str>, method: Option<&str>) -> Path {
    const ANY: &str = "[^/]+";
    match (service, method) {
        (None, None) => Path::Any,
        _ if is_regex => {
            Path::Regex(format!("/(?:{})/(?:{})", service.unwrap_or(ANY), method.unwrap_or(ANY)))
        }
        (Some(service), Some(method)) => Path::Exact(format!("/{service}/{method}")),
        (Some(service), None) => Path::prefix(&format!("/{service}")),
        (None, Some(method)) => Path::Regex(format!("/{ANY}/{}", escape_regex(method))),
    }
}

/// Of entries with the same name, only the first counts.
fn values(patterns: &[Pattern], name: fn(&str) -> String) -> BTreeMap<String, Text> {
    let entry = |pattern: &Pattern| {
        let value = pattern.value.clone().unwrap_or_default();
        (
            name(&pattern.name),
            if pattern.kind.as_deref() == Some(REGEX) {
                Text::Regex(value)
            } else {
                Text::Exact(value)
            },
        )
    };
    patterns.iter().rev().map(entry).collect()
}

fn timeouts(mut route: ContributedRoute, timeouts: &Timeouts) -> ContributedRoute {
    let of_attempt = timeouts.backend_request.as_ref().or(timeouts.request.as_ref());
    for (key, written) in [
        (key!("timeouts.total"), timeouts.request.as_ref()),
        (key!("timeouts.response"), of_attempt),
    ] {
        route = match written.map(|text| milliseconds(text, &[])) {
            None => route,
            Some(None) => route.invalid("timeouts", "a duration must be such as \"1m30s\""),
            Some(Some(0)) => route.set(key, "1d"),
            Some(Some(time)) => route.set(key, format!("{}ms", time.clamp(10, DAY_MILLISECONDS))),
        };
    }
    route
}
