//! Turns the tables that a route hands over to into routes of their own, each once.

use std::collections::HashMap;

use super::Route;
use crate::request_set::{Field, RequestSet};
use crate::table::{Content, Key, NextRoute, Table};

/// If fewer routes lead to the same next route, each gets a copy of its keys where that is possible.
const MIN_SHARING_ROUTES: usize = 3;
const NAME: &str = key!("name");
const NEXT_ROUTE: &str = key!("next_route.NAME");

/// The new routes come first, since the last route must take all requests. `common` has the conditions
/// of all routes.
pub(super) fn extract(mut routes: Vec<Route>, common: &RequestSet) -> Vec<Route> {
    let mut extraction = Extraction { common, uses: HashMap::new(), routes: Vec::new() };
    for next in routes.iter().flat_map(|route| &route.table.next_routes) {
        *extraction.uses.entry(next.table.content()).or_default() += 1;
    }
    for route in &mut routes {
        extraction.extract_from(&mut route.table, &route.when);
    }

    extraction.routes.extend(routes);
    extraction.routes
}

/// Gives the next routes of one site, or of a listener, the names that `unique` derives from theirs.
pub(crate) fn rename(routes: &mut [Route], unique: &mut dyn FnMut(&str) -> String) {
    let mut names = HashMap::new();
    for route in routes.iter().filter(|route| route.when.is_handed_over) {
        if let Some(name) = route.table.string(NAME) {
            let (stem, _) = name.rsplit_once('-').unwrap_or((name, ""));
            names.insert(name.to_owned(), unique(stem));
        }
    }

    for entry in routes.iter_mut().flat_map(|route| route.table.entries_mut()) {
        if [NAME, NEXT_ROUTE].contains(&entry.key.path)
            && let Some(name) = entry.value.data.as_str().and_then(|old| names.get(old))
        {
            entry.value = name.as_str().into();
        }
    }
}

struct Extraction<'e> {
    common: &'e RequestSet,
    /// How many routes lead to each next route.
    uses: HashMap<Content, usize>,
    routes: Vec<Route>,
}

impl Extraction<'_> {
    fn extract_from(&mut self, table: &mut Table, when: &RequestSet) {
        if let [NextRoute { table: next, joined: Some(joined), .. }] = &table.next_routes[..]
            && (next.uses_groups() || self.uses.get(&next.content()) < Some(&MIN_SHARING_ROUTES))
        {
            let mut single = Table::default();
            single.cite_lines(table);
            single.extend(joined);
            *table = single;
        }

        for mut next in std::mem::take(&mut table.next_routes) {
            self.extract_from(&mut next.table, when);
            let name = self.add(&next, when);
            for status in &next.statuses {
                table.set(Key::named(NEXT_ROUTE, &status.to_string()), &name, &next.line);
            }
        }
    }

    /// Returns the name of the route, which may exist already. `first` are the requests that lead there.
    fn add(&mut self, next: &NextRoute, first: &RequestSet) -> String {
        let mut when = RequestSet { is_handed_over: true, ..self.common.clone() };
        if next.table.uses_groups()
            && let Some(path) = first.texts.get(&Field::Path)
        {
            when.texts.insert(Field::Path, path.clone());
        }

        let is_same = |known: &&mut Route| {
            known.when == when && known.table.pairs().skip(1).eq(next.table.pairs())
        };
        if let Some(known) = self.routes.iter_mut().find(is_same) {
            next.table.mark_cited();
            known.table.cite_lines(&next.table);
            return known.table.string(NAME).unwrap_or_default().to_owned();
        }

        let location = next.line.words().pop().and_then(|word| word.strip_prefix('@'));
        let name = format!("to-{}-{}", location.unwrap_or("fallback"), self.routes.len());
        let mut table = Table::default();
        table.set(NAME, &name, &next.line);
        table.extend(&next.table);

        self.routes.push(Route { when, table, order: None });
        name
    }
}
