//! Routes that are written as a `[site."HOST"]`.

use evenkeel_config::CertificateName;
use evenkeel_route::HostPattern;

use crate::output::route_blocks;
use crate::pattern::Pattern;
use crate::request_set::Field;
use crate::routes::{Route, rate_limits};
use crate::statement::Line;
use crate::table::{Block, Header, Origin, Style, Table};
use crate::values::list;

/// The most entries of `aliases` with the host.
const MAX_ENTRIES: usize = 64;

/// The keys that are written once, if all routes of a site have the same.
const SHARED: [&str; 11] = [
    key!("allow"),
    key!("deny"),
    key!("basic_auth"),
    key!("forward_auth"),
    key!("headers.request"),
    key!("headers"),
    key!("compress"),
    key!("max_body_bytes"),
    key!("errors"),
    key!("timeouts"),
    key!("buffer"),
];
/// The keys that a route with an action of its own does not inherit.
const NOT_INHERITED: [&str; 9] = [
    key!("pool"),
    key!("respond"),
    key!("redirect"),
    key!("files"),
    key!("php"),
    key!("fastcgi"),
    key!("rewrite"),
    key!("accel_redirect"),
    key!("next_route"),
];

#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) header: String,
    /// Its host, and then its aliases.
    pub(crate) hosts: Vec<String>,
    pub(crate) name: Option<String>,
    pub(crate) line: Line,
    /// Those that are about its hosts.
    pub(crate) keys: Table,
    /// Each has all its keys. The last takes all requests.
    pub(crate) routes: Vec<Route>,
    /// Whether the keys that all routes have are written once.
    pub(crate) shares_keys: bool,
    /// Otherwise, it finds its listener by its port, and adds a redirect to HTTPS.
    pub(crate) names_listener: bool,
}

/// Keeps routes with `order` from taking the requests of a more specific site. `others` are the routes
/// for any host.
pub(crate) fn separate(sites: &mut [Site], others: &mut [Route]) {
    let has_order = |routes: &[Route]| routes.iter().any(|route| route.order.is_some());
    sites.sort_by_key(Site::breadth);
    let broadest = sites.iter().rfind(|site| has_order(&site.routes)).map_or(0, Site::breadth);
    let broadest = if has_order(others) { usize::MAX } else { broadest };

    let mut taken = 0;
    for level in sites.chunk_by_mut(|one, other| one.breadth() == other.breadth()) {
        let needs_order = level[0].breadth() < broadest;
        let last = level
            .iter()
            .flat_map(|site| &site.routes)
            .filter_map(|route| route.order)
            .max()
            .unwrap_or(0)
            + 1;

        for site in level {
            // The check of a configuration rejects a guarded site that any route comes before.
            site.shares_keys = !needs_order;
            for route in site.routes.iter_mut().filter(|route| !route.when.is_handed_over) {
                route.order =
                    route.order.or(needs_order.then_some(last)).map(|order| taken + order);
            }
        }
        taken += last;
    }

    others.iter_mut().filter_map(|route| route.order.as_mut()).for_each(|order| *order += taken);
}

impl Site {
    pub(crate) fn can_have_alias(&self, other: &Self) -> bool {
        let is_alike =
            |(own, theirs): (&Route, &Route)| own.when == theirs.when && own.table == theirs.table;

        self.hosts.len() < MAX_ENTRIES
            && self.breadth() == other.breadth()
            && self.keys == other.keys
            && self.routes.len() == other.routes.len()
            && self.routes.iter().zip(&other.routes).all(is_alike)
    }

    /// The same routes for a listener.
    pub(crate) fn expanded(&self) -> Vec<Route> {
        let (mut all, matched): (Vec<_>, Vec<_>) =
            self.routes.iter().cloned().partition(|route| route.when.is_handed_over);

        for host in &self.hosts {
            let hosts = host_pattern(host);
            for mut route in matched.iter().cloned() {
                route.when.texts.entry(Field::Host).or_insert_with(|| hosts.clone());
                route.table.cite(&self.line);
                self.add_host_keys(&mut route);
                all.push(route);
            }
        }
        all
    }

    /// `position` is that of its listener in the draft, and its own in the listener. `counterpart` is
    /// the same site on another listener, whose header and name it takes.
    pub(crate) fn blocks(
        &self,
        listener: &str,
        counterpart: Option<(&Self, &str)>,
        position: (usize, usize),
        style: Style,
    ) -> Vec<Block> {
        let mut routes = self.routes.clone();
        let shared =
            if self.shares_keys { take_shared_keys(&mut routes) } else { Table::default() };

        let mut main = Table::default();
        main.cite(&self.line);
        let Self { header, name, .. } = counterpart.map_or(self, |(site, _)| site);
        name.iter().for_each(|name| main.set(key!("name"), name, &self.line));
        if let Some((_, other)) = counterpart {
            main.set(key!("listener"), list([other, listener]), &self.line);
        } else if self.names_listener {
            main.set(key!("listener"), listener, &self.line);
        }
        if self.hosts.len() > 1 {
            main.set(key!("aliases"), list(&self.hosts[1..]), &self.line);
        }
        main.extend(&self.keys);

        let is_plain = |last: &mut Route| {
            let mut inherited = last.table.clone();
            NOT_INHERITED.iter().for_each(|path| inherited.unset(path));
            last.order.is_none() && inherited == Table::default()
        };
        let has_one_route = routes.len() == 1;
        if let Some(last) =
            routes.pop_if(|last| is_plain(last) || (has_one_route && last.order.is_none()))
        {
            main.extend(&last.table);
        }
        main.extend(&shared);

        for route in &mut routes {
            self.add_host_keys(route);
        }

        let main = Block {
            origin: Origin::Site { listener: position.0, site: position.1 },
            ..main.block(Header::Site(header.clone()), style)
        };
        let others = route_blocks(
            &Header::SiteRoute(header.clone()),
            &routes,
            (position.0, Some(position.1)),
            style,
        );
        std::iter::once(main).chain(others).collect()
    }

    /// A host that a route names gets a certificate of its own, so the route needs the site's issuer.
    fn add_host_keys(&self, route: &mut Route) {
        let patterns = route.when.host_pattern();
        let mut hosts = patterns.iter().flat_map(HostPattern::entries);
        if hosts.any(|host| CertificateName::new(&host.to_string()).is_some()) {
            route.table.extend(&self.keys);
        }
    }

    /// Zero for an exact host. The fewer labels a wildcard has, the broader it is.
    fn breadth(&self) -> usize {
        let host = &self.hosts[0];
        if host.starts_with('*') { usize::MAX - host.split('.').count() } else { 0 }
    }
}

fn take_shared_keys(routes: &mut [Route]) -> Table {
    let mut shared = rate_limits::take_for_site(routes);

    for path in SHARED {
        // A local response is not compressed, and waits for no target.
        let is_affected = |route: &&Route| {
            ![key!("compress"), key!("timeouts"), key!("buffer")].contains(&path)
                || route.table.has(key!("pool"))
                || route.table.has(key!("files"))
        };
        let parts: Vec<_> =
            routes.iter().filter(is_affected).map(|route| route.table.copy_within(path)).collect();
        let Some(first) = parts.first() else { continue };

        if routes.len() == 1 || (!first.uses_groups() && parts.iter().all(|part| part == first)) {
            shared.extend(first);
            routes.iter_mut().for_each(|route| route.table.take(path).mark_cited());
        }
    }
    shared
}

/// The hosts that a site's host or wildcard stands for.
pub(crate) fn host_pattern(host: &str) -> Pattern {
    host.strip_prefix('*')
        .map_or(Pattern::exact(host, false), |parent| Pattern::around("", parent, false))
}
