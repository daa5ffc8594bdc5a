//! The destination node's side of a move: the slots that it has reserved.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_types::{AgentId, Backoff};

use crate::cluster_load::{AcceptMode, ClusterLoad, NodeLoad};

/// How long a slot is reserved for an agent.
const RESERVATION_TTL: Duration = Duration::from_secs(20);
/// Maximum number of concurrent reservations.
const MAX_RESERVATIONS: usize = 1024;
/// After this many unused reservations in a row, something is wrong with this node.
const MAX_CONSECUTIVE_FAILURES: u32 = 3;
/// The first probation; each further one is twice as long.
const PROBATION: Backoff = Backoff::doubling(Duration::from_secs(30), Duration::from_secs(600));
/// The fraction of the cost of new agents that is still missing from the average usage after
/// another second.
const PENDING_COST_DECAY: f64 = 0.9;

/// The slots that a node has reserved for incoming agents. `now` is the time since any fixed
/// moment.
#[derive(Debug, Default)]
pub struct Reservations {
    /// The expiry, and the agent's cost unless the move is required.
    open: BTreeMap<AgentId, (Duration, Option<f64>)>,
    /// The cost of agents that have arrived, as far as this node's usage does not show it yet.
    pending_cost: f64,
    failures: u32,
    probation: Duration,
    probation_ends: Duration,
}

impl Reservations {
    /// Reserves a slot, or rejects the request. `own` includes the reservations so far. A move to
    /// even out loads comes with the agent's [`cost`](NodeLoad::cost). One without is required, and
    /// may exceed the share.
    pub fn grant(
        &mut self,
        agent: AgentId,
        cost: Option<f64>,
        survey: &ClusterLoad,
        own: &NodeLoad,
        now: Duration,
    ) -> bool {
        let has_room = survey.share(own).is_some_and(|share| own.has_room(share));
        let coming =
            || self.pending_cost + self.open.values().filter_map(|(_, cost)| *cost).sum::<f64>();
        let agrees = match cost {
            Some(cost) => {
                own.intake == AcceptMode::Open && has_room && own.can_bear(coming() + cost)
            }
            None => own.intake.takes_any(),
        };
        let is_granted =
            agrees && self.open.len() < MAX_RESERVATIONS && !self.open.contains_key(&agent);
        if is_granted {
            self.open.insert(agent, (now + RESERVATION_TTL, cost));
        }
        is_granted
    }

    /// An agent has connected. Returns whether it came to even out loads.
    pub fn handle_arrival(&mut self, agent: AgentId) -> bool {
        let Some((_, cost)) = self.open.remove(&agent) else { return false };
        (self.failures, self.probation) = (0, Duration::ZERO);
        self.pending_cost += cost.unwrap_or_default();
        cost.is_some()
    }

    /// Expires reservations; called once per second.
    pub fn poll(&mut self, now: Duration) {
        self.pending_cost *= PENDING_COST_DECAY;
        let lapsed: Vec<_> = self
            .open
            .iter()
            .filter(|(_, (until, _))| *until <= now)
            .map(|(agent, _)| *agent)
            .collect();
        lapsed.into_iter().for_each(|agent| self.handle_failure(agent, now));
    }

    /// An agent will not come.
    pub fn handle_failure(&mut self, agent: AgentId, now: Duration) {
        // An agent can trigger required moves, so their failures must not put a node on probation.
        let counts = self.open.remove(&agent).is_some_and(|(_, cost)| cost.is_some());
        self.failures += u32::from(counts && !self.is_on_probation(now));
        if self.failures >= MAX_CONSECUTIVE_FAILURES {
            self.probation = PROBATION.after(self.probation);
            (self.failures, self.probation_ends) = (0, now + self.probation);
        }
    }

    /// How many slots are reserved.
    pub fn reserved(&self) -> u32 {
        self.open.len() as u32
    }

    /// Whether moves to this node have recently failed.
    pub fn is_on_probation(&self, now: Duration) -> bool {
        now < self.probation_ends
    }
}
