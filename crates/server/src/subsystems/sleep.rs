//! Connects the applications that sleep to the balancer.

use evenkeel_sleep::Host;

use crate::balancer::Balancer;

impl Host for Balancer {
    fn is_stopping(&self) -> bool {
        Balancer::is_stopping(self)
    }

    fn node_counts(&self) -> (usize, usize) {
        let (connected, expected) = self.peers.counts();
        // Until the first attempts have ended, the number of nodes is unknown.
        (connected, if self.peers.has_tried_all() { expected } else { connected + 1 })
    }
}
