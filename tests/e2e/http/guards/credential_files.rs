//! Files with keys, tokens and passwords that are emptied, unreadable or broken.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use evenkeel_testkit::{
    AdminClient, Config, Evenkeel, Origin, ReservedPort, TempDir, WAIT_TIMEOUT, reserve_port, skip,
    wait_until,
};

use super::helpers::{KEYS, PASSWORD, USERS, bearer, get};
use crate::support::{launch, start};

#[test]
fn an_emptied_token_file_admits_nobody_until_it_has_a_token_again() {
    let dir = TempDir::new();
    let file = dir.write("token", "reader");
    let admin = format!(
        "[admin]\nbind = 'unix:{{dir}}/admin.sock'\ntoken.env = 'TOKEN'\nread_token.file = {file:?}"
    );
    let proxy =
        launch(Config::http().append(admin)).env("TOKEN", "secret").admin_token("secret").start();
    let reader = AdminClient::new(proxy.admin.addr().clone(), Some("reader".into()));
    let status = || reader.request("GET", "/api/v1/status", "").status;
    assert_eq!(status(), 200);

    dir.write("token", "");
    wait_until("the withdrawal", WAIT_TIMEOUT, || status() == 401);
    dir.write("token", "reader");
    wait_until("the token", WAIT_TIMEOUT, || status() == 200);
}

#[test]
fn a_source_without_keys_verifies_no_token() {
    let jwks = include_str!("../../real/tokens/one.json");
    let (origin, dir) = (Origin::start("a"), TempDir::new());
    let keys = std::fs::read_to_string(KEYS).unwrap();
    let (pem, set) = (dir.write("keys.pem", &keys), dir.write("keys.json", jwks));
    let config = Config::http()
        .target(&origin)
        .route(
            "path = '/pem'",
            format!("pool = 'app'\njwt = {{ public_key = {pem:?}, audience = 'shop' }}"),
        )
        .route(
            "path = '/set'",
            format!("pool = 'app'\njwt = {{ jwks = {set:?}, audience = 'shop' }}"),
        );
    let proxy = start(config);
    let reason = |path| get(&proxy, path, &[&bearer("anna")]).status_and_reason().1.to_owned();
    assert_eq!(["/pem", "/set"].map(reason), ["-", "-"]);

    dir.write("keys.pem", "\n");
    dir.write("keys.json", r#"{"keys": []}"#);
    for path in ["/pem", "/set"] {
        wait_until(path, WAIT_TIMEOUT, || reason(path) == "token-key-unknown");
    }
    dir.write("keys.pem", &keys);
    wait_until("the keys", WAIT_TIMEOUT, || reason("/pem") == "-");
}

fn set_mode(path: &Path, mode: u32) {
    std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
}

/// Starts a balancer that drops its privileges, with a password file in `dir` that only root can read.
fn start_with_roots_file(origin: &Origin, dir: &TempDir, admin: &ReservedPort) -> Evenkeel {
    let file = dir.write("users", &std::fs::read_to_string(USERS).unwrap());
    set_mode(dir.path(), 0o755);
    set_mode(&file, 0o600);

    start(
        Config::http()
            .target(origin)
            .top_level(dir.expand("state_dir = '{dir}/state'"))
            .route("path = '/'", format!("pool = 'app'\nbasic_auth.users = {file:?}"))
            .append(format!("[admin]\nbind = '{admin}'"))
            .append("[privileges]\nuser = '4711'\ngroup = '4712'"),
    )
}

#[test]
fn a_password_file_that_only_root_can_read_is_followed() {
    if !evenkeel_net::process::is_root() {
        skip!("only root has privileges to drop");
    }
    let (origin, dir, port) = (Origin::start("a"), TempDir::new(), reserve_port());
    let proxy = start_with_roots_file(&origin, &dir, &port);
    let status = || get(&proxy, "/", &[PASSWORD]).status;
    assert_eq!(status(), 200);

    let users = std::fs::read_to_string(USERS).unwrap();
    for (text, expected) in [("", 401), (&*users, 200)] {
        std::fs::write(dir.path().join("users"), text).unwrap();
        wait_until("the change", WAIT_TIMEOUT, || status() == expected);
    }
}

#[test]
fn a_changed_password_file_that_cannot_be_read_admits_nobody() {
    if !evenkeel_net::process::is_root() {
        skip!("only root has privileges to drop");
    }
    let (origin, dir, port) = (Origin::start("a"), TempDir::new(), reserve_port());
    // Root's helper opens nothing in a folder of the balancer's user.
    std::os::unix::fs::chown(dir.path(), Some(4711), None).unwrap();
    let proxy = start_with_roots_file(&origin, &dir, &port);
    let users = std::fs::read_to_string(USERS).unwrap();
    let file = dir.path().join("users");
    let status = || get(&proxy, "/", &[PASSWORD]).status;
    assert_eq!(status(), 200);

    // The first poll may come after the first write.
    wait_until("the withdrawal", WAIT_TIMEOUT, || {
        if !proxy.stderr().contains("users cannot be used") {
            std::fs::write(&file, &users).unwrap();
        }
        proxy.wait_stderr("so it admits nobody", WAIT_TIMEOUT / 3).is_some()
    });
    assert_eq!(status(), 401);

    set_mode(&file, 0o644);
    wait_until("the readable file", WAIT_TIMEOUT, || status() == 200);
}

#[test]
fn a_start_with_broken_passwords_and_missing_pages_serves_the_other_routes() {
    let (origin, dir) = (Origin::start("a"), TempDir::new());
    dir.write("users", "fred:abJnggxhB/yWI\n");
    let guard = "basic_auth.users = '{dir}/users'\nerrors.pages.401 = '{dir}/401.html'";
    let config = Config::http()
        .target(&origin)
        .route("path = '/staff'", format!("pool = 'app'\n{}", dir.expand(guard)))
        .route(
            "path = '/page'",
            dir.expand("respond = { status = 200, file = '{dir}/page.html' }"),
        );
    let proxy = start(config);

    assert_eq!(["/", "/page"].map(|path| get(&proxy, path, &[]).status), [200, 404]);
    let rejected = get(&proxy, "/staff", &[PASSWORD, "accept: text/html"]);
    assert!(rejected.status == 401 && rejected.text().contains("401"), "{}", rejected.text());
    wait_until("the problem", WAIT_TIMEOUT, || {
        proxy.admin.status().problems.iter().any(|own| own.message.contains("users cannot be used"))
    });

    dir.write("users", &std::fs::read_to_string(USERS).unwrap());
    wait_until("the users", WAIT_TIMEOUT, || get(&proxy, "/staff", &[PASSWORD]).status == 200);
    let reload = proxy.admin.request("POST", "/api/v1/reload", "");
    assert!(reload.status >= 400 && reload.text().contains("401.html"), "{}", reload.text());
}
