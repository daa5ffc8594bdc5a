//! A target finds no other token than the verified one.

use evenkeel_testkit::{Client, Config, Origin};

use super::helpers::{PASSWORD, USERS, bearer, get, received, token, with_jwt, with_routes};
use crate::support::start;

#[test]
fn different_token_cookies_are_rejected() {
    let origin = Origin::start("a");
    let proxy = start(with_jwt(&origin, "from = 'cookie:t', optional = true"));
    let send = |cookies: &str| {
        get(&proxy, "/", &[&format!("cookie: {}", cookies.replace("GOOD", token("anna")))])
    };
    for cookies in ["t=GOOD; t=BAD", "t=GOOD\r\ncookie: t=BAD", "t=; t=BAD"] {
        assert_eq!(send(cookies).status_and_reason(), (400, "credentials-repeated"), "{cookies}");
    }
    assert_eq!(send("t=GOOD; t=GOOD").status, 200);
}

#[test]
fn cookies_that_look_like_the_token_are_removed() {
    let origin = Origin::start("a");
    let proxy = start(with_jwt(&origin, "from = 'cookie:t', optional = true"));
    let good = format!("t={}; at=1; b=x&t=2", token("anna"));
    for bad in ["T=BAD", "t =BAD", "%74=BAD", "c=1, t=BAD", "c=1 t=BAD", "=t=BAD", "\u{a0}t=BAD"] {
        assert_eq!(get(&proxy, "/", &[&format!("cookie: {good}; {bad}")]).status, 200);
        assert_eq!(received(&origin, "cookie"), [&*good], "{bad}");
        assert_eq!(get(&proxy, "/", &[&format!("cookie: {bad}")]).status, 200);
        assert!(received(&origin, "cookie").is_empty(), "{bad}");
    }
    assert_eq!(get(&proxy, "/", &[&bearer("anna"), "cookie: t=BAD; a=1"]).status, 200);
    assert_eq!(received(&origin, "cookie"), ["a=1"]);
}

#[test]
fn an_optional_token_is_verified_however_it_follows_the_scheme() {
    let origin = Origin::start("a");
    let proxy = start(with_jwt(&origin, "optional = true"));
    for scheme in ["Bearer\t", "bearer"] {
        let field = format!("authorization: {scheme}{}", token("forged"));
        assert_eq!(get(&proxy, "/", &[&field]).status, 401, "{scheme}");
    }
}

#[test]
fn an_optional_token_does_not_make_the_password_optional() {
    let origin = Origin::start("a");
    let guards = format!("basic_auth.users = '{USERS}'\njwt.optional = true");
    let proxy = start(with_routes(with_jwt(&origin, ""), &[("/both", &guards)]));

    assert_eq!(get(&proxy, "/both", &[]).status_and_reason(), (401, "credentials-missing"));
    assert_eq!(get(&proxy, "/both", &[PASSWORD]).status, 200);
    assert_eq!(get(&proxy, "/both", &[&bearer("anna")]).status, 200);
}

#[test]
fn a_token_can_be_in_a_custom_header() {
    let origin = Origin::start("a");
    let proxy = start(with_jwt(&origin, "from = 'header:X-Token'"));
    let good = format!("x-token: {}", token("anna"));
    assert_eq!(get(&proxy, "/", &[&good, "x_token: BAD", "authorization: Bearer own"]).status, 200);
    assert_eq!(received(&origin, "x-token"), [token("anna")]);
    assert_eq!(received(&origin, "authorization"), ["Bearer own"]);
    assert_eq!(get(&proxy, "/", &[&good.replace(": ", ": Bearer ")]).status, 200);
    assert_eq!(get(&proxy, "/", &[&good, "x-token: BAD"]).status, 400);
    assert_eq!(get(&proxy, "/", &[&bearer("anna")]).status, 401);
}

#[test]
fn only_get_opens_a_websocket() {
    let origin = Origin::start("a");
    let back = start(Config::http().target(&origin).listener("http.h2c = true"));
    let config = with_jwt(&origin, "")
        .add_pool("h2", [back.web()], "protocol = 'http2'")
        .route("method = ['OPTIONS', 'HEAD', 'POST']", "pool = 'h2'\njwt = false");
    let proxy = start(config);
    for method in ["OPTIONS", "HEAD", "POST"] {
        let mut client = Client::connect(proxy.web());
        client.send(format!(
            "{method} / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
             sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        ));
        assert_eq!(client.response(method).status, 200, "{method}");
        assert_eq!(origin.journal().last().unwrap().method, method);
        assert!(received(&origin, "upgrade").is_empty());
    }
}
