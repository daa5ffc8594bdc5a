//! HTTP probes: status and body checks.

#![expect(clippy::disallowed_methods, reason = "only the queues of the product must be bounded")]

use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

use evenkeel_types::Reason;

use super::harness::{Harness, http_each, probed_by_http};
use super::origin::{Origin, hold, read_head};

/// The state of a target that is probed like this, and why.
async fn first_state(origin: &Origin, health: &str) -> (&'static str, Reason) {
    first_state_of_pool(probed_by_http(&[origin.addr.to_string()], health)).await
}

/// The same with a short timeout.
async fn first_state_with_short_timeout(origin: &Origin, health: &str) -> (&'static str, Reason) {
    first_state_of_pool(http_each("500ms", &[origin.addr.to_string()], health)).await
}

async fn first_state_of_pool(pool: String) -> (&'static str, Reason) {
    Harness::new(&[("p", pool)]).first_state().await
}

const UP: (&str, Reason) = ("up", Reason::ProbeSucceeded);

fn down(reason: Reason) -> (&'static str, Reason) {
    ("down", reason)
}

fn response_text(status: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

#[tokio::test]
async fn the_status_decides() {
    for (status, expected) in [
        ("200 OK", UP),
        ("204 No Content", UP),
        ("399 Odd", UP),
        ("404 Not Found", down(Reason::ProbeStatus)),
        ("503 Service Unavailable", down(Reason::ProbeStatus)),
    ] {
        assert_eq!(
            first_state(&Origin::http(response_text(status, "")), "").await,
            expected,
            "{status}"
        );
    }
    let expect = "expect = { status = [\"200\", \"503\"] }";
    assert_eq!(first_state(&Origin::http(response_text("503 Odd", "")), expect).await, UP);
    assert_eq!(
        first_state(&Origin::http(response_text("201 Created", "")), expect).await,
        down(Reason::ProbeStatus)
    );
}

#[tokio::test]
async fn interim_response_is_skipped() {
    let origin =
        Origin::http(format!("HTTP/1.1 103 Early Hints\r\n\r\n{}", response_text("500 Oops", "")));
    assert_eq!(first_state(&origin, "").await, down(Reason::ProbeStatus));
}

#[tokio::test]
async fn redirects_are_not_followed() {
    let elsewhere = Origin::http(response_text("200 OK", ""));
    let redirect = format!(
        "HTTP/1.1 302 Found\r\nlocation: http://{}/\r\ncontent-length: 0\r\n\r\n",
        elsewhere.addr
    );
    let origin = Origin::http(redirect);
    assert_eq!(
        first_state(&origin, "expect = { status = \"200-299\" }").await,
        down(Reason::ProbeStatus)
    );
    assert_eq!(elsewhere.accepted.load(SeqCst), 0);
}

#[tokio::test]
async fn body_must_contain_the_expected_text() {
    let expect = "expect = { body = \"all is well\" }";
    let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n5\r\nall i\r\n7\r\ns well!\r\n0\r\n\r\n";
    let far = format!("{}all is well", " ".repeat((64 << 10) - 10));
    let near = format!("{}all is well, and so on", " ".repeat((64 << 10) - 11));
    let cut = "HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\nall is";
    for (reply, expected) in [
        (response_text("200 OK", "today all is well"), UP),
        (chunked.to_owned(), UP),
        (response_text("200 OK", &near), UP),
        (response_text("200 OK", &far), down(Reason::ProbeBody)),
        (response_text("200 OK", "all is wel"), down(Reason::ProbeBody)),
        (response_text("204 No Content", ""), down(Reason::ProbeBody)),
        (response_text("500 Oops", "all is well"), down(Reason::ProbeStatus)),
        (cut.to_owned(), down(Reason::TargetClosedEarly)),
    ] {
        assert_eq!(
            first_state(&Origin::http(reply.clone()), expect).await,
            expected,
            "{reply:.80}"
        );
    }
}

#[tokio::test]
async fn probe_ends_once_the_text_is_found() {
    let endless = |mut stream: TcpStream| {
        read_head(&mut stream);
        let head = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n";
        let _ = stream.write_all(head.as_bytes());
        hold(stream);
    };
    assert_eq!(first_state(&Origin::new(endless), "expect = { body = \"ok\" }").await, UP);
}

#[tokio::test]
async fn invalid_response_fails() {
    let oversized = format!("HTTP/1.1 200 OK\r\nx: {}\r\n\r\n", "a".repeat(33 << 10));
    let many: String = (0..300).map(|n| format!("x-{n}: 1\r\n")).collect();
    let many = format!("HTTP/1.1 200 OK\r\n{many}\r\n");
    for (garbage, reason) in [
        ("", Reason::TargetClosedEarly),
        ("SSH-2.0-OpenSSH_9.2\r\n", Reason::BadResponse),
        ("\0\u{1}\u{2}garbage\r\n\r\n", Reason::BadResponse),
        ("HTTP/1.1 2", Reason::TargetClosedEarly),
        ("HTTP/1.1 99 Odd\r\n\r\n", Reason::BadResponse),
        ("HTTP/1.1 200 OK\r\nbad header\r\n\r\n", Reason::BadResponse),
        ("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\nzz\r\nhi\r\n", Reason::BadResponse),
        ("HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhi", Reason::TargetClosedEarly),
        (&oversized, Reason::AnswerHeadTooLarge),
        (&many, Reason::AnswerTooManyHeaders),
    ] {
        let origin = Origin::http(garbage.to_owned());
        assert_eq!(first_state(&origin, "").await, down(reason), "{garbage:.60}");
    }
}

#[tokio::test]
async fn endless_head_is_rejected() {
    let written = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&written);
    let origin = Origin::new(move |mut stream| {
        read_head(&mut stream);
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nx: ");
        while stream.write_all(&[b'a'; 1024]).is_ok() {
            count.fetch_add(1024, SeqCst);
        }
    });
    assert_eq!(first_state(&origin, "").await, down(Reason::AnswerHeadTooLarge));
}

#[tokio::test]
async fn silent_and_trickling_heads_time_out() {
    let slow = |mut stream: TcpStream| {
        read_head(&mut stream);
        // Each byte arrives in time, but the response never ends.
        for byte in "HTTP/1.1 200 OK\r\n".bytes().cycle() {
            sleep(Duration::from_millis(100));
            if stream.write_all(&[byte]).is_err() {
                return;
            }
        }
    };
    let slow = Origin::new(slow);
    let silent = Origin::new(hold);
    let (slow, silent) = tokio::join!(
        first_state_with_short_timeout(&slow, ""),
        first_state_with_short_timeout(&silent, "")
    );
    assert_eq!(slow, down(Reason::ProbeTimeout));
    assert_eq!(silent, down(Reason::ProbeTimeout));
}

#[tokio::test]
async fn trickling_body_times_out() {
    let drip = |mut stream: TcpStream| {
        read_head(&mut stream);
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n");
        while stream.write_all(b".").is_ok() {
            sleep(Duration::from_millis(50));
        }
    };
    let origin = Origin::new(drip);
    assert_eq!(
        first_state_with_short_timeout(&origin, "expect = { body = \"ok\" }").await,
        down(Reason::ProbeTimeout)
    );
}

#[tokio::test]
async fn request_follows_the_configuration() {
    let (sender, heads) = channel();
    let sender = Mutex::new(sender);
    let origin = Origin::new(move |mut stream| {
        let _ = sender.lock().unwrap().send(read_head(&mut stream));
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n");
    });
    let agent = concat!("evenkeel-probe/", env!("CARGO_PKG_VERSION"));
    let head = |path: &str, host: &str| {
        format!(
            "GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: {agent}\r\nAccept: */*\r\nConnection: close\r\n\r\n"
        )
    };
    assert_eq!(first_state(&origin, "").await, UP);
    assert_eq!(heads.recv().unwrap(), head("/", &origin.addr.to_string()));
    assert_eq!(first_state(&origin, "path = \"/up?deep=1\"\nhost = \"app.example.com\"").await, UP);
    assert_eq!(heads.recv().unwrap(), head("/up?deep=1", "app.example.com"));
}

#[tokio::test]
async fn http2_pool_is_probed_over_http2() {
    let expect = "expect = { status = \"200\", body = \"all is well\" }";
    for (origin, expected) in [
        (Origin::http2(200, "all is well"), UP),
        (Origin::http2(200, "not so well"), down(Reason::ProbeBody)),
        (Origin::http2(200, ""), down(Reason::ProbeBody)),
        (Origin::http2(503, "all is well"), down(Reason::ProbeStatus)),
        (Origin::http(response_text("200 OK", "all is well")), down(Reason::ProtocolMismatch)),
    ] {
        let pool = probed_by_http(&[origin.addr.to_string()], expect);
        assert_eq!(first_state_of_pool(format!("protocol = \"http2\"\n{pool}")).await, expected);
    }
}

#[tokio::test]
async fn a_request_can_have_another_method_and_headers() {
    let heads = Arc::new(Mutex::new(Vec::new()));
    let its = Arc::clone(&heads);
    let origin = Origin::new(move |mut stream| {
        its.lock().unwrap().push(read_head(&mut stream));
        // A response to HEAD has the length of a body that does not follow.
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\n");
    });
    assert_eq!(
        first_state(&origin, "method = \"HEAD\"\nheaders = { x-probe = \"yes\" }").await,
        UP
    );
    let head = heads.lock().unwrap().remove(0);
    assert!(
        head.starts_with("HEAD / HTTP/1.1\r\n") && head.contains("\r\nx-probe: yes\r\n"),
        "{head}"
    );
}

#[tokio::test]
async fn the_body_matches_the_expression_or_not() {
    let expect = "expect = { body = \"status\", regex = '\"status\":\\s*\"(ok|fine)\"' }";
    let until_close = "HTTP/1.1 200 OK\r\n\r\n{\"status\": \"fine\"}";
    for (reply, expected) in [
        (response_text("200 OK", "{\"status\": \"ok\"}"), UP),
        (until_close.to_owned(), UP),
        (response_text("200 OK", "{\"status\": \"poor\"}"), down(Reason::ProbeBody)),
        (response_text("200 OK", ""), down(Reason::ProbeBody)),
    ] {
        assert_eq!(first_state(&Origin::http(reply.clone()), expect).await, expected, "{reply}");
    }
}

#[test]
fn the_host_of_a_probe_has_no_default_port() {
    let lines = "targets = ['127.0.0.1:80', '127.0.0.1:443']\nhealth = '/'".to_owned();
    let snapshot =
        evenkeel_state::Registry::new(1, super::harness::config(&[("app", lines)]), 7).snapshot();
    let pool = &snapshot.pools["app"];

    for (target, host) in pool.targets.iter().zip(["127.0.0.1", "127.0.0.1:443"]) {
        let spec = crate::spec::TargetProbeSpec::of(pool, target).unwrap();
        assert_eq!(&*spec.destinations[0].host, host);
    }
}
