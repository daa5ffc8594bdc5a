//! Keeps the affinity cookies of pools apart. In HAProxy and Caddy, one cookie may name a server in
//! several pools, but ours is valid only for the pool that has set it.

use std::collections::BTreeSet;

use super::Pool;
use crate::statement::Status;

const KEY: &str = key!("affinity.cookie");

/// Returns true if equal pools with other names should become one, so that they share their cookie.
/// Pools with limits stay apart, since they would share those too.
pub(super) fn allows_merging(pool: &Pool) -> bool {
    pool.table.has(KEY) && !pool.has_target_limits()
}

/// Appends a number to the name of the cookie if an earlier pool has that name.
pub(super) fn separate(pool: &mut Pool, earlier: &[Pool]) {
    let Some(line) = pool.table.line(KEY).cloned() else { return };
    let name = pool.table.string(KEY).unwrap_or_default();
    let prefix = format!("{name}-");

    let mut number = 1;
    for other in earlier {
        if other.table.string(KEY).is_some_and(|own| own == name || own.starts_with(&prefix)) {
            number += 1;
            if share_servers(pool, other) {
                line.note(Status::Required, "each pool has its own cookie, so a client may get another machine in each; use one pool if they share sessions");
            }
        }
    }
    if number > 1 {
        pool.table.set(KEY, format!("{prefix}{number}"), &line);
    }
}

/// Returns true if both pools choose among the same addresses, or among the same hosts.
fn share_servers(one: &Pool, other: &Pool) -> bool {
    let addresses = [one, other].map(|pool| {
        pool.targets
            .iter()
            .filter_map(|target| target.string(key!("address")))
            .collect::<BTreeSet<_>>()
    });
    let hosts = addresses.each_ref().map(|all| {
        all.iter().filter_map(|address| Some(address.rsplit_once(':')?.0)).collect::<BTreeSet<_>>()
    });
    [addresses, hosts].iter().any(|[one, other]| one.intersection(other).count() > 1)
}
