//! The admin API does not lend the rights of the process to other users.

use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;

use evenkeel_testkit::{AdminClient, Config, Evenkeel, command, need, reserve_port, skip};

use super::helpers::{PASSWORD, USERS, get};
use crate::support::{launch, start};

const NOBODY: u32 = 65_534;
const ROUTE: &str = "listeners/web/routes/new";
const FILES: &str = r#"{"files": {"root": "/usr/share"}}"#;

/// The status of a request by the user `nobody`. It has the token `secret`.
fn as_nobody(proxy: &Evenkeel, method: &str, path: &str, body: &str) -> u16 {
    let mut curl = command("curl");
    let address = proxy.admin.addr().to_string();
    match address.find('/') {
        Some(at) => {
            curl.args(["--unix-socket", &address[at..], &format!("http://localhost/api/v1/{path}")])
        }
        None => curl.arg(format!("http://{address}/api/v1/{path}")),
    };
    let format = if path.starts_with("config") { "toml" } else { "json" };
    curl.args(["-s", "-o/dev/null", "-w%{http_code}", "-X", method, "--data-raw", body]);
    curl.args(["-H", &format!("content-type: application/{format}"), "--oauth2-bearer", "secret"]);

    let output = curl.env_clear().uid(NOBODY).gid(NOBODY).current_dir("/").output().unwrap();
    String::from_utf8_lossy(&output.stdout).parse().unwrap()
}

fn config(bind: &str, keys: &str) -> Config {
    Config::http().access_log().append(format!("[admin]\nbind = '{bind}'\nmode = '0666'\n{keys}"))
}

/// The key that admits the user `nobody`.
fn group_of_nobody() -> String {
    let group = command("id").args(["-gn", &NOBODY.to_string()]).output().unwrap().stdout;
    format!("group = '{}'", String::from_utf8_lossy(&group).trim())
}

#[test]
#[ignore = "needs curl"]
fn another_user_gets_only_health_and_metrics_unless_admitted() {
    need!("curl");
    if !evenkeel_net::process::is_root() {
        skip!("it needs root");
    }
    let port = reserve_port();
    for bind in [&*port.to_string(), "unix:{dir}/admin.sock"] {
        let proxy = start(config(bind, ""));
        std::fs::set_permissions(proxy.dir(), PermissionsExt::from_mode(0o755)).unwrap();
        let requests =
            [("GET", "status"), ("GET", "config"), ("GET", "clients"), ("POST", "reload")];
        let statuses = || requests.map(|(method, path)| as_nobody(&proxy, method, path, ""));

        assert_eq!(statuses(), [403; 4], "{bind}");
        for path in ["../../health", "../../metrics"] {
            assert_eq!(as_nobody(&proxy, "GET", path, ""), 200, "{bind} {path}");
        }

        proxy.reload(config(bind, &group_of_nobody()));
        assert_eq!(statuses(), [200; 4], "{bind}");
        assert_eq!(as_nobody(&proxy, "GET", "config?credentials=1", ""), 403);
    }
}

#[test]
#[ignore = "needs curl"]
fn another_user_cannot_name_files_sockets_or_variables() {
    need!("curl");
    if !evenkeel_net::process::is_root() {
        skip!("it needs root");
    }
    let port = reserve_port();
    for bind in [&*port.to_string(), "unix:{dir}/admin.sock"] {
        let proxy = launch(config(bind, &group_of_nobody()))
            .env("TOKEN", "secret")
            .admin_token("secret")
            .start();
        std::fs::set_permissions(proxy.dir(), PermissionsExt::from_mode(0o755)).unwrap();
        let running = proxy.admin.config();

        for (method, path, body) in [
            ("PUT", ROUTE, FILES),
            ("PUT", ROUTE, r#"{"respond": {"status": 200, "file": "evenkeel.toml"}}"#),
            ("PUT", ROUTE, r#"{"pool": "app", "errors": {"pages": {"5xx": "evenkeel.toml"}}}"#),
            ("PUT", ROUTE, r#"{"pool": "app", "basic_auth": {"users": "missing"}}"#),
            ("POST", "pools/app/targets", r#"{"address": "unix:/missing.sock"}"#),
            ("PUT", "config", &running.replace("access.log", "other.log")),
            ("PUT", "config?dry_run=1", &format!("include = 'missing'\n{running}")),
            ("PUT", "config?dry_run=1", &format!("grace = '${{TOKEN}}'\n{running}")),
        ] {
            assert_eq!(as_nobody(&proxy, method, path, body), 403, "{bind} {body}");
        }
        assert_eq!(proxy.admin.config(), running);

        // Files that are named already do not prevent other changes.
        assert_eq!(as_nobody(&proxy, "PUT", "config", &format!("grace = '1s'\n{running}")), 200);
        proxy.admin.change("PUT", &format!("/api/v1/{ROUTE}"), FILES);
        assert_eq!(as_nobody(&proxy, "PATCH", ROUTE, r#"{"order": 1}"#), 200);
        assert_eq!(as_nobody(&proxy, "DELETE", ROUTE, ""), 200);
        assert_eq!(as_nobody(&proxy, "POST", "rollback", ""), 403);

        proxy.reload(config(bind, "group = 'root'"));
        assert_eq!(as_nobody(&proxy, "GET", "status", ""), 403);
        assert_eq!(as_nobody(&proxy, "POST", "reload", ""), 403);
        proxy.reload(config(bind, "group = 'root'\ntoken.env = 'TOKEN'"));
        assert_eq!(as_nobody(&proxy, "PUT", ROUTE, FILES), 201);
    }
}

#[test]
fn a_request_through_a_listener_is_not_taken_for_the_user_of_the_process() {
    let port = reserve_port();
    for bind in [&*port.to_string(), "unix:{dir}/admin.sock"] {
        let config = config(bind, "").add_pool("api", [bind], "");
        let proxy = start(config.add_listener("relay", "tcp", "api", ""));
        let relayed = AdminClient::new(proxy.listener_addr("relay"), None);

        let path = format!("/api/v1/{ROUTE}");
        assert_eq!(relayed.request("PUT", &path, FILES).status_and_reason(), (403, "forbidden"));
        assert_eq!(proxy.admin.request("PUT", &path, FILES).status, 201);
    }
}

#[test]
fn the_users_of_a_guarded_site_count_as_members_of_the_group() {
    let socket = "unix:{dir}/admin.sock";
    let guarded = Config::http()
        .add_pool("api", [socket], "")
        .route("path = '/api/**'", format!("pool = 'api'\nbasic_auth.users = '{USERS}'"))
        .append(format!("[admin]\nbind = '{socket}'\ngroup = 'root'"));
    let proxy = start(&guarded);
    let status = |path| get(&proxy, path, &[PASSWORD]).status;
    assert_eq!(["/api/v1/status", "/api/v1/config?credentials=1"].map(status), [200, 403]);

    // The API cannot tell which route a request has taken.
    proxy.reload(guarded.clone().route("host = 'metrics.test'", "pool = 'api'"));
    assert_eq!(status("/api/v1/status"), 403);
    proxy.reload(guarded.add_listener("relay", "tcp", "api", ""));
    assert_eq!(status("/api/v1/status"), 403);
}

#[test]
#[ignore = "needs curl"]
fn another_user_needs_the_token_to_export_or_revoke_a_certificate() {
    need!("curl");
    if !evenkeel_net::process::is_root() {
        skip!("it needs root");
    }
    let as_member = group_of_nobody();

    // `local` cannot revoke, so a caller that is admitted gets 400.
    for (keys, expected) in [
        ("", [403, 403, 403]),
        (&as_member, [200, 403, 403]),
        ("group = 'root'", [403, 403, 403]),
        ("token.env = 'TOKEN'", [200, 200, 400]),
    ] {
        let config = config("unix:{dir}/admin.sock", keys)
            .top_level("state_dir = '{dir}/state'")
            .listener("tls.automatic.names = 'a.test'");
        let proxy = launch(config).env("TOKEN", "secret").admin_token("secret").start();
        std::fs::set_permissions(proxy.dir(), PermissionsExt::from_mode(0o755)).unwrap();

        let request =
            |action| as_nobody(&proxy, "POST", &format!("certificates/a.test/{action}"), "");
        assert_eq!(["renew", "export", "revoke"].map(request), expected, "{keys}");
    }
}

#[test]
#[ignore = "needs curl"]
fn a_member_of_the_group_may_add_the_first_issuer_with_a_site_and_no_other() {
    need!("curl");
    if !evenkeel_net::process::is_root() {
        skip!("it needs root");
    }
    let port = reserve_port();
    let secure = "[listener.secure]\nbind = '127.0.0.1:0'\nprotocol = 'http'\npool = 'app'\ntls.automatic.names = 'a.test'";
    let config = config(&port.to_string(), &format!("group = '{NOBODY}'"))
        .top_level("state_dir = '{dir}/state'")
        .append(secure);
    let proxy = start(&config);

    // These are dry runs, so no certificate is ordered.
    let plan = |keys: &str| {
        let keys = format!(r#"{{"listener": "secure", {keys}}}"#);
        let body =
            format!(r#"{{"address": "shop.example.com", "accept_terms": true, "keys": {keys}}}"#);
        as_nobody(&proxy, "POST", "sites?dry_run=1", &body)
    };
    let servers = r#""targets": ["127.0.0.1:1"]"#;
    assert_eq!(plan(servers), 200);
    assert_eq!(plan(r#""files": {"root": "/usr/share"}"#), 403);

    let own_issuer = "[issuer.own]\naccept_terms = true\ndirectory = 'https://127.0.0.1:1/'";
    proxy.reload(config.append(own_issuer));
    assert_eq!(plan(servers), 403);
}
