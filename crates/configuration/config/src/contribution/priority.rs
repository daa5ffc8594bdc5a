//! Lets the higher priority win among the contributed routes that have one.
//!
//! An `order` would also outrank the routes of the file. Instead, each route keeps its place in the
//! table, and excludes the requests of the routes that it must not outrank.

use std::collections::HashMap;
use std::sync::Arc;

use evenkeel_route::{Constraint, Predicate};

use super::outranked::{self, Competitor};
use super::rejection::Rejection;
use crate::{Listener, Route};

/// Narrows the routes in `added`, and then closes those that still outrank a guard.
pub(super) fn resolve(
    listener: &Listener,
    competitors: &[Competitor<'_>],
    added: &mut Vec<Arc<Route>>,
) -> Vec<Rejection> {
    let replacements: HashMap<_, _> = competitors
        .iter()
        .filter_map(|one| Some((std::ptr::from_ref(one.route), narrowed(one, competitors)?)))
        .collect();

    for route in added.iter_mut() {
        if let Some(new) = replacements.get(&Arc::as_ptr(route)) {
            *route = Arc::clone(new);
        }
    }

    let mut competitors = competitors.to_vec();
    for competitor in &mut competitors {
        if let Some(new) = replacements.get(&std::ptr::from_ref(competitor.route)) {
            competitor.route = new;
        }
    }
    outranked::close(listener, &competitors, added)
}

/// `None` if the table already prefers all routes with a higher priority.
fn narrowed(own: &Competitor<'_>, all: &[Competitor<'_>]) -> Option<Arc<Route>> {
    let priority = own.enforced_priority?;
    let when = &own.route.when;
    let higher = all.iter().filter(|other| other.enforced_priority > Some(priority));

    let mut narrowed = None;
    for other in higher.map(|other| &other.route.when) {
        if other.may_overlap(when) && !other.outranks(when) {
            let predicate = Predicate::Matches(Arc::new(other.clone()));
            let route = narrowed.get_or_insert_with(|| own.route.clone());
            route.when.constraints.push(Constraint { predicate, is_negated: true });
        }
    }
    narrowed.map(Arc::new)
}
