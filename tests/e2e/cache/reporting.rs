//! The cache says why.

use evenkeel_testkit::{ChildProcess, command};

use super::*;
use crate::support::binary;

#[test]
fn the_header_the_log_tail_and_explain_say_why_a_response_was_not_stored() {
    let app = app();
    let proxy = start(config(&app, "cache.max_bytes = 100").access_log());
    let mut program = command(binary());
    program.args(["tail", "--api", &proxy.admin.addr().to_string()]);
    let tail = ChildProcess::spawn(program).unwrap();
    tail.wait_stderr("watching", WAIT_TIMEOUT).unwrap();

    let cases: [(&str, &[&str]); 11] = [
        ("no-lifetime", &[]),
        ("no-cache", &["re-cache-control: no-cache"]),
        ("no-store", &[FRESH, "re-cache-control: no-store"]),
        ("private", &["re-cache-control: max-age=9; Private"]),
        ("set-cookie", &[FRESH, "x-field: set-cookie: a=1"]),
        ("credentials", &[FRESH, "authorization: Bearer a"]),
        ("vary", &[FRESH, "re-vary: a, *"]),
        ("status", &[FRESH, "x-status: 429"]),
        ("too-large", &[FRESH, "x-bytes: 101"]),
        ("stream", &[FRESH, "re-content-type: text/event-stream"]),
        ("accel-redirect", &[FRESH, "re-x-accel-redirect: /a"]),
    ];
    for (detail, fields) in cases {
        for _ in 0..2 {
            assert_eq!(
                status(&get(&proxy, &format!("/{detail}"), fields)),
                format!("fwd=uri-miss; detail={detail}")
            );
        }
        assert!(
            tail.wait_stdout(&format!("cache miss ({detail})"), WAIT_TIMEOUT).is_some(),
            "{}",
            tail.stdout()
        );
    }

    wait_until("the log", WAIT_TIMEOUT, || proxy.access_log().len() == 2 * cases.len());
    for line in proxy.access_log() {
        assert_eq!(line["cache_detail"], line["path"].as_str().unwrap()[1..]);
        assert!(
            line["cache"] == "miss" && line["target"] == app.to_string() && line["attempts"] == 1,
            "{line}"
        );
    }

    let host = format!("host: {}", proxy.web());
    for (field, text) in [
        ("re-cache-control: private", "was not stored (private)"),
        (FRESH, "is stored, and fresh for"),
    ] {
        get(&proxy, "/", &[&host, field]);
        let printed =
            run_cli_on(&proxy, &["explain", "--live", &format!("http://{}/", proxy.web())]).stdout;
        assert!(printed.contains(text), "{printed}");
    }
}

#[test]
fn each_request_is_counted_once() {
    let app = app();
    let proxy = start(config(&app, "cache.ttl = '1h'"));
    assert_eq!(proxy.admin.status().cache, None);
    for _ in 0..4 {
        get(&proxy, "/", &[]);
    }
    assert_eq!(
        status(&send(&proxy, "DELETE /other", &[]).response("DELETE")),
        "fwd=method; detail=method"
    );

    let count = |result| {
        proxy.admin.metric("evenkeel_cache_requests_total", &[&format!("result=\"{result}\"")])
    };
    assert_eq!(["hit", "miss", "bypass"].map(count), [3.0, 1.0, 1.0]);
    let usage = proxy.admin.status().cache.unwrap();
    assert_eq!((usage.requests, usage.hits), (5, 3));

    proxy.admin.assert_idle();
    assert_eq!(proxy.admin.requests_ended("finished"), 5);
}
