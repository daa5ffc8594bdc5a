//! What takes the place of a rejected route that may have access rules: a route with its
//! conditions that rejects requests, so that they do not fall through to an open route.

use std::sync::Arc;

use evenkeel_types::Reason;

use super::check::{self, ListenerContext};
use super::objects::ContributedRoute;
use crate::{EmptySource, Protocol, Route};
use evenkeel_policy::model::list::fails_closed;
use evenkeel_policy::origin::{ObjectKind, Origin};
use evenkeel_policy::route_keys::RouteKeys;
use evenkeel_schema::definition::Table as _;
use evenkeel_schema::read::ReadContext;
use evenkeel_schema::tree::Table;

#[derive(Debug, Clone)]
pub(super) struct Substitute {
    pub(super) route: Arc<Route>,
    /// The rejected route may have been meant to have other conditions, or a higher precedence.
    pub(super) is_incomplete: bool,
}

/// `None` if the route has no access rules, or if no request is known to be its own.
pub(super) fn substitute(
    cx: &ReadContext<'_>,
    object: &ContributedRoute,
    origin: &Origin,
    listener: &ListenerContext,
) -> Option<Substitute> {
    let matches_nothing = object.invalid.as_ref().is_some_and(|(key, _)| key.starts_with("when."));
    if !object.may_restrict_access() || matches_nothing {
        return None;
    }

    let read = |mut keys: Table| {
        keys.number();
        let rejects = Some(Reason::RouteInvalid);
        let bare = ContributedRoute { keys, rejects, ..ContributedRoute::new("", "") };
        check::route(cx, &bare, origin, listener).ok().map(|checked| checked.route)
    };

    // Without an invalid condition, the others match more requests, and never fewer.
    let mut keys = Table::new();
    let mut is_widened = false;
    if let Some(when) = object.keys.get("when") {
        is_widened = !when.data.is_table();
        for condition in when.data.as_table().map_or(&[][..], Table::members) {
            let mut extended = keys.clone();
            *extended.table_mut("when").value_mut(&condition.name) = condition.value.clone();
            match read(extended.clone()) {
                Some(_) => keys = extended,
                None => is_widened = true,
            }
        }
    }
    if is_widened && object.precedence.is_none() {
        return None;
    }

    let is_incomplete = object.precedence.as_ref().is_some_and(|precedence| {
        is_widened || precedence.is_incomplete || object.may_have_misspelt_condition()
    });
    for (key, highest) in [("order", 1), ("rank", u16::MAX)] {
        // With wider conditions, they would take requests from unrelated routes of the file.
        let Some(value) = object.keys.get(key).filter(|_| !is_widened) else { continue };
        keys.set(key, value.clone());
        if read(keys.clone()).is_none() {
            keys.set(key, highest);
        }
    }

    // One mistake must not close every site. A priority limits what is closed.
    let is_guessed =
        is_widened && object.precedence.as_ref().is_none_or(|own| own.priority.is_none());
    let route = read(keys).filter(|route| !(is_guessed && route.when.matches_all()))?;
    Some(Substitute { route, is_incomplete })
}

impl ContributedRoute {
    /// Whether it has a guard, or a key that may be meant as one.
    #[doc(hidden)]
    pub fn may_restrict_access(&self) -> bool {
        self.fails_closed || self.rejects.is_some() || self.guard_keys().next().is_some()
    }

    /// Whether it may restrict access, but its conditions do not tell for which HTTP requests.
    #[doc(hidden)]
    pub fn guards_unknown_requests(&self) -> bool {
        let origin = Origin::new("".into(), ObjectKind::Route, Arc::clone(&self.object));
        let listener = ListenerContext { protocol: Protocol::Http, jwt: None };
        self.may_restrict_access()
            && substitute(
                &ReadContext::new(&EmptySource, crate::all_sections),
                self,
                &origin,
                &listener,
            )
            .is_none_or(|own| own.is_incomplete && own.route.when.matches_all())
    }

    fn guard_keys(&self) -> impl Iterator<Item = &str> {
        let guards =
            self.keys.members().iter().filter(|key| fails_closed(&key.name, &key.value.data));
        guards.map(|member| member.name.as_str())
    }

    /// An unknown key beside a guard may stand for `when` or `order`. Alone, it matters only if it
    /// is the guard, and then the conditions are complete.
    fn may_have_misspelt_condition(&self) -> bool {
        let is_unknown = |name: &str| RouteKeys::SECTION.keys.iter().all(|key| key.name != name);
        self.guard_keys().count() > 1 && self.guard_keys().any(is_unknown)
    }
}
