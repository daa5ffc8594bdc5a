//! ModSecurity with the Core Rule Set in nginx, configured as in `examples/firewall`, and with one rule
//! for a harmless word.

use std::fs;
use std::path::Path;

use evenkeel_testkit::{
    Client, Config, Evenkeel, ExternalProcess, Origin, ReadyCheck, ReservedPort, TempDir, command,
    need, reserve_port, skip,
};
use evenkeel_tests::common::cli::run_cli_on;
use evenkeel_tests::common::firewall::{MULTIPART, WORD, upload};
use evenkeel_tests::common::manual::{code_blocks, repository_path};

use crate::http::http3::{Site, run};
use crate::real::helpers::run_ok;
use crate::support::start;

const MODULE: &str = "/usr/lib/nginx/modules/ngx_http_modsecurity_module.so";
const SETTINGS: &str = "/etc/nginx/modsecurity.conf";
const EXCLUSIONS: &str = "/etc/modsecurity/crs/REQUEST-900-EXCLUSION-RULES-BEFORE-CRS.conf";
const RULES: &str = "/usr/share/modsecurity-crs/rules";

struct ModSecurity {
    _nginx: ExternalProcess,
    port: ReservedPort,
    _inner_port: ReservedPort,
    _dir: TempDir,
}

/// A request, and the status that it must get.
struct Case {
    path: String,
    field: (&'static str, String),
    body: String,
    status: u16,
}

impl ModSecurity {
    /// `None` if the packages are missing.
    fn start(servers: &str) -> Option<Self> {
        if !Path::new(MODULE).exists() || !Path::new(RULES).exists() {
            return None;
        }

        let dir = TempDir::new();
        let [port, inner_port] = [reserve_port(), reserve_port()];

        let settings = fs::read_to_string(SETTINGS).unwrap();
        let settings = settings
            .replace("/var/log/nginx", "{dir}")
            .replace("/tmp/", "{dir}/")
            .replace("File unicode.mapping", "File /etc/nginx/unicode.mapping")
            .replace("SecStatusEngine On", "SecStatusEngine Off");
        let rule = format!(
            "SecRule REQUEST_FILENAME|REQUEST_HEADERS|ARGS \"@contains {WORD}\" \"id:1,phase:2,deny\""
        );
        let settings = dir.write("modsecurity.conf", &format!("{settings}\n{rule}\n"));

        let exclusions = dir.write("exclusions.conf", &example("exclusions.conf"));
        let servers = servers
            .replace(EXCLUSIONS, exclusions.to_str().unwrap())
            .replace(SETTINGS, settings.to_str().unwrap())
            .replace("127.0.0.1:8090", &port.addr().to_string())
            .replace("127.0.0.1:8091", &inner_port.addr().to_string());

        let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {{dir}}/{kind};"))
            .concat();
        let conf = format!(
            "load_module {MODULE}; daemon off; master_process off; user root; pid {{dir}}/pid; events {{}}
            http {{ access_log off; {folders}\n{servers} }}"
        );

        let mut nginx = command("nginx");
        nginx.arg("-c").arg(dir.write("nginx.conf", &conf)).arg("-e").arg(dir.path().join("log"));
        let nginx = ExternalProcess::spawn(nginx, &ReadyCheck::Accepts(port.addr().into()));
        Some(Self { _nginx: nginx, port, _inner_port: inner_port, _dir: dir })
    }

    fn add_to(&self, config: Config, route_keys: &str) -> Config {
        config
            .route("path = '/**'", format!("pool = 'app'\nfirewall.name = 'main'\n{route_keys}"))
            .add_pool("firewall", [self.port.addr()], "")
            .append("[firewall.main]\npool = 'firewall'\ntimeout = '1h'")
    }
}

fn example(name: &str) -> String {
    fs::read_to_string(repository_path(&format!("examples/firewall/{name}"))).unwrap()
}

/// What the official container makes of the example's files and variables, with Debian's rules.
fn container_servers() -> String {
    let compose = example("compose.yaml");
    let variable = |name: &str| {
        let mut lines = compose.lines();
        lines.find_map(|line| line.trim().strip_prefix(name)?.strip_prefix(": ")).unwrap()
    };

    let backend = variable("BACKEND");
    let body_limit = variable("MODSEC_REQ_BODY_LIMIT");
    let no_files_limit = variable("MODSEC_REQ_BODY_NOFILES_LIMIT");
    let [backend_server, server_lines] = ["backend.conf", "server.conf"].map(example);
    format!(
        "modsecurity on;
        modsecurity_rules '
            Include {SETTINGS}
            SecRuleEngine On
            SecRequestBodyLimit {body_limit}
            SecRequestBodyNoFilesLimit {no_files_limit}
            Include /etc/modsecurity/crs/crs-setup.conf
            Include {EXCLUSIONS}
            Include {RULES}/*.conf
        ';
        {backend_server}
        server {{
            listen 127.0.0.1:8090;
            location / {{ client_max_body_size 0; proxy_pass {backend}; }}
            {server_lines}
        }}"
    )
}

/// The word in each of five places, the same requests without it, and uploads.
fn cases() -> Vec<Case> {
    let mut all = Vec::new();
    for (word, status) in [(WORD, 403), ("jam", 200)] {
        let mut add = |path: &str, name, value: &str, body: String| {
            all.push(Case { path: path.to_owned(), field: (name, value.to_owned()), body, status });
        };

        add(&format!("/{word}"), "x-a", "a", String::new());
        add(&format!("/?a={word}"), "x-a", "a", String::new());
        add("/", "x-a", word, String::new());
        add("/", "content-type", "application/x-www-form-urlencoded", format!("a={word}"));
        add("/", "content-type", "application/json", format!("{{\"a\": \"{word}\"}}"));
        add("/", "content-type", MULTIPART, upload(word, 100_000));
        add("/", "content-type", MULTIPART, upload(word, 3_000_000));
    }
    all
}

fn status_with_curl(site: &Site, proxy: &Evenkeel, version: &str, case: &Case) -> u16 {
    let port = proxy.web().port();
    let mut options = format!(
        "-s {version} -o /dev/null -w %{{http_code}} --noproxy * --cacert {{dir}}/ca.pem \
         --resolve a.test:{port}:127.0.0.1 https://a.test:{port}{}",
        case.path
    );
    if !case.body.is_empty() {
        site.files.write("body", &case.body);
        options.push_str(" --data-binary @{dir}/body");
    }

    let options = site.files.expand(&options);
    let field = format!("{}: {}", case.field.0, case.field.1);
    run_ok("curl", &options.split(' ').chain(["-H", &field]).collect::<Vec<_>>()).parse().unwrap()
}

async fn status_with_http3(site: &Site, case: &Case) -> u16 {
    let client = site.connect().await;
    let method = if case.body.is_empty() { "GET" } else { "POST" };
    let fields = [(case.field.0, case.field.1.as_str()), ("user-agent", "test")];

    let mut stream = client.request(method, &case.path, &fields).await.unwrap();
    if !case.body.is_empty() {
        // A rejection stops the upload.
        let _ = stream.send_data(case.body.as_bytes()).await;
    }
    stream.finish();
    stream.head().await.unwrap().0
}

#[test]
#[ignore = "needs nginx"]
fn the_word_is_found_in_five_places_and_uploads_pass_in_all_versions() {
    need!("nginx", "curl");
    let Some(firewall) = ModSecurity::start(&example("debian.conf")) else {
        skip!("it needs libnginx-mod-http-modsecurity and modsecurity-crs");
    };

    let site = Site::new();
    let proxy = start(firewall.add_to(site.config(), "").append("body_bytes = '4MiB'"));

    for case in cases() {
        let what = format!("{} {:?} with {} bytes", case.path, case.field, case.body.len());
        for version in ["--http1.1", "--http2"] {
            assert_eq!(
                status_with_curl(&site, &proxy, version, &case),
                case.status,
                "{version} {what}"
            );
        }
        run(async { assert_eq!(status_with_http3(&site, &case).await, case.status, "{what}") });

        let received: Vec<_> =
            site.origin.journal().take().iter().map(|own| own.body_bytes).collect();
        let copies = if case.status == 200 { 3 } else { 0 };
        assert_eq!(received, vec![case.body.len() as u64; copies], "{what}");
    }

    let output = run_cli_on(&proxy, &["check", "--live", proxy.config_path().to_str().unwrap()]);
    assert!(output.stderr.contains("it allows / and rejects /.env"), "{output:?}");
}

#[test]
#[ignore = "needs nginx"]
fn both_examples_pass_git_large_requests_and_conditional_ones() {
    need!("nginx");

    let git = "content-type: application/x-git-upload-pack-request";
    let list_refs = "0014command=ls-refs\n0014agent=git/2.39.50001001bref-prefix refs/heads/\n0000";
    let json = format!("[\"{}\"]", "a".repeat(1_500_000));
    let requests = [
        ("GET /a.git/info/refs?service=git-upload-pack", "git-protocol: version=2".to_owned(), ""),
        ("POST /a.git/git-upload-pack", git.to_owned(), list_refs),
        ("POST /a.git/git-upload-pack", format!("{git}\r\ncontent-encoding: gzip"), "a"),
        ("GET /", format!("cookie: a={}", "b".repeat(9_000)), ""),
        ("GET /", "if-none-match: *".to_owned(), ""),
        ("GET /", "if-match: \"a\"".to_owned(), ""),
        ("POST /", "content-type: application/json".to_owned(), &json),
        ("POST /", format!("content-type: {MULTIPART}"), &upload("jam", 3_000_000)),
        // Only its head is checked.
        ("POST /", "content-type: text/xml".to_owned(), &"a".repeat(3_000_000)),
    ];

    for servers in [example("debian.conf"), container_servers()] {
        let Some(firewall) = ModSecurity::start(&servers) else {
            skip!("it needs libnginx-mod-http-modsecurity and modsecurity-crs");
        };
        let origin = Origin::start("a");
        let config =
            firewall.add_to(Config::http().target(&origin), "firewall.large_bodies = 'head'");
        let proxy = start(config.append("body_bytes = '2MiB'"));

        let status = |line: &str, fields: &str, body: &str| {
            let mut client = Client::connect(proxy.web());
            let length = body.len();
            client.send(format!(
                "{line} HTTP/1.1\r\nhost: a.test\r\n{fields}\r\ncontent-length: {length}\r\n\r\n{body}"
            ));
            client.response("GET").status
        };

        for (line, fields, body) in &requests {
            assert_eq!(status(line, fields, body), 200, "{line} with {fields:.60}");
        }
        assert_eq!(status("POST /", git, list_refs), 403);
        assert_eq!(status("GET /healthz/.env", "accept: */*", ""), 403);
    }
}

#[test]
fn the_guide_shows_the_example_for_debian() {
    let guide = fs::read_to_string(repository_path("docs/guides/firewall.md")).unwrap();
    let block = code_blocks(&guide).into_iter().find(|block| block.language == "nginx");

    assert_eq!(block.unwrap().text.trim(), example("debian.conf").trim());
}
