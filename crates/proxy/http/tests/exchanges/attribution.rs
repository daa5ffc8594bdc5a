//! Only a target's own time and errors count against it.

use std::time::Duration;

use evenkeel_state::uptime;
use tokio::time::sleep;

use evenkeel_test_harness::http_proxy::{
    GET, OK_RESPONSE, ONE_TARGET, Peer, accept, connect, run_scenario, secs, start_exchange,
};
use evenkeel_test_support::memory::{Simulation, settle};

const STREAM: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n";
const HALF_A_BODY: &str = "HTTP/1.1 200 OK\r\ncontent-length: 100000000\r\n\r\nhalf";
const ERROR: &str = "HTTP/1.1 500 Oops\r\ncontent-length: 0\r\n\r\n";
const HALF_A_POST: &str = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 8\r\n\r\nhalf";
const EXPECTING: &str =
    "POST / HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: 8\r\n\r\n";
const CALL: &str = "POST / HTTP/1.1\r\nhost: a\r\ncontent-type: application/grpc\r\n";

/// What happens after the target has read the request head.
#[derive(Debug, Clone, Copy)]
enum Step {
    Client(&'static str),
    Target(&'static str),
    Wait(u64),
    /// The target sends until every buffer on the way is full.
    TargetFloods,
    TargetResets,
    ClientHalfCloses,
    ClientResets,
}

use Step::{Client, ClientHalfCloses, ClientResets, Target, TargetFloods, TargetResets, Wait};

/// Everything that health checks, balancing and limits read about a target.
#[derive(Debug, PartialEq, Eq)]
struct Signals {
    /// `passive.connect_errors` and `breaker.failures_in_a_row`.
    streak: u32,
    /// `passive.http_5xx_percent` and `breaker.error_percent`.
    errors: u64,
    /// `breaker.slow_percent`.
    slow: u64,
    /// `passive.slow_factor` and `limits.adaptive`.
    seconds: u64,
    /// `retry.hedge`, and the latency that is shown.
    histogram_seconds: u64,
    /// `peak-ewma`.
    is_estimated_slow: bool,
}

const NOTHING: Signals = Signals {
    streak: 0,
    errors: 0,
    slow: 0,
    seconds: 0,
    histogram_seconds: 0,
    is_estimated_slow: false,
};
const FAILURE: Signals = Signals { streak: 1, errors: 1, ..NOTHING };
const TIMEOUT: Signals = Signals { is_estimated_slow: true, ..FAILURE };
const SLOW: Signals =
    Signals { slow: 1, seconds: 5, histogram_seconds: 5, is_estimated_slow: true, ..NOTHING };

fn assert_signals(what: &str, request: &str, steps: &[Step], expected: &Signals) {
    let pool = format!("{ONE_TARGET}\nalgorithm = 'peak-ewma'\nbreaker.slow_after = '1s'");
    run_scenario(&pool, async |world| {
        let begun = uptime();
        let mut client = Some(connect(world));
        client.as_ref().unwrap().send(request).await;
        let mut target = Some(accept(world).await);
        target.as_mut().unwrap().head().await.unwrap();
        for step in steps {
            match *step {
                Client(text) => client.as_ref().unwrap().send(text).await,
                Target(text) => target.as_ref().unwrap().send(text).await,
                Wait(seconds) => sleep(secs(seconds)).await,
                TargetFloods => {
                    while target.as_ref().unwrap().end.put(&[b'x'; 4096]) > 0 {
                        settle().await;
                    }
                }
                TargetResets => target.take().unwrap().end.reset(),
                ClientHalfCloses => client.as_ref().unwrap().end.half_close(),
                ClientResets => client.take().unwrap().end.reset(),
            }
            settle().await;
        }
        if let (Some(client), None) = (&mut client, &target) {
            client.read_response().await;
        }
        sleep(secs(4_000)).await;
        let live = &world.registry.snapshot().pools["app"].targets[0].live;
        let (responses, failures) = live.responses();
        let [_, slow, total_us] = live.latency_counts();
        let signals = Signals {
            streak: live.failures_in_a_row(),
            errors: responses[4] + failures,
            slow,
            seconds: total_us / 1_000_000,
            histogram_seconds: live.totals().latency_sum_us / 1_000_000,
            is_estimated_slow: live.latency_estimate_us(begun) >= 1_000_000,
        };
        assert_eq!((&signals, live.in_flight()), (expected, 0), "{what}");
    });
}

#[test]
fn no_signal_counts_the_time_or_the_errors_of_a_client() {
    let open_call = format!("{CALL}transfer-encoding: chunked\r\n\r\n");
    let short_call = format!("{CALL}grpc-timeout: 5S\r\ncontent-length: 0\r\n\r\n");
    for (what, request, steps) in [
        ("quiet stream", GET, &[Target(STREAM)][..]),
        ("quiet close-delimited stream", GET, &[Target("HTTP/1.1 200 OK\r\n\r\na")]),
        ("quiet gRPC stream", &open_call, &[Target(STREAM)]),
        ("late head of a gRPC stream", &open_call, &[Wait(5), Target(STREAM)]),
        ("short gRPC deadline", &short_call, &[]),
        ("slow upload", HALF_A_POST, &[Wait(5), Client("rest"), Target(OK_RESPONSE)]),
        ("stalled upload", HALF_A_POST, &[]),
        ("upload stalls in the response", HALF_A_POST, &[Target(HALF_A_BODY)]),
        ("upload ends in the response", HALF_A_POST, &[Target(HALF_A_BODY), ClientHalfCloses]),
        ("target drops a stalled upload", HALF_A_POST, &[Wait(5), TargetResets]),
        ("the same in the response", HALF_A_POST, &[Target(STREAM), Wait(5), TargetResets]),
        ("target rejects a stalled upload", HALF_A_POST, &[Wait(5), Target(ERROR)]),
        ("announced body never comes", EXPECTING, &[]),
        ("client does not read", GET, &[Target(HALF_A_BODY), TargetFloods]),
        ("target drops it", GET, &[Target(HALF_A_BODY), TargetFloods, Wait(5), TargetResets]),
        ("client leaves", GET, &[Wait(5), ClientResets]),
    ] {
        assert_signals(what, request, steps, &NOTHING);
    }
}

#[test]
fn every_signal_counts_the_time_and_the_errors_of_a_target() {
    let long_call = format!("{CALL}grpc-timeout: 60S\r\ncontent-length: 0\r\n\r\n");
    let hints = Target("HTTP/1.1 103 Early Hints\r\n\r\n");
    for (what, request, steps, expected) in [
        ("no response", GET, &[][..], TIMEOUT),
        ("none until a long gRPC deadline", &long_call, &[], TIMEOUT),
        (
            "body of known length stalls",
            GET,
            &[Target(HALF_A_BODY)],
            Signals { is_estimated_slow: true, ..FAILURE },
        ),
        ("stream breaks", GET, &[Target(STREAM), Wait(5), TargetResets], FAILURE),
        ("upload is dropped at once", HALF_A_POST, &[TargetResets], FAILURE),
        (
            "reset after a slow upload",
            HALF_A_POST,
            &[Wait(5), Client("rest"), TargetResets],
            FAILURE,
        ),
        ("early error", HALF_A_POST, &[Target(ERROR)], Signals { errors: 1, ..NOTHING }),
        ("slow response", GET, &[Wait(5), Target(OK_RESPONSE)], SLOW),
        ("with early hints", GET, &[Wait(3), hints, Wait(2), Target(OK_RESPONSE)], SLOW),
        ("both slow", HALF_A_POST, &[Wait(9), Client("rest"), Wait(5), Target(OK_RESPONSE)], SLOW),
    ] {
        assert_signals(what, request, steps, &expected);
    }
}

/// The streak of failures of each target.
fn streaks(world: &Simulation) -> Vec<u32> {
    let targets = &world.registry.snapshot().pools["app"].targets;
    targets.iter().map(|target| target.live.failures_in_a_row()).collect()
}

/// Sends a request. The targets with these ports do not respond.
async fn request(world: &Simulation, hanging: &[u16]) {
    let mut client = connect(world);
    client.send(GET).await;
    let (port, end) = world.network.accept().await;
    let mut target = Peer::new(end);
    target.read_request().await;
    sleep(Duration::from_millis(10)).await;
    if !hanging.contains(&port) {
        target.send("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").await;
    }
    client.read_response().await;
}

#[test]
fn timeouts_count_against_targets_that_do_worse_than_the_others() {
    let pool = "targets = ['10.0.0.1:1', '10.0.0.1:2', '10.0.0.1:3']";
    for (hanging, rounds, is_failing) in [
        (&[1][..], 4, [true, false, false]),
        (&[1, 2], 4, [true, true, false]),
        (&[1, 2, 3], 15, [false; 3]),
        (&[1, 2, 3], 22, [true; 3]),
    ] {
        run_scenario(pool, async |world| {
            for _ in 0..3 * rounds {
                request(world, hanging).await;
            }
            let found: Vec<_> = streaks(world).iter().map(|streak| *streak >= 3).collect();
            assert_eq!(found, is_failing, "{hanging:?}, {rounds}: {:?}", streaks(world));
        });
    }
}

#[test]
fn timeouts_of_a_target_that_serves_others_make_no_streak() {
    run_scenario(ONE_TARGET, async |world| {
        let mut slow = Vec::new();
        for _ in 0..8 {
            slow.push(start_exchange(world, GET).await);
        }
        sleep(secs(5)).await;
        request(world, &[]).await;
        for (client, _) in &mut slow {
            assert_eq!(client.read_response().await.status(), 504);
        }
        assert_eq!(streaks(world), [0]);
    });
}

#[test]
fn streams_and_stalled_uploads_do_not_use_up_an_adaptive_limit() {
    run_scenario(&format!("{ONE_TARGET}\nlimits.adaptive = true"), async |world| {
        let limit = || world.registry.snapshot().pools["app"].limit().unwrap();
        let before = limit();
        let mut open = Vec::new();
        for (request, response) in [(GET, STREAM), (HALF_A_POST, "")].repeat(before as usize) {
            let client = connect(world);
            client.send(request).await;
            let target = accept(world).await;
            target.send(response).await;
            settle().await;
            open.push((client, target));
        }
        assert_eq!((limit(), world.now()), (3 * before, secs(0)));
        open[1].0.send("rest").await;
        settle().await;
        assert_eq!(limit(), 3 * before - 1, "a complete upload counts again");
        drop(open);
        world.wait_all_closed().await;
        assert_eq!(limit(), before);
    });
}
