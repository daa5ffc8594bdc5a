//! Keep-alive on both sides, and when it ends.

use std::time::Duration;

use evenkeel_test_harness::http_proxy::{
    CloseKind, GET, OK_RESPONSE, ONE_TARGET, accept, connect, run_scenario, secs, start_exchange,
};
use evenkeel_test_support::memory::settle;
use tokio::time::sleep;

#[test]
fn one_connection_on_each_side_serves_request_after_request() {
    run_scenario(ONE_TARGET, async |world| {
        let (mut client, mut target) = start_exchange(world, GET).await;
        for _ in 0..3 {
            target.send(OK_RESPONSE).await;
            let response = client.read_response().await;
            assert_eq!(
                (response.status_and_reason(), &*response.body, response.closes()),
                ((200, ""), &b"ok"[..], false)
            );
            client.send(GET).await;
            target.read_request().await;
        }
        target.send(OK_RESPONSE).await;
        client.read_response().await;
        assert_eq!(world.network.dialled(), [1]);
    });
}

#[test]
fn pipelined_requests_are_served_in_order_one_at_a_time() {
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        let requests = ["/1", "/2", "/3"].map(|path| GET.replacen('/', path, 1));
        client.send(requests.concat()).await;
        let mut target = accept(world).await;
        for number in ["1", "2", "3"] {
            let request = target.read_request().await;
            assert!(request.head.starts_with(&format!("GET /{number} ")), "{}", request.head);
            settle().await;
            assert_eq!(target.end.take(), b"", "the next one has to wait");
            target.send(OK_RESPONSE.replace("ok", &number.repeat(2))).await;
        }
        for number in ["1", "2", "3"] {
            assert_eq!(client.read_response().await.body, number.repeat(2).as_bytes());
        }
    });
}

/// What each side says about keeping its connection; whether the client's is kept, and whether the
/// target's is reused.
#[test]
fn keep_alive_is_negotiated_per_side() {
    let plain = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
    for (request, response, client_stays_open, target_stays_open) in [
        ("GET / HTTP/1.1\r\nhost: a\r\n\r\n", plain, true, true),
        ("GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n", plain, false, true),
        ("GET / HTTP/1.0\r\n\r\n", plain, false, true),
        ("GET / HTTP/1.0\r\nconnection: keep-alive\r\n\r\n", plain, true, true),
        (GET, "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n", true, false),
        (GET, "HTTP/1.0 200 OK\r\ncontent-length: 0\r\n\r\n", true, false),
        (GET, "HTTP/1.1 204 No Content\r\n\r\n", true, true),
        (
            "HEAD / HTTP/1.1\r\nhost: a\r\n\r\n",
            "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n",
            true,
            true,
        ),
    ] {
        run_scenario(ONE_TARGET, async |world| {
            let (mut client, target) = start_exchange(world, request).await;
            target.send(response).await;
            let head = client.head().await.unwrap();
            assert_eq!(head.closes(), !client_stays_open, "{request}{response}");
            if !client_stays_open {
                assert_eq!(client.wait_for_close().await, CloseKind::Closed, "{request}{response}");
                client = connect(world);
            }
            client.send(GET).await;
            let mut next = if target_stays_open { target } else { accept(world).await };
            next.read_request().await;
            next.send(OK_RESPONSE).await;
            assert_eq!(client.read_response().await.status(), 200);
            assert_eq!(
                world.network.dialled().len(),
                if target_stays_open { 1 } else { 2 },
                "{request}{response}"
            );
        });
    }
}

#[test]
fn idle_connection_ended_by_the_target_is_not_reused() {
    for final_bytes in ["", "HTTP/1.1 408 Request Timeout\r\ncontent-length: 0\r\n\r\n"] {
        run_scenario(ONE_TARGET, async |world| {
            let (mut client, target) = start_exchange(world, GET).await;
            target.send(OK_RESPONSE).await;
            client.read_response().await;
            target.send(final_bytes).await;
            target.end.half_close();
            client.send(GET).await;
            let mut next = accept(world).await;
            next.read_request().await;
            next.send(OK_RESPONSE).await;
            assert_eq!(client.read_response().await.status(), 200);
        });
    }
}

#[test]
fn draining_listener_responds_with_connection_close() {
    run_scenario(ONE_TARGET, async |world| {
        let (mut client, target) = start_exchange(world, GET).await;
        world.drain.start();
        target.send(OK_RESPONSE).await;
        assert!(client.read_response().await.closes());
        assert_eq!(client.wait_for_close().await, CloseKind::Closed);
    });
}

#[test]
fn a_draining_listener_waits_a_little_for_one_more_request() {
    run_scenario(ONE_TARGET, async |world| {
        let (mut client, mut target) = start_exchange(world, GET).await;
        target.send(OK_RESPONSE).await;
        client.read_response().await;
        let mut silent = connect(world);
        world.drain.start();
        tokio::time::sleep(secs(4)).await;
        client.send(GET).await;
        target.read_request().await;
        target.send(OK_RESPONSE).await;
        assert!(client.read_response().await.closes());
        assert_eq!(client.wait_for_close().await, CloseKind::Closed);
        assert_eq!((silent.wait_for_close().await, world.now()), (CloseKind::Closed, secs(5)));
    });
}

#[test]
fn upgraded_connection_relays_until_both_sides_close() {
    run_scenario(ONE_TARGET, async |world| {
        let offer = "GET /chat HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: chat\r\n\r\n";
        let (mut client, target) = start_exchange(world, offer).await;
        target
            .send("HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: chat\r\n\r\nhello")
            .await;
        let response = client.read_response().await;
        assert_eq!((response.status(), response.field("upgrade")), (101, Some("chat")));
        client.send("GET / no HTTP").await;
        settle().await;
        assert_eq!(target.end.take(), b"GET / no HTTP");
        client.end.half_close();
        settle().await;
        target.send(" and goodbye").await;
        target.end.half_close();
        let mut rest = Vec::new();
        assert!(
            client.read_to_end(&mut rest).await == CloseKind::Closed
                && rest == b"hello and goodbye",
            "{rest:?}"
        );
    });
}

/// `Upgrade` is for one hop, but a 426 means nothing without it (RFC 9110 §15.5.22).
#[test]
fn a_426_keeps_its_upgrade_header() {
    for (status, upgrade, connection) in
        [(426, Some("TLS/1.3, websocket"), Some("upgrade")), (200, None, None)]
    {
        for listed in ["connection: upgrade\r\n", ""] {
            run_scenario(ONE_TARGET, async |world| {
                let (mut client, target) = start_exchange(world, GET).await;
                let fields =
                    format!("{listed}upgrade: TLS/1.3, websocket\r\ncontent-length: 0\r\n");
                target.send(format!("HTTP/1.1 {status} X\r\n{fields}\r\n")).await;
                let response = client.read_response().await;
                assert_eq!(response.status(), status);
                assert_eq!(
                    (response.field("upgrade"), response.field("connection")),
                    (upgrade, connection)
                );
            });
        }
    }
}

const POST: &str = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 3\r\n\r\nx=1";

#[test]
fn a_target_that_closes_after_each_response_loses_no_post() {
    for pool in [ONE_TARGET, "targets = [{ address = '10.0.0.1:1', max_connections = 1 }]"] {
        run_scenario(pool, async |world| {
            let (mut client, mut target) = start_exchange(world, POST).await;

            for _ in 0..10 {
                target.send(OK_RESPONSE).await;
                assert_eq!(client.read_response().await.status(), 200);

                client.send(POST).await;
                sleep(Duration::from_millis(30)).await;
                assert_eq!(target.end.take(), b"", "{pool}");
                drop(target);

                target = accept(world).await;
                assert_eq!(target.read_request().await.body, b"x=1");
            }
        });
    }
}

#[test]
fn a_target_that_closes_late_neither_loses_nor_delays_a_post() {
    run_scenario(ONE_TARGET, async |world| {
        let (mut client, mut closing) = start_exchange(world, GET).await;
        closing.send(OK_RESPONSE).await;
        client.read_response().await;

        client.send(POST).await;
        assert_eq!(accept(world).await.read_request().await.body, b"x=1");
        assert_eq!(closing.wait_for_close().await, CloseKind::Closed);
        assert!(world.now() < Duration::from_millis(10), "{:?}", world.now());
    });
}

#[test]
fn posts_reuse_connections_once_one_has_stayed_open() {
    let limited = "targets = [{ address = '10.0.0.1:1', max_connections = 1 }]";

    for (pool, pause_ms) in [(ONE_TARGET, 100), (limited, 100), (limited, 0)] {
        run_scenario(pool, async |world| {
            let (mut client, mut target) = start_exchange(world, POST).await;

            for pause_ms in [pause_ms, 0, 0] {
                target.send(OK_RESPONSE).await;
                assert_eq!(client.read_response().await.status(), 200);

                sleep(Duration::from_millis(pause_ms)).await;
                client.send(POST).await;
                assert_eq!(target.read_request().await.body, b"x=1");
            }
            assert_eq!(world.network.dialled(), [1], "{pool}");
        });
    }
}

/// A server that serves one connection at a time accepts the new one only then.
#[test]
fn a_large_upload_closes_the_idle_connection_that_it_does_not_use() {
    run_scenario(ONE_TARGET, async |world| {
        let (mut client, mut target) = start_exchange(world, GET).await;
        target.send(OK_RESPONSE).await;
        client.read_response().await;

        sleep(secs(10)).await;
        client.send("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 100000000\r\n\r\nx").await;
        let _second = accept(world).await;
        assert_eq!((target.wait_for_close().await, world.now().as_secs()), (CloseKind::Closed, 10));
    });
}
