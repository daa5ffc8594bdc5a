//! What clients get of a stored response.

use evenkeel_testkit::{TempDir, need};

use super::*;
use crate::real::helpers::run_with;

#[test]
fn conditions_ranges_and_head_are_served_from_the_stored_response() {
    let app = app();
    let proxy = start(config(&app, "cache = true"));
    let date = "Thu, 20 Nov 2025 05:46:00 GMT";
    let first = get(
        &proxy,
        "/",
        &[FRESH, "re-etag: \"a\"", &format!("re-last-modified: {date}"), "if-none-match: \"a\""],
    );
    assert_eq!((first.status, first.header("saw-if-none-match")), (304, None));

    for (field, code, body) in [
        ("if-none-match: \"b\", W/\"a\"", 304, ""),
        (&format!("if-modified-since: {date}"), 304, ""),
        ("if-none-match: \"b\"", 200, "0123456789"),
        ("range: bytes=2-4", 206, "234"),
        ("range: bytes=-2\r\nif-range: \"a\"", 206, "89"),
        ("range: bytes=-2\r\nif-range: \"b\"", 200, "0123456789"),
        ("range: bytes=10-", 416, ""),
        ("cache-control: no-cache", 200, "0123456789"),
    ] {
        let response = get(&proxy, "/", &[field]);
        assert_eq!(
            (response.status, &*response.text(), &*status(&response)),
            (code, body, "hit"),
            "{field}"
        );
    }

    let mut client = send(&proxy, "HEAD /", &[]);
    assert_eq!(client.response("HEAD").header("content-length"), Some("10"));
    client.send("GET / HTTP/1.0\r\nhost: a.test\r\n\r\n");
    let last = client.response("GET");
    assert!(last.closes() && last.header("number") == Some("1") && last.header("age").is_some());
}

#[test]
fn a_first_range_is_forwarded_and_the_whole_is_fetched_only_if_it_fits() {
    for (total, detail) in [(10, "partial"), (1 << 30, "too-large")] {
        let target = ManualTarget::start();
        let proxy = start(config(&target.server, "cache.ttl = '1h'"));
        let mut client = send(&proxy, "GET /", &["range: bytes=0-1"]);
        let mut fetch = target.next();
        assert_eq!(fetch.request.header("range"), Some("bytes=0-1"));

        fetch.write(&format!("HTTP/1.1 206 X\r\nconnection: close\r\ncontent-range: bytes 0-1/{total}\r\ncontent-length: 2\r\n\r\n01"));
        assert_eq!(status(&client.response("GET")), format!("fwd=uri-miss; detail={detail}"));

        let _second = (total > 10).then(|| send(&proxy, "GET /", &["range: bytes=2-3"]));
        assert_eq!(target.next().request.header("range").is_some(), total > 10);
    }
}

#[test]
fn a_304_renews_a_response_and_its_cookie_reaches_only_its_client() {
    let app = app();
    let proxy = start(config(&app, "cache = true"));
    for (path, field, is_kept) in
        [("/a", "re-x-new: 1", true), ("/b", "x-field: set-cookie: a=1", false)]
    {
        get(&proxy, path, &[EXPIRED, "re-etag: \"a\""]);
        let response = get(&proxy, path, &[FRESH, "x-status: 304", field]);
        assert_eq!((response.status, response.text()), (200, digits(10)));
        assert_eq!(response.header("saw-if-none-match"), Some("\"a\""));
        assert_eq!(response.header("set-cookie").is_some(), !is_kept);

        let next = get(&proxy, path, &[]);
        assert_eq!((status(&next) == "hit", next.header("set-cookie")), (is_kept, None));
    }
}

#[test]
fn a_compressed_form_is_stored_and_only_sent_to_clients_that_accept_it() {
    need!("gzip");
    let app = app();
    let proxy = start(config(&app, "cache = true\ncompress = true"));
    let fields = [
        FRESH,
        "x-bytes: 200000",
        "re-content-type: text/html",
        "re-etag: \"a\"",
        "accept-encoding: gzip",
    ];

    // Only the stored form has a length.
    wait_until("the stored form", WAIT_TIMEOUT, || {
        let response = get(&proxy, "/", &fields);
        assert!(run_with("gzip", &["-d"], &response.body).stdout == digits(200_000).as_bytes());
        assert_eq!(
            ["etag", "vary"].map(|name| response.header(name).unwrap()),
            ["W/\"a\"", "accept-encoding"]
        );
        response.header("content-length").is_some()
    });

    let plain = get(&proxy, "/", &[]);
    assert!(plain.text() == digits(200_000) && plain.header("vary").is_some());
    assert_eq!(get(&proxy, "/", &["accept-encoding: gzip", "range: bytes=1-2"]).text(), "12");
    assert_eq!(get(&proxy, "/", &["accept-encoding: gzip", "if-none-match: W/\"a\""]).status, 304);
    assert_eq!(plain.header("number"), Some("1"));

    get(&proxy, "/own", &[FRESH, "accept-encoding: gzip", "re-content-encoding: gzip"]);
    assert_eq!(get(&proxy, "/own", &[FRESH]).header("content-encoding"), None);
}

#[test]
fn response_filters_apply_to_each_client_of_a_stored_response() {
    let app = app();
    let files = TempDir::new();
    let page = files.write("404.html", "our page");
    let lines = format!(
        "cache = true\ncors.origins = ['https://*.test']\nrewrite.add_prefix = '/in'\nrewrite_response = true\n\
         errors = {{ replace = true, pages.404 = '{}' }}",
        page.display()
    );
    let proxy = start(
        config(&app, &lines).pool("affinity.by = 'cookie'").listener("http.request_id = true"),
    );

    let [first, second] = ["https://b.test", "https://c.test"].map(|origin| {
        let response = get(
            &proxy,
            "/",
            &[FRESH, "x-status: 404", "re-location: /in/x", &format!("origin: {origin}")],
        );
        assert_eq!(response.header("access-control-allow-origin"), Some(origin));
        assert_eq!(response.header("location"), Some("/x"));
        response
    });
    assert_ne!(first.header("x-request-id"), second.header("x-request-id"));
    let cookie = first.header("set-cookie").unwrap();
    assert_eq!(second.header("set-cookie"), Some(cookie), "a hit binds its client too");
    let bound = get(&proxy, "/", &[&format!("cookie: {}", cookie.split(';').next().unwrap())]);
    assert_eq!((&*status(&bound), bound.header("set-cookie")), ("hit", None));

    let replaced = get(&proxy, "/", &["accept: text/html"]);
    assert_eq!([replaced.text(), status(&replaced)], ["our page", "hit"]);
}
