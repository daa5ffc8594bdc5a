//! The tokens of clients that address agents, with Piko's rules.

use evenkeel_testkit::{Client, Evenkeel, Origin, Response, need};
use serde_json::json;

use crate::agents::helpers::{balancer, start_agent};
use crate::agents::tokens::SECRET;
use crate::real::http::jwks::sign;
use crate::support::launch;

/// A bearer token for these endpoints.
pub(crate) fn bearer(endpoints: &[&str]) -> String {
    format!("Bearer {}", sign(SECRET, None, json!({"piko": {"endpoints": endpoints}})))
}

pub(crate) fn get(balancer: &Evenkeel, path: &str, fields: &str) -> Response {
    let mut client = Client::connect(balancer.web());
    client.send(format!("GET {path} HTTP/1.1\r\n{fields}\r\n\r\n"));
    client.response("GET")
}

fn start_balancer() -> Evenkeel {
    let config = balancer()
        .listener("jwt.secret.env = 'JWT'")
        .route("path = '/fixed'", "pool = 'app'\nendpoint = 'shop'")
        .route("path = '/absent'", "pool = 'app'\nendpoint = 'other'")
        .route("path = '/named'", "pool = 'named'")
        .route("path = '/split'", "split = { named = 1 }")
        .route("path = '/local'", "respond = { status = 200 }")
        .append("[pool.named]\ndiscover.agents = 'shop'");
    launch(config).env("JWT", SECRET).start()
}

#[test]
#[ignore = "needs python3"]
fn a_token_that_lists_endpoints_reaches_no_other() {
    need!("python3");
    let origin = Origin::start("a");
    let balancer = start_balancer();
    let _agent = start_agent(&balancer, "http", "app:shop", &origin);
    let [shop, blog, all] = [&["shop"][..], &["blog"], &[]].map(bearer);
    for (path, fields, statuses) in [
        ("/", "host: shop.example.com", [200, 401, 200]),
        ("/", "host: shop", [200, 401, 200]),
        ("/", "host: blog.example.com\r\nx-piko-endpoint: shop", [200, 401, 200]),
        ("http://shop.example.com/", "host: shop.example.com", [200, 401, 200]),
        ("/fixed", "host: blog.example.com", [200, 401, 200]),
        ("/named", "host: blog.example.com", [200, 401, 200]),
        ("/split", "host: blog.example.com", [200, 401, 200]),
        ("/", "host: shop.example.com\r\nx-piko-endpoint: blog", [401, 502, 502]),
        ("/", "host: payroll.example.com", [401, 401, 502]),
        ("/absent", "host: shop.example.com", [401, 401, 503]),
        ("/", "host: 127.0.0.1", [400, 400, 400]),
        ("/local", "host: payroll.example.com", [200, 200, 200]),
    ] {
        let status =
            |token| get(&balancer, path, &format!("{fields}\r\nauthorization: {token}")).status;
        assert_eq!([&shop, &blog, &all].map(status), statuses, "{path} {fields}");
    }
    let denied = get(&balancer, "/", &format!("host: shop.example.com\r\nauthorization: {blog}"));
    assert_eq!(denied.text().trim(), r#"{"error":"endpoint not permitted"}"#);
    assert_eq!(denied.header("x-evenkeel-reason"), Some("endpoint-denied"));
}

#[test]
#[ignore = "needs python3"]
fn x_piko_authorization_leaves_authorization_to_the_server() {
    need!("python3");
    let origin = Origin::start("a");
    let balancer = start_balancer();
    let _agent = start_agent(&balancer, "http", "app:shop", &origin);
    let [shop, blog] = [["shop"], ["blog"]].map(|endpoints| bearer(&endpoints));
    let repeated = format!("{shop}\r\nx-piko-authorization: {blog}");
    for (path, piko, standard, status) in [
        ("/", &*blog, &*shop, 401),
        ("/", "Basic YTpi", &shop, 401),
        ("/", &repeated, "x", 400),
        ("/named", &shop, "Bearer unverified", 401),
        ("/", "", &shop, 200),
        ("/fixed", &shop, "Basic YTpi", 200),
        ("/", &shop, "Bearer its-own", 200),
    ] {
        let fields =
            format!("host: shop.a\r\nx-piko-authorization: {piko}\r\nauthorization: {standard}");
        assert_eq!(get(&balancer, path, &fields).status, status, "{path} {fields}");
    }
    assert_eq!(origin.journal().last().unwrap().header("authorization"), Some("Bearer its-own"));
}
