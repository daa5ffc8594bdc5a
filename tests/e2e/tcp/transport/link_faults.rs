//! Links that delay, throttle and cut, on either side of us: data arrives unchanged, and every end
//! is reported as what it is.

use std::fmt::Display;
use std::net::{Shutdown, SocketAddr};
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use evenkeel_testkit::{
    Addr, Config, Evenkeel, Link, LinkFaults, LinkPlan, ReadErrorKind, ScriptedServer, wait_until,
};

use crate::support::start;
use crate::tcp::helpers::{
    IO_TIMEOUT, Payload, connect, connect_and_read_to_end, read_to_end, receive, receive_all, send,
};

/// The side on which a link is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    Client,
    Target,
}

const SIDES: [Side; 2] = [Side::Client, Side::Target];

/// A balancer in front of this server, with a faulty link on one side of it.
struct Fixture {
    proxy: Evenkeel,
    link: Link,
    /// The address that clients connect to.
    entry: SocketAddr,
}

fn setup(server: &Addr, side: Side, plan: LinkPlan) -> Fixture {
    if side == Side::Target {
        let link = Link::start(server, plan);
        let proxy = start(Config::tcp().target(&link));
        let entry = proxy.web();
        return Fixture { proxy, link, entry };
    }
    let proxy = start(Config::tcp().target(server));
    let link = Link::start(proxy.web(), plan);
    let entry = link.addr();
    Fixture { proxy, link, entry }
}

/// Sends data in both directions at once through this setup, and checks every byte.
fn assert_transfers(side: Side, way: &LinkFaults, bytes: u64) {
    let (sender, result) = channel();
    let server = ScriptedServer::start(move |mut call| {
        let mut writer = call.stream.try_clone().unwrap();
        let sending = thread::spawn(move || {
            let sent = send(&mut writer, 2, bytes);
            writer.shutdown(Shutdown::Write);
            sent
        });
        let received = receive_all(&mut call.stream, 1, bytes);
        let sent = sending.join().unwrap().map_err(|error| error.to_string());
        let _ = sender.send(received.and(sent));
    });
    let fixture = setup(
        server.addr(),
        side,
        LinkPlan { seed: 7, up: way.clone(), down: way.clone(), source: None },
    );
    let mut client = connect(fixture.entry);
    let mut writer = client.try_clone().unwrap();
    let sending = thread::spawn(move || {
        send(&mut writer, 1, bytes).unwrap();
        writer.shutdown(Shutdown::Write);
    });
    assert_eq!(receive_all(&mut client, 2, bytes), Ok(()), "{side:?} {way:?}");
    assert_eq!(result.recv_timeout(IO_TIMEOUT), Ok(Ok(())), "{side:?} {way:?}");
    sending.join().unwrap();
    fixture.proxy.admin.assert_idle();
}

#[test]
fn delay_and_jitter_change_no_byte() {
    let way = LinkFaults {
        delay: Duration::from_millis(30),
        jitter: Duration::from_millis(20),
        ..LinkFaults::default()
    };
    SIDES.into_iter().for_each(|side| assert_transfers(side, &way, 3_000_000));
}

#[test]
fn a_narrow_link_changes_no_byte() {
    let way = LinkFaults { bandwidth: Some(1_000_000), ..LinkFaults::default() };
    SIDES.into_iter().for_each(|side| assert_transfers(side, &way, 700_000));
}

#[test]
fn a_narrow_link_holds_the_sender_back() {
    // If a server is faster than the client's link, our memory must not fill up.
    let server = ScriptedServer::start(|mut call| drop(send(&mut call.stream, 1, 256 << 20)));
    let down = LinkFaults { bandwidth: Some(4_000_000), ..LinkFaults::default() };
    let fixture = setup(server.addr(), Side::Client, LinkPlan { down, ..LinkPlan::default() });
    let mut client = connect(fixture.entry);
    assert_eq!(receive(&mut client, 1, 2_000_000), Ok(()));
    let taken = fixture.proxy.admin.listener("web").bytes_out;
    // Only as much as the buffers of the kernel and the link hold.
    assert!(taken < 64 << 20, "{taken} bytes were taken from the server");
}

/// Positions of a cut: at once, in the first piece, at buffer boundaries, and after splicing has
/// begun.
const CUT_POSITIONS: [u64; 8] = [0, 1, 1000, 16_384, 65_536, 65_537, 300_000, 2_000_000];
const TRANSFER_BYTES: u64 = 3_000_000;

/// Checks what arrived of a flow that was cut after `cut` bytes, and how it ended.
#[track_caller]
fn assert_cut(side: Side, cut: u64, reset: bool, came: u64, end: &ReadErrorKind) {
    let what = format!("{side:?}, cut after {cut}, reset: {reset}: {came} bytes, {end:?}");
    if reset {
        assert!(came <= cut && *end == ReadErrorKind::Reset, "{what}");
    } else {
        // A normal end is forwarded as such, after the last byte.
        assert!(came == cut && *end == ReadErrorKind::Closed, "{what}");
    }
}

#[test]
fn f03_cut_response_reaches_the_client_as_a_cut() {
    let whole = Payload::new(1, TRANSFER_BYTES).bytes();
    for side in SIDES {
        for reset in [false, true] {
            let server = ScriptedServer::start(|mut call| {
                drop(send(&mut call.stream, 1, TRANSFER_BYTES));
                drop(read_to_end(&mut call.stream));
            });
            let fixture = setup(server.addr(), side, LinkPlan::default());
            for cut in CUT_POSITIONS {
                fixture.link.set(|plan| {
                    let way = LinkFaults {
                        cut_after_bytes: Some(cut),
                        rst_instead_of_fin: reset,
                        ..LinkFaults::default()
                    };
                    plan.down = way;
                });
                let (came, end) = connect_and_read_to_end(fixture.entry);
                assert!(whole.starts_with(&came), "{side:?}, cut after {cut}");
                assert_cut(side, cut, reset, came.len() as u64, &end);
                fixture.proxy.admin.assert_idle();
            }
        }
    }
}

#[test]
fn a_request_that_is_cut_reaches_the_server_as_a_cut() {
    let whole = Payload::new(1, TRANSFER_BYTES).bytes();
    for side in SIDES {
        for reset in [false, true] {
            let (sender, received) = channel();
            let server = ScriptedServer::start(move |mut call| {
                drop(sender.send(read_to_end(&mut call.stream)));
            });
            let fixture = setup(server.addr(), side, LinkPlan::default());
            for cut in CUT_POSITIONS {
                fixture.link.set(|plan| {
                    let way = LinkFaults {
                        cut_after_bytes: Some(cut),
                        rst_instead_of_fin: reset,
                        ..LinkFaults::default()
                    };
                    plan.up = way;
                });
                let mut client = connect(fixture.entry);
                let _ = send(&mut client, 1, TRANSFER_BYTES);
                let (came, end) = received.recv_timeout(IO_TIMEOUT).unwrap();
                assert!(whole.starts_with(&came), "{side:?}, cut after {cut}");
                assert_cut(side, cut, reset, came.len() as u64, &end);
                drop(client);
                fixture.proxy.admin.assert_idle();
            }
        }
    }
}

#[test]
fn a_stalled_link_before_the_target_is_cut_by_the_idle_timeout() {
    let server = endless();
    let link = Link::start(server.addr(), LinkPlan { down: stalling(), ..LinkPlan::default() });
    let proxy = start(with_idle_timeout(&link));
    let mut client = connect(proxy.web());
    assert_eq!(read_to_end(&mut client), (Payload::new(1, 100_000).bytes(), ReadErrorKind::Reset));
    wait_until("the reason", IO_TIMEOUT, || proxy.admin.connections_ended("idle-timeout") == 1);
    wait_until("the end", IO_TIMEOUT, || {
        proxy.admin.pool("app").in_flight == 0 && server.open() == 0
    });
}

#[test]
fn a_stalled_link_to_the_client_is_cut_by_the_idle_timeout() {
    let server = endless();
    let proxy = start(with_idle_timeout(&server));
    let link = Link::start(proxy.web(), LinkPlan { down: stalling(), ..LinkPlan::default() });
    let mut client = connect(link.addr());
    assert_eq!(receive(&mut client, 1, 100_000), Ok(()));
    // The link forwards nothing more to the client, but the proxy has timed out, and the server is
    // free.
    wait_until("the reason", IO_TIMEOUT, || proxy.admin.connections_ended("idle-timeout") == 1);
    wait_until("the end", IO_TIMEOUT, || {
        proxy.admin.pool("app").in_flight == 0 && server.open() == 0
    });
    link.cut(true);
    assert_eq!(read_to_end(&mut client), (vec![], ReadErrorKind::Reset));
}

fn endless() -> ScriptedServer {
    ScriptedServer::start(|mut call| while send(&mut call.stream, 1, 64 << 20).is_ok() {})
}

fn stalling() -> LinkFaults {
    LinkFaults { stall_after_bytes: Some(100_000), ..LinkFaults::default() }
}

fn with_idle_timeout(target: impl Display) -> Config {
    Config::tcp().target(target).listener("idle_timeout = '3s'")
}
