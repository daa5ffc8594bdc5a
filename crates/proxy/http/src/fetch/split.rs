//! Moves a request to another pool of its split, if its own pool cannot be reached.
//!
//! A split avoids pools that are known to be down. But without probes, a pool's last target is never
//! taken out, because only requests can show that it has recovered.

use evenkeel_http1::HeaderScratch;
use evenkeel_state::{RouteAction, TargetSelector};
use evenkeel_types::Reason;

use super::{Fetch, Purpose};

impl Fetch<'_> {
    /// Replaces `selector`, whose pool has failed for this reason, by one for another pool. Returns
    /// `false` if there is none, or if a target that is still there may have seen the request.
    #[cold]
    pub(crate) fn change_pool(&mut self, selector: &mut TargetSelector, reason: Reason) -> bool {
        if self.purpose != Purpose::Client {
            return false;
        }

        let retry = &selector.pool().config.retry;
        let is_unreached =
            reason.is_dial_failure() && reason != Reason::Loop && !reason.is_local_exhaustion();
        let may_move = matches!(
            reason,
            Reason::NoTarget
                | Reason::NoMatchingTarget
                | Reason::BreakerOpen
                | Reason::Maintenance
                | Reason::StartFailed
        ) || (is_unreached && retry.on_connect && retry.attempts > 0);

        // A request leaves a vanished target only if it may be repeated.
        let has_left = reason == Reason::TargetVanished;
        if !self.request.is_replayable || !(has_left || may_move && !self.stats.may_be_read) {
            return false;
        }
        self.select_other_pool().map(|other| *selector = other).is_some()
    }

    fn select_other_pool(&mut self) -> Option<TargetSelector> {
        let action = &self.request.route_match.plan(self.view).ok()?.action;
        let RouteAction::PoolSplit(split) = action else { return None };
        let client = self.client_addr();
        let chain = self.chain;
        let request = &mut self.request;
        let failed = action.pool(request.pool_index)?;
        if !request.split_draw.exclude(request.pool_index) {
            return None;
        }
        // The client's head is gone, but the target's has the same cookies and affinity headers.
        let mut scratch = HeaderScratch::new();
        let fields = request.outgoing.as_fields(&mut scratch);
        let index = split.choose(request.split_draw, &fields, client.ip())?;
        let pool = action.pool(index)?;
        if chain.is_some_and(|chain| !chain.permits_pool(pool, &request.filter_state)) {
            return None;
        }
        // A head for an HTTP/1 pool lacks the `TE` that gRPC servers require.
        let [had_te, needs_te] = [failed, pool].map(|pool| pool.config.protocol.allows_http2());
        if request.grpc.is_some() && needs_te && !had_te {
            return None;
        }
        request.pool_index = index;
        if pool.config.hash_by.is_empty() || pool.config.hash_by != failed.config.hash_by {
            request.affinity_key = pool.affinity_key(&fields);
        }
        let mut selector = TargetSelector::new(self.admitted.worker.hold(pool), client);
        selector.set_upgrade(request.upgrade);
        selector.set_host(&request.outgoing);
        selector.set_wake_role(&request.outgoing, request.prefers_html);
        selector.set_queue_client(|| crate::filters::queue_client(&request.filter_state));
        if let Some(affinity_key) = request.affinity_key {
            selector.set_affinity_key(affinity_key);
        }
        self.stats.note_pool(selector.pool());
        Some(selector)
    }
}
