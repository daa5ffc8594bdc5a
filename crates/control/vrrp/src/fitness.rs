//! Whether this machine can serve the clients of a virtual router. Its listeners need no check: a
//! configuration is applied only once all of them are bound.

use evenkeel_config::VirtualRouter;
use evenkeel_state::{Pool, Registry, TargetStatus};

/// What is wrong with the workers, the configuration or the pools, if anything.
pub(crate) fn unfit_reason(router: &VirtualRouter, registry: &Registry) -> Option<String> {
    if *registry.process_stats().stalled.borrow() > 0 {
        return Some("a worker is stalled".to_owned());
    }
    if let Some(source) = registry.sources().awaited_source() {
        return Some(format!("it has no configuration from {source:?} yet"));
    }

    let snapshot = registry.snapshot();
    let mut pools = router.pools.iter().filter_map(|name| snapshot.pools.get(name));
    pools.find_map(|pool| shortage(pool, router.min_available_percent))
}

fn shortage(pool: &Pool, min_percent: u8) -> Option<String> {
    // Clients need the address to get the maintenance page.
    if pool.admin_state.maintenance {
        return None;
    }
    let available = pool.available();
    let listed = pool.targets.iter().filter(|target| target.status() != TargetStatus::Leaving);
    let all = listed.filter(|target| !target.emergency).count();
    let is_short = available == 0 && pool.config.emergency.is_none()
        || available * 100 < all * usize::from(min_percent);
    is_short.then(|| format!("pool {} has {available} of {all} targets available", pool.name()))
}
