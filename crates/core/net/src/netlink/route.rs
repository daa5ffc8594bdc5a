//! Link, route and neighbour lookups for forwarding Ethernet frames (rtnetlink(7)).

use std::io;
use std::net::IpAddr;

use rustix::thread::{CapabilitySet, capabilities};

use crate::netlink::interface::{address, attributes, push_attribute, request};
pub use crate::netlink::raw::monotonic_seconds;

/// Whether this thread may load XDP programs, attach them, and send frames.
pub fn is_permitted() -> bool {
    let has = |needed| capabilities(None).is_ok_and(|own| own.effective.contains(needed));
    has(CapabilitySet::NET_ADMIN | CapabilitySet::NET_RAW)
        && (has(CapabilitySet::BPF | CapabilitySet::PERFMON) || has(CapabilitySet::SYS_ADMIN))
}

/// A snapshot of a network interface.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct InterfaceState {
    /// The interface index.
    pub index: u32,
    /// Its Ethernet address; 0 if it has none.
    pub mac: [u8; 6],
    /// The largest IP packet, in bytes.
    pub mtu: u32,
    /// Whether it is one end of a veth pair.
    pub is_veth: bool,
}

impl InterfaceState {
    /// Looks up an interface by name; `ENODEV` if there is none.
    pub fn by_name(name: &str) -> io::Result<Self> {
        Self::by_index(crate::netlink::interface::link(name)?.index)
    }

    /// Looks up an interface by index; `ENODEV` if there is none.
    pub fn by_index(index: u32) -> io::Result<Self> {
        let mut link = Self { index, ..Self::default() };
        let body = [&[0; 4], &index.to_ne_bytes()[..], &[0; 8]].concat();
        request(libc::RTM_GETLINK, libc::NLM_F_ACK, &body, |_, message| {
            let of = |kind| value(message, 16, kind);
            link.mac = of(libc::IFLA_ADDRESS).try_into().unwrap_or_default();
            link.mtu = number(of(libc::IFLA_MTU));
            link.is_veth = value(of(libc::IFLA_LINKINFO), 0, libc::IFLA_INFO_KIND) == b"veth\0";
        })?;
        Ok(link)
    }
}

/// How the kernel would send a packet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Route {
    /// The index of the interface.
    pub link: u32,
    /// The router; `None` if the destination is a neighbour.
    pub gateway: Option<IpAddr>,
    /// The preferred source address.
    pub source: Option<IpAddr>,
}

impl Route {
    /// Looks up the route to this address; `ENETUNREACH` or similar if there is none.
    pub fn to(destination: IpAddr) -> io::Result<Self> {
        /// A gateway of the other IP version, behind two bytes for its family (RFC 8950).
        const RTA_VIA: u16 = 18;
        let (family, octets) = parts(destination);
        let mut body = [&[family, 8 * octets.len() as u8][..], &[0; 10]].concat();
        push_attribute(&mut body, libc::RTA_DST, &octets);
        let mut route = Self::default();
        request(libc::RTM_GETROUTE, libc::NLM_F_ACK, &body, |_, message| {
            let of = |kind| value(message, 12, kind);
            let gateway = address(of(libc::RTA_GATEWAY)).or_else(|| address(of(RTA_VIA).get(2..)?));
            route = Self {
                link: number(of(libc::RTA_OIF)),
                gateway,
                source: address(of(libc::RTA_PREFSRC)),
            };
        })?;
        Ok(route)
    }
}

/// The Ethernet address of a neighbour on this link, if the kernel has it cached. If the entry is
/// missing or stale, this triggers ARP or NDP resolution, as sending a packet would.
///
/// # Errors
/// Without `CAP_NET_ADMIN`, or if the kernel's table of neighbours is full.
pub fn neighbour(link: u32, ip: IpAddr) -> io::Result<Option<[u8; 6]>> {
    let (family, octets) = parts(ip);
    let body = |flags| {
        let mut body = [[family, 0, 0, 0], link.to_ne_bytes(), [0, 0, flags, 0]].concat();
        push_attribute(&mut body, libc::NDA_DST, &octets);
        body
    };
    let mut mac = None;
    let mut state = 0;
    // The lookup fails if there is no entry.
    let _ = request(libc::RTM_GETNEIGH, libc::NLM_F_ACK, &body(0), |_, message| {
        mac = value(message, 12, libc::NDA_LLADDR).try_into().ok();
        state = message
            .get(8..)
            .and_then(<[u8]>::first_chunk)
            .map_or(0, |state| u16::from_ne_bytes(*state));
    });
    if state & (libc::NUD_REACHABLE | libc::NUD_PERMANENT | libc::NUD_NOARP) == 0 {
        request(
            libc::RTM_NEWNEIGH,
            libc::NLM_F_ACK | libc::NLM_F_CREATE,
            &body(libc::NTF_USE),
            |_, _| {},
        )?;
    }
    Ok(mac)
}

/// An attribute of a message whose fixed part has `head_bytes`; empty if it is missing.
fn value(message: &[u8], head_bytes: usize, wanted: u16) -> &[u8] {
    let mut all = attributes(message.get(head_bytes..).unwrap_or_default());
    all.find(|(kind, _)| *kind == wanted).map_or(&[], |(_, value)| value)
}

fn number(bytes: &[u8]) -> u32 {
    bytes.try_into().map_or(0, u32::from_ne_bytes)
}

fn parts(ip: IpAddr) -> (u8, Vec<u8>) {
    match ip {
        IpAddr::V4(ip) => (libc::AF_INET as u8, ip.octets().to_vec()),
        IpAddr::V6(ip) => (libc::AF_INET6 as u8, ip.octets().to_vec()),
    }
}
