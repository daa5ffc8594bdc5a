//! Decides whether the spelling of a path bypasses another route's access control or destination.
//!
//! Servers differ in how they read a path. `/admin%2Fusers` takes the route `/**`, but a server that
//! decodes the slash serves `/admin/users`. The route table therefore also finds the route of each such
//! variant, and asks here whether the difference matters. The request is rejected if it does:
//!
//! * The route of the variant would reject the request, or has a guard or a limit that the request's own
//!   route lacks. If `/admin/**` has `allow`, the request above gets 400.
//! * The route of the variant is more specific, and leads elsewhere or edits the request differently.
//!
//! If both routes treat the request alike, it passes, so legitimate encoded paths keep working.

use std::sync::Arc;

use evenkeel_route::{PathBypass, Request, RequestPath, RouteTable, split_at_script};
use evenkeel_types::{PoolName, Reason};

use crate::model::description::{Comparison, Role};
use crate::{Action, Jwt, Policies, Route};

/// The routes of a listener, and what applies to all of them.
#[derive(Debug, Clone, Copy)]
pub struct RouteSet<'l> {
    /// In the order of the listener's route table.
    pub routes: &'l [Arc<Route>],
    /// Where requests without a route go.
    pub pool: Option<&'l PoolName>,
    /// The tokens that the listener requires.
    pub jwt: Option<&'l Arc<Jwt>>,
    /// The listener's limit for request bodies.
    pub max_body_bytes: Option<u64>,
    /// The listener's own policies, if it is for HTTP.
    pub policies: Option<&'l Policies>,
}

impl RouteSet<'_> {
    /// The index of a request's route in `table`, which has this listener's routes.
    ///
    /// # Errors
    /// [`Reason::BadTarget`] if a server may read `path` as another one, and that would bypass a
    /// rule.
    #[inline]
    pub fn find_route(
        &self,
        table: &RouteTable,
        request: &impl Request,
        path: &RequestPath<'_>,
    ) -> Result<Option<usize>, Reason> {
        let is_bypass = |bypass| self.is_bypassed_by(bypass);
        if !path.is_unresolved()
            && let Ok(found) = table.route(request, is_bypass)
        {
            return match found {
                Some(index) if self.routes[index].policies.php.is_some() => {
                    self.route_of_script(table, request, index).map(Some)
                }
                _ => Ok(found),
            };
        }

        // A policy that reads the path cannot know which of the variants the server will use.
        let found = table.route_unresolved(request, path, is_bypass)?;
        if self.policies.is_some_and(Policies::reads_path)
            || found.is_some_and(|index| self.routes[index].policies.reads_path())
        {
            return Err(Reason::BadTarget);
        }
        Ok(found)
    }

    /// Whether a server that decodes nothing could serve `path`, as it is forwarded, past a rule that
    /// the route `taken` lacks.
    pub fn is_bypassed_by_spelling(
        &self,
        table: &RouteTable,
        request: &impl Request,
        path: &RequestPath<'_>,
        taken: Option<usize>,
    ) -> bool {
        let Ok(other) = table.route_at(request, path.forwarded(), |_| false) else { return true };
        other != taken && self.misses_check(self.route(taken), self.route(other), false)
    }

    /// Repeats the checks of [`find_route`](Self::find_route) that depend on the route which serves the
    /// request. `earlier` are the routes that have handed the request over to `next`.
    ///
    /// # Errors
    /// The reason to reject the request.
    pub fn check_hand_over(
        &self,
        table: &RouteTable,
        request: &impl Request,
        path: &RequestPath<'_>,
        earlier: &[usize],
        next: usize,
    ) -> Result<(), Reason> {
        let policies = &self.routes[next].policies;
        if path.is_unresolved() && policies.reads_path() {
            return Err(Reason::BadTarget);
        }
        if policies.php.is_none() {
            return Ok(());
        }

        // A route with only `files` keeps the scripts in its folder from running, such as uploads.
        let is_static = earlier.iter().any(|index| self.routes[*index].action == Action::Files);
        if is_static && (path.ends_with('/') || split_at_script(path).is_some()) {
            return Err(Reason::FileMissing);
        }

        let of_script = Some(&*self.routes[self.route_of_script(table, request, next)?]);
        let mut passed = earlier.iter().chain([&next]).map(|index| &*self.routes[*index]);
        if passed.all(|route| self.misses_check(Some(route), of_script, false)) {
            return Err(Reason::BadTarget);
        }
        Ok(())
    }

    /// A script runs whatever follows its name, so `/admin.php/x` takes the route of `/admin.php`. And
    /// to most frameworks, `/index.php/admin` is `/admin`, so it meets the guards of that path.
    #[inline(never)]
    fn route_of_script(
        &self,
        table: &RouteTable,
        request: &impl Request,
        mut taken: usize,
    ) -> Result<usize, Reason> {
        let Some((script, rest)) =
            split_at_script(request.path()).filter(|(_, rest)| !rest.is_empty())
        else {
            return Ok(taken);
        };
        let front_script = self.routes[taken].policies.front_script();
        let folder = front_script.and_then(|front| script.strip_suffix(front));
        let page = folder.map(|folder| format!("{folder}{rest}"));

        if let Some(other) = self.competing_route(table, request, script)? {
            let if_equal = if self.routes[other].policies.php.is_some() { other } else { taken };
            taken = self.stricter_route(taken, other)?.unwrap_or(if_equal);
        }

        if let Some(page) = page
            && let Some(other) = self.competing_route(table, request, &page)?
        {
            let Route { policies, action, .. } = &*self.routes[other];
            let is_other_application = policies.php.is_none() && action.serves_path();
            if !is_other_application {
                taken = self.stricter_route(taken, other)?.unwrap_or(taken);
            }
        }
        Ok(taken)
    }

    /// The route that the request would take with `path`, unless its own route is an exception to that one.
    fn competing_route(
        &self,
        table: &RouteTable,
        request: &impl Request,
        path: &str,
    ) -> Result<Option<usize>, Reason> {
        let found = table.route_at(request, path, |bypass| self.is_bypassed_by(bypass))?;
        Ok(found.filter(|index| {
            self.routes[*index].any_entry_for(path, &|entry| !entry.matches(request.path()))
        }))
    }

    /// The route that has the checks of both; `None` if they have the same. If each has a check that the
    /// other lacks, the request is rejected.
    fn stricter_route(&self, one: usize, other: usize) -> Result<Option<usize>, Reason> {
        let first = Some(&*self.routes[one]);
        let second = Some(&*self.routes[other]);

        match (self.misses_check(first, second, false), self.misses_check(second, first, false)) {
            (true, true) => Err(Reason::BadTarget),
            (true, false) => Ok(Some(other)),
            (false, true) => Ok(Some(one)),
            (false, false) => Ok(None),
        }
    }

    /// Whether the target may read the request's path, as it was `received`, as that of a route that keeps
    /// the responses of users further apart than `taken`.
    pub(crate) fn has_private_variant(
        &self,
        table: &RouteTable,
        request: &impl Request,
        taken: &Route,
        received: Option<&str>,
    ) -> bool {
        let Ok(path) = RequestPath::parse(received.unwrap_or(request.path()), true) else {
            return true;
        };

        // A request without a route goes to the listener's pool, past the cache.
        let is_bypass = |bypass: PathBypass| {
            let Some(other) = bypass.other else { return true };
            self.compare(&taken.policies, &self.routes[other].policies).is_weaker_in(Role::Privacy)
        };
        match path.is_unresolved() {
            true => table.route_unresolved(request, &path, is_bypass).is_err(),
            false => table.route(request, is_bypass).is_err(),
        }
    }

    /// Whether the route `other` denies access that `taken` grants. Limits do not count, and neither
    /// does a 404, which only says that a file is not offered under that URL.
    pub fn is_stricter(&self, other: &Route, taken: &Route) -> bool {
        (other.action.rejects_all() && !is_not_found(&other.action))
            || self.compare(&taken.policies, &other.policies).is_weaker_in(Role::Guard)
    }

    /// Whether the request reaches a target without a check that the other route would have
    /// applied, or misses the destination of a more specific route.
    pub fn is_bypassed_by(&self, bypass: PathBypass) -> bool {
        let taken = self.route(bypass.taken);
        let other = self.route(bypass.other);

        let is_misrouted = bypass.is_more_specific && self.misses_destination(taken, other);
        is_misrouted || self.misses_check(taken, other, bypass.is_fallback)
    }

    /// Here and below, `None` stands for the requests that match no route.
    fn route(&self, index: Option<usize>) -> Option<&Route> {
        self.routes.get(index?).map(AsRef::as_ref)
    }

    fn misses_destination(&self, taken: Option<&Route>, other: Option<&Route>) -> bool {
        match (taken, other) {
            (_, Some(other)) => self.diverges(taken, other),
            (Some(taken), None) => taken.action.serves_path() && !self.forwards_like(taken),
            (None, None) => false,
        }
    }

    /// Whether `taken` serves the request without a check of `other`. Legitimate clients cause
    /// [fallbacks](PathBypass::is_fallback), so neither a 404 nor a limit counts for those.
    fn misses_check(
        &self,
        taken: Option<&Route>,
        other: Option<&Route>,
        is_fallback: bool,
    ) -> bool {
        // A fixed response or a redirect is the same however a server would read the path.
        let serves_path = taken.map_or(self.pool.is_some(), |route| route.action.serves_path());
        if !serves_path {
            return false;
        }

        let is_rejected = match other.map(|route| &route.action) {
            None => self.pool.is_none() && !is_fallback,
            Some(action) if is_not_found(action) => !is_fallback,
            Some(Action::Reject(_)) => true,
            Some(Action::Respond { status, .. }) => *status >= 400,
            Some(_) => false,
        };

        let nothing = Policies::default();
        let taken = taken.map_or(&nothing, |route| &route.policies);
        let other = other.map_or(&nothing, |route| &route.policies);
        let comparison = self.compare(taken, other);

        is_rejected
            || comparison.is_weaker_in(Role::Guard)
            || (!is_fallback && comparison.is_weaker_in(Role::Limit))
    }

    /// Whether a route leads where requests without a route go.
    fn forwards_like(&self, route: &Route) -> bool {
        matches!(&route.action, Action::Pool(pool) if self.pool == Some(pool))
    }

    /// Whether `other` would send the request to another pool or URL, or with edits that `taken`
    /// lacks.
    fn diverges(&self, taken: Option<&Route>, other: &Route) -> bool {
        let has_same_action = match taken {
            Some(taken) => taken.action == other.action,
            None => self.forwards_like(other),
        };

        let nothing = Policies::default();
        let taken = taken.map_or(&nothing, |route| &route.policies);
        let comparison = self.compare(taken, &other.policies);
        !has_same_action
            || comparison.is_weaker_in(Role::Action)
            || comparison.is_weaker_in(Role::Edit)
    }

    pub(crate) fn compare<'p>(
        &'p self,
        taken: &'p Policies,
        other: &'p Policies,
    ) -> Comparison<'p> {
        Comparison {
            taken,
            other,
            listener_jwt: self.jwt,
            listener_body_bytes: self.max_body_bytes,
        }
    }
}

fn is_not_found(action: &Action) -> bool {
    matches!(action, Action::Respond { status: 404, .. } | Action::Reject(Reason::NoRoute))
}
