//! Ends the pauses that outlast a restart. The script that would resume them may have ended with the
//! machine, so such a pause lasts only for its longest wait, counted from its order.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_state::{DatedOrder, OrderKind, PoolEdit, Registry, unix_time};
use tokio::time::sleep;
use tracing::info;

/// `None` if the order is no pause.
pub(super) fn time_left(dated: &DatedOrder) -> Option<Duration> {
    let OrderKind::Paused(max_wait_s) = dated.order.kind else { return None };
    let age_s = unix_time().abs_diff(dated.since);
    Some(Duration::from_secs(u64::from(max_wait_s).saturating_sub(age_s)))
}

/// Resumes each pool when its time is over, unless an operator has paused it anew.
pub(super) async fn expire(registry: Arc<Registry>, mut pauses: Vec<DatedOrder>) {
    pauses.sort_by_cached_key(time_left);
    for pause in pauses {
        sleep(time_left(&pause).unwrap_or_default()).await;

        let is_same = |one: &DatedOrder| one.order == pause.order && one.since == pause.since;
        let pool = &pause.order.pool;
        let resume = PoolEdit { pause_s: Some(0), ..PoolEdit::default() };
        if registry.orders().list().iter().any(is_same)
            && registry.targets().edit_pool(pool, resume).is_ok()
        {
            info!("pool {pool} resumes, since its pause from before the restart has expired");
        }
    }
}
