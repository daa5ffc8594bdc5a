//! The states of applications that sleep, on this node and on others.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use evenkeel_types::PoolName;
use parking_lot::Mutex;

use super::Registry;
use crate::pools::sleep::{OtherNodes, SleepPhase, SleepState};
use crate::store::{ChangeOrigin, Command};

/// The phase of each pool with `sleep` on one node.
type Phases = BTreeMap<String, SleepPhase>;

/// The last report of each connected node, by its process. It ends when its receiver drops it.
pub(super) type NodePhases = Mutex<HashMap<u64, Weak<Phases>>>;

/// The part of the registry for these changes; see [`Registry::sleep`].
#[derive(Debug, Clone, Copy)]
pub struct SleepCommands<'r>(&'r Registry);

impl Registry {
    /// The states of applications that sleep.
    pub fn sleep(&self) -> SleepCommands<'_> {
        SleepCommands(self)
    }
}

impl SleepCommands<'_> {
    /// Sets the state of the application behind these pools, and publishes it at once.
    pub fn set(self, pools: &[PoolName], state: &SleepState) {
        let snapshot = self.0.snapshot();
        let mut known = pools.iter().filter_map(|name| snapshot.pools.get(name)?.sleep.as_deref());
        if known.any(|known| known != state) {
            let _ = self.0.change(Command::SetSleep { pools, state }, ChangeOrigin::Operator);
        }
    }

    /// The phase of each pool with `sleep` on this node.
    pub fn phases(self) -> BTreeMap<String, SleepPhase> {
        let snapshot = self.0.snapshot();
        let pools = snapshot.pools.values();
        pools
            .filter_map(|pool| Some((pool.name().to_string(), pool.sleep.as_ref()?.phase)))
            .collect()
    }

    /// Sets the phases on another node. They count for as long as the caller keeps them.
    pub fn set_other_node(self, process: u64, phases: &Arc<BTreeMap<String, SleepPhase>>) {
        let mut nodes = self.0.node_phases.lock();
        nodes.retain(|_, phases| phases.strong_count() > 0);
        nodes.insert(process, Arc::downgrade(phases));
    }

    /// What other nodes do with the application behind these pools.
    pub fn other_nodes(self, pools: &[PoolName]) -> OtherNodes {
        let nodes: Vec<_> = self.0.node_phases.lock().values().filter_map(Weak::upgrade).collect();
        let phases = nodes
            .iter()
            .flat_map(|phases| pools.iter().filter_map(|pool| phases.get(pool.as_str())).copied());
        OtherNodes::of(phases)
    }
}
