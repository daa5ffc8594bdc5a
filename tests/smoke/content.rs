//! Responses that the balancer creates or changes: files, the cache, compression and scripts.

use std::io;

use evenkeel_testkit::{Client, Config, Origin, ScriptedServer, TempDir};
use evenkeel_tests::common::cli::run_cli_on;
use evenkeel_tests::common::guards::{get, received, with_routes};
use evenkeel_tests::common::process::start;
use flate2::read::GzDecoder;

#[test]
fn static_files_are_served_whole_and_in_ranges() {
    let root = TempDir::new();
    root.write("index.html", "<p>home</p>");
    let config = Config::http().without_default_pool();
    let proxy = start(config.route("path = '/**'", root.expand("files.root = '{dir}'")));

    assert_eq!(get(&proxy, "/", &[]).text(), "<p>home</p>");
    assert_eq!(get(&proxy, "/index.html", &["range: bytes=3-6"]).text(), "home");
    assert_eq!(get(&proxy, "/missing", &[]).status, 404);
}

#[test]
fn a_missing_file_leads_to_the_next_route_and_explain_says_so() {
    let origin = Origin::start("a");
    let root = TempDir::new();
    root.write("logo.svg", "<svg/>");
    let config = Config::http().target(&origin);
    let config = config
        .route("path = '/**'", root.expand("files.root = '{dir}'\nnext_route.404 = 'resize'"));
    let proxy =
        start(config.route(
            "handed_over = true",
            "name = 'resize'\npool = 'app'\nrewrite.add_prefix = '/new'",
        ));

    assert_eq!(get(&proxy, "/logo.svg", &[]).text(), "<svg/>");
    assert_eq!(get(&proxy, "/small.png", &[]).status, 200);
    assert_eq!(origin.journal().entries()[0].path, "/new/small.png");

    let explained =
        run_cli_on(&proxy, &["explain", "--live", &format!("http://{}/small.png", proxy.web())])
            .stdout;
    let line = "instead of 404, the route resize forwards /new/small.png to the pool app";
    assert!(explained.contains(line), "{explained}");
}

#[test]
fn an_upload_that_is_buffered_in_a_file_goes_to_the_next_route() {
    let origin = Origin::start("a");
    let first = "pool = 'empty'\nbuffer = true\nnext_route.503 = 'spare'";
    let config = Config::http().target(&origin).route("path = '/**'", first);
    let config = config.route("handed_over = true", "name = 'spare'\npool = 'app'\nbuffer = true");
    let proxy = start(config.append("[pool.empty]\ntargets = []"));

    let mut client = Client::connect(proxy.web());
    client.send_request("POST", "upload", &vec![b'x'; 300_000]);
    assert_eq!(client.response("POST").status, 200);
    assert_eq!(origin.journal().entries()[0].body_bytes, 300_000);
}

#[test]
fn the_cache_serves_a_repeated_request() {
    let origin = Origin::start("a");
    let config = Config::http().workers(1).target(&origin);
    let proxy = start(with_routes(config, &[("/**", "cache.ttl = '1h'")]));

    for path in ["/one", "/one", "/two"] {
        assert_eq!(get(&proxy, path, &[]).status, 200);
    }
    let fetched: Vec<_> = origin.journal().entries().into_iter().map(|entry| entry.path).collect();
    assert_eq!(fetched, ["/one", "/two"]);
}

#[test]
fn a_response_is_compressed_for_a_client_that_accepts_gzip() {
    let text = "a line of text\n".repeat(500);
    let server = ScriptedServer::responding_with(format!(
        "HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ncontent-length: {}\r\n\r\n{text}",
        text.len()
    ));
    let proxy = start(with_routes(Config::http().target(&server), &[("/**", "compress = true")]));

    let response = get(&proxy, "/", &["accept-encoding: gzip"]);
    assert_eq!(response.header("content-encoding"), Some("gzip"));
    assert_eq!(io::read_to_string(GzDecoder::new(&*response.body)).unwrap(), text);
}

#[test]
fn a_script_edits_the_request_and_the_response() {
    let origin = Origin::start("a");
    let dir = TempDir::new();
    let file = dir.write(
        "mark.lua",
        "function envoy_on_request(h) h:headers():add('x-mark', 'request') end
         function envoy_on_response(h) h:headers():add('x-mark', 'response') end",
    );
    let config = with_routes(Config::http().target(&origin), &[("/**", "scripts = 'mark'")]);
    let proxy = start(config.append(format!("[script.mark]\nfile = {file:?}")));

    assert_eq!(get(&proxy, "/", &[]).header("x-mark"), Some("response"));
    assert_eq!(received(&origin, "x-mark"), ["request"]);
}
