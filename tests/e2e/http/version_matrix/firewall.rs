//! Uploads and streams pass a firewall, in both of its modes.

use evenkeel_tests::common::firewall::{MULTIPART, MockFirewall, WORD, upload};

use super::*;

fn add_firewall(pair: &Fixture, firewall: &MockFirewall, mode: &str) {
    let keys = format!(
        "pool = 'app'\nfirewall = {{ name = 'main', mode = '{mode}', large_bodies = 'head' }}"
    );
    let config = pair.config.clone().route("path = '/**'", keys);
    pair.proxy.reload(firewall.add_to(config, "body_bytes = 100_000\ntimeout = '1h'"));
}

async fn pass_upload(pair: &mut Fixture, body: &[u8], length: BodyLength) {
    let mut client = pair.request("POST", &[("content-type", MULTIPART)], length).await;
    let receive = async {
        let mut target = pair.first.next().await;
        assert!(target.body().await.unwrap().0 == body);
        target
    };

    let ((), target) = tokio::join!(client.finish(body, &[]), receive);
    complete(client, target).await;
}

/// The response begins before the request has ended, and before it has ended itself.
async fn pass_stream(pair: &mut Fixture) {
    let fields = [("content-type", "application/grpc"), ("te", "trailers")];
    let (mut client, mut target) = pair.begin("POST", &fields, BodyLength::Streamed).await;
    target.respond(200, &[], BodyLength::Streamed).await;
    assert_eq!(client.status().await, 200);

    transfer(&mut client, &mut target, 10).await;
    transfer(&mut target, &mut client, 10).await;
}

#[test]
fn uploads_and_streams_pass_and_the_word_is_found() {
    for_all_versions("", async |pair| {
        let firewall = MockFirewall::http();
        let body = upload("text", 200_000);

        for mode in ["observe", "enforce"] {
            add_firewall(pair, &firewall, mode);
            pair.assert_serves().await;
            pass_upload(pair, body.as_bytes(), BodyLength::Length(body.len())).await;
            pass_upload(pair, body.as_bytes(), BodyLength::Streamed).await;
            if pair.front != Version::Http1 && pair.back == Version::Http2 {
                pass_stream(pair).await;
            }
        }

        let is_cut = |body: &str| body.len() == 100_000 && body.ends_with("--edge--\r\n");
        wait_until("four checks of uploads", WAIT_TIMEOUT, || {
            firewall.checks().iter().filter(|check| is_cut(&check.body)).count() == 4
        });

        let mut client = pair.request("POST", &[], BodyLength::Streamed).await;
        client.finish(WORD.as_bytes(), &[]).await;
        assert_eq!(client.status().await, 403);
    });
}
