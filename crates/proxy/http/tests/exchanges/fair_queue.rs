//! The order in which queued requests get a target, with `limits.fair`.

use std::time::Instant;

use evenkeel_test_harness::http_proxy::{
    OK_RESPONSE, Peer, SINGLE_SLOT_TARGET, accept, connect, run_scenario,
};
use evenkeel_test_support::memory::{Simulation, settle};

/// The pool is behind a trusted proxy, so that each request can name its client.
fn pool(limits: &str) -> String {
    format!(
        "{SINGLE_SLOT_TARGET}\nlimits = {{ {limits} }}\n\
         [listener.front.http]\ntrust_forwarded = ['0.0.0.0/0']"
    )
}

async fn send_from(world: &Simulation, network: u8) -> Peer {
    let client = connect(world);
    let fields = format!("host: a\r\nx-forwarded-for: 198.51.{network}.1");
    client.send(format!("GET /{network} HTTP/1.1\r\n{fields}\r\n\r\n")).await;
    settle().await;
    client
}

/// Responds to the request in progress, and returns the path of the next one.
async fn serve_next(target: &mut Peer) -> String {
    target.send(OK_RESPONSE).await;
    target.read_request().await.head.split(' ').nth(1).unwrap().to_owned()
}

/// Network 1 is served once. Network 2 then uses far more time, and has a request in progress.
async fn begin_crawl(world: &Simulation) -> (Vec<Peer>, Peer) {
    let begun = Instant::now();
    let mut clients = vec![send_from(world, 1).await];
    let mut target = accept(world).await;
    target.read_request().await;

    clients.push(send_from(world, 2).await);
    serve_next(&mut target).await;

    // Shares are measured by the real clock. That of network 1 stays below 2 %, however slow the machine is.
    std::thread::sleep(60 * begun.elapsed());

    clients.push(send_from(world, 2).await);
    serve_next(&mut target).await;
    (clients, target)
}

#[test]
fn a_visitor_overtakes_a_busy_client_only_with_the_key() {
    for (limits, expected) in
        [("fair = true", ["/1", "/2", "/2"]), ("fair = false", ["/2", "/2", "/1"])]
    {
        run_scenario(&pool(limits), async |world| {
            let (mut clients, mut target) = begin_crawl(world).await;
            for network in [2, 2, 1] {
                clients.push(send_from(world, network).await);
            }

            for path in expected {
                assert_eq!(serve_next(&mut target).await, path, "{limits}");
            }
            target.send(OK_RESPONSE).await;
            for client in &mut clients {
                assert_eq!(client.read_response().await.status(), 200);
            }
        });
    }
}

#[test]
fn a_full_queue_rejects_the_last_in_the_order() {
    run_scenario(&pool("fair = true, pending = 1"), async |world| {
        let (_clients, mut target) = begin_crawl(world).await;
        let mut displaced = send_from(world, 2).await;
        let mut visitor = send_from(world, 1).await;
        let mut rejected = send_from(world, 2).await;

        for client in [&mut displaced, &mut rejected] {
            assert_eq!(client.read_response().await.status_and_reason(), (503, "queue-shed"));
        }
        assert_eq!(serve_next(&mut target).await, "/1");
        target.send(OK_RESPONSE).await;
        assert_eq!(visitor.read_response().await.status(), 200);
    });
}

#[test]
fn the_next_request_gets_the_turn_of_a_client_that_leaves() {
    run_scenario(&pool("fair = true"), async |world| {
        let (_clients, mut target) = begin_crawl(world).await;
        let mut second = send_from(world, 2).await;
        send_from(world, 1).await.end.reset();
        settle().await;

        assert_eq!(serve_next(&mut target).await, "/2");
        target.send(OK_RESPONSE).await;
        assert_eq!(second.read_response().await.status(), 200);
    });
}

#[test]
fn only_the_rejection_of_a_light_user_is_a_failure() {
    run_scenario(&pool("fair = true"), async |world| {
        let (_clients, target) = begin_crawl(world).await;
        let mut waiting = Vec::new();
        for (network, reason) in [(1, "queue-timeout"), (2, "queue-shed"), (3, "queue-shed")] {
            waiting.push((send_from(world, network).await, reason));
        }

        for (client, reason) in &mut waiting {
            assert_eq!(client.read_response().await.status_and_reason(), (503, *reason));
        }
        target.send(OK_RESPONSE).await;
    });
}

/// Networks 1 and 2 are served once each. Network 2 then keeps a response open that begins with `head`.
/// Returns whose request is served first, although that of network 2 has arrived earlier.
fn first_beside_an_open_response(head: &'static str) -> String {
    let config = pool("fair = true").replace("max_connections = 1", "max_connections = 2");
    let first = std::cell::RefCell::new(String::new());

    run_scenario(&config, async |world| {
        let begun = Instant::now();
        let mut clients = vec![send_from(world, 3).await];
        let mut target = accept(world).await;
        target.read_request().await;

        clients.push(send_from(world, 2).await);
        let mut streaming = accept(world).await;
        streaming.read_request().await;
        streaming.send(head).await;
        settle().await;

        for network in [1, 3] {
            clients.push(send_from(world, network).await);
            serve_next(&mut target).await;
        }

        // Network 3 uses as much time as the open response, so the rest stays below 2 %.
        std::thread::sleep((120 * begun.elapsed()).max(std::time::Duration::from_millis(150)));
        streaming.send("1\r\na\r\n").await;
        clients.push(send_from(world, 3).await);
        serve_next(&mut target).await;

        for network in [2, 1] {
            clients.push(send_from(world, network).await);
        }
        first.replace(serve_next(&mut target).await);
    });
    first.into_inner()
}

#[test]
fn a_running_download_counts_towards_its_share() {
    let head = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
    assert_eq!(first_beside_an_open_response(head), "/1");
}

#[test]
fn an_event_stream_that_waits_does_not_count() {
    let head =
        "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n";
    assert_eq!(first_beside_an_open_response(head), "/2");
}
