//! Finds the URLs at which clients reach an endpoint, so that its agent can print them.
//!
//! Each route that leads to the endpoint suggests a URL. It counts only if the route table sends a
//! plain GET for it to that route.

use std::net::IpAddr;

use evenkeel_config::Action;
use evenkeel_route::{Request, RouteConditions};
use evenkeel_state::{ListenerView, Snapshot};
use evenkeel_tunnel_transport::EndpointUrl;
use evenkeel_types::{BindAddr, ClientAddr, PoolName};

/// The search for one agent.
pub(crate) struct UrlSearch<'s> {
    pub(crate) snapshot: &'s Snapshot,
    pub(crate) endpoint: &'s PoolName,
    /// The name by which the agent knows this balancer.
    pub(crate) host: &'s str,
    /// The agent's address.
    pub(crate) peer: ClientAddr,
}

/// What selects the endpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SelectedBy {
    Route,
    /// The first label of its host, or a header.
    Request,
}

impl UrlSearch<'_> {
    /// The first few URLs, in the order of the configuration.
    pub(crate) fn urls(&self) -> Vec<EndpointUrl> {
        let listeners = self.snapshot.config.listeners.iter();
        let http = listeners.filter(|listener| listener.http().is_some());
        let views = http.filter_map(|listener| self.snapshot.listeners.get(&listener.name));
        views.flat_map(|view| self.of_listener(view)).take(EndpointUrl::MAX_COUNT).collect()
    }

    fn of_listener(&self, view: &ListenerView) -> impl Iterator<Item = EndpointUrl> {
        let routes = view.config.routes().iter().enumerate();
        let of_routes = routes.filter_map(move |(index, route)| {
            self.url(view, Some(index), &route.when, self.through_action(&route.action)?)
        });

        let default = view.config.pool().and_then(|pool| self.through_pool(pool));
        let of_default =
            default.and_then(|by| self.url(view, None, &RouteConditions::default(), by));
        of_routes.chain(of_default)
    }

    fn through_action(&self, action: &Action) -> Option<SelectedBy> {
        match action {
            Action::Pool(pool) => self.through_pool(pool),
            Action::Endpoint { endpoint, .. } if endpoint == self.endpoint => {
                Some(SelectedBy::Route)
            }
            _ => None,
        }
    }

    fn through_pool(&self, pool: &PoolName) -> Option<SelectedBy> {
        let discover = self.snapshot.pools.get(pool)?.config.discover.as_ref()?;
        if discover.accepts_agents_of(self.endpoint.as_str()) {
            return Some(SelectedBy::Route);
        }
        discover.is_for_any_endpoint().then_some(SelectedBy::Request)
    }

    fn url(
        &self,
        view: &ListenerView,
        route: Option<usize>,
        when: &RouteConditions,
        selected_by: SelectedBy,
    ) -> Option<EndpointUrl> {
        let endpoint = self.endpoint.as_str();
        let is_tls = view.certificates.is_some();
        let (own_host, port) =
            view.config.bind.iter().find_map(|bind| self.address(bind, is_tls))?;

        let host = when.host.as_ref().and_then(|pattern| pattern.entries().first());
        let host = host.map_or(own_host, |pattern| pattern.to_string().replace('*', endpoint));
        let path = when.path.as_ref().and_then(|pattern| pattern.entries().first());
        let path =
            path.map_or_else(|| "/".to_owned(), |pattern| pattern.to_string().replace("**", ""));

        let is_regex = host.starts_with('~') || path.starts_with('~');
        if is_regex || view.table.find(&PlainGet { host: &host, path: &path }) != route {
            return None;
        }

        let url = match (is_tls, port) {
            (true, 443) => format!("https://{host}{path}"),
            (true, _) => format!("https://{host}:{port}{path}"),
            (false, 80) => format!("http://{host}{path}"),
            (false, _) => format!("http://{host}:{port}{path}"),
        };
        let names_endpoint = host.split('.').next() == Some(endpoint);
        EndpointUrl::new(url, selected_by == SelectedBy::Request && !names_endpoint)
    }

    /// The host and port of a listening address, unless they are of no use to the agent.
    fn address(&self, bind: &BindAddr, is_tls: bool) -> Option<(String, u16)> {
        let is_remote = self.peer.ip().is_some_and(|ip| !ip.to_canonical().is_loopback());
        let (ip, port) = match bind {
            BindAddr::Ip(address) if address.ip().is_loopback() && is_remote => return None,
            BindAddr::Ip(address) => (Some(address.ip()), address.port()),
            BindAddr::Any(port) => (None, *port),
            BindAddr::Unix(_) => return None,
        };

        // A certificate is more likely to have the name than the address.
        let host = match ip.filter(|ip| !ip.is_unspecified() && !is_tls) {
            Some(IpAddr::V4(ip)) => ip.to_string(),
            Some(IpAddr::V6(ip)) => format!("[{ip}]"),
            None => self.host.to_owned(),
        };
        (port != 0).then_some((host, port))
    }
}

/// A request without a query, headers or a known client.
struct PlainGet<'r> {
    host: &'r str,
    path: &'r str,
}

impl Request for PlainGet<'_> {
    fn host(&self) -> &str {
        self.host
    }

    fn path(&self) -> &str {
        self.path
    }

    fn query(&self) -> &'static str {
        ""
    }

    fn method(&self) -> &'static str {
        "GET"
    }

    fn has_header(&self, _name: &str, _fits: &dyn Fn(&[u8]) -> bool) -> bool {
        false
    }

    fn client(&self) -> Option<IpAddr> {
        None
    }
}
