//! The relay over real sockets: every byte, both ends, both kinds of socket, copied and spliced.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

use evenkeel_types::Reason;

use crate::rt;
use crate::{BufferPool, RelayDirection, RelayTimeouts, Socket, Stream, relay};

/// A connected pair: a blocking end for the test, and a non-blocking one for the relay.
fn pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let far = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (near, _) = listener.accept().unwrap();
    near.set_nonblocking(true).unwrap();
    (far, near)
}

/// How a relay ended.
struct RelayOutcome {
    reason: Reason,
    to_target: u64,
    to_client: u64,
}

fn stream(socket: TcpStream) -> Stream {
    Socket::new(socket.into()).unwrap().into()
}

fn run(client: TcpStream, target: TcpStream, idle: Option<Duration>) -> RelayOutcome {
    run_with(client, target, RelayTimeouts { idle, ..RelayTimeouts::default() })
}

fn run_with(client: TcpStream, target: TcpStream, timeout: RelayTimeouts) -> RelayOutcome {
    rt::run_worker(async {
        let client = stream(client);
        let target = stream(target);
        let buffers = BufferPool::default();
        let up = RelayDirection::new(&buffers, buffers.buffer(), None, true);
        let down = RelayDirection::new(&buffers, buffers.buffer(), None, true);
        let mut reported = (0, 0);
        let reason = relay(&client, &target, up, down, timeout, || {
            reported = (target.sent(), client.sent());
        })
        .await;
        let end = RelayOutcome { reason, to_target: target.sent(), to_client: client.sent() };
        assert_eq!(
            reported,
            (end.to_target, end.to_client),
            "whoever hears of progress knows every byte"
        );
        assert_eq!((client.received(), target.received()), reported, "what came went on");
        end
    })
    .unwrap()
}

fn pattern(len: usize) -> Vec<u8> {
    let mut random = evenkeel_types::SplitMix64::new(len as u64);
    (0..len).map(|_| random.next_u64() as u8).collect()
}

fn exchange(len: usize) -> RelayOutcome {
    let (mut client, near_client) = pair();
    let (mut target, near_target) = pair();
    let relay = std::thread::spawn(move || run(near_client, near_target, None));
    let sent = pattern(len);
    let expected = sent.clone();
    let mut sender = client.try_clone().unwrap();
    let writer = std::thread::spawn(move || {
        sender.write_all(&sent).unwrap();
        sender.shutdown(Shutdown::Write).unwrap();
    });
    let mut got = Vec::new();
    target.read_to_end(&mut got).unwrap();
    assert!(got == expected, "{} of {len} bytes came", got.len());
    // The client has finished sending, but still gets the whole response.
    target.write_all(&got).unwrap();
    drop(target);
    let mut back = Vec::new();
    client.read_to_end(&mut back).unwrap();
    assert!(back == expected);
    writer.join().unwrap();
    relay.join().unwrap()
}

#[test]
fn every_byte_arrives_at_every_size_and_half_close_is_passed_on() {
    for len in [0, 1, 16 * 1024, 16 * 1024 + 1, 300_000, 5_000_000] {
        let end = exchange(len);
        assert_eq!((end.to_target, end.to_client), (len as u64, len as u64));
        assert_eq!(end.reason, Reason::ClientClosed);
    }
}

#[test]
fn a_reset_is_passed_on_as_a_reset() {
    let (client, near_client) = pair();
    let (mut target, near_target) = pair();
    socket2::SockRef::from(&client).set_linger(Some(Duration::ZERO)).unwrap();
    let relay = std::thread::spawn(move || run(near_client, near_target, None));
    drop(client);
    let error = target.read(&mut [0; 1]).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    assert_eq!(relay.join().unwrap().reason, Reason::ClientReset);
}

#[test]
fn idle_relay_times_out() {
    let (_client, near_client) = pair();
    let (_target, near_target) = pair();
    let started = std::time::Instant::now();
    let end = run(near_client, near_target, Some(Duration::from_millis(50)));
    assert_eq!(end.reason, Reason::IdleTimeout);
    assert!(started.elapsed() >= Duration::from_millis(50));
}

#[test]
fn a_quiet_relay_is_probed_and_stays_open_unless_it_has_never_carried_data() {
    const IDLE: Duration = Duration::from_millis(20);
    let timeout = |probed_idle| RelayTimeouts {
        idle: Some(IDLE),
        probed_idle: Some(probed_idle),
        abort_on_close: false,
    };

    let (_client, near_client) = pair();
    let (_target, near_target) = pair();
    let end = run_with(near_client, near_target, timeout(Duration::from_hours(1)));
    assert_eq!(end.reason, Reason::IdleTimeout);

    let (mut client, near_client) = pair();
    let (_target, near_target) = pair();
    let sockets = [&near_client, &near_target].map(|socket| socket.try_clone().unwrap());
    client.write_all(b"query").unwrap();
    let started = std::time::Instant::now();
    let end = run_with(near_client, near_target, timeout(10 * IDLE));
    assert_eq!(end.reason, Reason::IdleTimeout);
    assert!(started.elapsed() >= 11 * IDLE);
    for socket in sockets {
        let time = rustix::net::sockopt::tcp_keepidle(&socket).unwrap();
        assert_eq!(time, crate::Probing::Regular.times().0);
    }
}

#[test]
fn a_limited_direction_takes_no_byte_beyond_its_limit() {
    for (len, limit) in [(1000usize, 10u64), (500_000, 400_000), (500_000, 499_999)] {
        let (mut client, near_client) = pair();
        let (mut target, near_target) = pair();
        let sent = pattern(len);
        let expected = sent[..limit as usize].to_vec();
        let writer = std::thread::spawn(move || {
            client.write_all(&sent).unwrap();
            client
        });
        // Kept open, so that closing does not reset the connection because of unread data.
        let held = near_client.try_clone().unwrap();
        let relay = std::thread::spawn(move || {
            rt::run_worker(async move {
                let from = stream(near_client);
                let to = stream(near_target);
                let buffers = BufferPool::default();
                let mut one = RelayDirection::new(&buffers, buffers.buffer(), Some(limit), true);
                std::future::poll_fn(|cx| one.poll(cx, &from, &to)).await.unwrap();
                (one.moved(), one.missing())
            })
            .unwrap()
        });
        let mut got = Vec::new();
        target.read_to_end(&mut got).unwrap();
        assert!(got == expected, "{} of {limit}", got.len());
        let (moved, missing) = relay.join().unwrap();
        drop(held);
        assert_eq!((moved, missing), (limit, 0));
        drop(writer.join());
    }
}
