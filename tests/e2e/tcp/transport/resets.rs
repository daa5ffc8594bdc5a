//! A reset is forwarded as a reset, so that no peer mistakes partial data for the whole.

use std::io::{ErrorKind, Read, Write};
use std::net::Shutdown;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_testkit::{Config, Evenkeel, ReadErrorKind, ScriptedServer, Stream, wait_until};

use crate::agents::helpers::{listener, start_agent};
use crate::support::start;
use crate::tcp::helpers::{IO_TIMEOUT, Payload, connect, line, read_to_end, receive, send};

const ROUNDS: u64 = 20;
const REJECTION: &[u8] = b"-ERR too many clients\r\n";

/// Responds and closes with the request unread, as Redis does at its client limit.
pub(super) fn rejecting_server() -> ScriptedServer {
    ScriptedServer::start(|mut call| {
        let _ = call.stream.read(&mut [0; 1]);
        call.stream.reset_on_close();
        let _ = call.stream.write_all(REJECTION);
    })
}

pub(super) fn assert_rejections_arrive(proxy: &Evenkeel) {
    for round in 0..10 * ROUNDS {
        let mut client = connect(proxy.web());
        client.write_all(b"PING\r\n").unwrap();
        assert_eq!(read_to_end(&mut client), (REJECTION.to_vec(), ReadErrorKind::Reset), "{round}");
    }
}

#[test]
fn a_reset_by_the_client_reaches_the_server_as_a_reset() {
    let (sender, ends) = channel();
    let server = ScriptedServer::start(move |mut call| {
        writeln!(call.stream, "hello").unwrap();
        let _ = sender.send(read_to_end(&mut call.stream).1);
    });
    let proxy = start(Config::tcp().target(&server));
    for _ in 0..ROUNDS {
        let mut client = connect(proxy.web());
        assert_eq!(line(&mut client), "hello");
        client.reset_on_close();
        drop(client);
        assert_eq!(ends.recv_timeout(IO_TIMEOUT), Ok(ReadErrorKind::Reset));
    }
    wait_until("the reasons", IO_TIMEOUT, || {
        proxy.admin.connections_ended("client-reset") == ROUNDS
    });
}

#[test]
fn a_reset_after_a_half_close_is_noticed_at_once() {
    let (sender, ends) = channel();
    // The server sends nothing while this is locked, so that no write of ours can reveal the reset.
    let silence = Arc::new(Mutex::new(()));
    let silent = silence.lock().unwrap();
    let its = Arc::clone(&silence);
    let server = ScriptedServer::start(move |mut call| {
        let _ = sender.send(read_to_end(&mut call.stream).1);
        drop(its.lock());
    });
    let proxy = start(Config::tcp().target(&server));
    let client = connect(proxy.web());
    client.shutdown(Shutdown::Write);
    assert_eq!(ends.recv_timeout(IO_TIMEOUT), Ok(ReadErrorKind::Closed));
    client.reset_on_close();
    drop(client);
    wait_until("the reason", IO_TIMEOUT, || proxy.admin.connections_ended("client-reset") == 1);
    assert_eq!((proxy.admin.pool("app").in_flight, server.open()), (0, 1));
    drop(silent);
}

#[test]
fn a_reset_by_the_server_reaches_the_client_as_a_reset() {
    let server = ScriptedServer::start(|mut call| {
        writeln!(call.stream, "hello").unwrap();
        let _ = call.stream.read(&mut [0; 1]);
        call.stream.reset_on_close();
    });
    let proxy = start(Config::tcp().target(&server));
    for _ in 0..ROUNDS {
        let mut client = connect(proxy.web());
        assert_eq!(line(&mut client), "hello");
        client.write_all(b"x").unwrap();
        assert_eq!(read_to_end(&mut client), (vec![], ReadErrorKind::Reset));
    }
    wait_until("the reasons", IO_TIMEOUT, || {
        proxy.admin.connections_ended("target-reset") == ROUNDS
    });
}

#[test]
fn reset_in_a_long_transfer_is_not_forwarded_as_fin() {
    let server = ScriptedServer::start(|mut call| {
        send(&mut call.stream, 1, 3 << 20).unwrap();
        // Wait until the client has everything: a reset would discard data in transit.
        let _ = call.stream.read(&mut [0; 1]);
        call.stream.reset_on_close();
    });
    let proxy = start(Config::tcp().target(&server));
    let mut client = connect(proxy.web());
    assert_eq!(receive(&mut client, 1, 3 << 20), Ok(()));
    client.write_all(b"x").unwrap();
    assert_eq!(read_to_end(&mut client), (vec![], ReadErrorKind::Reset));
}

#[test]
fn f03_a_server_that_resets_while_the_client_still_sends_is_seen_as_a_reset() {
    // Whichever of our two directions notices the reset first, the client must not see a normal
    // end.
    let server = ScriptedServer::start(|mut call| {
        let mut some = [0; 4096];
        let _ = call.stream.read(&mut some);
        writeln!(call.stream, "the first half").unwrap();
        let _ = call.stream.read(&mut some);
        call.stream.reset_on_close();
    });
    let proxy = start(Config::tcp().target(&server));
    for round in 0..ROUNDS {
        let mut client = connect(proxy.web());
        let mut writer = client.try_clone().unwrap();
        let sending = thread::spawn(move || {
            loop {
                if let Err(error) = send(&mut writer, 1, 1 << 20) {
                    return error.kind();
                }
            }
        });
        let (came, end) = read_to_end(&mut client);
        // The kernel reports a reset once, to whichever of the test's two threads wakes up first. A
        // write fails with EPIPE only after a normal end.
        let outcome = (end, sending.join().unwrap());
        assert!(
            outcome.0 == ReadErrorKind::Reset || outcome.1 == ErrorKind::ConnectionReset,
            "round {round}: {outcome:?}"
        );
        assert!(b"the first half\n".starts_with(came.as_slice()), "{came:?}");
    }
    wait_until("the reasons", IO_TIMEOUT, || {
        proxy.admin.connections_ended("target-reset") == ROUNDS
    });
}

#[test]
fn f12_early_response_before_a_close_is_delivered() {
    // The server ends its response normally and then stops reading: the whole response must arrive.
    let server = ScriptedServer::start(|mut call| {
        let _ = call.stream.read(&mut [0; 4096]);
        send(&mut call.stream, 5, 20_000).unwrap();
        call.stream.shutdown(Shutdown::Write);
        let mut piece = [0; 4096];
        for _ in 0..10 {
            let _ = call.stream.read(&mut piece);
        }
    });
    let proxy = start(Config::tcp().target(&server));
    for round in 0..ROUNDS {
        let mut client = connect(proxy.web());
        let mut writer = client.try_clone().unwrap();
        let sending = thread::spawn(move || while send(&mut writer, 1, 1 << 20).is_ok() {});
        let (came, _) = read_to_end(&mut client);
        assert!(
            came == Payload::new(5, 20_000).bytes(),
            "{} bytes came, round {round}",
            came.len()
        );
        drop(client);
        sending.join().unwrap();
    }
}

#[test]
fn a_client_that_vanishes_with_bytes_unread_frees_the_server() {
    let server =
        ScriptedServer::start(|mut call| while send(&mut call.stream, 1, 1 << 20).is_ok() {});
    let proxy = start(Config::tcp().target(&server));
    let clients: Vec<Stream> = (0..10).map(|_| connect(proxy.web())).collect();
    wait_until("ten flows", IO_TIMEOUT, || server.open() == 10);
    drop(clients);
    wait_until("the server to be free", IO_TIMEOUT, || server.open() == 0);
    proxy.admin.assert_idle();
}

#[test]
fn a_write_after_the_server_has_gone_fails() {
    let server = ScriptedServer::start(drop);
    let proxy = start(Config::tcp().target(&server));
    let mut client = connect(proxy.web());
    assert_eq!(read_to_end(&mut client), (vec![], ReadErrorKind::Closed));
    // The server is gone, so the client must get an error instead of having its data discarded.
    let begun = Instant::now();
    let outcome = loop {
        if let Err(error) = client.write_all(&[0; 1024]) {
            break ReadErrorKind::from_io(&error);
        }
        assert!(begun.elapsed() < IO_TIMEOUT, "every write succeeds");
        thread::sleep(Duration::from_millis(1));
    };
    assert_eq!(outcome, ReadErrorKind::Reset);
}

#[test]
fn data_before_a_reset_passes_through_an_agent() {
    let server = rejecting_server();
    let balancer = start(Config::tcp().pool("discover.agents = 'shop'").append(listener("")));
    let _agent = start_agent(&balancer, "tcp", "app", &server);
    assert_rejections_arrive(&balancer);
}

#[test]
fn data_before_a_reset_by_the_client_passes_through_an_agent() {
    let (report, reports) = std::sync::mpsc::channel();
    let server = ScriptedServer::start(move |mut call| {
        let _ = call.stream.write_all(b"+");
        let _ = report.send(read_to_end(&mut call.stream));
    });
    let balancer = start(Config::tcp().pool("discover.agents = 'shop'").append(listener("")));
    let _agent = start_agent(&balancer, "tcp", "app", &server);
    for _ in 0..10 * ROUNDS {
        let mut client = connect(balancer.web());
        client.read_exact(&mut [0]).unwrap();
        client.reset_on_close();
        client.write_all(b"QUIT").unwrap();
        drop(client);
        assert_eq!(reports.recv_timeout(IO_TIMEOUT), Ok((b"QUIT".to_vec(), ReadErrorKind::Reset)));
    }
}
