//! What happens on one stream of a connection to a target never fails another.

use evenkeel_http2::PREFACE;
use evenkeel_net::rt;
use http::HeaderMap;

use crate::h2_downstream::requests::{self, H2C, field as header, read, request, send};
use crate::h2_upstream::failures::{frame, with_ticks};
use crate::h2_upstream::requests::{GET, ONE_TARGET, accept};
use evenkeel_test_harness::http_proxy::{Peer, connect, pattern, run_scenario, secs};
use evenkeel_test_support::memory::{MemoryStream, Simulation, settle};

const POST: &str = "POST / HTTP/1.1\r\nhost: a.example\r\ncontent-length: 4\r\n\r\nbody";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const OK: (&str, &str) = (":status", "200");

/// A target that writes its frames by hand.
struct RawTarget {
    end: MemoryStream,
    received: Vec<u8>,
    /// Where the next frame begins.
    at: usize,
}

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

impl RawTarget {
    /// Accepts a connection, on which a new client's request is stream 1.
    async fn with_request(world: &Simulation, request: &str) -> (Self, Peer) {
        let client = connect(world);
        client.send(request).await;
        (Self::accept(world).await, client)
    }

    /// Accepts a connection, and the head of its first request.
    async fn accept(world: &Simulation) -> Self {
        let end = world.network.accept().await.1;
        let mut target = Self { end, received: Vec::new(), at: PREFACE.len() };
        target.send(&frame(SETTINGS, 0, 0, b"")).await;
        target.next_of(HEADERS).await;
        target
    }

    async fn send(&self, bytes: &[u8]) {
        self.end.write(bytes).await.unwrap();
    }

    /// The next frame of this type.
    async fn next_of(&mut self, wanted: u8) -> Frame {
        loop {
            if let Some(&[a, b, c, kind, flags, s, t, u, v]) =
                self.received.get(self.at..self.at + 9)
                && let end = self.at + 9 + u32::from_be_bytes([0, a, b, c]) as usize
                && let Some(payload) = self.received.get(self.at + 9..end)
            {
                assert_ne!(kind, GOAWAY);
                self.at = end;
                if kind == wanted {
                    let stream = u32::from_be_bytes([s, t, u, v]);
                    return Frame { kind, flags, stream, payload: payload.to_vec() };
                }
            } else {
                let bytes = self.end.read().await.unwrap();
                assert!(!bytes.is_empty(), "the connection was closed");
                self.received.extend(bytes);
            }
        }
    }
}

/// A header block in as many frames as it needs. Every field is added to the HPACK table.
fn head(stream: u32, mut flags: u8, fields: &[(&str, &str)]) -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in fields {
        block.extend([0x40, name.len() as u8]);
        block.extend(name.bytes().chain([value.len() as u8]).chain(value.bytes()));
    }
    let mut frames = Vec::new();
    let mut kind = HEADERS;
    for piece in block.chunks(16_384) {
        frames.extend(frame(kind, flags, stream, piece));
        (kind, flags) = (CONTINUATION, 0);
    }
    [frames, frame(CONTINUATION, END_HEADERS, stream, b"")].concat()
}

#[test]
fn malformed_response_fails_only_its_own_request() {
    let whole = |fields: &[(&str, &str)]| head(3, END_STREAM, fields);
    let begun =
        |length, rest: Vec<u8>| [head(3, 0, &[OK, ("content-length", length)]), rest].concat();
    let mut cases: Vec<_> = [
        ("X-Upper", "v"),
        ("", "v"),
        ("a b", "v"),
        ("a(", "v"),
        ("é", "v"),
        ("a", "b\r\nc: d"),
        ("a", "\0"),
        ("a", "\x7f"),
        (":unknown", "v"),
        (":path", "/"),
        OK,
        ("connection", "close"),
        ("keep-alive", "timeout=5"),
        ("transfer-encoding", "chunked"),
        ("upgrade", "h2"),
        ("te", "gzip"),
        ("content-length", "x"),
        ("content-length", "5"),
    ]
    .map(|field| whole(&[OK, field]))
    .into();
    cases
        .extend(["", "20", "2000", "abc", "099", "101", "103"].map(|it| whole(&[(":status", it)])));
    cases.extend([
        whole(&[("a", "b")]),
        whole(&[("a", "b"), OK]),
        whole(&[OK, ("content-length", "0"), ("content-length", "1")]),
        frame(DATA, 0, 3, b"x"),
        frame(WINDOW_UPDATE, 0, 3, &[0; 4]),
        frame(WINDOW_UPDATE, 0, 3, &[0x7f, 0xff, 0xff, 0xff]),
        begun("1", frame(DATA, 0, 3, b"xx")),
        begun("3", frame(DATA, END_STREAM, 3, b"xx")),
        begun("1", whole(&[("a", "b")])),
        begun("0", whole(&[("X-Upper", "v")])),
        begun("0", whole(&[OK])),
        begun("0", head(3, 0, &[("a", "b")])),
    ]);
    let mut cases: Vec<_> = cases.into_iter().map(|bytes| (bytes, "bad-response")).collect();
    let many = [vec![OK], vec![("a", "b"); 5_000]].concat();
    cases.push((whole(&many), evenkeel_types::Reason::AnswerHeadTooLarge.as_str()));
    for (bytes, reason) in cases {
        let case = bytes[..bytes.len().min(99)].escape_ascii();
        run_scenario(ONE_TARGET, async |world| {
            let (mut target, mut bystander) = RawTarget::with_request(world, POST).await;
            let mut client = connect(world);
            client.send(GET).await;
            target.next_of(HEADERS).await;
            target.send(&bytes).await;
            assert_eq!(client.read_response().await.status_and_reason(), (502, reason), "{case}");
            assert_eq!(target.next_of(RST_STREAM).await.stream, 3, "{case}");
            target.send(&head(1, END_STREAM, &[OK])).await;
            assert_eq!(bystander.read_response().await.status(), 200, "{case}");
            assert_eq!(world.network.dialled(), [1], "{case}");
        });
    }
}

#[test]
fn harmless_deviations_are_tolerated() {
    run_scenario(ONE_TARGET, async |world| {
        let (target, mut client) = RawTarget::with_request(world, GET).await;
        let fields = [(":status", "204"), ("content-length", "46"), ("a", " b\t")];
        target.send(&head(1, END_STREAM, &fields)).await;
        let response = client.read_response().await;
        assert_eq!((response.status(), response.field("a")), (204, Some("b")));
    });
}

#[test]
fn late_frames_of_a_cancelled_request_are_ignored() {
    run_scenario(ONE_TARGET, async |world| {
        let (mut target, gone) = RawTarget::with_request(world, GET).await;
        let mut bystander = connect(world);
        bystander.send(POST).await;
        target.next_of(HEADERS).await;
        gone.end.reset();
        assert_eq!(target.next_of(RST_STREAM).await.payload, [0, 0, 0, 8]);
        rt::sleep(secs(8)).await;
        target.send(&head(1, 0, &[OK, ("x-late", "yes")])).await;
        target.send(&frame(DATA, 0, 1, b"x").repeat(2_000)).await;
        // The two fields that the ignored head has added to the table.
        target.send(&frame(HEADERS, END_STREAM | END_HEADERS, 3, b"\xbf\xbe")).await;
        assert_eq!(bystander.read_response().await.field("x-late"), Some("yes"));
    });
}

/// Servers close a connection, with all its streams, that sends too many resets.
#[test]
fn many_cancellations_move_new_requests_to_another_connection() {
    run_scenario(ONE_TARGET, async |world| {
        let (mut target, mut bystander) = RawTarget::with_request(world, POST).await;
        for _ in 0..100 {
            let client = connect(world);
            client.send(GET).await;
            target.next_of(HEADERS).await;
            client.end.reset();
            target.next_of(RST_STREAM).await;
        }
        let mut client = connect(world);
        client.send(GET).await;
        accept(world).await.next().await.head(204);
        assert_eq!(client.read_response().await.status(), 204);
        target.send(&head(1, END_STREAM, &[OK])).await;
        assert_eq!(bystander.read_response().await.status(), 200);
    });
}

/// nginx closes the connection if a field is too large.
#[test]
fn large_head_does_not_share_a_connection_with_ordinary_ones() {
    run_scenario(ONE_TARGET, async |world| {
        let (target, mut bystander) = RawTarget::with_request(world, POST).await;
        let large = format!("POST / HTTP/1.1\r\nhost: a\r\ncookie: {}\r\n\r\n", "x".repeat(12_000));
        let mut client = connect(world);
        client.send(large).await;
        let mut connection = accept(world).await;
        let came = connection.next().await;
        assert_eq!(came.request.headers()["cookie"].len(), 12_000);
        came.head(431);
        assert_eq!(client.read_response().await.status(), 431);
        target.send(&head(1, END_STREAM, &[OK])).await;
        assert_eq!(bystander.read_response().await.status(), 200);
    });
}

/// The target's own PINGs, settings and window updates are no reason to ping it again (gRPC
/// proposal A8).
#[test]
fn only_headers_and_data_renew_the_right_to_ping() {
    let long_timeouts = format!("{ONE_TARGET}\n[listener.front.timeouts]\nresponse = '1h'\n");
    for (bytes, expected) in [
        (frame(PING, 0, 0, &[0; 8]), 2),
        (frame(SETTINGS, 0, 0, b""), 2),
        (frame(WINDOW_UPDATE, 0, 1, &[0, 0, 0, 1]), 2),
        (frame(DATA, 0, 1, b"x"), 27),
    ] {
        run_scenario(&long_timeouts, async |world| {
            let (mut target, mut client) = RawTarget::with_request(world, GET).await;
            target.send(&head(1, 0, &[OK])).await;
            let mut pings = 0;
            let serving = async {
                for round in 1..=27 {
                    let left = || secs(15 * round).saturating_sub(world.now());
                    while let Some(ping) = rt::timeout(left(), target.next_of(PING)).await {
                        if ping.flags == 0 {
                            pings += 1;
                            target.send(&frame(ping.kind, 1, 0, &ping.payload)).await;
                        }
                    }
                    target.send(&bytes).await;
                }
            };
            with_ticks(world, serving).await;
            assert_eq!(pings, expected, "{bytes:?}");
            target.send(&frame(DATA, END_STREAM, 1, b"")).await;
            assert!(client.read_response().await.is_complete);
        });
    }
}

#[test]
fn unannounced_trailers_pass_with_the_length_but_not_past_filters() {
    let map = |names: &[&str]| -> HeaderMap {
        names.iter().map(|name| (name.parse().unwrap(), "1".parse().unwrap())).collect()
    };
    let route = "[[listener.front.route]]\npool = 'app'\nheaders.request.remove = 'x-user'\n";
    for (size, is_late) in [(0, false), (0, true), (2, false), (2, true), (1 << 20, true)] {
        let body = pattern(size);
        run_scenario(&format!("{ONE_TARGET}{H2C}{route}"), async |world| {
            let pass = async |mut stream, names: &[&str]| {
                send(&mut stream, &body, false).await.unwrap();
                if is_late {
                    settle().await;
                }
                stream.send_trailers(map(names)).unwrap();
            };
            let expected = (body.clone(), Some(map(&["x-sum"])));
            let mut client = requests::connect(world).await;
            let mut sent = request("POST", "/");
            sent.headers_mut().insert("content-length", size.into());
            let (response, stream) = client.begin(sent);
            let requesting = async {
                pass(stream, &["x-sum", "x-user", "authorization"]).await;
                let mut response = response.await.unwrap();
                assert_eq!(header(&response, "content-length"), size.to_string());
                assert!(read(response.body_mut()).await.unwrap() == expected, "{size} {is_late}");
            };
            let responding = async {
                let mut connection = accept(world).await;
                let mut came = connection.next().await;
                assert_eq!(came.request.headers()["content-length"], size.to_string());
                assert!(
                    read(came.request.body_mut()).await.unwrap() == expected,
                    "{size} {is_late}"
                );
                let head = http::Response::builder().header("content-length", size).body(());
                let stream = came.respond.send_response(head.unwrap(), false).unwrap();
                pass(stream, &["x-sum", "set-cookie"]).await;
                connection
            };
            let _connection = tokio::join!(requesting, responding).1;
        });
    }
}

#[test]
fn call_whose_target_fails_midway_is_unavailable() {
    for lenient in [false, true] {
        for ending in ["close", "reset", "reset-stream", "bad-trailers", "bad-frame"] {
            run_scenario(&format!("{ONE_TARGET}\nlenient = {lenient}{H2C}"), async |world| {
                let mut client = requests::connect(world).await;
                let mut call = request("POST", "/a.B/C");
                call.headers_mut().insert("content-type", "application/grpc".parse().unwrap());
                let (response, _open) = client.begin(call);
                let end = world.network.accept().await.1;
                let mut target = RawTarget { end, received: Vec::new(), at: PREFACE.len() };
                target.send(&frame(SETTINGS, 0, 0, b"")).await;
                target.next_of(HEADERS).await;
                target.send(&[head(1, 0, &[OK]), frame(DATA, 0, 1, &[0; 5])].concat()).await;
                let mut response = response.await.unwrap();
                match ending {
                    "close" => target.end.half_close(),
                    "reset" => target.end.reset(),
                    "reset-stream" => target.send(&frame(RST_STREAM, 0, 1, &[0, 0, 0, 2])).await,
                    "bad-trailers" => target.send(&head(1, END_STREAM, &[("A", "b")])).await,
                    _ => target.send(&frame(PING, 0, 0, b"")).await,
                }
                let (message, trailers) = read(response.body_mut()).await.unwrap();
                assert_eq!(message.len(), 5);
                assert_eq!(trailers.unwrap()["grpc-status"], "14", "{ending}");
            });
        }
    }
}

/// Sends a request, which must arrive on a new connection.
async fn assert_served_on_a_new_connection(world: &Simulation) {
    let mut client = connect(world);
    client.send(POST).await;
    accept(world).await.next().await.head(204);
    assert_eq!(client.read_response().await.status(), 204);
}

/// The target may be computing, or a firewall may have dropped the connection.
#[test]
fn silent_connection_gets_no_new_requests_and_keeps_running_ones() {
    let long_timeouts = format!("{ONE_TARGET}\n[listener.front.timeouts]\nresponse = '5m'\n");
    for acknowledges in [false, true] {
        run_scenario(&long_timeouts, async |world| {
            let (mut target, mut slow) = RawTarget::with_request(world, POST).await;
            let ping = with_ticks(world, target.next_of(PING)).await;
            if acknowledges {
                target.send(&frame(PING, 1, 0, &ping.payload)).await;
            }
            with_ticks(world, rt::sleep(secs(13))).await;
            assert_served_on_a_new_connection(world).await;
            target.send(&head(1, END_STREAM, &[OK])).await;
            assert_eq!(slow.read_response().await.status(), 200);
        });
    }
}

/// Node.js refuses streams while it buffers more than 10 MB for a connection.
#[test]
fn enhance_your_calm_on_a_shared_connection_is_retried_on_a_new_one() {
    run_scenario(ONE_TARGET, async |world| {
        let (mut target, mut bystander) = RawTarget::with_request(world, GET).await;
        let mut client = connect(world);
        client.send(GET).await;
        target.next_of(HEADERS).await;
        target.send(&frame(RST_STREAM, 0, 3, &[0, 0, 0, 11])).await;
        accept(world).await.next().await.head(204);
        assert_eq!(client.read_response().await.status(), 204);
        target.send(&head(1, END_STREAM, &[OK])).await;
        assert_eq!(bystander.read_response().await.status(), 200);
    });
}

#[test]
fn connection_with_a_paused_download_gets_no_new_requests() {
    run_scenario(ONE_TARGET, async |world| {
        let paused = connect(world);
        paused.send(GET).await;
        let mut target = accept(world).await;
        let received = target.next().await;
        rt::spawn_local(async move { received.try_respond_with(&vec![b'x'; 10 << 20]).await });
        with_ticks(world, rt::sleep(secs(3))).await;
        assert_served_on_a_new_connection(world).await;
    });
}

#[test]
fn silence_adds_up_over_requests_with_a_short_timeout() {
    let short_timeouts = format!("{ONE_TARGET}\n[listener.front.timeouts]\nresponse = '3s'\n");
    run_scenario(&short_timeouts, async |world| {
        let (_target, mut client) = RawTarget::with_request(world, POST).await;
        assert_eq!(with_ticks(world, client.read_response()).await.status(), 504);
        with_ticks(world, rt::sleep(secs(10))).await;
        assert_served_on_a_new_connection(world).await;
    });
}

#[test]
fn refused_post_within_the_initial_window_is_repeated() {
    let request = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 50000\r\n\r\n";
    run_scenario(ONE_TARGET, async |world| {
        let (mut target, mut client) = RawTarget::with_request(world, request).await;
        let refusing = async {
            while target.next_of(DATA).await.flags & END_STREAM == 0 {}
            target.send(&frame(RST_STREAM, 0, 1, &[0, 0, 0, 7])).await;
        };
        tokio::join!(client.send(pattern(50_000)), refusing);
        let mut second = RawTarget::accept(world).await;
        let mut body = Vec::new();
        while body.len() < 50_000 {
            body.extend(second.next_of(DATA).await.payload);
        }
        assert_eq!(body, pattern(50_000));
        second.send(&head(1, END_STREAM, &[OK])).await;
        assert_eq!(client.read_response().await.status(), 200);
    });
}
