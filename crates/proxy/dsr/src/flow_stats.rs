//! Copies the XDP program's counts into the counters of listeners and targets.
//!
//! The kernel does nothing when a flow times out, so open flows are counted by scanning all of
//! them.

use std::collections::HashMap;
use std::sync::Arc;

use evenkeel_net::netlink::route::monotonic_seconds;
use evenkeel_state::{ListenerLive, TargetLive};
use evenkeel_types::{ListenerName, WorkerId};
use parking_lot::Mutex;

use crate::map_layout::{FlowEntry, REASONS, is_flow_of};
use crate::program::{FlowMap, PacketCounts, ServiceSpec, XdpProgram, max_flows};

/// A listener, and the key of one of its targets.
type ListenerTarget = (ListenerName, u64);

/// The flow counts of one interface. Like the flows, they outlive its programs.
#[derive(Debug, Default)]
pub(crate) struct FlowStats(HashMap<ListenerName, HashMap<u64, TargetFlowCount>>);

/// The flows from one listener to one target. When it is dropped, they no longer count as open.
#[derive(Debug)]
struct TargetFlowCount {
    listener: Arc<ListenerLive>,
    target: Arc<TargetLive>,
    open: u32,
    /// Flows that started after the last scan began, which may have missed them.
    recent: u32,
}

impl FlowStats {
    /// Keeps a count for each of these targets of a listener, and for no others.
    pub(crate) fn set_targets(
        &mut self,
        name: &ListenerName,
        listener: &Arc<ListenerLive>,
        targets: Vec<(u64, Arc<TargetLive>)>,
    ) {
        let mut before = self.0.remove(name).unwrap_or_default();
        let flow_stats = targets.into_iter().map(|(key, target)| {
            let known = before.remove(&key).filter(|known| Arc::ptr_eq(&known.target, &target));
            (
                key,
                known.unwrap_or_else(|| TargetFlowCount {
                    listener: Arc::clone(listener),
                    target,
                    open: 0,
                    recent: 0,
                }),
            )
        });
        self.0.insert(name.clone(), flow_stats.collect());
    }

    /// Drops the counts of all other listeners.
    pub(crate) fn retain_listeners(&mut self, services: &[ServiceSpec]) {
        self.0.retain(|name, _| services.iter().any(|service| service.name == *name));
    }

    pub(crate) fn add(
        &mut self,
        name: &ListenerName,
        listener: &ListenerLive,
        counts: PacketCounts,
    ) {
        // No worker serves this listener, so the counters of worker 0 are unused.
        let counters = listener.counters(WorkerId(0));
        for (reason, packets) in REASONS.into_iter().zip(counts.dropped) {
            counters.requests.add(packets);
            counters.request_ends.count_all(reason, packets);
        }
        for (key, [packets, bytes, flows]) in counts.forwarded {
            counters.requests.add(packets);
            counters.bytes_in.add(bytes);
            counters.accepted.add(flows);
            let Some(account) = self.0.get_mut(name).and_then(|all| all.get_mut(&key)) else {
                continue;
            };
            account.target.dsr.add(flows, bytes);
            account.recent = account.recent.saturating_add(flows as u32);
            account.recount(account.open.max(account.recent));
        }
    }

    pub(crate) fn begin_scan(&mut self, program: &XdpProgram) -> FlowScan {
        self.0.values_mut().flat_map(HashMap::values_mut).for_each(|account| account.recent = 0);
        FlowScan { services: Arc::clone(&program.services), flows: Arc::clone(&program.flows) }
    }

    pub(crate) fn end_scan(&mut self, open: &HashMap<ListenerTarget, u32>) {
        for (name, flow_stats) in &mut self.0 {
            for (key, account) in flow_stats {
                let found = open.get(&(name.clone(), *key)).copied().unwrap_or_default();
                account.recount(found.max(account.recent));
            }
        }
    }
}

impl TargetFlowCount {
    fn recount(&mut self, open: u32) {
        self.listener.recount(self.open, open);
        self.target.dsr.recount(self.open, open);
        self.open = open;
    }
}

impl Drop for TargetFlowCount {
    fn drop(&mut self) {
        self.recount(0);
    }
}

/// A scan that counts open flows. It takes two system calls per flow, so it runs in the background.
pub(crate) struct FlowScan {
    services: Arc<[ServiceSpec]>,
    flows: Arc<Mutex<FlowMap>>,
}

impl FlowScan {
    /// Also removes the flows that have expired, so that the next one is quicker.
    pub(crate) fn run(self) -> HashMap<ListenerTarget, u32> {
        let mut flows = self.flows.lock();
        let mut open = HashMap::new();
        let mut expired = Vec::new();
        let now = monotonic_seconds();
        // The kernel starts over if the current flow is evicted.
        for (key, flow) in flows.iter().take(max_flows(&self.services) as usize).flatten() {
            let flow = FlowEntry::from(flow);
            if flow.expires < now {
                expired.push(key);
            } else if flow.open_until >= now
                && let Some(service) =
                    self.services.iter().find(|service| is_flow_of(&key, &service.settings))
            {
                *open.entry((service.name.clone(), flow.target)).or_default() += 1;
            }
        }
        for key in expired {
            // Its client may have returned meanwhile.
            if flows.get(&key, 0).is_ok_and(|flow| FlowEntry::from(flow).expires < now) {
                let _ = flows.remove(&key);
            }
        }
        open
    }
}
