//! Bodies pass unchanged in both directions and every framing, with back-pressure; early and
//! interim responses.

use tokio::join;

use evenkeel_test_harness::http_proxy::{
    CloseKind, GET, OK_RESPONSE, ONE_TARGET, Peer, accept, chunked, connect, pattern, run_scenario,
    secs, start_exchange,
};
use evenkeel_test_support::memory::settle;

const SIZES: [usize; 4] = [0, 1, 16 * 1024, 300 * 1024];

/// How a body is framed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Framing {
    Length,
    Chunked,
    UntilClose,
}

use Framing::{Chunked, Length, UntilClose};

/// A message with this start line and this body.
fn message(start: &str, framing: Framing, body: &[u8]) -> Vec<u8> {
    let (field, body) = match framing {
        Length => (format!("content-length: {}\r\n", body.len()), body.to_vec()),
        Chunked => {
            ("transfer-encoding: chunked\r\n".to_owned(), chunked(body, &[1, 5_000, 40_000]))
        }
        UntilClose => (String::new(), body.to_vec()),
    };
    [format!("{start}\r\nhost: a.example\r\n{field}\r\n").as_bytes(), &body].concat()
}

#[test]
fn bodies_arrive_intact_in_both_directions() {
    for size in SIZES {
        let body = &pattern(size);
        for (up, down) in
            [(Length, Length), (Length, UntilClose), (Chunked, Chunked), (Chunked, Length)]
        {
            for version in ["1.1", "1.0"] {
                // HTTP/1.0 has no chunks.
                let up = if version == "1.0" { Length } else { up };
                run_scenario(ONE_TARGET, async |world| {
                    let mut client = connect(world);
                    let requesting = async {
                        client.send(message(&format!("POST / HTTP/{version}"), up, body)).await;
                        client.read_response().await
                    };
                    let serving = async {
                        let mut target = accept(world).await;
                        let request = target.read_request().await;
                        target.send(message("HTTP/1.1 200 OK", down, body)).await;
                        request
                    };
                    let (response, request) = join!(requesting, serving);
                    let what = format!("{size} bytes, {up:?} up, {down:?} down, HTTP/{version}");
                    assert!(
                        request.is_complete && request.body == *body,
                        "{what}: {}",
                        request.head
                    );
                    assert!(
                        response.is_complete && response.body == *body,
                        "{what}: {}",
                        response.head
                    );
                    assert_eq!(
                        request.field("transfer-encoding").is_some(),
                        up == Chunked && size > 16 * 1024,
                        "{what}"
                    );
                });
            }
        }
    }
}

#[test]
fn a_slow_receiver_slows_the_sender() {
    // What two connections and one buffer can hold.
    const MAX_BUFFERED_BYTES: usize = 512 * 1024;
    let endless = pattern(64 * 1024);
    let put_all = async |from: &Peer| {
        let mut all = 0;
        loop {
            let put = from.end.put(&endless);
            settle().await;
            all += put;
            if put == 0 || all > MAX_BUFFERED_BYTES {
                return all;
            }
        }
    };
    run_scenario(ONE_TARGET, async |world| {
        let client = connect(world);
        client.send("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 99999999\r\n\r\n").await;
        let target = accept(world).await;
        let up = put_all(&client).await;
        assert!((128 * 1024..=MAX_BUFFERED_BYTES).contains(&up), "{up} bytes up");
        drop(target);
    });
    run_scenario(ONE_TARGET, async |world| {
        let (client, target) = start_exchange(world, GET).await;
        target.send("HTTP/1.1 200 OK\r\ncontent-length: 99999999\r\n\r\n").await;
        let down = put_all(&target).await;
        assert!((128 * 1024..=MAX_BUFFERED_BYTES).contains(&down), "{down} bytes down");
        drop(client);
    });
}

#[test]
fn early_response_is_delivered_and_closes_the_connection() {
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        client
            .send("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 300000\r\n\r\nthe first bytes")
            .await;
        let mut target = accept(world).await;
        target.head().await.unwrap();
        target.send("HTTP/1.1 401 Unauthorized\r\ncontent-length: 2\r\n\r\nno").await;
        let response = client.read_response().await;
        assert_eq!(
            (response.status(), &*response.body, response.closes()),
            (401, &b"no"[..], true)
        );
        assert_eq!(client.wait_for_close().await, CloseKind::Closed, "and no reset takes it away");
        assert_eq!(world.now(), secs(0));
    });
}

#[test]
fn interim_responses_are_forwarded_only_to_http11_clients() {
    let interim = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\n";
    for (version, expected) in [("1.1", &[100, 103, 200][..]), ("1.0", &[200][..])] {
        run_scenario(ONE_TARGET, async |world| {
            let (mut client, target) = start_exchange(world, &GET.replace("1.1", version)).await;
            target.send(interim).await;
            target.send(OK_RESPONSE).await;
            let mut received = Vec::new();
            while received.last() != Some(&200) {
                received.push(client.read_response().await.status());
            }
            assert_eq!(received, expected, "HTTP/{version}");
        });
    }
}

#[test]
fn body_waits_for_100_continue() {
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        client
            .send("POST / HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: 4\r\n\r\n")
            .await;
        let mut target = accept(world).await;
        let head = target.head().await.unwrap();
        assert_eq!(head.field("expect"), Some("100-continue"));
        target.send("HTTP/1.1 100 Continue\r\n\r\n").await;
        assert_eq!(client.read_response().await.status(), 100);
        client.send("body").await;
        settle().await;
        assert_eq!(target.end.take(), b"body");
        target.send(OK_RESPONSE).await;
        assert_eq!(client.read_response().await.status(), 200);
    });
}
