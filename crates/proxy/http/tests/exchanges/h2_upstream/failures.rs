//! When a connection to an HTTP/2 target ends, every request that is safe to retry is retried.

use evenkeel_http2::PREFACE;
use evenkeel_net::rt;
use h2::Reason;
use h2::server::Builder;

use crate::h2_upstream::requests::{GET, ONE_TARGET, TargetConnection, accept, next_on_any, serve};
use evenkeel_test_harness::http_proxy::{Peer, connect, run_scenario, secs};
use evenkeel_test_support::memory::{ConnectBehaviour, MemoryStream, Simulation, settle};

/// A pool of three, tried in this order.
const THREE_TARGETS: &str = "protocol = 'http2'\nalgorithm = 'first'\ntargets = ['10.0.0.1:1', '10.0.0.1:2', '10.0.0.1:3']\n\
    passive = false";
const POST: &str = "POST / HTTP/1.1\r\nhost: a.example\r\ncontent-length: 4\r\n\r\nbody";

/// How a target treats a request.
#[derive(Debug, Clone, Copy)]
enum TargetBehavior {
    Responds,
    Resets(Reason),
}

#[test]
fn retries_only_unprocessed_requests() {
    use TargetBehavior::{Resets, Responds};
    const REFUSED: TargetBehavior = Resets(Reason::REFUSED_STREAM);
    const BUSY: TargetBehavior = Resets(Reason::ENHANCE_YOUR_CALM);
    const BROKEN: TargetBehavior = Resets(Reason::INTERNAL_ERROR);
    for (request, does, dialled, expected) in [
        (GET, &[REFUSED][..], &[1, 1][..], (200, "")),
        (POST, &[REFUSED], &[1, 1], (200, "")),
        // The second `REFUSED_STREAM` counts as a failure, so another target is tried.
        (POST, &[REFUSED, REFUSED], &[1, 1, 2], (200, "")),
        (GET, &[BROKEN], &[1, 2], (200, "")),
        (POST, &[BROKEN], &[1], (502, "target-reset")),
        (GET, &[BUSY], &[1, 2], (200, "")),
        (POST, &[BUSY], &[1], (503, "target-busy")),
    ] {
        run_scenario(THREE_TARGETS, async |world| {
            // The connection has carried a request before.
            let mut connections = vec![used_connection(world).await];
            let mut client = connect(world);
            client.send(request).await;
            let mut does = does.iter().chain(std::iter::repeat(&Responds));
            let serving = async {
                loop {
                    tokio::select! {
                        connection = accept(world) => connections.push(connection),
                        mut forwarded = next_on_any(&mut connections) => match does.next().unwrap() {
                            Responds => forwarded.head(200),
                            Resets(reason) => forwarded.respond.send_reset(*reason),
                        }
                    }
                }
            };
            let response = tokio::select! {
                response = client.read_response() => response,
                () = serving => unreachable!("it serves on"),
            };
            assert_eq!(response.status_and_reason(), expected, "{request:?}");
            assert_eq!(world.network.dialled(), dialled, "{request:?} {expected:?}");
        });
    }
}

#[test]
fn single_target_is_retried_until_it_accepts_the_request() {
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        client.send(POST).await;
        for _ in 0..2 {
            let mut connection = accept(world).await;
            connection.next().await.respond.send_reset(Reason::REFUSED_STREAM);
        }
        accept(world).await.next().await.head(200);
        assert_eq!(client.read_response().await.status_and_reason(), (200, ""));
    });
}

/// A connection that has carried one request.
async fn used_connection(world: &Simulation) -> TargetConnection {
    let mut client = connect(world);
    client.send(GET).await;
    let mut connection = accept(world).await;
    connection.next().await.head(200);
    assert_eq!(client.read_response().await.status(), 200);
    connection
}

#[test]
fn graceful_goaway_loses_no_requests() {
    run_scenario(&format!("{ONE_TARGET}\nretry.attempts = 0"), async |world| {
        let mut connection = used_connection(world).await;
        let mut early = connect(world);
        early.send(POST).await;
        let forwarded = connection.next().await;
        connection.shutdown.notify_one();
        // Some requests are in flight when it does so, and others follow.
        let mut late: Vec<Peer> = (0..20).map(|_| connect(world)).collect();
        for client in &late[..10] {
            client.send(POST).await;
        }
        settle().await;
        for client in &late[10..] {
            client.send(POST).await;
        }
        let mut next = accept(world).await;
        let both = async {
            loop {
                tokio::select! {
                    forwarded = connection.requests.recv() => match forwarded {
                        Some(forwarded) => forwarded.head(200),
                        None => next.next().await.head(200),
                    },
                    forwarded = next.next() => forwarded.head(200),
                }
            }
        };
        let responded = async {
            for client in &mut late {
                assert_eq!(client.read_response().await.status_and_reason(), (200, ""));
            }
            forwarded.head(204);
            assert_eq!(early.read_response().await.status(), 204);
        };
        tokio::select! {
            () = both => unreachable!("it serves on"),
            () = responded => {}
        }
        assert_eq!(world.network.dialled(), [1, 1]);
    });
}

const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Reads until this many requests have arrived.
async fn read_heads(target: &MemoryStream, wanted: usize) {
    let mut received = Vec::new();
    loop {
        received.extend(target.read().await.unwrap());
        let mut at = PREFACE.len();
        let mut heads = 0;
        while let Some([a, b, c, kind]) = received.get(at..at + 4) {
            heads += usize::from(*kind == HEADERS);
            at += 9 + u32::from_be_bytes([0, *a, *b, *c]) as usize;
        }
        if heads == wanted {
            return;
        }
    }
}

#[test]
fn requests_above_the_last_one_of_a_goaway_are_sent_again() {
    const ENHANCE_YOUR_CALM: u8 = 11;
    // A target that sent `ENHANCE_YOUR_CALM` does not get the same request again at once.
    for (code, dialled) in [(0, [1, 1]), (ENHANCE_YOUR_CALM, [1, 2])] {
        run_scenario(THREE_TARGETS, async |world| {
            let mut first = connect(world);
            let mut second = connect(world);
            first.send(POST).await;
            let target = world.network.accept().await.1;
            target.write(&frame(SETTINGS, 0, 0, b"")).await.unwrap();
            read_heads(&target, 1).await;
            second.send(POST).await;
            target.read().await.unwrap();
            // The last one that it has processed is stream 1.
            target.write(&frame(GOAWAY, 0, 0, &[0, 0, 0, 1, 0, 0, 0, code])).await.unwrap();
            accept(world).await.next().await.head(204);
            assert_eq!(second.read_response().await.status(), 204);
            // `:status: 200` alone, with END_STREAM and END_HEADERS.
            target.write(&frame(HEADERS, 5, 1, &[0x88])).await.unwrap();
            assert_eq!(first.read_response().await.status(), 200);
            assert_eq!(world.network.dialled(), dialled);
        });
    }
}

#[test]
fn an_invalid_frame_is_no_proof_that_a_request_was_not_read() {
    // An undecodable head, a head without a status, a body before any head, and a window increment
    // of zero.
    for invalid in [
        frame(HEADERS, 5, 1, &[0x80]),
        frame(HEADERS, 5, 1, &[0x82]),
        frame(0, 1, 1, b"x"),
        frame(WINDOW_UPDATE, 0, 0, &[0; 4]),
    ] {
        run_scenario(THREE_TARGETS, async |world| {
            let mut client = connect(world);
            client.send(POST).await;
            let target = world.network.accept().await.1;
            target.write(&frame(SETTINGS, 0, 0, b"")).await.unwrap();
            read_heads(&target, 1).await;
            target.write(&invalid).await.unwrap();
            assert_eq!(client.read_response().await.status(), 502, "{invalid:?}");
            assert_eq!(world.network.dialled(), [1]);
        });
    }
}

#[test]
fn target_that_closes_every_connection_is_skipped() {
    // The GOAWAY arrives together with the settings, or at any moment after them.
    for later in 0..12 {
        run_scenario(THREE_TARGETS, async |world| {
            let mut client = connect(world);
            client.send(POST).await;
            let mut closing = Vec::new();
            let mut connection = loop {
                let (port, target) = world.network.accept().await;
                if port != 1 {
                    break serve(target, &Builder::new());
                }
                target.write(&frame(SETTINGS, 0, 0, b"")).await.unwrap();
                for _ in 0..later {
                    tokio::task::yield_now().await;
                }
                target.write(&frame(GOAWAY, 0, 0, &[0; 8])).await.unwrap();
                closing.push(target);
            };
            connection.next().await.head(200);
            assert_eq!(client.read_response().await.status_and_reason(), (200, ""));
            assert!(closing.len() <= 12, "{} connections, {later} turns", closing.len());
        });
    }
}

/// Settings with this `MAX_CONCURRENT_STREAMS`.
fn max_streams_settings(streams: u8) -> Vec<u8> {
    frame(SETTINGS, 0, 0, &[0, 3, 0, 0, 0, streams])
}

#[test]
fn target_that_allows_no_streams_gets_one_connection_and_is_skipped() {
    run_scenario(THREE_TARGETS, async |world| {
        let mut client = connect(world);
        client.send(POST).await;
        let target = world.network.accept().await.1;
        target.write(&max_streams_settings(0)).await.unwrap();
        accept(world).await.next().await.head(200);
        assert_eq!(client.read_response().await.status_and_reason(), (200, ""));
        assert_eq!((world.network.dialled(), world.now()), (vec![1, 2], secs(2)));
    });
}

#[test]
fn target_may_raise_and_lower_its_stream_limit() {
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        client.send(GET).await;
        let target = world.network.accept().await.1;
        target.write(&max_streams_settings(0)).await.unwrap();
        rt::sleep(secs(1)).await;
        target.write(&max_streams_settings(100)).await.unwrap();
        read_heads(&target, 1).await;
        target.write(&frame(HEADERS, 5, 1, &[0x88])).await.unwrap();
        assert_eq!(client.read_response().await.status(), 200);
        assert_eq!(world.network.dialled(), [1]);

        target.write(&max_streams_settings(0)).await.unwrap();
        settle().await;
        client.send(GET).await;
        accept(world).await.next().await.head(204);
        assert_eq!(client.read_response().await.status(), 204);
        // The first connection is closed.
        with_ticks(world, async {
            while target.read().await.is_ok_and(|received| !received.is_empty()) {}
        })
        .await;
        assert!(world.now() < secs(5), "not only when it has been idle for long");
    });
}

#[test]
fn a_reset_that_shows_on_a_write_is_no_regular_close() {
    run_scenario(THREE_TARGETS, async |world| {
        let large = connect(world);
        let mut small = connect(world);
        large.send("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9000000\r\n\r\n").await;
        let target = world.network.accept().await.1;
        // Windows without a limit, so that the upload fills the connection.
        let settings = frame(SETTINGS, 0, 0, &[0, 4, 0x7f, 0xff, 0xff, 0xff]);
        let window = frame(WINDOW_UPDATE, 0, 0, &[0x7f, 0, 0, 0]);
        target.write(&[settings, window].concat()).await.unwrap();
        read_heads(&target, 1).await;
        let upload = rt::spawn_local(async move { large.send(vec![b'x'; 1 << 20]).await });
        settle().await;
        small.send(POST).await;
        settle().await;
        target.reset();
        assert_eq!(small.read_response().await.status_and_reason(), (502, "target-reset"));
        upload.await.unwrap();
        assert_eq!(world.network.dialled(), [1], "it may have been processed");
    });
}

/// Calls the proxy's `tick` every second while a scenario runs.
pub(crate) async fn with_ticks<T>(world: &Simulation, scenario: impl Future<Output = T>) -> T {
    let ticks = async {
        loop {
            rt::sleep(secs(1)).await;
            world.tick();
        }
    };
    tokio::select! {
        outcome = scenario => outcome,
        () = ticks => unreachable!("it never ends"),
    }
}

#[test]
fn quiet_response_causes_few_pings() {
    let long_timeouts = format!("{ONE_TARGET}\n[listener.front.timeouts]\nresponse = '1h'\n");
    run_scenario(&long_timeouts, async |world| {
        let mut client = connect(world);
        client.send(GET).await;
        let target = world.network.accept().await.1;
        target.write(&frame(SETTINGS, 0, 0, b"")).await.unwrap();
        read_heads(&target, 1).await;
        let mut pings = 0;
        let responding = async {
            loop {
                // Frames arrive one by one, since nothing else happens.
                let received = target.read().await.unwrap();
                if received.get(3..5) == Some(&[PING, 0]) {
                    pings += 1;
                    target.write(&frame(PING, 1, 0, &received[9..17])).await.unwrap();
                }
            }
        };
        with_ticks(world, async {
            tokio::select! {
                () = responding => {}
                () = rt::sleep(secs(240)) => {}
            }
        })
        .await;
        assert_eq!(pings, 1, "gRPC servers tolerate few");
        target.write(&frame(HEADERS, 5, 1, &[0x88])).await.unwrap();
        assert_eq!(client.read_response().await.status(), 200);
    });
}

#[test]
fn unused_connection_times_out() {
    run_scenario(&format!("{ONE_TARGET}\nkeep_alive_timeout = '20s'"), async |world| {
        world.network.set_connect_behaviour(1, ConnectBehaviour::After(secs(1)));
        let client = connect(world);
        client.send(GET).await;
        settle().await;
        client.end.reset();
        let connection = accept(world).await;
        with_ticks(world, connection.end).await.unwrap();
        assert!((secs(21)..secs(24)).contains(&world.now()), "{:?}", world.now());
    });
}

#[test]
fn a_request_to_switch_protocols_is_an_ordinary_one() {
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        client
            .send("GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n")
            .await;
        let mut connection = accept(world).await;
        let forwarded = connection.next().await;
        assert!(
            forwarded
                .request
                .headers()
                .keys()
                .all(|name| name != "upgrade" && name != "connection")
        );
        forwarded.head(426);
        assert_eq!(client.read_response().await.status(), 426);
    });
}

#[test]
fn protocol_mismatch_is_distinguished_from_a_down_target() {
    for (sent, expected) in [
        (Some("HTTP/1.1 400 Bad Request\r\n\r\n"), (502, "protocol-mismatch")),
        (Some(""), (502, "protocol-mismatch")),
        (None, (504, "connect-timeout")),
    ] {
        run_scenario(&format!("{ONE_TARGET}\nretry.attempts = 0"), async |world| {
            let mut client = connect(world);
            client.send(POST).await;
            let target = world.network.accept().await.1;
            match sent {
                Some("") => drop(target.take()),
                Some(sent) => target.write(sent.as_bytes()).await.unwrap(),
                None => {}
            }
            let kept = sent.is_none_or(|sent| !sent.is_empty()).then_some(target);
            assert_eq!(client.read_response().await.status_and_reason(), expected, "{sent:?}");
            drop(kept);
        });
    }
}

#[test]
fn dial_failure_reaches_all_waiting_requests() {
    run_scenario(&format!("{THREE_TARGETS}\nretry.attempts = 1"), async |world| {
        world.network.set_connect_behaviour(1, ConnectBehaviour::Never);
        let mut clients: Vec<Peer> = (0..10).map(|_| connect(world)).collect();
        for client in &clients {
            client.send(POST).await;
        }
        let mut connection = accept(world).await;
        for _ in &clients {
            connection.next().await.head(200);
        }
        for client in &mut clients {
            assert_eq!(client.read_response().await.status_and_reason(), (200, ""));
        }
        assert_eq!((world.network.dialled(), world.now()), (vec![1, 2], secs(2)));
    });
}

#[test]
fn idle_connection_times_out_and_silent_one_fails_its_ping() {
    run_scenario(
        &format!("{ONE_TARGET}\nkeep_alive_timeout = '20s'\nretry.attempts = 0"),
        async |world| {
            with_ticks(world, async {
                let connection = used_connection(world).await;
                connection.end.await.unwrap();
                assert!((secs(20)..secs(23)).contains(&world.now()), "{:?}", world.now());
                // A target whose network has failed: it never responds or closes.
                let begun = world.now();
                let mut client = connect(world);
                client.send(GET).await;
                let target = world.network.accept().await.1;
                target.write(b"\0\0\0\x04\0\0\0\0\0").await.unwrap();
                assert_eq!(
                    client.read_response().await.status_and_reason(),
                    (504, "request-timeout")
                );
                assert_eq!((world.now() - begun).as_secs(), 60);
            })
            .await;
        },
    );
}
