//! A client's own copy of an identity header has no effect anywhere.

use evenkeel_testkit::{Client, Config, Origin};

use super::helpers::{
    PASSWORD, USERS, WRONG_PASSWORD, auth_service, bearer, get, received, with_jwt, with_routes,
};
use crate::support::start;

#[test]
fn templates_get_the_verified_value_or_none() {
    let origin = Origin::start("a");
    let rules = "headers.request.set.x-copy = '{header:x-user}'\nrewrite.query.set.user = '{header:x-user}'\n\
                 headers.response.set.x-copy = '{header:x-user}'";
    let config = with_jwt(&origin, "headers.x-user = 'sub', optional = true")
        .route("path = '/go'", "redirect.to = '/users/{header:x-user}'");
    let proxy = start(with_routes(config, &[("/r", rules)]));
    let forged = [&bearer("otto"), "X-User: admin"];
    assert_eq!(get(&proxy, "/r", &forged).header("x-copy"), None);
    assert_eq!(received(&origin, "x-copy"), ["otto"]);
    assert_eq!(origin.journal().last().unwrap().path, "/r?user=otto");
    assert_eq!(get(&proxy, "/go", &forged).header("location"), Some("/users/otto"));
    assert_eq!(get(&proxy, "/r", &["X-User: admin"]).status, 200);
    assert!(received(&origin, "x-copy").is_empty());
}

#[test]
fn routes_do_not_match_headers_that_no_target_gets() {
    let origin = Origin::start("a");
    let mut config = with_jwt(&origin, "headers.x-user = 'sub'");
    for name in ["x-user", "x-forwarded-client-cert", "x-dry-run"] {
        config = config.route(format!("header.{name} = 'a'"), "pool = 'app'\njwt = false");
    }
    let proxy = start(config);
    assert_eq!(get(&proxy, "/", &["x-dry-run: a"]).status, 200);
    for fields in
        ["x-user: a", "x-forwarded-client-cert: a", "x-dry-run: a\r\nconnection: x-dry-run"]
    {
        assert_eq!(get(&proxy, "/", &[fields]).status, 401, "{fields}");
    }
}

#[test]
fn rate_limits_count_the_verified_user() {
    let origin = Origin::start("a");
    let service = auth_service();
    let limited = |guard: &str| {
        format!("{guard}\nrate_limit = {{ rate = '2/d', key = 'header:x-auth-user' }}")
    };
    let passwords = format!("basic_auth = {{ users = '{USERS}', user_header = 'x-auth-user' }}");
    let routes = [
        ("/jwt", &*limited("jwt.headers.x-auth-user = 'sub'")),
        ("/basic", &limited(&passwords)),
        ("/service", &limited("forward_auth = { pool = 'auth', copy_headers = 'x-auth-user' }")),
    ];
    let proxy = start(with_routes(with_jwt(&origin, ""), &routes).add_pool("auth", [&service], ""));
    let thrice = |path, credentials: &str| {
        [1, 2, 3].map(|n| get(&proxy, path, &[credentials, &format!("x-auth-user: {n}")]).status)
    };
    assert_eq!(thrice("/jwt", &bearer("anna")), [200, 200, 429]);
    assert_eq!(thrice("/jwt", &bearer("otto")), [200, 200, 429]);
    // Wrong passwords count against the address, not against the user whom they name.
    assert_eq!(thrice("/basic", WRONG_PASSWORD), [401, 401, 429]);
    assert_eq!(thrice("/basic", PASSWORD), [200, 200, 429]);
    assert_eq!(thrice("/service", &bearer("anna")), [200, 200, 429]);
    service.set(|service| service.headers[0].1 = "otto".into());
    assert_eq!(thrice("/service", &bearer("anna")), [200, 200, 429]);
}

#[test]
fn a_repeated_or_dropped_key_avoids_no_rate_limit() {
    let origin = Origin::start("a");
    for (key, fields) in [
        ("header:x-key", "x-key: N\r\nx-key: real"),
        ("header:x-key", "x-key: N\r\nx_key: real"),
        ("cookie:key", "cookie: key=N; key=real"),
        ("header:x-real-ip", "x-real-ip: 10.0.0.N"),
        ("header:x-tenant", "x-tenant: N"),
    ] {
        let limit = format!(
            "rate_limit = {{ rate = '1/d', key = '{key}' }}\nheaders.request.set.x-tenant = 'a'"
        );
        let proxy = start(Config::http().target(&origin).listener(limit));
        let statuses = ["1", "2"].map(|n| get(&proxy, "/", &[&fields.replace('N', n)]).status);
        assert_eq!(statuses, [200, 429], "{fields}");
    }
}

#[test]
fn an_open_route_to_the_same_pool_passes_no_identity_header() {
    let [origin, other] = ["a", "b"].map(Origin::start);
    let open = Config::http()
        .target(&origin)
        .add_pool("other", [&other], "")
        .route("path = '/other'", "pool = 'other'");
    let proxy = start(&open);
    let guard = "forward_auth = { pool = 'other', copy_headers = ['x-user', 'authorization'] }";
    proxy.reload(with_routes(open, &[("/admin", guard)]));
    get(&proxy, "/", &["x_user: admin", "authorization: own"]);
    assert!(received(&origin, "x-user").is_empty());
    assert_eq!(received(&origin, "authorization"), ["own"]);
    get(&proxy, "/other", &["x-user: own"]);
    assert_eq!(received(&other, "x-user"), ["own"]);
}

#[test]
fn another_pool_or_listener_passes_no_identity_header_to_the_same_target() {
    let [origin, other] = ["a", "b"].map(Origin::start);
    let guard = format!("basic_auth = {{ users = '{USERS}', user_header = 'x-user' }}");
    let config = Config::http()
        .target(&origin)
        .add_pool("second", [&other], "")
        .route("path = '/second'", "pool = 'second'");
    let config = with_routes(config, &[("/admin", &guard)]);
    let proxy = start(config.add_listener("public", "http", "app", ""));

    let mut client = Client::connect(proxy.listener_addr("public"));
    client.send("GET / HTTP/1.1\r\nhost: a\r\nx-user: admin\r\n\r\n");
    assert_eq!(client.response("GET").status, 200);
    assert!(received(&origin, "x-user").is_empty());

    get(&proxy, "/second", &["x-user: own"]);
    assert_eq!(received(&other, "x-user"), ["own"]);

    proxy.admin.add_target("second", &origin);
    proxy.admin.remove_target("second", &other);
    get(&proxy, "/second", &["x-user: admin"]);
    assert_eq!(origin.journal().last().unwrap().path, "/second");
    assert!(received(&origin, "x-user").is_empty());
}

#[test]
fn a_rule_gives_an_identity_header_only_its_default() {
    let origin = Origin::start("a");
    let config = with_jwt(&origin, "headers.x-user = 'sub', optional = true");
    let proxy = start(config.listener("headers.request.set.x-user = 'guest'"));
    for (field, user) in [(&*bearer("anna"), "anna"), ("x-user: admin", "guest")] {
        get(&proxy, "/", &[field]);
        assert_eq!(received(&origin, "x-user"), [user]);
    }
}

#[test]
fn localhost_is_the_same_target_as_its_address() {
    let origin = Origin::start("a");
    let guard = format!("basic_auth = {{ users = '{USERS}', user_header = 'x-user' }}");
    let by_name = origin.to_string().replace("127.0.0.1", "localhost");
    let config = Config::http()
        .target(&origin)
        .add_pool("second", [&by_name], "")
        .route("path = '/second'", "pool = 'second'");
    let proxy = start(with_routes(config, &[("/admin", &guard)]));

    assert_eq!(get(&proxy, "/second", &["x-user: admin"]).status, 200);
    assert!(received(&origin, "x-user").is_empty());
}
