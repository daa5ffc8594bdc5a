//! Tests whether frames still arrive, by asking known neighbours for their Ethernet addresses. Every
//! host responds to that, and none of its programs sees the request.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use evenkeel_net::netlink::route::{self, Route};
use evenkeel_net::{Neighbour, PacketSocket};
use evenkeel_state::{Registry, uptime};

use super::silence::Silence;
use crate::announce::solicitation;
use crate::network::Station;

/// The silence of a single host is more likely its own fault.
const MIN_WITNESS_HOSTS: usize = 2;
const MAX_WITNESSES: usize = 16;
/// A deaf machine recovers if frames arrive twice within this time. A single one may be a periodic
/// message of the switch, while a client repeats its ARP request every second.
const RECOVERY_WINDOW: Duration = Duration::from_millis(2500);
/// How often a backup makes itself known to the active machine.
const INTRODUCTION_INTERVAL: Duration = Duration::from_secs(30);
/// How many targets a backup considers as witnesses.
const MAX_WITNESS_TARGETS: usize = 4;
/// Addresses for documentation, which only the default routes cover (RFC 5737, RFC 3849).
const REMOTE_ADDRESSES: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(203, 0, 113, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1)),
];

#[derive(Default)]
pub(super) struct LinkTest {
    silence: Silence,
    received_frames: u64,
    /// When that number has last changed.
    last_arrival: Duration,
    /// Kept during a silence, since the kernel forgets neighbours that do not respond.
    witnesses: Vec<Neighbour>,
    socket: Option<PacketSocket>,
    next_introduction: Duration,
}

impl LinkTest {
    pub(super) fn has_failed(&self) -> bool {
        self.silence.is_deafness()
    }

    pub(super) fn handle_advertisement(
        &mut self,
        station: &Station,
        registry: &Registry,
        sender: IpAddr,
    ) {
        self.end_silence();

        // A backup may send nothing else. Resolving the sender makes each a witness of the other. With
        // further witnesses, a backup can tell a pause of the network from the end of its peer.
        let now = uptime();
        if now >= self.next_introduction {
            self.next_introduction = now + INTRODUCTION_INTERVAL;
            for neighbour in next_hops(station, registry).into_iter().chain([sender]) {
                let _ = route::neighbour(station.interface.index(), neighbour);
            }
        }
    }

    pub(super) fn tick(&mut self, station: &Station) {
        if matches!(self.test(station), Ok(true)) {
            self.silence.tick();
        } else {
            self.end_silence();
        }
    }

    /// Returns false if frames have arrived, or if no test is possible.
    fn test(&mut self, station: &Station) -> io::Result<bool> {
        let frames = station.interface.read_received_frames()?;
        if frames == 0 {
            return Ok(false);
        }

        if std::mem::replace(&mut self.received_frames, frames) != frames {
            let now = uptime();
            let previous = std::mem::replace(&mut self.last_arrival, now);
            if !self.has_failed() || now < previous + RECOVERY_WINDOW {
                return Ok(false);
            }
        }
        if !self.silence.needs_test() {
            return Ok(true);
        }

        // The first witness is asked alone, which is usually enough.
        let is_first_round = self.witnesses.is_empty();
        if is_first_round {
            self.witnesses = witnesses(station)?;
        }
        let count = if is_first_round { 1 } else { MAX_WITNESSES };

        let socket = match &mut self.socket {
            Some(socket) => socket,
            unopened => unopened.insert(station.interface.packet_socket()?),
        };
        for witness in self.witnesses.iter().take(count) {
            socket.send(&solicitation(station.own, station.interface.mac(), *witness))?;
        }
        Ok(!self.witnesses.is_empty())
    }

    fn end_silence(&mut self) {
        self.silence.end();
        self.witnesses.clear();
    }
}

/// The default gateway on the interface, and the neighbours that lead to a few targets.
fn next_hops(station: &Station, registry: &Registry) -> BTreeSet<IpAddr> {
    let snapshot = registry.snapshot();
    let targets = snapshot.pools.values().flat_map(|pool| pool.targets.iter());
    let ips = targets.flat_map(|target| target.resolved()).map(std::net::SocketAddr::ip);
    let remote = ips.filter(|ip| !ip.is_loopback()).take(MAX_WITNESS_TARGETS);

    let next_hop = |ip: IpAddr| {
        let route = Route::to(ip).ok().filter(|route| route.link == station.interface.index())?;
        route.gateway.or((!REMOTE_ADDRESSES.contains(&ip)).then_some(ip))
    };
    let hops = remote.chain(REMOTE_ADDRESSES).filter_map(next_hop);
    hops.filter(|ip| ip.is_ipv4() == station.own.is_ipv4()).collect()
}

/// The neighbours to ask; none if there are too few.
fn witnesses(station: &Station) -> io::Result<Vec<Neighbour>> {
    let mut found = station.interface.read_neighbours()?;
    found.retain(|neighbour| {
        neighbour.ip.is_ipv4() == station.own.is_ipv4() && !station.router.has_address(neighbour.ip)
    });
    found.truncate(MAX_WITNESSES);

    let hosts: BTreeSet<_> = found.iter().map(|neighbour| neighbour.mac).collect();
    if hosts.len() < MIN_WITNESS_HOSTS {
        found.clear();
    }
    Ok(found)
}
