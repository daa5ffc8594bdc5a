//! Clients that flood, stall, or do not prove their address.

use std::net::UdpSocket;
use std::time::Duration;

use evenkeel_testkit::wait_until;
use evenkeel_types::SplitMix64;
use quinn::{ConnectionError, Endpoint};

use super::client::{EXCESSIVE_LOAD, Failure, NO_ERROR, REQUEST_CANCELLED, client_config};
use super::*;

const RETRIES: &str = "evenkeel_listener_quic_retries_total";

/// Sends the first datagrams of a handshake, from an address that never responds.
async fn begin_handshake(site: &Site) {
    let relay = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::client(([127, 0, 0, 1], 0).into()).unwrap();
    let _connecting = endpoint
        .connect_with(client_config(&site.tls()), relay.local_addr().unwrap(), "a.test")
        .unwrap();
    let mut datagram = [0; 1_500];
    let length = relay.recv(&mut datagram).await.unwrap();
    relay.send_to(&datagram[..length], site.address()).await.unwrap();
}

#[test]
fn unproved_addresses_take_half_of_the_handshakes_and_no_permit() {
    let site = Site::new();
    let proxy = start(
        site.config()
            .workers(1)
            .listener("tls.max_handshakes = 8\ntls.timeout = '1m'\nmax_connections = 1"),
    );
    run(async {
        for _ in 0..30 {
            begin_handshake(&site).await;
        }
        wait_until("Retry packets", WAIT_TIMEOUT, || proxy.admin.metric(RETRIES, &[]) == 26.0);
        assert_eq!(proxy.admin.listener("web").open, 0);
        assert_eq!(status(&site.connect().await).await, 200);
    });
}

#[test]
fn a_reload_applies_each_key() {
    let site = Site::new();
    let proxy = start(site.config());
    run(async {
        assert_eq!(
            (status(&site.connect().await).await, proxy.admin.metric(RETRIES, &[])),
            (200, 0.0)
        );
        proxy.reload(site.https().listener("http3.retry = 'always'"));
        assert_eq!(status(&site.connect().await).await, 200);
        assert!(proxy.admin.metric(RETRIES, &[]) >= 1.0);
        proxy.reload(site.config().listener("deny = '127.0.0.1'"));
        let refused = H3Client::connect(site.address(), &site.tls()).await.err().unwrap();
        assert!(matches!(refused, ConnectionError::ConnectionClosed(_)), "{refused}");
        wait_until("the rejection to be counted", WAIT_TIMEOUT, || {
            proxy.admin.connections_ended("address-denied") >= 1
        });
    });
}

#[test]
fn random_datagrams_get_no_larger_response_and_harm_nobody() {
    let site = Site::new();
    let proxy = start(site.config());
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_nonblocking(true).unwrap();
    let mut random = SplitMix64::new(9_000);
    run(async {
        let client = site.connect().await;
        let (mut sent, mut received) = (0, 0);
        for round in 0..2_000 {
            let mut datagram: Vec<u8> =
                (0..random.next_u64() % 1_400).map(|_| random.next_u64() as u8).collect();
            if round % 2 == 0 {
                datagram
                    .iter_mut()
                    .zip([0xc0, 0, 0, 0, 1, 8])
                    .for_each(|(byte, value)| *byte = value);
            }
            sent += socket.send_to(&datagram, site.address()).unwrap();
            if round % 50 == 49 {
                assert_eq!(status(&client).await, 200);
                received += std::iter::from_fn(|| socket.recv(&mut [0; 2_000]).ok()).sum::<usize>();
            }
        }
        assert!(received < sent / 4, "{received} of {sent}");
        assert_eq!(proxy.admin.listener("web").open, 1);
    });
}

#[test]
fn floods_and_protocol_errors_close_the_connection() {
    let site = Site::new();
    let proxy = start(site.config());
    run(async {
        let client = site.connect().await;
        while let Ok(mut stream) = client.request("POST", "/", &[]).await {
            stream.cancel(REQUEST_CANCELLED);
        }
        assert_eq!(client.close_code().await, EXCESSIVE_LOAD);
        for (frames, code) in [([0x21, 0].repeat(5_000), EXCESSIVE_LOAD), (vec![4, 0], 0x105)] {
            let mut client = site.connect().await;
            client.control.write_all(&frames).await.unwrap();
            assert_eq!(client.close_code().await, code);
        }
    });
    for reason in ["reset-flood", "frame-flood", "bad-frame"] {
        wait_until(reason, WAIT_TIMEOUT, || proxy.admin.connections_ended(reason) == 1);
    }
    proxy.admin.assert_idle();
}

#[test]
fn a_malformed_or_stalled_head_fails_alone_and_idle_connections_close() {
    let site = Site::new();
    let proxy = start(site.config());
    run(async {
        let client = site.connect().await;
        let mut malformed = client.request("GET", "/", &[("connection", "close")]).await.unwrap();
        assert_eq!(malformed.aborted().await, Failure::Stream(0x10e));
        assert_eq!(status(&client).await, 200);
        proxy.reload(site.config().listener("timeouts = { header = '300ms', keep_alive = '2s' }"));
        let client = site.connect().await;
        let mut stalled = client.open().await.unwrap();
        stalled.to.write_all(&[1, 9, 0]).await.unwrap();
        assert_eq!(stalled.aborted().await, Failure::Stream(0x10d));
        assert_eq!(proxy.admin.requests_ended("header-timeout"), 1);
        assert_eq!(client.close_code().await, NO_ERROR);
    });
}

#[test]
fn new_connections_get_small_windows_once_waiting_uploads_hold_an_eighth_of_the_budget() {
    let site = Site::new();
    site.origin.set(|origin| origin.delay_head = 6 * WAIT_TIMEOUT);
    let config = site.config().pool("limits = { connections = 1, queue_timeout = '1m' }");
    let _proxy = start(config.workers(1));

    run(async {
        let first = site.connect().await;
        let mut waiting = vec![first.request("GET", "/", &[]).await.unwrap()];
        waiting[0].finish();
        site.origin.wait_requests(1);

        for _ in 0..5 {
            let mut upload = first.request("POST", "/", &[]).await.unwrap();
            let sent =
                tokio::time::timeout(WAIT_TIMEOUT, upload.send_data(&vec![0; 1_900_000])).await;
            sent.unwrap().unwrap();
            waiting.push(upload);
        }

        let second = site.connect().await;
        let mut upload = second.request("POST", "/", &[]).await.unwrap();
        let body = vec![0; 900_000];
        tokio::time::timeout(WAIT_TIMEOUT, upload.send_data(&body)).await.unwrap().unwrap();
        assert!(
            tokio::time::timeout(Duration::from_secs(1), upload.send_data(&body)).await.is_err()
        );
    });
}

#[test]
fn waiting_uploads_delay_no_other_request() {
    let site = Site::new();
    site.origin.set(|origin| origin.delay_head = 6 * WAIT_TIMEOUT);
    let config = site.config().pool("limits = { connections = 1, queue_timeout = '1m' }");
    let _proxy = start(config.route("path = '/local'", "respond = { status = 200 }"));
    run(async {
        let client = site.connect().await;
        let mut waiting = vec![client.request("GET", "/", &[]).await.unwrap()];
        waiting[0].finish();
        site.origin.wait_requests(1);
        for _ in 0..3 {
            let mut upload =
                client.request("POST", "/", &[("content-length", "2000000")]).await.unwrap();
            tokio::time::timeout(WAIT_TIMEOUT, upload.send_data(&vec![0; 900_000]))
                .await
                .unwrap()
                .unwrap();
            waiting.push(upload);
        }
        assert_eq!(client.get("/local", &[]).await.unwrap().0, 200);
    });
}
