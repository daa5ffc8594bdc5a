//! The owners of hosts that releases have stored; see `tests/compat/README.md`.

use std::fs;
use std::io::Write;
use std::sync::{Arc, Mutex};

use evenkeel_testkit::{Evenkeel, Launcher, ScriptedServer, TempDir, WAIT_TIMEOUT, wait_until};
use serde_json::{Value as Json, json};

use crate::BINARY;
use crate::requests::{http, outcome};

const RELEASES: [&str; 6] = [
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/compat/stored-data/v0.4.0/kubernetes"),
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/compat/stored-data/v0.5.0/kubernetes"),
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/compat/stored-data/v0.6.0/kubernetes"),
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/compat/stored-data/v0.7.0/kubernetes"),
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/compat/stored-data/v0.8.0/kubernetes"),
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/compat/stored-data/v0.9.0/kubernetes"),
];

#[test]
fn stored_owner_keeps_its_host() {
    for folder in RELEASES {
        let server = MockApi::start(config_map(folder));
        let replica = server.replica().start();
        assert_eq!(response(&replica), "301 https://new.test/a");
    }
}

#[test]
fn owners_of_an_unknown_version_are_kept_and_a_new_replica_waits() {
    let released = config_map(RELEASES[0]);
    let text = released["data"]["owners.json"].as_str().unwrap();
    let mut later = released.clone();
    later["data"]["owners.json"] = text.replace("\"version\":1", "\"version\":2").into();
    let server = MockApi::start(later);

    std::thread::scope(|scope| {
        let starting = scope.spawn(|| server.replica().timeout(3 * WAIT_TIMEOUT).start());

        // The second read comes after a pause, in which the replica could have written or served.
        let state = || server.state.lock().unwrap();
        wait_until("two reads", WAIT_TIMEOUT, || state().reads >= 2);
        assert_eq!((state().writes, starting.is_finished()), (0, false));

        state().config_map = released;
        let replica = starting.join().unwrap();
        assert!(replica.stderr().contains("it has format version 2"), "{}", replica.stderr());
        assert_eq!(response(&replica), "301 https://new.test/a");
    });
}

/// The ConfigMap that a release has written for the Lease `edge/ek`.
fn config_map(folder: &str) -> Json {
    let objects = fs::read_to_string(format!("{folder}/owners.json")).unwrap();
    serde_json::from_str::<Vec<Json>>(&objects).unwrap().pop().unwrap()
}

fn response(replica: &Evenkeel) -> String {
    outcome(&http(replica.listener_addr("http").port(), "shop.test/"))
}

/// An API server with one ConfigMap, and with Ingresses for `shop.test` in two namespaces. That of
/// the recorded owner is the newer one.
struct MockApi {
    state: Arc<Mutex<MockState>>,
    dir: TempDir,
    _server: ScriptedServer,
}

struct MockState {
    config_map: Json,
    reads: usize,
    writes: usize,
}

impl MockApi {
    fn start(config_map: Json) -> Self {
        let state = Arc::new(Mutex::new(MockState { config_map, reads: 0, writes: 0 }));
        let shared = Arc::clone(&state);
        let server = ScriptedServer::start(move |connection| {
            let mut wire = connection.into_reader();
            while let Ok(head) = wire.head() {
                let length = head.header("content-length").map_or(0, |text| text.parse().unwrap());
                let Ok(body) = wire.bytes(length) else { return };
                // Nothing changes, so a watch gets no response.
                if head.word(1).contains("watch=true") {
                    continue;
                }

                let (status, body) =
                    shared.lock().unwrap().respond(head.word(0), head.word(1), &body);
                let body = body.to_string();
                let head = format!("HTTP/1.1 {status} X\r\ncontent-length: {}", body.len());
                let _ = write!(wire.stream(), "{head}\r\n\r\n{body}");
            }
        });

        let kubeconfig = json!({
            "current-context": "mock",
            "clusters": [{ "name": "mock", "cluster": { "server": format!("http://{}", server.addr()) } }],
            "contexts": [{ "name": "mock", "context": { "cluster": "mock" } }],
        });
        let dir = TempDir::new();
        dir.write("kubeconfig", &kubeconfig.to_string());
        Self { state, dir, _server: server }
    }

    fn replica(&self) -> Launcher {
        let config = self.dir.expand(
            "workers.count = 1\n\
             listener.http = { bind = '127.0.0.1:0', protocol = 'http' }\n\
             kubernetes = { kubeconfig = '{dir}/kubeconfig', ingress.class = 'ours', lease = 'edge/ek' }",
        );
        Launcher::new(BINARY, config).args(&["run", "{dir}/evenkeel.toml"])
    }
}

impl MockState {
    fn respond(&mut self, method: &str, path: &str, body: &[u8]) -> (u16, Json) {
        if method != "GET" {
            self.writes += usize::from(path.contains("/configmaps"));
            return (200, serde_json::from_slice(body).unwrap_or_default());
        }

        let name = self.config_map["metadata"]["name"].as_str().unwrap();
        if path.contains(&format!("/namespaces/edge/configmaps/{name}")) {
            self.reads += 1;
            return (200, self.config_map.clone());
        }
        if path.contains("/leases/") || path.contains("/configmaps/") {
            return (404, json!({ "status": "Failure", "reason": "NotFound", "code": 404 }));
        }

        let mut items = Vec::new();
        if path.contains("/ingresses?") {
            items.extend([ingress("rival", 2020), ingress("a", 2026)]);
        }
        (200, json!({ "metadata": { "resourceVersion": "1" }, "items": items }))
    }
}

/// It redirects `shop.test` to a URL with its namespace.
fn ingress(namespace: &str, year: u16) -> Json {
    let redirect = format!("permanent-redirect: 'https://new.test/{namespace}'");
    let text = crate::ingress::ingress(
        &format!("{namespace}/shop"),
        "shop.test",
        "Prefix / web",
        &redirect,
    );

    let mut object: Json = text.trim_start_matches("---").parse().unwrap();
    object["metadata"]["creationTimestamp"] = format!("{year}-01-01T00:00:00Z").into();
    object["spec"]["ingressClassName"] = "ours".into();
    object
}
