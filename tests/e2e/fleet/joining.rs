//! Running balancers become the nodes of a fleet.

use std::fs;

use super::*;

/// Starts a balancer that has `old` in its file, and has deployed `new`.
pub(super) fn start_deployed(name: &str, old: &Origin, new: &Origin) -> Node {
    let node = Node::start_alone(name, &shared(&[old]));
    node.run(&["deploy", "app", &new.to_string()]).expect_success();
    node
}

#[test]
#[ignore = "needs etcd"]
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
#[ignore = "needs etcd"]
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
#[ignore = "needs etcd"]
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

#[test]
#[ignore = "needs etcd"]
fn init_moves_sites_and_deployments_without_losing_a_request() {
    need!("etcd");
    let (etcd, [old, new]) = (Etcd::start(), ["old", "new"].map(Origin::start));
    let nodes = ["n0", "n1"].map(|name| start_deployed(name, &old, &new));
    let config = shared(&[&old]);
    old.set(|origin| origin.status = 500);
    let loads = nodes.each_ref().map(load_on);

    let _processes = nodes.each_ref().map(|node| {
        let init = ["fleet", "init", &node.file()];
        assert!(node.run(&init).expect_failure(1).contains("first add [fleet]"));

        node.write(&format!("{}\n{config}", etcd.keys()));
        assert_eq!(node.run(&[&init[..], &["--dry-run"]].concat()).expect_success(), config);
        let process = node.upgrade_with(&init);

        assert!(node.run(&init).expect_failure(1).contains("has joined its fleet already"));
        assert_eq!(node.admin.reload().changes, [""; 0]);
        let backup = fs::read_to_string(node.dir.path().join("before-fleet/evenkeel.toml"));
        assert!(backup.unwrap().contains(&config));
        process
    });

    let late = Node::start("late", &etcd.keys());
    assert_eq!(late.run(&["fleet", "show"]).stdout, config);
    assert_eq!([&nodes[0], &nodes[1], &late].map(Node::origin), ["new"; 3]);
    assert_eq!(loads.map(|load| failures(&load.stop())), [0; 2]);
}

#[test]
#[ignore = "needs etcd"]
fn init_changes_nothing_unless_the_node_can_serve_the_same() {
    need!("etcd");
    let (etcd, closed) = (Etcd::start(), Etcd::stopped());
    let [member] = start_fleet(&etcd, &responding(201));
    let node = Node::start_alone("late", &responding(202));
    node.dir.write("page", "page");

    for (store, more, expected) in [
        (&closed, "", "the store of the fleet cannot be used"),
        (&etcd, "", "the fleet has another configuration"),
        (&etcd, "respond.file = 'page'", "`fleet.files`"),
    ] {
        node.write(&format!("{}\n{}{more}", store.keys(), responding(202)));
        let before = fs::read_to_string(node.file()).unwrap();

        let result = node.run(&["fleet", "init", &node.file()]);
        assert!(result.code != Some(0) && result.stderr.contains(expected), "{result:?}");
        assert_eq!(fs::read_to_string(node.file()).unwrap(), before);
        assert_eq!([member.status_of("/"), node.status_of("/")], [201, 202]);
    }
}
