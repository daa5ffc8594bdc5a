//! Checks `challenge` against the pools and the other nodes.

use std::collections::HashSet;
use std::sync::Arc;

use evenkeel_policy::{ChallengeTime, Route};
use evenkeel_schema::prelude::*;

use crate::{Listener, Pool};

/// `lacks_shared_key`: other nodes serve the same clients, but share no secret with this one.
pub(crate) fn check(
    cx: &ReadContext<'_>,
    pools: &[NamedSection<'_, Arc<Pool>>],
    listeners: &[NamedSection<'_, Listener>],
    lacks_shared_key: bool,
) {
    let is_unfair = |pool: &&NamedSection<'_, Arc<Pool>>| {
        pool.value.as_ref().is_some_and(|own| !own.limits.fair)
    };
    let unfair: HashSet<_> = pools.iter().filter(is_unfair).map(|pool| pool.name).collect();

    for NamedSection { value, position, .. } in listeners {
        let routes = value.as_ref().map(Listener::routes).unwrap_or_default();

        for route in routes.iter().filter(|route| is_never_busy(route, &unfair)) {
            let message = format!(
                "the route {:?} challenges when it is busy, but has no fair queue",
                route.shown_label()
            );
            let advice = "give its pool `limits.fair = true` and a limit, or write `challenge.when = \"always\"`";
            cx.problem(position, message, Some(advice.to_owned()));
        }

        let mut challenges = routes.iter().filter_map(|route| route.policies.challenge.as_ref());
        if lacks_shared_key && challenges.any(|challenge| challenge.key.is_none()) {
            cx.hint(
                position,
                "the passes of `challenge` are valid only on the node that has issued them",
                "give all nodes the same `challenge.secret`",
            );
        }
    }
}

/// A route that only inherits the key from its site may have targets that are never full.
fn is_never_busy(route: &Route, unfair: &HashSet<&str>) -> bool {
    let Some(challenge) = &route.own_policies().challenge else { return false };
    let mut pools = route.action.pools().peekable();

    challenge.when == ChallengeTime::Busy
        && pools.peek().is_some()
        && pools.all(|pool| unfair.contains(pool.as_str()))
}
