//! Timeouts of routes, retries after a timeout, and the deadline over all attempts.

use tokio::time::sleep;

use evenkeel_test_harness::http_proxy::{
    GET, ONE_TARGET, SINGLE_SLOT_TARGET, THREE_TARGETS, accept, connect, run_scenario, secs,
    start_exchange,
};
use evenkeel_test_support::memory::ConnectBehaviour::Never;

const TIMED_OUT: (u16, &str) = (504, "request-timeout");
const STREAM: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n";
const HALF_A_POST: &str = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 8\r\n\r\nhalf";

/// The pool, with a route for `/` that has these timeouts.
fn routed(pool: &str, timeouts: &str) -> String {
    format!(
        "{pool}\n[[listener.front.route]]\nwhen.path = '/'\npool = 'app'\ntimeouts = {{ {timeouts} }}"
    )
}

#[test]
fn timeout_is_retried_only_on_request_and_within_the_total() {
    for (on, timeouts, dialled, seconds) in [
        ("", "", &[1][..], 60),
        ("retry.on = 'failure'", "", &[1], 60),
        ("retry.on = 'timeout'", "", &[1, 2], 120),
        ("retry.on = 'timeout'", "response = '5s'", &[1, 2], 10),
        ("retry.on = 'timeout'", "total = '130s'", &[1, 2, 3], 130),
        ("retry.on = 'timeout'", "total = '0'", &[1, 2, 3], 180),
        ("retry.on = 'timeout'", "total = '10s'", &[1], 10),
    ] {
        run_scenario(&routed(&format!("{THREE_TARGETS}\n{on}"), timeouts), async |world| {
            let (mut client, _first) = start_exchange(world, GET).await;
            assert_eq!(client.read_response().await.status_and_reason(), TIMED_OUT);
            assert_eq!(
                (&*world.network.dialled(), world.now()),
                (dialled, secs(seconds)),
                "{on}, {timeouts}"
            );
        });
    }
}

#[test]
fn total_includes_queueing_and_connecting() {
    let pool = format!("{SINGLE_SLOT_TARGET}\nlimits.queue_timeout = '1m'\nconnect_timeout = '1m'");
    for is_queued in [false, true] {
        run_scenario(&routed(&pool, "total = '5s'"), async |world| {
            let other = "GET /other HTTP/1.1\r\nhost: a\r\n\r\n";
            let _other = if is_queued { Some(start_exchange(world, other).await) } else { None };
            world.network.set_connect_behaviour(1, Never);
            let mut client = connect(world);
            client.send(GET).await;
            let response = client.read_response().await;
            assert_eq!((response.status_and_reason(), world.now()), (TIMED_OUT, secs(5)));
        });
    }
}

#[test]
fn total_limits_neither_the_upload_nor_the_response_body() {
    run_scenario(&routed(ONE_TARGET, "total = '5s'"), async |world| {
        let mut client = connect(world);
        client.send(HALF_A_POST).await;
        let mut target = accept(world).await;
        sleep(secs(20)).await;
        client.send("rest").await;
        target.read_request().await;
        sleep(secs(4)).await;
        target.send(STREAM).await;
        sleep(secs(20)).await;
        target.send("0\r\n\r\n").await;
        assert!(client.read_response().await.is_complete);
    });
}

#[test]
fn interim_responses_do_not_extend_the_total() {
    run_scenario(&routed(ONE_TARGET, "total = '40s'"), async |world| {
        let (mut client, target) = start_exchange(world, GET).await;
        sleep(secs(25)).await;
        target.send("HTTP/1.1 102 Processing\r\n\r\n").await;
        assert_eq!(client.read_response().await.status(), 102);
        let response = client.read_response().await;
        assert_eq!((response.status_and_reason(), world.now()), (TIMED_OUT, secs(40)));
    });
}

#[test]
fn each_timeout_of_a_route_replaces_that_of_the_listener() {
    let upgrade = "GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: a\r\n\r\n";
    let switch = "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: a\r\n\r\n";
    let other = "GET /other HTTP/1.1\r\nhost: a\r\n\r\n";
    for (timeouts, request, sent, seconds) in [
        ("response = '100s'", GET, "", 100..=100),
        ("response = '100s'", other, "", 60..=60),
        ("response = '100s'", GET, STREAM, 100..=100),
        ("stream_idle = '1h'", GET, "", 60..=60),
        ("stream_idle = '1h'", GET, STREAM, 3_600..=3_600),
        ("stream_idle = '5s'", GET, STREAM, 5..=5),
        ("stream_idle = '80s'", upgrade, switch, 80..=90),
        ("body = '7s'", HALF_A_POST, "", 7..=7),
    ] {
        run_scenario(&routed(ONE_TARGET, timeouts), async |world| {
            let client = connect(world);
            client.send(request).await;
            let mut target = accept(world).await;
            target.head().await.unwrap();
            target.send(sent).await;
            target.read_to_end(&mut Vec::new()).await;
            let now = world.now();
            assert!(seconds.contains(&now.as_secs()), "{timeouts}, {request:?}, {sent:?}: {now:?}");
        });
    }
}

#[test]
fn a_stream_may_pause_without_limit() {
    run_scenario(&routed(ONE_TARGET, "stream_idle = '0'"), async |world| {
        let (mut client, target) = start_exchange(world, GET).await;
        target.send(STREAM).await;
        sleep(secs(10_000)).await;
        target.send("0\r\n\r\n").await;
        assert!(client.read_response().await.is_complete);
    });
}

#[test]
fn grpc_timeout_extends_the_response_timeout_up_to_a_limit() {
    for (timeouts, grpc_timeout, sent, seconds) in [
        ("", "100S", "", 100),
        ("", "100S", STREAM, 100),
        ("", "5H", "", 3_600),
        ("max_grpc = '80s'", "100S", "", 80),
        ("max_grpc = '0'", "100S", "", 60),
        ("stream_idle = '40s'", "100S", STREAM, 40),
    ] {
        run_scenario(&routed(ONE_TARGET, timeouts), async |world| {
            let call = format!(
                "POST / HTTP/1.1\r\nhost: a\r\ncontent-type: application/grpc\r\n\
                 grpc-timeout: {grpc_timeout}\r\ncontent-length: 0\r\n\r\n"
            );
            let (_client, mut target) = start_exchange(world, &call).await;
            target.send(sent).await;
            target.wait_for_close().await;
            assert_eq!(world.now(), secs(seconds), "{timeouts}, {grpc_timeout}, {sent:?}");
        });
    }
}
