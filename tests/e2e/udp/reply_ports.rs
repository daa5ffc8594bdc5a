//! Targets that reply from another port than the one that they listen on.

use std::net::{SocketAddr, UdpSocket};

use evenkeel_testkit::{
    Config, Evenkeel, ExternalProcess, Netns, ReadyCheck, TempDir, WAIT_TIMEOUT, need, skip,
    wait_until,
};

use crate::pair::helpers::upgrade;
use crate::support::{is_portable, launch, need_linux, start};
use crate::udp::helpers::{UdpClient, receive_from, socket_at, wait_ended};

const READ_REQUEST: &[u8] = b"\0\x01file\0octet\0";

#[test]
#[ignore = "needs in.tftpd"]
fn tftp_clients_download_and_upload_through_the_default_configuration() {
    need!("ip", "in.tftpd", "tftp", "curl");
    let Ok(host) = Netns::new() else { skip!("no network namespaces") };
    // The server resolves its address with `AI_ADDRCONFIG`, which ignores 127.0.0.1.
    host.ip(&["address", "add", "10.79.2.1/32", "dev", "lo"]).unwrap();
    let served = TempDir::new();
    let local = TempDir::new();
    let content: String = (0..9000).map(|number| format!("{number}\n")).collect();
    served.write("a", &content);
    served.write("b", &content[7..]);
    // Two servers with one address, whose transfers must not be confused.
    let targets = ["127.0.0.1:6901", "127.0.0.1:6902"];
    let _servers = targets.map(|at| {
        let mut server = host.command("in.tftpd");
        server.args(["-L", "-c", "-p", "-u", "root", "-a", at, "-s"]).arg(served.path());
        ExternalProcess::spawn(server, &ReadyCheck::Immediate)
    });
    wait_until("the servers", WAIT_TIMEOUT, || {
        let sockets = host.command("cat").arg("/proc/net/udp").output().unwrap().stdout;
        [":1AF5 ", ":1AF6 "].iter().all(|port| String::from_utf8_lossy(&sockets).contains(port))
    });
    let config = Config::udp().workers(1).bind([":69"]).targets(targets);
    let _proxy = launch(config.pool("algorithm = 'round-robin'")).wrap(&host.wrap()).start();
    // `tftp` uses one port for all its transfers.
    let script =
        "for file in a b; do curl -sS -m 20 -o curl-$file tftp://127.0.0.1/$file & done; wait
        printf 'binary\\nget a\\nget b\\nput a c\\n' | timeout 20 tftp 127.0.0.1";
    let output = host.command("sh").args(["-c", script]).current_dir(local.path()).output();
    for (dir, name, skipped) in [
        (&local, "curl-a", 0),
        (&local, "curl-b", 7),
        (&local, "a", 0),
        (&local, "b", 7),
        (&served, "c", 0),
    ] {
        let is_whole = || {
            std::fs::read_to_string(dir.path().join(name))
                .is_ok_and(|got| got == content[skipped..])
        };
        wait_until(&format!("the file {name} after {output:?}"), WAIT_TIMEOUT, is_whole);
    }
}

/// A balancer, its target, a client that has sent `first`, and the address of that flow.
fn flow(line: &str, first: &[u8]) -> (Evenkeel, UdpSocket, UdpClient, SocketAddr) {
    let target = socket_at("127.0.0.1");
    let config = Config::udp().target(target.local_addr().unwrap()).pool("passive = false");
    let proxy = start(config.listener(line));
    let client = UdpClient::new(proxy.web());
    client.send(first);
    let (_, flow) = receive_from(&target);
    (proxy, target, client, flow)
}

#[test]
fn only_the_targets_address_may_reply_and_only_while_its_port_is_unknown() {
    need_linux!("unconnected sockets with ICMP errors");
    let (proxy, target, client, flow) = flow("", b"hello");
    socket_at("127.0.0.2").send_to(b"another host", flow).unwrap();
    socket_at("127.0.0.1").send_to(b"a second socket", flow).unwrap();
    assert_eq!(client.receive(), b"a second socket");
    socket_at("127.0.0.1").send_to(b"nobody waits", flow).unwrap();
    target.send_to(b"the target", flow).unwrap();
    assert_eq!(client.receive(), b"the target");
    client.send(b"again");
    assert_eq!(receive_from(&target).0, b"again");
    socket_at("127.0.0.1").send_to(b"another program", flow).unwrap();
    wait_ended(&proxy, "unexpected-answer", 3);
}

#[test]
fn other_ports_may_not_reply_if_that_is_off_or_replies_are_counted() {
    for line in ["udp.reply_port = 'same'", "udp.answers = 1"] {
        let (proxy, target, client, flow) = flow(line, READ_REQUEST);
        socket_at("127.0.0.1").send_to(b"another port", flow).unwrap();
        target.send_to(b"the target", flow).unwrap();
        assert_eq!(client.receive(), b"the target", "{line}");
        // For a connected socket, the kernel drops the other reply.
        if !is_portable() {
            wait_ended(&proxy, "unexpected-answer", 1);
        }
    }
}

#[test]
fn a_followed_port_stays_the_only_one_even_across_an_upgrade() {
    for (line, first) in [("", READ_REQUEST), ("udp.reply_port = 'follow'", b"hello")] {
        let (proxy, _target, client, flow) = flow(line, first);
        let transfer = socket_at("127.0.0.1");
        transfer.send_to(b"one", flow).unwrap();
        assert_eq!(client.receive(), b"one", "{line}");
        let _next = upgrade(&proxy);
        client.send(b"ack");
        assert_eq!(receive_from(&transfer), (b"ack".to_vec(), flow), "{line}");
        socket_at("127.0.0.1").send_to(b"another program", flow).unwrap();
        transfer.send_to(b"two", flow).unwrap();
        assert_eq!(client.receive(), b"two", "{line}");
    }
}
