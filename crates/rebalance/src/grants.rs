//! The landing node's side of a move: the places that it has promised.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_base::AgentId;

use crate::survey::{Intake, Load, Survey};

/// How long a place is kept for an agent.
const VALID: Duration = Duration::from_secs(20);
/// The most places that are promised at once.
const MOST: usize = 1024;
/// After so many places in a row that nobody came for, something is wrong with this node.
const FAILURES: u32 = 3;
/// The first probation; each further one is twice as long.
const PROBATION: Duration = Duration::from_secs(30);
const LONGEST_PROBATION: Duration = Duration::from_secs(600);

/// The places that a node has promised. `now` is the time since any fixed moment.
#[derive(Debug, Default)]
pub struct Grants {
    /// Until when, and whether the move is required.
    open: BTreeMap<AgentId, (Duration, bool)>,
    failures: u32,
    probation: Duration,
    probation_ends: Duration,
}

impl Grants {
    /// Promises a place, or refuses. `own` includes the places promised so far. A move that `is_required` is not meant to even out
    /// loads, and may exceed the share.
    pub fn grant(
        &mut self,
        agent: AgentId,
        is_required: bool,
        survey: &Survey,
        own: &Load,
        now: Duration,
    ) -> bool {
        let has_room = survey.share(own).is_some_and(|share| f64::from(own.tunnels) + 0.5 < share);
        let agrees =
            if is_required { own.intake.takes_any() } else { own.intake == Intake::Open && has_room };
        let is_granted = agrees && self.open.len() < MOST && !self.open.contains_key(&agent);
        if is_granted {
            self.open.insert(agent, (now + VALID, is_required));
        }
        is_granted
    }

    /// An agent has connected. Returns whether it came to even out loads.
    pub fn handle_arrival(&mut self, agent: AgentId) -> bool {
        let Some((_, is_required)) = self.open.remove(&agent) else { return false };
        (self.failures, self.probation) = (0, Duration::ZERO);
        !is_required
    }

    /// Lets promises lapse.
    pub fn poll(&mut self, now: Duration) {
        let lapsed: Vec<_> =
            self.open.iter().filter(|(_, (until, _))| *until <= now).map(|(agent, _)| *agent).collect();
        lapsed.into_iter().for_each(|agent| self.handle_failure(agent, now));
    }

    /// An agent will not come.
    pub fn handle_failure(&mut self, agent: AgentId, now: Duration) {
        // An agent can bring required moves about, and so must not be able to discredit a node by them.
        let counts = self.open.remove(&agent).is_some_and(|(_, is_required)| !is_required);
        self.failures += u32::from(counts && !self.is_on_probation(now));
        if self.failures >= FAILURES {
            self.probation = (self.probation * 2).clamp(PROBATION, LONGEST_PROBATION);
            (self.failures, self.probation_ends) = (0, now + self.probation);
        }
    }

    /// How many places are promised.
    pub fn reserved(&self) -> u32 {
        self.open.len() as u32
    }

    /// Whether landings have failed lately.
    pub fn is_on_probation(&self, now: Duration) -> bool {
        now < self.probation_ends
    }
}
