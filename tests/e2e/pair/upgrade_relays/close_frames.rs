//! A WebSocket that Evenkeel ends gets a close frame.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpListener;

use evenkeel_testkit::{Config, Evenkeel, WAIT_TIMEOUT, signal, wait_until};

use super::{
    GOING_AWAY, assert_echoes, assert_ends_with, config, connect, echo_server, frame, pattern,
    receive, request_upgrade, upgrade_request, websocket,
};
use crate::process::helpers::run_cli_on;
use crate::support::start;

#[test]
fn a_websocket_gets_a_close_frame_for_every_kind_of_end() {
    let target = echo_server();
    let stop = |proxy: &Evenkeel| proxy.signal(signal::SIGTERM);
    let remove_listener = |proxy: &Evenkeel| {
        proxy.reload(format!(
            "grace = '100ms'\n[listener.other]\nbind = '127.0.0.1:0'\nprotocol = 'tcp'\n\
             pool = 'app'\n[pool.app]\ntargets = ['{target}']\n\
             [access_log]\npath = '{{dir}}/access.log'"
        ));
    };
    let close = |proxy: &Evenkeel| {
        let id = &proxy.admin.connections()[0].id;
        run_cli_on(proxy, &["connection", "close", id]).expect_success();
    };
    type End<'a> = &'a dyn Fn(&Evenkeel);
    let cases: [(&str, End<'_>, &str); 4] = [
        ("1h", &stop, "draining"),
        ("1h", &remove_listener, "closed-by-admin"),
        ("1h", &close, "closed-by-admin"),
        ("300ms", &|_| {}, "idle-timeout"),
    ];
    for (idle_timeout, end, reason) in cases {
        let proxy =
            start(config(target).listener(format!("idle_timeout = '{idle_timeout}'")).access_log());
        let mut socket = websocket(connect(proxy.web()));
        if idle_timeout == "1h" {
            // Its payload is spliced, and looks like frame headers.
            let message = frame(&pattern(2 << 20));
            let mut writer = socket.try_clone().unwrap();
            std::thread::scope(|scope| {
                scope.spawn(|| writer.write_all(&message).unwrap());
                assert!(receive(&mut socket, message.len()) == message);
            });
        }
        end(&proxy);
        assert_ends_with(&mut socket, &GOING_AWAY);
        drop(socket);
        wait_until("the log line", WAIT_TIMEOUT, || !proxy.access_log().is_empty());
        assert_eq!(proxy.access_log()[0]["end"], reason);
    }
}

#[test]
fn a_websocket_that_streams_gets_whole_frames_and_then_the_close_frame() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = Config::http().target(server.local_addr().unwrap()).top_level("grace = '50ms'");
    let proxy = start(config);
    let message = frame(&[0x88; 100_003]);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let (mut target, _) = server.accept().unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.extend(receive(&mut target, 1));
            }
            let response = b"HTTP/1.1 101 Go\r\nconnection: upgrade\r\nupgrade: WebSocket\r\n\r\n";
            target.write_all(response).unwrap();
            // Each write ends inside a frame.
            let (first, rest) = message.split_at(5);
            let rotated = [rest, first].concat();
            target.write_all(first).unwrap();
            while target.write_all(&rotated).is_ok() {
                std::thread::sleep(std::time::Duration::from_millis(1));
            }
        });
        let mut socket = websocket(connect(proxy.web()));
        proxy.signal(signal::SIGTERM);
        while let start = receive(&mut socket, 4)
            && start != GOING_AWAY
        {
            assert!([start, receive(&mut socket, message.len() - 4)].concat() == message);
        }
        assert_ends_with(&mut socket, b"");
    });
}

#[test]
fn no_close_frame_is_added_to_another_protocol_inside_a_frame_or_after_a_close_frame() {
    let proxy = start(config(echo_server()));
    let mut other = connect(proxy.web());
    assert!(request_upgrade(&mut other, "tcp").starts_with("HTTP/1.1 101"));
    let mut inside = websocket(connect(proxy.web()));
    assert_echoes(&mut inside, &frame(b"hello")[..4]);
    // The first frame arrives together with the handshake.
    let mut closed = connect(proxy.web());
    closed.write_all(&[upgrade_request("websocket").as_bytes(), &[0x88, 0]].concat()).unwrap();
    let mut received = Vec::new();
    while !received.ends_with(b"\r\n\r\n\x88\0") {
        received.extend(receive(&mut closed, 1));
    }
    proxy.signal(signal::SIGTERM);
    assert_ends_with(&mut closed, b"");
    for mut stream in [other, inside] {
        assert_eq!(
            stream.read(&mut [0]).map_err(|error| error.kind()),
            Err(ErrorKind::ConnectionReset)
        );
    }
}
