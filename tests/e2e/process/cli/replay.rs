//! `cli::replay` on a recorded log, compared with what the new configuration then does.

use std::collections::BTreeMap;
use std::fs;

use evenkeel_testkit::{Client, Config, Evenkeel, Origin, WAIT_TIMEOUT, wait_until};
use serde_json::Value;

use crate::process::helpers::{CommandOutput, run_cli};
use crate::support::start;

/// Each pool has one target, of the same name.
fn config([app, next]: &[Origin; 2]) -> Config {
    let log = "[access_log]\npath = '{dir}/access.log'\nformat = 'json'\nheaders = ['x-canary']";
    Config::http().target(app).add_pool("next", [next], "").append(log)
}

/// Sends 48 different requests, and returns where each went once all are logged.
fn traffic(proxy: &Evenkeel) -> Vec<String> {
    let mut client = Client::connect(proxy.web());
    let mut went = Vec::new();
    for path in ["/", "/v2/a", "/x/../v2/b", "/old", "/find?beta=1", "/admin/users"] {
        for variant in 0..8 {
            let method = ["GET", "DELETE"][variant & 1];
            let host = ["a.example:80", "b.example"][variant >> 1 & 1];
            let canary = ["", "x-canary: 1\r\n"][variant >> 2];
            client.send(format!("{method} {path} HTTP/1.1\r\nhost: {host}\r\n{canary}\r\n"));
            let response = client.response(method);
            went.push(match response.status {
                200 => format!("pool {}", response.origin()),
                410 => "respond 410".to_owned(),
                _ => format!("rejected ({})", response.status_and_reason().1),
            });
        }
    }
    wait_until("all requests to be logged", WAIT_TIMEOUT, || {
        proxy.access_log().len() >= went.len()
    });
    went
}

fn replay(proxy: &Evenkeel, log: &str, more: &[&str]) -> CommandOutput {
    let config = proxy.config_path();
    let log = proxy.dir().join(log);
    run_cli(&[&["replay", config.to_str().unwrap(), "--log", log.to_str().unwrap()], more].concat())
}

#[test]
fn replay_predicts_which_requests_are_rerouted() {
    let origins = ["app", "next"].map(Origin::start);
    let proxy = start(config(&origins).route("path = '/old'", "respond.status = 410"));
    let before = traffic(&proxy);
    assert_eq!(
        replay(&proxy, "access.log", &[]).expect_success(),
        "0 of 48 requests would go elsewhere\n"
    );
    let new = config(&origins)
        .route("host = 'a.example', path = '/v2/**'", "pool = 'next'")
        .route("path = '/', header = { x-canary = '1' }", "pool = 'next'")
        .route("query = { beta = '1' }, method = ['DELETE']", "respond.status = 410")
        .route("path = '/admin/**'", "pool = 'app'\nallow = ['10.0.0.0/8']");
    proxy.write_config(new);
    let report: Value =
        serde_json::from_str(&replay(&proxy, "access.log", &["--json"]).expect_success()).unwrap();
    let mut output = BTreeMap::new();
    let mut seen = BTreeMap::new();
    for group in report["groups"].as_array().unwrap() {
        let way = ["from", "to"].map(|key| group[key].as_str().unwrap().to_owned());
        *output.entry(way).or_insert(0) += group["requests"].as_u64().unwrap();
    }
    proxy.admin.reload();
    for (from, to) in before.into_iter().zip(traffic(&proxy)).filter(|(from, to)| from != to) {
        *seen.entry([from, to]).or_insert(0) += 1;
    }
    assert_eq!(output, seen);
    assert_eq!(
        ["moved", "same", "undecided"].map(|key| report[key].as_u64().unwrap()),
        [32, 16, 0]
    );
}

#[test]
fn replay_does_not_guess_fields_missing_from_the_log() {
    let origins = ["app", "next"].map(Origin::start);
    let proxy = start(config(&origins));
    traffic(&proxy);
    let new = config(&origins).route("path = '/', header = { x-beta = '1' }", "pool = 'next'");
    proxy.write_config(new.route("path = '/old'", "split = { app = 9, next = 1 }"));
    let log = fs::read_to_string(proxy.dir().join("access.log")).unwrap();
    fs::write(proxy.dir().join("damaged"), format!("{}\n{log}{{\"cut", "x".repeat(3 << 20)))
        .unwrap();
    let output = replay(&proxy, "damaged", &[]).expect_success();
    for part in [
        "0 of 48 requests would go elsewhere, and 16 more might\n",
        "2 lines could not be read, the first being line 1\n",
        "depending on the header x-beta, which is not in the log\n          line 2: GET a.example:80/\n",
        "depending on its share of the split\n",
    ] {
        assert!(output.contains(part), "{output}");
    }
    assert!(replay(&proxy, "evenkeel.toml", &[]).expect_failure(1).contains("format = \"json\""));
}

#[test]
fn a_route_to_an_endpoint_moves_only_the_requests_of_other_endpoints() {
    let config = Config::http()
        .target("127.0.0.1:9")
        .route("path = '/'", "pool = 'all'\nendpoint = 'shop'")
        .append("[pool.all]\ndiscover.agents = '*'\n[listener.agents]\nbind = '127.0.0.1:0'\nprotocol = 'tunnel'");
    let proxy = start(config);

    let line = r#"{"listener": "web", "client": "127.0.0.1:1", "method": "GET", "path": "/", "status": 200, "pool": "all:shop"}"#;
    fs::write(proxy.dir().join("log"), format!("{line}\n{}\n", line.replace("shop", "wiki")))
        .unwrap();
    let report = replay(&proxy, "log", &[]).expect_success();
    assert!(report.contains("1 of 2 requests would go elsewhere"), "{report}");
}
