//! What a client gets when the only target fails, for each phase.

use std::time::Duration;

use evenkeel_test_harness::http_proxy::{
    CloseKind, GET, ONE_TARGET, Peer, run_scenario, secs, start_exchange,
};

/// What a target does after reading the request.
#[derive(Debug, Clone, Copy)]
enum TargetAction {
    Closes,
    Resets,
    Waits,
}

use TargetAction::{Closes, Resets, Waits};

/// Sends the text, then performs the action. Returns the target if it is still connected.
async fn act(target: Peer, sent: &str, then: TargetAction) -> Option<Peer> {
    target.send(sent).await;
    match then {
        Closes => None,
        Resets => {
            target.end.reset();
            None
        }
        Waits => Some(target),
    }
}

#[test]
fn missing_response_is_reported_with_its_reason_on_time() {
    for (sent, then, expected, after) in [
        ("", Closes, (502, "target-closed-early"), 0),
        ("", Resets, (502, "target-reset"), 0),
        ("", Waits, (504, "request-timeout"), 60),
        ("HTTP/1.1 200 O", Closes, (502, "target-closed-early"), 0),
        ("HTTP/1.1 200 O", Resets, (502, "target-reset"), 0),
        ("HTTP/1.1 200 O", Waits, (504, "request-timeout"), 60),
        ("HTTP/1.1 100 Continue\r\n\r\n", Closes, (502, "target-closed-early"), 0),
        ("HTTP/1.1 100 Continue\r\n\r\n", Waits, (504, "request-timeout"), 60),
        ("SSH-2.0-OpenSSH_9.9\r\n", Waits, (502, "bad-response"), 0),
        (
            "HTTP/1.1 200 OK\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\n",
            Waits,
            (502, "bad-response"),
            0,
        ),
        ("HTTP/1.1 101 Switching Protocols\r\nupgrade: x\r\n\r\n", Waits, (502, "bad-response"), 0),
    ] {
        run_scenario(ONE_TARGET, async |world| {
            let (mut client, target) = start_exchange(world, GET).await;
            let _target = act(target, sent, then).await;
            let mut response = client.read_response().await;
            if response.status() == 100 {
                response = client.read_response().await;
            }
            assert_eq!(response.status_and_reason(), expected, "{sent:?}, then {then:?}");
            assert_eq!(world.now(), secs(after), "{sent:?}, then {then:?}");
            assert!(
                !response.closes(),
                "{sent:?}, then {then:?}: the client's connection is none the worse for it"
            );
        });
    }
}

#[test]
fn partial_response_never_looks_complete() {
    let length = "HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nhalf";
    let chunks = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n4\r\nhalf\r\n";
    let to_end = "HTTP/1.1 200 OK\r\n\r\nhalf";
    for (version, sent, then, over, after) in [
        ("1.1", length, Closes, CloseKind::Closed, 0),
        ("1.1", length, Resets, CloseKind::Closed, 0),
        ("1.1", length, Waits, CloseKind::Closed, 60),
        ("1.1", chunks, Closes, CloseKind::Closed, 0),
        ("1.1", chunks, Resets, CloseKind::Closed, 0),
        ("1.1", chunks, Waits, CloseKind::Closed, 60),
        // Such a response is forwarded in chunks, and the last chunk marks its end.
        ("1.1", to_end, Resets, CloseKind::Closed, 0),
        ("1.1", to_end, Waits, CloseKind::Closed, 60),
        // An HTTP/1.0 client can detect truncation only by a reset.
        ("1.0", chunks, Closes, CloseKind::Reset, 0),
        ("1.0", to_end, Resets, CloseKind::Reset, 0),
        ("1.0", to_end, Waits, CloseKind::Reset, 60),
    ] {
        run_scenario(ONE_TARGET, async |world| {
            let (mut client, target) = start_exchange(world, &GET.replace("1.1", version)).await;
            let target = act(target, sent, Waits).await.unwrap();
            // Wait until the first half has been sent, so that the end arrives separately.
            evenkeel_test_support::memory::settle().await;
            let _target = act(target, "", then).await;
            let response = client.read_response().await;
            let what = format!("HTTP/{version}, {sent:?}, then {then:?}");
            assert_eq!((response.is_complete, &*response.body), (false, &b"half"[..]), "{what}");
            assert_eq!((client.wait_for_close().await, world.now()), (over, secs(after)), "{what}");
        });
    }
}

#[test]
fn malformed_body_arriving_with_the_head_yields_502() {
    let sent = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\nno size\r\n";
    run_scenario(ONE_TARGET, async |world| {
        let (mut client, target) = start_exchange(world, GET).await;
        target.send(sent).await;
        assert_eq!(client.read_response().await.status_and_reason(), (502, "bad-response"));
    });
}

#[test]
fn interim_response_flood_is_cut_off() {
    for (count, last) in [(16, (200, "")), (17, (502, "bad-response"))] {
        run_scenario(ONE_TARGET, async |world| {
            let (mut client, target) = start_exchange(world, GET).await;
            target.send("HTTP/1.1 102 Processing\r\n\r\n".repeat(count)).await;
            target.send("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
            for _ in 0..count.min(16) {
                assert_eq!(client.read_response().await.status(), 102);
            }
            assert_eq!(client.read_response().await.status_and_reason(), last);
            assert_eq!(world.now(), Duration::ZERO);
        });
    }
}

#[test]
fn slow_interim_responses_are_not_a_flood() {
    run_scenario(ONE_TARGET, async |world| {
        let (mut client, target) = start_exchange(world, GET).await;
        for _ in 0..60 {
            target.send("HTTP/1.1 102 Processing\r\n\r\n").await;
            assert_eq!(client.read_response().await.status(), 102);
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        target.send("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
        assert_eq!(client.read_response().await.status_and_reason(), (200, ""));
    });
}
