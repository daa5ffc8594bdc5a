//! The notified problems and the mutes that each release has stored in `state_dir`.

use std::fs;

use evenkeel_testkit::{Client, Evenkeel, Origin, TempDir, WAIT_TIMEOUT, wait_until};
use serde_json::Value;

use crate::binary;
use crate::json::{assert_contains, elements, plain};
use crate::query;
use crate::release::Release;

const FILE: &str = "pools.notifications.json";
/// The files that the commands of the receivers append to.
const RECEIVERS: [&str; 2] = ["main", "on-call"];

#[test]
fn released_mutes_are_kept() {
    for release in Release::since(Release::V0_8_0) {
        let (proxy, _state) = start(release, &released(release));

        let mutes: Value = release.read("notifications/mutes.json").parse().unwrap();
        assert_contains(&query(&proxy, &["status"])["mutes"], &mutes, "mutes");
    }
}

#[test]
#[ignore = "takes long"]
fn each_receiver_gets_only_the_end_of_a_problem_that_a_release_has_sent() {
    for release in Release::since(Release::V0_8_0) {
        let (proxy, _state) = start(release, &released(release));
        let _origin = Origin::start_unix("back", proxy.dir().join("down.sock"));

        let mut client = Client::connect(proxy.web());
        client.send("GET / HTTP/1.1\r\nhost: down.test\r\n\r\n");
        assert_eq!(client.response("GET").status, 200);

        for receiver in RECEIVERS {
            wait_until("a message", 12 * WAIT_TIMEOUT, || !events(&proxy, receiver).is_empty());
            assert_eq!(events(&proxy, receiver), [r#"ended ["down.test"]"#], "{receiver}");
        }
    }
}

#[test]
fn a_file_of_an_unknown_version_is_ignored() {
    for release in Release::since(Release::V0_8_0) {
        let later = released(release).replacen("\"version\":1", "\"version\":2", 1);
        let (proxy, _state) = start(release, &later);

        assert_eq!(elements(&query(&proxy, &["status"])["mutes"]).count(), 0);
    }
}

fn released(release: Release) -> String {
    release.read(&format!("notifications/{FILE}"))
}

fn start(release: Release, stored: &str) -> (Evenkeel, TempDir) {
    let state = TempDir::new();
    fs::create_dir(state.path().join("deployments")).unwrap();
    state.write(&format!("deployments/{FILE}"), stored);

    let config = release.read("notifications/evenkeel.toml");
    (Evenkeel::start(binary(), config.replace("\"state\"", &state.expand("'{dir}'"))), state)
}

/// The event and the sites of each problem that a receiver has got.
fn events(proxy: &Evenkeel, receiver: &str) -> Vec<String> {
    let text = fs::read_to_string(proxy.dir().join(receiver)).unwrap_or_default();
    let messages: Vec<Value> = text.lines().flat_map(str::parse).collect();

    let problems = messages.iter().flat_map(|message| elements(&message["problems"]));
    problems.map(|problem| format!("{} {}", plain(&problem["event"]), problem["sites"])).collect()
}
