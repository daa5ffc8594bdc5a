//! Targets are trusted no more than clients: garbage, wrong framing and floods fail one response,
//! in bounded memory.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    AfterScript, Client, Config, Load, LoadPlan, Origin, ResponseStyle, ScriptedServer,
    WAIT_TIMEOUT, reconcile, wait_until,
};

use crate::support::start;

#[test]
fn f13_garbage_response_is_a_502() {
    let garbage: [&[u8]; 8] = [
        b"\0",
        b"\r\n\r\n",
        b"SSH-2.0-OpenSSH_9.9\r\n",
        b"220 mail.example ESMTP\r\n",
        b"\x15\x03\x01\x00\x02\x02\x46 alert\r\n",
        b"<html><body>200 OK</body></html>\r\n",
        b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n bad\r\n\r\nhello",
        b"GET / HTTP/1.1\r\nhost: you\r\n\r\n",
    ];
    for bytes in garbage {
        for close in [false, true] {
            let target = ScriptedServer::start(move |call| {
                let mut wire = call.into_reader();
                while wire.head().is_ok() {
                    let _ = wire.stream().write_all(bytes);
                    if close {
                        return;
                    }
                }
            });
            let proxy = start(Config::http().target(&target).pool("retry.attempts = 0"));
            let response = Client::connect(proxy.web()).get("/");
            assert_eq!(
                response.status,
                502,
                "{:?}, close: {close}: {:?}",
                bytes.escape_ascii().to_string(),
                response.status_and_reason()
            );
        }
    }
}

#[test]
fn f13_rule_13_an_endless_head_is_a_502_in_bounded_memory() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    Client::connect(proxy.web()).assert_usable();
    let before = proxy.memory_bytes();
    origin.set(|b| b.response_style = ResponseStyle::EndlessHead);
    for version in ["1.1", "1.0"] {
        let mut clients: Vec<Client> = (0..20).map(|_| Client::connect(proxy.web())).collect();
        for client in &mut clients {
            client.send(format!("GET / HTTP/{version}\r\nhost: a\r\n\r\n"));
        }
        for client in &mut clients {
            assert_eq!(
                client.response("GET").status_and_reason(),
                (502, "answer-too-many-headers"),
                "HTTP/{version}"
            );
        }
    }
    let grown = proxy.memory_bytes().saturating_sub(before);
    println!("F13: forty endless heads: {} KiB more memory", grown / 1024);
    assert!(grown < 8 << 20, "{grown} bytes more");
    origin.reset_behaviour();
    Client::connect(proxy.web()).assert_usable();
    proxy.admin.assert_idle();
    wait_until("the end of all floods", WAIT_TIMEOUT, || origin.open_connections() <= 2);
}

#[test]
fn f13_endless_response_line_is_a_502() {
    for start_of_line in ["HTTP/1.1 200 ", "HTTP/1.1 200 OK\r\nx: ", "HTTP/1.1 200 OK\r\nx"] {
        let target = ScriptedServer::start(move |call| {
            let mut wire = call.into_reader();
            if wire.head().is_ok() {
                let _ = wire.stream().write_all(start_of_line.as_bytes());
                while wire.stream().write_all(&[b'y'; 4096]).is_ok() {}
            }
        });
        let proxy = start(Config::http().target(&target));
        let response = Client::connect(proxy.web()).get("/");
        assert_eq!(
            response.status_and_reason(),
            (502, "answer-head-too-large"),
            "{start_of_line:?}"
        );
    }
}

#[test]
fn f13_a_target_that_talks_garbage_is_penalised() {
    let mut bad = Origin::start("bad");
    let good = Origin::start("good");
    bad.set(|b| {
        b.response_style = ResponseStyle::Script(b"garbage\r\n\r\n".to_vec(), AfterScript::Close);
    });
    let proxy = start(
        Config::http()
            .target(&bad)
            .target(&good)
            .pool("passive = { connect_errors = 3, eject_for = '10s' }"),
    );
    let plan =
        LoadPlan { requests: Some(200), methods: vec!["GET", "POST"], ..LoadPlan::default() };
    let client = Load::run(proxy.web(), plan);
    println!("F13: {}", reconcile(&client, &[good.journal()]));
    wait_until("its ejection", WAIT_TIMEOUT, || {
        proxy.admin.targets("app").iter().any(|target| target.state == TargetState::Ejected)
    });
    assert!(
        bad.journal().len() < 20,
        "{} of 200 requests went to a target that talks garbage",
        bad.journal().len()
    );
    bad.kill();
}

#[test]
fn rule_13_response_trailers_are_bounded_and_sanitised() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let head = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n";
    for (what, trailers) in [
        ("too many", "x: a\r\n".repeat(1_000)),
        ("too large", format!("x: {}\r\n", "a".repeat(100_000))),
        ("framing", "content-length: 5\r\n".into()),
        ("coding", "transfer-encoding: chunked\r\n".into()),
        ("set-cookie split", "x: a\rset-cookie: b\r\n".into()),
    ] {
        let script = format!("{head}{trailers}\r\n");
        origin.once(|b| {
            b.response_style = ResponseStyle::Script(script.into_bytes(), AfterScript::KeepAlive);
        });
        let mut client = Client::connect(proxy.web());
        client.send("GET / HTTP/1.1\r\nhost: a\r\n\r\n");
        match client.try_response("GET") {
            Ok(response) => {
                assert_eq!(response.status_and_reason(), (502, "bad-response"), "{what}");
            }
            Err(error) => assert_eq!(error.status, Some(200), "{what}: {error:?}"),
        }
        Client::connect(proxy.web()).assert_usable();
    }
    // Fields that are not allowed in trailers, and cannot change where the message ends, are
    // removed; the response is forwarded.
    for field in [
        "connection: close",
        "set-cookie: a=b",
        "cache-control: no-store",
        "location: /",
        "content-range: x",
    ] {
        let script = format!("{head}{field}\r\nx-sum: 1\r\n\r\n");
        origin.once(|b| {
            b.response_style = ResponseStyle::Script(script.into_bytes(), AfterScript::KeepAlive);
        });
        let mut client = Client::connect(proxy.web());
        let response = client.get("/");
        assert_eq!(
            (response.status_and_reason(), response.text().as_ref()),
            ((200, "-"), "ok"),
            "{field}"
        );
        let raw = String::from_utf8_lossy(&response.raw).to_ascii_lowercase();
        assert!(raw.ends_with("\r\n0\r\nx-sum: 1\r\n\r\n"), "{field}: {raw}");
        client.assert_usable();
    }
}

#[test]
fn rule_13_excessive_chunk_overhead_from_a_target_is_rejected() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let extension = format!("1;{}\r\nx\r\n0\r\n\r\n", "a".repeat(10_000));
    for coded in
        [extension.as_str(), "00000000000000001\r\nx\r\n0\r\n\r\n", "8000000000000000\r\nx"]
    {
        let script = format!("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n{coded}");
        origin.once(|b| {
            b.response_style = ResponseStyle::Script(script.into_bytes(), AfterScript::KeepAlive);
        });
        let mut client = Client::connect(proxy.web());
        client.send("GET / HTTP/1.1\r\nhost: a\r\n\r\n");
        match client.try_response("GET") {
            Ok(response) => assert_eq!(response.status_and_reason(), (502, "bad-response")),
            Err(error) => assert_eq!(error.status, Some(200), "{error:?}"),
        }
    }
}

#[test]
fn rule_13_unsolicited_data_on_an_idle_target_connection_is_discarded() {
    // Sent before the request, on a connection that waits for its next one.
    let sent = Arc::new(AtomicBool::new(false));
    let saying = Arc::clone(&sent);
    let target = ScriptedServer::start(move |call| {
        let number = call.number;
        let mut wire = call.into_reader();
        while wire.head().is_ok() {
            let _ = wire.stream().write_all(
                format!("HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n{number}").as_bytes(),
            );
            if number == 0 {
                std::thread::sleep(Duration::from_millis(50));
                let _ = wire
                    .stream()
                    .write_all(b"HTTP/1.1 408 Request Timeout\r\ncontent-length: 0\r\n\r\n");
                saying.store(true, Ordering::SeqCst);
            }
        }
    });
    let proxy = start(Config::http().target(&target).workers(1));
    let mut client = Client::connect(proxy.web());
    assert_eq!(client.get("/").text(), "0");
    wait_until("its word", WAIT_TIMEOUT, || sent.load(Ordering::SeqCst));
    assert_eq!(client.get("/").text(), "1", "asked anew, over a fresh connection");
    assert_eq!(client.get("/").text(), "1");
}

#[test]
fn f15_interim_responses_do_not_desynchronise_the_connection() {
    let script = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Hint\r\nlink: a\r\n\r\nHTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
    let target = ScriptedServer::responding_with(script);
    let proxy = start(Config::http().target(&target));
    let mut client = Client::connect(proxy.web());
    for method in ["GET", "HEAD", "POST"] {
        client.send(format!("{method} / HTTP/1.1\r\nhost: a\r\n\r\n"));
        let response = client.response(method);
        assert_eq!(
            (response.status, response.interim.as_slice()),
            (200, &[100, 103][..]),
            "{method}"
        );
    }
    // Only interim responses, and then EOF.
    let target = ScriptedServer::start(|call| {
        let mut wire = call.into_reader();
        if wire.head().is_ok() {
            let _ = wire.stream().write_all(b"HTTP/1.1 100 Continue\r\n\r\n");
        }
    });
    let proxy = start(Config::http().target(&target).pool("retry.attempts = 0"));
    let mut client = Client::connect(proxy.web());
    let response = client.get("/");
    assert_eq!(
        (response.status_and_reason(), response.interim.as_slice()),
        ((502, "target-closed-early"), &[100][..])
    );
}
