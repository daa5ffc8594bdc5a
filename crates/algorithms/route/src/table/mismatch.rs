//! Why a request does not take the other routes.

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

impl RouteTable {
    /// The routes that take precedence over `found`, the result of [`RouteTable::route`]; at most
    /// `most` of them. Visits every route.
    pub fn mismatches(
        &self,
        request: &impl Request,
        found: Option<usize>,
        max: usize,
    ) -> RouteMismatches {
        let rank_of =
            |entry: usize| (self.alternative(entry).precedence(), Reverse(self.position(entry)));
        let entries = (0..self.entries.len()).filter(|entry| self.entries[*entry].route != REMOVED);
        let (own, others): (Vec<_>, Vec<_>) =
            entries.partition(|entry| Some(self.entries[*entry].route) == found);
        let matches = |entry: usize| self.alternative(entry).to_conditions().matches(request);
        let found =
            own.into_iter().max_by_key(|entry| (matches(*entry), rank_of(*entry))).map(rank_of);
        let before = others.into_iter().map(rank_of).filter(|rank| Some(*rank) > found);
        let mut before: Vec<_> = before
            .map(|(precedence, Reverse(position))| {
                let route = self.alternative(position.1);
                let has_host = route.host.is_none_or(|host| host.matches(request.host()));
                let has_path = route.path.is_none_or(|path| path.matches(request.path()));
                (Reverse((has_host, has_path && has_host, precedence)), position)
            })
            .collect();
        before.sort_unstable();
        let mut seen = HashSet::new();
        before.retain(|(_, (route, _))| seen.insert(*route));
        let others = before.len().saturating_sub(max);
        let nearest = before.into_iter().take(max);
        let unmet = |entry| self.alternative(entry).to_conditions().unmet(request);
        let routes = nearest.map(|(_, (route, entry))| (route, unmet(entry))).collect();
        RouteMismatches { routes, others }
    }
}
