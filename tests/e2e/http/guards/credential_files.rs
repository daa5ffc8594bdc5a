//! Files with keys, tokens and passwords that are emptied, unreadable or broken.

use evenkeel_testkit::{AdminClient, Config, Origin, TempDir, WAIT_TIMEOUT, wait_until};

use super::helpers::{KEYS, bearer, get};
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
    let jwks = include_str!("../../../../crates/protocols/auth/tests/jwt/jwks.json");
    let (origin, dir) = (Origin::start("a"), TempDir::new());
    let keys = std::fs::read_to_string(KEYS).unwrap();
    let (pem, set) = (dir.write("keys.pem", &keys), dir.write("keys.json", jwks));
    let config = Config::http()
        .target(&origin)
        .route(
            "path = '/pem'",
            format!("pool = 'app'\njwt = {{ public_key = {pem:?}, audience = 'shop' }}"),
        )
        .route("path = '/set'", format!("pool = 'app'\njwt.jwks = {set:?}"));
    let proxy = start(config);
    let reason = |path| get(&proxy, path, &[&bearer("anna")]).status_and_reason().1.to_owned();
    assert_eq!(reason("/pem"), "-");

    dir.write("keys.pem", "\n");
    dir.write("keys.json", r#"{"keys": []}"#);
    for path in ["/pem", "/set"] {
        wait_until(path, WAIT_TIMEOUT, || reason(path) == "token-key-unknown");
    }
    dir.write("keys.pem", &keys);
    wait_until("the keys", WAIT_TIMEOUT, || reason("/pem") == "-");
}
