//! HTTP/2 clients: each request behaves as it would in HTTP/1, and streams do not block each other.

use std::io::IoSlice;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use evenkeel_net::{VirtualStream, rt};
use h2::client::{ResponseFuture, SendRequest};
use h2::{Reason, RecvStream, SendStream};
use http::{HeaderMap, Request, Response};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use evenkeel_test_harness::http_proxy::{
    OK_RESPONSE, ONE_TARGET, Peer, accept, pattern, run_scenario, secs,
};
use evenkeel_test_support::memory::{MemoryStream, Simulation, settle};

/// Makes the listener accept HTTP/2; to be appended to a pool.
pub(crate) const H2C: &str = "\n[listener.front.http]\nh2c = true\n";

pub(crate) fn h2c(pool: &str) -> String {
    format!("{pool}{H2C}")
}

/// One end of a connection, with the traits that an HTTP/2 codec needs.
pub(crate) struct IoAdapter(pub(crate) MemoryStream);

impl AsyncRead for IoAdapter {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let read = ready!(self.0.poll_read(cx, into.initialize_unfilled()))?;
        into.advance(read);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for IoAdapter {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        self.0.poll_write(cx, &[IoSlice::new(bytes)])
    }
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        VirtualStream::poll_flush(&self.0, cx)
    }
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        self.0.poll_finish(cx)
    }
}

/// An HTTP/2 client, and how its connection ended, once it has.
pub(crate) struct Client {
    pub(crate) send: SendRequest<Bytes>,
    end: rt::Task<Result<(), h2::Error>>,
}

pub(crate) async fn connect(world: &Simulation) -> Client {
    connect_with(world, &h2::client::Builder::new()).await
}

async fn connect_with(world: &Simulation, builder: &h2::client::Builder) -> Client {
    let (send, connection) = builder.handshake(IoAdapter(world.connect())).await.unwrap();
    Client { send: send.ready().await.unwrap(), end: rt::spawn_local(connection) }
}

pub(crate) fn request(method: &str, path: &str) -> Request<()> {
    Request::builder().method(method).uri(format!("http://a.example{path}")).body(()).unwrap()
}

impl Client {
    /// Sends a request without a body.
    pub(crate) fn send_request(&mut self, method: &str, path: &str) -> ResponseFuture {
        self.send.send_request(request(method, path), true).unwrap().0
    }

    /// Sends a request whose body follows later.
    pub(crate) fn begin(&mut self, request: Request<()>) -> (ResponseFuture, SendStream<Bytes>) {
        self.send.send_request(request, false).unwrap()
    }
}

/// The rest of a body with its trailers, or why it was cancelled.
pub(crate) async fn read(body: &mut RecvStream) -> Result<(Vec<u8>, Option<HeaderMap>), h2::Error> {
    let mut all = Vec::new();
    while let Some(piece) = body.data().await {
        let piece = piece?;
        body.flow_control().release_capacity(piece.len())?;
        all.extend_from_slice(&piece);
    }
    Ok((all, body.trailers().await?))
}

/// Sends all of it, as flow control allows.
pub(crate) async fn send(
    stream: &mut SendStream<Bytes>,
    body: &[u8],
    is_last: bool,
) -> Result<(), h2::Error> {
    let mut rest = Bytes::copy_from_slice(body);
    if rest.is_empty() && is_last {
        return stream.send_data(rest, true);
    }
    while !rest.is_empty() {
        stream.reserve_capacity(rest.len());
        let room = std::future::poll_fn(|cx| stream.poll_capacity(cx))
            .await
            .expect("the stream is open")?;
        let ends = is_last && room >= rest.len();
        stream.send_data(rest.split_to(room.min(rest.len())), ends)?;
    }
    Ok(())
}

pub(crate) fn field<'r, B>(response: &'r Response<B>, name: &str) -> &'r str {
    response.headers().get(name).map_or("", |value| value.to_str().unwrap())
}

/// The status, and the reason if it is a local response.
pub(crate) fn status_and_reason<B>(response: &Response<B>) -> (u16, &str) {
    (response.status().as_u16(), field(response, "x-evenkeel-reason"))
}

/// With `Upgrade`, the response would be malformed (RFC 9113 §8.2.2).
#[test]
fn a_426_comes_without_the_fields_that_http_2_forbids() {
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        let response = client.send_request("GET", "/");
        let mut target = accept(world).await;
        target.read_request().await;
        target
            .send(
                "HTTP/1.1 426 X\r\nconnection: upgrade\r\nupgrade: a\r\ncontent-length: 0\r\n\r\n",
            )
            .await;
        let response = response.await.unwrap();
        assert_eq!((status_and_reason(&response), field(&response, "upgrade")), ((426, ""), ""));
    });
}

#[test]
fn request_is_proxied_to_an_http1_target() {
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        let mut forwarded = request("GET", "/a/../b?c");
        for crumb in ["a=1", "b=2"] {
            forwarded.headers_mut().append("cookie", crumb.parse().unwrap());
        }
        forwarded.headers_mut().append("te", "trailers".parse().unwrap());
        let (response, _) = client.send.send_request(forwarded, true).unwrap();
        let mut target = accept(world).await;
        let received = target.read_request().await;
        assert!(received.head.starts_with("GET /a/../b?c HTTP/1.1\r\n"), "{}", received.head);
        assert_eq!(
            (received.field("host"), received.field("cookie")),
            (Some("a.example"), Some("a=1; b=2"))
        );
        assert_eq!(
            (received.field("te"), received.field("x-forwarded-for")),
            (None, Some("10.9.9.1"))
        );
        target
            .send("HTTP/1.1 200 OK\r\nX-A: b\r\nconnection: x-c\r\nx-c: d\r\ncontent-length: 2\r\n\r\nok")
            .await;
        let mut response = response.await.unwrap();
        assert_eq!((status_and_reason(&response), field(&response, "x-a")), ((200, ""), "b"));
        for gone in ["connection", "x-c", "transfer-encoding"] {
            assert!(!response.headers().contains_key(gone), "{gone}");
        }
        assert!(!field(&response, "date").is_empty());
        assert_eq!(read(response.body_mut()).await.unwrap().0, b"ok");
        // Both the target's and the client's connection are reused.
        let response = client.send_request("GET", "/");
        target.read_request().await;
        target.send(OK_RESPONSE).await;
        assert_eq!(response.await.unwrap().status(), 200);
        assert_eq!(world.network.dialled(), [1]);
    });
}

#[test]
fn bodiless_responses_have_no_body() {
    for (method, response, status) in [
        ("HEAD", "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n", 200),
        ("HEAD", "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n", 200),
        ("GET", "HTTP/1.1 204 No Content\r\n\r\n", 204),
        ("GET", "HTTP/1.1 304 Not Modified\r\ncontent-length: 9\r\n\r\n", 304),
        ("GET", "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n", 200),
    ] {
        run_scenario(&h2c(ONE_TARGET), async |world| {
            let mut client = connect(world).await;
            let forwarded = client.send_request(method, "/");
            let mut target = accept(world).await;
            target.head().await.unwrap();
            target.send(response).await;
            let received_response = forwarded.await.unwrap();
            assert_eq!(received_response.status(), status, "{response}");
            assert!(received_response.body().is_end_stream(), "it ended with its head: {response}");
        });
    }
}

#[test]
fn bodies_arrive_intact_in_both_directions() {
    for size in [0, 1, 16 * 1024, 16 * 1024 + 1, 3 * 1024 * 1024] {
        for has_length in [true, false] {
            let body = &pattern(size);
            run_scenario(&h2c(ONE_TARGET), async |world| {
                let mut client = connect(world).await;
                let mut forwarded = request("POST", "/");
                if has_length {
                    forwarded.headers_mut().insert("content-length", size.into());
                }
                let (response, mut stream) = client.begin(forwarded);
                let requesting = async {
                    send(&mut stream, body, false).await.unwrap();
                    stream.send_data(Bytes::new(), true).unwrap();
                    let mut response = response.await.unwrap();
                    read(response.body_mut()).await.unwrap().0
                };
                let serving = async {
                    let mut target = accept(world).await;
                    let received = target.read_request().await;
                    let head = match has_length {
                        true => format!("HTTP/1.1 200 OK\r\ncontent-length: {size}\r\n\r\n"),
                        false => "HTTP/1.1 200 OK\r\n\r\n".to_owned(),
                    };
                    target.send([head.as_bytes(), body].concat()).await;
                    received
                };
                let (back, received) = tokio::join!(requesting, serving);
                assert!(
                    received.is_complete && received.body == *body,
                    "{size}, {has_length}: {}",
                    received.head
                );
                assert!(back == *body, "{size}, {has_length}: {} came back", back.len());
            });
        }
    }
}

#[test]
fn small_complete_body_is_forwarded_with_content_length() {
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        let (response, mut stream) = client.begin(request("POST", "/"));
        stream.send_data(Bytes::from_static(b"small"), true).unwrap();
        let mut target = accept(world).await;
        let received = target.read_request().await;
        assert_eq!((received.field("content-length"), &*received.body), (Some("5"), &b"small"[..]));
        target.send(OK_RESPONSE).await;
        assert_eq!(response.await.unwrap().status(), 200);
    });
}

#[test]
fn forwards_trailers_and_interim_responses() {
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        let (mut response, mut stream) = client.begin(request("POST", "/"));
        let target = accept(world).await;
        settle().await;
        send(&mut stream, b"body", false).await.unwrap();
        let mut trailers = HeaderMap::new();
        trailers.insert("x-sum", "17".parse().unwrap());
        stream.send_trailers(trailers).unwrap();
        settle().await;
        let received = String::from_utf8(target.end.take()).unwrap();
        assert!(received.ends_with("\r\n\r\n4\r\nbody\r\n0\r\nx-sum: 17\r\n\r\n"), "{received}");
        target.send("HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\n").await;
        let hints =
            std::future::poll_fn(|cx| response.poll_informational(cx)).await.unwrap().unwrap();
        assert_eq!((hints.status().as_u16(), field(&hints, "link")), (103, "</a>"));
        target
            .send(
                "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\ntrailer: x-t\r\n\r\n2\r\nok\r\n",
            )
            .await;
        target.send("0\r\nx-t: yes\r\n\r\n").await;
        let (body, trailers) = read(response.await.unwrap().body_mut()).await.unwrap();
        assert_eq!(
            (&*body, trailers.unwrap().get("x-t").unwrap().as_bytes()),
            (&b"ok"[..], &b"yes"[..])
        );
    });
}

#[test]
fn hundred_concurrent_requests_complete_in_any_order() {
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        settle().await;
        let mut responses = Vec::new();
        for number in 0..100 {
            responses.push(client.send_request("GET", &format!("/{number}")));
        }
        let mut targets = Vec::new();
        for _ in 0..100 {
            let mut target = accept(world).await;
            let path = target.read_request().await.head.split(' ').nth(1).unwrap().to_owned();
            targets.push((target, path));
        }
        for (target, path) in targets.iter().rev() {
            target
                .send(format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{path}", path.len()))
                .await;
        }
        for (number, response) in responses.into_iter().enumerate() {
            let body = read(response.await.unwrap().body_mut()).await.unwrap().0;
            assert_eq!(body, format!("/{number}").as_bytes());
        }
    });
}

#[test]
fn rejects_with_the_same_reasons_as_http1() {
    let pool = format!("{}\nmax_headers = 5\nmax_body_bytes = 10\n", h2c(ONE_TARGET));
    let with = |name: &'static str, value: &str| {
        let mut forwarded = request("GET", "/");
        forwarded.headers_mut().append(name, value.parse().unwrap());
        forwarded
    };
    let mut many = with("x", "1");
    for _ in 0..5 {
        many.headers_mut().append("x", "2".parse().unwrap());
    }
    for (forwarded, expected) in [
        (with("host", "b.example"), (400, "bad-host")),
        (with("expect", "wonders"), (417, "bad-expect")),
        (with("x", " padded"), (400, "bad-header-value")),
        (with("content-length", "11"), (413, "body-too-large")),
        (request("TRACE", "/"), (405, "method-refused")),
        (request("GET", "/a%2"), (400, "bad-target")),
        (many, (431, "too-many-headers")),
    ] {
        run_scenario(&pool, async |world| {
            let mut client = connect(world).await;
            let (response, _stream) = client.begin(forwarded);
            let mut response = response.await.unwrap();
            assert_eq!(status_and_reason(&response), expected);
            assert!(read(response.body_mut()).await.unwrap().0.starts_with(b"{"));
            // Other streams are not affected.
            let response = client.send_request("GET", "/");
            let mut target = accept(world).await;
            target.read_request().await;
            target.send(OK_RESPONSE).await;
            assert_eq!(response.await.unwrap().status(), 200);
        });
    }
}

#[test]
fn a_malformed_grpc_call_gets_a_grpc_status_wherever_its_content_type_is() {
    let large = "x".repeat(40_000);
    for (name, value, status, reason) in [
        ("x", " padded", "13", "bad-header-value"),
        ("host", "b.example", "13", "bad-host"),
        ("expect", "wonders", "2", "bad-expect"),
        ("x", &*large, "8", "head-too-large"),
    ] {
        run_scenario(&h2c(ONE_TARGET), async |world| {
            let mut client = connect(world).await;
            let mut call = request("POST", "/a.B/C");
            call.headers_mut().append(name, value.parse().unwrap());
            call.headers_mut().append("content-type", "application/grpc".parse().unwrap());
            let (response, _stream) = client.begin(call);
            let response = response.await.unwrap();
            assert_eq!(status_and_reason(&response), (200, reason));
            assert_eq!(response.headers()["grpc-status"], status);
        });
    }
}

#[test]
fn rejected_head_request_has_no_body_even_if_unparsed() {
    for (size, expected) in [(5, (400, "bad-header-value")), (35_000, (431, "head-too-large"))] {
        run_scenario(&h2c(ONE_TARGET), async |world| {
            let mut client = connect(world).await;
            let mut forwarded = request("HEAD", "/");
            for name in ["a", "b"] {
                forwarded
                    .headers_mut()
                    .insert(name, format!(" {}", "x".repeat(size)).parse().unwrap());
            }
            let response = client.send.send_request(forwarded, true).unwrap().0.await.unwrap();
            assert_eq!(
                (status_and_reason(&response), response.body().is_end_stream()),
                (expected, true)
            );
        });
    }
}

#[test]
fn early_response_completes_and_cancels_the_upload() {
    let body = &pattern(4 * 1024 * 1024);
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        let (response, mut stream) = client.begin(request("POST", "/"));
        let mut target = accept(world).await;
        target.head().await.unwrap();
        let responding = async {
            let head = format!("HTTP/1.1 403 Forbidden\r\ncontent-length: {}\r\n\r\n", body.len());
            target.send([head.as_bytes(), body].concat()).await;
        };
        let parse_ctx = async { read(response.await.unwrap().body_mut()).await.unwrap().0 };
        let ((), received) = tokio::join!(responding, parse_ctx);
        assert!(received == *body, "{} of {} came", received.len(), body.len());
        let reset = std::future::poll_fn(|cx| stream.poll_reset(cx)).await.unwrap();
        assert_eq!(reset, Reason::NO_ERROR);
    });
}

#[test]
fn truncated_response_never_looks_complete() {
    for (head, expected) in [
        ("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf", Reason::INTERNAL_ERROR),
        ("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n9\r\nhalf", Reason::INTERNAL_ERROR),
    ] {
        run_scenario(&h2c(ONE_TARGET), async |world| {
            let mut client = connect(world).await;
            let response = client.send_request("GET", "/");
            let mut target = accept(world).await;
            target.read_request().await;
            target.send(head).await;
            let mut response = response.await.unwrap();
            drop(target);
            assert_eq!(
                read(response.body_mut()).await.unwrap_err().reason(),
                Some(expected),
                "{head}"
            );
        });
    }
    // Before the response head, the client can still get an error response.
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        let response = client.send_request("POST", "/");
        let mut target = accept(world).await;
        target.read_request().await;
        drop(target);
        assert_eq!(status_and_reason(&response.await.unwrap()), (502, "target-closed-early"));
    });
}

#[test]
fn silent_target_affects_only_its_stream() {
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        let late = client.send_request("POST", "/late");
        let mut silent = accept(world).await;
        silent.read_request().await;
        let quick = client.send_request("GET", "/");
        let mut target = accept(world).await;
        target.read_request().await;
        target.send(OK_RESPONSE).await;
        assert_eq!(quick.await.unwrap().status(), 200);
        assert_eq!(status_and_reason(&late.await.unwrap()), (504, "request-timeout"));
        assert!(world.now() < secs(61));
    });
}

/// A bug of another proxy: while a target read nothing, cancelled streams went unnoticed and their
/// windows were lost for good.
#[test]
fn cancelled_uploads_do_not_block_others() {
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        settle().await;
        let mut stuck = Vec::new();
        for _ in 0..8 {
            for _ in 0..25 {
                let (_, mut stream) = client.begin(request("POST", "/stuck"));
                stream.reserve_capacity(65_535);
                // The target reads nothing, so the body gets no further than its window.
                stuck.push(accept(world).await);
                send(&mut stream, &[b'x'; 60_000], false).await.unwrap();
                stream.send_reset(Reason::CANCEL);
            }
            settle().await;
            for mut target in stuck.drain(..) {
                // The connection closes with the request that it was for.
                target.read_to_end(&mut Vec::new()).await;
            }
            // Stay below the rate at which cancelled requests count as a flood.
            rt::sleep(secs(2)).await;
        }
        let body = pattern(1024 * 1024);
        let (response, mut stream) = client.begin(request("POST", "/"));
        let uploading = async {
            send(&mut stream, &body, true).await.unwrap();
            response.await.unwrap().status()
        };
        let serving = async {
            let mut target = accept(world).await;
            assert!(target.read_request().await.body == body);
            target.send(OK_RESPONSE).await;
        };
        assert_eq!(tokio::join!(uploading, serving).0, 200);
    });
}

#[test]
fn stalled_upload_stops_at_its_window_without_blocking_others() {
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        let (_waiting, mut stream) = client.begin(request("POST", "/slow"));
        let slow = accept(world).await;
        let mut sent = 0;
        stream.reserve_capacity(10 << 20);
        while let Some(Ok(room)) =
            rt::timeout(secs(1), std::future::poll_fn(|cx| stream.poll_capacity(cx)))
                .await
                .flatten()
        {
            stream.send_data(Bytes::from(vec![b'x'; room]), false).unwrap();
            sent += room;
        }
        // What the network and the buffers hold, both ways, plus one window.
        assert!((64 * 1024..400 * 1024).contains(&sent), "{sent}");
        let response = client.send_request("GET", "/");
        let mut target = accept(world).await;
        target.read_request().await;
        target.send(OK_RESPONSE).await;
        assert_eq!(response.await.unwrap().status(), 200);
        drop(slow);
    });
}

#[test]
fn unread_response_times_out_without_affecting_other_streams() {
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        let response = client.send_request("GET", "/large");
        let mut target = accept(world).await;
        target.read_request().await;
        let large = rt::spawn_local(async move {
            target.send("HTTP/1.1 200 OK\r\ncontent-length: 10000000\r\n\r\n").await;
            target.send(vec![b'x'; 10_000_000]).await;
        });
        let mut stuck = response.await.unwrap();
        rt::sleep(secs(20)).await;
        let response = client.send_request("GET", "/");
        let mut target = accept(world).await;
        target.read_request().await;
        target.send(OK_RESPONSE).await;
        assert_eq!(response.await.unwrap().status(), 200);
        rt::sleep(secs(20)).await;
        large.await.unwrap();
        let cut = read(stuck.body_mut()).await.unwrap_err();
        assert_eq!(cut.reason(), Some(Reason::INTERNAL_ERROR));
    });
}

#[test]
fn drain_finishes_requests_in_flight_and_sends_goaway() {
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut busy = connect(world).await;
        let idle = connect(world).await;
        let response = busy.send_request("GET", "/");
        let mut target = accept(world).await;
        target.read_request().await;
        world.drain.start();
        idle.end.await.unwrap().unwrap();
        assert!(world.now() < secs(1), "an idle one goes at once");
        settle().await;
        assert!(
            std::future::poll_fn(|cx| busy.send.poll_ready(cx)).await.is_err(),
            "nothing new is begun"
        );
        target.send(OK_RESPONSE).await;
        assert_eq!(read(response.await.unwrap().body_mut()).await.unwrap().0, b"ok");
        busy.end.await.unwrap().unwrap();
        assert!(world.now() < secs(1));
    });
}

#[test]
fn idle_connection_times_out() {
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let client = connect(world).await;
        client.end.await.unwrap().unwrap();
        assert!((secs(75)..secs(76)).contains(&world.now()), "{:?}", world.now());
    });
}

#[test]
fn h2c_listener_also_serves_http1() {
    run_scenario(&h2c(ONE_TARGET), async |world| {
        // `P` may still be the start of either.
        let mut client = evenkeel_test_harness::http_proxy::connect(world);
        for piece in ["P", "OST / HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\nhi"] {
            client.send(piece).await;
            settle().await;
        }
        let mut target: Peer = accept(world).await;
        assert_eq!(target.read_request().await.body, b"hi");
        target.send(OK_RESPONSE).await;
        assert_eq!(client.read_response().await.status(), 200);
        // A request to upgrade to HTTP/2 stays in HTTP/1 (RFC 9113 has removed this upgrade).
        client.send("GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade, http2-settings\r\nupgrade: h2c\r\nhttp2-settings: AA\r\n\r\n").await;
        let forwarded = target.read_request().await;
        assert_eq!((forwarded.field("upgrade"), forwarded.field("http2-settings")), (None, None));
        target.send(OK_RESPONSE).await;
        assert_eq!(client.read_response().await.status(), 200);
    });
}
