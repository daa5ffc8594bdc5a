//! The steps of a reload that need no routing state, so that another thread can take them first.
//!
//! With thousands of sites, they are most of the work. A result is used only if its input is still
//! current, and the store computes it otherwise.

use std::collections::HashMap;
use std::sync::Arc;

use evenkeel_config::{Change, Config, GuardTable, IdentityHeaders, Listener, NextRoutes};
use evenkeel_route::RouteTable;
use evenkeel_types::ListenerName;

use super::reuse::route_table;
use crate::snapshot::handshakes::HandshakeRoutes;
use crate::snapshot::view::Snapshot;

/// A configuration to apply. One that is converted from a [`Config`] has nothing prepared.
#[derive(Debug)]
pub struct PreparedConfig {
    pub(crate) config: Arc<Config>,
    pub(crate) work: PreparedWork,
}

/// The results for the next snapshot.
#[derive(Debug, Default)]
pub(crate) struct PreparedWork {
    difference: Option<Difference>,
    listeners: HashMap<ListenerName, (Arc<Listener>, RouteIndexes)>,
}

/// What follows from the routes of a listener alone.
#[derive(Debug)]
pub(super) struct RouteIndexes {
    pub(super) table: Arc<RouteTable>,
    pub(super) handshakes: Arc<HandshakeRoutes>,
    pub(super) guards: Arc<GuardTable>,
    pub(super) next_routes: Arc<NextRoutes>,
    pub(super) identity_headers: Arc<IdentityHeaders>,
}

#[derive(Debug)]
struct Difference {
    /// The base configuration of the snapshot.
    base: Arc<Config>,
    /// `base` with the content of its certificate files.
    running: Arc<Config>,
    new: Arc<Config>,
    changes: Vec<Change>,
}

impl PreparedConfig {
    /// Prepares the replacement of the configuration in `snapshot`. This changes nothing, and takes
    /// no lock.
    pub fn new(config: Config, snapshot: &Snapshot) -> Self {
        let mut listeners = HashMap::new();
        for listener in &config.listeners {
            let old = snapshot.listeners.get(&listener.name);
            // Contributions will be merged into it again, which changes its routes.
            let is_merged = old
                .is_some_and(|old| old.config.routes().iter().any(|route| route.origin.is_some()));
            if is_merged || old.is_some_and(|old| old.config == *listener) {
                continue;
            }

            let indexes = RouteIndexes::new(listener, old.map(|old| (&*old.config, &old.table)));
            listeners.insert(listener.name.clone(), (Arc::clone(listener), indexes));
        }

        let config = Arc::new(config);
        let running = snapshot.running_config();
        let difference = Difference {
            changes: evenkeel_config::diff(&running, &config),
            base: Arc::clone(&snapshot.base),
            running,
            new: Arc::clone(&config),
        };
        Self { config, work: PreparedWork { difference: Some(difference), listeners } }
    }
}

impl From<Config> for PreparedConfig {
    fn from(config: Config) -> Self {
        Self { config: Arc::new(config), work: PreparedWork::default() }
    }
}

impl PreparedWork {
    /// The changes from `running`, which is `base` with its certificate files, to `new`.
    pub(super) fn take_changes(
        &mut self,
        base: &Arc<Config>,
        running: &Config,
        new: &Config,
    ) -> Option<Vec<Change>> {
        let known = self.difference.take()?;
        let (files, known_files) = (&running.tls_files, &known.running.tls_files);
        let is_current = Arc::ptr_eq(&known.base, base)
            && std::ptr::eq(&raw const *known.new, new)
            && files.iter().map(Arc::as_ptr).eq(known_files.iter().map(Arc::as_ptr));
        is_current.then_some(known.changes)
    }

    pub(super) fn take_indexes(&mut self, listener: &Arc<Listener>) -> Option<RouteIndexes> {
        let (known, indexes) = self.listeners.remove(&listener.name)?;
        (known == *listener).then_some(indexes)
    }
}

impl RouteIndexes {
    /// `old` is the listener that it replaces, with its table.
    pub(super) fn new(config: &Listener, old: Option<(&Listener, &Arc<RouteTable>)>) -> Self {
        let routes = config.routes();
        Self {
            table: route_table(config, old),
            handshakes: Arc::new(HandshakeRoutes::new(config)),
            guards: Arc::new(GuardTable::new(routes)),
            next_routes: Arc::new(NextRoutes::new(routes)),
            identity_headers: Arc::new(IdentityHeaders::new(routes, config.jwt(), config.pool())),
        }
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_config::{EmptySource, load};

    use super::*;
    use crate::Registry;

    fn config(path: &str, target: &str) -> Config {
        let text = format!(
            "[listener.web]\nbind = ':80'\nprotocol = 'http'\n\
             [[listener.web.route]]\nwhen.path = '{path}'\npool = 'app'\n\
             [pool.app]\ntargets = ['{target}']"
        );
        load(&text, "test", &EmptySource).unwrap()
    }

    #[test]
    fn a_reload_uses_what_was_prepared() {
        let registry = Registry::new(1, config("/a", "10.0.0.1:80"), 1);
        let prepared = PreparedConfig::new(config("/b", "10.0.0.1:80"), &registry.snapshot());
        let guards = Arc::clone(&prepared.work.listeners["web"].1.guards);
        let lines = prepared.work.difference.as_ref().unwrap().changes.as_ptr();

        let changes = registry.apply(prepared);

        assert!(Arc::ptr_eq(&registry.snapshot().listeners["web"].guards, &guards));
        assert!(!changes.is_empty() && changes.as_ptr() == lines);
    }

    #[test]
    fn a_change_after_the_preparation_is_taken_into_account() {
        let registry = Registry::new(1, config("/a", "10.0.0.1:80"), 1);
        let new = config("/a", "10.0.0.2:80");
        let prepared = PreparedConfig::new(new.clone(), &registry.snapshot());
        registry.apply(config("/b", "10.0.0.3:80"));
        let expected = evenkeel_config::diff(&registry.snapshot().running_config(), &new);

        assert_eq!(registry.apply(prepared), expected);
        assert_eq!(registry.snapshot().listeners["web"].config, new.listeners[0]);
    }
}
