//! Machines that still send, but receive nothing.

use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};

use super::oracle::*;
use super::*;

const IPV6: Settings = Settings { address: "fd09::100/64", ..SLOW };
/// A machine has tested its firewall within this time after its start.
const FIRST_TEST_TIME: std::time::Duration = std::time::Duration::from_secs(1);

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

#[test]
#[ignore = "needs nft"]
fn a_backup_whose_firewall_has_begun_to_drop_the_test_packets_still_takes_over() {
    need!("nft");
    for is_planned in [false, true] {
        let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
        let [a, b] = start_pair(&lan, SLOW);
        std::thread::sleep(FIRST_TEST_TIME);

        drop_packets(&lan.hosts[1], "ip", "input", "ip saddr 10.9.0.2 ip daddr 224.0.0.18");
        if is_planned {
            a.signal(signal::SIGTERM);
        } else {
            lan.plug(0, "down");
        }
        wait_role(&b, "active", "peer-silent");

        std::thread::sleep(std::time::Duration::from_secs(4));
        assert_eq!(router(&b).fault, None, "planned: {is_planned}");
    }
}

#[test]
#[ignore = "needs nft"]
fn a_backup_whose_firewall_drops_everything_stays_a_backup() {
    need!("nft");
    for settings in [SLOW, IPV6] {
        let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
        let [_a, b] = start_pair(&lan, settings);
        std::thread::sleep(FIRST_TEST_TIME);

        drop_packets(&lan.hosts[1], "inet", "input", "iifname eth0");
        wait_until("the failed test", WAIT_TIMEOUT, || router(&b).fault.is_some());
        std::thread::sleep(std::time::Duration::from_secs(2));
        assert_eq!(router(&b).takeovers, 0);
    }
}

#[test]
#[ignore = "needs nft"]
fn a_pair_sends_no_stream_of_test_packets_into_a_firewall_that_drops_them() {
    need!("nft");
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    for (host, own) in lan.hosts.iter().zip(["10.9.0.1", "10.9.0.2"]) {
        drop_packets(host, "ip", "input", &format!("ip saddr {own} ip protocol != tcp counter"));
    }
    let _pair = start_pair(&lan, SLOW);
    lan.wait_adverts(1, 5);

    for host in &lan.hosts {
        let rules = host.command("nft").arg("list ruleset").output().unwrap().stdout;
        let rules = String::from_utf8(rules).unwrap();
        let mut words = rules.split_whitespace().skip_while(|word| *word != "packets");
        let dropped: u32 = words.nth(1).unwrap().parse().unwrap();
        assert!(dropped <= 8, "{rules}");
    }
}

#[test]
#[ignore = "needs nft"]
fn a_machine_whose_firewall_drops_only_clients_gives_the_address_back() {
    need!("nft");
    need!("curl");
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    let settings = Settings { preempt: false, ..SLOW };
    drop_packets(&lan.hosts[1], "inet", "input", "tcp dport 80");
    let b = start(&lan, 1, Settings { priority: 255, ..settings }, "");
    wait_role(&b, "active", "peer-silent");
    let a = start(&lan, 0, settings, "");
    wait_heard(&a, 255);

    lan.wait_responder("0");
    assert_eq!(
        router(&b).fault.as_deref(),
        Some("its firewall drops the clients of the addresses")
    );
    lan.wait_adverts(1, 4);
    assert_eq!((router(&a).fault, router(&b).takeovers), (None, 1));
}

#[test]
fn connections_survive_a_pause_of_the_switch() {
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    for cable in &lan.cables {
        sysctl(&lan.switch, &format!("ipv6/conf/{cable}/disable_ipv6"), "1");
    }
    let server = lan.hosts[2].enter(|| std::net::TcpListener::bind("10.9.0.3:7")).unwrap();
    let relay = "[listener.relay]\nbind = ':7'\nprotocol = 'tcp'\npool = 'echo'\n\
                 [pool.echo]\ntargets = ['10.9.0.3:7']";
    let settings = Settings { preempt: false, ..SLOW };
    let a = start(&lan, 0, settings, relay);
    wait_role(&a, "active", "peer-silent");
    let b = start(&lan, 1, Settings { priority: 150, ..settings }, relay);
    let mut client = lan.hosts[2].enter(|| TcpStream::connect((VIRTUAL_IP, 7))).unwrap();
    client.write_all(b"a").unwrap();
    let (mut relayed, _) = server.accept().unwrap();
    wait_until("two neighbours of each", WAIT_TIMEOUT, || {
        [0, 1].iter().all(|host| lan.ip(*host, "-4 neighbour").matches("lladdr").count() >= 2)
    });

    let set_ports = |state: &[&str]| {
        for cable in &lan.cables {
            lan.switch.ip(&[&["link", "set", cable], state].concat()).unwrap();
        }
    };
    set_ports(&["nomaster"]);
    wait_role(&a, "backup", "unfit");
    set_ports(&["master", "br0"]);
    wait_role(&a, "active", "peer-silent");

    client.write_all(b"b").unwrap();
    let mut received = [0; 2];
    relayed.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    relayed.read_exact(&mut received).unwrap();
    assert_eq!((&received, router(&b).role.as_str()), (b"ab", "backup"));
}
