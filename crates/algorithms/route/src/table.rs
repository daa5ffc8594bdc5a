//! Compiled routes. Finding one costs the same among ten and ten thousand.
//!
//! Hosts are looked up by hash (exact ones first, then wildcards from the longest). Each has a tree
//! of path segments, whose literal children are also found by hash. Only routes with the same host
//! and path, which differ just in method, header, query or network, are tried one after the other.
//! Many regular expressions with the same beginning are searched as a set.

mod bypass;
mod loose;
mod mismatch;
mod preflight;
mod regex_set;
mod update;

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use crate::conditions::{Alternative, Combination, Request, RouteConditions};
use crate::pattern::{MAX_HOST_BYTES, PathRank, next_segment};
pub use bypass::PathBypass;
pub use mismatch::RouteMismatches;
pub use preflight::AnnouncedRequest;
use regex_set::RegexSet;

/// Finds the most specific route. An exact host wins over the longest wildcard, that over a regular
/// expression, and that over no host; then the longest literal path prefix wins, a regular
/// expression over other patterns with the same prefix, and an exact path over a prefix; then the
/// number of further conditions, and finally the order. Routes with an order
/// ([`RouteConditions::order`]) come before all others.
#[derive(Debug, Default)]
pub struct RouteTable {
    routes: Vec<Arc<RouteConditions>>,
    /// The trees hold indices into this, which stay the same when other routes come and go.
    entries: Vec<Entry>,
    /// By order; at the end those without one.
    levels: Vec<OrderLevel>,
    /// Whether some pattern distinguishes a reserved character from its escape, such as `@` from
    /// `%40`.
    has_reserved: bool,
    has_regex: bool,
    /// Whether some pattern has a capital letter or a final slash.
    has_loose_patterns: bool,
    has_random: bool,
}

/// One combination of a route's hosts and paths.
#[derive(Debug, Clone, Copy)]
struct Entry {
    /// [`REMOVED`] if no tree has it any more.
    route: usize,
    combination: Combination,
}

const REMOVED: usize = usize::MAX;

/// The routes with the same `order`.
#[derive(Debug, Clone, Default)]
struct OrderLevel {
    order: u32,
    exact: HashMap<Arc<[u8]>, PathTree>,
    below: HashMap<Arc<[u8]>, PathTree>,
    /// The most labels of any key in `below`; longer parents need not be looked up, however many
    /// dots a host has.
    below_labels: usize,
    /// Hosts by regular expression.
    regex: Option<PathTree>,
    any: PathTree,
}

/// The routes of one host, by path segment. Node 0 is the root. Tables share the trees in which
/// they do not differ.
#[derive(Debug, Clone)]
struct PathTree(Arc<Vec<PathNode>>);

#[derive(Debug, Clone, Default)]
struct PathNode {
    literal: HashMap<Box<[u8]>, usize>,
    /// The same children by the [`caseless_hash`](crate::path::case::caseless_hash) of their segments.
    caseless: HashMap<u64, Vec<usize>>,
    /// Longer segments cannot match, so they need not be hashed.
    longest_literal: usize,
    star: Option<usize>,
    /// Regular expressions with this beginning.
    regex: Vec<usize>,
    /// The same expressions, if there are many.
    regex_set: Option<Arc<RegexSet>>,
    here: Vec<usize>,
    slash: Vec<usize>,
    below: Vec<usize>,
}

impl RouteTable {
    /// Whether a route depends on [`Request::random`].
    #[inline]
    pub fn has_random(&self) -> bool {
        self.has_random
    }

    /// The route for this request, taking its path literally.
    pub fn find(&self, request: &impl Request) -> Option<usize> {
        self.route_of(self.find_entry(request))
    }

    #[inline]
    fn route_of(&self, entry: Option<usize>) -> Option<usize> {
        Some(self.entries[entry?].route)
    }

    /// Where an entry stands in the list of routes.
    fn position(&self, entry: usize) -> Position {
        (self.entries[entry].route, entry)
    }

    #[inline]
    fn alternative(&self, entry: usize) -> Alternative<'_> {
        let Entry { route, combination } = self.entries[entry];
        self.routes[route].alternative(combination)
    }

    fn find_entry(&self, request: &impl Request) -> Option<usize> {
        let mut buffer = [0_u8; MAX_HOST_BYTES];
        let host = folded(request.host(), &mut buffer);
        self.levels
            .iter()
            .find_map(|level| HostLookup { table: self, level, request }.by_host(host))
    }

    /// Whether there are no routes.
    pub fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }
}

struct HostLookup<'s, R> {
    table: &'s RouteTable,
    level: &'s OrderLevel,
    request: &'s R,
}

impl<R: Request> HostLookup<'_, R> {
    fn by_host(&self, host: &[u8]) -> Option<usize> {
        let level = self.level;
        level
            .exact
            .get(host)
            .and_then(|tree| self.find_in(tree))
            .or_else(|| self.find_below(host))
            .or_else(|| level.regex.as_ref().and_then(|tree| self.find_in(tree)))
            .or_else(|| self.find_in(&level.any))
    }

    fn find_below(&self, host: &[u8]) -> Option<usize> {
        let level = self.level;
        if level.below.is_empty() {
            return None;
        }
        let dots = host.iter().filter(|b| **b == b'.').count();
        let mut parents = host.iter().enumerate().filter(|(_, b)| **b == b'.').map(|(at, _)| at);
        // The parent with n labels begins at the nth dot from the end.
        for _ in 0..dots.saturating_sub(level.below_labels) {
            parents.next();
        }
        parents
            .filter(|at| *at > 0)
            .filter_map(|at| level.below.get(&host[at + 1..]))
            .find_map(|tree| self.find_in(tree))
    }

    fn find_in(&self, tree: &PathTree) -> Option<usize> {
        let path = self.request.path().as_bytes();
        let search = PathLookup { table: self.table, nodes: &tree.0, request: self.request };
        if path.first() == Some(&b'/') {
            search.literal(0, path)
        } else {
            search.first(&tree.0[0].below)
        }
    }
}

/// The host in lower case, without a final dot. If it is too long for a host name, returns an empty
/// text, which matches no pattern.
#[inline]
fn folded<'b>(host: &str, buffer: &'b mut [u8; MAX_HOST_BYTES]) -> &'b [u8] {
    let host = host.strip_suffix('.').unwrap_or(host).as_bytes();
    let Some(buffer) = buffer.get_mut(..host.len()) else { return &[] };
    buffer.copy_from_slice(host);
    buffer.make_ascii_lowercase();
    buffer
}

struct PathLookup<'s, R> {
    table: &'s RouteTable,
    nodes: &'s [PathNode],
    request: &'s R,
}

impl<R: Request> PathLookup<'_, R> {
    /// The best route at or below `at`, reached only by literal segments. The longest literal
    /// prefix decides, so the first match on the way back up is the best.
    fn literal(&self, at: usize, rest: &[u8]) -> Option<usize> {
        let node = &self.nodes[at];
        let Some((segment, tail)) = next_segment(rest) else {
            let list = [node.regex_candidates(self.request), node.ended(rest), &node.below];
            return list.into_iter().find_map(|list| self.first(list));
        };
        node.child(segment)
            .and_then(|child| self.literal(child, tail))
            .or_else(|| self.first(node.regex_candidates(self.request)))
            .or_else(|| {
                let mut best = None;
                if let Some(star) = node.star {
                    self.any(star, tail, &mut best);
                }
                best.map(|(_, index)| index)
            })
            .or_else(|| self.first(&node.below))
    }

    /// Updates `best` with the routes at or below `at`, reached by a `*`. Visits each node at most
    /// once.
    fn any(&self, at: usize, rest: &[u8], best: &mut Option<(Rank, usize)>) {
        let node = &self.nodes[at];
        self.keep(&node.below, best);
        match next_segment(rest) {
            None => self.keep(node.ended(rest), best),
            Some((segment, tail)) => {
                for child in node.child(segment).into_iter().chain(node.star) {
                    self.any(child, tail, best);
                }
            }
        }
    }

    fn keep(&self, list: &[usize], best: &mut Option<(Rank, usize)>) {
        if let Some(index) = self.first(list) {
            let route = self.table.alternative(index);
            let position = Reverse(self.table.position(index));
            let rank = (route.path_rank(), route.when.further_conditions(), position);
            if best.as_ref().is_none_or(|(known, _)| *known < rank) {
                *best = Some((rank, index));
            }
        }
    }

    fn first(&self, list: &[usize]) -> Option<usize> {
        list.iter().copied().find(|index| {
            self.table.alternative(*index).rest_matches(self.request)
                && !self.request.skips(self.table.entries[*index].route)
        })
    }
}

/// The index of a route, and that of one of its entries.
type Position = (usize, usize);
type Rank = (PathRank, usize, Reverse<Position>);

impl PathNode {
    fn child(&self, segment: &[u8]) -> Option<usize> {
        if segment.len() > self.longest_literal {
            return None;
        }
        self.literal.get(segment).copied()
    }

    /// The regular expressions from the first one that may match.
    #[inline]
    fn regex_candidates(&self, request: &impl Request) -> &[usize] {
        match &self.regex_set {
            Some(set) => &self.regex[set.mismatches_before(request)..],
            None => &self.regex,
        }
    }

    /// The exact routes for a path whose `rest` is empty or only slashes.
    fn ended(&self, rest: &[u8]) -> &[usize] {
        if rest.is_empty() { &self.here } else { &self.slash }
    }
}

#[cfg(test)]
mod tests;
