//! The test harness: a registry, a fake process, a server on loopback, and a small HTTP client.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use evenkeel_admin_api::{ErrorBody, ErrorDetail, Explain, Explanation, Plan};
use evenkeel_config::edit::{self, EditError, RouteChange, RouteKeys};
use evenkeel_config::{EmptySource, Secret};
use evenkeel_state::{AdmittedConnection, Lease, LeaseGrant, Pool, Registry, TriedTargets, Worker};
use evenkeel_telemetry::access_log::LogBatch;
use evenkeel_types::{ClientAddr, ListenerName, Reason, WorkerId};
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use super::contract;
use crate::server::accept::{SHUTDOWN_GRACE, serve_until};
use crate::{
    AdminAccess, AdminApi, AdminSocket, ApiRejection, AuditEntry, AuditLog, ControlFuture,
    FileStatus, ProcessControl, ProcessInfo, ReloadMode, RouteLocator, SavedEdit,
};

pub(super) const CONFIG: &str = r#"
[listener.web]
bind = "127.0.0.1:8081"
protocol = "http"
pool = "app"
[[listener.web.route]]
when = { path = "/db/**" }
pool = "db"
[listener.sql]
bind = "127.0.0.1:8082"
protocol = "tcp"
pool = "db"
[pool.app]
algorithm = "least-connections"
targets = ["10.0.0.1:80", { address = "10.0.0.2:80", weight = 3, max_connections = 7 }]
emergency = "10.0.0.9:80"
[pool.app.affinity]
by = "client-ip"
[pool.app.health]
check = "http"
path = "/healthz"
[pool.db]
targets = ["db.internal:5432", "unix:/run/db \"one\".sock"]
"#;

/// Long enough for any machine; if a test waits this long, it has failed.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn config(text: &str) -> evenkeel_config::Config {
    evenkeel_config::load(text, "test.toml", &EmptySource)
        .unwrap_or_else(|problems| panic!("{problems}"))
}

/// The calls that the fake process has received, and how it should respond.
#[derive(Debug)]
pub(super) struct FakeProcessState {
    pub(super) saved: Vec<SavedEdit>,
    pub(super) save_fails: bool,
    pub(super) config_file: Option<PathBuf>,
    pub(super) ready: bool,
    pub(super) draining: bool,
    pub(super) file_text: String,
    pub(super) file_status: FileStatus,
}

#[derive(Debug)]
pub(super) struct FakeProcess {
    registry: Arc<Registry>,
    state: Mutex<FakeProcessState>,
}

impl FakeProcess {
    pub(super) fn state(&self) -> MutexGuard<'_, FakeProcessState> {
        self.state.lock().unwrap()
    }

    fn apply(&self, text: &str, dry_run: bool) -> Result<Plan, ApiRejection> {
        let (config, hints) = evenkeel_config::load_with_hints(text, "config", &EmptySource)
            .map_err(|p| ApiRejection::problems(&p))?;
        let changes = if dry_run {
            evenkeel_config::diff(&self.registry.snapshot().config, &config)
        } else {
            self.registry.apply(config)
        };
        let needs_restart = changes.iter().any(evenkeel_config::Change::needs_restart);
        let changes = changes.iter().map(ToString::to_string).collect();
        Ok(Plan { changes, needs_restart, hints: hints.lines(), ..Plan::default() })
    }
}

impl ProcessControl for FakeProcess {
    fn purge_cache(
        &self,
        _: evenkeel_cache::Purge,
    ) -> ControlFuture<'_, evenkeel_admin_api::Purged> {
        Box::pin(async { Ok(evenkeel_admin_api::Purged::default()) })
    }

    fn deployment(
        &self,
        _: &str,
        _: crate::DeploymentCommand,
    ) -> ControlFuture<'_, evenkeel_admin_api::Deployment> {
        Box::pin(async { Err(ApiRejection::not_found("no deployment")) })
    }

    fn resume(&self, _: &str, _: Option<u32>) -> ControlFuture<'_, evenkeel_admin_api::Resumed> {
        Box::pin(async { Ok(evenkeel_admin_api::Resumed { released: 0, probes: Vec::new() }) })
    }

    fn probe(
        &self,
        _: &str,
        _: &evenkeel_types::TargetAddr,
    ) -> ControlFuture<'_, Option<evenkeel_admin_api::FailedProbe>> {
        Box::pin(async { Ok(None) })
    }

    fn reload(&self, how: ReloadMode) -> ControlFuture<'_, Plan> {
        Box::pin(async move {
            let text = self.state().file_text.clone();
            self.apply(&text, how == ReloadMode::DryRun)
        })
    }

    fn confirm(&self) -> ControlFuture<'_, bool> {
        Box::pin(async { Ok(true) })
    }

    fn revisions(&self) -> Vec<(SystemTime, Vec<String>)> {
        vec![(SystemTime::UNIX_EPOCH, vec!["pool old: removed".to_owned()])]
    }

    fn revision_text(&self, _steps: usize) -> ControlFuture<'_, Option<String>> {
        let text = Some(CONFIG.to_owned());
        Box::pin(async { Ok(text) })
    }

    fn rollback(&self, _steps: usize, dry_run: bool) -> ControlFuture<'_, Plan> {
        Box::pin(async move { self.apply(CONFIG, dry_run) })
    }

    fn upgrade(&self) -> ControlFuture<'_, u32> {
        Box::pin(async move { Ok(4343) })
    }

    fn replace(
        &self,
        text: String,
        if_match: Option<String>,
        dry_run: bool,
    ) -> ControlFuture<'_, Plan> {
        Box::pin(async move {
            if if_match
                .is_some_and(|etag| etag != format!("g{}", self.registry.snapshot().generation))
            {
                return Err(ApiRejection::new(
                    Reason::Conflict,
                    "the configuration changed since it was read",
                ));
            }
            self.apply(&text, dry_run)
        })
    }

    fn change_route(
        &self,
        place: RouteLocator,
        change: RouteChange,
    ) -> ControlFuture<'_, (Plan, Option<RouteKeys>)> {
        Box::pin(async move {
            let RouteLocator { listener, route } = &place;
            let rejected =
                |error: EditError| ApiRejection::new(Reason::NotFound, error.to_string());
            let text = self.config().await?.0;
            let config = Arc::clone(&self.registry.snapshot().config);
            let at =
                edit::find_route(&config, listener, route).map_err(rejected)?.map(|(at, _)| at);
            let keys = change.result(&config, listener, route).map_err(rejected)?;
            let text = match &keys {
                Some(keys) => evenkeel_config_tools::edit::set_route(&text, listener, at, keys),
                None => evenkeel_config_tools::edit::remove_route(&text, listener, at.unwrap()),
            };
            Ok((self.apply(&text.unwrap(), false)?, keys))
        })
    }

    /// The clients of these tests run in the same process.
    fn process_ids(&self) -> Vec<u32> {
        Vec::new()
    }

    fn config(&self) -> ControlFuture<'_, (String, String)> {
        let snapshot = self.registry.snapshot();
        let text = evenkeel_config::to_toml(&snapshot.config);
        Box::pin(async move { Ok((text, format!("g{}", snapshot.generation))) })
    }

    fn save(&self, edit: SavedEdit) -> ControlFuture<'_, ()> {
        Box::pin(async move {
            let mut state = self.state();
            if state.save_fails {
                return Err(ApiRejection::new(Reason::Internal, "the disk is full"));
            }
            state.saved.push(edit);
            Ok(())
        })
    }

    fn explain(&self, request: &Explain) -> Result<Explanation, crate::ExplainError> {
        Err(crate::ExplainError::Request(format!("{:?} is not a request", request.request)))
    }

    fn bound_addrs(&self) -> Vec<(String, Vec<String>)> {
        vec![("web".into(), vec!["127.0.0.1:41001".into()])]
    }

    fn file_status(&self) -> FileStatus {
        self.state().file_status.clone()
    }

    fn process_info(&self) -> ProcessInfo {
        let state = self.state();
        ProcessInfo {
            version: "9.9.9".into(),
            pid: 4242,
            started: SystemTime::UNIX_EPOCH,
            workers: 2,
            config_file: state.config_file.clone(),
            rollback_in_s: None,
            draining: state.draining,
            ready: state.ready,
        }
    }
}

/// An audit log in memory.
#[derive(Debug, Default)]
pub(super) struct MemoryAuditLog(Mutex<String>);

impl AuditLog for MemoryAuditLog {
    fn record(&self, entry: &AuditEntry<'_>) {
        self.0.lock().unwrap().push_str(&entry.line());
    }

    fn dropped(&self) -> u64 {
        0
    }
}

/// Everything that a test needs, until dropped.
pub(super) struct TestApi {
    pub(super) registry: Arc<Registry>,
    pub(super) process: Arc<FakeProcess>,
    pub(super) address: SocketAddr,
    pub(super) access: AdminAccess,
    audit_log: Arc<MemoryAuditLog>,
    stop: Option<oneshot::Sender<Duration>>,
    server: Option<JoinHandle<()>>,
}

impl TestApi {
    pub(super) fn new() -> Self {
        Self::with(CONFIG, None)
    }

    pub(super) fn with(text: &str, token: Option<&str>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        Self::on(vec![AdminSocket::Tcp(listener)], address, text, token)
    }

    pub(super) fn on(
        listening: Vec<AdminSocket>,
        address: SocketAddr,
        text: &str,
        token: Option<&str>,
    ) -> Self {
        let registry = Arc::new(Registry::new(2, config(text), 7));
        let state = FakeProcessState {
            saved: Vec::new(),
            save_fails: false,
            config_file: Some("/etc/evenkeel.toml".into()),
            ready: true,
            draining: false,
            file_text: text.to_owned(),
            file_status: FileStatus::default(),
        };
        let process =
            Arc::new(FakeProcess { registry: Arc::clone(&registry), state: Mutex::new(state) });
        let audit_log = Arc::<MemoryAuditLog>::default();
        let access = AdminAccess::new(token.map(|token| Secret(token.to_owned())), false);
        let (stop, stopped) = oneshot::channel();
        let parts =
            (Arc::clone(&registry), Arc::clone(&process), access.clone(), Arc::clone(&audit_log));
        let server = std::thread::spawn(move || {
            // Each caller is looked up on a blocking thread. Hundreds of those would starve other tests.
            let mut builder = tokio::runtime::Builder::new_current_thread();
            let runtime = builder.max_blocking_threads(8).enable_all().build().unwrap();
            runtime.block_on(async {
                let router = AdminApi::new(parts.0, parts.1, parts.2, parts.3).router();
                let stopped = async { stopped.await.unwrap_or(SHUTDOWN_GRACE) };
                serve_until(listening, router, 256, stopped).await.unwrap();
            });
        });
        Self {
            registry,
            process,
            address,
            access,
            audit_log,
            stop: Some(stop),
            server: Some(server),
        }
    }

    pub(super) fn get(&self, path: &str) -> Response {
        self.call("GET", path, &[], b"")
    }

    /// The deserialised response to a GET.
    pub(super) fn read<T: DeserializeOwned>(&self, path: &str) -> T {
        let response = self.get(path);
        assert_eq!(response.status, 200, "{path}: {}", response.body);
        response.json()
    }

    pub(super) fn json(&self, method: &str, path: &str, body: &str) -> Response {
        self.call(method, path, &[("content-type", "application/json")], body.as_bytes())
    }

    pub(super) fn call(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Response {
        let host = self.address.to_string();
        let mut all = vec![("connection", "close")];
        if !headers.iter().any(|(name, _)| *name == "host") {
            all.push(("host", host.as_str()));
        }
        all.extend_from_slice(headers);
        let mut stream = TcpStream::connect(self.address).unwrap();
        let response = exchange(&mut stream, method, path, &all, body);
        contract::check(method, path, body, &response);
        response
    }

    /// A connection on which a request without a body was sent.
    pub(super) fn open(&self, path: &str, headers: &[(&str, &str)]) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let host = self.address.to_string();
        let mut all = vec![("host", host.as_str())];
        all.extend_from_slice(headers);
        stream.write_all(&head("GET", path, &all, 0)).unwrap();
        stream
    }

    /// What the audit log contains so far.
    pub(super) fn audited(&self) -> Vec<serde_json::Value> {
        self.audit_text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    pub(super) fn audit_text(&self) -> String {
        self.audit_log.0.lock().unwrap().clone()
    }

    pub(super) fn worker(&self) -> Rc<Worker> {
        Rc::new(Worker::new(WorkerId(0), &self.registry, 1, LogBatch::new(None)))
    }

    pub(super) fn pool(&self, name: &str) -> Arc<Pool> {
        Arc::clone(&self.registry.snapshot().pools[name])
    }

    /// Stops the server, and returns how long that took.
    pub(super) fn stop(&mut self) -> Duration {
        let begun = std::time::Instant::now();
        drop(self.stop.take());
        if let Some(server) = self.server.take() {
            server.join().unwrap();
        }
        begun.elapsed()
    }

    /// Stops the server, and fails if a connection holds that up: it would be waited for as long as
    /// tests wait.
    pub(super) fn assert_stops_without_waiting(&mut self) {
        let begun = std::time::Instant::now();
        self.stop.take().unwrap().send(WAIT_TIMEOUT).unwrap();
        self.stop();
        assert!(begun.elapsed() < WAIT_TIMEOUT, "a connection was waited for");
    }
}

impl Drop for TestApi {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.stop();
        }
    }
}

/// Admits a client.
pub(super) fn admit(worker: &Rc<Worker>, name: &str, client: ClientAddr) -> AdmittedConnection {
    worker.accept(&listener(name)).unwrap().identify(client).unwrap()
}

/// Takes a lease as a proxy would.
pub(super) fn lease(pool: &Arc<Pool>, worker: &Worker, client: &str) -> Lease {
    let client = ClientAddr::Ip(client.parse().unwrap());
    match worker
        .hold(pool)
        .lease(
            &worker.selection_context(client, std::time::Instant::now()),
            &TriedTargets::default(),
        )
        .unwrap()
    {
        LeaseGrant::Now(lease) => lease,
        LeaseGrant::Wait(_) => panic!("every target is full"),
    }
}

pub(super) fn listener(name: &str) -> ListenerName {
    ListenerName::new(name).unwrap()
}

#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    pub(super) head: String,
    pub(super) body: String,
}

impl Response {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let lines = self.head.lines().filter_map(|line| line.split_once(':'));
        lines
            .filter(|(key, _)| key.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.trim())
            .next()
    }

    pub(super) fn json<T: DeserializeOwned>(&self) -> T {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.body))
    }

    /// The error body, which always has the same form.
    pub(super) fn rejection(&self) -> ErrorDetail {
        let ErrorBody { error } = self.json();
        assert_eq!(self.header("x-evenkeel-reason"), Some(error.reason.as_str()));
        assert_eq!(self.header("content-type"), Some("application/json"));
        assert!(!error.message.is_empty());
        error
    }
}

pub(super) fn head(method: &str, path: &str, headers: &[(&str, &str)], length: usize) -> Vec<u8> {
    let mut head = format!("{method} {path} HTTP/1.1\r\n").into_bytes();
    for (name, value) in headers {
        head.extend_from_slice(format!("{name}: {value}\r\n").as_bytes());
    }
    if length > 0 {
        head.extend_from_slice(format!("content-length: {length}\r\n").as_bytes());
    }
    head.extend_from_slice(b"\r\n");
    head
}

/// Sends one request and reads its response until the connection closes.
pub(super) fn exchange(
    stream: &mut (impl Read + Write),
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Response {
    stream.write_all(&head(method, path, headers, body.len())).unwrap();
    // The server may reject the request and close before a long body is sent.
    let _ = stream.write_all(body);
    let mut bytes = Vec::new();
    if let Err(error) = stream.read_to_end(&mut bytes) {
        assert!(!bytes.is_empty(), "{error}");
    }
    let text = String::from_utf8(bytes).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no head: {text:?}"));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap();
    let mut response = Response { status, head: head.to_owned(), body: body.to_owned() };
    if response.header("transfer-encoding") == Some("chunked") {
        response.body = decode_chunked(&response.body);
    }
    response
}

/// The content of a chunked body, which must be complete.
fn decode_chunked(mut chunks: &str) -> String {
    let mut body = String::new();
    loop {
        let (size, rest) = chunks.split_once("\r\n").unwrap();
        let size = usize::from_str_radix(size, 16).unwrap();
        if size == 0 {
            assert_eq!(rest, "\r\n");
            return body;
        }
        body.push_str(&rest[..size]);
        chunks = rest[size..].strip_prefix("\r\n").unwrap();
    }
}
