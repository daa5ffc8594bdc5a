//! What is counted per route, over HTTP/1.1 and HTTP/2 alike.

use std::time::Duration;

use evenkeel_admin_api::RouteFigures;
use evenkeel_testkit::{Config, Origin, WAIT_TIMEOUT, need, wait_until};

use crate::real::helpers::run_ok;
use crate::real::http::filters::{curl_both_versions, start_with_h2c};
use crate::support::{binary, start};

#[test]
#[ignore = "needs curl"]
fn status_api_and_metrics_show_per_route_stats() {
    need!("curl");
    let origin = Origin::start("a");
    origin.set(|behaviour| behaviour.delay_head = Duration::from_millis(20));
    let proxy = start_with_h2c(
        Config::http()
            .target(&origin)
            .route(
                "path = '/buy'",
                "name = 'shop'\npool = 'app'\nrate_limit = { rate = '1/h', burst = 3 }",
            )
            .route("path = '/down'", "respond = { status = 503 }"),
    );
    curl_both_versions(&proxy, "/buy", &[]);
    proxy.admin.set_route("web", "new", r#"{"when": {"path": "/new"}, "pool": "app"}"#);
    for path in ["/buy", "/down", "/else"] {
        curl_both_versions(&proxy, path, &[]);
    }
    let stats = || proxy.admin.read::<Vec<RouteFigures>>("/api/v1/routes");
    wait_until("all to be counted", WAIT_TIMEOUT, || {
        stats().iter().map(|one| one.latency.count).sum::<u64>() == 8
    });
    wait_until("latencies to include the target's", WAIT_TIMEOUT, || {
        stats()[3].latency.mean_us >= 20_000
    });

    let page = run_ok(binary(), &["status", "routes", "--api", &proxy.admin.addr().to_string()]);
    let rows: Vec<_> = page
        .lines()
        .map(|line| line.split_whitespace().take(7).collect::<Vec<_>>().join(" "))
        .collect();
    let expected = [
        "LISTENER ROUTE REQUESTS 2XX 3XX 4XX 5XX",
        "web shop 4 3 0 1 0",
        "web path=/down 2 0 0 0 2",
        "web new 0 0 0 0 0",
        "web default 2 2 0 0 0",
    ];
    assert_eq!(rows, expected);
    let shop = "route=\"shop\"";
    assert_eq!(proxy.admin.metric("evenkeel_route_requests_total", &[shop]), 4.0);
    assert_eq!(proxy.admin.metric("evenkeel_route_answers_total", &[shop, "class=\"4xx\""]), 1.0);
    assert_eq!(
        proxy.admin.metric("evenkeel_route_latency_seconds_bucket", &[shop, "le=\"+Inf\""]),
        4.0
    );
}

#[test]
#[ignore = "needs curl"]
fn metrics_show_neither_idle_routes_nor_secrets_in_conditions() {
    need!("curl");
    let origin = Origin::start("a");
    let proxy = start_with_h2c(
        Config::http()
            .target(&origin)
            .route("header = { x-key = 's3cret' }", "pool = 'app'")
            .route("cookie = { key = 's3cret' }", "pool = 'app'")
            .route("query = { key = 's3cret' }", "pool = 'app'")
            .route("query = { staff = 's3cret' }", "name = 'staff'\npool = 'app'")
            .route("path = '/unvisited'", "pool = 'app'"),
    );
    curl_both_versions(&proxy, "/", &["-H", "x-key: s3cret"]);
    curl_both_versions(&proxy, "/", &["-H", "cookie: key=s3cret"]);
    curl_both_versions(&proxy, "/?key=s3cret", &[]);
    curl_both_versions(&proxy, "/?staff=s3cret", &[]);
    let counted = |route| proxy.admin.metric("evenkeel_route_requests_total", &[route]);
    wait_until("all to be counted", WAIT_TIMEOUT, || {
        ["route=\"other\"", "route=\"staff\""].map(counted) == [6.0, 2.0]
    });
    let response = proxy.admin.request("GET", "/metrics", "");
    let page = response.text();
    assert!(!page.contains("s3cret") && !page.contains("unvisited"), "{page}");
}

#[test]
#[ignore = "needs curl"]
fn a_route_of_the_api_serves_and_is_logged_with_chosen_headers() {
    need!("curl");
    let origin = Origin::start("a");
    let config =
        Config::http().target(&origin).listener("http.h2c = true").access_log().to_string();
    let proxy = start(
        config.replace("[access_log]", "[access_log]\nheaders = ['x-tenant', 'authorization']"),
    );
    proxy.admin.set_route(
        "web",
        "new",
        r#"{"when": {"path": "/new"}, "respond": {"status": 418}}"#,
    );
    let responses = curl_both_versions(
        &proxy,
        "/new",
        &["-H", "x-tenant: blue", "-H", "authorization: secret"],
    );
    assert_eq!(responses.map(|response| response.status), [418; 2]);
    wait_until("both to be logged", WAIT_TIMEOUT, || proxy.access_log().len() == 2);
    for line in proxy.access_log() {
        assert!(
            line["header_x_tenant"] == "blue" && line["header_authorization"] == "redacted",
            "{line}"
        );
    }
}
