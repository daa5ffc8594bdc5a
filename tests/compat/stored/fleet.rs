//! The values of a fleet in etcd, and the local copies of its nodes, from `record_fleet.py`.
//!
//! A unit test of `evenkeel-fleet` reads every field of the same recordings.

use std::fs;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    Client, Etcd, Evenkeel, Launcher, Origin, TempDir, WAIT_TIMEOUT, need, reserve_port, wait_until,
};
use serde_json::Value;

use crate::json::{assert_contains, plain};
use crate::query;
use crate::release::Release;
use crate::{admin_url, binary, command, stdout};

const COPY: &str = "deployments/pools.fleet-default.json";

#[test]
fn a_node_starts_from_a_released_copy_without_etcd() {
    for release in Release::since(Release::V0_5_0) {
        for file in ["fleet/copy.json", "fleet/copy-rejected.json"] {
            let closed = reserve_port();
            let state = state_with(&release.read(file));
            let node = start_node(release, &state, &format!("etcd = 'http://{closed}'"));
            assert_recorded_state(&node);
        }
    }
}

#[test]
fn a_node_starts_from_a_released_copy_without_its_url() {
    for release in Release::since(Release::V0_5_0) {
        let closed = reserve_port();
        let state = state_with(&release.read("fleet/copy-withdrawn.json"));
        let node = start_node(release, &state, &format!("url = 'http://{closed}/shared.toml'"));
        assert_eq!(Client::connect(node.web()).get("/version").text(), "first");
    }
}

#[test]
#[ignore = "needs etcd"]
fn a_new_node_joins_a_released_fleet_and_rolls_it_back() {
    need!("etcd", "etcdctl");
    for release in Release::since(Release::V0_5_0) {
        let etcd = restore_etcd(release);
        let state = TempDir::new();
        let node = start_node(release, &state, &etcd.keys());
        assert_recorded_state(&node);

        // A release rejects a document with further fields, so the node must add none.
        let path = state.path().join(COPY);
        wait_until("the copy", WAIT_TIMEOUT, || path.exists());
        let mut stored: Value = fs::read_to_string(path).unwrap().parse().unwrap();
        // Beside the document, the node soon notes the address that the recorded node has reported.
        if release >= Release::V0_6_0
            && let Some(peers) = stored["content"].as_object_mut().unwrap().remove("peers")
        {
            assert_eq!(peers, serde_json::json!(["127.0.0.1:9910"]));
        }
        assert_eq!(stored, release.read("fleet/copy.json").parse::<Value>().unwrap());

        let read_status = || query(&node, &["fleet", "status"]);
        wait_until("a problem and a warning", WAIT_TIMEOUT, || {
            let status = read_status();
            status["nodes"][1]["problems"][0].is_object()
                && status["status"]["warnings"][0].is_string()
        });
        let status = read_status();

        let revision = &stored["content"]["document"]["revision"];
        let recorded = serde_json::json!({ "name": "lb1", "revision": revision });
        assert_contains(&status["nodes"][0], &recorded, "the recorded node");

        stdout(&mut command(&["rollback", "--api", &admin_url(&node)]));
        assert_eq!(Client::connect(node.web()).get("/version").text(), "first");
    }
}

#[test]
#[ignore = "needs etcd"]
fn a_document_of_an_unknown_version_is_kept_and_the_copy_serves() {
    need!("etcd", "etcdctl");
    let key = "/evenkeel/default/shared/document";
    let later = r#"{"version":2,"content":{}}"#;
    let etcd = Etcd::start();
    etcd.control(&["put", key, later]);

    let state = state_with(&Release::V0_5_0.read("fleet/copy.json"));
    let node = start_node(Release::V0_5_0, &state, &etcd.keys());
    node.wait_stderr("needs a later release", WAIT_TIMEOUT).unwrap();
    assert_recorded_state(&node);

    let mut change = command(&["maintenance", "off", "closed", "--api", &admin_url(&node)]);
    assert_eq!(change.output().unwrap().status.code(), Some(1));
    assert_eq!(etcd.control(&["get", key, "--print-value-only"]).trim(), later);
}

#[test]
#[ignore = "needs etcd"]
fn a_deployment_names_a_released_node_that_was_stopped() {
    need!("etcd", "etcdctl");
    for release in Release::since(Release::V0_6_0) {
        let etcd = restore_etcd(release);
        let writes = release.read("fleet/etcd.jsonl");
        let stopped: Value = writes.lines().last().unwrap().parse().unwrap();
        etcd.control(&["put", &plain(&stopped["key"]), &stopped["value"].to_string()]);
        etcd.control(&["del", "/evenkeel/default/nodes/lb1/report"]);

        let state = TempDir::new();
        let node = start_node(release, &state, &etcd.keys());
        let origin = Origin::start("new");
        let mut deploy =
            command(&["deploy", "app", &origin.to_string(), "--api", &admin_url(&node)]);
        let output = format!("{:?}", deploy.output().unwrap());
        assert!(output.contains("node lb1 was stopped"), "{output}");
    }
}

/// An etcd with the keys that remain after the recorded node has lost its lease.
fn restore_etcd(release: Release) -> Etcd {
    let etcd = Etcd::start();
    for line in release.read("fleet/etcd.jsonl").lines() {
        let write: Value = line.parse().unwrap();
        if write["has_lease"] == false {
            etcd.control(&["put", &plain(&write["key"]), &write["value"].to_string()]);
        }
    }
    etcd
}

fn state_with(copy: &str) -> TempDir {
    let state = TempDir::new();
    fs::create_dir(state.path().join("deployments")).unwrap();
    fs::write(state.path().join(COPY), copy).unwrap();
    state
}

/// `store` is the key of `[fleet]` that names etcd or the URL.
fn start_node(release: Release, state: &TempDir, store: &str) -> Evenkeel {
    let own = release.read("fleet/node.toml");
    let config = format!("state_dir = '{}'\n{own}node = 'lb2'\n{store}\n", state.path().display());
    Launcher::new(binary(), config).start()
}

/// Asserts the results of the commands in `record_fleet.py`.
fn assert_recorded_state(node: &Evenkeel) {
    let mut client = Client::connect(node.web());
    assert_eq!(client.get("/version").text(), "second");
    assert_eq!(client.get("/closed").status_and_reason(), (503, "maintenance"));

    assert_eq!(node.admin.read::<Value>("/api/v1/pools/drained")["draining"], true);
    assert_eq!(node.admin.read::<Value>("/api/v1/pools/paused")["paused"], true);
    assert_eq!(node.admin.read::<Value>("/api/v1/pools/app")["deployed"], true);

    for (name, state) in [("c", TargetState::Draining), ("d", TargetState::Disabled)] {
        let address = format!("unix:/proc/self/cwd/{name}.sock");
        assert_eq!(node.admin.target("app", &address).state, state);
    }
}
