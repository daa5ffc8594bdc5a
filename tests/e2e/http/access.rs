//! Access control, and the access log.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use evenkeel_testkit::{
    Client, Config, Evenkeel, HangPoint, Load, LoadPlan, Origin, TempDir, Truncation, WAIT_TIMEOUT,
    WebSocket, get, reconcile, reserve_port, signal, wait_until,
};
use serde_json::Value;

use crate::support::{launch, start};

const LOG: &str = "[access_log]\npath = '{dir}/access.log'";

/// Waits for this many lines, each of which must be JSON.
#[track_caller]
fn log(proxy: &Evenkeel, lines: usize) -> Vec<Value> {
    wait_until(&format!("{lines} lines"), WAIT_TIMEOUT, || proxy.access_log().len() >= lines);
    proxy.access_log()
}

fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

#[test]
fn networks_are_allowed_and_denied() {
    let origin = Origin::start("a");
    for (rules, v4, v6) in [
        ("", true, true),
        ("allow = [\"127.0.0.0/8\"]", true, false),
        ("allow = [\"::1\"]", false, true),
        ("allow = [\"10.0.0.0/8\", \"2001:db8::/32\"]", false, false),
        ("allow = []", false, false),
        ("deny = [\"127.0.0.1\"]", false, true),
        ("deny = [\"::/0\"]", true, false),
        ("allow = [\"0.0.0.0/0\"]\ndeny = [\"127.0.0.0/8\"]", false, false),
        ("allow = [\"127.0.0.1\"]\ndeny = [\"10.0.0.0/8\"]", true, false),
    ] {
        let both = ["127.0.0.1:0", "[::1]:0"];
        let proxy = start(Config::http().bind(both).target(&origin).listener(rules));
        for addr in proxy.listener_addrs("web") {
            let admitted = if addr.is_ipv4() { v4 } else { v6 };
            let mut client = Client::connect(addr);
            client.send(get("/"));
            let response = client.response("GET");
            let expected = if admitted { (200, "-") } else { (403, "address-denied") };
            assert_eq!(response.status_and_reason(), expected, "{addr}, {rules:?}");
            if !admitted {
                client.assert_closed();
            }
        }
        let rejected = u64::from(!v4) + u64::from(!v6);
        assert_eq!(proxy.admin.connections_ended("address-denied"), rejected, "{rules:?}");
        proxy.admin.assert_idle();
    }
}

#[test]
fn rule_10_empty_allow_list_denies_all_clients() {
    let origin = Origin::start("a");
    let config = Config::http().target(&origin);
    let proxy = start(&config);
    Client::connect(proxy.web()).assert_usable();
    proxy.reload(config.listener("allow = []"));
    for _ in 0..10 {
        let mut client = Client::connect(proxy.web());
        client.send(get("/"));
        assert_eq!(client.response("GET").status_and_reason(), (403, "address-denied"));
    }
    assert_eq!(origin.journal().len(), 1);
}

#[test]
fn forwarded_headers_do_not_bypass_address_rules() {
    let origin = Origin::start("a");
    let trusting = Config::http().target(&origin).listener("http.trust_forwarded = true");
    let proxy = start(trusting.listener("allow = ['10.0.0.0/8']"));
    for claim in ["X-Forwarded-For: 10.0.0.1", "Forwarded: for=10.0.0.1", "X-Real-IP: 10.0.0.1"] {
        let mut client = Client::connect(proxy.web());
        client.send(format!("GET / HTTP/1.1\r\nhost: a\r\n{claim}\r\n\r\n"));
        assert_eq!(client.response("GET").status_and_reason(), (403, "address-denied"), "{claim}");
    }
    assert!(origin.journal().is_empty());
}

#[test]
fn access_log_records_request_details_and_timings() {
    let a = Origin::start("a");
    let closed_port = reserve_port();
    let targets = [closed_port.addr().to_string(), a.addr().to_string()];
    let proxy = start(Config::http().targets(&targets).access_log());
    let mut client = Client::connect(proxy.web());
    a.once(|b| b.delay_head = Duration::from_millis(50));
    let begun = unix_seconds();
    client.send(
        "POST /p?q=1 HTTP/1.1\r\nhost: a.example\r\nx-answer-bytes: 5000\r\ncontent-length: 3\r\n\r\nabc",
    );
    assert_eq!(client.response("POST").status, 200);
    let line = &log(&proxy, 1)[0];
    for (name, expected) in [
        ("protocol", Value::from("http")),
        ("listener", "web".into()),
        ("route", Value::Null),
        ("pool", "app".into()),
        ("target", targets[1].as_str().into()),
        ("method", "POST".into()),
        ("host", "a.example".into()),
        ("path", "/p?q=1".into()),
        ("status", 200.into()),
        ("attempts", 2.into()),
        ("reused", 0.into()),
        ("end", "finished".into()),
    ] {
        assert_eq!(line[name], expected, "{name} in {line}");
    }
    let number = |name: &str| line[name].as_u64().unwrap_or_else(|| panic!("{name} in {line}"));
    assert!(line["client"].as_str().unwrap().starts_with("127.0.0.1:"), "{line}");
    assert!(!line["connection"].as_str().unwrap().is_empty(), "{line}");
    let time = line["time"].as_str().unwrap();
    assert!(time.len() == 24 && time.starts_with("20") && time.ends_with('Z'), "{line}");
    // Parsed by `date`, which shares no calendar code with the proxy.
    let read = Command::new("date").args(["-u", "-d", time, "+%s"]).output().unwrap();
    let logged: u64 = String::from_utf8_lossy(&read.stdout).trim().parse().expect(time);
    assert!((begun - 60..unix_seconds() + 60).contains(&logged), "{line}");
    assert!(
        number("first_byte_us") >= 50_000 && number("total_us") >= number("first_byte_us"),
        "{line}"
    );
    // The target's own time is separate from the time it took to reach it.
    assert!(number("queue_us") <= number("connect_us"), "{line}");
    assert!(number("connect_us") + 50_000 <= number("first_byte_us"), "{line}");
    assert!(number("bytes_in") > 3 && number("bytes_out") > 5_000, "{line}");
}

#[test]
fn access_log_records_the_termination_reason() {
    let origin = Origin::start("a");
    // One worker, so that the lines are in the order of the requests.
    let proxy =
        start(Config::http().target(&origin).pool("retry.attempts = 0").access_log().workers(1));
    let addr = proxy.web();
    let big = "GET /big HTTP/1.1\r\nhost: a\r\nx-answer-bytes: 50000000\r\n\r\n";
    // 1. Success, on a new connection and on a kept one.
    let mut client = Client::connect(addr);
    client.assert_usable();
    client.assert_usable();
    // 2. The target closed in the middle of its response; 3. before its first byte.
    origin.once(|b| b.cut = Some(Truncation { after_bytes: 1_000_000, reset: false }));
    client.send(big);
    client.try_response("GET").expect_err("a part");
    origin.once(|b| b.cut = Some(Truncation { after_bytes: 0, reset: false }));
    let mut client = Client::connect(addr);
    assert_eq!(client.get("/cut").status, 502);
    // 4. The client disappeared in the middle.
    client.send(big);
    client.reader().read_some().unwrap();
    client.reset();
    // 5. The connection was upgraded, and then closed by the client.
    let socket = WebSocket::connect(addr, "/ws", WAIT_TIMEOUT).unwrap();
    socket.close().unwrap();
    // 6. Not a valid request.
    let mut client = Client::connect(addr);
    client.send("nonsense\r\n\r\n");
    client.response("GET");
    let lines = log(&proxy, 7);
    let ends: Vec<(&Value, &Value)> =
        lines.iter().map(|line| (&line["status"], &line["end"])).collect();
    let is_logged = |status: u64, reason: &str| {
        ends.iter()
            .filter(|(s, end)| s.as_u64() == Some(status) && end.as_str() == Some(reason))
            .count()
    };
    assert_eq!(is_logged(200, "finished"), 2, "{ends:?}");
    assert_eq!(is_logged(200, "target-closed-early"), 1, "{ends:?}");
    assert_eq!(is_logged(502, "target-closed-early"), 1, "{ends:?}");
    assert_eq!(is_logged(200, "client-reset"), 1, "{ends:?}");
    let switched = lines.iter().find(|line| line["status"] == 101).expect("the WebSocket");
    assert!(
        ["target-closed", "client-closed", "finished"].contains(&switched["end"].as_str().unwrap()),
        "{switched}"
    );
    assert_eq!(is_logged(400, "bad-request-line"), 1, "{ends:?}");
    let reused: Vec<&Value> = lines[..2].iter().map(|line| &line["reused"]).collect();
    assert_eq!(reused, [&Value::from(0), &Value::from(1)]);
    // However a request ended, if it was sent to a target, its line names that target.
    let target = Value::from(origin.addr().to_string());
    let unnamed: Vec<_> =
        lines.iter().filter(|l| l["status"] != 400 && l["target"] != target).collect();
    assert!(unnamed.is_empty(), "{unnamed:?}");
}

#[test]
fn access_log_escapes_hostile_text() {
    let origin = Origin::start("a");
    let hostile = [
        ("GET", r#"/a"b"#),
        ("GET", r#"/?x=","status":200,"y":""#),
        ("GET", "/%0d%0a{\"forged\":1}"),
        ("GET", "/?q=\\\"\\\\"),
        ("GET", "/?a={}[]:,'`|^"),
        ("!#$%&'*+-.^_`|~", "/"),
    ];
    for format in ["json", "text"] {
        let proxy =
            start(Config::http().target(&origin).append(format!("{LOG}\nformat = '{format}'")));
        let raw_log = || fs::read_to_string(proxy.dir().join("access.log")).unwrap_or_default();
        let mut client = Client::connect(proxy.web());
        for (method, target) in hostile {
            client
                .send(format!("{method} {target} HTTP/1.1\r\nhost: a\r\nuser-agent: \"\\\r\n\r\n"));
            assert_eq!(client.response(method).status, 200, "{target:?}");
        }
        wait_until("the lines", WAIT_TIMEOUT, || raw_log().matches('\n').count() >= hostile.len());
        let text = raw_log();
        assert_eq!(text.lines().count(), hostile.len(), "{text}");
        assert!(text.bytes().all(|byte| byte == b'\n' || !byte.is_ascii_control()), "{text:?}");
        if format == "json" {
            for (line, (method, target)) in text.lines().zip(hostile) {
                let line: Value = serde_json::from_str(line).expect(line);
                assert_eq!((&line["method"], &line["status"]), (&method.into(), &200.into()));
                let query = target.split_once('?').map_or("", |(_, q)| q);
                let logged = line["path"].as_str().unwrap();
                assert!(logged.ends_with(query), "{logged} of {target}");
                assert_eq!(line.get("forged"), None);
            }
        } else {
            assert!(
                text.lines()
                    .all(|line| line.starts_with("time=") && line.matches(" end=").count() == 1)
            );
        }
    }
}

#[test]
fn access_log_defaults_to_stdout() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin).append("[access_log]\nformat = 'text'"));
    Client::connect(proxy.web()).assert_usable();
    let line = proxy.wait_stdout("path=/again", WAIT_TIMEOUT).expect("a line");
    assert!(line.contains(" status=200 ") && line.contains(" listener=web "), "{line}");
}

#[test]
fn access_log_has_one_line_per_request() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(Config::http().target(&a).target(&b).access_log());
    let plan = LoadPlan { connections: 4, requests: Some(3_000), ..LoadPlan::default() };
    // The four connections share the requests, so no response is sent before each has taken some.
    for origin in [&a, &b] {
        origin.set(|behaviour| behaviour.hang = Some(HangPoint::Respond));
    }
    let load = Load::start(proxy.web(), plan);
    wait_until("all four to connect", WAIT_TIMEOUT, || proxy.admin.listener("web").open == 4);
    [&a, &b].into_iter().for_each(Origin::reset_behaviour);
    let client = load.finish();
    reconcile(&client, &[a.journal(), b.journal()]).assert_all_succeeded("the access log is on");
    let lines = log(&proxy, 3_000);
    assert_eq!(lines.len(), 3_000);
    let connections: BTreeSet<String> =
        lines.iter().map(|line| line["connection"].to_string()).collect();
    assert_eq!(connections.len(), 4);
    assert_eq!(proxy.admin.status().access_log_dropped, 0);
}

#[test]
#[ignore = "takes long"]
fn f40_stalled_log_reader_never_blocks_requests() {
    let origin = Origin::start("a");
    let dir = TempDir::new();
    let pipe = dir.path().join("log.pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().is_ok_and(|status| status.success()));
    // Opened for both directions, so that opening does not block; then never read.
    let _reader = OpenOptions::new().read(true).write(true).open(&pipe).unwrap();
    let path = "/x".repeat(4_000);
    origin.set(|b| b.keep_heads = false);
    let config = Config::http().target(&origin).append("[access_log]").top_level("grace = '1h'");
    let redirected = format!("exec \"$@\" > {}", pipe.display());
    let proxy = launch(config).wrap(&["sh", "-c", &redirected, "sh"]).start();
    // Each line has eight kilobytes: far more in total than the pipe and the queue in front of it
    // can hold.
    let plan = LoadPlan { connections: 4, requests: Some(6_000), path, ..LoadPlan::default() };
    let client = Load::run(proxy.web(), plan);
    // No request waits for the log's stalled reader.
    reconcile(&client, &[origin.journal()]).assert_all_succeeded("F40: the log's reader stalls");
    // The proxy reports how many lines it dropped, and still shuts down on request.
    let dropped = proxy.admin.status().access_log_dropped;
    println!("F40: {dropped} lines dropped");
    assert!(dropped > 0, "nothing was ever held up");
    proxy.signal(signal::SIGTERM);
    assert!(proxy.wait_exit(WAIT_TIMEOUT).success());
}

#[test]
fn f40_full_disk_drops_log_lines_but_no_requests() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin).append("[access_log]\npath = '/dev/full'"));
    let plan = LoadPlan { connections: 4, requests: Some(1_000), ..LoadPlan::default() };
    let client = Load::run(proxy.web(), plan);
    reconcile(&client, &[origin.journal()]).assert_all_succeeded("F40: the log's disk is full");
}
