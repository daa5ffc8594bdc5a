//! Derives from a snapshot which names need a certificate. Does no I/O.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use evenkeel_config::{CertificateName, DiscoverySource, IssuerChoice, OnDemand};
use evenkeel_state::{ListenerView, RouteAction, Snapshot};
use evenkeel_types::ListenerName;

/// Why a name is managed, strongest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Demand {
    /// It is in `names`, or is the host of a route.
    Configured,
    /// An agent serves it.
    Agent,
    /// The `ask` service decides before each attempt.
    Ask,
    /// Its agent has left. The certificate is served until it expires.
    Retained,
}

/// How one name is managed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub(crate) demand: Demand,
    /// The first one's settings apply.
    pub(crate) listeners: Vec<ListenerName>,
    pub(crate) issuers: Vec<IssuerChoice>,
    /// `None` for [`Demand::Configured`].
    pub(crate) on_demand: Option<Arc<OnDemand>>,
}

/// Collects names, which must be added in the order of [`Demand`].
pub(crate) struct WantedNames<'s> {
    snapshot: &'s Snapshot,
    now: i64,
    pub(crate) names: BTreeMap<CertificateName, Wanted>,
    /// Each listener's name for clients without SNI: its first address, or else its first host.
    pub(crate) defaults: HashMap<ListenerName, CertificateName>,
}

impl<'s> WantedNames<'s> {
    pub(crate) fn new(snapshot: &'s Snapshot, now: i64) -> Self {
        Self { snapshot, now, names: BTreeMap::new(), defaults: HashMap::new() }
    }

    pub(crate) fn add_configured(&mut self) {
        for view in views(self.snapshot) {
            let Some(automatic) = view.config.automatic_tls() else { continue };
            let mut names = automatic.fixed_names(&view.config);
            if let Some(first) = names.iter().min_by_key(|name| name.ip().is_none()) {
                self.defaults.insert(view.config.name.clone(), first.clone());
            }
            names.sort_by_key(|name| !name.is_wildcard());
            names.iter().for_each(|name| self.add(view, name, Demand::Configured));
        }
    }

    pub(crate) fn add_agents(&mut self, names: &[(ListenerName, CertificateName)]) {
        for (listener, name) in names {
            if let Some(view) = self.snapshot.listeners.get(listener) {
                self.add(view, name, Demand::Agent);
            }
        }
    }

    /// Adds names that were wanted earlier, as far as `on_demand` still allows them.
    pub(crate) fn add_known(&mut self, names: &[CertificateName]) {
        let mut all: Vec<_> = on_demand_views(self.snapshot).collect();
        all.sort_by_key(|(_, on_demand)| on_demand.ask.is_none());
        for (view, on_demand) in all {
            let demand = if on_demand.ask.is_some() { Demand::Ask } else { Demand::Retained };
            for name in names.iter().filter(|name| on_demand.allows(name)) {
                self.add(view, name, demand);
            }
        }
    }

    fn add(&mut self, view: &ListenerView, name: &CertificateName, demand: Demand) {
        let Some(automatic) = view.config.automatic_tls() else { return };
        let listener = &view.config.name;
        let has_file =
            view.certificates.iter().any(|own| own.resolver.covers_at(name.as_str(), self.now));
        let is_served =
            |name: &str| self.names.get(name).is_some_and(|one| one.listeners.contains(listener));
        let wildcard = CertificateName::wildcard_of(name.as_str());
        if has_file || is_served(name.as_str()) || wildcard.is_some_and(|all| is_served(&all)) {
            return;
        }
        let issuers = automatic.issuers_for(name, &self.snapshot.config.issuers);
        if !issuers.is_empty() {
            let on_demand = automatic.on_demand.clone().filter(|_| demand != Demand::Configured);
            let new = Wanted { demand, listeners: Vec::with_capacity(1), issuers, on_demand };
            self.names.entry(name.clone()).or_insert(new).listeners.push(listener.clone());
        }
    }
}

/// The hosts under which listeners with `on_demand.agents` serve connected agents.
pub(crate) fn agent_names(snapshot: &Snapshot) -> Vec<(ListenerName, CertificateName)> {
    let mut all = Vec::new();
    for (view, on_demand) in on_demand_views(snapshot).filter(|(_, on_demand)| on_demand.agents) {
        let hosts = view.config.routes().iter().map(|route| route.when.host.as_ref());
        for (host, plan) in
            hosts.zip(&view.routes).chain(view.default.iter().map(|plan| (None, plan)))
        {
            for pool in plan.action.pools().filter(|pool| !pool.targets.is_empty()) {
                let source = pool.config.discover.as_ref().map(|one| &one.discovery_source);
                let Some(DiscoverySource::Agents(Some(endpoint))) = source else { continue };
                let of_endpoint = on_demand.names.iter().filter_map(|pattern| {
                    let (_, domain) = pattern.split_once('.')?;
                    Some(format!("{endpoint}.{domain}"))
                });
                // With a pool for any endpoint, the host selects the agent.
                let fixed = host.filter(|_| !matches!(plan.action, RouteAction::EndpointPools(_)));
                let of_route = fixed
                    .into_iter()
                    .flat_map(|host| host.entries().iter().map(ToString::to_string));
                let names =
                    of_endpoint.chain(of_route).filter_map(|text| CertificateName::new(&text));
                let is_served = |name: &CertificateName| {
                    on_demand.allows(name) && host.is_none_or(|host| host.matches(name.as_str()))
                };
                all.extend(names.filter(is_served).map(|name| (view.config.name.clone(), name)));
            }
        }
    }
    all
}

pub(crate) fn on_demand_views(
    snapshot: &Snapshot,
) -> impl Iterator<Item = (&ListenerView, &Arc<OnDemand>)> {
    views(snapshot)
        .filter_map(|view| Some((view, view.config.automatic_tls()?.on_demand.as_ref()?)))
}

/// The listeners with `tls.automatic`, in the order of the configuration.
fn views(snapshot: &Snapshot) -> impl Iterator<Item = &ListenerView> {
    let automatic = snapshot.config.listeners.iter().filter(|one| one.automatic_tls().is_some());
    automatic.filter_map(|listener| snapshot.listeners.get(&listener.name).map(AsRef::as_ref))
}
