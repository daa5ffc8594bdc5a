//! Relays between two plain sockets move to the new process.

use std::io::{ErrorKind, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use evenkeel_test_size::test_size;
use evenkeel_testkit::{Evenkeel, NewProcess, WAIT_TIMEOUT, wait_until};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{
    GOING_AWAY, assert_echoes, assert_ends_with, config, connect, echo_server, frame, pattern,
    request_upgrade, upgrade_request, websocket,
};
use crate::pair::helpers::{LONG_TIMEOUT, upgrade};
use crate::process::helpers::run_cli_on;
use crate::support::start;

/// Upgrades this many times, and waits for each old process to exit.
fn upgrade_until_gone(proxy: &Evenkeel, times: usize, between: impl Fn()) -> NewProcess {
    let mut serving = upgrade(proxy);
    assert_eq!(proxy.wait_exit(LONG_TIMEOUT).code(), Some(0), "{}", proxy.stderr());
    for _ in 1..times {
        between();
        let old = std::mem::replace(&mut serving, upgrade(proxy));
        wait_until("the old process to exit", LONG_TIMEOUT, || !old.is_running());
    }
    serving
}

#[derive(Default)]
struct Traffic {
    messages: AtomicU64,
    bytes: AtomicU64,
    is_over: AtomicBool,
}

/// Sends messages and checks their echoes. Returns the connection, which is still open.
async fn talk(stream: TcpStream, message_bytes: usize, traffic: Arc<Traffic>) -> TcpStream {
    stream.set_nonblocking(true).unwrap();
    let mut stream = tokio::net::TcpStream::from_std(stream).unwrap();
    let mut message = frame(&pattern(message_bytes));
    let mut echo = message.clone();
    let port = stream.local_addr().unwrap().port();
    for number in u64::from(port) << 32.. {
        let is_last = traffic.is_over.load(Relaxed);
        *message.last_chunk_mut().unwrap() = number.to_be_bytes();
        let (mut from, mut to) = stream.split();
        let exchange =
            async { tokio::try_join!(to.write_all(&message), from.read_exact(&mut echo)) };
        tokio::time::timeout(LONG_TIMEOUT, exchange).await.unwrap().unwrap();
        assert!(echo == message, "message {number:x}");
        traffic.messages.fetch_add(1, Relaxed);
        traffic.bytes.fetch_add(message.len() as u64, Relaxed);
        if is_last {
            break;
        }
        tokio::time::sleep(Duration::from_millis(200 + u64::from(port % 100))).await;
    }
    stream.into_std().unwrap()
}

#[test]
#[ignore = "takes long"]
fn f22_upgrades_under_a_thousand_busy_connections_lose_no_byte() {
    const CONNECTIONS: u64 = 1000;
    evenkeel_net::raise_descriptor_limit().unwrap();
    let proxy = start(config(echo_server()).workers(2));
    let [tcp, web] = ["tcp", "web"].map(|name| proxy.listener_addr(name));
    let streams: Vec<_> = (0..CONNECTIONS)
        .map(|number| if number % 2 == 0 { connect(tcp) } else { websocket(connect(web)) })
        .collect();
    let traffic = Arc::new(Traffic::default());
    let shared = Arc::clone(&traffic);
    let clients = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut tasks = tokio::task::JoinSet::new();
            for (number, stream) in streams.into_iter().enumerate() {
                // Some send so much that their relays splice.
                let message_bytes = if number < 10 { 1 << 20 } else { 8 + number };
                tasks.spawn(talk(stream, message_bytes, Arc::clone(&shared)));
            }
            tasks.join_all().await
        })
    });
    let wait_for_messages = || {
        let before = traffic.messages.load(Relaxed);
        wait_until("messages", LONG_TIMEOUT, || {
            traffic.messages.load(Relaxed) > before + CONNECTIONS || clients.is_finished()
        });
    };
    wait_for_messages();
    let _serving = upgrade_until_gone(&proxy, test_size(3, 10), wait_for_messages);
    traffic.is_over.store(true, Relaxed);
    let _streams = clients.join().unwrap_or_else(|_| panic!("{}", proxy.stderr()));

    let handshakes = CONNECTIONS / 2 * upgrade_request("websocket").len() as u64;
    let bytes_in = traffic.bytes.load(Relaxed) + handshakes;
    wait_until("every byte to be counted once", WAIT_TIMEOUT, || {
        proxy.admin.listeners().iter().map(|listener| listener.bytes_in).sum::<u64>() == bytes_in
    });
    for listener in proxy.admin.listeners() {
        assert_eq!((listener.accepted, listener.open), (CONNECTIONS / 2, CONNECTIONS / 2));
        assert_eq!(listener.connections_ended.values().sum::<u64>(), 0);
    }
    let target = &proxy.admin.targets("app")[0];
    assert_eq!((target.requests, target.in_flight), (CONNECTIONS, CONNECTIONS));
}

/// Writes until every buffer on the way to the echo server and back is full. Returns how many of
/// the bytes were taken.
fn fill(stream: &mut TcpStream, bytes: &[u8]) -> usize {
    stream.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
    let mut written = 0;
    loop {
        match stream.write(&bytes[written..]) {
            Ok(0) => panic!("the buffers have taken all {written} bytes"),
            Ok(more) => written += more,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return written,
            Err(error) => panic!("{error}"),
        }
    }
}

#[test]
fn stalled_and_half_closed_relays_move_with_their_buffered_bytes() {
    let proxy = start(config(echo_server()));
    let bytes = frame(&pattern(96 << 20));
    let streams = [connect(proxy.listener_addr("tcp")), websocket(connect(proxy.web()))];
    let mut stalled = streams.map(|mut stream| (fill(&mut stream, &bytes), stream));
    // The end of this one waits behind its data.
    stalled[0].1.shutdown(Shutdown::Write).unwrap();
    let _serving = upgrade_until_gone(&proxy, 2, || {});
    stalled[1].1.shutdown(Shutdown::Write).unwrap();
    for (written, stream) in &mut stalled {
        assert_ends_with(stream, &bytes[..*written]);
    }
}

#[test]
fn a_relay_whose_client_has_finished_sending_still_gets_its_response() {
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = start(config(server.local_addr().unwrap()).access_log());
    let mut client = connect(proxy.listener_addr("tcp"));
    client.write_all(b"question").and(client.shutdown(Shutdown::Write)).unwrap();
    let (mut target, _) = server.accept().unwrap();
    assert_ends_with(&mut target, b"question");
    let _serving = upgrade_until_gone(&proxy, 1, || {});
    target.write_all(b"answer").and(target.shutdown(Shutdown::Write)).unwrap();
    assert_ends_with(&mut client, b"answer");
    wait_until("the log line", WAIT_TIMEOUT, || !proxy.access_log().is_empty());
    assert_eq!(proxy.access_log()[0]["end"], "client-closed");
}

#[test]
fn a_moved_connection_keeps_its_id_and_is_logged_once_as_if_it_had_not_moved() {
    let fields = "fields = ['user_agent', 'proxy', 'unique_id']\nheaders = ['x-tenant']";
    let config = (config(echo_server())
        .listener("proxy_protocol = 'require'\ntrusted = ['127.0.0.1']"))
    .route("path = '/chat'", "name = 'chat'\npool = 'app'")
    .access_log()
    .append(fields);
    let proxy = start(config);
    let open = || {
        let mut behind_proxy = connect(proxy.web());
        behind_proxy.write_all(b"PROXY TCP4 192.0.2.7 192.0.2.1 4711 80\r\n").unwrap();
        let mut streams = [connect(proxy.listener_addr("tcp")), websocket(behind_proxy)];
        streams.iter_mut().for_each(|stream| assert_echoes(stream, &frame(b"before")));
        streams
    };
    let finish = |streams: [TcpStream; 2]| {
        for mut stream in streams {
            let logged = proxy.access_log().len();
            assert_echoes(&mut stream, &frame(b"after"));
            stream.shutdown(Shutdown::Write).unwrap();
            assert_ends_with(&mut stream, b"");
            wait_until("the log line", WAIT_TIMEOUT, || proxy.access_log().len() > logged);
        }
    };
    finish(open());
    let moving = open();
    let opened = std::time::Instant::now();
    let listed = || {
        let all = proxy.admin.connections().into_iter();
        all.map(|one| (one.id, one.client, one.target, one.requests)).collect::<Vec<_>>()
    };
    let before = listed();
    let _serving = upgrade_until_gone(&proxy, 2, || {});
    assert_eq!(listed(), before);
    let age = opened.elapsed();
    finish(moving);

    let lines = proxy.access_log();
    assert_eq!(lines.len(), 4, "{lines:?}");
    let prefix =
        |line: &Value| line["unique_id"].as_str().unwrap().split('-').next().map(str::to_owned);
    for (stayed, moved) in lines[..2].iter().zip(&lines[2..]) {
        assert!(
            before
                .iter()
                .any(|(id, client, ..)| moved["connection"] == *id && moved["client"] == *client)
        );
        assert!(u128::from(moved["total_us"].as_u64().unwrap()) >= age.as_micros() / 2, "{moved}");
        assert_eq!(prefix(moved), prefix(stayed));
        assert_eq!(comparable(moved), comparable(stayed));
    }
    let expected = json!(["192.0.2.7:4711", "chat", "/chat?room=1", "blue", 101]);
    let keys = ["client", "route", "path", "header_x_tenant", "status"];
    assert_eq!(json!(keys.map(|key| &lines[3][key])), expected);
    assert_eq!(proxy.admin.requests_ended("client-closed"), 2);
}

/// A log line in which times, ports and IDs only show whether they are there.
fn comparable(line: &Value) -> Value {
    let mut line = line.clone();
    for (key, value) in line.as_object_mut().unwrap() {
        let varies = ["time", "connection", "client", "proxy", "unique_id"];
        if key.ends_with("_us") || varies.contains(&key.as_str()) {
            *value = value.is_null().into();
        }
    }
    line
}

#[test]
fn a_moved_websocket_counts_towards_the_limits_of_its_target_and_route() {
    let target = echo_server();
    let limited = |pool: &str, route: &str| {
        let pool = format!("{pool}\nlimits.pending = 0");
        config(target)
            .route("path = '/chat'", format!("pool = 'chat'\n{route}"))
            .append(format!("[pool.chat]\n{pool}"))
    };
    for (config, reason) in [
        (
            limited(&format!("targets = [{{ address = '{target}', max_connections = 1 }}]"), ""),
            "queue-full",
        ),
        (limited(&format!("targets = ['{target}']\nlimits.connections = 1"), ""), "queue-full"),
        (limited(&format!("targets = ['{target}']"), "max_requests = 1"), "route-full"),
    ] {
        let proxy = start(config);
        let mut moved = websocket(connect(proxy.web()));
        assert_echoes(&mut moved, &frame(b"hello"));
        let _serving = upgrade_until_gone(&proxy, 1, || {});
        let response = || request_upgrade(&mut connect(proxy.web()), "websocket");
        assert!(response().contains(reason), "{reason}: {}", response());
        drop(moved);
        wait_until("the permit", WAIT_TIMEOUT, || response().starts_with("HTTP/1.1 101"));
    }
}

#[test]
fn as_in_a_reload_a_connection_outlives_its_target_and_rules_against_others() {
    let target = echo_server();
    let proxy = start(config(target).access_log());
    let mut streams = [connect(proxy.listener_addr("tcp")), websocket(connect(proxy.web()))];
    streams.iter_mut().for_each(|stream| assert_echoes(stream, &frame(b"before")));
    proxy.write_config(config(echo_server()).listener("deny = ['192.0.2.0/24']").access_log());
    let _serving = upgrade_until_gone(&proxy, 2, || {});
    streams.iter_mut().for_each(|stream| assert_echoes(stream, &frame(b"after")));
    drop(streams);
    wait_until("the log lines", WAIT_TIMEOUT, || proxy.access_log().len() == 2);
    for line in proxy.access_log() {
        assert_eq!((&line["pool"], &line["target"]), (&json!("app"), &json!(target.to_string())));
    }
}

#[test]
fn a_websocket_that_moves_inside_a_frame_header_is_closed_between_frames() {
    let proxy = start(config(echo_server()));
    let mut socket = websocket(connect(proxy.web()));
    let message = frame(&[0x88; 300]);
    assert_echoes(&mut socket, &message[..3]);
    let _serving = upgrade_until_gone(&proxy, 1, || {});
    assert_echoes(&mut socket, &message[3..]);
    run_cli_on(&proxy, &["connection", "close", &proxy.admin.connections()[0].id]).expect_success();
    assert_ends_with(&mut socket, &GOING_AWAY);
}
