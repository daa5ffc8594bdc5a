//! Node.js as an HTTP/2 target: clients that share a connection do not hurt each other.

use std::thread::sleep;
use std::time::Duration;

use evenkeel_testkit::{
    Client, Config, Evenkeel, ExternalProcess, Link, LinkPlan, ReadyCheck, TempDir, TestCa,
    WAIT_TIMEOUT, get, need, reserve_port,
};

use crate::support::start;

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/real/interop/node_server.mjs");

struct Setup {
    proxy: Evenkeel,
    link: Link,
    node: ExternalProcess,
    _dir: TempDir,
}

impl Setup {
    fn start() -> Self {
        let authority = TestCa::new("Known");
        let dir = TempDir::new();
        let ca = dir.write("ca.pem", &authority.pem());
        let own = dir.path().join("own.pem");
        authority.issue(&["127.0.0.1"]).write(&own);
        let port = reserve_port();
        let args = [SERVER, &port.addr().port().to_string(), own.to_str().unwrap()];
        let node = ExternalProcess::start("node", &args, &ReadyCheck::Accepts(port.addr().into()));
        let link = Link::start(port.addr(), LinkPlan::default());
        let keys =
            format!("protocol = 'http2'\nconnect_timeout = '10s'\ntls.ca = '{}'", ca.display());
        let config = Config::http().target(&link).pool(keys).listener("timeouts.response = '5m'");
        Self { proxy: start(config.workers(1)), link, node, _dir: dir }
    }

    /// A client that has read only the head of its response.
    fn begin(&self, request: &str, status: &str) -> Client {
        let mut client = Client::connect(self.proxy.web());
        client.send(request);
        assert_eq!(client.reader().head().unwrap().word(1), status);
        client
    }

    fn assert_post_works(&self, path: &str, bytes: usize) {
        let mut client = Client::connect(self.proxy.web()).with_timeout(4 * WAIT_TIMEOUT);
        let body = "x".repeat(bytes);
        client.send(format!(
            "POST {path} HTTP/1.1\r\nhost: a\r\ncontent-length: {bytes}\r\n\r\n{body}"
        ));
        let response = client.response("POST");
        assert_eq!((response.status, response.text()), (200, bytes.to_string()));
    }
}

#[test]
#[ignore = "needs node"]
fn paused_download_fails_no_other_request() {
    need!("node");
    for path in ["/large-with-length", "/large"] {
        let setup = Setup::start();
        let _paused = setup.begin(&get(path), "200");
        for _ in 0..10 {
            // Without a length, the backlog may not show yet, and only a GET can be repeated.
            if path == "/large" {
                assert_eq!(Client::connect(setup.proxy.web()).get("/").status, 200);
            }
            setup.assert_post_works("/", 10);
        }
        assert_eq!(setup.proxy.admin.targets("app")[0].failures, 0);
    }
}

#[test]
#[ignore = "needs node"]
fn target_may_compute_for_20_seconds() {
    need!("node");
    Setup::start().assert_post_works("/compute", 0);
}

/// A firewall may have dropped it, and no further PING is allowed.
#[test]
#[ignore = "needs node"]
fn connection_that_is_silent_after_its_ping_gets_no_new_request() {
    need!("node");
    let setup = Setup::start();
    let _quiet = setup.begin(&get("/quiet"), "200");
    assert!(setup.node.wait_stdout("pinged", 3 * WAIT_TIMEOUT).is_some());
    sleep(Duration::from_secs(20));
    setup.assert_post_works("/", 10);
    assert_eq!((setup.link.accepted(), setup.link.connections()), (2, 2));
}

#[test]
#[ignore = "needs node"]
fn refused_post_of_50_kb_is_repeated() {
    need!("node");
    Setup::start().assert_post_works("/refuse-once", 50_000);
}

#[test]
#[ignore = "needs node"]
fn websocket_falls_back_to_http_1() {
    need!("node");
    let setup = Setup::start();
    let request = "GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
                   sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    let mut client = setup.begin(request, "101");
    client.send(b"\x81\x01x");
    assert_eq!(client.reader().bytes(3).unwrap(), b"\x81\x01x");
}
