//! Malformed HTTP is rejected with a reason and never forwarded, however it is split and whatever
//! precedes it.

use evenkeel_testkit::{
    AfterScript, Client, Config, Origin, ResponseStyle, WAIT_TIMEOUT, get, hash, wait_until,
};
use evenkeel_types::Reason;

use crate::support::start;
use evenkeel_test_support::samples::{
    MALFORMED_CHUNKED, MALFORMED_REQUESTS, MALFORMED_RESPONSES, REPAIRABLE_RESPONSES,
    VALID_CHUNKED, VALID_REQUESTS, VALID_RESPONSES,
};

/// The status for each reason according to RFC 9110 §15, written down independently.
fn status_of(reason: Reason) -> u16 {
    match reason {
        Reason::MethodRefused => 405,
        Reason::BadExpect => 417,
        Reason::UnsupportedCoding => 501,
        Reason::BadVersion => 505,
        _ => 400,
    }
}

/// How a sample is sent.
#[derive(Debug, Clone, Copy, PartialEq)]
enum SendMode {
    AtOnce,
    ByteByByte,
    AfterValidRequest,
}

#[test]
fn malformed_requests_are_rejected_with_a_reason_and_never_forwarded() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let mut good = 0;
    for mode in [SendMode::AtOnce, SendMode::ByteByByte, SendMode::AfterValidRequest] {
        for (what, bytes, reason) in MALFORMED_REQUESTS {
            let mut client = Client::connect(proxy.web());
            if mode == SendMode::AfterValidRequest {
                good += 1;
                client.send([get("/good").as_bytes(), bytes].concat());
                assert_eq!(client.response("GET").status, 200, "{what}: the good one before it");
            } else if mode == SendMode::ByteByByte {
                client.send_bytewise(bytes);
            } else {
                client.send(bytes);
            }
            let rejection = client.response("GET");
            assert_eq!(
                rejection.status_and_reason(),
                (status_of(*reason), reason.as_str()),
                "{what}, {mode:?}"
            );
            assert!(rejection.closes(), "{what}, {mode:?}");
            client.assert_closed();
        }
        assert_eq!(origin.journal().len(), good, "{mode:?}: something malformed was forwarded");
        let paths = origin.journal().entries();
        assert!(paths.iter().all(|entry| entry.path == "/good" && entry.complete), "{mode:?}");
    }
    // No connection was opened for the malformed requests: at most one per worker serves the good
    // ones.
    assert!(origin.journal().connections() <= 2, "{}", origin.journal().connections());
    let n = MALFORMED_REQUESTS.len();
    assert!(n >= 120, "{n} samples");
    println!("malformed requests: N={} refused={} forwarded=0", 3 * n, 3 * n);
    proxy.admin.assert_idle();
}

#[test]
fn rejections_are_counted_by_reason() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    for (what, bytes, reason) in MALFORMED_REQUESTS {
        let before = proxy.admin.requests_ended(reason.as_str());
        let mut client = Client::connect(proxy.web());
        client.send(bytes);
        client.response("GET");
        wait_until(what, WAIT_TIMEOUT, || {
            proxy.admin.requests_ended(reason.as_str()) == before + 1
        });
    }
}

#[test]
fn malformed_chunks_are_rejected_and_never_complete_at_the_origin() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let head = "POST /bad HTTP/1.1\r\nhost: a.example\r\ntransfer-encoding: chunked\r\n\r\n";
    for at_once in [true, false] {
        for (what, bytes, reason) in MALFORMED_CHUNKED {
            let mut client = Client::connect(proxy.web());
            let _ = if at_once {
                client.send([head.as_bytes(), bytes].concat())
            } else {
                client.send(head) && client.send_bytewise(bytes)
            };
            let rejection = client.response("POST");
            assert_eq!(
                rejection.status_and_reason(),
                (400, reason.as_str()),
                "{what}, at once: {at_once}"
            );
            assert!(rejection.closes(), "{what}");
            client.assert_closed();
        }
    }
    proxy.admin.assert_idle();
    // A head may have been forwarded before its body proved malformed; it never became a complete
    // request.
    wait_until("the origin's end of each", WAIT_TIMEOUT, || origin.open_connections() == 0);
    let entries = origin.journal().entries();
    assert!(
        entries.iter().all(|entry| !entry.complete && entry.response_status.is_none()),
        "{entries:#?}"
    );
    println!("malformed chunked bodies: N={} executed=0", 2 * MALFORMED_CHUNKED.len());
}

#[test]
fn unambiguous_irregularities_are_normalised() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let mut client = Client::connect(proxy.web());
    for (what, bytes) in REPAIRABLE_RESPONSES {
        origin.once(|b| {
            b.response_style = ResponseStyle::Script(bytes.to_vec(), AfterScript::KeepAlive);
        });
        let response = client.get("/odd");
        assert_eq!(
            (response.status_and_reason(), response.header("content-length")),
            ((200, "-"), Some("0")),
            "{what}"
        );
        client.assert_usable();
    }
}

#[test]
fn malformed_responses_become_a_502_and_close_the_target_connection() {
    let origin = Origin::start("a");
    let proxy =
        start(Config::http().target(&origin).pool("retry = { attempts = 3 }\nlenient = false"));
    let mut client = Client::connect(proxy.web());
    for (n, (what, bytes)) in MALFORMED_RESPONSES.iter().enumerate() {
        origin.once(|b| {
            b.response_style = ResponseStyle::Script(bytes.to_vec(), AfterScript::KeepAlive);
        });
        let rejection = client.get("/bad");
        assert_eq!(rejection.status_and_reason(), (502, "bad-response"), "{what}");
        let bad = origin.journal().last().unwrap();
        assert_eq!(origin.journal().len(), 2 * n + 1, "{what}: tried again");
        // The client's own connection is not affected.
        let next = client.get("/next");
        assert_eq!((next.status, next.header("x-origin")), (200, Some("a")), "{what}");
        let good = origin.journal().last().unwrap();
        assert_ne!(good.connection, bad.connection, "{what}: the connection was used again");
    }
    println!("malformed responses: N={} delivered=0", MALFORMED_RESPONSES.len());
}

#[test]
fn response_with_malformed_chunks_never_looks_complete() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin).pool("lenient = false"));
    for (what, bytes, _) in MALFORMED_CHUNKED {
        for version in ["1.1", "1.0"] {
            let head = b"HTTP/1.1 200 OK\r\nx-origin: a\r\ntransfer-encoding: chunked\r\n\r\n";
            let script = [head, &b"3\r\nabc\r\n"[..], bytes].concat();
            origin
                .once(|b| b.response_style = ResponseStyle::Script(script, AfterScript::KeepAlive));
            let mut client = Client::connect(proxy.web());
            client.send(format!("GET /bad HTTP/{version}\r\nhost: a.example\r\n\r\n"));
            match client.try_response("GET") {
                Ok(response) => {
                    assert_eq!(
                        response.status_and_reason(),
                        (502, "bad-response"),
                        "{what}, HTTP/{version}"
                    );
                }
                // A truncated response is acceptable, but no response at all is not.
                Err(error) => {
                    assert!(error.status == Some(200), "{what}, HTTP/{version}: {error:?}");
                }
            }
            let bad = origin.journal().last().unwrap().connection;
            Client::connect(proxy.web()).assert_usable();
            assert_ne!(origin.journal().last().unwrap().connection, bad, "{what}: used again");
        }
    }
}

#[test]
fn valid_samples_are_accepted() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    for (what, bytes) in VALID_REQUESTS.iter().filter(|(what, _)| *what != "longest length") {
        let mut client = Client::connect(proxy.web());
        client.send(bytes);
        let response = client.response("GET");
        assert!(matches!(response.status, 200 | 101), "{what}: {:?}", response.status_and_reason());
    }
    for (what, bytes, payload) in VALID_CHUNKED {
        let mut client = Client::connect(proxy.web());
        client.send(
            "POST /chunked HTTP/1.1\r\nhost: a.example\r\ntransfer-encoding: chunked\r\n\r\n",
        );
        client.send(bytes);
        assert_eq!(client.response("POST").status, 200, "{what}");
        let entry =
            origin.journal().entries().into_iter().rfind(|entry| entry.method == "POST").unwrap();
        assert_eq!((entry.body_bytes, entry.complete), (payload.len() as u64, true), "{what}");
        assert_eq!(entry.body_hash, hash(payload), "{what}");
    }
    for (what, bytes) in VALID_RESPONSES.iter().filter(|(what, _)| *what != "early hints") {
        origin
            .once(|b| b.response_style = ResponseStyle::Script(bytes.to_vec(), AfterScript::Close));
        let mut client = Client::connect(proxy.web());
        let response = client.get("/");
        assert_eq!(response.header("x-evenkeel-reason"), None, "{what}");
        assert!(
            bytes.starts_with(b"HTTP/1.")
                && bytes[9..].starts_with(response.status.to_string().as_bytes())
        );
    }
}
