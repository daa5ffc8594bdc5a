//! Keeps a client away from the agents that cannot serve it.

use std::sync::Arc;

use evenkeel_balance::hash_bytes;
use evenkeel_http1::Head;
use evenkeel_types::{AgentKind, Reason};

use super::TargetSelector;
use crate::attempt::lease::Lease;
use crate::clock::uptime;
use crate::pools::agent_kinds::{record_missing_route, slots_without_route};
use crate::pools::target::Target;
use crate::select::selection::MAX_ATTEMPTS;
use crate::worker::Worker;

impl TargetSelector {
    /// Sets the kind of the client's traffic. Without this, it is [`AgentKind::Streams`].
    pub fn set_traffic(&mut self, traffic: AgentKind) {
        self.client.traffic = traffic;
    }

    /// Lets a request avoid the agents that lately had no route for its host.
    #[inline]
    pub fn set_host(&mut self, request: &Head) {
        if self.pool.agent_slots.has_choice_of_routes() {
            self.client.host = hash_bytes(request.get("host").unwrap_or_default());
        }
    }

    /// Records that the agent of this lease has no route for the request, and returns whether
    /// another target is left. The attempt is neither a failure, nor does it use the retry budget.
    ///
    /// # Errors
    /// If no target is left, and an earlier one has failed. That one may have had the route.
    #[cold]
    pub fn skip_agent(&mut self, worker: &Worker, lease: &Lease) -> Result<bool, Reason> {
        record_missing_route(lease.id(), self.client.host, uptime());
        self.attempts.tried.add(self.pool.slot_of(lease.id(), lease.slot()));
        self.refresh_pool(worker);
        self.exclude_unsuitable();
        if self.attempts.tried.len() < MAX_ATTEMPTS && self.has_others(&self.attempts.tried) {
            return Ok(true);
        }
        self.attempts.last_failure.map_or(Ok(false), Err)
    }

    /// Whether an agent was gone, and the pool knows that by now: it may have come back as another
    /// target.
    #[cold]
    pub(super) fn has_other_agents(&self, worker: &Worker) -> bool {
        let is_new = |target: &Arc<Target>| self.pool.target(target.id).is_none();
        // An agent that has left and returned during the dial is the same target again.
        if self.attempts.last_failure == Some(Reason::AgentGone)
            && !self.attempts.has_restarted
            && self.pool.is_outdated()
        {
            return worker.current(&self.pool).is_some();
        }

        matches!(self.attempts.last_failure, Some(Reason::AgentGone | Reason::LinkFailed))
            && worker.current(&self.pool).is_some_and(|now| {
                now.awaits_agents() && !self.pool.awaits_agents() || now.targets.iter().any(is_new)
            })
    }

    /// Must precede each selection, since the slots belong to one version of the pool.
    #[inline]
    pub(super) fn exclude_unsuitable(&mut self) {
        let slots = self.pool.agent_slots;
        self.attempts.tried.excluded = slots.unsuitable_for(self.client.traffic);
        if slots.has_choice_of_routes() {
            self.exclude_agents_without_route();
        }
    }

    /// If only such agents are left, one may have got the route meanwhile. After a failure they are
    /// not tried, so that the client learns of that failure.
    #[cold]
    fn exclude_agents_without_route(&mut self) {
        let mut tried = self.attempts.tried;
        tried.excluded |= slots_without_route(&self.pool.targets, self.client.host, uptime());
        if self.attempts.last_failure.is_some() || self.has_others(&tried) {
            self.attempts.tried = tried;
        }
    }
}
