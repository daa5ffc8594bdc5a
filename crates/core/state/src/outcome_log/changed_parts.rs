//! Derives the changed parts from the differences between two configurations.

use std::sync::Arc;

use evenkeel_config::{Change, ChangeSubject};
use evenkeel_outcomes::ChangedParts;

/// The parts that these changes are about, apart from changes that need a restart.
pub fn changed_parts(changes: &[Change]) -> ChangedParts {
    let mut parts = ChangedParts::default();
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
