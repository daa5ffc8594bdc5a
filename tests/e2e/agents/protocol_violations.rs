//! Agents and nodes that violate the protocol lose their tunnel or link, with a reason; other peers
//! are unaffected.

use std::cell::RefCell;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use evenkeel_test_support::forged_gossip;
use evenkeel_testkit::{
    Client, Evenkeel, Origin, ReservedPort, Stream, TempDir, TestCa, TlsClient, WAIT_TIMEOUT,
    reserve_port, wait_until,
};

use crate::agents::helpers::{agent_count, balancer, start_agent, under_load};
use crate::agents::rejections::handshake_request;
use crate::support::{launch, start};

const DATA: u8 = 0;
const WINDOW: u8 = 1;
const PING: u8 = 2;
const SYN: u8 = 1;
const ACK: u8 = 2;

fn frame(kind: u8, flags: u8, stream: u32, length: u32) -> Vec<u8> {
    [[0, kind, 0, flags], stream.to_be_bytes(), length.to_be_bytes()].concat()
}

/// An agent that has just got a request on stream 2, and the client that has sent it.
fn agent_with_pending_request(balancer: &Evenkeel, endpoint: &str) -> (Client, Client) {
    let mut agent = Client::connect(balancer.listener_addr("agents"));
    let mut client = Client::connect(balancer.web());
    agent.send(
        handshake_request(&format!("/piko/v1/upstream/{endpoint}"), "")
            .replace("websocket", "evenkeel-tunnel/1"),
    );
    assert_eq!(agent.response("GET").status, 101);
    client.send(format!("POST / HTTP/1.1\r\nHost: {endpoint}\r\nContent-Length: 0\r\n\r\n"));
    assert_eq!(agent.reader().bytes(12).unwrap(), frame(PING, SYN, 0, 0));
    agent.send(frame(PING, ACK, 0, 0));
    assert_eq!(agent.reader().bytes(8).unwrap()[3..], [SYN, 0, 0, 0, 2]);
    (agent, client)
}

#[test]
fn agent_protocol_violations_close_the_tunnel_in_bounded_memory() {
    let server = Origin::start("a");
    let balancer = start(balancer());
    let _honest = start_agent(&balancer, "http", "app:shop", &server);
    let memory = balancer.memory_bytes();
    under_load(&balancer, || {
        for (name, lie, reason) in [
            ("beyond-the-window", frame(DATA, 0, 2, 256 * 1024 + 1), "window-exceeded"),
            ("four-gigabytes", frame(DATA, 0, 2, u32::MAX), "window-exceeded"),
            ("own-stream", frame(WINDOW, SYN, 1, 0), "bad-stream"),
            ("same-stream", frame(WINDOW, SYN, 2, 0), "bad-stream"),
            ("future-stream", frame(WINDOW, 0, 40, 1), "bad-stream"),
            ("pings", frame(PING, SYN, 0, 0).repeat(10_000), "ping-flood"),
            ("empty-frames", frame(DATA, 0, 2, 0).repeat(200_000), "frame-flood"),
            ("unknown-kind", frame(9, 0, 0, 0), "bad-frame"),
        ] {
            let count = || balancer.admin.listener("agents").connections_ended.get(reason).copied();
            let (mut agent, mut client) = agent_with_pending_request(&balancer, name);
            let before = count();
            agent.send(lie);
            wait_until(name, WAIT_TIMEOUT, || count() > before);
            assert_eq!(client.response("POST").status, 502, "{name}");
        }
    });
    assert!(balancer.peak_memory_bytes() < memory + (20 << 20));
}

#[test]
#[ignore = "takes long"]
fn agent_that_sends_but_never_reads_loses_its_tunnel() {
    let balancer = start(balancer());
    let (agent, _client) = agent_with_pending_request(&balancer, "deaf");
    // Together, their windows are more than the agent's kernel takes.
    let _uploads = [(); 16].map(|()| {
        let mut client = Client::connect(balancer.web());
        client.send("POST / HTTP/1.1\r\nHost: deaf\r\nContent-Length: 262144\r\n\r\n");
        drop(client.send_in_background(vec![vec![0; 262_144]]));
        client
    });
    let agent = RefCell::new(agent);
    wait_until("its tunnel to end", 12 * WAIT_TIMEOUT, || {
        agent.borrow_mut().send(frame(DATA, 0, 2, 0));
        balancer.admin.listener("agents").connections_ended.get("write-timeout") == Some(&1)
    });
}

/// A cluster agent that obeys commands, and responds to each request with these invalid bytes until
/// its tunnel closes.
fn send_violations(mut tunnel: &TcpStream, endpoint: &str, lie: &[u8]) -> io::Result<()> {
    let fields = format!("evenkeel-agent: {endpoint}\r\nevenkeel-features: cluster\r\n");
    let greeting = handshake_request(&format!("/piko/v1/upstream/{endpoint}"), &fields);
    tunnel.write_all(greeting.replace("websocket", "evenkeel-tunnel/1").as_bytes())?;
    let mut reader = BufReader::new(tunnel);
    while reader.read_line(&mut String::new())? > 2 {}
    loop {
        let mut header = [0; 12];
        reader.read_exact(&mut header)?;
        let [stream, length] =
            [4, 8].map(|at| u32::from_be_bytes(header[at..at + 4].try_into().unwrap()));
        let mut payload = vec![0; if header[1] == DATA { length as usize } else { 0 }];
        reader.read_exact(&mut payload)?;
        if header[1] == PING {
            tunnel.write_all(&frame(PING, ACK, 0, length))?;
        } else if header[3] & SYN != 0 {
            let response: &[u8] = if payload.starts_with(b"C") { b"ok\n" } else { lie };
            tunnel.write_all(
                &[&frame(DATA, ACK, stream, response.len() as u32)[..], response].concat(),
            )?;
        }
    }
}

#[test]
fn violation_in_a_resumable_stream_closes_the_tunnel_with_a_reason() {
    let port = reserve_port();
    let cluster =
        format!("[cluster]\nnode = 'n0'\nbind = '{port}'\nkey.env = 'KEY'\noverload = '100%'\n");
    let node = launch(balancer().append(cluster))
        .env("KEY", "the key of a cluster that has only one node")
        .start();
    for (name, kind, number, reason) in [
        ("ack-beyond", b'A', 1_u64 << 40, "bad-offset"),
        ("offset-gap", b'O', 1 << 40, "bad-offset"),
        ("huge", b'D', 1 << 62, "window-exceeded"),
        ("unknown-kind", b'Z', 0, "bad-frame"),
    ] {
        let count = || node.admin.listener("agents").connections_ended.get(reason).copied();
        let before = count();
        let tunnel = TcpStream::connect(node.listener_addr("agents")).unwrap();
        let lie = [&[kind][..], &number.to_be_bytes()[..]].concat();
        let rogue_node = std::thread::spawn(move || send_violations(&tunnel, name, &lie));
        wait_until(name, WAIT_TIMEOUT, || agent_count(&node, &format!("app:{name}")) == 1);
        let mut client = Client::connect(node.web());
        client.send(format!("POST / HTTP/1.1\r\nHost: {name}\r\nContent-Length: 0\r\n\r\n"));
        assert_eq!(client.response("POST").status, 502, "{name}");
        wait_until(name, WAIT_TIMEOUT, || count() > before && rogue_node.is_finished());
        assert!(
            node.admin.metric("evenkeel_resumes_total", &[format!("end=\"{reason}\"").as_str()])
                >= 1.0
        );
    }
}

/// A node with further lines of `[cluster]`.
fn certified_node(name: &str, port: &ReservedPort, files: &TempDir, lines: &str) -> Evenkeel {
    let own = files.path().join("own.pem");
    let ca = files.path().join("ca.pem");
    start(balancer().append(format!(
        "[cluster]\nnode = '{name}'\nbind = '{port}'\noverload = '100%'\n{lines}\n\
         tls = {{ ca = {ca:?}, certificate = {own:?}, server_name = 'nodes.test' }}\n"
    )))
}

/// The certificate files for such nodes, and a TLS client that they accept as a node.
fn credentials() -> (TempDir, TlsClient) {
    let files = TempDir::new();
    let authority = TestCa::new("ours");
    files.write("ca.pem", &authority.pem());
    let issued = authority.issue(&["nodes.test"]);
    issued.write(&files.path().join("own.pem"));
    (files, TlsClient::trusting(&authority).with_certificate(&issued))
}

#[test]
fn node_protocol_violations_close_the_link_in_bounded_memory() {
    let port = reserve_port();
    let (files, rogue_node) = credentials();
    let node = certified_node("n0", &port, &files, "");
    let memory = node.peak_memory_bytes();
    for (name, lie, reason) in [
        ("four gigabytes", frame(DATA, SYN, 1, u32::MAX), "window-exceeded"),
        ("a stream of the other side", frame(WINDOW, SYN, 2, 0), "bad-stream"),
        ("the same stream twice", frame(WINDOW, SYN, 1, 0).repeat(2), "bad-stream"),
        ("pings", frame(PING, SYN, 0, 0).repeat(10_000), "ping-flood"),
        ("an unknown kind", frame(9, 0, 0, 0), "bad-frame"),
    ] {
        let label = format!("end=\"{reason}\"");
        let count = || node.admin.metric("evenkeel_link_ends_total", &[label.as_str()]);
        let before = count();
        let mut stream = Stream::connect(&port.addr().into(), WAIT_TIMEOUT).unwrap();
        stream.write_all(b"EVKL1 L\n").unwrap();
        let mut link = rogue_node.connect(stream, "nodes.test").unwrap();
        // The link may end before all of it is sent.
        let _ = link.write_all(&lie).and_then(|()| link.flush());
        wait_until(name, WAIT_TIMEOUT, || count() > before);
    }
    assert!(node.peak_memory_bytes() < memory + (20 << 20));
}

#[test]
fn forged_gossip_is_rejected_in_bounded_memory_and_isolates_no_node() {
    let [port, other] = [(); 2].map(|()| reserve_port());
    let (files, rogue_node) = credentials();
    let node = certified_node("n0", &port, &files, "");
    let memory = node.peak_memory_bytes();
    for (name, lie) in forged_gossip::invalid_messages() {
        let count = || node.admin.metric("evenkeel_gossip_refused_total", &[]);
        let before = count();
        let mut stream = Stream::connect(&port.addr().into(), WAIT_TIMEOUT).unwrap();
        stream.write_all(b"EVKL1 G\n").unwrap();
        let mut gossip = rogue_node.connect(stream, "nodes.test").unwrap();
        gossip
            .write_all(&[&(lie.len() as u32).to_be_bytes()[..], &[0], &lie[..]].concat())
            .unwrap();
        gossip.flush().unwrap();
        wait_until(name, WAIT_TIMEOUT, || count() > before);
    }
    assert!(node.peak_memory_bytes() < memory + (40 << 20));
    node.admin.wait_event("the complaint", |event| event.reason == "bad-frame");
    let _second = certified_node("n1", &other, &files, &format!("join = '{port}'"));
    let healthy =
        || node.admin.read::<Vec<evenkeel_admin_api::Node>>("/api/v1/nodes?status=healthy").len();
    wait_until("both to be healthy", 6 * WAIT_TIMEOUT, || healthy() == 2);
    assert!(node.admin.metric("evenkeel_gossip_restarts_total", &[]) < 1.0);
}
