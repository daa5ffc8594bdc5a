//! What routes change in requests and responses, over HTTP/1.1 and HTTP/2 alike.

use std::collections::BTreeMap;

use evenkeel_testkit::{
    Client, Config, Evenkeel, HangPoint, Load, LoadPlan, Origin, WAIT_TIMEOUT, need, wait_until,
};

use crate::real::helpers::run_ok;
use crate::support::start;

/// A response, with its headers by lower-case names.
pub(crate) struct CurlResponse {
    pub(crate) status: u16,
    headers: BTreeMap<String, Vec<String>>,
    pub(crate) body: String,
}

impl CurlResponse {
    pub(crate) fn body(&self) -> &str {
        &self.body
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers(name).first().map(String::as_str)
    }

    pub(crate) fn headers(&self, name: &str) -> &[String] {
        self.headers.get(name).map_or(&[], Vec::as_slice)
    }
}

/// The responses over HTTP/1.1 and over HTTP/2.
#[track_caller]
pub(crate) fn curl_both_versions(proxy: &Evenkeel, path: &str, args: &[&str]) -> [CurlResponse; 2] {
    ["--http1.1", HTTP2].map(|version| curl_with(version, proxy, path, args))
}

/// curl's option for HTTP/2 without TLS.
pub(crate) const HTTP2: &str = "--http2-prior-knowledge";

/// The response over the version that this option of curl selects.
#[track_caller]
pub(crate) fn curl_with(
    version: &str,
    proxy: &Evenkeel,
    path: &str,
    args: &[&str],
) -> CurlResponse {
    let url = format!("http://{}{path}", proxy.web());
    let output = run_ok("curl", &[&["-sS", "-i", "--path-as-is", version], args, &[&url]].concat());
    let (head, body) = output.split_once("\r\n\r\n").unwrap_or((&output, ""));
    let mut headers = BTreeMap::<String, Vec<String>>::new();
    for (name, value) in head.lines().skip(1).filter_map(|line| line.split_once(": ")) {
        headers.entry(name.to_lowercase()).or_default().push(value.to_owned());
    }
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    CurlResponse {
        status: status.unwrap_or_else(|| panic!("{output}")),
        headers,
        body: body.to_owned(),
    }
}

/// Listens with HTTP/2, too.
pub(crate) fn start_with_h2c(config: Config) -> Evenkeel {
    start(config.listener("http.h2c = true"))
}

#[test]
#[ignore = "needs curl"]
fn headers_are_set_added_and_removed_in_requests_and_responses() {
    need!("curl");
    let origin = Origin::start("a");
    origin.set(|behaviour| behaviour.headers = vec![("X-Powered-By".into(), "tea".into())]);
    let request = "set = { x-client = '{client_ip}', x-url = '{scheme}://{host}{path}{query}', x-id = '{request_id}' }, \
                   remove = 'x-secret'";
    let response =
        "set = { x-frame-options = 'DENY', x-id = '{request_id}' }, remove = ['x-powered-by']";
    let rules = format!("headers = {{ request = {{ {request} }}, response = {{ {response} }} }}");
    let proxy = start_with_h2c(
        Config::http()
            .target(&origin)
            .route("path = '/a/**'", format!("pool = 'app'\n{rules}"))
            .route(
                "path = '/own'",
                format!("respond = {{ status = 200, body = 'x-secret: kept' }}\n{rules}"),
            ),
    );
    let forged = ["-H", "x-secret: 1", "-H", "x-client: forged", "-H", "host: h.example:80"];
    let responses = curl_both_versions(&proxy, "/a/%62?c=d", &forged);
    for (received, seen) in responses.iter().zip(origin.journal().take()) {
        assert_eq!((received.status, received.header("x-frame-options")), (200, Some("DENY")));
        assert_eq!(
            (received.header("x-powered-by"), received.header("x-origin")),
            (None, Some("a"))
        );
        assert_eq!((seen.header("x-client"), seen.header("x-secret")), (Some("127.0.0.1"), None));
        assert_eq!(seen.header("x-url"), Some("http://h.example/a/b?c=d"));
        assert_eq!(seen.header("x-id").map(str::len), Some(32));
        assert_eq!(seen.header("x-id"), received.header("x-id"));
    }
    for received in curl_both_versions(&proxy, "/own", &["-H", "x-request-id: mine"]) {
        assert_eq!(
            (received.header("x-id"), received.header("x-frame-options")),
            (Some("mine"), Some("DENY"))
        );
        assert_eq!(received.body, "x-secret: kept");
    }
    for received in curl_both_versions(&proxy, "/else", &[]) {
        assert_eq!(
            (received.header("x-powered-by"), received.header("x-frame-options")),
            (Some("tea"), None)
        );
    }
}

#[test]
#[ignore = "needs curl"]
fn urls_are_rewritten_for_targets_and_redirects_use_what_was_matched() {
    need!("curl");
    let origin = Origin::start("a");
    let rewrite = "strip_prefix = '/v1', regex = { match = '^/u/(\\d+)', to = '/users/$1' }, add_prefix = '/app', \
                   host = 'app.internal', query = { set = { who = '{client_ip}' }, remove = 'utm' }";
    let proxy = start_with_h2c(
        Config::http()
            .target(&origin)
            .route("path = '/v1/**'", format!("pool = 'app'\nrewrite = {{ {rewrite} }}"))
            .route(
                "path = '~/blog/(\\d+)/(?<page>[a-z]+)'",
                "redirect = { to = 'https://{host}/articles/${page}?year=$1', status = 301 }",
            ),
    );
    let responses = curl_both_versions(&proxy, "/v1/u/7/x?a=1&utm=2", &["-H", "host: h.example"]);
    for (response, seen) in responses.iter().zip(origin.journal().take()) {
        assert_eq!((response.status, &*seen.path), (200, "/app/users/7/x?a=1&who=127.0.0.1"));
        assert_eq!(seen.header("host"), Some("app.internal"));
        assert_eq!(seen.header("x-forwarded-host"), Some("h.example"));
    }
    for response in curl_both_versions(&proxy, "/blog/2024/tea", &["-H", "host: h.example"]) {
        assert_eq!(
            (response.status, response.header("location")),
            (301, Some("https://h.example/articles/tea?year=2024"))
        );
    }
}

#[test]
#[ignore = "needs curl"]
fn routes_match_regexes_and_cookies_and_explicit_order_wins() {
    need!("curl");
    let origin = Origin::start("a");
    let teapot = |status: u16| format!("respond = {{ status = {status} }}");
    let proxy = start_with_h2c(
        Config::http()
            .target(&origin)
            .route("host = '~(api|www)\\d\\.example'", teapot(201))
            .route("path = '~/users/\\d+'", teapot(202))
            .route("path = '/users/**'", teapot(203))
            .route("cookie = { beta = '~[12]' }", teapot(206))
            .route("header = { x-a = '~b+' }", teapot(207))
            .route("path = '/users/down/**'", format!("order = 1\n{}", teapot(503)))
            .route("host = 'api1.example', path = '/users/down/x'", teapot(208)),
    );
    for (path, fields, status) in [
        ("/", &["-H", "host: API1.example"][..], 201),
        ("/", &["-H", "host: api.example"], 200),
        ("//users//7", &[], 202),
        ("/users/7a", &[], 203),
        ("/", &["-H", "cookie: a=b; beta=2"], 206),
        ("/", &["-H", "cookie: a=b; beta=3"], 200),
        ("/", &["-H", "x-a: c", "-H", "x-a: bb"], 207),
        ("/users/down/x", &["-H", "host: api1.example"], 503),
    ] {
        assert_eq!(
            curl_both_versions(&proxy, path, fields).map(|response| response.status),
            [status; 2],
            "{path} {fields:?}"
        );
    }
}

#[test]
#[ignore = "needs curl"]
fn split_distributes_requests_and_keeps_clients_sticky() {
    need!("curl");
    let [old, new] = ["old", "new"].map(Origin::start);
    let split = "split = { app = 60, new = 40 }";
    let proxy = start_with_h2c(
        Config::http()
            .target(&old)
            .add_pool("new", [&new], "")
            .route("path = '/any'", split)
            .route("path = '/same'", format!("{split}\nsplit_by = 'cookie:user'")),
    );
    let mut client = Client::connect(proxy.web());
    for _ in 0..700 {
        assert_eq!(client.get("/any").status, 200);
    }
    let shares = (old.journal().take().len(), new.journal().take().len());
    assert!(shares.0 > shares.1 && shares.1 > 70, "{shares:?}");
    for user in 0..6 {
        let cookie = format!("cookie: user={user}");
        let responses = [0, 1].map(|_| curl_both_versions(&proxy, "/same", &["-H", &cookie]));
        let served: Vec<_> =
            responses.iter().flatten().map(|response| response.header("x-origin")).collect();
        assert!(
            served.iter().all(|origin| origin.is_some() && *origin == served[0]),
            "{user}: {served:?}"
        );
    }
    assert!(!old.journal().is_empty() && !new.journal().is_empty(), "all users are in one pool");
}

#[test]
#[ignore = "needs curl"]
fn cors_headers_and_preflights_follow_the_policy() {
    need!("curl");
    let origin = Origin::start("a");
    origin.set(|behaviour| {
        behaviour.headers = vec![("Access-Control-Allow-Origin".into(), "https://old.test".into())];
    });
    let cors =
        "cors = { origins = ['https://*.app.test'], credentials = true }\nsecurity_headers = true";
    let proxy = start_with_h2c(
        Config::http().target(&origin).route("path = '/api/**'", format!("pool = 'app'\n{cors}")),
    );
    let site = ["-H", "origin: https://www.app.test"];
    let request =
        [&site[..], &["-X", "OPTIONS", "-H", "access-control-request-method: PUT"]].concat();
    for response in curl_both_versions(&proxy, "/api/x", &request) {
        assert_eq!(
            (response.status, response.header("access-control-allow-methods")),
            (204, Some("PUT"))
        );
        assert_eq!(response.header("access-control-allow-origin"), Some("https://www.app.test"));
    }
    assert!(origin.journal().is_empty(), "the target was asked");
    for response in curl_both_versions(&proxy, "/api/x", &site) {
        assert_eq!(response.headers["access-control-allow-origin"], ["https://www.app.test"]);
        assert_eq!(
            (response.status, response.header("x-content-type-options")),
            (200, Some("nosniff"))
        );
    }
    for response in curl_both_versions(&proxy, "/api/x", &["-H", "origin: https://evil.test"]) {
        assert_eq!((response.status, response.header("access-control-allow-origin")), (200, None));
    }
}

#[test]
#[ignore = "needs curl"]
fn listener_policies_apply_to_all_responses_unless_a_route_overrides_them() {
    need!("curl");
    let origin = Origin::start("a");
    let own = "pool = 'app'\ncors = false\nsecurity_headers = false\nheaders.response.set = { x-by = 'route' }";
    let proxy = start_with_h2c(
        Config::http()
            .without_default_pool()
            .target(&origin)
            .listener("cors = true\nsecurity_headers = true")
            .listener(
                "headers.request.set = { x-path = '{path}' }\nheaders.response.set = { x-by = 'listener' }",
            )
            .route("path = '/plain'", "pool = 'app'")
            .route("path = '/own'", own)
            .route("path = '/less'", "pool = 'app'\nheaders.response.remove = 'x-by'")
            .route(
                "path = '/more'",
                "pool = 'app'\nheaders.response.add = { x-by = 'route' }\nmax_body_bytes = 1",
            ),
    );
    for (path, status, by, has_rest) in [
        ("/plain", 200, &["listener"][..], true),
        ("/own", 200, &["route"], false),
        ("/less", 200, &[], true),
        ("/more", 200, &["listener", "route"], true),
        ("/nowhere", 404, &["listener"], true),
    ] {
        for response in curl_both_versions(&proxy, path, &["-H", "origin: https://a.test"]) {
            let rest = ["access-control-allow-origin", "x-frame-options"]
                .map(|name| response.header(name).is_some());
            assert_eq!((response.status, rest), (status, [has_rest; 2]), "{path}");
            assert_eq!(response.headers("x-by"), by, "{path}");
        }
        assert!(origin.journal().take().iter().all(|seen| seen.header("x-path") == Some(path)));
    }
    // Without these headers, a script would not learn why its upload has failed.
    let mut client = Client::connect(proxy.web());
    client.send(
        "POST /more HTTP/1.1\r\nhost: a\r\norigin: https://a.test\r\ncontent-length: 2\r\n\r\nhi",
    );
    let rejected = client.response("POST");
    assert_eq!((rejected.status, rejected.header("access-control-allow-origin")), (413, Some("*")));
}

/// Routes without policies take a shortcut.
#[test]
fn policies_that_change_nothing_give_the_same_bytes_as_none() {
    let origin = Origin::start("a");
    let idle = "pool = 'app'\nrewrite = { strip_prefix = '/none', query.remove = 'none' }\ndeny = '192.0.2.1'\n\
                headers = { request.remove = 'x-none', response.remove = 'x-none' }\nrate_limit.rate = '1000/s'";
    // By default, a rule that reads the path would make it canonical.
    let config = Config::http().listener("http.path = 'canonical'").target(&origin);
    let proxy = start(&config);
    let exchange = |request: &str| {
        let mut client = Client::connect(proxy.web());
        client.send(request);
        let mut response = client.response(request.split(' ').next().unwrap());
        response.headers.retain(|(name, _)| !name.eq_ignore_ascii_case("date"));
        let seen = origin.journal().last().unwrap();
        let head = seen.head.unwrap();
        (
            head.first_line.clone(),
            head.headers.clone(),
            seen.body_hash,
            response.status,
            response.headers,
            response.body,
        )
    };
    let requests = [
        "GET / HTTP/1.0\r\n\r\n",
        "GET //a/../%7eb%2fc?x=%zz&&y HTTP/1.1\r\nHost: a:1\r\nX-A: 1\r\nx-a:\r\nConnection: x-b\r\nx-b: 2\r\n\r\n",
        "HEAD http://a? HTTP/1.1\r\nhost: a\r\n\r\n",
        "OPTIONS * HTTP/1.1\r\nhost: a\r\nmax-forwards: 3\r\n\r\n",
        "POST /nonesuch HTTP/1.1\r\nhost: a\r\ncontent-length: 11\r\n\r\nx-none: 1\r\n",
        "PUT / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n",
    ];
    let fast = requests.map(exchange);
    proxy.reload(config.without_default_pool().route("", idle));
    assert_eq!(requests.map(exchange), fast);
    assert_eq!(origin.journal().len(), 2 * requests.len());
}

#[test]
#[ignore = "needs curl"]
fn request_to_a_hanging_target_is_hedged() {
    need!("curl");
    let [a, b] = ["a", "b"].map(Origin::start);
    let hedged =
        "algorithm = 'first'\npassive = false\nretry = { hedge = true, budget_percent = 100 }";
    let proxy = start_with_h2c(Config::http().targets([&a, &b]).pool(hedged));
    let load = Load::start(proxy.web(), LoadPlan::default());
    let after = || proxy.admin.metric("evenkeel_pool_hedge_after_seconds", &[]);
    wait_until("the usual time to be known", WAIT_TIMEOUT, || after() > 0.0);
    load.stop();
    a.set(|origin| origin.hang = Some(HangPoint::Respond));
    assert!(
        curl_both_versions(&proxy, "/", &[])
            .iter()
            .all(|response| response.header("x-origin") == Some("b"))
    );
}

#[test]
#[ignore = "needs curl"]
fn underscores_in_header_names_do_not_bypass_rules() {
    need!("curl");
    let origin = Origin::start("a");
    let rules = "headers.request = { remove = 'x-user', set = { x-role = 'guest' } }";
    let proxy = start_with_h2c(Config::http().target(&origin).listener(rules));
    curl_both_versions(
        &proxy,
        "/",
        &["-H", "X_User: root", "-H", "x_role: admin", "-H", "x_else: 1"],
    );
    let requests = origin.journal().take();
    assert_eq!(requests.len(), 2);
    for seen in requests {
        let values = ["x_user", "x_role", "x-role", "x_else"].map(|name| seen.header(name));
        assert_eq!(values, [None, None, Some("guest"), Some("1")]);
    }
}

#[test]
#[ignore = "needs curl"]
fn listener_responds_to_preflights_that_match_no_route() {
    need!("curl");
    let origin = Origin::start("a");
    let config = Config::http().without_default_pool().target(&origin).listener("cors = true");
    let proxy = start_with_h2c(config.route("method = 'POST'", "pool = 'app'"));
    let preflight = [
        "-X",
        "OPTIONS",
        "-H",
        "origin: https://a.test",
        "-H",
        "access-control-request-method: POST",
    ];
    for response in curl_both_versions(&proxy, "/", &preflight) {
        assert_eq!(
            (response.status, response.header("access-control-allow-methods")),
            (204, Some("POST"))
        );
    }
}
