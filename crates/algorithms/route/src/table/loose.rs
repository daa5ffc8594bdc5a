//! Finds the routes that match a path for a server that ignores letter case and a final slash.

use std::cmp::Reverse;

use super::bypass::PathBypass;
use super::{OrderLevel, PathNode, PathTree, RouteTable, folded};
use crate::conditions::{Precedence, Request};
use crate::path::case::caseless_hash;
use crate::path::loose::LoosePath;
use crate::pattern::{MAX_HOST_BYTES, next_segment};

impl RouteTable {
    /// Whether the request bypasses a route that would take it in another spelling of `path`.
    /// `found` is the entry for `path` as it is.
    ///
    /// Only a route that outranks `found` counts. So `/admin/login` stays an exception to
    /// `/admin/**`, also as `/Admin/login`, and a route for `/Admin/**` can differ from that for
    /// `/admin/**`.
    #[inline(never)]
    pub(super) fn is_bypassed_loosely(
        &self,
        request: &impl Request,
        found: Option<usize>,
        taken: Option<usize>,
        is_bypass: &dyn Fn(PathBypass) -> bool,
    ) -> bool {
        let mut lookup = LooseLookup {
            table: self,
            request,
            path: LoosePath::new(request.path()),
            precedence: found.map(|entry| self.alternative(entry).precedence()),
            taken,
            is_bypass,
            bypassed: None,
            exception: None,
        };
        let mut buffer = [0_u8; MAX_HOST_BYTES];
        let host = folded(request.host(), &mut buffer);
        for tree in self.levels.iter().flat_map(|level| level.trees_of(host)) {
            lookup.search(&tree.0, 0, request.path().as_bytes());
        }
        lookup.bypassed > lookup.exception
    }
}

impl OrderLevel {
    /// The trees that may have routes for this host.
    fn trees_of<'l>(&'l self, host: &'l [u8]) -> impl Iterator<Item = &'l PathTree> {
        let dots = (1..host.len()).rev().filter(|at| host[*at] == b'.');
        let wildcards =
            dots.take(self.below_labels).filter_map(|at| self.below.get(&host[at + 1..]));
        self.exact.get(host).into_iter().chain(wildcards).chain(&self.regex).chain([&self.any])
    }
}

/// Of routes with equal precedence, the first one wins.
type Rank = (Precedence, Reverse<usize>);

struct LooseLookup<'s, R> {
    table: &'s RouteTable,
    request: &'s R,
    path: LoosePath<'s>,
    /// That of the entry for the path as it is.
    precedence: Option<Precedence>,
    /// The request's route.
    taken: Option<usize>,
    is_bypass: &'s dyn Fn(PathBypass) -> bool,
    /// The rank of the best entry that the request bypasses.
    bypassed: Option<Rank>,
    /// The same for the entries that would treat it as its own route does.
    exception: Option<Rank>,
}

impl<R: Request> LooseLookup<'_, R> {
    /// Searches at and below the node `at`. Visits each node at most once.
    fn search(&mut self, nodes: &[PathNode], at: usize, rest: &[u8]) {
        let node = &nodes[at];
        self.compare(&node.below);
        if node.regex_set.as_ref().is_none_or(|set| set.may_match_loosely(&self.path)) {
            self.compare(&node.regex);
        }

        let Some((segment, tail)) = next_segment(rest) else {
            self.compare(&node.here);
            return self.compare(&node.slash);
        };
        for child in node.caseless_children(segment).iter().chain(&node.star) {
            self.search(nodes, *child, tail);
        }
    }

    fn compare(&mut self, entries: &[usize]) {
        let Self { table, request, taken, is_bypass, .. } = *self;
        for entry in entries {
            let index = table.entries[*entry].route;
            let route = table.alternative(*entry);
            let precedence = Some(route.precedence());
            if precedence <= self.precedence
                || request.skips(index)
                || !route.rest_matches_loosely(request, &self.path)
            {
                continue;
            }

            let rank = Some((route.precedence(), Reverse(index)));
            let other = Some(index);
            let bypass = PathBypass { taken, other, is_fallback: false, is_more_specific: false };
            if other != taken && is_bypass(bypass) {
                self.bypassed = self.bypassed.max(rank);
            } else if other == taken || !is_bypass(PathBypass { is_more_specific: true, ..bypass })
            {
                self.exception = self.exception.max(rank);
            }
        }
    }
}

impl PathNode {
    fn caseless_children(&self, segment: &[u8]) -> &[usize] {
        if self.caseless.is_empty() {
            return &[];
        }
        self.caseless.get(&caseless_hash(segment)).map_or(&[], Vec::as_slice)
    }
}
