//! Port forwarding: clients that connect to an endpoint through the tunnel listener.

mod mesh;

use std::fs::File;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::process::Command;

use evenkeel_testkit::{
    ChildProcess, Client, Evenkeel, ReadErrorKind, ScriptedServer, TempDir, WAIT_TIMEOUT, signal,
    wait_until,
};

use crate::agents::helpers::{agent_count, forwarder, listener, port, spawn, start_agent};
use crate::agents::rejections::handshake_request;
use crate::agents::udp_tunnels::assert_echoes_every_size;
use crate::support::{binary, start};
use crate::udp::helpers::EchoServer;

fn forward(balancer: &Evenkeel, protocol: &str) -> (ChildProcess, SocketAddr) {
    let running =
        spawn(&format!("forward {protocol} 0 shop --connect http://127.0.0.1:{}", port(balancer)));
    let line = running
        .wait_stderr("forwarding", WAIT_TIMEOUT)
        .unwrap_or_else(|| panic!("{}", running.stderr()));
    (running, line.split(' ').nth(1).unwrap().parse().unwrap())
}

#[test]
fn forward_relays_large_transfers_half_closes_and_failures() {
    let server = ScriptedServer::echo("a");
    let balancer = forwarder();
    let (running, local) = forward(&balancer, "tcp");
    assert!(TcpStream::connect(local).and_then(|mut early| early.read(&mut [0])).is_err());
    assert!(
        running.wait_stderr("502: {\"error\":\"no available upstreams\"}", WAIT_TIMEOUT).is_some()
    );

    let agent = start_agent(&balancer, "tcp", "app:shop", &server);
    let sent: Vec<u8> = (0..3_000_000).map(|at| (at % 251) as u8).collect();
    let stream = TcpStream::connect(local).unwrap();
    let mut read = Vec::new();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            (&stream).write_all(&sent).and_then(|()| stream.shutdown(Shutdown::Write)).unwrap();
        });
        (&stream).read_to_end(&mut read).unwrap();
    });
    assert!(read == [b"a\n", &sent[..]].concat());

    let mut cut = Client::connect(local);
    wait_until("the greeting", WAIT_TIMEOUT, || cut.is_readable());
    agent.signal(signal::SIGKILL);
    assert_eq!(cut.read_to_end().1, ReadErrorKind::Reset);
}

#[test]
fn forward_relays_standard_input_and_output_with_a_token_file() {
    let dir = TempDir::new();
    let token = dir.write("token", "a-token-that-is-long-enough-for-a-listener\r\n");
    let keys = format!("tunnel = {{ forward = true, token.file = {token:?} }}");
    let balancer = start(format!("[pool.app]\ndiscover.agents = 'shop'\n{}", listener(&keys)));
    let options = format!("--connect {} --token-file {}", port(&balancer), token.display());
    let sent = "0123456789".repeat(100_000);
    let input = dir.write("input", &sent);
    let forward = || {
        let mut command = Command::new(binary());
        command.args(format!("forward tcp - shop {options}").split(' '));
        command.stdin(File::open(&input).unwrap()).output().unwrap()
    };

    let failed = forward();
    assert_eq!((failed.status.code(), &failed.stdout[..]), (Some(1), &b""[..]));

    let server = ScriptedServer::echo("a");
    let _agent = spawn(&format!("agent tcp shop {server} {options}"));
    wait_until("the agent", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);
    let output = forward();
    assert!(output.status.success() && output.stderr.is_empty(), "{:?}", output.stderr);
    assert!(output.stdout == format!("a\n{sent}").as_bytes());
}

/// A connection to an echo server, if the balancer admits it.
fn session(local: SocketAddr) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(local).ok()?;
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream.read_exact(&mut [0; 2]).ok()?;
    Some(stream)
}

#[test]
fn forward_follows_its_token_file_and_a_revoked_token_ends_its_sessions() {
    let dir = TempDir::new();
    let [old, new] = ["old", "new"]
        .map(|name| dir.write(name, &format!("the-{name}-token-is-long-enough-for-a-listener")));
    let config = |tokens: String| {
        let keys = format!("tunnel = {{ forward = true, tokens = [{tokens}] }}");
        format!("[pool.app]\ndiscover.agents = 'shop'\n{}", listener(&keys))
    };
    let balancer = start(config(format!("{{ file = {old:?} }}, {{ file = {new:?} }}")));
    let options = format!("--connect {} --token-file", port(&balancer));
    let server = ScriptedServer::echo("a");
    let _agent = spawn(&format!("agent tcp shop {server} {options} {}", new.display()));
    wait_until("the agent", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);

    let own = dir.path().join("own");
    std::fs::copy(&old, &own).unwrap();
    let [(_renewing, renewing), (_other, other)] = [&own, &new].map(|token| {
        let running = spawn(&format!("forward tcp 0 shop {options} {}", token.display()));
        let line = running.wait_stderr("forwarding", WAIT_TIMEOUT).unwrap();
        (running, line.split(' ').nth(1).unwrap().parse::<SocketAddr>().unwrap())
    });
    let mut revoked = session(renewing).unwrap();
    let mut kept = session(other).unwrap();

    balancer.reload(config(format!("{{ file = {new:?} }}")));
    assert_eq!(revoked.read(&mut [0]).unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
    assert!(session(renewing).is_none());
    std::fs::copy(&new, &own).unwrap();
    wait_until("the new token", WAIT_TIMEOUT, || session(renewing).is_some());
    kept.write_all(b"x").unwrap();
    kept.read_exact(&mut [0]).unwrap();
}

#[test]
fn forward_relays_datagrams() {
    let server = EchoServer::start("a");
    let balancer = forwarder();
    let _agent = start_agent(&balancer, "udp", "app:shop", &server);
    let (_running, local) = forward(&balancer, "udp");
    assert_echoes_every_size(local);
}

#[test]
fn piko_client_gets_binary_websocket_messages() {
    let server = ScriptedServer::echo("a");
    let balancer = forwarder();
    let _agent = start_agent(&balancer, "tcp", "app:shop", &server);
    let mut client = Client::connect(balancer.listener_addr("agents"));
    client.send(handshake_request("/_piko/v1/tcp/shop", ""));
    assert_eq!(client.response("GET").status, 101);
    // The server's greeting; a masked message; a ping; the end.
    for (sent, expected) in [
        (&b""[..], &b"\x82\x02a\n"[..]),
        (b"\x82\x82    HI", b"\x82\x02hi"),
        (b"\x89\x80    ", b"\x8a\x00"),
        (b"\x88\x80    ", b"\x88\x02\x03\xe8"),
    ] {
        client.send(sent);
        assert_eq!(client.reader().bytes(expected.len()).unwrap(), expected);
    }
    client.assert_closed();
}
