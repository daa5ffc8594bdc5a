//! Machines that still send, but receive nothing.

use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};

use super::oracle::*;
use super::*;

const IPV6: Settings = Settings { address: "fd09::100/64", ..SLOW };

/// Drops the packets that match this rule at a hook of the firewall.
fn drop_packets(host: &Netns, family: &str, hook: &str, rule: &str) {
    let rules = format!(
        "table {family} deaf {{ chain c {{ type filter hook {hook} priority 0; {rule} drop; }}; }}"
    );
    assert!(host.command("nft").arg(rules).status().unwrap().success());
}

fn repair(host: &Netns) {
    assert!(host.command("nft").arg("flush ruleset").status().unwrap().success());
}

/// Starts the preferred machine and a backup.
fn start_pair(lan: &Lan, settings: Settings) -> [Evenkeel; 2] {
    let a = start(lan, 0, Settings { priority: 255, ..settings }, "");
    wait_role(&a, "active", "peer-silent");
    let b = start(lan, 1, settings, "");
    wait_heard(&b, 255);
    [a, b]
}

fn assert_replaced_until_repair([a, b]: &[Evenkeel; 2], broken: &Netns) {
    wait_role(b, "active", "peer-silent");
    wait_role(a, "backup", "unfit");
    assert_eq!(router(a).fault.as_deref(), Some("it receives nothing on eth0"));

    repair(broken);
    wait_role(a, "active", "peer-silent");
}

#[test]
#[ignore = "needs nft"]
fn a_machine_whose_firewall_drops_everything_is_replaced() {
    need!("nft");
    for settings in [SLOW, IPV6] {
        let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
        let pair = start_pair(&lan, settings);

        drop_packets(&lan.hosts[0], "inet", "input", "iifname eth0");
        assert_replaced_until_repair(&pair, &lan.hosts[0]);
    }
}

#[test]
#[ignore = "needs nft"]
fn a_machine_that_gets_no_frames_is_replaced() {
    need!("nft");
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    // The port's own frames would not pass the bridge.
    sysctl(&lan.switch, &format!("ipv6/conf/{}/disable_ipv6", lan.cables[0]), "1");
    let pair = start_pair(&lan, SLOW);
    lan.hosts[2].enter(|| UdpSocket::bind("0.0.0.0:0")?.send_to(b"x", "10.9.0.1:9")).unwrap();
    wait_until("two neighbours", WAIT_TIMEOUT, || {
        lan.ip(0, "-4 neighbour").matches("lladdr").count() >= 2
    });

    // The neighbours respond, so silence alone moves nothing.
    lan.wait_adverts(1, 5);
    assert_eq!(router(&pair[1]).takeovers, 0);

    drop_packets(&lan.switch, "bridge", "postrouting", &format!("oifname {}", lan.cables[0]));
    // It keeps the address for a while, in case the whole network has paused.
    wait_until("the release", 3 * WAIT_TIMEOUT, || router(&pair[0]).role == "backup");
    assert_replaced_until_repair(&pair, &lan.switch);
}

#[test]
#[ignore = "needs nft"]
fn a_firewall_that_admits_clients_moves_nothing() {
    need!("nft");
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    let [a, b] = start_pair(&lan, SLOW);
    let client = lan.hosts[2].enter(|| UdpSocket::bind("0.0.0.0:0")).unwrap();

    drop_packets(&lan.hosts[0], "ip", "input", "iifname eth0 ip protocol != udp");
    for _ in 0..6 {
        client.send_to(b"x", (VIRTUAL_IP, 9)).unwrap();
        lan.wait_adverts(1, 1);
    }
    assert_eq!((router(&a).fault, router(&b).takeovers), (None, 0));
}

#[test]
#[ignore = "needs nft"]
fn a_firewall_that_admits_only_the_port_of_a_listener_moves_nothing_while_no_client_comes() {
    need!("nft");
    for (settings, family) in [(SLOW, "ip"), (IPV6, "ip6")] {
        let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
        let [a, b] = start_pair(&lan, settings);

        drop_packets(&lan.hosts[0], family, "input", "tcp dport 80 accept; iifname eth0");
        std::thread::sleep(std::time::Duration::from_secs(6));
        assert_eq!((router(&a).fault, router(&b).takeovers), (None, 0), "{family}");
    }
}

/// Drops the test packets, which go to a group, and admits advertisements and clients.
fn drop_test_packets(host: &Netns, own: &str) {
    drop_packets(host, "ip", "input", &format!("ip saddr {own} ip daddr 224.0.0.18"));
}

#[test]
#[ignore = "needs nft"]
fn a_backup_reports_a_firewall_that_drops_its_test_packets_and_still_takes_over() {
    need!("nft");
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    let [_a, b] = start_pair(&lan, SLOW);

    drop_test_packets(&lan.hosts[1], "10.9.0.2");
    let warning = b.wait_stderr("the firewall drops the test packets on eth0", WAIT_TIMEOUT);
    assert!(warning.is_some(), "{}", b.stderr());

    lan.plug(0, "down");
    wait_role(&b, "active", "peer-silent");
    assert_eq!(router(&b).fault, None);
}

#[test]
#[ignore = "needs nft"]
fn a_lone_machine_keeps_the_address_while_its_firewall_seems_to_drop_everything() {
    need!("nft");
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    let a = start(&lan, 0, Settings { priority: 255, ..SLOW }, "");
    wait_role(&a, "active", "peer-silent");
    lan.wait_adverts(0, 1);

    drop_test_packets(&lan.hosts[0], "10.9.0.1");
    wait_until("the failed test", WAIT_TIMEOUT, || router(&a).fault.is_some());
    std::thread::sleep(std::time::Duration::from_secs(7));
    assert!(lan.has_address(0));
}

#[test]
fn a_pause_of_the_switch_leaves_the_address_and_its_connections_where_they_are() {
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    for cable in &lan.cables {
        sysctl(&lan.switch, &format!("ipv6/conf/{cable}/disable_ipv6"), "1");
    }
    // The backup would win an ordinary election.
    let a = lan.start_first(0, "a", "preempt = false");
    let b = lan.start_advertising(SLOW_INTERVAL, 1, "b", "preempt = false\npriority = 150");
    wait_heard(&b, 100);

    let mut client = lan.hosts[2].enter(|| TcpStream::connect((VIRTUAL_IP, 80))).unwrap();
    client.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let mut request = || {
        client.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").unwrap();
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\na") {
            let mut byte = [0];
            client.read_exact(&mut byte).unwrap();
            response.extend(byte);
        }
    };
    request();
    wait_until("two neighbours", WAIT_TIMEOUT, || {
        lan.ip(0, "-4 neighbour").matches("lladdr").count() >= 2
    });

    for cable in &lan.cables {
        lan.switch.ip(&["link", "set", cable, "nomaster"]).unwrap();
    }
    wait_role(&b, "active", "peer-silent");
    wait_until("the release", 3 * WAIT_TIMEOUT, || !lan.has_address(0));
    for cable in &lan.cables {
        lan.switch.ip(&["link", "set", cable, "master", "br0"]).unwrap();
    }

    wait_role(&a, "active", "peer-silent");
    wait_role(&b, "backup", "peer-preferred");
    request();
}
