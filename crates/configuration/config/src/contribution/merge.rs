//! Keeps the objects of all sources with the results of their checks, and merges them into a
//! configuration.

use std::collections::HashSet;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};

use evenkeel_route::RouteConditions;
use evenkeel_types::Reason;

use super::check::{self, CheckedRoute, ListenerContext};
use super::files::{MemoryFiles, ReadAuthorities, RestrictedSource};
use super::listener::{self, CheckedListener, ContributedListener};
use super::objects::{ContributedCertificate, ContributedPool, ContributedRoute, Contribution};
use super::outranked::Competitor;
use super::priority;
use super::rejection::Rejection;
use super::substitute::{Substitute, substitute};
use crate::sections::top_level::{check_listener_pool, check_route_pool};
use crate::{
    Action, Config, Extensions, Firewall, Listener, LoginProvider, Pool, Protocol, Route, Service,
    TlsFiles,
};
use evenkeel_policy::origin::{ObjectKind, Origin};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::limits::{MAX_LISTENERS, MAX_POOLS, MAX_ROUTES};
use evenkeel_schema::read::ReadContext;

/// Each merge hashes the names and conditions of all routes, which SipHash would dominate.
type HashMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;

/// The contributions of all sources.
///
/// An object is read once, and again only when it changes, or when the protocol or `jwt` of a
/// route's listener, a firewall or a login does. Conflicts are found anew in each merge, by one hash lookup
/// per name.
#[derive(Debug, Clone, Default)]
pub struct Contributions {
    /// In the order in which they first contributed.
    sources: Vec<SourceObjects>,
    /// The extensions that the objects were read with.
    extensions: Extensions,
    /// The firewalls that the routes were read with.
    firewalls: Vec<Arc<Firewall>>,
    /// The logins that the routes were read with.
    logins: Vec<Arc<LoginProvider>>,
    authorities: Option<ReadAuthorities>,
    /// How many times an object was read.
    pub(super) reads: usize,
}

/// A configuration with contributions.
#[derive(Debug, Clone)]
pub struct Merged {
    /// The base, with the accepted routes and pools after its own. Each has its `origin`, and is
    /// the same `Arc` in every merge until it is read again.
    pub config: Config,
    /// All contributed certificates, not checked yet.
    pub certificates: Vec<(Origin, ContributedCertificate)>,
    /// The TLS settings of the accepted listeners.
    pub tls_files: Vec<Arc<TlsFiles>>,
    /// The objects that are not in `config`, and the routes that lose requests to a guard.
    pub rejected: Vec<Rejection>,
}

#[derive(Debug, Clone)]
struct SourceObjects {
    name: Arc<str>,
    listeners: Vec<Entry<ContributedListener, Result<CheckedListener, Rejection>>>,
    routes: Vec<Entry<ContributedRoute, RouteResult>>,
    pools: Vec<Entry<ContributedPool, Result<Arc<Pool>, Rejection>>>,
    certificates: Vec<ContributedCertificate>,
}

/// An object, and the result of reading it, if it has been read.
type Entry<O, R> = (Arc<O>, Option<R>);

/// The result of reading a route, and what it was read for.
#[derive(Debug, Clone)]
struct RouteResult {
    context: ListenerContext,
    checked: Result<CheckedRoute, Rejection>,
    /// Read when it is first needed.
    substitute: OnceLock<Option<Substitute>>,
}

impl Contributions {
    /// No contributions yet. `authorities` reads the certificates that the system trusts, as PEM,
    /// for pools with TLS; with [`Default`], such pools are rejected.
    pub fn new(authorities: fn() -> Result<String, String>) -> Self {
        Self { authorities: Some(authorities), ..Self::default() }
    }

    /// Replaces all objects of a source.
    pub fn set(&mut self, source: &str, contribution: Contribution) {
        let Contribution { listeners, routes, pools, certificates } = contribution;
        let index = self.sources.iter().position(|known| *known.name == *source);
        let old = index.map(|index| self.sources.remove(index));
        let (old_listeners, old_routes, old_pools) =
            old.map(|old| (old.listeners, old.routes, old.pools)).unwrap_or_default();
        let objects = SourceObjects {
            name: source.into(),
            listeners: with_known_results(listeners, old_listeners),
            routes: with_known_results(routes, old_routes),
            pools: with_known_results(pools, old_pools),
            certificates,
        };
        self.sources.insert(index.unwrap_or(self.sources.len()), objects);
    }

    /// Removes a source with all its objects.
    pub fn remove(&mut self, source: &str) {
        self.sources.retain(|known| *known.name != *source);
    }

    /// Adds every valid object to `base`, a configuration without contributions. In a conflict,
    /// `base` wins, then the earlier source, then the earlier object.
    pub fn merge(&mut self, base: &Config) -> Merged {
        if self.extensions != base.extensions {
            self.extensions = base.extensions.clone();
            for source in &mut self.sources {
                source.listeners.iter_mut().for_each(|(_, result)| *result = None);
                source.routes.iter_mut().for_each(|(_, result)| *result = None);
                source.pools.iter_mut().for_each(|(_, result)| *result = None);
            }
        }
        if self.firewalls != base.firewalls || self.logins != base.logins {
            self.firewalls.clone_from(&base.firewalls);
            self.logins.clone_from(&base.logins);
            let routes = self.sources.iter_mut().flat_map(|source| &mut source.routes);
            routes.for_each(|(_, result)| *result = None);
        }

        let access = RestrictedSource {
            extensions: &base.extensions,
            authorities: self.authorities,
            files: None,
        };
        let cx = ReadContext::new(&access, crate::all_sections);
        Firewall::offer_to_contributions(&cx, &base.firewalls);
        LoginProvider::offer_to_contributions(&cx, &base.logins);

        let mut merge = Merge::new(&cx, access, base);
        // Pools come first, since a route may use those of a later source.
        let mut sources = Vec::new();
        let mut all_listeners = Vec::new();
        for SourceObjects { name, listeners, routes, pools, certificates } in &mut self.sources {
            let mut rejected_pools = HashSet::new();
            for (object, result) in pools {
                let origin = origin(name, ObjectKind::Pool, &object.object);
                if let Err(rejection) = merge.add_pool(object, origin, result) {
                    rejected_pools.insert(object.name.as_str());
                    merge.rejected.push(rejection);
                }
            }
            merge.certificates.extend(certificates.iter().map(|one| {
                (origin(name, ObjectKind::Certificate, &one.name().into()), one.clone())
            }));
            sources.push((&*name, routes, rejected_pools));
            all_listeners.extend(listeners.iter_mut().map(|entry| (&*name, entry)));
        }
        for (name, (object, result)) in all_listeners {
            let origin = origin(name, ObjectKind::Listener, &object.object);
            let added = merge.add_listener(object, &origin, result);
            merge.rejected.extend(added.err());
        }
        let routes: usize = sources.iter().map(|(_, routes, _)| routes.len()).sum();
        merge.expected_routes = routes / merge.listeners.len().max(1);
        for (name, routes, rejected_pools) in sources {
            for (object, result) in routes {
                let origin = origin(name, ObjectKind::Route, &object.object);
                let added = merge.add_route(object, &origin, result, &rejected_pools);
                merge.rejected.extend(added.err());
            }
        }
        self.reads += merge.reads;
        merge.finish()
    }
}

fn origin(source: &Arc<str>, kind: ObjectKind, name: &Arc<str>) -> Origin {
    Origin::new(Arc::clone(source), kind, Arc::clone(name))
}

/// The objects, each with the result of an equal one in `entries`.
fn with_known_results<O: Eq + Hash, R: Clone>(
    objects: Vec<Arc<O>>,
    mut entries: Vec<Entry<O, R>>,
) -> Vec<Entry<O, R>> {
    // Mostly, one object differs, and the others need not be hashed.
    let is_same = |((old, _), new): &(&Entry<O, R>, &Arc<O>)| old == *new;
    let before = entries.iter().zip(&objects).take_while(is_same).count();
    let from_end = entries[before..].iter().rev().zip(objects[before..].iter().rev());
    let after = from_end.take_while(is_same).count();
    let known: HashMap<_, _> = entries.drain(before..entries.len() - after).collect();
    let changed = &objects[before..objects.len() - after];
    let entry = |object| (Arc::clone(object), known.get(object).cloned().flatten());
    entries.splice(before..before, changed.iter().map(entry));
    // Equal objects are not kept twice.
    entries.iter_mut().zip(objects).for_each(|((old, _), new)| *old = new);
    entries
}

/// One merge in progress.
struct Merge<'m> {
    cx: &'m ReadContext<'m>,
    access: RestrictedSource<'m>,
    base: &'m Config,
    listeners: HashMap<&'m str, &'m Listener>,
    added_listeners: Vec<&'m CheckedListener>,
    /// Only for listeners that contributed routes name.
    routes: HashMap<&'m str, ListenerRoutes<'m>>,
    /// The routes with a guard precedence, by their listeners.
    competitors: HashMap<&'m str, Vec<Competitor<'m>>>,
    route_count: usize,
    /// How many routes a listener gets on average.
    expected_routes: usize,
    pools: HashMap<&'m str, &'m Pool>,
    added_pools: Vec<Arc<Pool>>,
    certificates: Vec<(Origin, ContributedCertificate)>,
    rejected: Vec<Rejection>,
    reads: usize,
}

/// The routes of one listener so far.
#[derive(Default)]
struct ListenerRoutes<'m> {
    by_label: HashMap<&'m str, &'m Route>,
    /// Each with its priority.
    by_conditions: HashMap<Unordered<'m>, (&'m Route, Option<i64>)>,
    added: Vec<Arc<Route>>,
}

impl<'m> Merge<'m> {
    fn new(cx: &'m ReadContext<'m>, access: RestrictedSource<'m>, base: &'m Config) -> Self {
        Self {
            cx,
            access,
            added_listeners: Vec::new(),
            base,
            listeners: base.listeners.iter().map(|one| (one.name.as_str(), &**one)).collect(),
            routes: HashMap::default(),
            competitors: HashMap::default(),
            route_count: base.listeners.iter().map(|listener| listener.routes().len()).sum(),
            expected_routes: 0,
            pools: base.pools.iter().map(|pool| (pool.name.as_str(), &**pool)).collect(),
            added_pools: Vec::new(),
            certificates: Vec::new(),
            rejected: Vec::new(),
            reads: 0,
        }
    }

    /// Reads an object. One with files gets a context of its own, which caches them by name.
    fn read<T>(&mut self, files: &MemoryFiles, read: impl FnOnce(&ReadContext<'_>) -> T) -> T {
        self.reads += 1;
        if files.0.is_empty() {
            return read(self.cx);
        }

        let source = RestrictedSource { files: Some(files), ..self.access };
        let cx = ReadContext::new(&source, crate::all_sections);
        Firewall::offer_to_contributions(&cx, &self.base.firewalls);
        LoginProvider::offer_to_contributions(&cx, &self.base.logins);
        read(&cx)
    }

    fn add_listener(
        &mut self,
        object: &ContributedListener,
        origin: &Origin,
        result: &'m mut Option<Result<CheckedListener, Rejection>>,
    ) -> Result<(), Rejection> {
        let reject = |key, message: String| Rejection::new(origin.clone(), key, &message);
        let result: &Result<_, _> = result.get_or_insert_with(|| {
            self.read(&object.files, |cx| listener::check(cx, object, origin))
        });
        let checked = result.as_ref().map_err(Clone::clone)?;
        let own = &*checked.listener;
        if let Some(other) = self.listeners.get(own.name.as_str()) {
            let owner = owner(other.origin.as_ref());
            return Err(reject("name", format!("the name {:?} is taken by {owner}", object.name)));
        }
        if self.listeners.len() >= MAX_LISTENERS {
            let message =
                format!("there are already {MAX_LISTENERS} listeners, which is the limit");
            return Err(Rejection::of_limit(origin.clone(), "name", &message));
        }
        for port in listener::ports(own) {
            let mut others = self.listeners.values();
            if let Some(other) = others.find(|other| listener::ports(other).any(|one| one == port))
            {
                let message = format!("the listener {:?} has port {}", other.name.as_str(), port.0);
                return Err(reject("bind", message));
            }
        }
        if let Some(name) = own.pool() {
            let missing = || reject("pool", format!("there is no pool {:?}", name.as_str()));
            let pool = self.pools.get(name.as_str()).ok_or_else(missing)?;
            check_listener_pool(self.cx, &Position::default(), own.protocol(), pool);
            Rejection::take(self.cx, origin, &object.keys)?;
        }
        self.listeners.insert(own.name.as_str(), own);
        self.added_listeners.push(checked);
        Ok(())
    }

    fn add_pool(
        &mut self,
        object: &ContributedPool,
        origin: Origin,
        result: &'m mut Option<Result<Arc<Pool>, Rejection>>,
    ) -> Result<(), Rejection> {
        let result: &Result<_, _> = result
            .get_or_insert_with(|| self.read(&object.files, |cx| check::pool(cx, object, &origin)));
        let pool = result.as_ref().map_err(Clone::clone)?;
        if let Some(other) = self.pools.get(pool.name.as_str()) {
            let owner = owner(other.origin.as_ref());
            let message = format!("the name {:?} is taken by {owner}", object.name);
            return Err(Rejection::new(origin, "name", &message));
        }
        if self.pools.len() >= MAX_POOLS {
            let message = format!("there are already {MAX_POOLS} pools, which is the limit");
            return Err(Rejection::of_limit(origin, "name", &message));
        }
        self.pools.insert(pool.name.as_str(), pool);
        self.added_pools.push(Arc::clone(pool));
        Ok(())
    }

    /// `rejected_pools` are those of the route's source.
    fn add_route(
        &mut self,
        object: &'m ContributedRoute,
        origin: &Origin,
        result: &'m mut Option<RouteResult>,
        rejected_pools: &HashSet<&str>,
    ) -> Result<(), Rejection> {
        let reject = |key, message: String| Rejection::new(origin.clone(), key, &message);
        let name = object.listener.as_str();
        let listener = self.listeners.get(name).copied();
        let listener =
            listener.ok_or_else(|| reject("listener", format!("there is no listener {name:?}")))?;
        let protocol = listener.protocol();
        if !matches!(protocol, Protocol::Http | Protocol::Tcp) {
            let message = format!("a listener with protocol {:?} has no routes", protocol.as_str());
            return Err(reject("listener", message));
        }
        let context = ListenerContext { protocol, jwt: listener.jwt().cloned() };
        let known = result.take().filter(|known| known.context == context);
        let known = known.unwrap_or_else(|| {
            let checked = self.read(&object.files, |cx| check::route(cx, object, origin, &context));
            RouteResult { context, checked, substitute: OnceLock::new() }
        });
        let RouteResult { context, checked, substitute: cached } = &*result.insert(known);
        let added = checked.as_ref().map_err(Clone::clone).and_then(|checked| {
            self.check_pools(checked, protocol, origin, rejected_pools);
            Rejection::take(self.cx, origin, &object.keys)?;
            let priority = object.precedence.as_ref().and_then(|own| own.priority);
            self.insert_route(listener, &checked.route, priority, origin)
        });

        let competitor = if let (Ok(()), Ok(checked)) = (&added, checked) {
            Competitor::valid(object, &checked.route)
        } else if let Some(Substitute { route, is_incomplete }) =
            cached.get_or_init(|| substitute(self.cx, object, origin, context))
        {
            if !object.precedence.as_ref().is_some_and(|own| own.is_overlap_only) {
                // It is not needed if another route has its conditions.
                let _ = self.insert_route(listener, route, None, origin);
            }
            Competitor::new(object, route, *is_incomplete)
        } else {
            None
        };
        if let Some(competitor) = competitor {
            self.competitors.entry(listener.name.as_str()).or_default().push(competitor);
        }
        added
    }

    fn insert_route(
        &mut self,
        listener: &'m Listener,
        route: &'m Arc<Route>,
        priority: Option<i64>,
        origin: &Origin,
    ) -> Result<(), Rejection> {
        let reject = |key, message: String| Rejection::new(origin.clone(), key, &message);
        // A substitute has no filters, and must not be what the limit leaves out.
        if self.route_count >= MAX_ROUTES && route.action != Action::Reject(Reason::RouteInvalid) {
            let message = format!("there are already {MAX_ROUTES} routes, which is the limit");
            return Err(Rejection::of_limit(origin.clone(), "name", &message));
        }
        let routes = self.routes.entry(listener.name.as_str());
        let routes = routes.or_insert_with(|| ListenerRoutes::of(listener, self.expected_routes));
        routes.add(route, priority).map_err(|(key, message)| reject(key, message))?;
        self.route_count += 1;
        Ok(())
    }

    /// Reports the pools of a route that are missing, rejected or unsuitable.
    fn check_pools(
        &self,
        checked: &CheckedRoute,
        protocol: Protocol,
        origin: &Origin,
        rejected_pools: &HashSet<&str>,
    ) {
        for using in checked.uses.iter() {
            let name = using.name.as_str();
            let pool = self.pools.get(name);
            let source = pool.and_then(|pool| pool.origin.as_ref()).map(|origin| &origin.source);
            // A pool that lost its name to another owner must not send its traffic there.
            if rejected_pools.contains(name) && source != Some(&origin.source) {
                self.cx.problem(&using.position, format!("the pool {name:?} was rejected"), None);
            } else if let Some(pool) = pool {
                check_route_pool(self.cx, &using.position, protocol, &checked.route, pool);
            } else {
                check::missing_pool(self.cx, using);
            }
        }
    }

    fn finish(mut self) -> Merged {
        let mut config = self.base.clone();
        config.pools.extend(self.added_pools);
        config.listeners.extend(self.added_listeners.iter().map(|one| Arc::clone(&one.listener)));
        let tls_files =
            self.added_listeners.iter().filter_map(|one| one.tls_files.clone()).collect();
        for listener in &mut config.listeners {
            let routes = self.routes.remove(listener.name.as_str());
            let Some(mut routes) = routes else { continue };
            if let Some(competitors) = self.competitors.get(listener.name.as_str()) {
                self.rejected.extend(priority::resolve(listener, competitors, &mut routes.added));
            }
            if routes.added.is_empty() {
                continue;
            }

            match &mut Arc::make_mut(listener).service {
                Service::Http(http) => Arc::make_mut(http).routes.extend(routes.added),
                Service::Tcp(tcp) => tcp.routes.extend(routes.added),
                Service::Dns(_) | Service::Dsr(_) | Service::Udp(_) | Service::Tunnel(_) => {}
            }
        }
        Merged { config, tls_files, certificates: self.certificates, rejected: self.rejected }
    }
}

impl<'m> ListenerRoutes<'m> {
    fn of(listener: &'m Listener, expected: usize) -> Self {
        let routes = || listener.routes().iter().map(|route| &**route);
        let mut own = Self {
            by_label: routes().map(|route| (&*route.label, route)).collect(),
            by_conditions: routes().map(|route| (Unordered(&route.when), (route, None))).collect(),
            added: Vec::with_capacity(expected),
        };
        own.by_label.reserve(expected);
        own.by_conditions.reserve(expected);
        own
    }

    /// Adds a route, or returns the key that conflicts with an earlier route, and a message.
    fn add(
        &mut self,
        route: &'m Arc<Route>,
        priority: Option<i64>,
    ) -> Result<(), (&'static str, String)> {
        if let Some(other) = self.by_label.get(&*route.label) {
            let owner = owner(other.origin.as_ref());
            return Err(("name", format!("the name {:?} is taken by {owner}", route.label)));
        }
        let conditions = Unordered(&route.when);
        let (other, other_priority) =
            *self.by_conditions.entry(conditions).or_insert((route, priority));
        let is_decided = priority.zip(other_priority).is_some_and(|(own, other)| own != other);
        if !std::ptr::eq(other, &**route) && !is_decided {
            let owner = owner(other.origin.as_ref());
            let message =
                format!("the route {:?} of {owner} has the same conditions", other.shown_label());
            return Err(("when", message));
        }
        self.by_label.insert(&route.label, route);
        self.added.push(Arc::clone(route));
        Ok(())
    }
}

/// Routes that differ only in `order` or `rank` conflict too, as in the file.
struct Unordered<'m>(&'m RouteConditions);

impl<'m> Unordered<'m> {
    fn key(&self) -> impl Hash + Eq + use<'m> {
        let RouteConditions {
            order: _,
            rank: _,
            overrides_default: _,
            is_handed_over,
            host,
            path,
            methods,
            headers,
            query,
            cookies,
            from,
            alpn,
            random_below,
            constraints,
        } = self.0;
        (
            is_handed_over,
            host,
            path,
            methods,
            headers,
            query,
            cookies,
            from,
            alpn,
            random_below,
            constraints,
        )
    }
}

impl Hash for Unordered<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

impl PartialEq for Unordered<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Unordered<'_> {}

fn owner(origin: Option<&Origin>) -> String {
    origin.map_or_else(|| "the configuration file".to_owned(), ToString::to_string)
}
