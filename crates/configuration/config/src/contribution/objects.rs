//! The objects that a source contributes, and their constructors.

use std::fmt;
use std::sync::Arc;

use evenkeel_route::{Constraint, UrlReplacement};
use evenkeel_types::Reason;

use super::files::MemoryFiles;
use super::handshake::ContributedHandshake;
use super::listener::ContributedListener;
use super::literal::{self, escape_template};
use super::precedence::GuardPrecedence;
use crate::Target;
use evenkeel_schema::tree::{Table, Value};

/// The complete set of objects of one source.
///
/// Order matters only in a conflict, where the earlier object wins. Objects are shared, so a clone
/// is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contribution {
    pub(super) listeners: Vec<Arc<ContributedListener>>,
    pub(super) routes: Vec<Arc<ContributedRoute>>,
    pub(super) pools: Vec<Arc<ContributedPool>>,
    pub(super) certificates: Vec<ContributedCertificate>,
}

impl Contribution {
    /// An empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a listener. Routes and certificates of any source may name it.
    pub fn add_listener(&mut self, mut listener: ContributedListener) -> &mut Self {
        listener.keys.number();
        self.listeners.push(Arc::new(listener));
        self
    }

    /// Adds a route. Its pools may come from this source, another source or the file.
    pub fn add_route(&mut self, route: ContributedRoute) -> &mut Self {
        self.add_shared_route(route.into())
    }

    /// Adds a route that the source keeps for its next contributions.
    pub fn add_shared_route(&mut self, route: SharedRoute) -> &mut Self {
        self.routes.push(route.0);
        self
    }

    /// Adds a pool.
    pub fn add_pool(&mut self, mut pool: ContributedPool) -> &mut Self {
        pool.keys.number();
        self.pools.push(Arc::new(pool));
        self
    }

    /// Adds a certificate.
    pub fn add_certificate(&mut self, certificate: ContributedCertificate) -> &mut Self {
        self.certificates.push(certificate);
        self
    }
}

/// A route for an HTTP or TCP listener: conditions, and exactly one action.
///
/// Methods take literal text, in which `*`, `~`, `{` and `$` are ordinary characters. Only the
/// methods named `*_pattern`, and [`set`](Self::set), take the syntax of the configuration file.
/// No method fails: an invalid value rejects the route when it is contributed. If it has
/// access rules, it then keeps its conditions and rejects its requests with `route-invalid`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[must_use]
pub struct ContributedRoute {
    pub(super) object: Arc<str>,
    pub(super) listener: String,
    pub(super) keys: Table,
    /// The first literal that cannot be written as a pattern: its key, and a message.
    pub(super) invalid: Option<(&'static str, String)>,
    pub(super) files: MemoryFiles,
    pub(super) rejects: Option<Reason>,
    /// With its host.
    pub(super) handshake: Option<(Box<str>, ContributedHandshake)>,
    pub(super) fails_closed: bool,
    pub(super) precedence: Option<Arc<GuardPrecedence>>,
    pub(super) constraints: Vec<Constraint>,
    pub(super) url_replacement: Option<Arc<UrlReplacement>>,
}

/// A finished route. Its clones are recognised as unchanged without comparing their keys.
#[derive(Debug, Clone)]
pub struct SharedRoute(Arc<ContributedRoute>);

impl From<ContributedRoute> for SharedRoute {
    fn from(mut route: ContributedRoute) -> Self {
        route.keys.number();
        Self(Arc::new(route))
    }
}

impl From<SharedRoute> for ContributedRoute {
    fn from(route: SharedRoute) -> Self {
        Arc::unwrap_or_clone(route.0)
    }
}

/// Why a [`ContributedRoute`] rejects its requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RejectWith {
    /// `no-route` (404): keeps less specific routes from serving them.
    NoRoute,
    /// `route-invalid` (503).
    RouteInvalid,
    /// `backend-invalid` (500).
    BackendInvalid,
}

impl ContributedRoute {
    /// A route without conditions. Logs and metrics show its name, which must be unique in the
    /// listener and follow the rules for names in the file.
    pub fn new(name: &str, listener: &str) -> Self {
        let keys = Table::new().with("name", name);
        Self {
            object: name.into(),
            listener: listener.to_owned(),
            keys,
            invalid: None,
            files: MemoryFiles::default(),
            rejects: None,
            handshake: None,
            fails_closed: false,
            precedence: None,
            constraints: Vec::new(),
            url_replacement: None,
        }
    }

    /// Moves it to another listener, as for a copy that serves both HTTP and HTTPS.
    pub fn listener(mut self, listener: &str) -> Self {
        listener.clone_into(&mut self.listener);
        self
    }

    /// Names the object that the route was made from, such as `Ingress shop/api`, for rejections
    /// and `explain`. The default is the route's name.
    pub fn object(mut self, name: &str) -> Self {
        self.object = name.into();
        self
    }

    /// Matches exactly this host.
    pub fn host(self, host: &str) -> Self {
        let pattern = literal::host(host).ok_or_else(|| format!("{host:?} is not a host name"));
        self.set_literal("when.host", pattern)
    }

    /// Matches hosts by a pattern: `*.example.com`, or `~` and a regular expression.
    pub fn host_pattern(self, pattern: &str) -> Self {
        self.set("when.host", pattern)
    }

    /// Matches exactly this path.
    pub fn path(self, path: &str) -> Self {
        let pattern = literal::path(path).ok_or_else(|| format!("{path:?} is not a path"));
        self.set_literal("when.path", pattern)
    }

    /// Matches this path and everything below it, by whole segments: `/a` matches `/a/b`, but not
    /// `/ab`. A final slash is ignored.
    pub fn path_prefix(self, path: &str) -> Self {
        let pattern = literal::path_prefix(path).ok_or_else(|| format!("{path:?} is not a path"));
        self.set_literal("when.path", pattern)
    }

    /// Matches paths by a pattern: `/users/*/orders/**`, or `~` and a regular expression.
    pub fn path_pattern(self, pattern: &str) -> Self {
        self.set("when.path", pattern)
    }

    /// Matches any of these methods.
    pub fn methods<M: Into<String>>(self, methods: impl IntoIterator<Item = M>) -> Self {
        self.set("when.method", methods.into_iter().map(Into::into).collect::<Vec<String>>())
    }

    /// Requires a request header with exactly this value.
    pub fn header(self, name: &str, value: &str) -> Self {
        self.header_pattern(name, &literal::literal_value(value))
    }

    /// Requires a request header whose value matches: `~` and a regular expression.
    pub fn header_pattern(self, name: &str, pattern: &str) -> Self {
        self.set_in(&["when", "header"], name, pattern)
    }

    /// Requires a query parameter with exactly this value.
    pub fn query(self, name: &str, value: &str) -> Self {
        self.query_pattern(name, &literal::literal_value(value))
    }

    /// Requires a query parameter whose value matches: `~` and a regular expression.
    pub fn query_pattern(self, name: &str, pattern: &str) -> Self {
        self.set_in(&["when", "query"], name, pattern)
    }

    /// Forwards to this pool.
    pub fn pool(self, name: &str) -> Self {
        self.set("pool", name)
    }

    /// Divides requests among pools, each given with its share. Each name may occur once.
    pub fn split<N: Into<String>>(mut self, shares: impl IntoIterator<Item = (N, u32)>) -> Self {
        let shares: Vec<_> = shares.into_iter().collect();
        let count = shares.len();
        let table = Table::from_iter(shares);
        if table.members().len() < count {
            self.invalid.get_or_insert(("split", "a pool is in this `split` twice".to_owned()));
        }
        self.set("split", table)
    }

    /// Responds with this status and plain text.
    pub fn respond(self, status: u16, body: &str) -> Self {
        self.set("respond.status", status).set("respond.body", body)
    }

    /// Redirects to this URL or path, with status 301, 302, 303, 307 or 308.
    pub fn redirect(self, status: u16, location: &str) -> Self {
        self.set("redirect.status", status).set("redirect.to", escape_template(location))
    }

    /// Rejects requests or connections, whatever other action it has.
    pub fn reject(mut self, with: RejectWith) -> Self {
        self.rejects = Some(match with {
            RejectWith::NoRoute => Reason::NoRoute,
            RejectWith::RouteInvalid => Reason::RouteInvalid,
            RejectWith::BackendInvalid => Reason::BackendInvalid,
        });
        self
    }

    /// Makes the route invalid, for a problem that its source has found. If `key` begins with `when.`,
    /// the route matches no request.
    pub fn invalid(self, key: &'static str, message: &str) -> Self {
        self.set_literal(key, Err(message.to_owned()))
    }

    /// If the route is invalid, it rejects its requests even if it has no access rules.
    pub fn fail_closed(mut self) -> Self {
        self.fails_closed = true;
        self
    }

    /// Keeps it from outranking guards. Only for the sources in this workspace.
    #[doc(hidden)]
    pub fn guard_precedence(mut self, precedence: GuardPrecedence) -> Self {
        self.precedence = Some(Arc::new(precedence));
        self
    }

    /// Changes the TLS handshakes for its host. Only for the sources in this workspace.
    #[doc(hidden)]
    pub fn handshake(mut self, host: &str, handshake: ContributedHandshake) -> Self {
        self.handshake = Some((host.into(), handshake));
        self.fail_closed()
    }

    /// Narrows its conditions. Only for the sources in this workspace.
    #[doc(hidden)]
    pub fn constraint(mut self, constraint: Constraint) -> Self {
        self.constraints.push(constraint);
        self
    }

    /// Its table `when`. Only for the sources in this workspace.
    #[doc(hidden)]
    pub fn into_conditions(mut self) -> Table {
        std::mem::take(self.keys.table_mut("when"))
    }

    /// Redirects to what `replacement` makes of the URL. Only for the sources in this workspace.
    #[doc(hidden)]
    pub fn redirect_by(mut self, replacement: Arc<UrlReplacement>) -> Self {
        self.url_replacement = Some(replacement);
        self.set("redirect.to", "{scheme}://{host}{path}{query}")
    }

    /// Provides the content of a file that one of its keys names, such as `basic_auth.users`. No
    /// other object can refer to it.
    pub fn file(mut self, name: &str, content: impl AsRef<[u8]>) -> Self {
        self.files.0.insert(name.to_owned(), content.as_ref().into());
        self
    }

    /// Sets a header of the requests that targets get.
    pub fn set_request_header(self, name: &str, value: &str) -> Self {
        self.set_in(&["headers", "request", "set"], name, &escape_template(value))
    }

    /// Sets a header of the responses that clients get.
    pub fn set_response_header(self, name: &str, value: &str) -> Self {
        self.set_in(&["headers", "response", "set"], name, &escape_template(value))
    }

    /// Sets any key of `[[listener.NAME.route]]`, such as `timeouts.response`. A key that refers to
    /// an environment variable, or to a file other than [its own](Self::file), rejects the route.
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.keys.set(key, value);
        self
    }

    fn set_literal(mut self, key: &'static str, pattern: Result<String, String>) -> Self {
        match pattern {
            Ok(pattern) => self.keys.set(key, pattern),
            Err(message) => self.invalid = self.invalid.or(Some((key, message))),
        }
        self
    }

    /// Sets a name that may contain dots.
    fn set_in(mut self, tables: &[&str], name: &str, value: &str) -> Self {
        let table = tables.iter().fold(&mut self.keys, |table, name| table.table_mut(name));
        *table.value_mut(name) = value.into();
        self
    }
}

/// A pool with its targets.
///
/// No method fails: an invalid value rejects the pool, and the routes that use it, when it is
/// contributed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[must_use]
pub struct ContributedPool {
    pub(super) name: String,
    pub(super) object: Arc<str>,
    pub(super) keys: Table,
    pub(super) files: MemoryFiles,
    pub(super) containers: Vec<crate::SleepContainer>,
}

impl ContributedPool {
    /// A pool without targets, and with every default. Its name must be unique among all pools and
    /// follow the rules for names in the file.
    pub fn new(name: &str) -> Self {
        let keys = Table::new().with("targets", Vec::<Value>::new());
        Self {
            name: name.to_owned(),
            object: name.into(),
            keys,
            files: MemoryFiles::default(),
            containers: Vec::new(),
        }
    }

    /// Sets the containers that its `sleep` starts and stops. Only for the sources in this workspace.
    #[doc(hidden)]
    pub fn sleep_containers(mut self, containers: Vec<crate::SleepContainer>) -> Self {
        self.containers = containers;
        self
    }

    /// Like [`ContributedRoute::file`], as for `tls.ca`.
    pub fn file(mut self, name: &str, content: impl AsRef<[u8]>) -> Self {
        self.files.0.insert(name.to_owned(), content.as_ref().into());
        self
    }

    /// Adds a target with its name, labels, weight and priority.
    pub fn target(mut self, target: &Target) -> Self {
        let mut keys = Table::new().with("address", target.address.to_string());
        keys = keys.with("weight", target.weight.as_u16()).with("priority", target.priority);
        if let Some(name) = &target.name {
            keys.set("name", name.as_str());
        }
        for (name, value) in target.labels.iter() {
            *keys.table_mut("labels").value_mut(name) = value.into();
        }
        self.keys.value_mut("targets").push(keys.into());
        self
    }

    /// Like [`ContributedRoute::object`].
    pub fn object(mut self, name: &str) -> Self {
        self.object = name.into();
        self
    }

    /// Adds targets by their addresses, such as `10.0.0.1:80`.
    pub fn targets<A: ToString>(mut self, addresses: impl IntoIterator<Item = A>) -> Self {
        let list = self.keys.value_mut("targets");
        addresses.into_iter().for_each(|address| list.push(address.to_string().into()));
        self
    }

    /// Adds a target with a weight (0 to 1,000) and a priority (lower numbers are preferred).
    pub fn weighted_target(mut self, address: &str, weight: u16, priority: u16) -> Self {
        let target = Table::new().with("address", address).with("weight", weight);
        self.keys.value_mut("targets").push(target.with("priority", priority).into());
        self
    }

    /// Sets any key of `[pool.NAME]`, such as `health.path`. A key that refers to a file, an
    /// environment variable or a command rejects the pool.
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.keys.set(key, value);
        self
    }
}

/// A certificate for a TLS listener, held in memory.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct ContributedCertificate {
    name: Arc<str>,
    listener: Arc<str>,
    chain_pem: Arc<[u8]>,
    key_pem: Arc<[u8]>,
    hosts: Option<Arc<[String]>>,
}

impl ContributedCertificate {
    /// `name` identifies it in messages. The chain begins with the server's own certificate.
    pub fn new(
        name: &str,
        listener: &str,
        chain_pem: impl AsRef<[u8]>,
        key_pem: impl AsRef<[u8]>,
    ) -> Self {
        Self {
            name: name.into(),
            listener: listener.into(),
            chain_pem: chain_pem.as_ref().into(),
            key_pem: key_pem.as_ref().into(),
            hosts: None,
        }
    }

    /// Presents it for exactly these hosts instead of those that it names, so that a tenant's
    /// certificate cannot be chosen for another tenant's host. `*.example.com` stands for one label,
    /// and `*` for clients that request no host or an unknown one.
    #[must_use]
    pub fn hosts<H: AsRef<str>>(mut self, hosts: impl IntoIterator<Item = H>) -> Self {
        self.hosts =
            Some(hosts.into_iter().map(|host| host.as_ref().to_ascii_lowercase()).collect());
        self
    }

    /// What [`hosts`](Self::hosts) has set.
    pub fn served_hosts(&self) -> Option<&Arc<[String]>> {
        self.hosts.as_ref()
    }

    /// Its name in messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The name of its listener.
    pub fn listener(&self) -> &str {
        &self.listener
    }

    /// The certificate chain, as PEM.
    pub fn chain_pem(&self) -> &[u8] {
        &self.chain_pem
    }

    /// The private key, as PEM.
    pub fn key_pem(&self) -> &[u8] {
        &self.key_pem
    }
}

impl fmt::Debug for ContributedCertificate {
    /// Leaves out the PEM, since the chain may contain the key too.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ContributedCertificate")
            .field("name", &self.name)
            .field("listener", &self.listener)
            .finish_non_exhaustive()
    }
}
