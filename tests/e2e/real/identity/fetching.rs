//! OpenID discovery, and the headers of requests for keys.

use evenkeel_testkit::{
    Client, Config, Evenkeel, Origin, TempDir, TestCa, TlsTerminator, WAIT_TIMEOUT, need,
    wait_until,
};
use serde_json::json;

use crate::real::http::jwks::{Issuer, request, sign, status, token_of_key, wait_keys};
use crate::support::{launch, start};

const METADATA: &str = "/realm/.well-known/openid-configuration";

fn describe(provider: &Issuer, issuer: &str, jwks_uri: &str) {
    provider.serve_at(METADATA, &json!({"issuer": issuer, "jwks_uri": jwks_uri}).to_string());
}

fn token_from(issuer: &str) -> String {
    sign(&"aaa".repeat(11), Some("0"), json!({"iss": issuer}))
}

fn assert_fault(proxy: &Evenkeel, text: &str) {
    let fault = || proxy.admin.listener("web").keys.remove(0).fault;
    wait_until(text, WAIT_TIMEOUT, || fault().is_some());
    assert!(fault().unwrap().contains(text), "{:?}", fault());
}

#[test]
fn the_media_type_of_key_sets_is_accepted() {
    let issuer = Issuer::start();
    let proxy = start(Config::http().listener(format!("jwt.jwks = '{}'", issuer.url("/keys"))));
    wait_keys(&proxy, "web");
    assert!(issuer.received("/keys", "accept").unwrap().contains("application/jwk-set+json"));
}

#[test]
#[ignore = "needs python3"]
fn a_rotated_token_is_used_without_a_reload() {
    need!("python3");
    let origin = Origin::start("a");
    let issuer = Issuer::start();
    let dir = TempDir::new();
    let file = dir.write("token", "first\n");
    let jwt = format!("jwt = {{ jwks = '{}', token.file = {file:?} }}", issuer.url("/keys"));
    let proxy = start(Config::http().target(&origin).listener(jwt));
    wait_keys(&proxy, "web");
    assert_eq!(issuer.received("/keys", "authorization").unwrap(), "Bearer first");
    dir.write("token", "\u{feff}second\r\n");
    issuer.publish(1);
    let token = token_of_key(1);
    wait_until("the new key", WAIT_TIMEOUT, || status(&proxy, &token) == 200);
    assert_eq!(issuer.received("/keys", "authorization").unwrap(), "Bearer second");
}

#[test]
fn the_token_stays_within_its_origin() {
    let own = Issuer::start();
    let other = Issuer::start();
    own.redirect("/first", 302, "/second");
    own.redirect("/second", 307, &other.url("/third"));
    other.redirect("/third", 307, &own.url("/keys"));
    let start = |key: &str, path: &str| {
        let jwt = format!("jwt = {{ {key} = '{}', token.env = 'TOKEN' }}", own.url(path));
        launch(Config::http().listener(jwt)).env("TOKEN", "secret").start()
    };
    let has_token = |server: &Issuer, path| server.received(path, "authorization").is_some();
    wait_keys(&start("jwks", "/first"), "web");
    assert!(has_token(&own, "/second"));
    assert!(!has_token(&other, "/third") && !has_token(&own, "/keys"));
    describe(&own, &own.url("/realm"), &other.url("/private"));
    other.redirect("/private", 401, "/");
    assert_fault(&start("openid", "/realm"), "`token` is not sent to another origin");
    assert!(has_token(&own, METADATA) && !has_token(&other, "/private"));
}

#[test]
#[ignore = "needs python3"]
fn openid_implies_the_issuer_and_follows_a_moved_key_set() {
    need!("python3");
    let origin = Origin::start("a");
    let provider = Issuer::start();
    let moved = Issuer::start();
    moved.publish(1);
    for (configured, own) in [("/realm", "/realm/"), ("/realm/", "/realm"), (METADATA, "/realm")] {
        let issuer = provider.url(own);
        describe(&provider, &issuer, &provider.url("/keys"));
        let jwt = format!("jwt.openid = '{}'", provider.url(configured));
        let proxy = start(Config::http().target(&origin).listener(jwt));
        wait_keys(&proxy, "web");
        assert_eq!(status(&proxy, &token_from(&issuer)), 200, "{configured}");
        assert_eq!(status(&proxy, &token_from(&provider.url("/other"))), 401);
        assert_eq!(status(&proxy, &token_of_key(0)), 401);
        describe(&provider, &issuer, &moved.url("/keys"));
        let token = sign(&"aaa".repeat(12), Some("1"), json!({"iss": issuer}));
        wait_until("the new key", WAIT_TIMEOUT, || status(&proxy, &token) == 200);
    }
}

#[test]
#[ignore = "needs python3"]
fn routes_inherit_the_configured_issuer_of_a_provider() {
    need!("python3");
    let origin = Origin::start("a");
    let provider = Issuer::start();
    let url = provider.url("/realm");
    describe(&provider, "public", "/keys");
    let config = Config::http()
        .target(&origin)
        .listener(format!("jwt = {{ openid = '{url}', issuer = 'public' }}"))
        .route("path = '/adds'", "pool = 'app'\njwt.leeway = '1s'")
        .route("path = '/repeats'", format!("pool = 'app'\njwt.openid = '{url}'"));
    let proxy = start(config);
    wait_keys(&proxy, "web");
    for (token, expected) in [(token_from("public"), 200), (token_from(&url), 401)] {
        for path in ["/", "/adds", "/repeats"] {
            let mut client = Client::connect(proxy.web());
            client.send(request(&token).replacen('/', path, 1));
            assert_eq!(client.response("GET").status, expected, "{path}");
        }
    }
}

#[test]
fn unusable_metadata_is_reported() {
    let provider = Issuer::start();
    let authority = TestCa::new("id");
    let front =
        TlsTerminator::start(provider.server.addr().clone(), &authority.issue(&["127.0.0.1"]));
    let url = format!("https://{}/realm", front.addr());
    let dir = TempDir::new();
    let jwt = format!("jwt = {{ openid = '{url}', ca = {:?} }}", dir.write("ca", &authority.pem()));
    for (body, fault) in [
        ("\n<html>".to_owned(), "not JSON: expected value at line 2"),
        (json!({"keys": []}).to_string(), "write `jwks` instead"),
        (json!({"issuer": url}).to_string(), "has no `jwks_uri`"),
        (json!({"issuer": "x", "jwks_uri": "/keys"}).to_string(), "another issuer, \"x\""),
        (json!({"issuer": url, "jwks_uri": provider.url("/keys")}).to_string(), "not secure"),
    ] {
        provider.serve_at(METADATA, &body);
        assert_fault(&start(Config::http().listener(&jwt)), fault);
    }
}
