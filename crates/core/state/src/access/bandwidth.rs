//! The bandwidth limits of the configuration. Each keeps its budgets across reloads, so a new rate
//! applies to running transfers.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use evenkeel_bans::client_network;
use evenkeel_config::{Bandwidth, Config, Listener, Route};
use evenkeel_rate_limit::{BandwidthLimit, ByteRates, Direction};
use evenkeel_types::{ClientAddr, ListenerName, RouteName};

const DIRECTIONS: [Direction; 2] = [Direction::Download, Direction::Upload];

/// The limits that one transfer must pass.
pub type TransferLimits = Arc<[Arc<BandwidthLimit>]>;

/// What a limit is set on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum BandwidthOwner {
    /// A listener.
    Listener(ListenerName),
    /// A site, on all its listeners.
    Site(RouteName),
    /// Any other route.
    Route {
        /// Its listener.
        listener: ListenerName,
        /// Its label, which may contain a credential.
        label: Arc<str>,
        /// The part of the label that may be shown.
        shown_label: Box<str>,
    },
}

impl BandwidthOwner {
    fn of_route(listener: &Listener, route: &Route) -> Self {
        Self::Route {
            listener: listener.name.clone(),
            label: Arc::clone(&route.label),
            shown_label: route.shown_label().into(),
        }
    }
}

/// All limits, by their owners.
#[derive(Debug, Clone, Default)]
pub struct BandwidthLimits(Arc<BTreeMap<BandwidthOwner, Arc<BandwidthLimit>>>);

impl BandwidthLimits {
    /// Each limit with its owner.
    pub fn iter(&self) -> impl Iterator<Item = (&BandwidthOwner, &Arc<BandwidthLimit>)> {
        self.0.iter()
    }

    /// The limits of a route, its site and its listener, in this order.
    pub fn of(
        &self,
        listener: &Listener,
        route: Option<&Route>,
    ) -> Vec<(BandwidthOwner, &Arc<BandwidthLimit>)> {
        if self.0.is_empty() {
            return Vec::new();
        }

        let of_route = route.map(|route| BandwidthOwner::of_route(listener, route));
        let of_site = route.and_then(|route| route.site.as_ref());
        let owners = [
            of_route,
            of_site.map(|site| BandwidthOwner::Site(site.name.clone())),
            Some(BandwidthOwner::Listener(listener.name.clone())),
        ];
        let find = |owner: BandwidthOwner| self.0.get(&owner).map(|limit| (owner, limit));
        owners.into_iter().flatten().filter_map(find).collect()
    }

    /// The same limits for transfers; `None` if there are none.
    pub fn for_transfers(
        &self,
        listener: &Listener,
        route: Option<&Route>,
    ) -> Option<TransferLimits> {
        let found = self.of(listener, route);
        (!found.is_empty()).then(|| found.into_iter().map(|(_, limit)| Arc::clone(limit)).collect())
    }

    pub(crate) fn apply(&mut self, config: &Config) {
        let mut limits = BTreeMap::new();
        for (owner, settings) in config.listeners.iter().flat_map(|listener| configured(listener)) {
            let old = |owner: &BandwidthOwner| self.0.get(owner).cloned().unwrap_or_default();
            let limit: &mut Arc<BandwidthLimit> = limits.entry(owner).or_insert_with_key(old);
            for direction in DIRECTIONS {
                limit.set_rates(direction, settings.rates(direction));
            }
        }

        // Running transfers still have the limits that were removed.
        for (_, limit) in self.0.iter().filter(|(owner, _)| !limits.contains_key(*owner)) {
            for direction in DIRECTIONS {
                limit.set_rates(direction, ByteRates::default());
            }
        }
        self.0 = Arc::new(limits);
    }
}

/// The address by which limits tell a client from others. The clients of unix sockets count as one.
pub fn bandwidth_client(client: ClientAddr) -> IpAddr {
    client.ip().map_or(Ipv4Addr::UNSPECIFIED.into(), |ip| client_network(ip).addr())
}

fn configured(listener: &Listener) -> impl Iterator<Item = (BandwidthOwner, &Bandwidth)> {
    let own = listener.bandwidth.as_deref();
    let of_routes = listener.routes().iter().filter_map(|route| {
        let settings = route.own_policies().bandwidth.as_deref()?;
        let owner = match &route.site {
            Some(site) if route.is_site() => BandwidthOwner::Site(site.name.clone()),
            _ => BandwidthOwner::of_route(listener, route),
        };
        Some((owner, settings))
    });
    of_routes.chain(own.map(|settings| (BandwidthOwner::Listener(listener.name.clone()), settings)))
}
