//! Which requests a change of the configuration can affect.

use std::collections::HashSet;
use std::sync::Arc;

use evenkeel_types::{ListenerName, PoolName};

use crate::period::Scope;

/// The listeners, routes and pools that a change is about.
#[derive(Debug, Clone, Default)]
pub struct ChangedParts {
    /// Something has changed that any request may use, such as a script or a list.
    pub has_global: bool,
    /// The listeners whose own keys have changed.
    pub listeners: HashSet<ListenerName>,
    /// The listeners with a changed route.
    pub rerouted: HashSet<ListenerName>,
    /// The labels of the changed routes.
    pub routes: HashSet<Arc<str>>,
    /// The changed pools.
    pub pools: HashSet<PoolName>,
}

impl ChangedParts {
    /// One pool, as for a deployment.
    pub fn of_pool(pool: PoolName) -> Self {
        Self { pools: HashSet::from([pool]), ..Self::default() }
    }

    /// Returns true if the listener, the site, the route or the pool of a scope has changed.
    pub fn touches(&self, scope: &Scope) -> bool {
        let listener = &scope.site.listener;
        let mut labels = scope.route.iter().chain(&scope.site.name);

        self.has_global
            || self.listeners.contains(listener)
            || (self.reroutes(listener) && labels.any(|label| self.routes.contains(label)))
            || scope.pool.as_ref().is_some_and(|pool| self.pools.contains(pool))
    }

    /// Returns true if a route of this listener has changed, and may take the requests of others.
    pub fn reroutes(&self, listener: &ListenerName) -> bool {
        self.rerouted.contains(listener)
    }
}
