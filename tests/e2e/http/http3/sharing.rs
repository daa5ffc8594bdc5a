//! How the streams of a connection share its windows and the link.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_testkit::{UdpLink, UdpPlan};
use tokio::task::JoinSet;

use super::client::{REQUEST_CANCELLED, client_config};
use super::*;

/// The upload that has its turn in the pool's queue needs a window that all others have left.
#[test]
#[ignore = "takes long"]
fn as_many_uploads_as_streams_pass_through_one_connection_to_the_target() {
    let site = Site::new();
    let _proxy = start(site.config().pool("limits = { connections = 1, queue_timeout = '2m' }"));
    run(async {
        let client = site.connect().await;
        for size in [60_000, 1_100_000] {
            let mut uploads = JoinSet::new();
            for _ in 0..100 {
                let fields = [("content-length", &*size.to_string())];
                let mut stream = client.request("PUT", "/", &fields).await.unwrap();
                uploads.spawn(async move {
                    stream.send_data(&vec![0; size]).await.unwrap();
                    stream.finish();
                    stream.head().await.unwrap().0
                });
            }
            assert_eq!(uploads.join_all().await, [200; 100]);
        }
    });
}

/// The client's window for the connection is the bottleneck.
#[test]
fn responses_arrive_in_the_order_of_their_priorities() {
    let site = Site::new();
    site.files.write("file", &"x".repeat(500_000));
    let files = site.files.expand("files.root = '{dir}'");
    let urgent = format!("{files}\nheaders.response.set.priority = 'u=0'");
    let _proxy = start(
        site.config()
            .route("header = { x-urgent = '1' }, path = '/file'", urgent)
            .route("path = '/file'", files),
    );
    let link = slow_link(&site, 5);

    run(async {
        let mut transport = quinn::TransportConfig::default();
        transport.receive_window(20_000_u32.into());
        let mut config = client_config(&site.tls());
        config.transport_config(Arc::new(transport));
        let mut client = H3Client::connect_with(link.addr(), config).await.unwrap();
        // PRIORITY_UPDATE for the fourth request, which has stream 12.
        client.control.write_all(b"\x80\x0f\x07\x00\x04\x0cu=1").await.unwrap();

        let mut downloads = JoinSet::new();
        let fields = [
            ("priority", "u=6"),
            ("priority", "u=2"),
            ("priority", "u=2"),
            ("priority", "u=7"),
            ("x-urgent", "1"),
        ];
        for (index, field) in fields.into_iter().enumerate() {
            let mut stream = client.request("GET", "/file", &[field]).await.unwrap();
            stream.finish();
            downloads.spawn(async move {
                stream.head().await.unwrap();
                assert_eq!(stream.body().await.unwrap().0.len(), 500_000);
                index
            });
        }
        assert_eq!(downloads.join_all().await, [4, 3, 1, 2, 0]);
    });
}

#[test]
fn the_rest_of_a_cancelled_response_is_not_sent() {
    let site = Site::new();
    let _proxy = start(site.config());
    let link = slow_link(&site, 50);

    run(async {
        let client = H3Client::connect(link.addr(), &site.tls()).await.unwrap();
        let mut stream =
            client.request("GET", "/", &[("x-answer-bytes", "1000000")]).await.unwrap();
        stream.finish();
        stream.head().await.unwrap();
        stream.cancel(REQUEST_CANCELLED);

        // Slow start would deliver all of it within these round trips.
        for _ in 0..10 {
            assert_eq!(status(&client).await, 200);
        }
        let received = client.connection.stats().udp_rx.bytes;
        assert!(received < 500_000, "{received}");
    });
}

fn slow_link(site: &Site, delay_ms: u64) -> UdpLink {
    let plan = UdpPlan { delay: Duration::from_millis(delay_ms), ..UdpPlan::default() };
    UdpLink::start(site.address(), plan)
}
