//! Scripts that read and replace bodies. `version_matrix` has the streams of all versions.

use evenkeel_testkit::{ResponseStyle, ScriptedServer};

use super::*;

#[test]
fn a_replaced_body_has_its_length_however_the_old_one_was_framed() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let replace = "h:body(true):setBytes('seven 7') h:headers():replace('content-length', 99)";
    let proxy = start(through(&origin, &scripts.table("own", replace, replace)));

    let requests = [
        ("", ""),
        ("content-length: 2\r\n", "ab"),
        ("content-length: 2\r\nexpect: 100-continue\r\n", "ab"),
        ("transfer-encoding: chunked\r\n", "2\r\nab\r\n0\r\n\r\n"),
    ];
    let styles = [
        ResponseStyle::Length,
        ResponseStyle::Chunked,
        ResponseStyle::ChunkedTrailers,
        ResponseStyle::UntilClose,
    ];

    let mut client = Client::connect(proxy.web());
    for ((fields, body), style) in requests.into_iter().zip(styles) {
        origin.set(|origin| origin.response_style = style.clone());
        client.send(format!("PUT / HTTP/1.1\r\nhost: a\r\n{fields}\r\n{body}"));

        let response = client.response("PUT");
        assert_eq!((response.status, &*response.text()), (200, "seven 7"), "{style:?}");
        assert_eq!(
            response.trailers.len(),
            usize::from(matches!(style, ResponseStyle::ChunkedTrailers))
        );

        let seen = origin.journal().last().unwrap();
        assert_eq!((seen.header("content-length"), seen.body_bytes), (Some("7"), 7), "{fields}");
    }
    assert_eq!(origin.journal().connections(), 1);

    let head_only = send(&proxy, "HEAD /", "", "");
    assert_eq!((head_only.header("content-length"), head_only.rest.len()), (Some("7"), 0));
}

#[test]
fn a_status_can_gain_or_lose_its_body() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let change = "h:headers():replace(':status', h:requestHeaders():get(':path'):sub(2))";
    let proxy = start(through(&origin, &scripts.table("own", "", change)).access_log());

    let mut client = Client::connect(proxy.web());
    for (old, new, is_empty) in
        [(200, 204, true), (204, 200, true), (500, 404, false), (404, 304, true)]
    {
        origin.set(|origin| origin.status = old);
        let response = client.get(&format!("/{new}"));
        assert_eq!(
            (response.status, response.body.is_empty(), response.rest.len()),
            (new, is_empty, 0)
        );
    }

    wait_until("the log", WAIT_TIMEOUT, || proxy.access_log().len() == 4);
    let logged: Vec<_> =
        proxy.access_log().iter().map(|line| line["status"].as_u64().unwrap()).collect();
    assert_eq!(logged, [204, 200, 404, 304]);
}

#[test]
fn a_body_that_cannot_be_read_is_never_passed_on() {
    let scripts = Scripts::new();
    let table =
        scripts.table("own", "h:body()", "h:body()") + "max_body_bytes = '1KiB'\non_error = 'pass'";
    let long = "x".repeat(2_000);
    let chunked = format!("7d0\r\n{long}\r\n0\r\n\r\n");

    for (response, expected) in [
        (format!("content-length: 2000\r\n\r\n{long}"), (503, "script-failed")),
        (format!("transfer-encoding: chunked\r\n\r\n{chunked}"), (503, "script-failed")),
        ("transfer-encoding: chunked\r\n\r\n1\r\na\r\nzz\r\n".to_owned(), (502, "bad-response")),
    ] {
        let origin = ScriptedServer::responding_with(format!("HTTP/1.1 200 OK\r\n{response}"));
        let proxy = start(through(&origin, &table));

        assert_eq!(send(&proxy, "PUT /", "content-length: 2000", &long).status, 413);
        assert_eq!(send(&proxy, "PUT /", "transfer-encoding: chunked", &chunked).status, 413);
        assert_eq!(origin.accepted(), 0);
        assert_eq!(get(&proxy, "/", "").status_and_reason(), expected);
    }
}

#[test]
fn an_edited_page_is_compressed_and_buffered() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let edit =
        "h:body():setBytes(('text '):rep(9999)) h:headers():replace('content-type', 'text/html')";
    let config = through(&origin, &scripts.table("own", "", edit));
    let proxy = start(config.route("path = '/**'", "pool = 'app'\ncompress = true\nbuffer = true"));

    origin.set(|origin| origin.headers = vec![("etag".into(), "\"a\"".into())]);
    let plain = get(&proxy, "/", "");
    assert_eq!((plain.text(), plain.header("etag")), ("text ".repeat(9_999), Some("W/\"a\"")));
    let compressed = get(&proxy, "/", "accept-encoding: gzip");
    assert!(compressed.header("content-encoding") == Some("gzip") && compressed.body.len() < 999);
}

#[test]
fn a_failure_in_a_stream_cuts_the_body_off_unless_it_may_pass() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    origin.set(|origin| origin.response_style = ResponseStyle::Chunked);
    let table = scripts.table("own", "", "for chunk in h:bodyChunks() do end error('a secret')");

    let proxy = start(through(&origin, &table));
    let mut client = Client::connect(proxy.web());
    client.send(evenkeel_testkit::get("/"));
    assert!(client.try_response("GET").ok().is_none_or(|response| response.status == 503));
    assert_logged(&proxy, "own.lua:2: a secret");

    proxy.reload(through(&origin, &format!("{table}on_error = 'pass'")));
    assert_eq!(get(&proxy, "/", "").origin(), "a");
}

#[test]
fn a_header_after_the_last_chunk_is_logged_and_the_response_stays_whole() {
    let scripts = Scripts::new();
    let origin = ScriptedServer::responding_with(
        "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n0\r\n\r\n",
    );
    let late = "for chunk in h:bodyChunks() do end h:headers():add('x-late', 1)";

    for keys in ["", "empty_last_chunk = false"] {
        let proxy = start(through(&origin, &(scripts.table("own", "", late) + keys)));
        assert_eq!(get(&proxy, "/", "").text(), "ab", "{keys}");
        assert_logged(&proxy, "own.lua:2: the headers have been sent");
    }
}

#[test]
fn a_websocket_passes_its_scripts() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    origin.set(|origin| origin.upgrade = true);
    let note = "h:headers():add('x-body', tostring(h:body())) for _ in h:bodyChunks() do error('a chunk') end";
    let proxy = start(through(&origin, &scripts.table("own", note, note)));

    let mut client = Client::connect(proxy.web());
    client.send("GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n");
    let response = client.response("GET");
    assert_eq!((response.status, response.header("x-body")), (101, Some("nil")));

    client.send("ping");
    assert_eq!(client.reader().bytes(4).unwrap(), b"ping");
}

#[test]
fn a_script_flushes_into_the_empty_last_chunk_however_the_body_is_framed() {
    let scripts = Scripts::new();
    let flush = "local held = '' for chunk in h:bodyChunks() do
        held = held .. chunk:getBytes(0, chunk:length())
        chunk:setBytes(chunk:length() == 0 and held .. '!' or '') end";
    let table = scripts.table("own", "", flush) + "max_body_bytes = '1KiB'";
    let long = "x".repeat(2_000);

    for (response, body) in [
        ("content-length: 2\r\n\r\nab", "ab"),
        (&format!("content-length: 2000\r\n\r\n{long}"), &long),
        ("transfer-encoding: chunked\r\n\r\n0\r\n\r\n", ""),
        ("transfer-encoding: chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n0\r\nx-a: 1\r\n\r\n", "ab"),
    ] {
        let origin = ScriptedServer::responding_with(format!("HTTP/1.1 200 OK\r\n{response}"));
        let proxy = start(through(&origin, &table));
        assert_eq!(get(&proxy, "/", "").text(), format!("{body}!"));
    }
}

#[test]
fn a_script_replaces_a_short_body_once() {
    let scripts = Scripts::new();
    let table =
        scripts.table("own", "", "for chunk in h:bodyChunks() do chunk:setBytes('new') end");
    let origin = ScriptedServer::responding_with("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nab");
    assert_eq!(get(&start(through(&origin, &table)), "/", "").text(), "new");
}

#[test]
fn an_empty_buffer_stays_for_the_rest_of_its_call() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let statements = "assert(h:body() == nil) h:body(true) h:body():setBytes('new')";
    let proxy = start(through(&origin, &scripts.table("own", statements, "")));

    for _ in 0..2 {
        assert_eq!(get(&proxy, "/", "").status, 200);
        assert_eq!(origin.journal().last().unwrap().body_bytes, 3);
    }
}

const CHUNKED_JSON: &str = "2\r\n{}\r\n0\r\n\r\n";

/// A loop that fails on an empty chunk, and runs these statements for each other one.
fn parse_chunks(statements: &str) -> String {
    format!(
        "for c in h:bodyChunks() do evenkeel.json.decode(c:getBytes(0, c:length())) {statements} end"
    )
}

#[test]
fn a_failure_at_the_empty_last_chunk_keeps_a_response_whole_unless_bytes_are_held_back() {
    let scripts = Scripts::new();
    let origin = ScriptedServer::responding_with(format!(
        "HTTP/1.1 200 OK\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n{CHUNKED_JSON}"
    ));
    let config = |edit| through(&origin, &scripts.table("own", "", &parse_chunks(edit)));

    let proxy = start(config("c:setBytes('[]')"));
    assert_eq!(get(&proxy, "/", "").text(), "[]");
    assert_logged(&proxy, "which `empty_last_chunk = false` omits");

    proxy.reload(config("c:setBytes('')"));
    let mut client = Client::connect(proxy.web());
    client.send(evenkeel_testkit::get("/"));
    assert!(client.try_response("GET").ok().is_none_or(|response| response.status == 503));
}

#[test]
fn a_request_fails_at_the_empty_last_chunk_unless_that_is_omitted() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let table = scripts.table("own", &parse_chunks(""), "");
    let proxy = start(through(&origin, &table));
    let upload = || send(&proxy, "PUT /", "transfer-encoding: chunked", CHUNKED_JSON).status;
    assert_eq!(upload(), 503);
    assert_logged(&proxy, "`bodyChunks()` ends with an empty chunk");

    proxy.reload(through(&origin, &(table + "empty_last_chunk = false")));
    assert_eq!(upload(), 200, "script.NAME.empty_last_chunk");
}

#[test]
fn a_response_streams_after_a_hand_over_unless_a_script_needs_its_whole_body() {
    const UPPER: &str = "for chunk in h:bodyChunks() do chunk:setBytes(chunk:getBytes(0, chunk:length()):upper()) end";
    const TAG: &str = "h:headers():add('x-part', 'shop')";
    const QUOTE: &str =
        "local all = h:body() all:setBytes('<' .. all:getBytes(0, all:length()) .. '>')";
    const CHUNKED: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n5\r\nevent\r\n";

    let missing = Origin::start("missing");
    missing.set(|origin| origin.status = 404);
    let start_with = |target: &ScriptedServer, of_first: &str, of_next: &str| {
        let scripts = Scripts::new();
        let site = format!(
            "[site.'a.test']\nlistener = 'web'\npool = 'app'\nroute = [\n\
             {{ when.path = '/shop', targets = ['{missing}'], scripts = 'first', next_route.404 = 'old' }},\n\
             {{ name = 'old', when.handed_over = true{} }}]",
            if of_next.is_empty() { "" } else { ", scripts = 'next'" }
        );
        let tables =
            scripts.table("first", "", of_first) + &scripts.table("next", "h:headers()", of_next);
        (start(Config::http().target(target).append(site + &tables)), scripts)
    };

    // This server never ends its response.
    let endless = ScriptedServer::start(|connection| {
        let mut wire = connection.into_reader();
        while wire.head().is_ok() {
            let _ = std::io::Write::write_all(&mut wire.stream(), CHUNKED.as_bytes());
        }
    });
    for (of_first, of_next) in [(TAG, UPPER), (UPPER, ""), (UPPER, UPPER)] {
        let (proxy, _scripts) = start_with(&endless, of_first, of_next);
        let mut client = Client::connect(proxy.web());
        client.send("GET /shop HTTP/1.1\r\nhost: a.test\r\n\r\n");

        let head = client.reader().head().unwrap();
        assert_eq!(head.header("x-part").is_some(), of_first == TAG);
        let chunk = String::from_utf8(client.reader().bytes(8).unwrap()).unwrap();
        assert_eq!(chunk, "5\r\nEVENT", "{of_first} {of_next}");
    }

    let complete = ScriptedServer::responding_with(format!("{CHUNKED}0\r\n\r\n"));
    let (proxy, _scripts) = start_with(&complete, QUOTE, UPPER);
    assert_eq!(get(&proxy, "/shop", "").text(), "<EVENT>");
}
