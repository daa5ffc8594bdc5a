//! Asynchronous filters: waiting, bodies, framing, retries and failures.

use std::future::pending;
use std::io::Write as _;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use evenkeel::extend::*;
use evenkeel_testkit::{
    AfterScript, Client, Origin, ResponseStyle, WAIT_TIMEOUT, command, hash, need, wait_until,
};

use crate::helpers::{EmbeddedProxy, builder};

const MAX_BYTES: usize = 100_000;
const VERSIONS: [&str; 2] = ["--http1.1", "--http2-prior-knowledge"];

/// Does what the segment of the path at its position says.
struct Scripted {
    position: usize,
    timeout: Duration,
    /// Each call in progress holds a clone. The value counts all calls.
    calls: Arc<AtomicUsize>,
}

impl AsyncFilter for Scripted {
    async fn request(&self, request: &mut AsyncRequest<'_>) -> Result<Decision, BoxError> {
        let path = request.path_and_query().to_owned();
        let Some(step) = path.split('/').nth(self.position) else { return Ok(Decision::Pass) };
        let in_progress = Arc::clone(&self.calls);
        in_progress.fetch_add(1, SeqCst);
        tokio::task::yield_now().await;
        match step {
            "read" => {
                let body = request.read_body(MAX_BYTES).await?;
                request.headers.set(&"x-read".parse()?, body.len().to_string());
            }
            "echo" => {
                let body = String::from_utf8(request.read_body(MAX_BYTES).await?)?;
                return Ok(Decision::Respond { status: 200, body });
            }
            "ignore-error" => drop(request.read_body(1).await),
            "set" => request.set_body("replaced"),
            "double" => request.transform_body(double),
            "bounded" => {
                request.transform_body(async |body| Ok(body.read_to_end(1).await.map(drop)?));
            }
            "double-response" => request.transform_response(|_| Some(double)),
            "frame-response" => request.transform_response(|_| Some(frame)),
            "fail-response" => request.transform_response(|_| Some(fail)),
            "cut-response" => request.transform_response(|_| Some(cut)),
            "panic-request" => request.transform_body(async |_| panic!("in a request's body")),
            "panic-response" => request.transform_response(|_| Some(panic_in_body)),
            "panic" => panic!("in an asynchronous filter"),
            "fail" => return Err("it has failed".into()),
            "hang" => pending().await,
            _ => {}
        }
        Ok(Decision::Pass)
    }

    fn timeout(&self) -> Duration {
        self.timeout
    }
}

fn doubled(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().flat_map(|byte| [*byte; 2]).collect()
}

async fn double(body: &mut Body) -> Result<(), BoxError> {
    while let Some(piece) = body.read().await {
        tokio::task::yield_now().await;
        body.write(doubled(&piece)).await;
    }
    Ok(())
}

async fn frame(body: &mut Body) -> Result<(), BoxError> {
    let whole = body.read_to_end(MAX_BYTES).await?;
    body.write([b"[", &whole[..], b"]"].concat()).await;
    Ok(())
}

async fn fail(_: &mut Body) -> Result<(), BoxError> {
    Err("it has failed".into())
}

async fn cut(body: &mut Body) -> Result<(), BoxError> {
    body.write(vec![b'x'; MAX_BYTES]).await;
    Err("it has failed".into())
}

async fn panic_in_body(_: &mut Body) -> Result<(), BoxError> {
    panic!("in a response's body")
}

struct Setup {
    proxy: EmbeddedProxy,
    calls: Arc<AtomicUsize>,
}

/// Two scripted filters in a row. `keys` are added to the listener.
async fn start_with(origins: &[&Origin], timeout: Duration, keys: &str) -> Setup {
    let calls = Arc::<AtomicUsize>::default();
    let scripted = |position| Scripted { position, timeout, calls: Arc::clone(&calls) };
    let extensions =
        Extensions::new().async_filter("a", scripted(1)).async_filter("b", scripted(2));
    let builder = builder(origins)
        .extensions(extensions)
        .listener(format!("filters = ['a', 'b']\nhttp.h2c = true\n{keys}"))
        .pool("retry.on = ['connect', '503']");
    Setup { proxy: EmbeddedProxy::start(builder).await, calls }
}

async fn start(origin: &Origin) -> Setup {
    start_with(&[origin], Duration::from_secs(3600), "").await
}

impl Setup {
    /// Sends a `PUT` with curl. Returns the status, or 0 for an incomplete response, and the body.
    fn put(&self, args: &[&str], path: &str, body: &[u8]) -> (u16, Vec<u8>) {
        let url = format!("http://{}{path}", self.proxy.server.address().unwrap());
        let mut curl = command("curl");
        curl.args(["-s", "-m", "30", "-X", "PUT", "--data-binary", "@-", "-w", "%{http_code}"]);
        let curl = curl.args(args).arg(url).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut curl = curl.spawn().unwrap();
        curl.stdin.take().unwrap().write_all(body).unwrap();
        let output = curl.wait_with_output().unwrap();
        let (body, status) = output.stdout.split_at(output.stdout.len() - 3);
        let status = str::from_utf8(status).unwrap().parse().unwrap();
        (if output.status.success() { status } else { 0 }, body.to_vec())
    }

    /// How many filters are waiting.
    fn in_progress(&self) -> usize {
        // Besides this one, each of the two filters has a reference.
        Arc::strong_count(&self.calls) - 3
    }
}

/// Asserts that the origin has received this body, and returns its `Content-Length`.
#[track_caller]
fn received(origin: &Origin, body: &[u8]) -> Option<usize> {
    let entry = origin.journal().last().unwrap();
    assert!(entry.complete, "{entry:?}");
    assert_eq!((entry.body_bytes, entry.body_hash), (body.len() as u64, hash(body)), "{entry:?}");
    let length = entry.header("content-length").map(|length| length.parse().unwrap());
    assert_eq!(entry.header("transfer-encoding").is_some(), length.is_none(), "{entry:?}");
    length
}

fn respond_with(origin: &Origin, response: &str) {
    let style = ResponseStyle::Script(response.into(), AfterScript::KeepAlive);
    origin.set(|origin| origin.response_style = style);
}

fn text(length: usize) -> Vec<u8> {
    (b'a'..=b'z').cycle().take(length).collect()
}

#[tokio::test]
async fn request_bodies_are_read_replaced_and_transformed_with_correct_framing() {
    need!("curl");
    let origin = Origin::start("a");
    let setup = start(&origin).await;
    for version in VERSIONS {
        for (framing, length) in
            [("x-a: b", 5), ("x-a: b", 45_000), ("transfer-encoding: chunked", 5)]
        {
            let body = text(length);
            for (path, expected, has_length) in [
                ("/read", body.clone(), true),
                ("/set", b"replaced".to_vec(), true),
                ("/double", doubled(&body), false),
                ("/double/double", doubled(&doubled(&body)), false),
                ("/double/read", doubled(&body), true),
                ("/double/set", b"replaced".to_vec(), true),
                ("/set/double", doubled(b"replaced"), false),
            ] {
                let case = format!("{version} {framing} {length} {path}");
                assert_eq!(setup.put(&[version, "-H", framing], path, &body).0, 200, "{case}");
                assert_eq!(received(&origin, &expected).is_some(), has_length, "{case}");
                if path.ends_with("/read") {
                    let entry = origin.journal().last().unwrap();
                    assert_eq!(
                        entry.header("x-read"),
                        Some(&*expected.len().to_string()),
                        "{case}"
                    );
                }
            }
        }
    }
}

#[tokio::test]
async fn a_request_without_a_body_gets_one_only_if_it_is_set() {
    let origin = Origin::start("a");
    let setup = start(&origin).await;
    let mut client = setup.proxy.client();
    for path in ["/read", "/double"] {
        assert_eq!(client.get(path).status, 200);
        let entry = origin.journal().last().unwrap();
        assert_eq!([entry.header("content-length"), entry.header("transfer-encoding")], [None; 2]);
    }
    assert_eq!(client.get("/set").status, 200);
    assert_eq!(received(&origin, b"replaced"), Some(8));
}

#[tokio::test]
async fn a_filter_responds_after_reading_the_body() {
    need!("curl");
    let origin = Origin::start("a");
    let setup = start(&origin).await;
    for version in VERSIONS {
        assert_eq!(setup.put(&[version], "/echo", &text(MAX_BYTES)), (200, text(MAX_BYTES)));
    }
    assert!(origin.journal().is_empty());
}

#[tokio::test]
async fn a_body_over_a_limit_is_rejected() {
    need!("curl");
    let origin = Origin::start("a");
    let setup = start(&origin).await;
    let limited = start_with(&[&origin], WAIT_TIMEOUT, "http.max_body_bytes = 8").await;
    for version in VERSIONS {
        for (setup, path, length) in [
            (&setup, "/read", MAX_BYTES + 1),
            (&setup, "/double/read", MAX_BYTES / 2 + 1),
            (&setup, "/ignore-error", 2),
            (&setup, "/bounded", 2),
            (&limited, "/read", 9),
            (&limited, "/set", 9),
        ] {
            let args = [version, "-H", "transfer-encoding: chunked"];
            assert_eq!(setup.put(&args, path, &text(length)).0, 413, "{version} {path}");
        }
    }
    assert!(origin.journal().entries().iter().all(|entry| !entry.complete));
}

fn send_head(client: &mut Client, path: &str, fields: &str) {
    assert!(client.send(format!("PUT {path} HTTP/1.1\r\nhost: a\r\n{fields}\r\n\r\n")));
}

#[tokio::test]
async fn a_client_that_expects_continue_gets_it_once_when_the_body_is_needed() {
    let origin = Origin::start("a");
    let setup = start(&origin).await;
    let mut client = setup.proxy.client();
    for (path, expected) in [("/read", "abc"), ("/set", "replaced"), ("/double", "aabbcc")] {
        send_head(&mut client, path, "content-length: 3\r\nexpect: 100-continue");
        assert_eq!(client.reader().head().unwrap().word(1), "100", "{path}");
        assert!(client.send("abc"));
        let response = client.response("PUT");
        assert_eq!((response.status, response.interim.len()), (200, 0), "{path}");
        received(&origin, expected.as_bytes());
    }
    send_head(&mut client, "/read", "content-length: 999999\r\nexpect: 100-continue");
    let response = client.response("PUT");
    assert_eq!((response.status, response.interim.len()), (413, 0));
}

#[tokio::test]
async fn retries_send_the_filtered_body_once_each_without_calling_the_filter_again() {
    let origins = ["a", "b", "c"].map(Origin::start);
    origins.iter().for_each(|origin| origin.set(|origin| origin.status = 503));
    for (path, expected) in [("/read", "abc"), ("/set", "replaced"), ("/double", "aabbcc")] {
        for rest in [
            "content-length: 3\r\n\r\nabc",
            "transfer-encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
        ] {
            let setup = start_with(&origins.each_ref(), WAIT_TIMEOUT, "").await;
            let mut client = setup.proxy.client();
            assert!(client.send(format!("PUT {path} HTTP/1.1\r\nhost: a\r\n{rest}")));
            assert_eq!(client.response("PUT").status, 503);
            for origin in &origins {
                received(origin, expected.as_bytes());
                assert_eq!(origin.journal().take().len(), 1, "{path}");
            }
            assert_eq!(setup.calls.load(SeqCst), 1, "{path}");
        }
    }
}

#[tokio::test]
async fn response_bodies_are_transformed_in_reverse_order_and_then_compressed() {
    need!("curl");
    let origin = Origin::start("a");
    let body = String::from_utf8(text(MAX_BYTES)).unwrap();
    let head =
        format!("HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ncontent-length: {MAX_BYTES}");
    respond_with(&origin, &format!("{head}\r\n\r\n{body}"));
    let setup = start_with(&[&origin], WAIT_TIMEOUT, "compress = true").await;
    let expected = (200, doubled(format!("[{body}]").as_bytes()));
    for version in ["--http1.0", VERSIONS[0], VERSIONS[1]] {
        for coding in ["--no-compressed", "--compressed"] {
            let response = setup.put(&[version, coding], "/double-response/frame-response", b"");
            assert!(response == expected, "{version} {coding}: {}", response.0);
        }
    }
}

#[tokio::test]
async fn a_transformed_response_keeps_its_trailers_and_gains_no_body_where_none_is_allowed() {
    let origin = Origin::start("a");
    let setup = start(&origin).await;
    let mut client = setup.proxy.client();
    for (method, status, rest, body) in [
        ("HEAD", 200, "content-length: 2\r\n\r\n", ""),
        ("GET", 204, "\r\n", ""),
        ("GET", 304, "\r\n", ""),
        ("GET", 200, "content-length: 0\r\n\r\n", "[]"),
        ("GET", 200, "transfer-encoding: chunked\r\n\r\n2\r\nab\r\n0\r\nx-sum: 1\r\n\r\n", "[ab]"),
    ] {
        respond_with(&origin, &format!("HTTP/1.1 {status} Any\r\n{rest}"));
        assert!(client.send(format!("{method} /frame-response HTTP/1.1\r\nhost: a\r\n\r\n")));
        let response = client.response(method);
        assert_eq!((response.status, &*response.text()), (status, body), "{rest}");
        assert_eq!((response.header("content-length"), &response.rest[..]), (None, &b""[..]));
        assert_eq!(response.trailers.len(), usize::from(rest.contains("x-sum")));
    }
}

#[tokio::test]
async fn both_bodies_stream_before_they_are_complete() {
    let origin = Origin::start("a");
    let setup = start(&origin).await;
    respond_with(&origin, "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nxy");
    let mut client = setup.proxy.client();
    assert!(client.send("GET /double-response HTTP/1.1\r\nhost: a\r\n\r\n"));
    client.reader().head().unwrap();
    assert_eq!(client.reader().bytes(9).unwrap(), b"4\r\nxxyy\r\n");

    let mut client = setup.proxy.client();
    send_head(&mut client, "/double", "content-length: 9");
    assert!(client.send("ab"));
    client.half_close();
    wait_until("the start of the body", WAIT_TIMEOUT, || {
        origin.journal().entries().iter().any(|entry| entry.body_bytes == 4 && !entry.complete)
    });
}

#[tokio::test]
async fn a_failure_ends_only_its_request_and_does_not_count_against_the_target() {
    need!("curl");
    let origin = Origin::start("a");
    let setup = start(&origin).await;
    for version in VERSIONS {
        for (path, statuses) in [
            ("/fail", &[503][..]),
            ("/panic", &[500]),
            ("/panic-request", &[500]),
            // The head of the response may have been sent.
            ("/fail-response", &[503, 0]),
            ("/panic-response", &[500, 0]),
            ("/cut-response", &[0]),
        ] {
            let status = setup.put(&[version], path, b"abc").0;
            assert!(statuses.contains(&status), "{version} {path}: {status}");
            assert_eq!(setup.put(&[version], "/", b"abc").0, 200, "{version} after {path}");
        }
    }
    wait_until("all leases to return", WAIT_TIMEOUT, || {
        setup.proxy.admin.pool("main").in_flight == 0
    });
    assert_eq!(setup.proxy.admin.target("main", &origin).fault, None);
}

#[tokio::test]
async fn a_filter_that_hangs_times_out() {
    need!("curl");
    let origin = Origin::start("a");
    let setup = start_with(&[&origin], Duration::from_millis(20), "").await;
    assert_eq!(setup.proxy.client().get("/hang").status_and_reason(), (503, "filter-failed"));
    assert_eq!(setup.put(&[VERSIONS[1]], "/hang", b"").0, 503);
    assert_eq!((setup.in_progress(), origin.journal().len()), (0, 0));
}

#[tokio::test]
async fn a_filter_is_dropped_when_its_client_leaves() {
    let origin = Origin::start("a");
    let setup = start(&origin).await;
    for path in ["/hang", "/read"] {
        let mut client = setup.proxy.client();
        send_head(&mut client, path, "content-length: 9");
        wait_until("the filter to wait", WAIT_TIMEOUT, || setup.in_progress() == 1);
        client.reset();
        wait_until("the filter to be dropped", WAIT_TIMEOUT, || setup.in_progress() == 0);
    }
    assert!(origin.journal().is_empty());
    assert_eq!(setup.proxy.client().get("/").status, 200);
}

/// Adds its name to both heads, and responds to requests for that path.
struct Marker(&'static str);

impl Filter for Marker {
    fn request(&self, request: &mut Request<'_>) -> Decision {
        let name: HeaderName = "x-by".parse().unwrap();
        let mark = self.0;
        let earlier = request.headers.values("x-by").count();
        request.headers.add(&name, mark);
        request.on_response(move |response| {
            response.headers.add(&name, format!("{mark} {earlier} {}", response.status()));
        });
        if request.path_and_query() == mark {
            Decision::Respond { status: 403, body: mark.into() }
        } else {
            Decision::Pass
        }
    }
}

#[tokio::test]
async fn filters_run_until_one_responds_and_see_the_response_in_reverse_order() {
    let extensions = Extensions::new().filter("a", Marker("/a")).filter("b", Marker("/b"));
    let builder = builder(&[]).extensions(extensions.filter("c", Marker("/c")));
    let proxy = EmbeddedProxy::start(builder.listener("filters = ['a', 'b', 'c']")).await;
    let response = proxy.client().get("/b");
    assert_eq!((response.status, &*response.text()), (403, "/b"));
    let marks = response.headers.iter().filter(|(name, _)| name == "x-by");
    assert_eq!(marks.map(|(_, mark)| mark).collect::<Vec<_>>(), ["/b 1 403", "/a 0 403"]);
}
