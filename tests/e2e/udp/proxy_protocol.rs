//! The PROXY protocol for datagrams. Targets echo them, so a client hears what its target got.

use std::net::SocketAddr;

use evenkeel_testkit::{Config, Netns, WAIT_TIMEOUT, command, need, skip, wait_until};

use crate::support::{binary, need_linux, start};
use crate::udp::helpers::{EchoServer, UdpClient, non_ephemeral_address, wait_ended};

const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const SEND_HEADER: &str = "send_proxy_protocol = 'v2'";
pub(super) const REQUIRE_HEADER: &str =
    "proxy_protocol = 'require'\ntrusted = '127.0.0.1'\nudp.trusted_header = 'every'";

/// A datagram from 192.0.2.`host`:9 to 10.0.0.1:53, with the id `x`.
pub(super) fn from(host: u8, payload: &str) -> Vec<u8> {
    let rest = [0x21, 0x12, 0, 16, 192, 0, 2, host, 10, 0, 0, 1, 0, 9, 0, 53, 5, 0, 1, b'x'];
    [SIGNATURE, &rest, payload.as_bytes()].concat()
}

/// The addresses in a datagram's header, if it has one, and the rest.
fn split(datagram: &[u8]) -> (Option<[SocketAddr; 2]>, Vec<u8>) {
    let Some(rest) = datagram.strip_prefix(SIGNATURE) else { return (None, datagram.to_vec()) };
    assert_eq!(rest[..2], [0x21, 0x12], "PROXY, UDP over IPv4");
    let number = |at: usize| u16::from_be_bytes([rest[at], rest[at + 1]]);
    let end =
        |ip: usize, port| (<[u8; 4]>::try_from(&rest[ip..ip + 4]).unwrap(), number(port)).into();
    (Some([end(4, 12), end(8, 14)]), rest[4 + usize::from(number(2))..].to_vec())
}

fn echoed(client: &UdpClient, bytes: &[u8]) -> Vec<u8> {
    client.send(bytes);
    client.receive()
}

#[test]
fn proxy_header_is_sent_once_and_cannot_be_spoofed_by_clients() {
    let server = EchoServer::start("a");
    // The first target's port is closed, and the ICMP error returns the datagram with its header.
    let proxy =
        start(Config::udp().target(non_ephemeral_address()).target(&server).pool(SEND_HEADER));
    let client = UdpClient::new(proxy.web());
    let ends = Some([client.addr(), proxy.web()]);
    assert_eq!(split(&echoed(&client, b"one")), (ends, b"one".to_vec()));
    assert_eq!(echoed(&client, b"two"), b"two");
    assert_eq!(split(&echoed(&client, &from(1, "forged"))), (ends, from(1, "forged")));

    let other = UdpClient::new(proxy.web());
    other.send(&vec![0; 65_507]);
    wait_ended(&proxy, "datagram-too-large", 1);
    assert_eq!(split(&echoed(&other, b"small")).0, Some([other.addr(), proxy.web()]));
}

#[test]
#[ignore = "needs python3"]
fn datagrams_that_arrive_joined_each_get_their_header() {
    need!("python3");
    let server = EchoServer::start("a");
    let proxy = start(
        Config::udp().target(&server).pool(SEND_HEADER).listener("udp.proxy_header = 'every'"),
    );
    // Option 103 is UDP_SEGMENT.
    let script = "import socket, sys\ns = socket.socket(type=socket.SOCK_DGRAM)\ns.settimeout(30)\n\
        s.setsockopt(17, 103, 3)\ns.sendto(b'onetwosix', ('127.0.0.1', int(sys.argv[1])))\n\
        print(*sorted(d[16 + d[15]:].decode() for d in (s.recv(999) for _ in range(3))))";
    let output =
        command("python3").args(["-c", script, &proxy.web().port().to_string()]).output().unwrap();
    assert_eq!(output.stdout, b"one six two\n", "{output:?}");
}

#[test]
fn a_listener_behind_a_proxy_counts_the_same_bytes_as_its_flows() {
    let server = EchoServer::start("a");
    let proxy = start(Config::udp().target(&server).listener(REQUIRE_HEADER));
    assert_eq!(echoed(&UdpClient::new(proxy.web()), &from(1, "who?")), b"a");
    let listener = proxy.admin.listener("web");
    let flows = proxy.admin.connections();
    assert_eq!((listener.bytes_in, flows[0].bytes_in), (4, 4));
}

#[test]
fn each_datagram_passes_its_tlvs_on() {
    let server = EchoServer::start("a");
    let config = Config::udp().target(&server).pool(SEND_HEADER).listener(REQUIRE_HEADER);
    let proxy = start(config.listener("udp.proxy_header = 'every'"));
    let front = UdpClient::new(proxy.web());
    for value in ['a', 'b'] {
        let mut datagram = from(1, &format!("\x70\0\x01{value}payload"));
        datagram[15] += 4;
        assert_eq!(echoed(&front, &datagram), datagram);
    }
}

#[test]
fn the_clients_of_a_proxy_have_flows_of_their_own() {
    let a = EchoServer::start("a");
    let b = EchoServer::start("b");
    let config =
        Config::udp().targets([&a, &b]).listener(REQUIRE_HEADER).listener("deny = '192.0.2.66'");
    let proxy = start(config.access_log().append("fields = ['proxy', 'unique_id']"));
    let front = UdpClient::new(proxy.web());
    for (host, name) in [(1, "a"), (2, "b"), (2, "b"), (1, "a")] {
        assert_eq!(echoed(&front, &from(host, "who?")), name.as_bytes());
    }
    front.send(b"who?");
    front.send(&from(66, "who?"));
    wait_ended(&proxy, "address-denied", 1);
    wait_ended(&proxy, "proxy-header-missing", 1);
    assert!(proxy.admin.connections().iter().any(|flow| flow.client == "192.0.2.2:9"));
    proxy.admin.change("DELETE", &format!("/api/v1/connections?target={a}"), "");
    wait_until("the line", WAIT_TIMEOUT, || !proxy.access_log().is_empty());
    let line = &proxy.access_log()[0];
    let logged = ["client", "unique_id", "proxy"].map(|field| line[field].as_str().unwrap());
    assert_eq!(logged, ["192.0.2.1:9", "x", &front.addr().to_string()]);
}

#[test]
fn invalid_proxy_headers_are_dropped_with_a_reason_and_valid_ones_forwarded() {
    let server = EchoServer::start("a");
    let config = || Config::udp().target(&server).pool(SEND_HEADER);
    let proxy = start(config().listener(REQUIRE_HEADER));
    let front = UdpClient::new(proxy.web());
    let stranger = UdpClient::from("127.0.0.2:0", proxy.web());
    stranger.send(&from(1, "hi"));
    wait_ended(&proxy, "proxy-not-trusted", 1);
    // Each of these claims more bytes than there are.
    (12..32).for_each(|len| front.send(&from(1, "")[..len]));
    front.send(&[SIGNATURE, &[0x31, 0x12, 0, 0]].concat());
    wait_ended(&proxy, "proxy-header-bad", 21);
    assert_eq!(server.received(), 0);
    assert_eq!(echoed(&front, &from(1, "hi")), from(1, "hi"));
    let local = [SIGNATURE, &[0x20, 0, 0, 0], b"probe"].concat();
    assert_eq!(
        split(&echoed(&front, &local)),
        (Some([front.addr(), proxy.web()]), b"probe".to_vec())
    );

    proxy.reload(config().listener(REQUIRE_HEADER.replace("require", "accept")));
    assert_eq!(
        split(&echoed(&stranger, &from(1, "hi"))),
        (Some([stranger.addr(), proxy.web()]), from(1, "hi"))
    );
    assert_eq!(split(&echoed(&UdpClient::new(proxy.web()), b"plain")).1, b"plain");
}

#[test]
fn udp_proxy_protocol_requires_trusted_header_to_be_set() {
    let text = "[listener.web]\nbind = ':53'\nprotocol = 'udp'\npool = 'app'\nproxy_protocol = 'require'\n\
                trusted = '127.0.0.1'\n[pool.app]\ntargets = ['192.0.2.1:53']";
    let path = format!("{}/proxied-{}.toml", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    std::fs::write(&path, text).unwrap();
    let output = command(binary()).args(["check", &path]).output().unwrap();
    std::fs::remove_file(path).unwrap();
    let message = format!("{output:?}");
    assert!(
        !output.status.success() && message.contains("needs `udp.trusted_header`"),
        "{message}"
    );
}

#[test]
fn later_proxy_header_cannot_change_a_flows_client_address() {
    let server = EchoServer::start("a");
    let config = Config::udp()
        .target(&server)
        .pool(SEND_HEADER)
        .listener(REQUIRE_HEADER.replace("every", "first"));
    let proxy = start(config.listener("udp.proxy_header = 'every'"));
    let front = UdpClient::new(proxy.web());
    assert_eq!(echoed(&front, &from(1, "one")), from(1, "one"));
    front.send(&from(2, "forged"));
    assert_eq!(echoed(&front, b"two"), from(1, "two"));
    wait_ended(&proxy, "proxy-header-bad", 1);
}

#[test]
fn a_header_cannot_name_an_address_that_no_client_has() {
    let server = EchoServer::start("a");
    let proxy = start(Config::udp().target(&server).listener(REQUIRE_HEADER));
    for ip in [[224, 0, 0, 1], [255; 4], [0; 4]] {
        let mut datagram = from(1, "hi");
        datagram[16..20].copy_from_slice(&ip);
        UdpClient::new(proxy.web()).send(&datagram);
    }
    wait_ended(&proxy, "bad-source", 3);
}

#[test]
fn a_transparent_target_that_leads_back_gets_nothing() {
    need_linux!("transparent mode");
    if let Err(error) = Netns::new() {
        skip!("no privileges for transparent sockets: {error}");
    }
    for host in ["127.0.0.1", ""] {
        let address = non_ephemeral_address();
        let config = Config::udp().target(&address).bind([&address.replace("127.0.0.1", host)]);
        let proxy = start(
            config.pool("source = 'client'").listener(REQUIRE_HEADER.replace("require", "accept")),
        );
        UdpClient::new(address.parse().unwrap()).send(&from(1, "round and round"));
        wait_ended(&proxy, "loop", 1);
        assert_eq!(proxy.admin.listener("web").requests, 1);
    }
}
