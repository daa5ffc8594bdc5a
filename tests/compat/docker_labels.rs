//! The Docker labels of each release, from a mock of the Engine API.

use std::fmt::Write as _;
use std::io::Write;

use evenkeel_testkit::{
    Addr, Client, Config, Evenkeel, Origin, Response, ScriptedServer, TempDir, WAIT_TIMEOUT,
    wait_until,
};
use serde_json::{Value, json};

use crate::binary;
use crate::release::Release;
use crate::surface::{assert_contains, elements, members, plain};

const DOCKER: &str = "
[firewall.main]
pool = 'app'
[docker]
address = 'unix:{dir}/docker.sock'
traefik_labels = true
traefik_middlewares = { 'mark.headers.customRequestHeaders.x-from-file' = '1' }
";

#[test]
fn released_labels_keep_their_meaning() {
    let origin = Origin::start("container");
    origin.set(|behaviour| {
        behaviour.keep_heads = true;
        behaviour.headers.push(("content-type".to_owned(), "text/plain".to_owned()));
    });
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
    let mut docker = dir.expand(DOCKER);
    for (name, value) in cases.iter().flat_map(|case| members(&case["settings"])) {
        writeln!(docker, "traefik_settings.'{name}' = {value}").unwrap();
    }
    let proxy = Evenkeel::start(binary(), Config::http().target(&file_origin).append(docker));
    wait_until("the containers' pools", WAIT_TIMEOUT, || proxy.admin.pools().len() > 1);

    for case in &cases {
        for (url, expected) in members(&case["responses"]) {
            let response = send(&proxy, &format!("GET {url}"));
            assert_eq!(*expected, outcome(&response), "{url}\n{}", proxy.stderr());
        }
        for exchange in elements(&case["exchanges"]) {
            check_exchange(&proxy, &origin, exchange);
        }
        for (path, state) in members(&case["awaited_state"]) {
            wait_until(&format!("{state} in {path}"), WAIT_TIMEOUT, || {
                proxy.admin.read::<Value>(path)[0]["state"] == *state
            });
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

/// Sends the `request`, and compares the response and what the container has received.
fn check_exchange(proxy: &Evenkeel, origin: &Origin, exchange: &Value) {
    let request = plain(&exchange["request"]);
    // The marker distinguishes the request from health probes, which reach the same origin.
    let response = send(proxy, &format!("{request} | x-marker: 1"));
    assert_eq!(exchange["outcome"], outcome(&response), "{request}\n{}", proxy.stderr());

    for (name, value) in members(&exchange["headers"]) {
        assert_eq!(response.header(name), value.as_str(), "{request}: {name}");
    }
    for part in elements(&exchange["cookie"]) {
        let cookie = response.header("set-cookie").unwrap();
        assert!(cookie.contains(&plain(part)), "{request}: {part} in {cookie}");
    }
    for (name, value) in members(&exchange["forwarded"]) {
        let entries = origin.journal().entries();
        let received = entries.iter().rfind(|entry| entry.header("x-marker").is_some()).unwrap();
        let actual = if name == "path" { Some(&*received.path) } else { received.header(name) };
        assert_eq!(actual, value.as_str(), "{request}: {name}");
    }
}

/// `request` is `METHOD HOST/PATH`, with each header after ` | `.
fn send(proxy: &Evenkeel, request: &str) -> Response {
    let mut lines = request.split(" | ");
    let (method, url) = lines.next().unwrap().split_once(' ').unwrap();
    let (host, path) = url.split_once('/').unwrap();
    let headers: String = lines.flat_map(|line| [line, "\r\n"]).collect();

    let mut client = Client::connect(proxy.web());
    client.send(format!("{method} /{path} HTTP/1.1\r\nhost: {host}\r\n{headers}\r\n"));
    client.response(method)
}

/// The name of the origin that has responded, or else the status.
fn outcome(response: &Response) -> Value {
    match response.header("x-origin") {
        Some(origin) if response.status == 200 => origin.into(),
        _ => response.status.into(),
    }
}
