//! A target is blamed only for what it did. The exact times, and more situations, are in
//! `crates/proxy/http/tests/exchanges/attribution.rs`.

use std::io::{Read, Write};
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    ALGORITHMS, Client, Config, Evenkeel, HangPoint, Origin, ScriptedServer, WAIT_TIMEOUT,
    assert_timed_out, wait_until,
};
use serde_json::Value;

use crate::process::helpers::run_cli;
use crate::stalls::retry_if_stalled;
use crate::support::start;
use crate::targets::helpers::{assert_rejected, get, ms, target_events, wait_state};

/// How long the servers take for a response head. The consumers tolerate several times as much.
const SERVER_TIME: Duration = ms(100);
const TOLERATED_TIME: Duration = ms(800);
const CLIENT_PAUSE: Duration = ms(1_200);

/// Everything that acts on outcomes or latencies, with settings under which it acts soon.
const CONSUMERS: [(&str, &str); 12] = [
    ("passive.consecutive_5xx", "passive.consecutive_5xx = 1"),
    ("passive.avoid_failing", "passive = { avoid_failing = true, connect_errors = 1 }"),
    ("passive.connect_errors", "passive.connect_errors = 1"),
    ("passive.http_5xx_percent", "passive = { http_5xx_percent = 1, min_requests = 1 }"),
    ("passive.slow_factor", "passive = { slow_factor = 8, min_requests = 1 }"),
    ("breaker.failures_in_a_row", "breaker.failures_in_a_row = 1"),
    ("breaker.error_percent", "breaker = { error_percent = 1, min_requests = 1 }"),
    (
        "breaker.slow_after",
        "breaker = { slow_after = '800ms', slow_percent = 1, min_requests = 1 }",
    ),
    ("limits.adaptive", "limits.adaptive = true"),
    ("retry.hedge", "retry.hedge = true"),
    ("auto", "algorithm = 'auto'"),
    ("peak-ewma", "algorithm = 'peak-ewma'"),
];

/// The other keys of those tables, and the other algorithms. They tune a consumer, or read neither
/// outcomes nor latencies.
const NOT_CONSUMERS: &str = "grpc_status min_requests window eject_for max_eject_for \
    max_ejected_percent slow_percent open_for max_open_for trials connections pending \
    queue_timeout attempts on non_idempotent body_bytes backoff budget_percent round-robin \
    least-connections random p2c ip-hash ip-port-hash consistent-hash maglev rendezvous first \
    ack_timeout ping_sole_agent fair";

/// A healthy server. The last segment of the path says what it does.
fn server() -> ScriptedServer {
    ScriptedServer::start(|call| {
        let mut wire = call.into_reader();
        let Ok(head) = wire.head() else { return };
        let mut response = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
        match head.word(1).rsplit('/').next().unwrap() {
            "events" | "echo" => {
                response = "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\
                            transfer-encoding: chunked\r\n\r\n9\r\ndata: 1\n\n\r\n";
            }
            "upload" => drop(wire.bytes(8)),
            "impatient" => return thread::sleep(CLIENT_PAUSE),
            _ => {}
        }
        thread::sleep(SERVER_TIME);
        let _ = wire.stream().write_all(response.as_bytes());
        let _ = wire.stream().read_to_end(&mut Vec::new());
    })
}

/// Plays a client of this kind to its end, and requests a page meanwhile.
fn play(proxy: &Evenkeel, pool: &str, kind: &str) {
    let mut client = Client::connect(proxy.web());
    let (method, rest) =
        if kind == "events" { ("GET", "\r\n") } else { ("POST", "content-length: 8\r\n\r\nhalf") };
    client.send(format!("{method} /{pool}/{kind} HTTP/1.1\r\nhost: a\r\n{rest}"));
    assert_eq!(Client::connect(proxy.web()).get(&format!("/{pool}/page")).status, 200, "{pool}");
    if kind == "upload" {
        thread::sleep(CLIENT_PAUSE);
        client.send("rest");
    }
    let status = client.try_response(method).map_or_else(|cut| cut.status, |all| Some(all.status));
    assert_eq!(status, Some(if kind == "impatient" { 502 } else { 200 }), "{pool}");
}

#[test]
fn no_consumer_counts_quiet_streams_or_slow_clients() {
    retry_if_stalled(TOLERATED_TIME / 2, || {
        let servers = [server(), server()];
        let mut config = Config::http().targets(&servers).listener("timeouts.response = '1500ms'");
        let mut pools = Vec::new();
        for (consumer, lines) in CONSUMERS {
            for kind in ["events", "echo", "upload", "impatient"] {
                let pool = format!("{}-{kind}", consumer.replace(['.', '_'], "-"));
                config = config
                    .route(format!("path = '/{pool}/**'"), format!("pool = '{pool}'"))
                    .add_pool(&pool, &servers, lines);
                pools.push((pool, kind));
            }
        }
        let proxy = &start(config);
        thread::scope(|scope| {
            for (pool, kind) in &pools {
                scope.spawn(move || play(proxy, pool, kind));
            }
        });
        // Shares and latencies are sampled four times a second.
        thread::sleep(ms(600));
        for (pool, _) in &pools {
            for target in proxy.admin.targets(pool) {
                let is_used = matches!(target.state, TargetState::Up | TargetState::Unknown);
                let latency = Duration::from_micros(target.latency.mean_us);
                let total = latency * u32::try_from(target.latency.count).unwrap();
                assert!(is_used && target.failures == 0 && total < CLIENT_PAUSE, "{target:?}");
            }
        }
    });
}

#[test]
fn the_table_has_every_consumer() {
    fn keys(value: &Value) -> Vec<String> {
        let own = value["properties"].as_object().into_iter().flat_map(|keys| keys.keys().cloned());
        own.chain(value["anyOf"].as_array().into_iter().flatten().flat_map(keys)).collect()
    }
    let schema: Value =
        serde_json::from_str(&run_cli(&["check", "--schema"]).expect_success()).unwrap();
    let pool = &schema["properties"]["pool"]["additionalProperties"]["properties"];
    let mut names: Vec<String> = ALGORITHMS.iter().map(|name| (*name).to_owned()).collect();
    for table in ["passive", "breaker", "limits", "retry"] {
        assert!(!keys(&pool[table]).is_empty(), "{table}");
        names.extend(keys(&pool[table]).iter().map(|key| format!("{table}.{key}")));
    }
    names.retain(|name| {
        let key = name.rsplit('.').next().unwrap();
        !CONSUMERS.iter().any(|(consumer, _)| consumer == name)
            && !NOT_CONSUMERS.split_whitespace().any(|other| other == key)
    });
    assert_eq!(names, [""; 0], "add them to CONSUMERS or to NOT_CONSUMERS");
}

/// Opens this many streams, each of which has begun.
fn subscribe(proxy: &Evenkeel, clients: usize) -> Vec<Client> {
    let open = |_| {
        let mut client = Client::connect(proxy.web());
        client.send(evenkeel_testkit::get("/events"));
        client
    };
    let mut clients: Vec<_> = (0..clients).map(open).collect();
    for client in &mut clients {
        assert_eq!(client.reader().head().unwrap().word(1), "200");
    }
    clients
}

#[test]
fn quiet_event_streams_neither_eject_nor_open_a_breaker() {
    retry_if_stalled(ms(1_400), || {
        let servers = [server(), server()];
        let config = Config::http().targets(&servers).pool("breaker.failures_in_a_row = 3");
        let proxy = start(config.listener("timeouts.response = '1500ms'"));
        subscribe(&proxy, 8).iter_mut().for_each(|client| drop(client.read_to_end()));
        assert_eq!(get(proxy.web()).status, 200);
        for server in &servers {
            assert_eq!(proxy.admin.target("app", server).failures, 0);
            assert!(target_events(&proxy, server).is_empty());
        }
    });
}

#[test]
fn open_streams_do_not_use_up_an_adaptive_limit() {
    let server = server();
    let config = Config::http().target(&server).listener("timeouts.response = '1h'");
    let proxy = start(config.pool("limits = { adaptive = true, queue_timeout = '5s' }"));
    let _streams = subscribe(&proxy, 60);
    assert_eq!(get(proxy.web()).status, 200);
}

#[test]
fn a_slow_request_runs_once_and_ejects_nothing() {
    let origins = ["a", "b", "c"].map(Origin::start);
    origins.iter().for_each(|origin| origin.set(|o| o.hang = Some(HangPoint::Respond)));
    let proxy = start(Config::http().targets(&origins).listener("timeouts.response = '300ms'"));
    for method in ["GET", "DELETE"].repeat(6) {
        let mut client = Client::connect(proxy.web());
        let sent_at = Instant::now();
        client.send_request(method, "slow", b"");
        assert_rejected(&client.response(method), 504, "request-timeout");
        assert_timed_out(sent_at, ms(300));
    }
    for origin in &origins {
        let target = proxy.admin.target("app", origin);
        assert_eq!((target.requests, target.failures), (4, 4));
        assert!(target_events(&proxy, origin).is_empty(), "{target:?}");
    }
}

#[test]
fn a_target_that_hangs_on_everything_is_ejected() {
    retry_if_stalled(ms(700), || {
        let origins = ["a", "b", "c"].map(Origin::start);
        origins[1].set(|o| o.hang = Some(HangPoint::Respond));
        let proxy = start(Config::http().targets(&origins).listener("timeouts.response = '700ms'"));
        assert_eq!((0..9).filter(|_| get(proxy.web()).status == 504).count(), 3);
        wait_state(&proxy, &origins[1], TargetState::Ejected);
        assert!((0..9).all(|_| get(proxy.web()).status == 200));
    });
}

#[test]
fn a_route_has_timeouts_of_its_own() {
    let origin = Origin::start("a");
    origin.set(|o| (o.delay_head, o.delay_body) = (ms(600), ms(600)));
    let config = Config::http()
        .target(&origin)
        .listener("timeouts.response = '200ms'")
        .route("path = '/report'", "pool = 'app'\ntimeouts.response = '1h'")
        .route(
            "path = '/cut'",
            "pool = 'app'\ntimeouts = { response = '1h', stream_idle = '50ms' }",
        );
    let proxy = start(config);
    let mut client = Client::connect(proxy.web());
    assert_eq!(client.get("/report").status, 200);
    origin.set(|o| o.delay_head = ms(60_000));
    assert_rejected(&client.get("/"), 504, "request-timeout");
    origin.set(|o| (o.delay_head, o.delay_body) = (ms(0), ms(60_000)));
    client.send("GET /cut HTTP/1.1\r\nhost: a\r\nx-answer-bytes: 1000\r\n\r\n");
    assert_eq!(client.try_response("GET").unwrap_err().status, Some(200));
    wait_until("its reason", WAIT_TIMEOUT, || proxy.admin.requests_ended("idle-timeout") == 1);
}

#[test]
fn a_slow_page_does_not_move_a_client_with_a_cookie() {
    let origins = ["a", "b"].map(Origin::start);
    let config = Config::http().targets(&origins).pool("affinity.by = 'cookie'");
    let proxy = start(config.pool("retry = { hedge = true, budget_percent = 100 }"));
    let first = get(proxy.web());
    let cookie = first.header("set-cookie").unwrap().split(';').next().unwrap();
    let request = format!("GET / HTTP/1.1\r\nhost: a\r\ncookie: {cookie}\r\n\r\n");
    let page = || {
        let mut client = Client::connect(proxy.web());
        client.send(&request);
        client.response("GET")
    };
    let hedge_delay = || proxy.admin.metric("evenkeel_pool_hedge_after_seconds", &[]);
    wait_until("the hedge delay", WAIT_TIMEOUT, || {
        (0..20).for_each(|_| drop(page()));
        hedge_delay() > 0.0
    });
    let own = origins.iter().find(|origin| origin.name() == first.origin()).unwrap();
    own.set(|o| o.delay_head = Duration::from_secs_f64(hedge_delay()) + ms(500));
    let slow = page();
    assert_eq!((slow.origin(), slow.header("set-cookie")), (first.origin(), None));
}
