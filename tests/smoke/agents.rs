//! Servers behind agents, on one node and in a cluster.

use evenkeel_testkit::{Client, Config, Evenkeel, Origin, WAIT_TIMEOUT, reserve_port, wait_until};
use evenkeel_tests::common::agents::{agent_count, listener, start_agent};
use evenkeel_tests::common::process::{launch, start};

/// A balancer for the endpoint `shop`.
fn config() -> Config {
    Config::http().workers(1).pool("discover.agents = 'shop'")
}

/// `keys` are those of `[cluster]`.
fn start_node(config: Config, keys: &str) -> Evenkeel {
    // Other tests on the machine must not make the node count as overloaded.
    let cluster = format!("[cluster]\nkey.env = 'KEY'\noverload = '100%'\n{keys}");
    launch(config.append(cluster)).env("KEY", &"0123456789abcdef".repeat(2)).start()
}

#[test]
fn a_request_reaches_the_server_behind_an_agent() {
    let origin = Origin::start("a");
    let balancer = start(config().append(listener("")));
    let _agent = start_agent(&balancer, "http", "app", &origin);

    assert_eq!(Client::connect(balancer.web()).get("/").origin(), "a");
}

#[test]
fn a_cluster_forwards_a_request_to_the_node_with_the_agent() {
    let origin = Origin::start("a");
    let seed_address = reserve_port();
    let seed = start_node(
        config().append(listener("")),
        &format!("node = 'seed'\nbind = '{seed_address}'"),
    );
    let _agent = start_agent(&seed, "http", "app", &origin);

    let address = reserve_port();
    let ingress = start_node(
        config(),
        &format!("node = 'ingress'\nbind = '{address}'\njoin = '{seed_address}'"),
    );
    wait_until("the remote agent", WAIT_TIMEOUT, || agent_count(&ingress, "app") == 1);

    assert_eq!(Client::connect(ingress.web()).get("/").origin(), "a");
}
