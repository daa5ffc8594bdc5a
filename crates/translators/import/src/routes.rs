//! Turns rules into routes, by symbolic execution.
//!
//! Other balancers run rules in sequence, with negations; we pick a single route, whose conditions
//! all hold. So a dialect is written as an interpreter for one request, which tests conditions with
//! [`RequestCase::holds`]. Where both outcomes are possible, it gets `false`, and is run again for
//! the requests that give `true`. Those get their routes first, so that no route needs a negation.

mod index;
pub(crate) mod next_routes;
pub(crate) mod rate_limits;

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use self::index::{RouteIndex, RouteKey};
use crate::pattern::{Origins, PathRewrite, Pattern};
use crate::request_set::{Field, RequestSet};
use crate::statement::{Error, Line};
use crate::table::Table;

/// The most cases for one listener, which is also the most routes of a configuration.
const MAX_CASES: usize = 20_000;
/// The most routes that neither host nor path tells apart. Independent conditions multiply, and
/// such routes are all compared with each other.
const MAX_SIMILAR_ROUTES: usize = 5_000;
/// Fewer entries of a list are not worth a checkpoint.
const MIN_SKIPPED: usize = 8;
/// The highest `order` of a route.
pub(crate) const MAX_ORDER: usize = 100;

/// What happens to the requests that no earlier route takes.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    pub(crate) when: RequestSet,
    pub(crate) table: Table,
    /// Makes it win over later routes that are more specific.
    pub(crate) order: Option<usize>,
}

impl Route {
    /// The requests that have this path, and meet the route's other conditions.
    pub(crate) fn requests_for(&self, path: &str) -> RequestSet {
        let mut requests = self.when.clone();
        requests.texts.insert(Field::Path, Pattern::exact(path, false));
        requests
    }
}

/// A set of requests that the rules treat alike, as far as they have run.
#[derive(Debug, Default)]
pub(crate) struct RequestCase {
    pub(crate) when: RequestSet,
    /// The outcomes of the tests that lead here: which alternative holds.
    outcomes: Vec<Option<usize>>,
    next_test: usize,
    /// The lines whose conditions hold.
    cited: Table,
    forks: Vec<Fork>,
    /// The changes of the path so far. Tests are about their result.
    pub(crate) rewrites: Vec<PathRewrite>,
    /// The outcomes of the next tests, which [repeat](Self::repeat) earlier ones.
    repeated: VecDeque<Option<usize>>,
    /// The expression for the path whose groups the route uses.
    groups: Option<Pattern>,
    /// How many [searches](Self::search) have begun.
    searches: usize,
    /// By the number of their search.
    checkpoints: BTreeMap<usize, Checkpoint>,
    /// A test has had a condition for the host, so another host may have other outcomes.
    pub(crate) has_tested_host: bool,
}

/// Where a case can resume a search, because its parent has found no earlier entry.
#[derive(Debug, Clone, Copy)]
struct Checkpoint {
    index: usize,
    next_test: usize,
    searches: usize,
}

/// A search for the first entry of a list that has an effect.
pub(crate) struct ListSearch {
    number: usize,
    start: usize,
    rest: Range<usize>,
}

impl ListSearch {
    /// The next index to try. Calling it says that the last entry had no effect.
    pub(crate) fn next(&mut self, case: &mut RequestCase) -> Option<usize> {
        let index = self.rest.next()?;
        if index - self.start >= MIN_SKIPPED && case.repeated.is_empty() {
            case.checkpoints.insert(
                self.number,
                Checkpoint { index, next_test: case.next_test, searches: case.searches },
            );
        }
        Some(index)
    }
}

/// The requests for which a test is true.
#[derive(Debug)]
struct Fork {
    test_index: usize,
    alternative: usize,
    when: RequestSet,
    /// The line with the test, if `when` is only a superset of those requests because they cannot
    /// be expressed.
    inexact: Option<Line>,
    checkpoints: BTreeMap<usize, Checkpoint>,
}

/// One of the choices of [`RequestCase::first`].
pub(crate) struct Alternative<T> {
    pub(crate) when: RequestSet,
    pub(crate) line: Line,
    pub(crate) value: T,
}

impl RequestCase {
    /// The requests that meet these conditions.
    pub(crate) fn of(when: RequestSet) -> Self {
        Self { when, ..Self::default() }
    }

    /// Whether the request is in one of these sets.
    pub(crate) fn holds(&mut self, any: &[RequestSet], line: &Line) -> bool {
        self.has_tested_host |= any.iter().any(|when| when.texts.contains_key(&Field::Host));
        let is_new = self.next_test == self.outcomes.len() && self.rewrites.is_empty();
        let sure = any.iter().position(|when| is_new && when.covers(&self.when));
        let candidates = sure.map_or(any, |at| &any[at..=at]);
        let holds = self.test(candidates.iter().map(|when| (when, line))).is_some();
        if holds {
            self.cite(line);
        }
        holds
    }

    /// The first alternative that the request is in. Unlike a series of [`Self::holds`], it takes
    /// constant time in all runs but the first.
    pub(crate) fn first<'a, T>(&mut self, all: &'a [Alternative<T>]) -> Option<&'a T> {
        let chosen = &all[self.test(all.iter().map(|one| (&one.when, &one.line)))?];
        self.cite(&chosen.line);
        Some(&chosen.value)
    }

    /// Each entry of a list leads to a case of its own. That case skips the earlier entries, so the time
    /// for all of them is not quadratic.
    pub(crate) fn search(&mut self, indexes: Range<usize>) -> ListSearch {
        let mut search = ListSearch { number: self.searches, start: indexes.start, rest: indexes };
        self.searches += 1;

        if let Some(checkpoint) =
            self.checkpoints.get(&search.number).filter(|_| self.repeated.is_empty())
        {
            search.rest.start = checkpoint.index;
            self.next_test = checkpoint.next_test;
            self.searches = checkpoint.searches;
        }
        search
    }

    fn test<'a>(&mut self, all: impl Iterator<Item = (&'a RequestSet, &'a Line)>) -> Option<usize> {
        if let Some(known) = self.repeated.pop_front() {
            return known;
        }
        let test_index = self.next_test;
        self.next_test += 1;
        if let Some(known) = self.outcomes.get(test_index) {
            return *known;
        }
        for (alternative, (condition, line)) in all.enumerate() {
            self.has_tested_host |= condition.texts.contains_key(&Field::Host);
            let checkpoints = &self.checkpoints;
            let fork = |when, inexact| Fork {
                test_index,
                alternative,
                when,
                inexact,
                checkpoints: checkpoints.clone(),
            };
            let condition = match self.before_rewrites(condition) {
                Some(Some(condition)) => condition,
                Some(None) => continue,
                None => {
                    self.forks.push(fork(self.when.clone(), Some(line.clone())));
                    break;
                }
            };

            if condition.covers(&self.when) {
                self.outcomes.push(Some(alternative));
                return Some(alternative);
            } else if let Some(both) = self.when.intersection(&condition) {
                self.forks.extend(both.into_iter().map(|when| fork(when, None)));
            } else {
                let mut when = self.when.clone();
                when.texts.extend(condition.texts.clone());
                when.lists.retain(|field| !condition.texts.contains_key(field));
                when.lists.extend_from_slice(&condition.lists);
                self.forks.push(fork(when, Some(line.clone())));
            }
        }
        self.outcomes.push(None);
        None
    }

    /// The same conditions for the client's path. `Some(None)` if no request meets them.
    fn before_rewrites<'c>(&self, when: &'c RequestSet) -> Option<Option<Cow<'c, RequestSet>>> {
        let mut when = Cow::Borrowed(when);
        for rewrite in self.rewrites.iter().rev() {
            let Some(path) = when.texts.get(&Field::Path) else { break };
            match rewrite.origins(path) {
                Origins::All => when.to_mut().texts.remove(&Field::Path),
                Origins::Some(paths) => when.to_mut().texts.insert(Field::Path, paths),
                Origins::None => return Some(None),
                Origins::Unknown => return None,
            };
        }

        let path = when.texts.get(&Field::Path);
        let lacks_slash = path.is_some_and(|path| path.excludes(&Pattern::around("/", "", false)));
        Some((!lacks_slash).then_some(when))
    }

    /// [`Self::holds`] for one set of paths.
    pub(crate) fn has_path(&mut self, paths: &Pattern, line: &Line) -> bool {
        self.holds(&[RequestSet::text(Field::Path, paths.clone())], line)
    }

    /// How many tests have been made.
    pub(crate) fn position(&self) -> usize {
        self.next_test
    }

    /// Lets the rules run again from the client's path. They must begin with these tests.
    pub(crate) fn repeat(&mut self, tests: Range<usize>) {
        self.repeated.extend(&self.outcomes[tests]);
        self.rewrites.clear();
    }

    /// Gives the route the groups of `paths`, which the client's path is in. Returns whether it can
    /// have them.
    pub(crate) fn use_groups(&mut self, paths: &Pattern) -> bool {
        let fits = self.when.texts.get(&Field::Path).is_none_or(|own| paths.within(own).is_some());
        fits && self.groups.get_or_insert_with(|| paths.clone()) == paths
    }

    /// Quotes a line in the comment above the route.
    pub(crate) fn cite(&mut self, line: &Line) {
        self.cited.cite(line);
    }
}

/// Builds routes whose first match does what `decide` would. `decide` must make the same tests
/// whenever it gets the same outcomes. The last route takes all requests.
pub(crate) fn explore(
    of: &Line,
    decide: &mut dyn FnMut(&mut RequestCase) -> Table,
) -> Result<Vec<Route>, Error> {
    explore_within(&RequestSet::default(), of, decide)
}

/// The same for the requests that meet these conditions.
pub(crate) fn explore_within(
    when: &RequestSet,
    of: &Line,
    decide: &mut dyn FnMut(&mut RequestCase) -> Table,
) -> Result<Vec<Route>, Error> {
    let too_many = |what: &str| {
        of.error(&format!(
            "these rules need more than {what}; leave some out, and add them to the result by hand"
        ))
    };
    let mut search = Search::default();
    search
        .visit(RequestCase::of(when.clone()), decide)
        .map_err(|limit| too_many(&format!("{limit} routes")))?;
    let mut routes = without_redundant(search.routes);
    // Ties go by the position in the file, which saves orders but rejects fewer ambiguous paths.
    let orders = orders(&routes, wins)
        .or_else(|| orders(&routes, |first, second| !second.outranks(first)))
        .ok_or_else(|| too_many(&format!("{MAX_ORDER} values of `order`")))?;
    routes.iter_mut().zip(orders).for_each(|(route, order)| route.order = order);
    Ok(next_routes::extract(routes, when))
}

/// A depth-first search of the cases.
#[derive(Default)]
struct Search {
    routes: Vec<Route>,
    index: RouteIndex,
    /// For each route, the [bits](Self::field_bits) of its fields.
    route_fields: Vec<u64>,
    field_numbers: BTreeMap<Field, usize>,
    cases: usize,
}

impl Search {
    /// Fails with the limit that was reached.
    fn visit(
        &mut self,
        mut case: RequestCase,
        decide: &mut dyn FnMut(&mut RequestCase) -> Table,
    ) -> Result<(), usize> {
        self.cases = Some(self.cases + 1).filter(|cases| *cases <= MAX_CASES).ok_or(MAX_CASES)?;
        let mut table = decide(&mut case);
        for Fork { test_index, alternative, when, inexact, checkpoints } in case.forks {
            if self.is_taken(&when) {
                continue;
            }
            if let Some(line) = inexact {
                table = Table::closed(
                    &line,
                    "a route cannot have this pattern together with an earlier one for the same text, or after this rewrite",
                );
                break;
            }
            let outcomes = [&case.outcomes[..test_index], &[Some(alternative)]].concat();
            self.visit(
                RequestCase { when, outcomes, checkpoints, ..RequestCase::default() },
                decide,
            )?;
        }
        if self.is_taken(&case.when) {
            return Ok(());
        }
        if let Some(groups) = case.groups {
            let own = case.when.texts.get(&Field::Path).and_then(|own| groups.within(own));
            case.when.texts.insert(Field::Path, own.unwrap_or(groups));
        }
        if self.index.insert(RouteKey::of(&case.when), self.routes.len()) > MAX_SIMILAR_ROUTES {
            return Err(MAX_SIMILAR_ROUTES);
        }
        let fields = self.field_bits(&case.when);
        self.route_fields.push(fields);
        case.cited.extend(&table);
        self.routes.push(Route { when: case.when, table: case.cited, order: None });
        Ok(())
    }

    fn is_taken(&mut self, when: &RequestSet) -> bool {
        let absent = !self.field_bits(when);
        let key = RouteKey::of(when);
        let mut earlier = self.index.covering(&key);
        earlier.any(|at| self.route_fields[at] & absent == 0 && self.routes[at].when.covers(when))
    }

    /// A Bloom filter of the fields in the conditions. A route cannot cover one that lacks a field.
    fn field_bits(&mut self, when: &RequestSet) -> u64 {
        when.texts.keys().fold(0, |bits, field| {
            let next = self.field_numbers.len();
            bits | 1 << (*self.field_numbers.entry(field.clone()).or_insert(next) % 64)
        })
    }
}

/// Removes each route whose requests the later ones would treat alike.
fn without_redundant(routes: Vec<Route>) -> Vec<Route> {
    let mut index = RouteIndex::default();
    let mut reversed: Vec<Route> = Vec::new();
    for route in routes.into_iter().rev() {
        let key = RouteKey::of(&route.when);
        let mut later: Vec<_> = index.overlapping(&key).collect();
        later.sort_unstable();
        let later = later.into_iter().rev().map(|at| &reversed[at]);
        let is_redundant = !route.table.uses_groups()
            && later
                .filter(|other| other.when.overlaps(&route.when))
                .take_while(|other| other.table == route.table)
                .any(|other| other.when.covers(&route.when));
        if !is_redundant {
            index.insert(key, reversed.len());
            reversed.push(route);
        }
    }
    reversed.reverse();
    reversed
}

/// The `order` of each route, such that it wins over all later ones. Those that do so by being more
/// specific get none. `None` if that takes too many values.
fn orders(
    routes: &[Route],
    wins: fn(&evenkeel_route::RouteConditions, &evenkeel_route::RouteConditions) -> bool,
) -> Option<Vec<Option<usize>>> {
    let ranks: Vec<_> = routes.iter().map(|route| route.when.rank()).collect();
    let mut heights = vec![0; routes.len()];
    let mut index = RouteIndex::default();
    for own in (0..routes.len()).rev() {
        let key = RouteKey::of(&routes[own].when);
        for later in index.overlapping(&key) {
            if heights[later] >= heights[own] && routes[own].when.overlaps(&routes[later].when) {
                heights[own] = heights[later] + usize::from(!wins(&ranks[own], &ranks[later]));
            }
        }
        if heights[own] > MAX_ORDER {
            return None;
        }
        index.insert(key, own);
    }
    let highest = heights.iter().copied().max().unwrap_or(0);
    Some(heights.into_iter().map(|height| (height > 0).then(|| highest + 1 - height)).collect())
}

/// Whether the first in the file wins without an order. Between two paths of a host, the paths
/// alone must decide: nothing else keeps `/admin%2Fx` from passing a route for `/admin/`.
fn wins(first: &evenkeel_route::RouteConditions, second: &evenkeel_route::RouteConditions) -> bool {
    if first.host != second.host || first.path == second.path {
        return !second.outranks(first);
    }
    let path = |of: &evenkeel_route::RouteConditions| evenkeel_route::RouteConditions {
        path: of.path.clone(),
        ..Default::default()
    };
    path(first).outranks(&path(second))
}
