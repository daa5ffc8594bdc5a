//! A rolling upgrade. The nodes start as the release in `EVENKEEL_PREVIOUS_BINARY`, if that is set.

use evenkeel_testkit::{command, skip};

use super::*;
use crate::pair::helpers::{install, previous_binary};
use crate::support::binary;

fn start_previous(name: &str, etcd: &Etcd) -> Node {
    let mut node = Node::stopped(name, None);
    node.program = node.dir.path().join("evenkeel");
    install(&previous_binary(), &node.program);

    node.write(&etcd.keys());
    node.restart();
    node
}

#[test]
#[ignore = "needs etcd"]
fn nodes_of_two_releases_change_and_deploy_together() {
    need!("etcd");
    if !command(previous_binary().to_str().unwrap())
        .args(["help", "fleet"])
        .output()
        .unwrap()
        .status
        .success()
    {
        skip!("the previous release has no fleets");
    }

    let (etcd, origins) = (Etcd::start(), ["a", "b", "c"].map(Origin::start));
    let nodes = ["n0", "n1", "n2"].map(|name| start_previous(name, &etcd));
    let config = shared(&[&origins[0]]);
    wait_current(&nodes[0], 3);
    nodes[0].apply(&config, &[]).expect_success();
    let loads = nodes.each_ref().map(load_on);

    let mut processes = Vec::new();
    for node in &nodes {
        install(binary().as_ref(), &node.program);
        node.write(&format!("{}\nsecret.env = 'SECRET'\nbind = '127.0.0.1:0'", etcd.keys()));
        processes.push(node.upgrade_with(&["upgrade"]));
        node.process.as_ref().unwrap().wait_exit(LEASE_TIMEOUT);
        wait_current(node, 3);

        // Each release leads a change that the other one tries, and a deployment.
        for (asked, first, target, name) in [(0, "n2", 1, "b"), (2, "n0", 2, "c")] {
            let next = format!("{config}headers.response.set.x-version = '{name}'");
            nodes[asked].apply(&next, &["--node", first]).expect_success();

            let target = origins[target].to_string();
            let deploy = ["deploy", "app", &target, "--canary=50", "--for=1s", "--min-requests=1"];
            nodes[asked].run(&deploy).expect_success();

            for node in &nodes {
                let response = Client::connect(node.web()).get("/");
                assert_eq!((response.origin(), response.header("x-version")), (name, Some(name)));
            }
        }
    }

    nodes.iter().for_each(|node| node.wait_peers(2));
    assert_eq!(loads.map(|load| failures(&load.stop())), [0; 3]);
}
