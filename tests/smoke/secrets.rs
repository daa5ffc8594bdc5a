//! No secret is in a plan, an event, a log, the history or a notification.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::sync::{Arc, Mutex};

use evenkeel_testkit::signal::SIGTERM;
use evenkeel_testkit::{
    AdminClient, Client, Config, Evenkeel, ScriptedServer, TempDir, WAIT_TIMEOUT, wait_until,
};
use evenkeel_tests::common::cli::{run_cli, run_cli_on};
use evenkeel_tests::common::process::{launch, start};
use serde_json::Value;

/// Every secret contains this. It is valid as hexadecimal digits, as Base64 and in a bcrypt hash.
const MARKER: &str = "c0ffeec0ffee";

/// The next keys belong to `[admin]`.
const BASE: &str = "state_dir = 'state'\nhistory = true\nworkers.count = 1\nlog.level = 'debug'
    access_log = { path = 'access.log', headers = ['x-plain'] }
    [listener.web]\nbind = '127.0.0.1:0'\nprotocol = 'http'\npool = 'app'
    [pool.app]\ntargets = ['@mock']
    [[notify.receiver]]\nname = 'file'\ncommand = ['sh', '-c', 'cat >> {dir}/notifications']
    [admin]\nbind = 'unix:{dir}/admin.sock'\naudit_log = 'audit.log'\n";

const ROUTE: &str = "[[listener.web.route]]\nname = 'r'\npool = 'app'";
const UNNAMED: &str = "[[listener.web.route]]\npool = 'app'\nrate_limit.rate = '100/s'";
const PHP: &str = "[[listener.web.route]]\nname = 'r'\npool = 'fpm'\nfastcgi.root = '/srv'";
const LISTENER: &str = "[listener.b]\nbind = '127.0.0.1:0'\nprotocol = 'http'\npool = 'app'";
const POOL: &str = "[pool.b]\ntargets = ['@mock']";
const PROBE: &str = "[pool.b]\ntargets = ['@mock']\n[pool.b.health]\ncheck = 'http'";
const TCP_PROBE: &str = "[pool.b]\ntargets = ['@mock']\n[pool.b.health]";
const TUNNEL: &str = "[listener.t]\nbind = '127.0.0.1:0'\nprotocol = 'tunnel'";
const ISSUER: &str = "[issuer.a]\naccept_terms = true\ndirectory = 'https://@mock/'";
const SCRIPT: &str = "[script.a]\nfile = '@lua'";
const FLEET: &str = "[fleet]\nnode = 'a'\nurl = 'http://@mock/shared.toml'";

/// The keys that can hold a secret: the last two parts of their path, the tables that are valid
/// without them, and the keys themselves. `@text` is a secret, and `@file` refers to one.
#[rustfmt::skip]
const SECRETS: &[[&str; 3]] = &[
    ["admin.token", "", "token = @file"],
    ["admin.read_token", "", "token = @file\nread_token = @other"],
    ["basic_auth.hashes", ROUTE, "basic_auth.hashes.anna = '@hash'"],
    ["basic_auth.users", ROUTE, "basic_auth.users = '@users'"],
    ["login.hashes", ROUTE, "login.hashes.anna = '@hash'"],
    ["login.users", ROUTE, "login.users = '@users'"],
    ["login.hashes", "", "[login.a]\nhashes.anna = '@hash'"],
    ["request.set", ROUTE, "headers.request.set.Authorization = 'Bearer @text'"],
    ["request.set", ROUTE, "headers.request.set.x-plain = @file"],
    ["request.add", ROUTE, "headers.request.add = { x_api_key = '@text', x-plain = @file }"],
    ["response.set", ROUTE, "headers.response.set = { x-token = '@text', x-plain = @file }"],
    ["response.add", ROUTE, "headers.response.add.set-cookie = 'a=@text'"],
    ["by_status.set", ROUTE, "headers.response.by_status = [{ status = '200', set.x-key = '@text' }]"],
    ["by_status.add", ROUTE, "headers.response.by_status = [{ status = '200', add.x-plain = @file }]"],
    ["request.set", LISTENER, "headers.request.set.x-api-key = '@text'"],
    ["request.set", LISTENER, "headers.request.set.x-plain = @file"],
    ["when.header", UNNAMED, "when.header.x-api-key = '@text'"],
    ["when.cookie", UNNAMED, "when.cookie.session = '@text'"],
    ["when.query", ROUTE, "when.query.token = '@text'"],
    ["query.set", ROUTE, "rewrite.query.set.api_key = '@text'"],
    ["fastcgi.params", "", "@php\nfastcgi.params.DB_PASSWORD = '@text'\n[pool.fpm]\nprotocol = 'fastcgi'\ntargets = []"],
    ["challenge.secret", ROUTE, "challenge = { when = 'always', secret = @file }"],
    ["jwt.secret", ROUTE, "jwt.secret = @file"],
    ["jwt.token", ROUTE, "jwt = { jwks = 'http://@mock/?key=@text', token = @file }"],
    ["health.headers", PROBE, "headers.authorization = 'Basic @text'"],
    ["health.headers", PROBE, "headers.x-plain = @file"],
    ["health.path", POOL, "health = '/up?token=@text'"],
    ["health.send", POOL, "health = { check = 'udp', send = 'AUTH @text' }"],
    ["health.send_hex", POOL, "health = { check = 'udp', send_hex = '@text' }"],
    ["script.send", TCP_PROBE, "script = [{ send = 'AUTH @text' }]"],
    ["agent_check.send", TCP_PROBE, "agent_check = { port = @port, send = '@text' }"],
    ["health.command", POOL, "health = { check = 'exec', command = ['true', '--password=@text'] }"],
    ["health.password", POOL, "health = { check = 'redis', password = @file }"],
    ["affinity.secret", POOL, "affinity = { by = 'cookie', secret = @file }"],
    ["discover.token", POOL, "discover = { http = 'http://@mock/?token=@text', token = @file }"],
    ["discover.http", POOL, "discover.http = 'http://@mock/targets?token=@text'"],
    ["discover.consul", POOL, "discover.consul = 'http://@mock/a?token=@text'"],
    ["list.url", "", "[list.a]\nurl = 'http://@mock/?id=@text'"],
    ["tunnel.token", "", "@tunnel\ntunnel.token = @file"],
    ["tunnel.tokens", "", "@tunnel\ntunnel.tokens = [@file, { sha256 = '@other_text' }]"],
    ["agent.token", LISTENER, "agent = { connect = 'http://@mock', endpoint = 'a', token = @file }"],
    ["agent.proxy_credentials", LISTENER, "agent = { connect = 'http://@mock', endpoint = 'a', proxy = 'http://@mock', proxy_credentials = @login }"],
    ["firewall.key", "", "[firewall.a]\nprotocol = 'crowdsec'\npool = 'app'\nkey = @file"],
    ["script.secret", SCRIPT, "secret = @file"],
    ["script.metadata", SCRIPT, "metadata = '{\"a\": \"@text\"}'"],
    ["login.client_secret login.secret", "", "[login.a]\nopenid = 'http://@mock'\nclient_id = 'a'\nclient_secret = @file\nsecret = @other"],
    ["eab.secret", ISSUER, "eab = { id = 'a', secret = @file }"],
    ["dns.secret", ISSUER, "dns = { update = '@mock', key_name = 'a', secret = @file }"],
    ["dns.token", ISSUER, "dns = { provider = 'desec', endpoint = 'http://@mock', token = @file }"],
    ["tracing.headers", "[tracing]\notlp = 'http://@mock'", "headers = @pairs"],
    ["metrics.headers", "[metrics]\notlp = 'http://@mock'", "headers = @pairs"],
    ["notify.url notify.token notify.heartbeat", "", "[notify]\nurl = @url\ntoken = @file\nheartbeat = @url"],
    ["receiver.url receiver.token", "", "[[notify.receiver]]\nname = 'a'\nurl = @url\ntoken = @file"],
    ["notify.template", "[notify]\ncommand = 'true'", "template = '@text {{text}}'"],
    ["sync.secret sync.other_secret", "", "[sync]\nbind = '127.0.0.1:0'\npeers = ['@mock']\nsecret = @file\nother_secret = @other"],
    ["cluster.key cluster.other_key", "", "[cluster]\nbind = '127.0.0.1:0'\nkey = @file\nother_key = @other"],
];

/// A reload cannot add `[fleet]`, so this needs a node of a fleet.
const FLEET_TOKEN: [&str; 3] = ["fleet.token", FLEET, "token = @file"];

/// These are rejected: the first cannot be applied without a restart, and the others are invalid.
#[rustfmt::skip]
const REJECTED: &[[&str; 3]] = &[
    ["fleet.password fleet.secret fleet.other_secret", "", "[fleet]\netcd = 'http://@mock'\nuser = 'a'\npassword = @file\nbind = '127.0.0.1:0'\nsecret = @file\nother_secret = @other"],
    ["basic_auth.hashes", ROUTE, "basic_auth.hashes.anna = '@text'"],
    ["request.set", ROUTE, "headers.request.set.authorization = 'Bearer a$b@text'"],
];

#[test]
fn no_output_has_a_secret_that_is_added_changed_or_removed() {
    let mut node = Node::start("");
    for row in SECRETS {
        node.add_change_and_remove(row, "");
    }

    for [_, tables, keys] in REJECTED {
        node.write(&format!("{tables}\n{keys}"), 1);
        assert_eq!(node.reload("").0, 422, "{keys}");
    }
    let notifications = node.proxy.dir().join("notifications");
    wait_until("a notification of the invalid file", WAIT_TIMEOUT, || {
        fs::read_to_string(&notifications).is_ok_and(|text| text.contains("evenkeel.toml"))
    });
    node.stop_and_search("cluster");

    let mut node = Node::start(FLEET);
    node.add_change_and_remove(&FLEET_TOKEN, FLEET);
    node.stop_and_search("fleet.token");
}

#[test]
fn the_search_covers_every_key_that_refers_to_a_secret() {
    let schema = run_cli(&["check", "--schema"]).expect_success();
    let mut keys = BTreeSet::new();
    add_secret_keys(&serde_json::from_str(&schema).unwrap(), ["", ""], &mut keys);
    assert!(keys.contains("admin.token") && keys.contains("request.set"), "{keys:?}");

    let rows = SECRETS.iter().chain([&FLEET_TOKEN]).chain(REJECTED);
    for name in rows.flat_map(|[names, ..]| names.split(' ')) {
        keys.remove(name);
    }
    assert_eq!(keys, BTreeSet::new(), "add a row for each of these");
}

#[test]
fn a_header_takes_its_value_from_a_file_or_a_variable() {
    let received = Arc::new(Mutex::new(BTreeSet::new()));
    let log = Arc::clone(&received);
    let server = ScriptedServer::start(move |call| {
        let mut wire = call.into_reader();
        while let Ok(head) = wire.head() {
            let [key, other] = ["authorization", "x-b"].map(|name| head.header(name));
            let line = format!("{} {} {}", head.word(1), key.unwrap_or("-"), other.unwrap_or("-"));
            log.lock().unwrap().insert(line);
            let _ = wire.stream().write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
        }
    });
    let wait_for = |line: &str| {
        wait_until(line, WAIT_TIMEOUT, || received.lock().unwrap().contains(line));
    };

    let files = TempDir::new();
    let file = files.write("key", "Bearer {first}$1\n");
    let rules = format!("headers.request.set = {{ authorization.file = {file:?}, x-b.env = 'B' }}");
    let config = Config::http().target(&server).listener(rules).pool(format!(
        "health = {{ check = 'http', path = '/up', headers.authorization.file = {file:?} }}"
    ));
    let proxy = launch(config).env("B", "from-a-variable").start();

    Client::connect(proxy.web()).get("/");
    wait_for("/ Bearer {first}$1 from-a-variable");
    wait_for("/up Bearer {first}$1 -");

    let explained =
        run_cli_on(&proxy, &["explain", "--live", "GET", "http://a.test/"]).expect_success();
    assert!(explained.contains("authorization: (hidden)"), "{explained}");
    for text in [explained, proxy.admin.config()] {
        assert!(!text.contains("{first}") && !text.contains("from-a-variable"), "{text}");
    }

    files.write("key", "Bearer second");
    assert_eq!(
        proxy.admin.reload().changes,
        [
            "listener web: headers: the secret of authorization changed",
            "pool app: health.headers changed"
        ]
    );
    Client::connect(proxy.web()).get("/");
    wait_for("/ Bearer second from-a-variable");
    wait_for("/up Bearer second -");
}

/// A balancer, and the server behind all of its addresses and URLs.
struct Node {
    proxy: Evenkeel,
    mock: ScriptedServer,
    files: TempDir,
    /// The secret of the last reload, which the admin API may require.
    token: String,
    /// The secret of the file as it is now.
    next_token: String,
}

impl Node {
    fn start(tables: &str) -> Self {
        let mock = ScriptedServer::start(|call| {
            let mut wire = call.into_reader();
            let Ok(head) = wire.head() else { return };
            let (status, body) = match head.word(1).split('?').next() {
                Some("/shared.toml") => (200, "pool.shared.targets = []"),
                Some("/targets") => (200, "[]"),
                _ => (404, ""),
            };

            let fields = format!("connection: close\r\ncontent-length: {}", body.len());
            let _ = write!(wire.stream(), "HTTP/1.1 {status} X\r\n{fields}\r\n\r\n{body}");
        });
        let proxy = start(format!("{BASE}{tables}").replace("@mock", &mock.to_string()));

        Self { proxy, mock, files: TempDir::new(), token: secret(0), next_token: secret(0) }
    }

    /// Adds the keys with their tables, changes and removes them, adds them to the tables, and
    /// returns to `rest`.
    fn add_change_and_remove(&mut self, [_, tables, keys]: &[&str; 3], rest: &str) {
        let both = format!("{tables}\n{keys}");
        for (text, version) in [(&*both, 1), (&*both, 2), (*tables, 2), (&*both, 3), (rest, 3)] {
            self.write(text, version);
            let must_differ = text == both;

            for query in ["?dry_run=1", ""] {
                let (status, body) = self.reload(query);
                assert_eq!(status, 200, "{text}\n{body}");
                let plan: Value = serde_json::from_str(&body).unwrap();
                assert!(!must_differ || plan["changes"][0].is_string(), "no change in:\n{text}");
            }
            self.token.clone_from(&self.next_token);

            if version == 2 && must_differ {
                self.send_request(version);
            }
        }
    }

    /// Writes the configuration, and the files with this version of the secrets.
    fn write(&mut self, text: &str, version: u8) {
        let value = secret(version);
        let other = secret(version + 10);
        let hash = format!("$2y$04$abcdefghijklmnopqrstuu{MARKER}{version}GHnS4UpFFP8WIrWabW");
        let path = |name: &str, text: &str| self.files.write(name, text).display().to_string();
        let file = |name: &str, text: &str| format!("{{ file = '{}' }}", path(name, text));

        let mut config = format!("{BASE}{text}");
        for (name, replacement) in [
            ("@php", PHP.to_owned()),
            ("@tunnel", TUNNEL.to_owned()),
            ("@file", file("secret", &value)),
            ("@other_text", other.clone()),
            ("@other", file("other", &other)),
            ("@login", file("login", &format!("anna:{value}"))),
            ("@pairs", file("pairs", &format!("x-a={value}"))),
            ("@url", file("url", &format!("http://{}/{value}", self.mock))),
            ("@users", path("users", &format!("anna:{hash}"))),
            ("@lua", path("a.lua", "function envoy_on_request(handle) end")),
            ("@text", value.clone()),
            ("@hash", hash),
            ("@mock", self.mock.to_string()),
            ("@port", self.mock.to_string().rsplit(':').next().unwrap().to_owned()),
        ] {
            config = config.replace(name, &replacement);
        }

        self.proxy.write_config(config);
        self.next_token = value;
    }

    /// The status and the body of the response, which is searched.
    fn reload(&self, query: &str) -> (u16, String) {
        let admin = AdminClient::new(self.proxy.admin.addr().clone(), Some(self.token.clone()));
        let response = admin.request("POST", &format!("/api/v1/reload{query}"), "");
        assert_no_secret("a plan", &response.body);

        if query.is_empty() && response.status == 200 {
            return (200, response.text());
        }
        for path in ["/api/v1/status", "/api/v1/revisions"] {
            let view = admin.request("GET", path, "");
            assert_eq!(view.status, 200, "{path}");
            assert_no_secret(path, &view.body);
        }
        (response.status, response.text())
    }

    /// A request that meets the conditions with secrets, for the access log and the history.
    fn send_request(&self, version: u8) {
        let admin = AdminClient::new(self.proxy.admin.addr().clone(), Some(self.token.clone()));
        let address: std::net::SocketAddr = admin.listener("web").bound[0].parse().unwrap();
        let value = secret(version);

        let mut client = Client::connect(address);
        client.send(format!(
            "GET / HTTP/1.1\r\nhost: a.test\r\nx-api-key: {value}\r\ncookie: session={value}\r\n\r\n"
        ));
        client.response("GET");
    }

    /// `change` is a word of the last change, which each record of changes must have.
    fn stop_and_search(self, change: &str) {
        let dir = self.proxy.dir();
        let has_change = |name: &str| {
            let content = fs::read(dir.join(name)).unwrap_or_default();
            String::from_utf8_lossy(&content).contains(change)
        };
        wait_until("the change in the history", WAIT_TIMEOUT, || {
            has_change("state/history/history.db-wal") || has_change("state/history/history.db")
        });

        assert_no_secret("the events", format!("{:?}", self.proxy.admin.events()).as_bytes());
        self.proxy.signal(SIGTERM);
        assert!(self.proxy.wait_exit(WAIT_TIMEOUT).success());

        fs::remove_file(self.proxy.config_path()).unwrap();
        fs::write(dir.join("process.log"), self.proxy.stdout() + &self.proxy.stderr()).unwrap();
        search_folder(dir);

        assert!(has_change("process.log") && has_change("audit.log"));
        assert!(!self.proxy.access_log().is_empty());
    }
}

/// 64 hexadecimal digits.
fn secret(version: u8) -> String {
    format!("{MARKER}{version:052}")
}

fn search_folder(folder: &Path) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            search_folder(&path);
        } else if path.is_file() {
            assert_no_secret(&path.display().to_string(), &fs::read(&path).unwrap());
        }
    }
}

#[track_caller]
fn assert_no_secret(place: &str, content: &[u8]) {
    for line in String::from_utf8_lossy(content).lines() {
        // The bytes of `send_hex` are printed with spaces between them.
        assert!(!line.replace(' ', "").contains(MARKER), "{place} has a secret: {line}");
    }
}

/// Adds the last two names in the path of each table of the JSON schema that has `env` and `file`.
fn add_secret_keys(schema: &Value, path: [&str; 2], keys: &mut BTreeSet<String>) {
    let properties = &schema["properties"];
    if properties["env"]["type"] == "string" && properties["file"].is_object() {
        keys.insert(path.join("."));
    }

    for (name, inner) in properties.as_object().into_iter().flatten() {
        add_secret_keys(inner, [path[1], name], keys);
    }
    let alternatives = ["anyOf", "allOf"].into_iter().filter_map(|key| schema[key].as_array());
    let entries = ["items", "additionalProperties"].into_iter().filter_map(|key| schema.get(key));
    for inner in alternatives.flatten().chain(entries) {
        add_secret_keys(inner, path, keys);
    }
}
