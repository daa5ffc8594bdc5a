//! Keeps one budget for a rate limit that several routes have. Each route would count by itself, so
//! such a limit moves to the listener or to the site.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::Route;
use crate::statement::Status;
use crate::table::{Block, Origin, Table};
use crate::values::list;

const LIMIT: &str = key!("rate_limit");
/// The line of this key identifies the counter of the original.
const RATE: &str = key!("rate_limit.rate");

/// Removes and returns a limit that all routes of a listener have, except rejections and redirects.
pub(crate) fn take_for_listener(mut routes: Vec<&mut Route>) -> Table {
    routes.retain(|route| {
        route.table.has(LIMIT) || (has_content(&route.table) && !route.when.is_handed_over)
    });
    if routes.len() < 2 || !routes.iter().all(|route| share_limit(route, routes[0])) {
        return Table::default();
    }

    let limit = routes[0].table.part(&[LIMIT]);
    for route in routes {
        route.table.take(LIMIT).mark_cited();
    }
    limit
}

/// Removes and returns the first limit that several routes of a site have. The other routes skip it.
pub(crate) fn take_for_site(routes: &mut [Route]) -> Table {
    let mut limited = routes.iter().filter(|route| route.table.has(LIMIT));
    let first =
        limited.find(|one| routes.iter().filter(|other| share_limit(one, other)).count() > 1);
    let Some(first) = first.cloned() else { return Table::default() };

    for route in routes {
        if share_limit(route, &first) {
            route.table.take(LIMIT).mark_cited();
        } else if let Some(line) = first.table.line(RATE) {
            route.table.set(key!("skip_guards"), list([LIMIT]), line);
        }
    }
    first.table.part(&[LIMIT])
}

/// Notes each counter of the original that has become several in one listener.
pub(crate) fn note_divided(blocks: &[Block]) {
    let mut seen = BTreeSet::new();
    for block in blocks {
        let (Origin::Site { listener, .. } | Origin::Routes { listener, .. }) = block.origin else {
            continue;
        };
        for line in
            block.items.iter().filter(|item| item.key.path == RATE).flat_map(|item| &item.lines)
        {
            if !seen.insert((listener, line.quote())) {
                line.note(Status::Required, "several routes or sites have this limit, and each counts separately; move it to their site or listener, or lower it");
            }
        }
    }
}

fn has_content(route: &Table) -> bool {
    !route.has(key!("redirect")) && !route.is_rejection()
}

fn share_limit(one: &Route, other: &Route) -> bool {
    let lines = one.table.line(RATE).zip(other.table.line(RATE));
    lines.is_some_and(|(one, other)| Rc::ptr_eq(one, other))
        && one.table.part(&[LIMIT]) == other.table.part(&[LIMIT])
}
