//! All kinds of traffic in all HTTP versions, mixed with deployments, canaries, pauses, purges and
//! reloads in a seeded order.
//!
//! Work that a replaced target does must be cut, and all other work must complete. No client gets a
//! page and its script from different versions, and in the end nothing is left open.
#![allow(clippy::disallowed_types, reason = "clients and targets of tests are no part of a plane")]

mod app;
mod client;

use std::sync::Arc;

use evenkeel_testkit::{ChildProcess, Config, Evenkeel, WAIT_TIMEOUT, command, wait_until};
use evenkeel_types::SplitMix64;

use self::app::{App, BODY_BYTES, Requests};
use self::client::{Connection, Cut, Request, Version};
use crate::http::http3::client::H3Client;
use crate::http::http3::{self, Site};
use crate::process::helpers::run_cli_on;
use crate::support::{binary, start};

const STEPS: usize = 70;
const VERSIONS: [Version; 3] = [Version::Http1, Version::Http2, Version::Http3];
/// A masked text frame with one byte, which the application echoes as it is.
const FRAME: &[u8] = &[0x81, 0x81, 0, 0, 0, 0, b'x'];

#[test]
fn one_order() {
    run(0);
}

#[test]
#[ignore = "takes long"]
fn many_orders() {
    let seeds = std::env::var("EVENKEEL_MIXED_SEEDS").map_or(6, |count| count.parse().unwrap());
    (1..=seeds).for_each(run);
}

fn run(seed: u64) {
    println!("seed {seed}");
    http3::run(async {
        let mut world = World::new(seed);
        for _ in 0..STEPS {
            world.step().await;
        }
        world.finish().await;
    });
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A static file that is too large to be sent before it is read.
    File,
    /// The target holds the response's head.
    Poll,
    /// The target holds half of a body that the cache stores.
    Halves,
    Upload,
    Socket,
}

/// A request that is in progress.
struct Work {
    kind: Kind,
    path: String,
    /// The version whose target it needs.
    version: Option<String>,
    /// What is left to read of its body.
    length: usize,
    request: Request,
}

struct User {
    version: Version,
    connection: Option<Connection>,
    cookie: Option<String>,
}

struct World {
    random: SplitMix64,
    site: Site,
    proxy: Evenkeel,
    config: Config,
    requests: Arc<Requests>,
    current: App,
    canary: Option<(App, ChildProcess)>,
    /// The pool that is never deployed, and the versions that were replaced.
    others: Vec<App>,
    users: Vec<User>,
    works: Vec<Work>,
    http3_clients: Vec<Arc<H3Client>>,
    /// Makes paths and versions unique.
    count: usize,
}

fn file_bytes(version: Version) -> usize {
    match version {
        Version::Http1 => 12 << 20,
        Version::Http2 => 1 << 20,
        Version::Http3 => 2 << 20,
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let site = Site::new();
        let public = site.files.path().join("public");
        std::fs::create_dir_all(public.join("file")).unwrap();
        for version in VERSIONS {
            let file = std::fs::File::create(public.join(format!("file/{version:?}"))).unwrap();
            file.set_len(file_bytes(version) as u64).unwrap();
        }

        let requests = Arc::default();
        let [current, other] = ["v0", "other"].map(|name| App::start(name.into(), &requests));
        let patient =
            "cache.wait = '1h'\ntimeouts = { response = '1h', body = '1h', write = '1h' }";
        // With every other seed, all but the smallest bodies are stored in blocks on the disk.
        let on_disk = if seed % 2 == 1 { "cache.disk = true\ncache.max_bytes = 100" } else { "" };
        let config = Config::http()
            .workers([1, 2, 16][seed as usize % 3])
            .top_level("state_dir = 'state'")
            .top_level("cache.disk = { folder = 'cache', size = '64MiB' }")
            .bind([&site.address])
            .listener(format!(
                "tls.certificates = '{}'\nhttp3 = true",
                site.certificate().display()
            ))
            .listener("timeouts.keep_alive = '1h'")
            .target(&current.server)
            .pool("affinity.by = 'cookie'")
            .add_pool("other", [&other.server], "")
            .route("path = '/app/**'", format!("pool = 'app'\n{patient}\n{on_disk}"))
            .route("path = '/other/**'", format!("pool = 'other'\n{patient}\n{on_disk}"))
            .route(
                "path = '/file/**'",
                format!("files.root = '{}'\ntimeouts.write = '1h'", public.display()),
            );

        let user = |version| User { version, connection: None, cookie: None };
        Self {
            random: SplitMix64::new(seed),
            proxy: start(&config),
            site,
            config,
            requests,
            current,
            canary: None,
            others: vec![other],
            users: VERSIONS.into_iter().chain(VERSIONS).map(user).collect(),
            works: Vec::new(),
            http3_clients: Vec::new(),
            count: 0,
        }
    }

    fn draw(&mut self, count: usize) -> usize {
        self.random.below(count as u64) as usize
    }

    fn number(&mut self) -> usize {
        self.count += 1;
        self.count
    }

    async fn step(&mut self) {
        let user = self.draw(self.users.len());
        match self.draw(24) {
            0..6 => self.visit(user).await,
            6..16 => self.begin_work(user).await,
            16 | 17 if !self.works.is_empty() => {
                let index = self.draw(self.works.len());
                let work = self.works.swap_remove(index);
                self.end_work(work).await;
            }
            18 | 19 if self.canary.is_some() => self.roll_back().await,
            18 => self.deploy().await,
            19 | 20 if self.canary.is_none() => self.start_canary(),
            21 => self.pause(user).await,
            22 => self.cli("cache purge --all"),
            _ => {
                let path = format!("path = '/unused/{}'", self.number());
                self.config = self.config.clone().route(path, "respond.status = 204");
                self.proxy.reload(&self.config);
            }
        }
    }

    #[track_caller]
    fn cli(&self, line: &str) {
        println!("{line}");
        let output = run_cli_on(&self.proxy, &line.split(' ').collect::<Vec<_>>());
        assert_eq!(output.code, Some(0), "{output:?}");
    }

    async fn send(&mut self, user: usize, method: &str, path: &str) -> Request {
        let User { version, connection, cookie } = &mut self.users[user];
        println!("{version:?}, user {user}: {method} {path}");
        let used = match connection.take() {
            Some(connection) => connection,
            None => Connection::open(&self.site, *version).await,
        };
        if let Connection::Http3(client) = &used {
            self.http3_clients.push(Arc::clone(client));
        }

        let length = BODY_BYTES.to_string();
        let mut fields: Vec<_> = cookie.iter().map(|cookie| ("cookie", &cookie[..])).collect();
        if method == "POST" {
            fields.push(("content-length", &length));
        }

        let request;
        (request, *connection) = used.send(method, path, &fields).await;
        request
    }

    /// Reads a page, keeps its cookie and its connection, and returns its version.
    async fn read_page(&mut self, user: usize, mut request: Request) -> String {
        let fields = request.head().await.unwrap();
        request.read(BODY_BYTES).await.unwrap();

        let user = &mut self.users[user];
        if let Some(cookie) = fields.get("set-cookie") {
            user.cookie = cookie.to_str().unwrap().split(';').next().map(str::to_owned);
        }
        user.connection = request.into_connection().or(user.connection.take());

        let version = fields["x-version"].to_str().unwrap();
        let is_canary = self.canary.as_ref().is_some_and(|(app, _)| app.version == version);
        assert!(version == self.current.version || is_canary, "{version} is gone");
        version.to_owned()
    }

    async fn visit(&mut self, user: usize) {
        if self.draw(2) == 0 {
            self.users[user].cookie = None;
        }

        let mut versions = Vec::new();
        for path in [format!("/app/page/{}", self.draw(2)), format!("/app/script/{}", self.draw(8))]
        {
            let request = self.send(user, "GET", &path).await;
            versions.push(self.read_page(user, request).await);
        }
        assert_eq!(versions[0], versions[1]);
    }

    async fn begin_work(&mut self, user: usize) {
        let version = self.users[user].version;
        // HTTP/3 has no WebSockets.
        let kinds = if version == Version::Http3 { 4 } else { 5 };
        let kind =
            [Kind::File, Kind::Poll, Kind::Halves, Kind::Upload, Kind::Socket][self.draw(kinds)];
        let pool = ["app", "app", "other"][self.draw(3)];
        let mut path = format!("/{pool}/{kind:?}/{}", self.number()).to_lowercase();
        let mut length = BODY_BYTES;

        let method = match kind {
            Kind::File => {
                (path, length) = (format!("/file/{version:?}"), file_bytes(version));
                "GET"
            }
            Kind::Poll | Kind::Halves => "GET",
            Kind::Upload => "POST",
            Kind::Socket => {
                // The client of HTTP/2 learns only with a response that the server has WebSockets.
                self.visit(user).await;
                length = FRAME.len();
                "CONNECT"
            }
        };

        let mut request = self.send(user, method, &path).await;
        match kind {
            Kind::Poll => {}
            Kind::Upload => request.write(&[b'x'; BODY_BYTES / 2]).await.unwrap(),
            Kind::File | Kind::Halves | Kind::Socket => drop(request.head().await.unwrap()),
        }

        let version = (kind != Kind::File).then(|| self.requests.version_of(&path));
        self.works.push(Work { kind, path, version, length, request });
    }

    /// Lets the work complete, or has its client leave.
    async fn end_work(&mut self, mut work: Work) {
        if self.draw(4) == 0 {
            println!("leave {}", work.path);
            work.request.abort();
            return self.requests.release(&work.path);
        }

        let result = self.complete(&mut work).await;
        assert!(result.is_ok(), "{} of {:?} was cut", work.path, work.version);
        if work.kind == Kind::Socket {
            work.request.abort();
        }
    }

    async fn complete(&self, work: &mut Work) -> Result<(), Cut> {
        println!("complete {}", work.path);
        self.requests.release(&work.path);
        let request = &mut work.request;

        match work.kind {
            Kind::File | Kind::Halves => {}
            Kind::Poll => drop(request.head().await?),
            Kind::Upload => {
                request.write(&[b'x'; BODY_BYTES / 2]).await?;
                request.finish();
                request.head().await?;
            }
            Kind::Socket => request.write(FRAME).await?,
        }

        // A WebSocket ends with a close frame.
        let first = request.read(work.length).await?;
        if work.kind == Kind::Socket && first != FRAME[0] { Err(Cut) } else { Ok(()) }
    }

    /// Checks that a version has gone, and all its work with it.
    async fn assert_gone(&mut self, app: App) {
        wait_until("the old target to go", WAIT_TIMEOUT, || {
            self.proxy.admin.targets("app").len() == 1
        });

        let is_affected = |work: &mut Work| work.version.as_ref() == Some(&app.version);
        for mut work in self.works.extract_if(.., is_affected).collect::<Vec<_>>() {
            assert!(self.complete(&mut work).await.is_err(), "{} was not cut", work.path);
        }

        // Idle connections whose last request went to that version are closed too.
        self.users.iter_mut().for_each(|user| user.connection = None);
        self.others.push(app);
    }

    fn new_version(&mut self) -> App {
        App::start(format!("v{}", self.number()), &self.requests)
    }

    async fn deploy(&mut self) {
        let new = self.new_version();
        self.cli(&format!("deploy app {} --drain-timeout 0", new.server));

        let old = std::mem::replace(&mut self.current, new);
        self.assert_gone(old).await;
    }

    fn start_canary(&mut self) {
        let new = self.new_version();
        let line = format!("deploy app {} --canary 50% --for 1h --drain-timeout 0", new.server);
        println!("{line}");

        let mut program = command(binary());
        program.args(line.split(' ')).args(["--api", &self.proxy.admin.addr().to_string()]);
        let deploy = ChildProcess::spawn(program).unwrap();
        assert!(deploy.wait_stdout("canary", WAIT_TIMEOUT).is_some(), "{}", deploy.stderr());
        self.canary = Some((new, deploy));
    }

    async fn roll_back(&mut self) {
        let (app, deploy) = self.canary.take().unwrap();
        self.cli("deploy app --cancel");
        deploy.wait_exit(WAIT_TIMEOUT);
        self.assert_gone(app).await;
    }

    async fn pause(&mut self, user: usize) {
        self.cli("pool pause app --max-wait 1h --drain-timeout 0");
        let path = format!("/app/page/held-{}", self.number());
        let request = self.send(user, "GET", &path).await;
        wait_until("the held request", WAIT_TIMEOUT, || self.proxy.admin.pool("app").waiting == 1);

        self.cli("pool resume app");
        self.read_page(user, request).await;
    }

    async fn finish(mut self) {
        while let Some(work) = self.works.pop() {
            self.end_work(work).await;
        }

        self.users.clear();
        for client in std::mem::take(&mut self.http3_clients) {
            if let Ok(client) = Arc::try_unwrap(client) {
                client.close().await;
            }
        }

        self.proxy.admin.assert_idle();
        wait_until("an empty list", WAIT_TIMEOUT, || self.proxy.admin.connections().is_empty());
    }
}
