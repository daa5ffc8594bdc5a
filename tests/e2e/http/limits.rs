//! Every limit at its boundary: one below, exactly at it, and one beyond.

use evenkeel_testkit::{AfterScript, Client, Config, Evenkeel, Origin, ResponseStyle};

use crate::support::start;

fn limited(origin: &Origin, limit: &str) -> Evenkeel {
    start(Config::http().target(origin).listener(format!("http = {{ {limit} }}")))
}

/// A head of exactly this many bytes, including its blank line.
fn head_of(first_lines: &str, bytes: usize) -> String {
    let frame = format!("{first_lines}x-fill: \r\n\r\n");
    let head = format!("{first_lines}x-fill: {}\r\n\r\n", "x".repeat(bytes - frame.len()));
    assert_eq!(head.len(), bytes);
    head
}

/// Sends the bytes in one piece and, on another connection, one by one; status and reason must be
/// the same.
#[track_caller]
fn assert_status_and_reason(
    proxy: &Evenkeel,
    method: &str,
    bytes: &[u8],
    expected: (u16, &str),
    case: &str,
) {
    for at_once in [true, false] {
        let mut client = Client::connect(proxy.web());
        let _ = if at_once { client.send(bytes) } else { client.send_bytewise(bytes) };
        let response = client.response(method);
        assert_eq!(response.status_and_reason(), expected, "{case}, at once: {at_once}");
        // Only after a body that has arrived completely, though too large, can another request
        // follow.
        let lasts = !response.closes();
        assert!(lasts == (expected.0 == 200) || expected.0 == 413, "{case}");
        if lasts {
            client.assert_usable();
        } else {
            client.assert_closed();
        }
    }
}

#[test]
fn heads_up_to_their_limit_pass() {
    let origin = Origin::start("a");
    let proxy = limited(&origin, "max_head_bytes = '2KiB'");
    let too_large = (431, "head-too-large");
    for (bytes, expected) in
        [(2047, (200, "-")), (2048, (200, "-")), (2049, too_large), (10_000, too_large)]
    {
        let head = head_of("GET / HTTP/1.1\r\nhost: a\r\n", bytes);
        assert_status_and_reason(
            &proxy,
            "GET",
            head.as_bytes(),
            expected,
            &format!("{bytes} bytes"),
        );
    }
    // A head that is too large is rejected as soon as that is certain, not when it ends.
    let mut client = Client::connect(proxy.web());
    client.send(format!("GET / HTTP/1.1\r\nhost: a\r\nx-fill: {}", "x".repeat(2100)));
    assert_eq!(client.response("GET").status_and_reason(), too_large);
}

#[test]
fn heads_larger_than_a_buffer_pass_below_a_larger_limit() {
    let origin = Origin::start("a");
    let proxy = limited(&origin, "max_head_bytes = '200KiB'");
    let limit = 200 * 1024;
    for (bytes, expected) in
        [(limit - 1, (200, "-")), (limit, (200, "-")), (limit + 1, (431, "head-too-large"))]
    {
        let mut client = Client::connect(proxy.web());
        client.send(head_of("GET / HTTP/1.1\r\nhost: a\r\n", bytes));
        assert_eq!(client.response("GET").status_and_reason(), expected, "{bytes} bytes");
    }
    let seen = origin.journal().last().unwrap();
    let frame = "GET / HTTP/1.1\r\nhost: a\r\nx-fill: \r\n\r\n".len();
    assert_eq!(seen.header("x-fill").map(str::len), Some(limit - frame));
}

#[test]
fn rule_07_header_count_is_limited() {
    let origin = Origin::start("a");
    let proxy = limited(&origin, "max_headers = 20, max_head_bytes = '1MiB'");
    let too_many = (431, "too-many-headers");
    for (fields, expected) in
        [(19, (200, "-")), (20, (200, "-")), (21, too_many), (22, too_many), (10_000, too_many)]
    {
        for name in ["x", "cookie", "connection"] {
            let more = format!("{name}: a\r\n").repeat(fields - 1);
            let request = format!("GET / HTTP/1.1\r\nhost: a\r\n{more}\r\n");
            if fields < 100 {
                assert_status_and_reason(
                    &proxy,
                    "GET",
                    request.as_bytes(),
                    expected,
                    &format!("{fields} times {name}"),
                );
            } else {
                let mut client = Client::connect(proxy.web());
                client.send(request);
                assert_eq!(
                    client.response("GET").status_and_reason(),
                    expected,
                    "{fields} times {name}"
                );
            }
        }
    }
}

#[test]
fn request_targets_up_to_their_limit_pass() {
    let origin = Origin::start("a");
    let proxy = limited(&origin, "max_target_bytes = 100, path = 'canonical'");
    let too_long = (414, "target-too-long");
    for (bytes, expected) in
        [(99, (200, "-")), (100, (200, "-")), (101, too_long), (5_000, too_long)]
    {
        for start in ["/", "/?"] {
            let target = format!("{start}{}", "x".repeat(bytes - start.len()));
            let request = format!("GET {target} HTTP/1.1\r\nhost: a\r\n\r\n");
            assert_status_and_reason(
                &proxy,
                "GET",
                request.as_bytes(),
                expected,
                &format!("{bytes} bytes"),
            );
        }
    }
    // No line end yet, but certainly too long.
    let mut client = Client::connect(proxy.web());
    client.send(format!("GET /{}", "x".repeat(200)));
    assert_eq!(client.response("GET").status_and_reason(), too_long);
    // The canonical form of a path can be longer; a path within the limit is still served.
    let mut client = Client::connect(proxy.web());
    assert_eq!(client.get(&format!("/{}", "|".repeat(99))).status, 200);
    assert_eq!(origin.journal().last().unwrap().path.len(), 1 + 3 * 99);
}

#[test]
fn bodies_up_to_their_limit_pass_in_both_framings() {
    let origin = Origin::start("a");
    let proxy = limited(&origin, "max_body_bytes = 1000");
    for (bytes, expected) in
        [(999, (200, "-")), (1000, (200, "-")), (1001, (413, "body-too-large"))]
    {
        let body = "b".repeat(bytes);
        let length = format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {bytes}\r\n\r\n{body}");
        assert_status_and_reason(
            &proxy,
            "POST",
            length.as_bytes(),
            expected,
            &format!("{bytes} bytes by length"),
        );
        for chunk in [1000, 100, 7] {
            let chunks = body.as_bytes().chunks(chunk);
            let coded: String = chunks
                .map(|c| format!("{:x}\r\n{}\r\n", c.len(), String::from_utf8_lossy(c)))
                .collect();
            let request = format!(
                "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n{coded}0\r\n\r\n"
            );
            assert_status_and_reason(
                &proxy,
                "POST",
                request.as_bytes(),
                expected,
                &format!("{bytes} in chunks of {chunk}"),
            );
        }
    }
    proxy.admin.assert_idle();
    // A declared length is rejected before any byte of the request is forwarded.
    let mut client = Client::connect(proxy.web());
    client.send("POST /declared HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: 1001\r\n\r\n");
    assert_eq!(client.response("POST").status_and_reason(), (413, "body-too-large"));
    // By its path, since the origin may only now read the head of an earlier one that was broken
    // off.
    let entries = origin.journal().entries();
    assert!(entries.iter().all(|entry| entry.path != "/declared"));
    assert!(
        entries.iter().all(|entry| entry.body_bytes <= 1000),
        "more than the limit was forwarded"
    );
}

#[test]
fn zero_body_limit_admits_only_requests_without_a_body() {
    let origin = Origin::start("a");
    let proxy = limited(&origin, "max_body_bytes = 0");
    let head = "POST / HTTP/1.1\r\nhost: a\r\n";
    for (rest, expected) in [
        ("\r\n", (200, "-")),
        ("content-length: 0\r\n\r\n", (200, "-")),
        ("transfer-encoding: chunked\r\n\r\n0\r\n\r\n", (200, "-")),
        ("content-length: 1\r\n\r\nx", (413, "body-too-large")),
        ("transfer-encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n", (413, "body-too-large")),
    ] {
        assert_status_and_reason(
            &proxy,
            "POST",
            format!("{head}{rest}").as_bytes(),
            expected,
            rest,
        );
    }
}

#[test]
fn response_heads_beyond_the_limits_are_a_502() {
    let origin = Origin::start("a");
    // Other limits than those for clients' heads.
    let config = Config::http().target(&origin).pool("max_head_bytes = '2KiB'\nmax_headers = 20");
    let proxy = start(config.listener("http = { max_head_bytes = '1KiB', max_headers = 10 }"));
    let first = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n";
    let large = (502, "answer-head-too-large");
    let many = (502, "answer-too-many-headers");
    for (bytes, expected) in
        [(2047, (200, "-")), (2048, (200, "-")), (2049, large), (100_000, large)]
    {
        let head = head_of(first, bytes);
        origin.once(|b| {
            b.response_style = ResponseStyle::Script(head.into_bytes(), AfterScript::KeepAlive);
        });
        let mut client = Client::connect(proxy.web());
        assert_eq!(client.get("/").status_and_reason(), expected, "{bytes} bytes");
        client.assert_usable();
    }
    for (fields, expected) in [(19, (200, "-")), (20, (200, "-")), (21, many), (90, many)] {
        let head = format!("{first}{}\r\n", "x: a\r\n".repeat(fields - 1));
        origin.once(|b| {
            b.response_style = ResponseStyle::Script(head.into_bytes(), AfterScript::KeepAlive);
        });
        let mut client = Client::connect(proxy.web());
        assert_eq!(client.get("/").status_and_reason(), expected, "{fields} fields");
    }
    // The head of an interim response is limited separately.
    let hint = format!("HTTP/1.1 103 Hint\r\nlink: {}\r\n\r\n", "x".repeat(1900)).repeat(3);
    let script = format!("{hint}HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n");
    origin.once(|b| {
        b.response_style = ResponseStyle::Script(script.into_bytes(), AfterScript::KeepAlive);
    });
    let response = Client::connect(proxy.web()).get("/");
    assert_eq!((response.status, response.interim.len()), (200, 3));
}

#[test]
fn rule_05_oversized_head_is_rejected_in_bounded_memory() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    Client::connect(proxy.web()).assert_usable();
    let before = proxy.memory_bytes();
    let mut held: Vec<Client> = (0..50).map(|_| Client::connect(proxy.web())).collect();
    for client in &mut held {
        client.send_in_background(vec![
            b"GET / HTTP/1.1\r\nhost: a\r\nx: ".to_vec(),
            vec![b'x'; 1 << 20],
        ]);
    }
    for client in &mut held {
        assert_eq!(client.response("GET").status_and_reason(), (431, "head-too-large"));
    }
    let grown = proxy.memory_bytes().saturating_sub(before);
    println!("fifty heads of a megabyte: {} KiB more memory", grown / 1024);
    assert!(grown < 8 << 20, "{grown} bytes more for 50 MiB of heads");
}
