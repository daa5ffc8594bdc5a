//! Resolves the address of an HTTP server that the control plane calls.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use evenkeel_config::{HostLookup, Resolver, ServiceUrl, TargetList};
use evenkeel_http_client::{CONNECT_TIMEOUT, Client, Error, ProxySettings, Tunnel};
use evenkeel_state::Registry;
use evenkeel_types::{Destination, DialAddr, TargetAddr, is_private_ip};
use hickory_proto::op::{Message, Query};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::dns::client_cache::DnsClientCache;
use crate::dns::lookup::{DnsClient, WantedFamilies};
use crate::dns::name_servers::{NameServers, WantedRecords};
use crate::dns::resolv_conf::ResolvConf;
use crate::dns::response::{DnsResult, FamilyResult};
use crate::dns::watcher::refresh_interval;

/// The listed targets, or a short error message.
pub(super) type ListingResult = Result<TargetList, String>;

/// Why a server has provided nothing that can be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error(transparent)]
    Http(#[from] Error),
    /// What is wrong with the content of its response.
    #[error("{0}")]
    Content(String),
}

impl From<String> for FetchError {
    fn from(what: String) -> Self {
        Self::Content(what)
    }
}

/// Resolves names as `[resolver]` says.
#[derive(Clone)]
pub struct NameResolver {
    registry: Arc<Registry>,
    lookups: Arc<Mutex<DnsClientCache>>,
}

impl NameResolver {
    /// A resolver that shares no state with others.
    pub fn standalone(registry: Arc<Registry>) -> Self {
        Self::new(registry, Arc::new(Mutex::new(DnsClientCache::new())))
    }

    /// The registry whose `[resolver]` applies.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// The addresses of a host; at least one.
    ///
    /// # Errors
    /// [`Error::Unresolved`].
    pub async fn addresses(&self, host: &str) -> Result<Vec<IpAddr>, Error> {
        let dns = self.dns().await;
        let result = dns.lookup(host.into(), WantedFamilies::Both, WantedRecords::Any).await.result;
        let addresses = result.addresses();
        if addresses.is_empty() {
            return Err(Error::Unresolved { host: host.to_owned(), cause: result.failure_cause() });
        }
        Ok(addresses)
    }

    /// All addresses of a name in a list. Search domains do not apply, since a wildcard in one of them
    /// would stand in for a name that is gone.
    pub async fn look_up_host(&self, name: &str, settings: &Resolver) -> HostLookup {
        let dns = self.dns_with(settings).await;
        let absolute = format!("{name}.").into();
        let outcome = dns.lookup(absolute, WantedFamilies::Both, WantedRecords::All).await;

        let first = outcome.result;
        let result = match outcome.late {
            Some((WantedFamilies::V4, late)) => DnsResult { v4: late.await.v4, ..first },
            Some((_, late)) => DnsResult { v6: late.await.v6, ..first },
            None => first,
        };

        // NXDOMAIN for A records is about the name, even if the other query fails (RFC 8020).
        let is_gone = result.v4 == FamilyResult::NxDomain;
        let answer = |family| match family {
            FamilyResult::Found { addresses, .. } => Some(addresses),
            FamilyResult::NoData | FamilyResult::NxDomain => Some(Vec::new()),
            FamilyResult::Failed | FamilyResult::Pending => is_gone.then(Vec::new),
        };
        let ttl = result.ttl().map(|ttl| refresh_interval(settings, ttl));
        HostLookup { v4: answer(result.v4), v6: answer(result.v6), ttl }
    }

    /// Sends one query to the configured name servers. `None` if none gives a valid response.
    pub async fn query(&self, query: Query) -> Option<Message> {
        self.dns().await.servers.query(query, WantedRecords::Any).await
    }

    /// [`NameResolver::query`] with other name servers.
    pub async fn query_at(&self, servers: Vec<SocketAddr>, query: Query) -> Option<Message> {
        let servers = NameServers::new(&ResolvConf::of_servers(servers), self.settings().timeout);
        servers.query(query, WantedRecords::Any).await
    }

    pub(super) fn new(registry: Arc<Registry>, lookups: Arc<Mutex<DnsClientCache>>) -> Self {
        Self { registry, lookups }
    }

    /// The current `[resolver]`.
    pub fn settings(&self) -> Resolver {
        self.registry.snapshot().config.resolver.clone()
    }

    /// Waits until a look-up is due, or a reload has changed the `settings` of the last one.
    pub async fn wait(&self, due: Instant, settings: &Resolver) {
        let mut changes = self.registry.subscribe();
        let is_same = || self.registry.snapshot().config.resolver == *settings;
        let changed = async { while is_same() && changes.changed().await.is_ok() {} };
        let _ = timeout_at(due, changed).await;
    }

    pub(super) async fn dns(&self) -> Arc<DnsClient> {
        self.dns_with(&self.settings()).await
    }

    async fn dns_with(&self, settings: &Resolver) -> Arc<DnsClient> {
        let mut lookups = self.lookups.lock().await;
        lookups.refresh_system_files().await;
        lookups.dns(settings)
    }
}

/// An HTTP server and its URL.
pub struct RemoteService {
    address: TargetAddr,
    pub(super) endpoint: Option<ServiceUrl>,
    names: NameResolver,
}

impl RemoteService {
    /// The server of a URL, whose name is resolved as `[resolver]` says. Does not connect yet.
    pub fn new(endpoint: &ServiceUrl, registry: Arc<Registry>) -> Self {
        Self::of(endpoint, NameResolver::standalone(registry))
    }

    /// A server without a URL.
    pub fn at(address: &TargetAddr, names: NameResolver) -> Self {
        Self { address: address.clone(), endpoint: None, names }
    }

    /// The server of a URL, resolved by `names`.
    pub fn of(endpoint: &ServiceUrl, names: NameResolver) -> Self {
        Self { address: endpoint.address.clone(), endpoint: Some(endpoint.clone()), names }
    }

    /// Resolves the server's current address, and returns a client for it. An `https://` server is
    /// reached through the proxy in `HTTPS_PROXY`, unless all its addresses are private.
    ///
    /// # Errors
    /// [`Error::Unresolved`] or [`Error::InvalidProxy`].
    pub async fn client(&self) -> Result<Client, Error> {
        let (way, tunnel) = self.first_hop().await?;
        let token = self.endpoint.as_ref().and_then(|endpoint| endpoint.token.as_ref());
        let host = match &self.endpoint {
            Some(url) => url.host_header(),
            None => self.address.host_header(false),
        };

        Ok(Client {
            destination: Destination::new(way, None, CONNECT_TIMEOUT),
            tunnel,
            tls: self.endpoint.as_ref().and_then(ServiceUrl::tls_connector),
            host,
            token: token.map(|token| token.0.clone()),
        })
    }

    async fn first_hop(&self) -> Result<(DialAddr, Option<Tunnel>), Error> {
        // Behind a proxy, this machine may be unable to resolve the server's name.
        let direct = self.resolve(&self.address).await;
        let is_https = self.endpoint.as_ref().is_some_and(|url| url.tls.is_some());
        let is_private = matches!(
            &direct,
            Ok(DialAddr::Addresses(addresses)) if addresses.iter().all(|at| is_private_ip(at.ip()))
        );

        if is_https
            && !is_private
            && let Some(proxy) = ProxySettings::from_environment().proxy_for(&self.address)?
        {
            return Ok((self.resolve(&proxy.address).await?, Some(proxy.tunnel)));
        }
        Ok((direct?, None))
    }

    async fn resolve(&self, address: &TargetAddr) -> Result<DialAddr, Error> {
        Ok(match address {
            TargetAddr::Ip(address) => DialAddr::Addresses(Arc::new([*address])),
            TargetAddr::Unix(path) => DialAddr::Unix(Arc::from(path.as_path())),
            TargetAddr::Agent(agent) => DialAddr::Agent(*agent),
            TargetAddr::Name { host, port } => {
                let ips = self.names.addresses(host).await?;
                DialAddr::Addresses(ips.iter().map(|ip| (*ip, *port).into()).collect())
            }
        })
    }
}
