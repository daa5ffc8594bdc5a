//! Which agents of a pool can serve a client.
//!
//! An agent gets only its kind of traffic. One that routes requests may have no route for a host.
//! The request then goes to another agent, and for a while, further requests for that host prefer
//! the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use evenkeel_balance::hash_bytes;
use evenkeel_types::{AgentKind, TargetId};

use crate::pools::target::Target;

/// An agent that has got a route for a host gets its share of the requests after this time.
const MISSING_ROUTE_TTL: Duration = Duration::from_secs(30);
/// The lower bits of an entry, which have the second at which it expires.
const EXPIRY_MASK: u64 = u32::MAX as u64;

/// The hosts for which agents had no route. An entry replaces any other with the same index, which
/// only costs a request another attempt. Target IDs are unique in the process.
static MISSING_ROUTES: [AtomicU64; 4096] = [const { AtomicU64::new(0) }; _];

/// The slots of a pool's agents by their kinds, as bits. Slots beyond the first 64 get all traffic.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AgentSlots {
    streams: u64,
    routes: u64,
    datagrams: u64,
}

impl AgentSlots {
    pub(crate) fn of(targets: &[Arc<Target>]) -> Self {
        let of_kind = |kind| slots_where(targets, |target| target.agent_kind == kind);
        Self {
            streams: of_kind(AgentKind::Streams),
            routes: of_kind(AgentKind::Routes),
            datagrams: of_kind(AgentKind::Datagrams),
        }
    }

    /// The agents that cannot serve this traffic.
    #[inline]
    pub(crate) fn unsuitable_for(self, traffic: AgentKind) -> u64 {
        match traffic {
            AgentKind::Unknown => 0,
            AgentKind::Streams | AgentKind::Routes => self.datagrams,
            AgentKind::Datagrams => self.streams | self.routes,
        }
    }

    /// Whether a request may need another agent than the first one that it reaches.
    #[inline]
    pub(crate) fn has_choice_of_routes(self) -> bool {
        self.routes != 0 && (self.routes | self.streams).count_ones() > 1
    }
}

/// Records that an agent has no route for the host with this hash.
pub(crate) fn record_missing_route(target: TargetId, host: u64, now: Duration) {
    let (entry, tag) = entry_for(target, host);
    entry.store(tag | ((now + MISSING_ROUTE_TTL).as_secs() & EXPIRY_MASK), Relaxed);
}

/// The slots of the agents that lately had no route for the host with this hash.
pub(crate) fn slots_without_route(targets: &[Arc<Target>], host: u64, now: Duration) -> u64 {
    slots_where(targets, |target| lacks_route(target.id, host, now))
}

fn lacks_route(target: TargetId, host: u64, now: Duration) -> bool {
    let (entry, tag) = entry_for(target, host);
    let value = entry.load(Relaxed);
    value & !EXPIRY_MASK == tag && now.as_secs() < value & EXPIRY_MASK
}

/// The entry for a target and a host, and the upper bits that identify them in it.
fn entry_for(target: TargetId, host: u64) -> (&'static AtomicU64, u64) {
    let hash = hash_bytes([u64::from(target.0).to_ne_bytes(), host.to_ne_bytes()].as_flattened());
    (&MISSING_ROUTES[hash as usize % MISSING_ROUTES.len()], hash & !EXPIRY_MASK)
}

fn slots_where(targets: &[Arc<Target>], is_meant: impl Fn(&Target) -> bool) -> u64 {
    let slots = (0..u64::BITS).zip(targets).filter(|(_, target)| is_meant(target));
    slots.fold(0, |bits, (slot, _)| bits | 1 << slot)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_route_is_remembered_for_its_agent_and_host_until_it_expires() {
        let [agent, other] = [u32::MAX, u32::MAX - 1].map(TargetId);
        let start = Duration::from_secs(100);
        record_missing_route(agent, 7, start);

        assert!(lacks_route(agent, 7, start + MISSING_ROUTE_TTL / 2));
        assert!(!lacks_route(agent, 7, start + MISSING_ROUTE_TTL));
        assert!(!lacks_route(agent, 8, start) && !lacks_route(other, 7, start));
    }
}
