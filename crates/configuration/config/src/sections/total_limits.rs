//! Checks the limits on totals, and that there is at least one listener.

use std::sync::Arc;

use crate::{Config, Listener, Pool};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::limits::{MAX_LISTENERS, MAX_POOLS, MAX_ROUTES};
use evenkeel_schema::read::{NamedSection, ReadContext};

pub(super) fn check(
    cx: &ReadContext<'_>,
    pools: &[NamedSection<'_, Arc<Pool>>],
    listeners: &[NamedSection<'_, Listener>],
) {
    let routes = listeners
        .iter()
        .filter_map(|listener| listener.value.as_ref())
        .map(|l| l.routes().len())
        .sum();
    too_many(
        cx,
        "listeners",
        listeners.len(),
        MAX_LISTENERS,
        listeners.get(MAX_LISTENERS).map(|l| &l.position),
    );
    too_many(cx, "pools", pools.len(), MAX_POOLS, pools.get(MAX_POOLS).map(|p| &p.position));
    too_many(cx, "routes", routes, MAX_ROUTES, listeners.last().map(|l| &l.position));
}

/// Rejects a configuration without listeners, which would close all existing ones.
pub(super) fn require_listener(cx: &ReadContext<'_>, config: &Config) {
    // Another problem may be the reason why there is none.
    if config.listeners.is_empty()
        && config.kubernetes.is_none()
        && config.fleet.is_none()
        && !cx.has_problems()
    {
        let advice = "add a [listener.NAME] with bind, protocol and pool";
        cx.problem(&Position::default(), "there is nothing to listen on", Some(advice.into()));
    }
}

fn too_many(
    cx: &ReadContext<'_>,
    what: &str,
    count: usize,
    max: usize,
    position: Option<&Position>,
) {
    if count > max {
        let position = position.cloned().unwrap_or_default();
        cx.problem(
            &position,
            format!("there are {count} {what}"),
            Some(format!("at most {max} are allowed")),
        );
    }
}
