//! Marks the routes that the original exempts from a later guard.
//!
//! In the original, the first matching rule decides. Evenkeel keeps a guard in force beside a more
//! specific route to the same pool, unless that route has `serve_guarded`.

use super::DraftConfig;
use crate::request_set::Field;
use crate::routes::Route;
use crate::statement::Line;
use crate::table::{PATH_REWRITES, Table};

const GUARDS: [&str; 5] =
    [key!("allow"), key!("deny"), key!("basic_auth"), key!("forward_auth"), key!("internal")];
/// With these, the original may check the guards of another path, which `serve_guarded` would skip.
const OTHER_PATHS: [&str; 6] = [
    key!("rewrite.query"),
    key!("files.fallback"),
    key!("files.search"),
    key!("files.extensions"),
    key!("php"),
    key!("next_route"),
];

impl DraftConfig {
    pub(crate) fn mark_exceptions(&mut self) {
        for listener in &mut self.listeners {
            for site in &mut listener.sites {
                mark(&mut site.routes, &listener.routes);
            }
            mark(&mut listener.routes, &[]);
        }
    }
}

/// `later` are the routes that get what `routes` leave.
fn mark(routes: &mut [Route], later: &[Route]) {
    let later: Vec<&Route> = later.iter().filter(|route| guards_a_part(route)).collect();
    let guards: Vec<usize> = (0..routes.len()).filter(|at| guards_a_part(&routes[*at])).collect();

    for index in 0..routes.len() {
        let own = guards.iter().filter(|at| **at > index).map(|at| &routes[*at]);
        let mut guarded = own.chain(later.iter().copied());
        let is_exception = guarded.any(|guard| avoids(&routes[index], guard, &routes[..index]));

        if is_exception {
            mark_up_to(&mut routes[..=index]);
        }
    }
}

/// Marks the last route, and the earlier ones to its pool. If only these lacked the key, other spellings
/// of their paths would be rejected.
fn mark_up_to(routes: &mut [Route]) {
    let Some((last, earlier)) = routes.split_last_mut() else { return };
    let pool = last.table.value(key!("pool"));
    for Route { table, .. } in earlier {
        if pool.is_some() && table.value(key!("pool")) == pool && checks_one_path(table) {
            serve_guarded(table);
        }
    }
    serve_guarded(&mut last.table);
}

fn serve_guarded(table: &mut Table) {
    if let Some(line) = table.source().cloned() {
        table.set(key!("serve_guarded"), true, &line);
    }
}

/// Whether the original checks no other path of the route's requests. nginx does not check the path
/// that a `proxy_pass` with a URI makes, or a `rewrite` with `break`.
fn checks_one_path(table: &Table) -> bool {
    let is_final = |line: &Line| line.is("proxy_pass, rewrite * * break");
    let mut rewrites = PATH_REWRITES.into_iter().filter(|key| table.has(key));
    rewrites.all(|key| table.line(key).is_some_and(is_final))
        && !OTHER_PATHS.iter().any(|key| table.has(key))
}

/// Whether a route serves files, and its index files can meet no guard in the original either. That
/// holds for nginx's `location ^~`, unless a guarded location lies within it.
fn serves_open_folder(route: &Route, earlier: &[Route]) -> bool {
    let has_inner_guard = |other: &Route| guards_a_part(other) && other.when.overlaps(&route.when);
    route.table.block_line().is_some_and(|line| line.word(1) == "^~")
        && route.table.has(key!("files"))
        && !earlier.iter().any(has_inner_guard)
}

fn guards_a_part(Route { when, table, order }: &Route) -> bool {
    let reads_url =
        |field: &Field| matches!(field, Field::Path | Field::QueryString | Field::Query(_));
    let is_part =
        when.texts.keys().any(reads_url) || !when.methods.is_empty() || !when.from.is_empty();
    let has_guard = table.is_rejection() || GUARDS.iter().any(|key| table.has(key));
    is_part && has_guard && order.is_none()
}

/// Whether `route` gets requests that Evenkeel would otherwise give to `guarded`.
fn avoids(route: &Route, guarded: &Route, earlier: &[Route]) -> bool {
    let pool = route.table.string(key!("pool"));
    if pool.is_none() && !serves_open_folder(route, earlier) {
        return false;
    }
    let is_ordered = route.order.is_some()
        && (route.when.texts.contains_key(&Field::Path) || !route.when.from.is_empty());
    if is_ordered || guarded.when.covers(&route.when) || !checks_one_path(&route.table) {
        return false;
    }

    let has_same_content = guarded.table.string(key!("pool")) == pool;
    let lacks_guard = guarded.table.is_rejection()
        || has_same_content && guarded.table.part(&GUARDS) != route.table.part(&GUARDS);
    if !lacks_guard || !route.when.overlaps(&guarded.when) {
        return false;
    }

    let Some(common) = route.when.intersection(&guarded.when) else { return true };
    common.iter().any(|requests| !earlier.iter().any(|other| other.when.covers(requests)))
}
