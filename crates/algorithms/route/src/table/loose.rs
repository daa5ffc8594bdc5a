//! Finds the routes that match a path for a server that ignores letter case and a final slash.

use super::bypass::PathBypass;
use super::{OrderLevel, PathNode, PathTree, RouteTable, folded};
use crate::conditions::{Precedence, Request};
use crate::path::case::caseless_hash;
use crate::pattern::{MAX_HOST_BYTES, next_segment};

impl RouteTable {
    /// Whether the request bypasses a route that would take it in another spelling of `path`.
    /// `found` is the entry for `path` as it is.
    ///
    /// Only a route that outranks `found` counts. So `/admin/login` stays an exception to
    /// `/admin/**`, and a route for `/Admin/**` can differ from that for `/admin/**`.
    #[inline(never)]
    pub(super) fn is_bypassed_loosely(
        &self,
        request: &impl Request,
        found: Option<usize>,
        taken: Option<usize>,
        is_bypass: &dyn Fn(PathBypass) -> bool,
    ) -> bool {
        let lookup = LooseLookup {
            table: self,
            request,
            precedence: found.map(|entry| self.alternative(entry).precedence()),
            taken,
            is_bypass,
        };
        let mut buffer = [0_u8; MAX_HOST_BYTES];
        let host = folded(request.host(), &mut buffer);
        let mut trees = self.levels.iter().flat_map(|level| level.trees_of(host));
        trees.any(|tree| lookup.finds_bypass(&tree.0, 0, request.path().as_bytes()))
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

struct LooseLookup<'s, R> {
    table: &'s RouteTable,
    request: &'s R,
    /// That of the entry for the path as it is.
    precedence: Option<Precedence>,
    /// The request's route.
    taken: Option<usize>,
    is_bypass: &'s dyn Fn(PathBypass) -> bool,
}

impl<R: Request> LooseLookup<'_, R> {
    /// Searches at and below the node `at`. Visits each node at most once.
    fn finds_bypass(&self, nodes: &[PathNode], at: usize, rest: &[u8]) -> bool {
        let node = &nodes[at];
        if self.has_bypassed(&node.below) || self.has_bypassed(&node.regex) {
            return true;
        }
        let Some((segment, tail)) = next_segment(rest) else {
            return self.has_bypassed(&node.here) || self.has_bypassed(&node.slash);
        };

        let mut children = node.caseless_children(segment).iter().chain(&node.star);
        children.any(|child| self.finds_bypass(nodes, *child, tail))
    }

    fn has_bypassed(&self, entries: &[usize]) -> bool {
        entries.iter().any(|entry| {
            let Self { table, request, taken, .. } = *self;
            let index = table.entries[*entry].route;
            let route = table.alternative(*entry);
            let other = Some(index);
            other != taken
                && Some(route.precedence()) > self.precedence
                && !request.skips(index)
                && route.rest_matches_loosely(request)
                && (self.is_bypass)(PathBypass {
                    taken,
                    other,
                    is_fallback: false,
                    is_more_specific: false,
                })
        })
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
