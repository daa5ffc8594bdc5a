//! Points out a route's `subset` that none of its pool's targets belongs to.

use std::collections::HashMap;
use std::sync::Arc;

use crate::Listener;
use crate::sections::pool::pools::Pool;
use evenkeel_schema::prelude::*;

/// A subset without a target is only a hint, since targets can be added at run time.
pub(crate) fn hint(
    cx: &ReadContext<'_>,
    pools: &[NamedSection<'_, Arc<Pool>>],
    listeners: &[NamedSection<'_, Listener>],
) {
    let routes =
        listeners.iter().filter_map(|named| named.value.as_ref()).flat_map(Listener::routes);
    let mut by_pool = HashMap::<_, Vec<_>>::new();
    for route in routes.filter(|route| !route.policies.subset.is_empty()) {
        route.action.pools().for_each(|pool| by_pool.entry(pool).or_default().push(route));
    }

    for named in pools {
        let Some(pool) = named.value.as_ref().filter(|pool| pool.discover.is_none()) else {
            continue;
        };
        for route in by_pool.get(&pool.name).into_iter().flatten() {
            let subset = &route.policies.subset;
            if !pool.targets.iter().any(|target| target.labels.includes(subset)) {
                cx.hint(
                    &named.position,
                    format!(
                        "no target of this pool has {subset}, which the route {:?} selects",
                        route.shown_label()
                    ),
                    "add these `labels` to a target, or correct the route's `subset`",
                );
            }
        }
    }
}
