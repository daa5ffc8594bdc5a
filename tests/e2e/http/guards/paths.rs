//! Routes, guards, services and files agree on what a path means.

use evenkeel_testkit::{Client, Config, Origin, TempDir};

use super::helpers::{PASSWORD, USERS, get, with_routes};
use crate::support::start;

#[test]
fn a_path_cannot_climb_out_of_the_route_to_its_pool() {
    let [rest, inner] = ["rest", "inner"].map(Origin::start);
    let config = Config::http().target(&rest).add_pool("inner", [&inner], "");
    let config = config.route("path = '/app/**'", "pool = 'inner'");
    let with_last_route = config.clone().route("path = '/**'", "pool = 'app'");
    let as_received = config.clone().listener("http.path = 'as-received'");

    for proxy in [config, with_last_route, as_received].map(start) {
        for hidden in ["..%2F", "..;/", "..%5C", "..\\", "..%3B/", "%252e%252e/", "..%252F"] {
            let response = get(&proxy, &format!("/app/{hidden}internal"), &[]);
            assert_eq!(response.status_and_reason(), (400, "bad-target"), "{hidden}");
        }
        assert_eq!(get(&proxy, "/app/a%2Fb;c", &[]).status, 200);
    }
    assert_eq!(inner.journal().len(), 3);
}

#[test]
fn the_route_for_other_hosts_is_no_rule_of_a_site() {
    let origin = Origin::start("a");
    let config = Config::http()
        .target(&origin)
        .route("host = 'a.test'", "pool = 'app'")
        .route("path = '/**'", "redirect.to = 'https://{host}'");
    let proxy = start(config);

    let mut client = Client::connect(proxy.web());
    client.send("GET /img/a%2F..%2Fb.png HTTP/1.1\r\nhost: a.test\r\n\r\n");
    assert_eq!(client.response("GET").status, 200);
}

#[test]
fn a_guard_applies_however_its_path_is_written() {
    let origin = Origin::start("a");
    let guard = format!("basic_auth.users = '{USERS}'");
    for (pattern, path) in [
        ("~/privé/.*", "/priv%C3%A9/x"),
        ("/a%5B1%5D/**", "/a[1]/x"),
        ("/büro/**", "/b%C3%BCro"),
        ("~/my files/.*", "/my%20files/x"),
    ] {
        let proxy = start(with_routes(Config::http().target(&origin), &[(pattern, &guard)]));

        assert_eq!(get(&proxy, path, &[]).status, 401, "{pattern}");
        assert_eq!(get(&proxy, path, &[PASSWORD]).status, 200, "{pattern}");
    }
}

#[test]
fn a_rewrite_reads_its_path_like_the_route() {
    let origin = Origin::start("a");
    for rewrite in
        ["rewrite.strip_prefix = '/büro'", "rewrite.regex = { match = '^/büro(/.*)', to = '$1' }"]
    {
        let proxy = start(with_routes(Config::http().target(&origin), &[("/büro/**", rewrite)]));
        get(&proxy, "/b%C3%BCro/x", &[]);
        assert_eq!(origin.journal().last().unwrap().path, "/x", "{rewrite}");
    }
}

#[test]
fn a_service_decides_about_every_reading_of_a_path() {
    let origin = Origin::start("a");
    let site = TempDir::new();
    std::fs::create_dir(site.path().join("private")).unwrap();
    site.write("private/x", "secret");

    for (guard, denied) in [
        ("forward_auth", "x-forwarded-uri = '~/(private|@me)/.*'"),
        ("forward_auth", "x-original-url = '~http://admin.test/(private|@me)/.*'"),
        ("external", "x-forwarded-uri = '~/(private|@me)/.*'"),
    ] {
        let service = Config::http().route(format!("header.{denied}"), "respond.status = 403");
        let service = service.route("path = '/**'", "respond.status = 200");
        let service = start(service.listener("http.trust_forwarded = ['127.0.0.0/8']"));
        let keys = format!(
            "{guard}.pool = 'auth'\nfiles.root = {:?}\n\
             headers.request.set.x-original-url = 'http://{{host}}{{path}}{{query}}'",
            site.path()
        );
        let config = Config::http().target(&origin).add_pool("auth", [service.web()], "");
        let proxy = start(with_routes(config, &[("/**", &keys)]));

        for path in [
            "/private/x",
            "//private/x",
            "//private/x?//private/x",
            "/private%2Fx",
            "/private;a/x",
            "/%2570rivate/x",
            "/a/%252e%252e/private/x",
            "/%40me/x",
        ] {
            assert_eq!(get(&proxy, path, &[]).status, 403, "{guard} {denied} {path}");
        }
        assert_eq!(get(&proxy, "//public/a%2Fb;c", &[]).status, 200);
    }
}

#[test]
fn a_guarded_file_is_not_served_as_an_index_or_a_fallback() {
    let site = TempDir::new();
    site.write("index.html", "secret");
    let open = format!("files = {{ root = {:?}, fallback = '/index.html' }}", site.path());
    let guarded = format!("{open}\nallow = []");

    let proxy =
        start(Config::http().route(r"path = '~.*\.html'", &guarded).route("path = '/**'", &open));
    for path in ["/", "/missing"] {
        assert_eq!(get(&proxy, path, &[]).status_and_reason(), (403, "file-forbidden"));
    }

    // An exception to a guard is meant to be open.
    proxy.reload(
        Config::http().route("path = '/**'", &guarded).route("path = ['/', '/login']", &open),
    );
    for path in ["/", "/login"] {
        assert_eq!(get(&proxy, path, &[]).status, 200);
    }
}
