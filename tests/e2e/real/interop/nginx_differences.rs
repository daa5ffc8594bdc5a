//! The same requests through nginx and Evenkeel, both with default settings. Every difference must
//! be one that the migration page lists.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use evenkeel_testkit::{Client, Config, Nginx, Origin, need, reserve_port};

use crate::support::start;

const MIGRATION_PAGE: &str = include_str!("../../../../docs/getting-started/migrating.md");
const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS", "PROPFIND"];
const URLS: &str = r#"
    / /a/ //a//b /a.b/c..d/... /.well-known/x /~anna /@scope%2Fname /a%20b /a+b /a,b=c&d /a;v=1/b /a:b /(a)*!$'
    /[id].js /%C3%BC /%E4 /100%25 /a%2525 /a%3Fb%23c /a%5Cb /a%0Ab /files/a%2F..%2Fb /a/..;/b /http://a/b /? /?a /?a=1&a=2
    /?city=Zürich /?q=日本語 /?q=100% /?q=%zz%00 /?a[]=1&b[c]=2 /?q={"a":1}|^`<> /?path=../..\x /?a=b?c/d /?%7e=%c3%bc
    /100% /a%00 /../a /..%2Fa /%7Eanna /%c3%bc /a/./b /a/../b /Zürich /a|b /a\b /..;/a /a#b"#;
const FIELDS: &[&str] = &[
    "Cookie: a=1; b=\"2\"; c={\"d\":3}",
    "Cookie: a=1\r\nCookie: b=2",
    "Authorization: Bearer a.b.c",
    "Accept-Encoding: gzip, br",
    "Range: bytes=0-1,5-",
    "If-None-Match: W/\"a\"",
    "Origin: null",
    "Referer: http://a/ü?b#c",
    "X-Empty:",
    "X-Tab: a\tb",
    "x-MiXed:   padded  ",
    "Via: 1.1 a",
    "Keep-Alive: timeout=5",
    "TE: trailers",
    "Upgrade: h2c",
    "Max-Forwards: 3",
    "Traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
    "X_Token: a",
    "X-Real-IP: 192.0.2.1",
    "Proxy-Authorization: Basic YTpi",
    "Proxy: a",
];
/// Each proxy writes these in its own way.
const OWN_FIELDS: [&str; 6] =
    ["Host", "Connection", "Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"];

/// The status, and what the target has received.
fn outcome(proxy: SocketAddr, origin: &Origin, method: &str, url: &str, field: &str) -> String {
    let body = if method.starts_with('P') { "Content-Length: 2\r\n\r\nhi" } else { "\r\n" };
    let mut client = Client::connect(proxy);
    client.send(format!("{method} {url} HTTP/1.1\r\nHost: a\r\n{field}\r\n{body}"));
    let status = client.response(method).status;
    let received = origin.journal().take().pop().map(|request| {
        let mut fields = request.head.unwrap().headers.clone();
        fields.retain(|(name, _)| !OWN_FIELDS.iter().any(|own| own.eq_ignore_ascii_case(name)));
        fields.iter_mut().for_each(|(name, _)| name.make_ascii_lowercase());
        fields.sort();
        (request.method, request.path, request.body_bytes, fields)
    });
    format!("{status} {received:?}")
}

#[test]
#[ignore = "needs nginx"]
fn ordinary_requests_differ_only_as_documented() {
    need!("nginx");
    let origin = Origin::start("a");
    let port = reserve_port();
    let server = format!(
        "access_log off; server {{ listen {port}; location / {{ proxy_pass http://{origin}; }} }}"
    );
    let _nginx = Nginx::start(&server, port.addr());
    let proxy = start(Config::http().target(&origin));
    let by_url = URLS.split_whitespace().map(|url| (url, url, "Accept: */*"));
    let by_field = FIELDS.iter().map(|field| (field.split(':').next().unwrap(), "/", *field));
    let mut different = BTreeSet::from(OWN_FIELDS.map(str::to_owned));
    let mut count = 0;
    for (name, url, field) in by_url.chain(by_field) {
        for method in METHODS {
            count += 1;
            let [theirs, ours] =
                [port.addr(), proxy.web()].map(|at| outcome(at, &origin, method, url, field));
            if theirs != ours && different.insert(name.replace('|', "\\|")) {
                println!("{name}\n  nginx: {theirs}\n  ours:  {ours}");
            }
        }
    }
    let section =
        MIGRATION_PAGE.split("\n## ").find(|text| text.starts_with("Requests that nginx")).unwrap();
    let first_cells = section.lines().filter_map(|row| row.strip_prefix("| ")?.split(" | ").next());
    let listed = first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    assert_eq!(different, listed.map(str::to_owned).collect());
    assert!(count >= 400);
}
