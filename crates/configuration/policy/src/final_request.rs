//! Checks what a request is finally served with against the routes that protect it.
//!
//! **The rule:** a request must not reach, through one route, what a stricter route protects at the same
//! destination. A route protects the paths in its `when.path`, and the requests that it or its next routes
//! deliver. At load, [`table`] maps each guard forward to those paths, and [`mapping`] decides the exceptions
//! that depend only on the guard. [`check`] decides those that depend on the request.
//!
//! For example, a site adds the prefix `/app` and guards `/admin/**`. Other routes can then lead neither to
//! `/app/admin/x` nor to `/admin/x`.
//!
//! These are all exceptions:
//!
//! * The request's route has `serve_guarded` or `internal`.
//! * The request's route is an exception to the stricter one, as `/admin/login` is to `/admin/**`.
//! * The two routes are not in one site. A guard then counts only after a script, or for a query that the
//!   request's route has set. A route that keeps responses private always counts.
//! * The stricter route would close all that the site or the request's route serves: `/app/**` in the site
//!   above, or `/staff/**` if it strips `/staff`.
//! * The stricter route has prefixes or a folder of its own, and either delivers another request (see
//!   [`second_url`]) or has no guard that could reject this client. It still keeps responses private.
//! * What a route delivers through `rewrite.regex` or its own `fastcgi.script` is not known.

mod check;
pub(crate) mod endpoints;
pub(crate) mod hints;
mod mapping;
mod mount;
pub(crate) mod other_urls;
mod sample_request;
mod second_url;
pub(crate) mod table;

use evenkeel_route::{Request, RouteTable};

use self::check::Check;
use self::table::GuardTable;
use crate::model::description::Role;
use crate::{Action, Route, RouteSet};

/// A request that has taken a route.
#[derive(Debug)]
pub struct RoutedRequest<'r, R> {
    /// The routes of its listener.
    pub routes: RouteSet<'r>,
    /// Their table.
    pub table: &'r RouteTable,
    /// What their guards protect.
    pub guards: &'r GuardTable,
    /// The request as the client has sent it.
    pub request: &'r R,
    /// The route that the request has taken.
    pub taken: &'r Route,
}

/// What a request is served with, after the last edit.
#[derive(Debug, Clone, Copy)]
pub struct Served<'s> {
    /// How it was chosen.
    pub kind: ServedKind,
    /// The destination, if a filter has replaced that of the route.
    pub chosen_pool: Option<&'s Action>,
    /// The method.
    pub method: &'s str,
    /// The path at the destination.
    pub path: &'s str,
    /// The query, without its `?`.
    pub query: &'s str,
    /// The path of the request before any rewrite, if that is known.
    pub client_path: Option<&'s str>,
}

/// How a request has come to what it is served with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServedKind {
    /// By its URL and the route's `rewrite`.
    Page,
    /// A script or a custom filter has changed it.
    EditedPage,
    /// `fastcgi.script` has added to its query.
    ScriptQuery,
    /// An index file or a fallback stands in for the named file.
    Substitute,
    /// The same for an index script.
    IndexScript,
    /// `files.extensions` has completed its name.
    Extension,
    /// A listing names it.
    Link,
}

/// What happens to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FinalDecision {
    /// The request is served as its route says.
    Allow,
    /// The request is served, but shares no response with other users.
    BypassCache,
    /// The request would avoid a guard.
    Reject,
}

impl<R: Request> RoutedRequest<'_, R> {
    /// Applies the rule of this module.
    pub fn check(&self, served: Served<'_>) -> FinalDecision {
        let is_page = matches!(
            served.kind,
            ServedKind::Page | ServedKind::EditedPage | ServedKind::ScriptQuery
        );
        let may_be_cached = is_page && self.taken.policies.cache.on().is_some();
        let avoids = |role| Check { routed: self, served, role, only: None }.finds_stricter_route();

        if !(is_page && self.taken.serves_guarded_paths()) && avoids(Role::Guard) {
            FinalDecision::Reject
        } else if may_be_cached && avoids(Role::Privacy) {
            FinalDecision::BypassCache
        } else {
            FinalDecision::Allow
        }
    }

    /// Whether this one route keeps a page from the request, or from the cache.
    fn is_kept_by(&self, route: &Route, served: Served<'_>, role: Role) -> bool {
        let is_exempt = role == Role::Guard && self.taken.serves_guarded_paths();
        !is_exempt && Check { routed: self, served, role, only: Some(route) }.finds_stricter_route()
    }
}

impl Route {
    /// Whether a request can reach a guarded path or query through this route's own keys.
    pub fn may_avoid_guards(&self) -> bool {
        let is_moved_in_site = self.site.as_ref().is_some_and(|site| {
            site.has_mapped_routes || !self.policies.rewrite.keeps_path() || self.has_own_mount()
        });
        self.action.serves_path() && (is_moved_in_site || !self.policies.rewrite.query.is_empty())
    }

    pub(crate) fn serves_guarded_paths(&self) -> bool {
        // An application has chosen the path of an internal route, and not a client.
        self.policies.serve_guarded == Some(true) || self.policies.internal
    }

    pub(crate) fn runs_scripts(&self) -> bool {
        self.policies.front_script().is_some() || self.policies.php.is_some()
    }

    fn has_method_or_query(&self) -> bool {
        !self.when.methods.is_empty() || !self.when.query.is_empty()
    }
}
