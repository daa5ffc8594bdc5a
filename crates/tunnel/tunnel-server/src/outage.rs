//! Lets long-lived streams wait for an agent that has gone silent, with or without a cluster.
//!
//! The ID of an agent says whether its streams are resumable. Outside a cluster, probes are not, and
//! requests are not without `tunnel.resume_requests`. Each tunnel is therefore also listed
//! under the [`resumable_id`] of its agent, which is never a target.
//!
//! A stream waits long only if its tunnel has gone silent. A tunnel that is closed or reset mostly
//! means that the agent has ended, and clients should learn that soon. The node that has the tunnel
//! records the outage, and other nodes ask it over their link.
//!
//! The wait ends early if another agent has taken the lock that the silent one held on its machine.
//! A replica cannot take that lock while the first agent runs.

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
/// After this much silence, an outage begins.
const DETACH_AFTER: Duration = Duration::from_secs(6);

/// The ID under which the tunnels of an agent take resumable streams.
pub(crate) fn resumable_id(agent: AgentId) -> AgentId {
    AgentId::new(agent.0, true)
}

/// The agent of a tunnel.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TunnelOwner {
    pub(crate) agent: AgentId,
    pub(crate) lock: Option<HeldLock>,
    pub(crate) resumes_requests: bool,
}

/// Which streams wait through an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitingStreams {
    /// Requests fail, so that another agent can take them.
    LongLived,
    All,
}

/// A lock that only one process can hold.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HeldLock {
    pub(crate) id: u64,
    pub(crate) taken_at: Instant,
}

/// The agents that have gone silent. Shared by all workers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Outages(Arc<Mutex<OutageTables>>);

#[derive(Debug, Default)]
struct OutageTables {
    /// By [`resumable_id`].
    outages: HashMap<AgentId, Outage>,
    /// By lock. A successor may connect before its predecessor's silence is noticed.
    holders: HashMap<u64, LockHolder>,
}

#[derive(Debug, Clone, Copy)]
struct Outage {
    owner: TunnelOwner,
    heard_at: Instant,
    noticed_at: Instant,
}

/// The agent that has last connected with a lock.
#[derive(Debug, Clone, Copy)]
struct LockHolder {
    agent: AgentId,
    taken_at: Instant,
    connected_at: Instant,
}

impl Outages {
    /// Records an outage if a tunnel with resumable streams is silent. Called twice per second.
    pub(crate) fn check(&self, owner: TunnelOwner, tunnel: &Tunnel, liveness: &Liveness) {
        let has_resumable =
            if owner.agent.is_movable() { tunnel.streams() > 0 } else { tunnel.has_resumable() };
        if !has_resumable || liveness.silence() < PING_AFTER {
            return;
        }

        liveness.ask();
        if liveness.silence() >= DETACH_AFTER && liveness.is_overdue() {
            let noticed_at = Instant::now();
            let heard_at = noticed_at.checked_sub(liveness.silence()).unwrap_or(noticed_at);
            self.record(Outage { owner, heard_at, noticed_at });
            // In a cluster, the whole tunnel closes soon instead.
            tunnel.detach_resumable();
        }
    }

    /// An agent has opened a tunnel.
    pub(crate) fn handle_connect(&self, owner: TunnelOwner, now: Instant) {
        let Some(HeldLock { id, taken_at }) = owner.lock else { return };

        let holders = &mut self.0.lock().holders;
        if holders.len() == holders.capacity() {
            holders.retain(|_, holder| now < holder.connected_at + OUTAGE_TIMEOUT);
        }
        holders.insert(id, LockHolder { agent: owner.agent, taken_at, connected_at: now });
    }

    /// The agent has closed or reset a tunnel. If that tunnel worked after the last outage, the
    /// outage is no reason to wait any more.
    pub(crate) fn handle_close(&self, agent: AgentId, liveness: &Liveness) {
        let agent = resumable_id(agent);
        let outages = &mut self.0.lock().outages;
        if outages.get(&agent).is_some_and(|outage| liveness.is_heard_since(outage.noticed_at)) {
            outages.remove(&agent);
        }
    }

    /// Which streams should go on waiting for this agent, if any.
    pub(crate) fn waiting_streams(&self, agent: AgentId, now: Instant) -> Option<WaitingStreams> {
        let tables = self.0.lock();
        let outage = tables.outages.get(&resumable_id(agent))?;
        if !outage.is_current(now) || tables.is_replaced(outage) {
            return None;
        }

        Some(if outage.owner.resumes_requests {
            WaitingStreams::All
        } else {
            WaitingStreams::LongLived
        })
    }

    fn record(&self, outage: Outage) {
        let outages = &mut self.0.lock().outages;
        // Thousands of agents may go silent at once, so the table is scanned only before it grows.
        if outages.len() == outages.capacity() {
            outages.retain(|_, other| other.is_current(outage.noticed_at));
        }
        outages.insert(resumable_id(outage.owner.agent), outage);
    }
}

impl OutageTables {
    /// A holder that had the lock while the silent agent still responded is on a cloned machine.
    fn is_replaced(&self, outage: &Outage) -> bool {
        let holder = outage.owner.lock.and_then(|lock| self.holders.get(&lock.id));
        holder.is_some_and(|holder| {
            holder.agent != outage.owner.agent && holder.taken_at > outage.heard_at
        })
    }
}

impl Outage {
    fn is_current(&self, now: Instant) -> bool {
        now < self.noticed_at + OUTAGE_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_holder_of_the_same_lock_ends_an_outage() {
        let begun = Instant::now();
        let at = |seconds| begun + Duration::from_secs(seconds);
        let owner = |agent, lock: Option<(u64, u64)>| TunnelOwner {
            agent: AgentId(agent),
            lock: lock.map(|(id, seconds)| HeldLock { id, taken_at: at(seconds) }),
            resumes_requests: false,
        };
        let silent = owner(2, Some((7, 0)));

        for (other, is_awaited, case) in [
            (owner(4, Some((7, 12))), false, "a successor"),
            (owner(4, None), true, "a replica on the same machine"),
            (owner(4, Some((8, 12))), true, "a replica on another machine"),
            (owner(4, Some((7, 5))), true, "a clone that was running before"),
            (owner(2, Some((7, 12))), true, "the same agent, whose handshake was delayed"),
        ] {
            let outages = Outages::default();
            outages.handle_connect(other, at(13));
            outages.record(Outage { owner: silent, heard_at: at(10), noticed_at: at(16) });

            assert_eq!(
                outages.waiting_streams(silent.agent, at(105)).is_some(),
                is_awaited,
                "{case}"
            );
            assert_eq!(outages.waiting_streams(silent.agent, at(106)), None, "{case}");
        }
    }
}
