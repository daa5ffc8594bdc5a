//! Lets the routes of a site inherit from its main route.
//!
//! A route can override the site's settings, but only add to its guards. Where a route's guard would
//! replace the site's, or be an alternative to it, `skip_guards` has to say so.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use evenkeel_route::{HostPattern, RouteConditions};
use evenkeel_types::RouteName;

use crate::guards::has_role;
use crate::model::inherit::{self, MergedKeys, WrittenTables};
use crate::policies::guard::tables::jwt::JWT;
use crate::policies::privacy::tables::cache::CACHE;
use crate::route_keys::{Policies, ROUTE, RouteKeys, SiteGuard, has_action};
use crate::routes::{Route, SiteMembership};
use crate::{Action, Jwt, Role};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;
use evenkeel_schema::tree;

type RouteReader<'a> = Reader<'a, RouteKeys>;

/// The main routes that a listener has so far.
#[derive(Default)]
pub(crate) struct Sites<'a>(HashMap<RouteName, MainRoute<'a>>);

struct MainRoute<'a> {
    keys: &'a tree::Table,
    /// `None` if it is invalid.
    route: Option<Arc<Route>>,
}

/// What a route is to a site.
pub(crate) enum SiteRole {
    Outside,
    Main(RouteName),
    Member(Box<Inheritance>),
}

/// What one route inherits.
pub(crate) struct Inheritance {
    name: RouteName,
    pub main: Arc<Route>,
    /// Those of the main route, without the skipped guards.
    policies: Policies,
    skipped: Vec<SiteGuard>,
    merged: Option<MergedKeys>,
    /// Whether the route says itself what happens to its requests.
    pub has_action: bool,
}

impl<'a> Sites<'a> {
    /// `None` if the route's site is missing or invalid, which has been reported.
    pub(crate) fn role(
        &mut self,
        reader: &RouteReader<'a>,
        name: Option<&RouteName>,
    ) -> Option<SiteRole> {
        let written = reader.table?;
        let site: Option<RouteName> = reader.parse(ROUTE.site);
        let skipped = reader.get(ROUTE.skip_guards);
        if !skipped.is_empty() && (site.is_none() || site.as_ref() == name) {
            reader.conflict(
                ROUTE.skip_guards,
                "`skip_guards` is only for the routes of a site",
                "remove it",
            );
        }

        let Some(site) = site else { return Some(SiteRole::Outside) };
        if name == Some(&site) {
            self.0.insert(site.clone(), MainRoute { keys: written, route: None });
            return Some(SiteRole::Main(site));
        }

        let Some(main) = self.0.get(&site) else {
            let message = format!("this listener has no site {:?}", site.as_str());
            reader.conflict(
                ROUTE.site,
                message,
                "a site's main route must come before the site's other routes",
            );
            return None;
        };

        let route = main.route.clone()?;
        Some(SiteRole::Member(Box::new(Inheritance {
            name: site,
            policies: inherit::without(route.policies.clone(), &skipped),
            main: route,
            merged: inherit::merge_tables(written, main.keys, &skipped),
            skipped,
            has_action: has_action(written),
        })))
    }

    /// Returns false if a route of the previous load has inherited from a main route that this load
    /// has not reused.
    pub(crate) fn has_same_main_route(&self, route: &Route) -> bool {
        let Some(site) = &route.site else { return true };
        let Some(previous) = &site.main else { return true };

        let current = self.0.get(&site.name).and_then(|main| main.route.as_ref());
        current.is_some_and(|current| Arc::ptr_eq(current, previous))
    }

    /// Makes a route known to later ones, if it is the main route of a site.
    pub(crate) fn add(&mut self, route: &Arc<Route>) {
        if let Some(site) = &route.site
            && route.is_site()
            && let Some(main) = self.0.get_mut(&site.name)
        {
            main.route = Some(Arc::clone(route));
        }
    }
}

impl SiteRole {
    pub(crate) fn inheritance(&self) -> Option<&Inheritance> {
        if let Self::Member(inheritance) = self { Some(inheritance) } else { None }
    }

    /// Completes a route that has its own policies so far.
    pub(crate) fn apply(self, route: Route, reader: &RouteReader<'_>) -> Route {
        let membership = |name| SiteMembership {
            name,
            rate_limit: None,
            max_requests: None,
            own: route.policies.clone(),
            written: WrittenTables::default(),
            main: None,
            has_mapped_routes: false,
            skipped: Vec::new(),
            inherits_hosts: false,
            inherits_action: false,
        };

        match self {
            Self::Outside => route,
            Self::Main(name) => Route { site: Some(membership(name).into()), ..route },
            Self::Member(site) => {
                let own = membership(site.name);
                let policies = inherit::complete(&route.policies, &site.policies, reader);
                let route = Route { policies, ..route };
                hint_at_inherited_ttl(&route, reader);

                let membership = SiteMembership {
                    rate_limit: site.policies.access_control.rate_limit,
                    max_requests: site.policies.access_control.max_requests,
                    written: site.merged.map(|merged| merged.written).unwrap_or_default(),
                    main: Some(Arc::clone(&site.main)),
                    skipped: site.skipped,
                    inherits_hosts: route.when.host == site.main.when.host,
                    inherits_action: !site.has_action,
                    ..own
                };
                Route { site: Some(membership.into()), ..route }
            }
        }
    }
}

impl Inheritance {
    /// The tokens that the route's own `jwt` builds on.
    pub(crate) fn jwt(&self) -> Option<&Arc<Jwt>> {
        self.policies.access_control.jwt.own()
    }

    /// Restricts a route to the hosts of the site.
    pub(crate) fn restrict(&self, when: &mut RouteConditions, reader: &RouteReader<'_>) {
        if when.matches_all() && !reader.has(ROUTE.when) {
            let advice =
                "add `when`, or write these keys in the site itself, which gets all other requests";
            return reader.conflict(ROUTE.when, "this route of a site has no condition", advice);
        }

        let hosts = &self.main.when.host;
        if when.host.is_none() {
            return when.host.clone_from(hosts);
        }

        let site = RouteConditions { host: hosts.clone(), ..RouteConditions::default() };
        if !when.expanded().all(|own| site.expanded().any(|host| host.covers(&own))) {
            let message = format!("this host does not belong to the site {:?}", self.name.as_str());
            reader.conflict(ROUTE.when, message, "add it to the site's `aliases`");
        }
    }

    /// Lets a route for `/**` take the requests of its site. If it skips a guard of the site or the
    /// listener, it needs a `rank` for that, since it would open the whole site.
    pub(crate) fn override_site(
        &self,
        when: &mut RouteConditions,
        reader: &RouteReader<'_>,
        has_listener_jwt: bool,
    ) {
        let has_precedence = reader.has(ROUTE.order) || reader.has(ROUTE.rank);
        if when.path.is_none() || !when.has_only_hosts() || has_precedence {
            return;
        }

        let jwt = reader.table.and_then(|keys| keys.get(ROUTE.jwt.name()));
        let waives_tokens = jwt.is_some_and(|jwt| is_waiver(&jwt.data));
        when.overrides_default = self.skipped.is_empty() && !(has_listener_jwt && waives_tokens);

        let site_has_action = !matches!(self.main.action, Action::Respond { status: 404, .. });
        if when.overrides_default && site_has_action {
            reader.cx.hint(
                &reader.key_position(ROUTE.when),
                "with this `when.path`, the route takes all requests that the site itself would get",
                "move its keys to the site, or add rank = 1 if this is intended",
            );
        }
    }

    /// A reader for the route's keys together with those that its tables inherit, if there are any.
    pub(crate) fn merged<'a>(&'a self, reader: &RouteReader<'a>) -> Option<RouteReader<'a>> {
        let table = &self.merged.as_ref()?.table;
        Some(Reader::unchecked(reader.cx, table, reader.position.clone(), reader.title.clone()))
    }
}

/// Whether a route's `jwt` admits clients without a token.
fn is_waiver(jwt: &tree::Data) -> bool {
    let optional = jwt.as_table().and_then(|keys| keys.get(JWT.optional.name())?.data.as_bool());
    optional == Some(true) || jwt.as_bool() == Some(false)
}

/// A route with a `cache` of its own may be meant to store only what its targets mark as fresh.
fn hint_at_inherited_ttl(route: &Route, reader: &RouteReader<'_>) {
    let Some(written) = reader.table.and_then(|table| table.get(ROUTE.cache.name())) else {
        return;
    };
    let has_own_ttl = written.data.as_table().is_some_and(|own| own.contains_key(CACHE.ttl.name()));
    let has_ttl = route.policies.cache.on().is_some_and(|cache| cache.ttl.is_some());

    if has_ttl && !has_own_ttl {
        reader.cx.hint(
            &reader.key_position(ROUTE.cache),
            "this route inherits the site's `cache.ttl`, so it also stores responses without a lifetime",
            "if that is intended, write `cache.ttl` here too; otherwise move it to the routes that need it",
        );
    }
}

/// Rejects routes that serve a host of a site from outside it, and lack its guards. `positions` has
/// one entry per route.
///
/// A route beside an `internal` site is valid, but does not serve the files of that site.
pub(crate) fn check_outside_routes(
    cx: &ReadContext<'_>,
    routes: &mut [Arc<Route>],
    positions: &[Position],
) {
    let mut sites = HashMap::new();
    for main in routes.iter().filter(|route| route.is_site()) {
        sites.extend(hosts(main).map(|host| (host, main)));
    }
    if sites.is_empty() {
        return;
    }

    let mut private_folders = Vec::new();
    for (at, (route, position)) in routes.iter().zip(positions).enumerate() {
        if route.when.is_handed_over {
            continue;
        }

        let by_host = hosts(route).filter_map(|host| {
            // A site below a wildcard site is independent of it.
            let of_wildcard = || wildcards(&host).find_map(|wildcard| sites.get(&wildcard));
            sites.get(&host).or_else(|| route.site.is_none().then(of_wildcard)?).copied()
        });

        let overtaken = if route.when.order.is_some() { &*routes } else { &[] };
        let by_order = overtaken.iter().filter(|main| {
            main.is_site() && route.when.outranks(&main.when) && matches_a_host(route, main)
        });

        for main in by_host.chain(by_order) {
            let is_member = route.site.as_ref().map(|site| &site.name) == main.name.as_ref();
            if is_member {
                continue;
            }

            let mut skipped = main.guards_skipped_by(route);
            // A site without an action responds with 404, which protects nothing. A route with a cache
            // of its own is valid, and gets a hint if it shadows the site.
            skipped.retain(|key| has_role(key, Role::Guard) || has_role(key, Role::Limit));

            if skipped.is_empty() {
                continue;
            }

            let site = &main.label;
            let keys = skipped.join("`, `");
            let message =
                format!("this route serves a host of the site {site:?} without its `{keys}`");
            let advice = format!("move it into that site, or add site = {site:?}");
            if skipped != [ROUTE.internal.name()] {
                cx.problem(position, message, Some(advice));
                break;
            }

            let advice = format!(
                "clients can use it, but get no file of the site; to make it internal, {advice}"
            );
            cx.hint(position, message, advice);
            private_folders.push((at, folders_of_site(routes, main)));
        }
    }

    for (at, folders) in private_folders {
        if let Some(files) = &mut Arc::make_mut(&mut routes[at]).policies.files {
            Arc::make_mut(files).private_folders.extend(folders);
        }
    }
}

fn folders_of_site(routes: &[Arc<Route>], main: &Route) -> Vec<PathBuf> {
    let members = routes.iter().filter(|route| route.is_in_site_of(main));
    members.filter_map(|route| Some(route.policies.files.as_ref()?.folder.clone())).collect()
}

fn hosts(route: &Route) -> impl Iterator<Item = String> {
    route.when.host.iter().flat_map(HostPattern::entries).map(ToString::to_string)
}

/// The wildcard hosts that include `host`, the most specific first.
fn wildcards(host: &str) -> impl Iterator<Item = String> {
    host.match_indices('.').map(|(dot, _)| format!("*{}", &host[dot..]))
}

fn matches_a_host(route: &Route, main: &Route) -> bool {
    let Some(pattern) = &route.when.host else { return true };
    hosts(main).any(|host| pattern.matches(&host.replace('*', "a")))
}
