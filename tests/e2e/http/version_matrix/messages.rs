//! Every part of a message arrives.

use super::*;

#[test]
#[ignore = "takes long"]
fn bodies_of_every_size_go_both_ways() {
    for_all_versions("", async |pair| {
        // The largest exceeds all windows. QUIC is slow without optimization.
        let sizes = [0, 1, 16 << 10, if pair.front == Version::Http3 { 3 << 20 } else { 16 << 20 }];
        for (size, body) in sizes
            .into_iter()
            .flat_map(|size| [(size, BodyLength::Length(size)), (size, BodyLength::Streamed)])
        {
            let (mut client, mut target) = pair.begin("POST", &[], body).await;
            transfer(&mut client, &mut target, size).await;
            target.respond(200, &[], body).await;
            assert_eq!(client.status().await, 200);
            transfer(&mut target, &mut client, size).await;
        }
    });
}

#[test]
fn trailers_are_forwarded_both_ways_except_forbidden_fields() {
    async fn pass(from: &mut Peer, to: &mut Peer) {
        from.finish(b"body", &[("x-sum", "7"), ("authorization", "late")]).await;
        let (body, trailers) = to.body().await.unwrap();
        assert_eq!((&body[..], trailers.len()), (&b"body"[..], 1), "{trailers:?}");
        assert_eq!(trailers["x-sum"], "7");
    }
    for_all_versions("", async |pair| {
        let (mut client, mut target) =
            pair.begin("POST", &[("te", "trailers")], BodyLength::Streamed).await;
        pass(&mut client, &mut target).await;
        target.respond(200, &[], BodyLength::Streamed).await;
        assert_eq!(client.status().await, 200);
        pass(&mut target, &mut client).await;
    });
}

#[test]
fn unannounced_trailers_follow_a_length_from_http2_to_http2() {
    async fn pass(from: &mut Peer, to: &mut Peer) {
        from.finish(b"body", &[("x-sum", "7"), ("authorization", "late")]).await;
        let (body, trailers) = to.body().await.unwrap();
        assert_eq!((&body[..], trailers.len()), (&b"body"[..], 1), "{trailers:?}");
        assert_eq!(trailers["x-sum"], "7");
        assert_eq!(to.fields["content-length"], "4");
    }
    for_all_versions("", async |pair| {
        if pair.front != Version::Http1 && pair.back == Version::Http2 {
            let (mut client, mut target) = pair.begin("POST", &[], BodyLength::Length(4)).await;
            pass(&mut client, &mut target).await;
            target.respond(200, &[], BodyLength::Length(4)).await;
            assert_eq!(client.status().await, 200);
            pass(&mut target, &mut client).await;
        }
    });
}

/// gRPC depends on this: its errors are such responses.
#[test]
fn headers_only_response_is_forwarded_as_headers_only() {
    for_all_versions("", async |pair| {
        let (mut client, mut target) = pair.begin("POST", &[("te", "trailers")], EMPTY).await;
        target.respond(200, &[("grpc-status", "5")], EMPTY).await;
        assert_eq!(client.status().await, 200);
        assert!(
            client.is_head_only().await && client.fields["grpc-status"] == "5",
            "{:?}",
            client.fields
        );
    });
}

#[test]
fn f15_interim_responses_arrive_in_order() {
    for_all_versions("", async |pair| {
        let (mut client, mut target) =
            pair.begin("PUT", &[("expect", "100-continue")], BodyLength::Length(9)).await;
        target.respond(100, &[], EMPTY).await;
        assert_eq!(client.status().await, 100);
        transfer(&mut client, &mut target, 9).await;
        target.respond(103, &[("link", "</a.css>")], EMPTY).await;
        assert_eq!(client.status().await, 103);
        assert_eq!(client.fields["link"], "</a.css>");
        complete(client, target).await;
    });
}

#[test]
fn f12_early_response_completes_before_the_upload_is_reset() {
    for_all_versions("", async |pair| {
        let (mut client, mut target) = pair.begin("POST", &[], BodyLength::Length(1 << 30)).await;
        target.respond(403, &[], BodyLength::Length(4 << 20)).await;
        assert_eq!(client.status().await, 403);
        // Once dropped, an HTTP/2 target sends RST_STREAM with NO_ERROR after its response.
        let responding = async move { target.finish(&vec![b'x'; 4 << 20], &[]).await };
        assert_eq!(tokio::join!(responding, client.body()).1.unwrap().0.len(), 4 << 20);
        assert_eq!(client.aborted().await, pair.front.abort_kind(Reason::NO_ERROR));
    });
}

#[test]
fn rule_07_the_limit_on_fields_is_exact() {
    for_all_versions("http.max_headers = 50", async |pair| {
        // `host` and `content-length` are two of them.
        let value = "v".repeat(250);
        let fields = |all: usize| vec![("x-a", &*value); all - 2];
        for all in [49, 50] {
            let (mut client, mut target) =
                pair.begin("PUT", &fields(all), BodyLength::Length(1)).await;
            assert_eq!(
                target.fields.get_all("x-a").iter().filter(|came| **came == value).count(),
                all - 2
            );
            transfer(&mut client, &mut target, 1).await;
            complete(client, target).await;
        }
        assert_eq!(
            pair.request("PUT", &fields(51), BodyLength::Length(1)).await.status().await,
            431
        );
    });
}

/// CVE-2026-42055.
#[test]
fn the_limit_on_the_bytes_of_a_head_is_exact() {
    for_all_versions("", async |pair| {
        let others = "PUT / HTTP/1.1\r\nhost: a.test\r\nx-a: \r\ncontent-length: 1\r\n\r\n".len();
        let [below, at, above] = [32_767, 32_768, 32_769].map(|all| "v".repeat(all - others));
        for value in [below, at] {
            let (mut client, mut target) =
                pair.begin("PUT", &[("x-a", &value)], BodyLength::Length(1)).await;
            assert!(target.fields["x-a"] == value);
            transfer(&mut client, &mut target, 1).await;
            complete(client, target).await;
        }
        assert_eq!(
            pair.request("PUT", &[("x-a", &above)], BodyLength::Length(1)).await.status().await,
            431
        );
    });
}

#[test]
fn oversized_head_is_rejected_with_its_reason() {
    for_all_versions("", async |pair| {
        let mut client = pair.request("GET", &[("cookie", &"a".repeat(40_000))], EMPTY).await;
        assert_eq!(client.status().await, 431);
        assert_eq!(client.fields["x-evenkeel-reason"], "head-too-large");
    });
}

#[test]
fn ntlm_never_uses_a_connection_that_is_shared() {
    for_all_versions("", async |pair| {
        for credentials in ["NTLM TlRMTVNTUAAB", "Negotiate TlRMTVNTUAAB"] {
            let mut client = pair.request("GET", &[("authorization", credentials)], EMPTY).await;
            match (pair.front, pair.back) {
                (Version::Http2 | Version::Http3, _) => {
                    assert_eq!(
                        client.aborted().await,
                        AbortKind::Stream(Reason::HTTP_1_1_REQUIRED)
                    );
                }
                (_, Version::Http2) => assert_eq!(client.status().await, 505),
                _ => complete(client, pair.first.next().await).await,
            }
        }
        // Kerberos needs only one request.
        let (client, target) =
            pair.begin("GET", &[("authorization", "Negotiate YIIC")], EMPTY).await;
        complete(client, target).await;
    });
}
