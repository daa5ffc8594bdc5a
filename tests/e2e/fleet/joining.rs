//! Running balancers become the nodes of a fleet.

use super::*;

/// Starts a balancer that has `old` in its file, and has deployed `new`.
pub(super) fn start_deployed(name: &str, old: &Origin, new: &Origin) -> Node {
    let node = Node::start_alone(name, &shared(&[old]));
    node.run(&["deploy", "app", &new.to_string()]).expect_success();
    node
}

#[test]
#[ignore = "second tier: needs etcd"]
fn the_first_node_brings_its_deployments_and_drains() {
    need!("etcd");
    let (etcd, [old, new, drained]) = (Etcd::start(), ["old", "new", "drained"].map(Origin::start));
    let node = Node::start_alone("first", &shared(&[&old]));
    node.run(&["deploy", "app", &new.to_string(), &drained.to_string()]).expect_success();
    node.run(&["target", "drain", "app", &drained.to_string()]).expect_success();

    let [mut temporary] = start_fleet(&etcd, &shared(&[&old]));
    temporary.stop();
    node.write(&etcd.keys());
    let _process = node.upgrade_with(&["upgrade"]);

    for node in [&Node::start("late", &etcd.keys()), &node] {
        assert_eq!([(); 8].map(|()| node.origin()), ["new"; 8]);
    }
}

#[test]
#[ignore = "second tier: needs etcd"]
fn an_upgrade_into_a_fleet_that_lacks_a_deployment_fails() {
    need!("etcd");
    let (etcd, [old, new]) = (Etcd::start(), ["old", "new"].map(Origin::start));
    let [member] = start_fleet(&etcd, &shared(&[&old]));
    let node = start_deployed("late", &old, &new);

    node.write(&etcd.keys());
    for _ in 0..2 {
        let error = node.run(&["upgrade"]).expect_failure(1);
        assert!(error.contains(&format!("`evenkeel deploy app {new}`")), "{error}");
    }
    assert_eq!([&member, &node].map(Node::origin), ["old", "new"]);

    member.run(&["deploy", "app", &new.to_string()]).expect_success();
    let _process = node.upgrade_with(&["upgrade"]);
    assert_eq!(node.origin(), "new");
}

#[test]
#[ignore = "second tier: needs etcd"]
fn the_first_configuration_keeps_the_deployments_of_a_restarted_node() {
    need!("etcd");
    let (etcd, [old, new]) = (Etcd::start(), ["old", "new"].map(Origin::start));
    let mut node = start_deployed("n0", &old, &new);

    node.write(&etcd.keys());
    node.restart();
    wait_current(&node, 1);
    node.apply(&shared(&[&old]), &[]).expect_success();
    assert_eq!(node.origin(), "new");
}
