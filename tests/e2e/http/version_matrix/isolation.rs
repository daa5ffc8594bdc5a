//! One request does not harm others of its connection, directly or through an agent.

use std::time::Duration;

use super::*;

/// Sends a body until the other side has stopped taking it.
async fn fill(peer: &mut Peer) {
    let piece = vec![0; 64 << 10];
    while let Ok(sent) = tokio::time::timeout(Duration::from_millis(200), peer.send(&piece)).await {
        sent.unwrap();
    }
}

async fn assert_serves_an_upload(pair: &mut Fixture) {
    let (mut client, mut target) = pair.begin("POST", &[], BodyLength::Length(20_000)).await;
    transfer(&mut client, &mut target, 20_000).await;
    target.respond(200, &[], BodyLength::Streamed).await;
    assert_eq!(client.status().await, 200);
    transfer(&mut target, &mut client, 200_000).await;
}

#[test]
fn an_unread_response_delays_no_other_and_can_be_cancelled() {
    for_all_paths(async |pair| {
        let (mut client, mut target) = pair.begin("GET", &[("priority", "u=0")], EMPTY).await;
        target.respond(200, &[], BodyLength::Streamed).await;
        assert_eq!(client.status().await, 200);
        fill(&mut target).await;
        assert_serves_an_upload(pair).await;

        client.abort(Reason::CANCEL);
        assert_eq!(target.aborted().await, pair.back.abort_kind(Reason::CANCEL));
        assert_serves_an_upload(pair).await;
    });
}

#[test]
#[ignore = "takes long"]
fn an_unread_upload_delays_no_other() {
    for_all_paths(async |pair| {
        let (mut client, _target) = pair.begin("POST", &[], BodyLength::Streamed).await;
        fill(&mut client).await;
        assert_serves_an_upload(pair).await;
    });
}

#[test]
#[ignore = "takes long"]
fn parallel_uploads_finish_if_the_target_reads_one_at_a_time() {
    const SIZE: usize = 1_200_000;
    for_all_paths(async |pair| {
        let mut uploads = Vec::new();
        for _ in 0..12 {
            let (mut client, target) = pair.begin("PUT", &[], BodyLength::Length(SIZE)).await;
            let sending = tokio::spawn(async move {
                client.finish(&vec![0; SIZE], &[]).await;
                client
            });
            uploads.push((sending, target));
        }

        for (sending, mut target) in uploads.into_iter().rev() {
            assert_eq!(target.body().await.unwrap().0.len(), SIZE);
            complete(sending.await.unwrap(), target).await;
        }
    });
}

#[test]
#[ignore = "takes long"]
fn the_last_free_stream_can_be_used_again_and_again() {
    for_all_paths(async |pair| {
        let mut open = Vec::new();
        for _ in 0..99 {
            open.push(pair.begin("GET", &[], EMPTY).await);
        }

        for _ in 0..15 {
            pair.assert_serves().await;
        }
        for (client, target) in open {
            complete(client, target).await;
        }
    });
}

#[test]
fn a_client_that_reads_only_after_its_upload_sees_an_early_response() {
    const SIZE: usize = 2_000_000;
    for_all_paths(async |pair| {
        for status in [413, 307] {
            let (mut client, mut target) = pair.begin("POST", &[], BodyLength::Length(SIZE)).await;
            target.respond(status, &[], BodyLength::Length(2)).await;
            target.finish(b"no", &[]).await;

            // Clients of HTTP/2 expect their upload to be reset.
            let sent = client.send(&vec![0; SIZE]).await;
            assert!(sent.is_ok() || pair.front == Version::Http2, "{sent:?}");
            assert_eq!(client.status().await, status);
            assert_eq!(client.body().await.unwrap().0, b"no");
        }
        pair.assert_serves().await;
    });
}

#[test]
fn the_head_of_a_dying_target_reaches_the_client() {
    for_all_paths(async |pair| {
        let (mut client, mut target) = pair.begin("POST", &[], EMPTY).await;
        target.respond(201, &[], BodyLength::Length(9)).await;
        target.send(b"half").await.unwrap();
        // The HTTP/2 target's own reset would discard what its task has not sent yet.
        tokio::task::yield_now().await;

        let in_time = evenkeel_testkit::timing::TimedStep::within(Duration::from_millis(200));
        target.abort(Reason::INTERNAL_ERROR);
        assert_eq!(client.status().await, 201);
        drop(in_time);

        assert_eq!(client.body().await, Err(pair.front.abort_kind(Reason::INTERNAL_ERROR)));
        pair.assert_serves().await;
    });
}
