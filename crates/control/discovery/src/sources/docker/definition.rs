//! What our labels and those of Traefik are translated to.

use std::collections::BTreeMap;

use evenkeel_config::contribution::{ContributedPool, ContributedRoute};
use evenkeel_config::{Listener, Value};

/// A route as the labels of one container define it.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Definition<'c> {
    pub(super) name: String,
    /// Alternative conditions. Their names and listeners are set later.
    pub(super) routes: Vec<ContributedRoute>,
    pub(super) listeners: Vec<&'c Listener>,
    pub(super) has_action: bool,
    /// Its routes reject requests, and must win a conflict.
    pub(super) is_closed: bool,
    pub(super) port: Option<&'c str>,
    pub(super) pool_keys: Vec<(&'c str, &'c str)>,
    /// Keys of the pool whose values already have their types.
    pub(super) pool_values: BTreeMap<String, Value>,
    /// Routes that are each for one listener.
    pub(super) placed: Vec<PlacedRoute>,
    /// The pools of authentication services, by name.
    pub(super) further_pools: BTreeMap<String, ContributedPool>,
    /// Its routers share one pool, since a sticky cookie is valid for only one.
    pub(super) sticky_service: Option<&'c str>,
}

#[derive(Debug, PartialEq)]
pub(super) struct PlacedRoute {
    pub(super) route: ContributedRoute,
    /// Its position among the definition's routes for that listener.
    pub(super) index: usize,
    pub(super) has_action: bool,
}

/// What a translation has to tell the user.
#[derive(Default)]
pub(super) struct Findings {
    /// Why containers cannot be reached, and which labels are not understood.
    pub(super) problems: Vec<String>,
    /// By [`object`].
    pub(super) routers: BTreeMap<String, RouterFindings>,
}

#[derive(Default)]
pub(super) struct RouterFindings {
    /// The middlewares and the service that it uses, such as `middlewares.auth`.
    pub(super) uses: Vec<String>,
    pub(super) pool_keys: Vec<String>,
    pub(super) differences: Vec<String>,
    /// It has no routes, and needs none.
    pub(super) is_unneeded: bool,
}

impl Findings {
    pub(super) fn messages(self) -> Vec<String> {
        let mut messages = self.problems;
        for (router, found) in self.routers {
            let message = |how| format!("the router {router:?} differs from Traefik: {how}");
            messages.extend(found.differences.iter().map(message));
        }
        messages
    }
}

/// What messages call a route or a router.
pub(super) fn object(name: &str, container: &str) -> String {
    format!("{name} of the container {container}")
}
