//! Builds a table, and derives one from another that has mostly the same routes.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use super::regex_set::{MIN_SET_SIZE, RegexSet};
use super::{Entry, OrderLevel, PathNode, PathTree, REMOVED, RouteTable};
use crate::conditions::{Combination, RouteConditions};
use crate::path::case::caseless_hash;
use crate::pattern::{HostMatcher, HostPattern, PathEnd, PathPattern};

impl RouteTable {
    /// Compiles routes. [`find`](Self::find) returns indices into them.
    pub fn build<'r>(routes: impl IntoIterator<Item = &'r RouteConditions>) -> Self {
        Self::default().updated(routes)
    }

    /// A table that finds the same as [`build`](Self::build) would. Only the routes from the first
    /// difference to the last are compiled, and it shares the trees of all other hosts with `self`.
    #[must_use]
    pub fn updated<'r>(&self, routes: impl IntoIterator<Item = &'r RouteConditions>) -> Self {
        let routes: Vec<_> = routes.into_iter().collect();
        let is_same = |(old, new): &(&Arc<RouteConditions>, &&RouteConditions)| ***old == ***new;
        let before = self.routes.iter().zip(&routes).take_while(is_same).count();
        let from_end = self.routes[before..].iter().rev().zip(routes[before..].iter().rev());
        let after = from_end.take_while(is_same).count();
        let removed = before..self.routes.len() - after;
        let is_kept = |entry: &&Entry| entry.route != REMOVED && !removed.contains(&entry.route);
        // Removed routes leave entries and nodes behind, which only a new table is free of.
        if 2 * self.entries.iter().filter(is_kept).count() < self.entries.len() {
            return Self::build(routes);
        }
        let mut table = Self {
            routes: self.routes.clone(),
            entries: self.entries.clone(),
            levels: self.levels.clone(),
            ..Self::default()
        };
        table.replace(removed, &routes[before..routes.len() - after]);
        // A constraint may have any pattern.
        let has_constraints = routes.iter().any(|route| !route.constraints.is_empty());
        table.has_reserved = has_constraints || routes.iter().any(|route| has_reserved(route));
        let paths = || routes.iter().flat_map(|route| &route.path).flat_map(PathPattern::entries);
        table.has_regex = has_constraints || paths().any(|path| path.regex().is_some());
        table.has_loose_patterns = paths().any(PathPattern::has_capitals_or_final_slash);
        table.has_random = routes.iter().any(|route| route.random_below.is_some());
        if table.has_regex {
            table.compile_regex_sets();
        }
        table
    }

    /// Compiles the sets of the lists that have changed.
    fn compile_regex_sets(&mut self) {
        let Self { routes, entries, levels, .. } = self;
        let path_of = |entry: &usize| {
            let Entry { route, combination } = entries[*entry];
            routes[route].alternative(combination).path
        };
        let lacks_set =
            |node: &PathNode| node.regex.len() >= MIN_SET_SIZE && node.regex_set.is_none();

        let trees = levels.iter_mut().flat_map(OrderLevel::trees_mut);
        for tree in trees.filter(|tree| tree.0.iter().any(lacks_set)) {
            for node in Arc::make_mut(&mut tree.0).iter_mut().filter(|node| lacks_set(node)) {
                let patterns: Option<Vec<_>> = node.regex.iter().map(path_of).collect();
                node.regex_set = patterns.as_deref().and_then(RegexSet::new).map(Arc::new);
            }
        }
    }

    fn replace(&mut self, removed: Range<usize>, added: &[&RouteConditions]) {
        let Self { routes, entries, levels, .. } = self;
        for (index, entry) in entries.iter_mut().enumerate() {
            if removed.contains(&entry.route) {
                list_of(levels, &routes[entry.route], entry.combination)
                    .retain(|other| *other != index);
                entry.route = REMOVED;
            } else if entry.route != REMOVED && entry.route >= removed.end {
                entry.route = entry.route - removed.len() + added.len();
            }
        }
        routes.splice(removed.clone(), added.iter().map(|route| Arc::new((*route).clone())));

        // Of `/a:b` and `/a%3Ab`, a request takes the one that is written as it is.
        let sort_key = |Entry { route, combination }| {
            let when = &routes[route];
            let rank =
                (when.further_conditions(), when.alternative(combination).overrides_default());
            (Reverse(rank), combination.is_unescaped, route)
        };
        for (route, conditions) in (removed.start..).zip(added) {
            for combination in conditions.spellings() {
                let own = sort_key(Entry { route, combination });
                let list = list_of(levels, conditions, combination);
                let at = list.partition_point(|other| sort_key(entries[*other]) <= own);
                list.insert(at, entries.len());
                entries.push(Entry { route, combination });
            }
        }
    }
}

fn has_reserved(route: &RouteConditions) -> bool {
    let is_reserved = |byte: u8| !byte.is_ascii_alphanumeric() && !b"-._~".contains(&byte);
    route.path.iter().flat_map(PathPattern::entries).any(|path| {
        path.regex().is_some()
            || path.segments().iter().flatten().any(|text| text.bytes().any(is_reserved))
    })
}

/// The entries with the same order, host and path, in the order in which they are tried.
fn list_of<'l>(
    levels: &'l mut Vec<OrderLevel>,
    conditions: &RouteConditions,
    combination: Combination,
) -> &'l mut Vec<usize> {
    let route = conditions.alternative(combination);
    let unescaped = route.path.and_then(PathPattern::unescaped);
    let path = if combination.is_unescaped { unescaped } else { route.path };

    let order = route.when.order.map_or(u32::MAX, u32::from);
    let at = levels.binary_search_by_key(&order, |level| level.order).unwrap_or_else(|at| {
        levels.insert(at, OrderLevel { order, ..OrderLevel::default() });
        at
    });
    levels[at].tree_of(route.host).list_of(path)
}

impl OrderLevel {
    fn trees_mut(&mut self) -> impl Iterator<Item = &mut PathTree> {
        let named = self.exact.values_mut().chain(self.below.values_mut());
        named.chain(&mut self.regex).chain([&mut self.any])
    }

    fn tree_of(&mut self, host: Option<&HostPattern>) -> &mut PathTree {
        match host.map(HostPattern::host) {
            Some(HostMatcher::Exact(name)) => self.exact.entry(name.as_bytes().into()).or_default(),
            Some(HostMatcher::Below(parent)) => {
                self.below_labels = self.below_labels.max(parent.split('.').count());
                self.below.entry(parent.as_bytes().into()).or_default()
            }
            Some(HostMatcher::Regex(_)) => self.regex.get_or_insert_default(),
            None => &mut self.any,
        }
    }
}

impl Default for PathTree {
    fn default() -> Self {
        Self(Arc::new(vec![PathNode::default()]))
    }
}

impl PathTree {
    fn list_of(&mut self, path: Option<&PathPattern>) -> &mut Vec<usize> {
        let nodes = Arc::make_mut(&mut self.0);
        let mut at = 0;
        let (segments, end) =
            path.map_or((&[][..], PathEnd::Below), |path| (path.segments(), path.end()));
        for segment in segments {
            let fresh = nodes.len();
            let node = &mut nodes[at];
            at = match segment {
                None => *node.star.get_or_insert(fresh),
                Some(text) => {
                    node.longest_literal = node.longest_literal.max(text.len());
                    *node.literal.entry(text.as_bytes().into()).or_insert(fresh)
                }
            };
            if at == fresh {
                if let Some(text) = segment {
                    node.caseless.entry(caseless_hash(text.as_bytes())).or_default().push(fresh);
                }
                nodes.push(PathNode::default());
            }
        }
        let node = &mut nodes[at];
        match end {
            _ if path.is_some_and(|path| path.regex().is_some()) => {
                node.regex_set = None;
                &mut node.regex
            }
            PathEnd::Here => &mut node.here,
            PathEnd::Slash => &mut node.slash,
            PathEnd::Below => &mut node.below,
        }
    }
}
