//! Conditions that narrow a route without changing its place in the table. They have no keys, and
//! come from the rules of other proxies.

use std::cell::Cell;
use std::sync::Arc;

use super::{Request, RouteConditions};
use crate::url_replacement::UrlReplacement;

/// A further condition of a route.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Constraint {
    /// What is evaluated.
    pub predicate: Predicate,
    /// The predicate must be false.
    pub is_negated: bool,
}

/// A property of a request.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Predicate {
    /// It meets these conditions.
    Matches(Arc<RouteConditions>),
    /// This replacement changes its URL.
    ChangesUrl(Arc<UrlReplacement>),
}

impl Constraint {
    #[cold]
    pub(crate) fn holds(&self, request: &impl Request) -> bool {
        let is_true = match &self.predicate {
            Predicate::Matches(when) => when.matches(request) || matches_decoded(when, request),
            Predicate::ChangesUrl(replacement) => changes_url(replacement, request),
        };
        is_true != self.is_negated
    }

    pub(crate) fn contradicts(&self, other: &Self) -> bool {
        self.is_negated != other.is_negated && self.predicate == other.predicate
    }
}

fn matches_decoded(when: &RouteConditions, request: &impl Request) -> bool {
    let pattern_and_path = when.path.as_ref().zip(request.decoded_path());
    pattern_and_path.is_some_and(|(pattern, decoded)| pattern.matches_decoded(decoded))
        && when.matches_apart_from_path(request)
        && when.meets_constraints(request)
}

fn changes_url(replacement: &UrlReplacement, request: &impl Request) -> bool {
    let port = Cell::new(None);
    request.has_header("host", &|value| {
        port.set(UrlReplacement::port_of(value));
        true
    });

    let url = replacement.url(request.host(), port.get(), request.path(), request.query());
    replacement.apply(&url) != url
}
