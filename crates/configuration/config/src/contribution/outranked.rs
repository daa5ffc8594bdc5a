//! Rejects the requests that a contributed route would take from a guarded route.
//!
//! The most specific route wins, so a container's route for a host outranks a guard for `/admin/**`.
//! For each such pair, this adds a route for the requests that match both. It only rejects, so it
//! cannot admit a request, whatever else it outranks.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use evenkeel_route::RouteConditions;
use evenkeel_types::Reason;

use super::objects::ContributedRoute;
use super::precedence::GuardPrecedence;
use super::rejection::Rejection;
use crate::{Action, Listener, Policies, Role, Route};
use evenkeel_policy::conditions::conditions_text;
use evenkeel_policy::guards::has_role;

/// A route with a [`GuardPrecedence`], or its substitute.
#[derive(Clone)]
pub(super) struct Competitor<'m> {
    pub(super) route: &'m Route,
    /// No route with a lower one gets its requests. A substitute has none.
    pub(super) enforced_priority: Option<i64>,
    precedence: &'m GuardPrecedence,
    is_incomplete: bool,
    /// The pool that its keys name.
    pool: Option<&'m str>,
}

impl<'m> Competitor<'m> {
    pub(super) fn new(
        object: &'m ContributedRoute,
        route: &'m Route,
        is_incomplete: bool,
    ) -> Option<Self> {
        let precedence = object.precedence.as_deref()?;
        let pool = object.keys.get("pool").and_then(|pool| pool.data.as_str());
        // Without a condition, a guard that yields to no route would close every site.
        let is_incomplete = is_incomplete && !route.when.matches_all();
        Some(Self { route, enforced_priority: None, precedence, is_incomplete, pool })
    }

    pub(super) fn valid(object: &'m ContributedRoute, route: &'m Route) -> Option<Self> {
        let own = Self::new(object, route, false)?;
        Some(Self { enforced_priority: own.precedence.priority, ..own })
    }
}

/// Appends the rejecting routes to `added`, the contributed routes of `listener`, and reports them.
pub(super) fn close(
    listener: &Listener,
    competitors: &[Competitor<'_>],
    added: &mut Vec<Arc<Route>>,
) -> Vec<Rejection> {
    let by_route: HashMap<_, _> =
        competitors.iter().map(|one| (std::ptr::from_ref(one.route), one)).collect();
    let entries: Vec<_> = (listener.routes().iter().chain(added.iter()))
        .flat_map(|route| Entry::all(route, by_route.get(&Arc::as_ptr(route)).copied()))
        .collect();

    let of_file = listener.routes().iter().flat_map(|route| Entry::all(route, None));
    let contributed = competitors.iter().flat_map(|one| Entry::all(one.route, Some(one)));
    let guards = of_file.chain(contributed);

    let mut closed = Vec::new();
    let mut rejections = Vec::new();
    for guard in guards.filter(|guard| guard.route.is_protected()) {
        for (position, open) in entries.iter().enumerate() {
            let Some(when) = guard.when.intersection_above(&open.when) else { continue };
            let skipped = guard.route.guards_skipped_by(open.route);
            // A limit protects the capacity of its own route, and denies no access.
            if skipped.iter().all(|key| has_role(key, Role::Limit))
                || guard.yields_to(open)
                || is_decided_earlier(&entries, position, &guard.when)
            {
                continue;
            }

            let Some(origin) = open.route.origin.as_ref().or(guard.route.origin.as_ref()) else {
                continue;
            };
            rejections.push(Rejection::new(origin.clone(), "when", &message(&guard, open, &when)));
            closed.push(Arc::new(Route {
                name: None,
                label: format!("{} (closed {})", open.route.label, closed.len() + 1).into(),
                when,
                action: Action::Reject(Reason::RouteInvalid),
                policies: Policies::default(),
                issuer: None,
                origin: Some(origin.clone()),
                site: None,
            }));
        }
    }

    added.extend(closed);
    rejections
}

/// A route with one of its hosts and one of its paths.
struct Entry<'e> {
    route: &'e Route,
    when: Cow<'e, RouteConditions>,
    competitor: Option<&'e Competitor<'e>>,
}

impl<'e> Entry<'e> {
    fn all(route: &'e Route, competitor: Option<&'e Competitor<'e>>) -> impl Iterator<Item = Self> {
        route.when.expanded().map(move |when| Self { route, when, competitor })
    }

    /// Whether `open` is meant to serve the requests that also match this guard.
    fn yields_to(&self, open: &Self) -> bool {
        let is_exception = self.when.covers(&open.when);
        match (self.competitor, open.competitor) {
            (None, None) => true,
            (None, Some(_)) => is_exception && self.is_default(),
            // The file wins, unless it leads to the pool that a damaged guard was to protect.
            (Some(guard), None) => {
                let has_same_pool = matches!(&open.route.action, Action::Pool(pool) if Some(pool.as_str()) == guard.pool);
                !(guard.is_incomplete && has_same_pool)
            }
            (Some(guard), Some(open)) => {
                let enforced = guard.enforced_priority.zip(open.enforced_priority);
                if enforced.is_some_and(|(guard, open)| guard != open) {
                    return true;
                }

                let groups = &guard.precedence.guarded_groups;
                let applies = groups.is_empty()
                    || groups.iter().any(|group| open.precedence.groups.contains(group));
                let priorities = guard.precedence.priority.zip(open.precedence.priority);
                let is_lower = priorities.map_or(is_exception, |(guard, open)| guard < open);
                !applies || (is_lower && !guard.is_incomplete)
            }
        }
    }

    /// Whether this route of the file is only for requests that no other route serves.
    fn is_default(&self) -> bool {
        match self.route.action {
            Action::Respond { status: 404, .. } => true,
            Action::Respond { .. } => {
                RouteConditions { host: None, ..RouteConditions::clone(&self.when) }.matches_all()
            }
            _ => self.when.matches_all(),
        }
    }
}

/// Whether another entry, such as the guard's own, takes all requests that the entry at `position`
/// has in common with `guard`.
fn is_decided_earlier(entries: &[Entry<'_>], position: usize, guard: &RouteConditions) -> bool {
    let open = &entries[position].when;
    entries.iter().enumerate().any(|(at, Entry { when, .. })| {
        when.covers_common(guard, open)
            && (when.outranks(open) || (at < position && !open.outranks(when)))
    })
}

fn message(guard: &Entry<'_>, open: &Entry<'_>, common: &RouteConditions) -> String {
    let owner = match &guard.route.origin {
        Some(origin) => origin.to_string(),
        None => format!("route {:?} of the configuration file", guard.route.shown_label()),
    };
    let advice = match guard.route.action {
        Action::Reject(_) => "that route is invalid",
        _ => {
            "give the guarded route an `order` or a host, or add a route with these conditions and the same guard"
        }
    };
    format!(
        "requests for {} are rejected, since {:?} would serve them without the guard of {owner}; {advice}",
        conditions_text(common),
        open.route.shown_label(),
    )
}
