//! Every text input is read in every encoding in which people save it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use evenkeel_testkit::{
    Client, Config, Origin, ScriptedServer, TempDir, TestCa, WAIT_TIMEOUT, wait_until,
};

use crate::support::{launch, run_in, start};

type Encode = fn(&str) -> Vec<u8>;

const ENCODINGS: [(&str, Encode); 3] = [
    ("UTF-8 with a mark", |text| format!("\u{feff}{text}").into_bytes()),
    ("UTF-16 LE with CRLF", |text| utf16(&text.replace('\n', "\r\n"), u16::to_le_bytes)),
    ("UTF-16 BE", |text| utf16(text, u16::to_be_bytes)),
];

/// The user `anna` with the password `secret`.
const USERS: &str = "anna:$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW\n";
const SECRET: &str = "0123456789abcdef0123456789abcdef";
const JWKS: &str = include_str!("../../real/tokens/one.json");

/// Names a file with each key that `check` reads. The comments are those of [`documented_keys`].
const CONFIG: &str = r#"
include = "included.toml" # Top-level keys: include
admin.token.file = "secret" # token = { … } in [admin]: file
tracing = { otlp = "https://127.0.0.1:1", ca = "ca.pem" } # [tracing]: ca
metrics = { otlp = "https://127.0.0.1:1", ca = "ca.pem" } # [metrics]: ca
issuer.a = { accept_terms = true, ca = "ca.pem", eab = { id = "a", secret.file = "secret" } } # [issuer.NAME]: ca
issuer.b = { accept_terms = true, dns = { provider = "desec", endpoint = "https://127.0.0.1:1", token.file = "secret", ca = "ca.pem" } } # [issuer.NAME.dns]: ca
notify = { url.file = "notify-url", ca = "ca.pem" } # [notify]: ca
fleet.etcd = "https://127.0.0.1:1"
fleet.ca = "ca.pem" # [fleet]: ca
fleet.certificate = "cert.pem" # [fleet]: certificate
fleet.key = "key.pem" # [fleet]: key
login.a = { openid = "https://127.0.0.1:1", client_id = "a", secret.file = "secret", ca = "ca.pem" } # [login.NAME]: ca
login.b.users = "users" # [login.NAME]: users
firewall.a = { pool = "app", protocol = "crowdsec", key.file = "secret" }
script.a.file = "a.lua" # [script.NAME]: file
list.a.file = "blocked.lst" # [list.NAME]: file
list.b = { url = "https://127.0.0.1:1/", ca = "ca.pem" } # [list.NAME]: ca

[cluster.tls]
server_name = "a.test"
ca = "ca.pem" # [cluster.tls]: ca
certificate = "cert.pem" # [cluster.tls]: certificate
key = "key.pem" # [cluster.tls]: key

[listener.web]
bind = "127.0.0.1:8443"
protocol = "http"
pool = "app"
jwt.public_key = "public.pem" # [listener.NAME.jwt]: public_key
errors.pages.404 = "users"
tls.client_ca = "ca.pem" # [listener.NAME.tls]: client_ca
tls.client_crl = "crl.pem" # [listener.NAME.tls]: client_crl
tls.certificates = [
  "both.pem", # [listener.NAME.tls]: certificates
  { cert = "cert.pem", key = "key.pem" }, # [listener.NAME.tls.certificates]: cert, key
  { directory = "sites" }, # [listener.NAME.tls.certificates]: directory
]

[[listener.web.route]]
when.path = "/a"
pool = "secure"
scripts = "a"
deny = ["list:a", "list:b"]
basic_auth.users = "users" # basic_auth = { … } in [[listener.NAME.route]]: users

[[listener.web.route]]
when.path = "/b"
pool = "found"
jwt.jwks = "jwks.json" # [listener.NAME.jwt]: jwks

[[listener.web.route]]
when.path = "/c"
pool = "app"
jwt = { jwks = "https://127.0.0.1:1/keys", ca = "ca.pem" } # [listener.NAME.jwt]: ca

[[listener.web.route]]
when.path = "/d"
pool = "app"
login.users = "users" # login = { … } in [[listener.NAME.route]]: users

[listener.database]
bind = "127.0.0.1:5432"
protocol = "tcp"
pool = "database"

[listener.agents]
bind = "127.0.0.1:8001"
protocol = "tunnel"
tunnel.tokens = [{ file = "secret" }] # [listener.NAME.tunnel.tokens]: file

[listener.behind]
protocol = "http"
pool = "app"
agent.connect = "https://127.0.0.1:1"
agent.ca = "ca.pem" # [listener.NAME.agent]: ca
agent.certificate = "cert.pem" # [listener.NAME.agent]: certificate
agent.key = "key.pem" # [listener.NAME.agent]: key

[pool.secure]
targets = ["127.0.0.1:2"]
tls.ca = "ca.pem" # [pool.NAME.tls]: ca
tls.certificate = "cert.pem" # [pool.NAME.tls]: certificate
tls.key = "key.pem" # [pool.NAME.tls]: key
affinity = { by = "cookie", secret.file = "secret" } # [pool.NAME.affinity.secret]: file

[pool.found]
discover = { http = "https://127.0.0.1:1/", ca = "ca.pem" } # [pool.NAME.discover]: ca
health = { check = "tls", ca = "ca.pem" } # [pool.NAME.health]: ca

[pool.database]
targets = ["127.0.0.1:2"]
health.check = "postgres"
health.certificate = "cert.pem" # [pool.NAME.health]: certificate
health.key = "key.pem" # [pool.NAME.health]: key
"#;

/// Keys that name something that is written, or that only a running process reads.
const OTHER_KEYS: [&str; 20] = [
    // It has the same reader as `ca` in `[notify]`.
    "[notify.receiver]: ca",
    // It is no text.
    "[geo]: files",
    // These are sent as they are.
    "files = { … } in [[listener.NAME.route]]: allow_links_to",
    "files = { … } in [[listener.NAME.route]]: index",
    "files = { … } in [[listener.NAME.route]]: root",
    "files = { … } in [[listener.NAME.route]]: search",
    "respond = { … } in [[listener.NAME.route]]: file",
    "Top-level keys: pid_file",
    "Top-level keys: state_dir",
    "fastcgi = { … } in [[listener.NAME.route]]: root",
    "[buffers]: folder",
    "[cache.disk]: folder",
    "[history]: file",
    "[fleet]: files",
    "[admin]: audit_log",
    "[privileges]: chroot",
    "[access_log]: path",
    "[listener.NAME.dsr]: pin_directory",
    // The Kubernetes client reads it, as kubectl does.
    "[kubernetes]: kubeconfig",
    // See `a_running_process_reads_every_encoding`.
    "[pool.NAME.discover]: file",
];

/// Source files that read only what the kernel or a child process wrote, or systemd's unit files,
/// or that pass the bytes on to the PEM reader or to a client.
const OTHER_READERS: [&str; 17] = [
    // Reads only what it has written itself.
    "control/access-sources/src/address_lists/stored.rs",
    "control/access-sources/src/address_lists/stored_hosts.rs",
    "core/disk/src/store/folder.rs",
    "cli/src/commands/config/import/kept.rs",
    // Reads the recorded files of releases, in tests.
    "control/fleet/src/released.rs",
    "control/vrrp/src/addresses/virtual_mac.rs",
    // Opens a folder only to sync it.
    "core/disk/src/replace.rs",
    // Returns bytes, which its callers decode.
    "core/disk/src/watched.rs",
    "core/net/src/process/socket_owner.rs",
    "core/net/src/sys/linux/usage.rs",
    "cli/src/commands/config/import/original.rs",
    "control/discovery/src/sources/docker/daemon.rs",
    "proxy/dsr/src/pins.rs",
    "proxy/http/src/files/lookup.rs",
    "tunnel/agent/src/system.rs",
    "server/src/service/unit.rs",
    "server/src/process/cgroup.rs",
];

fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(to_bytes).collect()
}

/// The files of [`CONFIG`], and of the commands that read files.
fn files() -> Vec<(&'static str, String)> {
    let authority = TestCa::new("Test Authority");
    let own = authority.issue(&["a.test"]);
    let both = own.cert.clone() + &own.key;
    let logged = r#"{"listener":"web","method":"GET","host":"a.test","path":"/\u4e0a","status":200,"pool":"app"}"#;
    vec![
        ("evenkeel.toml", CONFIG.to_owned()),
        ("included.toml", "[pool.app]\ntargets = ['127.0.0.1:2']\n".to_owned()),
        ("secret", format!("{SECRET}\n")),
        ("notify-url", "https://127.0.0.1:1/alerts\n".to_owned()),
        ("a.lua", "function envoy_on_request(handle)\nend\n".to_owned()),
        ("users", USERS.to_owned()),
        ("jwks.json", JWKS.to_owned()),
        ("public.pem", include_str!("../../real/tokens/one.pem").to_owned()),
        ("ca.pem", authority.pem()),
        ("crl.pem", authority.revoke(&[7])),
        ("cert.pem", own.cert),
        ("key.pem", own.key),
        ("both.pem", both.clone()),
        ("sites/a.pem", both),
        // In UTF-16, this character contains the byte of a line feed.
        ("access.log", format!("{logged}\n{logged}\n").replace(r"\u4e0a", "\u{4e0a}")),
        ("nginx.conf", "http {\n  include site.conf;\n}\n".to_owned()),
        ("site.conf", "server {\n  listen 8080;\n  location / { proxy_pass http://127.0.0.1:2; }\n}\n".to_owned()),
        ("haproxy.cfg", "listen web\n  bind :8080\n  tcp-request connection reject if { src -f blocked.lst 192.0.2.9 }\n  server a 127.0.0.1:2\n".to_owned()),
        ("blocked.lst", "192.0.2.1\n192.0.2.2\n".to_owned()),
        ("pen.sh", "pen 8080 127.0.0.1:2\n".to_owned()),
    ]
}

const COMMANDS: [&[&str]; 5] = [
    &["check", "evenkeel.toml"],
    &["replay", "evenkeel.toml", "--log", "access.log", "--json"],
    &["import", "nginx", "nginx.conf"],
    &["import", "haproxy", "haproxy.cfg"],
    &["import", "pen", "pen.sh"],
];

fn write_all(dir: &Path, files: &[(&str, String)], encode: Encode) {
    fs::create_dir_all(dir.join("sites")).unwrap();
    for (name, text) in files {
        fs::write(dir.join(name), encode(text)).unwrap();
    }
}

/// `SECTION: KEY` for each key in the reference whose value is a file or a folder.
fn documented_keys() -> BTreeSet<String> {
    let mut section = String::new();
    let mut keys = BTreeSet::new();
    for line in include_str!("../../../../docs/reference/configuration.md").lines() {
        if let Some(title) = line.strip_prefix("## ") {
            section = title.replace('`', "");
        } else if let ["| ", key, rest, ..] = line.split('`').collect::<Vec<_>>()[..] {
            let value = rest.split('|').nth(1).unwrap_or_default();
            if value.contains("a file") || value.contains("a folder") {
                keys.insert(format!("{section}: {key}"));
            }
        }
    }
    keys
}

#[test]
fn every_key_that_names_a_file_is_covered() {
    let mut covered: BTreeSet<String> = OTHER_KEYS.map(str::to_owned).into();
    for (_, comment) in CONFIG.lines().filter_map(|line| line.split_once(" # ")) {
        let (section, keys) = comment.rsplit_once(": ").unwrap();
        covered.extend(keys.split(", ").map(|key| format!("{section}: {key}")));
    }
    assert_eq!(covered, documented_keys(), "add the key to CONFIG, or else to OTHER_KEYS");
}

#[test]
fn every_source_file_that_reads_a_file_uses_the_decoder() {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates");
    let mut paths = vec![crates];
    let mut readers = 0;
    while let Some(path) = paths.pop() {
        let name = path.file_stem().unwrap().to_str().unwrap();
        if name.ends_with("tests") || ["examples", "dashboard"].contains(&name) {
            continue;
        }
        if path.is_dir() {
            paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(&path).unwrap();
            let source = source.split("mod tests {").next().unwrap();
            let reads = |line: &str| {
                ["fs::read(", "fs::read_to_string(", "File::open("]
                    .iter()
                    .any(|call| line.contains(call))
                    && !line.contains("/proc/")
            };
            if source.lines().any(reads) && !OTHER_READERS.iter().any(|other| path.ends_with(other))
            {
                let decodes =
                    source.contains("decode_text") || source.contains("DecodeReaderBytes");
                assert!(decodes, "{path:?}: use `decode_text`, or add it to OTHER_READERS");
                readers += 1;
            }
        }
    }
    assert!(readers >= 3, "only {readers} readers were found");
}

#[test]
fn commands_give_the_same_result_in_every_encoding() {
    let dir = TempDir::new();
    let files = files();
    write_all(dir.path(), &files, |text| text.into());
    let expected = COMMANDS.map(|args| run_in(dir.path(), args));
    assert!(expected.iter().all(|(is_ok, _)| *is_ok), "{expected:#?}");
    assert!(expected[3].1.contains("192.0.2.1"), "{}", expected[3].1);
    for (name, encode) in ENCODINGS {
        write_all(dir.path(), &files, encode);
        for (args, expected) in COMMANDS.iter().zip(&expected) {
            assert_eq!(run_in(dir.path(), args), *expected, "{args:?} in {name}");
        }
    }
}

#[test]
fn text_that_is_not_utf8_is_reported_with_its_line() {
    let dir = TempDir::new();
    let files = files();
    write_all(dir.path(), &files, |text| text.into());
    for (name, command) in [
        ("evenkeel.toml", 0),
        ("included.toml", 0),
        ("secret", 0),
        ("users", 0),
        ("jwks.json", 0),
        ("nginx.conf", 2),
        ("site.conf", 2),
        ("haproxy.cfg", 3),
        ("blocked.lst", 3),
        ("pen.sh", 4),
    ] {
        let path = dir.path().join(name);
        let valid = fs::read(&path).unwrap();
        fs::write(&path, [b"\n# M\xfcller\n", &valid[..]].concat()).unwrap();
        let (is_ok, printed) = run_in(dir.path(), COMMANDS[command]);
        let is_located = printed.contains("not UTF-8 text at line 2, column 4");
        // The other balancers accept such a comment, and so does the import.
        let is_right = if COMMANDS[command][0] == "import" { is_ok } else { !is_ok && is_located };
        assert!(is_right, "{name}: {printed}");
        fs::write(&path, valid).unwrap();
    }
}

#[test]
fn a_running_process_reads_every_encoding() {
    let origin = Origin::start("a");
    let token = include_str!("../../real/tokens/tokens")
        .lines()
        .find_map(|line| line.strip_prefix("anna "));
    let bearer = format!("Bearer {}", token.unwrap());
    for (name, encode) in ENCODINGS {
        let serve = |text: &str| {
            let body = encode(text);
            let head = format!(
                "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
                body.len()
            );
            ScriptedServer::responding_with([head.into_bytes(), body].concat())
        };
        let list = format!("[\"{origin}\"]\n");
        let registry = serve(&list);
        let issuer = serve(JWKS);
        let dir = TempDir::new();
        let files = [
            ("users", USERS.to_owned()),
            ("token", format!("{SECRET}\n")),
            ("targets.toml", format!("targets = {list}")),
            ("targets.json", list),
        ];
        write_all(dir.path(), &files, encode);
        let config = Config::http()
            .target(&origin)
            .route("path = '/users'", "pool = 'app'\nbasic_auth.users = '{files}/users'")
            .route(
                "path = '/jwks'",
                format!(
                    "pool = 'app'\njwt = {{ jwks = 'http://{}/', audience = 'shop' }}",
                    issuer.addr()
                ),
            )
            .route("path = '/toml'", "pool = 'toml'")
            .route("path = '/json'", "pool = 'json'")
            .route("path = '/http'", "pool = 'http'")
            .append("[pool.toml]\ndiscover.file = '{files}/targets.toml'")
            .append("[pool.json]\ndiscover.file = '{files}/targets.json'")
            .append(format!("[pool.http]\ndiscover.http = 'http://{}/'", registry.addr()))
            .to_string()
            .replace("{files}", &dir.expand("{dir}"));
        let proxy = start(config);
        for (path, authorization) in [
            ("/users", "Basic YW5uYTpzZWNyZXQ="),
            ("/jwks", &bearer),
            ("/toml", "none"),
            ("/json", "none"),
            ("/http", "none"),
        ] {
            wait_until(&format!("{path} to be served with {name}"), WAIT_TIMEOUT, || {
                let mut client = Client::connect(proxy.web());
                client.send(format!(
                    "GET {path} HTTP/1.1\r\nhost: a\r\nauthorization: {authorization}\r\n\r\n"
                ));
                client.response("GET").status == 200
            });
        }

        let send = |method, path, kind, text: &str| {
            let fields = [("host", "localhost"), ("connection", "close"), ("content-type", kind)];
            let response = proxy.admin.request_with(method, path, &fields, &encode(text));
            assert!(response.status < 300, "{path} in {name}: {}", response.text());
        };
        send(
            "POST",
            "/api/v1/pools/app/targets",
            "application/json",
            &format!("{{\"address\": \"{}\"}}\n", issuer.addr()),
        );
        send(
            "PUT",
            "/api/v1/config?dry_run=1",
            "application/toml",
            &fs::read_to_string(proxy.config_path()).unwrap(),
        );
    }
}

#[test]
fn a_secret_from_a_marked_file_or_variable_has_no_mark() {
    let dir = TempDir::new();
    let marked = format!("\u{feff}{SECRET}");
    let file = dir.write("token", &format!("{marked}\r\n"));
    for source in [format!("file = '{}'", file.display()), "env = 'TOKEN'".to_owned()] {
        let config = Config::http()
            .append(format!("[admin]\nbind = 'unix:{{dir}}/admin.sock'\ntoken.{source}"));
        let proxy = launch(config).env("TOKEN", &marked).admin_token(SECRET).start();
        assert_eq!(proxy.admin.request("GET", "/api/v1/pools", "").status, 200, "{source}");
    }
}
