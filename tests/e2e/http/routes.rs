//! Requests are routed by their canonical form, however they are written.

use evenkeel_testkit::{Client, Config, Origin, WAIT_TIMEOUT, wait_until};

use crate::support::start;

/// A pool for each origin, with the origin's name; `app` gets what matches no route.
fn pools(app: &Origin, others: &[Origin]) -> Config {
    let config = Config::http().target(app);
    others.iter().fold(config, |config, origin| config.add_pool(origin.name(), [origin], ""))
}

/// The name of the origin that responds.
#[track_caller]
fn served_by(client: &mut Client, first_line: &str, host: &str, fields: &str) -> String {
    client.send(format!("{first_line} HTTP/1.1\r\nhost: {host}\r\n{fields}\r\n"));
    let response = client.response(first_line.split(' ').next().unwrap());
    let name = response.header("x-origin").map(str::to_owned);
    name.unwrap_or_else(|| format!("{} {}", response.status, response.status_and_reason().1))
}

#[test]
fn requests_are_routed_by_host_path_method_header_and_query() {
    let app = Origin::start("app");
    let others = ["api", "canary", "writes", "wild", "deep", "search"].map(Origin::start);
    let config = pools(&app, &others)
        .route("path = '/v1/**'", "pool = 'api'")
        .route("path = '/v1/**', header = { x-canary = '1' }", "pool = 'canary'")
        .route("path = '/v1/**', method = ['POST', 'PUT']", "pool = 'writes'")
        .route("host = '*.wild.example'", "pool = 'wild'")
        .route("host = 'deep.wild.example', path = '/x'", "pool = 'deep'")
        .route("query = { q = 'a b' }", "pool = 'search'");
    let proxy = start(config);
    let mut client = Client::connect(proxy.web());
    for (first_line, host, fields, expected) in [
        ("GET /", "a.example", "", "app"),
        ("GET /v1", "a.example", "", "api"),
        ("GET /v1/", "a.example", "", "api"),
        ("GET /v1/a/b?c=d", "a.example:80", "", "api"),
        ("GET /v11", "a.example", "", "app"),
        ("GET /V1/a", "a.example", "", "app"),
        ("GET /v1/a", "a.example", "X-Canary: 1\r\n", "canary"),
        ("GET /v1/a", "a.example", "x-canary: 2\r\n", "api"),
        ("GET /v1/a", "a.example", "x-canary: 2\r\nX-Canary: 1\r\n", "canary"),
        ("POST /v1/a", "a.example", "content-length: 0\r\n", "writes"),
        ("DELETE /v1/a", "a.example", "", "api"),
        ("GET /", "b.wild.example", "", "wild"),
        ("GET /v1/a", "B.Wild.Example:8080", "", "wild"),
        ("GET /", "wild.example", "", "app"),
        ("GET /", "notwild.example", "", "app"),
        ("GET /x", "deep.wild.example", "", "deep"),
        ("GET /x", "deep.wild.example.", "", "deep"),
        ("GET /y", "deep.wild.example", "", "wild"),
        ("GET http://deep.wild.example/x", "deep.wild.example", "", "deep"),
        ("GET /?q=a%20b", "a.example", "", "search"),
        ("GET /?x=1&q=a+b", "a.example", "", "search"),
        ("GET /?q=b", "a.example", "", "app"),
    ] {
        assert_eq!(
            served_by(&mut client, first_line, host, fields),
            expected,
            "{first_line}, {host}, {fields:?}"
        );
    }
}

#[test]
fn rule_01_one_canonical_path_is_matched_logged_and_forwarded() {
    let app = Origin::start("app");
    let [admin] = ["admin"].map(Origin::start);
    let config =
        pools(&app, std::slice::from_ref(&admin)).route("path = '/admin/**'", "pool = 'admin'");
    let proxy = start(config.listener("http.path = 'canonical'").access_log());
    let mut client = Client::connect(proxy.web());
    let canonical = [
        ("/v1/../admin", "admin", "/admin"),
        ("/v1/%2e%2e/admin", "admin", "/admin"),
        ("/v1/%2E./admin/", "admin", "/admin/"),
        ("/./admin/x", "admin", "/admin/x"),
        ("/%61dmin/x", "admin", "/admin/x"),
        ("/admin/../site", "app", "/site"),
        ("/admin/..", "app", "/"),
        ("//admin", "admin", "//admin"),
        ("/admin//x", "admin", "/admin//x"),
        ("/admin%7e", "app", "/admin~"),
        ("/a;b=c", "app", "/a;b=c"),
        ("/a%2fb", "app", "/a%2Fb"),
        ("/Admin", "app", "/Admin"),
        ("/v1/../admin?x=/../y", "admin", "/admin?x=/../y"),
        ("/a?/../admin", "app", "/a?/../admin"),
        ("/a/./b?", "app", "/a/b?"),
    ];
    for (path, pool, forwarded) in canonical {
        assert_eq!(served_by(&mut client, &format!("GET {path}"), "a", ""), pool, "{path}");
        let journal = if pool == "admin" { admin.journal() } else { app.journal() };
        assert_eq!(journal.last().unwrap().path, forwarded, "{path}");
    }
    wait_until("the log", WAIT_TIMEOUT, || proxy.access_log().len() >= canonical.len());
    for (line, (path, pool, forwarded)) in proxy.access_log().iter().zip(canonical) {
        assert_eq!((&line["path"], &line["pool"]), (&forwarded.into(), &pool.into()), "{path}");
        let route = if pool == "admin" { "path=/admin/**".into() } else { serde_json::Value::Null };
        assert_eq!(line["route"], route, "{path}");
    }
    for hostile in [
        "/v1/../../admin",
        "/..",
        "/%2e%2e/admin",
        "/v1/..%2fadmin",
        "/v1/..%5cadmin",
        "/v1/..;/admin",
        "/%00admin",
        "/admin%",
        "/%zzadmin",
        "/v1/%252e%252e/../../admin/../..",
    ] {
        let mut client = Client::connect(proxy.web());
        assert_eq!(
            served_by(&mut client, &format!("GET {hostile}"), "a", ""),
            "400 bad-target",
            "{hostile}"
        );
        client.assert_closed();
    }
    // Some targets would treat these as `/admin`. The requests are otherwise well-formed, so the
    // connection stays open.
    for mistakable in ["/admin%2fx", "/admin%5cx", "/admin;a=b", "/%2561dmin/x"] {
        let response = served_by(&mut client, &format!("GET {mistakable}"), "a", "");
        assert_eq!(response, "400 bad-target", "{mistakable}");
    }
    assert_eq!(app.journal().len() + admin.journal().len(), canonical.len());
}

#[test]
fn path_parameters_are_rejected_only_if_guards_or_destination_differ() {
    let app = Origin::start("app");
    let others = ["admin"].map(Origin::start);
    let config = pools(&app, &others)
        .route("path = '/cart'", "pool = 'app'")
        .route("path = '/shop/**'", "pool = 'app'")
        .route("path = '/private'", "pool = 'app'\ndeny = '127.0.0.0/8'")
        .route("path = '/admin'", "pool = 'admin'");
    let proxy = start(config);
    let mut client = Client::connect(proxy.web());
    for path in ["/cart;jsessionid=1", "/shop;v=2/a", "/shop%2Fa"] {
        assert_eq!(client.get(path).status, 200, "{path}");
    }
    for path in ["/private;jsessionid=1", "/admin;jsessionid=1"] {
        assert_eq!(client.get(path).status_and_reason(), (400, "bad-target"), "{path}");
    }
}

/// Ten thousand routes give the same result as a few: the fast paths agree with the slow one.
#[test]
fn rule_01_ten_thousand_routes_match_like_a_few() {
    let app = Origin::start("app");
    let others = ["api"].map(Origin::start);
    let requests = [
        ("GET /v1/%78", "api.example"),
        ("GET /v1/x", "API.example"),
        ("GET /v1/../v1/x", "api.example:80"),
        ("GET /v2/x", "api.example"),
        ("GET /v1/x", "other.example"),
        ("GET /v1", "api.example."),
    ];
    let mut seen = Vec::new();
    for more in [0, 1, 98, 99, 100, 10_000] {
        let elsewhere = |n: usize| format!("host = 'h{n}.example', path = '/{n}/**'");
        let config = (0..more)
            .fold(pools(&app, &others), |config, n| config.route(elsewhere(n), "pool = 'app'"));
        let proxy = start(config.route("host = 'api.example', path = '/v1/**'", "pool = 'api'"));
        let mut client = Client::connect(proxy.web());
        let responses: Vec<String> =
            requests.iter().map(|(line, host)| served_by(&mut client, line, host, "")).collect();
        seen.push(responses);
    }
    assert_eq!(seen[0], ["api", "api", "api", "app", "app", "api"]);
    assert!(seen.iter().all(|responses| *responses == seen[0]), "{seen:#?}");
}

#[test]
fn routes_can_send_local_responses() {
    let app = Origin::start("app");
    let config = pools(&app, &[])
        .route("path = '/teapot'", r#"respond = { status = 418, body = "short and stout\n" }"#)
        .route("path = '/empty'", "respond = { status = 204 }")
        .route("path = '/same'", "respond = { status = 304 }")
        .route("path = '/old/**'", "redirect = { to = 'https://new.example/', status = 308 }")
        .route("path = '/moved'", "redirect = { to = '/here' }");
    let proxy = start(config);
    let mut client = Client::connect(proxy.web());
    let teapot = client.get("/teapot");
    assert_eq!((teapot.status, teapot.text().as_str()), (418, "short and stout\n"));
    assert_eq!(teapot.header("content-type"), Some("text/plain; charset=utf-8"));
    client.send("HEAD /teapot HTTP/1.1\r\nhost: a\r\n\r\n");
    let head = client.response("HEAD");
    assert_eq!((head.status, head.header("content-length"), head.rest.len()), (418, Some("16"), 0));
    let empty = client.get("/empty");
    assert_eq!((empty.status, empty.header("content-length")), (204, None), "RFC 9110 §8.6");
    assert_eq!(client.get("/same").status, 304);
    for (path, status, to) in [("/old/a/b", 308, "https://new.example/"), ("/moved", 307, "/here")]
    {
        let response = client.get(path);
        assert_eq!((response.status, response.header("location")), (status, Some(to)), "{path}");
        assert!(!response.closes(), "{path}");
    }
    client.assert_usable();
    assert_eq!(app.journal().len(), 1, "only the last one went anywhere");
}

#[test]
fn redirect_keeps_the_path_and_cannot_lead_to_another_host() {
    let app = Origin::start("app");
    let config = pools(&app, &[])
        .route("path = '/s/**'", "redirect = { to = 'https://{host}{path}{query}', status = 308 }")
        .route("path = '/**'", "redirect = { to = '{path}{query}' }");
    let proxy = start(config);
    let mut client = Client::connect(proxy.web());
    for (requested, to) in [
        ("/s/a%20b/?c=d&e", "https://www.test/s/a%20b/?c=d&e"),
        ("/s/x/../%7eb", "https://www.test/s/~b"),
        ("//evil.example/?a", "/evil.example/?a"),
        ("//evil.example/%0d%0aset-cookie:a=b", "/evil.example/%0D%0Aset-cookie:a=b"),
        ("http://www.test//evil.example", "/evil.example"),
    ] {
        client.send(format!("GET {requested} HTTP/1.1\r\nhost: www.test\r\n\r\n"));
        let response = client.response("GET");
        assert_eq!(
            (response.header("location"), response.header("set-cookie")),
            (Some(to), None),
            "{requested}"
        );
    }
    client.send("GET /s/ HTTP/1.0\r\n\r\n");
    assert_eq!(
        client.response("GET").status_and_reason(),
        (400, "missing-host"),
        "there is nothing to lead to"
    );
}

#[test]
fn rule_04_unread_body_of_a_local_response_is_not_parsed_as_a_request() {
    let app = Origin::start("app");
    let proxy =
        start(pools(&app, &[]).route("path = '/no/**'", "respond = { status = 403, body = 'no' }"));
    let hidden = "GET /hidden HTTP/1.1\r\nhost: a\r\n\r\n";
    for framing in ["content-length: 1000\r\n\r\n", "transfer-encoding: chunked\r\n\r\n"] {
        for together in [true, false] {
            let mut client = Client::connect(proxy.web());
            let head = format!("POST /no HTTP/1.1\r\nhost: a\r\n{framing}");
            client.send(if together { format!("{head}{hidden}") } else { head });
            let response = client.response("POST");
            assert_eq!(response.status, 403);
            assert!(response.closes());
            client.send(hidden);
            client.assert_closed();
        }
    }
    // A body that has arrived completely is discarded, and the connection stays open.
    let mut client = Client::connect(proxy.web());
    client.send(
        "POST /no HTTP/1.1\r\nhost: a\r\ncontent-length: 5\r\n\r\nhelloGET /next HTTP/1.1\r\nhost: a\r\n\r\n",
    );
    assert_eq!(client.response("POST").status, 403);
    assert_eq!(client.response("GET").status, 200);
    let paths: Vec<String> = app.journal().entries().into_iter().map(|entry| entry.path).collect();
    assert_eq!(paths, ["/next"]);
}

#[test]
fn each_entry_of_a_list_has_its_own_precedence() {
    let app = Origin::start("app");
    let others = ["list", "single"].map(Origin::start);
    let proxy = start(
        pools(&app, &others)
            .route("host = ['a.test', '*.b.test'], path = ['/x/**', '/x/y/z']", "pool = 'list'")
            .route("host = 'a.test', path = '/x/y/**'", "pool = 'single'")
            .route("path = ['/private', '/admin/**']", "respond.status = 403")
            .route("path = ['~/u/(.+)', '~/users/(.+)']", "redirect.to = '/people/$1'"),
    );
    for (host, path, expected) in [
        ("a.test", "/x", "list"),
        ("c.b.test", "/x/y", "list"),
        ("a.test", "/x/y", "single"),
        ("a.test", "/x/y/z", "list"),
        ("b.test", "/x", "app"),
        ("a.test", "/admin%2Fx", "400 bad-target"),
    ] {
        let client = &mut Client::connect(proxy.web());
        assert_eq!(served_by(client, &format!("GET {path}"), host, ""), expected, "{host}{path}");
    }
    assert_eq!(Client::connect(proxy.web()).get("/users/7").header("location"), Some("/people/7"));
}
