//! Finds the URLs that lead to what a route protects, although the route does not name them.
//!
//! Each protected route is mapped forward to sample paths at its destinations. For each other route of its
//! site, that gives the URLs which lead there. Each URL is then routed and checked as a request would be, so
//! what `check` prints cannot differ from what requests get.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use evenkeel_route::{PathPattern, Request, RouteTable};

use super::mapping::{self, Origin};
use super::mount::Mount;
use super::sample_request::{SampleRequest, rewritten_path, rewritten_query};
use super::table::GuardTable;
use super::{FinalDecision, RoutedRequest, Served, ServedKind};
use crate::guards::has_role;
use crate::next_routes::NextRoutes;
use crate::path_entry::PathEntry;
use crate::route_keys::ROUTE;
use crate::{Jwt, Role, Route, RouteSet};

/// A URL that leads to what another route protects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherUrl {
    /// The URL, as a pattern or as one example.
    pub url: String,
    /// The path that it has at the destination.
    pub path: String,
    /// The index of the protected route among those of the listener.
    pub guarded: usize,
    /// The index of the route that serves the URL.
    pub route: usize,
    /// A key of the protected route that the other one lacks.
    pub key: &'static str,
    /// What happens to its requests.
    pub effect: Effect,
}

/// What happens to a request for an [`OtherUrl`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// It gets 403, because the protected route delivers the same.
    ClosedAsDelivered,
    /// It gets 403, because its path at the destination is in the `when.path` of the protected route.
    ClosedAsWritten,
    /// It is served without the key.
    Open(OpenCause),
}

/// Why a guard does not apply to another URL for its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenCause {
    /// The URL's route has `serve_guarded` or `internal`.
    ServeGuarded,
    /// The protected route matches the URL too, and the URL's route has taken it.
    Exception,
    /// The protected route has `rewrite.regex`.
    Regex,
    /// The protected route has its own `fastcgi.script`.
    OwnScript,
    /// The guard would close all that the URL's route or its site serves.
    SecondUrl,
    /// Only the protected route has `files.listing`.
    Listing,
    /// Only the protected route sets some request headers.
    Headers,
    /// The scripts of the protected route reject nothing.
    PassiveScripts,
    /// The rule is for some addresses only, and the sample client has another one.
    OtherClient,
}

impl OpenCause {
    /// A clause about the protected route, which it calls "this route".
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ServeGuarded => "it has `serve_guarded` or `internal`",
            Self::Exception => "it is an exception to this route",
            Self::Regex => "guards cannot follow `rewrite.regex`",
            Self::OwnScript => "guards cannot follow `fastcgi.script`",
            Self::SecondUrl => "this route only gives that content a second URL",
            Self::Listing => {
                "only this route has `files.listing`, so only the listing is protected"
            }
            Self::Headers => {
                "only requests with the values of this route's `headers.request` are protected"
            }
            Self::PassiveScripts => "these scripts reject no request",
            Self::OtherClient => "only the clients that this route rejects get 403 there",
        }
    }
}

/// The other URLs in all sites of a listener. `jwt` is the listener's. Without `includes_evident`, sites in
/// which no route changes a path are left out: they have only exceptions.
pub fn other_urls(
    routes: &[Arc<Route>],
    jwt: Option<&Arc<Jwt>>,
    includes_evident: bool,
) -> Vec<OtherUrl> {
    let mut sites = BTreeMap::<_, Vec<usize>>::new();
    for (index, route) in routes.iter().enumerate() {
        if let Some(site) = &route.site {
            sites.entry(site.name.as_str()).or_default().push(index);
        }
    }

    let mut found = Vec::new();
    for indices in sites.into_values() {
        let members = || indices.iter().map(|index| &routes[*index]);
        let is_moved = |route: &Arc<Route>| route.may_avoid_guards() || route.has_own_script();
        if !members().any(|route| is_guarded(route))
            || !(includes_evident || members().any(is_moved))
        {
            continue;
        }

        let site = Site::new(members().cloned().collect(), jwt);
        for url in site.other_urls() {
            found.push(OtherUrl {
                guarded: indices[url.guarded],
                route: indices[url.route],
                ..url
            });
        }
    }
    found
}

fn is_guarded(route: &Route) -> bool {
    !route.is_site() && !route.when.is_handed_over && route.is_protected()
}

/// The routes of one site, with what a listener would derive from them.
struct Site<'s> {
    routes: Vec<Arc<Route>>,
    jwt: Option<&'s Arc<Jwt>>,
    table: RouteTable,
    guards: GuardTable,
    next_routes: NextRoutes,
}

/// A path, which may stand for its whole folder.
#[derive(Clone, PartialEq)]
struct Sample {
    path: String,
    is_folder: bool,
}

/// One path of a protected route.
struct Guard<'g> {
    index: usize,
    entry: PathEntry<'g>,
    /// The route itself, and the routes that it hands requests over to.
    chain: Vec<&'g Route>,
    /// What it delivers through each of those.
    delivered: Vec<(Mount<'g>, Sample)>,
    /// Its `when.path` at each destination.
    written: Vec<(Mount<'g>, Sample)>,
}

impl<'s> Site<'s> {
    fn new(routes: Vec<Arc<Route>>, jwt: Option<&'s Arc<Jwt>>) -> Self {
        Self {
            table: RouteTable::build(routes.iter().map(|route| &route.when)),
            guards: GuardTable::new(&routes),
            next_routes: NextRoutes::new(&routes),
            routes,
            jwt,
        }
    }

    fn other_urls(&self) -> Vec<OtherUrl> {
        let mut found = Vec::new();
        for (index, route) in self.routes.iter().enumerate().filter(|(_, route)| is_guarded(route))
        {
            let of_route = found.len();

            for entry in route.path_entries() {
                let guard = self.map_forward(index, entry);
                for other in (0..self.routes.len()).filter(|other| *other != index) {
                    for url in self.urls_through(other, &guard) {
                        if !found[of_route..].contains(&url) {
                            found.push(url);
                        }
                    }
                }
            }
        }
        found
    }

    fn chain(&self, route: &Route) -> impl Iterator<Item = &Route> + use<'_> {
        self.next_routes.all_after(route, &self.routes).into_iter().map(|at| &*self.routes[at])
    }

    fn map_forward<'g>(&'g self, index: usize, entry: PathEntry<'g>) -> Guard<'g> {
        let main = entry.route.main_route().unwrap_or(entry.route);
        // A route that rejects its requests is about the paths of its site.
        let first = if entry.action.serves_path() { entry.route } else { main };
        let chain: Vec<&Route> = std::iter::once(first).chain(self.chain(first)).collect();

        let mut delivered = Vec::new();
        for route in chain.iter().filter(|route| route.action.serves_path()) {
            for Sample { path, is_folder } in samples(entry, "") {
                let sample = match route.policies.front_script() {
                    Some(script) if route.has_own_script() => {
                        Sample { path: script.to_owned(), is_folder: false }
                    }
                    _ => Sample { path: rewritten_path(route, &path), is_folder },
                };
                delivered.push((Mount::of(route), sample));
            }
        }

        let mut written = Vec::new();
        for mapping in self.guards.mappings(main, &main.action).filter(|one| one.is_written()) {
            if mapping.extent(mapping::Guard { index, entry }, main).is_none() {
                continue;
            }

            let route = match &mapping.origin {
                Origin::WrittenAtNextRoute(next) => &next.route,
                Origin::WrittenAtRoute => entry.route,
                _ => main,
            };
            let prefix = Mount::of(route).add_prefix;
            let destination = Mount::of(route).without_prefixes();
            written.extend(samples(entry, prefix).into_iter().map(|sample| (destination, sample)));
        }
        Guard { index, entry, chain, delivered, written }
    }

    /// The URLs with which the route at `index` leads to what `guard` protects.
    fn urls_through(&self, index: usize, guard: &Guard<'_>) -> Vec<OtherUrl> {
        let route = &*self.routes[index];
        let skipped = guard.entry.guards_skipped_by(route);
        let Some(key) = skipped.into_iter().find(|key| !has_role(key, Role::Limit)) else {
            return Vec::new();
        };

        let candidates = RefCell::new(Vec::new());
        for (source, Sample { path, is_folder }) in guard.delivered.iter().chain(&guard.written) {
            Mount::of(route).any_url(*source, path, &|url| {
                candidates
                    .borrow_mut()
                    .push(Sample { path: url.to_owned(), is_folder: *is_folder });
                false
            });
        }

        // All that the route serves may be a part of what is protected.
        let mut candidates = candidates.into_inner();
        candidates.extend(route.path_entries().flat_map(|entry| samples(entry, "")));
        candidates.iter().filter_map(|url| self.try_url(url, index, guard, key)).collect()
    }

    fn try_url(
        &self,
        url: &Sample,
        index: usize,
        guard: &Guard<'_>,
        key: &'static str,
    ) -> Option<OtherUrl> {
        let taken = &*self.routes[index];
        let request = SampleRequest::new(guard.entry.route, &url.path);

        let first = &*self.routes[self.table.find(&request)?];
        let is_reached =
            std::iter::once(first).chain(self.chain(first)).any(|own| own.label == taken.label);
        if !is_reached || !guard.entry.guards_skipped_by(first).contains(&key) {
            return None;
        }

        let path = rewritten_path(taken, &url.path);
        let query = rewritten_query(taken, request.query());
        let served = Served {
            kind: ServedKind::Page,
            chosen_pool: None,
            method: request.method(),
            path: &path,
            query: &query,
            client_path: Some(&url.path),
        };

        let routes = RouteSet {
            routes: &self.routes,
            pool: None,
            jwt: self.jwt,
            max_body_bytes: None,
            policies: None,
        };
        let routed = RoutedRequest {
            routes,
            table: &self.table,
            guards: &self.guards,
            request: &request,
            taken,
        };
        let role = if has_role(key, Role::Privacy) { Role::Privacy } else { Role::Guard };

        let is_delivered = guard.delivers(taken, &path, &query);
        let effect = match (routed.is_kept_by(guard.entry.route, served, role), is_delivered) {
            (true, _) if role == Role::Privacy => return None,
            (true, true) if !guard.entry.is_second_url_for(taken.entry_for(&url.path), &query) => {
                Effect::ClosedAsDelivered
            }
            (true, _) => Effect::ClosedAsWritten,
            // Another guard closes the URL, so it is not open.
            (false, true) if matches!(routed.check(served), FinalDecision::Reject) => return None,
            (false, true) if !guard.entry.action.rejects_all() => {
                Effect::Open(guard.open_cause(taken, &url.path, key))
            }
            (false, _) => return None,
        };

        let mut text = url.to_text();
        if !request.query().is_empty() {
            text = format!("{text}?{}", request.query());
        }
        if request.method() != "GET" {
            text = format!("{} {text}", request.method());
        }
        let path = Sample { path, is_folder: url.is_folder }.to_text();
        Some(OtherUrl { url: text, path, guarded: guard.index, route: index, key, effect })
    }
}

impl Guard<'_> {
    /// Whether the protected route delivers what `taken` serves at `path`.
    fn delivers(&self, taken: &Route, path: &str, query: &str) -> bool {
        let own = Mount::of(taken);
        let is_sample = |(source, sample): &(Mount<'_>, Sample)| {
            own.without_prefixes().any_url(*source, &sample.path, &|url| url == path)
        };
        let has_url = |route: &&Route| {
            route.policies.rewrite.regex.is_none()
                && !route.has_own_script()
                && Mount::of(route).any_url(own, path, &|url| self.entry.matches(url))
        };

        self.entry.may_deliver(taken, query)
            && (self.delivered.iter().any(is_sample) || self.chain.iter().any(has_url))
    }

    fn open_cause(&self, taken: &Route, url: &str, key: &str) -> OpenCause {
        let route = self.entry;
        let may_reject = || route.policies.scripts.iter().any(|script| script.code.may_reject);

        if taken.serves_guarded_paths() {
            OpenCause::ServeGuarded
        } else if route.matches(url) {
            OpenCause::Exception
        } else if route.policies.rewrite.regex.is_some() {
            OpenCause::Regex
        } else if route.has_own_script() {
            OpenCause::OwnScript
        } else if route.is_second_url_for(taken.entry_for(url), "") {
            OpenCause::SecondUrl
        } else if route.adds_listing_to(taken) {
            OpenCause::Listing
        } else if route.headers_missing_in(taken).next().is_some() {
            OpenCause::Headers
        } else if key == ROUTE.scripts.name() && !may_reject() {
            OpenCause::PassiveScripts
        } else if [ROUTE.allow.name(), ROUTE.deny.name()].contains(&key) && route.has_own_mount() {
            OpenCause::OtherClient
        } else {
            OpenCause::SecondUrl
        }
    }
}

impl Sample {
    fn to_text(&self) -> String {
        let folder = self.path.strip_suffix(PathPattern::EXAMPLE_SEGMENT);
        match folder.filter(|folder| self.is_folder && folder.ends_with('/')) {
            Some(folder) => format!("{folder}**"),
            None => self.path.clone(),
        }
    }
}

/// Paths that the entry matches, if possible within `folder`.
fn samples(entry: PathEntry<'_>, folder: &str) -> Vec<Sample> {
    let Some(pattern) = entry.pattern else {
        return vec![Sample {
            path: format!("/{}", PathPattern::EXAMPLE_SEGMENT),
            is_folder: true,
        }];
    };

    let is_folder = pattern.is_folder();
    pattern.examples(folder).into_iter().map(|path| Sample { path, is_folder }).collect()
}

impl Route {
    /// Whether its requests go to another script than those of its site, or reach their script as a query.
    pub(super) fn has_own_script(&self) -> bool {
        let Some(script) = self.policies.fastcgi.as_ref().and_then(|own| own.script.as_ref())
        else {
            return false;
        };
        let of_site = self.main_route().and_then(|main| main.policies.front_script());

        let is_own_url = |path: &str| self.path_entries().any(|entry| entry.matches(path));
        let is_other =
            script.path.as_deref().is_some_and(|own| Some(own) != of_site && !is_own_url(own));
        is_other || script.suffix.as_str().contains('?')
    }
}
