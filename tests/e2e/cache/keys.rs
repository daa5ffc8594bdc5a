//! What a reload does to each key.

use super::*;

/// A key, the lines without and with it, and the fields of two requests. Only with the key does the second
/// get the response to the first.
type Case = (&'static str, [&'static str; 2], [&'static [&'static str]; 2]);

const ON: &str = "cache = true";
const TTL: &str = "cache.ttl = '1h'";

#[rustfmt::skip]
const CASES: [Case; 13] = [
    ("listener.NAME.route.cache", ["cache = false", ON], [&[FRESH], &[]]),
    ("listener.NAME.route.cache.ttl", [ON, TTL], [&[], &[]]),
    ("listener.NAME.route.cache.ttl_statuses", [TTL, "cache = { ttl = '1h', ttl_statuses = [302] }"], [&["x-status: 302"], &[]]),
    ("listener.NAME.route.cache.stale_while_revalidate", [ON, "cache.stale_while_revalidate = '1h'"], [&[EXPIRED], &[]]),
    ("listener.NAME.route.cache.stale_if_error", [ON, "cache.stale_if_error = '1h'"], [&[EXPIRED], &["x-status: 500"]]),
    ("listener.NAME.route.cache.session_cookies", [TTL, "cache = { ttl = '1h', session_cookies = 'id*' }"], [&[], &["cookie: ga=id"]]),
    ("listener.NAME.route.cache.max_bytes", ["cache.max_bytes = 9", "cache.max_bytes = 10"], [&[FRESH], &[]]),
    ("listener.NAME.route.cache.store_despite", [ON, "cache.store_despite = 'credentials'"], [&[FRESH, "x-api-key: a"], &[]]),
    ("cookie", [TTL, "cache = { ttl = '1h', store_despite = 'cookie' }"], [&["cookie: a=1"], &[]]),
    ("set-cookie", [ON, "cache.store_despite = 'set-cookie'"], [&[FRESH, "x-field: set-cookie: a=1"], &[]]),
    ("cache-control", [TTL, "cache = { ttl = '1h', store_despite = 'cache-control' }"], [&["re-cache-control: private"], &[]]),
    ("cache.memory", ["cache = true\n[cache]\nmemory = '1MiB'", ON], [&[FRESH, "x-bytes: 200000"], &[]]),
    (
        "listener.NAME.route.cache.ignore_headers",
        ["cache = true\nheaders.request.set.x-b = '{header:x-a}'", "cache.ignore_headers = 'X-B'\nheaders.request.set.x-b = '{header:x-a}'"],
        [&[FRESH, "x-a: 1"], &["x-a: 2"]],
    ),
];

#[test]
fn a_reload_applies_every_key() {
    let app = app();
    let proxy = start(config(&app, ""));
    for (key, settings, requests) in CASES {
        for (lines, is_shared) in settings.into_iter().zip([false, true]) {
            proxy.reload(config(&app, lines));
            let [first, second] =
                requests.map(|fields| get(&proxy, &format!("/{key}/{is_shared}"), fields));
            assert_eq!(first.header("number") == second.header("number"), is_shared, "{lines}");
            assert_eq!(second.header("set-cookie"), None);
        }
    }

    let key = "listener.NAME.route.cache.ignore_query";
    proxy.reload(config(
        &app,
        "cache = { ttl = '1h', ignore_query = ['utm_*', 'id'], session_cookies = 'wp_*' }",
    ));
    assert_eq!(get(&proxy, "/?utm_a=1&ids=2&id", &[]).header("saw"), Some("/?ids=2"), "{key}");
    assert!(is_hit(&proxy, "/?ids=2&utm_b=3", &[]), "{key}");
    for cookie in ["cookie: a=1; wp_user=2", "cookie: a=1\r\ncookie: wp.user=2", "cookie: %77p_=1"]
    {
        assert_eq!(status(&get(&proxy, "/?ids=2", &[cookie])), "fwd=bypass; detail=session-cookie");
    }

    let key = "listener.NAME.route.cache.bypass_query";
    proxy.reload(config(&app, "cache.bypass_query = 'preview'"));
    assert_eq!(
        status(&get(&proxy, "/?a&preview=1", &[FRESH])),
        "fwd=bypass; detail=query",
        "{key}"
    );
    assert_eq!(status(&get(&proxy, "/?a=preview", &[FRESH])), "fwd=uri-miss; stored", "{key}");

    let key = "listener.NAME.route.cache.purge_from";
    proxy.reload(config(&app, "cache.purge_from = '192.0.2.0/24'"));
    assert_eq!(send(&proxy, "PURGE /", &[]).response("PURGE").status, 403, "{key}");

    let key = "listener.NAME.route.cache.wait";
    let target = ManualTarget::start();
    proxy.reload(config(&target.server, "cache.wait = '10ms'\ntimeouts.response = '3s'"));
    let clients = [(); 2].map(|()| send(&proxy, "GET /", &[]));
    let _fetches = [target.next(), target.next()];
    assert!(!clients.iter().any(Client::is_readable), "{key}");
}

#[test]
fn removing_an_override_removes_what_it_has_stored() {
    let app = app();
    let proxy = start(config(&app, "cache = { ttl = '1h', store_despite = 'cache-control' }"));
    get(&proxy, "/", &["re-cache-control: private"]);

    proxy.reload(config(&app, TTL));
    assert!(!is_hit(&proxy, "/", &[]));
}
