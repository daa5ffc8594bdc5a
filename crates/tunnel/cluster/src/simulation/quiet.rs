//! Clusters whose nodes are idle.

use super::*;

impl SimulatedCluster {
    async fn quiet(mut self) -> Self {
        // Over TCP, messages are lost only with their connection, and a loss may wake the cluster.
        self.network.lock().unwrap().is_lossy = false;
        self.paces = self.nodes.keys().map(|port| (*port, GossipPace::default())).collect();
        self.run_converged(20).await;
        assert!(self.paces.values().all(GossipPace::is_quiet));
        self
    }

    /// Asserts all the time that no node is taken for dead. Returns the bytes sent per second.
    async fn run_converged(&mut self, seconds: usize) -> usize {
        self.network.lock().unwrap().sent_bytes = 0;
        for _ in 0..10 * seconds {
            self.run(0.1).await;
            self.assert_converged();
        }
        self.network.lock().unwrap().sent_bytes / seconds
    }

    fn send_request(&mut self, port: u16) {
        self.paces.get_mut(&port).unwrap().handle_activity(self.begun.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn nine_idle_nodes_gossip_less_than_20_gigabytes_per_month() {
    let mut world = SimulatedCluster::of_size(9).await;
    let fast = world.run_converged(3).await;
    // Longer than the engine keeps a node that it takes for dead.
    let slow = world.quiet().await.run_converged(130).await;

    let [fast, slow] = [fast, slow].map(|rate| rate as f64 * 30.0 * 86_400.0 / 1e9);
    println!("{fast:.0} GB per month with traffic, {slow:.1} GB without");
    assert!(slow < 20.0);
}

#[tokio::test(start_paused = true)]
async fn traffic_at_one_node_wakes_all_and_a_failure_is_then_noticed_within_three_seconds() {
    let mut world = SimulatedCluster::new().await.quiet().await;
    world.send_request(3);
    world.run_converged(1).await;
    assert!(!world.paces.values().any(GossipPace::is_quiet));

    world.nodes.remove(&2);
    world.run_converged(3).await;
    world.assert_observed_state(2, &[NodeState::Unreachable]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_hangs_in_a_quiet_cluster_is_noticed_within_16_seconds() {
    let mut world = SimulatedCluster::new().await.quiet().await;
    world.nodes.remove(&2);
    world.run_converged(16).await;
    world.assert_observed_state(2, &[NodeState::Unreachable]);
}

#[tokio::test(start_paused = true)]
async fn a_node_of_an_old_version_wakes_the_cluster_for_as_long_as_it_runs() {
    let mut world = SimulatedCluster::new().await.quiet().await;
    world.start(1000).await;
    world.run(3.0).await;
    world.run_converged(15).await;
    assert!(!world.paces.values().any(GossipPace::is_quiet));
}
