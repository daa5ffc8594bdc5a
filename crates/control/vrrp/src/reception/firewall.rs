//! Tests whether this machine's firewall still admits anything on the interface. The test packets
//! are looped back as if they had arrived there, and never leave the machine.
//!
//! A firewall may drop them and admit clients. So the test counts only if it has passed before, and
//! is switched off if another packet arrives while it fails.
//!
//! A backup runs no tests while advertisements arrive, so its last pass may be older than the
//! firewall's rules. The test is therefore also switched off if it first fails when the active machine
//! has left: after priority 0, or when a tap in front of the firewall sees no advertisement either.
//! It is switched on again if that tap later sees advertisements that do not arrive.

use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use evenkeel_net::{PacketTap, RawIpReceiver, RawIpSender};
use evenkeel_state::{Registry, RouterRole, uptime};
use evenkeel_types::BindAddr;
use tokio::time::timeout;

use super::Peer;
use super::silence::Silence;
use crate::advertisement::{CHECKSUM_OFFSET, PRIORITY_RESIGN, PROTOCOL};
use crate::checksum::{InternetChecksum, pseudo_header};
use crate::network::{Station, group};

const TCP: u8 = 6;
const UDP: u8 = 17;
const ICMP: u8 = 1;
const ICMPV6: u8 = 58;
/// Echo requests without data. The kernel computes the checksum for IPv6.
const ECHO_REQUEST: [u8; 8] = [8, 0, 0xf7, 0xff, 0, 0, 0, 0];
const ECHO_REQUEST_V6: [u8; 8] = [128, 0, 0, 0, 0, 0, 0, 0];
/// The most ports of listeners that one test tries.
const MAX_PORTS: usize = 16;
/// Makes the kernel ignore the checksums of a protocol.
const NO_CHECKSUM: i32 = -1;
/// Enough for any IPv4 header, and the start of the message.
const HEADER_BYTES: usize = 64;
/// A looped packet is queued before its send call returns.
const RECEIVE_TIMEOUT: Duration = Duration::from_millis(40);
/// How often a test that is switched off is tried again.
const TRIAL_INTERVAL: Duration = Duration::from_secs(60);
/// With these intervals, an active machine advertises between a backup's first failed test and its
/// deafness. With shorter ones the backup has taken over by then, and with longer ones it runs tests
/// between the advertisements.
const TAP_INTERVALS: RangeInclusive<Duration> =
    Duration::from_millis(700)..=Duration::from_millis(1250);

#[derive(Default)]
pub(super) struct FirewallTest {
    silence: Silence,
    has_passed_before: bool,
    next_trial: Duration,
    /// Open while the test fails. They get copies of the packets that the firewall admits.
    other_traffic: Option<[RawIpReceiver; 3]>,
    /// The sender of the latest advertisement, unless the test has passed since.
    peer: Option<Peer>,
    /// Open from a backup's first failed test until it shows that `peer` still advertises.
    tap: Option<PacketTap>,
    /// In how many ticks the tap has seen an advertisement while the test was switched off.
    dropped_advertisements: u8,
}

impl FirewallTest {
    pub(super) fn has_failed(&self) -> bool {
        self.silence.is_deafness()
    }

    pub(super) fn handle_advertisement(&mut self, peer: Peer) {
        if self.other_traffic.is_some() {
            self.switch_off();
        }
        self.silence.end();
        self.peer = Some(peer);
        self.tap = None;
    }

    pub(super) async fn tick(&mut self, station: &Station, registry: &Registry, role: RouterRole) {
        if self.has_passed_before {
            self.silence.tick();
            let is_due = self.silence.needs_test() || self.has_peer_resigned();
            if is_due && !matches!(self.test(station, registry, role).await, Ok(true)) {
                let has_peer_left = self.has_peer_left();
                self.switch_off();
                self.tap = if has_peer_left { open_tap(station) } else { None };
            }
        } else if self.drops_advertisements(station) {
            *self = Self { has_passed_before: true, ..Self::default() };
        } else if uptime() >= self.next_trial {
            self.next_trial = uptime() + TRIAL_INTERVAL;
            self.has_passed_before = matches!(admits_test_packet(station).await, Ok(true));
        }
    }

    /// Returns false if the firewall drops the test packets, but may admit clients.
    async fn test(
        &mut self,
        station: &Station,
        registry: &Registry,
        role: RouterRole,
    ) -> io::Result<bool> {
        if admits_test_packet(station).await? || admits_clients(station, registry).await? {
            self.silence.end();
            self.other_traffic = None;
            self.peer = None;
            self.tap = None;
            return Ok(true);
        }

        if self.read_tap(station) {
            self.tap = None;
        }
        if self.has_peer_left() {
            return Ok(false);
        }

        let Some([tcp, udp, icmp]) = &self.other_traffic else {
            let open = |protocol| receiver(station, protocol, NO_CHECKSUM);
            self.other_traffic = Some([open(TCP)?, open(UDP)?, open(icmp_protocol(station))?]);

            let can_tap = |peer: Peer| TAP_INTERVALS.contains(&peer.interval);
            if role == RouterRole::Backup && self.peer.is_some_and(can_tap) {
                self.tap = open_tap(station);
            }
            return Ok(true);
        };

        let arrivals = tokio::try_join!(
            has_arrived(tcp, station, Source::Network),
            has_arrived(udp, station, Source::Network),
            has_arrived(icmp, station, Source::Network),
        )?;
        Ok(arrivals == (false, false, false))
    }

    fn has_peer_resigned(&self) -> bool {
        self.peer.is_some_and(|peer| peer.priority == PRIORITY_RESIGN)
    }

    fn has_peer_left(&self) -> bool {
        self.has_peer_resigned() || self.tap.is_some() && self.silence.is_deafness()
    }

    /// The first advertisement in the tap may still be on its way to [`Self::handle_advertisement`].
    fn drops_advertisements(&mut self, station: &Station) -> bool {
        self.dropped_advertisements += u8::from(self.read_tap(station));
        self.dropped_advertisements >= 2
    }

    /// Whether the tap has seen another machine's advertisement since the last call.
    fn read_tap(&self, station: &Station) -> bool {
        let mut buffer = [0; HEADER_BYTES];
        let mut has_seen = false;

        while let Some(packet) = self.tap.as_ref().and_then(|tap| tap.try_receive(&mut buffer)) {
            let router_id = buffer[packet.range.0..packet.range.1].get(1);
            has_seen |= packet.from != station.own && router_id == Some(&station.router.router_id);
        }
        has_seen
    }

    /// The next tick tries again, in case the firewall has just been repaired.
    fn switch_off(&mut self) {
        *self = Self::default();
    }
}

fn open_tap(station: &Station) -> Option<PacketTap> {
    PacketTap::open(&station.interface, PROTOCOL, station.own).ok()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    ThisMachine,
    Network,
}

/// Tries VRRP and then ICMP, since few firewalls drop both.
async fn admits_test_packet(station: &Station) -> io::Result<bool> {
    // Type 0 is no advertisement.
    let vrrp = [station.router.version << 4, station.router.router_id, 0, 0, 0, 0, 0, 0];
    let echo = if station.own.is_ipv4() { ECHO_REQUEST } else { ECHO_REQUEST_V6 };

    for (protocol, message) in [(PROTOCOL, vrrp), (icmp_protocol(station), echo)] {
        let receiver = receiver(station, protocol, CHECKSUM_OFFSET)?;
        let to = group(station.own);
        let sender =
            RawIpSender::open(&station.interface, protocol, station.own, to, CHECKSUM_OFFSET)?;
        sender.loop_back()?;
        sender.send(&message)?;

        if has_arrived(&receiver, station, Source::ThisMachine).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a SYN to the port of a listener passes. TCP ignores one that is addressed to a group, so no
/// connection begins.
async fn admits_clients(station: &Station, registry: &Registry) -> io::Result<bool> {
    let receiver = receiver(station, TCP, NO_CHECKSUM)?;
    let to = group(station.own);
    let sender = RawIpSender::open(&station.interface, TCP, station.own, to, NO_CHECKSUM)?;
    sender.loop_back()?;

    for port in listener_ports(registry).into_iter().take(MAX_PORTS) {
        sender.send(&syn(station, port))?;
    }
    has_arrived(&receiver, station, Source::ThisMachine).await
}

fn listener_ports(registry: &Registry) -> BTreeSet<u16> {
    let snapshot = registry.snapshot();
    let addresses = snapshot.config.listeners.iter().flat_map(|listener| &listener.bind);

    let ports = addresses.filter_map(|address| match address {
        BindAddr::Ip(address) if !address.ip().is_loopback() => Some(address.port()),
        BindAddr::Any(port) => Some(*port),
        _ => None,
    });
    ports.collect()
}

/// A TCP header without options (RFC 9293 §3.1), from the highest port.
fn syn(station: &Station, port: u16) -> [u8; 20] {
    const LENGTH_FLAGS_AND_WINDOW: [u8; 4] = [0x50, 0x02, 0xff, 0xff];

    let mut header = [0; 20];
    header[..2].copy_from_slice(&u16::MAX.to_be_bytes());
    header[2..4].copy_from_slice(&port.to_be_bytes());
    header[12..16].copy_from_slice(&LENGTH_FLAGS_AND_WINDOW);

    let mut sum = InternetChecksum::default();
    pseudo_header(&mut sum, station.own, group(station.own), header.len(), TCP);
    sum.add(&header);
    header[16..18].copy_from_slice(&sum.finish().to_be_bytes());
    header
}

async fn has_arrived(
    receiver: &RawIpReceiver,
    station: &Station,
    wanted: Source,
) -> io::Result<bool> {
    let mut buffer = [0; HEADER_BYTES];
    let arrival = async {
        loop {
            let from = receiver.receive(&mut buffer).await?.from;
            let is_own = station.interface.addresses().iter().any(|own| own.ip == from);
            if is_own == (wanted == Source::ThisMachine) {
                return Ok(true);
            }
        }
    };
    timeout(RECEIVE_TIMEOUT, arrival).await.unwrap_or(Ok(false))
}

fn receiver(station: &Station, protocol: u8, checksum_at: i32) -> io::Result<RawIpReceiver> {
    RawIpReceiver::open(&station.interface, protocol, group(station.own), checksum_at)
}

fn icmp_protocol(station: &Station) -> u8 {
    if station.own.is_ipv4() { ICMP } else { ICMPV6 }
}
