//! What takes effect only after a restart.

use std::sync::Arc;

use crate::{Admin, Cluster, Config, Fleet};
use evenkeel_schema::values::address::is_local;

/// The configuration that a process running with `old` uses after applying `new`: everything except
/// the keys that need a restart.
pub fn effective_config(old: &Config, new: &Config) -> Config {
    Config {
        workers: old.workers,
        privileges: old.privileges.clone(),
        admin: old.admin.as_ref().map(|old| admin(old, new.admin.as_ref())),
        cluster: old
            .cluster
            .as_deref()
            .map(|old| cluster(old, new.cluster.as_deref().unwrap_or(old))),
        fleet: match (&old.fleet, &new.fleet) {
            (Some(old), Some(new)) => Some(fleet(old, new)),
            _ => new.fleet.clone(),
        },
        // An edit of a route is loaded from a value tree.
        texts: if new.texts.own.is_some() { &new.texts } else { &old.texts }.clone(),
        ..new.clone()
    }
}

/// A node keeps its name, its addresses and its `require_join` setting.
fn cluster(old: &Cluster, new: &Cluster) -> Arc<Cluster> {
    Arc::new(Cluster {
        node: old.node.clone(),
        bind: old.bind.clone(),
        advertise: old.advertise,
        // Without `join`, it would make the configuration that is shown invalid.
        require_join: old.require_join && !new.join.is_empty(),
        ..new.clone()
    })
}

/// A node keeps its name and its fleet.
fn fleet(old: &Fleet, new: &Fleet) -> Arc<Fleet> {
    Arc::new(Fleet { name: old.name.clone(), node: old.node.clone(), ..new.clone() })
}

/// The API keeps its address.
fn admin(old: &Admin, new: Option<&Admin>) -> Admin {
    let Some(new) = new else { return old.clone() };
    // The new address may not require a token, but the API still listens on the old one, which does
    // if others can reach it.
    let token = if new.token.is_none() && !is_local(&old.bind) { old } else { new };
    Admin {
        bind: old.bind.clone(),
        mode: old.mode,
        token: token.token.clone(),
        token_from: token.token_from.clone(),
        ..new.clone()
    }
}
