//! Responses that curl decompresses, over HTTP/1.1 and HTTP/2, from targets of either version.

use evenkeel_testkit::{Config, ScriptedServer, WAIT_TIMEOUT, need, wait_until};

use crate::real::http::filters::{curl_both_versions, start_with_h2c};

fn page() -> String {
    (0..2_000).map(|number| format!("<p>Line {number} of the page</p>\n")).collect()
}

/// A server of that page.
fn server() -> ScriptedServer {
    let page = page();
    let fields = "content-type: text/html\r\netag: \"1\"\r\naccept-ranges: bytes\r\nvary: cookie";
    ScriptedServer::responding_with(format!(
        "HTTP/1.1 200 OK\r\n{fields}\r\ncontent-length: {}\r\n\r\n{page}",
        page.len()
    ))
}

#[test]
#[ignore = "needs curl"]
fn responses_use_the_clients_preferred_encoding() {
    need!("curl");
    let target = server();
    let page = page();
    let near = start_with_h2c(Config::http().target(&target));
    let far =
        Config::http().target(near.web()).pool("protocol = 'http2'").listener("compress = true");
    let gzip = "compress = { algorithms = 'gzip', types = 'text/html' }";
    let far = start_with_h2c(
        far.route("path = '/old'", format!("pool = 'app'\n{gzip}"))
            .route("path = '/plain'", "pool = 'app'\ncompress = false"),
    );
    for (path, accepted, coding) in [
        ("/", "gzip", Some("gzip")),
        ("/", "gzip, br", Some("br")),
        ("/", "gzip, deflate, br, zstd", Some("zstd")),
        ("/", "br;q=0.5, gzip", Some("gzip")),
        ("/", "deflate", None),
        ("/old", "gzip, br", Some("gzip")),
        ("/old", "br", None),
        ("/plain", "gzip, br", None),
    ] {
        let accepts = format!("accept-encoding: {accepted}");
        for response in curl_both_versions(&far, path, &["--compressed", "-H", &accepts]) {
            let what = format!("{path}, {accepted}");
            assert_eq!(
                (response.status, response.header("content-encoding")),
                (200, coding),
                "{what}"
            );
            assert_eq!(
                response.header("etag"),
                Some(if coding.is_some() { "W/\"1\"" } else { "\"1\"" }),
                "{what}"
            );
            assert_eq!(response.header("content-length").is_some(), coding.is_none(), "{what}");
            assert_eq!(
                response.headers("vary").len(),
                if path == "/plain" { 1 } else { 2 },
                "{what}"
            );
            assert_eq!(response.body.trim(), page.trim(), "{what}");
        }
    }
    let bytes = |name: &str| {
        far.admin.metric(&format!("evenkeel_compression_bytes_{name}_total"), &["listener=\"web\""])
    };
    wait_until("ten pages to be counted", WAIT_TIMEOUT, || bytes("in") == 10.0 * page.len() as f64);
    assert!((10.0..bytes("in") / 4.0).contains(&bytes("out")), "{}", bytes("out"));
}
