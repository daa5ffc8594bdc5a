//! Limits on the number of tunnels. Shared by all workers, which check once per tunnel.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use evenkeel_config::limits::MAX_AGENT_CONNECTIONS;
use evenkeel_types::{AgentId, PoolName, Reason};
use parking_lot::{Mutex, MutexGuard};

use crate::rejection::Rejection;
use crate::rejection_log::RejectionLimiter;

/// While an agent replaces its tunnels, it has twice as many.
const MAX_TUNNELS_PER_AGENT: u32 = 2 * MAX_AGENT_CONNECTIONS as u32;
/// How many times a disconnected Piko agent is rejected if it comes back, so that a balancer in
/// front sends it to another node. Its backoff adds up to 0.7 seconds, which requests can wait.
const MAX_RECONNECT_REJECTIONS: u32 = 3;
/// The agent has reconnected within this time.
const RECONNECT_WINDOW: Duration = Duration::from_secs(3);
/// Maximum number of drain events per minute. Thousands would push all other events out of the log.
const MAX_DRAIN_EVENTS: u32 = 100;
/// The window in which drain events are counted.
const DRAIN_EVENT_WINDOW: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Default)]
pub(crate) struct TunnelAdmission(Arc<Mutex<AdmissionState>>);

#[derive(Debug, Default)]
struct AdmissionState {
    tunnels: HashMap<LimitKey, u32>,
    /// The number of rejections left, and when they began. Piko agents are identified only by their
    /// endpoint.
    displaced: HashMap<PoolName, (u32, Instant)>,
    drain_events: DrainEventLimiter,
    rejections: RejectionLimiter,
}

/// The number of drain events in the current window, and its start.
#[derive(Debug, Default)]
struct DrainEventLimiter(Option<(u32, Instant)>);

/// How much to report about a drained tunnel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EventDetail {
    /// The agent, and what became of its streams.
    Agent,
    /// Only that there are more.
    More,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum LimitKey {
    Address(Option<IpAddr>),
    Agent(AgentId),
}

/// Counts a tunnel until it is dropped.
#[derive(Debug)]
pub(crate) struct TunnelPermit(TunnelAdmission, [LimitKey; 2]);

impl TunnelAdmission {
    pub(crate) fn admit(
        &self,
        agent: AgentId,
        from: Option<IpAddr>,
        max_per_address: Option<u32>,
    ) -> Result<TunnelPermit, Rejection> {
        let tunnels = &mut self.lock().tunnels;
        let owners = [LimitKey::Address(from), LimitKey::Agent(agent)];
        let [of_address, of_agent] =
            owners.map(|owner| tunnels.get(&owner).copied().unwrap_or_default());
        if from.and(max_per_address).is_some_and(|max| of_address >= max) {
            // Not 409: agents of Piko would give up.
            return Err(Rejection::new(
                Reason::TooManyTunnels,
                "too many tunnels from this address",
            )
            .with_status(429));
        }
        if of_agent >= MAX_TUNNELS_PER_AGENT {
            return Err(Rejection::new(Reason::TooManyTunnels, "too many tunnels of this agent"));
        }
        owners.into_iter().for_each(|owner| *tunnels.entry(owner).or_default() += 1);
        Ok(TunnelPermit(self.clone(), owners))
    }

    /// Counts a drained tunnel, and returns what to report about it, if anything.
    pub(crate) fn count_drain_event(&self, now: Instant) -> Option<EventDetail> {
        self.lock().drain_events.count(now)
    }

    /// The limit on log lines about rejections.
    pub(crate) fn rejection_limiter(&self) -> RejectionLimiter {
        self.lock().rejections.clone()
    }

    /// Records that a Piko agent is about to reconnect, and should go to another node.
    pub(crate) fn mark_displaced(&self, endpoint: &PoolName) {
        let displaced = &mut self.lock().displaced;
        displaced.retain(|_, (_, since)| since.elapsed() < RECONNECT_WINDOW);
        displaced.insert(endpoint.clone(), (MAX_RECONNECT_REJECTIONS, Instant::now()));
    }

    /// Whether to reject a reconnecting Piko agent this time.
    pub(crate) fn rejects_reconnect(&self, endpoint: &PoolName) -> bool {
        let displaced = &mut self.lock().displaced;
        let left = displaced
            .get_mut(endpoint)
            .filter(|(left, since)| *left > 0 && since.elapsed() < RECONNECT_WINDOW);
        left.map(|(left, _)| *left -= 1).is_some()
    }

    fn lock(&self) -> MutexGuard<'_, AdmissionState> {
        self.0.lock()
    }
}

impl DrainEventLimiter {
    fn count(&mut self, now: Instant) -> Option<EventDetail> {
        let recent = self.0.filter(|(_, since)| now.duration_since(*since) < DRAIN_EVENT_WINDOW);
        let (earlier, since) = recent.unwrap_or((0, now));
        self.0 = Some((earlier.saturating_add(1), since));
        match earlier {
            ..MAX_DRAIN_EVENTS => Some(EventDetail::Agent),
            MAX_DRAIN_EVENTS => Some(EventDetail::More),
            _ => None,
        }
    }
}

impl Drop for TunnelPermit {
    fn drop(&mut self) {
        let tunnels = &mut self.0.lock().tunnels;
        for owner in self.1 {
            if let Some(count @ 2..) = tunnels.remove(&owner) {
                tunnels.insert(owner, count - 1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_a_hundred_drain_events_a_minute_and_summarises_the_rest() {
        let mut drain_events = DrainEventLimiter::default();
        let start = Instant::now();
        // A window starts with its first event, and later events do not extend it.
        for first_ms in [0, 60_000, 150_000] {
            let mut count =
                |ms: u64| drain_events.count(start + Duration::from_millis(first_ms + ms));
            for earlier in 0..100 {
                assert_eq!(
                    count(earlier * 500),
                    Some(EventDetail::Agent),
                    "{earlier} after {first_ms} ms"
                );
            }
            assert_eq!([50_000, 50_000, 59_999].map(count), [Some(EventDetail::More), None, None]);
        }
    }
}
