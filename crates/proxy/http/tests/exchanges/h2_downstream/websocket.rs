//! WebSocket over HTTP/2 (RFC 8441), from clients and to targets.

use bytes::Bytes;
use evenkeel_http::HttpProxy;
use evenkeel_net::BufferPool;
use h2::ext::Protocol;
use h2::server::Builder;
use h2::{Reason, RecvStream, SendStream};
use http::{Method, Request, Response};

use crate::h2_downstream::requests::{Client, connect, field, h2c, read, send, status_and_reason};
use crate::h2_upstream::requests;
use evenkeel_test_harness::http_proxy::{
    CloseKind, Message, OK_RESPONSE, ONE_TARGET, Peer, accept, connect as http1, run_scenario,
};
use evenkeel_test_support::memory::{self, Simulation, settle};

fn websocket_request(protocol: &'static str) -> Request<()> {
    let mut forwarded = Request::builder()
        .method(Method::CONNECT)
        .uri("https://a.example/chat?x")
        .header("sec-websocket-version", "13")
        .header("sec-websocket-protocol", "talk")
        .header("origin", "https://a.example")
        .body(())
        .unwrap();
    forwarded.extensions_mut().insert(Protocol::from_static(protocol));
    forwarded
}

/// The response of a server that accepts the handshake.
fn handshake_response(forwarded: &Message) -> String {
    let key = forwarded.field("sec-websocket-key").unwrap();
    let accept = tungstenite::handshake::derive_accept_key(key.as_bytes());
    format!(
        "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-accept: {accept}\r\nsec-websocket-protocol: talk\r\n\r\n"
    )
}

/// An open WebSocket: the client's two directions, and the target's connection.
async fn open(world: &Simulation, client: &mut Client) -> (SendStream<Bytes>, RecvStream, Peer) {
    let (response, up) = client.begin(websocket_request("websocket"));
    let mut target = accept(world).await;
    let forwarded = target.head().await.unwrap();
    target.send(handshake_response(&forwarded)).await;
    let response = response.await.unwrap();
    assert_eq!(response.status(), 200);
    (up, response.into_body(), target)
}

async fn next(down: &mut RecvStream) -> Option<Result<Bytes, h2::Error>> {
    loop {
        let piece = down.data().await?;
        match &piece {
            // An empty frame that only carries END_STREAM.
            Ok(piece) if piece.is_empty() => continue,
            Ok(piece) => down.flow_control().release_capacity(piece.len()).unwrap(),
            Err(_) => {}
        }
        return Some(piece);
    }
}

#[test]
fn a_firewall_gets_the_handshake_while_the_stream_is_open() {
    let tables = "[[listener.front.route]]\npool = 'app'\nfirewall.name = 'main'\n[firewall.main]\npool = 'waf'\n[pool.waf]";
    run_scenario(
        &h2c(&format!("{ONE_TARGET}\n{tables}\ntargets = ['10.0.0.1:9']")),
        async |world| {
            let mut client = connect(world).await;
            settle().await;
            let (response, _up) = client.begin(websocket_request("websocket"));

            let mut firewall = accept(world).await;
            let check = firewall.read_request().await;
            assert!(
                check.head.starts_with("GET /chat?x ") && check.field("upgrade").is_none(),
                "{check:?}"
            );
            firewall.send(OK_RESPONSE).await;

            let mut target = accept(world).await;
            let forwarded = target.head().await.unwrap();
            target.send(handshake_response(&forwarded)).await;
            assert_eq!(response.await.unwrap().status(), 200);
            assert_eq!(world.network.dialled(), [9, 1]);
        },
    );
}

#[test]
fn extended_connect_becomes_an_http1_upgrade() {
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        settle().await;
        assert!(client.send.is_extended_connect_protocol_enabled());
        let (response, mut up) = client.begin(websocket_request("websocket"));
        send(&mut up, b"early", false).await.unwrap();
        let mut target = accept(world).await;
        let forwarded = target.head().await.unwrap();
        assert!(forwarded.head.starts_with("GET /chat?x HTTP/1.1\r\n"), "{}", forwarded.head);
        for (name, value) in [
            ("host", "a.example"),
            ("connection", "upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-protocol", "talk"),
            ("origin", "https://a.example"),
        ] {
            assert_eq!(forwarded.field(name), Some(value), "{}", forwarded.head);
        }
        settle().await;
        assert!(
            target.end.take().is_empty(),
            "rule 3: nothing goes on before the target has agreed"
        );
        target.send(handshake_response(&forwarded)).await;
        let response = response.await.unwrap();
        assert_eq!(
            (response.status().as_u16(), field(&response, "sec-websocket-protocol")),
            (200, "talk")
        );
        for name in ["sec-websocket-accept", "upgrade", "connection"] {
            assert!(!response.headers().contains_key(name), "{name}");
        }
        let mut down = response.into_body();
        settle().await;
        assert_eq!(target.end.take(), b"early");
        for text in [&b"a"[..], b"b", &[b'c'; 50_000]] {
            target.send(text).await;
            let mut received = Vec::new();
            while received.len() < text.len() {
                received.extend(next(&mut down).await.unwrap().unwrap());
            }
            assert_eq!(received, text);
            send(&mut up, text, false).await.unwrap();
            settle().await;
            assert_eq!(target.end.take(), text);
        }
        // A second WebSocket on the same connection, and an ordinary request.
        let (mut second, _down, other) = open(world, &mut client).await;
        send(&mut second, b"me, too", true).await.unwrap();
        settle().await;
        assert_eq!(other.end.take(), b"me, too");
        let response = client.send_request("GET", "/");
        let mut plain = accept(world).await;
        plain.read_request().await;
        plain.send(OK_RESPONSE).await;
        assert_eq!(response.await.unwrap().status(), 200);
    });
}

#[test]
fn each_direction_closes_independently() {
    // The client first, and then the target.
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        let (mut up, mut down, mut target) = open(world, &mut client).await;
        send(&mut up, b"bye", true).await.unwrap();
        let mut received = Vec::new();
        while received.len() < 3 {
            received.extend(target.end.read().await.unwrap());
        }
        assert_eq!((received, target.end.read().await.unwrap()), (b"bye".to_vec(), Vec::new()));
        target.send("still here").await;
        assert_eq!(next(&mut down).await.unwrap().unwrap(), "still here");
        target.end.half_close();
        assert!(next(&mut down).await.is_none(), "its end is the stream's");
        assert_eq!(target.wait_for_close().await, CloseKind::Closed);
    });
    // The target first.
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        let (mut up, mut down, target) = open(world, &mut client).await;
        target.send("bye").await;
        target.end.half_close();
        assert_eq!(next(&mut down).await.unwrap().unwrap(), "bye");
        assert!(next(&mut down).await.is_none());
        send(&mut up, b"still here", true).await.unwrap();
        settle().await;
        assert_eq!(target.end.take(), b"still here");
    });
}

#[test]
fn reset_propagates_to_both_sides() {
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        let (mut up, _down, mut target) = open(world, &mut client).await;
        up.send_reset(Reason::CANCEL);
        assert_eq!(target.wait_for_close().await, CloseKind::Reset);
        let (_up, mut down, target) = open(world, &mut client).await;
        target.end.reset();
        assert_eq!(next(&mut down).await.unwrap().unwrap_err().reason(), Some(Reason::CANCEL));
        let response = client.send_request("GET", "/");
        let mut target = accept(world).await;
        target.read_request().await;
        target.send(OK_RESPONSE).await;
        assert_eq!(response.await.unwrap().status(), 200, "the others go on");
    });
}

#[test]
fn no_data_is_forwarded_without_a_valid_handshake() {
    let switch =
        "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n";
    for (response, expected) in [
        (format!("{switch}\r\n"), (502, "bad-response")),
        (
            format!("{switch}sec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n"),
            (502, "bad-response"),
        ),
        // The client would mistake it for an open WebSocket.
        (OK_RESPONSE.to_owned(), (502, "bad-response")),
        ("HTTP/1.1 403 Forbidden\r\ncontent-length: 2\r\n\r\nno".to_owned(), (403, "")),
    ] {
        run_scenario(&h2c(&format!("{ONE_TARGET}\nretry = {{ attempts = 0 }}")), async |world| {
            let mut client = connect(world).await;
            let (received_response, mut up) = client.begin(websocket_request("websocket"));
            send(&mut up, b"early", false).await.unwrap();
            let mut target = accept(world).await;
            target.head().await.unwrap();
            target.send(&response).await;
            let mut received_response = received_response.await.unwrap();
            assert_eq!(status_and_reason(&received_response), expected, "{response}");
            read(received_response.body_mut()).await.unwrap();
            settle().await;
            assert_eq!(target.end.take(), b"", "{response}");
        });
    }
}

#[test]
fn rejects_other_protocols_and_omits_extended_connect_without_a_pool() {
    run_scenario(&h2c(ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        settle().await;
        let (response, _up) = client.begin(websocket_request("connect-udp"));
        assert_eq!(status_and_reason(&response.await.unwrap()), (405, "method-refused"));
    });
    memory::run_virtual(async {
        let config = "[listener.front]\nbind = '127.0.0.1:0'\nprotocol = 'http'\nhttp.h2c = true\n\
                      [[listener.front.route]]\nwhen = { path = '/**' }\nrespond = { status = 200 }\n";
        let world = &Simulation::new(config, |network| {
            Box::new(evenkeel_test_harness::http_proxy::Http(HttpProxy::new(
                BufferPool::default(),
                network,
            )))
        });
        let client = connect(world).await;
        settle().await;
        assert!(!client.send.is_extended_connect_protocol_enabled());
    });
}

/// A target that supports WebSocket over HTTP/2.
fn websocket_server() -> Builder {
    let mut builder = Builder::new();
    builder.enable_connect_protocol();
    builder
}

#[test]
fn an_http_1_client_opens_a_websocket_to_an_http_2_target() {
    run_scenario(requests::ONE_TARGET, async |world| {
        let mut client = http1(world);
        client
            .send(
                "GET /chat?x HTTP/1.1\r\nhost: a.example\r\nconnection: upgrade\r\nupgrade: WebSocket\r\n\
                 sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\nsec-websocket-version: 13\r\n\r\n",
            )
            .await;
        let mut connection = requests::accept_with(world, &websocket_server()).await;
        let mut forwarded = connection.next().await;
        let request = &forwarded.request;
        assert_eq!((request.method().as_str(), request.uri().path()), ("CONNECT", "/chat"));
        assert_eq!(request.extensions().get::<Protocol>().map(Protocol::as_str), Some("websocket"));
        assert_eq!(request.headers().get("sec-websocket-version").unwrap(), "13");
        for name in ["sec-websocket-key", "upgrade", "connection"] {
            assert!(!request.headers().contains_key(name), "{name}");
        }
        let mut down = forwarded.respond.send_response(Response::new(()), false).unwrap();
        let response = client.head().await.unwrap();
        assert!(response.head.starts_with("HTTP/1.1 101 "), "{}", response.head);
        // The example of RFC 6455 §1.3.
        assert_eq!(response.field("sec-websocket-accept"), Some("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="));
        assert_eq!(
            (response.field("upgrade"), response.field("connection")),
            (Some("websocket"), Some("upgrade"))
        );
        let up = forwarded.request.body_mut();
        for text in [&b"a"[..], &[b'c'; 50_000]] {
            client.send(text).await;
            let mut received = Vec::new();
            while received.len() < text.len() {
                received.extend(next(up).await.unwrap().unwrap());
            }
            assert_eq!(received, text);
            send(&mut down, text, false).await.unwrap();
            let mut received = Vec::new();
            while received.len() < text.len() {
                received.extend(client.end.read().await.unwrap());
            }
            assert_eq!(received, text);
        }
        // Each direction ends by itself.
        client.end.half_close();
        assert!(next(up).await.is_none());
        send(&mut down, b"bye", true).await.unwrap();
        let mut rest = Vec::new();
        assert_eq!(client.read_to_end(&mut rest).await, CloseKind::Closed);
        assert_eq!(rest, b"bye");
    });
}

#[test]
fn websocket_rejection_is_forwarded() {
    run_scenario(&h2c(requests::ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        let (response, _up) = client.begin(websocket_request("websocket"));
        let mut connection = requests::accept_with(world, &websocket_server()).await;
        connection.next().await.head(403);
        assert_eq!(status_and_reason(&response.await.unwrap()), (403, ""));
    });
}

#[test]
fn websocket_uses_http_1_if_the_target_lacks_extended_connect() {
    run_scenario(&h2c(requests::ONE_TARGET), async |world| {
        let mut client = connect(world).await;
        let (response, _up) = client.begin(websocket_request("websocket"));
        let _http2 = requests::accept(world).await;
        let target = world.network.accept().await.1;
        let head = String::from_utf8(target.read().await.unwrap()).unwrap();
        assert!(head.starts_with("GET /chat?x HTTP/1.1\r\n"), "{head}");
        assert!(head.to_lowercase().contains("upgrade: websocket"), "{head}");
        target.write(b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n").await.unwrap();
        assert_eq!(status_and_reason(&response.await.unwrap()), (403, ""));
    });
}
