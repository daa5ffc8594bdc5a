//! Notices a firewall that admits advertisements, but drops the clients of the addresses.
//!
//! From a takeover until its first client, the active machine watches the TCP handshakes in front of
//! its firewall. If SYNs for its listeners keep arriving and none gets a response, it serves nothing.
//! The first client ends the test, so a false result cannot end a connection.

use std::net::IpAddr;
use std::time::Duration;

use evenkeel_config::{Protocol, VirtualRouter};
use evenkeel_net::PacketTap;
use evenkeel_state::{Registry, RouterRole, uptime};
use evenkeel_types::BindAddr;

use crate::fitness::FAULT_TIME;
use crate::network::Station;

/// A client repeats its SYN after one and after three seconds.
const MIN_DROP_TIME: Duration = Duration::from_millis(2500);
/// SYNs that are further apart may be those of scanners, which a firewall rightly drops.
const MAX_SYN_GAP: Duration = Duration::from_secs(5);
/// Bounds the work of one tick during a SYN flood.
const MAX_PACKETS_PER_TICK: usize = 256;
/// Enough for any IP header without extensions, and the flags of TCP.
const HEADER_BYTES: usize = 80;
const TCP_ACK: u8 = 0x10;

/// What is known about the firewall.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Admission {
    /// Nothing suggests that it drops clients.
    #[default]
    Admits,
    Drops,
    /// It has dropped clients some time ago, and has admitted none since.
    Unproven,
}

#[derive(Default)]
pub(super) struct AdmissionTest {
    /// `None` unless this machine is active.
    tenure: Option<Tenure>,
    history: DropHistory,
}

struct Tenure {
    /// Closed once a client has been admitted.
    tap: Option<PacketTap>,
    earlier_connections: u64,
}

impl AdmissionTest {
    pub(super) fn tick(
        &mut self,
        station: &Station,
        registry: &Registry,
        role: RouterRole,
    ) -> Admission {
        if role == RouterRole::Active {
            self.watch_clients(station, registry);
        } else {
            self.tenure = None;
        }
        self.history.admission(uptime())
    }

    fn watch_clients(&mut self, station: &Station, registry: &Registry) {
        let router = &station.router;
        let addresses: Vec<IpAddr> = router.addresses.iter().map(|(address, _)| *address).collect();
        let connections = registry.connections();
        let tenure = self.tenure.get_or_insert_with(|| Tenure {
            tap: PacketTap::for_handshakes(&station.interface, station.own).ok(),
            earlier_connections: connections.opened_at(&addresses),
        });
        let Some(tap) = &tenure.tap else { return };

        // The responses to clients may leave by another interface.
        let mut has_admitted = connections.has_any_at(&addresses)
            || connections.opened_at(&addresses) != tenure.earlier_connections;
        let mut buffer = [0; HEADER_BYTES];
        for _ in 0..MAX_PACKETS_PER_TICK {
            let Some(packet) = tap.try_receive(&mut buffer) else { break };
            let segment = &buffer[packet.range.0..packet.range.1];
            let (Some(&[_, _, high, low]), Some(flags)) = (segment.first_chunk(), segment.get(13))
            else {
                continue;
            };

            if flags & TCP_ACK != 0 {
                has_admitted |= router.has_address(packet.from);
            } else if let Some(to) = packet.to
                && has_listener(router, registry, to, u16::from_be_bytes([high, low]))
            {
                self.history.handle_syn(uptime());
            }
        }

        if has_admitted {
            tenure.tap = None;
            self.history = DropHistory::default();
        }
    }
}

/// Whether a listener accepts TCP connections to this port, at one of the router's addresses.
fn has_listener(router: &VirtualRouter, registry: &Registry, ip: IpAddr, port: u16) -> bool {
    if !router.has_address(ip) {
        return false;
    }

    let snapshot = registry.snapshot();
    let listeners = snapshot.config.listeners.iter().filter(|listener| {
        matches!(listener.protocol(), Protocol::Http | Protocol::Tcp | Protocol::Tunnel)
    });
    listeners.flat_map(|listener| &listener.bind).any(|bound| match bound {
        BindAddr::Ip(bound) => {
            let is_wildcard = bound.ip().is_unspecified() && bound.is_ipv4() == ip.is_ipv4();
            bound.port() == port && (bound.ip() == ip || is_wildcard)
        }
        BindAddr::Any(bound) => *bound == port,
        _ => false,
    })
}

/// The SYNs since the last admitted client. No I/O.
#[derive(Debug, Default)]
struct DropHistory {
    /// The first and the latest SYN of the current series.
    series: Option<(Duration, Duration)>,
    dropped_at: Option<Duration>,
    /// How long that counts as a fault.
    fault_time: Duration,
}

impl DropHistory {
    fn handle_syn(&mut self, now: Duration) {
        let ongoing = self.series.filter(|(_, latest)| now <= *latest + MAX_SYN_GAP);
        let first = ongoing.map_or(now, |(first, _)| first);
        self.series = Some((first, now));

        if now >= first + MIN_DROP_TIME {
            if self.admission(now) != Admission::Drops {
                self.fault_time = FAULT_TIME.after(self.fault_time);
            }
            self.dropped_at = Some(now);
        }
    }

    fn admission(&self, now: Duration) -> Admission {
        match self.dropped_at {
            None => Admission::Admits,
            Some(at) if now < at + self.fault_time => Admission::Drops,
            Some(_) => Admission::Unproven,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admission(syn_seconds: &[u64], second: u64) -> Admission {
        let mut history = DropHistory::default();
        syn_seconds.iter().for_each(|at| history.handle_syn(Duration::from_secs(*at)));
        history.admission(Duration::from_secs(second))
    }

    #[test]
    fn a_client_that_repeats_its_syn_shows_a_fault_for_a_minute() {
        assert_eq!(admission(&[10, 11], 12), Admission::Admits);
        assert_eq!(admission(&[10, 11, 13], 13), Admission::Drops);
        assert_eq!(admission(&[10, 11, 13], 73), Admission::Unproven);
    }

    #[test]
    fn a_fault_that_shows_again_counts_twice_as_long() {
        let twice = [10, 13, 14, 15, 100, 103];
        assert_eq!(admission(&twice, 222), Admission::Drops);
        assert_eq!(admission(&twice, 223), Admission::Unproven);
    }

    #[test]
    fn single_syns_of_scanners_show_none() {
        assert_eq!(admission(&[10, 20, 21, 40, 70], 70), Admission::Admits);
    }
}
