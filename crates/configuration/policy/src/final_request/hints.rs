//! Hints at guards that protect less than their route delivers, or that close other URLs of its site.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::sync::Arc;

use evenkeel_http_filters::{TemplateValues, Variable};
use evenkeel_route::PathPattern;
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::read::ReadContext;

use super::mount::Mount;
use crate::guards::has_role;
use crate::path_entry::PathEntry;
use crate::route_keys::ROUTE;
use crate::{Role, Route};

/// Hints at the protected routes of sites. `positions` has one entry per route.
pub(crate) fn hint(cx: &ReadContext<'_>, routes: &[Arc<Route>], positions: &[Position]) {
    let mut sites: HashMap<_, Vec<PathEntry<'_>>> = HashMap::new();
    for route in routes {
        if let Some(site) = &route.site {
            sites.entry(&site.name).or_default().extend(route.path_entries());
        }
    }

    for (route, position) in routes.iter().zip(positions) {
        let Some(site) = &route.site else { continue };
        if route.is_site() {
            continue;
        }

        let members = &sites[&site.name];
        if let Some(message) =
            route.path_entries().find_map(|entry| describe_delivered_path(entry, members))
        {
            let advice = "add a route for the path that the target gets, with the same key or with serve_guarded = true";
            cx.hint(position, message, advice);
        }

        if let Some(message) =
            route.path_entries().find_map(|entry| describe_written_path(entry, members))
        {
            let advice = "on that route, set serve_guarded = true to serve this URL, or serve_guarded = false to confirm the 403";
            cx.hint(position, message, advice);
        }
    }
}

/// Says what the other routes of the site do with a path that a protected route delivers.
fn describe_delivered_path(route: PathEntry<'_>, members: &[PathEntry<'_>]) -> Option<String> {
    let is_moved =
        !route.policies.rewrite.keeps_path() || route.has_own_mount() || has_own_script(route);
    if !is_moved
        || !route.action.serves_path()
        || !route.policies.effective(None).restricts_access()
    {
        return None;
    }

    let guarded = GuardedRoute { route, path: sample_path(route) };
    if members.iter().any(|other| guarded.is_settled_by(*other)) {
        return None;
    }
    members.iter().find_map(|other| guarded.describe(*other))
}

/// With a prefix, `when.path` may mean the client's URL or the target's path, and both are protected.
/// Names a URL that only the second meaning closes.
fn describe_written_path(guarded: PathEntry<'_>, members: &[PathEntry<'_>]) -> Option<String> {
    let main = guarded.main_route()?;
    let mount = Mount::of(if guarded.has_only_own_paths() { &guarded } else { main });
    if mount.has_same_prefixes(mount.without_prefixes())
        || !guarded.is_protected()
        || guarded.closes_all_of(main)
    {
        return None;
    }

    let site = Mount::of(main).without_prefixes();
    let path = written_path(guarded, main);
    let is_delivered = mount.any_url(site, &path, &|url| url == path || guarded.matches(url));

    members.iter().find_map(|open| {
        if open.policies.serve_guarded.is_some() || open.policies.internal || open.policies.rewrite.keeps_path() {
            return None;
        }

        if is_delivered && !guarded.is_second_url_for(*open, "") {
            return None;
        }

        let mut skipped = guarded.guards_skipped_by(open).into_iter();
        let key = skipped.find(|key| guarded.action.rejects_all() || has_role(key, Role::Guard))?;
        let url = url_for(*open, site, &path)?;

        // The URL `/` leads to `/app/`, which a guard on exactly `/app` does not match.
        if guarded.is_exact() && url.ends_with('/') && !path.ends_with('/') {
            return None;
        }

        let has_guard = members.iter().any(|other| {
            other.matches(&url) && !other.is_site() && guarded.guards_skipped_by(other).is_empty()
        });
        (!has_guard).then(|| {
            let part = if guarded.pattern.and_then(PathPattern::regex).is_some() { "a part of " } else { "" };
            let label = &open.label;
            format!("this route's `{key}` also protects {part}{path} at the target, so route {label:?} responds with 403 for {part}{url}")
        })
    })
}

/// A path that the entry matches, if possible below the prefix that its site adds.
fn written_path(entry: PathEntry<'_>, site: &Route) -> String {
    let Some(pattern) = entry.pattern.filter(|pattern| pattern.regex().is_none()) else {
        return entry.literal_prefix();
    };

    let prefix = site.policies.rewrite.add_prefix.as_deref().unwrap_or_default();
    let substitutes = prefix.trim_end_matches('/').split('/').chain(std::iter::repeat("x"));

    let text = pattern.to_string();
    let segments = text.trim_end_matches("/**").split('/').zip(substitutes);
    let segments: Vec<_> =
        segments.map(|(own, other)| if own == "*" { other } else { own }).collect();
    segments.join("/")
}

/// A URL under which `route` serves what `source` has at `path`.
fn url_for(route: PathEntry<'_>, source: Mount<'_>, path: &str) -> Option<String> {
    if route.policies.rewrite.regex.is_some() {
        let leads_there =
            sample_path(route).starts_with(path) && Mount::of(&route).overlaps(source);
        return leads_there.then(|| route.literal_prefix());
    }

    let found = OnceCell::new();
    Mount::of(&route)
        .any_url(source, path, &|url| route.matches(url) && found.set(url.to_owned()).is_ok());
    found.into_inner()
}

struct GuardedRoute<'r> {
    route: PathEntry<'r>,
    /// One of the paths that it delivers.
    path: String,
}

impl GuardedRoute<'_> {
    /// Whether `other` says what applies to the delivered path.
    fn is_settled_by(&self, other: PathEntry<'_>) -> bool {
        // The route's rewrite or script may have turned its path into a query.
        let is_by_query =
            has_own_script(self.route) || !self.route.policies.rewrite.query.is_empty();
        let takes_all =
            !other.when.has_further_conditions() || (is_by_query && !other.when.query.is_empty());

        // A further second URL leaves the first one as it is.
        let has_guard = !other.has_own_mount() && self.route.guards_skipped_by(&other).is_empty();
        let is_same = other.label == self.route.label && other.pattern == self.route.pattern;

        !is_same
            && takes_all
            && (has_guard || other.serves_guarded_paths())
            && self.is_offered_by(other)
    }

    fn is_offered_by(&self, other: PathEntry<'_>) -> bool {
        other.policies.rewrite.regex.is_none()
            && Mount::of(&other)
                .any_url(Mount::of(&self.route), &self.path, &|url| other.matches(url))
    }

    /// Says what happens if `open` is asked for the same content, unless that is evident.
    fn describe(&self, open: PathEntry<'_>) -> Option<String> {
        let route = self.route;
        let is_exception = route.matches(&open.literal_prefix());
        if is_exception
            || open.serves_guarded_paths()
            || !Mount::of(&route).overlaps(Mount::of(&open))
        {
            return None;
        }

        let key =
            route.guards_skipped_by(&open).into_iter().find(|key| !has_role(key, Role::Limit))?;
        let label = &open.label;
        let cause = if route.policies.rewrite.regex.is_some() {
            "guards cannot follow `rewrite.regex`"
        } else if has_own_script(route) {
            "guards cannot follow `fastcgi.script`"
        } else if !route.may_deliver(&open, "") {
            return None;
        } else if route.is_second_url_for(open, "") {
            "this route only gives that content a second URL"
        } else if !has_role(key, Role::Guard) || !route.has_own_mount() || !self.is_offered_by(open)
        {
            return None;
        } else if route.adds_listing_to(&open) {
            "only this route has `files.listing`, so only the listing is protected"
        } else if route.headers_missing_in(&open).next().is_some() {
            "only requests with the values of this route's `headers.request` are protected"
        } else if key == ROUTE.scripts.name()
            && !route.policies.scripts.iter().any(|script| script.code.may_reject)
        {
            "these scripts reject no request"
        } else {
            let is_by_address = [ROUTE.allow.name(), ROUTE.deny.name()].contains(&key);
            let clients =
                if is_by_address { " to the clients that this route rejects" } else { "" };
            return Some(format!(
                "route {label:?} lacks this route's `{key}`, so it responds with 403 for the same content{clients}"
            ));
        };
        Some(format!(
            "route {label:?} may serve the same content without this route's `{key}`: {cause}"
        ))
    }
}

/// Whether its requests go to another script than those of its site, or reach their script as a query.
fn has_own_script(route: PathEntry<'_>) -> bool {
    let Some(script) = route.policies.fastcgi.as_ref().and_then(|own| own.script.as_ref()) else {
        return false;
    };
    let of_site = route.main_route().and_then(|main| main.policies.front_script());

    let is_other =
        script.path.as_deref().is_some_and(|own| Some(own) != of_site && !route.matches(own));
    is_other || script.suffix.as_str().contains('?')
}

fn sample_path(route: PathEntry<'_>) -> String {
    if has_own_script(route)
        && let Some(script) = route.policies.front_script()
    {
        return script.to_owned();
    }

    let mut url = route.literal_prefix();
    if !url.ends_with('/') && !route.is_exact() {
        url.push('/');
    }

    let mut path = Vec::new();
    route.policies.rewrite.write_path(&url, &NoValues, &mut path);
    String::from_utf8_lossy(&path).into_owned()
}

struct NoValues;

impl TemplateValues for NoValues {
    fn write(&self, _: &Variable, _: &mut Vec<u8>) {}
}
