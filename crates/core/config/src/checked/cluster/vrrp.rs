use std::net::IpAddr;
use std::time::Duration;

use evenkeel_types::{PoolName, RouterName};

/// `[vrrp.NAME]`: addresses that one of several machines has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VirtualRouter {
    /// Its name, for people.
    pub name: RouterName,
    /// The network interface.
    pub interface: String,
    /// Its number on the network, from 1.
    pub router_id: u8,
    /// The addresses, with the lengths of their prefixes; at least one, and all of the same family.
    pub addresses: Vec<(IpAddr, u8)>,
    /// From 1.
    pub priority: u8,
    /// Take the addresses back from a lower priority.
    pub preempt: bool,
    /// How often the active machine reports.
    pub advertise_interval: Duration,
    /// Empty: multicast.
    pub unicast_peers: Vec<IpAddr>,
    /// 2 or 3.
    pub version: u8,
    /// The pools that must be able to serve.
    pub pools: Vec<PoolName>,
    /// The share of its targets that each of them needs, from 0 to 100.
    pub min_available_percent: u8,
    /// A program that must succeed, with its arguments; empty: none.
    pub check: Vec<String>,
    /// How often it is run, and how long it may take.
    pub check_interval: Duration,
    /// A program to run on each role change, with its arguments; empty: none.
    pub on_change: Vec<String>,
    /// The Ethernet address moves, too. Only with multicast.
    pub virtual_mac: bool,
}

impl VirtualRouter {
    /// Whether its addresses are IPv4.
    pub fn is_ipv4(&self) -> bool {
        self.addresses.iter().any(|(address, _)| address.is_ipv4())
    }

    /// Whether this is one of its addresses.
    pub fn has_address(&self, ip: IpAddr) -> bool {
        self.addresses.iter().any(|(address, _)| *address == ip)
    }
}
