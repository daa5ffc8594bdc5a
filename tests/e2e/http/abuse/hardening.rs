//! The rules of hardening: each one's hardest case, unless another file tests it.

use std::io::Write as _;
use std::time::{Duration, Instant};

use evenkeel_testkit::{
    Client, Config, JournalEntry, Load, LoadPlan, Origin, ReadErrorKind, ScriptedServer,
    WAIT_TIMEOUT, get, need, reconcile, reserve_port, wait_until,
};

use crate::support::{launch, start};

/// The classic request smuggling attacks: a parser that reads them differently executes
/// `/smuggled`.
#[test]
fn rule_02_ambiguous_framing_is_rejected() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let hidden = "GET /smuggled HTTP/1.1\r\nhost: a\r\n\r\n";
    let length = hidden.len();
    let both = [
        format!("content-length: {length}\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n{hidden}"),
        format!("transfer-encoding: chunked\r\ncontent-length: {length}\r\n\r\n0\r\n\r\n{hidden}"),
        format!("transfer-encoding: xchunked\r\n\r\n0\r\n\r\n{hidden}"),
        format!("transfer-encoding: chunked\r\ntransfer-encoding: x\r\n\r\n0\r\n\r\n{hidden}"),
        format!("transfer-encoding : chunked\r\n\r\n0\r\n\r\n{hidden}"),
        format!("content-length: 0\r\ncontent-length: {length}\r\n\r\n{hidden}"),
        format!("content-length: 0, {length}\r\n\r\n{hidden}"),
        format!("transfer-encoding: chunked\r\n\r\n0;\n\r\n{hidden}"),
        format!("transfer-encoding: chunked\r\n\r\n0\n\n{hidden}"),
        format!("transfer-encoding: chunked\r\n\r\n0\r\n{hidden}"),
    ];
    for (n, rest) in both.iter().enumerate() {
        let mut client = Client::connect(proxy.web());
        client.send(format!("POST /{n} HTTP/1.1\r\nhost: a\r\n{rest}"));
        let rejection = client.response("POST");
        assert_eq!((rejection.status, rejection.closes()), (400, true), "{rest:?}");
        client.assert_closed();
    }
    let executed: Vec<_> =
        origin.journal().entries().into_iter().filter(JournalEntry::executed).collect();
    assert!(executed.is_empty(), "{executed:#?}");
    // In HTTP/1.0, closing the connection never delimits the body of a request: without a length
    // there is none.
    let mut client = Client::connect(proxy.web());
    client.send(format!("POST /old HTTP/1.0\r\nhost: a\r\nconnection: keep-alive\r\n\r\n{hidden}"));
    assert_eq!(client.response("POST").status, 200);
    assert_eq!(client.response("GET").header("x-origin"), Some("a"), "an honest second request");
    assert_eq!(origin.journal().entries().iter().map(|entry| entry.body_bytes).sum::<u64>(), 0);
}

/// The declared length equals the delivered one, at every size around a buffer's boundary, or the
/// message is aborted.
#[test]
fn rule_02_declared_length_is_delivered_length() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    for declared in [1_usize, 2, 16_383, 16_384, 16_385, 200_000] {
        for delivered in [0, declared / 2, declared - 1] {
            let mut client = Client::connect(proxy.web());
            client
                .send(format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {declared}\r\n\r\n"));
            client.send(vec![b'x'; delivered]);
            client.half_close();
            let (bytes, _) = client.read_to_end();
            assert!(
                !bytes.starts_with(b"HTTP/1.1 2"),
                "{delivered} of {declared} were good enough"
            );
        }
    }
    proxy.admin.assert_idle();
    wait_until("the target's end of each", WAIT_TIMEOUT, || origin.open_connections() == 0);
    assert!(origin.journal().entries().iter().all(|entry| !entry.complete));
}

#[test]
fn rule_04_an_unread_body_ends_the_connection() {
    let origin = Origin::start("a");
    let closed_port = reserve_port();
    let smuggled = "GET /smuggled HTTP/1.1\r\nhost: a\r\n\r\n";
    // Target down, target full, body too large: rejected without reading the body.
    let ours = Config::http().target(&origin);
    for (config, status, is_full) in [
        (Config::http().target(&closed_port), 503, false),
        (ours.clone().pool("limits = { connections = 1, pending = 0 }"), 503, true),
        (ours.listener("http.max_body_bytes = 10"), 413, false),
    ] {
        let proxy = start(config);
        let mut first = Client::connect(proxy.web());
        first.send("POST /first HTTP/1.1\r\nhost: a\r\ncontent-length: 10\r\n\r\n");
        if is_full {
            let before = origin.journal().len();
            wait_until("the first one", WAIT_TIMEOUT, || {
                origin.journal().len() > before || proxy.admin.pool("app").in_flight == 1
            });
        }
        for framing in ["content-length: 1000", "transfer-encoding: chunked"] {
            let mut client = Client::connect(proxy.web());
            let chunk = if framing.starts_with('t') { "3e8\r\n" } else { "" };
            client.send(format!(
                "POST /second HTTP/1.1\r\nhost: a\r\n{framing}\r\n\r\n{chunk}{smuggled}"
            ));
            let rejection = client.response("POST");
            assert_eq!((rejection.status, rejection.closes()), (status, true), "{framing}");
            client.send(smuggled.repeat(2));
            client.assert_closed();
        }
    }
    assert!(origin.journal().entries().iter().all(|entry| entry.path != "/smuggled"));
}

#[test]
fn rule_05_header_names_must_be_tokens() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    for byte in 0..=255_u8 {
        let mut client = Client::connect(proxy.web());
        let head = [b"GET / HTTP/1.1\r\nhost: a\r\nx", &[byte][..], b"y: z\r\n\r\n"].concat();
        client.send(head);
        let response = client.response("GET");
        let token = byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
        // A colon ends the name, and the value follows.
        let expected = if token || byte == b':' { 200 } else { 400 };
        assert_eq!(
            response.status,
            expected,
            "byte {byte:#04x}: {:?}",
            response.status_and_reason()
        );
    }
    for byte in 0..=255_u8 {
        let mut client = Client::connect(proxy.web());
        client.send([b"GET / HTTP/1.1\r\nhost: a\r\nx: y", &[byte][..], b"z\r\n\r\n"].concat());
        let control = byte < b' ' && byte != b'\t' || byte == 0x7f;
        assert_eq!(
            client.response("GET").status,
            if control { 400 } else { 200 },
            "byte {byte:#04x} in a value"
        );
    }
}

/// A byte from an attacker must not cost as much as twenty normal ones: many fields, many names in
/// `Connection`, many dots.
#[test]
#[ignore = "takes long"]
fn rule_08_cpu_cost_per_request_byte_is_bounded() {
    let origin = Origin::start("a");
    let when = "host = '*.a.example', path = '/a/*/c/**'";
    let proxy = start(Config::http().target(&origin).route(when, "pool = 'app'"));
    let honest = get("/a");
    let names: String = (0..32).map(|n| format!("n{n},")).collect();
    let fields: String = (0..90).map(|n| format!("n{n}: v\r\n")).collect();
    let costly = [
        format!(
            "GET / HTTP/1.1\r\nhost: a\r\nconnection: {}\r\n{fields}\r\n",
            names.trim_end_matches(',')
        ),
        get(&format!("/a{}", "/a/..".repeat(1_000))),
        get(&format!("/{}", "%61".repeat(2_000))),
        format!("GET /a/b/c/d HTTP/1.1\r\nhost: {}a.example\r\n\r\n", "x.".repeat(100)),
        get(&format!("/?{}", "a=b&".repeat(1_500))),
    ];
    let per_byte = |request: &str| {
        let mut client = Client::connect(proxy.web());
        let before = proxy.cpu_seconds();
        let rounds = 60_000 / request.len() + 20;
        for _ in 0..rounds {
            client.send(request);
            assert_eq!(client.response("GET").status, 200);
        }
        (proxy.cpu_seconds() - before) / (rounds * request.len()) as f64
    };
    // CPU time is measured in steps of 10 ms, so the normal request is averaged over many.
    let honest = (0..3).map(|_| per_byte(&honest)).fold(1e-9_f64, f64::max);
    for request in &costly {
        let cost = per_byte(request);
        println!("rule 8: {:.1} times an honest byte: {request:.40}", cost / honest);
        assert!(cost <= 20.0 * honest, "{cost} instead of {honest}: {request:.60}");
    }
}

#[test]
fn rule_14_lengths_at_integer_limits_do_not_overflow() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let liar = ScriptedServer::start(|call| {
        let mut wire = call.into_reader();
        if let Ok(head) = wire.head() {
            let length = head.word(1).trim_start_matches('/');
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\nabc");
            let _ = wire.stream().write_all(response.as_bytes());
        }
    });
    let lying = start(Config::http().target(&liar));
    let edges: [u128; 10] = [
        (1 << 31) - 1,
        1 << 31,
        (1 << 32) - 1,
        1 << 32,
        (1 << 62) - 1,
        1 << 62,
        (1 << 63) - 1,
        1 << 63,
        (1 << 64) - 1,
        1 << 64,
    ];
    for length in edges {
        let fits = length < 1 << 63;
        // As the length of a request: accepted, and reported as incomplete when the body does not
        // come.
        let mut client = Client::connect(proxy.web());
        client.send(format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\nabc"));
        client.half_close();
        let (bytes, _) = client.read_to_end();
        assert_eq!(
            bytes.starts_with(b"HTTP/1.1 400"),
            !fits,
            "{length}: {:?}",
            String::from_utf8_lossy(&bytes)
        );
        assert!(!bytes.starts_with(b"HTTP/1.1 2"), "{length}");
        // As the size of a chunk.
        let mut client = Client::connect(proxy.web());
        client.send(format!(
            "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n{length:x}\r\nabc"
        ));
        client.half_close();
        let (bytes, _) = client.read_to_end();
        assert_eq!(bytes.starts_with(b"HTTP/1.1 400"), !fits, "chunk of {length}");
        // As the length of a response that ends after three bytes.
        let mut client = Client::connect(lying.web());
        client.send(get(&format!("/{length}")));
        let (bytes, end) = if fits {
            client.read_to_end()
        } else {
            (client.response("GET").raw, ReadErrorKind::Closed)
        };
        let expected: &[u8] = if fits { b"HTTP/1.1 200" } else { b"HTTP/1.1 502" };
        assert!(
            bytes.starts_with(expected),
            "{length}, {end:?}: {:?}",
            String::from_utf8_lossy(&bytes)
        );
    }
    // The sum of two maxima: the rest of one chunk and the size of the next one.
    let max = format!("{:x}", i64::MAX);
    let mut client = Client::connect(proxy.web());
    client.send(format!(
        "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n{max}\r\nb"
    ));
    client.half_close();
    assert!(!client.read_to_end().0.starts_with(b"HTTP/1.1 2"));
    assert_eq!(proxy.admin.status().panics, 0);
    proxy.admin.assert_idle();
    Client::connect(proxy.web()).assert_usable();
}

#[test]
fn rule_14_body_limit_applies_to_the_sum_of_chunks() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin).listener("http.max_body_bytes = 100"));
    for sizes in
        [vec![100], vec![99, 1], vec![1; 100], vec![60, 60], vec![100, 1], vec![i64::MAX as usize]]
    {
        let mut client = Client::connect(proxy.web());
        let mut request =
            b"POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n".to_vec();
        for size in &sizes {
            let sent = vec![b'x'; (*size).min(200)];
            request.extend([format!("{size:x}\r\n").as_bytes(), &sent, b"\r\n"].concat());
        }
        request.extend(b"0\r\n\r\n");
        client.send(request);
        let total = sizes.iter().fold(0_usize, |sum, size| sum.saturating_add(*size));
        let expected = if total <= 100 { (200, "-") } else { (413, "body-too-large") };
        assert_eq!(client.response("POST").status_and_reason(), expected, "{sizes:?}");
    }
}

#[test]
fn rule_15_descriptor_exhaustion_does_not_stop_accept_loops() {
    need!("prlimit");
    let origin = Origin::start("a");
    let proxy = launch(Config::http().target(&origin)).wrap(&["prlimit", "--nofile=64:64"]).start();
    let addr = proxy.web();
    let mut early = Client::connect(addr);
    early.assert_usable();
    let held: Vec<Client> = (0..100).map(|_| Client::connect(addr)).collect();
    // Existing connections are served all the while, and waiting for descriptors takes almost no
    // CPU time.
    let begun = Instant::now();
    let before = proxy.cpu_seconds();
    while begun.elapsed() < Duration::from_millis(1_000) {
        early.assert_usable();
        std::thread::sleep(Duration::from_millis(50));
    }
    let busy = (proxy.cpu_seconds() - before) / begun.elapsed().as_secs_f64();
    println!("rule 15: {:.0} % of a CPU without descriptors", 100.0 * busy);
    assert!(busy < 0.5, "the accept loops spin: {:.0} % of a CPU", 100.0 * busy);
    drop(held);
    // And accepting resumes without help.
    let plan = LoadPlan { connections: 4, requests: Some(200), ..LoadPlan::default() };
    let client = Load::run(addr, plan);
    reconcile(&client, &[origin.journal()]).assert_all_succeeded("rule 15: descriptors are back");
    assert!(proxy.exited().is_none());
}

#[test]
fn rule_15_arbitrary_first_bytes_do_not_stop_accept_loops() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    for n in 0..300_u32 {
        let mut client = Client::connect(proxy.web());
        let noise: Vec<u8> = (0..n % 40).map(|i| (i.wrapping_mul(n) >> 2) as u8).collect();
        client.send(&noise);
        if n % 2 == 0 {
            client.reset();
        }
    }
    proxy.admin.assert_idle();
    let plan =
        LoadPlan { connections: 4, requests: Some(400), keep_alive: false, ..LoadPlan::default() };
    let client = Load::run(proxy.web(), plan);
    reconcile(&client, &[origin.journal()])
        .assert_all_succeeded("rule 15: after noise on 300 connections");
}
