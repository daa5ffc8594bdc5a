//! Transfers under `bandwidth`, in virtual time.

use std::time::Duration;

use evenkeel_net::rt::sleep;
use evenkeel_test_harness::http_proxy::{
    GET, ONE_TARGET, Peer, accept, chunked, config, connect, pattern, run_scenario, secs,
    start_exchange,
};
use evenkeel_test_support::memory::Simulation;
use tokio::join;

/// It takes ten seconds at `RATE`.
const LENGTH: usize = 1_000_000;
const RATE: &str = "'800kbit'";

fn route(keys: &str) -> String {
    format!("{ONE_TARGET}\n[[listener.front.route]]\nname = 'all'\npool = 'app'\n{keys}")
}

#[track_caller]
fn assert_time(world: &Simulation, seconds: u64) {
    assert!(world.now().abs_diff(secs(seconds)) < secs(seconds) * 3 / 100, "{:?}", world.now());
}

fn with_length(start: &str) -> Vec<u8> {
    [format!("{start}\r\ncontent-length: {LENGTH}\r\n\r\n").as_bytes(), &pattern(LENGTH)].concat()
}

async fn download(client: &mut Peer, target: &mut Peer, response: &[u8]) {
    let ((), received) = join!(target.send(response), client.read_response());
    assert!(received.is_complete && received.body == pattern(LENGTH));
}

#[test]
fn a_download_arrives_whole_at_its_rate_in_any_framing() {
    let in_chunks = chunked(&pattern(LENGTH), &[70_000, 1, 5_000]);
    let in_chunks =
        [b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n", &in_chunks[..]].concat();

    for key in ["download", "client_download"] {
        for response in [&with_length("HTTP/1.1 200 OK"), &in_chunks] {
            run_scenario(&route(&format!("bandwidth.{key} = {RATE}")), async |world| {
                let (mut client, mut target) = start_exchange(world, GET).await;
                download(&mut client, &mut target, response).await;
                assert_time(world, 10);
            });
        }
    }
}

#[test]
fn an_upload_has_its_own_budget() {
    let keys = format!("bandwidth = {{ download = {RATE}, upload = '400kbit' }}");
    run_scenario(&route(&keys), async |world| {
        let mut client = connect(world);
        let receive = async {
            let mut target = accept(world).await;
            assert!(target.read_request().await.body == pattern(LENGTH));
            target
        };
        let request = with_length("POST / HTTP/1.1\r\nhost: a");
        let ((), target) = join!(client.send(&request), receive);
        assert_time(world, 20);

        target.send("HTTP/1.1 204 No Content\r\n\r\n").await;
        assert_eq!(client.read_response().await.status(), 204);
    });
}

#[test]
fn waiting_for_a_limit_counts_towards_no_timeout() {
    let timeouts = "[listener.front.timeouts]\nbody = '50ms'\nwrite = '50ms'\nresponse = '50ms'";
    let keys = format!("bandwidth = {{ download = '80kbit', upload = '80kbit' }}\n{timeouts}");
    run_scenario(&route(&keys), async |world| {
        let mut client = connect(world);
        let receive = async {
            let mut target = accept(world).await;
            target.read_request().await;
            target
        };
        let request = with_length("POST / HTTP/1.1\r\nhost: a");
        let ((), mut target) = join!(client.send(&request), receive);

        download(&mut client, &mut target, &with_length("HTTP/1.1 200 OK")).await;
        assert_time(world, 200);
    });
}

#[test]
fn the_limit_of_the_listener_applies_beside_that_of_a_route() {
    let keys =
        format!("bandwidth.download = '8Mbit'\n[listener.front.bandwidth]\ndownload = {RATE}");
    run_scenario(&route(&keys), async |world| {
        let mut first = start_exchange(world, GET).await;
        let mut second = start_exchange(world, GET).await;
        let response = with_length("HTTP/1.1 200 OK");
        join!(
            download(&mut first.0, &mut first.1, &response),
            download(&mut second.0, &mut second.1, &response)
        );
        assert_time(world, 20);
    });
}

#[test]
fn a_reload_changes_or_removes_the_limit_of_a_running_download() {
    for (keys, seconds) in [("bandwidth.download = '80kbit'", 55), ("", 5)] {
        run_scenario(&route(&format!("bandwidth.download = {RATE}")), async |world| {
            let (mut client, mut target) = start_exchange(world, GET).await;
            let reload = async {
                sleep(secs(5)).await;
                world.reload(&config(&route(keys)));
            };
            let response = with_length("HTTP/1.1 200 OK");
            join!(download(&mut client, &mut target, &response), reload);
            assert_time(world, seconds);
        });
    }
}

#[test]
fn a_small_response_does_not_wait_behind_a_download() {
    run_scenario(&route(&format!("bandwidth.download = {RATE}")), async |world| {
        let (mut client, mut target) = start_exchange(world, GET).await;
        let small = async {
            sleep(secs(3)).await;
            let (mut client, target) = start_exchange(world, GET).await;
            let begun = world.now();
            let head = b"HTTP/1.1 200 OK\r\ncontent-length: 50000\r\n\r\n";
            join!(target.send([&head[..], &pattern(50_000)].concat()), client.read_response());
            assert_eq!(world.now() - begun, Duration::ZERO);
        };
        let response = with_length("HTTP/1.1 200 OK");
        join!(download(&mut client, &mut target, &response), small);
    });
}

#[test]
fn an_upgraded_connection_is_limited_in_both_directions() {
    const UPGRADE: &str = "connection: upgrade\r\nupgrade: other\r\n\r\n";
    let keys = format!("bandwidth = {{ download = {RATE}, upload = {RATE} }}");
    run_scenario(&route(&keys), async |world| {
        let request = format!("GET / HTTP/1.1\r\nhost: a\r\n{UPGRADE}");
        let (mut client, target) = start_exchange(world, &request).await;
        target.send(format!("HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}")).await;
        assert_eq!(client.head().await.unwrap().status(), 101);

        for (from, to, seconds) in [(&client, &target, 10), (&target, &client, 20)] {
            let receive = async {
                let mut received = Vec::new();
                while received.len() < LENGTH {
                    received.extend(to.end.read().await.unwrap());
                }
                received
            };
            assert!(join!(from.send(pattern(LENGTH)), receive).1 == pattern(LENGTH));
            assert_time(world, seconds);
        }
    });
}
