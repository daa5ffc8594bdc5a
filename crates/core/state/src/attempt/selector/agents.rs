//! Keeps a client away from the agents that cannot serve it.

use evenkeel_balance::hash_bytes;
use evenkeel_http1::Head;
use evenkeel_types::{AgentKind, Reason};

use super::TargetSelector;
use crate::attempt::lease::Lease;
use crate::clock::uptime;
use crate::pools::agent_kinds::{record_missing_route, slots_without_route};
use crate::select::selection::MAX_ATTEMPTS;
use crate::worker::Worker;

impl TargetSelector {
    /// Sets the kind of the client's traffic. Without this, it is [`AgentKind::Streams`].
    pub fn set_traffic(&mut self, traffic: AgentKind) {
        self.traffic = traffic;
    }

    /// Lets a request avoid the agents that lately had no route for its host.
    #[inline]
    pub fn set_host(&mut self, request: &Head) {
        if self.pool.agent_slots.has_choice_of_routes() {
            self.host = hash_bytes(request.get("host").unwrap_or_default());
        }
    }

    /// Records that the agent of this lease has no route for the request, and returns whether
    /// another target is left. The attempt is neither a failure, nor does it use the retry budget.
    ///
    /// # Errors
    /// If no target is left, and an earlier one has failed. That one may have had the route.
    #[cold]
    pub fn skip_agent(&mut self, worker: &Worker, lease: &Lease) -> Result<bool, Reason> {
        record_missing_route(lease.id(), self.host, uptime());
        self.tried.add(self.pool.slot_of(lease.id(), lease.slot()));
        self.refresh_pool(worker);
        self.exclude_unsuitable();
        if self.tried.len() < MAX_ATTEMPTS && self.has_others(&self.tried) {
            return Ok(true);
        }
        self.last_failure.map_or(Ok(false), Err)
    }

    /// Must precede each selection, since the slots belong to one version of the pool.
    #[inline]
    pub(super) fn exclude_unsuitable(&mut self) {
        let slots = self.pool.agent_slots;
        self.tried.excluded = slots.unsuitable_for(self.traffic);
        if slots.has_choice_of_routes() {
            self.exclude_agents_without_route();
        }
    }

    /// If only such agents are left, one may have got the route meanwhile. After a failure they are
    /// not tried, so that the client learns of that failure.
    #[cold]
    fn exclude_agents_without_route(&mut self) {
        let mut tried = self.tried;
        tried.excluded |= slots_without_route(&self.pool.targets, self.host, uptime());
        if self.last_failure.is_some() || self.has_others(&tried) {
            self.tried = tried;
        }
    }
}
