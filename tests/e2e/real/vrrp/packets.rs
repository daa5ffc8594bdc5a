//! VRRP packets: ours as tcpdump reads them, and forged ones from other hosts.

use evenkeel_testkit::ChildProcess;

use super::*;

const ADDRESS_V6: &str = "fd09::100";

/// A balancer that responds with the number of its host, on any address.
fn machine(lan: &Lan, host: usize, routers: &[(&str, &str)]) -> Evenkeel {
    let mut config = format!(
        "[listener.web]\nbind = ':80'\nprotocol = 'http'\n\
         route = [{{ when = {{ path = '/**' }}, respond = {{ status = 200, body = '{host}' }} }}]\n"
    );
    for (number, (address, lines)) in routers.iter().enumerate() {
        config += &format!(
            "[vrrp.r{number}]\ninterface = 'eth0'\nrouter_id = 7\naddresses = '{address}'\n{lines}\n"
        );
    }
    launch(config).wrap(&lan.hosts[host].wrap()).start()
}

/// The next advertisement of a host, dissected.
fn advertisement(lan: &Lan, host: usize, family: &str) -> String {
    let mut tcpdump = lan.hosts[host].command("tcpdump");
    tcpdump.args(["-nevvlp", "-c1", "--immediate-mode", "-Qout", "-ieth0", family, "proto", "112"]);
    let tcpdump = ChildProcess::spawn(tcpdump).unwrap();
    assert!(tcpdump.wait_stdout("addrs", 3 * WAIT_TIMEOUT).is_some(), "{}", tcpdump.stderr());
    let seen = tcpdump.stdout();
    assert!(seen.contains("ttl 255") || seen.contains("hlim 255"), "{seen}");
    seen
}

/// Each takes the address from the other, and both send the same.
fn compare(address: &str, theirs: &str, ours: &str) {
    need!("keepalived", "tcpdump");
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    let dir = TempDir::new();
    let family = if address.contains(':') { "ip6" } else { "ip" };
    let dissected =
        |host| advertisement(&lan, host, family).split_once(": VRRPv").unwrap().1.trim().to_owned();
    let has_address = |host: usize| lan.hosts[host].ip(&["address"]).unwrap().contains(address);
    let _peer = keepalived(&lan.hosts[1], &dir, address, theirs);
    let expected = dissected(1);
    let a = machine(&lan, 0, &[(address, &format!("priority = 200\n{ours}"))]);
    assert_eq!(dissected(0), expected.replace("prio 150", "prio 200"));
    wait_until("keepalived to leave the address", WAIT_TIMEOUT, || {
        has_address(0) && !has_address(1)
    });
    a.reload(
        std::fs::read_to_string(a.config_path())
            .unwrap()
            .replace("priority = 200", "priority = 100"),
    );
    wait_role(&a, "backup", "peer-preferred");
    assert_eq!(router(&a).ignored, 0);
}

#[test]
#[ignore = "needs keepalived"]
fn version_3_advertisements_match_keepalived() {
    compare(VIRTUAL_IP, "version 3\n advert_int 0.3", "advertise_interval = '300ms'");
}

#[test]
#[ignore = "needs keepalived"]
fn version_2_advertisements_match_keepalived() {
    compare(VIRTUAL_IP, "version 2\n advert_int 1", "version = 2");
}

#[test]
#[ignore = "needs keepalived"]
fn ipv6_advertisements_match_keepalived() {
    compare("fe80::7:100", "version 3\n advert_int 0.3", "advertise_interval = '300ms'");
}

#[test]
#[ignore = "needs keepalived"]
fn unicast_advertisements_match_keepalived() {
    let theirs =
        "version 3\n advert_int 0.3\n unicast_src_ip 10.9.0.2\n unicast_peer {\n 10.9.0.1\n }";
    compare(VIRTUAL_IP, theirs, "advertise_interval = '300ms'\nunicast_peers = '10.9.0.2'");
}

#[test]
#[ignore = "needs tcpdump"]
fn virtual_mac_fails_over_for_neighbours_with_static_entries() {
    need!("curl", "tcpdump");
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    let client = &lan.hosts[2];
    client.ip(&["address", "add", "fd09::3/64", "dev", "eth0", "nodad"]).unwrap();
    let start = |host, priority| {
        let lines =
            format!("priority = {priority}\nvirtual_mac = true\nadvertise_interval = '200ms'");
        machine(
            &lan,
            host,
            &[(&format!("{VIRTUAL_IP}/24"), &lines), (&format!("{ADDRESS_V6}/64"), &lines)],
        )
    };
    let wait_responses = |host: &str| {
        for url in [VIRTUAL_IP.to_owned(), format!("[{ADDRESS_V6}]")] {
            let output =
                || client.command("curl").args(["-gs", "-m", "1", &url]).output().unwrap().stdout;
            wait_until(&format!("{host} to answer at {url}"), 3 * WAIT_TIMEOUT, || {
                output() == host.as_bytes()
            });
        }
    };
    let a = start(0, 200);
    let b = start(1, 100);
    wait_responses("0");
    for (family, address, mac) in
        [("ip", VIRTUAL_IP, "00:00:5e:00:01:07"), ("ip6", ADDRESS_V6, "00:00:5e:00:02:07")]
    {
        let seen = advertisement(&lan, 0, family);
        assert!(seen.contains(&format!("{mac} > ")), "{seen}");
        assert!(client.ip(&["neighbour", "show", address]).unwrap().contains(mac));
        client
            .ip(&[
                "neighbour",
                "replace",
                address,
                "lladdr",
                mac,
                "nud",
                "permanent",
                "dev",
                "eth0",
            ])
            .unwrap();
    }
    drop(a);
    wait_responses("1");
    let a = start(0, 200);
    wait_until("both addresses to go back", WAIT_TIMEOUT, || {
        b.admin
            .read::<Vec<VirtualRouter>>("/api/v1/vrrp")
            .iter()
            .all(|router| router.role == "backup")
    });
    wait_responses("0");
    a.signal(signal::SIGTERM);
    a.wait_exit(WAIT_TIMEOUT);
    assert!(
        !lan.hosts[0].ip(&["link"]).unwrap().contains("00:00:5e"),
        "its interfaces are removed"
    );
}

#[test]
#[ignore = "needs python3"]
fn malformed_advertisements_and_those_from_other_networks_move_nothing() {
    const SENDER: &str = "import socket, struct
def send(kind=0x31, router=7, count=1, interval=100, error=0, ttl=255, length=12):
    message = lambda checksum: struct.pack('!4B2H4B', kind, router, 254, count, interval, checksum, 10, 9, 0, 100)
    out = socket.socket(socket.AF_INET, socket.SOCK_RAW, 112)
    out.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, ttl)
    out.sendto(message(-sum(struct.unpack('!6H', message(error))) % 0xffff)[:length], ('10.9.0.1', 0))
";
    need!("python3");
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    let send = |calls: &str| {
        assert!(
            lan.hosts[2]
                .command("python3")
                .args(["-c", &format!("{SENDER}{calls}")])
                .status()
                .unwrap()
                .success()
        );
    };
    let a = lan.start(0, "a", "priority = 100");
    wait_role(&a, "active", "peer-silent");
    send("send(ttl=254); send(router=8, ttl=254); send(count=0)");
    send(
        "send(error=1); send(kind=0x21); send(kind=0x32); send(count=9); send(interval=0); send(length=5)",
    );
    wait_until("eight to be ignored", WAIT_TIMEOUT, || {
        a.admin.metric("evenkeel_vrrp_ignored_total", &[]) == 8.0
    });
    for (cause, count) in [
        ("hop-limit", 1.0),
        ("addresses", 1.0),
        ("router-id", 1.0),
        ("checksum", 1.0),
        ("version", 1.0),
        ("type", 1.0),
        ("length", 2.0),
        ("interval", 1.0),
    ] {
        let label = format!("cause=\"{cause}\"");
        assert_eq!(a.admin.metric("evenkeel_vrrp_dropped_total", &[&label]), count, "{cause}");
    }
    for hint in ["`unicast_peers`", "`router_id`", "`version`"] {
        assert!(a.wait_stderr(hint, WAIT_TIMEOUT).is_some(), "{hint}: {}", a.stderr());
    }
    assert_eq!((router(&a).role.as_str(), router(&a).peer), ("active", None));
    // Without these defects, the same message is accepted.
    send("send(interval=4000)");
    wait_role(&a, "backup", "peer-preferred");
}

#[test]
#[ignore = "needs curl"]
fn f39_clients_are_served_while_the_syn_queue_is_full() {
    /// From an address that never responds.
    const FLOOD: &str = "import socket, struct
out = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
ends = bytes([10, 9, 0, 77, 10, 9, 0, 1])
for port in range(2000, 3000):
    syn = lambda checksum: struct.pack('!2H2I4H', port, 80, 1, 0, 0x5002, 1000, checksum, 0)
    checksum = -(sum(struct.unpack('!14H', ends + syn(0))) + 6 + 20) % 0xffff
    out.sendto(struct.pack('!6H', 0x4500, 40, 0, 0, 0x4006, 0) + ends + syn(checksum), ('10.9.0.1', 0))";
    need!("curl", "python3");
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    lan.hosts[0]
        .ip(&["neighbour", "add", "10.9.0.77", "lladdr", "02:00:00:00:00:77", "dev", "eth0"])
        .unwrap();
    let config = evenkeel_testkit::Config::http().bind([":80"]).listener("backlog = 16");
    let config = config.route("path = '/**'", "respond = { status = 200, body = 'a' }");
    let proxy = launch(config).wrap(&lan.hosts[0].wrap()).start();
    assert!(lan.hosts[1].command("python3").args(["-c", FLOOD]).status().unwrap().success());
    assert_eq!(
        lan.hosts[1].command("curl").args(["-s", "-m", "10", "10.9.0.1"]).output().unwrap().stdout,
        b"a"
    );
    assert_eq!(proxy.admin.listener("web").accepted, 1);
    let counts = std::fs::read_to_string(format!("/proc/{}/net/netstat", proxy.pid())).unwrap();
    let (names, values) = counts.split_once('\n').unwrap();
    assert!(
        names.split(' ').zip(values.split(' ')).any(|count| count == ("SyncookiesRecv", "1")),
        "{counts}"
    );
}
