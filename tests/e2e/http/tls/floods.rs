//! Starting a handshake costs a client next to nothing. Clients that start many of them, or start
//! one and stall, must not affect others.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::thread;

use evenkeel_testkit::{
    Config, Evenkeel, Origin, TempDir, TestCa, TlsClient, WAIT_TIMEOUT, wait_until,
};

use super::{TicketClient, TlsConnection};
use crate::http::abuse::harness::{run_as_bystander, withstand};
use crate::support::start;

struct Fixture {
    proxy: Evenkeel,
    person: TicketClient,
    _origin: Origin,
}

impl Fixture {
    fn new(more: &str) -> Self {
        let authority = TestCa::new("Test Authority");
        let files = TempDir::new();
        let origin = Origin::start("a");
        authority.issue(&["a.test"]).write_separately(files.path(), "server");
        let dir = files.path().display();
        let tls = format!(
            "tls = {{ certificates = {{ cert = '{dir}/server.pem', key = '{dir}/server.key' }}, {more} }}"
        );
        let proxy = start(
            Config::http().target(&origin).listener(tls).listener("max_connections = 20_000"),
        );
        Self { proxy, person: TicketClient::new(&authority, None), _origin: origin }
    }

    fn serves(&self, talk: &mut TlsConnection) -> bool {
        talk.request("a.test", "").is_ok_and(|response| response.starts_with("HTTP/1.1 200"))
    }

    fn failures(&self, reason: &str) -> u64 {
        let tls = self.proxy.admin.listeners().remove(0).tls.unwrap();
        tls.failures.get(reason).copied().unwrap_or_default()
    }
}

/// The first bytes of a handshake that never continues.
const PARTIAL_HELLO: [u8; 6] = [22, 3, 1, 2, 0, 1];

fn stall(web: SocketAddr, handshakes: usize) -> Vec<TcpStream> {
    let begin = |_| {
        let mut socket = TcpStream::connect(web).unwrap();
        // The connection may have been rejected already.
        let _ = socket.write_all(&PARTIAL_HELLO);
        socket
    };
    (0..handshakes).map(begin).collect()
}

fn update_keys(mut talk: TlsConnection) -> std::io::Result<()> {
    (0..100_000).try_for_each(|_| {
        talk.0.conn.refresh_traffic_keys().map_err(std::io::Error::other)?;
        talk.0.conn.write_tls(&mut talk.0.sock).map(drop)
    })
}

#[test]
fn rule_08_tls_floods_are_contained() {
    let authority = TestCa::new("Test Authority");
    let files = TempDir::new();
    let file = files.path().join("a.pem");
    authority.issue(&["a.test"]).write(&file);
    let tls = format!("tls = {{ certificates = '{}', max_handshakes = 20 }}", file.display());
    let hold = |name, reason, attack: &(dyn Fn(SocketAddr) + Sync)| {
        let origin = run_as_bystander(|| Origin::start("a"));
        let proxy = start(
            Config::http().target(&origin).workers(1).add_listener("secured", "http", "app", &tls),
        );
        let secured = proxy.listener_addr("secured");
        withstand(name, &proxy, &origin, reason, |_| attack(secured));
    };
    let stranger = TicketClient::new(&authority, None).without_tickets();
    hold("stalled handshakes", Some("handshake-flood"), &|to| {
        // Holds them until the first one has had to make room.
        let stalled = stall(to, 50);
        stalled[0].set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let _ = stalled[0].peek(&mut [0]);
    });
    hold("full handshakes", None, &|to| drop(stranger.connect(to, "a.test")));
    hold("key updates", None, &|to| drop(stranger.connect(to, "a.test").and_then(update_keys)));
}

#[test]
fn stalled_handshakes_are_evicted_for_new_ones() {
    let fixture = Fixture::new("max_handshakes = 20, timeout = '60s'");
    let web = fixture.proxy.web();
    let mut early = fixture.person.connect(web, "a.test").unwrap();
    let stalled = stall(web, 400);
    // Two workers have room for forty.
    wait_until("the others to be turned away", WAIT_TIMEOUT, || {
        fixture.failures("handshake-flood") >= 360
    });
    assert!(fixture.serves(&mut early), "who was there before");
    for _ in 0..20 {
        assert!(
            fixture.serves(&mut fixture.person.connect(web, "a.test").unwrap()),
            "who comes now"
        );
    }
    drop((stalled, early));
    fixture.proxy.admin.assert_idle();
}

/// RUSTSEC-2024-0336 and RUSTSEC-2024-0399.
#[test]
fn fragmented_client_hello_is_accepted_and_an_empty_one_rejected() {
    const HANDSHAKE: u8 = 22;
    let fixture = Fixture::new("timeout = '1h'");
    let config = TlsClient::trusting(&TestCa::new("Any")).config();
    let mut hello = Vec::new();
    let mut client = rustls::ClientConnection::new(config, "a.test".try_into().unwrap()).unwrap();
    client.write_tls(&mut hello).unwrap();
    let in_records_of = |size: usize| -> Vec<u8> {
        let record = |piece: &[u8]| [&[HANDSHAKE, 3, 1, 0, piece.len() as u8], piece].concat();
        hello[5..].chunks(size).flat_map(record).collect()
    };
    for (bytes, is_responded) in [
        (in_records_of(200), true),
        (in_records_of(3), true),
        (vec![HANDSHAKE, 3, 1, 0, 0], false),
        (vec![HANDSHAKE, 3, 1, 0, 4, 1, 0, 0, 0], false),
    ] {
        let mut socket = TcpStream::connect(fixture.proxy.web()).unwrap();
        let mut first = [0];
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        socket.write_all(&bytes).unwrap();
        // An alert, or the end.
        let read = socket.read(&mut first).unwrap();
        assert_eq!(first[..read] == [HANDSHAKE], is_responded, "{} bytes", bytes.len());
    }
    assert_eq!(fixture.proxy.admin.status().panics, 0);
}

#[test]
fn stalled_handshake_times_out() {
    let fixture = Fixture::new("timeout = '100ms'");
    let mut socket = TcpStream::connect(fixture.proxy.web()).unwrap();
    socket.write_all(&PARTIAL_HELLO).unwrap();
    wait_until("its end", WAIT_TIMEOUT, || fixture.failures("tls-timeout") == 1);
}

#[test]
#[ignore = "takes long"]
fn handshake_flood_does_not_affect_other_clients() {
    let fixture = Fixture::new("max_handshakes = 50");
    let web = fixture.proxy.web();
    let is_over = AtomicBool::new(false);
    let begun = AtomicU32::new(0);
    let mut early = fixture.person.connect(web, "a.test").unwrap();
    let stranger = fixture.person.without_tickets();
    thread::scope(|scope| {
        for _ in 0..4 {
            // A complete handshake each, which is the most expensive part, and nothing after it.
            let flood = || {
                while !is_over.load(Relaxed) {
                    begun.fetch_add(1, Relaxed);
                    drop(stranger.connect(web, "a.test"));
                }
            };
            scope.spawn(flood);
        }
        wait_until("the flood", WAIT_TIMEOUT, || begun.load(Relaxed) > 100);
        let responded = (0..300).filter(|_| fixture.serves(&mut early)).count();
        let came = (0..50).filter(|_| fixture.person.visit(web, "a.test").is_ok()).count();
        is_over.store(true, Relaxed);
        assert_eq!((responded, came), (300, 50));
    });
    drop(early);
    fixture.proxy.admin.assert_idle();
    let tls = fixture.proxy.admin.listeners().remove(0).tls.unwrap();
    println!("{} handshakes took {} ms", tls.handshakes["1.3"], tls.worked_ms);
    assert!(tls.worked_ms > 0);
}

/// Each key update costs its sender a few bytes, but makes us derive new keys and respond.
#[test]
fn a_flood_of_key_updates_ends_its_connection() {
    let fixture = Fixture::new("");
    let web = fixture.proxy.web();
    let mut early = fixture.person.connect(web, "a.test").unwrap();
    let before = fixture.proxy.memory_bytes();
    for _ in 0..10 {
        let updated = update_keys(fixture.person.connect(web, "a.test").unwrap());
        assert!(updated.is_err(), "it was allowed to go on");
        assert!(fixture.serves(&mut early));
    }
    let more = fixture.proxy.peak_memory_bytes().saturating_sub(before);
    assert!(more < 8 << 20, "{more} bytes more");
    drop(early);
    fixture.proxy.admin.assert_idle();
}

/// The memory of a client that has been served and is now silent.
#[test]
#[ignore = "takes long"]
fn an_idle_connection_takes_little_memory() {
    const MANY: u64 = 1_000;
    let fixture = Fixture::new("");
    let web = fixture.proxy.web();
    let served = |_| {
        let mut talk = fixture.person.connect(web, "a.test").unwrap();
        assert!(fixture.serves(&mut talk));
        talk
    };
    let first: Vec<TlsConnection> = (0..100).map(served).collect();
    let before = fixture.proxy.memory_bytes();
    let idle: Vec<TlsConnection> = (0..MANY).map(served).collect();
    // Workers release their spare buffers a few times per second.
    let each = || fixture.proxy.memory_bytes().saturating_sub(before) / MANY;
    println!("{} bytes for each idle connection at first", each());
    wait_until("less than 16 KiB for each idle connection", WAIT_TIMEOUT, || each() < 16 << 10);
    drop((first, idle));
}
