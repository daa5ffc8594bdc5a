//! Why a request does not take the other routes.
//!
//! Only routes that would have won are of interest. Those with the request's host and path come first,
//! then those with its host, then the rest. For `GET a.test/x`, a route for `POST a.test/x` is therefore
//! listed before one for `a.test/y`, and that before one for `b.test/x`.

use std::cmp::Reverse;
use std::collections::HashSet;

use super::{REMOVED, RouteTable};
use crate::conditions::{Request, RouteConditions};

/// The routes that would have been preferred to the one that a request takes, if it met their
/// conditions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RouteMismatches {
    /// Those that come nearest to the request, with the conditions that it does not meet.
    pub routes: Vec<(usize, RouteConditions)>,
    /// How many more there are.
    pub others: usize,
}

/// How far a route is from a request.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Distance {
    SameHostAndPath,
    SameHost,
    OtherHost,
}

impl RouteTable {
    /// The routes that take precedence over `found`, the result of [`RouteTable::route`]; at most
    /// `max` of them. Visits every route.
    pub fn mismatches(
        &self,
        request: &impl Request,
        found: Option<usize>,
        max: usize,
    ) -> RouteMismatches {
        let mut entries = self.entries_before(request, found);
        entries.sort_by_cached_key(|entry| {
            (self.distance(*entry, request), Reverse(self.entry_rank(*entry)))
        });

        // A route with lists has several entries, of which the nearest stands for it.
        let mut seen = HashSet::new();
        entries.retain(|entry| seen.insert(self.entries[*entry].route));

        let mut routes = Vec::new();
        for &entry in entries.iter().take(max) {
            let unmet = self.alternative(entry).to_conditions().unmet(request);
            routes.push((self.entries[entry].route, unmet));
        }
        RouteMismatches { routes, others: entries.len().saturating_sub(max) }
    }

    /// The entries of other routes that outrank the entry by which the request has taken `found`.
    fn entries_before(&self, request: &impl Request, found: Option<usize>) -> Vec<usize> {
        let entries = (0..self.entries.len()).filter(|entry| self.entries[*entry].route != REMOVED);
        let (own, mut others): (Vec<_>, Vec<_>) =
            entries.partition(|entry| Some(self.entries[*entry].route) == found);

        let matches = |entry: usize| self.alternative(entry).to_conditions().matches(request);
        let taken = own.into_iter().max_by_key(|entry| (matches(*entry), self.entry_rank(*entry)));
        if let Some(taken) = taken {
            others.retain(|entry| self.entry_rank(*entry) > self.entry_rank(taken));
        }
        others
    }

    /// The entry with the higher rank wins. Of two with equal precedence, that is the earlier one.
    fn entry_rank(&self, entry: usize) -> impl Ord {
        (self.alternative(entry).precedence(), Reverse(self.position(entry)))
    }

    fn distance(&self, entry: usize, request: &impl Request) -> Distance {
        let route = self.alternative(entry);
        if route.host.is_some_and(|host| !host.matches(request.host())) {
            Distance::OtherHost
        } else if route.path.is_some_and(|path| !path.matches(request.path())) {
            Distance::SameHost
        } else {
            Distance::SameHostAndPath
        }
    }
}
