//! Every phase has its deadline, and none is lost between two phases.

use std::fmt::Display;
use std::io::Write as _;
use std::time::{Duration, Instant};

use evenkeel_testkit::timing::{before, retry_if_late};
use evenkeel_testkit::{
    Client, Config, Evenkeel, HangPoint, Origin, ScriptedServer, WAIT_TIMEOUT, assert_timed_out,
    get, wait_until,
};

use crate::support::start;

const HALF_A_SECOND: Duration = Duration::from_millis(500);
const THREE_SECONDS: Duration = Duration::from_secs(3);

/// A proxy that has a short deadline only for this phase.
fn with_short_timeout(origin: &impl Display, phase: &str) -> Evenkeel {
    start(Config::http().target(origin).listener(format!("timeouts.{phase} = '500ms'")))
}

/// The same with three seconds, for what must not time out.
fn with_three_seconds(origin: &impl Display, phase: &str) -> Evenkeel {
    start(Config::http().target(origin).listener(format!("timeouts.{phase} = '3s'")))
}

/// A client whose first bytes have to arrive before a short deadline for heads.
fn client_with_first_bytes(proxy: &Evenkeel, bytes: &str) -> Client {
    let web = proxy.web();
    before(HALF_A_SECOND, || {
        let mut client = Client::connect(web);
        client.send(bytes);
        client
    })
}

#[test]
fn rule_06_header_timeout_is_a_408() {
    retry_if_late(|| {
        let origin = Origin::start("a");
        let proxy = with_short_timeout(&origin, "header");
        let whole = "GET / HTTP/1.1\r\nhost: a.example\r\nx-more: and more\r\n\r\n";
        let slow = [1, 3, 14, 16, 20, whole.len() - 1].map(|part| {
            let begun = Instant::now();
            (client_with_first_bytes(&proxy, &whole[..part]), begun, part)
        });
        for (mut client, begun, part) in slow {
            let rejection = client.response("GET");
            assert_timed_out(begun, HALF_A_SECOND);
            assert_eq!(rejection.status_and_reason(), (408, "header-timeout"), "{part} bytes");
            assert!(rejection.closes());
            client.assert_closed();
        }
        // A client that has sent nothing gets no response: there was no request.
        let begun = Instant::now();
        Client::connect(proxy.web()).assert_closed_cleanly();
        assert_timed_out(begun, HALF_A_SECOND);
        assert!(origin.journal().is_empty());
        proxy.admin.assert_idle();
    });
}

#[test]
fn rule_06_dripping_a_head_does_not_extend_its_deadline() {
    retry_if_late(|| {
        let origin = Origin::start("a");
        let proxy = with_short_timeout(&origin, "header");
        let head =
            get("/").replace("\r\n\r\n", &format!("\r\nx-drip: {}\r\n\r\n", "x".repeat(400)));
        for first in [String::new(), get("/")] {
            let begun = Instant::now();
            let mut client = client_with_first_bytes(
                &proxy,
                if first.is_empty() { &head[..1] } else { &first[..] },
            );
            if !first.is_empty() {
                let response = client.response("GET");
                assert!(response.status == 200 && !response.closes(), "{response:?}");
                client.send(&head[..1]);
            }
            // The whole of it would take twenty seconds.
            let mut stream = client.reader().stream().try_clone().unwrap();
            let drip = head[1..].to_owned();
            std::thread::spawn(move || {
                for byte in drip.bytes() {
                    if stream.write_all(&[byte]).is_err() {
                        return;
                    }
                    std::thread::sleep(Duration::from_millis(50));
                }
            });
            assert_eq!(
                client.response("GET").status_and_reason(),
                (408, "header-timeout"),
                "after {first:?}"
            );
            assert_timed_out(begun, HALF_A_SECOND);
        }
    });
}

#[test]
fn rule_06_a_body_that_stalls_is_a_408() {
    let origin = Origin::start("a");
    let proxy = with_short_timeout(&origin, "body");
    let chunked = "transfer-encoding: chunked\r\n\r\n";
    let stalling = [
        ("content-length: 10\r\n\r\n", ""),
        ("content-length: 10\r\n\r\n", "half"),
        (chunked, ""),
        (chunked, "5"),
        (chunked, "5;ext"),
        (chunked, "5\r\nhel"),
        (chunked, "5\r\nhello"),
        (chunked, "5\r\nhello\r\n"),
        (chunked, "5\r\nhello\r\n0\r\n"),
        (chunked, "5\r\nhello\r\n0\r\nx-sum: 1\r\n"),
    ]
    .map(|(framing, part)| {
        let mut client = Client::connect(proxy.web());
        let begun = Instant::now();
        client.send(format!("POST / HTTP/1.1\r\nhost: a\r\n{framing}{part}"));
        (client, begun, framing, part)
    });
    for (mut client, begun, framing, part) in stalling {
        let rejection = client.response("POST");
        assert_timed_out(begun, HALF_A_SECOND);
        assert_eq!(rejection.status_and_reason(), (408, "body-timeout"), "{framing:?} {part:?}");
        assert!(rejection.closes());
        client.assert_closed();
    }
    proxy.admin.assert_idle();
    wait_until("the target's end of each", WAIT_TIMEOUT, || origin.open_connections() == 0);
    assert!(origin.journal().entries().iter().all(|entry| !entry.complete));
}

#[test]
fn rule_06_slow_but_steady_body_does_not_time_out() {
    retry_if_late(|| {
        let origin = Origin::start("a");
        let proxy = with_three_seconds(&origin, "body");
        let mut client = Client::connect(proxy.web());
        before(THREE_SECONDS, || {
            client.send("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 8\r\n\r\n")
        });
        for byte in b"no hurry" {
            before(THREE_SECONDS, || {
                std::thread::sleep(Duration::from_millis(420));
                client.send([*byte]);
            });
        }
        assert_eq!(
            client.response("POST").status,
            200,
            "the deadline is for the gap, not for the whole"
        );
    });
}

#[test]
fn rule_06_header_timeout_applies_per_head_and_to_no_other_phase() {
    retry_if_late(|| {
        let origin = Origin::start("a");
        let proxy = with_short_timeout(&origin, "header");
        let mut client = before(HALF_A_SECOND, || Client::idle(proxy.web()));
        for (framing, body) in [
            ("content-length: 12", "twelve bytes".to_owned()),
            (
                "transfer-encoding: chunked",
                "c;drip\r\ntwelve bytes\r\n0\r\nx: y\r\n\r\n".to_owned(),
            ),
        ] {
            client.send(format!("POST / HTTP/1.1\r\nhost: a\r\n{framing}\r\n\r\n"));
            for byte in body.bytes() {
                std::thread::sleep(Duration::from_millis(60));
                client.send([byte]);
            }
            assert_eq!(client.response("POST").status, 200, "{framing}: a body is no head");
        }
        // Neither the time for the body nor the bytes of its last chunk count for the next head.
        for pause in [0, 700] {
            let mut client = client_with_first_bytes(
                &proxy,
                "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n",
            );
            std::thread::sleep(Duration::from_millis(pause));
            let begun = Instant::now();
            client.send("0\r\n\r\nGET /next HT");
            assert_eq!(client.response("POST").status, 200);
            assert_eq!(
                client.response("GET").status_and_reason(),
                (408, "header-timeout"),
                "after {pause} ms"
            );
            assert_timed_out(begun, HALF_A_SECOND);
        }
    });
}

#[test]
fn rule_06_response_timeout_is_a_504() {
    let origin = Origin::start("a");
    let long_timeouts = Config::http().target(&origin).pool("retry.attempts = 0");
    let proxy = start(&long_timeouts);
    let mut client = Client::connect(proxy.web());
    for hang in [HangPoint::Respond, HangPoint::Read] {
        proxy.reload(long_timeouts.clone().listener("timeouts.response = '1s'"));
        origin.set(|b| b.hang = Some(hang));
        let begun = Instant::now();
        assert_eq!(client.get("/late").status_and_reason(), (504, "request-timeout"), "{hang:?}");
        assert_timed_out(begun, Duration::from_secs(1));
        origin.set(|b| b.hang = None);
        proxy.reload(&long_timeouts);
        client.assert_usable();
    }
    drop(client);
    proxy.admin.assert_idle();
}

#[test]
fn rule_06_dripping_a_response_head_does_not_extend_its_deadline() {
    let target = ScriptedServer::start(|call| {
        let mut wire = call.into_reader();
        while wire.head().is_ok() {
            let head = format!("HTTP/1.1 200 OK\r\nx-drip: {}\r\n\r\n", "x".repeat(400));
            for byte in head.bytes() {
                if wire.stream().write_all(&[byte]).is_err() {
                    return;
                }
                std::thread::sleep(Duration::from_millis(50));
            }
        }
    });
    let proxy = with_short_timeout(&target, "response");
    let begun = Instant::now();
    let response = Client::connect(proxy.web()).get("/");
    assert_eq!(response.status_and_reason(), (504, "request-timeout"));
    wait_until("the target to notice", WAIT_TIMEOUT, || target.accepted() > 0);
    assert_eq!(target.accepted(), 1);
    assert_timed_out(begun, HALF_A_SECOND);
}

#[test]
fn rule_06_stalled_response_is_visibly_truncated() {
    retry_if_late(|| {
        let origin = Origin::start("a");
        origin.set(|b| b.delay_body = Duration::from_secs(60));
        let proxy = with_short_timeout(&origin, "response");
        for version in ["1.1", "1.0"] {
            let mut client = Client::connect(proxy.web());
            let begun = Instant::now();
            // The response head has the same deadline.
            before(HALF_A_SECOND, || {
                client.send(format!(
                    "GET / HTTP/{version}\r\nhost: a\r\nx-answer-bytes: 100000\r\n\r\n"
                ));
                assert!(client.reader().is_readable_within(WAIT_TIMEOUT));
            });
            let error = client.try_response("GET").expect_err("half an answer");
            assert_timed_out(begun, HALF_A_SECOND);
            assert_eq!(error.status, Some(200));
        }
        proxy.admin.assert_idle();
    });
}

#[test]
fn rule_06_idle_connection_is_closed_without_a_response() {
    retry_if_late(|| {
        let origin = Origin::start("a");
        let proxy = with_three_seconds(&origin, "keep_alive");
        let mut client = Client::connect(proxy.web());
        for _ in 0..5 {
            before(THREE_SECONDS, || {
                client.assert_usable();
                std::thread::sleep(Duration::from_millis(650));
            });
        }
        let begun = Instant::now();
        before(THREE_SECONDS, || client.assert_usable());
        client.assert_closed_cleanly();
        assert_timed_out(begun, THREE_SECONDS);
        wait_until("the count of it", WAIT_TIMEOUT, || {
            proxy.admin.connections_ended("idle-timeout") == 1
        });
    });
}

#[test]
fn rule_06_idle_timeout_applies_after_every_kind_of_request() {
    retry_if_late(|| {
        let origin = Origin::start("a");
        let proxy = with_three_seconds(&origin, "keep_alive");
        let requests = [
            ("GET", get("/")),
            ("HEAD", "HEAD / HTTP/1.1\r\nhost: a\r\n\r\n".to_owned()),
            ("POST", "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\nhi".to_owned()),
            (
                "PUT",
                "PUT / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n"
                    .to_owned(),
            ),
            ("GET", "GET / HTTP/1.0\r\nhost: a\r\nconnection: keep-alive\r\n\r\n".to_owned()),
        ];
        let mut clients: Vec<Client> =
            requests.iter().map(|_| Client::connect(proxy.web())).collect();
        for (client, (method, request)) in clients.iter_mut().zip(&requests) {
            client.send(request);
            assert_eq!(client.response(method).status, 200);
        }
        clients.iter_mut().for_each(Client::assert_closed_cleanly);
        // The head of the next request has the deadline for heads, not the one for idle
        // connections.
        let mut client = Client::connect(proxy.web());
        before(THREE_SECONDS, || {
            client.assert_usable();
            client.send("GET / HT");
        });
        std::thread::sleep(Duration::from_millis(3_300));
        client.send("TP/1.1\r\nhost: a\r\n\r\n");
        assert_eq!(client.response("GET").status, 200);
    });
}

#[test]
fn rule_06_client_that_does_not_read_times_out() {
    let origin = Origin::start("a");
    let proxy = with_short_timeout(&origin, "write");
    for (n, version) in ["1.1", "1.0"].iter().enumerate() {
        let mut client = Client::connect(proxy.web());
        client
            .send(format!("GET / HTTP/{version}\r\nhost: a\r\nx-answer-bytes: 100000000\r\n\r\n"));
        origin.wait_requests(n + 1);
        proxy.admin.assert_idle();
        let error =
            client.reader().response_into("GET", &mut |_| {}).expect_err("a part of 100 MB");
        assert_eq!(error.status, Some(200), "HTTP/{version}");
    }
    wait_until("the target's end of each", WAIT_TIMEOUT, || origin.open_connections() == 0);
}

#[test]
fn rule_06_target_that_does_not_read_times_out() {
    let origin = Origin::start("a");
    origin.set(|b| b.hang = Some(HangPoint::Read));
    let proxy = start(
        Config::http()
            .target(&origin)
            .pool("retry.attempts = 0")
            .listener("timeouts.write = '300ms'"),
    );
    let mut client = Client::connect(proxy.web());
    let body = vec![b'x'; 50 << 20];
    let head = format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", body.len());
    client.send_in_background(vec![head.into_bytes(), body]);
    let rejection = client.response("POST");
    assert_eq!(rejection.status, 504, "{:?}", rejection.status_and_reason());
    client.assert_closed();
    proxy.admin.assert_idle();
}

#[test]
fn rule_06_lingering_close_after_a_rejection_is_bounded() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let mut client = Client::connect(proxy.web());
    client.send("bad request\r\n\r\n");
    assert_eq!(client.response("GET").status, 400);
    // The client keeps sending, one byte at a time, and never closes.
    let begun = Instant::now();
    while client.send("x") {
        std::thread::sleep(Duration::from_millis(20));
        assert!(begun.elapsed() < WAIT_TIMEOUT, "the connection is held for as long as it likes");
    }
    proxy.admin.assert_idle();
}

#[test]
fn send_timeout_replaces_the_write_timeout_for_targets() {
    let origin = Origin::start("a");
    origin.set(|b| b.hang = Some(HangPoint::Read));
    let base =
        Config::http().target(&origin).listener("timeouts.write = '1h'\ntimeouts.response = '1h'");
    let proxy = start(&base);
    for config in [
        base.clone().listener("timeouts.send = '300ms'"),
        base.listener("timeouts.send = '1h'")
            .route("path = '/'", "pool = 'app'\ntimeouts.send = '300ms'"),
    ] {
        proxy.reload(config);
        let mut client = Client::connect(proxy.web());
        let body = vec![b'x'; 50 << 20];
        let head = format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", body.len());
        client.send_in_background(vec![head.into_bytes(), body]);
        assert_eq!(client.response("POST").status_and_reason(), (504, "request-timeout"));
    }
}
