//! Response compression: no data is lost or delayed, and a truncated response never looks complete.

use std::io::Read;

use tokio::join;

use crate::h2_downstream::requests::{connect as connect_http2, h2c, read, request};
use evenkeel_test_harness::http_proxy::{
    CloseKind, ONE_TARGET, accept, chunked, connect, pattern, run_scenario, start_exchange,
};
use evenkeel_test_support::memory::settle;

/// Enables compression on the listener; to be appended to a pool.
const COMPRESS: &str = "\n[listener.front.compress]\nmin_bytes = 100\n";
const CODINGS: [&str; 3] = ["gzip", "br", "zstd"];
const TEXT: &str = "HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\n";

fn get(coding: &str) -> String {
    format!("GET / HTTP/1.1\r\nhost: a.example\r\naccept-encoding: {coding}\r\n\r\n")
}

/// Decompresses as much of a body as possible.
fn decompress_prefix(coding: &str, body: &[u8]) -> Vec<u8> {
    let mut reader: Box<dyn Read + '_> = match coding {
        "gzip" => Box::new(flate2::read::GzDecoder::new(body)),
        "br" => Box::new(brotli::Decompressor::new(body, 4096)),
        _ => Box::new(zstd::stream::Decoder::new(body).unwrap()),
    };
    let mut all = Vec::new();
    let mut byte = [0];
    while let Ok(1) = reader.read(&mut byte) {
        all.push(byte[0]);
    }
    all
}

/// A body of which half is compressible.
fn text(length: usize) -> Vec<u8> {
    let mut text = pattern(length);
    text.iter_mut().skip(length / 2).for_each(|byte| *byte = b'a' + *byte % 4);
    text
}

#[test]
#[ignore = "takes long"]
fn every_framing_can_be_compressed_for_every_client() {
    for coding in CODINGS {
        for size in [100, 5_000, 200_000] {
            let body = &text(size);
            let length = format!("content-length: {size}\r\n\r\n");
            for (what, fields, message) in [
                ("a length", &*length, body.clone()),
                ("chunks", "transfer-encoding: chunked\r\n\r\n", chunked(body, &[1, 700, 40_000])),
                ("a close", "\r\n", body.clone()),
            ] {
                for version in ["1.1", "1.0"] {
                    run_scenario(&format!("{ONE_TARGET}{COMPRESS}"), async |world| {
                        let (mut client, target) =
                            start_exchange(world, &get(coding).replace("1.1", version)).await;
                        let serving = async {
                            target.send([TEXT, fields].concat()).await;
                            for piece in message.chunks(60_000) {
                                settle().await;
                                target.send(piece).await;
                            }
                            drop(target);
                        };
                        let (response, ()) = join!(client.read_response(), serving);
                        let what = format!(
                            "{coding}, {size} bytes, {what}, HTTP/{version}: {}",
                            response.head
                        );
                        assert_eq!(response.field("content-encoding"), Some(coding), "{what}");
                        assert_eq!(response.field("content-length"), None, "{what}");
                        assert_eq!(
                            response.field("transfer-encoding").is_some(),
                            version == "1.1",
                            "{what}"
                        );
                        assert!(
                            response.is_complete
                                && decompress_prefix(coding, &response.body) == *body,
                            "{what}"
                        );
                        assert!(size == 100 || response.body.len() < size * 3 / 4, "{what}");
                    });
                }
            }
        }
    }
}

#[test]
fn flushes_while_the_target_is_silent() {
    for coding in CODINGS {
        run_scenario(&h2c(&format!("{ONE_TARGET}{COMPRESS}")), async |world| {
            let mut client = connect_http2(world).await;
            let mut requested = request("GET", "/");
            requested.headers_mut().insert("accept-encoding", coding.parse().unwrap());
            let (response, _) = client.send.send_request(requested, true).unwrap();
            let mut target = accept(world).await;
            target.read_request().await;
            let head =
                "HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ntransfer-encoding: chunked\r\n\r\n";
            target.send(head).await;
            let mut response = response.await.unwrap();
            assert_eq!(response.headers()["content-encoding"], coding);
            let mut came = Vec::new();
            let mut bytes = Vec::new();
            for number in 0..3 {
                let event = format!("data: {number}\n\n");
                target.send(format!("{:x}\r\n{event}\r\n", event.len())).await;
                bytes.extend(event.bytes());
                while decompress_prefix(coding, &came) != bytes {
                    let piece = response.body_mut().data().await.unwrap().unwrap();
                    response.body_mut().flow_control().release_capacity(piece.len()).unwrap();
                    came.extend(piece);
                }
            }
            target.send("0\r\nx-sum: 3\r\n\r\n").await;
            let (rest, trailers) = read(response.body_mut()).await.unwrap();
            came.extend(rest);
            assert_eq!(
                (decompress_prefix(coding, &came), &trailers.unwrap()["x-sum"]),
                (bytes, &"3".parse().unwrap())
            );
        });
    }
}

#[test]
fn truncated_response_does_not_look_complete() {
    for coding in CODINGS {
        for (version, fields) in [
            ("1.1", "content-length: 9000\r\n\r\n"),
            ("1.1", "transfer-encoding: chunked\r\n\r\n1000\r\n"),
            ("1.0", "content-length: 9000\r\n\r\n"),
        ] {
            run_scenario(&format!("{ONE_TARGET}{COMPRESS}"), async |world| {
                let (mut client, target) =
                    start_exchange(world, &get(coding).replace("1.1", version)).await;
                target.send([TEXT, fields].concat()).await;
                target.send(text(4_000)).await;
                settle().await;
                drop(target);
                let response = client.read_response().await;
                assert!(!response.is_complete, "{coding}, HTTP/{version}: {}", response.head);
                if version == "1.0" {
                    assert_eq!(client.wait_for_close().await, CloseKind::Reset);
                }
            });
        }
    }
}

#[test]
fn head_and_304_responses_describe_the_compressed_body() {
    run_scenario(&format!("{ONE_TARGET}{COMPRESS}"), async |world| {
        let mut client = connect(world);
        client.send(get("gzip").replace("GET", "HEAD")).await;
        let mut target = accept(world).await;
        target.read_request().await;
        target
            .send(
                [TEXT, "content-length: 5000\r\netag: \"a\"\r\naccept-ranges: bytes\r\n\r\n"]
                    .concat(),
            )
            .await;
        let response = client.head().await.unwrap();
        let fields = ["content-encoding", "vary", "etag"]
            .map(|name| response.field(name).unwrap_or_default());
        assert_eq!(fields, ["gzip", "accept-encoding", "W/\"a\""]);
        for gone in ["content-length", "accept-ranges", "transfer-encoding", "connection"] {
            assert_eq!(response.field(gone), None, "{gone}");
        }
        // The connection stays open.
        client.send(get("gzip")).await;
        target.read_request().await;
        target.send("HTTP/1.1 304 Not Modified\r\netag: \"a\"\r\n\r\n").await;
        let response = client.read_response().await;
        assert_eq!((response.status(), response.field("etag")), (304, Some("W/\"a\"")));
        client.send(get("identity")).await;
        target.read_request().await;
        target
            .send([TEXT, "content-length: 200\r\netag: \"a\"\r\n\r\n", &"a".repeat(200)].concat())
            .await;
        let response = client.read_response().await;
        assert_eq!(
            (response.field("vary"), response.field("etag")),
            (Some("accept-encoding"), Some("\"a\""))
        );
        assert_eq!((response.body.len(), response.field("content-encoding")), (200, None));
    });
}

#[test]
fn an_event_stream_takes_no_compressor() {
    run_scenario(&format!("{ONE_TARGET}{COMPRESS}"), async |world| {
        let mut client = connect(world);
        client.send("GET / HTTP/1.1\r\nhost: a\r\naccept-encoding: gzip\r\n\r\n").await;
        let mut target = accept(world).await;
        target.read_request().await;

        let head = "content-type: text/event-stream\r\ntransfer-encoding: chunked";
        target.send(format!("HTTP/1.1 200 OK\r\n{head}\r\n\r\n1\r\na\r\n0\r\n\r\n")).await;
        let response = client.read_response().await;
        assert_eq!((response.field("content-encoding"), &*response.body), (None, &b"a"[..]));
    });
}
