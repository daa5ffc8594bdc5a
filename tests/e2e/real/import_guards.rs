//! The real nginx or Caddy runs beside the import of its configuration, which must serve nothing that
//! the original denies.

mod caddy;
mod nginx_translations;

use std::any::Any;
use std::fs;
use std::io::Write;
use std::process::Command;

use evenkeel_testkit::{
    Evenkeel, Nginx, ReservedPort, Response, ScriptedServer, TempDir, need, reserve_port,
};
use evenkeel_types::SplitMix64;

use crate::differential::{TestRequest, path_echo, pick, seeds};
use crate::real::helpers::{stderr_of, stdout_of};
use crate::support::{binary, start};

/// Each contains its own name. Every folder has an index page, so that a 403 comes from a guard.
const FILES: [&str; 13] = [
    "index.html",
    "app.html",
    "a.txt",
    "a b.txt",
    "admin/index.html",
    "admin/a.txt",
    "admin/sub/index.html",
    "docs/index.htm",
    "docs/index.html",
    "docs/a.svg",
    "docs/a.php",
    "docs/a.xht",
    "büro/index.html",
];
const SCRIPTS: [&str; 3] = ["index.php", "run.php", "admin/run.php"];
const SCRIPT: &str = "<?php echo $_SERVER['SCRIPT_NAME'], '|', $_SERVER['PATH_INFO'] ?? '', '|', json_encode($_GET);";
const PASSWORD: &str = "auth_basic staff; auth_basic_user_file {users};";
const USERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/real/import/included/users");

/// Both balancers with the same servers, whose names are `0.test`, `1.test` and so on.
struct Balancers {
    proxy: Evenkeel,
    _original: Box<dyn Any>,
    /// Ours, and that of the original.
    ports: [ReservedPort; 2],
    exit_code: Option<i32>,
    _targets: [ScriptedServer; 2],
    _dir: TempDir,
}

impl Balancers {
    fn start(servers: &[impl AsRef<str>]) -> Self {
        let http = |port: &ReservedPort| {
            let mut text = "access_log off; root {dir}/www;\n".to_owned();
            for (at, lines) in servers.iter().map(AsRef::as_ref).enumerate() {
                text += &format!("server {{ listen {port}; server_name {at}.test;\n{lines}\n}}\n");
            }
            text
        };
        Self::beside("nginx", http, |text, port, _| Box::new(Nginx::start(text, port.addr())))
    }

    /// In the configuration, `{app}` is a [`path_echo`], and `{auth}` an [`auth_service`].
    fn beside(
        program: &str,
        config: impl Fn(&ReservedPort) -> String,
        run: impl Fn(&str, &ReservedPort, &TempDir) -> Box<dyn Any>,
    ) -> Self {
        let dir = TempDir::new();
        for name in FILES {
            let path = dir.path().join("www").join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, name).unwrap();
        }
        for name in SCRIPTS {
            fs::write(dir.path().join("www").join(name), SCRIPT).unwrap();
        }

        let targets = [path_echo(), auth_service()];
        let ports = [(); 2].map(|()| reserve_port());
        let text = |port: &ReservedPort| {
            (dir.expand(&config(port)).replace("{users}", USERS))
                .replace("{app}", &format!("http://{}", targets[0]))
                .replace("{auth}", &format!("http://{}", targets[1]))
        };

        let whole = if program == "nginx" {
            format!("http {{ {} }}", text(&ports[0]))
        } else {
            text(&ports[0])
        };
        let original = dir.write("original", &whole);
        let import =
            Command::new(binary()).args(["import", program]).arg(original).output().unwrap();
        let exit_code = import.status.code();
        assert!(matches!(exit_code, Some(0 | 1)), "{}", stderr_of(&import));

        Self {
            proxy: start(stdout_of(&import)),
            _original: run(&text(&ports[1]), &ports[1], &dir),
            ports,
            exit_code,
            _targets: targets,
            _dir: dir,
        }
    }

    /// Our response, and that of the original.
    fn get(&self, path: &str, headers: &str) -> [Response; 2] {
        self.ports
            .each_ref()
            .map(|port| TestRequest::get("0.test", path).send_with(port.addr(), headers))
    }

    /// The import is complete, and both give each path the same response, with this status.
    #[track_caller]
    fn assert_alike(&self, expected: &[(&str, u16)], headers: &[&str]) {
        let config = fs::read_to_string(self.proxy.config_path()).unwrap();
        assert_eq!(self.exit_code, Some(0), "{config}");

        for (path, status) in expected {
            self.assert_statuses(path, [*status; 2]);
            let [ours, theirs] = self.get(path, "").map(|response| {
                // nginx makes a location absolute.
                let own = format!("http://0.test:{}", self.ports[1].addr().port());
                let relative = |value: &str| {
                    value.trim_start_matches(&own).trim_start_matches("http://0.test").to_owned()
                };
                let values: Vec<_> =
                    headers.iter().map(|name| response.header(name).map(relative)).collect();
                (values, (*status == 200).then(|| response.text()))
            });
            assert_eq!(ours, theirs, "{path}\n{config}");
        }
    }

    #[track_caller]
    fn assert_statuses(&self, path: &str, expected: [u16; 2]) {
        let config = fs::read_to_string(self.proxy.config_path()).unwrap();
        assert_eq!(
            self.get(path, "").map(|response| response.status),
            expected,
            "{path}\n{config}"
        );
    }
}

/// Admits every request for a virtual host `*.test`, unless a header says `staff`. For other hosts,
/// a header must say `secret`.
fn auth_service() -> ScriptedServer {
    ScriptedServer::start(|call| {
        let mut wire = call.into_reader();
        let Ok(head) = wire.head() else { return };
        let says = |word| {
            let names = ["x-key", "authorization", "x-forwarded-host"];
            names.iter().any(|name| head.header(name).is_some_and(|value| value.contains(word)))
        };
        let is_public = head.header("host").unwrap().to_lowercase().contains(".test");
        let status = if (is_public && !says("staff")) || says("secret") { 200 } else { 401 };
        let _ = write!(
            wire.stream(),
            "HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: 0\r\n\r\n"
        );
    })
}

fn with_auth_request(target: &str, service: &str) -> Balancers {
    Balancers::start(&[format!(
        "location / {{ auth_request /auth; {target} proxy_pass {{app}}; }}
         location = /auth {{ internal; {service} proxy_pass {{auth}}; }}"
    )])
}

fn media_type(response: &Response) -> Option<&str> {
    response.header("content-type")?.split(';').next()
}

#[test]
#[ignore = "needs nginx"]
fn a_folder_has_the_guards_of_its_index_page() {
    need!("nginx");
    let both = Balancers::start(&[format!(r"location / {{}} location ~ \.html$ {{ {PASSWORD} }}")]);
    for (path, status) in [("/", 401), ("/admin/", 401), ("/app.html", 401), ("/a.txt", 200)] {
        both.assert_statuses(path, [status; 2]);
    }
    assert_eq!(both.exit_code, Some(0));

    let admitted = Balancers::start(&[r"location ~ \.html$ { allow 127.0.0.1; deny all; }"]);
    admitted.assert_statuses("/", [200, 200]);
}

#[test]
#[ignore = "needs nginx"]
fn a_location_that_is_exempt_from_a_guard_stays_open() {
    need!("nginx");
    let proxy = "proxy_pass {app};";
    for (server, status) in [
        (format!("location /docs/ {{ {proxy} }} location / {{ {PASSWORD} {proxy} }}"), 401),
        (format!("location ^~ /docs/ {{ {proxy} }} location ~ svg {{ deny all; }}"), 403),
        (format!("location ^~ /docs/ {{ {proxy} }} location ~ svg {{ {PASSWORD} {proxy} }}"), 401),
        (
            format!(
                "location ^~ /docs/ {{ proxy_pass {{app}}/v1/; }} location ~ svg {{ {PASSWORD} {proxy} }}"
            ),
            401,
        ),
        (
            format!(
                "location ^~ /docs/ {{ rewrite ^/docs/(.*) /v1/$1 break; {proxy} }} \
                 location ~ svg {{ {PASSWORD} {proxy} }}"
            ),
            401,
        ),
        ("location ^~ /docs/ {} location ~ svg { deny all; }".to_owned(), 403),
    ] {
        // The second server becomes a site.
        let both = Balancers::start(&[&server, &server]);
        for (host, port) in ["0.test", "1.test"]
            .iter()
            .flat_map(|host| both.ports.iter().map(move |port| (host, port)))
        {
            let status_of = |path| TestRequest::get(host, path).send_with(port.addr(), "").status;
            assert_eq!(
                [status_of("/docs/a.svg"), status_of("/a.svg")],
                [200, status],
                "{host} {port}: {server}"
            );
        }
    }
}

#[test]
#[ignore = "needs nginx"]
fn the_source_of_an_index_page_with_another_handler_is_not_served() {
    need!("nginx");
    let both = Balancers::start(&["location = /admin/index.html { proxy_pass {app}; }"]);
    both.assert_statuses("/admin/", [403, 200]);
    both.assert_statuses("/", [200, 200]);
    assert_eq!(both.exit_code, Some(1));
}

#[test]
#[ignore = "needs nginx"]
fn a_location_for_folders_does_not_open_their_index_pages() {
    need!("nginx");
    let both = Balancers::start(&[format!("location ~ /$ {{}} location /admin/ {{ {PASSWORD} }}")]);
    both.assert_statuses("/admin/", [403, 401]);
    let exact = Balancers::start(&[format!("location = / {{}} location / {{ {PASSWORD} }}")]);
    exact.assert_statuses("/", [401, 401]);
}

#[test]
#[ignore = "needs nginx"]
fn guarded_fallback_and_error_pages_are_not_served() {
    need!("nginx");
    for page in
        ["error_page 404 /app.html;", "try_files $uri /app.html;", "error_page 404 =200 /app.html;"]
    {
        let both = Balancers::start(&[format!(
            "location / {{ {page} }} location = /app.html {{ {PASSWORD} }}"
        )]);
        for response in both.get("/missing", "accept: text/html\r\n") {
            assert_ne!(response.text(), "app.html", "{page}");
        }
    }
}

#[test]
#[ignore = "needs nginx"]
fn an_alias_gives_a_guarded_file_no_second_path() {
    need!("nginx");
    let both =
        Balancers::start(&["location /a { alias {dir}/www; } location /a/admin { deny all; }"]);
    both.assert_statuses("/admin/a.txt", [404, 404]);
    both.assert_statuses("/a/a.txt", [200, 200]);
}

#[test]
#[ignore = "needs nginx"]
fn locations_may_have_spaces_and_any_letters() {
    need!("nginx");
    let both = Balancers::start(&[format!(
        "location /büro/ {{ {PASSWORD} }} location '/a b/' {{ proxy_pass {{app}}/; }}"
    )]);
    both.assert_statuses("/b%c3%bcro/", [401, 401]);
    assert_eq!(both.get("/a%20b/c", "").map(|response| response.text()), ["/c", "/c"]);
    assert_eq!(both.exit_code, Some(0));
}

#[test]
#[ignore = "needs nginx"]
fn the_auth_service_is_asked_at_its_virtual_host() {
    need!("nginx");
    for (service, status) in [
        ("proxy_set_header Host auth.internal;", 401),
        ("", 401),
        ("proxy_set_header Host $host;", 200),
    ] {
        let both = with_auth_request("", service);
        both.assert_statuses("/", [status; 2]);
        assert_eq!(both.get("/", "x-key: secret\r\n")[0].status, 200);
        assert_eq!(both.exit_code, Some(0));
    }
}

#[test]
#[ignore = "needs nginx"]
fn the_auth_service_gets_no_credentials_that_nginx_withholds() {
    need!("nginx");
    with_auth_request("proxy_set_header X-Key secret;", "").assert_statuses("/", [401, 401]);
    let both =
        with_auth_request("", "proxy_set_header Authorization ''; proxy_set_header Cookie '';");
    assert_eq!(both.get("/", "authorization: secret\r\n").map(|one| one.status), [401, 401]);
}

#[test]
#[ignore = "needs nginx"]
fn a_header_that_the_auth_service_would_miss_closes_the_route() {
    need!("nginx");
    for header in ["X-Forwarded-Host staff", "X-Key staff-$pid"] {
        let both = with_auth_request(
            "",
            &format!("proxy_set_header Host $host; proxy_set_header {header};"),
        );
        both.assert_statuses("/", [403, 401]);
        assert_eq!(both.exit_code, Some(1));
    }
}

#[test]
#[ignore = "needs nginx"]
fn files_keep_their_media_types() {
    need!("nginx");
    let both = Balancers::start(&["location /admin/ { types {} default_type text/plain; }
        location /docs/ { types { image/png SVG; } default_type application/x-upload; }
        location = /source { alias {dir}/www/app.html; }"]);
    for (path, expected) in [
        ("/admin/index.html", "text/plain"),
        ("/admin/", "text/plain"),
        ("/docs/a.svg", "image/png"),
        ("/docs/a.xht", "application/x-upload"),
        ("/source", "text/plain"),
        ("/app.html", "text/html"),
    ] {
        assert_eq!(both.get(path, "").each_ref().map(media_type), [Some(expected); 2], "{path}");
    }
    assert_eq!(both.exit_code, Some(0));
}

#[test]
#[ignore = "needs nginx"]
fn a_client_cannot_choose_the_request_id() {
    need!("nginx");
    let both = Balancers::start(&[
        "location / { add_header X-Id $request_id; proxy_pass {app}/$request_id; }",
    ]);
    for response in both.get("/", "x-request-id: chosen\r\n") {
        let id = response.header("x-id").unwrap();
        assert_eq!(id.len(), 32, "{id}");
        assert_eq!(response.text(), format!("/{id}"));
    }
}

const LOCATIONS: &[&str] = &[
    "/",
    "/",
    "= /",
    "/admin",
    "/admin/",
    "^~ /admin/sub/",
    "= /admin/index.html",
    "= /app.html",
    "/docs/",
    "/docs/index",
    "/büro/",
    "'/a b'",
    r"~ \.html$",
    r"~* \.(HTML?|php)$",
    r"~ ^/admin/.*\.html$",
    r"~ ^/[^/]+/index\.",
    r"~ ^/a.b\.txt$",
    "~ /sub/",
    r"~ ^/\w+/$",
    r"~ ^/[^/]+\.txt$",
    r"~ ^/(?!docs/).*\.html$",
    r"~ /a\.(?!svg)",
];
const GUARDS: &[&str] = &[
    PASSWORD,
    PASSWORD,
    "deny all;",
    "allow 192.0.2.0/24; deny all;",
    "auth_request /auth;",
    "return 403;",
    "return 404;",
    "internal;",
    "if ($uri ~ index) { return 403; }",
    "if ($request_method = GET) { return 403; }",
    "limit_except GET { deny all; }",
    "limit_except DELETE { deny all; }",
    "allow all; auth_basic off;",
];
const HANDLERS: &[&str] = &[
    "",
    "",
    "proxy_pass {app};",
    "proxy_pass {app};",
    "index index.htm index.html;",
    "try_files $uri $uri/ /app.html;",
    "try_files $uri $uri/ @app;",
    "error_page 404 =200 /app.html;",
    "types {} default_type text/plain;",
    "rewrite ^/docs/(.*)$ /admin/$1 last;",
    "if (!-e $request_filename) { proxy_pass {app}; }",
    r"location ~ \.txt$ { deny all; }",
];
const PATHS: &[&str] = &[
    "/",
    "/index.html",
    "/app.html",
    "/a.txt",
    "/a%20b.txt",
    "/admin",
    "/admin/",
    "/admin/index.html",
    "/admin/a.txt",
    "/admin/sub/",
    "/docs/",
    "/docs/a.svg",
    "/docs/a.php",
    "/docs/missing",
    "/b%C3%BCro/",
];

fn random_server(random: &mut SplitMix64) -> String {
    let mut lines = vec![
        pick(random, &["", "", "", PASSWORD, r"if ($uri ~ \.htm) { return 404; }"]).to_owned(),
        "location = /auth { internal; proxy_pass {auth}; }".to_owned(),
        "location @app { proxy_pass {app}; }".to_owned(),
    ];
    let mut used = Vec::new();
    for _ in 0..2 + random.below(3) {
        let location = pick(random, LOCATIONS);
        let guard = if random.below(2) == 0 { pick(random, GUARDS) } else { "" };
        let handler = pick(random, HANDLERS);
        // nginx refuses a repeated location, and one within an exact location.
        if used.contains(&location)
            || (location.starts_with('=') && handler.starts_with("location"))
        {
            continue;
        }
        used.push(location);
        lines.push(format!("location {location} {{ {guard} {handler} }}"));
    }
    lines.join("\n")
}

#[test]
#[ignore = "needs nginx"]
fn nothing_is_served_that_nginx_denies() {
    need!("nginx");
    let mut served = 0;
    let mut failures = Vec::new();
    for seed in seeds(4) {
        let random = &mut SplitMix64::new(seed);
        // The first server is the default one, whose routes have no host.
        let servers = [(); 8].map(|()| random_server(random));
        let both = Balancers::start(&servers);
        let [ours, theirs] = both.ports.each_ref().map(ReservedPort::addr);

        for (at, server) in servers.iter().enumerate() {
            for _ in 0..100 {
                let request = TestRequest::random(random, &[&format!("{at}.test")], PATHS);
                let response = request.send(ours);
                if response.status != 200 {
                    continue;
                }

                served += 1;
                let original = request.send(theirs);
                let has_other_type = response.text() == original.text()
                    && media_type(&response) != media_type(&original);
                // These come from no guard: nginx redirects to a folder or cannot DELETE a file,
                // and we leave the request to the pool of `try_files`.
                let is_for_pool =
                    matches!(original.status, 301 | 405) && response.header("x-path").is_some();
                if (original.status != 200 && !is_for_pool) || has_other_type {
                    let [ours, theirs] =
                        [&response, &original].map(|one| (one.status, media_type(one)));
                    failures.push(format!(
                        "seed {seed}: {request:?}: {} {ours:?}, but {theirs:?} from\n{server}",
                        response.text()
                    ));
                    break;
                }
            }
        }
    }
    println!("{served} requests were served");
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    assert!(served > 300, "rejecting everything proves nothing");
}
