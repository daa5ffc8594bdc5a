//! Nothing private gets out under default settings, and ordinary clients beside it are served.

use std::fs;
use std::io::Write;

use evenkeel_testkit::{
    Client, Config, Evenkeel, Origin, Response, ScriptedServer, TempDir, WAIT_TIMEOUT, wait_until,
};
use evenkeel_tests::common::cli::run_cli_on;
use evenkeel_tests::common::guards::{KEYS, PASSWORD, USERS, bearer, get, received, with_routes};
use evenkeel_tests::common::process::{run_in, start};

const OFFICE: &str = "allow = '192.0.2.0/24'";

fn visit(proxy: &Evenkeel, host: &str, path: &str, fields: &[&str]) -> Response {
    let fields: String = fields.iter().flat_map(|field| [field, "\r\n"]).collect();
    let mut client = Client::connect(proxy.web());
    client.send(format!("GET {path} HTTP/1.1\r\nhost: {host}\r\n{fields}\r\n"));
    client.response("GET")
}

fn site(name: &str, keys: &str) -> String {
    format!("[site.'{name}']\nlistener = 'web'\n{keys}\n")
}

fn hints(proxy: &Evenkeel) -> String {
    run_in(proxy.dir(), &["check", "evenkeel.toml"]).1
}

#[test]
fn letter_case_and_a_final_slash_do_not_pass_a_guard() {
    let origin = Origin::start("a");
    let routes = [("/admin/**", OFFICE), ("/admin/login", ""), ("/metrics", OFFICE)];
    let proxy = start(with_routes(Config::http().target(&origin), &routes));

    for path in ["/Admin/users", "/ADMIN", "/metrics/", "/Metrics"] {
        assert_eq!(get(&proxy, path, &[]).status_and_reason(), (400, "bad-target"), "{path}");
    }
    for path in ["/About/Team/", "/Administration", "/Admin/login", "/metrics/x"] {
        assert_eq!(get(&proxy, path, &[]).status, 200, "{path}");
    }
}

#[test]
fn a_new_site_does_not_lift_the_guards_of_its_listener() {
    let [app, other] = ["app", "other"].map(Origin::start);
    let password = format!("basic_auth.users = '{USERS}'");
    let routes =
        [("/admin/**", &*password), ("/admin/login", ""), ("/office/**", "allow = '127.0.0.1'")];
    let config = with_routes(Config::http().target(&app), &routes)
        .route("path = '/.git/**'", "respond.status = 403")
        .append(site("pool.test", "pool = 'app'"))
        .append(site("targets.test", &format!("targets = ['{app}']")))
        .append(site("guarded.test", "pool = 'app'\ndeny = '192.0.2.1'"))
        .append(site("open.test", "pool = 'app'\nserve_guarded = true"))
        .append(site("other.test", &format!("targets = ['{other}']")));
    let proxy = start(config);

    for host in ["pool.test", "targets.test"] {
        for (path, status) in [
            ("/admin/users", 401),
            ("/Admin/users", 400),
            ("/admin%2Fusers", 400),
            ("/.git/config", 403),
            ("/admin/login", 200),
            ("/office/plan", 200),
            ("/", 200),
        ] {
            assert_eq!(visit(&proxy, host, path, &[]).status, status, "{host}{path}");
        }
        assert_eq!(visit(&proxy, host, "/admin/users", &[PASSWORD]).status, 200);
    }
    let both = visit(&proxy, "guarded.test", "/admin/users", &[PASSWORD]);
    assert_eq!(both.status_and_reason(), (403, "guards-conflict"));
    for host in ["open.test", "other.test"] {
        assert_eq!(visit(&proxy, host, "/admin/users", &[]).status, 200, "{host}");
    }
    assert!(hints(&proxy).contains("its `basic_auth` applies to the requests that match both"));
}

#[test]
fn a_longer_path_does_not_lift_a_guard_for_file_names() {
    let origin = Origin::start("a");
    let routes = [(r"~.*\.sql", OFFICE), ("/api/**", "compress = true")];
    let proxy = start(with_routes(Config::http().target(&origin), &routes));

    assert_eq!(get(&proxy, "/api/dump.sql", &[]).status, 403);
    assert_eq!(get(&proxy, "/api/users", &[]).status, 200);
}

#[test]
fn the_deny_lists_of_a_site_and_its_snippet_are_joined() {
    let origin = Origin::start("a");
    let with_snippet =
        |name, keys| site(name, &format!("pool = 'app'\nsnippets = 'abuse'\n{keys}"));
    let config = Config::http().target(&origin).append("[snippet.abuse]\ndeny = '127.0.0.1'");
    let proxy = start(
        config
            .append(with_snippet("joined.test", "deny = ['192.0.2.1']"))
            .append(with_snippet("cleared.test", "deny = []")),
    );

    assert_eq!(visit(&proxy, "joined.test", "/", &[]).status, 403);
    assert_eq!(visit(&proxy, "cleared.test", "/", &[]).status, 200);
    assert!(hints(&proxy).contains("both lists apply"));
}

#[test]
fn a_changed_password_file_takes_effect_and_a_broken_one_does_not() {
    let origin = Origin::start("a");
    let dir = TempDir::new();
    let anna = fs::read_to_string(USERS).unwrap();
    let users = dir.write("users", &anna);
    let keys = format!(
        "pool = 'app'\nbasic_auth.users = '{}'\nroute = [{{ when.path = '/a/**' }}]",
        users.display()
    );
    let proxy = start(Config::http().target(&origin).append(site("admin.test", &keys)));
    let statuses = || ["/", "/a/b"].map(|path| get(&proxy, path, &[PASSWORD]).status);
    assert_eq!(statuses(), [200, 200]);

    dir.write("users", &anna.replace("anna:", "ben:"));
    wait_until("the user is removed", WAIT_TIMEOUT, || statuses() == [401, 401]);
    dir.write("users", &anna);
    wait_until("the user is back", WAIT_TIMEOUT, || statuses() == [200, 200]);

    dir.write("users", "half a line");
    wait_until("the file is reported", WAIT_TIMEOUT, || {
        run_cli_on(&proxy, &["status"]).stdout.contains("users cannot be used")
    });
    assert_eq!(statuses(), [200, 200]);
}

#[test]
fn a_changed_token_file_takes_effect() {
    let dir = TempDir::new();
    dir.write("token", "first\n");
    let admin = dir.expand("[admin]\nbind = 'unix:{dir}/admin.sock'\ntoken.file = '{dir}/token'");
    let launcher = evenkeel_tests::common::process::launch(Config::http().append(admin));
    let proxy = launcher.admin_token("first").start();
    let status = |token: &str| {
        let client =
            evenkeel_testkit::AdminClient::new(proxy.admin.addr().clone(), Some(token.into()));
        client.request("GET", "/api/v1/status", "").status
    };
    assert_eq!([status("first"), status("second")], [200, 401]);

    dir.write("token", "second\n");
    wait_until("the token is replaced", WAIT_TIMEOUT, || status("second") == 200);
    assert_eq!(status("first"), 401);
}

#[test]
fn without_an_audience_a_token_must_name_the_host_of_its_route() {
    let origin = Origin::start("a");
    let keys = format!("pool = 'app'\njwt.public_key = '{KEYS}'");
    let config = Config::http().target(&origin).route("host = 'shop'", &keys);
    let proxy = start(config.route("path = '/any/**'", &keys));

    assert_eq!(visit(&proxy, "shop", "/", &[&bearer("anna")]).status, 200);
    for (host, path) in [("shop", "/"), ("bank", "/any/x")] {
        let response = visit(&proxy, host, path, &[&bearer("eve")]);
        assert_eq!(response.status_and_reason(), (401, "token-misdirected"), "{host}");
    }
    assert_eq!(hints(&proxy).matches("without `jwt.audience`").count(), 2);
}

#[test]
fn the_running_configuration_hides_credentials_and_keeps_them_in_an_edit() {
    let origin = Origin::start("a");
    let routes = [("/**", "headers.request.set.x-api-key = 'c0ffee'")];
    let proxy = start(with_routes(Config::http().target(&origin), &routes));

    let shown = proxy.admin.config();
    assert!(!shown.contains("c0ffee"), "{shown}");
    let fields = [("host", "localhost"), ("content-type", "application/toml")];
    let edited = format!("grace = '7s'\n{shown}");
    let applied = proxy.admin.request_with("PUT", "/api/v1/config", &fields, edited.as_bytes());
    assert_eq!(applied.status, 200, "{}", applied.text());
    get(&proxy, "/", &[]);
    assert_eq!(received(&origin, "x-api-key"), ["c0ffee"]);
    let backup = proxy.admin.request("GET", "/api/v1/config?credentials=1", "").text();
    assert!(backup.contains("c0ffee") && backup.contains("7s"), "{backup}");
}

#[test]
fn the_cache_shares_assets_but_no_personal_page() {
    let server = ScriptedServer::start(|connection| {
        let mut wire = connection.into_reader();
        while let Ok(head) = wire.head() {
            let user = ["cookie", "private-token"].iter().find_map(|name| head.header(name));
            let body = user.unwrap_or("anonymous");
            let fields = match head.word(1) {
                "/a.css" => "content-type: text/css\r\ncache-control: max-age=600",
                "/public" => "content-type: text/html\r\ncache-control: public, max-age=600",
                _ => "content-type: text/html\r\ncache-control: max-age=600",
            };
            let length = body.len();
            let response =
                format!("HTTP/1.1 200 OK\r\n{fields}\r\ncontent-length: {length}\r\n\r\n{body}");
            let _ = wire.stream().write_all(response.as_bytes());
        }
    });
    let proxy = start(with_routes(Config::http().target(&server), &[("/**", "cache = true")]));
    let page = |path, fields: &[&str]| get(&proxy, path, fields).text();

    for (path, name) in [("/one", "cookie"), ("/two", "private-token")] {
        for user in ["id=anna", "id=ben"] {
            assert_eq!(page(path, &[&format!("{name}: {user}")]), user);
        }
        assert_eq!(page(path, &[]), "anonymous");
    }
    assert_eq!(page("/one", &["cookie: id=anna"]), "id=anna");
    let anonymous = get(&proxy, "/one", &[]);
    assert!(anonymous.header("cache-status").unwrap().contains("hit"));

    for path in ["/a.css", "/public"] {
        assert_eq!(page(path, &[]), "anonymous");
        assert_eq!(page(path, &["cookie: id=ben"]), "anonymous");
    }
}

#[test]
fn an_htaccess_sees_the_path_with_its_stripped_prefix() {
    let root = TempDir::new();
    fs::create_dir_all(root.path().join("data/public")).unwrap();
    root.write("data/a.txt", "content");
    root.write("data/public/a.txt", "content");
    let rules = "RewriteCond %{REQUEST_URI} !^/app/data/public/\nRewriteRule ^ - [F]\n";
    root.write("data/.htaccess", rules);

    let keys = root.expand("files.root = '{dir}'\nrewrite.strip_prefix = '/app'");
    let proxy = start(Config::http().without_default_pool().route("path = '/app/**'", keys));
    let statuses =
        ["/app/data/a.txt", "/app/data/public/a.txt"].map(|path| get(&proxy, path, &[]).status);
    assert_eq!(statuses, [404, 200]);
}

#[test]
fn php_source_and_what_an_htaccess_denies_are_missing() {
    let root = TempDir::new();
    for folder in ["data/deep", "data/public"] {
        fs::create_dir_all(root.path().join(folder)).unwrap();
    }
    for file in ["a.css", "config.php", "data/db.sqlite", "data/deep/a.txt", "data/public/a.txt"] {
        root.write(file, "content");
    }
    root.write("data/.htaccess", "Require all denied\n");
    root.write("data/public/debug.log", "content");
    root.write(
        "data/public/.htaccess",
        "Require all granted\n<Files debug.log>\nRequire all denied\n</Files>\n",
    );
    let files = root.expand("files = { root = '{dir}', listing = true }");
    let open =
        root.expand("files = { root = '{dir}', serve_php_source = true }\nserve_guarded = true");
    let config = Config::http().without_default_pool();
    let proxy = start(config.append(site("admin.test", &files)).append(site("open.test", &open)));

    for path in
        ["/config.php", "/data/db.sqlite", "/data/deep/a.txt", "/data/public/debug.log", "/data/"]
    {
        assert_eq!(get(&proxy, path, &[]).status, 404, "{path}");
        assert_eq!(visit(&proxy, "open.test", path, &[]).status == 200, path != "/data/", "{path}");
    }
    for path in ["/a.css", "/data/public/a.txt"] {
        assert_eq!(get(&proxy, path, &[]).status, 200, "{path}");
    }
    let hints = hints(&proxy);
    assert!(hints.contains("data/.htaccess") && hints.contains("config.php"), "{hints}");
}

#[test]
fn varying_a_header_that_a_script_removes_does_not_avoid_a_rate_limit() {
    let origin = Origin::start("a");
    let dir = TempDir::new();
    dir.write("a.lua", "function envoy_on_request(h) h:headers():remove('x-key') end");
    let limit = "rate_limit = { key = 'header:x-key', rate = '2/h' }";
    let routes = [("/removed", &*format!("{limit}\nscripts = 'a'")), ("/kept", limit)];
    let config = with_routes(Config::http().target(&origin), &routes);
    let proxy = start(config.append(dir.expand("[script.a]\nfile = '{dir}/a.lua'")));

    let statuses =
        |path| [1, 2, 3].map(|key| get(&proxy, path, &[&format!("x-key: {key}")]).status);
    assert_eq!(statuses("/removed"), [200, 200, 429]);
    assert_eq!(statuses("/kept"), [200, 200, 200]);
}

#[test]
fn the_maintenance_page_of_a_guard_admits_nobody() {
    let [app, mut auth, sorry] = ["app", "auth", "sorry"].map(Origin::start);
    let config = with_routes(Config::http().target(&app), &[("/**", "forward_auth.pool = 'auth'")])
        .route("path = '/login'", "pool = 'auth'")
        .add_pool("auth", [&auth], &format!("emergency = '{sorry}'"));
    let proxy = start(config);
    assert_eq!(get(&proxy, "/", &[]).status, 200);

    auth.stop();
    for _ in 0..10 {
        assert_ne!(get(&proxy, "/", &[]).status, 200);
    }
    assert_eq!(get(&proxy, "/login", &[]).origin(), "sorry");
    assert_eq!(app.journal().len(), 1);
}
