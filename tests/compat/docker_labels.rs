//! The Docker labels of each release, from a mock of the Engine API.

use std::io::Write;

use evenkeel_testkit::{
    Addr, Client, Config, Evenkeel, Origin, ScriptedServer, TempDir, WAIT_TIMEOUT, wait_until,
};
use serde_json::{Value, json};

use crate::binary;
use crate::release::Release;
use crate::surface::{assert_contains, members};

#[test]
fn released_labels_keep_their_meaning() {
    let origin = Origin::start("container");
    let file_origin = Origin::start("file");
    let address = origin.to_string();
    let (_, port) = address.rsplit_once(':').unwrap();

    // Each release lists only what it has added, so one proxy serves all.
    let read = |release: Release| {
        let text = release.read("docker-labels.json").replace("{port}", port);
        serde_json::from_str::<Vec<Value>>(&text).unwrap()
    };
    let cases: Vec<Value> = Release::since(Release::V0_3_0).flat_map(read).collect();

    let dir = TempDir::new();
    let _daemon = start_daemon(&dir, cases.iter().enumerate().map(container).collect());
    let docker = dir.expand("[docker]\naddress = 'unix:{dir}/docker.sock'\ntraefik_labels = true");
    let proxy = Evenkeel::start(binary(), Config::http().target(&file_origin).append(docker));
    wait_until("the containers' pools", WAIT_TIMEOUT, || proxy.admin.pools().len() > 1);

    for case in &cases {
        for (url, expected) in members(&case["responses"]) {
            assert_eq!(*expected, outcome(&proxy, url), "{url}\n{}", proxy.stderr());
        }
        for (path, expected) in members(&case["api"]) {
            assert_contains(&proxy.admin.read(path), expected, path);
        }
    }
}

/// It exposes no port and has two networks, so it can be reached only if its labels are read.
fn container((index, case): (usize, &Value)) -> Value {
    let networks = json!({ "back": { "IPAddress": "" }, "front": { "IPAddress": "127.0.0.1" } });
    json!({
        "Id": format!("id{index}"), "Names": [format!("/c{index}")], "State": "running", "Status": "Up",
        "Labels": case["labels"], "Ports": [], "NetworkSettings": { "Networks": networks },
    })
}

fn start_daemon(dir: &TempDir, containers: Value) -> ScriptedServer {
    let socket = Addr::from(dir.path().join("docker.sock").as_path());
    ScriptedServer::start_on(&socket, move |connection| {
        let mut wire = connection.into_reader();
        let Ok(head) = wire.head() else { return };

        if head.word(1).starts_with("/events") {
            let _ = write!(wire.stream(), "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n");
            // There are no events, so this waits until the proxy has stopped.
            let _ = wire.bytes(1);
            return;
        }

        let body = containers.to_string();
        let length = body.len();
        let _ = write!(wire.stream(), "HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{body}");
    })
}

/// The name of the origin that responds to `HOST/PATH`, or else the status.
fn outcome(proxy: &Evenkeel, url: &str) -> Value {
    let (host, path) = url.split_once('/').unwrap();
    let mut client = Client::connect(proxy.web());
    client.send(format!("GET /{path} HTTP/1.1\r\nhost: {host}\r\n\r\n"));

    let response = client.response("GET");
    if response.status == 200 { response.origin().into() } else { response.status.into() }
}
