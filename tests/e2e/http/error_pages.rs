//! `errors.pages` and `respond.file`.

use std::io::Write;

use evenkeel_testkit::{Client, Config, Evenkeel, Origin, Response, ScriptedServer, TempDir};

use crate::support::{run_in, start};

const BROWSER: &str = "accept: text/html,*/*\r\n";

fn request(proxy: &Evenkeel, line: &str, fields: &str) -> Response {
    let mut client = Client::connect(proxy.web());
    client.send(format!("{line} HTTP/1.1\r\nhost: a\r\n{fields}\r\n"));
    client.response(line.split(' ').next().unwrap())
}

/// Pages for these keys, each of which says its key.
fn pages(dir: &TempDir, keys: &[&str]) -> String {
    let line = |key: &&str| format!("errors.pages.{key} = {:?}\n", dir.write(key, key));
    keys.iter().map(line).collect()
}

#[test]
fn browsers_get_the_most_specific_page_and_others_what_they_got() {
    let dir = TempDir::new();
    let config = Config::http()
        .without_default_pool()
        .route("path = '/down'", "pool = 'app'")
        .route("path = '/denied'", "pool = 'app'\nallow = []")
        .route("path = '/own'", format!("pool = 'app'\n{}", pages(&dir, &["5xx"])))
        .route("path = '/off'", "pool = 'app'\nerrors = false");
    let without = start(&config);
    let proxy = start(config.listener(pages(&dir, &["4xx", "404", "503", "no-target"])));
    for (path, page) in [
        ("/x", "404"),
        ("/down", "no-target"),
        ("/denied", "4xx"),
        ("/own", "5xx"),
        ("/../x", "4xx"),
    ] {
        let both = |fields| {
            [&proxy, &without].map(|proxy| request(proxy, &format!("POST {path}"), fields))
        };
        let [ours, built_in] = both(BROWSER);
        assert_eq!((&*ours.text(), ours.status_and_reason()), (page, built_in.status_and_reason()));
        assert_eq!(ours.header("content-type"), Some("text/html; charset=utf-8"));
        for fields in ["", "accept: application/json\r\n", "content-type: application/grpc-web\r\n"]
        {
            let [ours, built_in] = both(fields);
            assert_eq!((ours.status, ours.text()), (built_in.status, built_in.text()), "{fields}");
        }
    }
    assert!(request(&proxy, "GET /off", BROWSER).text().starts_with("<!doctype"));
    assert_eq!(request(&proxy, "HEAD /x", BROWSER).header("content-length"), Some("3"));
}

#[test]
fn request_data_is_escaped_and_a_reload_reads_the_page_again() {
    let dir = TempDir::new();
    let proxy = start(Config::http().listener(pages(&dir, &["5xx"])));
    dir.write("5xx", "\u{feff}{{status}} {{ reason }} {{path}} {{request_id}} {{vue}} a{b:c} {{");
    assert!(format!("{:?}", proxy.admin.reload()).contains("the page"));
    let response =
        request(&proxy, "GET /'<b>", &format!("{BROWSER}x-request-id: <\"{{{{host}}}}\r\n"));
    assert_eq!(
        response.text(),
        "503 no-target /&#39;%3Cb%3E &#60;&#34;&#123;&#123;host&#125;&#125; {{vue}} a{b:c} {{"
    );
}

#[test]
fn the_error_of_a_target_is_replaced_only_on_request() {
    let dir = TempDir::new();
    let origin = Origin::start("a");
    origin.set(|origin| {
        origin.status = 401;
        let headers =
            [("www-authenticate", "Basic"), ("content-encoding", "gzip"), ("etag", "\"1\"")];
        origin.headers = headers.map(|(name, value)| (name.into(), value.into())).into();
    });
    let config = Config::http().target(&origin).workers(1).listener(pages(&dir, &["401"]));
    let proxy = start(config.route("path = '/r'", "pool = 'app'\nerrors.replace = true"));
    let response = request(&proxy, "GET /r", BROWSER);
    assert_eq!((response.status, &*response.text()), (401, "401"));
    let headers =
        ["www-authenticate", "vary", "content-encoding", "etag"].map(|name| response.header(name));
    assert_eq!(headers, [Some("Basic"), Some("accept"), None, None]);
    for (line, fields) in [("GET /", BROWSER), ("GET /r", "")] {
        assert_eq!(request(&proxy, line, fields).header("etag"), Some("\"1\""));
    }
    assert_eq!(origin.journal().connections(), 1);
}

#[test]
fn a_body_in_any_framing_is_replaced() {
    let dir = TempDir::new();
    for rest in [
        "content-length: 0\r\n\r\n",
        "\r\nold",
        "transfer-encoding: chunked\r\n\r\n1\r\na\r\n0\r\nx: y\r\n\r\n",
    ] {
        let target = ScriptedServer::start(move |connection| {
            let mut reader = connection.into_reader();
            if reader.head().is_ok() {
                let _ = write!(reader.stream(), "HTTP/1.1 404 No\r\nconnection: close\r\n{rest}");
            }
        });
        let back = start(Config::http().target(&target).listener("http.h2c = true"));
        for config in [
            Config::http().target(&target),
            Config::http().target(back.web()).pool("protocol = 'http2'"),
        ] {
            let proxy = start(config.listener(pages(&dir, &["404"]) + "errors.replace = true"));
            assert_eq!(request(&proxy, "GET /", BROWSER).text(), "404", "{rest}");
        }
    }
}

#[test]
fn a_route_responds_with_a_file_as_it_is() {
    let dir = TempDir::new();
    std::fs::write(dir.path().join("a.png"), b"\xff\0{{host}}").unwrap();
    let keys = dir.expand("respond = { status = 200, file = '{dir}/a.png' }\ncors = true");
    let proxy = start(Config::http().route("path = '/'", keys));
    let response = request(&proxy, "GET /", "");
    assert_eq!(
        (&*response.body, response.header("content-type")),
        (&b"\xff\0{{host}}"[..], Some("image/png"))
    );
    let preflight =
        request(&proxy, "OPTIONS /", "origin: http://b\r\naccess-control-request-method: GET\r\n");
    assert_eq!((preflight.status, preflight.header("content-length")), (204, None));
}

#[test]
fn mistakes_are_named() {
    let dir = TempDir::new();
    dir.write("a", "a");
    for (keys, message) in [
        ("pool = 'app'\nerrors.pages.200 = 'a'", "neither an error status nor a reason"),
        ("pool = 'app'\nerrors.pages.404 = 'b'", "\"b\" cannot be read"),
        ("respond = { status = 200, body = 'a', file = 'a' }", "either `body` or `file`"),
        ("respond = { status = 204, file = 'a' }", "cannot have a body"),
    ] {
        dir.write("evenkeel.toml", &Config::http().route("path = '/'", keys).to_string());
        let (is_valid, text) = run_in(dir.path(), &["check"]);
        assert!(!is_valid && text.contains(message), "{text}");
    }
}
