//! The scriptable client and server.

use std::io::{Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use evenkeel_testkit::{BlackHole, Cause, Client, PATIENCE, Server, Stream, wait_until};

const MOMENT: Duration = Duration::from_millis(50);

/// Whether this panics.
fn fails(what: impl FnOnce()) -> bool {
    catch_unwind(AssertUnwindSafe(what)).is_err()
}

#[test]
fn a_connection_is_kept_from_request_to_request() {
    let server = Server::answering("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok");
    let mut client = Client::connect(server.addr());
    for _ in 0..3 {
        assert_eq!(client.get("/").text(), "ok");
    }
    client.assert_usable();
    assert!(!client.stirs());
    client.assert_silent(MOMENT);
    assert_eq!((server.accepted(), server.open()), (1, 1));
}

#[test]
fn every_end_is_told_from_every_other() {
    let server = Server::start(|mut call| {
        let _ = call.stream.write_all(b"x");
        match call.number {
            0 => {}
            1 => {
                // Not before the client has spoken, or the reset could fail its `connect`.
                call.stream.read_exact(&mut [0]).unwrap();
                call.stream.reset_on_close();
            }
            _ => drop(call.wire().head()),
        }
    });
    for end in [Cause::Closed, Cause::Reset, Cause::TimedOut] {
        let mut client = Client::connect(server.addr());
        assert_eq!(client.wire().some().unwrap(), b"x");
        if end == Cause::Reset {
            client.send("?");
        }
        let patience = if end == Cause::TimedOut { MOMENT } else { PATIENCE };
        assert_eq!(client.patient_for(patience).rest(), (Vec::new(), end));
    }
}

#[test]
fn what_comes_unasked_is_found() {
    let server = Server::echo("a");
    let mut client = Client::connect(server.addr());
    assert_eq!(client.wire().some().unwrap(), b"a\n");
    client.send("more");
    assert!(fails(|| client.assert_silent(Duration::from_secs(5))));
    client.send("and more");
    assert!(fails(|| client.assert_closed()));
    client.finish();
    assert_eq!(client.rest().1, Cause::Closed);
}

#[test]
fn a_server_whose_thread_panics_fails_its_story() {
    let failing = Server::start(|call| assert_eq!(call.number, 1, "the first one"));
    Client::connect(failing.addr()).assert_finished();
    // The client sees the end while the thread is still unwinding.
    wait_until("the thread to end", PATIENCE, || failing.open() == 0);
    assert!(fails(|| drop(failing)));
}

#[test]
fn a_black_hole_neither_takes_nor_refuses() {
    let hole = BlackHole::new();
    let error = Stream::connect(&hole.addr().into(), MOMENT).unwrap_err();
    assert_eq!(Cause::of(&error), Cause::TimedOut);
}
