//! HTTP/2 targets: how requests and responses are converted, and how many connections they use.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_net::rt::{self, mpsc};
use h2::server::{Builder, SendResponse};
use h2::{Reason, RecvStream, SendStream};
use http::{HeaderMap, Request, Response};

use crate::h2_downstream::requests::{self, H2C, IoAdapter, field, read, request, send};
use evenkeel_test_harness::http_proxy::{Peer, connect, pattern, run_scenario, secs};
use evenkeel_test_support::memory::{MemoryStream, Simulation, settle};

/// A pool with one HTTP/2 target.
pub(crate) const ONE_TARGET: &str = "protocol = 'http2'\ntargets = ['10.0.0.1:1']";
pub(crate) const GET: &str = "GET / HTTP/1.1\r\nhost: a.example\r\n\r\n";

/// A connection to a target, from the target's side.
pub(crate) struct TargetConnection {
    pub(crate) requests: mpsc::Receiver<ReceivedRequest>,
    pub(crate) shutdown: Rc<rt::Notify>,
    pub(crate) end: rt::Task<()>,
}

/// A request to a target.
pub(crate) struct ReceivedRequest {
    pub(crate) request: Request<RecvStream>,
    pub(crate) respond: SendResponse<Bytes>,
}

/// The next connection to a target.
pub(crate) async fn accept(world: &Simulation) -> TargetConnection {
    accept_with(world, &Builder::new()).await
}

pub(crate) async fn accept_with(world: &Simulation, builder: &Builder) -> TargetConnection {
    serve(world.network.accept().await.1, builder)
}

/// Speaks HTTP/2 on this connection.
pub(crate) fn serve(end: MemoryStream, builder: &Builder) -> TargetConnection {
    let wire = IoAdapter(end);
    let (sender, requests) = mpsc::channel(1000);
    let shutdown = Rc::new(rt::Notify::new());
    let builder = builder.clone();
    let away = Rc::clone(&shutdown);
    let end = rt::spawn_local(async move {
        let mut codec = builder.handshake(wire).await.unwrap();
        loop {
            tokio::select! {
                next = codec.accept() => match next {
                    Some(Ok((request, respond))) => sender.send(ReceivedRequest { request, respond }).await.unwrap(),
                    _ => return,
                },
                () = away.notified() => codec.graceful_shutdown(),
            }
        }
    });
    TargetConnection { requests, shutdown, end }
}

impl TargetConnection {
    pub(crate) async fn next(&mut self) -> ReceivedRequest {
        self.requests.recv().await.expect("a request")
    }
}

impl ReceivedRequest {
    /// The request's body and trailers.
    async fn body(&mut self) -> (Vec<u8>, Option<HeaderMap>) {
        read(self.request.body_mut()).await.unwrap()
    }

    fn field(&self, name: &str) -> Option<&str> {
        self.request.headers().get(name).map(|value| value.to_str().unwrap())
    }

    /// Responds without a body.
    pub(crate) fn head(mut self, status: u16) {
        self.respond.send_response(response_with_status(status), true).unwrap();
    }

    /// Sends the head of a response whose body follows.
    fn begin(&mut self, status: u16) -> SendStream<Bytes> {
        self.respond.send_response(response_with_status(status), false).unwrap()
    }

    async fn respond_with(mut self, body: &[u8]) {
        send(&mut self.begin(200), body, true).await.unwrap();
    }

    /// The same for a client that may disconnect.
    pub(crate) async fn try_respond_with(mut self, body: &[u8]) {
        let _ = send(&mut self.begin(200), body, true).await;
    }
}

fn response_with_status(status: u16) -> Response<()> {
    Response::builder().status(status).header("x-a", "b").body(()).unwrap()
}

#[test]
fn http1_request_is_proxied_to_an_http2_target() {
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        client.send("POST /a/../b?c HTTP/1.1\r\nHost: a.example\r\nX-A: b\r\nTE: trailers\r\nContent-Length: 4\r\n\r\nbody").await;
        let mut target_conn = accept(world).await;
        let mut received = target_conn.next().await;
        assert_eq!(received.request.uri().to_string(), "http://a.example/a/../b?c");
        assert_eq!(
            (received.field("x-a"), received.field("content-length")),
            (Some("b"), Some("4"))
        );
        assert_eq!(
            (received.field("te"), received.field("x-forwarded-for")),
            (Some("trailers"), Some("10.9.9.1"))
        );
        for gone in ["host", "connection", "transfer-encoding"] {
            assert_eq!(received.field(gone), None);
        }
        assert_eq!(received.body().await, (b"body".to_vec(), None));
        received.respond_with(b"ok").await;
        let response = client.read_response().await;
        assert_eq!(
            (response.status(), response.field("x-a"), &*response.body),
            (200, Some("b"), &b"ok"[..])
        );
        assert!(response.is_complete && !response.closes(), "{}", response.head);
        // The next request uses the same connection.
        client.send(GET).await;
        target_conn.next().await.head(204);
        assert_eq!(client.read_response().await.status(), 204);
        assert_eq!(world.network.dialled(), [1]);
    });
}

#[test]
fn bodies_of_every_size_go_both_ways() {
    for size in [0, 1, 16 << 10, 16 << 20] {
        let body = pattern(size);
        run_scenario(&format!("{ONE_TARGET}{H2C}"), async |world| {
            let target = async {
                let mut target_conn = accept(world).await;
                for _ in 0..2 {
                    let mut received = target_conn.next().await;
                    assert!(received.body().await.0 == body, "{size} bytes to the target");
                    received.respond_with(&body).await;
                }
            };
            let clients = async {
                let mut old = connect(world);
                old.send(format!("PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: {size}\r\n\r\n"))
                    .await;
                old.send(&body).await;
                assert!(
                    old.read_response().await.body == body,
                    "{size} bytes to a client of HTTP/1"
                );
                let mut new = requests::connect(world).await;
                let (response, mut stream) = new.begin(request("PUT", "/"));
                send(&mut stream, &body, true).await.unwrap();
                let came = read(response.await.unwrap().body_mut()).await.unwrap();
                assert!(came.0 == body, "{size} bytes to a client of HTTP/2");
            };
            tokio::join!(target, clients);
        });
    }
}

#[test]
fn forwards_trailers_and_trailers_only_responses() {
    run_scenario(&format!("{ONE_TARGET}{H2C}"), async |world| {
        let trailers = |value: &str| {
            HeaderMap::from_iter([("x-sum".parse().unwrap(), value.parse().unwrap())])
        };
        let mut client = requests::connect(world).await;
        let mut received = request("POST", "/");
        received.headers_mut().append("te", "trailers".parse().unwrap());
        let (response, mut stream) = client.begin(received);
        send(&mut stream, b"ask", false).await.unwrap();
        stream.send_trailers(trailers("1")).unwrap();
        let mut target_conn = accept(world).await;
        let mut received = target_conn.next().await;
        assert_eq!(received.field("te"), Some("trailers"));
        assert_eq!(received.body().await, (b"ask".to_vec(), Some(trailers("1"))));
        let mut stream = received.begin(200);
        send(&mut stream, b"answer", false).await.unwrap();
        stream.send_trailers(trailers("2")).unwrap();
        assert_eq!(
            read(response.await.unwrap().body_mut()).await.unwrap(),
            (b"answer".to_vec(), Some(trailers("2")))
        );
        // gRPC sends errors like this.
        let response = client.send_request("POST", "/");
        target_conn.next().await.head(200);
        let response = response.await.unwrap();
        assert!(response.body().is_end_stream() && field(&response, "x-a") == "b");
        // An HTTP/1 client gets trailers after the last chunk.
        let client = connect(world);
        client.send(GET).await;
        let mut stream = target_conn.next().await.begin(200);
        send(&mut stream, b"answer", false).await.unwrap();
        stream.send_trailers(trailers("3")).unwrap();
        let mut came = Vec::new();
        while !came.ends_with(b"0\r\nx-sum: 3\r\n\r\n") {
            came.extend(client.end.read().await.unwrap());
        }
    });
}

/// Go's servers add a length to small responses. In HTTP/1, a message with a length has no
/// trailers.
#[test]
fn forwards_trailers_despite_content_length() {
    run_scenario(&format!("{ONE_TARGET}{H2C}"), async |world| {
        let trailers = HeaderMap::from_iter([("x-sum".parse().unwrap(), "1".parse().unwrap())]);
        let announced = [("content-length", "2"), ("trailer", "x-sum")];
        let mut client = requests::connect(world).await;
        let mut received = request("POST", "/");
        let mut response = response_with_status(200);
        for (name, value) in announced {
            received.headers_mut().append(name, value.parse().unwrap());
            response.headers_mut().append(name, value.parse().unwrap());
        }
        let (coming, mut stream) = client.begin(received);
        send(&mut stream, b"hi", false).await.unwrap();
        stream.send_trailers(trailers.clone()).unwrap();
        let mut target_conn = accept(world).await;
        let mut received = target_conn.next().await;
        assert_eq!(received.body().await, (b"hi".to_vec(), Some(trailers.clone())));
        let mut stream = received.respond.send_response(response, false).unwrap();
        send(&mut stream, b"ok", false).await.unwrap();
        stream.send_trailers(trailers.clone()).unwrap();
        let mut response = coming.await.unwrap();
        assert_eq!(field(&response, "trailer"), "x-sum");
        assert_eq!(read(response.body_mut()).await.unwrap(), (b"ok".to_vec(), Some(trailers)));
    });
}

#[test]
fn forwards_interim_responses() {
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        client
            .send("PUT / HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: 2\r\n\r\n")
            .await;
        let mut target_conn = accept(world).await;
        let mut received = target_conn.next().await;
        assert_eq!(received.field("expect"), Some("100-continue"));
        for status in [100, 103] {
            received.respond.send_informational(response_with_status(status)).unwrap();
            assert_eq!(client.read_response().await.status(), status);
        }
        client.send("hi").await;
        assert_eq!(received.body().await.0, b"hi");
        received.respond_with(b"ok").await;
        assert_eq!(client.read_response().await.body, b"ok");
    });
}

#[test]
fn early_response_arrives_complete() {
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        client.send("PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: 9000000\r\n\r\nhi").await;
        let mut target_conn = accept(world).await;
        let body = pattern(1 << 20);
        let mut received = target_conn.next().await;
        let rejecting = async {
            // Dropping it cancels the rest of the request (RFC 9113 §8.1).
            send(&mut received.begin(413), &body, true).await.unwrap();
            drop(received);
        };
        let response = tokio::join!(client.read_response(), rejecting).0;
        assert!(response.status() == 413 && response.body == body && response.closes());
        // Other requests are not affected.
        let mut client = connect(world);
        client.send(GET).await;
        target_conn.next().await.head(200);
        assert_eq!(client.read_response().await.status(), 200);
    });
}

#[test]
fn requests_share_connections_as_far_as_the_target_allows() {
    for (allowed, requests, connections) in [(100, 76, 1), (100, 77, 2), (100, 230, 3), (1, 4, 4)] {
        run_scenario(ONE_TARGET, async |world| {
            let mut builder = Builder::new();
            builder.max_concurrent_streams(allowed);
            let mut clients: Vec<Peer> = (0..requests).map(|_| connect(world)).collect();
            let serving = async {
                let mut accepted = Vec::new();
                let mut all = Vec::new();
                while all.len() < requests {
                    tokio::select! {
                        target_conn = accept_with(world, &builder) => accepted.push(target_conn),
                        received = next_on_any(&mut accepted) => all.push(received),
                    }
                }
                // Another connection may be opened for future requests.
                settle().await;
                all.into_iter().for_each(|received| received.head(200));
                accepted
            };
            let requesting = async {
                for client in &mut clients {
                    client.send(GET).await;
                }
                for client in &mut clients {
                    assert_eq!(client.read_response().await.status(), 200);
                }
            };
            let _connections = tokio::join!(serving, requesting).0;
            assert_eq!(
                world.network.dialled().len(),
                connections,
                "{requests} at once, {allowed} allowed"
            );
        });
    }
}

/// The next request on any of these connections.
pub(crate) async fn next_on_any(connections: &mut [TargetConnection]) -> ReceivedRequest {
    std::future::poll_fn(|cx| {
        for target_conn in &mut *connections {
            if let std::task::Poll::Ready(Some(received)) = target_conn.requests.poll_recv(cx) {
                return std::task::Poll::Ready(received);
            }
        }
        std::task::Poll::Pending
    })
    .await
}

#[test]
fn waits_for_a_stream_up_to_the_queue_timeout() {
    run_scenario(&format!("{ONE_TARGET}\nlimits.queue_timeout = '3s'"), async |world| {
        let mut builder = Builder::new();
        builder.max_concurrent_streams(1);
        let mut clients = Vec::new();
        let mut received = Vec::new();
        let mut connections = Vec::new();
        for _ in 0..64 {
            let client = connect(world);
            client.send(GET).await;
            clients.push(client);
            let mut target_conn = accept_with(world, &builder).await;
            received.push(target_conn.next().await);
            connections.push(target_conn);
        }
        let mut early = connect(world);
        let mut late = connect(world);
        early.send(GET).await;
        settle().await;
        late.send(GET).await;
        settle().await;
        received.remove(2).head(200);
        connections[2].next().await.head(204);
        assert_eq!(early.read_response().await.status(), 204);
        let begun = world.now();
        connections[2].next().await.head(200);
        assert_eq!((late.read_response().await.status(), world.now()), (200, begun));
        // Now every stream stays in use.
        let mut vain = connect(world);
        vain.send(GET).await;
        let mut last = connect(world);
        last.send(GET).await;
        let held = connections[2].next().await;
        let results = tokio::join!(
            async { last.read_response().await.status_and_reason().1.to_owned() },
            async {
                rt::sleep(secs(5)).await;
                held.head(200);
            }
        );
        assert_eq!(results.0, "queue-timeout");
        assert_eq!(vain.read_response().await.status(), 200);
        received.into_iter().for_each(|received| received.head(200));
        for client in &mut clients {
            assert_eq!(client.read_response().await.status(), 200);
        }
    });
}

#[test]
fn cancelled_request_does_not_affect_others() {
    run_scenario(&format!("{ONE_TARGET}{H2C}"), async |world| {
        let mut client = requests::connect(world).await;
        let gone = client.send_request("GET", "/gone");
        let kept = client.send_request("GET", "/kept");
        let mut target_conn = accept(world).await;
        let mut first = target_conn.next().await;
        let second = target_conn.next().await;
        drop(gone);
        let reset = std::future::poll_fn(|cx| first.respond.poll_reset(cx)).await;
        assert_eq!(reset.unwrap(), Reason::CANCEL);
        second.respond_with(b"ok").await;
        assert_eq!(read(kept.await.unwrap().body_mut()).await.unwrap().0, b"ok");
        assert_eq!(world.network.dialled(), [1]);
    });
}

#[test]
fn stalled_clients_do_not_block_others() {
    run_scenario(ONE_TARGET, async |world| {
        let stuck: Vec<Peer> = (0..50).map(|_| connect(world)).collect();
        for client in &stuck {
            client.send(GET).await;
        }
        let mut target_conn = accept(world).await;
        settle().await;
        // Later, it would get another connection.
        let mut client = connect(world);
        client.send(GET).await;
        settle().await;
        for _ in &stuck {
            let received = target_conn.next().await;
            rt::spawn_local(async move { received.try_respond_with(&vec![b'x'; 2 << 20]).await });
        }
        settle().await;
        let received = target_conn.next().await;
        let body = pattern(1 << 20);
        let response = tokio::join!(client.read_response(), received.respond_with(&body)).0;
        assert!(response.is_complete && response.body == body);
        assert_eq!(world.now(), secs(0));
        drop(stuck);
    });
}

#[test]
fn an_upload_that_pauses_reserves_none_of_the_window() {
    run_scenario(ONE_TARGET, async |world| {
        // As gRPC calls, both share a window of 64 KiB. The first continues only after the second
        // has its response.
        let body = pattern(200_000);
        let head = "POST / HTTP/1.1\r\nhost: a\r\ncontent-type: application/grpc\r\n\
                    transfer-encoding: chunked\r\n\r\n30d40\r\n";
        let rest = [&body[1..], b"\r\n0\r\n\r\n"].concat();
        let first = connect(world);
        let second = connect(world);
        first.send([head.as_bytes(), &body[..1]].concat()).await;
        let mut target_conn = accept(world).await;
        let paused = target_conn.next().await;
        second.send([head.as_bytes(), &body[..1]].concat()).await;
        for (mut client, mut received) in [(second, target_conn.next().await), (first, paused)] {
            assert!(tokio::join!(client.send(&rest), received.body()).1.0 == body);
            received.head(200);
            assert_eq!(client.read_response().await.status(), 200);
        }
    });
}

#[test]
fn a_thousand_requests_pass_a_limit_of_ten_streams() {
    run_scenario(ONE_TARGET, async |world| {
        let mut builder = Builder::new();
        builder.max_concurrent_streams(10);
        let mut clients: Vec<Peer> = (0..1_000).map(|_| connect(world)).collect();
        for client in &clients {
            client.send("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 4\r\n\r\nbody").await;
        }
        let mut connections = Vec::new();
        let mut served = 0;
        while served < clients.len() {
            tokio::select! {
                target_conn = accept_with(world, &builder) => connections.push(target_conn),
                mut received = next_on_any(&mut connections) => {
                    assert_eq!(received.body().await.0, b"body");
                    received.head(200);
                    served += 1;
                }
            }
        }
        for client in &mut clients {
            assert_eq!(client.read_response().await.status_and_reason(), (200, ""));
        }
    });
}
