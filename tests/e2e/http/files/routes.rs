//! Files together with pools, guards and the command line.

use evenkeel_testkit::{Config, Origin, WAIT_TIMEOUT, wait_until};

use super::helpers::{Site, get, request};
use crate::process::helpers::run_cli_on;
use crate::support::{run_in, start};

#[test]
fn the_pool_gets_what_is_not_a_file() {
    let origin = Origin::start("app");
    let site = Site::with(&["a.css", "docs/x", ".env"]);
    let proxy = start(site.config("pool = 'app'").target(&origin));
    assert_eq!(get(&proxy, "/a.css").text(), "a.css");
    for line in ["GET /", "GET /docs", "GET /users/1?a", "GET /.env", "POST /a.css", "GET /a%2Fb"] {
        assert_eq!(request(&proxy, line, &[]).origin(), "app", "{line}");
    }
    let upgrade = request(&proxy, "GET /a.css", &["connection: upgrade", "upgrade: other"]);
    assert_ne!(upgrade.text(), "a.css");
}

#[test]
fn the_fallback_replaces_any_page_but_no_script() {
    let site = Site::with(&["index.html", ".env", "a/b", ".git/index.html"]);
    let proxy = site.serve("files.fallback = '/index.html'");
    for path in [
        "/users/1",
        "/users/j.doe",
        "/users/",
        "/a%2Fb",
        "/a%5Cb",
        "/tree/.github/x",
        "/.env",
        "/.git/",
    ] {
        let response = get(&proxy, path);
        assert_eq!((response.status, &*response.text()), (200, "index.html"), "{path}");
    }
    assert_eq!(request(&proxy, "GET /old.js", &["sec-fetch-dest: script"]).status, 404);
    assert_eq!(request(&proxy, "GET /.vite/a.js", &["sec-fetch-dest: script"]).status, 404);
}

#[test]
fn guards_and_header_rules_apply_to_files() {
    let service = Origin::start("auth");
    let site = Site::with(&["a.html"]);
    let keys = "forward_auth.pool = 'app'\nheaders.response.set.cache-control = 'private'";
    let proxy = start(site.config(keys).target(&service));
    assert_eq!(get(&proxy, "/a.html").header("cache-control"), Some("private"));
    service.set(|service| service.status = 403);
    for path in ["/a.html", "/missing"] {
        assert_eq!(get(&proxy, path).status, 403);
    }
}

#[test]
fn the_one_liner_check_and_explain_name_the_folder() {
    let site = Site::with(&["index.html"]);
    let run = |line: &str| run_in(site.0.path(), &line.split(' ').collect::<Vec<_>>());
    let (is_ok, printed) = run("files :8080 public --fallback /index.html --print-config");
    assert!(is_ok, "{printed}");
    site.0.write("evenkeel.toml", &printed);
    let (_, text) = run("explain evenkeel.toml GET http://a:8080/x");
    assert!(text.contains("serves public/x if it exists, or else /index.html"), "{text}");
    let (is_ok, text) = run("files :8080 pubic --print-config");
    assert!(!is_ok && text.contains("cannot serve files from \"pubic\""), "{text}");
    for (keys, is_valid, message) in [
        ("files.root = 'later'", true, "cannot be opened"),
        ("files = { root = 'public', extensions = '.html' }", false, "not an extension"),
        ("files = { root = 'public', charset = 'a; b' }", false, "not an encoding"),
        (
            "files = { root = 'public', allow_links_to = 'public/index.html' }",
            false,
            "not a folder",
        ),
        ("files.root = ''", false, "empty"),
        ("files.root = 'public/index.html'", false, "it is not a folder"),
        ("files = { root = 'public', fallback = '../x' }", false, "cannot be served"),
        ("files = { root = 'public', index = 'a/b' }", false, "not a file name"),
        ("files = { root = 'public', fallback = 'x' }\npool = 'app'", false, "and a pool"),
        ("files.root = 'public'\nrespond.status = 200", false, "cannot be combined"),
    ] {
        site.0.write("evenkeel.toml", &Config::http().route("path = '/'", keys).to_string());
        let (is_ok, text) = run("check");
        assert!(is_ok == is_valid && text.contains(message), "{keys}: {text}");
    }
}

#[test]
fn served_files_and_redirects_are_no_errors() {
    let site = Site::with(&["docs/index.html"]);
    let proxy = start(site.config("").route("path = '/old'", "redirect.to = '/docs/'"));
    assert_eq!(["/docs/", "/docs", "/old"].map(|path| get(&proxy, path).status), [200, 301, 307]);

    wait_until("the count", WAIT_TIMEOUT, || proxy.admin.requests_ended("route-response") == 3);
    assert_eq!(run_cli_on(&proxy, &["status", "errors"]).expect_success(), "no errors\n");
}
