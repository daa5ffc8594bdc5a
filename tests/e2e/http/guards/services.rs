//! `forward_auth` and `external` decide about the request that the target gets.

use evenkeel_testkit::{Config, Origin};

use super::helpers::{auth_service, get, received, with_routes};
use crate::support::{launch, run_in, start};

fn config(origin: &Origin, service: &Origin, keys: &str) -> Config {
    with_routes(Config::http().target(origin).add_pool("auth", [service], ""), &[("/**", keys)])
}

#[test]
fn a_service_gets_the_edited_headers_and_the_clients_credentials() {
    let [origin, service] = [Origin::start("a"), auth_service()];
    for guard in ["forward_auth", "external"] {
        let rules = "headers.request = { set = { x-tenant = 'a', authorization = 'ours' }, remove = ['cookie', 'x-in-*'] }";
        let proxy = start(config(&origin, &service, &format!("{guard}.pool = 'auth'\n{rules}")));
        get(
            &proxy,
            "/",
            &[
                "x-tenant: b",
                "x_tenant: c",
                "x-in-role: root",
                "authorization: theirs",
                "cookie: a=1",
            ],
        );
        let seen = |server| {
            ["x-tenant", "x-in-role", "authorization", "cookie"]
                .map(|name| received(server, name).join("|"))
        };
        assert_eq!(seen(&service), ["a", "", "theirs", "a=1"], "{guard}");
        assert_eq!(seen(&origin), ["a", "", "ours", ""], "{guard}");
    }
}

#[test]
fn a_service_gets_the_routed_host_and_the_resolved_client() {
    let [origin, service] = [Origin::start("a"), auth_service()];
    for guard in ["forward_auth", "external"] {
        let config =
            config(&origin, &service, &format!("{guard}.pool = 'auth'\nrewrite.host = 'inner'"));
        let proxy = start(config.listener("http.trust_forwarded = ['127.0.0.0/8']"));
        let fields = [
            "x-forwarded-host: public.test",
            "x-forwarded-for: 10.0.0.1, 192.0.2.7",
            "x-forwarded-proto: http, https",
            "x-real-ip: 10.0.0.1",
            "forwarded: for=10.0.0.1;host=public.test",
            "x-original-url: http://public.test/",
            "x-forwarded-prefix: /public",
        ];
        assert_eq!(get(&proxy, "/", &fields).status, 200);
        let names =
            ["host", "x-forwarded-host", "x-forwarded-for", "x-real-ip", "x-forwarded-proto"];
        assert_eq!(
            names.map(|name| received(&service, name).join("|")),
            ["admin.test", "admin.test", "192.0.2.7", "192.0.2.7", "https"]
        );
        let head = format!("{:?}", service.journal().last().unwrap().head);
        assert!(!head.contains("public") && !head.contains("10.0.0.1"), "{head}");
    }
}

#[test]
fn a_prefix_in_copy_headers_copies_and_removes() {
    let [origin, service] = [Origin::start("a"), auth_service()];
    let copying = |name: &str| {
        config(
            &origin,
            &service,
            &format!("forward_auth = {{ pool = 'auth', copy_headers = ['{name}'] }}"),
        )
    };
    let proxy = start(copying("x-auth-*"));
    get(&proxy, "/", &["X-Auth-User: admin", "x_auth_role: root", "x-author: me"]);
    let seen = |server| {
        ["x-auth-user", "x-auth-role", "x-author"].map(|name| received(server, name).join("|"))
    };
    assert_eq!(seen(&origin), ["anna", "", "me"]);
    assert_eq!(seen(&service), ["", "", "me"]);
    for pattern in ["*", "x-*-user"] {
        assert!(launch(copying(pattern)).try_start().is_err(), "{pattern}");
    }
}

#[test]
fn credentials_reach_the_service_although_a_prefix_matches_them() {
    let [origin, service] = [Origin::start("a"), auth_service()];
    let keys =
        "forward_auth = { pool = 'auth', copy_headers = 'x-auth-*', credentials = 'x-auth-key' }";
    get(&start(config(&origin, &service, keys)), "/", &["x-auth-key: secret"]);
    assert_eq!(received(&service, "x-auth-key"), ["secret"]);
    assert!(received(&origin, "x-auth-key").is_empty());
}

#[test]
fn a_cached_approval_holds_only_for_the_same_edited_headers() {
    let [origin, service] = [Origin::start("a"), auth_service()];
    let keys = "forward_auth = { pool = 'auth', cache.ttl = '1h' }\n\
                headers.request.set = { x-tenant = '{header:x-org}', x-id = '{request_id}' }";
    let proxy = start(config(&origin, &service, keys).workers(1));
    let status = |field| get(&proxy, "/", &["cookie: a=1", field]).status;
    assert_eq!(status("x-org: a"), 200);
    service.set(|service| service.status = 403);
    assert_eq!(["x-org: a", "x-org: b"].map(status), [200, 403]);
}

#[test]
fn a_401_becomes_a_login_redirect() {
    let [origin, service] = [Origin::start("a"), auth_service()];
    let keys = "forward_auth = { pool = 'auth', login = '/start?rd={encoded_url}' }";
    let proxy = start(config(&origin, &service, keys));
    service.set(|service| service.status = 401);
    let response = get(&proxy, "/a%20b?c=1&d=2", &[]);
    let login = "/start?rd=http%3A%2F%2Fadmin.test%2Fa%2520b%3Fc%3D1%26d%3D2";
    assert_eq!((response.status, response.header("location")), (302, Some(login)));
    assert_eq!(get(&proxy, "/", &["accept: application/json"]).status, 401);
    service.set(|service| service.status = 403);
    assert_eq!(get(&proxy, "/", &[]).status, 403);
    assert!(origin.journal().is_empty());
}

#[test]
fn the_operators_own_cache_control_is_sent_as_it_is_written() {
    let origin = Origin::start("a");
    origin.set(|origin| origin.headers = vec![("cache-control".into(), "max-age=9".into())]);
    let service = auth_service();

    let routes = [
        ("/set", "snippets = 'auth'\nheaders.response.set.Cache-Control = 'max-age=60'"),
        (
            "/200",
            "snippets = 'auth'\nheaders.response.by_status = [{ status = '200', set.cache-control = 'no-cache' }]",
        ),
        (
            "/404",
            "snippets = 'auth'\nheaders.response.by_status = [{ status = '404', set.cache-control = 'no-cache' }]",
        ),
    ];
    let tables =
        format!("[snippet.auth]\nforward_auth.pool = 'auth'\n[pool.auth]\ntargets = ['{service}']");
    let proxy = start(with_routes(Config::http().target(&origin), &routes).append(tables));

    for (path, expected) in
        [("/set", "max-age=60"), ("/200", "no-cache"), ("/404", "private, max-age=9")]
    {
        assert_eq!(get(&proxy, path, &[]).header("cache-control"), Some(expected), "{path}");
    }

    let (_, hints) = run_in(proxy.dir(), &["check", "evenkeel.toml"]);
    assert_eq!(hints.matches("lets a CDN").count(), 1, "{hints}");
}
