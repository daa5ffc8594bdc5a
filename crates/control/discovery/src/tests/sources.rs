//! Discovery sources, each with its own protocol.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use evenkeel_config::{Config, EmptySource, Files, Source, load};
use evenkeel_state::{EventKind, Registry, TargetOrigin};
use evenkeel_testkit::dns::{A, NameServer, SRV, a, srv};
use evenkeel_testkit::{Addr, ScriptedServer, TempDir};
use evenkeel_types::Reason;
use tokio::task::JoinHandle;

use super::harness::{spawn_publishing, wait_for};
use crate::{DiscoveryPaths, DiscoverySources};

/// Longer than anything here takes, even on a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A pool `app` whose discovery source is being watched.
struct WatchedPool {
    registry: Arc<Registry>,
    discovery: JoinHandle<()>,
}

impl Drop for WatchedPool {
    fn drop(&mut self) {
        self.discovery.abort();
    }
}

/// A configuration source with one secret.
struct SecretSource;

impl Source for SecretSource {
    fn include(&self, pattern: &str) -> Result<Files<'_>, String> {
        EmptySource.include(pattern)
    }
    fn env(&self, name: &str) -> Option<String> {
        (name == "TOKEN").then(|| "correct-horse".to_owned())
    }
    fn secret_file(&self, path: &str) -> Result<String, String> {
        EmptySource.secret_file(path)
    }
}

fn config(discover: &str, more: &str) -> Config {
    let text = format!(
        "[listener.l]\nbind = \"127.0.0.1:0\"\nprotocol = \"tcp\"\npool = \"app\"\n\
         [pool.app]\ndiscover = {{ {discover} }}\n{more}"
    );
    load(&text, "test", &SecretSource).unwrap_or_else(|problems| panic!("{problems}"))
}

impl WatchedPool {
    /// Returns once the source has responded or failed.
    async fn start(dir: &Path, discover: &str) -> Self {
        Self::start_with(dir, discover, "").await
    }

    async fn start_with(dir: &Path, discover: &str, more: &str) -> Self {
        let registry = Arc::new(Registry::new(1, config(discover, more), 7));
        let places = DiscoveryPaths { folder: dir.to_owned(), state_dir: Some(dir.join("state")) };
        let mut discovery = DiscoverySources::new(Arc::clone(&registry), places);
        discovery.start(WAIT_TIMEOUT).await;
        Self { discovery: spawn_publishing(&registry, discovery.run()), registry }
    }

    /// The discovered targets with their weights.
    fn targets(&self) -> Vec<String> {
        let snapshot = self.registry.snapshot();
        let found = snapshot.pools["app"]
            .targets
            .iter()
            .filter(|target| target.listing == TargetOrigin::Discovery);
        found.map(|target| format!("{} {}", target.address, target.weight.as_u16())).collect()
    }

    async fn until(&self, expected: &[&str]) {
        wait_for(&format!("{expected:?}, not {:?}", self.targets()), || self.targets() == expected)
            .await;
    }

    /// The reasons of all discovery events so far.
    fn event_reasons(&self) -> Vec<Reason> {
        let events = self.registry.events().recent();
        events
            .iter()
            .filter(|e| matches!(e.kind, EventKind::Discovery { .. }))
            .map(|e| e.reason)
            .collect()
    }

    fn fault(&self) -> Option<String> {
        let heard = self.registry.snapshot().pools["app"].live.discovery.status()?;
        heard.error.as_ref().map(|error| error.what.clone())
    }
}

/// Replaces a file as programs should.
fn replace(dir: &Path, name: &str, text: &str) {
    let fresh = dir.join("fresh");
    fs::write(&fresh, text).unwrap();
    fs::rename(fresh, dir.join(name)).unwrap();
}

#[tokio::test]
async fn file_is_watched_and_partial_writes_are_ignored() {
    let dir = TempDir::new();
    dir.write(
        "targets.toml",
        "targets = [\"10.0.0.1:1\", { address = \"10.0.0.2:1\", weight = 3 }]",
    );
    let app = WatchedPool::start(dir.path(), "file = \"targets.toml\", interval = \"20ms\"").await;
    assert_eq!(app.targets(), ["10.0.0.1:1 1", "10.0.0.2:1 3"]);
    replace(dir.path(), "targets.toml", "targets = [\"10.0.0.1:1\", \"10.0.0.3:1\"]");
    app.until(&["10.0.0.1:1 1", "10.0.0.3:1 1"]).await;
    // Written in place, with a pause in the middle.
    let mut file = fs::File::create(dir.path().join("targets.toml")).unwrap();
    file.write_all(b"targets = [\n  \"10.0.0.4:1\",\n").unwrap();
    wait_for("the half file to be noticed", || app.event_reasons() == [Reason::DiscoveryFailed])
        .await;
    assert_eq!(app.targets(), ["10.0.0.1:1 1", "10.0.0.3:1 1"]);
    assert!(app.fault().unwrap().contains("targets.toml: line "), "{:?}", app.fault());
    file.write_all(b"  \"10.0.0.5:1\",\n]\n").unwrap();
    app.until(&["10.0.0.4:1 1", "10.0.0.5:1 1"]).await;
    fs::remove_file(dir.path().join("targets.toml")).unwrap();
    wait_for("the missing file to be noticed", || app.event_reasons().len() == 3).await;
    assert_eq!(
        app.event_reasons(),
        [Reason::DiscoveryFailed, Reason::DiscoveryRecovered, Reason::DiscoveryFailed]
    );
    assert_eq!(app.targets().len(), 2);
}

#[tokio::test]
async fn too_short_list_removes_nothing_and_is_reported_once() {
    let dir = TempDir::new();
    let list = |ports: &[u16]| {
        format!("{:?}", ports.iter().map(|port| format!("a:{port}")).collect::<Vec<_>>())
    };
    dir.write("targets.json", &list(&[1, 2, 3, 4]));
    let app = WatchedPool::start(dir.path(), "file = \"targets.json\", interval = \"20ms\"").await;
    replace(dir.path(), "targets.json", "[]");
    wait_for("the empty file to be noticed", || app.event_reasons() == [Reason::DiscoveryHeld])
        .await;
    assert_eq!(app.targets().len(), 4);
    assert_eq!(
        app.fault().unwrap(),
        "it lists 0 targets instead of 4, so no target was removed (min_targets is 1)"
    );
    replace(dir.path(), "targets.json", &list(&[5]));
    // New targets are added even so.
    app.until(&["a:5 1", "a:1 1", "a:2 1", "a:3 1", "a:4 1"]).await;
    replace(dir.path(), "targets.json", &list(&[5, 1, 2]));
    app.until(&["a:5 1", "a:1 1", "a:2 1"]).await;
    wait_for("all to be well", || app.fault().is_none()).await;
}

#[tokio::test]
async fn a_short_list_that_does_not_change_is_applied_and_stored() {
    let dir = TempDir::new();
    dir.write("targets.json", r#"["a:1", "a:2", "a:3"]"#);
    let source = "file = 'targets.json', interval = '20ms', hold = '200ms'";
    let app = WatchedPool::start(dir.path(), source).await;

    replace(dir.path(), "targets.json", r#"["a:4"]"#);
    app.until(&["a:4 1"]).await;
    let reasons = [Reason::DiscoveryHeld, Reason::DiscoveryRecovered];
    wait_for("the hold to end", || app.event_reasons() == reasons).await;

    let stored = || fs::read_to_string(dir.path().join("state/app.targets.json")).unwrap();
    wait_for("the old targets to be forgotten", || !stored().contains("a:1")).await;
}

#[tokio::test]
async fn stored_targets_that_are_no_longer_listed_are_removed_after_a_restart() {
    let dir = TempDir::new();
    dir.write("targets.json", r#"["a:1", "a:2", "a:3"]"#);
    let source = "file = 'targets.json', interval = '20ms', hold = '200ms'";
    let first = WatchedPool::start(dir.path(), source).await;
    wait_for("the list to be stored", || dir.path().join("state/app.targets.json").exists()).await;
    drop(first);

    replace(dir.path(), "targets.json", r#"["a:4"]"#);
    WatchedPool::start(dir.path(), source).await.until(&["a:4 1"]).await;
}

#[tokio::test]
async fn last_list_survives_a_restart_without_the_source() {
    let dir = TempDir::new();
    let file = dir.write(
        "targets.toml",
        "targets = [\"10.0.0.1:1\", { address = \"10.0.0.2:1\", weight = 3 }]",
    );
    let source = "file = \"targets.toml\", interval = \"20ms\"";
    let both = ["10.0.0.1:1 1", "10.0.0.2:1 3"];
    let first = WatchedPool::start(dir.path(), source).await;
    assert_eq!(first.targets(), both);
    let stored = dir.path().join("state/app.targets.json");
    wait_for("the answer to be stored", || stored.exists()).await;
    drop(first);
    fs::remove_file(file).unwrap();
    let second = WatchedPool::start(dir.path(), source).await;
    assert_eq!(second.targets(), both);
    wait_for("the missing file to be told", || second.event_reasons() == [Reason::DiscoveryFailed])
        .await;
    // Targets stored for another source are not used.
    let other = WatchedPool::start(dir.path(), "file = \"other.toml\"").await;
    assert_eq!(other.targets(), [] as [&str; 0]);
    assert_eq!(other.event_reasons(), [Reason::DiscoveryFailed], "at once, since nothing is known");
}

#[tokio::test]
async fn discovers_dns_addresses_and_srv_records() {
    let server = NameServer::new(|query| match (query.name.as_str(), query.record_type) {
        ("app.test", A) => vec![query.response(&[a(0, "10.0.0.2"), a(0, "10.0.0.1")])],
        ("_web._tcp.test", SRV) => {
            vec![query.response(&[srv(0, 1, 5, "b.test:81"), srv(0, 0, 60, "a.test:80")])]
        }
        ("gone.test", _) => vec![query.empty_response(3)],
        _ => vec![query.empty_response(0)],
    });
    let resolver = format!(
        "[resolver]\nnameservers = \"{}\"\nmin_ttl = \"20ms\"\nmax_ttl = \"20ms\"",
        server.addr
    );
    let dir = TempDir::new();
    let app = WatchedPool::start_with(dir.path(), "dns = \"app.test:80\"", &resolver).await;
    assert_eq!(app.targets(), ["10.0.0.1:80 1", "10.0.0.2:80 1"]);
    let services = WatchedPool::start_with(dir.path(), "dns = \"_web._tcp.test\"", &resolver).await;
    assert_eq!(services.targets(), ["a.test.:80 60", "b.test.:81 5"]);
    assert_eq!(services.registry.snapshot().pools["app"].targets[1].priority, 1);
    let gone = WatchedPool::start_with(dir.path(), "dns = \"gone.test:80\"", &resolver).await;
    assert_eq!(
        gone.fault().unwrap(),
        "gone.test does not resolve: there is no such name (NXDOMAIN)"
    );
    server.set_responder(|query| match (query.name.as_str(), query.record_type) {
        ("app.test", A) => vec![query.response(&[a(0, "10.0.0.3"), a(0, "10.0.0.1")])],
        ("_web._tcp.test", SRV) => vec![query.response(&[srv(0, 0, 0, "c.test:80")])],
        _ => vec![query.empty_response(0)],
    });
    app.until(&["10.0.0.1:80 1", "10.0.0.3:80 1"]).await;
    services.until(&["c.test.:80 1"]).await;
}

#[tokio::test]
async fn dns_source_switches_to_a_new_name_server_at_once() {
    let servers = [("10.0.0.1", "a.test:80"), ("10.0.0.2", "b.test:80")].map(|(ip, host)| {
        NameServer::new(move |query| match query.record_type {
            A => vec![query.response(&[a(3600, ip)])],
            SRV => vec![query.response(&[srv(3600, 0, 1, host)])],
            _ => vec![query.empty_response(0)],
        })
    });
    let [old, new] = [0, 1].map(|n| {
        format!("[resolver]\nnameservers = '{}'\nmin_ttl = '1h'\nmax_ttl = '1h'", servers[n].addr)
    });
    for (source, before, after) in [
        ("dns = 'app.test:80'", "10.0.0.1:80 1", "10.0.0.2:80 1"),
        ("dns = '_web._tcp.test'", "a.test.:80 1", "b.test.:80 1"),
    ] {
        let dir = TempDir::new();
        let app = WatchedPool::start_with(dir.path(), source, &old).await;
        app.until(&[before]).await;
        app.registry.apply(config(source, &new));
        app.until(&[after]).await;
    }
}

/// A document with a version, for which clients may wait.
#[derive(Default)]
struct VersionedDocument {
    now: Mutex<(u64, String)>,
    changed: Condvar,
}

impl VersionedDocument {
    fn set(&self, text: &str) {
        let mut now = self.now.lock().unwrap();
        *now = (now.0 + 1, text.to_owned());
        self.changed.notify_all();
    }

    /// The document, once it has another version than this one, or after a while.
    fn after(&self, version: u64) -> (u64, String) {
        let now = self.now.lock().unwrap();
        let waited = self.changed.wait_timeout_while(now, WAIT_TIMEOUT / 2, |now| now.0 == version);
        waited.unwrap().0.clone()
    }
}

/// An HTTP server. The handler gets the request target and a header lookup, and returns headers and
/// a body.
fn serve(
    addr: Option<&Path>,
    response: impl Fn(&str, &dyn Fn(&str) -> Option<String>) -> (String, String) + Send + Sync + 'static,
) -> ScriptedServer {
    let addr = addr.map_or_else(|| Addr::Tcp("127.0.0.1:0".parse().unwrap()), Addr::from);
    ScriptedServer::start_on(&addr, move |call| {
        let mut wire = call.into_reader();
        let Ok(head) = wire.head() else { return };
        let (headers, body) = response(head.word(1), &|name| head.header(name).map(str::to_owned));
        // The client may have been dropped.
        let _ =
            write!(wire.stream(), "HTTP/1.1 {headers}content-length: {}\r\n\r\n{body}", body.len());
    })
}

#[tokio::test]
async fn long_poll_delivers_changes_at_once() {
    let document = Arc::new(VersionedDocument::default());
    document.set("[\"a:1\"]");
    let its = Arc::clone(&document);
    let server = serve(None, move |target, header| {
        assert_eq!(target, "/app.json?zone=a");
        assert_eq!(header("authorization").as_deref(), Some("Bearer correct-horse"));
        let known: Option<u64> =
            header("if-none-match").map(|tag| tag.trim_matches('"').parse().unwrap());
        assert_eq!(header("prefer").is_some(), known.is_some());
        let (version, text) = its.after(known.unwrap_or(0));
        (format!("200 OK\r\netag: \"{version}\"\r\npreference-applied: wait\r\n"), text)
    });
    let source = format!(
        "http = \"http://{server}/app.json?zone=a\", token = {{ env = \"TOKEN\" }}, interval = \"1h\""
    );
    let dir = TempDir::new();
    let app = WatchedPool::start(dir.path(), &source).await;
    assert_eq!(app.targets(), ["a:1 1"]);
    for port in 2..5 {
        document.set(&format!("{{\"targets\": [\"a:{port}\"]}}"));
        app.until(&[&format!("a:{port} 1")]).await;
    }
}

#[tokio::test]
async fn server_without_long_poll_is_polled_with_etag() {
    let document = Arc::new(VersionedDocument::default());
    let unchanged = Arc::new(Mutex::new(0));
    document.set("[\"a:1\"]");
    let its = Arc::clone(&document);
    let count = Arc::clone(&unchanged);
    let server = serve(None, move |_, header| {
        let (version, text) = its.now.lock().unwrap().clone();
        let tag = format!("\"{version}\"");
        if header("if-none-match").as_ref() == Some(&tag) {
            *count.lock().unwrap() += 1;
            return ("304 Not Modified\r\n".to_owned(), String::new());
        }
        (format!("200 OK\r\netag: {tag}\r\n"), text)
    });
    let dir = TempDir::new();
    let app =
        WatchedPool::start(dir.path(), &format!("http = \"http://{server}\", interval = \"20ms\""))
            .await;
    wait_for("several answers without a list", || *unchanged.lock().unwrap() > 2).await;
    assert_eq!(app.targets(), ["a:1 1"]);
    document.set("[\"a:2\"]");
    app.until(&["a:2 1"]).await;
    let closed = WatchedPool::start(dir.path(), "http = \"http://127.0.0.1:1/\"").await;
    assert_eq!(
        closed.fault().unwrap(),
        "http://127.0.0.1:1/: it cannot be reached (connect-refused)"
    );
}

#[tokio::test]
async fn a_new_token_does_not_lift_the_limit_on_removals() {
    let server = serve(None, |_, header| {
        let list = if header("authorization").is_some() {
            r#"["a:1"]"#
        } else {
            r#"["a:1", "a:2", "a:3"]"#
        };
        ("200 OK\r\n".to_owned(), list.to_owned())
    });
    let dir = TempDir::new();
    let source = format!("http = 'http://{server}', interval = '1h'");
    let app = WatchedPool::start(dir.path(), &source).await;
    app.registry.apply(config(&format!("{source}, token.env = 'TOKEN'"), ""));
    wait_for("the short list to be noticed", || app.event_reasons() == [Reason::DiscoveryHeld])
        .await;
    assert_eq!(app.targets().len(), 3);
}

#[tokio::test]
async fn consul_uses_blocking_queries() {
    let document = Arc::new(VersionedDocument::default());
    let instance = |port: u16| {
        format!(
            r#"[{{"Node": {{"Address": "10.0.0.9"}}, "Service": {{"ID": "web", "Address": "", "Port": {port},
            "Weights": {{"Passing": 7, "Warning": 1}}}}}}]"#
        )
    };
    document.set(&instance(1));
    let its = Arc::clone(&document);
    let server = serve(None, move |target, _| {
        let query = target.strip_prefix("/v1/health/service/web?index=").unwrap();
        let (index, more) = query.split_once('&').unwrap();
        assert_eq!(more, "wait=300s&tag=v2");
        let (version, text) = its.after(index.parse().unwrap());
        (format!("200 OK\r\nx-consul-index: {version}\r\n"), text)
    });
    let dir = TempDir::new();
    let app =
        WatchedPool::start(dir.path(), &format!("consul = \"http://{server}/web?tag=v2\"")).await;
    assert_eq!(app.targets(), ["10.0.0.9:1 7"]);
    document.set(&instance(2));
    app.until(&["10.0.0.9:2 7"]).await;
}

#[tokio::test]
async fn docker_is_listed_after_each_event() {
    let dir = TempDir::new();
    let document = Arc::new(VersionedDocument::default());
    let container = |ip: &str| {
        format!(
            r#"[{{"Names": ["/web"], "State": "running", "Status": "Up 1 second", "Labels": {{"evenkeel.pool": "app"}},
            "Ports": [{{"PrivatePort": 80, "Type": "tcp"}}],
            "NetworkSettings": {{"Networks": {{"bridge": {{"IPAddress": "{ip}"}}}}}}}}]"#
        )
    };
    document.set(&container("172.17.0.2"));
    let its = Arc::clone(&document);
    let socket = dir.path().join("docker.sock");
    let _server = ScriptedServer::start_on(&Addr::from(socket.as_path()), move |call| {
        let mut wire = call.into_reader();
        let Ok(head) = wire.head() else { return };
        if head.word(1).starts_with("/containers/json?filters=%7B%22label%22") {
            let (_, text) = its.now.lock().unwrap().clone();
            let _ = write!(
                wire.stream(),
                "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{text}",
                text.len()
            );
            return;
        }
        assert!(head.word(1).starts_with("/events?filters=%7B%22type%22"), "{}", head.first_line);
        let version = its.now.lock().unwrap().0;
        let _ = write!(wire.stream(), "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n");
        its.after(version);
        let _ = write!(wire.stream(), "12\r\n{{\"status\":\"start\"}}\r\n");
        // The event stream stays open until the client disconnects.
        let _ = wire.read_some();
    });
    let app =
        WatchedPool::start(dir.path(), &format!("docker = \"unix:{}\"", socket.display())).await;
    assert_eq!(app.targets(), ["172.17.0.2:80 1"]);
    document.set(&container("172.17.0.3"));
    app.until(&["172.17.0.3:80 1"]).await;
}

#[tokio::test]
async fn stored_addresses_of_containers_are_not_used() {
    let dir = TempDir::new();
    let daemon = format!("unix:{}/docker.sock", dir.path().display());
    let stored = format!(r#"{{"feed": "docker {daemon}", "targets": ["10.0.0.1:80"]}}"#);
    fs::create_dir(dir.path().join("state")).unwrap();
    dir.write("state/app.targets.json", &stored);

    let app = WatchedPool::start(dir.path(), &format!("docker = '{daemon}'")).await;
    assert_eq!(app.targets(), [] as [&str; 0]);
}
