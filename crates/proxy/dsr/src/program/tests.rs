//! The real program in the real kernel, one frame at a time (`BPF_PROG_TEST_RUN`).

use std::net::{IpAddr, SocketAddr};

use aya::programs::{TestRun, TestRunOptions};
use evenkeel_config::EmptySource;
use evenkeel_net::netlink::route::{is_permitted, monotonic_seconds};
use evenkeel_testkit::{TempDir, command, need, skip};
use evenkeel_types::SplitMix64;

use super::*;

const LINK: InterfaceState =
    InterfaceState { index: 1, mac: [2, 0, 0, 0, 1, 0], mtu: 1500, is_veth: false };
const ROUTER: [u8; 6] = [2, 0, 0, 0, 2, 0];
const BIND: &str = "bind = ['10.0.0.9:80', '[fd00::9]:80']";
/// A client and its service, in both versions.
const ENDS: [(&str, &str); 2] =
    [("192.0.2.1:999", "10.0.0.9:80"), ("[2001:db8::1]:999", "[fd00::9]:80")];
const TCP: u8 = 6;
const UDP: u8 = 17;
const FIN: u8 = 1;
const SYN: u8 = 2;
const ACK: u8 = 16;

#[derive(Debug, PartialEq, Eq)]
enum XdpOutcome {
    Dropped,
    Passed,
    Sent(Vec<u8>),
}

/// The program for a listener with these keys, and with one target.
macro_rules! program {
    ($($keys:tt)*) => {{
        if !is_permitted() {
            skip!("no right to load XDP programs");
        }
        XdpProgram::with(&format!($($keys)*))
    }};
}

impl XdpProgram {
    fn with(keys: &str) -> Self {
        let listener =
            "listener.a.protocol = 'dsr'\nlistener.a.pool = 'a'\nlistener.a.dsr.interface = 'e'";
        let prefixed = |line: &str| {
            format!("{}{line}\n", if line.starts_with("pool.") { "" } else { "listener.a." })
        };
        let text = format!(
            "pool.a.targets = []\n{listener}\n{}",
            keys.lines().map(prefixed).collect::<String>()
        );
        let config = evenkeel_config::load(&text, "test", &EmptySource).unwrap();
        let mut program =
            Self::load([ServiceSpec::of(&config.listeners[0], &config).unwrap()].into(), None)
                .unwrap();
        program.lease(LINK, u32::MAX).unwrap();
        program.set_weights([(1, 1)]);
        program
    }

    /// Targets by their numbers, with weights.
    fn set_weights(&mut self, targets: impl IntoIterator<Item = (u8, u16)>) {
        let target = |(number, weight)| {
            (u64::from(number), (NextHop { mac: [2, 0, 0, 0, 0, number], tunnel: None }, weight))
        };
        self.set_targets(0, targets.into_iter().map(target).collect()).unwrap();
    }

    fn tunnel(&mut self, from: &str, to: &str) {
        let tunnel = Some((from.parse().unwrap(), to.parse().unwrap()));
        self.set_targets(0, [(1, (NextHop { mac: ROUTER, tunnel }, 1))].into()).unwrap();
    }

    fn run(&mut self, frame: &[u8]) -> XdpOutcome {
        let mut out = vec![0; 2048];
        let options = TestRunOptions {
            data_in: Some(frame),
            data_out: Some(&mut out),
            ..TestRunOptions::new()
        };
        let result = self.xdp().unwrap().test_run(options).unwrap();
        out.truncate(result.data_size_out as usize);
        match result.return_value {
            1 => XdpOutcome::Dropped,
            2 if out == frame => XdpOutcome::Passed,
            3 => XdpOutcome::Sent(out),
            other => panic!("verdict {other}: {frame:?} became {out:?}"),
        }
    }

    /// The number of the target that gets a packet, which must be unchanged but for one hop.
    fn target(&mut self, packet: &[u8]) -> Option<u8> {
        let XdpOutcome::Sent(out) = self.run(&frame(&[], packet)) else { return None };
        assert_eq!((&out[6..12], &out[14..]), (&LINK.mac[..], &after_hops(packet, 1)[..]));
        Some(out[5])
    }

    /// The targets of so many connections of one client.
    fn spread(&mut self, count: u16, flags: u8) -> Vec<u8> {
        let packets =
            (1..=count).map(|port| tcp(&format!("192.0.2.1:{port}"), "10.0.0.9:80", flags));
        packets.map(|packet| self.target(&packet).unwrap()).collect()
    }
}

fn frame(tags: &[u8], packet: &[u8]) -> Vec<u8> {
    let kind = if packet[0] >> 4 == 4 { [8, 0] } else { [0x86, 0xdd] };
    [&LINK.mac[..], &ROUTER, tags, &kind, packet].concat()
}

fn host(address: &str) -> IpAddr {
    address.parse().unwrap_or_else(|_| address.parse::<SocketAddr>().unwrap().ip())
}

fn ip(from: &str, to: &str, protocol: u8, payload: &[u8]) -> Vec<u8> {
    let len = |more: usize| ((payload.len() + more) as u16).to_be_bytes();
    match (host(from), host(to)) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            let head = [
                &[0x45, 0][..],
                &len(20),
                &[0, 0, 0x40, 0, 64, protocol, 0, 0],
                &from.octets(),
                &to.octets(),
            ];
            [&with_checksum(head.concat(), 10, &[]), payload].concat()
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            [&[0x60, 0, 0, 0][..], &len(0), &[protocol, 64], &from.octets(), &to.octets(), payload]
                .concat()
        }
        _ => panic!("two versions"),
    }
}

/// With the checksum of a pseudo header and these bytes (RFC 1071).
fn with_checksum(mut bytes: Vec<u8>, at: usize, pseudo: &[u8]) -> Vec<u8> {
    let sum: u32 = [pseudo, &bytes]
        .concat()
        .chunks(2)
        .map(|pair| u32::from(pair[0]) << 8 | u32::from(pair[1]))
        .sum();
    bytes[at..at + 2].copy_from_slice(&(!((sum - 1) % 0xffff + 1) as u16).to_be_bytes());
    bytes
}

/// After so many hops, and with a valid checksum.
fn after_hops(packet: &[u8], hop_count: u8) -> Vec<u8> {
    let mut packet = packet.to_vec();
    if packet[0] >> 4 == 6 {
        packet[7] -= hop_count;
        return packet;
    }
    packet[8] -= hop_count;
    packet[10..12].fill(0);
    let payload = packet.split_off(usize::from(packet[0] & 15) * 4);
    [with_checksum(packet, 10, &[]), payload].concat()
}

fn segment(from: &str, to: &str, flags: u8) -> Vec<u8> {
    let port = |address: &str| address.parse::<SocketAddr>().unwrap().port().to_be_bytes();
    [&port(from)[..], &port(to), &[0; 8], &[0x50, flags], &[0; 10]].concat()
}

fn tcp(from: &str, to: &str, flags: u8) -> Vec<u8> {
    ip(from, to, TCP, &segment(from, to, flags))
}

fn too_large(from: &str, to: &str, mtu: u32, quoted: &[u8]) -> Vec<u8> {
    let (protocol, kind) = if host(to).is_ipv4() { (1, [3, 4, 0, 0]) } else { (58, [2, 0, 0, 0]) };
    let message = [&kind, &mtu.to_be_bytes(), quoted].concat();
    let head = ip(from, to, protocol, &message);
    let pseudo = if protocol == 1 {
        Vec::new()
    } else {
        [&head[8..40], &head[4..6], &[0, protocol]].concat()
    };
    ip(from, to, protocol, &with_checksum(message, 2, &pseudo))
}

/// `offset`: in units of 8 bytes.
fn fragment(from: &str, to: &str, id: u8, offset: u8, payload: &[u8]) -> Vec<u8> {
    if host(to).is_ipv6() {
        return ip(from, to, 44, &[&[TCP, 0, 0, offset << 3 | 1, 0, 0, 0, id], payload].concat());
    }
    let mut packet = ip(from, to, TCP, payload);
    packet[5..8].copy_from_slice(&[id, 0x20, offset]);
    after_hops(&packet, 0)
}

#[test]
fn only_the_configured_ports_and_transports_are_taken() {
    let mut program = program!(
        "bind = ['10.0.0.9:80', '10.0.0.9:5001-5999', '10.0.0.8:*']\ndsr.transport = 'tcp'"
    );
    let client = ENDS[0].0;
    for to in
        ["9:80", "9:5001", "9:5500", "9:5999", "8:1", "8:65535"].map(|end| format!("10.0.0.{end}"))
    {
        assert_eq!(program.target(&tcp(client, &to, SYN)), Some(1), "{to}");
        assert_eq!(
            program.run(&frame(&[], &ip(client, &to, UDP, &segment(client, &to, 0)))),
            XdpOutcome::Passed
        );
    }
    for to in ["9:81", "9:5000", "9:6000", "7:80"].map(|end| format!("10.0.0.{end}")) {
        assert_eq!(program.run(&frame(&[], &tcp(client, &to, SYN))), XdpOutcome::Passed, "{to}");
    }
    assert_eq!(
        program.target(&tcp(ENDS[1].0, "[a00:9::]:80", SYN)),
        None,
        "the same bytes in IPv6"
    );
    let mut frame = frame(&[], &tcp(client, "10.0.0.9:80", SYN));
    for (mac, is_ours) in [([2; 6], false), ([0xff; 6], false), ([0, 0, 0x5e, 0, 1, 7], true)] {
        frame[..6].copy_from_slice(&mac);
        assert_eq!(program.run(&frame) != XdpOutcome::Passed, is_ours, "{mac:?}");
    }
    program.lease(LINK, monotonic_seconds() - 2).unwrap();
    assert_eq!(program.run(&frame), XdpOutcome::Passed, "without its process");
}

#[test]
fn flows_follow_the_weights_and_stay_while_their_targets_serve() {
    let mut program = program!("{BIND}");
    program.set_weights([(1, 3), (2, 1)]);
    let first = program.spread(4000, SYN);
    assert!((2900..3100).contains(&first.iter().filter(|target| **target == 1).count()));
    program.set_weights([(1, 0), (2, 0), (3, 1)]);
    for flags in [SYN, ACK, FIN, ACK] {
        assert_eq!(program.spread(4000, flags), first);
    }
    assert_eq!(program.spread(4000, SYN), [3; 4000], "the same ports, but new connections");
    assert_eq!(program.counts(0).unwrap().forwarded[2], (3, [4000, 4000 * 44, 4000]));
    program.set_weights([(2, 1)]);
    assert_eq!(program.spread(4000, ACK), [2; 4000]);
}

#[test]
fn even_without_remembered_flows_one_target_of_ten_moves_at_most_12_percent() {
    let mut ten = program!("{BIND}");
    let mut nine = program!("{BIND}");
    ten.set_weights((1..=10).map(|number| (number, 1)));
    nine.set_weights((1..=9).map(|number| (number, 1)));
    let before = ten.spread(10_000, ACK);
    let after = nine.spread(10_000, ACK);
    let moved = before.iter().zip(&after).filter(|(before, after)| before != after).count();
    assert!((900..=1200).contains(&moved), "{moved}");
    assert_eq!(
        before[..12],
        [9, 1, 1, 3, 3, 7, 6, 4, 5, 9, 10, 8],
        "balancers of other versions count on these"
    );
}

#[test]
fn a_pool_that_keeps_clients_ignores_their_ports() {
    for key in ["algorithm = 'ip-hash'", "affinity.by = 'client-ip'"] {
        let mut program = program!("{BIND}\npool.a.{key}");
        program.set_weights([(1, 1), (2, 1)]);
        assert!(program.spread(100, SYN).windows(2).all(|pair| pair[0] == pair[1]));
        let clients = (0..200).map(|last| tcp(&format!("192.0.2.{last}:9"), "10.0.0.9:80", SYN));
        assert!(
            (70..130).contains(&clients.filter(|packet| program.target(packet) == Some(1)).count())
        );
    }
}

#[test]
fn a_configured_idle_timeout_applies_after_one_datagram_but_not_after_one_syn() {
    let (client, service) = ENDS[0];
    let set = "idle_timeout = '1h'";
    for (keys, protocol, seconds) in [(set, UDP, 3600), (set, TCP, 30), ("", UDP, 30)] {
        let transport = if protocol == UDP { "udp" } else { "tcp" };
        let mut program = program!("{BIND}\ndsr.transport = '{transport}'\n{keys}");
        let before = monotonic_seconds();
        program.target(&ip(client, service, protocol, &segment(client, service, SYN))).unwrap();
        let (_, flow) = program.flows.lock().iter().next().unwrap().unwrap();
        let seen = crate::map_layout::FlowEntry::from(flow).expires - seconds;
        assert!((before..=monotonic_seconds()).contains(&seen), "{keys} {transport}");
    }
}

#[test]
fn a_flood_of_flows_is_forwarded_in_bounded_memory() {
    let mut program = program!("{BIND}\nmax_connections = 5000");
    program.set_weights([(1, 1), (2, 1)]);
    assert_eq!(program.spread(20_000, SYN), program.spread(20_000, ACK));
    assert!(program.flows.lock().keys().count() <= 5000);
}

#[test]
fn fragments_and_icmp_errors_go_where_their_flow_goes() {
    let mut program = program!("{BIND}");
    for ((client, service), router) in ENDS.into_iter().zip(["198.51.100.1", "2001:db8:9::1"]) {
        program.set_weights([(1, 1)]);
        assert_eq!(program.target(&tcp(client, service, SYN)), Some(1));
        program.set_weights([(1, 0), (2, 1)]);
        assert_eq!(
            program.target(&too_large(router, service, 1400, &tcp(service, client, ACK))),
            Some(1)
        );
        assert_eq!(
            program.target(&too_large(router, client, 1400, &tcp(service, client, ACK))),
            None
        );
        let other = client.replace("999", "998");
        for (client, target) in [(client, 1), (&other, 2)] {
            let first = fragment(client, service, target, 0, &segment(client, service, ACK));
            assert_eq!(program.target(&first), Some(target));
        }
        let later = [1, 2, 3].map(|id| program.target(&fragment(client, service, id, 3, &[7; 8])));
        assert_eq!(later, [Some(1), Some(2), None]);
    }
}

#[test]
fn ports_are_found_behind_options() {
    let mut program = program!("{BIND}");
    let [(client, service), (client6, service6)] = ENDS;
    let mut packet =
        ip(client, service, TCP, &[vec![1; 8], segment(client, service, SYN)].concat());
    packet[0] += 2;
    assert_eq!(program.target(&after_hops(&packet, 0)), Some(1));
    let payload = [&[TCP, 1][..], &[0; 14], &segment(client6, service6, SYN)].concat();
    assert_eq!(program.target(&ip(client6, service6, 60, &payload)), Some(1));
}

#[test]
fn keeps_vlan_tags_in_all_modes_and_reports_the_tunnel_mtu() {
    let mut program = program!("{BIND}");
    for tags in [&[][..], &[0x81, 0, 0, 5], &[0x88, 0xa8, 0, 7, 0x81, 0, 0, 5]] {
        let back = |packet: &[u8]| [&ROUTER, &LINK.mac, &frame(tags, packet)[12..]].concat();
        for ((client, service), inner) in ENDS.into_iter().zip([4, 41]) {
            let small = tcp(client, service, ACK);
            let sized = |bytes| {
                ip(
                    client,
                    service,
                    TCP,
                    &[segment(client, service, ACK), vec![7; bytes - small.len()]].concat(),
                )
            };
            program
                .set_targets(0, [(1, (NextHop { mac: ROUTER, tunnel: None }, 1))].into())
                .unwrap();
            assert_eq!(
                program.run(&frame(tags, &sized(1500))),
                XdpOutcome::Sent(back(&after_hops(&sized(1500), 1)))
            );
            for (from, to, mtu) in [("10.0.0.1", "10.1.0.1", 1480), ("fd00::1", "fd01::1", 1460)] {
                program.tunnel(from, to);
                let XdpOutcome::Sent(mut sent) = program.run(&frame(tags, &sized(mtu))) else {
                    panic!("not sent")
                };
                if host(to).is_ipv6() {
                    // The flow label.
                    sent[15 + tags.len()..][..3].fill(0);
                }
                assert_eq!(sent, back(&ip(from, to, inner, &sized(mtu))));
                let error = too_large(service, client, mtu as u32, &sized(mtu + 1)[..128]);
                assert_eq!(
                    program.run(&frame(tags, &sized(mtu + 1))),
                    XdpOutcome::Sent(back(&error))
                );
            }
        }
    }
    assert_eq!(program.counts(0).unwrap().dropped, [0, 0, 0, 12, 0]);
}

#[test]
fn counts_drops_by_reason() {
    let mut program =
        program!("{BIND}\nallow = ['192.0.0.0/8', '192.1.1.0/24']\ndeny = '192.1.0.0/16'");
    let [(client, service), (client6, service6)] = ENDS;
    assert_eq!(program.target(&tcp(client, service, SYN)), Some(1));
    assert_eq!(program.target(&tcp(client6, service6, SYN)), None);
    for from in [
        "192.1.1.1:9",
        "193.0.0.1:9",
        "224.0.0.1:9",
        "255.255.255.255:9",
        "0.0.0.0:9",
        "192.0.2.1:0",
    ] {
        assert_eq!(
            program.run(&frame(&[], &tcp(from, service, SYN))),
            XdpOutcome::Dropped,
            "{from}"
        );
    }
    assert_eq!(program.target(&after_hops(&tcp(client, service, SYN), 63)), None);
    program.set_weights([]);
    assert_eq!(program.run(&frame(&[], &tcp(client, service, SYN))), XdpOutcome::Dropped);
    assert_eq!(program.counts(0).unwrap().dropped, [1, 3, 4, 0, 1]);
}

#[test]
fn damaged_frames_are_never_changed_behind_their_hop_limit_and_checksum() {
    let mut program = program!("{BIND}");
    let mut random = SplitMix64::new(1);
    for (client, service) in ENDS {
        for packet in [
            tcp(client, service, SYN),
            too_large(client, service, 1400, &tcp(service, client, ACK)),
        ] {
            let whole = frame(&[0x81, 0, 0, 5], &packet);
            assert!(matches!(program.run(&whole), XdpOutcome::Sent(_)));
            (14..whole.len())
                .for_each(|len| assert_eq!(program.run(&whole[..len]), XdpOutcome::Passed));
            for _ in 0..2000 {
                let mut damaged = whole.clone();
                damaged[random.below(whole.len() as u64) as usize] = random.next_u64() as u8;
                if let XdpOutcome::Sent(sent) = program.run(&damaged) {
                    assert_eq!(sent[30..], damaged[30..]);
                }
            }
        }
    }
}

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/bpf");

#[test]
fn sources_and_object_have_their_recorded_hashes() {
    let output =
        command("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(SOURCES).output().unwrap();
    assert!(output.status.success(), "run crates/proxy/dsr/bpf/build: {output:?}");
}

#[test]
fn clang_builds_the_committed_object() {
    need!("clang");
    let copy = TempDir::new();
    let build = ["-c", "cp \"$0\"/build \"$0\"/*.[ch] . && sh build", SOURCES];
    assert!(command("sh").args(build).current_dir(copy.path()).status().unwrap().success());
    let read = |name| std::fs::read(copy.path().join(name)).unwrap();
    let version = include_str!("../../bpf/clang-version");
    if read("clang-version") != version.as_bytes() {
        skip!("the XDP program compiles, but only clang {} gives the same bytes", version.trim());
    }
    assert!(read("dsr.o") == OBJECT, "run crates/proxy/dsr/bpf/build");
}
