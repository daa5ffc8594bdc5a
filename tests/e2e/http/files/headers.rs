//! Header rules by status.

use evenkeel_testkit::{Config, Origin};

use super::helpers::{Site, get, request};
use crate::support::{run_in, start};

const FOR_A_YEAR: &str = "headers.response.by_status = [{ status = '200-299,304', set.cache-control = 'max-age=31536000' }]";

#[test]
fn only_a_served_file_is_cached_for_a_year() {
    let site = Site::with(&["a.html"]);
    let proxy = site.serve(&format!("{FOR_A_YEAR}\nrate_limit = {{ rate = '4/h', burst = 4 }}"));

    for (line, field, status) in [
        ("GET /a.html", "x: y", 200),
        ("GET /a.html", "range: bytes=0-1", 206),
        ("GET /a.html", "if-none-match: *", 304),
        ("GET /b.html", "x: y", 404),
        ("GET /a.html", "x: y", 429),
    ] {
        let response = request(&proxy, line, &[field]);
        let is_cached = response.header("cache-control") == Some("max-age=31536000");
        assert_eq!((response.status, is_cached), (status, status < 400));
    }
}

#[test]
fn an_error_stays_private_without_the_lifetime() {
    let site = Site::with(&["a.html"]);
    let proxy = site.serve("headers.response.set.cache-control = 'private, max-age=600'");

    assert_eq!(get(&proxy, "/a.html").header("cache-control"), Some("private, max-age=600"));
    assert_eq!(get(&proxy, "/b.html").header("cache-control"), Some("private"));
}

#[test]
fn the_rules_of_a_listener_a_site_and_a_route_apply_in_this_order() {
    let origin = Origin::start("app");
    origin.set(|origin| origin.status = 404);
    let site = Site::with(&["a.html", "r/a.html"]);
    let listener = "headers.response.by_status = [{ status = '200', set = { x-a = 'listener', x-b = 'listener' }, remove = 'x-d*' }]";
    let keys = site.keys(
        "listener = 'web'
        pool = 'app'
        files.extensions = 'html'
        headers.response.set.x-b = 'site'
        headers.response.by_status = [
          { status = '200', set = { x-empty = '{header:none}', x-c = 'site' } },
          { status = '400-599', add.x-c = '{path}', remove = ['x-b', 'x-origin'] },
        ]
        [[site.a.route]]
        when.path = '/r/**'
        headers.response.add.x-d = 'route'
        headers.response.by_status = [{ status = '200', set.x-c = 'route' }]",
    );
    let config = Config::http().target(&origin).listener(listener);
    let proxy = start(config.append(format!("[site.a]\n{keys}")));

    for (path, expected) in [
        ("/a", ["listener", "site", "site", "", ""]),
        ("/r/a", ["listener", "site", "route", "route", ""]),
        ("/r/b", ["", "", "/r/b", "route", ""]),
    ] {
        let response = get(&proxy, path);
        let names = ["x-a", "x-b", "x-c", "x-d", "x-origin"];
        assert_eq!(names.map(|name| response.header(name).unwrap_or("")), expected, "{path}");
    }
}

#[test]
fn check_hints_at_a_long_lifetime_for_errors() {
    let site = Site::with(&[]);
    let always = "headers.response.set.cache-control = 'public, max-age=31536000, immutable'";
    let except = |status| {
        format!(
            "{always}\nheaders.response.by_status = [{{ status = '{status}', remove = 'cache-control' }}]"
        )
    };

    for (keys, has_hint) in [
        (always, true),
        ("headers.response.add.cdn-cache-control = 's-maxage=86400'", true),
        (&except("404"), true),
        (&except("400-599"), false),
        ("headers.response.set.cache-control = 'max-age=0'", false),
        (FOR_A_YEAR, false),
    ] {
        site.0.write("a.toml", &site.config(keys).to_string());
        let (is_valid, printed) = run_in(site.0.path(), &["check", "a.toml"]);
        assert!(is_valid && printed.contains("caches keep them") == has_hint, "{keys}: {printed}");
    }
}
