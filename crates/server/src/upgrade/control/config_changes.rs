//! Which changes of the configuration concern old processes.

use std::sync::Arc;

use evenkeel_config::{Config, Pool};

/// Whether an old process that has `known` needs `current`. Targets are mirrored separately, which
/// is much cheaper than loading a configuration.
pub(super) fn has_other_routes(known: &Config, current: &Config) -> bool {
    let has_same_settings = |(known, current): (&Arc<Pool>, &Arc<Pool>)| {
        known == current
            || **current == Pool { targets: current.targets.clone(), ..Pool::clone(known) }
    };

    known.listeners != current.listeners
        || has_other_sources(known, current)
        || known.pools.len() != current.pools.len()
        || !known.pools.iter().zip(&current.pools).all(has_same_settings)
}

/// Whether the sources of contributed routes differ.
pub(super) fn has_other_sources(old: &Config, new: &Config) -> bool {
    old.docker != new.docker || old.kubernetes != new.kubernetes
}
