//! Every deadline of an exchange (docs/reference/configuration.md) passes exactly when it should.

use std::time::Duration;

use evenkeel_health::Outcome;
use evenkeel_types::Reason;
use tokio::join;
use tokio::time::sleep;

use evenkeel_test_harness::http_proxy::{
    CloseKind, GET, OK_RESPONSE, ONE_TARGET, SINGLE_SLOT_TARGET, THREE_TARGETS, accept, connect,
    pattern, run_scenario, secs, start_exchange,
};
use evenkeel_test_support::memory::ConnectBehaviour::{ConnectionRefused, Never};
use evenkeel_test_support::memory::settle;

const POST: &str = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 4\r\n\r\nbody";

#[test]
fn header_timeout_runs_from_accept_and_again_from_the_first_byte() {
    run_scenario(ONE_TARGET, async |world| {
        let mut silent = connect(world);
        assert_eq!(
            (silent.wait_for_close().await, world.now()),
            (CloseKind::Closed, secs(10)),
            "nothing was asked"
        );
        let mut slow = connect(world);
        sleep(secs(9)).await;
        for byte in GET.bytes().take(9) {
            slow.send([byte]).await;
            sleep(secs(1)).await;
        }
        // The first byte arrived at 19 s.
        let rejection = slow.read_response().await;
        assert_eq!(
            (rejection.status_and_reason(), world.now()),
            ((408, "header-timeout"), secs(29))
        );
        assert!(rejection.closes() && slow.wait_for_close().await == CloseKind::Closed);
    });
}

#[test]
fn body_timeout_restarts_on_each_read() {
    for head in ["content-length: 9\r\n\r\nhalf", "transfer-encoding: chunked\r\n\r\n9\r\nhalf"] {
        run_scenario(ONE_TARGET, async |world| {
            let mut client = connect(world);
            client.send(format!("POST / HTTP/1.1\r\nhost: a\r\n{head}")).await;
            sleep(secs(29)).await;
            client.send(".").await;
            let rejection = client.read_response().await;
            assert_eq!(
                (rejection.status_and_reason(), world.now()),
                ((408, "body-timeout"), secs(59)),
                "{head}"
            );
        });
    }
}

#[test]
fn empty_lines_after_a_request_start_no_timer() {
    run_scenario(ONE_TARGET, async |world| {
        let (mut client, target) = start_exchange(world, POST).await;
        client.send("\r\n").await;
        target.send(OK_RESPONSE).await;
        assert_eq!(client.read_response().await.status(), 200);
        for line in ["\r\n", "\r\n\r\n"] {
            sleep(secs(20)).await;
            client.send(line).await;
        }
        // It is closed like any idle connection, without a 408.
        assert_eq!((client.wait_for_close().await, world.now()), (CloseKind::Closed, secs(75)));
    });
}

#[test]
fn body_timeout_is_paused_while_waiting_for_100_continue() {
    let long_timeouts = format!("{ONE_TARGET}\n[listener.front.timeouts]\nresponse = '100s'\n");
    let head = "POST / HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: 4\r\n\r\n";
    run_scenario(&long_timeouts, async |world| {
        let mut client = connect(world);
        client.send(head).await;
        let target = accept(world).await;
        sleep(secs(90)).await;
        target.send("HTTP/1.1 100 Continue\r\n\r\n").await;
        assert_eq!(client.read_response().await.status(), 100);
        // From here on, the body timeout applies to the client.
        assert_eq!(
            (client.read_response().await.status_and_reason(), world.now()),
            ((408, "body-timeout"), secs(120))
        );
    });
    run_scenario(&long_timeouts, async |world| {
        let mut client = connect(world);
        client.send(head).await;
        let _silent = accept(world).await;
        assert_eq!(
            (client.read_response().await.status_and_reason(), world.now()),
            ((504, "request-timeout"), secs(100))
        );
    });
}

#[test]
fn response_timeout_starts_after_the_request_and_restarts_on_body_reads() {
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        client.send("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\nhalf").await;
        sleep(secs(20)).await;
        client.send(" rest").await;
        let mut target = accept(world).await;
        target.read_request().await;
        // Trickling the head gains no time.
        for byte in "HTTP/1.1 ".bytes() {
            sleep(secs(3)).await;
            target.send([byte]).await;
        }
        assert_eq!(
            (client.read_response().await.status_and_reason(), world.now()),
            ((504, "request-timeout"), secs(80))
        );
    });
    run_scenario(ONE_TARGET, async |world| {
        let (mut client, target) = start_exchange(world, GET).await;
        sleep(secs(29)).await;
        target.send("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n").await;
        sleep(secs(29)).await;
        target.send("half").await;
        let response = client.read_response().await;
        assert!(!response.is_complete && response.body == b"half");
        assert_eq!(world.now(), secs(118));
    });
}

#[test]
fn write_timeout_fires_when_the_receiver_stalls() {
    let body = pattern(1 << 20);
    run_scenario(ONE_TARGET, async |world| {
        let (mut client, target) = start_exchange(world, GET).await;
        target.send(format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len())).await;
        join!(target.send(&body), world.wait_all_closed());
        assert_eq!(world.now(), secs(60), "the client took nothing");
        assert!(!client.read_response().await.is_complete);
    });
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        client
            .send(format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", body.len()))
            .await;
        let _target = accept(world).await;
        client.send(&body).await;
        let rejection = client.read_response().await;
        assert_eq!(rejection.status_and_reason(), (504, "request-timeout"));
        assert_eq!(world.now(), secs(30), "the target took nothing");
    });
}

#[test]
fn keep_alive_timeout_runs_between_requests() {
    run_scenario(ONE_TARGET, async |world| {
        let (mut client, mut target) = start_exchange(world, GET).await;
        target.send(OK_RESPONSE).await;
        client.read_response().await;
        sleep(secs(20)).await;
        client.send(GET).await;
        target.read_request().await;
        target.send(OK_RESPONSE).await;
        client.read_response().await;
        assert_eq!((client.wait_for_close().await, world.now()), (CloseKind::Closed, secs(95)));
    });
}

#[test]
fn idle_upstream_connection_expires() {
    run_scenario(ONE_TARGET, async |world| {
        let (mut client, mut target) = start_exchange(world, GET).await;
        target.send(OK_RESPONSE).await;
        client.read_response().await;
        let ticking = async {
            loop {
                sleep(Duration::from_millis(250)).await;
                world.tick();
            }
        };
        tokio::select! {
            over = target.wait_for_close() => assert_eq!((over, world.now()), (CloseKind::Closed, secs(30))),
            _ = ticking => unreachable!(),
        }
    });
}

#[test]
fn connect_timeout_applies_per_dial() {
    run_scenario(&format!("{ONE_TARGET}\nconnect_timeout = '3s'"), async |world| {
        world.network.set_connect_behaviour(1, Never);
        let mut client = connect(world);
        client.send(GET).await;
        assert_eq!(
            (client.read_response().await.status_and_reason(), world.now()),
            ((504, "connect-timeout"), secs(3))
        );
    });
}

#[test]
fn with_the_default_timeout_a_dead_only_target_is_dialled_three_times() {
    for attempts in [2, 5] {
        run_scenario(&format!("{ONE_TARGET}\nretry.attempts = {attempts}"), async |world| {
            world.network.set_connect_behaviour(1, Never);
            let mut client = connect(world);
            client.send(GET).await;

            let response = client.read_response().await;
            assert_eq!(response.status_and_reason(), (504, "connect-timeout"));
            assert!((secs(7)..=secs(8)).contains(&world.now()), "{:?}", world.now());
        });
    }
}

#[test]
fn queue_timeout_counts_while_every_target_is_at_its_limit() {
    run_scenario(SINGLE_SLOT_TARGET, async |world| {
        let (mut first, target) = start_exchange(world, GET).await;
        sleep(secs(5)).await;
        let mut second = connect(world);
        second.send(GET).await;
        assert_eq!(
            (second.read_response().await.status_and_reason(), world.now()),
            ((503, "queue-timeout"), secs(6))
        );
        target.send(OK_RESPONSE).await;
        assert_eq!(first.read_response().await.status(), 200);
    });
}

#[test]
fn idle_timeout_applies_after_an_upgrade() {
    run_scenario(ONE_TARGET, async |world| {
        let offer = "GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: chat\r\n\r\n";
        let (mut client, target) = start_exchange(world, offer).await;
        target
            .send(
                "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: chat\r\n\r\n",
            )
            .await;
        assert_eq!(client.read_response().await.status(), 101);
        sleep(secs(400)).await;
        client.send("still there").await;
        // From now on ten minutes, or up to an eighth longer.
        assert_eq!(client.wait_for_close().await, CloseKind::Reset);
        assert!((secs(1_000)..=secs(1_075)).contains(&world.now()), "{:?}", world.now());
    });
}

#[test]
fn lingers_two_seconds_after_a_rejection() {
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        client.send("no HTTP\r\n\r\n").await;
        assert_eq!(client.read_response().await.status(), 400);
        assert_eq!(client.wait_for_close().await, CloseKind::Closed);
        world.wait_all_closed().await;
        assert_eq!(world.now(), secs(2));
    });
}

#[test]
fn an_upload_that_goes_on_extends_the_linger_up_to_a_limit() {
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        client.send("POST / HTTP/1.1\r\ncontent-length: 4000000\r\n\r\n").await;
        assert_eq!(client.read_response().await.status(), 400);
        for _ in 0..62 {
            sleep(secs(1) / 2).await;
            client.send(&"x".repeat(8_000)).await;
        }
        world.wait_all_closed().await;
        assert_eq!(world.now(), secs(32));
    });
}

#[test]
fn sending_more_does_not_extend_the_linger() {
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        client.send("no HTTP\r\n\r\n").await;
        assert_eq!(client.read_response().await.status(), 400);
        for _ in 0..6 {
            sleep(Duration::from_millis(300)).await;
            client.send("x").await;
        }
        world.wait_all_closed().await;
        assert_eq!(world.now(), secs(2));
    });
}

#[test]
fn header_timeout_restarts_for_a_pipelined_head() {
    run_scenario(ONE_TARGET, async |world| {
        let mut client = connect(world);
        client
            .send("POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n")
            .await;
        sleep(secs(20)).await;
        client.send("0\r\n\r\nGET /next HT").await;
        let mut target = accept(world).await;
        target.read_request().await;
        target.send(OK_RESPONSE).await;
        assert_eq!(client.read_response().await.status(), 200);
        assert_eq!(
            (client.read_response().await.status_and_reason(), world.now()),
            ((408, "header-timeout"), secs(30))
        );
    });
}

#[test]
fn body_timeout_fires_wherever_the_body_stalls() {
    let chunks = "5;ext\r\nhello\r\n0\r\nx-sum: 1\r\n";
    for end in 0..=chunks.len() {
        run_scenario(ONE_TARGET, async |world| {
            let mut client = connect(world);
            let part = &chunks[..end];
            client
                .send(format!(
                    "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n{part}"
                ))
                .await;
            let rejection = client.read_response().await;
            assert_eq!(
                (rejection.status_and_reason(), world.now()),
                ((408, "body-timeout"), secs(30) + std::time::Duration::from_millis(10)),
                "{part:?}"
            );
        });
    }
}

#[test]
fn keep_alive_timeout_is_independent_of_the_previous_request() {
    for request in [
        "HEAD / HTTP/1.1\r\nhost: a\r\n\r\n",
        POST,
        "PUT / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n",
        "GET / HTTP/1.0\r\nhost: a\r\nconnection: keep-alive\r\n\r\n",
    ] {
        run_scenario(ONE_TARGET, async |world| {
            let (mut client, target) = start_exchange(world, request).await;
            target.send("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
            assert_eq!(client.read_response().await.status(), 200);
            assert_eq!(
                (client.wait_for_close().await, world.now()),
                (CloseKind::Closed, secs(75)),
                "{request:?}"
            );
        });
    }
}

#[test]
fn hanging_target_fails_at_most_three_posts() {
    run_scenario("algorithm = 'first'\ntargets = ['10.0.0.1:1', '10.0.0.1:2']", async |world| {
        let mut signals = world.registry.health().take_reports().unwrap();
        for seconds in [60, 120, 180] {
            let (mut client, _target) = start_exchange(world, POST).await;
            let rejection = client.read_response().await;
            assert_eq!(
                (rejection.status_and_reason(), world.now()),
                ((504, "request-timeout"), secs(seconds))
            );
            while let Ok(signal) = signals.try_recv() {
                world.registry.health().handle_report(&signal);
            }
            world.registry.flush();
        }
        let (mut client, target) = start_exchange(world, POST).await;
        target.send(OK_RESPONSE).await;
        assert_eq!((client.read_response().await.status(), world.now()), (200, secs(180)));
        assert_eq!(world.network.dialled(), [1, 1, 1, 2]);
    });
}

#[test]
fn fails_over_immediately_on_econnrefused_otherwise_after_connect_timeout() {
    for (responses, line, seconds) in
        [(ConnectionRefused, "", 0), (Never, "", 2), (Never, "connect_timeout = '1s'", 1)]
    {
        run_scenario(&format!("{THREE_TARGETS}\n{line}"), async |world| {
            world.network.set_connect_behaviour(1, responses);
            let (mut client, target) = start_exchange(world, POST).await;
            target.send(OK_RESPONSE).await;
            assert_eq!(
                (client.read_response().await.status(), world.now()),
                (200, secs(seconds)),
                "{responses:?}"
            );
        });
    }
}

#[test]
fn fails_fast_when_all_targets_are_down() {
    run_scenario(&format!("{ONE_TARGET}\nhealth = {{ check = 'tcp' }}"), async |world| {
        world.network.set_connect_behaviour(1, ConnectionRefused);
        let mut client = connect(world);
        client.send(GET).await;
        assert_eq!(
            (client.read_response().await.status_and_reason(), world.now()),
            ((503, "connect-refused"), secs(0))
        );
        let target = world.registry.snapshot().pools["app"].targets[0].id;
        world
            .registry
            .health()
            .handle("app", &[(target, Outcome::ProbeFailed(Reason::ProbeRefused))]);
        world.registry.flush();
        let mut client = connect(world);
        client.send(GET).await;
        assert_eq!(
            (client.read_response().await.status_and_reason(), world.now()),
            ((503, "no-target"), secs(0))
        );
    });
}

#[test]
fn slow_readers_and_senders_do_not_delay_others() {
    run_scenario(ONE_TARGET, async |world| {
        let (_reader, source) = start_exchange(world, GET).await;
        source.send("HTTP/1.1 200 OK\r\ncontent-length: 100000000\r\n\r\n").await;
        // Until every buffer on the way is full.
        while source.end.put(&[b'x'; 4096]) > 0 {
            settle().await;
        }
        let sender = connect(world);
        sender.send("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 100000000\r\n\r\nhalf").await;
        let _sink = accept(world).await;
        let (mut client, target) = start_exchange(world, GET).await;
        target.send(OK_RESPONSE).await;
        assert_eq!((client.read_response().await.status(), world.now()), (200, secs(0)));
    });
}
