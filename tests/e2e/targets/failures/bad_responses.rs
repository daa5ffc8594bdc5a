//! A response that cannot be used is explained wherever an operator looks.

use std::io::Write as _;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    Client, Config, Evenkeel, ExternalProcess, Origin, ReadyCheck, ScriptedServer, TempDir, TestCa,
    TlsTerminator, WAIT_TIMEOUT, need, reserve_port, wait_until,
};

use crate::process::helpers::{logged_problems, run_cli_on};
use crate::support::start;

const BARE_LINE_FEEDS: &[u8] = b"HTTP/1.1 200 OK\ncontent-length: 2\n\nhi";
const PADDED_CHUNK: &[u8] =
    b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2 \r\nhi\r\n0\r\n\r\n";
/// What an HTTP/2 server begins with.
const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
const STRICT: &str = "lenient = false";
const PROBED: &str = "health = { check = 'http', interval = '1h', timeout = '20s' }";

/// The output of a command, without the line breaks that wrapping adds.
fn unwrapped(proxy: &Evenkeel, args: &[&str]) -> String {
    let output = run_cli_on(proxy, args).expect_success();
    output.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn wait_logged(proxy: &Evenkeel, advice: &str) {
    wait_until(advice, WAIT_TIMEOUT, || {
        logged_problems(proxy).iter().any(|line| line.contains(advice))
    });
}

/// Sends one request, which must fail, and finds the advice in the API and in both logs.
#[track_caller]
fn assert_explained(target: &str, pool: &str, advice: &str) -> Evenkeel {
    let proxy = start(Config::http().target(target).pool(pool).access_log());
    let response = Client::connect(proxy.web()).get("/");
    assert_eq!(response.status, 502);
    let fault = proxy.admin.target("app", target).fault.unwrap_or_default();
    assert!(fault.contains(advice), "{advice}: {fault:?}");
    wait_until("the access log", WAIT_TIMEOUT, || !proxy.access_log().is_empty());
    assert_eq!(proxy.access_log()[0]["detail"], fault);
    wait_logged(&proxy, advice);
    proxy
}

#[track_caller]
fn assert_probe_explained(target: &str, pool: &str, advice: &str) {
    let proxy = start(Config::http().target(target).pool(pool).pool(PROBED));
    let probed = || proxy.admin.target("app", target);
    wait_until("the probe", WAIT_TIMEOUT, || probed().state == TargetState::Down);
    assert!(probed().fault.unwrap_or_default().contains(advice), "{advice}: {:?}", probed());
    wait_logged(&proxy, advice);
}

#[test]
fn bare_line_feeds_suggest_lenient_until_it_is_set() {
    let server = ScriptedServer::responding_with(BARE_LINE_FEEDS);
    let target = server.to_string();
    let advice = "bare line feeds (LF without CR); set `lenient = true`";
    let proxy = assert_explained(&target, STRICT, advice);
    for view in [&[][..], &["targets"], &["errors"], &["events"], &["slow"]] {
        let page = unwrapped(&proxy, &[&["status"], view].concat());
        assert!(page.contains(advice), "{view:?}: {page}");
    }
    proxy.reload(Config::http().target(&target).pool("lenient = true"));
    assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
    assert_eq!(proxy.admin.target("app", &target).fault, None);
}

#[test]
fn other_malformed_responses_and_protocols_are_named() {
    for (bytes, advice) in [
        (SETTINGS, "it uses HTTP/2; set `protocol = \"http2\"`"),
        (PADDED_CHUNK, "malformed chunk; `lenient = true`"),
        (b"SSH-2.0-OpenSSH_9.9\r\n", "does not begin with `HTTP/`"),
        (b"HTTP/1.1 OK\r\n\r\n", "its status line"),
    ] {
        let server = ScriptedServer::responding_with(bytes);
        assert_explained(&server.to_string(), STRICT, advice);
    }
}

#[test]
fn probes_give_the_same_advice() {
    for (bytes, advice) in [
        (BARE_LINE_FEEDS, "set `lenient = true`"),
        (PADDED_CHUNK, "`lenient = true`"),
        (SETTINGS, "set `protocol = \"http2\"`"),
    ] {
        let server = ScriptedServer::responding_with(bytes);
        assert_probe_explained(&server.to_string(), STRICT, advice);
    }
}

#[test]
fn a_passing_probe_clears_the_advice() {
    let server = ScriptedServer::responding_with(BARE_LINE_FEEDS);
    let config = || {
        Config::http()
            .target(&server)
            .pool("health = { check = 'http', interval = '1s', timeout = '1s' }")
    };
    let proxy = start(config().pool(STRICT));
    let fault = || proxy.admin.target("app", &server).fault;
    wait_until("the advice", WAIT_TIMEOUT, || fault().is_some());
    proxy.reload(config().pool("lenient = true"));
    wait_until("the advice to go", WAIT_TIMEOUT, || fault().is_none());
}

#[test]
fn a_tls_target_in_a_plain_pool_suggests_tls() {
    let origin = Origin::start("a");
    let issued = TestCa::new("Known").issue(&["127.0.0.1"]);
    let secure = TlsTerminator::start(origin.addr().clone(), &issued);
    assert_explained(&secure.addr().to_string(), "", "`tls = true`");
    assert_probe_explained(&secure.addr().to_string(), "", "`tls = true`");
}

/// OpenSSL sends no alert to a client that speaks plain HTTP.
#[test]
#[ignore = "needs openssl"]
fn openssl_in_a_plain_pool_suggests_tls() {
    need!("openssl");
    let dir = TempDir::new();
    let pem = dir.path().join("own.pem");
    TestCa::new("Known").issue(&["127.0.0.1"]).write(&pem);
    let port = reserve_port();
    let target = port.to_string();
    let args = ["s_server", "-accept", &target, "-cert", pem.to_str().unwrap(), "-www"];
    let _server =
        ExternalProcess::start("openssl", &args, &ReadyCheck::Accepts(port.addr().into()));
    assert_explained(&target, "", "`tls = true`");
    assert_probe_explained(&target, "", "`tls = true`");
}

#[test]
fn a_plain_target_in_a_tls_pool_suggests_removing_tls() {
    let responds = ScriptedServer::start(|mut call| {
        let _ = call.stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        let _ = std::io::copy(&mut call.stream, &mut std::io::sink());
    });
    let closes = ScriptedServer::start(drop);
    for server in [responds, closes] {
        assert_explained(&server.to_string(), "tls.verify = false", "remove `tls` from the pool");
        assert_probe_explained(&server.to_string(), "tls.verify = false", "remove `tls` from");
    }
}

#[test]
fn one_broken_page_does_not_flood_the_events() {
    let server = ScriptedServer::start(|call| {
        let is_broken = call.number % 2 == 0;
        let good = b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
        let mut wire = call.into_reader();
        if wire.head().is_ok() {
            let _ = wire.stream().write_all(if is_broken { BARE_LINE_FEEDS } else { good });
        }
    });
    let proxy = start(Config::http().target(&server).pool("passive = false").pool(STRICT));
    for status in [502, 200].repeat(10) {
        assert_eq!(Client::connect(proxy.web()).get("/").status, status);
    }
    proxy.admin.wait_event("the bad response", |event| event.reason == "bad-response");
    let events = proxy.admin.events();
    let reported = events.iter().filter(|event| event.reason == "bad-response").count() as u64;
    // At most one in ten seconds, which are counted in whole seconds.
    assert!(reported <= 1 + (proxy.admin.status().uptime_s + 1) / 9, "{events:?}");
}
