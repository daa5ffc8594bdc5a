//! `source = "client"`: targets see their clients' addresses, with clients, balancer and target on
//! hosts of their own.

use std::net::{SocketAddr, UdpSocket};
use std::process::Output;

use evenkeel_testkit::{
    Config, ExternalProcess, Netns, Origin, ReadyCheck, TempDir, TestCa, WAIT_TIMEOUT, need, skip,
    wait_until,
};

use crate::support::{binary, launch};
use crate::udp::helpers::{EchoServer, UdpClient, receive_from, socket_at};

/// Clients on the left, the balancer in the middle, and a target on the right whose return path
/// leads through the balancer.
struct Hosts {
    clients: Netns,
    balancer: Netns,
    target: Netns,
}

impl Hosts {
    fn new() -> Result<Self, String> {
        let clients = Netns::new()?;
        let balancer = Netns::new()?;
        let target = Netns::new()?;
        let (left, near) = clients.connect("10.78.1.2/24", &balancer, "10.78.1.1/24")?;
        let (far, right) = balancer.connect("10.78.2.1/24", &target, "10.78.2.2/24")?;
        for (host, address, device) in [
            (&clients, "10.78.1.3/24", &left),
            (&clients, "fd78:1::2/64", &left),
            (&balancer, "fd78:1::1/64", &near),
            (&balancer, "fd78:2::1/64", &far),
            (&target, "fd78:2::2/64", &right),
        ] {
            host.ip(&["address", "add", address, "dev", device, "nodad"])?;
        }
        target.ip(&["route", "add", "default", "via", "10.78.2.1"])?;
        target.ip(&["-6", "route", "add", "default", "via", "fd78:2::1"])?;
        // Until duplicate address detection has finished, the kernel does not resolve neighbours
        // for forwarded packets.
        wait_until("IPv6 to be ready", WAIT_TIMEOUT, || {
            let tentative = ["-6", "address", "show", "tentative"];
            [&clients, &balancer, &target].iter().all(|host| {
                host.command("ip")
                    .args(tentative)
                    .output()
                    .is_ok_and(|output| output.stdout.is_empty())
            })
        });
        Ok(Self { clients, balancer, target })
    }

    /// Fetches a page as one of the clients; returns the status.
    fn fetch(&self, from: &str, url: &str) -> String {
        let mut curl = self.clients.command("curl");
        curl.args([
            "-gsSk",
            "-m",
            "10",
            "-o",
            "/dev/null",
            "-w",
            "%{http_code}",
            "--interface",
            from,
            url,
        ]);
        output_text(&curl.output().unwrap())
    }

    /// What `evenkeel doctor` says on the balancer's host, and whether nothing is missing.
    fn doctor(&self, config: &str) -> (String, bool) {
        let output = self.balancer.command(binary()).args(["doctor", config]).output().unwrap();
        (output_text(&output), output.status.success())
    }
}

fn output_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

#[test]
#[ignore = "needs curl"]
fn targets_see_client_addresses_after_the_setup_from_doctor() {
    need!("ip", "curl");
    let hosts = match Hosts::new() {
        Ok(hosts) => hosts,
        Err(error) => skip!("no network namespaces: {error}"),
    };
    let files = TempDir::new();
    let authority = TestCa::new("Test Authority");
    authority.issue(&["a.test"]).write_separately(files.path(), "a");
    let path = files.path().display();
    let origin = Origin::start_unix("a", files.path().join("a.sock"));
    // The target forwards the client address that it sees to the origin.
    let _target =
        launch(Config::http().bind([":8000"]).target(&origin)).wrap(&hosts.target.wrap()).start();
    let tls = format!("tls.certificates = {{ cert = '{path}/a.pem', key = '{path}/a.key' }}");
    let config = Config::http()
        .workers(1)
        .bind([":80"])
        .target("10.78.2.2:8000")
        .pool("source = 'client'")
        .add_pool("six", ["[fd78:2::2]:8000"], "source = 'client'")
        .append(format!("[listener.tls]\nbind = ':443'\nprotocol = 'http'\npool = 'app'\n{tls}"))
        .append("[listener.tcp]\nbind = ':81'\nprotocol = 'tcp'\npool = 'six'");
    let proxy = launch(config).wrap(&hosts.balancer.wrap()).start();

    proxy.wait_stderr("`evenkeel doctor` shows the remedy", WAIT_TIMEOUT).expect("a warning");
    let file = proxy.config_path();
    let (script, is_fine) = hosts.doctor(file.to_str().unwrap());
    assert!(
        !is_fine && script.contains("ip rule add from 10.78.2.2 ipproto tcp sport 8000"),
        "{script}"
    );
    let obeyed = hosts.balancer.command("sh").args(["-ec", &script]).output().unwrap();
    assert!(obeyed.status.success(), "{script}{}", output_text(&obeyed));
    assert!(hosts.doctor(file.to_str().unwrap()).1, "{}", hosts.doctor(file.to_str().unwrap()).0);

    // In turns, so that a connection kept for one client could be taken for another.
    for _ in 0..2 {
        for (client, url) in [
            ("10.78.1.2", "http://10.78.1.1/"),
            ("10.78.1.3", "http://10.78.1.1/"),
            ("10.78.1.2", "https://10.78.1.1/"),
            ("fd78:1::2", "http://[fd78:1::1]:81/"),
        ] {
            assert_eq!(hosts.fetch(client, url), "200", "{client} {url}");
            let seen = origin.journal().last().unwrap();
            assert_eq!(seen.header("x-forwarded-for"), Some(client), "{url}");
        }
    }
    // What was kept for clients that have gone is closed.
    wait_until("no connection to be left", WAIT_TIMEOUT, || {
        let left = hosts.balancer.command("cat").arg("/proc/net/tcp").output().unwrap();
        // 01: established; 1F40: port 8000.
        !output_text(&left).lines().any(|line| line.contains(":1F40 01 "))
    });
}

/// Replies to each datagram with the address of its sender.
const UDP_TARGET: &str = "
import socket
s = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
s.bind(('::', 8000))
print('ready', flush=True)
while True:
    sender = s.recvfrom(99)[1]
    s.sendto(sender[0].replace('::ffff:', '').encode(), sender)";

/// Sends a datagram from an address to an address and port, and prints the reply.
const UDP_CLIENT: &str = "
import socket, sys
s = socket.socket(socket.AF_INET6 if ':' in sys.argv[1] else socket.AF_INET, socket.SOCK_DGRAM)
s.settimeout(30)
s.bind((sys.argv[1], 0))
s.connect((sys.argv[2], int(sys.argv[3])))
s.send(b'who am I?')
print(s.recv(99).decode(), end='')";

#[test]
#[ignore = "needs python3"]
fn udp_targets_see_their_clients_addresses() {
    need!("ip", "nft", "python3");
    let hosts = match Hosts::new() {
        Ok(hosts) => hosts,
        Err(error) => skip!("no network namespaces: {error}"),
    };
    let mut target = hosts.target.command("python3");
    target.args(["-c", UDP_TARGET]);
    let _target = ExternalProcess::spawn(target, &ReadyCheck::Prints("ready".into()));
    let config = Config::udp()
        .bind([":80"])
        .target("10.78.2.2:8000")
        .pool("source = 'client'")
        .add_pool("six", ["[fd78:2::2]:8000"], "source = 'client'")
        .append("[listener.six]\nbind = ':81'\nprotocol = 'udp'\npool = 'six'");
    let proxy = launch(config).wrap(&hosts.balancer.wrap()).start();
    let doctor = || hosts.doctor(proxy.config_path().to_str().unwrap());
    let (script, is_fine) = doctor();
    assert!(
        !is_fine && script.contains("ipproto udp") && !script.contains("ipproto tcp"),
        "{script}"
    );
    assert!(hosts.balancer.command("sh").args(["-ec", &script]).status().unwrap().success());
    assert!(doctor().1, "{}", doctor().0);
    for (way, seen) in [
        (["10.78.1.2", "10.78.1.1", "80"], "10.78.1.2"),
        (["10.78.1.3", "10.78.1.1", "80"], "10.78.1.3"),
        (["fd78:1::2", "fd78:1::1", "81"], "fd78:1::2"),
        // An IPv6 packet cannot come from an IPv4 address.
        (["10.78.1.2", "10.78.1.1", "81"], "fd78:2::1"),
    ] {
        let response =
            hosts.clients.command("python3").args(["-c", UDP_CLIENT]).args(way).output().unwrap();
        assert_eq!(output_text(&response), seen, "{way:?}");
    }
}

#[test]
fn fragments_icmp_errors_and_tftp_come_back_after_the_setup_from_doctor() {
    need!("ip", "nft");
    let hosts = match Hosts::new() {
        Ok(hosts) => hosts,
        Err(error) => skip!("no network namespaces: {error}"),
    };
    hosts.target.ip(&["address", "add", "10.78.2.3/32", "dev", "lo"]).unwrap();
    let _servers = ["10.78.2.2:8000", "[fd78:2::2]:8000"]
        .map(|at| hosts.target.enter(|| EchoServer::at(at.parse().unwrap(), "a")));
    // The port of each pool's first target is closed.
    let pool = "source = 'client'\nalgorithm = 'first'";
    let config = Config::udp()
        .bind([":80"])
        .targets(["10.78.2.2:7999", "10.78.2.2:8000"])
        .pool(pool)
        .add_pool("six", ["[fd78:2::2]:7999", "[fd78:2::2]:8000"], pool)
        .add_pool("tftp", ["10.78.2.3:69"], pool)
        .append("[listener.six]\nbind = ':81'\nprotocol = 'udp'\npool = 'six'")
        .append("[listener.tftp]\nbind = ':69'\nprotocol = 'udp'\npool = 'tftp'");
    let proxy = launch(config).wrap(&hosts.balancer.wrap()).start();
    let doctor = || hosts.doctor(proxy.config_path().to_str().unwrap());
    let script = format!("echo 1 > /proc/sys/net/ipv4/ip_forward\n{}", doctor().0);
    let obeyed = hosts.balancer.command("sh").args(["-ec", &script]).output().unwrap();
    assert!(obeyed.status.success(), "{script}{}", output_text(&obeyed));
    assert!(doctor().1, "{}", doctor().0);

    let client =
        |from, to: &str| hosts.clients.enter(|| UdpClient::from(from, to.parse().unwrap()));
    for (from, to) in [("10.78.1.2:0", "10.78.1.1:80"), ("[fd78:1::2]:0", "[fd78:1::1]:81")] {
        let client = client(from, to);
        for size in [10, 2_000, 30_000] {
            client.send(&vec![7; size]);
            assert_eq!(client.receive().len(), size, "{to}");
        }
    }
    let server = hosts.target.enter(|| UdpSocket::bind("10.78.2.3:69").unwrap());
    server.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let reader = client("10.78.1.2:0", "10.78.1.1:69");
    reader.send(b"\0\x01file\0octet\0");
    let transfer = hosts.target.enter(|| socket_at("10.78.2.3"));
    transfer.send_to(b"data", receive_from(&server).1).unwrap();
    assert_eq!(reader.receive(), b"data");

    // The first target's own traffic is still forwarded.
    let outside = hosts.clients.enter(|| socket_at("10.78.1.2"));
    let inside = hosts.target.enter(|| socket_at("10.78.2.2"));
    let to: SocketAddr = outside.local_addr().unwrap();
    inside.send_to(b"own", to).unwrap();
    assert_eq!(receive_from(&outside), (b"own".to_vec(), inside.local_addr().unwrap()));
}
