//! Translates the rules of HTTPRoute and GRPCRoute.

use std::collections::BTreeMap;

use evenkeel_config::contribution::{ContributedRoute, escape_regex};

use super::attach::{Attachment, host};
use super::backends::{Backends, divide, forward, weighted};
use super::filters::Filters;
use super::listeners::Listener;
use crate::output::{Path, Text, When, blank_route};
use crate::spec::routes::{Match, Method, Pattern, Rule, Timeouts};

const REGEX: &str = "RegularExpression";
/// A match has at most 16 headers and 16 query parameters.
const RANK_BASE: usize = 32;
const DAY_MILLISECONDS: u64 = 24 * 60 * 60 * 1_000;

/// Returns the number of routes that were added.
pub(super) fn add<'o>(
    attachment: &Attachment<'o>,
    listener: &Listener<'o>,
    backends: &mut Backends<'_, 'o>,
) -> usize {
    let Some(name) = listener.serving() else { return 0 };
    let id = &attachment.route.id;
    let mut count = 0;
    for (index, rule) in
        or_default(&attachment.route.spec.rules, &[Rule::default()]).iter().enumerate()
    {
        let part = rule.name.clone().unwrap_or_else(|| index.to_string());
        for one in or_default(&rule.matches, &[Match::default()]) {
            let when = When { host: host(attachment.hostname), ..conditions(one) };
            let base = timeouts(blank_route().set("rank", rank(&when)), &rule.timeouts);
            let routes = routes(
                rule,
                &base,
                &mut Filters { route: id, listener, path: &when.path, backends },
            );
            let added = routes.len();
            count +=
                backends.output.add_routes(name, (id, &part), &when, routes).map_or(0, |()| added);
        }
    }
    count
}

fn or_default<'l, T>(list: &'l [T], default: &'l [T]) -> &'l [T] {
    if list.is_empty() { default } else { list }
}

fn routes(
    rule: &Rule,
    base: &ContributedRoute,
    filters: &mut Filters<'_, '_, '_>,
) -> Vec<ContributedRoute> {
    let shares: Vec<_> = weighted(&rule.backend_refs)
        .map(|(backend, weight)| {
            (
                backend,
                filters.backends.pool(filters.route, &backend.reference, filters.listener),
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
    let digits = [usize::from(when.method.is_some()), when.headers.len(), when.query.len()];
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
        Some(Method::Http(method)) => when.method = Some(method.clone()),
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
    for (key, written) in
        [("timeouts.total", timeouts.request.as_ref()), ("timeouts.response", of_attempt)]
    {
        route = match written.map(|text| milliseconds(text)) {
            None => route,
            Some(None) => route.invalid("timeouts", "a duration must be such as \"1m30s\""),
            Some(Some(0)) => route.set(key, "1d"),
            Some(Some(time)) => route.set(key, format!("{}ms", time.clamp(10, DAY_MILLISECONDS))),
        };
    }
    route
}

/// A duration as in GEP-2257.
fn milliseconds(mut text: &str) -> Option<u64> {
    let mut sum = 0_u64;
    loop {
        let (number, rest) = text.split_at(text.find(|one: char| !one.is_ascii_digit())?);
        let units = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000)];
        let (factor, rest) = units
            .into_iter()
            .find_map(|(unit, factor)| Some((factor, rest.strip_prefix(unit)?)))?;
        sum = sum.checked_add(number.parse::<u64>().ok()?.checked_mul(factor)?)?;
        if rest.is_empty() {
            return Some(sum);
        }
        text = rest;
    }
}
