//! If one side fails, the other learns of it in the terms of its own version, and no other request
//! suffers.
//!
//! `HTTP_1_1_REQUIRED` needs a target that speaks both versions; see
//! `tests/e2e/targets/connections/http_versions.rs`.

use std::time::Duration;

use evenkeel_testkit::timing::TimedStep;

use super::*;

/// Makes the target begin a response that it does not complete.
async fn send_partial_response(client: &mut Peer, target: &mut Peer, body: BodyLength) {
    target.respond(200, &[], body).await;
    target.send(b"half").await.unwrap();
    assert_eq!(client.status().await, 200);
}

#[test]
fn rule_09_a_client_that_leaves_cancels_its_request() {
    for_all_versions("timeouts = { response = '1h', body = '1h' }", async |pair| {
        for (body, is_responded) in [(BodyLength::Streamed, false), (EMPTY, false), (EMPTY, true)] {
            let (mut client, mut target) = pair.begin("PUT", &[], body).await;
            if is_responded {
                send_partial_response(&mut client, &mut target, BodyLength::Streamed).await;
            }
            client.abort(Reason::INTERNAL_ERROR);
            assert_eq!(target.aborted().await, pair.back.abort_kind(Reason::CANCEL));
        }
        pair.assert_serves().await;
        assert_eq!(pair.proxy.admin.target("app", &pair.first.address).failures, 0);
    });
}

#[test]
fn f02_only_safe_requests_are_retried_without_a_response() {
    for_all_versions("", async |pair| {
        let (client, target) = pair.begin("GET", &[], EMPTY).await;
        target.abort(Reason::INTERNAL_ERROR);
        complete(client, pair.second.next().await).await;
        let (mut client, target) = pair.begin("POST", &[], EMPTY).await;
        target.abort(Reason::INTERNAL_ERROR);
        assert_eq!(client.status().await, 502);
    });
}

#[test]
fn refused_stream_is_retried_for_any_method() {
    for_all_versions("", async |pair| {
        // HTTP/1.1 has no way to say that a request was not processed.
        if pair.back == Version::Http2 {
            let (client, target) = pair.begin("POST", &[], EMPTY).await;
            target.abort(Reason::REFUSED_STREAM);
            let again = tokio::select! { again = pair.first.next() => again, again = pair.second.next() => again };
            complete(client, again).await;
        }
    });
}

/// Neither NO_ERROR nor REFUSED_STREAM may be forwarded: the client would accept the response, or
/// retry the request.
#[test]
fn f03_truncated_response_is_an_error_for_any_reset_code() {
    for_all_versions("", async |pair| {
        for code in [Reason::INTERNAL_ERROR, Reason::NO_ERROR, Reason::REFUSED_STREAM] {
            for body in [BodyLength::Length(9), BodyLength::Streamed] {
                let (mut client, mut target) = pair.begin("GET", &[], EMPTY).await;
                send_partial_response(&mut client, &mut target, body).await;
                target.abort(code);
                assert_eq!(
                    client.body().await,
                    Err(pair.front.abort_kind(Reason::INTERNAL_ERROR)),
                    "{code:?}, {body:?}"
                );
            }
        }
    });
}

#[test]
fn f05_slow_target_times_out() {
    for_all_versions("timeouts.response = '1s'", async |pair| {
        pair.proxy.reload(pair.config.clone().pool("retry.on = 'timeout'"));
        // The same one-second timeout applies to the head of a response that stalls, and to the
        // second attempt.
        let heads = TimedStep::within(Duration::from_millis(500));
        let (mut cut, mut stalled) = pair.begin("GET", &[], EMPTY).await;
        send_partial_response(&mut cut, &mut stalled, BodyLength::Streamed).await;
        let (mut post, silent) = pair.begin("POST", &[], EMPTY).await;
        let both_attempts = TimedStep::within(Duration::from_millis(1_500));
        let (get, slow) = pair.begin("GET", &[], EMPTY).await;
        drop(heads);
        complete(get, pair.second.next().await).await;
        drop(both_attempts);
        assert_eq!(post.status().await, 504);
        assert_eq!(cut.body().await, Err(pair.front.abort_kind(Reason::INTERNAL_ERROR)));
        for mut target in [stalled, silent, slow] {
            assert_eq!(target.aborted().await, pair.back.abort_kind(Reason::CANCEL));
        }
    });
}

#[test]
fn f49_client_that_does_not_read_blocks_only_its_own_response() {
    for_all_versions("", async |pair| {
        // A request keeps the timeouts that it began with, so only this one has a short one.
        pair.proxy.reload(pair.config.clone().listener("timeouts.write = '500ms'"));
        let hurry = TimedStep::within(Duration::from_millis(250));
        let (mut client, mut target) = pair.begin("GET", &[], EMPTY).await;
        send_partial_response(&mut client, &mut target, BodyLength::Streamed).await;
        drop(hurry);
        pair.proxy.reload(&pair.config);
        let before = pair.proxy.memory_bytes();
        let piece = vec![b'x'; 64 << 10];
        let mut pieces = 0;
        while target.send(&piece).await.is_ok() {
            pieces += 1;
            assert!(pieces < 1_600, "100 MiB went somewhere");
            pair.assert_serves().await;
        }
        pair.assert_serves().await;
        assert_eq!(pair.proxy.admin.requests_ended("write-timeout"), 1);
        assert!(pair.proxy.peak_memory_bytes() < before + (16 << 20));
    });
}

#[test]
fn f50_stalled_upload_fails_alone_and_never_looks_complete() {
    for_all_versions("timeouts.body = '300ms'", async |pair| {
        // The target has to see the request before it is cancelled. The others have no body.
        let hurry = TimedStep::within(Duration::from_millis(150));
        let (mut client, mut target) = pair.begin("PUT", &[], BodyLength::Streamed).await;
        drop(hurry);
        pair.assert_serves().await;
        assert_eq!(client.status().await, 408);
        assert_eq!(target.body().await, Err(pair.back.abort_kind(Reason::CANCEL)));
        pair.assert_serves().await;
    });
}

#[test]
#[ignore = "takes long"]
fn f05_slow_request_is_hedged_and_cancelled() {
    for_all_versions("timeouts.response = '1h'", async |pair| {
        pair.proxy
            .reload(pair.config.clone().pool("retry = { hedge = true, budget_percent = 100 }"));
        // These requests establish the usual latency, and are never hedged.
        while pair.proxy.admin.metric("evenkeel_pool_hedge_after_seconds", &[]) == 0.0 {
            for _ in 0..20 {
                let (client, target) = pair.begin("PUT", &[], EMPTY).await;
                complete(client, target).await;
            }
        }
        let (client, mut slow) = pair.begin("GET", &[], EMPTY).await;
        complete(client, pair.second.next().await).await;
        assert_eq!(slow.aborted().await, pair.back.abort_kind(Reason::CANCEL));
    });
}
