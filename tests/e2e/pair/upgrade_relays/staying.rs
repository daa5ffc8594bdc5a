//! Connections that cannot move stay with the old process, for up to `upgrade_grace`.

use std::io::{Read, Write};
use std::time::{Duration, Instant};

use evenkeel_testkit::{
    Config, Evenkeel, Stream, TempDir, TestCa, TlsClient, WAIT_TIMEOUT, assert_timed_out,
    wait_until,
};

use super::{
    GOING_AWAY, assert_echoes, assert_ends_with, config, connect, echo_server, frame, websocket,
};
use crate::pair::helpers::{LONG_TIMEOUT, upgrade};
use crate::support::start;

/// Many times `grace`.
const PAST_GRACE: Duration = Duration::from_millis(1500);

/// Starts a balancer with TLS on `web`, and opens a WebSocket through it.
pub(super) fn start_with_tls_websocket(config: Config) -> (Evenkeel, impl Read + Write, TempDir) {
    let authority = TestCa::new("Test");
    let files = TempDir::new();
    authority.issue(&["a.test"]).write(&files.path().join("a.pem"));
    let proxy = start(config.listener(files.expand("tls = { certificates = '{dir}/a.pem' }")));
    let mut stream = Stream::connect(&proxy.web().into(), WAIT_TIMEOUT).unwrap();
    stream.set_deadline(Some(Instant::now() + LONG_TIMEOUT));
    let socket = websocket(TlsClient::trusting(&authority).connect(stream, "a.test").unwrap());
    (proxy, socket, files)
}

#[test]
fn a_tls_connection_outlasts_grace_in_the_old_process() {
    let (proxy, mut socket, _files) = start_with_tls_websocket(config(echo_server()));
    let _serving = upgrade(&proxy);
    std::thread::sleep(PAST_GRACE);
    assert_echoes(&mut socket, &frame(b"still here"));
    drop(socket);
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), Some(0));
}

#[test]
fn a_tls_websocket_gets_a_close_frame_after_upgrade_grace() {
    let config = config(echo_server()).top_level("upgrade_grace = '1s'");
    let (proxy, mut socket, _files) = start_with_tls_websocket(config);
    let begun = Instant::now();
    let _serving = upgrade(&proxy);
    assert_ends_with(&mut socket, &GOING_AWAY);
    assert_timed_out(begun, Duration::from_secs(1));
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), Some(3));
}

#[test]
fn a_connection_stays_if_the_new_configuration_lacks_its_listener() {
    let target = echo_server();
    let proxy = start(config(target));
    let mut stream = connect(proxy.listener_addr("tcp"));
    assert_echoes(&mut stream, b"before");
    proxy.write_config(Config::http().target(target));
    let _serving = upgrade(&proxy);
    std::thread::sleep(PAST_GRACE);
    assert_echoes(&mut stream, b"after");
    assert_eq!(proxy.admin.connections()[0].listener, "tcp");
    drop(stream);
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), Some(0));
}

#[test]
fn a_connection_through_an_agent_survives_upgrades_of_both_ends() {
    let proxy = start(
        (Config::tcp().top_level("grace = '100ms'").pool("discover = { agents = 'shop' }"))
            .append("[listener.agents]\nbind = '127.0.0.1:0'\nprotocol = 'tunnel'"),
    );
    let agent = start(format!(
        "grace = '100ms'\n[listener.shop]\nprotocol = 'tcp'\npool = 'app'\n\
         agent = {{ connect = 'http://{}' }}\n[pool.app]\ntargets = ['{}']",
        proxy.listener_addr("agents"),
        echo_server()
    ));
    wait_until("the agent", WAIT_TIMEOUT, || !proxy.admin.targets("app").is_empty());
    let mut stream = connect(proxy.web());
    assert_echoes(&mut stream, b"before");
    let _serving = [upgrade(&proxy), upgrade(&agent)];
    // Longer than an agent takes new streams from the old process.
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(8) {
        assert_echoes(&mut stream, b"after");
        std::thread::sleep(Duration::from_millis(200));
    }
    assert_echoes(&mut connect(proxy.web()), b"new");
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    assert_ends_with(&mut stream, b"");
    for old in [&proxy, &agent] {
        assert_eq!(old.wait_exit(LONG_TIMEOUT).code(), Some(0), "{}", old.stderr());
    }
}
