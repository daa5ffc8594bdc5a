//! HTTP/2 floods and bombs against the real process. Its memory stays below a limit, other clients
//! lose no request, and the attack is reported with its reason.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_testkit::{Config, Origin};

use crate::http::abuse::harness::{run_as_attacker, run_as_bystander, withstand};
use crate::support::start;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADERS: u8 = 1;
const END_HEADERS_AND_STREAM: u8 = 5;
const END_HEADERS: u8 = 4;
/// `GET http://a/`, and `POST`.
const GET: &[u8] = &[0x82, 0x86, 0x84, 0x01, 1, b'a'];
const POST: &[u8] = &[0x83, 0x86, 0x84, 0x01, 1, b'a'];

fn frame(kind: u8, flags: u8, stream: u32, payload: impl AsRef<[u8]>) -> Vec<u8> {
    let payload = payload.as_ref();
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A header that is not to be indexed.
fn field(name: &str, value: &str) -> Vec<u8> {
    let text = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    [vec![0], text(name), text(value)].concat()
}

/// One connection, which sends what `next` returns for its streams 1, 3, 5 and so on, and never
/// reads.
fn attack(web: SocketAddr, until: Instant, next: impl Fn(u32) -> Vec<u8>) {
    let Ok(mut stream) = TcpStream::connect(web) else { return };
    stream.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
    let greeting = [PREFACE, &frame(4, 0, 0, ""), &frame(4, 1, 0, "")].concat();
    let mut sent = stream.write_all(&greeting);
    for stream_id in (1..).step_by(2) {
        if sent.is_err() || Instant::now() >= until {
            return;
        }
        let bytes = next(stream_id);
        if bytes.is_empty() {
            // Everything has been sent: hold the connection.
            return thread::sleep(until.saturating_duration_since(Instant::now()));
        }
        sent = stream.write_all(&bytes);
    }
}

/// Runs an attack. `reason` is the one with which connections have to end, if any.
fn assert_withstands(name: &str, reason: Option<&str>, next: impl Fn(u32) -> Vec<u8> + Sync) {
    // The attackers' requests go to another origin, so that its load does not matter.
    let origin = run_as_bystander(|| Origin::start("a"));
    let theirs = run_as_attacker(|| Origin::start("b"));
    let config = Config::http().target(&origin).workers(1).listener("http.h2c = true");
    let config = config
        .add_pool("theirs", [&theirs], "")
        .route("host = 'a'", "pool = 'theirs'")
        .add_pool(
            "busy",
            [&theirs],
            "limits = { connections = 1, pending = 10_000, queue_timeout = '10m' }",
        )
        .route("host = 'b'", "pool = 'busy'");
    let proxy = start(config);
    let web = proxy.web();
    withstand(name, &proxy, &origin, reason, |until| attack(web, until, &next));
}

#[test]
fn rule_08_control_frame_floods_are_contained() {
    let many = |bytes: Vec<u8>| move |_| bytes.repeat(50);
    assert_withstands("PING", Some("ping-flood"), many(frame(6, 0, 0, [0; 8])));
    assert_withstands("SETTINGS", Some("settings-flood"), many(frame(4, 0, 0, [0, 3, 0, 0, 0, 9])));
    assert_withstands("PRIORITY", Some("priority-flood"), many(frame(2, 0, 1, [0, 0, 0, 0, 1])));
    assert_withstands("WINDOW_UPDATE", Some("window-flood"), many(frame(8, 0, 0, [0, 0, 0, 1])));
    assert_withstands("unknown frames", Some("frame-flood"), many(frame(0xee, 0, 0, "x")));
}

#[test]
fn rule_08_continuation_flood_is_contained() {
    let more = frame(9, 0, 1, field("a", "b")).repeat(50);
    let head = frame(HEADERS, 1, 1, GET);
    assert_withstands("CONTINUATION", Some("continuation-flood"), move |stream| {
        if stream == 1 { [&head[..], &more].concat() } else { more.clone() }
    });
}

#[test]
fn rule_08_tiny_data_frame_floods_are_contained() {
    for (name, crumb) in [("empty DATA", ""), ("DATA of one byte", "x")] {
        let crumbs = frame(0, 0, 1, crumb).repeat(100);
        let head = frame(HEADERS, END_HEADERS, 1, POST);
        // Single bytes are forwarded as they arrive, and are no flood.
        let reason = crumb.is_empty().then_some("data-flood");
        assert_withstands(name, reason, move |stream| {
            if stream == 1 { [&head[..], &crumbs].concat() } else { crumbs.clone() }
        });
    }
}

#[test]
#[ignore = "takes long"]
fn rule_08_rapid_reset_is_contained() {
    assert_withstands("rapid reset", Some("reset-flood"), |stream| {
        [frame(HEADERS, END_HEADERS_AND_STREAM, stream, GET), frame(3, 0, stream, [0, 0, 0, 8])]
            .concat()
    });
}

/// "MadeYouReset": the client provokes errors that make the server reset the stream.
#[test]
#[ignore = "takes long"]
fn rule_08_provoked_server_resets_are_contained() {
    let get = |stream| frame(HEADERS, END_HEADERS_AND_STREAM, stream, GET);
    let post = |stream| frame(HEADERS, END_HEADERS, stream, POST);
    let after = |first: Vec<u8>, second: Vec<u8>| [first, second].concat();
    assert_withstands("a window of nothing", Some("bad-frame"), |n| {
        after(post(n), frame(8, 0, n, [0; 4]))
    });
    assert_withstands("a window without end", Some("reset-flood"), |n| {
        after(post(n), frame(8, 0, n, [0x7f, 255, 255, 255]))
    });
    assert_withstands("data behind the end", Some("bad-frame"), |n| {
        after(get(n), frame(0, 0, n, "x"))
    });
    assert_withstands("a head behind the end", Some("bad-frame"), |n| after(get(n), get(n)));
    assert_withstands("half a priority", Some("bad-frame"), |n| {
        after(get(n), frame(2, 0, n, [0; 4]))
    });
    assert_withstands("more than was announced", Some("reset-flood"), |n| {
        let head = frame(HEADERS, END_HEADERS, n, [POST, &field("content-length", "1")].concat());
        after(head, frame(0, 1, n, "xx"))
    });
}

#[test]
fn rule_08_hpack_bombs_are_contained() {
    // A header of 4,000 bytes that enters the table, then one byte for each repetition.
    let large = [&[0x40, 1, b'a', 0x7f, 0xa1, 0x1e][..], &[b'x'; 4_000]].concat();
    let bomb = [GET, &large, &[0xbe; 8_000]].concat();
    assert_withstands("fields out of a table", Some("header-flood"), move |stream| {
        frame(HEADERS, END_HEADERS_AND_STREAM, stream, &bomb)
    });
    // A cookie in many pieces, at one byte each.
    let crumb = [&[0x60, 1][..], b"x"].concat();
    let crumbs = [GET, &crumb, &[0xbe; 8_000]].concat();
    assert_withstands("cookies in crumbs", Some("header-flood"), move |stream| {
        frame(HEADERS, END_HEADERS_AND_STREAM, stream, &crumbs)
    });
}

/// Large responses, which the client never reads.
#[test]
fn rule_08_zero_flow_control_windows_are_contained() {
    let request = [GET, &field("x-answer-bytes", "200000")].concat();
    assert_withstands("windows that stay shut", None, move |stream| match stream {
        1 => [
            frame(4, 0, 0, [0, 4, 0, 0, 0, 0]),
            frame(HEADERS, END_HEADERS_AND_STREAM, 1, &request),
        ]
        .concat(),
        ..200 => frame(HEADERS, END_HEADERS_AND_STREAM, stream, &request),
        _ => Vec::new(),
    });
}

/// Request bodies that fill all windows while the target does not read them.
#[test]
fn rule_08_unread_request_bodies_are_contained() {
    let head = [&POST[..5], b"b"].concat();
    assert_withstands("bodies that stay half", None, move |stream| match stream {
        ..200 => frame(HEADERS, END_HEADERS, stream, &head),
        200..400 => {
            if stream == 201 {
                // The connection window has to grow first.
                thread::sleep(Duration::from_millis(100));
            }
            frame(0, 0, stream - 200, [b'x'; 16_000]).repeat(4)
        }
        _ => Vec::new(),
    });
}
