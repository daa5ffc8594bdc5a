//! The logins of all listeners. A browser sends their cookies to every port of a host.

use std::sync::Arc;

use evenkeel_config::{IdentityHeaders, Listener};
use evenkeel_types::{BindAddr, TargetAddr};

/// A listener that has routes with `login`.
#[derive(Debug)]
pub struct LoginListener {
    /// Its configuration.
    pub config: Arc<Listener>,
    pub(crate) identity_headers: Arc<IdentityHeaders>,
}

impl LoginListener {
    /// Whether one of its logins may have set a cookie for this host.
    pub fn has_login_for(&self, host: &str) -> bool {
        let routes = self.config.routes();
        let mut logins = self.identity_headers.login_routes.iter().map(|index| &routes[*index]);
        logins.any(|route| route.when.host.as_ref().is_none_or(|pattern| pattern.matches(host)))
    }

    /// The name of the login of each such route.
    pub fn logins(&self) -> impl Iterator<Item = &str> {
        let routes = self.config.routes();
        let guarded = self.identity_headers.login_routes.iter().map(|index| &routes[*index]);
        guarded.filter_map(|route| {
            Some(route.policies.access_control.login.as_ref()?.provider.name.as_str())
        })
    }

    /// Whether a target is this very listener, as far as its address shows.
    pub fn is_at(&self, target: &TargetAddr) -> bool {
        self.config.bind.iter().any(|bind| match (bind, target) {
            (BindAddr::Unix(own), TargetAddr::Unix(path)) => own == path,
            (BindAddr::Ip(own), TargetAddr::Ip(address)) if own == address => true,
            (_, TargetAddr::Ip(address)) => {
                address.ip().is_loopback() && bind.port() == Some(address.port())
            }
            (_, TargetAddr::Name { host, port }) => {
                &**host == "localhost" && bind.port() == Some(*port)
            }
            _ => false,
        })
    }
}
