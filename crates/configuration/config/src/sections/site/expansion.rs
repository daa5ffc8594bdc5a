//! Rewrites sites as the tables of routes, pools and listeners.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use super::address::{Port, SiteAddress, host_text};
use super::listeners::{KnownListener, SiteListeners};
use super::{Generated, SITE, SiteKeys, names};
use crate::sections::listener::{LISTENER, ListenerKeys};
use crate::sections::pool::pools::{POOL, PoolKeys};
use crate::{CertificateName, PoolProtocol};
use evenkeel_policy::policies::action::tables::files::{FILES, PhpFolders};
use evenkeel_policy::policies::action::tables::php;
use evenkeel_policy::route_keys::ACTION_KEYS;
use evenkeel_policy::route_keys::{ROUTE, RouteKeys};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;
use evenkeel_schema::tree;

/// The keys of a route that a site does not take: it gets all requests that its routes leave.
const CONDITION_KEYS: [&str; 3] = [ROUTE.when.name(), ROUTE.order.name(), ROUTE.rank.name()];

/// What all sites stand for.
#[derive(Default)]
pub(in crate::sections) struct Expansion {
    pub(in crate::sections) listeners: Vec<Generated>,
    pub(in crate::sections) routes: Vec<Generated>,
    pub(in crate::sections) pools: Vec<Generated>,
}

/// A site with its own keys checked.
struct Site<'s> {
    reader: &'s Reader<'s, SiteKeys>,
    name: String,
    host: CertificateName,
    aliases: Vec<CertificateName>,
    redirect_from: Vec<CertificateName>,
    listener: KnownListener,
    /// The others that `listener` names.
    further_listeners: Vec<KnownListener>,
    port: Port,
    /// Where its routes are in the expansion.
    routes: Range<usize>,
}

impl Expansion {
    pub(in crate::sections) fn new(
        sites: &[NamedTable<'_, SiteKeys>],
        listeners: &[NamedTable<'_, ListenerKeys>],
    ) -> Self {
        let mut listeners = SiteListeners::new(listeners);
        let mut sites: Vec<_> =
            sites.iter().filter_map(|site| Site::read(site, &mut listeners)).collect();
        let mut taken = Taken::default();
        sites.retain(|site| taken.claim(site));

        let mut expansion = Self::default();
        for site in &mut sites {
            let first = expansion.routes.len();
            expansion.add_site(site);
            site.routes = first..expansion.routes.len();
            expansion.add_to_further_listeners(site);
        }
        expansion.add_https_redirects(&sites, &mut listeners);

        Self { listeners: listeners.added, ..expansion }
    }

    /// Adds a pool for each address in the `php` of these listeners' routes. A printed configuration
    /// has them among its `pools` already.
    pub(in crate::sections) fn add_php_pools<'l>(
        &mut self,
        listeners: impl Iterator<Item = &'l NamedTable<'l, ListenerKeys>>,
        pools: &[NamedTable<'_, PoolKeys>],
    ) {
        let mut known: HashSet<_> = pools.iter().map(|pool| pool.name.to_owned()).collect();
        for NamedTable { reader, .. } in listeners {
            let routes =
                reader.table.and_then(|table| table.get(LISTENER.route.name())?.data.as_array());
            let routes = routes.into_iter().flatten().filter_map(|route| route.data.as_table());

            let mut main_routes = HashMap::new();
            for route in routes {
                let site = route.get(ROUTE.site.name()).and_then(|name| name.data.as_str());
                let main = site.map(|site| *main_routes.entry(site).or_insert(route));
                note_php_folders(reader.cx, route, main);

                let Some(name) = php_address(route).map(php::pool_name) else { continue };
                if known.insert(name.clone()) {
                    self.pools.push(Generated::new(&name, implied_pool_keys(route), reader));
                }
            }
        }
    }

    fn add_site(&mut self, site: &Site<'_>) {
        let Some(written) = site.reader.table else { return };
        let routes = site.reader.tables(SITE.route);

        let mut main = main_route(&site.name, [&site.host].into_iter().chain(&site.aliases));
        let has_action =
            has_pool_keys(written) || ACTION_KEYS.iter().any(|key| written.contains_key(key));
        if !has_action {
            main.set("respond.status", 404);
        }

        // A misspelt key, which may have been meant as the action, has its own problem.
        let is_understood =
            written.members().iter().all(|key| SiteKeys::SECTION.key(&key.name).is_some());
        if !has_action && !site.reader.has_entries(SITE.route) && is_understood {
            let advice =
                "add `targets`, `files.root`, `redirect.to`, `respond.status` or a `route`";
            site.reader.cx.problem(
                &site.reader.position,
                "this site serves nothing",
                Some(advice.into()),
            );
        }
        self.add_route(site, &site.name, main, site.reader);

        for (route, name) in routes.iter().zip(names::of_routes(&site.name, written)) {
            let member = tree::Table::new().with("name", &name).with("site", &site.name);
            self.add_route(site, &name, member, route);
        }

        if !site.redirect_from.is_empty() {
            // It counts as a site, so that its hosts get certificates.
            let route = main_route(&names::of_redirect(&site.name), &site.redirect_from)
                .with_members(written, |key| key == ROUTE.issuer.name());
            let origin = format!("{{scheme}}://{}{}", host_text(&site.host), site.port.suffix());
            self.routes.push(Generated::new(
                &site.listener.name,
                redirecting(route, &origin),
                site.reader,
            ));
        }
    }

    fn add_to_further_listeners(&mut self, site: &Site<'_>) {
        for listener in &site.further_listeners {
            for index in site.routes.clone() {
                let mut copy =
                    Generated { name: listener.name.clone(), ..self.routes[index].clone() };
                if !listener.port().has_tls {
                    copy.table.remove(ROUTE.issuer.name());
                }
                self.routes.push(copy);
            }
        }
    }

    /// Adds the route that `written` describes, with these further keys, and its pool if it has one.
    fn add_route<T: Table>(
        &mut self,
        site: &Site<'_>,
        name: &str,
        mut keys: tree::Table,
        written: &Reader<'_, T>,
    ) {
        let Some(table) = written.table else { return };
        reject(written, ROUTE.site.name(), "a route belongs to the site in which it is written");

        note_php_folders(written.cx, table, site.reader.table);
        let has_php_address = php_address(table).is_some();
        if has_php_address {
            keys.set("php", true);
        }

        if has_pool_keys(table) && check_pool_keys(written) {
            let mut pool = Generated::new(name, implied_pool_keys(table), written);
            pool.table = pool.table.with_members(table, is_pool_key);
            self.pools.push(pool);
            keys.set("pool", name);
        } else if has_pool_keys(table) && !ACTION_KEYS.iter().any(|key| table.contains_key(key)) {
            // The problem has been reported, and the missing action is no second one.
            keys.set("respond.status", 404);
        }

        let mut route = Generated::new(&site.listener.name, keys, written);
        route.table = route.table.with_members(table, |key| {
            RouteKeys::SECTION.key(key).is_some() && !(has_php_address && key == ROUTE.php.name())
        });
        self.routes.push(route);
    }

    fn add_https_redirects(&mut self, sites: &[Site<'_>], listeners: &mut SiteListeners) {
        let plain_sites = sites.iter().filter(|site| site.is_on_port_80());
        let mut on_http: HashSet<_> = plain_sites.flat_map(Site::hosts).collect();

        // If a host has sites on several ports, the redirect leads to the usual one.
        let mut sites: Vec<_> = sites.iter().filter(|site| site.needs_https_redirect()).collect();
        sites.sort_by_key(|site| site.port != Port::HTTPS);
        let Some(first) = sites.first() else { return };
        let Some(listener) = listeners.by_port(Port::HTTP, first.reader) else { return };

        // One route serves any number of sites, unless the listener has other uses.
        let has_shared_route = listener.is_added
            && first.port == Port::HTTPS
            && !on_http.iter().any(|host| host.is_wildcard());
        if has_shared_route {
            let route = redirecting(tree::Table::new().with("name", "to_https"), "https://{host}");
            self.routes.push(Generated::new(&listener.name, route, first.reader));
        }

        for site in sites {
            let hosts: Vec<_> =
                site.hosts().filter(|host| on_http.insert(host)).map(host_text).collect();
            if listener.trusts_proxies && hosts.len() == site.hosts().count() {
                self.serve_behind_proxy(site, &listener);
            }
            if hosts.is_empty() || (has_shared_route && site.port == Port::HTTPS) {
                continue;
            }

            let route = tree::Table::new()
                .with("name", names::of_https_redirect(&site.name))
                .with("when.host", hosts);
            let route = redirecting(route, &format!("https://{{host}}{}", site.port.suffix()));
            self.routes.push(Generated::new(&listener.name, route, site.reader));
        }
    }

    /// Serves a site on the `plain` listener too, for the clients that use HTTPS up to a trusted proxy.
    /// A redirect would only bring them back there.
    fn serve_behind_proxy(&mut self, site: &Site<'_>, plain: &KnownListener) {
        if site.listener.may_restrict {
            return;
        }

        let copy = |route: &Generated| {
            let table = for_forwarded_https(&route.table)?;
            Some(Generated { name: plain.name.clone(), table, ..route.clone() })
        };
        let copies: Option<Vec<_>> = self.routes[site.routes.clone()].iter().map(copy).collect();
        self.routes.extend(copies.into_iter().flatten());
    }
}

impl<'s> Site<'s> {
    fn read(site: &'s NamedTable<'s, SiteKeys>, listeners: &mut SiteListeners) -> Option<Self> {
        let reader = &site.reader;
        let report =
            |error: ValueError| reader.cx.problem(&site.position, error.message, error.advice);
        let SiteAddress { host, port } = SiteAddress::parse(site.name).map_err(report).ok()?;

        for key in CONDITION_KEYS {
            reject(
                reader,
                key,
                "a site gets all requests for its hosts; write this in one of its routes",
            );
        }
        if host.is_wildcard() {
            reject(reader, SITE.redirect_from.name(), "a redirect cannot lead to a wildcard");
        }

        let names: Vec<String> = reader.get(SITE.listener);
        let named = names.iter().map(|name| listeners.by_name(name, reader));
        let mut named = named.collect::<Option<Vec<_>>>()?.into_iter();
        let (listener, port) = if reader.has(SITE.listener) {
            let Some(listener) = named.next() else {
                reject(reader, SITE.listener.name(), "name a listener, or remove this key");
                return None;
            };
            if port.is_some_and(|port| !listener.serves(port)) {
                let advice = "the listener has another scheme or port, so write only the host";
                reject(reader, SITE.listener.name(), advice);
            }
            let port = listener.port();
            (listener, port)
        } else {
            let port = port.unwrap_or(Port::HTTPS);
            (listeners.by_port(port, reader)?, port)
        };

        Some(Self {
            reader,
            name: names::of_host(&host, reader.table?),
            host,
            aliases: reader.get(SITE.aliases),
            redirect_from: reader.get(SITE.redirect_from),
            listener,
            further_listeners: named.collect(),
            port,
            routes: 0..0,
        })
    }

    fn listeners(&self) -> impl Iterator<Item = &KnownListener> {
        [&self.listener].into_iter().chain(&self.further_listeners)
    }

    fn is_on_port_80(&self) -> bool {
        self.port == Port::HTTP || self.further_listeners.iter().any(|own| own.port() == Port::HTTP)
    }

    fn hosts(&self) -> impl Iterator<Item = &CertificateName> {
        [&self.host].into_iter().chain(&self.aliases).chain(&self.redirect_from)
    }

    /// A public name on another port needs port 80 for its certificate. A local one does not, and may
    /// have that other port because the process cannot bind a low one.
    fn needs_https_redirect(&self) -> bool {
        let is_left_to_listener = self.reader.has(SITE.listener) || self.listener.has_redirect;
        let needs_port_80 =
            self.port == Port::HTTPS || !self.hosts().all(CertificateName::is_local);

        self.port.has_tls && needs_port_80 && !is_left_to_listener
    }
}

/// The names of the sites so far, and their hosts on each listener.
#[derive(Default)]
struct Taken {
    names: HashMap<String, Position>,
    hosts: HashMap<(String, CertificateName), Position>,
}

impl Taken {
    /// Returns `false`, and reports it, if an earlier site has one of its hosts or its name.
    fn claim(&mut self, site: &Site<'_>) -> bool {
        let TableReader { cx, position, .. } = &**site.reader;
        let report = |message: String, advice: &str, other: Position| {
            cx.add(
                PendingDiagnostic::new(position, message).with_advice(advice).with_related(&other),
            );
        };

        for host in site.hosts() {
            for listener in site.listeners() {
                let key = (listener.name.clone(), host.clone());
                if let Some(other) = self.hosts.insert(key, position.clone()) {
                    report(
                        format!("the host {host} is named twice"),
                        "keep it in one place",
                        other,
                    );
                    return false;
                }

                if listener.port().has_tls {
                    cx.site_hosts.borrow_mut().insert(host.to_string(), position.clone());
                }
            }
        }

        let Some(other) = self.names.insert(site.name.clone(), position.clone()) else {
            return true;
        };
        report(
            format!("two sites are called {:?}", site.name),
            "give one of them another `name`",
            other,
        );
        false
    }
}

fn main_route<'h>(name: &str, hosts: impl IntoIterator<Item = &'h CertificateName>) -> tree::Table {
    let hosts: Vec<_> = hosts.into_iter().map(host_text).collect();
    tree::Table::new().with("name", name).with("site", name).with("when.host", hosts)
}

/// The same route for the requests with `X-Forwarded-Proto: https`; `None` if its `when` is invalid.
fn for_forwarded_https(route: &tree::Table) -> Option<tree::Table> {
    let when = route.get(ROUTE.when.name())?.data.as_table()?;
    let mut copy = route.clone();
    copy.remove(ROUTE.issuer.name());
    if !when.contains_key("handed_over") {
        copy.set("when.header.x-forwarded-proto", "https");
    }
    Some(copy)
}

fn redirecting(route: tree::Table, origin: &str) -> tree::Table {
    route.with("redirect.to", format!("{origin}{{path}}{{query}}")).with("redirect.status", 308)
}

fn is_pool_key(key: &str) -> bool {
    PoolKeys::SECTION.key(key).is_some()
}

fn has_pool_keys(table: &tree::Table) -> bool {
    php_address(table).is_some() || table.members().iter().any(|key| is_pool_key(&key.name))
}

fn has_php(route: &tree::Table) -> bool {
    route.get(ROUTE.php.name()).is_some_and(|php| php.data.as_bool() != Some(false))
}

/// A route of a site may have its own `php`, its own `files`, or parts of those of `site`.
fn note_php_folders(cx: &ReadContext<'_>, route: &tree::Table, site: Option<&tree::Table>) {
    let files = |own: &tree::Table| own.get(ROUTE.files.name())?.data.as_table().cloned();
    let (own, inherited) = (files(route), site.and_then(files));
    let has_root = own.as_ref().is_some_and(|files| files.contains_key(FILES.root.name()));

    if has_php(route) || route.contains_key(ROUTE.fastcgi.name()) {
        PhpFolders::note_php(cx);
    }
    if has_php(route) || !has_root && site.is_some_and(has_php) {
        let inherited = inherited.filter(|_| !has_root);
        own.iter().chain(&inherited).for_each(|files| PhpFolders::add(cx, files));
    }
}

fn php_address(route: &tree::Table) -> Option<&str> {
    route.get(ROUTE.php.name())?.data.as_str().filter(|text| php::is_address(text))
}

/// What `php` says about the route's own pool.
fn implied_pool_keys(route: &tree::Table) -> tree::Table {
    let mut keys = tree::Table::new();
    if has_php(route) && !route.contains_key(POOL.protocol.name()) {
        keys.set(POOL.protocol.name(), PoolProtocol::FastCgi.as_str());
    }
    if let Some(address) = php_address(route) {
        keys.set(POOL.targets.name(), vec![address.to_owned()]);
    }
    keys
}

/// Whether the keys of a pool make one here. Reports why not.
fn check_pool_keys<T: Table>(written: &Reader<'_, T>) -> bool {
    let Some(table) = written.table else { return false };
    let problems = written.cx.count();

    // It is easily taken for the site's own TLS.
    let tls = table.get(POOL.tls.name()).map(|tls| &tls.data);
    let has_certificates = tls
        .and_then(tree::Data::as_table)
        .is_some_and(|tls| tls.contains_key("certificates") || tls.contains_key("automatic"));
    if has_certificates || tls.and_then(tree::Data::as_bool) == Some(false) {
        let advice = "`tls` in a site configures TLS to its targets; write [site.\"http://HOST\"] for plain HTTP, and your own certificates in a listener on the site's port, such as [listener.https] with bind = \":443\", protocol = \"http\" and tls.certificates = \"cert.pem\"";
        reject(written, POOL.tls.name(), advice);
        return false;
    }

    if php_address(table).is_some() {
        for key in
            [POOL.targets.name(), POOL.discover.name(), ROUTE.pool.name(), ROUTE.split.name()]
        {
            reject(
                written,
                key,
                "`php` has an address already; remove this key, or write php = true",
            );
        }
    } else if table.contains_key(POOL.targets.name()) || table.contains_key(POOL.discover.name()) {
        for action in
            [ROUTE.pool.name(), ROUTE.split.name(), ROUTE.respond.name(), ROUTE.redirect.name()]
        {
            reject(
                written,
                action,
                "these requests already go to `targets` or `discover`; keep only one of the two \
                 destinations",
            );
        }
    } else {
        for key in table.members().iter().filter(|key| is_pool_key(&key.name)) {
            reject(
                written,
                &key.name,
                "it is a key of a pool, and needs `targets` or `discover` beside it",
            );
        }
    }

    written.cx.count() == problems
}

/// Reports a key if it is set.
fn reject<T: Table>(written: &Reader<'_, T>, name: &str, advice: &str) {
    if written.contains(name)
        && let Some(key) = T::SECTION.key(name).map(Key::<T, ()>::new)
    {
        written.conflict(key, format!("`{name}` cannot be used here"), advice);
    }
}
