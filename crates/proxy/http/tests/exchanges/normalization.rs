//! Unusual but harmless messages are served, and normalized for the next hop.

use evenkeel_test_harness::http_proxy::{GET, ONE_TARGET, connect, run_scenario, start_exchange};

/// RFC 9110 §8.6 forbids them there, and a client might wait for the body that they announce.
#[test]
fn a_101_is_forwarded_without_framing_headers() {
    for odd in ["content-length: 0", "transfer-encoding: chunked"] {
        run_scenario(ONE_TARGET, async |world| {
            let switch = "connection: upgrade\r\nupgrade: chat";
            let offer = format!("GET / HTTP/1.1\r\nhost: a\r\n{switch}\r\n\r\n");
            let (mut client, target) = start_exchange(world, &offer).await;
            target.send(format!("HTTP/1.1 101 X\r\n{switch}\r\n{odd}\r\n\r\nhello")).await;
            assert_eq!(
                client.read_response().await.head,
                format!("HTTP/1.1 101 X\r\n{switch}"),
                "{odd}"
            );
            client.end.half_close();
            target.end.half_close();
            let mut rest = Vec::new();
            client.read_to_end(&mut rest).await;
            assert_eq!(rest, b"hello", "{odd}");
        });
    }
}

#[test]
fn repairs_space_before_colon_and_repeated_content_length() {
    for odd in ["x-a : b\r\ncontent-length: 2", "x-a: b\r\ncontent-length: 2\r\ncontent-length: 2"]
    {
        run_scenario(ONE_TARGET, async |world| {
            let (mut client, target) = start_exchange(world, GET).await;
            target.send(format!("HTTP/1.1 200 OK\r\n{odd}\r\n\r\nok")).await;
            let response = client.read_response().await;
            assert_eq!(
                (response.status(), response.field("x-a"), &*response.body),
                (200, Some("b"), &b"ok"[..])
            );
            assert_eq!(response.head.matches("content-length").count(), 1, "{odd}");
        });
    }
}

#[test]
fn a_repaired_response_ends_its_connection_to_the_target() {
    for response in [
        "HTTP/1.1 200 OK\ncontent-length: 2\n\nok",
        "HTTP/1.1 200 OK\r\nx-a: b\r\n c\r\ncontent-length: 2\r\n\r\nok",
        "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2 \r\nok\r\n0\r\n\r\n",
        "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\nok\n0\n\n",
    ] {
        run_scenario(ONE_TARGET, async |world| {
            let (mut client, mut target) = start_exchange(world, GET).await;
            target.send(response).await;
            assert_eq!(client.read_response().await.body, b"ok", "{response:?}");

            let sent = world.now();
            target.read_to_end(&mut Vec::new()).await;
            assert_eq!(world.now(), sent, "{response:?}");
        });
    }
}

#[test]
fn a_padded_chunk_size_is_repaired() {
    run_scenario(ONE_TARGET, async |world| {
        let (mut client, target) =
            start_exchange(world, &GET.replace("\r\n\r\n", "\r\nconnection: close\r\n\r\n")).await;
        target
            .send("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2  \r\nok\r\n0 \r\n\r\n")
            .await;
        assert_eq!(client.head().await.unwrap().status_and_reason(), (200, ""));
        let mut rest = Vec::new();
        client.read_to_end(&mut rest).await;
        assert_eq!(rest, b"2\r\nok\r\n0\r\n\r\n");
    });
}

#[test]
fn local_responses_have_a_date() {
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        client.send("TRACE / HTTP/1.1\r\nhost: a\r\n\r\n").await;
        let response = client.read_response().await;
        assert_eq!(response.status_and_reason(), (405, "method-refused"));
        assert!(
            response.field("date").is_some_and(|date| date.ends_with(" GMT")),
            "{}",
            response.head
        );
    });
}

#[test]
fn path_as_received_is_routed_by_its_canonical_form() {
    let listener = "[listener.front.http]\npath = 'as-received'\n\
        [[listener.front.route]]\nwhen = { path = '/~b' }\nrespond = { status = 403 }";
    run_scenario(&format!("{ONE_TARGET}\n{listener}"), async |world| {
        for (path, expected) in [
            ("/%7Eb", (403, "")),
            ("/x//../~b", (400, "bad-target")),
            ("/a/%2e%2e/b", (400, "bad-target")),
        ] {
            let mut client = connect(world);
            client.send(GET.replacen('/', path, 1)).await;
            assert_eq!(client.read_response().await.status_and_reason(), expected, "{path}");
        }
    });
}

#[test]
fn a_short_chunked_upload_gets_a_length_and_a_stream_does_not() {
    const HEAD: &str = "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n";
    for (pause_ms, length) in [(0, Some("5")), (5, Some("5")), (50, None)] {
        run_scenario(ONE_TARGET, async |world| {
            let client = connect(world);
            client.send(format!("{HEAD}2\r\nhe\r\n")).await;
            tokio::time::sleep(std::time::Duration::from_millis(pause_ms)).await;
            client.send("3\r\nllo\r\n0\r\n\r\n").await;

            let mut target = evenkeel_test_harness::http_proxy::accept(world).await;
            let request = target.read_request().await;
            assert_eq!((request.field("content-length"), &*request.body), (length, &b"hello"[..]));
            assert_eq!(request.field("transfer-encoding").is_none(), length.is_some());
        });
    }
}

#[test]
fn the_lifetime_of_a_header_rule_reaches_no_error() {
    const RULE: &str = "[listener.front.headers.response.set]\ncache-control = 'max-age=999'";
    for (status, expected) in [(200, "max-age=999"), (404, "no-cache"), (503, "no-cache")] {
        run_scenario(&format!("{ONE_TARGET}\n{RULE}"), async |world| {
            let (mut client, target) = start_exchange(world, GET).await;
            let fields = "cache-control: no-cache\r\ncontent-length: 0";
            target.send(format!("HTTP/1.1 {status} X\r\n{fields}\r\n\r\n")).await;
            assert_eq!(client.read_response().await.field("cache-control"), Some(expected));
        });
    }
}
