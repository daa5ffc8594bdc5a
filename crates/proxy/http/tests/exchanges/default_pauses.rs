//! The pauses that a response survives if no timeout is configured.

use evenkeel_net::rt;
use evenkeel_test_harness::http_proxy::{
    GET, ONE_TARGET, connect, run_scenario, secs, start_exchange,
};

#[test]
fn only_streams_may_be_quiet_for_long() {
    for (kind, survives) in
        [("text/event-stream", true), ("application/grpc", true), ("text/html", false)]
    {
        run_scenario(ONE_TARGET, async |world| {
            let mut client = connect(world);
            client
                .send(format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-type: {kind}\r\n\r\n"))
                .await;
            let target = world.network.accept().await.1;
            target.read().await.unwrap();
            let head = format!(
                "HTTP/1.1 200 OK\r\ncontent-type: {kind}\r\ntransfer-encoding: chunked\r\n\r\n"
            );
            target.write(head.as_bytes()).await.unwrap();
            rt::sleep(secs(1_800)).await;
            let _ = target.write(b"1\r\nx\r\n0\r\n\r\n").await;
            let response = client.read_response().await;
            assert_eq!(response.is_complete && response.body == b"x", survives, "{kind}");
        });
    }
}

#[test]
fn a_download_may_pause_for_45_seconds() {
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        client.send("GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
        let target = world.network.accept().await.1;
        target.read().await.unwrap();
        target.write(b"HTTP/1.1 200 OK\r\ncontent-length: 2000000\r\n\r\n").await.unwrap();
        let body = vec![b'x'; 2_000_000];
        let reading = async {
            rt::sleep(secs(45)).await;
            client.read_response().await
        };
        assert!(tokio::join!(target.write(&body), reading).1.is_complete);
    });
}

#[test]
fn a_configured_timeout_applies_even_if_it_equals_the_default() {
    for (key, seconds, bytes) in [("response", 60, 1), ("write", 30, 2_000_000)] {
        let config = format!("{ONE_TARGET}\n[listener.front.timeouts]\n{key} = '{seconds}s'");
        run_scenario(&config, async |world| {
            let (_client, target) = start_exchange(world, GET).await;
            target.send("HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n").await;
            tokio::join!(target.send(vec![b'x'; bytes]), world.wait_all_closed());
            assert_eq!(world.now(), secs(seconds), "{key}");
        });
    }
}

#[test]
fn a_head_may_take_45_seconds() {
    for header in ["accept: */*", "accept: text/event-stream", "content-type: application/grpc"] {
        run_scenario(ONE_TARGET, async |world| {
            let request = format!("POST / HTTP/1.1\r\nhost: a\r\n{header}\r\n\r\n");
            let (mut client, target) = start_exchange(world, &request).await;
            rt::sleep(secs(45)).await;
            target.send("HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\nx").await;
            assert_eq!(client.read_response().await.body, b"x", "{header}");
        });
    }
}

#[test]
fn the_wait_for_the_head_of_a_stream_is_limited() {
    for (accept, keys, seconds) in [
        ("application/json, text/event-stream;q=0.9", "", 60),
        ("*/*", "", 60),
        ("text/event-stream", "response = '30s'", 30),
        ("text/event-stream", "response = '5s'\nevent_idle = '1h'", 5),
        ("text/event-stream", "event_idle = '30s'", 60),
        ("text/event-stream", "total = '40s'", 40),
    ] {
        run_scenario(&format!("{ONE_TARGET}\n[listener.front.timeouts]\n{keys}"), async |world| {
            let request = format!("GET / HTTP/1.1\r\nhost: a\r\naccept: {accept}\r\n\r\n");
            let (mut client, _target) = start_exchange(world, &request).await;
            assert_eq!(client.read_response().await.status(), 504);
            assert_eq!(world.now(), secs(seconds), "{accept} {keys}");
        });
    }
}
