//! Which nodes share their tunnels with each other.
//!
//! Each zone is balanced by itself. An overloaded zone is measured against the whole cluster, and
//! then sheds tunnels to the others. Those do not come back by themselves.

use std::collections::BTreeMap;

use crate::cluster_load::{ClusterLoad, NodeLoad};

/// The loads of all nodes, by zone. Nodes are identified by their index.
#[derive(Debug)]
pub struct ZoneLoads {
    all: ClusterLoad,
    /// `None` for an overloaded zone.
    zones: Vec<Option<ClusterLoad>>,
    /// For each node, its index in `zones`.
    zone_of: Vec<usize>,
}

impl ZoneLoads {
    /// Takes the zone and the load of each node.
    pub fn of<Z: Ord>(nodes: impl IntoIterator<Item = (Z, NodeLoad)>) -> Self {
        let mut indices = BTreeMap::new();
        let mut zone_of = Vec::new();
        let mut loads = Vec::new();
        for (zone, load) in nodes {
            let next = indices.len();
            zone_of.push(*indices.entry(zone).or_insert(next));
            loads.push(load);
        }

        let all = ClusterLoad::of(loads);
        let zones = (0..indices.len()).map(|zone| all.within(|node| zone_of[node] == zone));
        let zones = zones.map(|zone| (!zone.is_overloaded()).then_some(zone)).collect();
        Self { all, zones, zone_of }
    }

    /// All nodes, whatever their zone.
    pub fn all(&self) -> &ClusterLoad {
        &self.all
    }

    /// The nodes with which this one shares its tunnels.
    pub fn around(&self, node: usize) -> &ClusterLoad {
        self.zones[self.zone_of[node]].as_ref().unwrap_or(&self.all)
    }

    /// Whether some zone needs the help of the others.
    pub fn has_overloaded_zone(&self) -> bool {
        self.zones.iter().any(Option::is_none)
    }

    /// See [`ClusterLoad::assign`].
    pub fn assign(&mut self, node: usize) {
        self.all.assign(node);
        if let Some(zone) = &mut self.zones[self.zone_of[node]] {
            zone.assign(node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_load::AcceptMode::{self, Open, Overloaded};

    /// Two nodes in one zone, of which the first has all 30 tunnels, and a node in another.
    fn zones(first: AcceptMode, second: AcceptMode) -> ZoneLoads {
        let load = |tunnels, intake| NodeLoad {
            tunnels,
            weight: 1,
            headroom: 1000,
            intake,
            ..NodeLoad::default()
        };
        ZoneLoads::of([("eu", load(30, first)), ("eu", load(0, second)), ("us", load(0, Open))])
    }

    #[test]
    fn tunnels_leave_their_zone_only_if_it_is_overloaded() {
        for (first, second, destination) in
            [(Open, Open, 1), (Overloaded, Open, 1), (Overloaded, Overloaded, 2)]
        {
            let zones = zones(first, second);
            assert_eq!(zones.around(0).below_share, [destination]);
            assert_eq!(zones.has_overloaded_zone(), destination == 2);
        }
    }
}
