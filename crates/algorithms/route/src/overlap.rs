//! Compares the conditions of routes, to find those that lose some of their requests to another.
//!
//! Regular expressions are not analysed: one is compared only with exact values, with an equal
//! expression, and by its literal prefixes.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::net::IpAddr;

use regex_syntax::ParserBuilder;
use regex_syntax::hir::literal::Extractor;

use crate::conditions::{RouteConditions, ValueMatcher, contains};
use crate::pattern::{HostMatcher, HostPattern, PathEnd, PathPattern};

/// The most pairs of routes that [`shadowed_routes`] compares, because the cost is quadratic.
const MAX_COMPARISONS: usize = 1_000_000;

/// Finds those of `candidates` that lose requests to a route that is not an exception to them, as
/// `/admin/**` loses to a route with only a host. An exception, such as `/admin/login`, matches
/// nothing that the candidate does not. A candidate with an order loses only on purpose.
///
/// Returns the index of each with that of the first such route for which `matters(candidate, route)`
/// holds.
pub fn shadowed_routes(
    routes: &[&RouteConditions],
    candidates: impl Iterator<Item = usize>,
    matters: impl Fn(usize, usize) -> bool,
) -> Vec<(usize, usize)> {
    let mut candidates: HashSet<usize> = candidates.collect();
    if candidates.is_empty() {
        return Vec::new();
    }

    let rules = ranked_rules(routes);
    let mut budget = MAX_COMPARISONS;
    let mut found = Vec::new();

    // The rules with the lowest rank are the most likely to lose, so they get the budget.
    let mut losers: Vec<_> =
        rules.iter().filter(|rule| candidates.contains(&rule.route) && rule.may_lose()).collect();
    losers.sort_by_key(|rule| rule.rank);

    for loser in losers {
        let Some(winner) = find_winner(loser, &rules, &matters, &mut budget) else { continue };

        let is_first_loss = candidates.remove(&loser.route);
        if is_first_loss {
            found.push((loser.route, winner.route));
        }
    }
    found
}

/// One combination of a host and a path of a route.
struct Rule<'r> {
    /// The index of the route.
    route: usize,
    when: Cow<'r, RouteConditions>,
    prefixes: PathPrefixes,
    /// The rule with the higher rank wins.
    rank: usize,
}

impl Rule<'_> {
    fn may_lose(&self) -> bool {
        self.when.order.is_none() && !self.when.matches_all()
    }

    /// Whether this rule takes requests of `other`, and is no mere exception to it.
    fn shadows(&self, other: &Rule<'_>) -> bool {
        self.rank > other.rank
            && self.route != other.route
            && other.when.overlaps(&self.when)
            && other.prefixes.overlaps(&self.prefixes)
            && !other.when.covers(&self.when)
    }
}

/// The rules of all routes, in the order of the configuration.
fn ranked_rules<'r>(routes: &[&'r RouteConditions]) -> Vec<Rule<'r>> {
    let mut rules = Vec::new();
    for (route, conditions) in routes.iter().copied().enumerate() {
        for when in conditions.expanded() {
            rules.push(Rule { route, prefixes: PathPrefixes::of(&when), when, rank: 0 });
        }
    }

    let mut by_rank: Vec<_> = (0..rules.len()).collect();
    by_rank.sort_by_cached_key(|index| (rules[*index].when.precedence(), Reverse(*index)));
    for (rank, index) in by_rank.into_iter().enumerate() {
        rules[index].rank = rank;
    }
    rules
}

/// The first rule to which `loser` loses requests. Each pass over the rules is taken from `budget`.
fn find_winner<'s, 'r>(
    loser: &Rule<'r>,
    rules: &'s [Rule<'r>],
    matters: &dyn Fn(usize, usize) -> bool,
    budget: &mut usize,
) -> Option<&'s Rule<'r>> {
    *budget = budget.checked_sub(rules.len())?;

    for winner in rules {
        if !winner.shadows(loser) || !matters(loser.route, winner.route) {
            continue;
        }
        *budget = budget.checked_sub(rules.len())?;

        // A third rule may already decide about the requests that both match.
        let mut higher = rules.iter().filter(|third| third.rank > winner.rank);
        if !higher.any(|third| third.when.covers_common(&loser.when, &winner.when)) {
            return Some(winner);
        }
    }
    None
}

/// Every path of a route, with a slash appended, begins with one of these.
struct PathPrefixes(Vec<Vec<u8>>);

impl PathPrefixes {
    fn of(route: &RouteConditions) -> Self {
        let known = route.path.as_ref().and_then(Self::literals);
        let mut prefixes = known.unwrap_or_else(|| vec![Vec::new()]);

        // Other characters have several spellings.
        let is_plain = |byte: &&u8| byte.is_ascii_alphanumeric() || b"/-._".contains(byte);
        for prefix in &mut prefixes {
            prefix.truncate(prefix.iter().take_while(is_plain).count());
        }
        Self(prefixes)
    }

    fn literals(pattern: &PathPattern) -> Option<Vec<Vec<u8>>> {
        let Some(regex) = pattern.regex() else {
            let mut prefix = vec![b'/'];
            for segment in pattern.segments().iter().map_while(Option::as_ref) {
                prefix.extend_from_slice(segment.as_bytes());
                prefix.push(b'/');
            }
            return Some(vec![prefix]);
        };

        let mut parser = ParserBuilder::new().unicode(false).utf8(false).build();
        let prefixes = Extractor::new().extract(&parser.parse(regex.as_str()).ok()?);
        Some(prefixes.literals()?.iter().map(|literal| literal.as_bytes().to_vec()).collect())
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.0.iter().any(|a| other.0.iter().any(|b| a.starts_with(b) || b.starts_with(a)))
    }
}

impl RouteConditions {
    /// Whether every request matches.
    pub fn matches_all(&self) -> bool {
        self.expanded().any(|when| when.covers(&Self::default()))
    }

    /// Whether this matches every request that `other` matches. Both must be
    /// [expanded](Self::expanded).
    pub fn covers(&self, other: &Self) -> bool {
        self.covers_common(other, other)
    }

    /// Whether this matches every request that both others match. All must be expanded.
    pub fn covers_common(&self, one: &Self, other: &Self) -> bool {
        // A request that matches both meets each condition that either of them has.
        let either = |holds: &dyn Fn(&Self) -> bool| holds(one) || holds(other);
        either(&|inner| host_covers(self.host.as_ref(), inner.host.as_ref()))
            && either(&|inner| path_covers(self.path.as_ref(), inner.path.as_ref()))
            && either(&|inner| list_covers(&self.methods, &inner.methods, String::eq))
            && either(&|inner| list_covers(&self.from, &inner.from, network_covers))
            && either(&|inner| list_covers(&self.alpn, &inner.alpn, String::eq))
            && self.random_below.is_none_or(|limit| {
                either(&|inner| inner.random_below.is_some_and(|own| own <= limit))
            })
            && implies_all(&one.headers, &other.headers, &self.headers)
            && implies_all(&one.query, &other.query, &self.query)
            && implies_all(&one.cookies, &other.cookies, &self.cookies)
            && self.constraints.iter().all(|own| either(&|inner| inner.constraints.contains(own)))
    }

    /// Whether an ordinary request may match both.
    fn overlaps(&self, other: &Self) -> bool {
        self.host.as_ref().zip(other.host.as_ref()).is_none_or(|(a, b)| hosts_overlap(a, b))
            && self.path.as_ref().zip(other.path.as_ref()).is_none_or(|(a, b)| paths_overlap(a, b))
            && lists_overlap(&self.methods, &other.methods, String::eq)
            && lists_overlap(&self.from, &other.from, network_covers)
            && pairs_overlap(&self.headers, &other.headers)
            && pairs_overlap(&self.query, &other.query)
            && pairs_overlap(&self.cookies, &other.cookies)
    }
}

type Pair = (String, ValueMatcher);

/// Whether each of the `wanted` pairs follows from one of two lists.
fn implies_all(one: &[Pair], other: &[Pair], wanted: &[Pair]) -> bool {
    wanted.iter().all(|pair| implies(one, pair) || implies(other, pair))
}

pub(crate) fn host_covers(outer: Option<&HostPattern>, inner: Option<&HostPattern>) -> bool {
    let Some(outer) = outer else { return true };
    let Some(inner) = inner else { return false };
    outer == inner
        || match (outer.host(), inner.host()) {
            (HostMatcher::Exact(_), _) => false,
            (_, HostMatcher::Exact(name)) | (HostMatcher::Below(_), HostMatcher::Below(name)) => {
                outer.matches(name)
            }
            _ => false,
        }
}

pub(crate) fn hosts_overlap(one: &HostPattern, other: &HostPattern) -> bool {
    match (one.host(), other.host()) {
        (HostMatcher::Regex(_), HostMatcher::Below(_))
        | (HostMatcher::Below(_), HostMatcher::Regex(_)) => true,
        _ => host_covers(Some(one), Some(other)) || host_covers(Some(other), Some(one)),
    }
}

/// The path, if the pattern matches only one.
fn only_path(pattern: &PathPattern) -> Option<String> {
    let is_exact =
        pattern.end() != PathEnd::Below && pattern.segments().iter().all(Option::is_some);
    is_exact.then(|| pattern.to_string())
}

pub(crate) fn path_covers(outer: Option<&PathPattern>, inner: Option<&PathPattern>) -> bool {
    let Some(outer) = outer else { return true };
    if outer.regex().is_some() {
        return inner == Some(outer)
            || inner.and_then(only_path).is_some_and(|path| outer.matches(&path));
    }
    let segments = inner.map_or(&[][..], PathPattern::segments);
    let end = inner.map_or(PathEnd::Below, PathPattern::end);
    let has_length = match outer.end() {
        PathEnd::Below => outer.segments().len() <= segments.len(),
        exact => exact == end && outer.segments().len() == segments.len(),
    };
    has_length && outer.segments().iter().zip(segments).all(|(a, b)| a.is_none() || a == b)
}

pub(crate) fn paths_overlap(one: &PathPattern, other: &PathPattern) -> bool {
    let mut segments = one.segments().iter().zip(other.segments());
    if !segments.all(|(a, b)| a.is_none() || b.is_none() || a == b) {
        return false;
    }
    let reaches = |open: &PathPattern, other: &PathPattern| {
        open.end() == PathEnd::Below
            && open.segments().len() <= other.segments().len()
            && (open.regex().is_none() || only_path(other).is_none_or(|path| open.matches(&path)))
    };
    if one.regex().is_some() && other.regex().is_some() {
        return one == other;
    }
    reaches(one, other)
        || reaches(other, one)
        || (one.end() == other.end() && one.segments().len() == other.segments().len())
}

fn network_covers(outer: &(IpAddr, u8), inner: &(IpAddr, u8)) -> bool {
    outer.1 <= inner.1 && contains(outer.0, outer.1, inner.0)
}

/// For lists of alternatives, where an empty one allows everything.
fn list_covers<T>(outer: &[T], inner: &[T], covers: fn(&T, &T) -> bool) -> bool {
    outer.is_empty()
        || (!inner.is_empty() && inner.iter().all(|b| outer.iter().any(|a| covers(a, b))))
}

fn lists_overlap<T>(one: &[T], other: &[T], covers: fn(&T, &T) -> bool) -> bool {
    one.is_empty()
        || other.is_empty()
        || one.iter().any(|a| other.iter().any(|b| covers(a, b) || covers(b, a)))
}

fn value_covers(outer: &ValueMatcher, inner: &ValueMatcher) -> bool {
    outer == inner || matches!(inner, ValueMatcher::Exact(text) if outer.matches(text.as_bytes()))
}

/// Whether a request with all of `pairs` has `wanted`.
fn implies(pairs: &[(String, ValueMatcher)], wanted: &(String, ValueMatcher)) -> bool {
    pairs.iter().any(|(name, value)| *name == wanted.0 && value_covers(&wanted.1, value))
}

fn pairs_overlap(one: &[(String, ValueMatcher)], other: &[(String, ValueMatcher)]) -> bool {
    one.iter().all(|(name, a)| {
        let mut same = other.iter().filter(|(other, _)| other == name);
        same.all(|(_, b)| value_covers(a, b) || value_covers(b, a))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Conditions as words: a path, a method, a network, `header=value`, `#order` or a host.
    fn when(text: &str) -> RouteConditions {
        let mut when = RouteConditions::default();
        for word in text.split_whitespace() {
            if word.starts_with('/') || word.starts_with("~/") {
                when.path = Some(word.parse().unwrap());
            } else if let Some(order) = word.strip_prefix('#') {
                when.order = Some(order.parse().unwrap());
            } else if let Some((name, value)) = word.split_once('=') {
                when.headers.push((name.into(), value.parse().unwrap()));
            } else if let Some((net, prefix)) = word.split_once('/') {
                when.from.push((net.parse().unwrap(), prefix.parse().unwrap()));
            } else if word.bytes().all(|byte| byte.is_ascii_uppercase()) {
                when.methods.push(word.into());
            } else {
                when.host = Some(word.parse().unwrap());
            }
        }
        when
    }

    #[test]
    fn a_route_is_shadowed_by_overlapping_routes_that_are_no_exception_to_it() {
        // The routes, and the one that shadows the first.
        for (routes, expected) in [
            (&["/admin/**", "a.test"][..], Some(1)),
            (&["/admin/**", "*.a.test /**"], Some(1)),
            (&["/admin/**", "~a.*"], Some(1)),
            (&["/admin/**", "a.test /shop/**"], None),
            (&["/admin/**", "a.test /*/users"], Some(1)),
            (&["/admin/**", "a.test /"], None),
            (&["/admin/**", "/**"], None),
            (&["/admin/**", "/admin/login"], None),
            (&["/admin/**", "/admin/** 10.0.0.0/8"], None),
            (&["/admin/**", "a.test /admin/**"], None),
            (&["/admin/**", "a.test", "a.test /admin/**"], None),
            (&["/admin/**", "a.test", "a.test /admin/**", "b.test"], Some(3)),
            (&["/admin/**", "a.test", "a.test /admin/x"], Some(1)),
            (&["/admin/** #1", "a.test"], None),
            (&["/admin/**", "#1"], Some(1)),
            (&["/admin/** #2", "#1"], None),
            (&["/metrics", "a.test"], Some(1)),
            (&["/metrics", "a.test /metrics/**"], Some(1)),
            (&["/*/admin/**", "/shop/**"], Some(1)),
            (&["~/.*[.]php", "/shop/**"], Some(1)),
            (&["~/(data|inc)/.*", "/uploads/**"], None),
            (&["~/(data|inc)/.*", "/in/**"], None),
            (&["~/(data|inc)/.*", "/inc/a/**"], Some(1)),
            (&["~/(data|inc)", "/inc/**"], Some(1)),
            (&["~/(?i)(DATA|INC)/.*", "/inc/**"], Some(1)),
            (&["/admin/**", "a.test ~/(css|js)/.*"], None),
            (&["~/.*[.]php", "/shop/a.html"], None),
            (&["~/.*[.]php", "/shop/a.php"], None),
            (&["*.a.test /admin/**", "x.a.test"], Some(1)),
            (&["*.a.test /admin/**", "*.x.a.test"], Some(1)),
            (&["*.a.test /admin/**", "a.test"], None),
            (&["*.a.test", "x.a.test"], None),
            (&["a.test /admin/**", "b.test #1"], None),
            (&["DELETE", "/api/**"], Some(1)),
            (&["DELETE", "/api/** GET"], None),
            (&["DELETE", "/api/** DELETE"], None),
            (&["10.0.0.0/8", "/api/**"], Some(1)),
            (&["10.0.0.0/8", "/api/** 10.1.0.0/16"], None),
            (&["10.0.0.0/8", "/api/** 11.0.0.0/8"], None),
            (&["agent=~bot.*", "/api/**"], Some(1)),
            (&["agent=~bot.*", "/api/** agent=curl"], None),
            (&["", "a.test"], None),
            (&["/**", "a.test"], None),
        ] {
            let parsed: Vec<_> = routes.iter().copied().map(when).collect();
            let all: Vec<_> = parsed.iter().collect();
            let found = shadowed_routes(&all, 0..1, |_, _| true);
            assert_eq!(found.first().map(|(_, winner)| *winner), expected, "{routes:?}");
        }
    }
}
