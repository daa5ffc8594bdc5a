//! Which requests a change of the configuration can affect.

use std::collections::HashSet;
use std::sync::Arc;

use evenkeel_config::{Change, ChangeSubject, Config, diff};
use evenkeel_outcomes::Scope;
use evenkeel_types::{ListenerName, PoolName};

/// The listeners, routes and pools that a change is about.
#[derive(Debug, Clone, Default)]
pub struct ChangedParts {
    /// Something has changed that any request may use, such as a script or a list.
    has_global: bool,
    /// The listeners whose own keys have changed.
    listeners: HashSet<ListenerName>,
    /// The listeners with a changed route.
    rerouted: HashSet<ListenerName>,
    routes: HashSet<Arc<str>>,
    pools: HashSet<PoolName>,
}

impl ChangedParts {
    /// The parts in which two configurations differ.
    pub fn between(old: &Config, new: &Config) -> Self {
        Self::of(&diff(old, new))
    }

    /// One pool, as for a deployment.
    pub fn of_pool(pool: PoolName) -> Self {
        Self { pools: HashSet::from([pool]), ..Self::default() }
    }

    pub(super) fn of(changes: &[Change]) -> Self {
        let mut parts = Self::default();
        for change in changes.iter().filter(|change| !change.needs_restart()) {
            match (&change.subject, change.route()) {
                (ChangeSubject::Listener(name), Some(route)) => {
                    parts.rerouted.insert(name.clone());
                    parts.routes.insert(Arc::clone(route));
                }
                (ChangeSubject::Listener(name), None) => {
                    parts.listeners.insert(name.clone());
                }
                (ChangeSubject::Pool(name), _) => {
                    parts.pools.insert(name.clone());
                }
                (ChangeSubject::Process, _) => parts.has_global = true,
                (ChangeSubject::Router(_), _) => {}
            }
        }
        parts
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
