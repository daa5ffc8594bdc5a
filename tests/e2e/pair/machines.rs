//! Nodes with `[sync]`, whose network can be cut.

use evenkeel_testkit::{Config, Evenkeel, Link, LinkPlan, ReservedPort, reserve_port, wait_until};

use super::helpers::LONG_TIMEOUT;
use crate::support::launch;

/// Three machines, which reach each other through links.
pub(crate) struct Machines {
    ports: [ReservedPort; 3],
    links: [Link; 3],
}

impl Machines {
    pub(crate) fn new() -> Self {
        let ports = [(); 3].map(|()| reserve_port());
        Self {
            links: ports.each_ref().map(|port| Link::start(port.addr(), LinkPlan::default())),
            ports,
        }
    }

    pub(crate) fn config(&self, config: &Config, own: usize) -> Config {
        self.config_among(config, own, &self.links)
    }

    /// For the first two machines alone.
    pub(crate) fn pair_config(&self, config: &Config, own: usize) -> Config {
        self.config_among(config, own, &self.links[..2])
    }

    fn config_among(&self, config: &Config, own: usize, links: &[Link]) -> Config {
        let peers: Vec<_> = links.iter().map(ToString::to_string).collect();
        config.clone().append(format!(
            "[sync]\nbind = '{}'\npeers = {peers:?}\nsecret.env = 'SECRET'",
            self.ports[own]
        ))
    }

    pub(crate) fn start_one(&self, config: &Config, own: usize) -> Evenkeel {
        launch(self.config(config, own)).env("SECRET", &"secret".repeat(6)).start()
    }

    pub(crate) fn start(&self, config: &Config) -> [Evenkeel; 3] {
        let nodes = [0, 1, 2].map(|own| self.start_one(config, own));
        wait_peers(&nodes, 2.0);
        nodes
    }

    pub(crate) fn set_partitioned(&self, nodes: &[Evenkeel], is_partitioned: bool) {
        for link in &self.links {
            link.set(|plan| plan.up.cut_after_bytes = is_partitioned.then_some(0));
        }
        self.links.iter().filter(|_| is_partitioned).for_each(|link| link.cut(true));
        wait_peers(nodes, if is_partitioned { 0.0 } else { 2.0 });
    }
}

#[track_caller]
pub(crate) fn wait_peers(nodes: &[Evenkeel], count: f64) {
    wait_until("the peers", LONG_TIMEOUT, || {
        nodes.iter().all(|node| node.admin.metric("evenkeel_peers_connected", &[]) == count)
    });
}
