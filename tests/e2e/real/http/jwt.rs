//! JWT authentication and key renewal, over HTTP/1.1 and HTTP/2 alike.
//!
//! The keys and tokens in `tokens/` were made with Python's `cryptography`. They are valid until
//! the year 2100.

use std::io::Write;
use std::sync::{Arc, Mutex};

use evenkeel_testkit::{
    Config, Evenkeel, Origin, ScriptedServer, TestCa, TlsTerminator, WAIT_TIMEOUT, need, wait_until,
};

use crate::real::http::filters::{curl_both_versions, start_with_h2c};

/// The files with keys and tokens.
const TOKEN_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/real/tokens");

/// A header with this token.
pub(crate) fn bearer(name: &str) -> String {
    let mut tokens =
        include_str!("../tokens/tokens").lines().filter_map(|line| line.split_once(' '));
    let (_, token) =
        tokens.find(|(known, _)| *known == name).unwrap_or_else(|| panic!("no token {name}"));
    format!("authorization: Bearer {token}")
}

/// What a request with these fields gets, whatever the version of HTTP.
#[track_caller]
fn status_and_reason(proxy: &Evenkeel, path: &str, fields: &[&str]) -> (u16, String) {
    let args: Vec<&str> = fields.iter().flat_map(|field| ["-H", *field]).collect();
    let [one, other] = curl_both_versions(proxy, path, &args).map(|response| {
        (response.status, response.header("x-evenkeel-reason").unwrap_or_default().to_owned())
    });
    assert_eq!(one, other, "{path} {fields:?}");
    one
}

/// Waits until this token is accepted.
#[track_caller]
fn wait_accepted(proxy: &Evenkeel, token: &str) {
    let is_accepted = || {
        curl_both_versions(proxy, "/", &["-H", token]).iter().all(|response| response.status == 200)
    };
    wait_until("a token to be accepted", WAIT_TIMEOUT, is_accepted);
}

/// Keys in a file, and tokens that our own service has got.
fn accepting(more: &str) -> String {
    format!(
        "jwt = {{ public_key = '{TOKEN_DIR}/one.pem', issuer = 'https://id.example.com', audience = 'shop', {more} }}"
    )
}

#[test]
#[ignore = "needs curl"]
fn only_valid_tokens_are_accepted_and_claims_reach_targets() {
    need!("curl");
    let origin = Origin::start("a");
    let headers = "headers = { x-user = 'sub', x-groups = 'groups', x-name = 'name' }";
    let config = Config::http()
        .target(&origin)
        .listener(accepting(headers))
        .route(
            "path = '/staff'",
            "pool = 'app'\njwt = { require = { groups = 'staff', scope = '~writ.*' } }",
        )
        .route("path = '/public'", "pool = 'app'\njwt = false")
        .route("path = '/maybe'", "pool = 'app'\njwt = { optional = true }");
    let proxy = start_with_h2c(config);
    let [anna, otto, unsigned, forged, late, eve] =
        ["anna", "otto", "unsigned", "forged", "late", "eve"].map(bearer);
    for (path, fields, status, reason) in [
        ("/", &[][..], 401, "credentials-missing"),
        ("/", &["authorization: Basic YTpi"], 401, "credentials-missing"),
        ("/", &["authorization: Bearer"], 401, "credentials-missing"),
        ("/", &["authorization: Bearer x"], 401, "token-malformed"),
        ("/", &[&unsigned], 401, "token-untrusted"),
        ("/", &[&forged], 401, "token-untrusted"),
        ("/", &[&late], 401, "token-expired"),
        ("/", &[&eve], 401, "token-misdirected"),
        ("/", &[&anna, &otto], 400, "credentials-repeated"),
        ("/", &[&otto], 200, ""),
        ("/staff", &[], 401, "credentials-missing"),
        ("/staff", &[&otto], 403, "claims-missing"),
        ("/staff", &[&anna], 200, ""),
        ("/maybe", &[&late], 401, "token-expired"),
    ] {
        assert_eq!(
            status_and_reason(&proxy, path, fields),
            (status, reason.to_owned()),
            "{path} {fields:?}"
        );
    }
    assert_eq!(origin.journal().take().len(), 4, "no target sees a request that is refused");

    // Identity headers cannot be forged: neither beside a token nor where none is needed.
    let forgery = ["x-user: root", "X_User: root", "x-groups: admin"];
    for (path, fields, user, groups) in [
        ("/", &[&*anna][..], Some("anna"), Some("staff,buyers")),
        ("/staff", &[&anna], Some("anna"), Some("staff,buyers")),
        ("/maybe", &[&otto], Some("otto"), Some("buyers")),
        ("/maybe", &[], None, None),
        ("/public", &[], None, None),
        ("/public", &[&anna], None, None),
    ] {
        assert_eq!(status_and_reason(&proxy, path, &[fields, &forgery].concat()).0, 200, "{path}");
        for seen in origin.journal().take() {
            assert_eq!((seen.header("x-user"), seen.header("x-groups")), (user, groups), "{path}");
            // This user's name contains a line break.
            assert_eq!((seen.header("x_user"), seen.header("x-name")), (None, None), "{path}");
            assert_eq!(seen.header("x-role"), None);
        }
    }
    for (fields, challenge) in [
        (&[][..], "Bearer realm=\"restricted\""),
        (
            &["-H", &late],
            "Bearer realm=\"restricted\", error=\"invalid_token\", error_description=\"token-expired\"",
        ),
    ] {
        for response in curl_both_versions(&proxy, "/", fields) {
            assert_eq!(response.header("www-authenticate"), Some(challenge));
        }
    }
}

#[test]
#[ignore = "needs curl"]
fn a_route_takes_a_password_or_a_token_and_browsers_send_tokens_in_cookies() {
    need!("curl");
    let origin = Origin::start("a");
    let users = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../crates/configuration/config/tests/golden/tls/users"
    );
    let password = format!("pool = 'app'\nbasic_auth = {{ users = '{users}' }}");
    let config = Config::http()
        .target(&origin)
        .listener(accepting("from = 'cookie:session'"))
        .route("path = '/password'", &password)
        .route("path = '/either'", format!("{password}\njwt = {{ optional = false }}"));
    let proxy = start_with_h2c(config);
    let anna = bearer("anna");
    let basic = "authorization: Basic YW5uYTpzZWNyZXQ=";
    let cookie = anna.replace("authorization: Bearer ", "cookie: a=b; session=");
    for (path, fields, status) in [
        ("/", &[&*cookie][..], 200),
        ("/", &[&anna], 200),
        ("/", &[basic], 401),
        ("/password", &[basic], 200),
        ("/password", &[&anna], 401),
        ("/password", &[&cookie], 401),
        ("/either", &[basic], 200),
        ("/either", &[&anna], 200),
        ("/either", &[&cookie], 200),
        ("/either", &["authorization: Basic YW5uYTp3cm9uZw==", &cookie], 401),
        ("/either", &[], 401),
    ] {
        assert_eq!(status_and_reason(&proxy, path, fields).0, status, "{path} {fields:?}");
    }
}

#[test]
#[ignore = "needs curl"]
fn rate_limit_applies_per_token_subject() {
    need!("curl");
    let origin = Origin::start("a");
    let limit = "rate_limit = { key = 'jwt:sub', rate = '1/h', burst = 4 }";
    let config = Config::http()
        .target(&origin)
        .listener(accepting("optional = true"))
        .route("path = '/limited'", format!("pool = 'app'\n{limit}"));
    let proxy = start_with_h2c(config);
    let [anna, otto, late] = ["anna", "otto", "late"].map(bearer);
    // Each time over HTTP/1.1 and HTTP/2.
    let times = |fields: &[&str]| [(); 3].map(|()| status_and_reason(&proxy, "/limited", fields).0);
    assert_eq!(times(&[&anna]), [200, 200, 429]);
    assert_eq!(times(&[&otto]), [200, 200, 429]);
    // All others are limited by address, including those with invalid tokens, which bounds
    // guessing.
    assert_eq!(status_and_reason(&proxy, "/limited", &[&late]).0, 401);
    assert_eq!(times(&[]), [200, 429, 429]);
    assert_eq!(status_and_reason(&proxy, "/limited", &[&late]).0, 429);
}

#[test]
#[ignore = "needs curl"]
fn jwks_is_fetched_over_tls_refreshed_for_unknown_key_ids_and_kept_on_failure() {
    need!("curl");
    let origin = Origin::start("a");
    let published =
        Arc::new(Mutex::new("HTTP/1.1 500 Oops\r\ncontent-length: 0\r\n\r\n".to_owned()));
    let its = Arc::clone(&published);
    let issuer = ScriptedServer::start(move |call| {
        let mut wire = call.into_reader();
        while wire.head().is_ok() {
            let response = its.lock().unwrap().clone();
            if wire.stream().write_all(response.as_bytes()).is_err() {
                return;
            }
        }
    });
    let publish = |set: &str| {
        let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", set.len());
        *published.lock().unwrap() = head + set;
    };
    let authority = TestCa::new("keys");
    let front = TlsTerminator::start(issuer.addr().clone(), &authority.issue(&["127.0.0.1"]));
    let jwt = format!(
        "jwt = {{ jwks = 'https://{}/keys', ca = 'ca.pem', audience = 'shop' }}",
        front.addr()
    );
    let proxy = start_with_h2c(Config::http().target(&origin));
    std::fs::write(proxy.dir().join("ca.pem"), authority.pem()).unwrap();
    proxy.reload(Config::http().target(&origin).listener(jwt).listener("http.h2c = true"));

    let [anna, renewed] = ["anna", "renewed"].map(bearer);
    let keys = || proxy.admin.listener("web").keys.remove(0);
    proxy.admin.wait_event("keys that cannot be fetched", |event| event.reason == "keys-failed");
    assert_eq!(
        status_and_reason(&proxy, "/", &[&anna]),
        (503, "keys-missing".to_owned()),
        "nobody gets in without keys"
    );
    assert!(!keys().known && keys().fault.unwrap().contains("status 500"), "{:?}", keys());

    publish(include_str!("../tokens/one.json"));
    wait_accepted(&proxy, &anna);
    assert_eq!((keys().fault, keys().known), (None, true));
    assert_eq!(status_and_reason(&proxy, "/", &[&renewed]), (401, "token-key-unknown".to_owned()));

    publish(include_str!("../tokens/both.json"));
    wait_accepted(&proxy, &renewed);
    assert_eq!(status_and_reason(&proxy, "/", &[&anna]).0, 200);

    publish("{}");
    let invented = "authorization: Bearer eyJhbGciOiJFUzI1NiIsImtpZCI6IngifQ.e30.AAAA";
    wait_until("a fault", WAIT_TIMEOUT, || {
        assert_eq!(
            status_and_reason(&proxy, "/", &[invented]),
            (401, "token-key-unknown".to_owned())
        );
        keys().fault.is_some()
    });
    assert!(keys().known && keys().fault.unwrap().contains("no list `keys`"), "{:?}", keys());
    assert_eq!(status_and_reason(&proxy, "/", &[&renewed]).0, 200, "the last keys stay in use");
}

#[test]
#[ignore = "needs curl"]
fn a_file_with_keys_is_read_again_when_it_changes() {
    need!("curl");
    let origin = Origin::start("a");
    let proxy = start_with_h2c(Config::http().target(&origin));
    let write = |set: &str| {
        std::fs::write(proxy.dir().join("new"), set).unwrap();
        std::fs::rename(proxy.dir().join("new"), proxy.dir().join("keys.json")).unwrap();
    };
    write(include_str!("../tokens/one.json"));
    let jwt = "jwt = { jwks = 'keys.json', audience = 'shop' }\nhttp.h2c = true";
    proxy.reload(Config::http().target(&origin).listener(jwt));
    let [anna, renewed] = ["anna", "renewed"].map(bearer);
    assert_eq!(
        [&anna, &renewed].map(|token| status_and_reason(&proxy, "/", &[token]).0),
        [200, 401]
    );
    write(include_str!("../tokens/both.json"));
    wait_accepted(&proxy, &renewed);
    write("nonsense");
    let event = proxy.admin.wait_event("a broken file", |event| event.reason == "keys-failed");
    assert_eq!(event.file.as_deref(), Some("keys.json"));
    assert_eq!(
        [&anna, &renewed].map(|token| status_and_reason(&proxy, "/", &[token]).0),
        [200, 200]
    );
}
