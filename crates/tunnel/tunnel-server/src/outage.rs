//! Lets the long-lived streams of a single balancer survive the loss of their tunnel.
//!
//! The ID of an agent says whether its streams are resumable. Outside a cluster, only TCP and upgraded
//! connections are, so that requests do not pay for it. Each tunnel is therefore also listed under
//! the [`resumable_id`] of its agent, which is never a target.
//!
//! A stream waits long only if its tunnel has gone silent. A tunnel that is closed or reset mostly
//! means that the agent has ended, and clients should learn that soon.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_net::rt::Instant;
use evenkeel_tunnel_io::resumable::OUTAGE_TIMEOUT;
use evenkeel_tunnel_io::{Liveness, Tunnel};
use evenkeel_types::AgentId;
use parking_lot::Mutex;

/// An agent pings after three seconds, so a tunnel that works is rarely silent for this long.
const PING_AFTER: Duration = Duration::from_secs(4);
/// After this much silence, resumable streams leave their tunnel.
const DETACH_AFTER: Duration = Duration::from_secs(6);

/// The ID under which the tunnels of an agent take resumable streams.
pub(crate) fn resumable_id(agent: AgentId) -> AgentId {
    AgentId::new(agent.0, true)
}

/// Until when streams wait for each agent that has gone silent. Shared by all workers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Outages(Arc<Mutex<HashMap<AgentId, Instant>>>);

impl Outages {
    /// Detaches the resumable streams of a tunnel if it is silent. Called twice per second.
    pub(crate) fn check(&self, agent: AgentId, tunnel: &Tunnel, liveness: &Liveness) {
        if !tunnel.has_resumable() || liveness.silence() < PING_AFTER {
            return;
        }

        liveness.ask();
        if liveness.silence() >= DETACH_AFTER && liveness.is_overdue() {
            self.record(resumable_id(agent), Instant::now());
            tunnel.detach_resumable();
        }
    }

    /// Until when a stream should wait for this agent, if it has gone silent lately.
    pub(crate) fn deadline(&self, agent: AgentId) -> Option<Instant> {
        self.0.lock().get(&agent).copied().filter(|deadline| *deadline > Instant::now())
    }

    fn record(&self, agent: AgentId, now: Instant) {
        let mut deadlines = self.0.lock();
        // Thousands of agents may go silent at once, so the table is scanned only before it grows.
        if deadlines.len() == deadlines.capacity() {
            deadlines.retain(|_, deadline| *deadline > now);
        }
        deadlines.insert(agent, now + OUTAGE_TIMEOUT);
    }
}
