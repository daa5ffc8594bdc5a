//! The identity headers that a route must remove because of guards on other routes, which reach the same
//! target through another pool or listener. Targets change without a reload, so each snapshot finds them.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use evenkeel_config::{HeaderPatterns, IdentityHeaders, Listener, pools_of};
use evenkeel_types::{PoolName, TargetAddr};

use crate::pools::pool::Pool;

/// By the index of a route, and `None` for the listener's own pool. It is usually empty.
#[derive(Debug, Default)]
pub struct ForeignIdentities(HashMap<Option<usize>, HeaderPatterns>);

/// For each pool, the identity headers that any guard sends to one of its targets.
pub(crate) struct TrustedHeaders<'a>(HashMap<&'a PoolName, BTreeSet<&'a str>>);

/// A target's address. The names and addresses of loopback count as one.
#[derive(PartialEq, Eq, Hash)]
enum Server<'a> {
    Local { port: u16 },
    Other(&'a TargetAddr),
}

impl<'a> Server<'a> {
    fn at(address: &'a TargetAddr) -> Self {
        match address {
            TargetAddr::Ip(own) if own.ip().is_loopback() => Self::Local { port: own.port() },
            TargetAddr::Name { host, port } if &**host == "localhost" => {
                Self::Local { port: *port }
            }
            _ => Self::Other(address),
        }
    }
}

impl ForeignIdentities {
    /// Those of a route that [`IdentityHeaders::of_route`] lacks.
    #[inline]
    pub fn of_route(&self, index: Option<usize>) -> Option<&HeaderPatterns> {
        if self.0.is_empty() { None } else { self.0.get(&index) }
    }
}

impl<'a> TrustedHeaders<'a> {
    pub(crate) fn new(
        listeners: impl Iterator<Item = &'a IdentityHeaders>,
        pools: &'a HashMap<PoolName, Arc<Pool>>,
    ) -> Self {
        let mut by_pool = HashMap::<&PoolName, BTreeSet<&str>>::new();
        let mut by_target = HashMap::<Server<'_>, BTreeSet<&str>>::new();
        for (name, headers) in listeners.flat_map(|listener| &listener.of_pools) {
            by_pool.entry(name).or_default().extend(headers.names());
            for target in pools.get(name).iter().flat_map(|pool| &pool.targets) {
                by_target.entry(Server::at(&target.address)).or_default().extend(headers.names());
            }
        }
        if by_target.is_empty() {
            return Self(by_pool);
        }

        for (name, pool) in pools {
            let servers = pool.targets.iter().map(|target| Server::at(&target.address));
            for headers in servers.filter_map(|server| by_target.get(&server)) {
                by_pool.entry(name).or_default().extend(headers);
            }
        }
        Self(by_pool)
    }

    /// `own` are the identity headers of this listener.
    pub(crate) fn foreign_to(
        &self,
        listener: &Listener,
        own: &IdentityHeaders,
    ) -> ForeignIdentities {
        let mut foreign = HashMap::new();
        if self.0.is_empty() || listener.http().is_none() {
            return ForeignIdentities(foreign);
        }

        let routes = listener.routes().iter().enumerate();
        let of_routes = routes.map(|(index, route)| (Some(index), pools_of(route)));
        for (index, pools) in of_routes.chain([(None, Vec::from_iter(listener.pool()))]) {
            let removed = own.of_route(index);
            let trusted = pools.into_iter().filter_map(|pool| self.0.get(pool)).flatten();
            let missing: HeaderPatterns =
                trusted.filter(|name| removed.names().all(|known| known != **name)).collect();
            if !missing.is_empty() {
                foreign.insert(index, missing);
            }
        }
        ForeignIdentities(foreign)
    }
}
